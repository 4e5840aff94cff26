//! The cluster that a benchmark measures, with its client.
//!
//! Most benchmarks begin by creating a `Rig`, which starts the nodes as child processes and connects to them. A
//! *network* is a set of Linux network namespaces, one for each node. Without one, the nodes use loopback. The
//! constructors differ as follows:
//!
//! * `start` is the usual cluster of three nodes, and `spawn` starts three nodes without waiting until they are ready.
//! * `with_actors` hosts the demo actors, and `of_voters` has nodes that run no tasks.
//! * `with` can add a secret and a network, and `on` puts any number of nodes on a network.
//! * `find` starts nothing, and connects to the running cluster that `--node` names.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tenure_api::client::Cluster;
use tenure_api::cluster::status;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::Role;
use tenure_harness::{Network, Processes, Settings};
use tenure_protocol::Profile;
use tenure_sdk::client::Client;
use tenure_sdk::remote::ClientSettings;

use super::usage::ProcessUsage;

/// A cluster and a client of it.
pub(super) struct Rig {
    pub(super) client: Client,
    /// The processes of the cluster, if the benchmark has started them.
    pub(super) processes: Option<Processes>,
}

impl Rig {
    /// Starts a cluster and waits until it is ready. Each node runs up to `slots` tasks concurrently.
    pub(super) async fn start(slots: u32) -> Result<Self, Diagnostic> {
        Self::on_loopback(settings(slots)?).await
    }

    /// Starts a cluster whose nodes host the demo actors.
    pub(super) async fn with_actors() -> Result<Self, Diagnostic> {
        Self::on_loopback(Settings { demo_actors: true, ..Settings::new(CLUSTER, NODES)? }).await
    }

    async fn on_loopback(settings: Settings) -> Result<Self, Diagnostic> {
        let processes = Processes::start(settings, TIMEOUT).await?;
        let client = connect(CLUSTER, processes.links(), false).await?;
        Ok(Self { client, processes: Some(processes) })
    }

    /// Starts a cluster, optionally with the secret in a file, and optionally on a network. The caller must be inside
    /// that network. [`Rig::client_of`] does not know the secret.
    pub(super) async fn with(
        slots: u32,
        secret: Option<&Path>,
        network: Option<Arc<Network>>,
    ) -> Result<Self, Diagnostic> {
        Self::with_secret(Settings { network, ..settings(slots)? }, secret).await
    }

    /// Starts voters without slots, each with its own share of the CPUs.
    pub(super) async fn of_voters(secret: &Path) -> Result<Self, Diagnostic> {
        Self::with_secret(Settings { is_detached: true, ..settings(0)? }, Some(secret)).await
    }

    async fn with_secret(mut settings: Settings, secret: Option<&Path>) -> Result<Self, Diagnostic> {
        settings.flags = secret.iter().map(|file| format!("--secret={}", file.display())).collect();
        let processes = Processes::start(settings, TIMEOUT).await?;
        let client_settings = client_settings(CLUSTER, &processes.links(), processes.is_on_network());
        let client = match secret {
            Some(file) => Client::connect_with_secret(client_settings, file).await,
            None => Client::connect_with(client_settings).await,
        };
        let client = client.map_err(|error| error.diagnostic().clone())?.timeout(TIMEOUT);
        Ok(Self { client, processes: Some(processes) })
    }

    /// Starts a cluster of `nodes` nodes on a network. The caller must be inside that network.
    pub(super) async fn on(network: Arc<Network>, nodes: usize) -> Result<Self, Diagnostic> {
        let mut settings = Settings::new(CLUSTER, nodes)?;
        settings.network = Some(network);
        let processes = Processes::start(settings, TIMEOUT).await?;
        let client = connect(CLUSTER, processes.links(), true).await?;
        Ok(Self { client, processes: Some(processes) })
    }

    /// Returns another client, which knows only this node.
    pub(super) async fn client_of(&self, index: usize) -> Result<Client, Diagnostic> {
        let processes = self.own()?;
        connect(CLUSTER, vec![processes.link(index)], processes.is_on_network()).await
    }

    /// Starts the processes of a cluster, and does not wait until they are ready.
    pub(super) async fn spawn() -> Result<Self, Diagnostic> {
        let processes = Processes::spawn(Settings::new(CLUSTER, NODES)?)?;
        let client = connect(CLUSTER, processes.links(), false).await?;
        Ok(Self { client, processes: Some(processes) })
    }

    /// Connects to the cluster with these HTTP addresses.
    pub(super) async fn find(cluster: &Cluster) -> Result<Self, Diagnostic> {
        let status = cluster.fetch(status::STATUS.at(())).await?;
        let answer = cluster.fetch(status::MEMBERS.at(())).await?;
        let links: Vec<SocketAddr> =
            answer.members.iter().filter_map(|member| member.link.as_ref()?.parse().ok()).collect();
        Ok(Self { client: connect(&status.cluster, links, false).await?, processes: None })
    }

    /// Returns the index of the working master, as the master itself reports it.
    pub(super) async fn master(&self) -> Result<usize, Diagnostic> {
        let processes = self.own()?;
        let begin = Instant::now();
        while begin.elapsed() < TIMEOUT {
            for index in 0..processes.len() {
                if let Some(status) = processes.status(index).await
                    && status.role == Role::Leader
                    && status.master_is_fresh
                {
                    return Ok(index);
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Err(Diagnostic::new(Code::NoQuorum, format!("no master within {} s", TIMEOUT.as_secs())))
    }

    /// Returns the id of a node.
    pub(super) async fn node(&self, index: usize) -> Result<String, Diagnostic> {
        let processes = self.own()?;
        let status = processes.status(index).await;
        let silent = || Diagnostic::new(Code::Unreachable, format!("{} does not answer", processes.label(index)));
        status.map(|status| status.node).ok_or_else(silent)
    }

    /// Restarts the nodes that were killed, and waits until the cluster is complete and idle.
    pub(super) async fn mend(&mut self) -> Result<(), Diagnostic> {
        let processes = self.own_mut()?;
        for index in 0..processes.len() {
            if !processes.is_alive(index) {
                processes.restart(index)?;
            }
        }
        processes.ready(TIMEOUT).await?;
        // The worker of a restarted node gets work only after the master has opened its session.
        let begin = Instant::now();
        while begin.elapsed() < TIMEOUT {
            match self.client.nodes().await {
                Ok(members) if members.len() >= NODES => break,
                _ => tokio::time::sleep(LOOK_EVERY).await,
            }
        }
        tokio::time::sleep(REST).await;
        Ok(())
    }

    /// Returns the usage of all nodes together so far, if the benchmark has started them.
    pub(super) fn usage(&self) -> Option<ProcessUsage> {
        self.processes.as_ref().map(ProcessUsage::of_all)
    }

    /// Returns the processes of the cluster. Fails if the benchmark has not started them itself, but uses `--node`.
    pub(super) fn own(&self) -> Result<&Processes, Diagnostic> {
        self.processes.as_ref().ok_or_else(not_ours)
    }

    pub(super) fn own_mut(&mut self) -> Result<&mut Processes, Diagnostic> {
        self.processes.as_mut().ok_or_else(not_ours)
    }
}

/// Connects to the nodes of a benchmark. They have a secret if `TENURE_SECRET_FILE` is set.
pub(super) async fn open(settings: ClientSettings) -> Result<Client, Diagnostic> {
    let client = match std::env::var_os("TENURE_SECRET_FILE") {
        Some(file) => Client::connect_with_secret(settings, file).await,
        None => Client::connect_with(settings).await,
    };
    client.map_err(|error| error.diagnostic().clone())
}

async fn connect(cluster: &str, links: Vec<SocketAddr>, insecure: bool) -> Result<Client, Diagnostic> {
    Ok(open(client_settings(cluster, &links, insecure)).await?.timeout(TIMEOUT))
}

/// Returns the settings of a client.
fn client_settings(cluster: &str, links: &[SocketAddr], insecure: bool) -> ClientSettings {
    let nodes = links.iter().map(ToString::to_string).collect();
    ClientSettings { cluster: cluster.to_owned(), nodes, profile: Profile::LAN, insecure }
}

/// Returns the settings of a cluster whose nodes run up to `slots` tasks concurrently.
fn settings(slots: u32) -> Result<Settings, Diagnostic> {
    let mut settings = Settings::new(CLUSTER, NODES)?;
    settings.allow_exec = true;
    settings.slots = slots;
    Ok(settings)
}

fn not_ours() -> Diagnostic {
    Diagnostic::new(Code::Usage, "this benchmark needs a cluster that it has started itself")
}

pub(super) const CLUSTER: &str = "bench";

pub(super) const NODES: usize = 3;

const TIMEOUT: Duration = Duration::from_secs(30);

const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Pause between two rounds. After it, all links are up again and every session was renewed.
const REST: Duration = Duration::from_millis(700);
