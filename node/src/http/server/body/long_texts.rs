//! Refuses very long strings in fields that should contain a name or a number.
//!
//! A parser's error would quote such a string with escapes, which takes many times its memory before the message is
//! cut. So a string that is too long for any command of the log is refused before the request is parsed, unless its
//! field holds content, such as a payload.

use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use tenure_protocol::wire::MAX_COMMAND;

/// Refuses JSON with such a string. All other errors are left to the parser.
pub(super) fn check(json: &[u8]) -> Result<(), serde_json::Error> {
    if json.len() <= MAX_COMMAND {
        return Ok(());
    }
    match RefuseLongStrings.deserialize(&mut serde_json::Deserializer::from_slice(json)) {
        // The visitor's refusal is a data error, whereas malformed JSON is a syntax error.
        Err(error) if error.is_data() => Err(error),
        _ => Ok(()),
    }
}

/// Walks through a JSON value, and fails at the first string that is too long. It also reads the keys of objects, and
/// its result matters only there: it is true if the key is in `CONTENT_FIELDS`, so that the field's value is not
/// checked.
struct RefuseLongStrings;

impl<'de> DeserializeSeed<'de> for RefuseLongStrings {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, source: D) -> Result<bool, D::Error> {
        source.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for RefuseLongStrings {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<bool, E> {
        if text.len() > MAX_COMMAND {
            return Err(E::custom(format!("a string of {} bytes is too long for its field", text.len())));
        }
        Ok(CONTENT_FIELDS.contains(&text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<bool, A::Error> {
        while list.next_element_seed(Self)?.is_some() {}
        Ok(false)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<bool, A::Error> {
        while let Some(is_content) = map.next_key_seed(Self)? {
            if is_content {
                map.next_value::<IgnoredAny>()?;
            } else {
                map.next_value_seed(Self)?;
            }
        }
        Ok(false)
    }

    fn visit_unit<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_bool<E>(self, _: bool) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_i64<E>(self, _: i64) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_u64<E>(self, _: u64) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_f64<E>(self, _: f64) -> Result<bool, E> {
        Ok(false)
    }
}

/// The fields for content. No error quotes them, and their routes truncate them or have their own error for a value
/// that is too long.
const CONTENT_FIELDS: [&str; 12] = [
    "payload",
    "payload_text",
    "payload_base64",
    "value",
    "output",
    "checkpoint",
    "effects",
    "message",
    "error",
    "pause",
    "reason",
    "text",
];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_content_can_be_longer_than_a_command() {
        let long = "x".repeat(MAX_COMMAND + 1);
        let passes = |json: serde_json::Value| check(json.to_string().as_bytes()).is_ok();
        assert!(passes(json!({ "a": [null, true, -1, 1, 0.5, "b"], "payload": { "kind": long }, "output": long })));
        assert!(!passes(json!({ "tasks": [{ "kind": long }] })));
        assert!(!passes(json!({ long: 1 })));
    }
}
