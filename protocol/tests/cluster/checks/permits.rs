//! The law of permits: those in use equal the running and stopping attempts (M15).

use protocol::state::{LimitView, Query};
use protocol::version::Version;

use crate::calls::orders::LIMITS;
use crate::checks::check::Verdict;
use crate::checks::oracle::Oracle;

impl Oracle {
    /// Compares the views of the limits with the grants and the stops in the log.
    pub fn permits_equal_attempts(&self) -> Verdict {
        for name in LIMITS.into_iter().filter(|_| self.version() >= Version::V9) {
            let views = Vec::<LimitView>::try_from(self.state.query(&Query::Limit(name.into()))).unwrap_or_default();
            let (taken, attempts) = (views.first().map_or(0, |view| view.taken), self.attempts_under(name));
            if taken != attempts as u64 {
                return Err(format!("M15 {attempts} attempts have {taken} permits of `{name}`"));
            }
        }
        Ok(())
    }
}
