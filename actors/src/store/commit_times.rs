//! The durations of the store's commits, from which another thread can tell that the disk is slow or hangs.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The progress of the commits at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommitTimes {
    /// The number of commits that have finished.
    pub finished: u64,
    /// The duration of the last of them.
    pub last: Duration,
    /// The age of the commit that is in progress, if there is one.
    pub pending: Option<Duration>,
}

/// Measures commits. Its lock is never held during a commit.
#[derive(Default)]
pub(super) struct CommitTimer(Mutex<(CommitTimes, Option<Instant>)>);

impl CommitTimer {
    /// Runs a commit, and returns its result with its duration.
    pub(super) fn measure<T>(&self, commit: impl FnOnce() -> T) -> (T, Duration) {
        let started = Instant::now();
        self.0.lock().1 = Some(started);
        let result = commit();
        let last = started.elapsed();
        let mut state = self.0.lock();
        *state = (CommitTimes { finished: state.0.finished + 1, last, pending: None }, None);
        (result, last)
    }

    pub(super) fn read(&self) -> CommitTimes {
        let (times, started) = *self.0.lock();
        CommitTimes { pending: started.map(|started| started.elapsed()), ..times }
    }
}
