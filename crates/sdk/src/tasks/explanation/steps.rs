//! The reasons that come from the steps of a task: it sleeps, it pauses, or it has ended and is still closing.
//!
//! This is a part of `tenure explain`, which tells a user why a task has not finished. For example, a workflow may wait
//! for a signal that was never sent. The `read_` methods first fetch the facts from the cluster, and the other methods
//! turn them into sentences, each of which is a `Reason`.
//!
//! The methods belong to `ExplanationFacts`. Its field `task` has the state and the history of the explained task, and
//! `details` has its further data. A task *sleeps* while it waits at a step without a running attempt,
//! for example for a timer, a signal or its children. A `one_per` key is a concurrency key: of all tasks with that key,
//! only one runs at a time.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_api::parse::duration_text;
use tenure_api::text::{counted, listed, quoted};
use tenure_api::types::{Reason, ReasonCode};
use tenure_protocol::{ClusterTime, TaskId};
use tenure_state::{HistoryEvent, HistoryLine, JobCounts, StepKind, StepRecord, TaskDetails, TaskStage, TaskState};

use super::{ExplanationFacts, NAMED_MAX, reason};
use crate::client::Client;
use crate::error::Error;
use crate::handler::stored_steps::steps_without_values;
use crate::tasks::dead_tasks::is_listed;
use crate::tasks::jobs::calls::JobCalls;
use crate::tasks::replays::{describe_own, failed_undos_of};

/// The facts about steps that the details of a task lack.
#[derive(Clone, Debug, Default)]
pub(super) struct StepFacts {
    /// The steps of a closing task, without their values.
    pub(super) closing: Vec<StepRecord>,
    /// The steps whose undo has failed, in the task and in its descendants.
    pub(super) failed_undos: Vec<FailedUndo>,
    /// The first of the awaited children that has not ended.
    pub(super) unfinished_child: Option<TaskId>,
    /// The closing tasks among its dependencies, and the holder of its `one_per` key if that task is closing.
    pub(super) closing_ahead: BTreeSet<TaskId>,
    /// True if the task that holds its `one_per` key sleeps or is paused, as the run of a schedule can.
    pub(super) is_behind_sleeper: bool,
}

/// A step whose undo task has ended without a result.
#[derive(Clone, Debug)]
pub(super) struct FailedUndo {
    step: String,
    /// The task that has the step: the explained task, or one of its descendants.
    owner: TaskId,
    /// The newest replay of the undo task, or else that task.
    task: TaskId,
    /// The stage of that task, unless its record is gone or the client may not see it.
    stage: Option<TaskStage>,
}

impl ExplanationFacts {
    /// Reads the facts about steps. A task without steps needs no request.
    pub(super) async fn read_steps(&mut self, client: &Client) -> Result<(), Error> {
        let lacks_result = self.task.state.is_final() && !matches!(self.task.state, TaskState::Done { .. });
        if (self.details.is_closing || lacks_result) && self.details.steps > 0 {
            let steps = steps_without_values(client, self.task.id).await?;
            self.steps.failed_undos = failed_undos(client, self.task.id, &steps).await?;
            if self.details.is_closing {
                self.steps.closing = steps;
            }
        }

        // If the task waits for children, find the first unfinished one. The children of a step form a job.
        let step = self.awaited_step().or(self.step_with_open_children());
        let Some(children) = step.and_then(|step| step.children.as_ref()) else { return Ok(()) };
        let job = JobCalls::new(client.clone(), children.name.clone(), Some(children.job));
        self.steps.unfinished_child = match job.status().await {
            // The token may hide the job, or it was just removed.
            Err(Error::Denied(_) | Error::NotFound | Error::Job(_)) => None,
            view => view?.first_unfinished,
        };
        Ok(())
    }

    /// Finds out which of the tasks ahead of this one are closing or sleeping. The tasks ahead are its dependencies
    /// (`plan.after`) and the holder of its `one_per` key.
    pub(super) async fn read_tasks_ahead(&mut self, client: &Client) -> Result<(), Error> {
        let details = &self.details;
        let earlier = details.plan.iter().flat_map(|plan| &plan.after).copied().take(NAMED_MAX);
        let holder = details.limit_wait.as_ref().and_then(|wait| wait.running);
        let ahead: Vec<TaskId> = earlier.chain(holder).collect();
        if ahead.is_empty() {
            return Ok(());
        }
        // A task that the client's token may not see comes back as `None`.
        for (other, id) in describe_own(client, &ahead).await?.into_iter().zip(ahead) {
            let Some(other) = other else { continue };
            self.steps.closing_ahead.extend(other.is_closing.then_some(id));
            self.steps.is_behind_sleeper |=
                holder == Some(id) && (other.awaited_step.is_some() || other.pause.is_some());
        }
        Ok(())
    }

    /// Returns a reason for each closing task that holds this one up.
    pub(super) fn behind_closing(&self) -> impl Iterator<Item = Reason> {
        self.steps.closing_ahead.iter().map(|id| {
            reason(ReasonCode::After, format!("{id} has ended, but is still closing; see `tenure explain {id}`"))
        })
    }

    /// Returns the reason why the task sleeps, if it does.
    pub(super) fn asleep(&self) -> Option<Reason> {
        let (step, id) = (self.awaited_step()?, self.task.id);
        let (name, step_argument) = (step.name.escape_debug(), shell_argument(&step.name));
        let when =
            step.until.map_or_else(|| "at a fixed time".to_owned(), |until| format!("in {}", self.time_until(until)));

        // Describe the awaited step, and the command that ends the wait.
        let (code, mut text) = match step.kind {
            StepKind::Signal if !step.of.is_empty() => {
                let (sources, send) = (listed(&step.of), format!("`tenure task signal {id} NAME VALUE --queue`"));
                let text =
                    format!("its wait `{name}` for the first of {sources} times out {when}; {send} sends a signal");
                (ReasonCode::Later, text)
            }
            StepKind::Signal => {
                let send = format!("send it with `tenure task signal {id} {step_argument} VALUE`");
                (ReasonCode::Later, format!("it waits for the signal `{name}`, which times out {when}; {send}"))
            }
            StepKind::Run => {
                let (tries, error) = (step.tries, step.last_error.as_deref().unwrap_or_default());
                let next = format!("the next one begins {when}, or now with `tenure task skip {id} {step_argument}`");
                (ReasonCode::Later, format!("try {tries} of its step `{name}` has failed: {error}; {next}"))
            }
            StepKind::Children => (ReasonCode::After, format!("it waits for {}", self.children_of(step))),
            _ => {
                let skip = format!("`tenure task skip {id} {step_argument}` ends it now");
                (ReasonCode::Later, format!("its sleep `{name}` ends {when}; {skip}"))
            }
        };

        // Add the other waits, the unused signals, and a deadline that comes before the end of the wait.
        let details = &self.details;
        if !details.also_awaited.is_empty() {
            text.push_str(&format!("; it also waits for {}", listed(&details.also_awaited)));
        }
        if details.queued_signals > 0 {
            let signals = counted(details.queued_signals, "queued signal");
            text.push_str(&format!("; it has {signals} that no open wait takes, so a name may be misspelled"));
        }
        let deadline = details.plan.as_ref().and_then(|plan| plan.deadline);
        if let Some(deadline) = deadline.filter(|deadline| step.until.is_none_or(|until| *deadline < until)) {
            text.push_str(&format!("; the task fails at its deadline, in {}", self.time_until(deadline)));
        }
        Some(reason(code, text))
    }

    /// Returns two reasons if the task is paused: the cause, and the remedy. `not_before` is the earliest time of its
    /// next attempt.
    pub(super) fn paused(&self, not_before: ClusterTime) -> Vec<Reason> {
        let details = &self.details;
        let Some(pause) = &details.pause else { return Vec::new() };
        let next = if details.needs_resume {
            "it waits to be resumed".to_owned()
        } else if not_before > self.now && not_before != ClusterTime::NEVER {
            format!("it tries again in {}", self.time_until(not_before))
        } else {
            "it tries again as soon as it can".to_owned()
        };
        let cause = format!("it is {}: {}", paused_at(&pause.step), pause.why);
        let remedy = format!(
            "no step is undone, and no retry is used: {next}; `tenure task resume {}` tries immediately, and its \
             options set a step, the input or the result",
            self.task.id
        );
        vec![reason(ReasonCode::Paused, cause), reason(ReasonCode::Paused, remedy)]
    }

    /// Returns the work that remains after the end of the task, if there is any.
    pub(super) fn closing(&self) -> Option<Reason> {
        let text = || format!("it is still closing: {}", self.remaining_work(&self.details));
        self.details.is_closing.then(|| reason(ReasonCode::After, text()))
    }

    /// Returns a reason for each step whose undo task has ended without a result.
    pub(super) fn failed_undos(&self) -> impl Iterator<Item = Reason> {
        let id = self.task.id;
        self.steps.failed_undos.iter().map(move |FailedUndo { step, owner, task, stage }| {
            let advice = format!("see {task}, and run it again with `tenure task replay {task}`");
            let fate = match stage {
                Some(TaskStage::Cancelled) => format!("was cancelled: {advice}"),
                Some(stage) if stage.is_dead() => format!("has failed: {advice}"),
                Some(_) => format!("has no result yet: see its replay {task}"),
                None => format!("has no result: {task} was removed, or belongs to another team"),
            };
            let place = if *owner == id { String::new() } else { format!(" of its descendant {owner}") };
            reason(ReasonCode::Failed, format!("the undo of step `{}`{place} {fate}", step.escape_debug()))
        })
    }

    /// Returns a reason if the task is dead and has queued signals that only a replay can receive, but has not been
    /// replayed yet.
    pub(super) fn stranded_signals(&self) -> Option<Reason> {
        let details = Some(&self.details).filter(|details| details.queued_signals > 0 && details.stage.is_dead())?;
        let (signals, id) = (counted(details.queued_signals, "queued signal"), self.task.id);
        let text = format!(
            "it has {signals} that only its replay can receive; run `tenure task replay {id}` when no other task with \
             its key is unfinished"
        );
        // The advice applies only to a dead task that was not replayed yet, and is not the child of a step.
        is_listed(details).then(|| reason(ReasonCode::Failed, text))
    }

    /// Returns true if the newest attempt follows one that was suspended. A suspension adds no line to the history, so
    /// it shows as two grants in a row.
    pub(super) fn has_woken(&self) -> bool {
        let mut lines = self.task.history.iter().rev().filter(|line| !is_late_result(line));
        lines.next().is_some_and(is_grant) && lines.next().is_some_and(is_grant)
    }

    /// Returns the history of a pending task since its last suspension, newest first. Failures before that suspension
    /// do not delay the task. A suspension shows as an *open grant*: an attempt whose end has no line in the history.
    pub(super) fn since_suspension(&self) -> impl Iterator<Item = &HistoryLine> {
        let history = &self.task.history;
        history.iter().rev().take_while(move |line| !line.is_open_grant(history))
    }

    /// Describes what a closing task is still waiting for.
    fn remaining_work(&self, details: &TaskDetails) -> String {
        if let Some(stopping) = &details.stopping {
            let number = stopping.attempt.number;
            return format!("attempt {number} must stop on {}", self.worker_name(number, stopping.node));
        }
        if let Some(step) = self.step_with_open_children() {
            return format!("it has cancelled {}", self.children_of(step));
        }
        // Steps are undone from the last to the first, one at a time.
        // `undone_by` is the id of a step's undo task, so the greatest id belongs to the newest undo task.
        let undone = self.steps.closing.iter().filter_map(|step| Some((step.undone_by?, &step.name)));
        match undone.max() {
            Some((by, name)) => format!("{by} undoes its step `{}`; see `tenure explain {by}`", name.escape_debug()),
            None => "its undo tasks have not ended".to_owned(),
        }
    }

    /// Describes the children of a step, and names the one to explain next.
    fn children_of(&self, step: &StepRecord) -> String {
        let (total, job) = step.children.as_ref().map_or((0, ""), |children| (children.total, children.name.as_str()));
        let (tasks, name, job) = (counted(total, "task"), step.name.escape_debug(), job.escape_debug());
        let counts = step.counts.map(counts_text).unwrap_or_default();
        let next = self.steps.unfinished_child.map(|child| format!("; see `tenure explain {child}`"));
        format!("the children of its step `{name}`, {tasks} in the job `{job}`{counts}{}", next.unwrap_or_default())
    }

    fn awaited_step(&self) -> Option<&StepRecord> {
        self.details.awaited_step.as_deref()
    }

    /// Returns a step of a closing task that has started children and has no outcome yet.
    fn step_with_open_children(&self) -> Option<&StepRecord> {
        self.steps.closing.iter().find(|step| step.children.is_some() && step.outcome.is_none())
    }

    pub(super) fn time_until(&self, time: ClusterTime) -> String {
        duration_text(Duration::from_secs(time.0.saturating_sub(self.now.0).div_ceil(1000)))
    }
}

/// Returns the words for a task that pauses at this step. The name is empty if the obstacle belongs to no step.
pub fn paused_at(step: &str) -> String {
    if step.is_empty() { "paused".to_owned() } else { format!("paused at the step `{}`", step.escape_debug()) }
}

/// Finds the undo tasks without a result that these steps of the task `id` name, and reads the stage of each.
async fn failed_undos(client: &Client, id: TaskId, steps: &[StepRecord]) -> Result<Vec<FailedUndo>, Error> {
    // Each element has an undo task, and then the owner and the name of the step that it should have undone.
    let undos = Vec::from_iter(failed_undos_of(id, steps).into_iter().take(FAILED_UNDOS_MAX));
    let described = describe_own(client, &Vec::from_iter(undos.iter().map(|(task, _)| *task))).await?;
    let stages = described.into_iter().map(|found| found.map(|details| details.stage));
    let all = undos.into_iter().zip(stages);
    Ok(all.map(|((task, (owner, step)), stage)| FailedUndo { step, owner, task, stage }).collect())
}

/// Returns the numbers that are not zero, such as ` (2 done, 1 running)`.
fn counts_text(JobCounts { pending, running, done, failed, cancelled, lost, .. }: JobCounts) -> String {
    let all = [
        (done, "done"),
        (failed, "failed"),
        (lost, "lost"),
        (cancelled, "cancelled"),
        (running, "running"),
        (pending, "waiting"),
    ];
    let words: Vec<String> =
        all.into_iter().filter(|(count, _)| *count > 0).map(|(count, state)| format!("{count} {state}")).collect();
    if words.is_empty() { String::new() } else { format!(" ({})", words.join(", ")) }
}

/// Returns the name of a step as a word of a command, or a placeholder if a shell or the command could misread it.
fn shell_argument(name: &str) -> &str {
    if quoted(name) == name && !name.starts_with('-') { name } else { "NAME" }
}

fn is_grant(line: &HistoryLine) -> bool {
    matches!(line.what, HistoryEvent::Assigned(_))
}

fn is_late_result(line: &HistoryLine) -> bool {
    matches!(line.what, HistoryEvent::LateResultRefused(_))
}

/// The number of failed undo tasks that one explanation names. A task has at most 64 undo tasks of its own.
const FAILED_UNDOS_MAX: usize = 100;
