//! The processor time and the memory of a session at one moment.

use std::time::Duration;

use nix::unistd::Pid;

/// A measurement of the running processes of a session.
///
/// Its memory is resident, and anonymous or shared. Mapped files do not count, because the kernel can drop their pages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sample {
    /// The processor time of the processes, and of the children that they have collected.
    pub cpu_time: Duration,
    /// The memory of the largest process, in bytes.
    pub memory_min: u64,
    /// The sum of the memory of all processes, in bytes. It counts a shared page once for each of them.
    pub memory_max: u64,
    /// The processes in that sum.
    pub processes: Vec<Pid>,
}
