//! The rules that all kinds of step share: their beginning, their requests, and the ways in which they end an attempt.

use std::fmt::Display;
use std::future::{Pending, pending};
use std::time::Duration;

use protocol::client::Work;
use protocol::state::bounds::{MAX_STEP_NAME, MAX_TASK_STEPS};
use protocol::state::{
    Answer, Operation, Query, Refusal, RefusalCode, Refused, StepAction, StepKind, StepOutcome, StepQuery, StepRecord,
    Suspension, TaskDefinition, TaskSpec,
};
use protocol::text::abridged;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::client::until_answered;
use crate::error::Error;
use crate::handler::journal::Misuse;
use crate::handler::task::{self, TaskHandler, unreadable};
use crate::handler::task_cx::{TaskCx, TaskCxInternals as _};
use crate::handler::task_error::TaskError;
use crate::job_refusal::JobRefusal;
use crate::step_refusal::StepRefusal;
use crate::tasks::submit::PAUSE;

/// The step that is in progress. Its methods return only if the attempt may go on, and otherwise halt the handler.
pub(super) struct Turn<'a> {
    pub(super) cx: &'a TaskCx,
    pub(super) name: String,
    kind: StepKind,
}

impl<'a> Turn<'a> {
    /// Begins a step, and returns its stored record if an earlier attempt has come to it.
    ///
    /// A spawned task gets an error and no halt, because the executor cannot drop it. It would wait for ever.
    pub(super) async fn begin(
        cx: &'a TaskCx,
        name: String,
        kind: StepKind,
    ) -> Result<(Self, Option<StepRecord>), TaskError> {
        if !cx.is_in_handler() {
            let why = format!("the handler itself must await the step {}, and not a spawned task", quoted(&name));
            return Err(TaskError::fatal(why));
        }
        let turn = Self { cx, name, kind };
        let is_first = match turn.enter() {
            Ok(is_first) => is_first,
            Err(error) => turn.halt(error).await,
        };
        if is_first {
            let stored = read_steps(cx).await;
            cx.journal().set_stored(turn.accept(stored).await);
        }
        // Only the cluster can tell what becomes of an early signal or skip.
        let known = cx.journal().take_stored(&turn.name).filter(|record| record.began.is_some());
        let checked = turn.check(known.as_ref(), kind);
        turn.accept(checked).await;
        Ok((turn, known))
    }

    /// Ends the step, so that the next one can begin.
    pub(super) fn end(self) {
        self.cx.journal().leave();
    }

    /// Changes the step, and returns its record. Repeats the request for as long as the attempt runs.
    ///
    /// The outcome of a step's code also waits for room in a full cluster. After a pause, the code would run again.
    pub(super) async fn send(&self, action: StepAction) -> StepRecord {
        let has_run = matches!(action, StepAction::Store { .. } | StepAction::Fail { .. });
        let operation = Operation::Step { task: self.cx.task(), name: self.name.clone(), action };
        let mut pause = ROOM_PAUSE_MIN;
        loop {
            let answer = until_answered(self.cx.client(), Work::Write(operation.clone())).await;
            let cause = match answer.and_then(record_in) {
                Err(Error::Quota(cause)) if has_run => cause,
                result => return self.accept(result).await,
            };
            if pause == ROOM_PAUSE_MIN {
                self.cx.log(format!("the step {} waits for room: {cause}", quoted(&self.name)));
            }
            tokio::time::sleep(pause).await;
            pause = ROOM_PAUSE_MAX.min(pause * 2);
        }
    }

    /// Returns the outcome of the step. If it has none yet, the task sleeps until it has one.
    pub(super) async fn outcome(&self, outcome: Option<StepOutcome>) -> StepOutcome {
        match outcome {
            Some(outcome) => {
                self.cx.journal().note_outcome(self.kind, &outcome);
                outcome
            }
            None => self.halt(TaskError::suspended(Suspension::Wait(self.name.clone()))).await,
        }
    }

    /// Decodes a stored value. The task pauses if that fails.
    pub(super) async fn decode<T: DeserializeOwned + Send>(&self, what: &str, value: &[u8]) -> T {
        match task::decode(value) {
            Ok(value) => value,
            Err(error) => self.pause_at(what, &error).await,
        }
    }

    /// Returns the value of a request that has succeeded.
    pub(super) async fn accept<T: Send>(&self, result: Result<T, Error>) -> T {
        match result {
            Ok(value) => value,
            Err(error) => self.halt(self.ending_for(error)).await,
        }
    }

    /// Pauses the task at a value that this code cannot read.
    pub(super) fn pause_at<T>(&self, what: &str, error: &impl Display) -> Pending<T> {
        self.halt(unreadable(&self.name, what, error))
    }

    /// Ends the attempt with this error. The executor drops the handler, and with it the returned future.
    pub(super) fn halt<T>(&self, error: TaskError) -> Pending<T> {
        self.cx.journal().halt(error);
        pending()
    }

    /// Notes the beginning of the step. Returns true if it is the first one of the attempt.
    fn enter(&self) -> Result<bool, TaskError> {
        if let Some(error) = self.cx.halted_by() {
            return Err(error.clone());
        }
        self.cx.journal().enter(&self.name).map_err(|misuse| {
            let name = quoted(&self.name);
            TaskError::fatal(match misuse {
                Misuse::Twice => format!("two steps have the name {name}; in a loop, add a number to the name"),
                Misuse::During(open) => format!(
                    "the step {name} began during the step {}; await one step at a time, and none inside another",
                    quoted(&open)
                ),
            })
        })
    }

    /// Refuses a step that the cluster would refuse only after its code has run.
    fn check(&self, known: Option<&StepRecord>, kind: StepKind) -> Result<(), Error> {
        if !(1..=MAX_STEP_NAME).contains(&self.name.len()) || self.name.contains(char::is_control) {
            return Err(Refused::from(Refusal::new(RefusalCode::STEP_NAME)).into());
        }
        let Some(known) = known else {
            let has_room = self.cx.journal().count() <= MAX_TASK_STEPS as usize;
            return if has_room { Ok(()) } else { Err(Error::Step(StepRefusal::ManySteps)) };
        };
        if known.kind == kind { Ok(()) } else { Err(Error::Step(StepRefusal::OtherKind)) }
    }

    /// Returns the end of an attempt whose step was refused.
    fn ending_for(&self, error: Error) -> TaskError {
        let pause = |why: String| TaskError::suspended(Suspension::pause(&self.name, &why));
        match error {
            Error::NotHeld { .. } | Error::NotFound => lost_right(),
            Error::Step(StepRefusal::OtherKind) => {
                pause(format!("{error}; deploy code that gives this step another name, or cancel the task"))
            }
            Error::Job(JobRefusal::OtherTotal(_) | JobRefusal::OtherTask(_)) => pause(
                "an earlier attempt has submitted other children; deploy its code again, or cancel the task".into(),
            ),
            Error::Quota(_) => pause(format!("{error}; free some room, or raise the limit with `tenure quota SIZE`")),
            Error::Step(_) | Error::Job(_) | Error::Invalid(_) | Error::TooLarge { .. } | Error::Codec(_) => {
                TaskError::fatal(format!("the step {} cannot be stored: {error}", quoted(&self.name)))
            }
            // A failure would undo all steps, although the cause is not in the task.
            _ => pause(error.to_string()),
        }
    }
}

impl Drop for Turn<'_> {
    /// Halts a handler that has given up a step. It would go on without the outcome, unlike a later attempt.
    fn drop(&mut self) {
        let journal = self.cx.journal();
        if journal.has_open_step() && journal.halted_by().is_none() {
            let name = quoted(&self.name);
            let why =
                format!("the step {name} was dropped before its end; put a timeout inside its code, not around it");
            journal.halt(TaskError::retry(why));
        }
    }
}

pub(super) fn is_finished(record: &StepRecord) -> bool {
    record.outcome.is_some()
}

/// Returns the undo task for a handler and its input.
pub(super) fn undo_task<H: TaskHandler<Input: Serialize>>(input: &H::Input) -> Result<TaskDefinition, Error> {
    let payload = serde_json::to_vec(input)
        .map_err(|error| Error::Codec(format!("cannot convert the input of its undo task to JSON: {error}")))?;
    Ok(TaskSpec::new(H::NAME, payload).into())
}

pub(super) fn lost_right() -> TaskError {
    TaskError::retry("the attempt has lost its right to run")
}

/// Returns the name of a step for a message.
pub(super) fn quoted(name: &str) -> String {
    format!("`{}`", abridged(name, 2 * MAX_STEP_NAME).escape_debug())
}

/// Reads the stored steps, unless there certainly are none. Tries for as long as the attempt runs.
async fn read_steps(cx: &TaskCx) -> Result<Vec<StepRecord>, Error> {
    // A cluster that is too old for steps cannot pause a task either, and the retries would not outlast its upgrade.
    let needed = Query::Steps(StepQuery::new(cx.task())).since();
    cx.client().await_upgrade(needed, |cause| cx.log(format!("the step waits for an upgrade: {cause}"))).await?;
    if !cx.has_steps() {
        return Ok(Vec::new());
    }
    loop {
        match cx.client().steps(cx.task()).await {
            Err(error) if error.is_retryable() => tokio::time::sleep(PAUSE).await,
            answered => return answered,
        }
    }
}

fn record_in(answer: Answer) -> Result<StepRecord, Error> {
    Ok(StepRecord::try_from(answer)?)
}

/// The first and the longest pause before an outcome is sent again. A full cluster writes each refused one to its log.
const ROOM_PAUSE_MIN: Duration = Duration::from_millis(250);
const ROOM_PAUSE_MAX: Duration = Duration::from_secs(5);
