//! The policy by which a kind of actor tries a failed message again.
//!
//! Suppose that a durable actor's handler fails because a database is down. The message stays first in the mailbox, and
//! is tried again after a pause. A *call* is a message whose sender waits for a reply. A *rejection* is a failure with
//! which the actor refuses a message on purpose.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::ActorFailure;
use super::bounds::MAX_TRIES;

/// The number of tries of a failing message, and the pauses between them. Later messages of its actor wait meanwhile.
///
/// A rejection is never tried again, and a message that the actor cannot read always has the default policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ActorRetry {
    tries: u32,
    first_pause: Duration,
    longest_pause: Duration,
    retries_calls: bool,
}

impl ActorRetry {
    /// Five tries, with pauses that double from 100 ms. A call has only one try.
    pub const DEFAULT: Self = Self::tries(MAX_TRIES).except_calls();

    /// Tries every message this many times, and at least once. The pauses double from 100 ms up to a minute.
    #[must_use]
    pub const fn tries(tries: u32) -> Self {
        let (first_pause, longest_pause) = (Duration::from_millis(100), Duration::from_mins(1));
        Self { tries, first_pause, longest_pause, retries_calls: true }
    }

    /// Sets the first pause, and the longest one to which it doubles. A pause takes at least 10 ms, and at most a day.
    #[must_use]
    pub const fn backoff(self, first: Duration, longest: Duration) -> Self {
        Self { first_pause: first, longest_pause: longest, ..self }
    }

    /// Gives a call only one try, so that its caller gets the failure immediately.
    #[must_use]
    pub const fn except_calls(self) -> Self {
        Self { retries_calls: false, ..self }
    }

    /// Returns true if this failure ends a call: the caller gets it as the reply, and there is no retry. The host may
    /// then continue with the next message, and report both turns together.
    #[doc(hidden)]
    pub fn is_reply(self, is_call: bool, failure: &ActorFailure) -> bool {
        is_call && !(self.retries_calls && matches!(failure, ActorFailure::Failed(_)))
    }

    /// Returns true if a message is tried again after this failure, while it has tries left.
    #[doc(hidden)]
    #[must_use]
    pub fn may_retry(self, is_call: bool, failure: &ActorFailure) -> bool {
        !self.is_reply(is_call, failure) && !matches!(failure, ActorFailure::Rejected { .. })
    }

    /// Returns the pause after a failure that follows this many earlier failures, or `None` if it is final.
    pub(super) fn pause(self, is_call: bool, failure: &ActorFailure, earlier: u32) -> Option<Duration> {
        // A custom policy may retry for long enough to outlast an outage. A client's malformed message must not block
        // the mailbox for that long, so it gets the default policy.
        if matches!(failure, ActorFailure::UnreadableMessage(_)) && self != Self::DEFAULT {
            return Self::DEFAULT.pause(is_call, failure, earlier);
        }
        let doubled = self.first_pause.saturating_mul(2u32.saturating_pow(earlier));
        (self.may_retry(is_call, failure) && earlier < self.tries.saturating_sub(1))
            .then(|| doubled.min(self.longest_pause).clamp(PAUSE_MIN, PAUSE_MAX))
    }
}

/// Each try is a commit, so a policy without pauses must not fill the log.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_hours(24);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_within_their_bounds() {
        let pause = |retry: ActorRetry, earlier| retry.pause(false, &ActorFailure::Failed(String::new()), earlier);
        let default = (0..).map_while(|earlier| pause(ActorRetry::DEFAULT, earlier));
        assert!(default.map(|pause| pause.as_millis()).eq([100, 200, 400, 800]));
        let endless = ActorRetry::tries(u32::MAX);
        assert_eq!(pause(endless.backoff(Duration::MAX, Duration::MAX), 1 << 31), Some(PAUSE_MAX));
        assert_eq!(pause(endless.backoff(Duration::ZERO, Duration::ZERO), 0), Some(PAUSE_MIN));
        assert_eq!(endless.pause(false, &ActorFailure::UnreadableMessage(String::new()), 4), None);
        assert_eq!(pause(ActorRetry::tries(0), 0), None);
    }
}
