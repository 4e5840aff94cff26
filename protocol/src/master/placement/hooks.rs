//! The placement of failure hooks, which must not wait behind the work that they report on (M13).
//!
//! A worker that runs no hook takes one out of turn. Further hooks wait like other tasks, so a flood of failures takes at
//! most one slot of each worker from more urgent work.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::{Placement, isolate, pick};
use crate::access::EXEC;
use crate::master::candidates::{Candidates, Choice, Ground};
use crate::master::filter::Applicant;
use crate::master::live_tasks::Wish;
use crate::master::worker_state::WorkerState;
use crate::mutants::{Bug, is_on};
use crate::state::bounds::AGED_EVERY;
use crate::state::{Depth, Need};
use crate::types::{NodeId, TaskId};

/// The slot that a hook gets out of turn.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::master) enum HookSlot {
    /// The next free one, before other tasks are placed. A handler may rely on the number of its slots.
    Next,
    /// One beyond the slots of a node, after other tasks are placed.
    Extra,
}

impl HookSlot {
    /// Returns true if such a hook may use this slot. One with resources also competes for them before other tasks.
    fn suits(self, need: &Need) -> bool {
        match self {
            Self::Next => need.kind != EXEC || !need.resources.is_empty(),
            Self::Extra => need.kind == EXEC,
        }
    }
}

/// Places at most `limit` of the hooks that get such a slot.
pub(in crate::master) fn place(ground: Ground<'_>, slot: HookSlot, limit: usize) -> Vec<Placement> {
    let mut candidates = Candidates::new(ground);
    isolate(ground, &mut candidates, 0);
    candidates.may_prefetch = ground.live_tasks.isolated().next().is_none();
    let mut queues = Vec::from_iter(ground.live_tasks.ready_hooks().filter(|(wish, _)| slot.suits(wish.need)));
    queues.sort_by_cached_key(|(_, tasks)| tasks.ranks().next());
    let (mut placements, mut served) = (Vec::new(), BTreeSet::new());
    for (wish, tasks) in queues {
        for (Reverse(priority), _, task) in tasks.ranks().take(limit - placements.len()) {
            let wish = Wish { time_limit: ground.live_tasks.time_limit(task, priority, wish.need), ..wish };
            let found = match slot {
                HookSlot::Next => find_next_slot(wish, task, &mut candidates),
                HookSlot::Extra => find_extra_slot(wish, &served, &mut candidates),
            };
            let Some(node) = found.filter(|&node| served.insert(node)) else { break };
            placements.push(Placement::take(&mut candidates, node, task, priority, wish.need));
        }
    }
    placements
}

fn find_next_slot<'a>(wish: Wish<'a>, task: TaskId, candidates: &mut Candidates<'a>) -> Option<NodeId> {
    let node = pick(&mut Choice::new(wish, candidates)?, task, std::iter::empty, candidates)?;
    let worker = &candidates.ground().workers[&node];
    // Endless hooks would otherwise starve the other tasks of a worker with one slot.
    let is_turn_of_others = (worker.hooks_in_a_row + 1).is_multiple_of(AGED_EVERY.into());
    (!worker.has_hook() && !is_turn_of_others).then_some(node)
}

fn find_extra_slot<'a>(wish: Wish<'a>, served: &BTreeSet<NodeId>, candidates: &mut Candidates<'a>) -> Option<NodeId> {
    let (need, index) = (wish.need, candidates.ground().workers.with_extra_slot()?);
    let task = Applicant::new(wish, None, candidates)?;
    let admits = |&node: &NodeId| {
        if served.contains(&node) || !candidates.fits(node, need) {
            return false;
        }
        candidates.open_extra_slot(node);
        candidates.admit(&task, node).is_ok()
    };
    if need.resources.is_empty() {
        index.narrowest(need)?.workers().find(admits)
    } else {
        index.with_spare(need)?.find(admits)
    }
}

impl WorkerState {
    /// Returns true if it is a node that would run the command of a hook beyond its slots.
    pub(in crate::master) fn has_extra_slot(&self) -> bool {
        let runs_commands =
            || self.session.as_ref().is_some_and(|it| it.offer.slots > 0 && it.offer.kinds.contains(EXEC));
        self.route.is_none() && !self.has_hook() && runs_commands() && !is_on(Bug::HasNoExtraSlot)
    }

    /// Counts a grant for the row of hooks.
    pub(in crate::master) fn count_grant(&mut self, need: &Need) {
        self.hooks_in_a_row = if need.depth == Depth::HOOK { self.hooks_in_a_row + 1 } else { 0 };
    }

    fn has_hook(&self) -> bool {
        self.ledger.slots_by_depth().0[Depth::HOOK.index()] > 0
    }
}
