//! One node of a test cluster, from a start to its end.
//!
//! A test cluster runs all its nodes in the process of the test. Each node has its own actors (`NodeRuntime`) and its
//! own threads for the application's code (`Threads`), so a test can pause or kill one node alone. `Recording` wraps a
//! node's handlers and its client, so that the cluster can record what they do.
//!
//! A test creates an `InProcessNode` with `start`, may `pause` and `resume` it, as SIGSTOP and SIGCONT would a process,
//! and ends it with `kill` or `shut_down`. A restart creates a new one on the same data directory.

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tenure_actors::{Clock, Frozen, HistorySettings, NodeRuntime, Settings, Storage, Transport};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_harness::chaos::names;
use tenure_protocol::NodeId;
use tenure_protocol::archive::{ArchiveMode, ArchiveSettings};
use tenure_protocol::replica::{Compaction, REPLACE_AFTER};
use tenure_sdk::actors::host::{ActorHosts, Hosted};
use tenure_sdk::client::Client;
use tenure_sdk::coordination::pause::Pause;
use tenure_sdk::error::{Error, StartError};
use tenure_sdk::handler::gpus;
use tenure_sdk::start;
use tenure_state::WorkerOffer;
use tokio::task::JoinHandle;

use super::backends::OfNode;
use super::recorder::Recording;
use super::threads::{DyingThreads, Threads};
use super::{NAME, NodeSettings, TestCluster, TestNode};
use crate::node::{LocalBackend, builder, drain_actors, stop_runtime};
use crate::start_errors;
use crate::tasks::executor::Handlers;

/// A node since its last start.
pub(super) struct InProcessNode {
    pub(super) node: NodeId,
    pub(super) clock: Clock,
    pub(super) client: Client,
    /// While this is set, the lock guards and other guards of `client` do not notice that they are lost, as in a paused
    /// process. This includes the guards that the test holds outside the node's threads.
    pause: Arc<Pause>,
    /// `None` if the node was killed or shut down.
    process: Option<NodeProcess>,
    /// The threads of a killed node, which may still be ending, and the task that drops its `NodeRuntime`.
    dying: Option<(DyingThreads, JoinHandle<()>)>,
}

/// Everything that the process of a real node would contain. The fields are dropped in this order.
struct NodeProcess {
    threads: Threads,
    hosts: ActorHosts,
    /// Present while the node is paused. Dropping it resumes the node's actors.
    frozen: Option<Frozen>,
    node_runtime: NodeRuntime,
}

impl InProcessNode {
    /// Starts a node with the data from before its restart, if any. `own` has the settings of this node alone, in
    /// addition to the common ones.
    pub(super) async fn start(cluster: &TestCluster, index: usize, own: &NodeSettings) -> Result<Self, StartError> {
        own.check()?;
        // The node has a name such as `n1`, and a clock of its own that shows the same date as the cluster's.
        let (common, name, clock) = (&cluster.common, names(&[index]), cluster.clock.sibling());

        // Offer the common task types and the node's own. `missing_kinds` warns about task types without a handler.
        let mut handlers = common.handlers.by_kind().clone();
        handlers.extend(own.handlers.by_kind().clone());
        cluster.missing_kinds.add_handlers(&own.handlers);
        let offer = WorkerOffer {
            label: name.clone(),
            labels: own.labels.clone(),
            slots: own.slots,
            resources: own.resources.clone(),
            kinds: handlers.keys().cloned().collect(),
            ..WorkerOffer::default()
        };
        let settings = runtime_settings(cluster, index, offer, clock.clone())?;

        // Start the threads for the application's code, and then the node, which runs its handlers on them.
        let threads = Threads::start(&name, cluster.panics.clone()).map_err(start_errors::thread)?;
        let executor = Handlers::new(NAME.to_owned(), handlers, threads.handle().clone());
        let client_of_handlers = executor.client();
        let recorded_executor = Arc::new(Recording::new(executor, index, &cluster.recorder));
        let node_runtime = NodeRuntime::start(settings, recorded_executor).await.map_err(start::node_runtime)?;
        // The recorder also follows the node's view of the master.
        tokio::spawn(cluster.recorder.clone().follow(index, node_runtime.mastership()));

        // The client needs the running node, so the handlers receive it only now, through a cell.
        let pause = Arc::<Pause>::default();
        let local = LocalBackend::new(&node_runtime).switched_by(cluster.switches(index));
        let backend = OfNode { local, clock: clock.clone(), pause: pause.clone() };
        let client = Client::new(Arc::new(Recording::new(backend, index, &cluster.recorder)), cluster.profile);
        client_of_handlers.set(client.clone()).expect("a node starts once");

        let hosts = start_application(cluster, own, &threads, &TestNode { index, client: client.clone() });
        let node = node_runtime.node();
        let process = Some(NodeProcess { threads, hosts, frozen: None, node_runtime });
        Ok(Self { node, clock, client, pause, process, dying: None })
    }

    /// Returns the node's actors, unless the node is stopped or paused.
    pub(super) fn running(&self) -> Option<&NodeRuntime> {
        self.process.as_ref().filter(|process| process.frozen.is_none()).map(|process| &process.node_runtime)
    }

    /// Returns the Tokio runtime of the application's code, unless the node is stopped.
    pub(super) fn runtime(&self) -> Option<&tokio::runtime::Handle> {
        self.process.as_ref().map(|process| process.threads.handle())
    }

    /// Waits until the node hosts its actors.
    pub(super) async fn hosts_joined(&self) {
        if let Some(process) = &self.process {
            process.hosts.joined().await;
        }
    }

    pub(super) fn pause(&mut self) {
        if let Some(process) = self.process.as_mut().filter(|process| process.frozen.is_none()) {
            self.pause.set(true);
            process.threads.pause();
            process.frozen = Some(process.node_runtime.freeze());
        }
    }

    pub(super) fn resume(&mut self) {
        self.pause.set(false);
        if let Some(process) = &mut self.process {
            process.threads.resume();
            process.frozen = None;
        }
    }

    /// Ends the node. The caller has closed its links, so the dropped code cannot release anything in the cluster.
    pub(super) fn kill(&mut self) {
        if let Some(NodeProcess { threads, hosts, frozen, node_runtime }) = self.process.take() {
            let ending = threads.kill();
            drop((hosts, frozen));
            self.dying = Some((ending, tokio::task::spawn_blocking(move || drop(node_runtime))));
        }
        // A guard that the test itself holds now learns that it is lost.
        self.pause.set(false);
    }

    pub(super) async fn shut_down(&mut self, drain: Duration) {
        self.resume();
        let Some(NodeProcess { threads, hosts, node_runtime, .. }) = self.process.take() else { return };
        let began = std::time::Instant::now();
        // Stop the application's actors, and then the node. A real node ends these waits early when its quorum is gone.
        // Here the futures for that never resolve (`pending`), and there are no last calls to wait for.
        drain_actors(hosts, &self.client, &node_runtime, drain, std::future::pending).await;
        let time_left = drain.saturating_sub(began.elapsed());
        stop_runtime(node_runtime, &self.client, time_left, std::future::pending(), async {}, async {}).await;
        threads.kill().wait().await;
    }

    /// Waits until a killed node has released its data directory.
    pub(super) async fn ended(&mut self) {
        if let Some((threads, node_runtime)) = self.dying.take() {
            threads.wait().await;
            let _ = node_runtime.await;
        }
    }
}

impl Drop for InProcessNode {
    fn drop(&mut self) {
        self.pause.set(false);
    }
}

/// Starts the actors and the application code of a node on its threads.
fn start_application(cluster: &TestCluster, own: &NodeSettings, threads: &Threads, node: &TestNode) -> ActorHosts {
    let _inside = threads.handle().enter();
    let name = names(&[node.index]);
    for main in cluster.common.applications.iter().chain(&own.applications).cloned() {
        let (node, name, panics) = (node.clone(), name.clone(), cluster.panics.clone());
        tokio::spawn(async move {
            if let Err(payload) = AssertUnwindSafe(async { main(node).await }).catch_unwind().await {
                panics.fail(format!("the application on {name} panicked: {}", tenure_actors::panic_message(&*payload)));
            }
        });
    }
    tokio::spawn(cluster.missing_kinds.clone().watch(node.client()));
    // An actor type of this node replaces a common one with the same name.
    let is_replaced = |common: &Hosted| own.hosted.iter().any(|own| own.kind == common.kind);
    let hosted = cluster.common.hosted.iter().filter(|common| !is_replaced(common)).chain(&own.hosted);
    ActorHosts::start(&node.client, &name, hosted.cloned())
}

fn runtime_settings(
    cluster: &TestCluster,
    index: usize,
    offer: WorkerOffer,
    clock: Clock,
) -> Result<Settings, StartError> {
    let invalid = |why: String| StartError::new(Diagnostic::new(Code::Config, why));
    offer.resources.check().map_err(|why| invalid(Diagnostic::from(Error::from(why)).message))?;
    let gpu_ids = gpus::choose(Some(offer.resources.gpus), Vec::new()).map_err(invalid)?;
    // The join list has all initial nodes, except that the only initial node needs none.
    let is_alone = cluster.initial_nodes == 1 && index == 0;
    let join = (0..cluster.initial_nodes).filter(|_| !is_alone).map(|index| address(index).to_string());
    Ok(Settings {
        cluster: NAME.to_owned(),
        storage: Storage::Folder(cluster.folder.path().join(&offer.label)),
        transport: Transport::Memory { hub: cluster.hub.clone(), address: Some(address(index)) },
        join: join.collect(),
        // A real node saves the join list and the addresses of other nodes for its next start. A test node starts
        // without such notes.
        is_join_recalled: false,
        founding_delay: Duration::ZERO,
        had_others: false,
        notes: tenure_actors::NoteFiles::default(),
        known: Vec::new(),
        voters: None,
        profile: cluster.profile,
        offer,
        gpu_ids,
        replace_after: REPLACE_AFTER,
        archive: ArchiveSettings {
            mode: ArchiveMode::On,
            retention: RETENTION,
            bytes: HistorySettings::default().bytes,
        }
        .into(),
        history: HistorySettings::default(),
        cron: tenure_api::cron::next,
        compaction: Compaction::default(),
        build: builder::build(),
        clock,
    })
}

/// Returns the address of a node. It is only a name for links in memory, and no socket listens there.
pub(super) fn address(index: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 9_000 + index as u16))
}

/// The time for which results stay readable, unless their task has its own `keep`. No test advances further.
const RETENTION: Duration = Duration::from_hours(1_000 * 365 * 24);
