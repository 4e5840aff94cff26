//! Requests about jobs.

use tenure_state::*;

use super::Generator;
use crate::released_logs::draws;
use crate::released_logs::observation::all_jobs;

impl Generator<'_> {
    /// Takes a job through its life.
    pub(super) fn change_job(&mut self) -> Option<Answer> {
        let dice = &mut self.dice;
        let name = JobRef::new(draws::name(dice), None);
        let Ok(job) = JobView::try_from(self.state.query(&Query::Jobs(JobQuery::Job(name.clone())))) else {
            return self.open_job(name);
        };
        let (total, is_open) = (job.counts.total(), !job.is_closed && job.stop.is_none());
        let action = match dice.between(0, 23) {
            0..=15 if is_open && total < job.expected.unwrap_or(2) => {
                JobAction::Add { first: total + 1, tasks: draws::members(dice, 2) }
            }
            0..=12 if is_open => JobAction::Close { total },
            8..=16 if job.counts.unfinished() < total => {
                let mut retry = draws::job_retry(dice, &job);
                if retry.numbers.is_some() && dice.happens(500) {
                    retry.tasks = Some(self.tasks.iter().filter(|it| is_member(it, &name)).map(|it| it.task).collect());
                }
                if dice.happens(200) {
                    retry.uploads.extend(self.announce());
                }
                JobAction::Retry(Box::new(retry))
            }
            17 => JobAction::Configure(draws::job_settings(dice)),
            18 if dice.happens(500) => JobAction::CancelBecause("r".into()),
            18 => JobAction::Cancel,
            19 => JobAction::Remove,
            _ => return None,
        };
        self.request(Operation::Job(name, action))
    }

    /// Creates a job, which may wait for the other one.
    fn open_job(&mut self, name: JobRef) -> Option<Answer> {
        let mut new = NewJob::new();
        (new.settings, new.tasks) = (draws::job_settings(&mut self.dice), self.dice.happens(300).then_some(4));
        new.submitter = self.submitter();
        if self.dice.happens(500) {
            new.after = all_jobs(&self.state).into_iter().map(|job| job.name).collect();
            new.any_end = !new.after.is_empty() && self.dice.happens(400);
        }
        self.request(Operation::Job(name, JobAction::Open(Box::new(new))))
    }

    /// Pauses or resumes a job, ends its wait for another one, changes its priority, or confirms its outputs.
    pub(super) fn steer_job(&mut self) -> Option<Answer> {
        let name = JobRef::new(draws::name(&mut self.dice), None);
        let job = JobView::try_from(self.state.query(&Query::Jobs(JobQuery::Job(name.clone())))).ok()?;
        let action = match self.dice.between(0, 4) {
            _ if job.settings.is_paused => JobAction::Configure(vec![JobSetting::Paused(false)]),
            0..=1 if !job.waits_for.is_empty() => JobAction::Configure(vec![JobSetting::NoDependencies]),
            0 => JobAction::Configure(vec![JobSetting::Paused(true)]),
            1 | 2 => JobAction::Configure(vec![JobSetting::Priority(self.dice.pick(&[-1, 0, 2]))]),
            _ => JobAction::Deliver(self.tasks.iter().filter(|it| is_member(it, &name)).map(|it| it.task).collect()),
        };
        self.request(Operation::Job(name, action))
    }
}

fn is_member(task: &TaskDetails, job: &JobRef) -> bool {
    task.definition.options.facts.job.as_ref().is_some_and(|it| it.name == job.name)
}
