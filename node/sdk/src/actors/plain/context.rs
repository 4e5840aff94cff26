//! The context with which an ordinary ractor actor starts.

use std::sync::Arc;

use protocol::Fence;
use protocol::state::{Condition, SetId};

use crate::actors::host::Member;
use crate::client::Client;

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
}

impl ActorCx {
    pub(in crate::actors) fn new(member: &Member, key: Arc<str>, fence: Fence) -> Self {
        Self { kind: member.kind.clone(), key, fence, client: member.client.clone() }
    }

    /// Returns the key of a sharded actor, or the name of a singleton.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the fencing token. It is greater than that of every earlier instance on another node, so send it with
    /// each write to another system. A sharded actor that starts again on the same node may get the same token.
    #[must_use]
    pub fn fence(&self) -> Fence {
        self.fence
    }

    /// Returns the condition under which a transaction on Tenure's keys succeeds only while this node may run the actor.
    #[must_use]
    pub fn condition(&self) -> Condition {
        Condition::Held { right: self.kind.right(), fence: self.fence }
    }

    /// Returns the client of the node on which the actor runs.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }
}
