//! The context with which an ordinary ractor actor starts.

use std::sync::Arc;
use std::sync::atomic::AtomicU8;

use serde::Serialize;
use tenure_protocol::Fence;
use tenure_state::{Condition, SetId};

use crate::actors::host::HostSession;
use crate::actors::sharded::Publisher;
use crate::client::Client;
use crate::error::Error;

/// The context of one instance of a sharded actor or a singleton: its key, its fencing token and a client.
///
/// The closure that makes the actor receives it, and usually passes it on as the actor's arguments.
///
/// ```no_run
/// # use tenure::actor::ActorCx;
/// # async fn example(cx: ActorCx) -> Result<(), tenure::Error> {
/// let topic = cx.client().kv().get(format!("topics/{}", cx.key())).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ActorCx {
    kind: SetId,
    key: Arc<str>,
    fence: Fence,
    client: Client,
    /// `None` for a singleton.
    publisher: Option<Arc<Publisher>>,
}

impl ActorCx {
    pub(in crate::actors) fn new(member: &HostSession, key: Arc<str>, fence: Fence) -> Self {
        Self { kind: member.kind.clone(), key, fence, client: member.client.clone(), publisher: None }
    }

    pub(in crate::actors) fn with_publisher(self, publisher: Arc<Publisher>) -> Self {
        Self { publisher: Some(publisher), ..self }
    }

    /// Shares the instance's call depth, the number of nested calls that led to its current message, with this
    /// context's client. Calls through that client then count as calls of the instance, also if a child actor makes
    /// them.
    pub(super) fn with_depth(mut self, depth: Arc<AtomicU8>) -> Self {
        self.client.actor_depth = Some(depth);
        self
    }

    /// Returns the key of a sharded actor, or the name of a singleton.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the fencing token. Send it with each write to another system. It is greater than the token of every
    /// earlier instance that ran on another node, failed or was killed. After an orderly stop, a sharded actor that starts
    /// again on the same node may get the same token.
    ///
    /// To protect a write to Tenure's own keys, use [`condition`](Self::condition).
    #[must_use]
    pub fn fence(&self) -> Fence {
        self.fence
    }

    /// Returns the condition under which a transaction on Tenure's keys succeeds only while this node may run the actor.
    /// It stays true after this instance has ended, for as long as the node holds the actor's shard.
    ///
    /// ```no_run
    /// # use tenure::actor::ActorCx;
    /// # use tenure::kv::put;
    /// # async fn example(cx: ActorCx) -> Result<(), tenure::Error> {
    /// let save = put(format!("topics/{}", cx.key()), "actors");
    /// let is_saved = cx.client().kv().txn().when(cx.condition()).then(save).await?.held;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn condition(&self) -> Condition {
        Condition::Held { right: self.kind.right(), fence: self.fence }
    }

    /// Sends an event, as JSON, to the present subscribers of this sharded actor. It never waits, and the event is not
    /// stored. After the instance has ended, its events are discarded.
    ///
    /// # Errors
    ///
    /// [`Error::TooLarge`] above 1 MiB, [`Error::Codec`] if the event has no JSON form, and [`Error::Invalid`] in a
    /// singleton.
    pub fn publish(&self, event: &impl Serialize) -> Result<(), Error> {
        let refusal = || Error::Invalid(format!("the singleton `{}` cannot publish; use a sharded actor", self.key));
        self.publisher.as_ref().ok_or_else(refusal)?.publish(&self.key, event)
    }

    /// Returns the number of this sharded actor's subscribers, in all processes. The subscribers of a process that has
    /// died count for about ten more seconds. A new instance has none until they have subscribed again.
    #[must_use]
    pub fn subscribers(&self) -> usize {
        self.publisher.as_ref().map_or(0, |publisher| publisher.subscribers())
    }

    /// Returns the client of the node on which the actor runs.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }
}
