//! The retries and the time limit of a step's code.
//!
//! A *try* is one run of the step's code. An option that is `None` has its default: the constant at the end of this
//! file, or no time limit.

use std::time::Duration;

use tenure_protocol::backoff::Backoff;
use tenure_state::bounds::MAX_WAIT;

use crate::handler::task_error::TaskError;

/// The retry options and the time limit of a step that has set at least one of them.
#[derive(Clone, Copy, Default)]
pub(super) struct Tries {
    pub(super) retries: Option<u32>,
    pub(super) backoff: Option<Duration>,
    pub(super) backoff_max: Option<Duration>,
    pub(super) timeout: Option<Duration>,
}

impl Tries {
    /// Returns the delay after the failed try with this number, counted from 1, or `None` if it was the last one.
    pub(super) fn pause_after(&self, number: u32, error: &TaskError) -> Option<Duration> {
        let first = self.backoff.unwrap_or(BACKOFF);
        let longest = self.backoff_max.unwrap_or(BACKOFF_MAX.max(first));
        let backoff = Backoff::new(first, longest).nth(number - 1);
        let may_retry = error.is_retryable() && number <= self.retries.unwrap_or(RETRIES);
        may_retry.then(|| error.delay().unwrap_or(backoff).min(MAX_WAIT))
    }
}

const RETRIES: u32 = 3;
const BACKOFF: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_hours(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_its_maximum_unless_the_error_names_one() {
        let (usual, error) = (Tries::default(), TaskError::retry("no"));
        let pauses = [1, 2, 3, 4].map(|number| usual.pause_after(number, &error).map(|pause| pause.as_secs()));
        assert_eq!(pauses, [Some(1), Some(2), Some(4), None]);
        assert_eq!(Tries { retries: Some(10_000), ..usual }.pause_after(10_000, &error), Some(BACKOFF_MAX));
        assert_eq!(usual.pause_after(1, &TaskError::retry_after(Duration::MAX, "no")), Some(MAX_WAIT));
        assert_eq!(usual.pause_after(1, &TaskError::fatal("no")), None);
    }
}
