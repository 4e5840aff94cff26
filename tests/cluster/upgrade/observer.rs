//! A client that reads the status of all nodes again and again, and compares their states.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::types::Status;
use tokio::task::JoinHandle;

use crate::support::{TestCluster, sized};

/// A running client. It ends when this is dropped.
pub struct Observer {
    seen: Arc<Mutex<Seen>>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct Seen {
    /// The hash of the state at an index of the log, and the nodes that reported it.
    states: BTreeMap<u64, (String, BTreeSet<SocketAddr>)>,
    /// Pairs of nodes that reported the same hash at the same index.
    equal: BTreeSet<(SocketAddr, SocketAddr)>,
    /// Descriptions of different hashes at the same index.
    different: Vec<String>,
    /// The greatest version of the cluster that a node reported.
    version: Option<u16>,
}

impl Observer {
    /// Starts the client.
    pub fn start(cluster: &TestCluster) -> Self {
        let seen = Arc::new(Mutex::new(Seen::default()));
        let (nodes, notes) = ((0..cluster.processes.len()).map(|index| cluster.processes.http(index)), seen.clone());
        let nodes: Vec<SocketAddr> = nodes.collect();
        let task = cluster.spawn(async move {
            loop {
                for node in &nodes {
                    if let Some(status) = tenure_harness::ask::<Status>(*node, "/v1/status").await {
                        notes.lock().add(*node, status);
                    }
                }
                tokio::time::sleep(Duration::from_millis(sized(100, 10))).await;
            }
        });
        Self { seen, task }
    }

    /// Waits until each node has reported the same state as each other node from now on. Under load, two nodes
    /// are seen at the same index only by chance, so the clients rest meanwhile.
    pub fn compare(&self, cluster: &TestCluster) {
        let nodes = cluster.processes.len();
        self.seen.lock().forget();
        let are_equal = || {
            let seen = self.seen.lock();
            assert_eq!(seen.different, [""; 0]);
            seen.equal.len() == nodes * (nodes - 1) / 2
        };
        cluster.brake.apply_during(|| cluster.until("all nodes have the same state", are_equal));
    }

    /// Returns the greatest version of the cluster that a node has reported.
    pub fn version(&self) -> Option<u16> {
        self.seen.lock().version
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Seen {
    fn add(&mut self, node: SocketAddr, status: Status) {
        self.version = self.version.max(status.version);
        let (hash, nodes) = self.states.entry(status.applied).or_insert((status.state_hash.clone(), BTreeSet::new()));
        if *hash != status.state_hash {
            self.different.push(format!("at {}: {nodes:?} {hash}, {node} {}", status.applied, status.state_hash));
            return;
        }
        self.equal
            .extend(nodes.iter().filter(|other| **other != node).map(|other| (node.min(*other), node.max(*other))));
        nodes.insert(node);
    }

    fn forget(&mut self) {
        self.states.clear();
        self.equal.clear();
    }
}
