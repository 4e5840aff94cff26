//! Jobs that wait for other jobs.
//!
//! Suppose that the job `report` must run after the job `import`. Until then, `report` may start zero members, like a
//! paused job. So neither the wait nor its end has to visit the members. When `import` finishes, it only marks `report`
//! as changed. Each changed job then checks the statuses of the jobs that it waits for.
//!
//! The awaited job must succeed or, with `any_end`, finish. Otherwise the waiting job stops and submits its hook. Its
//! retry is then refused until the awaited job is retried or the wait is cleared.
//!
//! # Invariants
//!
//! * A job awaits only jobs that existed at its creation. So there is no cycle.
//! * A dependency that was met stays met, even if that job is retried or removed.

use std::collections::{BTreeMap, BTreeSet};

use super::records::Job;
use super::{JobStop, Jobs, NewJob, PORTION, require};
use crate::bounds::{MAX_KIND, check_size};
use crate::types::{JobId, TaskId};
use crate::{Refusal, RefusalCode, Refused};

/// The state of one dependency.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Dependency {
    Pending,
    Met,
    Failed,
}

impl Jobs {
    /// Returns the jobs for which a new job must wait. Refuses the new job if one of them is unknown or has failed.
    pub(super) fn awaited_by(&self, new: &NewJob) -> Result<BTreeMap<JobId, String>, Refused> {
        require(new.after.len() <= NewJob::MAX_AFTER, RefusalCode::MANY_JOB_DEPENDENCIES, 0)?;
        let mut awaited = BTreeMap::new();
        for name in &new.after {
            check_size(name.len(), MAX_KIND)?;
            let refused = |code| Refused::from(Refusal { job: name.clone(), ..Refusal::new(code) });
            let id = *self.names.get(name.as_str()).ok_or_else(|| refused(RefusalCode::UNKNOWN_JOB_DEPENDENCY))?;
            match self.dependency(id, new.any_end) {
                Dependency::Met => {}
                Dependency::Failed => return Err(refused(RefusalCode::FAILED_JOB_DEPENDENCY)),
                Dependency::Pending => {
                    // One command notifies all dependents of a job when it finishes, so their number is bounded.
                    require(self.dependents_of(id).count() < PORTION, RefusalCode::MANY_JOB_DEPENDENCIES, 0)?;
                    awaited.insert(id, name.clone());
                }
            }
        }
        Ok(awaited)
    }

    /// Refuses the retry of a job that has a failed dependency, because it would stop again immediately.
    pub(super) fn check_dependencies(&self, id: JobId) -> Result<(), Refused> {
        require(self.failed_dependency(&self.records[&id]).is_none(), RefusalCode::FAILED_JOB_DEPENDENCY, 0)
    }

    /// Drops the dependencies of a job that are met, and stops the job if one has failed.
    pub(super) fn review_dependencies(&mut self, id: JobId) {
        if self.records[&id].awaited.is_empty() {
            return;
        }
        let (mut job, status) = (Job::clone(&self.records[&id]), self.statuses[&id]);
        let any_end = job.any_end;
        job.awaited.retain(|other, _| self.dependency(*other, any_end) != Dependency::Met);
        if status.stop.is_none()
            && let Some(name) = self.failed_dependency(&job)
        {
            job.failed_dependency = Some(name);
            self.edit(id, |status| status.stop = Some(JobStop::Failures));
        }
        if job != *self.records[&id] {
            self.redefine(id, job);
        }
    }

    /// Marks the jobs that wait for this one as changed, so that they review their dependencies.
    pub(super) fn notify_dependents(&mut self, id: JobId) {
        let dependents = Vec::from_iter(self.dependents_of(id));
        self.changed.extend(dependents);
    }

    /// Returns the names of the jobs for which the job of a task waits.
    pub(in crate::tasks) fn awaited_names(&self, task: TaskId) -> BTreeSet<String> {
        self.awaited_for(task).map(|(_, name)| name.clone()).collect()
    }

    /// Returns the first unfinished task of each job for which the job of a task waits.
    pub(in crate::tasks) fn awaited_tasks(&self, task: TaskId) -> impl Iterator<Item = TaskId> {
        self.awaited_for(task).filter_map(move |(id, _)| self.first_unfinished((*id, 1)))
    }

    /// Returns true if a task is unfinished, and its job waits for another job.
    pub(in crate::tasks) fn waits_for_other_job(&self, task: TaskId) -> bool {
        self.awaited_for(task).next().is_some()
    }

    fn awaited_for(&self, task: TaskId) -> impl Iterator<Item = (&JobId, &String)> {
        let waiting = self.by_task.get(&task).filter(|(_, phase)| !phase.is_final());
        waiting.into_iter().flat_map(move |((id, _), _)| &self.records[id].awaited)
    }

    fn dependents_of(&self, id: JobId) -> impl Iterator<Item = JobId> {
        self.dependents.range((id, JobId(0))..=(id, JobId(u64::MAX))).map(|(_, dependent)| *dependent)
    }

    fn failed_dependency(&self, job: &Job) -> Option<String> {
        let failed = job.awaited.iter().find(|(other, _)| self.dependency(**other, job.any_end) == Dependency::Failed);
        failed.map(|(_, name)| name.clone())
    }

    /// Returns the state of a dependency on the job `id`. With `any_end`, that job only has to finish, not to succeed.
    fn dependency(&self, id: JobId, any_end: bool) -> Dependency {
        match self.statuses.get(&id) {
            Some(status) if status.ended.is_none() => Dependency::Pending,
            _ if any_end => Dependency::Met,
            // The counts of a job that is being removed are meaningless, because the removal takes its members out of
            // them.
            Some(status) if !status.is_removed && status.is_complete() && self.records[&id].awaited.is_empty() => {
                Dependency::Met
            }
            _ => Dependency::Failed,
        }
    }
}
