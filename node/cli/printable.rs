//! Texts of users, nodes and handlers on a terminal: without the characters that control it.

use serde::de::DeserializeOwned;
use serde_json::Value;
use tenure::diagnostic::{Code, Diagnostic};

/// Returns the answer in a JSON document, with [`printable`] texts.
///
/// # Errors
///
/// If the document does not hold such an answer.
pub(crate) fn answer<T: DeserializeOwned>(document: Value) -> Result<T, Diagnostic> {
    serde_json::from_value(cleaned(document))
        .map_err(|error| Diagnostic::new(Code::Internal, format!("the answer of the node cannot be read: {error}")))
}

/// Replaces the characters of a text that could move the cursor, change colours, or turn the direction of the line.
pub(crate) fn printable(text: &str) -> String {
    text.chars().map(|char| if is_control(char) { '?' } else { char }).collect()
}

fn cleaned(value: Value) -> Value {
    match value {
        Value::String(text) => Value::String(printable(&text)),
        Value::Array(list) => list.into_iter().map(cleaned).collect(),
        Value::Object(fields) => fields.into_iter().map(|(name, value)| (printable(&name), cleaned(value))).collect(),
        other => other,
    }
}

/// Returns true for control characters, line separators and the marks of bidirectional text.
fn is_control(char: char) -> bool {
    char.is_control()
        || matches!(char, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    #[test]
    fn no_text_of_a_document_controls_the_terminal() {
        let document = json!({ "a\u{1b}[2J": ["b\nc\u{9b}1m", "grün\u{202e}"] });
        let read: BTreeMap<String, Vec<String>> = answer(document).unwrap();
        assert_eq!(read, BTreeMap::from([("a?[2J".to_owned(), vec!["b?c?1m".to_owned(), "grün?".to_owned()])]));
        assert!(answer::<u32>(json!("7")).is_err());
    }
}
