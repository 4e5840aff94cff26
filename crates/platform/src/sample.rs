//! The CPU time and the memory of a session at one moment.

use std::time::Duration;

use nix::unistd::Pid;

/// A measurement of the running processes of a session.
///
/// Its memory comes from cheap counters. They include pages that a process has given back, and mapped files of a tmpfs.
/// [`System::own_memory`](crate::System::own_memory) tells these apart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProcessSample {
    /// The CPU time of the processes, and of the children that they have reaped.
    pub cpu_time: Duration,
    /// The anonymous memory of the largest process, in bytes.
    pub memory_of_largest: u64,
    /// The sum of the memory of all processes, in bytes. It counts a shared page once for each of them.
    pub memory_max: u64,
    /// The processes in that sum.
    pub processes: Vec<Pid>,
    /// True if the system hides a process, which is therefore not measured.
    pub has_hidden: bool,
}
