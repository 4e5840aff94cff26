//! Follows the *placement* of one type of sharded actor: which node holds each shard. The sender routes messages by it.
//!
//! The shards form a set in the replicated state, and each host holds its shards under a session. `follow` runs in a
//! loop: `PlacementInputs::next` waits for a change of the set, and resolves each holder's session to an address.
//! Meanwhile, `until_replaced` watches for another cluster, for which the cached inputs must be discarded.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_protocol::sharding::{Endpoint, ShardPlacement};
use tenure_protocol::version::Version;
use tenure_protocol::{Revision, SessionId};
use tenure_state::{Query, SetId, ShardQuery, ShardSet};

use crate::client::{Client, ClientInternals as _, long};
use crate::error::Error;

/// Calls `report` with each new placement, and with each error that is not retryable. It keeps trying even after such
/// an error, because the cause of a refusal, such as a wrong secret, can be corrected.
pub(super) async fn follow(client: &Client, set: &SetId, report: impl Fn(Result<ShardPlacement, Error>)) -> ! {
    let mut known = PlacementInputs::default();
    loop {
        let cluster = client.backend().cluster();
        let result = tokio::select! {
            result = known.next(client, set) => result,
            () = until_replaced(client, cluster) => {
                known = PlacementInputs::default();
                continue;
            }
        };
        // Another cluster may have taken over the same addresses. It uses the same revisions and session ids for other
        // things, so the known ones are worthless.
        let is_replaced = cluster.is_some() && cluster != client.backend().cluster();
        if result.is_err() || is_replaced {
            known = PlacementInputs::default();
        }
        match result {
            Ok(_) if is_replaced => {}
            Ok(placement) => report(Ok(placement)),
            Err(why) if why.is_retryable() => tokio::time::sleep(RETRY_PAUSE).await,
            Err(why) => {
                report(Err(why));
                tokio::time::sleep(REFUSAL_PAUSE).await;
            }
        }
    }
}

/// The facts from which the last placement was made.
#[derive(Default)]
struct PlacementInputs {
    /// The revision of the set of shards.
    revision: Option<Revision>,
    /// True if that revision was read with the later grants of the shards that are handed over.
    has_later_grants: bool,
    /// The address of each session that holds shards, so that it is looked up only once.
    hosts: BTreeMap<SessionId, Option<Endpoint>>,
}

impl PlacementInputs {
    /// Waits for a change of the set, and looks up the nodes of its new holders.
    async fn next(&mut self, client: &Client, set: &SetId) -> Result<ShardPlacement, Error> {
        let set = self.changed_set(client, set.clone()).await?;
        let holders = set.members.iter().filter(|member| !member.holding.grants.is_empty());
        let holders = Vec::from_iter(holders.map(|member| member.session));
        self.hosts.retain(|session, _| holders.contains(session));
        let new = holders.into_iter().filter(|session| !self.hosts.contains_key(session));
        let found = futures_util::future::try_join_all(new.map(|session| host_of(client, session))).await?;
        self.hosts.extend(found);
        self.revision = Some(set.revision);
        Ok(ShardPlacement::of(&set, |session| *self.hosts.get(&session)?))
    }

    /// Returns the set as soon as it differs from the known one.
    async fn changed_set(&mut self, client: &Client, set: SetId) -> Result<ShardSet, Error> {
        if !self.has_later_grants && client.version().await? >= Version::V12 {
            (self.has_later_grants, self.revision) = (true, None);
        }
        let known = self.revision;
        let query =
            if self.has_later_grants { ShardQuery::Grants { set, known } } else { ShardQuery::Set { set, known } };
        let query = Query::Shards(query);
        let answer = if known.is_some() { long(client, query).await } else { client.read(query).await };
        Ok(answer?.try_into()?)
    }
}

/// Waits until another cluster responds at the same addresses. That can happen without a change of the set's revision,
/// so the wait for such a change would miss it.
async fn until_replaced(client: &Client, cluster: Option<tenure_protocol::ClusterId>) {
    if cluster.is_none() {
        return std::future::pending().await;
    }
    while cluster == client.backend().cluster() {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Returns the address of the host with this session. A member that is no node, or that has just left, has none.
async fn host_of(client: &Client, session: SessionId) -> Result<(SessionId, Option<Endpoint>), Error> {
    // The query lists the sessions after an id, so this asks for the one session with our id.
    let found = client.sessions(SessionId(session.0 - 1), 1).await?.into_iter().find(|view| view.id == session);
    Ok((session, found.and_then(|view| view.about.host).map(|host| Endpoint { node: host.node, port: session.0 })))
}

/// The pause after a read that has failed, and after one that was refused.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);

/// The interval at which `until_replaced` checks the cluster's id.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
