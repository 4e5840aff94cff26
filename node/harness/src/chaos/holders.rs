//! Finds the processes that hold leaderships, locks and shards, so that faults can be aimed at them. Most bugs of a
//! coordinated service appear only if a fault hits such a holder.
//!
//! `grants` asks the cluster, which knows a holder by a node id or a process id. The test cluster then converts each
//! `Grant` into a `Holder`, which has the index of the node that a fault can hit. A *role* is something that only one
//! process has at a time, such as a leadership. Its fencing token identifies it.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::state::{Query, RightKind, RightView, SetId, SetLine, SetPurpose, SetRange, ShardQuery, ShardSet};
use protocol::{Fence, NodeId, SessionId};
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;

/// A lock, a leadership or a shard that the cluster has granted.
#[derive(Clone, Debug)]
pub struct Grant {
    /// The node in whose process the holder runs, unless it is a separate client.
    pub host: Option<NodeId>,
    /// The process id of the holder, if it has published the default value `HOST:PID`.
    pub pid: Option<u32>,
    /// See [`Holder::role`].
    pub role: Option<Fence>,
    /// See [`Holder::ttl`].
    pub ttl: Duration,
}

/// The holder of a [`Grant`] in a test cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The index of its node, if that is known.
    pub node: Option<usize>,
    /// The fencing token of a lock, a leadership or a singleton. `None` for a shard, of which every node has many.
    pub role: Option<Fence>,
    /// The time to live of its session, or zero if that is not known.
    pub ttl: Duration,
}

/// Returns the current grants of locks, leaderships and shards. Only the first few primitives of each kind are read.
///
/// # Errors
///
/// See [`Error`].
pub async fn grants(client: &Client) -> Result<Vec<Grant>, Error> {
    let sessions = client.sessions(SessionId(0), SESSIONS_MAX).await?;
    let host_and_ttl =
        BTreeMap::from_iter(sessions.iter().map(|it| (it.id, (it.about.host.map(|at| at.node), it.ttl))));
    let grant = |session: SessionId, value: &[u8], role| {
        let (host, ttl) = host_and_ttl.get(&session).copied().unwrap_or_default();
        Grant { host, pid: pid_in(value), role, ttl }
    };

    // Leaderships and locks. The list has only a summary of each primitive, so its holders need another read.
    let (rights, mut grants) = (client.rights(None, LISTED_MAX).await?, Vec::new());
    for kind in [RightKind::Election, RightKind::Lock] {
        for line in rights.iter().filter(|line| line.right.kind == kind).take(READ_MAX) {
            let query = Query::Right { right: line.right.clone(), after: Fence(0) };
            let view = RightView::try_from(client.read(query).await?)?;
            grants.extend(view.holders.iter().map(|holder| grant(holder.session, &holder.value, Some(holder.fence))));
        }
    }

    // The members of sets of shards, with one grant for each member that holds any shard. A singleton is also stored as
    // such a set.
    for purpose in [SetPurpose::Singleton, SetPurpose::Application, SetPurpose::Actors] {
        let list = Query::Shards(ShardQuery::Sets(SetRange::new(purpose, "", READ_MAX as u32)));
        for line in client.read_as::<Vec<SetLine>>(list).await? {
            let query = Query::Shards(ShardQuery::Set { set: SetId::new(purpose, &*line.name), known: None });
            for member in ShardSet::try_from(client.read(query).await?)?.members {
                let Some(shard) = member.holding.grants.first() else { continue };
                let role = (purpose == SetPurpose::Singleton).then_some(shard.fence);
                grants.push(grant(member.session, member.value.as_bytes(), role));
            }
        }
    }
    Ok(grants)
}

fn pid_in(value: &[u8]) -> Option<u32> {
    str::from_utf8(value).ok()?.rsplit_once(':')?.1.parse().ok()
}

/// The maximum numbers of sessions and of coordination primitives that are listed.
const SESSIONS_MAX: u32 = 1_000;
const LISTED_MAX: u32 = 1_000;

/// The number of primitives of one kind whose holders are read.
const READ_MAX: usize = 16;
