//! The part of `tenure doctor` that checks the limits of this machine: open files, memory, and the neighbour (ARP)
//! table.
//!
//! Each `judge_` function compares a limit with what a node needs, and returns a `Finding`, one result of the report.

use tenure_sdk::os::open_files;

use super::finding::{Finding, FindingLevel, size};

/// Checks the limits of this process. A node that is started in the same way has the same. `quota` is the quota of the
/// cluster in bytes.
pub(super) fn check(quota: u64) -> Vec<Finding> {
    // A node raises its limit of open files when it starts, so the raised limit is the one to judge.
    open_files::raise();
    let files = judge_files(open_files::limit());
    let memory = tenure_platform::system().memory_limit().map(|memory| judge_memory(memory, quota));
    std::iter::once(files).chain(memory).chain(tenure_platform::is_portable().then(not_linux)).collect()
}

/// Returns a finding for each of the kernel's neighbour (ARP) tables that is too small for a cluster with this many
/// nodes. Such a table has an entry for each machine of the subnet that this machine talks to.
pub(super) fn check_neighbours(nodes: u64) -> Vec<Finding> {
    let limits = tenure_platform::system().neighbour_limits();
    limits.into_iter().filter_map(|(setting, limit)| judge_neighbours(setting, limit, nodes)).collect()
}

/// Returns the finding for the checks that only Linux allows.
fn not_linux() -> Finding {
    Finding::new(FindingLevel::Note, "system", "memory and file system", "not checked: needs Linux")
        .should_be("known")
        .remedy("run nodes in production on Linux")
}

fn judge_files(limit: u64) -> Finding {
    let level = match limit {
        0..FILES_MIN => FindingLevel::Warning,
        FILES_MIN..FILES_RECOMMENDED => FindingLevel::Note,
        FILES_RECOMMENDED.. => FindingLevel::Ok,
    };
    Finding::new(level, "open-files", "open files of a node", limit.to_string())
        .should_be(format!("at least {FILES_RECOMMENDED}, for 16384 HTTP connections"))
        .remedy("raise `ulimit -n`, or set `LimitNOFILE=` in the systemd unit")
}

fn judge_memory(memory: u64, quota: u64) -> Finding {
    let needed = (quota / 4).saturating_mul(MEMORY_QUARTERS).saturating_add(MEMORY_OVERHEAD);
    let level = if memory < needed { FindingLevel::Warning } else { FindingLevel::Ok };
    Finding::new(level, "memory", "memory for a node", size(memory))
        .should_be(format!("at least {}, for a quota of {}", size(needed), size(quota)))
        .remedy("raise the limit of the container, or `MemoryMax=` of the systemd unit; or lower `tenure quota`")
}

fn judge_neighbours(setting: &str, limit: u64, nodes: u64) -> Option<Finding> {
    // Clients, routers and replaced machines have entries, too.
    let needed = nodes + nodes / 4;
    (limit < needed).then(|| {
        Finding::new(FindingLevel::Warning, "neighbours", "entries in the neighbour (ARP) table", limit.to_string())
            .should_be(format!("at least {needed}, if the {nodes} nodes share a subnet"))
            .remedy(format!(
                "run `sysctl -w {setting}={}` on each node, and add it to /etc/sysctl.d",
                needed.next_power_of_two()
            ))
    })
}

/// Open files with which a node serves the greatest number of HTTP connections, as in `docs/reference/limits.md`.
const FILES_RECOMMENDED: u64 = 22_528;

/// The usual limit of a process. With fewer files, few clients can wait at a node.
const FILES_MIN: u64 = 1_024;

/// Memory that a full quota takes under load, in quarters of the quota: four for the data, and one each for the log
/// since the last snapshot, for the allocator's rounding of sizes, and for freed memory that it has not returned yet.
const MEMORY_QUARTERS: u64 = 7;

/// Memory that a node needs in addition to the data: 64 MiB for stored replies, and the same for everything else.
const MEMORY_OVERHEAD: u64 = 128 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_files_mean_few_connections() {
        let levels = [512, 4_096, 22_528].map(|limit| judge_files(limit).level);
        assert_eq!(levels, [FindingLevel::Warning, FindingLevel::Note, FindingLevel::Ok]);
    }

    #[test]
    fn a_small_table_of_neighbours_is_named_with_its_setting() {
        assert_eq!(judge_neighbours("gc_thresh3", 1_024, 800), None);
        assert!(format!("{:?}", judge_neighbours("gc_thresh3", 1_024, 1_000)).contains("sysctl -w gc_thresh3=2048"));
    }

    #[test]
    fn the_quota_fits_into_the_memory() {
        let levels = [512, 1000, 1024].map(|mib: u64| judge_memory(mib << 20, 512 << 20).level);
        assert_eq!(levels, [FindingLevel::Warning, FindingLevel::Warning, FindingLevel::Ok]);
    }
}
