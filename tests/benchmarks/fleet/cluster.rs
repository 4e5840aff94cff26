//! The cluster of the fleet benchmark, which measures large clusters on one machine. It has three voters without slots,
//! and any number of ephemeral workers. Each node is a process.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use tenure_api::client::Cluster;
use tenure_api::cluster::status;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_harness::Settings;
use tenure_lab::bench::rig::{NODES, Rig};
use tenure_state::WorkerView;

use crate::rigs;

/// The cluster. A node is named by the index of its process.
pub(super) struct Fleet {
    pub(super) rig: Rig,
    /// The nodes that the benchmark has not frozen, killed or stopped.
    pub(super) healthy: Vec<usize>,
    /// A client for the HTTP addresses of the voters.
    pub(super) voters: Cluster,
}

impl Fleet {
    /// Starts the voters, each with its own share of the CPUs.
    pub(super) async fn start(secret: &Path) -> Result<Self, Diagnostic> {
        let rig = Rig::start(Settings { is_detached: true, ..rigs::settings(0)? }, Some(secret)).await?;
        let voters = Cluster::new(rig.own()?.https()).timeout(TIMEOUT);
        Ok(Self { rig, healthy: (0..NODES).collect(), voters })
    }

    /// Starts workers concurrently, and waits until every healthy node has a session. Returns the new nodes.
    pub(super) async fn grow(&mut self, count: usize) -> Result<Vec<usize>, Diagnostic> {
        let mut workers = Vec::new();
        for _ in 0..count {
            workers.push(self.rig.own_mut()?.add_worker(SLOTS)?);
            // Lets Ctrl-C interrupt a long start.
            tokio::task::yield_now().await;
        }
        self.healthy.extend(&workers);
        let wait = ConditionWait::begin();
        loop {
            let missing = self.healthy.len() - self.sessions().await?.len();
            if missing == 0 {
                return Ok(workers);
            }
            self.check_processes()?;
            wait.pause(&format!("{missing} nodes have no session")).await?;
        }
    }

    /// Returns an error if a healthy node has exited unexpectedly.
    fn check_processes(&mut self) -> Result<(), Diagnostic> {
        let processes = self.rig.own_mut()?;
        for &index in &self.healthy {
            if let Some((status, log)) = processes.ended(index) {
                let ended = Diagnostic::new(Code::Fatal, format!("{} has ended ({status})", processes.label(index)));
                return Err(log.into_iter().fold(ended, Diagnostic::cause));
            }
        }
        Ok(())
    }

    /// Stops counting these nodes as healthy.
    pub(super) fn exclude(&mut self, nodes: &[usize]) {
        self.healthy.retain(|index| !nodes.contains(index));
    }

    /// Returns the healthy workers.
    pub(super) fn workers(&self) -> Vec<usize> {
        self.healthy.iter().copied().filter(|index| *index >= NODES).collect()
    }

    /// Returns the sessions of the healthy nodes.
    pub(super) async fn sessions(&self) -> Result<BTreeMap<usize, WorkerView>, Diagnostic> {
        let views = self.rig.client.nodes().await?;
        let processes = self.rig.own()?;
        let mut by_label: BTreeMap<String, WorkerView> =
            views.into_iter().map(|view| (view.offer.label.clone(), view)).collect();
        Ok(self.healthy.iter().filter_map(|&index| Some((index, by_label.remove(processes.label(index))?))).collect())
    }

    pub(super) async fn epoch(&self) -> Result<u64, Diagnostic> {
        Ok(self.voters.fetch(status::STATUS.at(())).await?.epoch)
    }

    /// Returns a client for the HTTP address of one node. It keeps its connection between requests.
    pub(super) fn http(&self, index: usize) -> Result<Cluster, Diagnostic> {
        Ok(Cluster::new([self.rig.own()?.http(index).to_string()]).timeout(TIMEOUT))
    }
}

/// A wait for a condition, which ends after [`TIMEOUT`].
pub(super) struct ConditionWait(Instant);

impl ConditionWait {
    pub(super) fn begin() -> Self {
        Self(Instant::now())
    }

    /// Sleeps until the next check. Returns an error with the text `unmet` after the timeout.
    pub(super) async fn pause(&self, unmet: &str) -> Result<(), Diagnostic> {
        if self.0.elapsed() > TIMEOUT {
            let timeout = Diagnostic::new(Code::Timeout, format!("{unmet} after {} s", TIMEOUT.as_secs()));
            return Err(timeout.hint("stop other programs on this machine, or lower --sizes"));
        }
        tokio::time::sleep(LOOK_EVERY.max(self.0.elapsed() / 20)).await;
        Ok(())
    }
}

/// The slots of a worker. There are enough for the workers that survive all faults to take over the tasks of the
/// others, which is one task for each original worker.
pub(super) const SLOTS: u32 = 4;

const TIMEOUT: Duration = Duration::from_mins(2);

/// A check reads a list of all nodes, so frequent checks would distort the CPU times. Pauses grow with the wait.
const LOOK_EVERY: Duration = Duration::from_millis(50);
