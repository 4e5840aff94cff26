//! The limits of processes on this machine: open files, and memory.

use sdk::os::open_files;

use super::finding::{Finding, Level, size};

/// Checks the limits of this process. A node that is started in the same way has the same. `quota` is the quota of the
/// cluster in bytes.
pub(super) fn check(quota: u64) -> Vec<Finding> {
    // A node does this when it starts.
    open_files::raise();
    let files = judge_files(open_files::limit());
    let memory = platform::system().memory_limit().map(|memory| judge_memory(memory, quota));
    std::iter::once(files).chain(memory).chain(platform::is_portable().then(not_linux)).collect()
}

/// Returns the finding for the checks that only Linux allows.
fn not_linux() -> Finding {
    Finding::new(Level::Note, "system", "memory and file system", "not checked: needs Linux")
        .should_be("known")
        .remedy("run nodes in production on Linux")
}

fn judge_files(limit: u64) -> Finding {
    let level = match limit {
        0..FILES_MIN => Level::Warning,
        FILES_MIN..FILES_FULL => Level::Note,
        FILES_FULL.. => Level::Ok,
    };
    Finding::new(level, "open-files", "open files of a node", limit.to_string())
        .should_be(format!("at least {FILES_FULL}, for 16384 HTTP connections"))
        .remedy("raise `ulimit -n`, or set `LimitNOFILE=` in the systemd unit")
}

fn judge_memory(memory: u64, quota: u64) -> Finding {
    let needed = quota.saturating_add(MEMORY_BESIDE);
    let level = if memory < needed { Level::Warning } else { Level::Ok };
    Finding::new(level, "memory", "memory for a node", size(memory))
        .should_be(format!("at least {}, for a quota of {}", size(needed), size(quota)))
        .remedy("raise the limit of the container, or `MemoryMax=` of the systemd unit; or lower `tenure quota`")
}

/// Open files with which a node serves the greatest number of HTTP connections, as in `docs/reference/limits.md`.
const FILES_FULL: u64 = 22_528;

/// The usual limit of a process. With fewer files, few clients can wait at a node.
const FILES_MIN: u64 = 1_024;

/// Memory that a node needs in addition to the data: 64 MiB for stored replies, and the same for everything else.
const MEMORY_BESIDE: u64 = 128 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_files_mean_few_connections() {
        let levels = [512, 4_096, 22_528].map(|limit| judge_files(limit).level);
        assert_eq!(levels, [Level::Warning, Level::Note, Level::Ok]);
    }

    #[test]
    fn the_quota_fits_into_the_memory() {
        let levels = [512, 600, 640].map(|mib: u64| judge_memory(mib << 20, 512 << 20).level);
        assert_eq!(levels, [Level::Warning, Level::Warning, Level::Ok]);
    }
}
