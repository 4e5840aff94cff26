//! Reports this node's role and the state of the cluster to the ZooKeeper gateway. ZooKeeper calls its cluster an
//! *ensemble*.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tenure_protocol::Profile;
use tenure_protocol::effects::{Part, Role};
use tenure_protocol::replica::Status;
use tenure_sdk::os::open_files;
use tenure_zookeeper::{EnsembleView, Input, ServerMode, Service};

use super::server::ZooKeeperServer;
use crate::cluster::node_access::{Member, NodeAccess, Presence};

/// Tells the gateway periodically what this node can serve.
///
/// Clients keep their connections during an election. A node turns them away only if it has been without a master for
/// four election timeouts, which is longer than a slow failover. They then try the other nodes.
pub(super) async fn report(node: Arc<dyn NodeAccess>, profile: Profile, server: ZooKeeperServer) {
    let (failover, mut master_seen_at, mut has_served) = (profile.election_timeout * 4, Instant::now(), false);
    loop {
        if let Some(status) = node.status().await {
            // `master_fresh` means that this node has heard from a master recently.
            if status.master_fresh {
                master_seen_at = Instant::now();
            }
            let service = match status.part {
                // The node does not store the log.
                Part::Outside => Service::None,
                _ if master_seen_at.elapsed() > failover => Service::ReadOnly,
                // A new learner has a master long before it has the data.
                _ if status.part == Part::Learner && !status.has_caught_up => Service::None,
                // The node has a master, or has lost it only briefly after it began to serve.
                _ if status.master_fresh || has_served => Service::Full,
                _ => Service::None,
            };
            has_served |= service == Service::Full;
            server.step(Input::Ensemble(ensemble(&*node, &status, service)));
            node.readiness().serves_zookeeper.store(service == Service::Full, Ordering::Relaxed);
        }
        tokio::time::sleep(if has_served { CHECK_INTERVAL } else { profile.heartbeat }).await;
    }
}

fn ensemble(node: &dyn NodeAccess, status: &Status, service: Service) -> EnsembleView {
    let members = node.members().into_iter().filter(|member| status.voters.contains(&member.node));
    let mut voters: Vec<_> = members.map(|member| member.link).collect();
    voters.sort_unstable();
    let mode = match (status.role, status.part) {
        (Role::Leader, _) if status.voters.len() == 1 => ServerMode::Standalone,
        (Role::Leader, _) => ServerMode::Leader,
        (_, Part::Voter) => ServerMode::Follower,
        _ => ServerMode::Observer,
    };
    let open_files = tenure_platform::system().open_files().unwrap_or(0);
    let synced_followers = status.heard.len().saturating_sub(1);
    let is_observer = |member: &Member| member.part == Part::Learner && member.presence == Presence::Alive;
    let observers = node.members().into_iter().filter(is_observer).count();
    EnsembleView {
        service,
        version: status.version,
        mode,
        voters,
        synced_followers,
        observers,
        open_files,
        max_open_files: open_files::limit(),
    }
}

/// The time between two checks of the node.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
