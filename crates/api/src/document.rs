//! Parts that all documents have in common. A document is the JSON body of a request or a response.

use std::borrow::Borrow;
use std::ops::Deref;

use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// The name and version of all documents.
pub const SCHEMA: &str = "tenure/v1";

/// The field `schema` of a response. It always has the value [`SCHEMA`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Schema;

impl Serialize for Schema {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(SCHEMA)
    }
}

impl<'de> Deserialize<'de> for Schema {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        IgnoredAny::deserialize(source).map(|_| Self)
    }
}

#[cfg(test)]
impl schemars::JsonSchema for Schema {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Schema".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({"type": "string", "const": SCHEMA})
    }
}

/// A parsed response together with the JSON that the node sent. A node of a later release may send fields that `T` does
/// not have, and `-o json` prints those fields too.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Document<T> {
    /// The JSON as it was sent.
    pub json: Value,
    answer: T,
}

impl<T> Document<T> {
    /// Returns the response without the JSON.
    #[must_use]
    pub fn into_answer(self) -> T {
        self.answer
    }
}

impl<T> Deref for Document<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.answer
    }
}

impl<T> Borrow<T> for Document<T> {
    fn borrow(&self) -> &T {
        &self.answer
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Document<T> {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(source)?;
        let answer = from_json(&json).map_err(D::Error::custom)?;
        Ok(Self { json, answer })
    }
}

impl<T> Serialize for Document<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

/// Converts a value by way of its JSON text. Converting it directly would compile a second decoder for each type.
pub fn from_json<T: DeserializeOwned>(json: &Value) -> serde_json::Result<T> {
    serde_json::from_slice(json.to_string().as_bytes())
}

/// Maximum size of a request body, for the largest batch of tasks as JSON. It allows for JSON escapes such as `\u0007`,
/// which turn a character of one or two bytes into six bytes.
pub const BODY_MAX: usize = 8 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct Answer {
        schema: Schema,
        count: u32,
    }

    #[test]
    fn fields_of_a_later_release_are_kept() {
        let sent = r#"{"colour":"blue","count":3,"schema":"tenure/v2"}"#;
        let answer: Document<Answer> = serde_json::from_str(sent).expect("it is JSON");
        assert_eq!(answer.count, 3);
        assert_eq!(serde_json::to_string(&answer).expect("it has a text"), sent);
        let own = serde_json::to_string(&answer.into_answer()).expect("it has a text");
        assert_eq!(own, r#"{"schema":"tenure/v1","count":3}"#);
    }
}
