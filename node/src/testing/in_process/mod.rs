//! A cluster of several nodes in one process, to test applications against crashes, pauses and network failures.
//!
//! The nodes run the same code as real ones, except for two parts. Their links run through memory and can be
//! interrupted. There is no gossip, which is only a hint in a real cluster.
//!
//! The calls of all clients and the attempts of all workers are recorded, and [`TestCluster::history`] checks them.
//!
//! This file starts the cluster and gives access to it. The faults are in `faults`, and the clock is in `time`. In this
//! module, a *schedule* is a seeded sequence of faults, not a schedule of tasks.
//!
//! # Invariants
//!
//! * After a restart, a killed node has exactly the data that was durable.

mod backends;
mod faults;
mod history;
mod member;
mod missing_kinds;
mod panics;
mod recorder;
mod settings;
mod threads;
mod time;

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tempfile::TempDir;
use tenure_actors::links::memory::Hub;
use tenure_actors::{Clock, MemberUpdate, Remote, RemoteSettings};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_harness::chaos::{Timeline, names};
use tenure_protocol::Profile;
use tenure_protocol::effects::Role;
use tenure_protocol::replica::Status;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::{Error, StartError};
use tenure_sdk::start;
use tenure_state::{Answer, Query};
use tokio::task::JoinHandle;

use self::backends::External;
pub use self::history::History;
use self::member::{InProcessNode, address};
use self::missing_kinds::MissingKinds;
use self::panics::Panics;
use self::recorder::{CallRecorder, Recording};
pub use self::settings::{Builder, NodeSettings, TestNode};
use crate::start_errors;

/// A cluster in this process. Its nodes are numbered from zero. It warns if tasks are waiting for which no handler is
/// registered.
///
/// ```
/// # use tenure::prelude::*;
/// # use tenure::testing::TestCluster;
/// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut cluster = TestCluster::builder().nodes(3).start().await?;
/// cluster.client(0).kv().put("greeting", "hello").await?;
/// let master = cluster.master().await;
/// cluster.kill(master);
/// let value = cluster.client((master + 1) % 3).kv().get("greeting").await?;
/// assert_eq!(value.expect("nothing acknowledged is lost").value, "hello");
/// # Ok(())
/// # }
/// ```
///
/// Each node runs its handlers on a Tokio runtime of its own, which stops and dies with the node. So open connections
/// in the code of the node that uses them, as a real process would, and do not share a pool between nodes.
pub struct TestCluster {
    members: Vec<InProcessNode>,
    /// The number of nodes in the join list.
    initial_nodes: usize,
    profile: Profile,
    /// The settings of all nodes, including their handlers.
    common: NodeSettings,
    /// The additional settings of each node.
    own: Vec<NodeSettings>,
    /// The in-memory network between the nodes.
    hub: Hub,
    /// The clock from which all nodes read the wall-clock time. It is *rated*: a test can change its speed.
    clock: Clock,
    started: SystemTime,
    folder: Arc<TempDir>,
    recorder: Arc<CallRecorder>,
    /// Warns of waiting tasks for which no handler is registered.
    missing_kinds: MissingKinds,
    timeline: Timeline,
    /// The panics on the nodes, which may fail the test when the cluster is dropped.
    panics: Panics,
}

impl TestCluster {
    async fn start(Builder { nodes, profile, common, changes, fails_on_panic }: Builder) -> Result<Self, StartError> {
        check_size(nodes)?;
        common.check()?;
        // Each node starts with the common settings without the handlers, and `changes` edit the settings of single
        // nodes.
        let mut own = Vec::from_iter((0..nodes).map(|_| common.without_code()));
        for (index, change) in changes {
            if index >= nodes {
                return Err(invalid(format!("there is no node {index}: the {nodes} nodes are numbered from 0")));
            }
            own[index] = change(std::mem::replace(&mut own[index], common.without_code()));
        }
        let timeline = Timeline::of_test();
        let mut cluster = Self {
            members: Vec::new(),
            initial_nodes: nodes,
            profile,
            missing_kinds: MissingKinds::new(&common.handlers),
            common,
            own,
            hub: Hub::new(),
            clock: Clock::rated(),
            started: SystemTime::now(),
            folder: tempfile::tempdir().map_err(start_errors::thread)?.into(),
            recorder: Arc::default(),
            panics: Panics::new(timeline.clone(), fails_on_panic),
            timeline,
        };
        for index in 0..nodes {
            let member = InProcessNode::start(&cluster, index, &cluster.own[index]).await?;
            cluster.members.push(member);
        }
        let late =
            |_| StartError::new(Diagnostic::new(Code::Fatal, format!("the cluster is not ready after {TIMEOUT:?}")));
        tokio::time::timeout(TIMEOUT, cluster.ready()).await.map_err(late)?;
        Ok(cluster)
    }

    /// Waits until the cluster hosts its actors, and has its archive.
    async fn ready(&self) {
        for member in &self.members {
            member.hosts_joined().await;
        }
        while !self.members[0].client.read(Query::Archive).await.is_ok_and(is_archive_on) {
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns a client that sends its calls through this node. A restarted node has a new client.
    #[must_use]
    pub fn client(&self, index: usize) -> Client {
        self.members[index].client.clone()
    }

    /// Connects a client from outside of the cluster. It reaches all nodes, whatever is partitioned, and keeps working
    /// when they restart.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the system has no thread left.
    pub async fn connect(&self) -> Result<Client, StartError> {
        let nodes = (0..self.nodes()).map(address).map(|address| (address.to_string(), vec![address])).collect();
        let (profile, hub) = (self.profile, Some(self.hub.clone()));
        let settings = RemoteSettings { cluster: NAME.into(), nodes, profile, keyring: None, insecure: false, hub };
        let remote = Remote::connect(settings).await.map_err(start::node_runtime)?;
        let backend = External { remote, clock: self.clock.clone() };
        // The calls are recorded for the history. `usize::MAX` takes the place of a node's number.
        Ok(Client::new(Arc::new(Recording::new(backend, usize::MAX, &self.recorder)), profile))
    }

    /// Returns the number of nodes, including stopped ones.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.members.len()
    }

    /// Runs a future on a node. It stands still while the node is paused, and is dropped when the node is killed or has
    /// shut down. [`Builder::application`] runs code at every start of a node.
    ///
    /// # Panics
    ///
    /// If the node is stopped.
    #[track_caller]
    pub fn spawn<F>(&self, index: usize, future: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.members[index].runtime().unwrap_or_else(|| panic!("node {index} is stopped")).spawn(future)
    }

    /// Waits until a running node is master, and returns its number. Cancellation safe.
    ///
    /// # Panics
    ///
    /// If there is none within a minute, for example without a quorum.
    pub async fn master(&self) -> usize {
        self.master_where(|_, _| true).await
    }

    /// Returns the record of the faults that schedules inject. Get it before [`run`](Self::run) if the workload reads
    /// it.
    #[must_use]
    pub fn timeline(&self) -> Timeline {
        self.timeline.clone()
    }

    /// Returns the recorded history: the responses to clients, the attempts of workers, and the masters that the nodes
    /// saw. It also queries the current state of the tasks, which needs a quorum. Cancellation safe.
    ///
    /// ```
    /// # use tenure::prelude::*;
    /// # use tenure::testing::TestCluster;
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let mut cluster = TestCluster::builder().nodes(3).start().await?;
    /// cluster.client(0).kv().put("greeting", "hello").await?;
    /// let master = cluster.master().await;
    /// cluster.kill(master);
    /// cluster.client((master + 1) % 3).kv().get("greeting").await?;
    /// cluster.history().await?.assert_single_master_per_epoch().assert_linearizable();
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    ///
    /// # Panics
    ///
    /// If the cluster has no master for a minute.
    pub async fn history(&self) -> Result<History, Error> {
        let index = self.connected_master().await;
        let names = (0..self.nodes()).map(|index| names(&[index])).collect();
        let age = self.now().duration_since(self.started).unwrap_or_default();
        History::new(&self.recorder, names, &self.members[index].client, age).await
    }

    /// Waits for a master that reaches a quorum. One that a fault has just cut off keeps its role for a moment.
    async fn connected_master(&self) -> usize {
        self.master_where(|master, status| {
            let is_reached =
                |member: &&InProcessNode| member.running().is_some() && !self.hub.is_cut(master.node, member.node);
            let voters = self.members.iter().filter(|member| status.voters.contains(&member.node));
            voters.filter(is_reached).count() > status.voters.len() / 2
        })
        .await
    }

    async fn master_where(&self, is_wanted: impl Fn(&InProcessNode, &Status) -> bool) -> usize {
        let began = Instant::now();
        loop {
            assert!(
                began.elapsed() < TIMEOUT,
                "the test cluster has had no master for {TIMEOUT:?}; does it have a quorum?"
            );
            for (index, member) in self.members.iter().enumerate() {
                if let Some(node) = member.running()
                    && let Some(status) = node.status().await
                    && (status.role == Role::Leader && status.master_fresh && is_wanted(member, &status))
                {
                    return index;
                }
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns a cluster without nodes, which takes the place of this one while the thread of a schedule has it.
    fn placeholder(&self) -> Self {
        Self {
            members: Vec::new(),
            initial_nodes: 0,
            profile: self.profile,
            common: self.common.without_code(),
            own: Vec::new(),
            hub: self.hub.clone(),
            clock: self.clock.clone(),
            started: self.started,
            folder: self.folder.clone(),
            recorder: self.recorder.clone(),
            missing_kinds: self.missing_kinds.clone(),
            timeline: self.timeline.clone(),
            panics: self.panics.clone(),
        }
    }

    /// Introduces a node that has started to the other nodes, and them to it, unless the join list names them already.
    /// In a real cluster, gossip does that.
    fn introduce(&self, index: usize) {
        let others = (0..self.nodes()).filter(|other| *other != index);
        let pairs = others.flat_map(|other| [(index, other), (other, index)]);
        // `listener` learns the address of `subject`.
        for (listener, subject) in pairs.filter(|(_, subject)| *subject >= self.initial_nodes) {
            // `Was` gives the address of a member without saying that it is alive.
            let update = MemberUpdate::Was { node: self.members[subject].node, link: address(subject) };
            self.members[listener].running().into_iter().for_each(|node| node.tell(update));
        }
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        // Only a placeholder, or a cluster that has failed to start, has no members.
        if self.members.is_empty() {
            return;
        }
        self.timeline.print_seed();
        if let Some(panic) = self.panics.fatal().filter(|_| !std::thread::panicking()) {
            panic!("{panic}");
        }
    }
}

impl std::fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TestCluster").field("nodes", &self.members.len()).finish_non_exhaustive()
    }
}

pub(super) fn check_size(nodes: usize) -> Result<(), StartError> {
    if (1..=NODES_MAX).contains(&nodes) {
        return Ok(());
    }
    Err(invalid(format!("a test cluster has 1 to {NODES_MAX} nodes, not {nodes}")))
}

fn is_archive_on(answer: Answer) -> bool {
    matches!(answer, Answer::Archive(archive) if archive.is_on)
}

fn invalid(why: String) -> StartError {
    StartError::new(Diagnostic::new(Code::Config, why))
}

const NAME: &str = "test";

const NODES_MAX: usize = 64;

/// The longest wait for the start, for a master, and for a recovery.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Interval between two checks for a master.
const POLL: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests;
