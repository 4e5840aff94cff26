//! The laws of jobs. After each command, the oracle compares every job with its own records of the members' tasks.

use std::collections::BTreeMap;

use tenure_protocol::{JobId, TaskId};
use tenure_state::{
    ClusterChange, JobAction, JobQuery, JobRef, JobSetting, JobStop, JobView, LiveTask, Operation, Query, State,
    TaskDefinition, TaskDetails, TaskPart, TaskStage,
};

use crate::checks::check::Verdict;
use crate::checks::hooks::details;
use crate::checks::oracle::Oracle;

/// The oracle's records of jobs.
#[derive(Default)]
pub struct JobBook {
    /// The jobs before the present command.
    views: BTreeMap<JobId, JobView>,
    /// The newest task of each member.
    members: BTreeMap<(JobId, u64), TaskId>,
    /// The number of members that have died since the last end of each job.
    deaths: BTreeMap<JobId, u64>,
    /// The number of the last entry with a result.
    last_result: usize,
    /// The number of members that were granted in such an entry.
    pub refills: usize,
}

impl Oracle {
    /// Checks all jobs after a command. The records of tasks have followed it already.
    pub fn follow_jobs(&mut self, changes: &[ClusterChange]) -> Verdict {
        let all = Query::Jobs(JobQuery::Jobs { prefix: String::new(), after: String::new(), limit: 100 });
        let jobs = Vec::<JobView>::try_from(self.state.query(&all)).expect("the answer fits");
        if jobs.is_empty() && self.jobs.members.is_empty() && self.jobs.views.is_empty() {
            return Ok(());
        }
        let (mut hooks, mut failed) = (0, 0);
        for change in changes {
            match change {
                &ClusterChange::Submitted(id) => {
                    let task = definition(&self.state, id).ok_or("I4 a new task has no record")?;
                    hooks += usize::from(is_hook(&task));
                    task.options.facts.job.map_or(Ok(()), |job| self.takes_a_free_place((job.id, job.number), id))?;
                }
                ClusterChange::Assigned(task) => {
                    let Some(job) = task.options.unpack().facts.job else { continue };
                    self.starts_with_room(job.id, task.id)?;
                    starts_as_set(&self.jobs.views[&job.id], task)?;
                    self.jobs.refills += usize::from(self.jobs.last_result == self.digests.len());
                }
                ClusterChange::Judged { .. } => self.jobs.last_result = self.digests.len(),
                _ => {}
            }
        }
        for job in &jobs {
            self.counts_equal_members(job)?;
            self.admits_with_room(job, changes)?;
            failed += usize::from(self.jobs.has_just_failed(job) && job.settings.on_failure.is_some());
        }
        self.jobs.views = jobs.into_iter().map(|job| (job.id, job)).collect();
        if hooks == failed { Ok(()) } else { Err(format!("J9 {failed} jobs have failed, and {hooks} hooks run")) }
    }

    /// Checks that a member gets a new task only after the last one has ended and stopped, and only one.
    fn takes_a_free_place(&mut self, member: (JobId, u64), id: TaskId) -> Verdict {
        match self.jobs.members.insert(member, id) {
            Some(old) if self.may_run(old) || !self.tasks[old.0 as usize - 1].is_ended => {
                Err(format!("J7 {id} repeats {old}, which has not stopped"))
            }
            Some(old) if details(&self.state, old).is_some_and(|it| it.stage.is_dead() && it.replay.is_none()) => {
                Err(format!("J7 {id} repeats {old}, which can still be replayed"))
            }
            _ => Ok(()),
        }
    }

    /// Checks a grant against the stop and the limit of its job (J4, J5).
    fn starts_with_room(&self, job: JobId, id: TaskId) -> Verdict {
        let Some(view) = self.jobs.views.get(&job).filter(|view| view.stop.is_none()) else {
            return Err(format!("J5 {id} was granted after {job} had stopped"));
        };
        let running = self.jobs.tasks_of(job).filter(|task| self.may_run(*task)).count();
        match view.settings.max_running {
            Some(most) if running > most as usize => Err(format!("J4 {running} members of {job} run, and {most} may")),
            _ => Ok(()),
        }
    }

    /// Checks that a member has got permits of named limits only if its job has room for it.
    fn admits_with_room(&self, job: &JobView, changes: &[ClusterChange]) -> Verdict {
        let Some(most) = job.settings.is_paused.then_some(0).or(job.settings.max_running) else { return Ok(()) };
        let has_permits = |id: &TaskId| {
            let plan = self.tasks[id.0 as usize - 1].plan.as_ref();
            plan.is_some_and(|plan| !plan.limits.names.is_empty()) && !self.may_run(*id) && self.state.is_queued(*id)
        };
        let admitted: Vec<TaskId> = self.jobs.tasks_of(job.id).filter(has_permits).collect();
        let has_grown = changes.iter().any(|change| match change {
            ClusterChange::Due(id) => admitted.contains(id),
            ClusterChange::Readmitted(task) => admitted.contains(&task.id),
            _ => false,
        });
        if has_grown && admitted.len() as u64 + job.counts.running > u64::from(most) {
            return Err(format!("J13 {admitted:?} wait with permits in {job:?}"));
        }
        Ok(())
    }

    /// Checks the counts of a job, and that it has ended exactly if they say so.
    fn counts_equal_members(&self, job: &JobView) -> Verdict {
        let mut found = [0_u64; TaskStage::ALL.len()];
        for task in self.jobs.tasks_of(job.id) {
            let stage = self.state.task_stage(task).ok_or_else(|| format!("J3 the member {task} has no record"))?;
            let stage = if self.may_run(task) { TaskStage::Assigned } else { stage };
            found[stage as usize] += 1;
        }
        let told = job.counts;
        let is_complete = job.is_closed || job.stop.is_some_and(|stop| stop != JobStop::Failures);
        let is_right = found == [told.pending, told.running, told.done, told.failed, told.cancelled, told.lost]
            && job.ended.is_some() == (is_complete && told.unfinished() == 0);
        if is_right { Ok(()) } else { Err(format!("J3 the members by stage are {found:?} in {job:?}")) }
    }

    fn may_run(&self, id: TaskId) -> bool {
        self.tasks[id.0 as usize - 1].live.is_some() || self.stopping.contains_key(&id)
    }
}

impl JobBook {
    /// Returns the operations that resume all paused jobs.
    pub fn to_resume(&self) -> Vec<Operation> {
        let resume = JobAction::Configure(vec![JobSetting::Paused(false)]);
        let paused = self.views.values().filter(|job| job.settings.is_paused);
        paused.map(|job| Operation::Job(JobRef::new(&job.name, None), resume.clone())).collect()
    }

    fn tasks_of(&self, job: JobId) -> impl Iterator<Item = TaskId> {
        self.members.range((job, 0)..=(job, u64::MAX)).map(|(_, task)| *task)
    }

    /// Counts the new deaths of a job. Returns true if it has just ended with some, and was not cancelled.
    fn has_just_failed(&mut self, job: &JobView) -> bool {
        let Some(before) = self.views.get(&job.id) else { return false };
        let deaths = self.deaths.entry(job.id).or_default();
        *deaths += job.counts.dead().saturating_sub(before.counts.dead());
        let has_just_ended = before.ended.is_none() && job.ended.is_some();
        has_just_ended && std::mem::take(deaths) > 0 && job.counts.dead() > 0 && job.stop != Some(JobStop::Cancelled)
    }
}

/// Returns the definition of a task that has a record.
pub fn definition(state: &State, id: TaskId) -> Option<TaskDefinition> {
    let found = Vec::<Option<TaskDetails>>::try_from(state.query(&Query::Details(vec![id], TaskPart::Input)));
    Some(found.ok()?.pop()??.definition)
}

/// Checks a grant against the pause and the priority of its job. One portion reaches all members here.
fn starts_as_set(job: &JobView, task: &LiveTask) -> Verdict {
    let (id, priority) = (task.id, task.spec.priority);
    if job.settings.is_paused {
        return Err(format!("J15 {id} was granted while {} was paused", job.id));
    }
    // Only a replay has an idempotency key, and its caller may have chosen its priority.
    match job.settings.priority.filter(|_| task.spec.once_key.is_none()) {
        Some(set) if set != priority => Err(format!("J16 {id} has the priority {priority}, and its job {set}")),
        _ => Ok(()),
    }
}

fn is_hook(task: &TaskDefinition) -> bool {
    task.options.hook_for.as_ref().is_some_and(|notice| notice.job.is_some())
}
