//! Answers: the result of a task or the reply of another actor, delivered to a durable actor as a later message.
//!
//! A turn cannot wait. Suppose that an `order` actor submits a `charge` task. It calls `then_send` with a message for
//! itself, and ends its turn. When the task has finished, the actor gets that message, and reads the result with
//! `Turn::answer`.

use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_state::bounds::MAX_ACTOR_VALUE;
use tenure_state::{AwaitedOutcome, MessageOrigin, TaskSpec, TurnEffect};

use super::durable::encode;
use super::turn::TurnEffects;
use super::{DurableActor, Turn};
use crate::error::{Error, TaskEnd};
use crate::handler::task::{TaskHandler, decode};

/// A message or a task that a turn of the actor `A` has sent or submitted. Its reply or result, the *answer* of type
/// `X`, can be delivered to the actor as a later message. If this value is dropped, no answer is delivered.
///
/// The answer can be one of these errors:
///
/// * `Error::Actor`: the last attempt to handle the message failed, or the receiving actor was removed. The message
///   does not become a dead letter.
/// * `Error::Task`: the task finished without a result, or its idempotency key belongs to a task of another type.
/// * `Error::TooLarge`: the task is done, but its result exceeds 128 KiB.
/// * `Error::Quota`: the task is done, but its result exceeds 4 KiB and the cluster is over its quota by an eighth.
/// * `Error::Codec`: the reply or result has a different type.
/// * `Error::NotFound`: the idempotency key refers to a task whose record has been removed.
pub struct Pending<'t, A, X> {
    effects: &'t mut TurnEffects,
    types: PhantomData<fn(A) -> X>,
}

impl<A: DurableActor> Turn<A> {
    /// Sends a message like [`send`](Self::send), and lets you have the reply delivered to this actor.
    pub fn ask<B: DurableActor>(
        &mut self,
        key: impl AsRef<str>,
        message: B::Message,
    ) -> Pending<'_, A, Result<B::Reply, Error>> {
        self.send::<B>(key, message);
        Pending::last_of(&mut self.effects)
    }

    /// Submits a task like [`submit`](Self::submit), and lets you have the result delivered to this actor.
    pub fn task<H: TaskHandler<Input: Serialize>>(
        &mut self,
        input: H::Input,
    ) -> Pending<'_, A, Result<H::Output, Error>> {
        self.submit::<H>(input);
        Pending::last_of(&mut self.effects)
    }

    /// Submits a task like [`submit_spec`](Self::submit_spec), and lets you have the result delivered to this actor,
    /// decoded from JSON as a `T`.
    pub fn task_spec<T>(&mut self, task: TaskSpec) -> Pending<'_, A, Result<T, Error>> {
        self.submit_spec(task);
        Pending::last_of(&mut self.effects)
    }

    /// Returns the answer that arrived with this turn's message, if the message comes from [`Pending::then_send`].
    #[must_use]
    pub fn answer<T: DeserializeOwned>(&self) -> Option<Result<T, Error>> {
        let MessageOrigin::Answer(answered) = &self.origin else { return None };
        let unreadable = |error| Error::Codec(format!("the answer cannot be read: {error}"));
        Some(value_of(AwaitedOutcome::clone(answered)).and_then(|json| decode(&json).map_err(unreadable)))
    }
}

impl<'t, A, X> Pending<'t, A, X> {
    pub(super) fn last_of(effects: &'t mut TurnEffects) -> Self {
        Self { effects, types: PhantomData }
    }

    pub(super) fn await_with(self, message: &impl Serialize) {
        self.effects.push(encode("message", message).map(TurnEffect::Await));
    }

    /// Sends `message` to this actor, exactly once, when the answer is available. The turn that handles the message
    /// gets the answer from [`Turn::answer`].
    pub fn then_send(self, message: A::Message)
    where
        A: DurableActor,
    {
        self.await_with(&message);
    }
}

impl<A, X> std::fmt::Debug for Pending<'_, A, X> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Pending").field(&self.effects.last()).finish()
    }
}

fn value_of(answered: AwaitedOutcome) -> Result<Bytes, Error> {
    Err(match answered {
        AwaitedOutcome::Value(value) => return Ok(value),
        AwaitedOutcome::ActorFailed(failure) => Error::Actor(failure),
        AwaitedOutcome::TaskFailed(why) => Error::Task(TaskEnd::Failed(why)),
        AwaitedOutcome::TaskCancelled(why) => Error::Task(TaskEnd::Cancelled(why)),
        AwaitedOutcome::TaskLost => Error::Task(TaskEnd::Lost),
        AwaitedOutcome::TooLarge(len) => Error::TooLarge { len, limit: MAX_ACTOR_VALUE as u64 },
        AwaitedOutcome::NoRoom => {
            Error::Quota("the task is done, but the cluster has no space to deliver its result".into())
        }
        AwaitedOutcome::Expired => Error::NotFound,
    })
}
