//! Deadlocks: tasks that wait for each other, directly or through the permits that they hold.
//!
//! For example, a task holds the only permit of a limit, and waits for a child that needs the same permit.
//!
//! The search builds a wait-for graph. It begins at the attempts that wait for a task, because dependencies and the
//! queues of limits alone form no cycle. It removes each vertex that can make progress, and then the vertices that
//! waited only for those. Every vertex that is left leads to a cycle.
//!
//! A running attempt that waits for another task reports this to the cluster. `Tasks::reports` stores these waits:
//! `waiters` lists the waiting tasks, and `awaited_by` returns the task for which one of them waits.
//!
//! A client may see only the tasks whose kinds begin with its *prefix*. `deadlocks` is the entry point. It gets the
//! reduced graph from `stuck_graph`, finds its `cycles`, and describes those with a running task of the prefix
//! (`deadlock_of`). If all cycles belong to other prefixes, it calls `behind_hidden_cycles`. A search is *cut* if it
//! has reached one of its limits.
//!
//! # Invariants
//!
//! * The tasks of a reported cycle continue only if one of them gives up or is ended, or if a limit or a queue changes.
//!   A vertex that was not visited counts as one that can make progress.
//! * If the tasks of a prefix are stuck only behind the cycles of other prefixes, the answer names one of its own
//!   tasks, and nothing about the others.
//! * One search follows a limited number of edges. It says if it has left something out.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::tasks::Tasks;
use crate::types::{JobId, TaskId};

/// A cycle of waits, described by one of its running tasks.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Deadlock {
    /// The running task.
    pub task: TaskId,
    /// Its kind.
    pub kind: String,
    /// The task for which it waits.
    pub awaited: TaskId,
    /// The reason why that task cannot end.
    pub cause: DeadlockCause,
}

/// The link that closes a cycle of waits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DeadlockCause {
    /// The tasks wait for each other's ends.
    Ends,
    /// Waiting tasks hold all permits of this limit.
    Limit(String),
    /// A waiting task holds this [key](crate::tasks::TaskLimits::one_per).
    OnePer(String),
    /// All members that this job lets run are waiting.
    Job(String),
}

/// The result of a search for one prefix.
pub(crate) struct Deadlocks {
    pub(crate) cycles: Vec<Deadlock>,
    /// A task of the prefix, with its kind, that is stuck behind a cycle of other prefixes. It is set only if `cycles`
    /// is empty.
    pub(crate) blocked: Option<(TaskId, String)>,
    /// True if the search has left something out.
    pub(crate) is_cut: bool,
}

/// A thing for which a task can wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::tasks) enum Vertex<'a> {
    Task(TaskId),
    Limit(&'a str),
    /// A limit with one permit reserved for the given task, which is first in its queue and needs other limits, too.
    /// The tasks behind it cannot get that permit, so from their view the given task is one more holder of the limit.
    /// `permits.obstacles` creates this vertex for them.
    Reserved(&'a str, TaskId),
    /// A `one_per` key, which only one task can have at a time.
    Key(&'a str),
    /// The limit of a job on the number of its running tasks.
    Job(JobId),
}

/// The vertices for which one vertex waits.
struct Edges<'a> {
    to: Vec<Vertex<'a>>,
    /// The number of vertices in `to` that can make progress while this vertex remains stuck. For example, it is 1 for
    /// a limit that was lowered to two permits while three waiting tasks hold one each: if one of them finishes, the
    /// other two still use up the limit.
    surplus: usize,
}

/// The vertices that may be stuck.
#[derive(Default)]
struct Graph<'a> {
    edges: BTreeMap<Vertex<'a>, Edges<'a>>,
    is_cut: bool,
}

impl Tasks {
    /// Returns the deadlocks that stop tasks whose kinds begin with the prefix.
    pub(crate) fn deadlocks(&self, prefix: &str) -> Deadlocks {
        let graph = self.stuck_graph(Vec::new());
        let mut all = graph.cycles().filter_map(|cycle| self.deadlock_of(&cycle, prefix));
        let cycles: Vec<_> = all.by_ref().take(DEADLOCKS_MAX).collect();
        if cycles.is_empty() && !graph.edges.is_empty() {
            return self.behind_hidden_cycles(prefix);
        }
        Deadlocks { cycles, blocked: None, is_cut: graph.is_cut || all.next().is_some() }
    }

    /// Looks for a task of the prefix that waits, directly or indirectly, for a cycle among other prefixes. Unlike the
    /// task that describes a deadlock, this task may be one that has not started yet.
    fn behind_hidden_cycles(&self, prefix: &str) -> Deadlocks {
        // The search also starts at the tasks that need a permit or a `one_per` key, or that depend on another task.
        let mut starts = self.permits.limited_tasks().chain(self.plans.dependents()).map(Vertex::Task);
        let graph = self.stuck_graph(starts.by_ref().take(EDGES_MAX).collect());
        let mut stuck = graph.edges.keys();
        let blocked = stuck.by_ref().take(DECODED_MAX).find_map(|vertex| self.task_within(*vertex, prefix));

        // A limit may have left edges, starting points or stuck vertices unexamined. That matters only if no task was
        // found, because the answer names just one.
        let has_unexamined = graph.is_cut || starts.next().is_some() || stuck.next().is_some();
        Deadlocks { cycles: Vec::new(), is_cut: blocked.is_none() && has_unexamined, blocked }
    }

    /// Returns the task of a vertex and its kind, if that begins with the prefix.
    fn task_within(&self, vertex: Vertex<'_>, prefix: &str) -> Option<(TaskId, String)> {
        let Vertex::Task(task) = vertex else { return None };
        Some((task, self.kind_of(task).filter(|kind| kind.starts_with(prefix))?))
    }

    /// Returns the reduced graph of the waiting attempts, and of the vertices in `to_visit`.
    fn stuck_graph<'a>(&'a self, mut to_visit: Vec<Vertex<'a>>) -> Graph<'a> {
        // For each limit and job, the running tasks that occupy it and wait for another task. The other running tasks
        // finish eventually, so they cause no deadlock.
        let mut holders = BTreeMap::<Vertex<'_>, Vec<Vertex<'_>>>::new();
        for task in self.reports.waiters().take(EDGES_MAX) {
            let held = self.permits.names_of(task).map(Vertex::Limit).chain(self.jobs.job_of(task).map(Vertex::Job));
            held.for_each(|held| holders.entry(held).or_default().push(Vertex::Task(task)));
            to_visit.push(Vertex::Task(task));
        }
        let (mut graph, mut seen, mut followed) = (Graph::default(), BTreeSet::new(), 0);
        while let Some(vertex) = to_visit.pop().filter(|_| !graph.is_cut) {
            if !seen.insert(vertex) {
                continue;
            }
            // Returns the waiting tasks that occupy a limit or a job, plus the task with a reserved permit, if any.
            let holders_of = |held: Vertex<'a>, reserved_for: Option<TaskId>| {
                let waiting = holders.get(&held).into_iter().flatten().copied();
                Vec::from_iter(waiting.chain(reserved_for.map(Vertex::Task)))
            };
            // Without a maximum, the capacity is `usize::MAX`, which no number of holders reaches.
            let capacity = |most: Option<u32>| most.map_or(usize::MAX, |most| most as usize);
            let capacity_of_limit = |name: &str| capacity(self.permits.limit(name).and_then(|limit| limit.at_once));

            // The vertex is stuck if at least `needed` of the vertices in `to` are stuck. One is enough for a task,
            // whereas a limit or a job is stuck only if stuck tasks use up all its capacity.
            let (to, needed) = match vertex {
                Vertex::Task(task) => (self.obstacles(task), 1),
                Vertex::Key(key) => (self.permits.turn_of_key(key).map(Vertex::Task).into_iter().collect(), 1),
                Vertex::Limit(name) => (holders_of(vertex, None), capacity_of_limit(name)),
                Vertex::Reserved(name, task) => (holders_of(Vertex::Limit(name), Some(task)), capacity_of_limit(name)),
                Vertex::Job(job) => (holders_of(vertex, None), capacity(self.jobs.max_running(job))),
            };
            // A vertex with fewer edges than `needed` can make progress, so it stays out of the graph.
            if let Some(surplus) = to.len().checked_sub(needed) {
                followed += to.len();
                to_visit.extend(&to);
                graph.edges.insert(vertex, Edges { to, surplus });
                graph.is_cut = followed >= EDGES_MAX;
            }
        }
        graph.reduce();
        graph
    }

    /// Returns the things for which a task waits. It needs each of them.
    pub(super) fn obstacles(&self, task: TaskId) -> Vec<Vertex<'_>> {
        let earlier = self.plan_of(task).into_iter().flat_map(|plan| plan.after);
        // A dependency that is closing ends only after its undo task, so the task really waits for that one.
        let earlier = earlier.map(|id| self.undo.task_of(id).filter(|_| self.workflows.is_closing(id)).unwrap_or(id));
        let tasks = self
            .reports
            .awaited_by(task)
            .into_iter()
            .chain(earlier)
            .chain(self.awaited_children(task))
            .chain(self.jobs.awaited_tasks(task))
            .map(Vertex::Task);
        // The task's job is an obstacle only if it has reached its limit.
        let job = self.jobs.reached_limit(task).and(self.jobs.job_of(task)).map(Vertex::Job);
        tasks.chain(self.permits.obstacles(task)).chain(job).collect()
    }

    /// Describes a cycle by one of its running tasks whose kind begins with the prefix. Returns `None` if it has no
    /// such task.
    fn deadlock_of(&self, cycle: &[Vertex<'_>], prefix: &str) -> Option<Deadlock> {
        let cause = cycle.iter().find_map(|vertex| match *vertex {
            Vertex::Task(_) => None,
            Vertex::Limit(name) | Vertex::Reserved(name, _) => Some(DeadlockCause::Limit(name.into())),
            Vertex::Key(key) => Some(DeadlockCause::OnePer(key.into())),
            Vertex::Job(job) => Some(DeadlockCause::Job(self.jobs.name(job).into())),
        });
        // `awaited_by` returns a task only for a live attempt, so this skips the tasks that are not running.
        let (task, awaited, kind) = cycle.iter().find_map(|vertex| {
            let (task, kind) = self.task_within(*vertex, prefix)?;
            Some((task, self.reports.awaited_by(task)?, kind))
        })?;
        Some(Deadlock { task, kind, awaited, cause: cause.unwrap_or(DeadlockCause::Ends) })
    }
}

impl<'a> Graph<'a> {
    /// Removes all vertices that can make progress.
    fn reduce(&mut self) {
        let mut waiters = BTreeMap::<Vertex<'_>, Vec<Vertex<'_>>>::new();
        for (from, edges) in &self.edges {
            edges.to.iter().for_each(|to| waiters.entry(*to).or_default().push(*from));
        }
        // A vertex without edges can make progress. It lowers the `surplus` of each vertex that waits for it by one. If
        // that surplus is zero already, the waiting vertex can make progress, too.
        let mut free: Vec<_> = waiters.keys().copied().filter(|vertex| !self.edges.contains_key(vertex)).collect();
        while let Some(vertex) = free.pop() {
            for waiter in waiters.remove(&vertex).unwrap_or_default() {
                match self.edges.get_mut(&waiter) {
                    Some(Edges { surplus: 0, .. }) => {
                        self.edges.remove(&waiter);
                        free.push(waiter);
                    }
                    Some(edges) => edges.surplus -= 1,
                    None => {}
                }
            }
        }
    }

    /// Returns the cycles of a reduced graph. It follows one edge of each vertex, so a limit is in one cycle at most.
    fn cycles(&self) -> impl Iterator<Item = Vec<Vertex<'a>>> {
        let mut seen = BTreeSet::new();
        self.edges.keys().filter_map(move |start| {
            let (mut path, mut vertex) = (Vec::new(), *start);
            while seen.insert(vertex) {
                path.push(vertex);
                vertex = *self.edges[&vertex].to.iter().find(|next| self.edges.contains_key(next))?;
            }
            // The walk has reached a vertex that was seen before. That closes a new cycle only if the vertex is on this
            // path.
            let begin = path.iter().position(|visited| *visited == vertex)?;
            Some(path.split_off(begin))
        })
    }
}

/// The number of edges that one search follows. A parent and its child under one limit have up to four.
const EDGES_MAX: usize = 65_536;

/// The number of stuck tasks whose records one search decodes, to find one of a prefix.
const DECODED_MAX: usize = 4_096;

/// The number of deadlocks in one answer.
const DEADLOCKS_MAX: usize = 256;
