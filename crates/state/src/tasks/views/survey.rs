//! The *survey*: a query that gives an overview of the work that may be stuck. It lists the *demands*, which are the
//! kinds and labels that waiting tasks need from workers, and the schedules that skip runs.
//!
//! Suppose that 500 tasks need the label `gpu=a100`, and no worker has it. The survey returns one demand for all of
//! them, and its caller compares that with the offers of the workers to report the problem.
//!
//! # Invariants
//!
//! * One survey visits a limited number of records, and its size is limited. It says if it has left something out.

mod awaited;
pub(crate) mod deadlocks;
pub(crate) mod later;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_PAGE, MAX_PAGE_BYTES};
use crate::tasks::features::schedules::SkippingSchedule;
use crate::tasks::{Requirements, Tasks};
use crate::types::TaskId;
use crate::{Resources, State};

/// The answer to [`Query::Survey`](crate::Query::Survey).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Survey {
    /// The tasks that are due and wait for a worker, in the order of their kinds.
    pub demands: Vec<Demand>,
    /// The schedules that skip runs, in the order of their names.
    pub skipping: Vec<SkippingSchedule>,
    /// True if the lists are incomplete, because there were too many tasks or schedules to visit.
    pub is_cut: bool,
}

/// The answer to [`Query::ResourceDemands`](crate::Query::ResourceDemands).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ResourceDemands {
    /// The tasks that are due and wait for a worker, with the amounts that each of them asks for.
    pub demands: Vec<(Demand, Resources)>,
    /// True if there were too many tasks to look at all.
    pub is_cut: bool,
}

/// Waiting tasks of one kind that need the same labels.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Demand {
    /// The kind.
    pub kind: String,
    /// The labels.
    pub labels: BTreeMap<String, String>,
    /// The number of tasks.
    pub tasks: u64,
    /// One of the tasks.
    pub example: TaskId,
}

impl State {
    /// Returns a survey of the kinds and schedules whose names begin with the prefix.
    #[doc(hidden)]
    pub fn survey(&self, prefix: &str) -> Survey {
        let Demands { by_requirements, is_cut, .. } = self.tasks.demands(prefix, Demands::default());
        let mut schedules = self.schedules.with_prefix(prefix);
        let visited = schedules.by_ref().take(VISITED_MAX);
        let skipping = visited.filter_map(|(name, record)| record.skipping(name, self.time)).take(MAX_PAGE).collect();
        let demands = by_requirements.into_values().collect();
        Survey { demands, skipping, is_cut: is_cut || schedules.next().is_some() }
    }
}

impl Tasks {
    /// Returns the demands of the kinds that begin with the prefix.
    pub(crate) fn resource_demands(&self, prefix: &str) -> ResourceDemands {
        let Demands { by_requirements, is_cut, .. } =
            self.demands(prefix, Demands { by_resources: true, ..Demands::default() });
        ResourceDemands {
            demands: by_requirements.into_iter().map(|((.., asked), demand)| (demand, asked)).collect(),
            is_cut,
        }
    }

    /// Adds the waiting tasks of the kinds that begin with the prefix to `demands`.
    fn demands(&self, prefix: &str, mut demands: Demands) -> Demands {
        // If only tasks with resources count and no queue has any, the queues need no visit.
        let may_count = !demands.by_resources || self.queues.waiting().has_resources();
        let mut add = |requirements: &Requirements, tasks: usize, example: TaskId| {
            // The members of a paused or waiting job need no worker.
            if !self.jobs.pauses(example) && !self.jobs.waits_for_other_job(example) {
                demands.add(requirements, tasks, example);
            }
        };
        let mut queues = self.queues.waiting().with_prefix(prefix).take_while(|_| may_count);
        for (requirements, queue) in queues.by_ref().take(VISITED_MAX) {
            add(requirements, queue.len(), queue.get_min().expect("no queue is empty").1);
        }
        // A task under a limit, such as the run of a schedule, enters no queue while no worker can run it.
        let mut blocked = self.permits.blocked(prefix);
        for (requirements, task) in blocked.by_ref().take(VISITED_MAX) {
            add(requirements, 1, task);
        }
        // The *returned* tasks are pending again after an attempt, and are in none of the queues above.
        for task in self.queues.returned().iter().take(RETURNED_MAX) {
            let requirements = self.records[task].record().requirements();
            if requirements.kind.starts_with(prefix) {
                add(&requirements, 1, *task);
            }
        }
        demands.is_cut |=
            queues.next().is_some() || blocked.next().is_some() || self.queues.returned().len() > RETURNED_MAX;
        demands
    }
}

/// The demands that were found so far.
#[derive(Default)]
struct Demands {
    /// True if only tasks with resources count. Otherwise, resources are ignored.
    by_resources: bool,
    by_requirements: BTreeMap<(String, Labels, Resources), Demand>,
    /// The size of all requirements that were added, in bytes.
    bytes: u64,
    is_cut: bool,
}

type Labels = BTreeMap<String, String>;

impl Demands {
    fn add(&mut self, requirements: &Requirements, tasks: usize, example: TaskId) {
        if self.by_resources && requirements.resources.is_empty() {
            return;
        }
        if self.bytes > MAX_PAGE_BYTES as u64 {
            self.is_cut = true;
            return;
        }
        let resources = if self.by_resources { requirements.resources.clone() } else { Resources::default() };
        let demand = self
            .by_requirements
            .entry((requirements.kind.clone(), requirements.labels.clone(), resources))
            .or_insert_with(|| {
                self.bytes += requirements.bytes();
                Demand { kind: requirements.kind.clone(), labels: requirements.labels.clone(), tasks: 0, example }
            });
        demand.tasks += tasks as u64;
    }
}

/// The number of queues, of tasks under limits, and of schedules, that one survey visits.
pub(in crate::tasks) const VISITED_MAX: usize = 16_384;

/// The number of tasks between two attempts that one survey visits. Each record has to be decoded.
const RETURNED_MAX: usize = 4_096;
