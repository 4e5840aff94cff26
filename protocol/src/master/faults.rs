//! Nodes on which a kind of task fails again and again, while other nodes can run it.
//!
//! A node fails at once where a program is missing, a disk is full or a folder has the wrong owner. So it is always free, and would draw
//! most tasks and their retries. The master therefore counts the tasks of each kind that have failed on a node since the last success there.
//!
//! * A task that fails on a second node, too, is at fault itself: it counts against no node.
//! * A node with [`DOUBTED`] such tasks is *doubted*: it comes after the other nodes.
//! * If one of these tasks has succeeded elsewhere, the node is *failing*: it gets only a probe from time to time.
//! * A success, or a new process of the node, ends both.
//!
//! The master keeps this in memory. What it has noted about failing nodes in the log is taken over by the next master.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::state::Failing;
use crate::types::{ClusterTime, Incarnation, NodeId, TaskId};

/// All nodes on which something has failed since the last success, by the kind of task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Faults {
    by_kind: BTreeMap<String, BTreeMap<NodeId, Fault>>,
    /// True if a node may have begun or ceased to fail since the last [`Faults::take_news`].
    has_news: bool,
}

/// The failures of one kind on one node since the last success there.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Fault {
    /// The first tasks that have failed here, and not on another node.
    tasks: BTreeSet<TaskId>,
    /// True if one of them has succeeded elsewhere.
    is_proven: bool,
    /// True if an earlier master has found that the node fails.
    is_inherited: bool,
    /// True if a worker there allows no retries by default (D34), so that a failed probe could end its task.
    lacks_retries: bool,
    /// The process of the node that this is about.
    run: Incarnation,
    /// The first failure.
    pub(super) since: ClusterTime,
    last: ClusterTime,
    /// The message of the last failure.
    pub(super) why: String,
    /// The earliest time of the next probe. `pause` is the time from that probe to the one after it.
    probe_at: ClusterTime,
    pause: Duration,
}

/// The trust in a node for a kind of task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trust {
    Full,
    Doubted,
    Failing,
}

impl Faults {
    /// Records that a task has failed on `node`, and earlier on the nodes `before`.
    pub(super) fn on_failed(
        &mut self,
        kind: &str,
        (node, run, task): (NodeId, Incarnation, TaskId),
        before: &[NodeId],
        why: &str,
        now: ClusterTime,
    ) {
        let nodes = self.by_kind.entry(kind.to_owned()).or_default();
        let mut is_its_own_fault = false;
        for earlier in before.iter().filter(|earlier| **earlier != node) {
            is_its_own_fault = true;
            if let Some(fault) = nodes.get_mut(earlier) {
                fault.tasks.remove(&task);
            }
        }
        let fault = nodes.entry(node).or_insert_with(|| Fault::new(run, now));
        fault.last = now;
        fault.why = why[..why.floor_char_boundary(WHY_MAX)].to_owned();
        if !is_its_own_fault && fault.tasks.len() < TASKS_MAX {
            fault.tasks.insert(task);
        }
        self.has_news = true;
    }

    /// Records that the worker of a failure allows no retries by default.
    pub(super) fn note_no_retries(&mut self, kind: &str, node: NodeId) {
        if let Some(fault) = self.by_kind.get_mut(kind).and_then(|nodes| nodes.get_mut(&node)) {
            fault.lacks_retries = true;
        }
    }

    /// Records that a task has succeeded on `node`, after it had failed on the nodes `before`.
    pub(super) fn on_done(&mut self, kind: &str, (node, task): (NodeId, TaskId), before: &[NodeId]) {
        let Some(nodes) = self.by_kind.get_mut(kind) else { return };
        self.has_news |= nodes.remove(&node).is_some();
        for earlier in before {
            if let Some(fault) = nodes.get_mut(earlier) {
                fault.is_proven = true;
                if fault.tasks.len() < TASKS_MAX {
                    fault.tasks.insert(task);
                }
                self.has_news = true;
            }
        }
        if nodes.is_empty() {
            self.by_kind.remove(kind);
        }
    }

    /// Takes over from an earlier master that a kind of task fails on the node.
    pub(super) fn inherit(&mut self, (node, run): (NodeId, Incarnation), failing: Failing, now: ClusterTime) {
        let fault = Fault { is_inherited: true, why: failing.why, last: now, ..Fault::new(run, failing.since) };
        self.by_kind.entry(failing.kind).or_default().insert(node, fault);
    }

    /// Forgets the failures of a node's earlier process, because the new one may have what that one lacked.
    pub(super) fn restarted(&mut self, node: NodeId, run: Incarnation) {
        for nodes in self.by_kind.values_mut() {
            if nodes.get(&node).is_some_and(|fault| fault.run < run) {
                nodes.remove(&node);
                self.has_news = true;
            }
        }
        self.by_kind.retain(|_, nodes| !nodes.is_empty());
    }

    /// Returns the nodes on which this kind has failed; `None` if there are none, as almost always.
    pub(super) fn of(&self, kind: &str) -> Option<&BTreeMap<NodeId, Fault>> {
        self.by_kind.get(kind)
    }

    /// Records that an attempt of this kind goes to the node. If it is a probe, the next one waits longer.
    pub(super) fn on_placed(&mut self, kind: &str, node: NodeId, now: ClusterTime) {
        if let Some(fault) = self.by_kind.get_mut(kind).and_then(|nodes| nodes.get_mut(&node))
            && fault.may_probe(now)
        {
            fault.probe_at = now + fault.pause;
            fault.pause = (2 * fault.pause).min(PAUSE_MAX);
        }
    }

    /// Returns true if nothing has failed anywhere since the last success there.
    pub(super) fn is_empty(&self) -> bool {
        self.by_kind.is_empty()
    }

    /// Returns true once after a change.
    pub(super) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Returns the failing nodes, each with the first of the kinds that fail there.
    pub(super) fn failing(&self) -> BTreeMap<NodeId, (&str, &Fault)> {
        let mut failing = BTreeMap::new();
        for (kind, nodes) in &self.by_kind {
            for (&node, fault) in nodes.iter().filter(|(_, fault)| fault.level() == Trust::Failing) {
                failing.entry(node).or_insert((kind.as_str(), fault));
            }
        }
        failing
    }
}

impl Fault {
    fn new(run: Incarnation, now: ClusterTime) -> Self {
        Self {
            run,
            tasks: BTreeSet::new(),
            is_proven: false,
            is_inherited: false,
            lacks_retries: false,
            since: now,
            last: now,
            why: String::new(),
            probe_at: now + PAUSE_MIN,
            pause: PAUSE_MIN,
        }
    }

    /// Returns how far the node is trusted at this time. After a long time without a failure it is trusted more, since
    /// tasks that may not fail are never used as probes.
    pub(super) fn trust(&self, now: ClusterTime) -> Trust {
        match (self.level(), now.since(self.last)) {
            (level, quiet) if quiet < FORGIVEN => level,
            (Trust::Failing, quiet) if quiet < 2 * FORGIVEN => Trust::Doubted,
            _ => Trust::Full,
        }
    }

    /// Returns true if the node may get one more task of this kind to find out whether it works again.
    pub(super) fn may_probe(&self, now: ClusterTime) -> bool {
        now >= self.probe_at && !self.lacks_retries
    }

    /// Returns the time at which the node is trusted more, or that of its next probe if the task can be one.
    pub(super) fn next_chance(&self, can_probe: bool, now: ClusterTime) -> ClusterTime {
        let forgiven = self.last + if now.since(self.last) < FORGIVEN { FORGIVEN } else { 2 * FORGIVEN };
        if can_probe && !self.lacks_retries { forgiven.min(self.probe_at) } else { forgiven }
    }

    fn level(&self) -> Trust {
        match (self.tasks.len() >= DOUBTED || self.is_inherited, self.is_proven || self.is_inherited) {
            (false, _) => Trust::Full,
            (true, false) => Trust::Doubted,
            (true, true) => Trust::Failing,
        }
    }
}

/// The number of tasks that must have failed on a node, and on no other one, since the last success there.
const DOUBTED: usize = 3;

/// The number of such tasks that are remembered.
const TASKS_MAX: usize = 16;

/// The number of bytes of a failure's message that are kept.
const WHY_MAX: usize = 200;

/// The time between two probes: at first, and at most.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(16);

/// After this time without a failure a node is trusted one step more.
const FORGIVEN: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);
    const NOW: ClusterTime = ClusterTime(1_000);
    const RUN: Incarnation = Incarnation(1);

    fn trust(faults: &Faults, node: NodeId) -> Trust {
        faults.of("k").and_then(|nodes| nodes.get(&node)).map_or(Trust::Full, |fault| fault.trust(NOW))
    }

    /// Lets these tasks fail on a node, for the first time.
    fn fail(faults: &mut Faults, node: NodeId, tasks: std::ops::Range<u64>) {
        tasks.for_each(|task| faults.on_failed("k", (node, RUN, TaskId(task)), &[], "no such file", NOW));
    }

    #[test]
    fn a_node_fails_if_its_tasks_succeed_elsewhere_until_one_succeeds_there() {
        let mut faults = Faults::default();
        fail(&mut faults, A, 0..2);
        assert_eq!(trust(&faults, A), Trust::Full);
        fail(&mut faults, A, 2..3);
        assert_eq!(trust(&faults, A), Trust::Doubted);
        faults.on_done("k", (B, TaskId(0)), &[A]);
        assert_eq!((trust(&faults, A), trust(&faults, B)), (Trust::Failing, Trust::Full));
        assert_eq!(faults.failing().keys().collect::<Vec<_>>(), [&A]);
        faults.restarted(A, RUN);
        assert_eq!(trust(&faults, A), Trust::Failing, "a new session of the same process changes nothing");
        faults.on_done("k", (A, TaskId(9)), &[]);
        assert_eq!(faults, Faults { has_news: true, ..Faults::default() });
    }

    #[test]
    fn a_task_that_fails_on_two_nodes_counts_against_neither() {
        let mut faults = Faults::default();
        for task in 0..50 {
            faults.on_failed("k", (A, RUN, TaskId(task)), &[], "no", NOW);
            faults.on_failed("k", (B, RUN, TaskId(task)), &[A], "no", NOW);
        }
        assert_eq!((trust(&faults, A), trust(&faults, B)), (Trust::Full, Trust::Full));
    }

    #[test]
    fn two_failing_nodes_are_found_by_the_one_that_works() {
        let mut faults = Faults::default();
        for task in 0..DOUBTED as u64 {
            faults.on_failed("k", (A, RUN, TaskId(task)), &[], "no", NOW);
            faults.on_failed("k", (B, RUN, TaskId(task)), &[A], "no", NOW);
            faults.on_done("k", (C, TaskId(task)), &[A, B]);
        }
        assert_eq!((trust(&faults, A), trust(&faults, B)), (Trust::Failing, Trust::Failing));
    }

    #[test]
    fn probes_become_rare_and_a_quiet_node_is_trusted_again() {
        let mut faults = Faults::default();
        fail(&mut faults, A, 0..3);
        faults.on_done("k", (B, TaskId(0)), &[A]);
        let mut now = NOW;
        let mut pauses = Vec::new();
        for _ in 0..7 {
            let fault = &faults.of("k").unwrap()[&A];
            assert!(!fault.may_probe(now));
            pauses.push(fault.probe_at.since(now).as_secs());
            now = fault.probe_at;
            assert!(fault.may_probe(now));
            faults.on_placed("k", A, now);
        }
        assert_eq!(pauses, [1, 1, 2, 4, 8, 16, 16]);
        let fault = &faults.of("k").unwrap()[&A];
        assert_eq!(fault.trust(NOW + FORGIVEN), Trust::Doubted);
        assert_eq!(fault.trust(NOW + 2 * FORGIVEN), Trust::Full);
    }
}
