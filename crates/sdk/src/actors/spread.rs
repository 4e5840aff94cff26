//! The task that spreads the singletons of a node over the other nodes that offer them.
//!
//! The first node that starts gets all singletons, because it is their only host. When other nodes offer them, too,
//! this task gives up one singleton at a time, until the node runs no more than its share.
//!
//! The cluster represents each singleton as a set of shards (`SetId`). The nodes that offer the singleton are the
//! members of that set, and the member that holds its shard runs it.

use std::sync::Arc;
use std::time::Duration;

use tenure_protocol::SessionId;
use tenure_protocol::hosting::singleton_to_yield;
use tenure_state::{Operation, SetId, ShardAction, ShardOperation};
use tokio::sync::watch;

use crate::client::{Client, ClientInternals as _};
use crate::coordination::shards::look;
use crate::error::Error;

/// A singleton that this node offers: its set of hosts, and the session under which it runs here, or `None` while it
/// does not run here.
pub(super) type Offered = (SetId, watch::Receiver<Option<SessionId>>);

/// Gives up one singleton after the other, while this node runs more than its share.
pub(super) async fn run(client: Client, node: Arc<str>, singletons: Vec<Offered>) {
    let (mut pause, mut moves) = (PAUSE, 0);
    loop {
        tokio::time::sleep(pause).await;
        // Most nodes of a large cluster run no singleton, and read nothing.
        if singletons.iter().filter(|(_, session)| session.borrow().is_some()).count() < 2 {
            continue;
        }
        moves += usize::from(yield_one(&client, &node, &singletons).await == Ok(true));
        // A singleton comes back if it cannot start elsewhere, and must not be restarted again and again.
        if moves > 2 * singletons.len() {
            // After the long pause, about one more move per singleton is allowed before the next long pause.
            (pause, moves) = (LONG_PAUSE, singletons.len());
        } else {
            pause = PAUSE;
        }
    }
}

/// Returns true if it has given up a singleton. Its host then stops it gracefully, and joins again.
async fn yield_one(client: &Client, node: &str, singletons: &[Offered]) -> Result<bool, Error> {
    // Read who offers and who runs each singleton, and choose one that should move.
    let mut sets = Vec::new();
    for (set, _) in singletons {
        sets.push(look(client, set, None).await?);
    }
    let Some((set, session)) = singleton_to_yield(node, &sets).map(|index| &singletons[index]) else {
        return Ok(false);
    };
    let Some(session) = *session.borrow() else { return Ok(false) };
    tracing::info!("{set} moves to a node that runs fewer singletons");
    // `Drain` revokes this node's shard, so that the cluster grants it to another member.
    client.write(Operation::Shards(ShardOperation { set: set.clone(), session, action: ShardAction::Drain })).await?;
    Ok(true)
}

/// The interval between two checks.
const PAUSE: Duration = Duration::from_secs(2);

/// The interval after so many moves that they seem to be in vain.
const LONG_PAUSE: Duration = Duration::from_mins(10);
