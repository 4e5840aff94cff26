//! Extracts the command line from the JSON input of a command's task. The other fields of the input may hold secrets,
//! so only the command line is kept after the task is done.
//!
//! The state stores the result, so it must be the same in all releases for any input. That is why this module uses no
//! JSON library.

/// Returns the JSON array in the field `command` of an object, as far as it is within the first [`SEARCHED_MAX`] bytes.
pub(super) fn words(input: &[u8]) -> Option<&[u8]> {
    let fields = input[..input.len().min(SEARCHED_MAX)].trim_ascii_start().strip_prefix(b"{")?;
    let mut nesting = JsonNesting::default();
    let rest = fields
        .split(|&byte| nesting.ends_field(byte))
        .find_map(|field| field.trim_ascii_start().strip_prefix(b"\"command\""))?;
    Some(rest.trim_ascii_start().strip_prefix(b":")?.trim_ascii()).filter(|value| value.starts_with(b"["))
}

/// The position of a reader within a field of a JSON object.
#[derive(Default)]
struct JsonNesting {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl JsonNesting {
    /// Reads the next byte. Returns true if the field ends before it.
    fn ends_field(&mut self, byte: u8) -> bool {
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'"' => self.is_in_string = !self.is_in_string,
            _ if self.is_in_string => self.is_escaped = byte == b'\\',
            b',' | b']' | b'}' if self.depth == 0 => return true,
            b'[' | b'{' => self.depth += 1,
            b']' | b'}' => self.depth -= 1,
            _ => {}
        }
        false
    }
}

/// The part of an input that is searched, in bytes. It is small, because a query for a list of tasks searches the input
/// of each task, and must not delay heartbeats (F28).
const SEARCHED_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dice::Dice;

    #[test]
    fn any_beginning_of_an_input_gives_only_words() {
        let texts = [r#""ls""#, r#" "a b" "#, r#""\"],""#, r#""ü\\""#, r#""{[""#, r#"{"base64":"/w=="}"#];
        let others = [r#""n":7"#, r#" "env": {"A":"}", "command": ["secret"]} "#, r#""stdin":",\"command\":[secret""#];
        let mut dice = Dice(1);
        let mut draw = |parts: &[&'static str]| parts[usize::try_from(dice.below(parts.len() as u64)).unwrap()];
        for _ in 0..200 {
            let command = format!("[{},{}]", draw(&texts), draw(&texts));
            let input = format!(r#" {{{}, "command" : {command} ,{}}}"#, draw(&others), draw(&others));
            let (command, bytes) = (command.as_bytes(), input.as_bytes());
            assert_eq!(words(bytes), Some(command), "{input}");
            for end in 0..bytes.len() {
                assert!(words(&bytes[..end]).is_none_or(|start| command.starts_with(start)), "{end} of {input}");
            }
        }
    }

    #[test]
    fn other_inputs_have_no_words() {
        let late = format!(r#"{{"stdin":"{}","command":["ls"]}}"#, "x".repeat(SEARCHED_MAX));
        for input in ["", "secret", "{]}}", r#"[["ls"],"secret"]"#, r#"{"command":"secret"}"#, late.as_str()] {
            assert_eq!(words(input.as_bytes()), None, "{input}");
        }
    }
}
