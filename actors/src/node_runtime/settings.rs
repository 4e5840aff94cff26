//! The settings of a node, and the reasons why it may not start with them.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tenure_protocol::archive::WantedSettings;
use tenure_protocol::version::Build;
use tenure_protocol::{NodeId, Profile, replica};
use tenure_security::Keyring;
use tenure_state::WorkerOffer;

use crate::clock::Clock;
use crate::links::{cluster, memory};
use crate::store::{NoteFile, StoreError};
use crate::task_history::HistorySettings;

/// Settings of a node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The cluster's name.
    pub cluster: String,
    /// Location of the node's data.
    pub storage: Storage,
    /// The network to the other nodes.
    pub transport: Transport,
    /// The join list, in the same order on every node. If it is empty, the node creates a cluster of its own.
    pub join: Vec<String>,
    /// True if no join list was given for this start, so the saved one of an earlier start is used.
    pub is_join_recalled: bool,
    /// True if the node knew other nodes before it restarted. It then belongs to their cluster, even if its own log is
    /// lost.
    pub had_others: bool,
    /// The time for which the node waits for a call from an existing cluster, before it creates one alone.
    pub founding_delay: Duration,
    /// Small files that are written next to the log.
    pub notes: NoteFiles,
    /// Addresses at which other nodes listened before the restart. They are asked whether this data directory is a copy
    /// in use.
    pub known: Vec<SocketAddr>,
    /// The wanted number of voters. Read only when this node creates a cluster.
    pub voters: Option<u8>,
    /// The timers.
    pub profile: Profile,
    /// The tasks that the node offers to run.
    pub offer: WorkerOffer,
    /// The ids of the GPUs that it offers, without duplicates.
    pub gpu_ids: Vec<String>,
    /// Time that a voter may be unreachable before another member replaces it.
    pub replace_after: Duration,
    /// The function that computes the scheduled times of cron expressions.
    pub cron: tenure_state::NextDate,
    /// Rules for snapshots: when to write one, and how many older log entries to keep.
    pub compaction: replica::Compaction,
    /// The bounds of the task history. A node without a data directory keeps none.
    pub history: HistorySettings,
    /// The settings that this node proposes for the archive.
    pub archive: WantedSettings,
    /// The build of this node, which is reported to the other nodes.
    pub build: Build,
    /// The clock of the node's timers.
    pub clock: Clock,
}

/// Small files of the data directory that the next start reads. If one cannot be written, the node stops.
#[derive(Clone, Debug, Default)]
pub struct NoteFiles {
    /// Files that are durable before the node opens its links.
    pub at_start: Vec<NoteFile>,
    /// Files that are written when the node joins or creates a cluster, and are durable before it reports that.
    pub at_genesis: Vec<NoteFile>,
}

/// Location of a node's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Storage {
    /// A directory, which is created if it does not exist.
    Folder(PathBuf),
    /// Memory only. After a restart, the node has a new identity.
    Memory,
}

impl Storage {
    /// Returns the data directory, if the node has one.
    #[must_use]
    pub fn directory(&self) -> Option<&Path> {
        match self {
            Self::Folder(directory) => Some(directory.as_path()),
            Self::Memory => None,
        }
    }
}

/// The network between the nodes.
#[derive(Clone)]
pub enum Transport {
    /// TCP.
    Tcp {
        /// The address to listen at. Port 0 picks a free port.
        listen: SocketAddr,
        /// The keys that encrypt all connections. Without them, connections are unencrypted.
        keyring: Option<Arc<Keyring>>,
        /// The address that other nodes use, if it is not the one to listen at.
        advertise: Option<SocketAddr>,
        /// True if unencrypted connections may leave the machine.
        insecure: bool,
    },
    /// Links inside this process, for tests.
    Memory {
        /// The network.
        hub: memory::Hub,
        /// The node's address on this network. `None` picks one.
        address: Option<SocketAddr>,
    },
}

impl std::fmt::Debug for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Tcp { listen, advertise, keyring, insecure } => {
                let encrypted = keyring.is_some();
                write!(f, "Tcp({listen}, advertise: {advertise:?}, encrypted: {encrypted}, insecure: {insecure})")
            }
            Self::Memory { address, .. } => write!(f, "Memory({address:?})"),
        }
    }
}

/// The reason why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The timers of the profile contradict each other. The text says how.
    #[error("inconsistent profile: {0}")]
    Profile(String),
    /// The data directory cannot be opened or read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The links cannot be started, for example because the address is in use.
    #[error(transparent)]
    Links(#[from] cluster::StartError),
    /// The data directory belongs to another node than the credentials of the worker.
    #[error("the data directory belongs to node {found}, and the credentials of the worker to node {expected}")]
    OtherWorker {
        /// The node of the data directory.
        found: NodeId,
        /// The node of the credentials.
        expected: NodeId,
    },
    /// The node must never vote, but its data directory makes it the only voter of a new cluster.
    #[error("this node has --never-vote, but would be the only voter of a recovered or restored cluster")]
    MustVote,
    /// The data directory is a copy, and a process is running on the original.
    #[error("this data directory is a copy of the directory of node {node}, which runs at {at}")]
    Copy {
        /// The node.
        node: NodeId,
        /// The address of the running process.
        at: SocketAddr,
    },
    /// The node has given up the cluster in its data directory. The text has the reason and the remedies.
    #[error("{0}")]
    Yielded(String),
    /// The system refused a thread or a timer.
    #[error("the system refused a thread or a timer: {0}")]
    System(#[from] std::io::Error),
}
