//! Random values that do not depend on the state. Names are few, so that tasks meet each other.

use std::time::Duration;

use protocol::state::*;
use protocol::types::Fence;

use crate::dice::Dice;

pub fn task(dice: &mut Dice) -> TaskDefinition {
    let is_once = dice.happens(300);
    let mut task = TaskDefinition::from(TaskSpec {
        delivery: if is_once { Delivery::AtMostOnce } else { Delivery::AtLeastOnce },
        retries: if is_once { 0 } else { dice.pick(&[0, 0, 1, 2]) },
        backoff: seconds(dice, &[0, 0, 2]),
        timeout: Duration::from_secs(60),
        priority: dice.pick(&[-1, 0, 0, 1]),
        keep: seconds(dice, &[10, 30, 90, 240]),
        ..TaskSpec::new(name(dice), dice.pick(&["", "i"]))
    });
    task.options.tenant = dice.happens(60).then(|| name(dice));
    task
}

pub fn limited_task(dice: &mut Dice) -> TaskDefinition {
    let mut task = task(dice);
    task.plan.limits.names = (0..dice.pick(&[0, 0, 0, 1, 2])).map(|_| name(dice)).collect();
    task.plan.limits.one_per = dice.happens(200).then(|| name(dice));
    task
}

pub fn planned_task(dice: &mut Dice) -> TaskDefinition {
    let mut task = limited_task(dice);
    task.plan.start = dice.happens(120).then(|| When::In(seconds(dice, &[1, 4])));
    task.plan.deadline = dice.happens(150).then(|| When::In(seconds(dice, &[5, 20])));
    task.options.resources.gpus = dice.happens(60).into();
    task
}

pub fn members(dice: &mut Dice, count: u64) -> Vec<JobTask> {
    (0..count).map(|_| JobTask::new(planned_task(dice), "")).collect()
}

pub fn job_settings(dice: &mut Dice) -> Vec<JobSetting> {
    let all = [
        JobSetting::MaxRunning(dice.pick(&[None, Some(1), Some(1), Some(2)])),
        JobSetting::Keep(Some(seconds(dice, &[10, 120]))),
        JobSetting::MaxFailures(dice.pick(&[None, Some(1), Some(2)])),
        JobSetting::OnFailure(hook(dice)),
    ];
    all.into_iter().filter(|_| dice.happens(700)).collect()
}

pub fn job_retry(dice: &mut Dice, job: &JobView) -> JobRetry {
    let mut retry = JobRetry::new(job.kinds.clone());
    retry.with_lost = dice.happens(400);
    retry.numbers = dice.happens(350).then(|| [dice.between(1, job.counts.total().max(1))].into());
    retry.after = dice.happens(200).into();
    retry.resources.extend(dice.happens(250).then(|| (dice.pick(&["gpus", "r"]).into(), dice.between(0, 1))));
    retry
}

pub fn schedule(dice: &mut Dice) -> ScheduleDefinition {
    let mut schedule = ScheduleDefinition::new(Timing::Every(seconds(dice, &[20, 60])), limited_task(dice));
    schedule.overlap = dice.pick(&[Overlap::Skip, Overlap::Queue, Overlap::Parallel]);
    schedule.missed = dice.pick(&[Missed::Once, Missed::Skip, Missed::All]);
    schedule.on_failure = hook(dice);
    schedule
}

pub fn limit(dice: &mut Dice) -> LimitOperation {
    let rate = dice.happens(300).then(|| Rate { starts: 2, per: seconds(dice, &[2, 10]) });
    let (name, limit) = (name(dice), Limit { at_once: Some(dice.pick(&[1, 1, 2])), rate });
    if dice.happens(120) { LimitOperation::Remove(name) } else { LimitOperation::Set { name, limit } }
}

/// Draws a step with its name. Each kind of step has names of its own.
pub fn step(dice: &mut Dice, fence: Fence) -> (&'static str, StepAction) {
    let (run, took, until) = (dice.pick(&["q", "r"]), Duration::ZERO, When::In(seconds(dice, &[1, 5, 30])));
    match dice.between(0, 11) {
        0..=3 => (run, StepAction::Undo { fence, by: Box::new(limited_task(dice)) }),
        4..=5 => (run, StepAction::Store { fence, value: "v".into(), effects: effects(dice), took }),
        6 => (run, StepAction::Fail { fence, message: "f".into(), took }),
        7 => (SLEEP, StepAction::Sleep { fence, until }),
        8 => (SIGNAL, StepAction::AwaitSignal { fence, until }),
        _ => {
            let (total, first, count) = dice.pick(&[(1, 1, 1), (2, 1, 2), (2, 1, 2), (2, 1, 1), (2, 2, 1)]);
            let mut part = NewChildren::new(total, first, members(dice, count));
            part.undo = dice.happens(300).then(|| task(dice));
            (dice.pick(&["c", "d"]), StepAction::Children { fence, part: Box::new(part) })
        }
    }
}

pub fn outcome(dice: &mut Dice) -> Outcome {
    match dice.between(0, 24) {
        0 => Outcome::Suspended(Suspension::pause("r", "p")),
        1..=9 => Outcome::Done { output: "o".into(), effects: effects(dice) },
        _ => Outcome::Failed { message: "f".into(), retry: dice.happens(600), output: "".into() },
    }
}

pub fn report(dice: &mut Dice) -> AttemptReport {
    match dice.between(0, 4) {
        0 => AttemptReport::Checkpoint("c".into()),
        1 => AttemptReport::Progress(Progress::new(None, "p")),
        2 => AttemptReport::warning("w"),
        3 => AttemptReport::RetryAfter(seconds(dice, &[1, 5])),
        _ => AttemptReport::Awaits(None),
    }
}

/// Draws a cause that the master may name. Only the end of a session causes `SessionEnded`.
pub fn release_cause(dice: &mut Dice) -> ReleaseCause {
    use ReleaseCause::*;
    dice.pick(&[Evidence, NotHeld, TimedOut, HandedBack])
}

pub fn name(dice: &mut Dice) -> String {
    dice.pick(&NAMES).into()
}

pub fn seconds(dice: &mut Dice, choices: &[u64]) -> Duration {
    Duration::from_secs(dice.pick(choices))
}

fn hook(dice: &mut Dice) -> Option<Box<Hook>> {
    dice.happens(700).then(|| Box::new(task(dice).into()))
}

fn effects(dice: &mut Dice) -> Vec<TaskEffect> {
    Vec::from_iter(dice.happens(100).then(|| TaskEffect::Add { counter: "n".into(), by: 1 }))
}

/// The names of kinds, limits, keys, jobs and schedules.
pub const NAMES: [&str; 2] = ["a", "b"];
pub const SLEEP: &str = "z";
pub const SIGNAL: &str = "s";
