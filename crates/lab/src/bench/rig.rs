//! The cluster that a benchmark measures, with its client.
//!
//! A benchmark begins by creating a `Rig`. `start` starts the nodes as child processes and connects to them, whereas
//! `find` connects to the running cluster that `--node` names.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tenure_api::client::Cluster;
use tenure_api::cluster::status;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::Role;
use tenure_harness::{Processes, Settings};
use tenure_protocol::Profile;
use tenure_sdk::client::Client;
use tenure_sdk::remote::ClientSettings;

use super::usage::ProcessUsage;

/// A cluster and a client of it.
pub struct Rig {
    pub client: Client,
    /// The processes of the cluster, if the benchmark has started them.
    pub processes: Option<Processes>,
}

impl Rig {
    /// Starts a cluster, optionally with the secret in a file, and waits until it is ready. If the settings have a
    /// network, the caller must be inside it.
    pub async fn start(mut settings: Settings, secret: Option<&Path>) -> Result<Self, Diagnostic> {
        settings.flags.extend(secret.map(|file| format!("--secret={}", file.display())));
        let processes = Processes::start(settings, TIMEOUT).await?;
        let client = connect(CLUSTER, &processes.links(), processes.is_on_network(), secret).await?;
        Ok(Self { client, processes: Some(processes) })
    }

    /// Connects to the cluster with these HTTP addresses.
    pub(super) async fn find(cluster: &Cluster) -> Result<Self, Diagnostic> {
        let status = cluster.fetch(status::STATUS.at(())).await?;
        let answer = cluster.fetch(status::MEMBERS.at(())).await?;
        let links: Vec<SocketAddr> =
            answer.members.iter().filter_map(|member| member.link.as_ref()?.parse().ok()).collect();
        Ok(Self { client: connect(&status.cluster, &links, false, None).await?, processes: None })
    }

    /// Returns the index of the working master, as the master itself reports it.
    pub async fn master(&self) -> Result<usize, Diagnostic> {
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
    pub async fn mend(&mut self) -> Result<(), Diagnostic> {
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
    pub fn own(&self) -> Result<&Processes, Diagnostic> {
        self.processes.as_ref().ok_or_else(not_ours)
    }

    pub fn own_mut(&mut self) -> Result<&mut Processes, Diagnostic> {
        self.processes.as_mut().ok_or_else(not_ours)
    }
}

/// Returns a client of the nodes with these link addresses. Without `secret`, it uses the one in `TENURE_SECRET_FILE`,
/// as the nodes do.
pub async fn connect(
    cluster: &str,
    links: &[SocketAddr],
    insecure: bool,
    secret: Option<&Path>,
) -> Result<Client, Diagnostic> {
    let nodes = links.iter().map(ToString::to_string).collect();
    let settings = ClientSettings { cluster: cluster.to_owned(), nodes, profile: Profile::LAN, insecure };
    let client = match secret.map(PathBuf::from).or_else(|| std::env::var_os("TENURE_SECRET_FILE").map(PathBuf::from)) {
        Some(file) => Client::connect_with_secret(settings, file).await,
        None => Client::connect_with(settings).await,
    };
    Ok(client.map_err(|error| error.diagnostic().clone())?.timeout(TIMEOUT))
}

/// Returns the settings of a cluster whose nodes run up to `slots` tasks concurrently.
pub fn settings(slots: u32) -> Result<Settings, Diagnostic> {
    let mut settings = Settings::new(CLUSTER, NODES)?;
    settings.allow_exec = true;
    settings.slots = slots;
    Ok(settings)
}

fn not_ours() -> Diagnostic {
    Diagnostic::new(Code::Usage, "this benchmark needs a cluster that it has started itself")
}

pub const CLUSTER: &str = "bench";

pub const NODES: usize = 3;

/// Slots per node: enough for all tasks in flight, so that the cluster is measured and not its slots.
pub const SLOTS_MANY: u32 = 128;

/// Slots per node: more than the CPUs of a small machine, because the tasks of a failover wait or do nothing.
pub const SLOTS_FEW: u32 = 8;

const TIMEOUT: Duration = Duration::from_secs(30);

const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Pause between two rounds. After it, all links are up again and every session was renewed.
const REST: Duration = Duration::from_millis(700);
