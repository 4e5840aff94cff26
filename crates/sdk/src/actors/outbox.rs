//! Batches the messages to actors that concurrent callers of one client send, so that they share one request.
//!
//! Suppose that a hundred Tokio tasks each call an actor of the same type. The first caller opens a *group* with its
//! message, and yields once, so that the other ready tasks can add theirs. The first caller that continues closes the
//! group and starts the request. A message that cannot join the group closes it, too. No caller waits for a timer or
//! for another request, and any caller can drive the request.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tenure_state::bounds::MAX_BATCH_MESSAGES;
use tenure_state::{ActorAction, ActorId, ActorOperation, NewMessage, Operation, Refused, Sent, SetId};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// The newest group for each actor type. Only clients that have the same backend and may write share an outbox, so
/// messages that are sent with different tokens never share a request.
#[derive(Default)]
pub(crate) struct Outbox(Mutex<HashMap<SetId, Weak<OutboxGroup>>>);

/// The messages for one kind whose callers have the same timeout.
struct OutboxGroup {
    client: Client,
    kind: SetId,
    stage: Mutex<GroupStage>,
}

enum GroupStage {
    Open(Vec<KeyedMessage>),
    Sent(OutboxRequest),
}

/// A message with the key of its actor.
type KeyedMessage = (Arc<str>, NewMessage);
type Results = Arc<[Result<Sent, Refused>]>;
type OutboxRequest = Shared<BoxFuture<'static, Result<Results, Error>>>;

impl Outbox {
    /// Sends a message together with others. Returns `None` if it must be sent alone.
    pub(super) async fn send(
        &self,
        client: &Client,
        to: &ActorId,
        message: &NewMessage,
    ) -> Result<Option<Sent>, Error> {
        let is_small = to.key.len() + message.size() <= GROUPED_MESSAGE_MAX;
        let keyed = || (to.key.clone(), message.clone());
        if let Some(group) = self.newest(&to.kind) {
            if is_small
                && group.client.call_timeout() == client.call_timeout()
                && let Some(index) = group.join(keyed())
            {
                return group.result(index).await.map(Some);
            }
            // This message cannot join the group. Close the group and poll its request once, which starts it, so that
            // this message does not overtake the group's messages.
            group.close().now_or_never();
        }
        if is_small { self.open(client, &to.kind, keyed()).result(0).await.map(Some) } else { Ok(None) }
    }

    fn newest(&self, kind: &SetId) -> Option<Arc<OutboxGroup>> {
        self.0.lock().get(kind)?.upgrade()
    }

    fn open(&self, client: &Client, kind: &SetId, first: KeyedMessage) -> Arc<OutboxGroup> {
        let stage = Mutex::new(GroupStage::Open(vec![first]));
        let group = Arc::new(OutboxGroup { client: client.clone(), kind: kind.clone(), stage });
        self.0.lock().insert(kind.clone(), Arc::downgrade(&group));
        group
    }
}

impl OutboxGroup {
    /// Adds a message and returns its index, unless the group is closed or full.
    fn join(&self, message: KeyedMessage) -> Option<usize> {
        match &mut *self.stage.lock() {
            GroupStage::Open(messages) if messages.len() < MAX_BATCH_MESSAGES => {
                messages.push(message);
                Some(messages.len() - 1)
            }
            _ => None,
        }
    }

    /// Lets other callers join, and waits for the result of one message.
    async fn result(&self, index: usize) -> Result<Sent, Error> {
        tokio::task::yield_now().await;
        let sent = self.close().await?.get(index).cloned();
        Ok(sent.ok_or_else(|| Error::UnreadableReply("the cluster has not answered every message".into()))??)
    }

    /// Closes the group if it is still open, and returns its request.
    fn close(&self) -> OutboxRequest {
        let mut stage = self.stage.lock();
        let request = match &mut *stage {
            GroupStage::Sent(request) => return request.clone(),
            GroupStage::Open(messages) => {
                write(self.client.clone(), self.kind.clone(), std::mem::take(messages)).boxed().shared()
            }
        };
        *stage = GroupStage::Sent(request.clone());
        request
    }
}

impl Drop for OutboxGroup {
    fn drop(&mut self) {
        let mut groups = self.client.outbox().0.lock();
        if groups.get(&self.kind).is_some_and(|newest| newest.strong_count() == 0) {
            groups.remove(&self.kind);
        }
    }
}

async fn write(client: Client, kind: SetId, messages: Vec<KeyedMessage>) -> Result<Results, Error> {
    // The request also confirms the replies that this client has received, so that the cluster can delete them.
    let action = ActorAction::SendEach { messages, received: client.received().take(&kind) };
    let results: Vec<_> = client.write(Operation::Actors(ActorOperation { kind, action })).await?.try_into()?;
    Ok(results.into())
}

/// The size of the largest message that joins a group, in bytes. A full group then fits into the window of a link.
const GROUPED_MESSAGE_MAX: usize = 1_024;
