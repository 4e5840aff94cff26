//! A notice for the user when no node responds to the client. The client keeps retrying until its timeout, and without
//! the notice it would seem to hang.

use std::fmt::{self, Debug, Formatter};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Prints one notice for each period without a response. Cheap to clone.
#[derive(Clone)]
pub(super) struct Silence {
    note: Arc<dyn Fn(String) + Send + Sync>,
    is_noted: Arc<AtomicBool>,
}

impl Silence {
    pub(super) fn new(note: impl Fn(String) + Send + Sync + 'static) -> Self {
        Self { note: Arc::new(note), is_noted: Arc::default() }
    }

    /// Notes that no node has responded for the time `lasting`. `left` is the time for which the client continues.
    pub(super) fn lasts(&self, lasting: Duration, why: &str, left: Duration) {
        if lasting >= NOTICE_AFTER && !self.is_noted.swap(true, Ordering::Relaxed) {
            (self.note)(format!("no node answers: {why}; trying for another {left:.0?}"));
        }
    }

    /// Notes that a node has responded.
    pub(super) fn end(&self) {
        self.is_noted.store(false, Ordering::Relaxed);
    }
}

impl Debug for Silence {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("Silence").field("is_noted", &self.is_noted).finish_non_exhaustive()
    }
}

/// Time without a response after which the note is printed.
const NOTICE_AFTER: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn one_note_is_printed_until_a_node_answers() {
        let notes = Arc::new(Mutex::new(Vec::new()));
        let printed = notes.clone();
        let silence = Silence::new(move |note| printed.lock().push(note));
        let left = Duration::from_secs(50);
        for seconds in [1, 3, 4] {
            silence.lasts(Duration::from_secs(seconds), "connection refused", left);
        }
        assert_eq!(*notes.lock(), ["no node answers: connection refused; trying for another 50s"]);
        silence.end();
        silence.lasts(NOTICE_AFTER, "connection refused", left);
        assert_eq!(notes.lock().len(), 2);
    }
}
