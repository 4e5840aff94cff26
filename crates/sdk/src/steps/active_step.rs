//! The life cycle that all kinds of step share: how a step begins, sends its requests, returns, or ends the attempt.
//!
//! Suppose that a handler awaits a step `charge`. The code for that kind of step opens an [`ActiveStep`], and passes
//! its work to `run`. The step then goes through these phases (`StepPhase`):
//!
//! 1. `claim_record` looks for the record that an earlier attempt has stored. If there is no outcome yet, the step
//!    waits for the permission to work (`Beginning`).
//! 2. The step runs its code, and stores the outcome with `send` (`Active`). A *wait*, such as a sleep or a wait for a
//!    signal, instead waits until the cluster has an outcome for it (`Parked`).
//! 3. The step waits for its turn to return (`Returning`). Steps return one at a time, in the order in which the
//!    cluster saw them end, so that every attempt sees the same order.
//!
//! The permission and the turn come from the [driver](super::driver), which here is the loop that polls the handler.
//! It shares the *journal* with the steps, which holds all that the attempt knows about them. `journal.open()` opens
//! nothing: it returns the table of the open steps, which have begun and not yet returned.
//!
//! A *start* (`is_start`) is a step that only starts a child or a timer. It does not wait for the outcome, so it
//! usually needs no permission to work.
//!
//! Read `run`, `claim_record` and `send` first. The later methods mostly word errors.
//!
//! # Steps that never return
//!
//! A step that cannot continue, for example because its stored value is unreadable, *halts* the handler: it records the
//! error with which the attempt ends, and stays pending. The driver then drops the handler's future, so the handler
//! cannot catch that error. Some of these errors *pause* the task. That uses no retry, and lets an operator deploy
//! other code or correct the step. A `TaskError::mistake` reports a broken rule, and pauses a task that has steps.
//!
//! # Steps that are dropped
//!
//! Suppose that a handler awaits the signal `approve` and a sleep in `select!`, and the sleep returns first. The wait
//! for the signal is then dropped: it has *lost a race*. That is safe if the cluster has stored the order of the two,
//! so that later attempts take the same branch. The wait is *withdrawn*: the attempt tells the cluster about it, so
//! that it takes no further signal. `abandon` handles this case, and the drops that are not safe.

use std::fmt::Display;
use std::future::{Pending, pending, poll_fn};
use std::pin::pin;
use std::sync::OnceLock;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::Serialize;
use tenure_protocol::backoff::Backoff;
use tenure_protocol::client::CallWork;
use tenure_protocol::text::abridged;
use tenure_state::bounds::{MAX_STEP_NAME, MAX_TASK_STEPS};
use tenure_state::{
    Answer, Operation, Refusal, RefusalCode, Refused, StepAction, StepChildren, StepKind, StepRecord, Suspension,
    TaskDefinition, TaskSpec,
};

use super::missed::why_missed;
use super::wins::store_wins;
use super::withdrawals::{await_withdrawals, withdraw_waits};
use crate::client::until_answered;
use crate::error::Error;
use crate::handler::journal::Setback;
use crate::handler::open_steps::{StepPhase, StepTicket};
use crate::handler::task::{TaskHandler, unreadable};
use crate::handler::task_cx::{TaskCx, TaskCxInternals as _};
use crate::handler::task_error::{ErrorCause, TaskError};
use crate::job_refusal::JobRefusal;
use crate::step_refusal::StepRefusal;
use crate::tasks::submit::PAUSE;

/// A step that is in progress. Its methods return only if the attempt may continue, and otherwise halt the handler.
pub(super) struct ActiveStep<'a> {
    pub(super) cx: &'a TaskCx,
    pub(super) name: String,
    kind: StepKind,
    /// The key of this step among the journal's open steps.
    ticket: StepTicket,
    /// True if the step only starts a child or a timer; see [`Self::open_start`].
    is_start: bool,
    /// Set when the code of the step begins. This field and the next are flags that can be set through `&self`.
    pub(super) began_code: OnceLock<()>,
    /// Set if the step is a wait that may take a signal, or has taken one. Such a wait is withdrawn if it loses a race.
    may_take_signal: OnceLock<()>,
    /// In a replay: the job with the children of the replayed task that this step continues.
    pub(super) former_job: OnceLock<Box<StepChildren>>,
    /// Set when the step has ended with an error, a timeout or failed children.
    setback: OnceLock<Setback>,
}

tokio::task_local! {
    /// The step whose work is being polled. If it is set when another step opens, the two are nested, which is not
    /// allowed.
    static POLLED: StepTicket;
}

impl<'a> ActiveStep<'a> {
    /// Opens a step. The caller must pass the step's work to [`Self::run`].
    ///
    /// In a spawned task, this returns an error instead of halting. The driver cannot drop such a task, so it would
    /// wait for ever.
    pub(super) fn open(cx: &'a TaskCx, name: String, kind: StepKind) -> Result<Self, TaskError> {
        let is_start = false;
        Self::enter(cx, name, kind, is_start)
    }

    /// Opens a step that only starts a child or a timer, and returns without its outcome. The cluster does not store
    /// when that happens, so such a step returns before all others.
    pub(super) fn open_start(cx: &'a TaskCx, name: String, kind: StepKind) -> Result<Self, TaskError> {
        let is_start = true;
        Self::enter(cx, name, kind, is_start)
    }

    fn enter(cx: &'a TaskCx, name: String, kind: StepKind, is_start: bool) -> Result<Self, TaskError> {
        if !cx.is_in_handler() {
            let why = format!("the handler itself must await the step {}, and not a spawned task", quoted(&name));
            return Err(TaskError::mistake(why));
        }
        let journal = cx.journal();
        let mut open = journal.open();
        // The code of another step is opening this one.
        if let Ok(outer) = POLLED.try_with(|outer| *outer) {
            open.set_phase(outer, StepPhase::Halted);
            let running = open.name(outer);
            let (inner, outer) = (quoted(&name), quoted(&running));
            let why = format!("the step {inner} began inside the step {outer}; await it before or after that one");
            journal.halt(interrupted(&running, why));
        }
        // The handler has continued after a race that the next attempt may decide differently; see `abandon`.
        if let Some(mistake) = journal.lost_race.get() {
            journal.halt(mistake.clone());
        }

        // Register the step among the open steps, which also track whether the handler uses a checkpoint.
        open.note_checkpoint(cx.has_checkpoint());
        let ticket = open.enter(&name, is_start);
        let (began_code, may_take_signal, setback) = (OnceLock::new(), OnceLock::new(), OnceLock::new());
        let former_job = OnceLock::new();
        Ok(Self { cx, name, kind, ticket, is_start, began_code, may_take_signal, former_job, setback })
    }

    /// Does the work of the step, and returns when it is the step's turn. After a halt, work that has begun is
    /// finished, but does not return.
    pub(super) async fn run<T: Send>(&self, work: BoxFuture<'_, T>) -> T {
        let journal = self.cx.journal();
        self.stop_if_halted().await;
        let mut work_and_turn = pin!(async {
            let returned = POLLED.scope(self.ticket, work).await;
            self.wait_in_phase(StepPhase::Returning).await;
            returned
        });
        // Each poll leaves its waker in the journal, so that the driver can wake this step in any phase.
        let returned = poll_fn(|context| {
            journal.open().note_poll(self.ticket, context.waker());
            work_and_turn.as_mut().poll(context)
        })
        .await;

        // Record whether the handler gets a success or a *setback*: an error, a timeout or failed children.
        if let Some(setback) = self.setback.get() {
            journal.note_setback(self.ticket, &self.name, *setback);
        } else {
            journal.note_success(&self.name);
        }
        journal.open().leave(self.ticket);
        returned
    }

    /// Enters this phase, and waits until the driver lets the step continue. Never returns if the attempt is halted.
    pub(super) async fn wait_in_phase(&self, phase: StepPhase) {
        self.stop_if_halted().await;
        self.cx.journal().open().set_phase(self.ticket, phase);
        // `run` has stored the waker.
        poll_fn(|_| if self.phase() == Some(phase) { Poll::Pending } else { Poll::Ready(()) }).await;
        self.stop_if_halted().await;
    }

    /// Claims the name of the step, and returns its stored record if an earlier attempt has reached it. If no outcome
    /// is stored, this first waits until the driver allows new work to begin.
    /// A new step pauses the task if the attempt has missed a stored one.
    pub(super) async fn claim_record(&self) -> Option<StepRecord> {
        let known = self.await_permission().await;
        if known.is_none()
            && let Some(why) = why_missed(self.cx, || format!("begins the step {}", quoted(&self.name)))
        {
            return self.halt(TaskError::pause(why)).await;
        }
        self.prepare_work(known).await
    }

    /// Like [`Self::claim_record`], for `TaskCx::patched`, which is meant to precede stored steps.
    pub(super) async fn claim_patch(&self) -> Option<StepRecord> {
        self.prepare_work(self.await_permission().await).await
    }

    /// Returns the step's record, once the step may begin if it has work to do.
    async fn await_permission(&self) -> Option<StepRecord> {
        let known = self.find().await;
        // A new start needs the permission only to let concurrent branches reach their stored steps first.
        let must_wait = if self.is_start {
            known.is_none() && self.cx.journal().missed().is_some()
        } else {
            !known.as_ref().is_some_and(is_finished)
        };
        if must_wait {
            self.wait_in_phase(StepPhase::Beginning).await;
        }
        self.cx.journal().open().races.decide();
        known
    }

    /// If the step has work to do, first stores the winners of the races that the handler has decided, and withdraws
    /// the waits that it has dropped, so that they take no further signal.
    async fn prepare_work(&self, known: Option<StepRecord>) -> Option<StepRecord> {
        // The record of a start shows that it has done its part.
        if known.as_ref().is_none_or(|record| !self.is_start && !is_finished(record)) {
            self.stop_if_halted().await;
            let stored = store_wins(self.cx).await;
            self.value_or_halt(stored).await;
            withdraw_waits(self.cx).await;
        }
        known
    }

    /// Claims the name, and returns the step's record if an earlier attempt has begun the step. Halts the handler if
    /// the name is used twice, if it belongs to another kind of step, or if the cluster would refuse a new step.
    async fn find(&self) -> Option<StepRecord> {
        let journal = self.cx.journal();
        if !journal.claim(&self.name) {
            let why = format!("two steps have the name {}; in a loop, add a number to the name", quoted(&self.name));
            return self.halt(TaskError::mistake(why)).await;
        }
        self.load_records().await;
        // A withdrawal changes stored records, so those in flight must complete before the record is used.
        await_withdrawals(self.cx).await;
        let stored = journal.take_stored(&self.name).inspect(|record| journal.open().note_reached(self.ticket, record));

        // Copy the facts of the record that are needed later into the fields of this step. A stored wait that the
        // cluster allows to be withdrawn is treated like a new wait for a signal.
        if stored.as_ref().is_some_and(|record| record.can_withdraw) {
            self.may_take_signal.get_or_init(|| ());
        }
        if let Some(job) = stored.as_ref().and_then(|record| record.former_job.clone()) {
            self.former_job.get_or_init(|| job);
        }

        // A record that has not begun holds only a signal or a skip that a client has sent early. The step counts as
        // new then, because the cluster decides whether that signal or skip applies.
        match stored.filter(|record| record.began.is_some()) {
            Some(known) if known.kind == self.kind => Some(known),
            Some(known) => {
                let (name, other) = (quoted(&self.name), StepRefusal::OtherKind);
                let why = format!("{name}: {other}; deploy code that gives this step another name");
                self.halt(self.pause_as(known.kind, &why)).await
            }
            None => self.value_or_halt(self.check_new().map(|()| None)).await,
        }
    }

    /// Reads the steps of earlier attempts, once in each attempt.
    pub(super) async fn load_records(&self) {
        let loaded = self.cx.journal().loaded.get_or_try_init(|| load_steps(self.cx)).await.copied();
        self.value_or_halt(loaded).await;
    }

    /// Returns the stored record of a wait, or begins the wait with this action.
    pub(super) async fn begin_wait(&self, action: StepAction) -> StepRecord {
        match self.claim_record().await {
            Some(record) => record,
            None => self.send(action).await,
        }
    }

    /// Changes the step, and returns its record. Repeats the request for as long as the attempt runs.
    ///
    /// If the cluster is full, the outcome of a step's code waits for free space, because a pause would run the code
    /// again.
    pub(super) async fn send(&self, action: StepAction) -> StepRecord {
        // The step is halted if its code has opened a nested step. Its outcome must then not be stored.
        if self.phase() == Some(StepPhase::Halted) {
            return pending().await;
        }
        let carries_outcome =
            matches!(action, StepAction::Store { .. } | StepAction::Fail { .. } | StepAction::Retry { .. });
        if matches!(action, StepAction::AwaitSignal { .. } | StepAction::First { .. }) {
            self.may_take_signal.get_or_init(|| ());
        }
        let operation = Operation::Step { task: self.cx.task(), name: self.name.clone(), action };

        // The loop repeats only while the cluster has no space for an outcome.
        let mut delay = NO_SPACE_BACKOFF.first;
        loop {
            let answer = until_answered(self.cx.client(), CallWork::Write(operation.clone())).await;
            let cause = match answer.and_then(record_in).inspect(|record| self.cx.journal().note_answer(record)) {
                Err(Error::Quota(cause)) if carries_outcome => cause,
                Err(error) if carries_outcome => return self.refuse_outcome(error).await,
                result => return self.value_or_halt(result).await,
            };
            if delay == NO_SPACE_BACKOFF.first {
                self.cx.log(format!("the step {} waits for free space: {cause}", quoted(&self.name)));
            }
            tokio::time::sleep(delay).await;
            delay = NO_SPACE_BACKOFF.after(delay);
        }
    }

    /// Waits until the step has an outcome, and returns its record.
    pub(super) async fn wait_for_outcome(&self, record: StepRecord) -> StepRecord {
        let record = if is_finished(&record) { record } else { self.park(StepPhase::Parked).await };
        // The record has the step's position in the order of ends, which determines its turn to return.
        self.cx.journal().open().note_end(&record);
        if let Some(setback) = Setback::of(&record) {
            self.setback.get_or_init(|| setback);
        }
        record
    }

    /// Waits until the record of the step is ready. Unless other steps are active, the driver suspends the attempt.
    pub(super) async fn park(&self, phase: StepPhase) -> StepRecord {
        let journal = self.cx.journal();
        journal.open().set_phase(self.ticket, phase);
        // `run` has stored the waker.
        poll_fn(|_| journal.open().take_ready(self.ticket).map_or(Poll::Pending, Poll::Ready)).await
    }

    /// Sets the names of the events that the step is about to wait for, until the cluster has recorded the wait. A
    /// later wait for one of them is held back meanwhile, so that waits get their signals in the order of their
    /// opening.
    pub(super) fn set_unsent_sources(&self, sources: Vec<String>) {
        self.cx.journal().open().set_unsent_sources(self.ticket, sources);
    }

    /// Returns the name of another open step.
    pub(super) fn sibling(&self) -> Option<String> {
        self.cx.journal().open().sibling_of(self.ticket)
    }

    /// Returns the value of a request that has succeeded, and halts the handler if it has failed.
    pub(super) async fn value_or_halt<T: Send>(&self, result: Result<T, Error>) -> T {
        match result {
            Ok(value) => value,
            Err(error) => self.halt(self.error_for_refusal(error, ErrorCause::Rule)).await,
        }
    }

    /// Ends the attempt, because the outcome of the step's code cannot be stored.
    pub(super) fn refuse_outcome<T>(&self, error: Error) -> Pending<T> {
        self.halt(self.error_for_refusal(error, ErrorCause::Outcome))
    }

    /// Pauses the task at a value that this code cannot read.
    pub(super) fn pause_at_unreadable<T>(&self, what: &str, error: &impl Display) -> Pending<T> {
        let task = self.cx.task();
        let replace = format!("`tenure task resume {task} --step NAME --value VALUE`");
        let remedy = match self.kind {
            StepKind::Run => replace,
            StepKind::Signal => format!("`tenure task signal {task} NAME VALUE` or {replace}"),
            _ => self.rerun_advice(),
        };
        self.halt(unreadable(&self.name, what, error, &remedy))
    }

    /// Pauses the task for another reason.
    pub(super) fn pause<T>(&self, why: &str) -> Pending<T> {
        self.halt(self.pause_as(self.kind, why))
    }

    /// Returns the command that discards the stored step, with its condition or its consequences.
    pub(super) fn rerun_advice(&self) -> String {
        let caveat = match self.kind {
            StepKind::Signal => " if no finished step follows the wait",
            StepKind::Children => ", which runs all children again and does not undo their first run",
            _ => "",
        };
        format!("`tenure task resume {} --step NAME --rerun`{caveat}", self.cx.task())
    }

    /// Ends the attempt with this error. The driver drops the handler, and with it the returned future.
    pub(super) fn halt<T>(&self, error: TaskError) -> Pending<T> {
        self.cx.journal().halt(error);
        self.cx.journal().open().set_phase(self.ticket, StepPhase::Halted);
        pending()
    }

    /// Never returns if the attempt is halted.
    async fn stop_if_halted(&self) {
        if let Some(error) = self.cx.journal().halted_by() {
            self.halt::<()>(error.clone()).await;
        }
    }

    fn phase(&self) -> Option<StepPhase> {
        self.cx.journal().open().phase(self.ticket)
    }

    /// Refuses a step that the cluster would refuse only after its code has run.
    fn check_new(&self) -> Result<(), Error> {
        if !(1..=MAX_STEP_NAME).contains(&self.name.len()) || self.name.contains(char::is_control) {
            return Err(Refused::from(Refusal::new(RefusalCode::STEP_NAME)).into());
        }
        let has_room = self.cx.journal().count() <= MAX_TASK_STEPS as usize;
        if has_room { Ok(()) } else { Err(Error::Step(StepRefusal::ManySteps)) }
    }

    /// Returns the error that ends an attempt whose step was refused.
    fn error_for_refusal(&self, error: Error, fault: ErrorCause) -> TaskError {
        let pause = |why: String| self.pause_as(self.kind, &why);
        match error {
            Error::NotHeld { .. } | Error::NotFound => revoked(),
            Error::Job(JobRefusal::OtherTotal(_) | JobRefusal::OtherTask(_)) => {
                pause("an earlier attempt has submitted other children; deploy its code again".to_owned())
            }
            Error::Step(refusal @ StepRefusal::FormerChild(_)) => pause(refusal.to_string()),
            Error::Quota(_) => pause(format!("{error}; free some space, or raise the limit with `tenure quota SIZE`")),
            Error::Step(_) | Error::Job(_) | Error::Invalid(_) | Error::TooLarge { .. } | Error::Codec(_) => {
                let why = format!("the step {} cannot be stored: {error}", quoted(&self.name));
                TaskError::fatal(why).caused_by(fault).at(self.name_in_pause(self.kind))
            }
            // A failure would undo all steps, although the cause is not in the task.
            _ => pause(error.to_string()),
        }
    }

    fn pause_as(&self, kind: StepKind, why: &str) -> TaskError {
        TaskError::suspended(Suspension::pause(self.name_in_pause(kind), why))
    }

    /// Returns the step name for a pause. It is empty for a signal, because the cluster would otherwise consider the
    /// signal's value unreadable.
    fn name_in_pause(&self, kind: StepKind) -> &str {
        if kind == StepKind::Signal { "" } else { &self.name }
    }

    /// Handles a step that the handler has dropped before its end. That is allowed if the step has lost a race that
    /// every attempt decides in the same way. Otherwise the attempt cannot end normally.
    fn abandon(&self, phase: StepPhase) {
        let (journal, name) = (self.cx.journal(), quoted(&self.name));
        let (has_lost_race, is_order_stored) = {
            let open = journal.open();
            (open.has_lost_race(self.ticket), open.is_order_stored())
        };
        // The first two branches handle a lost race. The other three handle a step that was dropped for another reason,
        // such as a timeout around it.
        if has_lost_race && is_order_stored {
            // The cluster has stored the order in which the winner ended, so every attempt decides this race alike. If
            // the loser is a wait for a signal, it must be withdrawn.
            journal.open().note_loser(self.ticket);
            if self.may_take_signal.get().is_some() {
                journal.note_cancelled(&self.name);
            }
        } else if has_lost_race {
            // The next attempt may decide this race differently. The mistake is only noted here, because the handler
            // may still fail, as with `try_join!`. It takes effect at the next step or at a result.
            let why = format!(
                "the step {name} was dropped when another step finished whose order is not stored, so the next attempt \
                 may see another order; use `first` for a race, and `join!` to continue after an error"
            );
            let may_have_run = self.kind == StepKind::Run && phase == StepPhase::Active;
            let mistake = if may_have_run { interrupted(&self.name, why) } else { TaskError::mistake(why) };
            journal.lost_race.get_or_init(|| mistake);
        } else if !matches!(phase, StepPhase::Parked | StepPhase::Deferred) {
            // No race explains the drop, and the step was not waiting for the cluster (`Deferred` is like `Parked`, but
            // continues only in the next attempt).
            let why = format!("the step {name} was dropped before its end; use its own `timeout`, not one around it");
            journal.halt(TaskError::retry(why));
        } else if self.cx.is_cancelled() {
            // The handler has dropped a wait because the attempt must stop. The task simply continues to wait.
            journal.halt(TaskError::suspended(Suspension::any(journal.open().awaited())));
        } else {
            // A timeout that is not a step would start afresh in each attempt, so the task pauses for a correction.
            journal.halt(pause_beside_wait(&format!("a timeout around the wait {name} has ended it")));
        }
    }
}

impl Drop for ActiveStep<'_> {
    fn drop(&mut self) {
        let Some(phase) = self.phase() else { return };
        // The journal remembers the first step that was dropped in the middle of its code.
        if phase == StepPhase::Active && self.began_code.get().is_some() {
            self.cx.journal().cut_off.get_or_init(|| self.name.clone());
        }
        if self.cx.journal().halted_by().is_none() && !std::thread::panicking() {
            self.abandon(phase);
        }
        self.cx.journal().open().remove(self.ticket);
    }
}

/// Returns the error for a mistake that has interrupted the code of a step. The task then waits for an operator,
/// because a plain pause would run that code again each minute.
fn interrupted(step: &str, why: String) -> TaskError {
    TaskError::fatal(why).caused_by(ErrorCause::Outcome).at(step)
}

/// Returns the pause of a handler whose timeout or other work around a wait would be lost with the attempt.
pub(super) fn pause_beside_wait(event: &str) -> TaskError {
    let why = format!(
        "{event}, but only steps outlast an attempt; give the wait its own `timeout`, use `first`, or put the work \
         into a step"
    );
    TaskError::suspended(Suspension::pause("", &why))
}

/// Warns that a suspension drops what the handler awaits beside its steps.
pub(super) fn warn_of_other_work(cx: &TaskCx, wait: &str) {
    if !cx.is_cancelled() {
        cx.log(format!(
            "warning: the wait {} ends this attempt, and with it any timeout or other work around it; give the wait \
             its own `timeout`, use `first`, or put the work into a step",
            quoted(wait)
        ));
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

pub(super) fn revoked() -> TaskError {
    TaskError::retry("the attempt was revoked and must stop")
}

/// Returns the name of a step for a message.
pub(super) fn quoted(name: &str) -> String {
    format!("`{}`", abridged(name, 2 * MAX_STEP_NAME).escape_debug())
}

/// Reads the stored steps, unless there certainly are none. Tries for as long as the attempt runs.
pub(super) async fn load_steps(cx: &TaskCx) -> Result<(), Error> {
    if !cx.has_steps() {
        return Ok(());
    }
    loop {
        match cx.journal().read(cx.client(), cx.task()).await {
            Err(error) if error.is_retryable() => tokio::time::sleep(PAUSE).await,
            answered => return answered.map(|()| cx.journal().note_loaded()),
        }
    }
}

fn record_in(answer: Answer) -> Result<StepRecord, Error> {
    Ok(StepRecord::try_from(answer)?)
}

/// The delays before an outcome is sent again. They are long, because a full cluster writes each refused request to its
/// log.
const NO_SPACE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
