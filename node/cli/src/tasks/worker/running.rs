//! The attempts that `tenure worker exec` has.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::types::{AttemptProgress, HeldAttempt, TaskProgress, millis};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The attempts of one registration. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Running {
    attempts: Arc<Mutex<Attempts>>,
    lent: Arc<Notify>,
}

#[derive(Default)]
struct Attempts {
    running: BTreeMap<u64, Attempt>,
    /// The fences of the last [`ENDED_MAX`] attempts that have ended.
    ended: VecDeque<u64>,
    last_fence: u64,
}

struct Attempt {
    /// The signal that stops it.
    stop: CancellationToken,
    /// The start of its time limit. `None` once its program has ended, because the result may wait for a long outage.
    since: Option<Instant>,
    progress: Option<TaskProgress>,
    /// True while it waits for other tasks. It takes no slot meanwhile.
    is_waiting: bool,
    /// The time for which it goes on without a lease. `None` after it was stopped for the lack of one.
    survives: Option<Duration>,
}

/// The result of adding an attempt.
pub(super) enum Added {
    /// It is new, and this signal stops it.
    New(CancellationToken),
    Runs,
    HasEnded,
}

impl Running {
    pub(super) fn add(&self, fence: u64, survives: Duration) -> Added {
        let mut attempts = self.lock();
        if attempts.running.contains_key(&fence) {
            return Added::Runs;
        }
        if attempts.ended.contains(&fence) {
            return Added::HasEnded;
        }
        let stop = CancellationToken::new();
        attempts.last_fence = attempts.last_fence.max(fence);
        let (since, survives) = (Some(Instant::now()), Some(survives));
        attempts
            .running
            .insert(fence, Attempt { stop: stop.clone(), since, progress: None, is_waiting: false, survives });
        Added::New(stop)
    }

    pub(super) fn end(&self, fence: u64) {
        let mut attempts = self.lock();
        attempts.running.remove(&fence);
        attempts.ended.push_front(fence);
        attempts.ended.truncate(ENDED_MAX);
    }

    /// Notes that the program of an attempt has ended, and only its result is left.
    pub(super) fn note_exit(&self, fence: u64) {
        if let Some(attempt) = self.lock().running.get_mut(&fence) {
            attempt.since = None;
        }
    }

    pub(super) fn set_progress(&self, fence: u64, progress: Option<TaskProgress>) {
        if let Some(attempt) = self.lock().running.get_mut(&fence) {
            attempt.progress = progress;
        }
    }

    pub(super) fn set_waiting(&self, fence: u64, is_waiting: bool) {
        if let Some(attempt) = self.lock().running.get_mut(&fence) {
            attempt.is_waiting = is_waiting;
        }
        if is_waiting {
            self.lent.notify_one();
        }
    }

    /// Returns the attempts that wait for other tasks.
    pub(super) fn waiting(&self) -> Vec<u64> {
        self.lock().running.iter().filter(|(_, one)| one.is_waiting).map(|(&fence, _)| fence).collect()
    }

    /// Waits until an attempt lends its slot.
    pub(super) async fn lent(&self) {
        self.lent.notified().await;
    }

    pub(super) fn progress(&self) -> Vec<AttemptProgress> {
        let attempts = self.lock();
        let all = attempts.running.iter().filter_map(|(&fence, attempt)| Some((fence, attempt.progress.clone()?)));
        all.map(|(fence, progress)| AttemptProgress::new(fence, progress)).collect()
    }

    pub(super) fn fences(&self) -> Vec<u64> {
        self.lock().running.keys().copied().collect()
    }

    /// Returns the attempts that were not given up, and the highest fence that there ever was.
    pub(super) fn held(&self) -> (Vec<HeldAttempt>, u64) {
        let attempts = self.lock();
        let held = |(&fence, attempt): (&u64, &Attempt)| HeldAttempt {
            fence,
            ran_ms: attempt.since.map_or(0, |since| millis(since.elapsed())),
        };
        (attempts.running.iter().filter(|(_, one)| one.survives.is_some()).map(held).collect(), attempts.last_fence)
    }

    /// Returns the attempts that were not told to stop.
    pub(super) fn unstopped(&self) -> Vec<u64> {
        self.lock().running.iter().filter(|(_, one)| !one.stop.is_cancelled()).map(|(&fence, _)| fence).collect()
    }

    pub(super) fn stop(&self, fences: &[u64]) {
        let attempts = self.lock();
        fences.iter().filter_map(|fence| attempts.running.get(fence)).for_each(|attempt| attempt.stop.cancel());
    }

    /// Stops the attempts that do not survive an outage of this length. Returns true if there were any.
    pub(super) fn give_up(&self, outage: Duration) -> bool {
        let mut has_stopped = false;
        for attempt in self.lock().running.values_mut() {
            if attempt.survives.take_if(|survives| *survives <= outage).is_some() {
                attempt.stop.cancel();
                has_stopped = true;
            }
        }
        has_stopped
    }

    /// Returns the length of an outage at which the next attempt is given up, if one is left.
    pub(super) fn shortest_survival(&self) -> Option<Duration> {
        self.lock().running.values().filter_map(|attempt| attempt.survives).min()
    }

    pub(super) fn stop_all(&self) {
        self.lock().running.values().for_each(|attempt| attempt.stop.cancel());
    }

    fn lock(&self) -> MutexGuard<'_, Attempts> {
        self.attempts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Number of ended attempts that are remembered. A worker has no more slots.
const ENDED_MAX: usize = 4096;
