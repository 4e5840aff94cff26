//! The start of a node: its actors, gossip, background tasks and servers, in the order in which they need each other.
//!
//! The builder checks the settings, and passes them to `Node::start` as a `LaunchPlan`. This file only creates the
//! parts and connects them. The *service thread* runs the node's background tasks and its HTTP server, apart from both
//! the actors' thread and the application's runtime. The *file service* copies and fetches the files of tasks, on a
//! second such thread.
//!
//! `begin` is one long sequence of seven numbered steps, each of which can be read alone. Step 3 starts the actors, and
//! returns `node_runtime`. The later steps connect the other parts to the actors through its handles:
//!
//! | handle | purpose |
//! |---|---|
//! | `mastership()` | a channel with what this node knows about its cluster and the master |
//! | `probe()` | reads the status of the replica |
//! | `traces()` | a view of the linked peers and of the worker's session; it is unrelated to tracing |
//! | `output()` | exchanges task logs, outputs and files with other nodes |
//! | `worker_feed()`, `membership_feed()` | pass inputs and news about members to the actors |

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_actors::store::spare;
use tenure_actors::{
    Clock, Fatal, HistorySettings, KnownMaster, MemberUpdate, NodeRuntime, NoteFiles, Settings, Storage, Transport,
};
use tenure_api::address;
use tenure_api::types::short;
use tenure_membership::Membership;
use tenure_protocol::archive::WantedSettings;
use tenure_protocol::effects::Part;
use tenure_protocol::replica::Compaction;
use tenure_protocol::version::Build;
use tenure_protocol::{ClusterId, NodeId, Profile};
use tenure_sdk::actors::host::{ActorHosts, Hosted};
use tenure_sdk::client::Client;
use tenure_sdk::error::StartError;
use tenure_sdk::handler::outputs::OutputStore;
use tenure_sdk::handler::task::RawHandler;
use tenure_sdk::handler::task_logs;
use tenure_sdk::handler::task_logs::TaskLogs;
use tenure_sdk::os::service_thread::ServiceThread;
use tenure_sdk::os::{ports, process_watch};
use tenure_sdk::start;
use tenure_sdk::tasks::attached::SessionWatcher;
use tenure_security::Keyring;
use tenure_state::WorkerOffer;
use tokio::sync::watch;

use super::directory::MemberDirectory;
use super::node_internals::NodeInternals;
use super::{LocalBackend, Node};
use crate::cluster::alarms::{self, Alarms};
use crate::cluster::folder::NameFile;
use crate::cluster::join_list::{JoinList, StartupJoinList};
use crate::cluster::member_file::MemberFile;
use crate::cluster::members::Sightings;
use crate::cluster::node_access::{NodeAccess, NodeIdentity};
use crate::cluster::reach::WithoutGossip;
use crate::cluster::readiness_state::Readiness;
use crate::cluster::self_check::SelfCheck;
use crate::cluster::{gossip, joining, member_file, secrets, waiting};
use crate::files::history::ClusterHistory;
use crate::files::peers::Peers;
use crate::files::store::Store;
use crate::files::{Files, Parts};
use crate::http::HttpServer;
use crate::http::access::protection;
use crate::start_errors;
use crate::tasks::executor::Handlers;
use crate::tasks::history;
use crate::tasks::http_workers::HttpWorkers;
use crate::zookeeper;

/// Checked settings of a node that is about to start.
pub(crate) struct LaunchPlan {
    pub(crate) cluster: String,
    pub(crate) storage: Storage,
    pub(crate) listen: SocketAddr,
    pub(crate) advertise: Option<SocketAddr>,
    pub(crate) http: Option<protection::HttpSettings>,
    pub(crate) advertise_http: Option<SocketAddr>,
    /// The port for the ZooKeeper clients.
    pub(crate) zookeeper: Option<zookeeper::Bound>,
    pub(crate) hosts: protection::HostNames,
    pub(crate) join: Vec<String>,
    pub(crate) voters: Option<u8>,
    pub(crate) offer: WorkerOffer,
    pub(crate) gpu_ids: Vec<String>,
    pub(crate) profile: Profile,
    pub(crate) handlers: BTreeMap<String, Arc<dyn RawHandler>>,
    pub(crate) hosted: Vec<Hosted>,
    pub(crate) outputs: Arc<OutputStore>,
    pub(crate) store: Option<Store>,
    pub(crate) keyring: Option<Arc<Keyring>>,
    pub(crate) join_token: Option<PathBuf>,
    pub(crate) is_insecure: bool,
    pub(crate) replace_after: Duration,
    pub(crate) compaction: Compaction,
    pub(crate) build: Build,
    pub(crate) task_logs: task_logs::LogLimits,
    pub(crate) history: HistorySettings,
    pub(crate) archive: WantedSettings,
    pub(crate) is_tracing: bool,
}

impl Node {
    /// Starts a node. The future is boxed here, because a program that embeds a node would otherwise compile all of its
    /// asynchronous code once more.
    pub(crate) fn start(plan: LaunchPlan) -> BoxFuture<'static, Result<Self, StartError>> {
        Self::begin(plan).boxed()
    }

    /// Starts the parts of a node, each after the parts that it needs.
    async fn begin(mut plan: LaunchPlan) -> Result<Self, StartError> {
        log_test_switches();

        // Step 1: the service threads, and the executor (`handlers`), which runs the attempts of tasks.
        // Any part can stop the node by recording the reason in `fatal`.
        let fatal = Fatal::default();
        let service_thread = ServiceThread::start(fatal.clone()).map_err(start_errors::thread)?;
        let file_thread = ServiceThread::named("tenure-files", fatal.clone()).map_err(start_errors::thread)?;
        let zone = plan.offer.zone().map(str::to_owned);
        let kinds: BTreeSet<String> = plan.offer.kinds.clone();
        let runtime = tokio::runtime::Handle::current();
        // An attached task is one that ends when the session of its client ends. The executor asks for such sessions to
        // be watched through `attachments`, and step 6 serves these requests.
        let (attachments, attachment_requests) = SessionWatcher::new();
        let http_workers = Arc::new(HttpWorkers::new(&plan.offer));
        let handlers = Handlers::new(plan.cluster.clone(), plan.handlers, runtime).tracing(plan.is_tracing);
        let directory = plan.storage.directory();
        let log_directory = directory.map(|directory| directory.join(spare::TASK_LOGS));
        let task_logs = TaskLogs::start(log_directory, plan.task_logs, fatal.clone()).map_err(start_errors::thread)?;
        let handlers = handlers.attached(attachments);
        let handlers = handlers.relaying_to(Arc::clone(&http_workers), service_thread.handle().clone());
        let handlers = Arc::new(handlers.logging_to(task_logs.clone()));

        // Step 2: the credentials and the join list, from the data directory.
        if let Some(directory) = directory {
            // Finish a recovery of this directory, if one was interrupted.
            tenure_actors::store::complete_recovery(directory).map_err(|error| start::node_runtime(error.into()))?;
        }
        // Refuse a directory that belongs to a cluster with another name.
        let name_file = directory.map(NameFile::new);
        name_file.as_ref().map_or(Ok(()), |file| file.check(&plan.cluster)).map_err(StartError::new)?;
        // A node without the cluster's secret may be a worker that joins with a token.
        let credentials = match plan.keyring {
            Some(_) => None,
            None => joining::open(&plan.cluster, directory, plan.join_token.take(), &plan.offer.label)
                .await
                .map_err(StartError::new)?,
        };
        if let Some(credentials) = &credentials {
            plan.keyring = Some(credentials.keyring(&plan.cluster).map_err(StartError::new)?);
            if plan.join.is_empty() {
                plan.join.clone_from(&credentials.addresses);
            }
        }
        // The background checks publish the problems that they find as alarms. They are spawned in the steps 4 and 5.
        let (alarm_sender, alarms) = watch::channel(Alarms::default());
        let alarm_checks = alarms::watch(directory.map(ToOwned::to_owned), plan.keyring.clone(), alarm_sender.clone());
        let member_file = directory.map(MemberFile::new);
        // The members that this node knew before it restarted.
        let saved_members = member_file.as_ref().map_or_else(Vec::new, MemberFile::read);
        // If no join list is given for this start, the one that an earlier start has saved is used (`is_recalled`).
        let startup_join_list = StartupJoinList::new(directory, JoinList { addresses: plan.join, voters: plan.voters });
        let JoinList { addresses: join, voters } = startup_join_list.list;

        // Step 3: the actors.
        // Gossip must use the same port as the links, because other nodes expect it there. If the port is 0, one free
        // port is reserved for both, until membership binds it.
        let (listen, reserved_udp_port) = if plan.listen.port() == 0 {
            let held = ports::hold(plan.listen.ip()).map_err(|error| start_errors::no_port(&error))?;
            (held.address, Some(held.datagrams))
        } else {
            (plan.listen, None)
        };
        let advertise = plan.advertise.map(|addr| address::with_port(addr, listen.port()));
        let settings = Settings {
            cluster: plan.cluster.clone(),
            storage: plan.storage,
            transport: Transport::Tcp { listen, advertise, keyring: plan.keyring.clone(), insecure: plan.is_insecure },
            join: join.clone(),
            is_join_recalled: startup_join_list.is_recalled,
            // No cluster can have a voter at a port that was chosen just now.
            founding_delay: if plan.listen.port() == 0 { Duration::ZERO } else { FOUNDING_DELAY },
            // A node that knew other nodes belongs to their cluster, even if its own log is lost.
            had_others: !saved_members.is_empty() || startup_join_list.is_damaged,
            known: saved_members.iter().map(|member| member.link).collect(),
            // Small files that the next start reads: the join list, and the cluster's name once it is bootstrapped.
            notes: NoteFiles {
                at_start: startup_join_list.note.into_iter().collect(),
                at_genesis: name_file.iter().map(|file| file.note(&plan.cluster)).collect(),
            },
            voters,
            profile: plan.profile,
            offer: plan.offer.clone(),
            gpu_ids: plan.gpu_ids,
            replace_after: plan.replace_after,
            history: HistorySettings { interpret: history::interpret, ..plan.history },
            archive: plan.archive,
            cron: tenure_api::cron::next,
            compaction: plan.compaction,
            build: plan.build,
            clock: Clock::default(),
        };
        // The actors need the handlers to start, but the handlers need a client and the file service, which in turn
        // need the actors. So these two are empty cells, which are filled further down.
        let (client_of_handlers, files_of_handlers) = (handlers.client(), handlers.files());
        let node_runtime = NodeRuntime::start(settings, handlers).await.map_err(start::node_runtime)?;
        let worker_feed = node_runtime.worker_feed();
        http_workers.connect(move |input| worker_feed.tell(input));

        // Step 4: gossip and the background checks.
        let http = plan.http.as_ref().and_then(|http| http.listener.local_addr().ok());
        let link = node_runtime.address();
        let http = http.map(|http| address::advertised_http(http, plan.advertise_http, link));
        let name = if plan.offer.label.is_empty() { short(node_runtime.node()) } else { plan.offer.label };
        let identity = NodeIdentity {
            node: node_runtime.node(),
            incarnation: node_runtime.incarnation(),
            cluster: plan.cluster,
            name,
            link,
            http,
            kinds,
            is_ephemeral: member_file.is_none(),
            is_observer: plan.zookeeper.is_some(),
            never_votes: plan.offer.never_votes,
        };
        let mut keys = plan.keyring.as_ref().map(|keyring| keyring.subscribe());
        // The *tags* are what this node tells others about itself through gossip. At first they say that it is in no
        // cluster and stores no log (`Part::Outside`). `publish_tags` updates them.
        let tags = gossip::tags(&identity, ClusterId::NONE, Part::Outside, secrets::tag(keys.as_mut()));
        let mut join_addresses = node_runtime.join_addresses();
        // A slow name server delays this by two seconds at most. An error means that the node has stopped already.
        let resolved =
            join_addresses.wait_for(|list| list.is_complete).await.map(|list| list.clone()).unwrap_or_default();
        let gossip_settings = gossip::GossipSettings {
            profile: plan.profile,
            listen,
            join: &resolved,
            known: &saved_members,
            keyring: plan.keyring.as_ref(),
            is_insecure: plan.is_insecure,
        };
        // Frees the UDP port just before gossip binds it.
        drop(reserved_udp_port);
        let (membership, events) = gossip::start(&identity, &gossip_settings, tags)?;

        // Spawn the background tasks that need gossip. The first argument of `spawn` names each task.
        if let (Some(credentials), Some(keyring)) = (credentials, &plan.keyring) {
            let links =
                resolved.addresses.iter().copied().chain(saved_members.iter().map(|member| member.link)).collect();
            let renewal = joining::keep_renewed(credentials, Arc::clone(keyring), membership.clone(), links);
            service_thread.spawn("the renewal of the certificate", renewal);
        }
        let membership_feed = node_runtime.membership_feed();
        // Tells the actors about the members that this node saved before it restarted.
        saved_members
            .iter()
            .for_each(|member| membership_feed.tell(MemberUpdate::Was { node: member.node, link: member.link }));
        service_thread.spawn(
            "the watch of the join list",
            gossip::follow_names(join_addresses, saved_members, membership.clone()),
        );
        // `Sightings` distributes the events of gossip to the streams of `Node::members`.
        let sightings = Arc::new(Sightings::new(&membership));
        let gossip_reader = gossip::forward_events(
            events,
            membership.clone(),
            node_runtime.membership_feed(),
            node_runtime.mastership(),
            Arc::clone(&sightings),
        );
        if let Some(member_file) = member_file {
            let changes = sightings.members(&membership);
            service_thread.spawn(
                "the writer of the member file",
                member_file::keep_updated(member_file, membership.clone(), changes, node_runtime.mastership()),
            );
        }
        service_thread.spawn("the checks of the disk and the certificate", alarm_checks);
        let tag_updates =
            gossip::publish_tags(identity.clone(), node_runtime.mastership(), keys, alarms, membership.clone());
        service_thread.spawn("the update of the gossip tags", tag_updates);
        if let Some(file) = name_file {
            service_thread.spawn(
                "the writer of the cluster's name",
                restore_cluster_name(file, identity.cluster.clone(), node_runtime.mastership()),
            );
        }

        // Step 5: the file service, and the checks of the disk, the links and the outputs.
        let (peers, mastership) = (peers_of(&node_runtime, &membership, plan.profile), node_runtime.mastership());
        let history = ClusterHistory::new(node_runtime.history(), peers.clone(), mastership.clone());
        let parts = Parts {
            outputs: plan.outputs,
            logs: task_logs.clone(),
            store: plan.store,
            history,
            archive: node_runtime.archive(),
            peers,
            mastership,
            zone,
        };
        let files = Files::start(parts, plan.history.keep, &file_thread);
        let worker_feed = node_runtime.worker_feed();
        let self_check = SelfCheck {
            profile: plan.profile,
            probe: node_runtime.probe(),
            traces: node_runtime.traces(),
            store: node_runtime.store(),
            tell_worker: Box::new(move |input| worker_feed.tell(input)),
            membership: membership.clone(),
            alarms: alarm_sender.clone(),
            without_gossip: watch::Sender::new(WithoutGossip::new()),
        };
        // The check publishes the nodes that gossip does not reach.
        let without_gossip = self_check.without_gossip.subscribe();
        service_thread.spawn("the check of the disk's speed and of the links", self_check.run());
        file_thread.spawn("the checks of the outputs", alarms::watch_files(files.clone(), alarm_sender));
        files_of_handlers.set(Arc::downgrade(&files)).expect("a node starts once");

        // Step 6: the client, and the hosts of the application's actors.
        let local = LocalBackend::new(&node_runtime).watched(&node_runtime).reading(&files);
        let client = Client::new(Arc::new(local), plan.profile);
        client_of_handlers.set(client.clone()).expect("a node starts once");
        service_thread.spawn("the watch of attached tasks", attachment_requests.serve(client.clone()));
        watch_client_processes(identity.node, &client, &service_thread);
        let is_leaving = AtomicBool::new(false);
        let (probe, mastership) = (node_runtime.probe(), node_runtime.mastership());
        let hosts = ActorHosts::start(&client, &identity.name, plan.hosted);
        let readiness = Readiness::new(Some(node_runtime.store()), hosts.joining());
        // Other nodes read this node's task logs through this exchange.
        let output = node_runtime.output();
        if let Some(output) = &output {
            let logs = task_logs.clone();
            output.serve(move |asked, view| {
                let logs = logs.clone();
                async move { logs.read_view(asked.attempt, view, asked.offset, asked.wait).await }
            });
        }

        // Collect the parts that the servers and the methods of `Node` use.
        let inside = Arc::new(NodeInternals {
            identity,
            client,
            probe,
            traces: node_runtime.traces(),
            join_addresses: node_runtime.join_addresses(),
            without_gossip,
            membership,
            mastership,
            calendar: node_runtime.calendar(),
            sightings,
            is_leaving,
            join,
            readiness,
            keyring: plan.keyring.clone(),
            http_workers,
            task_logs,
            output,
            files,
            read_only_since: OnceLock::new(),
        });
        let node: Arc<dyn NodeAccess> = inside.clone();
        service_thread.spawn("the report of a waiting node", waiting::log_until_ready(Arc::downgrade(&node)));
        service_thread
            .spawn("the reader of gossip", until_leaving(gossip_reader, Arc::downgrade(&node), fatal.clone()));

        // Step 7: the ZooKeeper and HTTP servers.
        let certificate = plan.keyring.clone().map(|keyring| (keyring, &plan.hosts));
        let zookeeper = plan
            .zookeeper
            .map(|port| port.serve(node.clone(), certificate, &node_runtime, plan.profile, fatal.clone()));
        let zookeeper = zookeeper.transpose().map_err(start_errors::thread)?;
        let server = match plan.http {
            Some(http) => Some(HttpServer::start(http, node, plan.keyring, service_thread.handle())?),
            None => None,
        };
        Ok(Self {
            hosts,
            inside,
            node_runtime,
            server,
            zookeeper,
            fatal,
            _service_thread: service_thread,
            _file_thread: file_thread,
        })
    }
}

/// Logs the environment variables that let a test inject faults into this node.
fn log_test_switches() {
    if tenure_platform::partition::is_possible() {
        tracing::info!("a test can partition this node, because {} is set", tenure_platform::partition::VARIABLE);
    }
    if tenure_platform::conditions::are_possible() {
        tracing::info!(
            "a test can inject faults of this node's disk, because {} is set",
            tenure_platform::conditions::VARIABLE
        );
    }
}

/// Starts the server that ends the session of a local client process when that process dies, or logs why it cannot.
fn watch_client_processes(node: NodeId, client: &Client, service_thread: &ServiceThread) {
    match process_watch::WatchServer::open(node) {
        Ok(server) => service_thread.spawn("the watch of client processes", server.serve(client.clone())),
        Err(_) if tenure_platform::is_portable() => {
            tracing::info!("only Linux can watch client processes: the session of a killed one ends when it expires")
        }
        Err(error) => {
            tracing::warn!(
                %error,
                "cannot watch client processes on this machine: their sessions end only when they expire"
            )
        }
    }
}

/// Returns the handle through which the file service reaches other nodes. It has a client of its own, because the
/// node's client in turn uses the file service.
fn peers_of(node_runtime: &NodeRuntime, membership: &Membership, profile: Profile) -> Peers {
    let client = Client::new(Arc::new(LocalBackend::new(node_runtime)), profile);
    let (traces, mastership) = (node_runtime.traces(), node_runtime.mastership());
    let directory = MemberDirectory { membership: membership.clone(), traces, mastership };
    Peers::new(node_runtime.node(), client, Arc::new(directory), node_runtime.output())
}

/// Restores the cluster's name in the data directory if it is missing there, once the node has heard from a master of
/// that cluster.
async fn restore_cluster_name(file: NameFile, cluster: String, mut mastership: watch::Receiver<KnownMaster>) {
    if mastership.wait_for(|now| now.cluster != ClusterId::NONE && now.leader.is_some()).await.is_ok() {
        // This fails only if the node is stopping.
        let _ = tokio::task::spawn_blocking(move || file.restore(&cluster)).await;
    }
}

/// Runs the reader of gossip events, which ends when the gossip thread ends. If the node is not shutting down at that
/// time, this is a fatal error.
async fn until_leaving(gossip: impl Future<Output = ()>, node: Weak<dyn NodeAccess>, fatal: Fatal) {
    gossip.await;
    if node.upgrade().is_some_and(|node| !node.is_leaving()) {
        fatal.raise("the thread of gossip has ended");
    }
}

/// The time for which a node waits for a call from an existing cluster, before it creates one alone. Voters dial the
/// address of an absent voter more than ten times a second.
const FOUNDING_DELAY: Duration = Duration::from_millis(300);
