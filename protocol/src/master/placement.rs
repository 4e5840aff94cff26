//! The placement of ready tasks on workers.
//!
//! # Invariants
//!
//! * A worker gets no more attempts than it has slots, and only tasks whose kind and labels it offers. If slots belong to
//!   certain kinds, no other kind uses them: see [`Share`](crate::worker::Share).
//! * The highest priority that any worker can take goes first. Among equal priorities, tenants take turns: the one
//!   whose last start is longest ago goes first, with its oldest task.
//! * One of [`AGED_EVERY`](crate::state::bounds::AGED_EVERY) placements is for the oldest task of all, whatever its priority,
//!   so that no task waits for ever. Only placements with a choice between priorities count.
//! * If very many tenants have tasks with equal needs, both rules hold among the next [`Need::TENANTS_VISITED`] of
//!   them.
//! * No task of a paused kind is placed, and none on a drained worker. The log refuses both, too.
//! * A retry goes to a node on which the task has not failed, if there is one; see [`Choice`].
//! * A task under which several workers have died begins where nothing else does, so that the cause is found; see
//!   [`isolate`].
//! * Among equally good workers, the least loaded one gets the task, relative to its slots. On a tie, it is not the
//!   master's own node, so that the crash of a master loses less.

use std::collections::{BTreeMap, BTreeSet};

use super::faults::{Faults, Trust};
use super::live_tasks::{LiveTasks, SETTLED, Stage, TIMEOUT, Wish, trial};
use super::message::IncomingTask;
use super::order::{Next, Order, ReadyTasks};
use super::turns::Turns;
use super::worker_state::WorkerState;
use crate::mutants::{Bug, is_on};
use crate::state::{Need, Ticket, WorkerOffer};
use crate::types::{ClusterTime, NodeId, SessionId, TaskId};
use crate::worker::Room;

/// A task and the worker that gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Placement {
    pub(super) task: TaskId,
    pub(super) kind: String,
    pub(super) node: NodeId,
    pub(super) session: SessionId,
}

/// The facts on which a placement is based.
#[derive(Clone, Copy)]
pub(super) struct Ground<'a> {
    pub(super) live_tasks: &'a LiveTasks,
    pub(super) workers: &'a BTreeMap<NodeId, WorkerState>,
    pub(super) faults: &'a Faults,
    /// The master's node.
    pub(super) own: NodeId,
    pub(super) now: ClusterTime,
}

impl Ground<'_> {
    /// Returns the number of attempts on a worker that began less than [`SETTLED`] ago, or are about to begin.
    fn count_new(&self, node: NodeId) -> usize {
        let Some(worker) = self.workers.get(&node) else { return 0 };
        let granted = worker.grants.values().filter_map(|&task| self.live_tasks.granted(task));
        worker.load() - granted.filter(|(_, grant, _)| grant.since + SETTLED <= self.now).count()
    }
}

/// A worker that is present, with or without room.
struct Candidate<'a> {
    node: NodeId,
    /// The node at which its attempts run. Failures count against that node, also those of an outside worker.
    location: NodeId,
    session: SessionId,
    offer: &'a WorkerOffer,
    load: usize,
    slots: usize,
    /// The free slots of each kind. Attempts of which only the number is known are missing here.
    room: Room<'a>,
    /// True if the worker may get any task: it has not said that it is full, and no suspect has just begun there.
    is_open: bool,
    /// True if the worker has got a probe in this placement.
    is_probed: bool,
}

/// The workers for the tasks of one demand.
///
/// Every worker with the handler and the labels has a rank. The best rank counts, with or without room: so a task waits for a busy worker
/// rather than go back to one where it has failed. See [`rank`].
struct Choice {
    /// The kind of these tasks.
    kind: String,
    /// Places of the workers that may run it, with their ranks; lower is better.
    workers: Vec<(u8, usize)>,
    /// Places of workers that are not trusted and may get one task as a probe.
    probes: Vec<usize>,
}

/// Places at most `limit` ready tasks.
pub(super) fn place(ground: Ground<'_>, turns: &mut Turns, limit: usize) -> Vec<Placement> {
    let mut candidates = candidates(ground);
    if !candidates.iter().any(Candidate::has_room) {
        return Vec::new();
    }
    let mut placements = isolate(ground, &mut candidates, limit);
    let (mut order, mut choices) = (Order::default(), Vec::new());
    // The last demand, and the number of tenants in a row whose demands differ in nothing else.
    let (mut last, mut tenants): (Option<Wish<'_>>, usize) = (None, 0);
    let (mut ends, mut had_attempts) = (Vec::new(), false);
    let with_room: Vec<&WorkerOffer> =
        candidates.iter().filter(|candidate| candidate.has_room()).map(|candidate| candidate.offer).collect();
    for (wish, tasks) in ground.live_tasks.ready(with_room.into_iter(), turns.begin()) {
        let is_like_last = last.is_some_and(|last| last.need.is_like(wish.need));
        let is_same_tenant = last.is_some_and(|last| last.need.tenant == wish.need.tenant);
        // New tasks and those with an attempt are two lists, and each can be too long.
        let is_new_list = !had_attempts && matches!(tasks, ReadyTasks::Returned(_));
        had_attempts |= is_new_list;
        tenants = if is_like_last && !is_new_list { tenants + usize::from(!is_same_tenant) } else { 1 };
        if tenants == Need::TENANTS_VISITED {
            ends.push(wish.need.tenant.as_str());
        }
        let has_choice = last.is_some_and(|last| is_like_last && last.has_choice_of(wish));
        if !has_choice {
            choices.push(Choice::new(ground, wish, &candidates));
        }
        last = Some(wish);
        if choices.last().is_some_and(|choice| !choice.workers.is_empty()) {
            order.add(&wish.need.tenant, choices.len() - 1, tasks, turns);
        }
    }
    turns.move_on(ends.into_iter());
    // Each look at a next task costs a search in its queue, so tasks that cannot be placed are not looked at.
    for (number, _) in choices.iter().enumerate().filter(|(_, choice)| !choice.has_room(&candidates)) {
        order.close(number);
    }
    while placements.len() < limit
        && candidates.iter().any(Candidate::has_room)
        && let Some(Next { task, tenant, choice: number }) = order.next(turns)
    {
        let choice = &choices[number];
        let Some(place) = choice.pick(&mut candidates, ground.own) else {
            // No worker gets room for these tasks, because loads only grow in this loop.
            order.close(number);
            continue;
        };
        placements.push(candidates[place].take(task, &choice.kind));
        if order.has_choice() {
            turns.count();
        }
        if order.has_tenants() {
            turns.take(tenant);
        }
    }
    placements
}

/// Places tasks that are about to be recorded, in the given order, which has the highest priority first. None of them
/// overtakes a ready task of the same demand. The result also contains the kind of each task.
pub(super) fn place_incoming(
    ground: Ground<'_>,
    incoming: Vec<IncomingTask>,
) -> Vec<(Ticket, String, NodeId, SessionId)> {
    let mut placements = Vec::new();
    let mut candidates = candidates(ground);
    if !candidates.iter().any(Candidate::has_room) {
        return placements;
    }
    // No suspect is placed here, but the workers that are reserved for suspects get nothing.
    isolate(ground, &mut candidates, 0);
    // Until such a task has an id, only the number of its slots is known, and not whose slot it takes.
    candidates.retain(|candidate| !candidate.room.is_shared());
    for task in incoming {
        let IncomingTask { ticket, need, .. } = task;
        let wish = Wish { need: &need, avoids: &[], is_choosy: false, is_isolated: false };
        let choice = Choice::new(ground, wish, &candidates);
        if ground.live_tasks.has_ready(&need) || ground.live_tasks.pauses().is_paused(&need.kind) {
            continue;
        }
        if let Some(place) = choice.pick(&mut candidates, ground.own) {
            let candidate = &mut candidates[place];
            candidate.load += 1;
            placements.push((ticket, need.kind, candidate.node, candidate.session));
        }
    }
    placements
}

/// Places suspects, one on a worker at a time, where nothing else begins meanwhile.
///
/// A suspect was there when workers died, like other tasks that ran beside it. If the next worker dies soon after it began, and everything
/// else has run there for a while, the suspect is the cause. So it waits for a worker on which nothing has just begun. If there is none, the
/// least loaded one gets nothing more until that is so. All of this concerns at most half of the workers at a time.
fn isolate(ground: Ground<'_>, candidates: &mut [Candidate<'_>], limit: usize) -> Vec<Placement> {
    let mut placements = Vec::new();
    if ground.live_tasks.suspects().is_empty() {
        return placements;
    }
    let mut left = candidates.len().div_ceil(2);
    let mut on_trial = BTreeSet::new();
    for item in ground.live_tasks.suspects().iter().filter_map(|&task| ground.live_tasks.item(task)) {
        let (node, since) = match item.stage {
            Stage::Granted(grant, _) => (grant.node, grant.since),
            Stage::Reserved(node) => (node, ground.now),
            Stage::Waiting(_) | Stage::Ready(_) => continue,
        };
        let trial = trial(item.task.setbacks.as_deref());
        if since + trial <= ground.now || !on_trial.insert(node) {
            continue;
        }
        // After a while, other tasks may begin there even during a long trial, because they soon have run long enough
        // themselves.
        if left > 0 && since + trial.min(TIMEOUT) > ground.now {
            left -= 1;
            candidates
                .iter_mut()
                .filter(|candidate| candidate.node == node)
                .for_each(|candidate| candidate.is_open = false);
        }
    }
    for (demand, ranks) in ground.live_tasks.isolated() {
        let mut choice = Choice::new(ground, demand.wish(), candidates);
        choice.workers.retain(|&(_, place)| !on_trial.contains(&candidates[place].node));
        for &(.., task) in ranks {
            let Some(place) = choice.least_loaded(candidates, ground.own).filter(|_| left > 0) else { break };
            let candidate = &mut candidates[place];
            candidate.is_open = false;
            left -= 1;
            if placements.len() >= limit || ground.count_new(candidate.node) > 0 {
                return placements;
            }
            placements.push(candidate.take(task, &demand.wish().need.kind));
        }
    }
    placements
}

fn candidates<'a>(ground: Ground<'a>) -> Vec<Candidate<'a>> {
    let pauses = ground.live_tasks.pauses();
    let present = ground.workers.iter().filter(|(node, _)| !pauses.is_drained(**node)).filter_map(|(&node, worker)| {
        let location = worker.route.map_or(node, |route| route.via);
        let session = worker.present(ground.now).filter(|_| !pauses.is_drained(location))?;
        let mut room = Room::of(&session.offer);
        if room.is_shared() {
            let granted = worker.grants.values().filter_map(|&task| ground.live_tasks.item(task));
            granted.for_each(|item| room.take(&item.task.spec.kind));
            worker.reserved.values().for_each(|kind| room.take(kind));
        }
        Some(Candidate {
            node,
            location,
            session: session.session,
            offer: &session.offer,
            load: worker.load(),
            slots: session.offer.slots as usize,
            room,
            is_open: !worker.is_full,
            is_probed: false,
        })
    });
    present.filter(|candidate| candidate.slots > 0).collect()
}

impl Candidate<'_> {
    fn has_room(&self) -> bool {
        self.is_open && self.load < self.slots
    }

    fn has_room_for(&self, kind: &str) -> bool {
        self.has_room() && self.room.has(kind)
    }

    fn take(&mut self, task: TaskId, kind: &str) -> Placement {
        self.load += 1;
        self.room.take(kind);
        Placement { task, kind: kind.to_owned(), node: self.node, session: self.session }
    }
}

impl Choice {
    fn new(ground: Ground<'_>, wish: Wish<'_>, candidates: &[Candidate<'_>]) -> Self {
        let fit = (0..candidates.len()).filter(|&place| wish.need.is_met_by(candidates[place].offer));
        let kind = wish.need.kind.clone();
        let faults = ground.faults.of(&kind);
        if faults.is_none() && wish.avoids.is_empty() {
            return Self { kind, workers: fit.map(|place| (0, place)).collect(), probes: Vec::new() };
        }
        let mut probes = Vec::new();
        let ranked = fit.map(|place| {
            let node = candidates[place].location;
            let fault = faults.and_then(|nodes| nodes.get(&node));
            let trust = fault.map_or(Trust::Full, |fault| fault.trust(ground.now));
            let is_avoided = wish.avoids.contains(&node);
            let may_probe = trust != Trust::Full && !is_avoided && !wish.need.is_last_try && !wish.is_isolated;
            if may_probe && fault.is_some_and(|fault| fault.may_probe(ground.now)) {
                probes.push(place);
            }
            (rank(trust, is_avoided), place)
        });
        let mut workers: Vec<(u8, usize)> = ranked.collect();
        let best = workers.iter().map(|&(rank, _)| rank).min().unwrap_or(0);
        let worst = match best {
            0 | 1 if wish.is_choosy => 1,
            0 | 1 => 2,
            best => best,
        };
        workers.retain(|&(rank, _)| rank <= worst);
        Self { kind, workers, probes }
    }

    /// Returns true if one of the workers has a free slot.
    fn has_room(&self, candidates: &[Candidate<'_>]) -> bool {
        let mut places = self.workers.iter().map(|(_, place)| place).chain(&self.probes);
        places.any(|&place| candidates[place].has_room())
    }

    /// Returns the worker for the next task of this demand, if one has room.
    fn pick(&self, candidates: &mut [Candidate<'_>], own: NodeId) -> Option<usize> {
        let is_free = |candidate: &Candidate<'_>| candidate.has_room_for(&self.kind) && !candidate.is_probed;
        if let Some(&place) = self.probes.iter().find(|&&place| is_free(&candidates[place])) {
            candidates[place].is_probed = true;
            return Some(place);
        }
        self.least_loaded(candidates, own)
    }

    fn least_loaded(&self, candidates: &[Candidate<'_>], own: NodeId) -> Option<usize> {
        let with_room = self.workers.iter().filter(|&&(_, place)| candidates[place].has_room_for(&self.kind));
        let best = with_room.min_by(|&&(left_rank, left), &&(right_rank, right)| {
            let (left, right) = (&candidates[left], &candidates[right]);
            // Compares load/slots of both without a fraction.
            let share = (left.load * right.slots).cmp(&(right.load * left.slots));
            let is_own = (left.location == own).cmp(&(right.location == own));
            left_rank.cmp(&right_rank).then(share).then(is_own).then(left.node.cmp(&right.node))
        });
        best.map(|&(_, place)| place)
    }
}

/// Returns the rank of a worker for a task that it could run; lower is better.
fn rank(trust: Trust, is_avoided: bool) -> u8 {
    match (trust, is_avoided ^ is_on(Bug::RetriesWhereItFailed)) {
        (Trust::Full, false) => 0,
        (Trust::Doubted, false) => 1,
        (Trust::Full, true) => 2,
        (Trust::Doubted, true) => 3,
        (Trust::Failing, false) => 4,
        (Trust::Failing, true) => 5,
    }
}
