//! Lists of tasks, and the search by conditions.
//!
//! These methods answer the queries that list tasks, as for `tenure task ls`. `page` and `newest` list all tasks,
//! `find` applies conditions, and the `find_*_key` methods look up an idempotency key.
//!
//! For example, a search for the failed tasks of a job begins in `Tasks::find`. That method chooses the records to
//! visit (`candidates`), and turns the conditions of the `TaskSearch` into a closure. `TaskFilter::search_if` then
//! fills one page. Records are stored in encoded form, and `stored.record()` decodes one, so the cheap conditions come
//! first.
//!
//! # Invariants
//!
//! * One answer visits a limited number of records, however many there are. It names the last one, and the next search
//!   continues there.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds as _};

use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_KEY, MAX_KIND, MAX_PAGE, MAX_PAGE_BYTES, check_size, fitting_page, page_len};
use crate::numbered::{Numbered as _, numbered};
use crate::tasks::{Record, StoredTask, Tasks};
use crate::types::{ClusterTime, JobId, TaskId};
use crate::{Answer, Refused, TaskStage, TaskView};

/// Conditions for tasks. An empty filter accepts all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskFilter {
    /// Only tasks in one of these stages; an empty list means all.
    pub stages: Vec<TaskStage>,
    /// Only tasks of this kind.
    pub kind: Option<String>,
    /// Only tasks that were submitted at this time or later.
    pub since: Option<ClusterTime>,
}

// Each field after `and` is preceded by its number in the encoding.
numbered! {
    /// Conditions for tasks and their origins. All given ones must hold.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct TaskSearch {
        /// The conditions for the stage, the kind and the age.
        pub filter: TaskFilter,
    } and {
        /// Only tasks whose kind begins with this.
        1 => pub prefix: String,
        /// Only the present tasks of this job's members, which are those that the job counts.
        2 => pub job: Option<String>,
        /// Only runs of this schedule.
        3 => pub schedule: Option<String>,
        /// Only the children of this task's steps.
        4 => pub parent: Option<TaskId>,
        /// Only tasks that are not children of steps.
        5 => pub roots: bool,
        /// Only tasks that wait for an operator after a restore or a recovery.
        6 => pub held: bool,
        /// Only tasks that were submitted with this idempotency key, and their replays.
        20 => pub key: Option<String>,
        /// Only the children, hooks, undo tasks and replays of these tasks, at most 1,000; an empty set means all.
        /// These tasks are called their sources. A task that undoes an attempt, unlike one that undoes a step, is not
        /// found, because its record does not name its source.
        21 => pub sources: BTreeSet<TaskId>,
    }
}

/// The tasks among which a search looks, and its direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TaskRange {
    /// Tasks with greater ids than this, oldest first.
    After(TaskId),
    /// Tasks with smaller ids than this, newest first. `None` begins with the newest task.
    Before(Option<TaskId>),
}

impl TaskFilter {
    pub(in crate::tasks) fn check(&self) -> Result<(), Refused> {
        check_size(self.stages.len(), TaskStage::ALL.len())?;
        check_size(self.kind.as_ref().map_or(0, String::len), MAX_KIND)
    }

    /// Returns the first of these tasks that meet the conditions, in the direction of the range.
    pub(in crate::tasks) fn search<'a>(
        &self,
        records: impl DoubleEndedIterator<Item = (TaskId, &'a StoredTask)>,
        range: TaskRange,
        limit: u32,
    ) -> Answer {
        self.search_if(records, |_, _| true, range, limit)
    }

    /// Searches like [`Self::search`], with a further condition.
    fn search_if<'a>(
        &self,
        mut records: impl DoubleEndedIterator<Item = (TaskId, &'a StoredTask)>,
        is_wanted: impl Fn(TaskId, &StoredTask) -> bool,
        range: TaskRange,
        limit: u32,
    ) -> Answer {
        // `next` is the last task that was dealt with, after which the next search continues. A view has no field for
        // the tenant, so the answer lists the tenants separately.
        let (mut tasks, mut next, mut bytes) = (Vec::<TaskView>::new(), None, 0);
        let mut tenants = BTreeMap::new();
        for _ in 0..VISITED_MAX {
            let record = if matches!(range, TaskRange::After(_)) { records.next() } else { records.next_back() };
            let Some((id, stored)) = record else { return Answer::Found { tasks, tenants, next: None } };
            let has_stage = self.stages.is_empty() || self.stages.contains(&stored.stage());
            if !has_stage || !is_wanted(id, stored) {
                next = Some(id);
                continue;
            }
            let record = stored.record();
            if self.since.is_some_and(|since| record.submitted() < since) && matches!(range, TaskRange::Before(_)) {
                // All remaining tasks are older.
                return Answer::Found { tasks, tenants, next: None };
            }
            if self.accepts(record.submitted(), &record.spec().kind) {
                bytes += record.shown_bytes();
                // This page is full. `next` stays before this task, so that the next page begins with it.
                if tasks.len() >= page_len(limit) || (!tasks.is_empty() && bytes > MAX_PAGE_BYTES) {
                    break;
                }
                tasks.push(record.view());
                tenants.extend(record.tenant().map(|tenant| (id, tenant.to_owned())));
            }
            next = Some(id);
        }
        Answer::Found { tasks, tenants, next }
    }

    pub(in crate::tasks) fn accepts(&self, submitted: ClusterTime, kind: &str) -> bool {
        self.since.is_none_or(|since| submitted >= since) && self.kind.as_ref().is_none_or(|wanted| wanted == kind)
    }
}

impl TaskSearch {
    /// Returns the names in the conditions.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.job.iter().chain(&self.schedule).chain(&self.filter.kind).chain([&self.prefix])
    }

    pub(crate) fn check(&self) -> Result<(), Refused> {
        self.check_known()?;
        self.filter.check()?;
        check_size(self.sources.len(), MAX_PAGE)?;
        self.names().chain(&self.key).try_for_each(|name| check_size(name.len(), MAX_KEY))
    }

    /// Returns true if the search has a condition for the idempotency key or for the sources.
    pub(in crate::tasks) fn follows_work(&self) -> bool {
        self.key.is_some() || !self.sources.is_empty()
    }

    /// Returns true if a task meets the conditions for the key and the sources. Together, these select the tasks of one
    /// piece of *work*, such as a task and its replays.
    pub(in crate::tasks) fn is_of_work(&self, record: &Record) -> bool {
        self.key.as_deref().is_none_or(|key| record.key_of_work() == Some(key))
            && (self.sources.is_empty() || record.options.sources().any(|source| self.sources.contains(&source)))
    }
}

impl Tasks {
    /// Returns a task as users see it.
    pub(crate) fn view(&self, id: TaskId) -> Option<TaskView> {
        self.records.get(&id).map(|stored| stored.record().view())
    }

    /// Returns a page of tasks with ids above `after`, oldest first. A page is shorter than `limit` if results are
    /// large, and empty only at the end.
    pub fn page(&self, after: TaskId, limit: u32) -> Vec<TaskView> {
        page(self.records.range((Bound::Excluded(after), Bound::Unbounded)), limit)
    }

    /// Returns a page of tasks with ids below `before`, newest first. Its length follows the same rule.
    pub(crate) fn newest(&self, before: Option<TaskId>, limit: u32) -> Vec<TaskView> {
        page(self.records.range((Bound::Unbounded, before.map_or(Bound::Unbounded, Bound::Excluded))).rev(), limit)
    }

    /// Returns the first tasks of a range that meet the conditions. `next` is the last task that was visited if there
    /// may be more.
    pub(crate) fn find(&self, search: &TaskSearch, range: TaskRange, limit: u32) -> Answer {
        if let Err(refused) = search.check() {
            return Answer::Refused(refused);
        }
        let bounds = match range {
            TaskRange::After(after) => (Bound::Excluded(after), Bound::Unbounded),
            TaskRange::Before(before) => (Bound::Unbounded, before.map_or(Bound::Unbounded, Bound::Excluded)),
        };

        let TaskSearch { filter, prefix, job, schedule, parent, roots, held, .. } = search;
        let jobs_of_parent = parent.map(|parent| BTreeSet::from_iter(self.workflows.jobs_of(parent)));
        // The children of a step are stored as the members of a job, so `parent` and `roots` ask `self.jobs`. Only the
        // last three conditions decode a record.
        let is_wanted = |id: TaskId, stored: &StoredTask| {
            let is_member_of = |name: &str| self.jobs.job_of(id).is_some_and(|own| self.jobs.name(own) == name);
            let is_child_in = |jobs: &BTreeSet<JobId>| self.jobs.job_of(id).is_some_and(|own| jobs.contains(&own));
            job.as_deref().is_none_or(is_member_of)
                && jobs_of_parent.as_ref().is_none_or(is_child_in)
                && (!*roots || self.jobs.parent_of(id).is_none())
                && (!*held || self.in_doubt.is_held(id))
                && schedule.as_deref().is_none_or(|name| stored.record().schedule() == Some(name))
                && (!search.follows_work() || search.is_of_work(&stored.record()))
                && (prefix.is_empty() || stored.record().spec().kind.starts_with(prefix.as_str()))
        };

        filter.search_if(self.candidates(filter, bounds), is_wanted, range, limit)
    }

    /// Returns the task with this idempotency key, or the last task that a signal has started for it. Finds nothing if
    /// the key has outlived its record.
    pub(crate) fn find_by_key(&self, key: &str) -> Answer {
        // Signal-with-start can start one task after another for the same key. Prefer such a task if it is unfinished,
        // then the task that holds the key from an ordinary submission, and then the last task that a signal started.
        let holder = || self.records.once_keys().get(key).copied();
        let id = self.started_with_key(key).or_else(holder).or_else(|| self.last_started(key));
        let found = id.and_then(|id| Some((id, self.records.get(&id)?)));
        // A search without conditions only converts the record into an answer.
        TaskFilter::default().search(found.into_iter(), TaskRange::Before(None), 1)
    }

    /// Returns the newest task that was submitted with this idempotency key or, if it was replayed, its last replay. If
    /// its record is gone, the answer has only its id, as `next`.
    pub(crate) fn find_newest_by_key(&self, key: &str) -> Answer {
        let last = self.newest_with_key(key);
        match last.and_then(|id| Some((id, self.records.get(&id)?))) {
            Some(found) => TaskFilter::default().search([found].into_iter(), TaskRange::Before(None), 1),
            None => Answer::Found { tasks: Vec::new(), tenants: BTreeMap::new(), next: last },
        }
    }

    /// Returns the tasks that a search has to visit. Assigned tasks are found through the index of their workers, so a
    /// search for them does not scan a long backlog.
    fn candidates(
        &self,
        filter: &TaskFilter,
        bounds: (Bound<TaskId>, Bound<TaskId>),
    ) -> Box<dyn DoubleEndedIterator<Item = (TaskId, &StoredTask)> + '_> {
        if filter.stages != [TaskStage::Assigned] || self.records.counts().assigned > VISITED_MAX as u64 {
            return Box::new(self.records.range(bounds).map(|(&id, stored)| (id, stored)));
        }
        let mut assigned: Vec<TaskId> =
            self.queues.granted().values().flatten().copied().filter(|id| bounds.contains(id)).collect();
        assigned.sort_unstable();
        Box::new(assigned.into_iter().filter_map(|id| Some((id, self.records.get(&id)?))))
    }
}

/// Returns views of the first tasks, as many as fit into one answer.
fn page<'a>(records: impl Iterator<Item = (&'a TaskId, &'a StoredTask)>, limit: u32) -> Vec<TaskView> {
    let records = records.take(page_len(limit)).map(|(_, stored)| stored.record());
    fitting_page(records, |record| record.shown_bytes()).map(|record| record.view()).collect()
}

/// The number of records that one search visits. Those in another stage cost some nanoseconds each.
const VISITED_MAX: usize = 32_768;
