//! The context of a handler of a durable actor.

use std::marker::PhantomData;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tenure_protocol::{Fence, MessageId};
use tenure_state::{ActorId, ActorMessage, MessageOrigin, TaskSpec, TurnEffect};

use super::DurableActor;
use super::durable::encode;
use crate::client::Client;
use crate::handler::task::TaskHandler;

/// The handling of one message by one actor. Its messages, tasks and timers are committed atomically with the state and
/// the reply.
///
/// A turn can send messages, but cannot wait for a reply: two actors that called each other would deadlock. Instead, a
/// turn can have the reply [delivered as a later message](Self::ask).
pub struct Turn<A> {
    key: Arc<str>,
    id: MessageId,
    fence: Fence,
    client: AssertUnwindSafe<Client>,
    pub(super) origin: MessageOrigin,
    pub(super) effects: TurnEffects,
    pub(super) is_deleted: bool,
    actor: PhantomData<fn(A)>,
}

/// The effects of a turn. An error stands for a value that cannot be encoded, and fails the turn.
pub(super) type TurnEffects = Vec<Result<TurnEffect, String>>;

impl<A: DurableActor> Turn<A> {
    pub(super) fn new(key: Arc<str>, message: &ActorMessage, fence: Fence, client: Client) -> Self {
        let (id, origin, client) = (message.id, message.origin.clone(), AssertUnwindSafe(client));
        Self { key, id, fence, client, origin, effects: Vec::new(), is_deleted: false, actor: PhantomData }
    }

    /// Returns the key of the actor.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the id of the message. It is unique in the cluster, and stays the same when the message is retried or
    /// replayed.
    #[must_use]
    pub fn id(&self) -> MessageId {
        self.id
    }

    /// Returns the fencing token of the node that hosts the actor. Every later host of the actor has a greater token.
    #[must_use]
    pub fn fence(&self) -> Fence {
        self.fence
    }

    /// Returns the client of this node. Its requests are not part of the turn: they are executed immediately, and again
    /// whenever the message is retried.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns true if the message comes from an actor or a timer, and not from a client.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        self.origin != MessageOrigin::Client
    }

    /// Sends a message to an actor. The messages from one actor to another take effect once, and in order.
    pub fn send<B: DurableActor>(&mut self, key: impl AsRef<str>, message: B::Message) {
        let to = ActorId::durable(B::KIND, key.as_ref());
        self.effects.push(encode("message", &message).map(|body| TurnEffect::Send(to, body)));
    }

    /// Submits a task with the default options, as part of the turn.
    pub fn submit<H: TaskHandler<Input: Serialize>>(&mut self, input: H::Input) {
        let task = encode("input of a task", &input).map(|input| TaskSpec::new(H::NAME, input));
        self.effects.push(task.map(|task| TurnEffect::Submit(Box::new(task))));
    }

    /// Submits a task of any type, with its own retries, time limit and labels.
    pub fn submit_spec(&mut self, task: TaskSpec) {
        self.effects.push(Ok(TurnEffect::Submit(Box::new(task))));
    }

    /// Sends a message to this actor after a delay. An existing timer with this name is replaced. The delay does not
    /// advance while the cluster has no master.
    pub fn set_timer(&mut self, name: impl AsRef<str>, after: Duration, message: A::Message) {
        let name = name.as_ref().into();
        self.effects.push(encode("message", &message).map(|body| TurnEffect::SetTimer { name, after, body }));
    }

    /// Removes a timer. Its message is not handled, even if it is due already.
    pub fn cancel_timer(&mut self, name: impl AsRef<str>) {
        self.effects.push(Ok(TurnEffect::CancelTimer(name.as_ref().into())));
    }

    /// Deletes this actor: removes its existing timers, and removes its state at the end of the turn. The next message
    /// finds the default state.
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
