//! CPU time, disk writes and memory of a cluster's processes, as the kernel counts them.

use nix::unistd::Pid;
use tenure_harness::Processes;

use super::figure::Figure;

/// CPU time and bytes written, of one process or several.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct ProcessUsage {
    /// CPU time, in microseconds.
    pub(super) cpu_us: f64,
    /// Bytes that were sent to the disk.
    pub(super) disk: f64,
}

impl ProcessUsage {
    /// Returns the usage of all running nodes together.
    pub(super) fn of_all(processes: &Processes) -> Self {
        let nodes = (0..processes.len()).filter_map(|index| processes.pid(index)).map(Self::of);
        nodes.fold(Self::default(), |sum, node| Self { cpu_us: sum.cpu_us + node.cpu_us, disk: sum.disk + node.disk })
    }

    /// Returns the usage of one process. It is zero if the process has ended, and NaN if the system does not count it.
    pub(super) fn of(pid: u32) -> Self {
        let (system, missing) =
            (tenure_platform::system(), if tenure_platform::is_portable() { f64::NAN } else { 0.0 });
        Self {
            cpu_us: system.processor_time(id(pid)).map_or(missing, |time| time.as_secs_f64() * 1e6),
            disk: system.written_bytes(id(pid)).map_or(missing, |bytes| bytes as f64),
        }
    }

    /// Returns the usage since `earlier`.
    pub(super) fn since(self, earlier: Self) -> Self {
        Self { cpu_us: self.cpu_us - earlier.cpu_us, disk: self.disk - earlier.disk }
    }

    /// Returns the usage per operation as figures, for `count` operations.
    pub(super) fn figures(self, name: &str, count: u64) -> [Figure; 2] {
        let each = |total: f64| if count == 0 { f64::NAN } else { total / count as f64 };
        [
            Figure::new(format!("{name}.cpu"), each(self.cpu_us), "us/op"),
            Figure::new(format!("{name}.disk"), each(self.disk), "B/op"),
        ]
    }
}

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

fn id(pid: u32) -> Pid {
    Pid::from_raw(pid.cast_signed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_used_something() {
        let own = std::process::id();
        let before = ProcessUsage::of(own);
        while ProcessUsage::of(own).since(before).cpu_us <= 0.0 {}
        assert!(resident_mib(own).is_some_and(|mib| mib > 0.1));
        assert!(own_mib(own).is_some_and(|mib| mib > 0.0));
    }
}
