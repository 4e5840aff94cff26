//! The values of options, as the replicated state stores them and as they appear in JSON.

use std::time::Duration;

use crate::diagnostic::{Code, Diagnostic};
use crate::types::{Jitter, millis};

/// A type in which the replicated state stores an option.
pub(crate) trait StoredValue: Default {
    /// The type of the option's field in requests and responses.
    type Json: PartialEq;

    fn from_json(json: &Self::Json) -> Result<Self, Diagnostic>;

    fn to_json(&self) -> Self::Json;
}

/// Returns the stored value for a field of a request, if the field is set.
pub(super) fn stored<T: StoredValue>(json: Option<&T::Json>) -> Result<Option<T>, Diagnostic> {
    json.map(T::from_json).transpose()
}

/// Returns a stored value for a response, or `None` if it is the default, which responses omit.
pub(crate) fn unless_default<T: StoredValue>(value: &T) -> Option<T::Json> {
    let json = value.to_json();
    (json != T::default().to_json()).then_some(json)
}

impl StoredValue for u32 {
    type Json = Self;

    fn from_json(json: &Self) -> Result<Self, Diagnostic> {
        Ok(*json)
    }

    fn to_json(&self) -> Self {
        *self
    }
}

impl StoredValue for Duration {
    type Json = u64;

    fn from_json(span_ms: &u64) -> Result<Self, Diagnostic> {
        Ok(Self::from_millis(*span_ms))
    }

    fn to_json(&self) -> u64 {
        millis(*self)
    }
}

impl StoredValue for tenure_state::Jitter {
    type Json = Jitter;

    fn from_json(json: &Jitter) -> Result<Self, Diagnostic> {
        match json {
            Jitter::Quarter => Ok(Self::Quarter),
            Jitter::Full => Ok(Self::Full),
            Jitter::None => Ok(Self::None),
            Jitter::Other(other) => {
                let why = format!("unknown jitter `{}`", other.escape_debug());
                Err(Diagnostic::new(Code::Invalid, why).hint("use `quarter`, `full` or `none`"))
            }
        }
    }

    fn to_json(&self) -> Jitter {
        match self {
            Self::Full => Jitter::Full,
            Self::None => Jitter::None,
            _ => Jitter::Quarter,
        }
    }
}
