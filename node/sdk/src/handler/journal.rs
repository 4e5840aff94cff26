//! The state of the steps of one attempt, and the halt of its handler. The module `steps` has their requests.
//!
//! A step that must end the attempt records a **halt**, and its future never resolves. So the handler cannot catch the
//! halt, and cannot take a branch that a later attempt would not take (W2 in `docs/internals/rules.md`).
//!
//! # Invariants
//!
//! * The first halt is the end of the attempt, whatever the handler returns. No step begins after it.
//! * The future of the handler is dropped before the halt is reported (W4).
//! * Only the handler's own future runs steps, one at a time. So each halt is seen at the end of the same poll.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Poll;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use protocol::state::{StepKind, StepOutcome, StepRecord};

use crate::handler::effects::Effects;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;

/// The steps of one attempt. It is created at the first one.
#[derive(Default)]
pub(crate) struct Journal {
    halt: OnceLock<TaskError>,
    names: Mutex<Names>,
    /// Set when the attempt has warned of a value that is read in another order.
    pub(crate) order_warning: OnceLock<()>,
    /// The first of a list that only grows, so the code of a step can borrow its context for as long as the attempt's.
    contexts: OnceLock<Box<StepCx>>,
}

#[derive(Default)]
struct Names {
    /// The stored steps to which the attempt has not come.
    stored: BTreeMap<String, StepRecord>,
    /// The steps to which it has come.
    used: BTreeSet<String>,
    /// The step that is in progress.
    open: Option<String>,
    /// True if the last step has ended with an error, a timeout or a failed child.
    has_setback: bool,
}

/// The reason why a step cannot begin.
pub(crate) enum Misuse {
    /// The attempt has had a step with this name.
    Twice,
    /// The step with this name is in progress.
    During(String),
}

/// The context of the code of a [step](TaskCx::step): its key and its effects.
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
    /// Returns a key that is the same in each run of this step's code, and differs from those of other steps. The code
    /// runs again if its attempt ends before the value is stored, so give this key to the services that it calls.
    #[must_use]
    pub fn once_key(&self) -> &str {
        &self.once_key
    }

    /// Returns the effects of the step: changes that are written together with its value, exactly once. If the code
    /// fails, none is written.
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

impl Journal {
    /// Ends the attempt with this error, unless it has a halt already.
    pub(crate) fn halt(&self, error: TaskError) {
        self.halt.get_or_init(|| error);
    }

    pub(crate) fn halted_by(&self) -> Option<&TaskError> {
        self.halt.get()
    }

    /// Notes the beginning of a step. Returns true if it is the first one of the attempt.
    pub(crate) fn enter(&self, name: &str) -> Result<bool, Misuse> {
        let mut names = self.names();
        if let Some(open) = &names.open {
            return Err(Misuse::During(open.clone()));
        }
        if !names.used.insert(name.to_owned()) {
            return Err(Misuse::Twice);
        }
        names.open = Some(name.to_owned());
        Ok(names.used.len() == 1)
    }

    /// Notes the end of the step that is in progress.
    pub(crate) fn leave(&self) {
        self.names().open = None;
    }

    pub(crate) fn note_outcome(&self, kind: StepKind, outcome: &StepOutcome) {
        let is_good = matches!(outcome, StepOutcome::Value(_) | StepOutcome::Joined { failed: 0 });
        self.names().has_setback = !is_good && kind != StepKind::Sleep;
    }

    pub(crate) fn has_setback(&self) -> bool {
        self.names().has_setback
    }

    pub(crate) fn has_open_step(&self) -> bool {
        self.names().open.is_some()
    }

    /// Sets the steps that were stored before this attempt.
    pub(crate) fn set_stored(&self, steps: Vec<StepRecord>) {
        self.names().stored = steps.into_iter().map(|step| (step.name.clone(), step)).collect();
    }

    /// Returns the stored step with this name. Each is returned once.
    pub(crate) fn take_stored(&self, name: &str) -> Option<StepRecord> {
        self.names().stored.remove(name)
    }

    /// Returns the number of the task's steps, as far as this attempt knows them.
    pub(crate) fn count(&self) -> usize {
        let names = self.names();
        names.stored.len() + names.used.len()
    }

    /// Returns a new context for the code of a step.
    pub(crate) fn add_context(&self, once_key: String) -> &StepCx {
        let mut place = &self.contexts;
        while let Some(earlier) = place.get() {
            place = &earlier.next;
        }
        place.get_or_init(|| Box::new(StepCx { once_key, effects: Arc::default(), next: OnceLock::new() }))
    }

    fn names(&self) -> MutexGuard<'_, Names> {
        // No code can panic while it holds this lock.
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Journal {
    /// Drops the contexts without a recursion of a thousand levels.
    fn drop(&mut self) {
        let mut next = self.contexts.take();
        while let Some(mut context) = next {
            next = context.next.take();
        }
    }
}

impl fmt::Debug for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journal").field("halt", &self.halt.get()).finish_non_exhaustive()
    }
}

/// Runs a handler until it returns or a step halts it. The handler is dropped together with this future.
pub fn until_halted<'a>(
    cx: &'a TaskCx,
    mut handler: BoxFuture<'a, Result<Bytes, TaskError>>,
) -> impl Future<Output = Result<Bytes, TaskError>> + Send + 'a {
    std::future::poll_fn(move |context| {
        let returned = handler.as_mut().poll(context);
        match cx.halted_by() {
            Some(error) => Poll::Ready(Err(error.clone())),
            None => returned,
        }
    })
}
