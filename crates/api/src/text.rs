//! Pieces of text that the node and the command line both produce.

/// Returns a number with its noun, such as `1 key` or `2 keys`.
pub fn counted(number: impl ToString, noun: &str) -> String {
    let number = number.to_string();
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}

/// Returns names for a message, each in backticks, with commas between them.
pub fn listed(names: &[String]) -> String {
    Vec::from_iter(names.iter().map(|name| format!("`{}`", name.escape_debug()))).join(", ")
}

/// Returns a word as a shell accepts it, in quotes if necessary.
pub fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.,:/@%+=".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// Returns at most this many bytes of a string, followed by `...` if there are more.
pub fn truncated(text: &str, bytes: usize) -> String {
    if text.len() > bytes { format!("{}...", &text[..text.floor_char_boundary(bytes)]) } else { text.to_owned() }
}

/// Returns the key of a step. The name in it has no slash, so the steps of two tasks never share a key.
pub fn key_of_step(prefix: &str, name: &str) -> String {
    format!("{prefix}/{}", name.replace('%', "%25").replace('/', "%2F"))
}
