//! The table of the attempts that `tenure worker exec` holds, by their fencing tokens.
//!
//! `tenure worker exec` is an external worker: it registers at a node, polls it for attempts, and runs a program for
//! each. An attempt normally passes through three calls:
//!
//! 1. `add`, when it arrives from the node.
//! 2. `note_exit`, when its program has ended. Its resources are then free, but its result is not reported yet.
//! 3. `end`, which removes it from the table.
//!
//! Suppose that the node stops responding and the worker's lease expires. Each attempt has a *survival time*, for which
//! it may keep running in such an outage, and `give_up` stops it when that time has passed. Meanwhile the worker tries
//! to *move*, that is, to resume its registration at another node. `held` lists the attempts that it brings along.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_api::types::{AttemptProgress, HeldAttempt, PolledTask, TaskProgress, millis};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The attempts of one registration. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct RunningAttempts {
    attempts: Arc<Mutex<RunningAttemptTable>>,
    /// Notified when an attempt waits for other tasks, which frees ("lends") its slot.
    lent: Arc<Notify>,
}

#[derive(Default)]
struct RunningAttemptTable {
    running: BTreeMap<u64, RunningAttempt>,
    /// The fencing tokens of the last [`ENDED_MAX`] attempts that have ended.
    ended: VecDeque<u64>,
    /// The highest fencing token that this registration has received.
    last_fence: u64,
}

struct RunningAttempt {
    /// The signal that stops it.
    stop: CancellationToken,
    /// The time of its arrival, from which its time limit counts. `None` once its program has ended, so that the time
    /// for which the result waits during an outage does not count.
    running_since: Option<Instant>,
    progress: Option<TaskProgress>,
    /// True while it waits for other tasks. It takes no slot meanwhile.
    is_waiting: bool,
    /// The time for which it keeps running without a lease. `None` once `give_up` has stopped it.
    survival_time: Option<Duration>,
    /// True if its task asks for resources, until its program has ended.
    has_resources: bool,
    gpu_ids: Vec<String>,
}

/// The result of adding an attempt.
pub(super) enum Added {
    /// It is new, and this signal stops it.
    New(CancellationToken),
    /// It is already running.
    Runs,
    /// It has already run and ended here.
    HasEnded,
}

impl RunningAttempt {
    fn has_exited(&self) -> bool {
        self.running_since.is_none()
    }

    fn is_given_up(&self) -> bool {
        self.survival_time.is_none()
    }
}

impl RunningAttempts {
    /// Adds an attempt that a poll has returned, unless the worker has received it before.
    pub(super) fn add(&self, task: &PolledTask, survival_time: Duration) -> Added {
        let (fence, mut attempts) = (task.fence, self.attempts.lock());
        if attempts.running.contains_key(&fence) {
            return Added::Runs;
        }
        if attempts.ended.contains(&fence) {
            return Added::HasEnded;
        }
        let stop = CancellationToken::new();
        attempts.last_fence = attempts.last_fence.max(fence);
        let attempt = RunningAttempt {
            stop: stop.clone(),
            running_since: Some(Instant::now()),
            progress: None,
            is_waiting: false,
            survival_time: Some(survival_time),
            has_resources: !task.resources.is_empty(),
            gpu_ids: task.gpu_ids.clone(),
        };
        attempts.running.insert(fence, attempt);
        Added::New(stop)
    }

    /// Removes an attempt. Its fencing token is remembered, so that the attempt does not run again if it arrives again.
    pub(super) fn end(&self, fence: u64) {
        let mut attempts = self.attempts.lock();
        attempts.running.remove(&fence);
        attempts.ended.push_front(fence);
        attempts.ended.truncate(ENDED_MAX);
    }

    /// Notes that the program of an attempt has ended, and only its result is left.
    pub(super) fn note_exit(&self, fence: u64) {
        if let Some(attempt) = self.attempts.lock().running.get_mut(&fence) {
            (attempt.running_since, attempt.has_resources) = (None, false);
        }
    }

    /// Returns true if the program of any attempt is still using resources that its task has requested.
    pub(super) fn has_resources(&self) -> bool {
        self.attempts.lock().running.values().any(|attempt| attempt.has_resources)
    }

    /// Returns true if the program of an attempt that was granted before `fence` still has one of these GPUs. After an
    /// outage, a node may assign GPUs again while the program of a stopped attempt is still exiting.
    pub(super) fn is_any_taken(&self, gpu_ids: &[String], fence: u64) -> bool {
        let attempts = self.attempts.lock();
        let holders = || attempts.running.range(..fence).filter(|(_, attempt)| !attempt.has_exited());
        gpu_ids.iter().any(|id| holders().any(|(_, attempt)| attempt.gpu_ids.contains(id)))
    }

    pub(super) fn set_progress(&self, fence: u64, progress: Option<TaskProgress>) {
        if let Some(attempt) = self.attempts.lock().running.get_mut(&fence) {
            attempt.progress = progress;
        }
    }

    pub(super) fn set_waiting(&self, fence: u64, is_waiting: bool) {
        if let Some(attempt) = self.attempts.lock().running.get_mut(&fence) {
            attempt.is_waiting = is_waiting;
        }
        if is_waiting {
            self.lent.notify_one();
        }
    }

    /// Returns the attempts that wait for other tasks.
    pub(super) fn waiting(&self) -> Vec<u64> {
        self.attempts.lock().running.iter().filter(|(_, attempt)| attempt.is_waiting).map(|(&fence, _)| fence).collect()
    }

    /// Waits until an attempt lends its slot.
    pub(super) async fn lent(&self) {
        self.lent.notified().await;
    }

    pub(super) fn progress(&self) -> Vec<AttemptProgress> {
        let attempts = self.attempts.lock();
        let all = attempts.running.iter().filter_map(|(&fence, attempt)| Some((fence, attempt.progress.clone()?)));
        all.map(|(fence, progress)| AttemptProgress::new(fence, progress)).collect()
    }

    pub(super) fn fences(&self) -> Vec<u64> {
        self.attempts.lock().running.keys().copied().collect()
    }

    /// Returns the attempts that the worker reports when it moves to another node, and the highest fencing token so
    /// far.
    pub(super) fn held(&self) -> (Vec<HeldAttempt>, u64) {
        let attempts = self.attempts.lock();
        let held = |(&fence, attempt): (&u64, &RunningAttempt)| HeldAttempt {
            fence,
            ran_ms: attempt.running_since.map_or(0, |since| millis(since.elapsed())),
            gpu_ids: attempt.gpu_ids.clone(),
        };
        // An attempt that `give_up` has stopped is still listed while its program has resources. Otherwise the next
        // node would assign these resources to another attempt.
        let listed = attempts.running.iter().filter(|(_, attempt)| !attempt.is_given_up() || attempt.has_resources);
        (listed.map(held).collect(), attempts.last_fence)
    }

    /// Returns the attempts that were not told to stop.
    pub(super) fn unstopped(&self) -> Vec<u64> {
        self.attempts
            .lock()
            .running
            .iter()
            .filter(|(_, attempt)| !attempt.stop.is_cancelled())
            .map(|(&fence, _)| fence)
            .collect()
    }

    pub(super) fn stop(&self, fences: &[u64]) {
        let attempts = self.attempts.lock();
        fences.iter().filter_map(|fence| attempts.running.get(fence)).for_each(|attempt| attempt.stop.cancel());
    }

    /// Stops the attempts that do not survive an outage of this length. Returns true if there were any.
    pub(super) fn give_up(&self, outage: Duration) -> bool {
        let mut has_stopped = false;
        for attempt in self.attempts.lock().running.values_mut() {
            if attempt.survival_time.take_if(|time| *time <= outage).is_some() {
                attempt.stop.cancel();
                has_stopped = true;
            }
        }
        has_stopped
    }

    /// Returns the length of an outage at which the next attempt is given up, if one is left.
    pub(super) fn shortest_survival(&self) -> Option<Duration> {
        self.attempts.lock().running.values().filter_map(|attempt| attempt.survival_time).min()
    }

    pub(super) fn stop_all(&self) {
        self.attempts.lock().running.values().for_each(|attempt| attempt.stop.cancel());
    }
}

/// Number of ended attempts that are remembered. No worker has more slots than this.
const ENDED_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_names_an_attempt_that_was_given_up_while_its_program_has_resources() {
        let running = RunningAttempts::default();
        let resources = [("licence".to_owned(), 1)].into();
        running.add(&PolledTask { fence: 1, resources, ..PolledTask::default() }, Duration::ZERO);
        running.add(&PolledTask { fence: 2, ..PolledTask::default() }, Duration::ZERO);
        assert!(running.give_up(Duration::ZERO));
        assert!(running.held().0.iter().map(|held| held.fence).eq([1]));
        running.note_exit(1);
        assert!(running.held().0.is_empty());
    }
}
