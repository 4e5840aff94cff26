//! The retries, retry delays and time limits of attempts.

use serde::{Deserialize, Serialize};

use super::options::{attempt_options, with_options};

with_options! {
    /// The retry and timeout settings of a task. Each field has the same meaning as in a submission.
    #[derive(Clone, Debug, Default, Serialize, Deserialize)]
    #[cfg_attr(test, derive(schemars::JsonSchema))]
    #[serde(deny_unknown_fields)]
    pub struct AttemptSettings {
        ..attempt_options,
    }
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
