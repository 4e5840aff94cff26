//! Polls the nodes of the demo's cluster to find out which of them is the master in each epoch.
//!
//! # Invariants
//!
//! * Each node is asked directly about its own role. So a frozen node that wakes up as the old master is seen like
//!   any other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_api::cluster::status;
use tenure_api::types::{Role, Status};
use tenure_harness::ask;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Polls all nodes until it is dropped.
#[derive(Debug)]
pub(super) struct NodePoller {
    seen: Arc<Mutex<NodeObservations>>,
    reign: watch::Receiver<Option<Reign>>,
    /// One task per node, so that a frozen node does not delay the others.
    _askers: JoinSet<()>,
}

/// A reign: one epoch of one master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reign {
    pub(super) epoch: u64,
    /// The index of the master among the processes.
    pub(super) index: usize,
    /// The master's id.
    pub(super) node: String,
    /// The time at which the master was first seen at work.
    pub(super) since: Instant,
}

#[derive(Debug, Default)]
struct NodeObservations {
    /// The nodes that reported to be the leader, by epoch.
    leaders: BTreeMap<u64, BTreeSet<usize>>,
}

impl NodePoller {
    /// Starts to watch these nodes.
    pub(super) fn new(nodes: Vec<SocketAddr>) -> Self {
        let seen = Arc::new(Mutex::new(NodeObservations::default()));
        let (sender, reign) = watch::channel(None);
        let sender = Arc::new(sender);
        let mut askers = JoinSet::new();
        for (index, http) in nodes.into_iter().enumerate() {
            let (seen, sender) = (seen.clone(), sender.clone());
            askers.spawn(async move {
                loop {
                    if let Some(status) = ask::<Status>(http, &status::STATUS.path(())).await {
                        record_status(index, &status, &seen, &sender);
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            });
        }
        Self { seen, reign, _askers: askers }
    }

    /// Waits until there is a reign with an epoch greater than `epoch`, and returns the newest one.
    pub(super) async fn after(&self, epoch: u64) -> Reign {
        let mut reign = self.reign.clone();
        let newer = |reign: &Option<Reign>| reign.as_ref().is_some_and(|reign| reign.epoch > epoch);
        let reign = reign.wait_for(newer).await.expect("the askers hold the other end, and live as long as this");
        reign.clone().expect("waited for one")
    }

    /// Returns the newest reign.
    pub(super) fn now(&self) -> Option<Reign> {
        self.reign.borrow().clone()
    }

    /// Returns the nodes that reported to be the leader, by epoch.
    pub(super) fn leaders(&self) -> BTreeMap<u64, BTreeSet<usize>> {
        self.seen.lock().leaders.clone()
    }
}

/// Records that a node claims to be the leader. Publishes a new reign if the node also works as the master
/// (`master_is_fresh`), and its epoch is the newest so far.
fn record_status(index: usize, status: &Status, seen: &Mutex<NodeObservations>, sender: &watch::Sender<Option<Reign>>) {
    if status.role != Role::Leader {
        return;
    }
    let epoch = status.epoch;
    seen.lock().leaders.entry(epoch).or_default().insert(index);
    if status.master_is_fresh {
        sender.send_if_modified(|reign| {
            let is_newer = reign.as_ref().is_none_or(|reign| reign.epoch < epoch);
            if is_newer {
                *reign = Some(Reign { epoch, index, node: status.node.clone(), since: Instant::now() });
            }
            is_newer
        });
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(40);

#[cfg(test)]
mod tests {
    use super::*;

    fn status(epoch: u64, role: Role, master_is_fresh: bool) -> Status {
        Status { epoch, role, master_is_fresh, node: "n".into(), ..Status::default() }
    }

    #[test]
    fn two_leaders_of_one_epoch_are_both_noted_and_the_first_stays_master() {
        let (seen, (sender, reign)) = (Mutex::default(), watch::channel(None));
        record_status(0, &status(1, Role::Leader, true), &seen, &sender);
        record_status(1, &status(1, Role::Leader, true), &seen, &sender);
        record_status(2, &status(1, Role::Follower, true), &seen, &sender);
        assert_eq!(seen.lock().leaders[&1], BTreeSet::from([0, 1]));
        assert_eq!(reign.borrow().as_ref().map(|reign| reign.index), Some(0));
    }

    #[test]
    fn a_master_that_wakes_up_in_an_old_epoch_is_noted_and_not_believed() {
        let (seen, (sender, reign)) = (Mutex::default(), watch::channel(None));
        record_status(1, &status(2, Role::Leader, true), &seen, &sender);
        record_status(0, &status(1, Role::Leader, true), &seen, &sender);
        record_status(2, &status(3, Role::Leader, false), &seen, &sender);
        assert_eq!(seen.lock().leaders.keys().copied().collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!(reign.borrow().as_ref().map(|reign| reign.epoch), Some(2));
    }
}
