//! Failures of a task's earlier attempts, which influence the choice of the next worker.
//!
//! Suppose that the first attempt of a task has failed on worker A, and the second was lost when worker B died. The
//! master should know this when it places the third. `FailureHistory::of` computes these facts from the *history lines*
//! in the task's record, which list events such as the grant and the failure of an attempt. All its input is in the
//! replicated state, so every new master knows them.

use std::collections::VecDeque;
use std::time::Duration;

use crate::types::{ClusterTime, NodeId};
use crate::{Decline, GpuSet, HistoryEvent, HistoryLine, LiveTask, ReleaseCause};

/// The workers and GPUs on which earlier attempts of a task failed or were lost, and the counts of these attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct FailureHistory {
    /// Attempts that failed or timed out.
    pub failures: u32,
    /// Attempts whose worker died. Once their number reaches [`MAX_DEATHS`](crate::bounds::MAX_DEATHS), they count as
    /// failures, too.
    pub deaths: u32,
    /// Attempts that were lost, but do not count against the task ([`ReleaseCause::NotHeld`]), for example because
    /// their worker has left the cluster.
    pub spared: u32,
    /// Sites at which an attempt failed, sorted and without duplicates.
    pub failed_on: Vec<Site>,
    /// Workers at which an attempt was lost, ordered by id.
    pub lost_on: Vec<NodeId>,
    /// The longest time between the grant and the loss of an attempt.
    pub longest: Duration,
    /// The time at which the last attempt was lost.
    pub lost_at: Option<ClusterTime>,
    /// The workers that have declined an attempt.
    pub declines: Vec<Decline>,
    /// True if the task has declines, and the last attempt that has ended was suspended, as by a pause.
    pub was_suspended: bool,
}

/// The worker of an attempt, and its GPUs if the grant has named them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Site {
    /// The node, or the id of an external worker.
    pub worker: NodeId,
    /// The GPUs.
    pub gpus: GpuSet,
}

impl Site {
    /// Returns the places that are blamed for a failure at this site: each GPU, or else the worker.
    pub fn places(self) -> impl Iterator<Item = Self> {
        let gpus = self.gpus.positions().map(move |position| Self { gpus: GpuSet::from_iter([position]), ..self });
        gpus.chain(self.gpus.is_empty().then_some(self))
    }

    /// Returns true if both have a place in common.
    pub fn overlaps(self, other: Self) -> bool {
        self == other || (self.worker == other.worker && self.gpus.overlaps(other.gpus))
    }
}

impl From<NodeId> for Site {
    fn from(worker: NodeId) -> Self {
        Self { worker, gpus: GpuSet::NONE }
    }
}

impl LiveTask {
    /// Returns the workers and GPUs on which attempts of the task have failed.
    pub fn failed_on(&self) -> &[Site] {
        self.failure_history.as_ref().map_or(&[], |failure_history| &failure_history.failed_on)
    }
}

impl FailureHistory {
    /// Computes the failure history from the history lines of a task. Returns `None` if nothing went wrong, which is
    /// the usual case. `site_of` returns the site of an attempt, given its number and its node.
    pub(in crate::tasks) fn of(
        failures: u32,
        deaths: u32,
        history: &VecDeque<HistoryLine>,
        site_of: impl Fn(u32, NodeId) -> Site,
    ) -> Option<Box<Self>> {
        let mut failure_history = Self { failures, deaths, ..Self::default() };
        // The number, the node and the start of the attempt that was granted last, until its end is found.
        let mut current: Option<(u32, NodeId, ClusterTime)> = None;
        for line in history {
            // An attempt has either failed (`false`) or was lost (`true`). All other lines continue with the next one.
            let is_lost = match &line.what {
                HistoryEvent::Assigned(node) => {
                    current = Some((line.attempt, *node, line.at));
                    continue;
                }
                HistoryEvent::Failed(_) | HistoryEvent::Released(ReleaseCause::TimedOut) => false,
                // The attempt has never started.
                HistoryEvent::Released(ReleaseCause::HandedBack) => continue,
                HistoryEvent::Released(cause) => {
                    failure_history.spared += u32::from(*cause == ReleaseCause::NotHeld);
                    failure_history.lost_at = Some(line.at);
                    true
                }
                HistoryEvent::Done | HistoryEvent::LateResultRefused(_) | HistoryEvent::Cancelled => continue,
            };

            // The site is known only from the attempt's grant, whose line may have been dropped from a long history.
            let Some((_, node, since)) = current.take_if(|(attempt, ..)| *attempt == line.attempt) else { continue };
            let site = site_of(line.attempt, node);
            if is_lost {
                let ran = Duration::from_millis(line.at.0.saturating_sub(since.0));
                failure_history.longest = failure_history.longest.max(ran);
                insert(&mut failure_history.lost_on, site.worker);
            } else {
                insert(&mut failure_history.failed_on, site);
            }
        }
        (failure_history != Self::default()).then(|| Box::new(failure_history))
    }
}

/// Adds an item to a sorted list, unless the list contains it already.
fn insert<T: Ord>(items: &mut Vec<T>, item: T) {
    if let Err(index) = items.binary_search(&item) {
        items.insert(index, item);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(at: u64, attempt: u32, what: HistoryEvent) -> HistoryLine {
        HistoryLine { at: ClusterTime(at), attempt, what }
    }

    #[test]
    fn a_history_says_where_attempts_failed_and_where_workers_were_lost() {
        let history = [
            line(0, 1, HistoryEvent::Assigned(NodeId(3))),
            line(5, 1, HistoryEvent::Failed("no".into())),
            line(9, 2, HistoryEvent::Assigned(NodeId(2))),
            line(9, 2, HistoryEvent::Released(ReleaseCause::HandedBack)),
            line(10, 3, HistoryEvent::Assigned(NodeId(1))),
            line(70, 3, HistoryEvent::Released(ReleaseCause::Evidence)),
            line(71, 3, HistoryEvent::LateResultRefused(crate::types::Fence(1))),
            line(80, 4, HistoryEvent::Assigned(NodeId(2))),
            line(90, 4, HistoryEvent::Released(ReleaseCause::NotHeld)),
            line(91, 5, HistoryEvent::Assigned(NodeId(9))),
        ];
        let failure_history =
            FailureHistory::of(1, 1, &history.into(), |_, node| node.into()).map(|failure_history| *failure_history);
        let expected = FailureHistory {
            failures: 1,
            deaths: 1,
            spared: 1,
            failed_on: vec![NodeId(3).into()],
            lost_on: vec![NodeId(1), NodeId(2)],
            longest: Duration::from_millis(60),
            lost_at: Some(ClusterTime(90)),
            declines: Vec::new(),
            was_suspended: false,
        };
        assert_eq!(failure_history, Some(expected));
    }

    #[test]
    fn a_task_that_nothing_happened_to_has_none() {
        let history = [line(0, 1, HistoryEvent::Assigned(NodeId(3)))];
        assert_eq!(FailureHistory::of(0, 0, &history.into(), |_, node| node.into()), None);
    }
}
