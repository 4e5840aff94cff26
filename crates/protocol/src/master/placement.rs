//! Placement: one pass over the ready tasks that chooses a worker for as many of them as possible.
//!
//! The master calls [`place`] when a task may be able to start, for example because a slot has become free. The result
//! is a [`PlacementPlan`] with the grants to propose.
//!
//! Suppose that 10,000 `resize` tasks and one `train` task are ready. Tasks that can be treated alike form a *task
//! class* with one queue, so there are two queues here. Each queue has a *search*, which finds the workers for its
//! tasks. Queues that can use the same workers share a search, and refer to it by its number. The main loop repeats
//! three steps:
//!
//! 1. Take the next task from `order`, which merges the queues by priority and fairness. Fairness matters among
//!    *rivals*, which are tasks of different submitters or tenants. `shares` has the usage of each rival, and `turns`
//!    remembers across passes whose turn it is.
//! 2. Ask the task's search for a worker. It looks at `candidates`: the workers that may get tasks, less what this pass
//!    has granted. `candidates.jobs` counts how many more members each job may start; these are the job's *places*.
//! 3. Grant the task. If it has found no worker, the other 9,999 would find none either. So *close* its search, and the
//!    queues with that search yield no more tasks in this pass.
//!
//! Resources complicate that loop. Suppose that a task with 8 CPUs finds no worker, and a later task with 1 CPU would
//! fit. If such tasks always overtook the large one, it would starve. So `Overtaking` remembers the large task, and
//! gives it an *earmark* at the worker that the small task has picked. The earmark *collects* that worker's resources
//! as they become free. Another task may still *backfill*: it may use these resources if its time limit ends so soon
//! that it does not delay the large task.
//!
//! The other entry points follow `place` in this file:
//!
//! * `place_earmarked` grants the tasks that have collected their resources.
//! * `place_incoming` grants tasks in the same log entry that records them.
//! * `isolate` places *suspects*, the tasks under which several workers have died. A suspect's *trial* is the first
//!   part of its next run, during which another death is blamed on it.
//!
//! # Invariants
//!
//! * A worker gets no more attempts than it has slots, and only tasks whose kind and labels it offers. If slots belong
//!   to certain kinds, no other kind uses them: see [`Share`](crate::worker::Share).
//! * Prefetching is one exception: a worker that prefetches gets tasks for which no equally good worker has a free
//!   slot. No task is prefetched ahead of a task that must wait for a slot.
//! * Failure hooks are the other exception: they may start out of turn or beyond the slots; see [`hooks`].
//! * A worker at which parents wait gets a limited number of tasks of each nesting depth; see `filter`.
//! * The highest priority that any worker can take goes first. Among equal priorities, the submitter with the smallest
//!   share goes first, with the oldest task of its tenant with the smallest share. Neither prefetching nor a grant at
//!   submission is used when submitters or tenants compete for a slot.
//! * One in [`AGED_EVERY`](tenure_state::bounds::AGED_EVERY) grants goes to the oldest task of all, regardless of its
//!   priority, so that no task starves. A grant counts for this only if the ready tasks have different priorities.
//! * If very many tenants of one submitter have tasks with equal requirements, the last two rules hold among the next
//!   [`Requirements::TENANTS_VISITED`] tenants.
//! * No task of a paused kind is placed, and no task is placed on a drained worker. The replicated state rejects both,
//!   too.
//! * No member of a job is placed beyond the job's limit, or after the job has stopped. The replicated state rejects
//!   these, too.
//! * A retry goes to a worker or GPU on which the task has not failed, if there is one; see `filter`.
//! * A task under which several workers have died starts where nothing else is starting, so that the cause can be
//!   identified; see [`isolate`].
//! * Among equally good workers, the one with the lowest load relative to its slots gets the task. A tie is decided
//!   against the master's own node, so that a crash of the master loses less work.
//! * A task with resources goes to the worker that it fits most tightly. Smaller tasks cannot starve it; see
//!   `resources`.

pub(super) mod hooks;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::candidates::{Candidates, ClusterView, WorkerSearch};
use super::filter::{PlacementRequest, Trial};
use super::live_tasks::{LiveStage, TIMEOUT, TaskClassRef, trial};
use super::message::IncomingTask;
use super::order::{FairShares, PlacementOrder, ReadyTasks};
use super::resources::{KeptPlaces, Overtaking, WaitingTask};
use super::turns::FairTurns;
use super::worker_searches::WorkerSearches;
use crate::types::{NodeId, SessionId, TaskId};
use tenure_state::{GpuSet, Requirements, Resources};

/// A task and the worker that gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TaskPlacement {
    pub(super) task: TaskId,
    pub(super) requirements: Requirements,
    pub(super) time_limit: Option<Duration>,
    pub(super) node: NodeId,
    pub(super) session: SessionId,
    pub(super) gpus: GpuSet,
}

impl TaskPlacement {
    /// Deducts a task from `candidates`: a place in its job, and the GPUs, the slot and the resources of the worker.
    fn take<'a>(
        candidates: &mut Candidates<'a>,
        node: NodeId,
        task: TaskId,
        priority: i32,
        requirements: &'a Requirements,
    ) -> Self {
        candidates.jobs.take(requirements.job);
        let gpus = candidates.take_gpus(node, task, requirements);
        let session = candidates.take(node, requirements);
        let ClusterView { live_tasks, now, .. } = candidates.cluster_view();
        let time_limit = live_tasks.time_limit(task, priority, requirements);
        if !requirements.resources.is_empty() {
            // `spare` tracks what the worker's earmarks leave for other tasks. Count the resources against it, until
            // the task's time limit ends.
            candidates.examine(node).spare.book((time_limit.map(|limit| now + limit), &requirements.resources));
        }
        Self { task, requirements: requirements.clone(), time_limit, node, session, gpus }
    }
}

/// The decisions of one placement.
#[derive(Default)]
pub(super) struct PlacementPlan<'a> {
    pub(super) placements: Vec<TaskPlacement>,
    /// The new earmarks, each with the resources that it reserves from the start.
    pub(super) earmarks: Vec<(NodeId, WaitingTask, Resources)>,
    /// The jobs whose remaining places are reserved for larger members. Explanations of waits report them.
    pub(super) kept_places: KeptPlaces<'a>,
}

/// The ready tasks of a task class, with the number of their worker search in `WorkerSearches`. Classes that can use
/// the same workers share one search.
type ReadyQueue<'a> = (TaskClassRef<'a>, usize, ReadyTasks<'a>);

/// Places at most `limit` ready tasks.
pub(super) fn place<'a>(cluster: ClusterView<'a>, turns: &mut FairTurns, limit: usize) -> PlacementPlan<'a> {
    if !cluster.live_tasks.has_queues() {
        return PlacementPlan::default();
    }
    let mut candidates = Candidates::new(cluster);
    if !candidates.has_room() {
        return PlacementPlan::default();
    }

    // Suspects go first, because each needs a worker at which nothing else is starting.
    let mut placements = isolate(cluster, &mut candidates, limit);
    // No task is prefetched while a suspect waits for such a worker.
    candidates.may_prefetch = cluster.live_tasks.isolated().next().is_none();

    // Merge the queues of the ready tasks into one order.
    let (queues, mut searches) = ready_queues(&mut candidates, turns);
    if !searches.may_have_room(&mut candidates) {
        return PlacementPlan { placements, ..PlacementPlan::default() };
    }
    let (mut order, mut overtaking) = (PlacementOrder::with_capacity(queues.len()), Overtaking::default());
    for (class, search_number, tasks) in queues {
        order.add(class, search_number, tasks, turns);
        // Reading a queue takes time. If none of its workers is free, that is useful only for tasks with resources,
        // which could make an earmark.
        if class.requirements.resources.is_empty() && !searches.has_room(search_number, &mut candidates) {
            order.close(search_number);
        }
    }

    // The main loop: take the tasks in their order, and find a worker for each.
    let mut shares = FairShares::new(cluster);
    while placements.len() < limit
        && candidates.has_room()
        && let Some(mut next) = order.next(turns, &shares)
    {
        // Skip the task if its job may start only a few more members, and these places are reserved for larger ones. To
        // close a search, both the order and the list of searches must be told.
        if overtaking.is_job_taken(next, &candidates) {
            order.close(next.search);
            searches.close(next.search);
            continue;
        }

        // Whether a task may backfill at a worker depends on its time limit, so its search must know that limit.
        // `may_cover` is false if it is certain that no worker has enough spare resources for the task.
        let may_backfill = cluster.live_tasks.has_time_limits()
            && !next.class.requirements.resources.is_empty()
            && candidates.may_cover(next.class.requirements);
        if may_backfill {
            next.class.time_limit = cluster.live_tasks.time_limit(next.task, next.priority, next.class.requirements);
            searches.adapt(next.search, next.class);
        }

        // Pick a worker. `prevent` returns true if this task would overtake a larger one there. The larger task has
        // then earmarked that worker, so pick again.
        let mut search = searches.get(next.search, &mut candidates);
        let mut pick_worker = |candidates: &mut Candidates<'_>| {
            pick(search.as_mut()?, next.task, || order.rivals_of(next.class.requirements), candidates)
        };
        let mut chosen_worker = pick_worker(&mut candidates);
        let first_pick_succeeded = chosen_worker.is_some();
        while chosen_worker.is_some_and(|node| overtaking.prevent(next, node, &shares, &mut candidates)) {
            // Every few grants, it is the turn of the oldest task, whatever its priority. If that turn has come, the
            // earmark uses it up, as a grant would.
            if order.has_mixed_priorities() && turns.is_for_the_oldest() {
                turns.count();
            }
            chosen_worker = pick_worker(&mut candidates);
        }

        if let Some(node) = chosen_worker {
            placements.push(TaskPlacement::take(
                &mut candidates,
                node,
                next.task,
                next.priority,
                next.class.requirements,
            ));
            // Update the accounts that decide the order of the remaining tasks: the usage of the task's tenant, the
            // number of grants until the oldest task's turn, and the tenant that was served last.
            if order.has_rivals() {
                shares.take(next.class.requirements);
            }
            if order.has_mixed_priorities() {
                turns.count();
            }
            if order.has_tenants() {
                turns.take(next.class.requirements);
            }
        } else {
            // The task has found no worker. `pass` remembers it, so that it makes an earmark if a smaller task tries to
            // overtake it. Only the first such task of a search may do so, and `has_skipped` is true if there was one.
            if !order.has_skipped(next.search) {
                overtaking.pass(next);
            }
            // A later task of this queue may still backfill if it has a shorter time limit, so skip to that task.
            // Otherwise give up on the search.
            if may_backfill && candidates.jobs.has(next.class.requirements.job) {
                order.skip(next, cluster.live_tasks);
            } else {
                order.close(next.search);
                searches.close(next.search);
            }
        }

        // Only a grant or an earmark can have filled the last worker.
        if first_pick_succeeded && !searches.may_have_room(&mut candidates) {
            break;
        }
    }
    PlacementPlan { placements, earmarks: overtaking.earmarks, kept_places: overtaking.kept_places }
}

/// Returns the worker for a task, if one can take it.
fn pick<'a, R: Iterator<Item = &'a Requirements>>(
    search: &mut WorkerSearch<'_>,
    task: TaskId,
    rivals: impl FnOnce() -> R,
    candidates: &mut Candidates<'_>,
) -> Option<NodeId> {
    let node = search.pick(candidates)?;
    // The search returns a busy worker, one without a free slot, only for prefetching.
    if !candidates.is_busy(node) || may_prefetch(task, node, rivals(), candidates) {
        return Some(node);
    }
    // The worker is busy, and this task may not wait there. Prefetching ends for this placement, because no slot would
    // ever be free for this task if later tasks were prefetched.
    candidates.may_prefetch = false;
    search.pick(candidates)
}

/// Returns true if a task may wait at a busy worker. A prefetched task takes the next free slot regardless of the fair
/// shares at that time. So this is allowed only if no rival could use that slot.
fn may_prefetch<'a>(
    task: TaskId,
    node: NodeId,
    mut rivals: impl Iterator<Item = &'a Requirements>,
    candidates: &Candidates<'_>,
) -> bool {
    candidates.cluster_view().live_tasks.may_prefetch(task)
        && !rivals.any(|rival| candidates.jobs.has(rival.job) && candidates.fits(node, rival))
}

/// Returns the queues that this placement visits, and their worker searches.
fn ready_queues<'a>(
    candidates: &mut Candidates<'a>,
    turns: &mut FairTurns,
) -> (Vec<ReadyQueue<'a>>, WorkerSearches<'a>) {
    // There may be more tenants than one pass can visit, so successive passes take them in rotation.
    // Look up only the task classes that the workers with room could run, beginning at the tenant at which the previous
    // pass has stopped.
    let ready = candidates.cluster_view().live_tasks.ready(&candidates.sample_offers(), turns.begin());
    let (class_count, _) = ready.size_hint();
    let (mut queues, mut searches, mut search_number) =
        (Vec::with_capacity(class_count), WorkerSearches::new(class_count), 0);
    // The task classes of tenants with otherwise equal requirements are adjacent, and a pass visits only a limited
    // number of such tenants. `previous` is the task class before the current one.
    let (mut previous, mut tenants_in_a_row): (Option<TaskClassRef<'_>>, usize) = (None, 0);
    // `last_visited_tenants` gets the tenant at which such a group of adjacent classes has reached that limit. The next
    // pass continues there.
    let (mut last_visited_tenants, mut has_seen_returned) = (Vec::new(), false);
    for (class, tasks) in ready {
        // Count the tenants, to find the one at which this pass stops.
        let is_like_previous = previous.is_some_and(|previous| previous.requirements.is_like(class.requirements));
        let is_same_tenant =
            || previous.is_some_and(|previous| previous.requirements.tenant == class.requirements.tenant);
        // The tasks that have had an attempt (`Returned`) come in a separate list, so the count starts again there.
        let is_new_list = !has_seen_returned && matches!(tasks, ReadyTasks::Returned(_));
        has_seen_returned |= is_new_list;
        tenants_in_a_row =
            if is_like_previous && !is_new_list { tenants_in_a_row + usize::from(!is_same_tenant()) } else { 1 };
        if tenants_in_a_row == Requirements::TENANTS_VISITED {
            last_visited_tenants.push(class.requirements.tenant.as_str());
        }

        // Reuse the worker search of the previous class if both can use the same workers.
        let shares_search = previous.is_some_and(|previous| {
            is_like_previous && previous.shares_search_with(class, candidates.cluster_view().faults)
        });
        if !shares_search {
            search_number = searches.add(class);
        }
        previous = Some(class);

        // A class with resources stays even if no worker can take it now, because it may make an earmark.
        if !class.requirements.resources.is_empty() || searches.get(search_number, candidates).is_some() {
            queues.push((class, search_number, tasks));
        }
    }
    turns.move_on(last_visited_tenants.into_iter());
    (queues, searches)
}

/// Places at most `limit` tasks that have collected their earmarked resources.
pub(super) fn place_earmarked(cluster: ClusterView<'_>, limit: usize) -> Vec<TaskPlacement> {
    if cluster.workers.collected().next().is_none() {
        return Vec::new();
    }
    // A task may have collected them at two workers.
    let collected: BTreeMap<_, _> = cluster.workers.collected().map(|(node, task)| (task.id, (node, task))).collect();
    let mut candidates = Candidates::new(cluster);
    // No suspect is placed here, but the workers that are reserved for suspects get nothing.
    isolate(cluster, &mut candidates, /* limit */ 0);
    let placed = collected.into_values().filter_map(|(node, task @ WaitingTask { id, priority, requirements })| {
        let may_start = cluster.live_tasks.is_ready(task) && candidates.jobs.has(requirements.job);
        (may_start && candidates.admit(&PlacementRequest::collecting(*id, requirements, &candidates), node).is_ok())
            .then(|| TaskPlacement::take(&mut candidates, node, *id, *priority, requirements))
    });
    placed.take(limit).collect()
}

/// Places tasks that are about to be recorded, in the given order, which has the highest priority first. None of them
/// overtakes a ready task of the same task class. The result names each task by its index.
pub(super) fn place_incoming(cluster: ClusterView<'_>, incoming: &[IncomingTask]) -> Vec<(usize, NodeId, SessionId)> {
    let mut placements = Vec::new();
    let mut candidates = Candidates::new(cluster);
    if !candidates.has_room() {
        return placements;
    }
    // No suspect is placed here, but the workers that are reserved for suspects get nothing.
    isolate(cluster, &mut candidates, /* limit */ 0);

    // Handle consecutive tasks with equal requirements together. `indexes` are their positions in `incoming`.
    let (mut searches, mut indexes) = (BTreeMap::new(), 0..0);
    for run in incoming.chunk_by(|task, next| task.requirements == next.requirements) {
        let requirements = &run[0].requirements;
        indexes = indexes.end..indexes.end + run.len();
        if cluster.live_tasks.has_ready(requirements) || cluster.live_tasks.pauses().is_paused(&requirements.kind) {
            continue;
        }
        // Tasks share a search if the same workers suit them. That also depends on the recorded failures of such tasks
        // (`blamed`), and on whether a task has a retry left: on its last try, it avoids workers that may be faulty.
        let search_key =
            (&requirements.kind, &requirements.labels, requirements.is_last_try, cluster.faults.blamed(requirements));
        let search = searches
            .entry(search_key)
            .or_insert_with(|| WorkerSearch::new(TaskClassRef::plain(requirements), &candidates).map(Box::new));
        for index in indexes.clone() {
            let Some(node) = search.as_mut().and_then(|search| search.pick(&mut candidates)) else { break };
            placements.push((index, node, candidates.take(node, requirements)));
        }
    }
    // If only some of the tasks have found a slot, and they belong to rivals, nothing is granted here. The fair shares
    // then decide once the tasks are recorded.
    let is_partly_placed = (1..incoming.len()).contains(&placements.len());
    if is_partly_placed && incoming.iter().any(|task| task.requirements.is_rival_of(&incoming[0].requirements)) {
        placements.clear();
    }
    placements
}

/// Places suspects, each on a worker where nothing else starts meanwhile. With a `limit` of zero, it only *closes* the
/// workers that are needed for trials, which means that they get no new tasks in this pass.
///
/// A suspect was running when workers died, but so were other tasks. If the next worker dies soon after the suspect
/// began, and everything else has run there for a while, the suspect is the cause. So it waits for a worker on which
/// nothing has just begun. If there is none, the least loaded worker gets no new tasks until it qualifies. At most half
/// of the workers that could run suspects are closed at a time.
pub(super) fn isolate<'a>(
    cluster: ClusterView<'a>,
    candidates: &mut Candidates<'a>,
    limit: usize,
) -> Vec<TaskPlacement> {
    let mut placements = Vec::new();
    if cluster.live_tasks.suspects().is_empty() {
        return placements;
    }
    // The number of workers that may still be closed.
    let mut workers_to_close = count_workers_for_suspects(cluster).div_ceil(2);
    let mut on_trial = BTreeSet::new();
    // First, protect the trials that are already running.
    for item in cluster.live_tasks.suspects().iter().filter_map(|&task| cluster.live_tasks.item(task)) {
        let (node, since) = match item.stage {
            LiveStage::Granted(grant, _) => (grant.node, grant.since),
            // The grant is still in flight through the log.
            LiveStage::Reserved(node) => (node, cluster.now),
            LiveStage::Waiting(_) | LiveStage::Ready(_) => continue,
        };
        let trial_length = trial(item.task.failure_history.as_deref());
        if since + trial_length <= cluster.now || !on_trial.insert(node) {
            continue;
        }
        // The worker gets no other suspect for the whole trial.
        let trial_for = |span| Trial { suspect: item.task.id, until: Some(since + span) };
        candidates.close_to_suspects(node, trial_for(trial_length));
        // It is closed to all other tasks for at most `TIMEOUT` (30 s). If the trial is longer, other tasks may then
        // start there, because they will soon have run long enough to be ruled out as the cause.
        if workers_to_close > 0 && since + trial_length.min(TIMEOUT) > cluster.now {
            workers_to_close -= 1;
            candidates.close(node, trial_for(trial_length.min(TIMEOUT)));
        }
    }
    // Then close a worker for each waiting suspect, and place the suspect if nothing has just begun there.
    for (class, ranks) in cluster.live_tasks.isolated() {
        let Some(mut search) = WorkerSearch::new(class.to_ref(), candidates) else { continue };
        // `ranks` has the sort keys of the class's tasks, in the order in which they are placed.
        for &(Reverse(priority), _, task) in ranks {
            let may_start = workers_to_close > 0 && candidates.jobs.has(search.job());
            let Some(node) = search.least_loaded(candidates).filter(|_| may_start) else { break };
            candidates.close(node, Trial { suspect: task, until: None });
            workers_to_close -= 1;
            // `count_new` counts the attempts that have just begun on the worker, or are about to.
            if placements.len() >= limit || cluster.count_new(node) > 0 {
                return placements;
            }
            placements.push(TaskPlacement::take(candidates, node, task, priority, search.requirements()));
        }
    }
    placements
}

/// Returns an upper bound of the number of workers that one suspect could use, judging by the oldest suspects.
fn count_workers_for_suspects(cluster: ClusterView<'_>) -> usize {
    let suspects = cluster.live_tasks.suspects().iter().filter_map(|&task| cluster.live_tasks.item(task));
    // `narrowest` returns the smallest indexed group of workers that contains all suitable ones.
    let count = |task| Some(cluster.workers.offers().narrowest(&Requirements::of(task))?.size());
    suspects.filter_map(|item| count(&item.task.spec)).take(SUSPECTS_SAMPLED).max().unwrap_or(0)
}

/// The number of suspects whose workers are counted in one placement.
const SUSPECTS_SAMPLED: usize = 16;
