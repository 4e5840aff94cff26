//! Clusters of child processes, for `dev`, `demo`, `bench` and the tests.
//!
//! Each process is one node, so a cluster on one machine is this binary, started several times. The processes are
//! real. They can be killed, stopped and continued, and they can be restarted with their data. They end when this
//! process ends, for any reason.
//!
//! # Invariants
//!
//! * No child outlives this process, not even after `kill -9`.
//! * A restarted node has the same addresses and the same data folder.
//! * Dropping a [`Processes`] kills every child and removes the folder, unless the folder is to be kept.

mod child;
mod launcher;
mod netns;
mod probe;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::cluster::status;
use api::diagnostic::{Code, Diagnostic};
use api::types::Status;
use child::Child;
pub use netns::{Network, NetworkError};
use nix::sys::signal::Signal;
use protocol::version::Version;
pub use sdk::os::ports::{Reserved as ReservedPort, reserve as reserve_ports};
use serde::de::DeserializeOwned;

/// The settings of a cluster to start.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The binary to start. By default the one that runs now.
    pub program: PathBuf,
    /// The cluster's name.
    pub cluster: String,
    /// The number of nodes.
    pub nodes: usize,
    /// The number of task slots of each node.
    pub slots: u32,
    /// True if only the first node offers the GPUs of this machine, so that none has two holders.
    pub has_one_gpu_node: bool,
    /// The profile for all timers: `dev`, `lan` or `wan`.
    pub profile: String,
    /// True if tasks may run commands.
    pub allow_exec: bool,
    /// True if the nodes host the [demo actors](crate::actors).
    pub demo_actors: bool,
    /// The folder for the nodes' data and logs. By default a temporary folder, which is removed at the end.
    pub folder: Option<PathBuf>,
    /// Additional flags for every node.
    pub flags: Vec<String>,
    /// The network in which the nodes run, instead of the machine's loopback interface. Each node has its own
    /// namespace. The nodes can be reached only from inside of the network ([`Network::inside`]).
    pub network: Option<Arc<Network>>,
    /// The address at which the first node answers the clients of ZooKeeper. The others take the next ports. With port 0,
    /// all take free ones.
    pub zookeeper: Option<SocketAddr>,
    /// The address at which the first node serves HTTP, in the same way. By default, all take free ports.
    pub http: Option<SocketAddr>,
    /// True if each of the first nodes leads a Unix session. With autogroups, Linux divides the processors between
    /// sessions, so workers that are added later cannot starve these nodes.
    pub is_detached: bool,
}

/// The reason why a cluster did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The operating system refused.
    #[error("{what}: {error}")]
    Io {
        /// The action that failed.
        what: String,
        /// The error of the operating system.
        error: std::io::Error,
    },
    /// A node ended before it was ready.
    #[error("{label} ended before it was ready ({status})")]
    Ended {
        /// The name of the node.
        label: String,
        /// The exit status of the node.
        status: String,
        /// The last lines that the node printed.
        log: Vec<String>,
    },
    /// A node was not ready in time.
    #[error("{label} is not ready after {waited:?}")]
    NotReady {
        /// The name of the node.
        label: String,
        /// The time that the node had.
        waited: Duration,
        /// The last lines that the node printed, and its own report about its readiness.
        log: Vec<String>,
    },
}

impl From<StartError> for Diagnostic {
    fn from(error: StartError) -> Self {
        let diagnostic = Self::new(Code::Fatal, error.to_string());
        match error {
            StartError::Io { .. } => diagnostic,
            StartError::Ended { log, .. } | StartError::NotReady { log, .. } => {
                log.into_iter().fold(diagnostic, Self::cause)
            }
        }
    }
}

/// A cluster of child processes.
#[derive(Debug)]
pub struct Processes {
    settings: Settings,
    nodes: Vec<Node>,
    folder: PathBuf,
    /// Removes the folder when it is dropped.
    temporary: Option<tempfile::TempDir>,
    /// Keeps other clusters from the ports of a node that is down.
    ports: Vec<ReservedPort>,
}

/// One node of the cluster.
#[derive(Debug)]
struct Node {
    label: String,
    link: SocketAddr,
    http: SocketAddr,
    zookeeper: Option<SocketAddr>,
    slots: u32,
    child: Option<Child>,
}

impl Settings {
    /// Returns settings for `nodes` nodes of this binary, with one slot each, the `lan` profile, a temporary folder,
    /// and no commands as tasks.
    ///
    /// # Errors
    ///
    /// If the path of this binary is not known.
    pub fn new(cluster: impl Into<String>, nodes: usize) -> Result<Self, StartError> {
        let program = std::env::current_exe().map_err(io("find this program"))?;
        Ok(Self {
            program,
            cluster: cluster.into(),
            nodes,
            slots: 1,
            has_one_gpu_node: false,
            profile: "lan".into(),
            allow_exec: false,
            demo_actors: false,
            folder: None,
            flags: Vec::new(),
            network: None,
            zookeeper: None,
            http: None,
            is_detached: false,
        })
    }
}

impl Processes {
    /// Starts all nodes and returns at once; [`Processes::ready`] waits for them.
    ///
    /// # Errors
    ///
    /// If no port is free, if the folder cannot be created, or if a process cannot be started.
    pub fn spawn(settings: Settings) -> Result<Self, StartError> {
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
        let for_nodes = if settings.network.is_none() { settings.nodes * 2 } else { 0 };
        let for_zookeeper = if settings.zookeeper.is_some_and(|first| first.port() == 0) { settings.nodes } else { 0 };
        let ports = reserve_ports(for_nodes + for_zookeeper).map_err(io("find free ports"))?;
        let mut free: Vec<SocketAddr> = ports.iter().map(|port| port.address).collect();
        let spare = free.split_off(for_nodes);
        let addresses = match &settings.network {
            None => free,
            Some(network) => {
                let hosts = (0..settings.nodes).map(|index| network.address(index));
                hosts.flat_map(|address| PORTS.map(|port| SocketAddr::new(address, port))).collect()
            }
        };
        let nodes = addresses
            .chunks_exact(2)
            .enumerate()
            .map(|(index, pair)| Node {
                label: format!("n{}", index + 1),
                link: pair[0],
                http: settings.http.map_or(pair[1], |first| nth_address(first, index, || pair[1].port())),
                zookeeper: settings.zookeeper.map(|first| nth_address(first, index, || spare[index].port())),
                slots: settings.slots,
                child: None,
            })
            .collect();
        let mut processes = Self { settings, nodes, folder, temporary, ports };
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
            while self.nodes[index].child.is_some() && !self.is_ready(index).await {
                self.check_start(index, begin.elapsed(), timeout).await?;
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// Waits until no node reports a cluster version that is older than the newest one of this program. Before that, a
    /// new cluster refuses schedules, limits and workers over HTTP. Returns false if that takes longer than `timeout`,
    /// for example because a node runs an older program.
    pub async fn upgraded(&self, timeout: Duration) -> bool {
        let begin = Instant::now();
        for index in 0..self.nodes.len() {
            let is_older = |status: Status| status.version.is_some_and(|version| version < Version::NEWEST.0);
            while self.status(index).await.is_some_and(is_older) {
                if begin.elapsed() >= timeout {
                    return false;
                }
                tokio::time::sleep(POLL).await;
            }
        }
        true
    }

    async fn check_start(&mut self, index: usize, waited: Duration, timeout: Duration) -> Result<(), StartError> {
        let node = &mut self.nodes[index];
        let Some(child) = &mut node.child else { return Ok(()) };
        let label = node.label.clone();
        let mut log = child.last_lines(LINES_SHOWN);
        if let Some(status) = child.ended() {
            return Err(StartError::Ended { label, status: status.to_string(), log });
        }
        if waited > timeout {
            if let Ok((_, text)) = probe::get(node.http, "/readyz?verbose", PROBE_TIMEOUT).await {
                log.extend(text.lines().take(LINES_SHOWN).map(str::to_owned));
            }
            return Err(StartError::NotReady { label, waited: timeout, log });
        }
        Ok(())
    }

    /// Returns true if this node reports that it is ready.
    pub async fn is_ready(&self, index: usize) -> bool {
        matches!(probe::get(self.nodes[index].http, "/readyz", PROBE_TIMEOUT).await, Ok((200, _)))
    }

    /// Returns the answer of exactly this node to `GET path`, if the status is 200 and the body is the JSON of a `T`.
    pub async fn get<T: DeserializeOwned>(&self, index: usize, path: &str) -> Option<T> {
        ask(self.nodes[index].http, path).await
    }

    /// Returns the status of exactly this node, if it answers.
    pub async fn status(&self, index: usize) -> Option<Status> {
        self.get(index, &status::STATUS.path(())).await
    }

    /// Starts an ephemeral node on the loopback interface, which joins the original nodes. Returns its index.
    pub(crate) fn add_worker(&mut self, slots: u32) -> Result<usize, StartError> {
        let ports = reserve_ports(2).map_err(io("find free ports"))?;
        let (index, link, http) = (self.nodes.len(), ports[0].address, ports[1].address);
        self.ports.extend(ports);
        self.nodes.push(Node { label: format!("n{}", index + 1), link, http, zookeeper: None, slots, child: None });
        self.restart(index)?;
        Ok(index)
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
        let mut args = self.arguments(index);
        change(&mut args);
        let log = self.log(index);
        // A cleaner of temporary files may have removed the folder.
        std::fs::create_dir_all(&self.folder).map_err(io(format!("create {}", self.folder.display())))?;
        let mut wrapper = self.settings.network.as_ref().map_or(Vec::new(), |network| network.wrapper(index));
        let program = program.unwrap_or(&self.settings.program);
        if self.settings.is_detached && index < self.settings.nodes {
            let (program, parent) = (program.display().to_string(), std::process::id().to_string());
            wrapper.extend([program, cli::shell::parent::VERB.into(), parent, "--detach".into(), "--".into()]);
        }
        let child = Child::spawn(program, &wrapper, &args, &log).map_err(io(format!("start {}", program.display())))?;
        self.nodes[index].child = Some(child);
        Ok(())
    }

    /// Kills a node with SIGKILL, and waits until it has ended.
    pub fn kill(&mut self, index: usize) {
        self.nodes[index].child = None;
    }

    /// Kills all nodes with SIGKILL, before it waits for any of them.
    pub fn kill_all(&mut self) {
        let all: Vec<usize> = (0..self.nodes.len()).collect();
        self.kill_together(&all);
    }

    /// Kills these nodes with SIGKILL, before it waits for any of them.
    pub(crate) fn kill_together(&mut self, indexes: &[usize]) {
        for &index in indexes {
            self.signal(index, Signal::SIGKILL);
        }
        for &index in indexes {
            self.kill(index);
        }
    }

    /// Asks all nodes to shut down, and waits until they have ended. Kills the nodes that take longer than
    /// `timeout`. Returns true if all nodes ended successfully.
    pub async fn terminate(&mut self, timeout: Duration) -> bool {
        for index in 0..self.nodes.len() {
            // A frozen process gets the signal only when it continues.
            self.signal(index, Signal::SIGTERM);
            self.signal(index, Signal::SIGCONT);
        }
        let begin = Instant::now();
        while self.nodes.iter_mut().any(Node::is_alive) && begin.elapsed() < timeout {
            tokio::time::sleep(POLL).await;
        }
        let is_well = |node: &mut Node| {
            node.child.as_mut().is_none_or(|child| child.ended().is_some_and(|status| status.success()))
        };
        let all_well = self.nodes.iter_mut().all(is_well);
        self.kill_all();
        all_well
    }

    /// Freezes a node, whatever it is doing.
    pub fn pause(&mut self, index: usize) {
        self.signal(index, Signal::SIGSTOP);
    }

    /// Continues a frozen node.
    pub fn resume(&mut self, index: usize) {
        self.signal(index, Signal::SIGCONT);
    }

    /// Asks one node to shut down, and does not wait.
    pub fn ask_to_end(&mut self, index: usize) {
        self.signal(index, Signal::SIGTERM);
    }

    fn signal(&mut self, index: usize, signal: Signal) {
        if let Some(child) = &mut self.nodes[index].child {
            child.signal(signal);
        }
    }

    /// Returns true if the process of a node runs or is frozen.
    pub fn is_alive(&mut self, index: usize) -> bool {
        self.nodes[index].is_alive()
    }

    /// Returns the exit status and the last lines of a node that has ended without being killed from here.
    pub fn ended(&mut self, index: usize) -> Option<(String, Vec<String>)> {
        let child = self.nodes[index].child.as_mut()?;
        child.ended().map(|status| (status.to_string(), child.last_lines(LINES_SHOWN)))
    }

    /// Keeps the folder at the end, even if it is temporary.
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

    /// Returns the HTTP addresses of all nodes.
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

    /// Returns the folder with the data and the logs.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the addresses at which the nodes answer the clients of ZooKeeper, if they do.
    #[must_use]
    pub fn zookeepers(&self) -> Vec<SocketAddr> {
        self.nodes.iter().filter_map(|node| node.zookeeper).collect()
    }

    /// Returns the path of the file with everything that a node has printed, also before restarts.
    #[must_use]
    pub fn log(&self, index: usize) -> PathBuf {
        self.folder.join(format!("{}.log", self.nodes[index].label))
    }

    fn arguments(&self, index: usize) -> Vec<String> {
        let node = &self.nodes[index];
        let is_added = index >= self.settings.nodes;
        let join: Vec<_> = self.nodes.iter().take(self.settings.nodes).map(|node| node.link.to_string()).collect();
        let mut args: Vec<String> = ["node", "--cluster", &self.settings.cluster].map(String::from).into();
        if is_added {
            args.push("--ephemeral".into());
        } else {
            args.extend(["--data".into(), self.folder.join(&node.label).display().to_string()]);
        }
        args.extend(["--listen".into(), node.link.to_string(), "--http".into(), node.http.to_string()]);
        // A single node has no other node to join.
        args.extend((is_added || join.len() > 1).then(|| format!("--join={}", join.join(","))));
        args.extend(["--label".into(), format!("name={}", node.label)]);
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
    fn is_alive(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| child.ended().is_none())
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        // All at once. Otherwise the remaining nodes would elect a new master while the others are killed.
        self.kill_all();
    }
}

/// Returns the address that is `index` ports after `first`. If `first` has port 0, the address has a free port.
fn nth_address(first: SocketAddr, index: usize, free: impl FnOnce() -> u16) -> SocketAddr {
    let port = if first.port() == 0 { free() } else { first.port().saturating_add(index as u16) };
    SocketAddr::new(first.ip(), port)
}

/// Returns the answer of exactly this address to `GET path`, if the status is 200 and the body is the JSON of a `T`.
pub async fn ask<T: DeserializeOwned>(http: SocketAddr, path: &str) -> Option<T> {
    match probe::get(http, path, PROBE_TIMEOUT).await {
        Ok((200, body)) => serde_json::from_str(&body).ok(),
        _ => None,
    }
}

/// Adds the failed action to an error of the operating system.
fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> StartError {
    let what = what.into();
    move |error| StartError::Io { what: format!("cannot {what}"), error }
}

/// Pause between two checks of a process. It is short compared to everything that is waited for.
const POLL: Duration = Duration::from_millis(10);

/// The ports for links and for HTTP if each node has a namespace of its own.
const PORTS: [u16; 2] = [7400, 8400];

/// Number of times that a cluster is started before a port in use is an error.
const START_TRIES: u32 = 3;

/// Number of lines of a log that an error shows.
const LINES_SHOWN: usize = 8;

/// Time limit for one request to a node.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
