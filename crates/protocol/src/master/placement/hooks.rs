//! The placement of failure hooks, which must not wait behind the work that they report on.
//!
//! A hook is a task that the cluster submits after a failure, for example to send an alert. A worker that is not
//! running a hook takes one ahead of all other tasks. Further hooks wait like other tasks, so a flood of failures takes
//! at most one slot of each worker from more urgent work.
//!
//! Suppose that all four slots of a node run long tasks. A hook that calls a handler gets the next slot that becomes
//! free, because a handler may rely on the number of slots. A hook that runs a command need not wait at all: the node
//! runs it as a fifth attempt, in an *extra* slot.
//!
//! A *placement* is one pass in which the master assigns ready tasks to workers. It calls `place` twice: with
//! `HookSlot::Next` before it places other tasks, and with `HookSlot::Extra` afterwards. `place` visits the queue of
//! each *class* of hooks, which are hooks with the same requirements. `Candidates` tracks the capacity that the workers
//! have left, and `TaskPlacement::take` subtracts a placed hook from it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::{TaskPlacement, isolate, pick};
use crate::access::EXEC;
use crate::master::candidates::{Candidates, ClusterView, WorkerSearch};
use crate::master::filter::PlacementRequest;
use crate::master::live_tasks::TaskClassRef;
use crate::master::worker_state::WorkerState;
use crate::mutants::{Bug, is_on};
use crate::types::{NodeId, TaskId};
use tenure_state::bounds::AGED_EVERY;
use tenure_state::{Depth, Requirements};

/// The slot that a hook gets out of turn.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::master) enum HookSlot {
    /// The next free slot, before other tasks are placed. A handler may rely on its number of slots, so that is not
    /// exceeded.
    Next,
    /// An extra slot beyond a node's own, after other tasks are placed. Only hooks that run a command use it.
    Extra,
}

impl HookSlot {
    /// Returns true if such a hook may use this slot. A hook that runs a command (`EXEC`) uses the extra slot. If it
    /// asks for resources, it may also take the next slot, so that other tasks do not take these resources first.
    fn suits(self, requirements: &Requirements) -> bool {
        match self {
            Self::Next => requirements.kind != EXEC || !requirements.resources.is_empty(),
            Self::Extra => requirements.kind == EXEC,
        }
    }
}

/// Places at most `limit` of the hooks that get such a slot.
pub(in crate::master) fn place(cluster: ClusterView<'_>, slot: HookSlot, limit: usize) -> Vec<TaskPlacement> {
    let mut candidates = Candidates::new(cluster);
    // Hooks must not disturb the *suspects*: tasks that may have killed their workers, and that therefore wait for a
    // worker on which nothing else begins. `isolate` is told to place 0 of them, so it only excludes the workers that
    // are kept free for them. While a suspect waits, no hook is prefetched to a worker without a free slot either.
    isolate(cluster, &mut candidates, 0);
    candidates.may_prefetch = cluster.live_tasks.isolated().next().is_none();

    let mut queues =
        Vec::from_iter(cluster.live_tasks.ready_hooks().filter(|(class, _)| slot.suits(class.requirements)));
    // `ranks` yields the sort keys of a queue's tasks in their order, each with the priority first and the id last. So
    // the queue with the most urgent hook comes first.
    queues.sort_by_cached_key(|(_, tasks)| tasks.ranks().next());
    let (mut placements, mut workers_with_new_hook) = (Vec::new(), BTreeSet::new());
    for (class, tasks) in queues {
        for (Reverse(priority), _, task) in tasks.ranks().take(limit - placements.len()) {
            // The time limit may differ between the hooks of a queue, so it is filled in for each hook.
            let class =
                TaskClassRef { time_limit: cluster.live_tasks.time_limit(task, priority, class.requirements), ..class };
            let found = match slot {
                HookSlot::Next => find_next_slot(class, task, &mut candidates),
                HookSlot::Extra => find_extra_slot(class, &workers_with_new_hook, &mut candidates),
            };
            // A worker gets at most one new hook. If no worker is found, the rest of this queue is skipped.
            let Some(node) = found.filter(|&node| workers_with_new_hook.insert(node)) else { break };
            placements.push(TaskPlacement::take(&mut candidates, node, task, priority, class.requirements));
        }
    }
    placements
}

/// Chooses a worker as for any other task. Returns it only if a hook may go first there.
fn find_next_slot<'a>(class: TaskClassRef<'a>, task: TaskId, candidates: &mut Candidates<'a>) -> Option<NodeId> {
    // The third argument lists the rivals to which a task must leave a busy worker's next free slot. A hook has none.
    let node = pick(&mut WorkerSearch::new(class, candidates)?, task, std::iter::empty, candidates)?;
    let worker = &candidates.cluster_view().workers[&node];
    // One in `AGED_EVERY` grants is left to other tasks. Endless hooks would otherwise starve them on a worker with one
    // slot.
    let is_turn_of_others = (worker.hooks_in_a_row + 1).is_multiple_of(AGED_EVERY.into());
    (!worker.has_hook() && !is_turn_of_others).then_some(node)
}

/// Returns a worker whose extra slot is free, and that meets the hook's requirements.
fn find_extra_slot<'a>(
    class: TaskClassRef<'a>,
    workers_with_new_hook: &BTreeSet<NodeId>,
    candidates: &mut Candidates<'a>,
) -> Option<NodeId> {
    let (requirements, index) = (class.requirements, candidates.cluster_view().workers.with_extra_slot()?);
    let task = PlacementRequest::new(class, None, candidates)?;
    let admits = |&node: &NodeId| {
        if workers_with_new_hook.contains(&node) || !candidates.fits(node, requirements) {
            return false;
        }
        // Let one slot of the worker appear free, and then apply the ordinary rules of placement.
        candidates.open_extra_slot(node);
        candidates.admit(&task, node).is_ok()
    };
    // `index` has the workers with a free extra slot, and only makes suggestions: `narrowest` returns those that may
    // meet the requirements, and `with_spare` those that may have enough free resources. `admits` decides.
    if requirements.resources.is_empty() {
        index.narrowest(requirements)?.workers().find(admits)
    } else {
        index.with_spare(requirements)?.find(admits)
    }
}

impl WorkerState {
    /// Returns true if this worker is a node that would run the command of a hook beyond its slots.
    pub(in crate::master) fn has_extra_slot(&self) -> bool {
        let runs_commands =
            || self.session.as_ref().is_some_and(|it| it.offer.slots > 0 && it.offer.kinds.contains(EXEC));
        // Only an external worker has a route.
        self.route.is_none() && !self.has_hook() && runs_commands() && !is_on(Bug::HasNoExtraSlot)
    }

    /// Updates the number of consecutive hooks after a grant.
    pub(in crate::master) fn count_grant(&mut self, requirements: &Requirements) {
        self.hooks_in_a_row = if requirements.depth == Depth::HOOK { self.hooks_in_a_row + 1 } else { 0 };
    }

    fn has_hook(&self) -> bool {
        // Hooks have a depth of their own, so this is the number of slots that hooks take.
        self.ledger.slots_by_depth().0[Depth::HOOK.index()] > 0
    }
}
