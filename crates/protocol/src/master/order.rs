//! The order in which one placement takes the ready tasks. It merges the queues of the task classes.
//!
//! A *placement* is one pass in which the master assigns ready tasks to workers. Millions of tasks may be ready while
//! only a few slots are free, so the placement must find the next task without sorting or visiting all of them.
//!
//! So this is a k-way merge. Tasks that can be treated alike form a *task class*, which has a sorted queue. The
//! placement adds these queues, and a heap holds the first task of each, its *head*. Then the placement repeats these
//! steps until the workers are full:
//!
//! 1. [`PlacementOrder::next`] returns the best task.
//! 2. The placement looks for a worker for it, with the *worker search* of its class. Several classes can share a
//!    search, which this file knows only by its number.
//! 3. If there is no worker, the placement [closes](PlacementOrder::close) all queues with that search. Or it calls
//!    `skip` to reach a shorter task, which may *backfill*: use reserved resources, and finish before they are needed.
//!
//! A closed queue should cost nothing more. So the successor of a returned task enters the heap only at the next call.
//! Until then, the field `to_advance` remembers its queue.
//!
//! Usually, `next_by_priority` chooses the task. Among equal priorities, it prefers the submitter and the tenant with
//! the smallest *share*, the fraction of the cluster that their attempts hold, and then with the earliest *turn*, the
//! sequence number of their last grant. So that low priorities do not starve, `oldest` occasionally chooses instead. It
//! uses a second heap, in `Ages`.
//!
//! Read `PlacementOrder` first. `ReadyTasks` only gives the queues of new and of returned tasks one interface.
//!
//! The sort keys are tuples, and a smaller task id means an older task. A `QueuePosition` is
//! `(Reverse(priority), task)`. A `TaskRank` is `(Reverse(priority), run time, task)`, where the run time is zero
//! except for tasks that are suspected of killing their workers.
//!
//! # Invariants
//!
//! * The highest priority goes first. Among equal priorities, the submitter with the smallest share goes first, then
//!   the submitter that has waited longest for a turn. The same two rules choose among its tenants, and the oldest task
//!   of that tenant goes first.
//! * If the tasks have different priorities, one in [`AGED_EVERY`](tenure_state::bounds::AGED_EVERY) grants goes to the
//!   oldest task of all.
//! * The oldest task is found by comparing the first tasks of a limited number of priorities. No step visits all tasks.
//! * No task is returned twice.

mod shares;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::time::Duration;

use self::shares::ShareFraction;
pub(super) use self::shares::{Amounts, FairShares, ShareChange, TenantSums};
use super::live_tasks::{LiveTasks, TaskClassRef, TaskRank, UnplaceableReason};
use super::turns::{FairTurns, ShareLevel};
use crate::mutants::{Bug, is_on};
use crate::types::TaskId;
use tenure_state::bounds::PRIORITIES_MAX;
use tenure_state::{QueuePosition, Requirements, TaskQueue};

/// The ready tasks of one task class.
#[derive(Clone, Copy)]
pub(super) enum ReadyTasks<'a> {
    /// Tasks without an attempt. The tasks in the map must not be placed now, and are left out.
    Unattempted(&'a TaskQueue, &'a BTreeMap<TaskId, UnplaceableReason>),
    /// Tasks that have had an attempt.
    Returned(&'a BTreeSet<TaskRank>),
}

/// An iterator over ready tasks in their order.
type Ranks<'a> = Box<dyn Iterator<Item = TaskRank> + 'a>;

/// An iterator over ready tasks in their order, each with the time limit of its attempt, if it has one.
type TimeLimits<'a> = Box<dyn Iterator<Item = (QueuePosition, Option<Duration>)> + 'a>;

/// The ready tasks of several task classes, in the order in which they are placed.
#[derive(Default)]
pub(super) struct PlacementOrder<'a> {
    queues: Vec<ClassQueue<'a>>,
    /// The next task of each task class, with the index of its queue in `queues`.
    heads: BinaryHeap<Reverse<(QueueHead, usize)>>,
    /// The queue of the task that was returned last, with the share rank of its tenant. The next task of that queue is
    /// read only if its search stays open.
    to_advance: Option<(usize, ShareRank)>,
    /// True for each worker search whose workers are all full.
    closed: Vec<bool>,
    /// The searches in which a task was skipped.
    skipped: BTreeSet<usize>,
    /// True if a task has a submitter or a tenant.
    has_tenants: bool,
    /// True if the tasks have different submitters or tenants. Such tasks are *rivals*, and only then do shares matter.
    has_rivals: bool,
    /// True if the tasks have different submitters.
    has_rival_submitters: bool,
    /// The oldest task of each task class and priority. Created when the oldest task first has its turn.
    ages: Option<Ages<'a>>,
    /// The tasks that `next` has returned, if the tasks have different priorities. A task can then be found both by its
    /// priority and by its age.
    returned: BTreeSet<TaskId>,
    /// The highest and the lowest priority seen. Once they differ, the lowest one is not kept exact, because only the
    /// difference matters.
    priorities: Option<(i32, i32)>,
}

/// The sort key of a queue's next task: its priority, the share rank of its tenant, and its age.
type QueueHead = (Reverse<i32>, ShareRank, TaskId);

/// The share and the last turn of a submitter, and then the same two values for its tenant. Shares and turns only grow
/// during a placement, so the value in a [`QueueHead`] is a lower bound. `next_by_priority` recomputes it, and puts
/// the head back if it has grown.
type ShareRank = [(ShareFraction, u64); 2];

struct ClassQueue<'a> {
    class: TaskClassRef<'a>,
    tasks: ReadyTasks<'a>,
    /// The tasks after the first one. Most placements read none of them.
    rest: Option<Ranks<'a>>,
    /// The number of further tasks whose time limits may be compared.
    comparisons_left: usize,
    /// The number of the worker search, which several task classes can share.
    search: usize,
}

/// The next task to place.
#[derive(Clone, Copy)]
pub(super) struct NextTask<'a> {
    pub(super) task: TaskId,
    pub(super) priority: i32,
    pub(super) class: TaskClassRef<'a>,
    /// True if it has its turn as the oldest task.
    is_aged: bool,
    pub(super) search: usize,
}

/// The ready tasks by age, regardless of their priority. There is one list for each task class and priority.
struct Ages<'a> {
    /// The next task of each list, with the index of that list in `lists`.
    heads: BinaryHeap<Reverse<(TaskId, usize)>>,
    lists: Vec<AgeList<'a>>,
    /// The list of the last task. Its next task is read only if its search stays open.
    to_advance: Option<usize>,
}

/// The tasks of one task class that have the same priority, oldest first.
struct AgeList<'a> {
    /// The index of the class's queue in `PlacementOrder::queues`.
    queue_index: usize,
    priority: i32,
    /// The tasks after the first one, which are read on demand.
    rest: Option<Ranks<'a>>,
}

impl<'a> ReadyTasks<'a> {
    /// Returns all tasks.
    pub(super) fn ranks(self) -> Ranks<'a> {
        match self {
            Self::Unattempted(queue, unplaceable) => {
                Box::new(queue.iter().filter_map(|&place| rank_if_placeable(place, unplaceable)))
            }
            Self::Returned(ranks) => Box::new(ranks.iter().copied()),
        }
    }

    /// Returns the first task.
    fn first(self) -> Option<TaskRank> {
        match self {
            Self::Unattempted(queue, unplaceable) => {
                rank_if_placeable(queue.head()?, unplaceable).or_else(|| self.ranks().next())
            }
            Self::Returned(ranks) => ranks.first().copied(),
        }
    }

    /// Calls `visit` for the first task of each priority, from the lowest one upwards, for at most [`PRIORITIES_MAX`]
    /// priorities.
    fn visit_firsts(self, visit: impl FnMut(TaskRank)) {
        match self {
            Self::Unattempted(queue, unplaceable) => {
                let first = |place: QueuePosition| {
                    let (Reverse(priority), _) = place;
                    rank_if_placeable(place, unplaceable).or_else(|| self.with_priority(priority).next())
                };
                queue.firsts().take(PRIORITIES_MAX).filter_map(first).for_each(visit);
            }
            Self::Returned(ranks) => {
                // Walks backwards through the set, from the last task of one priority to the last task of the next
                // higher priority.
                let lasts = std::iter::successors(ranks.last(), |last| ranks.range(..begin_of(last.0)).next_back());
                lasts
                    .take(PRIORITIES_MAX)
                    .filter_map(|&(Reverse(priority), ..)| self.with_priority(priority).next())
                    .for_each(visit);
            }
        }
    }

    /// Returns the tasks with this priority.
    fn with_priority(self, priority: i32) -> Ranks<'a> {
        Box::new(self.starting_at(priority, TaskId(0)).take_while(move |&(Reverse(own), ..)| own == priority))
    }

    /// Returns the tasks from this position in the queue on, without visiting the earlier ones.
    fn starting_at(self, priority: i32, task: TaskId) -> Ranks<'a> {
        match self {
            Self::Unattempted(queue, unplaceable) => Box::new(
                queue.range((Reverse(priority), task)..).filter_map(|&place| rank_if_placeable(place, unplaceable)),
            ),
            Self::Returned(ranks) => Box::new(ranks.range((Reverse(priority), 0, task)..).copied()),
        }
    }

    /// Returns the tasks after `next` with their time limits. A task that has the same limit as its predecessor may be
    /// left out.
    fn time_limits_after(self, next: NextTask<'a>, live_tasks: &'a LiveTasks) -> TimeLimits<'a> {
        match self {
            Self::Unattempted(queue, _) => Box::new(queue.time_limits_after((Reverse(next.priority), next.task))),
            Self::Returned(_) => {
                Box::new(self.starting_at(next.priority, next.task).skip(1).map(move |(priority, _, task)| {
                    ((priority, task), live_tasks.time_limit(task, priority.0, next.class.requirements))
                }))
            }
        }
    }

    fn lowest_priority(self) -> Option<i32> {
        match self {
            // `firsts` yields the first task of each priority, from the lowest priority upwards.
            Self::Unattempted(queue, _) => queue.firsts().next().map(|(Reverse(priority), _)| priority),
            Self::Returned(ranks) => ranks.last().map(|&(Reverse(priority), ..)| priority),
        }
    }
}

impl<'a> PlacementOrder<'a> {
    /// Creates the order for this many task classes.
    pub(super) fn with_capacity(queues: usize) -> Self {
        let (heads, closed) = (BinaryHeap::with_capacity(queues), Vec::with_capacity(queues));
        Self { queues: Vec::with_capacity(queues), heads, closed, ..Self::default() }
    }

    /// Adds the tasks of a task class, with the number of their worker search.
    pub(super) fn add(&mut self, class: TaskClassRef<'a>, search: usize, tasks: ReadyTasks<'a>, turns: &FairTurns) {
        self.closed.resize(self.closed.len().max(search + 1), false);
        let requirements = class.requirements;
        self.has_tenants |= requirements.has_share();
        // A *rival* has another submitter or tenant. If any two classes differ, one of them differs from the first.
        if let Some(first) = self.queues.first().filter(|it| it.class.requirements.is_rival_of(requirements)) {
            self.has_rivals = true;
            self.has_rival_submitters |= first.class.requirements.submitter != requirements.submitter;
        }

        // Widen the range of priorities, and put the queue's first task on the heap.
        if let Some((Reverse(highest), _, first_task)) = tasks.first() {
            let lowest = if self.has_mixed_priorities() { highest } else { tasks.lowest_priority().unwrap_or(highest) };
            let (most, least) = self.priorities.unwrap_or((highest, lowest));
            self.priorities = Some((most.max(highest), least.min(lowest)));
            // A lower bound is enough here, because `next_by_priority` computes the real share rank.
            let share_rank = [(0, 0), (0, turns.last_turn(ShareLevel::Tenant, requirements))];
            self.heads.push(Reverse(((Reverse(highest), share_rank, first_task), self.queues.len())));
        }
        self.queues.push(ClassQueue { class, tasks, rest: None, comparisons_left: COMPARISONS_MAX, search });
    }

    /// Returns the next task.
    pub(super) fn next(&mut self, turns: &FairTurns, shares: &FairShares<'_>) -> Option<NextTask<'a>> {
        let oldest = if self.has_mixed_priorities() && turns.is_for_the_oldest() { self.oldest() } else { None };
        oldest.or_else(|| self.next_by_priority(turns, shares))
    }

    /// Leaves out all further tasks with this worker search.
    pub(super) fn close(&mut self, search: usize) {
        self.closed[search] = true;
    }

    /// Skips the tasks that follow `last` in its queue, up to the first one with a shorter time limit, which may be
    /// able to backfill.
    pub(super) fn skip(&mut self, last: NextTask<'a>, live_tasks: &'a LiveTasks) {
        self.skipped.insert(last.search);
        // Clearing `to_advance` drops the rest of a list or queue from this placement. For a task that was chosen by
        // its age, no later task of its list is compared.
        if let Some(ages) = self.ages.as_mut().filter(|_| last.is_aged) {
            ages.to_advance = None;
        } else if let Some((queue_index, _)) = self.to_advance {
            let ClassQueue { tasks, rest, comparisons_left, .. } = &mut self.queues[queue_index];
            // Continue the queue at the first task whose time limit is shorter. Each comparison uses up a part of the
            // queue's budget. Without such a task, the queue is dropped.
            let too_long = last.class.time_limit.unwrap_or(Duration::MAX);
            let mut later =
                tasks.time_limits_after(last, live_tasks).take(*comparisons_left).inspect(|_| *comparisons_left -= 1);
            match later.find(|(_, limit)| limit.is_some_and(|limit| limit < too_long)) {
                Some(((priority, task), _)) => *rest = Some(tasks.starting_at(priority.0, task)),
                None => self.to_advance = None,
            }
        }
    }

    pub(super) fn has_skipped(&self, search: usize) -> bool {
        self.skipped.contains(&search)
    }

    /// Returns true if the tasks have different submitters or tenants.
    pub(super) fn has_rivals(&self) -> bool {
        self.has_rivals
    }

    /// Returns the requirements of the other submitters and tenants.
    pub(super) fn rivals_of(&self, requirements: &Requirements) -> impl Iterator<Item = &'a Requirements> {
        let all = if self.has_rivals { &self.queues[..] } else { &[] };
        all.iter().map(|queue| queue.class.requirements).filter(move |other| other.is_rival_of(requirements))
    }

    /// Returns true if a task has a submitter or a tenant.
    pub(super) fn has_tenants(&self) -> bool {
        self.has_tenants
    }

    /// Returns true if the tasks have different priorities.
    pub(super) fn has_mixed_priorities(&self) -> bool {
        self.priorities.is_some_and(|(most, least)| most > least)
    }

    /// Returns the task with the highest priority whose submitter and tenant have the smallest share.
    fn next_by_priority(&mut self, turns: &FairTurns, shares: &FairShares<'_>) -> Option<NextTask<'a>> {
        while let Some(((priority, rank_in_heap, task), queue_index)) = self.pop_head() {
            let ClassQueue { class, search, .. } = self.queues[queue_index];
            if self.closed[search] {
                continue;
            }
            let rank_at = |level: ShareLevel| {
                let share = if self.has_rivals { shares.share_of(level, class.requirements) } else { 0 };
                (share, turns.last_turn(level, class.requirements))
            };
            // With a single submitter, ignore its turns: each grant would otherwise outdate the share ranks of all its
            // tenants.
            let of_submitter = if self.has_rival_submitters { rank_at(ShareLevel::Submitter) } else { (0, 0) };
            let share_rank = [of_submitter, rank_at(ShareLevel::Tenant)];
            // Grants have raised the rank since this head was pushed, so another head may now be better.
            if share_rank > rank_in_heap {
                self.heads.push(Reverse(((priority, share_rank, task), queue_index)));
                continue;
            }
            self.to_advance = Some((queue_index, share_rank));
            // Leave the task out if `oldest` has already returned it.
            if !self.has_mixed_priorities() || self.returned.insert(task) {
                return Some(NextTask { task, priority: priority.0, class, is_aged: false, search });
            }
        }
        None
    }

    /// Puts the next task of the `to_advance` queue on the heap, and then pops the best task with its queue's index.
    fn pop_head(&mut self) -> Option<(QueueHead, usize)> {
        if let Some((queue_index, share_rank)) = self.to_advance.take()
            && let ClassQueue { tasks, rest, search, .. } = &mut self.queues[queue_index]
            && !self.closed[*search]
            && let Some((priority, _, next)) = next_after_first(rest, || tasks.ranks())
        {
            self.heads.push(Reverse(((priority, share_rank, next), queue_index)));
        }
        self.heads.pop().map(|Reverse(head)| head)
    }

    /// Returns the oldest task.
    fn oldest(&mut self) -> Option<NextTask<'a>> {
        let ages = self.ages.get_or_insert_with(|| Ages::of(&self.queues, &self.closed));
        while let Some((task, queue_index, priority)) = ages.pop(&self.queues, &self.closed) {
            let ClassQueue { class, search, .. } = self.queues[queue_index];
            if !self.closed[search] && self.returned.insert(task) {
                return Some(NextTask { task, priority, class, is_aged: true, search });
            }
        }
        None
    }
}

impl<'a> Ages<'a> {
    fn of(queues: &[ClassQueue<'a>], closed: &[bool]) -> Self {
        let (mut heads, mut lists) = (Vec::new(), Vec::new());
        for (queue_index, queue) in queues.iter().enumerate().filter(|(_, queue)| !closed[queue.search]) {
            queue.tasks.visit_firsts(|(Reverse(priority), _, first)| {
                heads.push(Reverse((first, lists.len())));
                lists.push(AgeList { queue_index, priority, rest: None });
            });
        }
        Self { heads: heads.into(), lists, to_advance: None }
    }

    /// Returns the oldest task, the index of its queue, and its priority.
    fn pop(&mut self, queues: &[ClassQueue<'a>], closed: &[bool]) -> Option<(TaskId, usize, i32)> {
        if let Some(list) = self.to_advance.take()
            && let AgeList { queue_index, priority, rest } = &mut self.lists[list]
            && !closed[queues[*queue_index].search]
            && let Some((.., next)) = next_after_first(rest, || queues[*queue_index].tasks.with_priority(*priority))
        {
            self.heads.push(Reverse((next, list)));
        }
        let Reverse((task, list)) = self.heads.pop()?;
        self.to_advance = Some(list);
        Some((task, self.lists[list].queue_index, self.lists[list].priority))
    }
}

/// Returns the next task of a queue whose first task was read separately. The first call creates the iterator `rest`
/// from `all`, and skips that first task.
fn next_after_first<'a>(rest: &mut Option<Ranks<'a>>, all: impl FnOnce() -> Ranks<'a>) -> Option<TaskRank> {
    match rest {
        Some(rest) => rest.next(),
        None => rest.insert(all()).nth(1),
    }
}

/// Returns a rank that sorts before all tasks with this priority.
fn begin_of(priority: Reverse<i32>) -> TaskRank {
    (priority, 0, TaskId(0))
}

/// Returns the rank of a task without an attempt, unless it must not be placed now.
fn rank_if_placeable(
    (priority, task): QueuePosition,
    unplaceable: &BTreeMap<TaskId, UnplaceableReason>,
) -> Option<TaskRank> {
    (!unplaceable.contains_key(&task) || is_on(Bug::PlacesTwice)).then_some((priority, 0, task))
}

/// The number of tasks with other time limits that one placement examines in each queue, after its first task.
const COMPARISONS_MAX: usize = 64;
