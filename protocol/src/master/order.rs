//! The order in which one placement takes the ready tasks.
//!
//! # Invariants
//!
//! * The highest priority goes first. Among equal priorities, the tenant whose last turn is longest ago goes first,
//!   then its oldest task.
//! * One of [`AGED_EVERY`](crate::state::bounds::AGED_EVERY) placements is for the oldest task of all, if the tasks have
//!   different priorities.
//! * The oldest task is found through the first tasks of a limited number of priorities. No step visits all tasks.
//! * No task is returned twice.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use imbl::OrdSet;

use super::live_tasks::{Rank, Taken, Wish};
use super::turns::Turns;
use crate::mutants::{Bug, is_on};
use crate::state::Place;
use crate::state::bounds::PRIORITIES_MAX;
use crate::types::TaskId;

/// The ready tasks of one demand.
#[derive(Clone, Copy)]
pub(super) enum ReadyTasks<'a> {
    /// Tasks without an attempt. Those that are taken must be left out.
    Fresh(&'a OrdSet<Place>, &'a BTreeMap<TaskId, Taken>),
    /// Tasks that have had an attempt.
    Returned(&'a BTreeSet<Rank>),
}

/// An iterator over ready tasks in their order.
type Ranks<'a> = Box<dyn Iterator<Item = Rank> + 'a>;

/// The ready tasks of several demands, in the order in which they are placed.
#[derive(Default)]
pub(super) struct Order<'a> {
    demands: Vec<Demanded<'a>>,
    /// The next task of each demand.
    heads: BinaryHeap<Reverse<(Head, usize)>>,
    /// The demand of the last task, with the turn of its tenant. Its next task is read only if its choice stays open.
    unread: Option<(usize, u64)>,
    /// True for each choice of workers that has no room left.
    closed: Vec<bool>,
    /// True if a task has a tenant.
    has_tenants: bool,
    /// The oldest task of each demand and priority. Created when an old task has its turn.
    ages: Option<Ages<'a>>,
    /// The tasks that were returned, if there is a choice between priorities.
    returned: BTreeSet<TaskId>,
    /// The highest and the lowest priority, until they differ.
    priorities: Option<(i32, i32)>,
}

/// The place of the next task of a demand: its priority, the last turn of its tenant, and its age.
type Head = (Reverse<i32>, u64, TaskId);

struct Demanded<'a> {
    wish: Wish<'a>,
    tasks: ReadyTasks<'a>,
    /// The tasks after the first one. Most placements read none of them.
    rest: Option<Ranks<'a>>,
    /// The number of the choice of workers, which several demands can share.
    choice: usize,
}

/// The next task to place.
#[derive(Clone, Copy)]
pub(super) struct Next<'a> {
    pub(super) task: TaskId,
    pub(super) priority: i32,
    pub(super) wish: Wish<'a>,
    /// The tasks of its demand.
    pub(super) queue: ReadyTasks<'a>,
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
            Self::Fresh(queue, taken) => {
                // Often only the first task is needed, and an iterator is costly to create.
                let rest = std::iter::once_with(move || queue.iter().skip(1)).flatten();
                Box::new(free(queue.get_min().into_iter().chain(rest), taken))
            }
            Self::Returned(ranks) => Box::new(ranks.iter().copied()),
        }
    }

    /// Returns the first task.
    fn first(self) -> Option<Rank> {
        match self {
            Self::Fresh(queue, taken) => {
                free(queue.get_min().into_iter(), taken).next().or_else(|| self.ranks().next())
            }
            Self::Returned(ranks) => ranks.first().copied(),
        }
    }

    /// Returns the first task of each of the lowest priorities, at most [`PRIORITIES_MAX`].
    fn first_of_priorities(self) -> Vec<Rank> {
        // From the highest priority down, one search finds both the next priority and its first task.
        if let Self::Fresh(queue, taken) = self
            && let Some(&(Reverse(lowest), _)) = queue.get_max()
            && let Some(first @ &(Reverse(highest), _)) = queue.get_min()
            && highest.abs_diff(lowest) < PRIORITIES_MAX as u32
        {
            let below = |&&(Reverse(priority), _): &&Place| {
                (priority > lowest).then(|| queue.get_next(&(Reverse(priority - 1), TaskId(0))))?
            };
            let first_free =
                |place: &'a Place| free(std::iter::once(place), taken).next().or_else(|| self.with(place.0.0).next());
            return std::iter::successors(Some(first), below).filter_map(first_free).collect();
        }
        self.priorities().filter_map(|priority| self.with(priority).next()).collect()
    }

    /// Returns the tasks with this priority.
    fn with(self, priority: i32) -> Ranks<'a> {
        let first = Reverse(priority);
        let ranks: Ranks<'a> = match self {
            Self::Fresh(queue, taken) => {
                let begin = (first, TaskId(0));
                let rest = std::iter::once_with(move || queue.range(begin..).skip(1)).flatten();
                Box::new(free(queue.get_next(&begin).into_iter().chain(rest), taken))
            }
            Self::Returned(ranks) => Box::new(ranks.range(begin_of(first)..).copied()),
        };
        Box::new(ranks.take_while(move |rank| rank.0 == first))
    }

    /// Returns the lowest priority, or the next one above `than`.
    fn next_priority(self, than: Option<i32>) -> Option<i32> {
        let than = than.map(Reverse);
        let found = match (self, than) {
            (Self::Fresh(queue, _), None) => queue.get_max().map(|place| place.0),
            (Self::Fresh(queue, _), Some(than)) => queue.get_prev(&(than, TaskId(0))).map(|place| place.0),
            (Self::Returned(ranks), None) => ranks.last().map(|rank| rank.0),
            (Self::Returned(ranks), Some(than)) => ranks.range(..begin_of(than)).next_back().map(|rank| rank.0),
        };
        found.map(|Reverse(priority)| priority)
    }

    /// Returns the lowest priorities, at most [`PRIORITIES_MAX`].
    fn priorities(self) -> impl Iterator<Item = i32> {
        let above = move |priority: &i32| self.next_priority(Some(*priority));
        std::iter::successors(self.next_priority(None), above).take(PRIORITIES_MAX)
    }
}

impl<'a> Order<'a> {
    /// Creates the order for so many demands and choices.
    pub(super) fn new(demands: usize, choices: usize) -> Self {
        let (demands, heads) = (Vec::with_capacity(demands), BinaryHeap::with_capacity(demands));
        Self { demands, heads, closed: vec![false; choices], ..Self::default() }
    }

    /// Adds the tasks of a demand, with the number of their choice of workers.
    pub(super) fn add(&mut self, wish: Wish<'a>, choice: usize, tasks: ReadyTasks<'a>, turns: &Turns) {
        let tenant = &wish.need.tenant;
        self.has_tenants |= !tenant.is_empty();
        if let Some(head) = tasks.first() {
            let highest = head.0.0;
            let lowest = if self.has_choice() { highest } else { tasks.next_priority(None).unwrap_or(highest) };
            let (most, least) = self.priorities.unwrap_or((highest, lowest));
            self.priorities = Some((most.max(highest), least.min(lowest)));
            self.heads.push(Reverse(((head.0, turns.of(tenant), head.2), self.demands.len())));
        }
        self.demands.push(Demanded { wish, tasks, rest: None, choice });
    }

    /// Returns the next task.
    pub(super) fn next(&mut self, turns: &Turns) -> Option<Next<'a>> {
        let oldest = if self.has_choice() && turns.is_for_the_oldest() { self.oldest() } else { None };
        oldest.or_else(|| self.first(turns))
    }

    /// Leaves out all further tasks with this choice of workers.
    pub(super) fn close(&mut self, choice: usize) {
        self.closed[choice] = true;
    }

    /// Returns true if a task has a tenant.
    pub(super) fn has_tenants(&self) -> bool {
        self.has_tenants
    }

    /// Returns true if the tasks have different priorities.
    pub(super) fn has_choice(&self) -> bool {
        self.priorities.is_some_and(|(most, least)| most > least)
    }

    /// Returns the task with the highest priority whose tenant has waited longest for a turn.
    fn first(&mut self, turns: &Turns) -> Option<Next<'a>> {
        while let Some(((priority, known, task), number)) = self.pop_head() {
            let Demanded { wish, tasks: queue, choice, .. } = self.demands[number];
            if self.closed[choice] {
                continue;
            }
            let turn = turns.of(&wish.need.tenant);
            if turn > known {
                // The tenant has had a turn since this place was computed.
                self.heads.push(Reverse(((priority, turn, task), number)));
                continue;
            }
            self.unread = Some((number, turn));
            if !self.has_choice() || self.returned.insert(task) {
                return Some(Next { task, priority: priority.0, wish, queue, choice });
            }
        }
        None
    }

    fn pop_head(&mut self) -> Option<(Head, usize)> {
        if let Some((number, turn)) = self.unread.take()
            && let Demanded { tasks, rest, choice, .. } = &mut self.demands[number]
            && !self.closed[*choice]
            && let Some((priority, _, next)) = read_on(rest, || tasks.ranks())
        {
            self.heads.push(Reverse(((priority, turn, next), number)));
        }
        self.heads.pop().map(|Reverse(head)| head)
    }

    /// Returns the oldest task.
    fn oldest(&mut self) -> Option<Next<'a>> {
        let ages = self.ages.get_or_insert_with(|| Ages::of(&self.demands, &self.closed));
        while let Some((task, number, priority)) = ages.pop(&self.demands, &self.closed) {
            let Demanded { wish, tasks: queue, choice, .. } = self.demands[number];
            if !self.closed[choice] && self.returned.insert(task) {
                return Some(Next { task, priority, wish, queue, choice });
            }
        }
        None
    }
}

impl<'a> Ages<'a> {
    fn of(demands: &[Demanded<'a>], closed: &[bool]) -> Self {
        let (mut heads, mut lists) = (Vec::new(), Vec::new());
        for (number, demand) in demands.iter().enumerate().filter(|(_, demand)| !closed[demand.choice]) {
            for (Reverse(priority), _, first) in demand.tasks.first_of_priorities() {
                heads.push(Reverse((first, lists.len())));
                lists.push((number, priority, None));
            }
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

/// Returns the tasks that are not taken.
fn free<'a>(
    places: impl Iterator<Item = &'a Place> + 'a,
    taken: &'a BTreeMap<TaskId, Taken>,
) -> impl Iterator<Item = Rank> + 'a {
    let free = places.filter(move |(_, task)| !taken.contains_key(task) || is_on(Bug::PlacesTwice));
    free.map(|&(priority, task)| (priority, 0, task))
}
