//! The number of nodes that a machine can hold.
//!
//! The fleet benchmark starts many nodes on one machine. This estimate lets it refuse a size that would exhaust the
//! machine's memory, CPUs or open files.

use tenure_api::diagnostic::{Code, Diagnostic};

/// The resources of a machine.
pub(super) struct MachineCapacity {
    /// `None` if the system does not tell.
    memory_bytes: Option<u64>,
    processors: u64,
    /// The limit of one process.
    open_files: u64,
}

impl MachineCapacity {
    pub(super) fn of_this_machine() -> Self {
        Self {
            memory_bytes: tenure_platform::system().memory_limit(),
            processors: std::thread::available_parallelism().map_or(1, |count| count.get() as u64),
            open_files: tenure_sdk::os::open_files::limit(),
        }
    }

    /// Returns an error unless `nodes` nodes can run concurrently, after `departures` others have left.
    pub(super) fn check(&self, nodes: usize, departures: usize) -> Result<(), Diagnostic> {
        // A departed node keeps its two ports reserved.
        let files = self.open_files.saturating_sub(FILES_SPARE + 2 * departures as u64);
        let limits = [
            (self.memory_bytes.unwrap_or(u64::MAX) / NODE_BYTES, "memory", "lower --sizes"),
            (self.processors * NODES_PER_CPU, "processors", "lower --sizes"),
            (files / FILES_PER_NODE, "open files", "lower --sizes or --departures, or raise `ulimit -Hn`"),
        ];
        match limits.into_iter().min() {
            Some((most, resource, hint)) if most < nodes as u64 => {
                let message = format!("cannot run {nodes} nodes: this machine has {resource} for {most}");
                Err(Diagnostic::new(Code::Usage, message).hint(hint))
            }
            _ => Ok(()),
        }
    }
}

/// The memory that a node does not share with the others, with a margin.
const NODE_BYTES: u64 = 24 << 20;

/// More nodes would use most of a CPU even when idle, and miss their timers.
const NODES_PER_CPU: u64 = 150;

/// A voter has this many open files for each node on its own machine.
const FILES_PER_NODE: u64 = 4;

/// The open files that are set aside for everything other than the nodes.
const FILES_SPARE: u64 = 128;
