//! Statistics of tasks for the metrics: how long they wait and run, and how many finish in each state.
//!
//! Only the master counts. So each attempt counts once in the sum over all nodes, and followers spend no time on this.
//! Times are cluster time, which stands still without a leader.

use std::collections::BTreeMap;

use super::Replica;
use crate::effects::Part;
use crate::types::{ClusterTime, TaskId};
use tenure_state::{ClusterChange, LiveTask, State, StateStats, TaskStage};

/// Numbers about the cluster and its tasks, read at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stats {
    /// The numbers of the replicated state. They are equal on all nodes that applied the same entries.
    pub state: StateStats,
    /// The times and ends of the tasks that this node has counted as master.
    pub tasks: TaskTimes,
}

impl Replica {
    /// Returns the numbers that operators watch, or `None` if this node does not hold the log.
    #[must_use]
    pub fn stats(&self) -> Option<Stats> {
        (self.part() != Part::Outside).then(|| Stats { state: self.state.stats(), tasks: self.task_times.counts() })
    }
}

/// The times and ends of the tasks that this node has counted as master since its process began.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TaskTimes {
    /// Times from the submission of a task to its first attempt.
    pub waits: Durations,
    /// Times from the grant of an attempt to its end.
    pub runs: Durations,
    /// Attempts after the first one of their task, except those that follow a suspension.
    pub retries: u64,
    /// Tasks that ended with a result.
    pub done: u64,
    /// Tasks that failed.
    pub failed: u64,
    /// Tasks that were cancelled.
    pub cancelled: u64,
    /// Tasks that are lost, because they may run only once and their worker is gone.
    pub lost: u64,
    /// The time at which each running attempt was granted. Empty unless this node is the master.
    running: BTreeMap<TaskId, ClusterTime>,
}

/// A histogram of durations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durations {
    /// The number of durations in each bucket. [`Durations::ENDS_MS`] has the upper bounds.
    pub counts: [u64; Durations::ENDS_MS.len()],
    /// The number of all durations, also of longer ones.
    pub count: u64,
    /// The sum of all durations, in milliseconds.
    pub sum_ms: u64,
}

impl TaskTimes {
    /// Begins to count. `tasks` are the tasks with which the master begins.
    pub(super) fn begin(&mut self, tasks: &[LiveTask]) {
        let running = tasks.iter().filter_map(|task| Some((task.id, task.assigned?.since)));
        self.running = running.take(RUNNING_MAX).collect();
    }

    /// Forgets the live attempts, because this node is no longer master.
    pub(super) fn end(&mut self) {
        self.running.clear();
    }

    /// Returns the numbers without the live attempts, of which there may be many.
    pub(super) fn counts(&self) -> Self {
        let Self { ref waits, ref runs, retries, done, failed, cancelled, lost, running: _ } = *self;
        let (waits, runs) = (waits.clone(), runs.clone());
        Self { waits, runs, retries, done, failed, cancelled, lost, running: BTreeMap::new() }
    }

    /// Counts the changes of one entry, written at `now`. Called on the master.
    pub(super) fn follow(&mut self, now: ClusterTime, changes: &[ClusterChange], state: &State) {
        for change in changes {
            match change {
                ClusterChange::Assigned(task) => {
                    if self.running.len() < RUNNING_MAX {
                        self.running.insert(task.id, now);
                    }
                    if task.attempts > 1 {
                        // An attempt that continues a suspended workflow is no retry.
                        self.retries += u64::from(!(task.options.has_steps() && state.has_woken(task.id)));
                    } else if let Some(submitted) = state.submitted_at(task.id) {
                        self.waits.add(now, submitted);
                    }
                }
                ClusterChange::Pending { attempt, .. } => self.end_attempt(now, attempt.task),
                &ClusterChange::Ended { task, .. } => {
                    self.end_attempt(now, task);
                    if let Some(stage) = state.task_stage(task) {
                        self.end_task(stage);
                    }
                }
                _ => {}
            }
        }
    }

    fn end_attempt(&mut self, now: ClusterTime, task: TaskId) {
        if let Some(since) = self.running.remove(&task) {
            self.runs.add(now, since);
        }
    }

    fn end_task(&mut self, stage: TaskStage) {
        match stage {
            TaskStage::Done => self.done += 1,
            TaskStage::Failed => self.failed += 1,
            TaskStage::Cancelled => self.cancelled += 1,
            TaskStage::Lost => self.lost += 1,
            TaskStage::Pending | TaskStage::Assigned => {}
        }
    }
}

impl Durations {
    /// The upper ends of the buckets, in milliseconds: from one commit to a day.
    pub const ENDS_MS: [u64; 13] =
        [5, 25, 100, 500, 1_000, 5_000, 30_000, 60_000, 300_000, 1_800_000, 7_200_000, 28_800_000, 86_400_000];

    fn add(&mut self, now: ClusterTime, since: ClusterTime) {
        let ms = now.0.saturating_sub(since.0);
        if let Some(count) = self.counts.get_mut(Self::ENDS_MS.partition_point(|end| *end < ms)) {
            *count += 1;
        }
        self.count += 1;
        self.sum_ms = self.sum_ms.saturating_add(ms);
    }
}

/// The number of live attempts that are followed. The times of others are not counted.
const RUNNING_MAX: usize = 65_536;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::types::{Attempt, Fence, Incarnation, NodeId, Seq, SessionId};
    use tenure_state::{Command, MasterCommand, Offer, Operation, Outcome, TaskSpec};

    /// A state with a client and a worker, and the times that its master counts.
    struct Bench {
        state: State,
        master: TaskTimes,
    }

    impl Bench {
        fn apply(&mut self, time: u64, command: &Command) -> Vec<ClusterChange> {
            let mut changes = Vec::new();
            self.state.apply(ClusterTime(time), command, &mut changes);
            self.master.follow(ClusterTime(time), &changes, &self.state);
            changes
        }

        /// Grants an attempt and returns its fence.
        fn assign(&mut self, time: u64, number: u32, session: SessionId) -> Fence {
            let attempt = Attempt { task: TaskId(1), number };
            let changes = self.apply(time, &Command::Master(MasterCommand::Assign { attempt, session }));
            let fence = changes.iter().find_map(|change| match change {
                ClusterChange::Assigned(task) => task.assigned.map(|grant| grant.fence),
                _ => None,
            });
            fence.expect("the task is free")
        }
    }

    #[test]
    fn a_new_master_times_the_attempts_that_run_already() {
        let mut bench = Bench { state: State::default(), master: TaskTimes::default() };
        bench.apply(1, &Command::Register { ttl: Duration::from_hours(1) });
        let offer = Offer { slots: 1, kinds: ["echo".to_owned()].into(), ..Offer::default() };
        let (node, incarnation, ttl) = (NodeId(1), Incarnation(1), Duration::from_hours(1));
        bench.apply(1, &Command::Master(MasterCommand::OpenNode { node, incarnation, offer: offer.into(), ttl }));
        let worker = bench.state.master_view(crate::types::Epoch(1)).nodes[0].session;
        let operation = Operation::Submit(vec![TaskSpec::new("echo", "x")]);
        let session = SessionId(1);
        bench.apply(1_000, &Command::Client { session, seq: Seq(1), first_incomplete: Seq(1), operation });

        let fence = bench.assign(1_100, 1, worker);
        let outcome = Outcome::Failed { message: "no".into(), retry: true, output: bytes::Bytes::new() };
        bench.apply(3_100, &Command::Master(MasterCommand::Finish { task: TaskId(1), fence, outcome }));
        let fence = bench.assign(60_000, 2, worker);
        assert_eq!((bench.master.counts().running.len(), bench.master.counts().retries), (0, 1));

        let mut next = TaskTimes::default();
        next.begin(&bench.state.master_view(crate::types::Epoch(2)).tasks);
        let earlier = std::mem::replace(&mut bench.master, next);
        let outcome = Outcome::Done { output: bytes::Bytes::new(), effects: Vec::new() };
        bench.apply(60_001, &Command::Master(MasterCommand::Finish { task: TaskId(1), fence, outcome }));

        let TaskTimes { waits, runs, retries, done, .. } = earlier;
        assert_eq!((waits.count, waits.sum_ms, waits.counts[2]), (1, 100, 1));
        assert_eq!((runs.count, runs.sum_ms, runs.counts[5]), (1, 2_000, 1));
        assert_eq!((retries, done), (1, 0));
        let TaskTimes { waits, runs, retries, done, failed, running, .. } = bench.master;
        assert_eq!((runs.count, runs.sum_ms, runs.counts[0]), (1, 1, 1));
        assert_eq!((waits.count, retries, done, failed, running.len()), (0, 0, 1, 0, 0));
    }

    #[test]
    fn long_durations_are_in_no_bucket_but_count() {
        let mut durations = Durations::default();
        durations.add(ClusterTime(86_400_000), ClusterTime(0));
        durations.add(ClusterTime(86_400_001), ClusterTime(0));
        durations.add(ClusterTime(1), ClusterTime(2));
        assert_eq!((durations.counts[12], durations.counts[0], durations.count), (1, 1, 3));
    }
}
