//! Distinguishes an input that newer code has produced from an invalid input. During a deployment, a task with a newer
//! input must wait for a newer worker instead of failing.

use serde::de::DeserializeOwned;
use serde_json::{Error, Value};

/// Returns true if `input`, which could not be decoded as a `T` because of `error`, has an additional variant, field or
/// parameter.
pub(super) fn is_newer<T: DeserializeOwned>(input: &Value, error: &Error) -> bool {
    let error = error.to_string();
    // A task with one parameter has that value as its input, and a task with several has an array. So an array whose
    // first element fits `T` comes from code that has added a parameter.
    let has_second_parameter = |list: &Vec<Value>| list.len() > 1 && T::deserialize(&list[0]).is_ok();
    ADDITIONS.iter().any(|words| error.starts_with(words)) || input.as_array().is_some_and(has_second_parameter)
}

/// The beginnings of serde's messages for such additions. Its errors have no codes. For valid JSON, "trailing
/// characters" can only mean that a tuple has more elements than expected.
const ADDITIONS: [&str; 3] = ["unknown variant", "unknown field", "trailing characters"];

#[cfg(test)]
mod tests {
    use std::ops::{Bound, Range};

    use super::*;

    fn waits<T: DeserializeOwned>(text: &str) -> bool {
        let error = serde_json::from_str::<T>(text).map(drop).unwrap_err();
        is_newer::<T>(&text.parse().unwrap(), &error)
    }

    #[test]
    fn an_addition_is_newer() {
        assert!(waits::<Bound<u8>>(r#"{"Near": 1}"#));
        assert!(waits::<Range<u8>>(r#"{"start": 1, "end": 5, "step": 2}"#));
        assert!(waits::<(u8, u8)>("[1, 2, 3]"));
        assert!(waits::<String>(r#"["ada", true]"#));
        assert!(waits::<Vec<u8>>("[[1, 2], true]"));
    }

    #[test]
    fn a_wrong_or_missing_value_is_not() {
        assert!(!waits::<u8>(r#""unknown variant""#));
        assert!(!waits::<Range<u8>>(r#"{"start": 1}"#));
        assert!(!waits::<(u8, u8)>("[1]"));
        assert!(!waits::<u8>("[1]"));
        assert!(!waits::<String>("[1, 2]"));
    }
}
