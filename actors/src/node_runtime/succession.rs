//! The quorum during a shutdown: a voter keeps running while other nodes that shut down need it. A leader passes its
//! role to another voter, and keeps running until that voter has a quorum without it.
//!
//! A stopping node first calls `hand_over`, and later `await_quorum_of` with its result. `RuntimeParts` has the handles
//! of the node's actors. In it, `timeout` is the election timeout, and `mastership` publishes the node's present role.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::effects::{LocalInput, Role};
use tenure_protocol::replica::Departure;
use tenure_protocol::{NodeId, replica};
use tenure_state::{Answer, Query};
use tokio::time::{sleep, timeout};

use super::StatusReader;
use super::assembly::RuntimeParts;

/// Waits for at most `time` while other nodes that shut down need this voter for their quorum.
pub(super) async fn stay_while_needed(parts: &RuntimeParts, time: Duration) {
    let reader = StatusReader { election: parts.election.clone() };
    let wait = async {
        let mut has_waited = false;
        while reader.status().await.is_some_and(|status| status.is_needed) {
            if !std::mem::replace(&mut has_waited, true) {
                tracing::info!("this voter stays until the other leaving nodes have finished");
            }
            sleep(NEED_POLL).await;
        }
    };
    let _ = timeout(time, wait).await;
}

/// Waits until the other nodes that shut down have made this progress, and returns the progress of the slowest.
pub(super) async fn await_departures(parts: &RuntimeParts, progress: Departure) -> Departure {
    let reader = StatusReader { election: parts.election.clone() };
    loop {
        let slowest = reader.status().await.map_or(Departure::Finished, |status| status.slowest_departure);
        if slowest >= progress {
            return slowest;
        }
        sleep(NEED_POLL).await;
    }
}

/// Transfers leadership if this node leads, so that the cluster is hardly interrupted. Returns the other nodes that
/// have responded to this leader. If none of them can lead, each of two tries takes a little longer than an election
/// timeout.
pub(super) async fn hand_over(parts: &RuntimeParts) -> BTreeSet<NodeId> {
    let (mut mastership, mut followers) = (parts.mastership.subscribe(), BTreeSet::new());
    // There are two tries, because the first transfer target may be stopping as well and not respond. The second try
    // then picks another target. If the first transfer is still waiting for slow disks, the replica refuses the second
    // one.
    for _ in 0..2 {
        if mastership.borrow_and_update().role != Role::Leader {
            return followers;
        }
        let status = StatusReader { election: parts.election.clone() }.status().await;
        let Some(status) = status.filter(|status| !status.successors.is_empty()) else { return followers };
        // `heard` lists the voters that respond to this leader, including itself.
        followers.extend(status.heard.into_iter().filter(|node| *node != parts.node));
        parts.outbound.deliver(LocalInput::Replica(replica::Input::Transfer { to: None }));
        let _ = timeout(parts.timeout * 5 / 4, mastership.wait_for(|now| now.role != Role::Leader)).await;
    }
    if mastership.borrow().role == Role::Leader {
        tracing::info!("leadership was not transferred: no other node has taken over");
    }
    followers
}

/// Waits until a quorum of these former followers responds to the next leader. Does not wait if too few of them are
/// still linked to form a quorum.
///
/// A voter responds only when its disk has stored the new epoch. If this node left before that, the next leader would
/// lose its quorum, and no session could be renewed until another election had passed through that slow disk.
pub(super) async fn await_quorum_of(parts: &RuntimeParts, followers: &BTreeSet<NodeId>) {
    let wait = async {
        while !followers.is_empty() && successor_lacks_quorum(parts, followers).await {
            sleep(parts.timeout / 10).await;
        }
    };
    let _ = timeout(parts.timeout * STAY_TIMEOUTS_MAX, wait).await;
}

/// Returns true if this node should keep running: its linked former followers could form a quorum, but the new leader
/// does not yet hear from a quorum of them.
async fn successor_lacks_quorum(parts: &RuntimeParts, followers: &BTreeSet<NodeId>) -> bool {
    let Some(status) = StatusReader { election: parts.election.clone() }.status().await else { return false };
    // True if the former followers that meet the condition are a majority of the voters.
    let is_quorum = |condition: &dyn Fn(&NodeId) -> bool| {
        2 * status.voters.iter().filter(|voter| followers.contains(voter) && condition(voter)).count()
            > status.voters.len()
    };
    let links = parts.outbound.links().peers();
    if status.role == Role::Leader || !is_quorum(&|voter| links.iter().any(|link| link.node == *voter)) {
        return false;
    }
    match parts.client.call(CallWork::Read(Query::Roster, Consistency::Linearizable), parts.timeout).await {
        // `is_here` means that the leader can reach that node.
        Ok(Answer::Roster(view)) => !is_quorum(&|voter| view.seats.iter().any(|it| it.node == *voter && it.is_here)),
        _ => true,
    }
}

/// The interval at which a leaving node checks whether others still need it.
const NEED_POLL: Duration = Duration::from_millis(10);

/// The longest time for which a former leader stays, in election timeouts.
const STAY_TIMEOUTS_MAX: u32 = 6;
