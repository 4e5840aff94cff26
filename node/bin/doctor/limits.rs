//! The limits of processes on this machine: open files, and memory.

use std::path::Path;

use sdk::os::open_files;

use super::finding::{Finding, Level, size};

/// Checks the limits of this process. A node that is started in the same way has the same. `quota` is the quota of the
/// cluster in bytes.
pub(super) fn check(quota: u64) -> Vec<Finding> {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let group = group_limit(Path::new("/sys/fs/cgroup"), &read("/proc/self/cgroup"));
    let memory = group.into_iter().chain(machine_memory(&read("/proc/meminfo"))).min();
    // A node does this when it starts.
    open_files::raise();
    let files = judge_files(open_files::limit());
    std::iter::once(files).chain(memory.map(|memory| judge_memory(memory, quota))).collect()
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

/// Returns the lowest memory limit of the control groups around a process, in bytes. `root` is the folder of all control
/// groups, and `own` is the content of `/proc/PID/cgroup`.
fn group_limit(root: &Path, own: &str) -> Option<u64> {
    let limits = own.lines().filter_map(|line| {
        let mut parts = line.splitn(3, ':').skip(1);
        let (controllers, path) = (parts.next()?, parts.next()?.trim_start_matches('/'));
        // Version 2 has one hierarchy for all controllers, and does not name them.
        let (root, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            "memory" => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        Path::new(path).ancestors().filter_map(|folder| number(&root.join(folder).join(file))).min()
    });
    limits.min()
}

/// Reads a limit. A group without one has the word `max`.
fn number(file: &Path) -> Option<u64> {
    std::fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// Returns the memory of the machine in bytes. `text` is the content of `/proc/meminfo`.
fn machine_memory(text: &str) -> Option<u64> {
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.trim().trim_end_matches("kB").trim_end().parse::<u64>().ok()?.checked_mul(1024)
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
        assert_eq!(machine_memory("MemTotal:       2048 kB\nMemFree: 1 kB\n"), Some(2 << 20));
        assert_eq!(machine_memory(""), None);
    }

    #[test]
    fn the_narrowest_control_group_counts() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("a/memory.max", "2000\n");
        write("a/b/memory.max", "max\n");
        write("memory/c/memory.limit_in_bytes", "1000\n");
        assert_eq!(group_limit(root.path(), "0::/a/b\n"), Some(2000));
        assert_eq!(group_limit(root.path(), "4:cpu:/c\n3:memory:/c\n0::/a/b\n"), Some(1000));
        assert_eq!(group_limit(root.path(), "0::/elsewhere\n"), None);
    }
}
