//! The placement of ready tasks on workers.
//!
//! # Invariants
//!
//! * A worker gets no more attempts than it has slots, and only tasks whose kind and labels it offers. If slots belong to
//!   certain kinds, no other kind uses them: see [`Share`](crate::worker::Share).
//! * As an exception, a worker that prefetches gets tasks for which no equally good worker has a slot. Nothing is
//!   prefetched past a task that must wait for a slot (D44).
//! * As another one, a failure hook may start out of turn or beyond the slots; see [`hooks`].
//! * A worker at which parents wait gets a limited number of tasks of each depth; see `filter`.
//! * The highest priority that any worker can take goes first. Among equal priorities, the tenant that holds least goes
//!   first, with its oldest task. No shortcut decides between tenants.
//! * One of [`AGED_EVERY`](crate::state::bounds::AGED_EVERY) placements is for the oldest task of all, whatever its priority,
//!   so that no task waits for ever. Only placements with a choice between priorities count.
//! * If very many tenants have tasks with equal needs, both rules hold among the next [`Need::TENANTS_VISITED`] of
//!   them.
//! * No task of a paused kind is placed, and none on a drained worker. The log refuses both, too.
//! * No member of a job is placed beyond the limit of the job, or after its stop. The log refuses these, too.
//! * A retry goes to a worker or GPU on which the task has not failed, if there is one; see `filter`.
//! * A task under which several workers have died begins where nothing else does, so that the cause is found; see
//!   [`isolate`].
//! * Among equally good workers, the least loaded one gets the task, relative to its slots. On a tie, it is not the
//!   master's own node, so that the crash of a master loses less.
//! * A task with resources goes to the worker that it fits most tightly. Smaller ones cannot starve it; see `resources`.

pub(super) mod hooks;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::candidates::{Candidates, Choice, Ground};
use super::choices::Choices;
use super::filter::{Applicant, Trial};
use super::live_tasks::{Stage, TIMEOUT, Wish, trial};
use super::message::IncomingTask;
use super::order::{Order, ReadyTasks, Shares};
use super::resources::{KeptPlaces, Overtaking, WaitingTask};
use super::turns::Turns;
use crate::state::{GpuSet, Need, Resources};
use crate::types::{NodeId, SessionId, TaskId};

/// A task and the worker that gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Placement {
    pub(super) task: TaskId,
    pub(super) need: Need,
    pub(super) time_limit: Option<Duration>,
    pub(super) node: NodeId,
    pub(super) session: SessionId,
    pub(super) gpus: GpuSet,
}

impl Placement {
    /// Takes a slot of a worker for a task.
    fn take<'a>(candidates: &mut Candidates<'a>, node: NodeId, task: TaskId, priority: i32, need: &'a Need) -> Self {
        candidates.jobs.take(need.job);
        let gpus = candidates.take_gpus(node, task, need);
        let session = candidates.take(node, need);
        let Ground { live_tasks, now, .. } = candidates.ground();
        let time_limit = live_tasks.time_limit(task, priority, need);
        if !need.resources.is_empty() {
            candidates.meet(node).spare.book((time_limit.map(|limit| now + limit), &need.resources));
        }
        Self { task, need: need.clone(), time_limit, node, session, gpus }
    }
}

/// The decisions of one placement.
#[derive(Default)]
pub(super) struct Plan<'a> {
    pub(super) placements: Vec<Placement>,
    pub(super) earmarks: Vec<(NodeId, WaitingTask, Resources)>,
    pub(super) kept_places: KeptPlaces<'a>,
}

/// The ready tasks of a demand, with the number of their choice of workers.
type Queue<'a> = (Wish<'a>, usize, ReadyTasks<'a>);

/// Places at most `limit` ready tasks.
pub(super) fn place<'a>(ground: Ground<'a>, turns: &mut Turns, limit: usize) -> Plan<'a> {
    if !ground.live_tasks.has_queues() {
        return Plan::default();
    }
    let mut candidates = Candidates::new(ground);
    if !candidates.has_room() {
        return Plan::default();
    }
    let mut placements = isolate(ground, &mut candidates, limit);
    candidates.may_prefetch = ground.live_tasks.isolated().next().is_none();
    let (queues, mut choices) = ready_queues(&mut candidates, turns);
    if !choices.may_have_room(&mut candidates) {
        return Plan { placements, ..Plan::default() };
    }
    let (mut order, mut overtaking) = (Order::with_capacity(queues.len()), Overtaking::default());
    for (wish, number, tasks) in queues {
        order.add(wish, number, tasks, turns);
        // Each look at a next task costs a search in its queue. Without room, only an earmark is worth that.
        if wish.need.resources.is_empty() && !choices.has_room(number, &mut candidates) {
            order.close(number);
        }
    }
    let mut shares = Shares::new(ground);
    while placements.len() < limit
        && candidates.has_room()
        && let Some(mut next) = order.next(turns, &shares)
    {
        if overtaking.is_job_taken(next, &candidates) {
            order.close(next.choice);
            choices.close(next.choice);
            continue;
        }
        let may_backfill = ground.live_tasks.has_time_limits()
            && !next.wish.need.resources.is_empty()
            && candidates.may_cover(next.wish.need);
        if may_backfill {
            next.wish.time_limit = ground.live_tasks.time_limit(next.task, next.priority, next.wish.need);
            choices.adapt(next.choice, next.wish);
        }
        let mut choice = choices.get(next.choice, &mut candidates);
        let mut pick = |candidates: &mut Candidates<'_>| {
            pick(choice.as_mut()?, next.task, || order.rivals_of(next.wish.need), candidates)
        };
        let mut picked = pick(&mut candidates);
        let had_room = picked.is_some();
        while picked.is_some_and(|node| overtaking.prevent(next, node, &shares, &mut candidates)) {
            // The earmark is the turn of the old task.
            if order.has_choice() && turns.is_for_the_oldest() {
                turns.count();
            }
            picked = pick(&mut candidates);
        }
        if let Some(node) = picked {
            placements.push(Placement::take(&mut candidates, node, next.task, next.priority, next.wish.need));
            if order.has_rivals() {
                shares.take(next.wish.need);
            }
            if order.has_choice() {
                turns.count();
            }
            if order.has_tenants() {
                turns.take(&next.wish.need.tenant);
            }
        } else {
            if !order.has_skipped(next.choice) {
                overtaking.pass(next);
            }
            if may_backfill && candidates.jobs.has(next.wish.need.job) {
                order.skip(next, ground.live_tasks);
            } else {
                order.close(next.choice);
                choices.close(next.choice);
            }
        }
        // Only a grant or an earmark takes room away.
        if had_room && !choices.may_have_room(&mut candidates) {
            break;
        }
    }
    Plan { placements, earmarks: overtaking.earmarks, kept_places: overtaking.kept_places }
}

/// Returns the worker for a task, if one has room.
fn pick<'a, R: Iterator<Item = &'a Need>>(
    choice: &mut Choice<'_>,
    task: TaskId,
    rivals: impl FnOnce() -> R,
    candidates: &mut Candidates<'_>,
) -> Option<NodeId> {
    let node = choice.pick(candidates)?;
    if !candidates.is_busy(node) || may_prefetch(task, node, rivals(), candidates) {
        return Some(node);
    }
    // No slot would ever be free for this task if those after it were prefetched.
    candidates.may_prefetch = false;
    choice.pick(candidates)
}

/// Returns true if a task may wait at a busy worker. It would take the next free slot whatever the shares are then, so
/// no other tenant may want that slot.
fn may_prefetch<'a>(
    task: TaskId,
    node: NodeId,
    mut rivals: impl Iterator<Item = &'a Need>,
    candidates: &Candidates<'_>,
) -> bool {
    candidates.ground().live_tasks.may_prefetch(task)
        && !rivals.any(|rival| candidates.jobs.has(rival.job) && candidates.fits(node, rival))
}

/// Returns the queues that this placement visits, and their choices of workers.
fn ready_queues<'a>(candidates: &mut Candidates<'a>, turns: &mut Turns) -> (Vec<Queue<'a>>, Choices<'a>) {
    let ready = candidates.ground().live_tasks.ready(&candidates.sample_offers(), turns.begin());
    let (count, _) = ready.size_hint();
    let (mut queues, mut choices, mut number) = (Vec::with_capacity(count), Choices::new(count), 0);
    // The last demand, and the number of tenants in a row whose demands differ in nothing else.
    let (mut last, mut tenants): (Option<Wish<'_>>, usize) = (None, 0);
    let (mut ends, mut had_attempts) = (Vec::new(), false);
    for (wish, tasks) in ready {
        let is_like_last = last.is_some_and(|last| last.need.is_like(wish.need));
        let is_same_tenant = || last.is_some_and(|last| last.need.tenant == wish.need.tenant);
        // New tasks and those with an attempt are two lists, and each can be too long.
        let is_new_list = !had_attempts && matches!(tasks, ReadyTasks::Returned(_));
        had_attempts |= is_new_list;
        tenants = if is_like_last && !is_new_list { tenants + usize::from(!is_same_tenant()) } else { 1 };
        if tenants == Need::TENANTS_VISITED {
            ends.push(wish.need.tenant.as_str());
        }
        let has_choice = last.is_some_and(|last| is_like_last && last.has_choice_of(wish, candidates.ground().faults));
        if !has_choice {
            number = choices.add(wish);
        }
        last = Some(wish);
        if !wish.need.resources.is_empty() || choices.get(number, candidates).is_some() {
            queues.push((wish, number, tasks));
        }
    }
    turns.move_on(ends.into_iter());
    (queues, choices)
}

/// Places at most `limit` tasks that have collected their earmarked resources.
pub(super) fn place_earmarked(ground: Ground<'_>, limit: usize) -> Vec<Placement> {
    if ground.workers.collected().next().is_none() {
        return Vec::new();
    }
    // A task may have collected them at two workers.
    let collected: BTreeMap<_, _> = ground.workers.collected().map(|(node, task)| (task.id, (node, task))).collect();
    let mut candidates = Candidates::new(ground);
    isolate(ground, &mut candidates, 0);
    let placed = collected.into_values().filter_map(|(node, task @ WaitingTask { id, priority, need })| {
        let may_start = ground.live_tasks.is_ready(task) && candidates.jobs.has(need.job);
        (may_start && candidates.admit(&Applicant::collecting(*id, need, &candidates), node).is_ok())
            .then(|| Placement::take(&mut candidates, node, *id, *priority, need))
    });
    placed.take(limit).collect()
}

/// Places tasks that are about to be recorded, in the given order, which has the highest priority first. None of them
/// overtakes a ready task of the same demand. The result names each task by its index.
pub(super) fn place_incoming(ground: Ground<'_>, incoming: &[IncomingTask]) -> Vec<(usize, NodeId, SessionId)> {
    let mut placements = Vec::new();
    let mut candidates = Candidates::new(ground);
    if !candidates.has_room() {
        return placements;
    }
    // No suspect is placed here, but the workers that are reserved for suspects get nothing.
    isolate(ground, &mut candidates, 0);
    candidates.skips_shared = true;
    let (mut choices, mut indexes) = (BTreeMap::new(), 0..0);
    for run in incoming.chunk_by(|task, next| task.need == next.need) {
        let need = &run[0].need;
        indexes = indexes.end..indexes.end + run.len();
        if ground.live_tasks.has_ready(need) || ground.live_tasks.pauses().is_paused(&need.kind) {
            continue;
        }
        let alike = (&need.kind, &need.labels, need.is_last_try, ground.faults.blamed(need));
        let choice = choices.entry(alike).or_insert_with(|| Choice::new(Wish::plain(need), &candidates).map(Box::new));
        for index in indexes.clone() {
            let Some(node) = choice.as_mut().and_then(|choice| choice.pick(&mut candidates)) else { break };
            placements.push((index, node, candidates.take(node, need)));
        }
    }
    // If tenants compete for the room, their shares decide once the tasks are recorded.
    if (1..incoming.len()).contains(&placements.len())
        && incoming.iter().any(|task| task.need.tenant != incoming[0].need.tenant)
    {
        placements.clear();
    }
    placements
}

/// Places suspects, one on a worker at a time, where nothing else begins meanwhile.
///
/// A suspect was there when workers died, like other tasks that ran beside it. If the next worker dies soon after it began, and everything
/// else has run there for a while, the suspect is the cause. So it waits for a worker on which nothing has just begun. If there is none, the
/// least loaded one gets nothing more until that is so. All of this concerns at most half of the workers at a time.
pub(super) fn isolate<'a>(ground: Ground<'a>, candidates: &mut Candidates<'a>, limit: usize) -> Vec<Placement> {
    let mut placements = Vec::new();
    if ground.live_tasks.suspects().is_empty() {
        return placements;
    }
    let mut left = ground.workers.offers().all().size().div_ceil(2);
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
        let lasting = |span| Trial { suspect: item.task.id, until: Some(since + span) };
        candidates.close_to_suspects(node, lasting(trial));
        // After a while, other tasks may begin there even during a long trial, because they soon have run long enough
        // themselves.
        if left > 0 && since + trial.min(TIMEOUT) > ground.now {
            left -= 1;
            candidates.close(node, lasting(trial.min(TIMEOUT)));
        }
    }
    for (demand, ranks) in ground.live_tasks.isolated() {
        let Some(mut choice) = Choice::new(demand.wish(), candidates) else { continue };
        for &(Reverse(priority), _, task) in ranks {
            let may_start = left > 0 && candidates.jobs.has(choice.job());
            let Some(node) = choice.least_loaded(candidates).filter(|_| may_start) else { break };
            candidates.close(node, Trial { suspect: task, until: None });
            left -= 1;
            if placements.len() >= limit || ground.count_new(node) > 0 {
                return placements;
            }
            placements.push(Placement::take(candidates, node, task, priority, choice.need()));
        }
    }
    placements
}
