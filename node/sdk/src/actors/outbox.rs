//! Gathers the messages that the callers of one client send at the same moment into one request.
//!
//! A caller joins a group, and yields once, so that the other ready tasks can join. The first one to continue closes the
//! group. No caller waits for a timer or for another request, and any of them drives the request.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use protocol::MessageId;
use protocol::state::bounds::MAX_BATCH_MESSAGES;
use protocol::state::{ActorAction, ActorId, ActorOperation, NewMessage, Operation, SetId};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// The newest groups of the clients that have one backend and may write. So messages of two tokens share no request.
#[derive(Default)]
pub(crate) struct Outbox(Mutex<Vec<Weak<Group>>>);

/// The messages for one kind whose callers have the same timeout.
struct Group {
    kind: SetId,
    timeout: Duration,
    stage: Mutex<Stage>,
}

enum Stage {
    Open(Vec<Keyed>),
    Sent(Request),
}

type Keyed = (Arc<str>, NewMessage);
type Ids = Arc<[Option<MessageId>]>;
type Request = Shared<BoxFuture<'static, Result<Ids, Error>>>;

impl Outbox {
    /// Appends a message together with others. Returns `None` if it was not appended, and must be sent alone.
    pub(super) async fn send(
        &self,
        client: &Client,
        to: &ActorId,
        message: &NewMessage,
    ) -> Result<Option<MessageId>, Error> {
        if to.key.len() + message.size() > GATHERED_MAX {
            return Ok(None);
        }
        let (group, index) = self.join(&to.kind, client.call_timeout(), (to.key.clone(), message.clone()));
        tokio::task::yield_now().await;
        Ok(group.close(client).await?.get(index).copied().flatten())
    }

    /// Adds a message to a group, and returns its index there.
    fn join(&self, kind: &SetId, timeout: Duration, message: Keyed) -> (Arc<Group>, usize) {
        let mut groups = lock(&self.0);
        let newest = groups.iter().rev().filter_map(Weak::upgrade).find(|it| it.kind == *kind && it.timeout == timeout);
        if let Some(group) = newest
            && let Stage::Open(messages) = &mut *lock(&group.stage)
            && messages.len() < MAX_BATCH_MESSAGES
        {
            messages.push(message);
            return (group.clone(), messages.len() - 1);
        }
        if groups.len() == GROUPS_MAX {
            groups.remove(0);
        }
        let group = Arc::new(Group { kind: kind.clone(), timeout, stage: Mutex::new(Stage::Open(vec![message])) });
        groups.push(Arc::downgrade(&group));
        (group, 0)
    }
}

impl Group {
    fn close(&self, client: &Client) -> Request {
        let mut stage = lock(&self.stage);
        let request = match &mut *stage {
            Stage::Sent(request) => return request.clone(),
            Stage::Open(messages) => {
                write(client.clone(), self.kind.clone(), std::mem::take(messages)).boxed().shared()
            }
        };
        *stage = Stage::Sent(request.clone());
        request
    }
}

/// Appends messages. It leaves a single one to its caller, and so all of them in a cluster that is too old.
async fn write(client: Client, kind: SetId, messages: Vec<Keyed>) -> Result<Ids, Error> {
    if messages.len() == 1 || client.seen_version().unwrap_or_default() < ActorAction::SEND_EACH_SINCE {
        return Ok(Ids::default());
    }
    let action = ActorAction::SendEach { messages, received: client.received().take(&kind) };
    let ids: Vec<_> = client.write(Operation::Actors(ActorOperation { kind, action })).await?.try_into()?;
    Ok(ids.into())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The size of the largest message that joins a group, in bytes. A full group then fits into the window of a link.
const GATHERED_MAX: usize = 1_024;

/// The number of groups that a new message may join.
const GROUPS_MAX: usize = 8;
