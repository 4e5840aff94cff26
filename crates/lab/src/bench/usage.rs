//! CPU time and disk writes of a cluster's processes, as the kernel counts them.

use nix::unistd::Pid;
use tenure_harness::Processes;

use super::figure::Figure;

/// CPU time and bytes written, of one process or several.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ProcessUsage {
    /// CPU time, in microseconds.
    pub cpu_us: f64,
    /// Bytes that were sent to the disk.
    pub disk: f64,
}

impl ProcessUsage {
    /// Returns the usage of all running nodes together.
    pub fn of_all(processes: &Processes) -> Self {
        let nodes = (0..processes.len()).filter_map(|index| processes.pid(index)).map(Self::of);
        nodes.fold(Self::default(), |sum, node| Self { cpu_us: sum.cpu_us + node.cpu_us, disk: sum.disk + node.disk })
    }

    /// Returns the usage of one process. It is zero if the process has ended, and NaN if the system does not count it.
    pub fn of(pid: u32) -> Self {
        let (system, missing) =
            (tenure_platform::system(), if tenure_platform::is_portable() { f64::NAN } else { 0.0 });
        Self {
            cpu_us: system.processor_time(id(pid)).map_or(missing, |time| time.as_secs_f64() * 1e6),
            disk: system.written_bytes(id(pid)).map_or(missing, |bytes| bytes as f64),
        }
    }

    /// Returns the usage since `earlier`.
    pub fn since(self, earlier: Self) -> Self {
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

/// Converts the id of a child process.
pub fn id(pid: u32) -> Pid {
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
        let system = tenure_platform::system();
        assert!(system.resident_bytes(id(own)).is_some_and(|bytes| bytes > 100_000));
        assert!(system.anonymous_bytes(id(own)).is_some_and(|bytes| bytes > 0));
    }
}
