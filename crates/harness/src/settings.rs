//! The settings of a cluster of processes.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use crate::error::{StartError, io};
use crate::netns::Network;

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
    /// True if only the first node offers the GPUs of this machine, so that no GPU is assigned by two nodes.
    pub has_one_gpu_node: bool,
    /// The profile for all timers: `dev`, `lan` or `wan`.
    pub profile: String,
    /// True if tasks may run commands.
    pub allow_exec: bool,
    /// True if the nodes host the demo actors.
    pub demo_actors: bool,
    /// The directory for the nodes' data and logs. By default a temporary directory, which is removed at the end.
    pub folder: Option<PathBuf>,
    /// True if the nodes have no data directory, and so no archive.
    pub is_ephemeral: bool,
    /// Additional flags for every node.
    pub flags: Vec<String>,
    /// The network in which the nodes run, instead of the machine's loopback interface. Each node has its own
    /// namespace. The nodes can be reached only from inside the network ([`Network::inside`]).
    pub network: Option<Arc<Network>>,
    /// The address at which the first node serves ZooKeeper clients. The others take the next ports. With port 0, all
    /// take free ones.
    pub zookeeper: Option<SocketAddr>,
    /// The address at which the first node serves HTTP, in the same way. By default, all take free ports.
    pub http: Option<SocketAddr>,
    /// True if each of the initial nodes runs in a Unix session of its own. With autogroups, Linux divides the CPUs
    /// between sessions, so workers that are added later cannot starve these nodes.
    pub is_detached: bool,
    /// True if [`Processes::partition`](crate::Processes::partition) works. That slows the links a little.
    pub has_partitions: bool,
    /// True if a test can inject faults such as a slow disk into each node, through the files in its
    /// [`Processes::conditions_directory`](crate::Processes::conditions_directory).
    pub has_conditions: bool,
    /// A program with its arguments that precedes the program of each node, and replaces itself with that program.
    pub wrapper: Vec<String>,
    /// The settings of the user's program, if `program` is an application that embeds a node. `None` if it is `tenure`.
    pub application: Option<Application>,
}

/// The settings of the user's program, which embeds a node or runs beside one. It reads the node's addresses from
/// environment variables.
#[derive(Clone, Debug, Default)]
pub struct Application {
    /// Its arguments.
    pub arguments: Vec<OsString>,
    /// Additional environment variables.
    pub variables: Vec<(OsString, OsString)>,
    /// The environment variables in which each process gets a port of its own.
    pub ports: Vec<String>,
    /// The environment variables in which each process gets a proxy of its own, each with the address or URL behind it.
    pub proxies: Vec<(String, String)>,
    /// Its working directory, or `None` to inherit the working directory of this process.
    pub directory: Option<PathBuf>,
}

impl Settings {
    /// Returns settings for `nodes` nodes of this binary, with one slot each, the `lan` profile, a temporary directory,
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
            has_partitions: false,
            has_conditions: false,
            is_ephemeral: false,
            wrapper: Vec::new(),
            application: None,
        })
    }
}
