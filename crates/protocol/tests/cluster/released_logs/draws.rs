//! Random values that do not depend on the state. Names are few, so that tasks meet each other.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_protocol::access::EXEC;
use tenure_protocol::types::{ClusterTime, Fence};
use tenure_protocol::wire;
use tenure_state::bounds::STANDARD_KEEP;
use tenure_state::dice::Dice;
use tenure_state::*;

pub fn task(dice: &mut Dice) -> TaskDefinition {
    let is_once = dice.happens(300);
    let mut task = TaskDefinition::from(TaskSpec {
        delivery: if is_once { Delivery::AtMostOnce } else { Delivery::AtLeastOnce },
        retries: if is_once { 0 } else { dice.pick(&[0, 0, 1, 2]) },
        backoff: seconds(dice, &[0, 0, 2]),
        timeout: Duration::from_mins(1),
        priority: dice.pick(&[-1, 0, 0, 1]),
        keep: seconds(dice, &[10, 10, 30, 30, 90, 240, STANDARD_KEEP.as_secs()]),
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
    task.options.resources.gpus = dice.happens(80).into();
    task.options.on_failure = dice.happens(100).then(|| limited_task(dice).into());
    if dice.happens(30) {
        task.choose_keep(STANDARD_KEEP);
    }
    task
}

/// Draws the new options of a replay or a retry.
pub fn changes(dice: &mut Dice) -> TaskChanges {
    (0..2).fold(TaskChanges::new(), |changes, _| match dice.between(0, 8) {
        0 => changes.resources([("r", dice.between(0, 1))]),
        1 => changes.attempt_timeout(Duration::from_secs(30)).retries(dice.pick(&[0, 1])),
        2 => changes.priority(dice.pick(&[-1, 2])),
        3 => changes.needs(LABEL, "v"),
        4 => changes.without_label(LABEL),
        5 => changes.header("h", "v"),
        6 => changes.without_header("h"),
        7 => changes.tenant(dice.pick(&["", "a"])),
        _ => changes.keep(dice.pick(&[Duration::from_secs(20), STANDARD_KEEP])),
    })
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
    let mut settings = Vec::from_iter(all.into_iter().filter(|_| dice.happens(700)));
    settings.extend(dice.happens(100).then_some(JobSetting::Paused(true)));
    settings.extend(dice.happens(100).then_some(JobSetting::Priority(1)));
    settings
}

pub fn job_retry(dice: &mut Dice, job: &JobView) -> JobRetry {
    let mut retry = JobRetry::new(job.kinds.clone());
    retry.with_lost = dice.happens(400);
    retry.numbers = dice.happens(350).then(|| [dice.between(1, job.counts.total().max(1))].into());
    retry.after = dice.happens(200).into();
    retry.resources.extend(dice.happens(250).then(|| (dice.pick(&["gpus", "r"]).into(), dice.between(0, 1))));
    if dice.happens(300) {
        retry.changes = changes(dice);
    }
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
    match dice.between(0, 21) {
        0..=3 => (run, StepAction::Undo { fence, by: Box::new(limited_task(dice)) }),
        4..=5 => (run, StepAction::Store { fence, value: "v".into(), effects: effects(dice), took }),
        6 => (run, StepAction::Fail { fence, message: "f".into(), took }),
        7 => (SLEEP, StepAction::Sleep { fence, until }),
        8..=10 => (SIGNAL, StepAction::AwaitSignal { fence, until }),
        11 => (run, StepAction::FailWithDetail { fence, message: "f".into(), detail: "d".into(), took }),
        12 => (run, StepAction::Blame { fence }),
        13..=14 => {
            let (tries, pause) = (dice.pick(&[1, 1, 2]), seconds(dice, &[0, 2, 2]));
            (run, StepAction::Retry { fence, tries, message: "f".into(), pause })
        }
        15..=17 => {
            let of = vec![SIGNAL.into(), dice.pick(&[SLEEP, SLEEP, "c"]).into()];
            (dice.pick(&["e", "f"]), StepAction::First { fence, of, until })
        }
        18 => ("p", StepAction::Patch { fence, value: "v".into() }),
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
        0..=1 => Outcome::Done { output: "o".into(), effects: refused_effects() },
        2..=10 => Outcome::Done { output: "o".into(), effects: effects(dice) },
        _ => Outcome::Failed { message: "f".into(), retry: dice.happens(600), output: "".into() },
    }
}

/// Returns a decline, or a failure with a cause.
pub fn setback(dice: &mut Dice) -> Outcome {
    let (message, output) = ("d".into(), "".into());
    if dice.happens(400) {
        return Outcome::Faulted { cause: FailureCause::TimedOut, message, retry: dice.happens(400), output };
    }
    Outcome::Declined { message, output, could_run: dice.happens(400), cause: Some(FailureCause::NoDirectory) }
}

pub fn pause(dice: &mut Dice) -> Suspension {
    let step = dice.pick(&["", "r"]);
    if dice.happens(400) { Suspension::hold(step, "p") } else { Suspension::pause(step, "p") }
}

pub fn restart(dice: &mut Dice) -> Suspension {
    let mut restart = Restart::new(dice.pick(&["", "i"]).into());
    restart.headers = dice.happens(300).then(|| [("h".into(), "w".into())].into());
    restart.effects = if dice.happens(100) { refused_effects() } else { effects(dice) };
    Suspension::Restart(Box::new(restart))
}

/// Draws a remedy, which may be about this step.
pub fn remedy(dice: &mut Dice, step: String) -> Remedy {
    match dice.between(0, 7) {
        0 => Remedy::Retry,
        1..=2 => Remedy::Value { step, value: "w".into() },
        3..=4 => Remedy::Rerun { step },
        5 => Remedy::Input("j".into()),
        6 => Remedy::Restart(dice.happens(500).then(|| "j".into())),
        _ => Remedy::Finish("o".into()),
    }
}

pub fn gpu(dice: &mut Dice) -> GpuSet {
    GpuSet::from_iter([dice.pick(&[0_usize, 1])])
}

/// Adds GPUs, a room for resource holders and a failing kind to an offer.
pub fn add_worker_facts(dice: &mut Dice, offer: &mut WorkerOffer) {
    offer.gpus = Some(from_fields(&(GpuSet::from_iter([0_usize, 1]), gpu(dice), vec![0_u8, 1])));
    offer.keeper_room = Some(from_fields(&(Depth::default(), offer.slots, 1_u64, None::<u32>, false)));
    if dice.happens(500) {
        let mut scope = FailingScope::default();
        (scope.name, scope.gpus) = (name(dice), gpu(dice));
        offer.failing = Some(Box::new(Failing { kind: name(dice), since: ClusterTime(0), why: "f".into() }));
        offer.failing_scope = Some(Box::new(scope));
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
    match dice.between(0, 19) {
        0..=1 => vec![TaskEffect::Add { counter: "n".into(), by: 1 }],
        2..=3 => vec![TaskEffect::Put { key: name(dice), value: "v".into() }],
        4 => vec![TaskEffect::Delete(name(dice))],
        _ => Vec::new(),
    }
}

/// Returns effects that overflow a counter.
fn refused_effects() -> Vec<TaskEffect> {
    vec![TaskEffect::Add { counter: "m".into(), by: i64::MAX }; 2]
}

/// Returns a struct that has no public constructor, from the tuple of its fields.
fn from_fields<T: DeserializeOwned>(fields: &impl Serialize) -> T {
    wire::decode(&wire::encode(fields, wire::MAX_VALUE).expect("small fields"), wire::MAX_VALUE).expect("its fields")
}

/// The names of kinds, limits, keys, jobs and schedules.
pub const NAMES: [&str; 2] = ["a", "b"];
pub const KINDS: [&str; 3] = [NAMES[0], NAMES[1], EXEC];
/// The label that all workers have.
pub const LABEL: &str = "l";
/// The hashes of all uploads.
pub const UPLOADS: [UploadHash; 6] = [[1; 32], [2; 32], [3; 32], [4; 32], [5; 32], [6; 32]];
pub const SLEEP: &str = "z";
pub const SIGNAL: &str = "s";
