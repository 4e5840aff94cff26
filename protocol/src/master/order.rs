//! The order in which one placement takes the ready tasks.
//!
//! # Invariants
//!
//! * The highest priority goes first. Among equal priorities, the tenant with the smallest share goes first, then the
//!   one whose last turn is longest ago, then the oldest task.
//! * One of [`AGED_EVERY`](crate::state::bounds::AGED_EVERY) placements is for the oldest task of all, if the tasks have
//!   different priorities.
//! * The oldest task is found through the first tasks of a limited number of priorities. No step visits all tasks.
//! * No task is returned twice.

mod shares;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::time::Duration;

use self::shares::Share;
pub(super) use self::shares::{Amounts, ShareChange, Shares, TenantSums};
use super::live_tasks::{LiveTasks, Rank, Taken, Wish};
use super::turns::Turns;
use crate::mutants::{Bug, is_on};
use crate::state::bounds::PRIORITIES_MAX;
use crate::state::{Need, Place, Queue};
use crate::types::TaskId;

/// The ready tasks of one demand.
#[derive(Clone, Copy)]
pub(super) enum ReadyTasks<'a> {
    /// Tasks without an attempt. Those that are taken must be left out.
    Fresh(&'a Queue, &'a BTreeMap<TaskId, Taken>),
    /// Tasks that have had an attempt.
    Returned(&'a BTreeSet<Rank>),
}

/// An iterator over ready tasks in their order.
type Ranks<'a> = Box<dyn Iterator<Item = Rank> + 'a>;

type TimeLimits<'a> = Box<dyn Iterator<Item = (Place, Option<Duration>)> + 'a>;

/// The ready tasks of several demands, in the order in which they are placed.
#[derive(Default)]
pub(super) struct Order<'a> {
    demands: Vec<Demanded<'a>>,
    /// The next task of each demand.
    heads: BinaryHeap<Reverse<(Head, usize)>>,
    /// The demand of the last task, with the claim of its tenant. Its next task is read only if its choice stays open.
    unread: Option<(usize, Claim)>,
    /// True for each choice of workers that has no room left.
    closed: Vec<bool>,
    /// The choices in which a task was skipped.
    skipped: BTreeSet<usize>,
    /// True if a task has a tenant.
    has_tenants: bool,
    /// True if the tasks have different tenants.
    has_rivals: bool,
    /// The oldest task of each demand and priority. Created when an old task has its turn.
    ages: Option<Ages<'a>>,
    /// The tasks that were returned, if there is a choice between priorities.
    returned: BTreeSet<TaskId>,
    /// The highest and the lowest priority, until they differ.
    priorities: Option<(i32, i32)>,
}

/// The place of the next task of a demand: its priority, the claim of its tenant, and its age.
type Head = (Reverse<i32>, Claim, TaskId);

/// The share and the last turn of a tenant. In a [`Head`], it is a lower bound.
type Claim = (Share, u64);

struct Demanded<'a> {
    wish: Wish<'a>,
    tasks: ReadyTasks<'a>,
    /// The tasks after the first one. Most placements read none of them.
    rest: Option<Ranks<'a>>,
    /// The number of further tasks whose time limits may be compared.
    looks: usize,
    /// The number of the choice of workers, which several demands can share.
    choice: usize,
}

/// The next task to place.
#[derive(Clone, Copy)]
pub(super) struct Next<'a> {
    pub(super) task: TaskId,
    pub(super) priority: i32,
    pub(super) wish: Wish<'a>,
    /// True if it has its turn as the oldest task.
    is_aged: bool,
    pub(super) choice: usize,
}

struct Ages<'a> {
    /// The next task of each list.
    heads: BinaryHeap<Reverse<(TaskId, usize)>>,
    /// The number of a demand, a priority, and the tasks with both after the first one, once they are needed.
    lists: Vec<(usize, i32, Option<Ranks<'a>>)>,
    /// The list of the last task. Its next task is read only if its choice stays open.
    unread: Option<usize>,
}

impl<'a> ReadyTasks<'a> {
    /// Returns all tasks.
    pub(super) fn ranks(self) -> Ranks<'a> {
        match self {
            Self::Fresh(queue, taken) => Box::new(queue.iter().filter_map(|&place| free(place, taken))),
            Self::Returned(ranks) => Box::new(ranks.iter().copied()),
        }
    }

    /// Returns the first task.
    fn first(self) -> Option<Rank> {
        match self {
            Self::Fresh(queue, taken) => free(queue.head()?, taken).or_else(|| self.ranks().next()),
            Self::Returned(ranks) => ranks.first().copied(),
        }
    }

    /// Calls `visit` for the first task of each of the lowest priorities, at most [`PRIORITIES_MAX`].
    fn visit_firsts(self, visit: impl FnMut(Rank)) {
        match self {
            Self::Fresh(queue, taken) => {
                let first = |place: Place| free(place, taken).or_else(|| self.with(place.0.0).next());
                queue.firsts().take(PRIORITIES_MAX).filter_map(first).for_each(visit);
            }
            Self::Returned(ranks) => {
                let lasts = std::iter::successors(ranks.last(), |last| ranks.range(..begin_of(last.0)).next_back());
                lasts.take(PRIORITIES_MAX).filter_map(|last| self.with(last.0.0).next()).for_each(visit);
            }
        }
    }

    /// Returns the tasks with this priority.
    fn with(self, priority: i32) -> Ranks<'a> {
        Box::new(self.starting_at(priority, TaskId(0)).take_while(move |rank| rank.0.0 == priority))
    }

    /// Returns the tasks from this place on, without a walk over those before it.
    fn starting_at(self, priority: i32, task: TaskId) -> Ranks<'a> {
        match self {
            Self::Fresh(queue, taken) => {
                Box::new(queue.range((Reverse(priority), task)..).filter_map(|&place| free(place, taken)))
            }
            Self::Returned(ranks) => Box::new(ranks.range((Reverse(priority), 0, task)..).copied()),
        }
    }

    /// Returns tasks after this one with their time limits. Those with the limit of the task before may be left out.
    fn time_limits_after(self, next: Next<'a>, live_tasks: &'a LiveTasks) -> TimeLimits<'a> {
        match self {
            Self::Fresh(queue, _) => Box::new(queue.time_limits_after((Reverse(next.priority), next.task))),
            Self::Returned(_) => {
                Box::new(self.starting_at(next.priority, next.task).skip(1).map(move |(priority, _, task)| {
                    ((priority, task), live_tasks.time_limit(task, priority.0, next.wish.need))
                }))
            }
        }
    }

    fn lowest_priority(self) -> Option<i32> {
        match self {
            Self::Fresh(queue, _) => queue.firsts().next().map(|place| place.0.0),
            Self::Returned(ranks) => ranks.last().map(|rank| rank.0.0),
        }
    }
}

impl<'a> Order<'a> {
    /// Creates the order for so many demands.
    pub(super) fn with_capacity(demands: usize) -> Self {
        let (heads, closed) = (BinaryHeap::with_capacity(demands), Vec::with_capacity(demands));
        Self { demands: Vec::with_capacity(demands), heads, closed, ..Self::default() }
    }

    /// Adds the tasks of a demand, with the number of their choice of workers.
    pub(super) fn add(&mut self, wish: Wish<'a>, choice: usize, tasks: ReadyTasks<'a>, turns: &Turns) {
        self.closed.resize(self.closed.len().max(choice + 1), false);
        let tenant = &wish.need.tenant;
        self.has_tenants |= !tenant.is_empty();
        self.has_rivals |= self.has_tenants && self.demands.first().is_some_and(|it| it.wish.need.tenant != *tenant);
        if let Some(head) = tasks.first() {
            let highest = head.0.0;
            let lowest = if self.has_choice() { highest } else { tasks.lowest_priority().unwrap_or(highest) };
            let (most, least) = self.priorities.unwrap_or((highest, lowest));
            self.priorities = Some((most.max(highest), least.min(lowest)));
            self.heads.push(Reverse(((head.0, (0, turns.of(tenant)), head.2), self.demands.len())));
        }
        self.demands.push(Demanded { wish, tasks, rest: None, looks: LOOKS_MAX, choice });
    }

    /// Returns the next task.
    pub(super) fn next(&mut self, turns: &Turns, shares: &Shares<'_>) -> Option<Next<'a>> {
        let oldest = if self.has_choice() && turns.is_for_the_oldest() { self.oldest() } else { None };
        oldest.or_else(|| self.first(turns, shares))
    }

    /// Leaves out all further tasks with this choice of workers.
    pub(super) fn close(&mut self, choice: usize) {
        self.closed[choice] = true;
    }

    /// Leaves out the tasks behind the last one, up to one with a shorter time limit.
    pub(super) fn skip(&mut self, last: Next<'a>, live_tasks: &'a LiveTasks) {
        self.skipped.insert(last.choice);
        if let Some(ages) = self.ages.as_mut().filter(|_| last.is_aged) {
            ages.unread = None;
        } else if let Some((number, _)) = self.unread {
            let Demanded { tasks, rest, looks, .. } = &mut self.demands[number];
            let too_long = last.wish.time_limit.unwrap_or(Duration::MAX);
            let mut later = tasks.time_limits_after(last, live_tasks).take(*looks).inspect(|_| *looks -= 1);
            match later.find(|(_, limit)| limit.is_some_and(|limit| limit < too_long)) {
                Some(((priority, task), _)) => *rest = Some(tasks.starting_at(priority.0, task)),
                None => self.unread = None,
            }
        }
    }

    pub(super) fn has_skipped(&self, choice: usize) -> bool {
        self.skipped.contains(&choice)
    }

    /// Returns true if the tasks have different tenants.
    pub(super) fn has_rivals(&self) -> bool {
        self.has_rivals
    }

    /// Returns the needs of the other tenants.
    pub(super) fn rivals_of(&self, need: &Need) -> impl Iterator<Item = &'a Need> {
        let all = if self.has_rivals { &self.demands[..] } else { &[] };
        all.iter().map(|demand| demand.wish.need).filter(move |other| other.tenant != need.tenant)
    }

    /// Returns true if a task has a tenant.
    pub(super) fn has_tenants(&self) -> bool {
        self.has_tenants
    }

    /// Returns true if the tasks have different priorities.
    pub(super) fn has_choice(&self) -> bool {
        self.priorities.is_some_and(|(most, least)| most > least)
    }

    /// Returns the task with the highest priority whose tenant holds least.
    fn first(&mut self, turns: &Turns, shares: &Shares<'_>) -> Option<Next<'a>> {
        while let Some(((priority, known, task), number)) = self.pop_head() {
            let Demanded { wish, choice, .. } = self.demands[number];
            if self.closed[choice] {
                continue;
            }
            let claim = (if self.has_rivals { shares.of(wish.need) } else { 0 }, turns.of(&wish.need.tenant));
            if claim > known {
                self.heads.push(Reverse(((priority, claim, task), number)));
                continue;
            }
            self.unread = Some((number, claim));
            if !self.has_choice() || self.returned.insert(task) {
                return Some(Next { task, priority: priority.0, wish, is_aged: false, choice });
            }
        }
        None
    }

    fn pop_head(&mut self) -> Option<(Head, usize)> {
        if let Some((number, claim)) = self.unread.take()
            && let Demanded { tasks, rest, choice, .. } = &mut self.demands[number]
            && !self.closed[*choice]
            && let Some((priority, _, next)) = read_on(rest, || tasks.ranks())
        {
            self.heads.push(Reverse(((priority, claim, next), number)));
        }
        self.heads.pop().map(|Reverse(head)| head)
    }

    /// Returns the oldest task.
    fn oldest(&mut self) -> Option<Next<'a>> {
        let ages = self.ages.get_or_insert_with(|| Ages::of(&self.demands, &self.closed));
        while let Some((task, number, priority)) = ages.pop(&self.demands, &self.closed) {
            let Demanded { wish, choice, .. } = self.demands[number];
            if !self.closed[choice] && self.returned.insert(task) {
                return Some(Next { task, priority, wish, is_aged: true, choice });
            }
        }
        None
    }
}

impl<'a> Ages<'a> {
    fn of(demands: &[Demanded<'a>], closed: &[bool]) -> Self {
        let (mut heads, mut lists) = (Vec::new(), Vec::new());
        for (number, demand) in demands.iter().enumerate().filter(|(_, demand)| !closed[demand.choice]) {
            demand.tasks.visit_firsts(|(Reverse(priority), _, first)| {
                heads.push(Reverse((first, lists.len())));
                lists.push((number, priority, None));
            });
        }
        Self { heads: heads.into(), lists, unread: None }
    }

    /// Returns the oldest task, the number of its demand, and its priority.
    fn pop(&mut self, demands: &[Demanded<'a>], closed: &[bool]) -> Option<(TaskId, usize, i32)> {
        if let Some(list) = self.unread.take()
            && let (number, priority, rest) = &mut self.lists[list]
            && !closed[demands[*number].choice]
            && let Some((.., next)) = read_on(rest, || demands[*number].tasks.with(*priority))
        {
            self.heads.push(Reverse((next, list)));
        }
        let Reverse((task, list)) = self.heads.pop()?;
        self.unread = Some(list);
        Some((task, self.lists[list].0, self.lists[list].1))
    }
}

/// Returns the next of the tasks after the first one.
fn read_on<'a>(rest: &mut Option<Ranks<'a>>, all: impl FnOnce() -> Ranks<'a>) -> Option<Rank> {
    match rest {
        Some(rest) => rest.next(),
        None => rest.insert(all()).nth(1),
    }
}

/// Returns a rank before those of all tasks with this priority.
fn begin_of(priority: Reverse<i32>) -> Rank {
    (priority, 0, TaskId(0))
}

/// Returns the rank of a task without an attempt, unless it is taken.
fn free((priority, task): Place, taken: &BTreeMap<TaskId, Taken>) -> Option<Rank> {
    (!taken.contains_key(&task) || is_on(Bug::PlacesTwice)).then_some((priority, 0, task))
}

/// The number of tasks with other time limits that one placement looks at, behind the first task of a demand.
const LOOKS_MAX: usize = 64;
