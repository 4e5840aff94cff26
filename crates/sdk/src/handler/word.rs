//! The JSON encoding of a *word*, such as a program's name or one of its arguments: a string, or base64 if the word is
//! not UTF-8.
//!
//! File names are bytes, and JSON has only text. Words that are text are plain strings, so that nodes of older
//! releases can read them.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tenure_api::types::{base64, from_base64};

/// A program, an argument, a path or a value of the environment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Word(pub OsString);

/// The forms of a word in JSON.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum JsonWord {
    Text(String),
    Bytes { base64: String },
}

impl Serialize for Word {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let form = match self.0.to_str() {
            Some(text) => JsonWord::Text(text.to_owned()),
            None => JsonWord::Bytes { base64: base64(self.0.as_bytes()) },
        };
        form.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Word {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let form = JsonWord::deserialize(deserializer).map_err(|_| {
            D::Error::custom(
                "an argument or environment variable must be a string, or {\"base64\": \"…\"} if it is not UTF-8",
            )
        })?;
        match form {
            JsonWord::Text(text) => Ok(Self(text.into())),
            JsonWord::Bytes { base64 } => {
                from_base64(&base64).map(|bytes| Self(OsString::from_vec(bytes))).map_err(D::Error::custom)
            }
        }
    }
}

/// The same encoding for a field that holds a path.
pub(crate) mod path {
    use std::path::PathBuf;

    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    use super::Word;

    pub(crate) fn serialize<S: Serializer>(path: &Option<PathBuf>, to: S) -> Result<S::Ok, S::Error> {
        path.as_ref().map(|path| Word(path.into())).serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<PathBuf>, D::Error> {
        Ok(Option::<Word>::deserialize(from)?.map(|word| word.0.into()))
    }
}
