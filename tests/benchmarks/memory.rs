//! The memory of a cluster's processes, as the kernel counts it.

use tenure_harness::Processes;
use tenure_lab::bench::usage::id;

/// The memory of each node at one moment, in MiB, from which growth is measured.
pub(super) struct Memory(Vec<f64>);

impl Memory {
    /// Leaves out the pages of files where the system tells them apart, because it can drop them at any time.
    pub(super) fn of(processes: &Processes) -> Self {
        let held = |pid| own_mib(pid).or_else(|| resident_mib(pid));
        Self((0..processes.len()).map(|index| processes.pid(index).and_then(held).unwrap_or(f64::NAN)).collect())
    }

    /// Returns the growth of the node that has grown most since this moment, in MiB.
    pub(super) fn growth_mib(&self, processes: &Processes) -> f64 {
        Self::of(processes).0.iter().zip(&self.0).map(|(now, before)| now - before).fold(f64::NAN, f64::max)
    }
}

/// Returns the memory of a process that is in RAM, in MiB. `None` if it has ended, or if the system does not tell.
pub(super) fn resident_mib(pid: u32) -> Option<f64> {
    tenure_platform::system().resident_bytes(id(pid)).map(mib)
}

/// Returns the same without the pages of files, such as the executable, which processes share.
pub(super) fn own_mib(pid: u32) -> Option<f64> {
    tenure_platform::system().anonymous_bytes(id(pid)).map(mib)
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
