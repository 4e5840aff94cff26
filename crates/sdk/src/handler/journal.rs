//! The journal: everything that one attempt knows about the steps of its task.
//!
//! Suppose that a handler runs the step `charge`, sleeps for a day, and then runs the step `ship`. After the sleep, a
//! new attempt runs the handler from its beginning, and must skip `charge`. The module `steps` runs each step and sends
//! its requests, and it uses the journal as its memory:
//!
//! 1. At the first step, `read` and `note_loaded` fetch the steps that earlier attempts have stored.
//! 2. When the handler reaches a step, `claim` checks that its name is unique, and `take_stored` returns its record.
//! 3. `note_answer` receives the cluster's response to each change of the step.
//! 4. `note_success` or `note_setback` records what the step returns to the handler. A **setback** is an outcome that
//!    the handler may either catch or fail with: an error, a timeout or a failed child.
//!
//! The first attempt must end at the sleep, so that its slot becomes free. The step records a **halt**, which is the
//! outcome with which the attempt ends, and its future never resolves. So the handler cannot catch the halt, and cannot
//! take a branch that a later attempt would not take.
//!
//! The remaining methods serve handlers that drop steps, for example in a `select!`. This is a **race**: one step wins,
//! and the cluster stores which steps have lost, so that a later attempt takes the same branch. If a dropped step is a
//! wait for a signal, it is also **withdrawn**, so that it does not keep the signal from other waits. A wait that an
//! earlier attempt has stored is withdrawn, too, if this attempt does not reach it, but only if it is **unreceived**:
//! it has no signal yet, or no code can have acted on its signal. `begin_withdrawals` collects both kinds.
//!
//! # Invariants
//!
//! * The first halt is the end of the attempt, whatever the handler returns. No step begins after it.
//!   There is one exception: if the code of a step has run and its outcome cannot be stored, that halt replaces the
//!   first. Otherwise the next attempt would run this code again.
//! * The future of the handler is dropped before the halt is reported.
//! * Only the handler's own future runs steps. So each halt is seen at the end of the same poll.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock};

use futures_util::future::{BoxFuture, Shared};
use parking_lot::{Mutex, MutexGuard};
use tenure_protocol::TaskId;
use tenure_state::{MemberView, StepKind, StepOutcome, StepRecord};
use tokio::sync::OnceCell;

use crate::client::Client;
use crate::error::Error;
use crate::handler::effects::Effects;
use crate::handler::known_steps::{KnownSteps, Update};
use crate::handler::open_steps::{OpenSteps, StepTicket};
use crate::handler::task_error::{ErrorCause, TaskError};

/// The steps of one attempt. The journal is created when the handler reaches its first step.
#[derive(Default)]
pub(crate) struct StepJournal {
    /// The first halt with any cause but [`ErrorCause::Outcome`].
    halt: OnceLock<TaskError>,
    /// The first halt with [`ErrorCause::Outcome`]: the code of a step has run, but its outcome cannot be stored. It
    /// takes precedence over `halt`.
    outcome_halt: OnceLock<TaskError>,
    /// The first step that was dropped between the beginning of its code and its end.
    pub(crate) cut_off: OnceLock<String>,
    /// The error for a race that a later attempt could decide differently: the handler has dropped a step because
    /// another step returned first, but the cluster has not stored the order in which that step ended. The error is
    /// ignored if the handler fails.
    pub(crate) lost_race: OnceLock<TaskError>,
    /// Set when the stored steps have been read.
    pub(crate) loaded: OnceCell<()>,
    /// The requests that store the races of this attempt, once there is one.
    pub(crate) storing_wins: Mutex<Option<StoringWins>>,
    /// The *open* steps, which have begun in this attempt and have not returned to the handler yet. This also tracks
    /// the races, and the order in which steps have ended (the `end_order` of their records).
    open: Mutex<OpenSteps>,
    facts: Mutex<JournalFacts>,
    /// A copy of the cluster's records of all steps of the task, as of the last `read`.
    known: Mutex<Option<KnownSteps>>,
    /// Set when the attempt has warned that the items in a step's value have another order when the value is read back,
    /// so that it warns only once.
    pub(crate) order_warning: OnceLock<()>,
    /// The head of a linked list of step contexts. The list only grows, so the code of a step can borrow its context
    /// for as long as the attempt's context lives.
    contexts: OnceLock<Box<StepCx>>,
}

/// The progress of the attempt through its steps.
#[derive(Default)]
struct JournalFacts {
    /// The steps that were stored before this attempt, and that it has not reached yet.
    stored: BTreeMap<String, StepRecord>,
    /// The names of the steps that the attempt has reached.
    used: BTreeSet<String>,
    /// The number of stored and new steps together.
    count: usize,
    /// True if the attempt has stored a step.
    has_stored: bool,
    /// The last step whose outcome the attempt has stored, except for the waits for signals.
    last_ended: Option<String>,
    /// True if an operator has drained the worker, according to the last response.
    is_draining: bool,

    // The outcomes that the handler has got.
    /// The steps that have returned a failure to the handler, in that order.
    failures: Vec<FailedStep>,
    /// The steps that have returned to the handler without a setback.
    succeeded: BTreeSet<String>,
    /// The steps whose setbacks the handler has not followed with another step.
    last_setbacks: Vec<String>,

    // The waits for signals, and their withdrawals.
    /// The waits for signals that the handler has dropped, until their withdrawal begins.
    cancelled: Vec<String>,
    /// The stored waits that are unreceived. The next batch withdraws each one that the attempt has not reached.
    unreceived: Vec<String>,
    /// The batch of withdrawals that is in flight.
    withdrawals: Option<Withdrawals>,
    /// The number of batches of withdrawals that have ended.
    withdrawn_batches: u64,
}

/// A batch of withdrawals that is in flight. It yields the records of the waits.
pub(crate) type Withdrawals = Shared<BoxFuture<'static, Vec<StepRecord>>>;

/// The requests that store decided races.
pub(crate) type StoringWins = Shared<BoxFuture<'static, Result<(), Error>>>;

/// A part of an earlier attempt that this attempt has not repeated yet.
pub(crate) enum Missed {
    Step(String),
    Race { winner: String, loser: String },
}

/// An outcome that a handler may catch, or may take as a reason to fail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setback {
    /// An error, or a failed child.
    Failure,
    /// The timeout of a wait for a signal.
    Timeout,
}

impl Setback {
    /// Returns the setback in the outcome of a step, if there is one.
    pub(crate) fn of(record: &StepRecord) -> Option<Self> {
        match record.outcome {
            Some(StepOutcome::Error(_) | StepOutcome::Joined { failed: 1.. }) => Some(Self::Failure),
            Some(StepOutcome::Elapsed) if record.kind != StepKind::Sleep => Some(Self::Timeout),
            _ => None,
        }
    }
}

/// A step that has returned an error or a failed child.
struct FailedStep {
    name: String,
    /// The step's ticket: its position in the order in which the steps of this attempt began.
    began: StepTicket,
    /// The ticket of the newest step at the time when this step ended.
    ended: StepTicket,
}

/// The context that is passed to the code of a [step](super::task_cx::TaskCx::step). It provides the step's idempotency
/// key and its effects.
///
/// ```no_run
/// # use tenure::prelude::*;
/// async fn charge(step: &StepCx, cents: i64) -> Result<(), TaskError> {
///     println!("charge {cents} cents, with the header `Idempotency-Key: {}`", step.once_key());
///     step.effects().add("revenue", cents)?;
///     Ok(())
/// }
///
/// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
/// cx.step("charge", |step| charge(step, 1_999)).await?;
/// # Ok(()) }
/// ```
pub struct StepCx {
    once_key: String,
    pub(crate) effects: Arc<Effects>,
    next: OnceLock<Box<StepCx>>,
}

impl StepCx {
    /// Returns the step's idempotency key, which is the same each time this step's code runs, and different for every
    /// step. The code runs again if the attempt ends before the step's value is stored, so pass this key to any service
    /// that the code calls.
    #[must_use]
    pub fn once_key(&self) -> &str {
        &self.once_key
    }

    /// Returns the step's effects: changes that are committed exactly once, together with the step's value. If the
    /// step's code fails, none of them is written.
    #[must_use]
    pub fn effects(&self) -> &Effects {
        &self.effects
    }
}

impl fmt::Debug for StepCx {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StepCx").field("once_key", &self.once_key).finish_non_exhaustive()
    }
}

impl StepJournal {
    /// Records a halt with this error, unless the attempt already has a halt of the same or a higher precedence.
    pub(crate) fn halt(&self, error: TaskError) {
        let slot = if error.fault() == ErrorCause::Outcome { &self.outcome_halt } else { &self.halt };
        slot.get_or_init(|| error);
    }

    /// Returns the halt with which the attempt must end, if there is one.
    pub(crate) fn halted_by(&self) -> Option<&TaskError> {
        self.outcome_halt.get().or(self.halt.get())
    }

    /// Locks and returns the steps that the handler is awaiting.
    pub(crate) fn open(&self) -> MutexGuard<'_, OpenSteps> {
        self.open.lock()
    }

    /// Notes that the handler has reached a step. Returns false if the attempt has already used this name.
    pub(crate) fn claim(&self, name: &str) -> bool {
        let mut facts = self.facts.lock();
        facts.last_setbacks.clear();
        facts.used.insert(name.to_owned())
    }

    /// Updates `known` from the cluster, and wakes the open steps whose records are ready.
    pub(crate) async fn read(&self, client: &Client, task: TaskId) -> Result<(), Error> {
        // The worker may have cached the steps of an earlier attempt (see `hand_on`). The cursor says which steps are
        // known already, so that the cluster need not send them again.
        let cursor = self.known.lock().get_or_insert_with(|| client.step_cache().take(task)).cursor();
        let batches_before = self.facts.lock().withdrawn_batches;
        let update = Update::read(client, task, cursor).await?;

        // If a withdrawal has ended during the read, the result is discarded: it may show a wait with a signal that has
        // since returned to the queue. The first read is always kept.
        if self.facts.lock().withdrawn_batches != batches_before && self.loaded.initialized() {
            return Ok(());
        }
        let mut known = self.known.lock();
        let known = known.get_or_insert_default();
        known.apply(update);
        self.open().note_read(known.all());
        Ok(())
    }

    /// Notes the result of the first read: these steps were stored before this attempt.
    pub(crate) fn note_loaded(&self) {
        let known = self.known.lock();
        let mut facts = self.facts.lock();
        facts.stored = known.iter().flat_map(KnownSteps::all).map(|step| (step.name.clone(), step.clone())).collect();
        facts.count = facts.stored.len();

        facts.unreceived = facts.stored.values().filter(|it| it.is_unreceived).map(|it| it.name.clone()).collect();

        // The open steps need the order in which the stored steps ended, and the winners of their races.
        self.open().note_unreached(facts.stored.values());
        self.open().races.note_stored(&facts.stored);
    }

    /// Notes that the handler has dropped a wait that may take a signal.
    pub(crate) fn note_cancelled(&self, name: &str) {
        self.facts.lock().cancelled.push(name.to_owned());
    }

    /// Returns the batch of withdrawals that is in flight, if there is one.
    pub(crate) fn withdrawals(&self) -> Option<Withdrawals> {
        self.facts.lock().withdrawals.clone()
    }

    /// Returns the batch of withdrawals that is in flight, or starts a new batch if any wait needs one. `send` gets the
    /// name of each wait, with true if the handler has dropped it, and false if the handler has not reached it.
    pub(crate) fn begin_withdrawals(
        &self,
        send: impl FnOnce(Vec<(String, bool)>) -> Withdrawals,
    ) -> Option<Withdrawals> {
        // Changed code may drop a wait whose signal the earlier code has used.
        let has_missed = self.missed().is_some();
        let JournalFacts { cancelled, unreceived, used, withdrawals, .. } = &mut *self.facts.lock();
        if withdrawals.is_none() && !has_missed {
            // The batch has the stored waits that the handler has not reached, and then the waits that it has dropped.
            let unreached = unreceived.drain(..).filter(|name| !used.contains(name)).map(|name| (name, false));
            let waits = Vec::from_iter(unreached.chain(cancelled.drain(..).map(|name| (name, true))));
            *withdrawals = (!waits.is_empty()).then(|| send(waits));
        }
        withdrawals.clone()
    }

    /// Notes the responses to a batch of withdrawals. Several steps may await the same batch, and only the first call
    /// has an effect.
    pub(crate) fn note_withdrawn(&self, batch: &Withdrawals, records: Vec<StepRecord>) {
        let mut facts = self.facts.lock();
        if facts.withdrawals.take_if(|known| known.ptr_eq(batch)).is_none() {
            return;
        }
        facts.withdrawn_batches += 1;
        // A wait that was withdrawn has no beginning any more.
        for record in records.into_iter().filter(|record| record.began.is_none()) {
            self.open().forget_end(&record.name);
            facts.stored.entry(record.name.clone()).and_modify(|stored| *stored = record);
        }
    }

    /// Returns the first required step that the attempt has not reached, or else a race that it has not repeated.
    pub(crate) fn missed(&self) -> Option<Missed> {
        let facts = self.facts.lock();
        let open = self.open();
        // A branch that is busy outside of steps may lose its race before it reaches its step.
        let is_missed = |step: &&StepRecord| {
            step.is_required && !facts.used.contains(&step.name) && !open.races.has_lost(&step.name)
        };
        let step = facts.stored.values().filter(is_missed).min_by_key(|step| step.number);
        step.map(|step| Missed::Step(step.name.clone())).or_else(|| {
            let win = open.races.first_required()?;
            Some(Missed::Race { winner: win.winner.clone(), loser: win.losers.first()?.clone() })
        })
    }

    /// Caches the child tasks of an ended step, so that later attempts on this worker need not read them again.
    pub(crate) fn keep_children(&self, ended: &StepRecord, children: &[MemberView]) {
        self.known.lock().iter_mut().for_each(|known| known.keep_children(ended, children));
    }

    /// Puts the steps that were read into the worker's cache, for the next attempt of the task.
    pub(crate) fn hand_on(&self, client: &Client, task: TaskId) {
        if let Some(known) = self.known.lock().take() {
            client.step_cache().put(task, known);
        }
    }

    /// Returns true if an earlier attempt has reached a step that this attempt has not reached yet, or has decided a
    /// race that this attempt has not. Patches do not count.
    pub(crate) fn is_behind(&self) -> bool {
        // Each of these shows that an attempt has reached a step:
        // * It has begun.
        // * It has no outcome. A replay or an operator who reopens a step clears its `began`.
        // * It is a wait for a signal that an attempt has changed. A withdrawal clears `began`, too.
        // This leaves out a signal or a skip that a client has sent early: it has no `began`, it has an outcome, and no
        // attempt has changed it.
        let was_reached = |step: &StepRecord| {
            step.began.is_some() || step.outcome.is_none() || (step.kind == StepKind::Signal && step.attempt > 0)
        };
        let facts = self.facts.lock();
        // Suppose that the step `charge` failed, and the handler then ran `apologise`. If a replay repeats `charge`
        // with success, the handler may never reach `apologise`, so that step does not count.
        let is_bypassed =
            |step: &StepRecord| step.after_failure_of.as_ref().is_some_and(|failed| facts.succeeded.contains(failed));
        facts.stored.values().any(|step| was_reached(step) && !step.is_patch && !is_bypassed(step))
            || self.open().races.first_required().is_some()
    }

    /// Returns the stored step with this name, or counts a new one. Call this once for each name.
    pub(crate) fn take_stored(&self, name: &str) -> Option<StepRecord> {
        let mut facts = self.facts.lock();
        let stored = facts.stored.remove(name);
        facts.count += usize::from(stored.is_none());
        stored
    }

    /// Returns the number of the task's steps, as far as this attempt knows them.
    pub(crate) fn count(&self) -> usize {
        self.facts.lock().count
    }

    /// Notes the cluster's response to a change of a step.
    pub(crate) fn note_answer(&self, record: &StepRecord) {
        self.open().note_end(record);
        let mut facts = self.facts.lock();
        facts.has_stored = true;
        facts.is_draining = record.is_draining;
        // An attempt that is suspended may tell the cluster that it has stopped at the step `last_ended`. If that were
        // a wait for a signal, the cluster would conclude that the handler has not seen the signal.
        if record.outcome.is_some() && record.kind != StepKind::Signal {
            facts.last_ended = Some(record.name.clone());
        }
    }

    pub(crate) fn has_stored(&self) -> bool {
        self.facts.lock().has_stored
    }

    pub(crate) fn last_ended(&self) -> Option<String> {
        self.facts.lock().last_ended.clone()
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.facts.lock().is_draining
    }

    /// Notes that a step returns to the handler without a setback.
    pub(crate) fn note_success(&self, name: &str) {
        self.facts.lock().succeeded.insert(name.to_owned());
    }

    /// Notes that a step returns a setback to the handler.
    pub(crate) fn note_setback(&self, began: StepTicket, name: &str, setback: Setback) {
        let ended = self.open().newest();
        let mut facts = self.facts.lock();
        // A step that starts a child returns twice: with the handle, and with the child's outcome.
        facts.succeeded.remove(name);
        facts.last_setbacks.push(name.to_owned());
        if setback == Setback::Failure {
            facts.failures.push(FailedStep { name: name.to_owned(), began, ended });
        }
    }

    /// Returns the steps whose setbacks the handler has not followed with another step.
    pub(crate) fn last_setbacks(&self) -> Vec<String> {
        self.facts.lock().last_setbacks.clone()
    }

    /// Returns the names of this failed step and of the failed steps that were open at the same time.
    pub(crate) fn failed_with(&self, name: &str) -> BTreeSet<String> {
        let facts = self.facts.lock();
        let Some(failed) = facts.failures.iter().rfind(|failure| failure.name == name) else { return BTreeSet::new() };
        // Two steps were open at the same time if each began before the other ended.
        let concurrent =
            facts.failures.iter().filter(|other| other.began <= failed.ended && failed.began <= other.ended);
        concurrent.map(|failure| failure.name.clone()).collect()
    }

    /// Returns a new context for the code of a step.
    pub(crate) fn add_context(&self, once_key: String) -> &StepCx {
        let mut tail = &self.contexts;
        while let Some(earlier) = tail.get() {
            tail = &earlier.next;
        }
        tail.get_or_init(|| Box::new(StepCx { once_key, effects: Arc::default(), next: OnceLock::new() }))
    }
}

impl Drop for StepJournal {
    /// Drops the contexts in a loop. The default drop would recurse once for each of up to a thousand steps.
    fn drop(&mut self) {
        let mut next = self.contexts.take();
        while let Some(mut context) = next {
            next = context.next.take();
        }
    }
}

impl fmt::Debug for StepJournal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StepJournal").field("halt", &self.halted_by()).finish_non_exhaustive()
    }
}
