//! A cluster of child processes, each of which runs one node.
//!
//! `tenure dev`, the demo, benchmarks and tests use it. This file starts the processes and observes them. `faults.rs`
//! kills, freezes and partitions them. A child is either the binary `tenure`, which gets its settings as flags, or an
//! *application* that embeds a node, and gets them in environment variables.
//!
//! # Invariants
//!
//! * No child outlives this process, not even after `kill -9`.
//! * A restarted node has the same addresses and the same data directory.
//! * Dropping a [`Processes`] kills every child and removes the directory, unless the directory is to be kept.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use tenure_api::cluster::status;
use tenure_api::types::Status;

use crate::child::{Child, LINES_SHOWN};
use crate::error::{StartError, io};
use crate::probe::{self, PROBE_TIMEOUT, ask};
use crate::settings::Settings;
use crate::wiring::Wiring;
use crate::{ReservedPort, reserve_ports};

/// A cluster of child processes.
#[derive(Debug)]
pub struct Processes {
    pub(crate) settings: Settings,
    pub(crate) nodes: Vec<Node>,
    folder: PathBuf,
    /// Removes the directory when it is dropped.
    temporary: Option<tempfile::TempDir>,
    /// The reserved ports, so that no other cluster takes the ports of a node that is down.
    ports: Vec<ReservedPort>,
}

/// One node of the cluster.
#[derive(Debug)]
pub(crate) struct Node {
    label: String,
    link: SocketAddr,
    http: SocketAddr,
    zookeeper: Option<SocketAddr>,
    /// If the process is an application that embeds the node: the application's own ports, and its proxies.
    pub(crate) wiring: Wiring,
    program: PathBuf,
    slots: u32,
    is_ephemeral: bool,
    pub(crate) child: Option<Child>,
    pub(crate) is_paused: bool,
    /// The nodes from which a partition separates this one.
    pub(crate) unreachable: BTreeSet<usize>,
}

impl Processes {
    /// Starts all nodes and returns immediately; [`Processes::ready`] waits for them.
    ///
    /// # Errors
    ///
    /// If no port is free, if the directory cannot be created, or if a process cannot be started.
    pub fn spawn(settings: Settings) -> Result<Self, StartError> {
        // Use the given directory, or else a temporary one.
        let temporary = match settings.folder {
            Some(_) => None,
            None => {
                Some(tempfile::Builder::new().prefix("tenure-").tempdir().map_err(io("create a temporary directory"))?)
            }
        };
        let folder = match (&settings.folder, &temporary) {
            (Some(folder), _) => folder.clone(),
            (None, Some(temporary)) => temporary.path().to_owned(),
            (None, None) => unreachable!("one of the two was just made"),
        };
        std::fs::create_dir_all(&folder).map_err(io(format!("create {}", folder.display())))?;

        // Reserve the ports. Each node needs one for links and one for HTTP, unless it has its own network namespace
        // and uses the fixed `PORTS`. It needs a third one if the settings ask for a ZooKeeper port, but leave its
        // number open.
        let node_port_count = if settings.network.is_none() { settings.nodes * 2 } else { 0 };
        let zookeeper_port_count =
            if settings.zookeeper.is_some_and(|first| first.port() == 0) { settings.nodes } else { 0 };
        let ports = reserve_ports(node_port_count + zookeeper_port_count).map_err(io("find free ports"))?;
        let mut free: Vec<SocketAddr> = ports.iter().map(|port| port.address).collect();
        let zookeeper_ports = free.split_off(node_port_count);
        let addresses: Vec<SocketAddr> = match &settings.network {
            None => free,
            Some(network) => {
                let hosts = (0..settings.nodes).map(|index| network.address(index));
                hosts.flat_map(|address| PORTS.map(|port| SocketAddr::new(address, port))).collect()
            }
        };

        // Describe the nodes. `addresses` has a pair for each: its address for links, and its address for HTTP. If the
        // settings have an address for the first node, the other nodes get the following ports instead.
        let mut processes = Self { settings, nodes: Vec::new(), folder, temporary, ports };
        for (index, pair) in addresses.as_chunks::<2>().0.iter().enumerate() {
            let Settings { http, zookeeper, .. } = processes.settings;
            let node = processes.push_node(pair[0], pair[1])?;
            node.http = http.map_or(pair[1], |first| nth_address(first, index, || pair[1].port()));
            node.zookeeper = zookeeper.map(|first| nth_address(first, index, || zookeeper_ports[index].port()));
        }

        // `restart` also starts a node for the first time.
        for index in 0..processes.nodes.len() {
            processes.restart(index)?;
        }
        Ok(processes)
    }

    /// Starts all nodes and waits until all are ready. Tries again if another program has taken a port in the
    /// meantime. If the future is dropped, the started processes are killed.
    ///
    /// # Errors
    ///
    /// See [`Processes::spawn`] and [`Processes::ready`].
    pub async fn start(settings: Settings, timeout: Duration) -> Result<Self, StartError> {
        let mut tries = 0;
        loop {
            let mut processes = Self::spawn(settings.clone())?;
            tries += 1;
            match processes.ready(timeout).await {
                Ok(()) => return Ok(processes),
                Err(StartError::Ended { log, .. })
                    if tries < START_TRIES && log.iter().any(|line| line.contains("port-in-use")) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until every running node reports that it is ready: it has joined, and there are a working master and a
    /// quorum.
    ///
    /// # Errors
    ///
    /// If a node ends or takes longer than `timeout`.
    pub async fn ready(&mut self, timeout: Duration) -> Result<(), StartError> {
        let begin = Instant::now();
        for index in 0..self.nodes.len() {
            while self.nodes[index].child.is_some() && !(self.is_ready(index).await && self.is_serving(index).await) {
                self.check_and_pause(index, begin.elapsed(), timeout).await?;
            }
        }
        Ok(())
    }

    /// Returns true if the application accepts connections at all its own ports. A plain node has none, and passes.
    async fn is_serving(&self, index: usize) -> bool {
        self.nodes[index].wiring.closed_port().await.is_none()
    }

    /// Fails if this node has ended, or if the wait for it has taken too long. Otherwise waits for a moment. If the
    /// nodes are embedded in an application, it fails if any of them has ended.
    async fn check_and_pause(&mut self, index: usize, waited: Duration, timeout: Duration) -> Result<(), StartError> {
        // An application whose last process fails would otherwise leave the first one waiting for it.
        let watched = if self.settings.application.is_some() { 0..self.nodes.len() } else { index..index + 1 };
        for index in watched {
            if let Some((status, mut log)) = self.ended(index) {
                // For an application, add the likely cause to its last lines.
                let exit = self.nodes[index].child.as_mut().and_then(Child::ended);
                if self.settings.application.is_some() && exit.is_some_and(|status| status.success()) {
                    log.push(IN_FOREGROUND.into());
                } else if self.settings.application.is_some() && !self.data_directory(index).exists() {
                    log.push(UNUSED_DIRECTORY.into());
                }
                return Err(StartError::Ended { label: self.label(index).to_owned(), status, log });
            }
        }
        if waited > timeout {
            return Err(self.not_ready(index, timeout).await);
        }
        tokio::time::sleep(POLL).await;
        Ok(())
    }

    /// Returns the error for a node that is not ready in time, with the likely cause.
    pub(crate) async fn not_ready(&self, index: usize, waited: Duration) -> StartError {
        let node = &self.nodes[index];
        let mut log = node.child.as_ref().map_or_else(Vec::new, Child::last_lines);
        match (probe::get(node.http, "/readyz?verbose", PROBE_TIMEOUT).await, node.wiring.closed_port().await) {
            (Err(_), _) if self.settings.application.is_some() => log.push(NO_NODE.into()),
            (Ok((200, _)), Some(port)) => log.push(format!("the program does not listen at its port {port}")),
            (Ok((_, text)), _) => log.extend(text.lines().take(LINES_SHOWN).map(str::to_owned)),
            (Err(_), _) => {}
        }
        StartError::NotReady { label: node.label.clone(), waited, log }
    }

    /// Returns true if this node reports that it is ready.
    pub async fn is_ready(&self, index: usize) -> bool {
        matches!(probe::get(self.nodes[index].http, "/readyz", PROBE_TIMEOUT).await, Ok((200, _)))
    }

    /// Returns the response of exactly this node to `GET path`, if the status is 200 and the body is the JSON of a `T`.
    pub async fn get<T: DeserializeOwned>(&self, index: usize, path: &str) -> Option<T> {
        ask(self.nodes[index].http, path).await
    }

    /// Returns the status of exactly this node, if it responds.
    pub async fn status(&self, index: usize) -> Option<Status> {
        self.get(index, &status::STATUS.path(())).await
    }

    /// Starts an ephemeral node on the loopback interface, which joins the original nodes. Returns its index.
    ///
    /// # Errors
    ///
    /// If no port is free, or if the process cannot be started.
    pub fn add_worker(&mut self, slots: u32) -> Result<usize, StartError> {
        self.add(|node| (node.slots, node.is_ephemeral) = (slots, true))
    }

    /// Starts one more node like the original ones. Returns its index.
    ///
    /// # Errors
    ///
    /// See [`Processes::add_worker`].
    pub fn add_node(&mut self) -> Result<usize, StartError> {
        self.add(|_| {})
    }

    fn add(&mut self, change: impl FnOnce(&mut Node)) -> Result<usize, StartError> {
        let (index, addresses) = (self.nodes.len(), self.reserve(2)?);
        change(self.push_node(addresses[0], addresses[1])?);
        self.restart(index)?;
        Ok(index)
    }

    fn push_node(&mut self, link: SocketAddr, http: SocketAddr) -> Result<&mut Node, StartError> {
        let index = self.nodes.len();
        let wiring = Wiring::new(self.settings.application.clone().unwrap_or_default())?;
        self.nodes.push(Node {
            label: format!("n{}", index + 1),
            link,
            http,
            zookeeper: None,
            wiring,
            program: self.settings.program.clone(),
            slots: self.settings.slots,
            is_ephemeral: self.settings.is_ephemeral,
            child: None,
            is_paused: false,
            unreachable: BTreeSet::new(),
        });
        // A killed `tenure dev --data` may have left a partition behind.
        let _ = std::fs::remove_dir_all(self.partition_directory(index));
        Ok(&mut self.nodes[index])
    }

    fn reserve(&mut self, count: usize) -> Result<Vec<SocketAddr>, StartError> {
        let ports = reserve_ports(count).map_err(io("find free ports"))?;
        let addresses = ports.iter().map(|port| port.address).collect();
        self.ports.extend(ports);
        Ok(addresses)
    }

    /// Sets the binary that a node runs from its next start on.
    pub fn set_program(&mut self, index: usize, program: PathBuf) {
        self.nodes[index].program = program;
    }

    /// Starts a node, or restarts it with the data that it has left.
    ///
    /// # Errors
    ///
    /// If the process cannot be started.
    pub fn restart(&mut self, index: usize) -> Result<(), StartError> {
        self.start_with(index, None, |_| {})
    }

    /// Restarts a node with another binary, as an upgrade does. The node keeps its data and its addresses.
    ///
    /// # Errors
    ///
    /// If the process cannot be started.
    pub fn restart_as(&mut self, index: usize, program: &Path) -> Result<(), StartError> {
        self.start_with(index, Some(program), |_| {})
    }

    /// Restarts a node without a join list, so that it can find the others only through its data.
    ///
    /// # Errors
    ///
    /// If the process cannot be started.
    pub fn restart_alone(&mut self, index: usize) -> Result<(), StartError> {
        self.start_with(index, None, |arguments| arguments.retain(|argument| !argument.starts_with("--join=")))
    }

    /// Restarts a node with additional flags, which hold for this start only.
    ///
    /// # Errors
    ///
    /// If the process cannot be started.
    pub fn restart_with_flags(&mut self, index: usize, flags: &[&str]) -> Result<(), StartError> {
        self.start_with(index, None, |arguments| arguments.extend(flags.iter().map(|flag| (*flag).to_owned())))
    }

    fn start_with(
        &mut self,
        index: usize,
        program: Option<&Path>,
        change: impl FnOnce(&mut Vec<String>),
    ) -> Result<(), StartError> {
        self.kill(index);
        // A program that cleans up temporary files may have removed the directory.
        std::fs::create_dir_all(&self.folder).map_err(io(format!("create {}", self.folder.display())))?;
        let program = program.unwrap_or(&self.nodes[index].program);
        let mut command = self.wrapped(index, program);
        // The configuration file of this machine belongs to another node.
        command
            .env_remove("TENURE_CONFIG")
            .env_remove(tenure_platform::partition::VARIABLE)
            .env_remove(tenure_platform::conditions::VARIABLE);
        if self.settings.has_partitions {
            command.env(tenure_platform::partition::VARIABLE, self.partition_directory(index));
        }
        if self.settings.has_conditions {
            command.env(tenure_platform::conditions::VARIABLE, self.conditions_directory(index));
        }
        match &self.settings.application {
            Some(_) => self.configure(index, &mut command),
            None => {
                let mut arguments = self.arguments(index);
                change(&mut arguments);
                command.args(arguments);
            }
        }
        let child = Child::spawn(command, &self.log(index)).map_err(io(format!("start {}", program.display())))?;
        self.nodes[index].child = Some(child);
        Ok(())
    }

    /// Returns the command that runs the program of a node, in its network namespace and its Unix session.
    fn wrapped(&self, index: usize, program: &Path) -> Command {
        let mut wrapper = self.settings.network.as_ref().map_or(Vec::new(), |network| network.wrapper(index));
        wrapper.extend_from_slice(&self.settings.wrapper);
        // A hidden subcommand of the program starts the node in a new Unix session, and still ties it to this process.
        // Only the original nodes are detached, and not those that are added later.
        if self.settings.is_detached && index < self.settings.nodes {
            let (program, parent) = (program.display().to_string(), std::process::id().to_string());
            wrapper.extend([
                program,
                tenure_sdk::handler::exec::WRAPPER.into(),
                parent,
                "--detach".into(),
                "--".into(),
            ]);
        }
        let Some((first, rest)) = wrapper.split_first() else { return Command::new(program) };
        let mut command = Command::new(first);
        command.args(rest).arg(program);
        command
    }

    /// Prepares the command of an application that embeds a node: it gets the node's settings in environment variables,
    /// and its own arguments.
    fn configure(&self, index: usize, command: &mut Command) {
        let node = &self.nodes[index];
        command
            .env("TENURE_CLUSTER", &self.settings.cluster)
            .env("TENURE_DATA", self.data_directory(index))
            .env("TENURE_LISTEN", node.link.to_string())
            .env("TENURE_ADVERTISE", node.link.to_string())
            .env("TENURE_HTTP", node.http.to_string())
            .env("TENURE_JOIN", self.join_list(index).unwrap_or_else(|| node.link.to_string()))
            .env("TENURE_LABEL", format!("name={}", node.label));
        node.wiring.configure(command);
    }

    /// Returns the addresses that a node joins, which are the addresses of the original nodes. Returns `None` for the
    /// first node of a cluster of one.
    fn join_list(&self, index: usize) -> Option<String> {
        let join: Vec<_> = self.nodes.iter().take(self.settings.nodes).map(|node| node.link.to_string()).collect();
        (index >= self.settings.nodes || join.len() > 1).then(|| join.join(","))
    }

    /// Returns true if the process of a node runs or is frozen.
    pub fn is_alive(&mut self, index: usize) -> bool {
        self.nodes[index].is_alive()
    }

    /// Returns the exit status and the last lines of a node that has ended without being killed from here.
    pub fn ended(&mut self, index: usize) -> Option<(String, Vec<String>)> {
        let child = self.nodes[index].child.as_mut()?;
        child.ended().map(|status| (status.to_string(), child.last_lines()))
    }

    /// Keeps the directory at the end, even if it is temporary.
    pub fn keep_folder(&mut self) {
        if let Some(temporary) = self.temporary.take() {
            self.folder = temporary.keep();
        }
    }

    /// Returns the number of nodes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns true if there are no nodes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns the name of a node.
    #[must_use]
    pub fn label(&self, index: usize) -> &str {
        &self.nodes[index].label
    }

    /// Returns the process id of a node. `None` if the node was killed from here.
    #[must_use]
    pub fn pid(&self, index: usize) -> Option<u32> {
        self.nodes[index].child.as_ref().map(Child::pid)
    }

    /// Returns the address at which other nodes, and clients of the library, reach a node.
    #[must_use]
    pub fn link(&self, index: usize) -> SocketAddr {
        self.nodes[index].link
    }

    /// Returns the address at which a node serves HTTP.
    #[must_use]
    pub fn http(&self, index: usize) -> SocketAddr {
        self.nodes[index].http
    }

    /// Returns the HTTP addresses of all nodes. The name is the plural of `http`, and does not mean HTTPS.
    #[must_use]
    pub fn https(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.http.to_string()).collect()
    }

    /// Returns the link addresses of all nodes.
    #[must_use]
    pub fn links(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.link).collect()
    }

    /// Returns true if the nodes run in the namespaces of a network, and not on the loopback interface.
    #[must_use]
    pub fn is_on_network(&self) -> bool {
        self.settings.network.is_some()
    }

    /// Returns the directory with the data and the logs.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the addresses at which the nodes serve ZooKeeper clients, if they do.
    #[must_use]
    pub fn zookeepers(&self) -> Vec<SocketAddr> {
        self.nodes.iter().filter_map(|node| node.zookeeper).collect()
    }

    /// Returns the path of the file with everything that a node has printed, also before restarts.
    #[must_use]
    pub fn log(&self, index: usize) -> PathBuf {
        self.folder.join(format!("{}.log", self.nodes[index].label))
    }

    /// Returns the data directory of a node.
    #[must_use]
    pub fn data_directory(&self, index: usize) -> PathBuf {
        self.folder.join(&self.nodes[index].label)
    }

    /// Returns the directory that lists the ports that a node cannot reach.
    pub(crate) fn partition_directory(&self, index: usize) -> PathBuf {
        self.folder.join(format!("{}.unreachable", self.nodes[index].label))
    }

    /// Returns the directory in which a test puts the files that inject [conditions](tenure_platform::conditions) into
    /// a node, such as a slow log or stalled writes.
    #[must_use]
    pub fn conditions_directory(&self, index: usize) -> PathBuf {
        self.folder.join(format!("{}.conditions", self.nodes[index].label))
    }

    fn arguments(&self, index: usize) -> Vec<String> {
        let node = &self.nodes[index];
        let mut args: Vec<String> = ["node", "--cluster", &self.settings.cluster].map(String::from).into();
        if node.is_ephemeral {
            args.push("--ephemeral".into());
        } else {
            args.extend(["--data".into(), self.data_directory(index).display().to_string()]);
        }
        args.extend(["--listen".into(), node.link.to_string(), "--http".into(), node.http.to_string()]);
        args.extend(self.join_list(index).map(|list| format!("--join={list}")));
        if !self.settings.flags.iter().any(|flag| flag.starts_with("--label=name=")) {
            args.extend(["--label".into(), format!("name={}", node.label)]);
        }
        args.extend(["--slots".into(), node.slots.to_string()]);
        args.extend((self.settings.has_one_gpu_node && index > 0).then(|| "--gpus=0".into()));
        args.extend(["--profile".into(), self.settings.profile.clone()]);
        args.extend(node.zookeeper.map(|address| format!("--zookeeper={address}")));
        args.extend(self.settings.allow_exec.then(|| "--allow-exec".into()));
        args.extend(self.settings.demo_actors.then(|| "--demo-actors".into()));
        args.extend(self.settings.network.is_some().then(|| "--insecure".into()));
        args.extend(self.settings.flags.iter().cloned());
        args
    }
}

impl Node {
    pub(crate) fn is_alive(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| child.ended().is_none())
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        // Kills all nodes together. Otherwise the remaining nodes would elect a new master while the others are killed.
        self.kill_all();
    }
}

/// Returns the address that is `index` ports after `first`. If `first` has port 0, the address has a free port.
fn nth_address(first: SocketAddr, index: usize, free: impl FnOnce() -> u16) -> SocketAddr {
    let port = if first.port() == 0 { free() } else { first.port().saturating_add(index as u16) };
    SocketAddr::new(first.ip(), port)
}

/// Pause between two checks of a process. It is short compared to everything that is waited for.
pub(crate) const POLL: Duration = Duration::from_millis(10);

/// The ports for links and for HTTP if each node has a namespace of its own.
const PORTS: [u16; 2] = [7400, 8400];

/// Number of times that a cluster is started before a port in use is an error.
const START_TRIES: u32 = 3;

/// The advice for an application that ends successfully before it is ready.
const IN_FOREGROUND: &str = "the program must keep running in the foreground until it gets SIGTERM";

/// The likely cause if an application runs, but has no node at the address that it was given.
const NO_NODE: &str = "no node answers: the program must call `configure_from_env()` on the builder of its node";

/// The likely cause if an application ends, and has not created the data directory that it was given.
const UNUSED_DIRECTORY: &str =
    "if the copies have collided, call `configure_from_env()`, which gives each its own addresses and data directory";
