//! The context of a handler of a durable actor.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use protocol::state::{ActorId, TaskSpec, TurnEffect};
use protocol::{Fence, MessageId};
use serde::Serialize;

use super::DurableActor;
use super::durable::encode;
use crate::handler::task::TaskHandler;

/// The handling of one message by one actor. Its messages, tasks and timers are recorded together with the state and the
/// reply, or not at all.
///
/// A turn can send messages, but cannot wait for a reply: two actors that called each other would wait forever.
pub struct Turn<A> {
    key: Arc<str>,
    id: MessageId,
    fence: Fence,
    /// An error stands for a value that cannot be encoded, and fails the turn.
    pub(super) effects: Vec<Result<TurnEffect, String>>,
    pub(super) is_deleted: bool,
    actor: PhantomData<fn(A)>,
}

impl<A: DurableActor> Turn<A> {
    pub(super) fn new(key: Arc<str>, id: MessageId, fence: Fence) -> Self {
        Self { key, id, fence, effects: Vec::new(), is_deleted: false, actor: PhantomData }
    }

    /// Returns the key of the actor.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the id of the message. It is unique in the cluster, and the same if the handler runs again.
    #[must_use]
    pub fn id(&self) -> MessageId {
        self.id
    }

    /// Returns the fence of this host. Every later host of the actor has a greater one.
    #[must_use]
    pub fn fence(&self) -> Fence {
        self.fence
    }

    /// Sends a message to an actor. The messages from one actor to another take effect once, and in order.
    pub fn send<B: DurableActor>(&mut self, key: impl AsRef<str>, message: B::Message) {
        let to = ActorId::durable(B::KIND, key.as_ref());
        self.effects.push(encode("message", &message).map(|body| TurnEffect::Send(to, body)));
    }

    /// Submits a task with the default options.
    pub fn submit<H: TaskHandler<Input: Serialize>>(&mut self, input: H::Input) {
        let task = encode("input of a task", &input).map(|input| TaskSpec::new(H::NAME, input));
        self.effects.push(task.map(|task| TurnEffect::Submit(Box::new(task))));
    }

    /// Submits a task of any kind, with its own retries, time limit and labels.
    pub fn submit_spec(&mut self, task: TaskSpec) {
        self.effects.push(Ok(TurnEffect::Submit(Box::new(task))));
    }

    /// Sends a message to this actor after a delay, and replaces the timer with this name. Time without a master does
    /// not count.
    pub fn set_timer(&mut self, name: impl AsRef<str>, after: Duration, message: A::Message) {
        let name = name.as_ref().into();
        self.effects.push(encode("message", &message).map(|body| TurnEffect::SetTimer { name, after, body }));
    }

    /// Removes a timer. Its message is not handled, even if it is due already.
    pub fn cancel_timer(&mut self, name: impl AsRef<str>) {
        self.effects.push(Ok(TurnEffect::CancelTimer(name.as_ref().into())));
    }

    /// Removes the present timers of this actor, and its state at the end of the turn. The next message finds the default state.
    pub fn delete(&mut self) {
        self.is_deleted = true;
        self.effects.push(Ok(TurnEffect::CancelTimers));
    }
}

impl<A> std::fmt::Debug for Turn<A> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Turn").field("key", &self.key).field("id", &self.id).finish_non_exhaustive()
    }
}
