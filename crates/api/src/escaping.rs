//! Escapes for the characters that control a terminal.
//!
//! Clients choose names and messages, and an operator reads them. Without escapes, such a string could clear the
//! screen, add a row to a table, or turn the direction of a line.

use std::borrow::Cow;

/// Returns a string as one line in which each control character is an escape, such as `\n` or `\u{1b}`.
pub fn line(text: &str) -> Cow<'_, str> {
    replace(text, is_control, |char| char.escape_default().to_string())
}

/// Returns a JSON text with the same value and without control characters in its strings. Characters below U+0020 stay:
/// the serializer has already escaped them inside strings, as JSON demands, so the remaining ones are line breaks and
/// indentation.
pub fn json(text: &str) -> Cow<'_, str> {
    replace(text, |char| char > ' ' && is_control(char), |char| format!("\\u{:04x}", u32::from(char)))
}

/// Returns true for C0, DEL and C1, for line and paragraph separators, and for the marks of bidirectional text.
pub fn is_control(char: char) -> bool {
    char.is_control()
        || matches!(char, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn replace(text: &str, is_replaced: impl Fn(char) -> bool, escape: impl Fn(char) -> String) -> Cow<'_, str> {
    if !text.contains(&is_replaced) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        if is_replaced(char) { escaped.push_str(&escape(char)) } else { escaped.push(char) }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn controls_are_escaped_and_letters_stay() {
        assert_eq!(line("a\x1b[2J\r\n\t\0\x7f\u{9b}\u{202e}"), r"a\u{1b}[2J\r\n\t\u{0}\u{7f}\u{9b}\u{202e}");
        for text in ["grün 東京 שלום", "C:\\new 'a' \"b\"", "👩\u{200d}🔬"] {
            assert_eq!(line(text), text);
        }
    }

    #[test]
    fn a_json_text_keeps_its_value_and_its_layout() {
        let all: String = ('\0'..='\u{2100}').collect();
        let document = json!({ &all: ["\\\u{9b}", all] });
        let text = serde_json::to_string_pretty(&document).unwrap();
        let escaped = json(&text);
        assert_eq!(serde_json::from_str::<Value>(&escaped).unwrap(), document);
        assert_eq!(escaped.matches(is_control).collect::<String>(), "\n".repeat(5));
    }
}
