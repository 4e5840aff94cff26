//! The JSON of an application inside a request or a response.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::{RawValue, to_raw_value};

/// Any JSON value, kept exactly as it was sent, so that its numbers keep all their digits. The default is `null`.
///
/// If it is wrapped in a [`Document`](crate::types::Document), numbers that do not fit into 64 bits are rounded.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JsonText(Box<RawValue>);

impl JsonText {
    /// Returns a stored value. The cluster accepts any bytes from a Rust client; bytes that are not JSON become a
    /// string.
    #[must_use]
    pub fn stored(bytes: &[u8]) -> Self {
        let quoted = |_| Self(to_raw_value(&String::from_utf8_lossy(bytes)).expect("a string is JSON"));
        serde_json::from_slice(bytes).unwrap_or_else(quoted)
    }

    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.get()
    }

    /// Deserializes an optional field, so that `null` differs from a missing field.
    pub(super) fn present<'de, D: Deserializer<'de>>(source: D) -> Result<Option<Self>, D::Error> {
        Self::deserialize(source).map(Some)
    }
}

impl FromStr for JsonText {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        serde_json::from_str(text)
    }
}

impl fmt::Display for JsonText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl PartialEq for JsonText {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

#[cfg(test)]
impl schemars::JsonSchema for JsonText {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "JsonText".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        // The JSON Schema `true` accepts any value.
        true.into()
    }
}
