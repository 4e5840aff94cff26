//! The retries, retry delays and time limits of attempts.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_state::PolicyChoices;

use crate::diagnostic::{Code, Diagnostic};

/// Declares a request type that begins with the retry and timeout settings. Serde cannot flatten a struct into one that
/// denies unknown fields.
macro_rules! with_attempt_settings {
    ($(#[$attribute:meta])* pub struct $name:ident { $($fields:tt)* }) => {
        $(#[$attribute])*
        pub struct $name {
            /// The number of retries after failed attempts.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub retries: Option<u32>,
            /// The time limit for each attempt. 0 means no limit.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub timeout_ms: Option<u64>,
            /// The delay before the first retry.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub backoff_ms: Option<u64>,
            /// The maximum retry delay.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub backoff_max_ms: Option<u64>,
            /// The way in which the retry delay is randomized.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub jitter: Option<Jitter>,
            $($fields)*
        }
    };
}
pub(super) use with_attempt_settings;

with_attempt_settings! {
    /// The retry and timeout settings of a task. Each field has the same meaning as in a submission.
    #[derive(Clone, Debug, Default, Serialize, Deserialize)]
    #[cfg_attr(test, derive(schemars::JsonSchema))]
    #[serde(deny_unknown_fields)]
    #[non_exhaustive]
    pub struct AttemptSettings {}
}

words! {
    /// The way in which the retry delay is randomized.
    Jitter {
        /// A random amount of up to a quarter is added. For example, a delay of 8 seconds becomes 8 to 10 seconds.
        Quarter = "quarter",
        /// The delay is chosen at random between zero and its full length.
        Full = "full",
        /// The delay is not randomized.
        None = "none",
    }
}

impl AttemptSettings {
    /// Returns the settings as the cluster records them. Fails for an unknown jitter.
    pub fn choices(&self) -> Result<PolicyChoices, Diagnostic> {
        let mut choices = PolicyChoices::new();
        choices.retries = self.retries;
        choices.timeout = self.timeout_ms.map(Duration::from_millis);
        choices.backoff = self.backoff_ms.map(Duration::from_millis);
        choices.backoff_max = self.backoff_max_ms.map(Duration::from_millis);
        choices.jitter = self.jitter.as_ref().map(Jitter::recorded).transpose()?;
        Ok(choices)
    }
}

impl Jitter {
    /// Converts a stored jitter for a response. Returns `None` for the default, `quarter`, which responses omit.
    pub(crate) fn unless_standard(jitter: tenure_state::Jitter) -> Option<Self> {
        match jitter {
            tenure_state::Jitter::Full => Some(Self::Full),
            tenure_state::Jitter::None => Some(Self::None),
            _ => None,
        }
    }

    fn recorded(&self) -> Result<tenure_state::Jitter, Diagnostic> {
        match self {
            Self::Quarter => Ok(tenure_state::Jitter::Quarter),
            Self::Full => Ok(tenure_state::Jitter::Full),
            Self::None => Ok(tenure_state::Jitter::None),
            Self::Other(other) => {
                let why = format!("unknown jitter `{}`", other.escape_debug());
                Err(Diagnostic::new(Code::Invalid, why).hint("use `quarter`, `full` or `none`"))
            }
        }
    }
}
