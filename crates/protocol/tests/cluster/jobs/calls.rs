//! Random calls about jobs. All clients share two names, so their uploads, retries and removals cross.

use std::time::Duration;

use tenure_protocol::client::CallWork;
use tenure_protocol::version::Version;
use tenure_state::dice::Dice;
use tenure_state::{
    Delivery, JobAction, JobQuery, JobRef, JobRetry, JobSetting, JobTask, JobView, NewJob, Operation, Query,
    TaskDefinition, TaskSpec,
};

use crate::calls::orders::{LIMITS, Orders};
use crate::host::KINDS;
use crate::options::Options;
use crate::world::World;

impl Options {
    /// Draws the settings of `seed`, with jobs. The clusters of some seeds must be upgraded first.
    pub fn draw_with_jobs(seed: u64) -> Self {
        let drawn = Self::draw(seed);
        let speaks = if seed % 4 == 3 { drawn.speaks } else { Version::NEWEST };
        Self { has_jobs: true, speaks, has_only_slow_disks: false, ..drawn }
    }
}

impl World {
    /// Draws a call about a job, if the seed has jobs. If `is_full` is true, the call adds no tasks.
    pub fn draw_job_call(&mut self, at: usize, is_full: bool) -> Option<(u64, CallWork, Duration)> {
        if !self.options.has_jobs || !self.dice.happens(600) {
            return None;
        }
        let is_steering = self.dice.happens(250);
        let dice = &mut self.dice;
        let job = JobRef::new(dice.pick(&["a", "b"]), None);
        let action = match JobView::try_from(self.check.oracle.state.query(&Query::Jobs(JobQuery::Job(job.clone())))) {
            Ok(view) if is_steering => JobAction::Configure(vec![draw_steering(&view, dice)]),
            Ok(view) => draw_action(&view, is_full, &self.check.oracle.orders, dice),
            Err(_) => {
                let mut new = NewJob::new();
                new.settings = vec![hook(), draw_setting(dice)];
                JobAction::Open(Box::new(new))
            }
        };
        Some(self.history.order((at, self.time), Operation::Job(job, action)))
    }
}

/// Returns the setting of a hook that succeeds.
pub fn hook() -> JobSetting {
    JobSetting::OnFailure(Some(Box::new(TaskDefinition::from(TaskSpec::new(KINDS[0], "")).into())))
}

fn draw_action(job: &JobView, is_full: bool, orders: &Orders, dice: &mut Dice) -> JobAction {
    let total = job.counts.total();
    match dice.between(0, 99) {
        0..30 if job.ended.is_some() => JobAction::Remove,
        0..45 if !is_full && total < 12 => {
            // Some parts repeat members, and some leave a gap.
            let first = dice.between(total.saturating_sub(2), total + 2);
            JobAction::Add {
                first,
                tasks: (first..first + 6).map(|number| member(job.id.0 + number, orders)).collect(),
            }
        }
        45..60 if !is_full => {
            let mut retry = JobRetry::new(job.kinds.clone());
            retry.with_lost = dice.happens(500);
            retry.numbers = dice.happens(200).then(|| [1, 2].into());
            JobAction::Retry(Box::new(retry))
        }
        60..75 if total > 0 => JobAction::Close { total },
        75..82 => JobAction::Cancel,
        82..84 => JobAction::Remove,
        _ => JobAction::Configure(vec![draw_setting(dice)]),
    }
}

fn draw_setting(dice: &mut Dice) -> JobSetting {
    match dice.between(0, 3) {
        0 => JobSetting::MaxFailures(dice.pick(&[None, Some(1), Some(3)])),
        1 => JobSetting::Keep(dice.pick(&[None, Some(Duration::ZERO)])),
        _ => JobSetting::MaxRunning(dice.pick(&[None, Some(1), Some(2)])),
    }
}

/// Draws a priority, a pause or its end. A job runs for most of the time.
fn draw_steering(job: &JobView, dice: &mut Dice) -> JobSetting {
    if dice.happens(if job.settings.is_paused { 800 } else { 300 }) {
        JobSetting::Paused(!job.settings.is_paused)
    } else {
        JobSetting::Priority(dice.pick(&[-1, 0, 2]))
    }
}

/// Returns the same work for the same seed. It has no input, because the oracle expects each input to be recorded once.
fn member(seed: u64, orders: &Orders) -> JobTask {
    let dice = &mut Dice(seed);
    let (delivery, retries) = dice.pick(&[(Delivery::AtMostOnce, 0), (Delivery::AtLeastOnce, 1)]);
    let (timeout, backoff) = (Duration::from_secs(1), Duration::from_millis(10));
    let spec = TaskSpec { delivery, retries, timeout, backoff, ..TaskSpec::new(dice.pick(&KINDS), "") };
    let mut task = TaskDefinition::from(spec);
    // Tasks outside of jobs use the same limits and keys. Slow tasks that pass one by one would not end in time.
    if KINDS[..2].contains(&task.spec.kind.as_str()) {
        task.plan.limits.names = LIMITS.into_iter().filter(|_| dice.happens(500)).map(str::to_owned).collect();
        task.plan.limits.names.retain(|name| orders.has_limit(name));
        task.plan.limits.one_per = dice.happens(200).then(|| format!("key {}", dice.between(0, 2)));
    }
    JobTask::new(task, "")
}
