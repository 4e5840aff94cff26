//! Starts the store, the links and the actors of a node on the thread of the actors, and stops them there.
//!
//! The *store* holds the log and the node's identity, and `Durable` is what it has read at the start. Each actor runs
//! one state machine inside a `MachineDriver`, and all drivers send through one shared `Outbound`. `Fatal` records the
//! reason why the node must stop. The *connector* is the actor that opens links to other nodes.
//!
//! # After the loss of a log
//!
//! A node that has lost its log must not create an empty cluster in place of its former one.
//!
//! * If the log is damaged, and no other node may hold its entries, the start fails (`open_store`).
//! * If the log is damaged, and other nodes may hold its entries, `open_store` sets it aside and begins an empty one.
//!   The node then waits for its cluster (`has_lost_its_log`).
//! * If the log is missing, and the node knew other nodes, it waits too. But if the operator has given it a join list
//!   of several addresses for this start, these nodes may create a cluster together (`has_lost_its_log`).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ractor::{Actor, ActorRef};
use tenure_protocol::durable::Durable;
use tenure_protocol::effects::{Effects, LocalInput};
use tenure_protocol::replica::Replica;
use tenure_protocol::{ClusterId, Incarnation, Nanos, NodeId, Profile, client, master, replica, worker};
use tenure_security::Tls;
use tenure_state::Calendar;
use tokio::sync::{Notify, mpsc, watch};

use super::copy_check::{addresses_to_ask, look_for_original, refuse_copy};
use super::floor_check::refuse_old_cluster;
use super::settings::{Settings, StartError, Storage, Transport};
use crate::actor_thread::Built;
use crate::archive::{ArchiveHandle, ArchiveThread};
use crate::client::ClientHandle;
use crate::connector;
use crate::election::{self, ElectionActor, KnownMaster, Views};
use crate::fatal::Fatal;
use crate::join_names::JoinAddresses;
use crate::links::cluster::{HistorySource, JoinGate};
use crate::links::{self, Inbox, Links, cluster};
use crate::machine_driver::MachineDriver;
use crate::mailbox::MailboxSender;
use crate::master::MasterActor;
use crate::outbound::{LocalActors, Outbound};
use crate::store::{
    self, DiskStore, LogStore, MemoryStore, NoteFile, NoteWritingStore, StoreError, StoreEvent, StoreHandle,
    StoreThread,
};
use crate::supervisor::{ShutdownFlag, Supervisor, child_name};
use crate::task_history::{HistoryHandle, HistoryThread};
use crate::violations::Violations;
use crate::worker::{Duty, Executor, WorkerActor};
use crate::yield_note::YieldNote;
use crate::{admission, clock, inbound};

/// The parts of a node that other threads may use.
#[derive(Clone)]
pub(super) struct RuntimeParts {
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    pub(super) address: SocketAddr,
    /// False for a worker that has joined with a token.
    pub(super) has_secret: bool,
    pub(super) outbound: Outbound,
    pub(super) client: ClientHandle,
    pub(super) store: StoreHandle,
    pub(super) history: Option<HistoryHandle>,
    pub(super) archive: ArchiveHandle,
    pub(super) election: MailboxSender<election::Message>,
    pub(super) connector: ActorRef<connector::Message>,
    pub(super) join_addresses: watch::Receiver<JoinAddresses>,
    pub(super) mastership: watch::Sender<KnownMaster>,
    pub(super) calendar: watch::Sender<Option<Calendar>>,
    /// Becomes true when the worker has finished its work and sent its leave message.
    pub(super) is_idle: watch::Sender<bool>,
    /// The worker's session, and the number of its running attempts.
    pub(super) duty: watch::Sender<Duty>,
    pub(super) fatal: Fatal,
    /// The limit for a leadership transfer: one election timeout.
    pub(super) timeout: Duration,
}

/// The objects that live on the thread of the actors.
pub(super) struct ActorThreadParts {
    parts: RuntimeParts,
    links: Arc<dyn Links>,
    supervisor: ActorRef<ShutdownFlag>,
    store: StoreThread,
    history: Option<HistoryThread>,
    archive: ArchiveThread,
}

// The thread of the actors keeps these objects, and hands the part `Outside` to the thread that has started the node.
impl Built for ActorThreadParts {
    type Outside = RuntimeParts;

    fn outside(&self) -> RuntimeParts {
        self.parts.clone()
    }
}

/// The state machines of a node, before their actors start.
struct StateMachines {
    replica: Replica,
    master: master::Mastership,
    worker: worker::Workers,
    client: client::Client,
}

/// Starts a node.
pub(super) async fn begin(settings: Settings, executor: Arc<dyn Executor>) -> Result<ActorThreadParts, StartError> {
    // Step 1: open the store, create the state machines, and check that this process may use its identity.
    let (log_store, durable) = open_store(&settings)?;
    check_directory_fits(&settings, &durable)?;
    let (node, incarnation, identity) = (durable.node, durable.incarnation, identity(&settings, &durable));
    let has_secret = token_worker_id(&settings).is_none();
    let tls = match &settings.transport {
        Transport::Tcp { keyring: Some(keyring), .. } => Some(cluster::encryption(keyring.clone(), &identity)),
        Transport::Tcp { keyring: None, .. } | Transport::Memory { .. } => None,
    };
    // If the data directory is a copy, such as a cloned disk image, another process may run with the same identity.
    // `refuse_copy` asks the other nodes about that, and makes the start fail if it finds one.
    let other_nodes = addresses_to_ask(&settings).await;
    let StateMachines { mut replica, master: master_machine, worker: worker_machine, client: client_machine } =
        state_machines(&settings, durable);
    refuse_copy(&settings, &identity, &replica.history(), tls.as_ref(), &other_nodes).await?;
    // The notes, small files beside the log, cannot be written earlier: until the store was open, the directory could
    // belong to another process.
    settings.notes.at_start.iter().try_for_each(NoteFile::write)?;
    let store_with_notes = NoteWritingStore { store: log_store, at_genesis: settings.notes.at_genesis.clone() };

    // Step 2: open the links, and start the threads of the store, the task history and the archive.
    // The replica publishes the list of the workers that have joined with a token. The links admit only these workers,
    // and pass their requests for certificates on to `admission`, which reads the same list.
    let token_workers = watch::Sender::new(None);
    let token_workers_for_admission = token_workers.subscribe();
    let (credential_request_sender, credential_requests) = mpsc::channel(admission::REQUESTS_MAX);
    let gate = JoinGate { workers: token_workers.subscribe(), requests: credential_request_sender };
    // The links' requests for the history wait in this channel until the replica's actor runs.
    let (history_source, mut history_requests) = mpsc::unbounded_channel();
    let history_source = HistorySource(history_source);
    let (links, inbox, fatal) =
        open_links(&settings, identity.clone(), tls.clone(), gate, history_source.clone()).await?;
    replica.listen_before_founding(settings.clock.now() + settings.founding_delay);
    // The store's callback needs `Outbound`, which needs a handle to the store. So the callback gets it later.
    let outbound_slot = Arc::new(OnceLock::new());
    let store_thread = StoreThread::start(Box::new(store_with_notes), on_store(Arc::clone(&outbound_slot)))?;
    let outbound =
        Outbound::new(node, incarnation, settings.clock.clone(), Arc::clone(&links), Some(store_thread.handle()));
    assert!(outbound_slot.set(outbound.clone()).is_ok(), "set once");
    let data_directory = settings.storage.directory();
    let history =
        data_directory.map(|path| HistoryThread::start(path, settings.history, outbound.clone(), fatal.clone()));
    let history = history.transpose()?.flatten();
    let archive = ArchiveThread::start(data_directory, settings.archive, outbound.clone(), fatal.clone())?;
    let violations = Violations::new(data_directory);

    // Step 3: start an actor for each state machine, under one supervisor.
    let mastership = watch::Sender::new(KnownMaster { cluster: identity.cluster, ..KnownMaster::default() });
    let calendar = watch::Sender::new(None);
    // The channels and handles through which the actor of the replica publishes what it learns.
    let views = Views {
        mastership: mastership.clone(),
        links: Arc::clone(&links),
        fatal: fatal.clone(),
        workers: token_workers,
        voters: watch::Sender::default(),
        calendar: calendar.clone(),
        violations,
        yield_note: YieldNote::new(data_directory),
    };
    let supervisor = Supervisor::start("node", node, fatal.clone()).await;
    let parent = || supervisor.get_cell();
    let replica_driver = MachineDriver::new(replica, outbound.clone())?;
    let history_feed = history.as_ref().and_then(HistoryThread::feed);
    let election = MailboxSender::spawn(
        ElectionActor::new(replica_driver, views.clone(), history_feed, archive.handle.clone()),
        parent(),
    )
    .await;
    let master =
        MailboxSender::spawn(MasterActor::new(MachineDriver::new(master_machine, outbound.clone())?), parent()).await;
    let (is_idle, duty) = (watch::Sender::new(false), watch::Sender::new(Duty::default()));
    let worker_driver = MachineDriver::new(worker_machine, outbound.clone())?;
    let worker_actor = WorkerActor { driver: worker_driver, executor, is_idle: is_idle.clone(), duty: duty.clone() };
    let worker = MailboxSender::spawn(worker_actor, parent()).await;
    let client = ClientHandle::spawn(MachineDriver::new(client_machine, outbound.clone())?, parent()).await;
    outbound.connect(LocalActors {
        election: Some(election.clone()),
        master: Some(master),
        worker: Some(worker),
        client: client.mailbox.clone(),
    });
    let (known_addresses, join_addresses) = watch::channel(JoinAddresses::default());
    let join = settings.join.clone();
    let arguments =
        connector::Arguments { outbound: outbound.clone(), node, fatal: fatal.clone(), join, known_addresses };
    let connector = start_connector(arguments, &supervisor).await;

    // Step 4: start the async tasks that feed the actors, and send each state machine its first input.
    let role_reports = report_role_to_connector(mastership.subscribe(), connector.clone());
    tokio::spawn(fatal.guard("the watch of this node's role", role_reports));
    let voter_reports = report_voters_to_connector(views.voters.subscribe(), connector.clone());
    tokio::spawn(fatal.guard("the watch of the voters", voter_reports));
    let replica_actor = election.clone();
    tokio::spawn(async move {
        while let Some(reply) = history_requests.recv().await {
            replica_actor.send(election::Message::History(reply));
        }
    });
    let older_node = Arc::new(Notify::new());
    let floor_check = refuse_old_cluster(Arc::clone(&older_node), client.clone(), fatal.clone());
    tokio::spawn(fatal.guard("the check of the cluster version", floor_check));
    let kind = inbound::ProcessKind::Node { views, older_node };
    let inbound = inbound::run(node, inbox, outbound.clone(), Some(connector.clone()), kind);
    tokio::spawn(fatal.guard("the task that receives messages", inbound));
    // The other nodes may have been unreachable in step 1, so the check for a copy continues until there is a link.
    let insecure = matches!(settings.transport, Transport::Tcp { insecure: true, .. });
    let search =
        look_for_original(identity, history_source, tls, insecure, other_nodes, Arc::clone(&links), fatal.clone());
    tokio::spawn(fatal.guard("the search for a copy of this node", search));
    // This gives each state machine its first input.
    outbound.wake_all();
    if let Transport::Tcp { keyring: Some(keyring), .. } = &settings.transport {
        let admission =
            admission::run(credential_requests, token_workers_for_admission, client.clone(), keyring.clone());
        tokio::spawn(fatal.guard("the admission of workers", admission));
    }

    let parts = RuntimeParts {
        node,
        incarnation,
        address: links.address(),
        has_secret,
        outbound,
        history: history.as_ref().map(|history| history.handle(client.clone())),
        archive: archive.handle.clone(),
        client,
        store: store_thread.handle(),
        election,
        connector,
        join_addresses,
        mastership,
        calendar,
        is_idle,
        duty,
        fatal,
        timeout: settings.profile.election_timeout,
    };
    Ok(ActorThreadParts { parts, links, supervisor, store: store_thread, history, archive })
}

/// Closes the links with a leave message, then stops the actors, then the store. In this order, nothing is acknowledged
/// without the store.
pub(super) async fn end(inside: ActorThreadParts) {
    let ActorThreadParts { parts, links, supervisor, store, history, archive } = inside;
    // Tell the supervisor that the actors are about to end, so that it does not treat this as a failure.
    let _ = supervisor.cast(ShutdownFlag);
    links.shutdown().await;
    let _ = supervisor.stop_and_wait(None, Some(STOP_MAX)).await;
    if let Some(history) = history {
        // The store still locks the directory. If the disk hangs, the next start takes the tasks from the log.
        let _ = tokio::time::timeout(STOP_MAX, history.finish()).await;
    }
    let _ = tokio::time::timeout(STOP_MAX, archive.finish()).await;
    drop(parts);
    drop(store);
}

/// Opens and reads the store.
///
/// A damaged log is replaced by an empty one, and the node gets a new identity (F2 in `docs/internals/rules.md`). This
/// happens only if other nodes may hold the lost entries: some are known from the join list or from before the restart,
/// and this node was not the only voter. Otherwise the node would create an empty cluster, and the loss would not be
/// noticed.
fn open_store(settings: &Settings) -> Result<(Box<dyn LogStore>, Durable), StoreError> {
    let id_from_key = token_worker_id(settings);
    let new_node_id = || id_from_key.unwrap_or_else(|| NodeId(rand::random_range(1..=u64::MAX)));
    let may_have_other_voters = settings.join.len() > 1;
    match &settings.storage {
        Storage::Folder(folder) if may_have_other_voters || settings.had_others => {
            let (store, durable, replaced) =
                store::open_or_replace(folder, clock::unix_ms(), may_have_other_voters, new_node_id)?;
            if let Some(replaced) = replaced {
                tracing::error!("{replaced}; this node joins again as {}, with an empty log", durable.node);
            }
            Ok((Box::new(store), durable))
        }
        Storage::Folder(folder) => {
            let mut store = DiskStore::open(folder, clock::unix_ms(), new_node_id())?;
            let durable = store.load()?;
            Ok((Box::new(store), durable))
        }
        Storage::Memory => {
            let mut store = MemoryStore::new(new_node_id(), Incarnation(clock::unix_ms()));
            let durable = store.load()?;
            Ok((Box::new(store), durable))
        }
    }
}

/// Returns an error if the data directory contradicts the node's credentials or settings.
fn check_directory_fits(settings: &Settings, durable: &Durable) -> Result<(), StartError> {
    if let Some(expected) = token_worker_id(settings).filter(|worker| *worker != durable.node) {
        return Err(StartError::OtherWorker { found: durable.node, expected });
    }
    if let Some(why) = YieldNote::new(settings.storage.directory()).read() {
        return Err(StartError::Yielded(why));
    }
    // A "new successor" is a node that a recovery or a restore has just made the only voter of a new cluster.
    if settings.offer.never_votes && durable.is_new_successor() {
        return Err(StartError::MustVote);
    }
    Ok(())
}

fn state_machines(settings: &Settings, durable: Durable) -> StateMachines {
    let (node, incarnation, profile, now) = (durable.node, durable.incarnation, settings.profile, settings.clock.now());
    let (mut offer, gpu_ids) = (settings.offer.clone(), settings.gpu_ids.clone());
    offer.build = Some(settings.build.clone());
    StateMachines {
        replica: new_replica(settings, durable, now),
        master: master::Mastership::new(node, profile),
        worker: worker::Workers::new(worker::Config { node, incarnation, offer, gpu_ids, profile }, now),
        client: client::Client::new(client_config(node, /* local_replica */ true, profile, now)),
    }
}

fn new_replica(settings: &Settings, durable: Durable, now: Nanos) -> Replica {
    let is_log_lost = has_lost_its_log(settings, &durable);
    let config = replica::Config {
        node: durable.node,
        profile: settings.profile,
        name: settings.cluster.clone(),
        join: settings.join.clone(),
        voters: settings.voters,
        seed: rand::random(),
        cluster: ClusterId(rand::random()),
        replace_after: settings.replace_after,
        is_ephemeral: matches!(settings.storage, Storage::Memory),
        compaction: settings.compaction,
        speaks: settings.build.speaks,
    };
    let mut replica = Replica::new(config, durable, now).with_cron(settings.cron);
    if settings.offer.never_votes {
        replica.never_vote();
    }
    if is_log_lost {
        tracing::warn!(
            "this node was in a cluster and has no log: it waits for the other nodes, and creates no cluster while \
             its data directory has a file `members` or `*.damaged-*`"
        );
    }
    // A node that has lost its log must not bootstrap a cluster. Nor must a worker with a join token: its cluster
    // exists, because that cluster has issued its certificate.
    if is_log_lost || token_worker_id(settings).is_some() {
        replica.step(now, replica::Input::ClusterExists, &mut Effects::new());
    }
    replica
}

/// Returns true if the store belongs to no cluster, although the data directory shows that this node was in one. The
/// module comment lists the cases.
fn has_lost_its_log(settings: &Settings, durable: &Durable) -> bool {
    let has_damaged_log = settings.storage.directory().is_some_and(store::has_damaged_log);
    // A join list is "recalled" if it was saved by an earlier start, and the operator has given none for this one.
    let is_given_several_addresses = settings.join.len() > 1 && !settings.is_join_recalled;
    // `had_others` says that the node knew other nodes before it restarted.
    let expects_former_cluster = settings.had_others && !is_given_several_addresses;
    durable.genesis.is_none() && (expects_former_cluster || has_damaged_log)
}

async fn start_connector(
    arguments: connector::Arguments,
    supervisor: &ActorRef<ShutdownFlag>,
) -> ActorRef<connector::Message> {
    let name = child_name(supervisor, "connector");
    let spawned = Actor::spawn_linked(Some(name), connector::Connector, arguments, supervisor.get_cell()).await;
    let (connector, _) = spawned.expect("the name is unique, and the start cannot fail");
    connector
}

/// Returns the id of this node if it is a worker that has joined with a token. The id then follows from its key.
fn token_worker_id(settings: &Settings) -> Option<NodeId> {
    match &settings.transport {
        Transport::Tcp { keyring: Some(keyring), .. } => keyring.worker().map(NodeId),
        Transport::Tcp { keyring: None, .. } | Transport::Memory { .. } => None,
    }
}

fn identity(settings: &Settings, durable: &Durable) -> links::LinkIdentity {
    links::LinkIdentity {
        cluster_name: settings.cluster.clone(),
        cluster: durable.cluster(),
        node: durable.node,
        incarnation: durable.incarnation,
        role: if token_worker_id(settings).is_some() { links::LinkRole::Worker } else { links::LinkRole::Node },
    }
}

async fn open_links(
    settings: &Settings,
    identity: links::LinkIdentity,
    tls: Option<Arc<Tls>>,
    gate: JoinGate,
    history: HistorySource,
) -> Result<(Arc<dyn Links>, Inbox, Fatal), StartError> {
    Ok(match &settings.transport {
        Transport::Tcp { listen, advertise, insecure, .. } => {
            let (listen, advertise, insecure) = (*listen, *advertise, *insecure);
            let config = cluster::Config { identity, listen, advertise, secret: None, tls, insecure };
            let (links, inbox) = cluster::start(config).await?;
            // The gate admits the workers that join with a token.
            links.open_gate(gate);
            links.compare_histories(history);
            links.replace_stalled_links(&settings.profile);
            let fatal = links.fatal();
            (links as Arc<dyn Links>, inbox, fatal)
        }
        Transport::Memory { hub, address } => {
            let (links, inbox) = hub.join(identity, *address);
            (Arc::new(links) as Arc<dyn Links>, inbox, Fatal::default())
        }
    })
}

/// Tells the actor `Connector` whether this node votes, learns or holds no log. Begins when the node is in a cluster,
/// and repeats it after each change.
async fn report_role_to_connector(
    mut mastership: watch::Receiver<KnownMaster>,
    connector: ActorRef<connector::Message>,
) {
    let mut last_sent = None;
    loop {
        let KnownMaster { cluster, part: log_role, .. } = *mastership.borrow_and_update();
        let role = (cluster != ClusterId::NONE).then_some(log_role);
        if let Some(role) = role.filter(|_| role != last_sent) {
            last_sent = Some(role);
            if connector.cast(connector::Message::LogRole(role)).is_err() {
                return;
            }
        }
        if mastership.changed().await.is_err() {
            return;
        }
    }
}

/// Tells the actor `Connector` the voters, and repeats that after each change.
async fn report_voters_to_connector(
    mut voters: watch::Receiver<BTreeSet<NodeId>>,
    connector: ActorRef<connector::Message>,
) {
    loop {
        let current = voters.borrow_and_update().clone();
        if connector.cast(connector::Message::Voters(current)).is_err() || voters.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the callback that passes events of the store to the replica, directly from the store's thread.
fn on_store(outbound: Arc<OnceLock<Outbound>>) -> Box<dyn Fn(StoreEvent) + Send> {
    Box::new(move |event| {
        let input = match event {
            StoreEvent::Persisted { seq } => replica::Input::Persisted { seq },
            StoreEvent::Image(done) => replica::Input::ImageDone(done),
            StoreEvent::Failed { message } => replica::Input::StorageFailed { why: message },
        };
        outbound.get().expect("nothing is persisted before this is set").deliver(LocalInput::Replica(input));
    })
}

/// Returns the configuration of a client. `local_replica` is true inside a node, and false for a remote client.
pub(crate) fn client_config(node: NodeId, local_replica: bool, profile: Profile, now: Nanos) -> client::Config {
    client::Config {
        node,
        local_replica,
        // These are the lifetime of the client's session, and the wait for a response before it asks another node.
        ttl: profile.session * 10,
        timeout: profile.election_timeout * 2,
        // A random start, so that the numbers of an earlier process of this node are not used again. At least half of
        // the range is left.
        first_number: rand::random_range(1..=u64::MAX / 2),
        now,
    }
}

/// Limit for stopping the actors. After it, their thread ends without them.
const STOP_MAX: Duration = Duration::from_secs(2);
