//! The requests that replay dead tasks. The cluster decides what each replay inherits, and for which tasks it waits.
//!
//! A replay is a new task with the input of a dead one. If the dead task is a workflow, its replay keeps finished steps
//! where it can. `describe_dead` reads the tasks, `preview` finds the finished steps that would run a second time, and
//! `replay` submits the replays. In this file, `known` is the description of a task as the cluster has returned it.

use std::collections::{BTreeMap, BTreeSet};

use tenure_api::text::listed;
use tenure_protocol::TaskId;
use tenure_protocol::version::Version;
use tenure_state::bounds::MAX_FORGOTTEN;
use tenure_state::{
    Operation, Replay, ReplayChoice, Replayed, StepKind, StepOutcome, StepRecord, Submitted, TaskChanges, TaskDetails,
    TaskStage,
};

use super::submission;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::handler::stored_steps::steps_without_values;
use crate::handler::traces::SubmitSpan;

/// The settings that all replays of one call share.
#[derive(Clone, Debug)]
pub struct ReplaySettings {
    /// The way in which the dead tasks were chosen.
    pub choice: ReplayChoice,
    /// The new options.
    pub changes: TaskChanges,
    /// The first step that runs again, whatever its outcome was.
    pub from_step: Option<String>,
    /// Finished steps that keep their values, although an earlier step was undone.
    pub kept_steps: Vec<String>,
    /// Steps that may run again under new idempotency keys, although they were not undone.
    pub repeated_steps: Vec<String>,
}

/// Describes tasks for a replay. Fails unless each task is dead, is a cancelled replay, or is the cancelled undo task
/// of a step.
pub async fn describe_dead(client: &Client, tasks: &[TaskId]) -> Result<Vec<TaskDetails>, Error> {
    tasks.iter().zip(client.describe(tasks).await?).map(|(&task, known)| dead(task, known)).collect()
}

/// Replays dead tasks, and returns the result for each.
pub async fn replay(
    client: &Client,
    mut known: Vec<TaskDetails>,
    wanted: &ReplaySettings,
) -> Result<BTreeMap<TaskId, Replayed>, Error> {
    check_decisions(client, &known, wanted).await?;
    // During an upgrade, the cluster neither needs nor accepts this list, so the check above is the only one.
    let is_needed = !wanted.repeated_steps.is_empty() && client.version().await? >= Version::V12;
    let repeated_steps = if is_needed { wanted.repeated_steps.as_slice() } else { &[] };
    // Put each task after its dependencies. A task depends only on older tasks, so the ids give that order. A dead task
    // that is itself a replay has a later id, so it is sorted by the id of its original task (`origin`).
    known.sort_by_key(|dead| {
        (dead.definition.options.facts.origin.as_ref().map_or(dead.task, |first| first.task), dead.task)
    });
    known.dedup_by_key(|dead| dead.task);
    let mut results = BTreeMap::new();
    // `MAX_FORGOTTEN` is the number of dead tasks that one command may remove, so it also bounds a request. The span
    // records their submission for tracing.
    for part in known.chunks(MAX_FORGOTTEN) {
        let span = SubmitSpan::begin(&Vec::from_iter(part.iter().map(|dead| dead.definition.clone())));
        let mut request = request(client, part, wanted, &span);
        request.repeated_steps = repeated_steps.to_vec();
        let replayed = send(client, request).await;
        span.end(&replayed.clone().map(|all| all.into_iter().filter_map(submitted).collect()));
        results.extend(part.iter().map(|dead| dead.task).zip(replayed?));
    }
    Ok(results)
}

/// Fails if the caller has not decided about a step that a replay would repeat, or would keep after a repeated
/// failure. The cluster refuses the former, too, but without naming the steps, and possibly after other replays.
async fn check_decisions(client: &Client, known: &[TaskDetails], wanted: &ReplaySettings) -> Result<(), Error> {
    if let Some(name) = wanted.kept_steps.iter().find(|name| wanted.repeated_steps.contains(name)) {
        return Err(Error::Invalid(format!("a replay cannot both keep and repeat the step `{}`", name.escape_debug())));
    }
    // A closing task is not replayed anyway.
    let open = Vec::from_iter(known.iter().filter(|dead| dead.steps > 0 && !dead.is_closing).cloned());
    let Preview { mut repeated, failed_undos, kept_after_failures, .. } = preview(client, &open, wanted).await?;
    repeated.retain(|(name, _), _| !wanted.repeated_steps.contains(name));
    let Some(&task) = repeated.values().flatten().min() else {
        if kept_after_failures.is_empty() {
            return Ok(());
        }
        // For example, an `except` block has refunded a payment, and the replay would then complete the order.
        return Err(Error::Invalid(format!(
            "the replay would try {} again, but keep the steps that ran after the failure: {}; if their work is still \
             right after a success, name each with --keep-step STEP (`keep_steps`), and otherwise start from an \
             earlier step with --from-step STEP (`from_step`)",
            listed_steps(kept_after_failures.keys()),
            listed_steps(kept_after_failures.values().flatten())
        )));
    };
    let names = listed_steps(repeated.keys().map(|(name, _)| name));
    let others = if repeated.values().flatten().any(|other| *other != task) { " and other tasks" } else { "" };
    let undo = failed_undos.keys().next().map(|undo| format!("replay the failed undo task {undo} first, or "));
    Err(Error::Invalid(format!(
        "the replay of {task}{others} would repeat steps that were not undone, with new idempotency keys: \
         {names}; {}decide about each: --keep-step STEP (`keep_steps`) keeps the value of a finished step of the \
         task itself, and --repeat-step STEP (`repeat_steps`) runs a step again",
        undo.unwrap_or_default()
    )))
}

/// Returns the first of these names in alphabetical order, for a message.
pub fn listed_steps<'a>(names: impl Iterator<Item = &'a String>) -> String {
    let names = BTreeSet::from_iter(names);
    listed(&Vec::from_iter(names.iter().copied().take(NAMED_STEPS_MAX).cloned()))
        + if names.len() > NAMED_STEPS_MAX { " and more" } else { "" }
}

/// The finished steps of which an operator should know before a replay.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Preview {
    /// The steps that run again although they were not undone, each with the dead tasks that have it. The key is the
    /// step's name and `false`, or, for a step of a descendant, its path and `true`.
    pub repeated: BTreeMap<(String, bool), Vec<TaskId>>,
    /// The paths of the steps that do not run again, in descendants that ended without a result.
    pub kept_in_children: BTreeSet<String>,
    /// The failed steps that run again, each with the later steps that keep their values all the same.
    pub kept_after_failures: BTreeMap<String, BTreeSet<String>>,
    /// The undo tasks without a result, of the dead tasks and of their descendants. Each has the task and the name of
    /// the step that it undoes.
    pub failed_undos: BTreeMap<TaskId, (TaskId, String)>,
}

/// Returns the preview of the replays of these tasks.
///
/// Suppose that a workflow has run the steps `reserve`, `charge` and `notify`, and that `reserve` was undone after a
/// failure. A replay runs `reserve` again, and therefore the later steps, too. So the customer would be charged twice,
/// and the preview lists `charge` as repeated. The operator must name that step in `kept_steps` or `repeated_steps`.
///
/// The cluster has already marked in each `StepRecord` what a plain replay would do with the step. This function only
/// combines these marks with the operator's `from_step` and `kept_steps`.
pub async fn preview(client: &Client, known: &[TaskDetails], wanted: &ReplaySettings) -> Result<Preview, Error> {
    let mut preview = Preview::default();
    // Only workflows are examined that have no replay yet and are not children of another task.
    for dead in known.iter().filter(|it| it.steps > 0 && it.replay.is_none() && !it.definition.options.facts.is_child) {
        let steps = steps_without_values(client, dead.task).await?;
        preview.failed_undos.extend(failed_undos_of(dead.task, &steps));

        // The position of `from_step`. That step and all later ones run again because the operator asks for it.
        let rerun_from =
            steps.iter().find(|step| Some(&step.name) == wanted.from_step.as_ref()).map(StepRecord::position);
        let is_before_rerun = |step: &StepRecord| rerun_from.is_none_or(|from| step.position() < from);
        // The finished steps that the replay keeps although the operator has not named them.
        let is_kept_by_default = |step: &StepRecord| is_before_rerun(step) && !wanted.kept_steps.contains(&step.name);
        let implicitly_kept =
            Vec::from_iter(steps.iter().filter(|step| keeps_its_work(step) && is_kept_by_default(step)));

        for repeated in StepRecord::repeated_under_new_keys(&steps, wanted.from_step.as_deref(), &wanted.kept_steps) {
            preview.repeated.entry(repeated).or_default().push(dead.task);
        }
        for step in &steps {
            // The replay may continue the step's children, which keep some of their own steps.
            let is_kept = step.is_kept_by_name(&wanted.kept_steps);
            let has_work_left = step.has_work_left(&wanted.kept_steps);
            if has_work_left && (is_kept || (is_before_rerun(step) && !step.is_repeated_by_replay)) {
                preview.kept_in_children.extend(step.kept_in_children.iter().cloned());
            }
            let retries_failure = has_work_left && step.outcome.is_some();

            // Later steps keep their values, although the failed step before them may now succeed.
            for later in implicitly_kept.iter().filter(|later| retries_failure && follows(later, step)) {
                preview.kept_after_failures.entry(step.name.clone()).or_default().insert(later.name.clone());
            }
        }
    }
    Ok(preview)
}

/// Returns true if a step has finished work that was not undone, and does not follow an undone step. Sleeps and waits
/// do no work. Nor does a *patch*, a step whose value only selects a version of the code.
fn keeps_its_work(step: &StepRecord) -> bool {
    let has_finished_work = match step.outcome {
        Some(StepOutcome::Value(_)) => step.kind == StepKind::Run && !step.is_patch,
        Some(StepOutcome::Joined { failed }) => failed == 0,
        _ => false,
    };
    has_finished_work && !step.has_undo && !step.is_repeated_by_replay
}

/// Returns true if a step has begun after a failure, in this task or in one that it replays.
fn follows(step: &StepRecord, failed: &StepRecord) -> bool {
    let is_later = step.position() > failed.position() && step.began >= failed.ended;
    is_later || step.after_failure_of.as_ref() == Some(&failed.name)
}

/// Returns the undo tasks without a result that the steps of a task name, in the form of [`Preview::failed_undos`].
pub(crate) fn failed_undos_of(task: TaskId, steps: &[StepRecord]) -> BTreeMap<TaskId, (TaskId, String)> {
    let mut found = BTreeMap::new();
    for step in steps {
        found.extend(step.failed_undo().map(|by| (by, (task, step.name.clone()))));
        found
            .extend(step.failed_undos_in_children.iter().map(|(undone, by)| (*by, (undone.task, undone.name.clone()))));
    }
    found
}

/// Builds the request that replays these tasks.
fn request(client: &Client, tasks: &[TaskDetails], wanted: &ReplaySettings, span: &SubmitSpan) -> Replay {
    let (ids, kinds) = tasks.iter().map(|dead| (dead.task, dead.definition.spec.kind.clone())).unzip();
    let mut request = Replay::new(ids, kinds, wanted.choice);
    let hooks = tasks.iter().filter_map(|dead| dead.definition.options.on_failure.as_ref()?.unpack());
    // The request lists the task types that it submits, including hooks, so that the caller's permissions can be
    // checked.
    request.kinds.extend(hooks.map(|hook| hook.task.spec.kind));
    (request.changes, request.from_step) = (wanted.changes.clone(), wanted.from_step.clone());
    request.kept_steps.clone_from(&wanted.kept_steps);
    (request.trace, request.trace_state) = span.exported().as_ref().map(submission::trace_headers).unwrap_or_default();
    // If a task's handler makes this call, its attempt (`slot.holder()`) becomes the parent in the request.
    (request.parent, request.prefix) = (client.slot.holder(), client.backend().name_prefix().to_owned());
    request
}

/// Repeats a request until the cluster has returned a result for each of its tasks. The cluster may handle only some
/// of the tasks at a time, so `answered` tells it where to continue.
async fn send(client: &Client, mut request: Replay) -> Result<Vec<Replayed>, Error> {
    let mut results = Vec::new();
    while results.len() < request.tasks.len() {
        request.answered = u32::try_from(results.len()).expect("a request has a limited number of tasks");
        let portion: Vec<Replayed> = client.write(Operation::Replay(request.clone().into())).await?.try_into()?;
        if portion.is_empty() {
            return Err(Error::Codec("the cluster's response contains no task".into()));
        }
        results.extend(portion);
    }
    Ok(results)
}

/// Returns the replay, unless the task was left out. `Without` is a replay that lacks the result of a dependency.
pub(super) fn submitted(result: Replayed) -> Option<Submitted> {
    if let Replayed::Submitted(replay) | Replayed::Without(replay, _) = result { Some(replay) } else { None }
}

/// Returns the older task that this one replays, if there is one. The field `replay_of` may be derived from an
/// idempotency key, which any client can choose. So it counts only if it points to an earlier task, which rules out
/// cycles.
pub(crate) fn older(known: &TaskDetails) -> Option<TaskId> {
    known.definition.options.replay_of.filter(|dead| *dead < known.task)
}

/// Returns the descriptions of these tasks. Tasks that the client's token may not see count as missing.
pub(crate) async fn describe_own(client: &Client, tasks: &[TaskId]) -> Result<Vec<Option<TaskDetails>>, Error> {
    match client.describe(tasks).await {
        Err(Error::Denied(_)) => {}
        all => return all,
    }
    // One forbidden task makes the whole request fail, so ask for each task separately.
    let mut known = Vec::new();
    for &task in tasks {
        match client.describe(&[task]).await {
            Err(Error::Denied(_)) => known.push(None),
            one => known.extend(one?),
        }
    }
    Ok(known)
}

/// Returns the description of a task if the task can be replayed.
fn dead(task: TaskId, known: Option<TaskDetails>) -> Result<TaskDetails, Error> {
    match known {
        Some(known)
            if known.stage.is_dead()
                || (known.stage == TaskStage::Cancelled && known.definition.options.is_replayable_if_cancelled()) =>
        {
            Ok(known)
        }
        Some(_) => Err(Error::Invalid(format!(
            "{task} has neither failed nor been lost, so it cannot be replayed; to repeat it, submit a new task"
        ))),
        None => Err(Error::Invalid(format!("no task {task}: it was never recorded, or its record has expired"))),
    }
}

/// The number of steps that the refusal of a replay names.
const NAMED_STEPS_MAX: usize = 20;
