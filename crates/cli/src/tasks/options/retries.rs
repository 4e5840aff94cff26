//! The flags for the retries, their delays and the time limit of an attempt.

use std::time::Duration;

use tenure_api::parse;
use tenure_api::types::{AttemptSettings, Jitter, millis};

use super::headings;

/// The retry flags of new tasks. `task replay` and `job retry` have them, too, with another help.
#[derive(Debug, clap::Args)]
pub(super) struct RetryFlags {
    /// Number of retries after failed attempts [default: 3, or 0 with --at-most-once]
    #[arg(long, value_name = "N", visible_alias = "max-retries", help_heading = headings::RETRIES)]
    retries: Option<u32>,
    /// Delay before the first retry; the delay doubles with each further retry
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    #[arg(visible_alias = "retry-delay", help_heading = headings::RETRIES)]
    backoff: Option<Duration>,
    /// Maximum retry delay; set it to the value of --backoff for a constant delay
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    #[arg(help_heading = headings::RETRIES)]
    backoff_max: Option<Duration>,
    /// Random variation of the retry delay: `quarter` turns 8s into 8 to 10s, `full` turns it into 0 to 8s, and `none`
    /// leaves it unchanged [default: quarter]
    #[arg(long, value_parser = ["quarter", "full", "none"], value_name = "CHOICE", help_heading = headings::RETRIES)]
    jitter: Option<String>,
    /// Time limit for each attempt. A command that exceeds it receives SIGTERM, and SIGKILL at most two seconds later
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    #[arg(help_heading = headings::RETRIES)]
    attempt_timeout: Option<Duration>,
}

impl RetryFlags {
    pub(super) fn settings(&self) -> AttemptSettings {
        AttemptSettings {
            retries: self.retries,
            backoff_ms: self.backoff.map(millis),
            backoff_max_ms: self.backoff_max.map(millis),
            jitter: self.jitter.as_deref().map(Jitter::from),
            timeout_ms: self.attempt_timeout.map(millis),
        }
    }
}

/// Gives a retry flag the help for a command that changes tasks. Other flags stay as they are.
pub(super) fn with_help_for_changes(flag: clap::Arg) -> clap::Arg {
    let help = match flag.get_id().as_str() {
        "retries" => "New number of retries after failed attempts",
        "backoff" => "New delay before the first retry",
        "backoff_max" => "New maximum retry delay",
        "jitter" => "New random variation of the retry delay",
        "attempt_timeout" => "New time limit for each attempt; 0s removes the limit",
        _ => return flag,
    };
    flag.help(help)
}
