//! The disk under the data directory: the time of small writes, the free space, and the kind of file system.
//!
//! `tenure doctor` checks these, because every write to the cluster waits for an fsync, and a full disk stops a node's
//! writes.
//!
//! `DiskMeasurements::measure` collects the values, and `judge` turns them into findings. A `Finding` is one line of
//! the doctor's report: a level, the measured value, the expected value (`should_be`) and a remedy.

use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::statvfs::statvfs;
use tenure_cli::shell::output::ms;
use tenure_protocol::profile::Profile;

use super::finding::{Finding, FindingLevel, size};

/// The measured values of a disk.
#[derive(Debug)]
pub(super) struct DiskMeasurements {
    /// The data directory, or the directory above it in which a node would create it.
    directory: PathBuf,
    /// The durations of the writes. `None` if the data directory does not exist, because nothing is written outside of
    /// it.
    writes: Option<io::Result<Vec<Duration>>>,
    space: io::Result<FileSystemSpace>,
    /// The name of the file system, if it is known.
    file_system: Option<String>,
}

/// The space of a file system.
#[derive(Clone, Copy, Debug, Default)]
struct FileSystemSpace {
    /// The bytes that this user may still write.
    free: u64,
    /// The bytes that the data directory has taken already.
    taken: u64,
    /// The number of files that can exist. It is zero if there is no limit.
    files: u64,
    files_free: u64,
}

impl DiskMeasurements {
    /// Measures the disk. Writes to a temporary file in the data directory, and removes it.
    pub(super) fn measure(data: &Path) -> Self {
        let directory = nearest_existing(data);
        let resolved = directory.canonicalize().unwrap_or_else(|_| directory.clone());
        Self {
            writes: data.is_dir().then(|| measure_writes(data)),
            space: space(&directory, data),
            file_system: tenure_platform::system().file_system(&resolved),
            directory,
        }
    }

    /// Judges the values. `quota` is the quota of the cluster in bytes.
    pub(super) fn judge(&self, quota: u64, profile: &Profile) -> Vec<Finding> {
        let directory = self.directory.display().to_string();
        let mut findings = vec![match &self.writes {
            Some(Ok(durations)) => judge_writes(&format!("small writes to {directory}"), durations, profile),
            Some(Err(error)) => unwritable(&directory, error),
            None => Finding::new(FindingLevel::Note, "writes", "small writes to the data directory", "not measured")
                .should_be("known")
                .remedy("create the data directory for the user of the node, and run this command again"),
        }];
        match &self.space {
            Ok(space) => findings.extend(judge_space(&directory, *space, quota)),
            Err(error) => findings.push(
                Finding::new(FindingLevel::Warning, "space", format!("free space in {directory}"), error.to_string())
                    .should_be("known")
                    .remedy("check that the disk is mounted"),
            ),
        }
        findings.extend(self.file_system.as_ref().map(|name| judge_file_system(&directory, name)));
        findings
    }
}

/// Returns the finding for a directory in which no file can be written.
fn unwritable(directory: &str, error: &io::Error) -> Finding {
    let remedy = match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "make the node's user the owner of the directory, and run this command as that user"
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free some space",
        _ => "check that the disk is mounted, and that it works",
    };
    let finding =
        Finding::new(FindingLevel::Fault, "writes", format!("small writes to {directory}"), error.to_string());
    finding.should_be("possible").remedy(remedy)
}

/// Returns the data directory, or the nearest directory above it that exists.
fn nearest_existing(data: &Path) -> PathBuf {
    let path = std::path::absolute(data).unwrap_or_else(|_| data.to_owned());
    path.ancestors().find(|directory| directory.is_dir()).unwrap_or(&path).to_owned()
}

/// Writes as the journal of a node does: into a file of fixed length, with one sync for each write. Returns the
/// durations.
fn measure_writes(directory: &Path) -> io::Result<Vec<Duration>> {
    // The file has a name, because some file systems do not sync a file without one.
    let file = tempfile::Builder::new().prefix("tenure-doctor-").tempfile_in(directory)?;
    let disk = file.as_file();
    disk.write_all_at(&[0; WRITES * PAGE], 0)?;
    disk.sync_all()?;
    let begin = Instant::now();
    let mut durations = Vec::with_capacity(WRITES);
    for page_number in 0..WRITES {
        let started = Instant::now();
        disk.write_all_at(&[1; PAGE], (page_number * PAGE) as u64)?;
        disk.sync_data()?;
        durations.push(started.elapsed());
        if begin.elapsed() >= MEASUREMENT_TIME_MAX {
            break;
        }
    }
    Ok(durations)
}

fn space(directory: &Path, data: &Path) -> io::Result<FileSystemSpace> {
    let found = statvfs(directory)?;
    let entries = std::fs::read_dir(data).into_iter().flatten().flatten().take(ENTRIES_MAX);
    let taken = entries.filter_map(|entry| entry.metadata().ok()).filter(|file| file.is_file()).map(|file| file.len());
    Ok(FileSystemSpace {
        free: to_u64(found.blocks_available()).saturating_mul(to_u64(found.fragment_size())),
        taken: taken.sum(),
        files: to_u64(found.files()),
        files_free: to_u64(found.files_available()),
    })
}

/// Converts a number whose type depends on the platform.
fn to_u64(number: impl Into<u64>) -> u64 {
    number.into()
}

/// Judges the durations of writes that were measured here. There is at least one. Every write to the cluster waits for
/// the disks of most voters. A disk that finishes no write for an election timeout counts as stalled, and its node as
/// unfit to lead.
fn judge_writes(what: &str, durations: &[Duration], profile: &Profile) -> Finding {
    let mut sorted = durations.to_vec();
    sorted.sort_unstable();
    let median = sorted.get(sorted.len() / 2).copied().unwrap_or_default();
    let slowest = sorted.last().copied().unwrap_or_default();
    let value = format!("median {:.1} ms, slowest {:.1} ms", ms(median), ms(slowest));
    let timeout = profile.election_timeout;
    let level = if slowest >= timeout {
        FindingLevel::Fault
    } else if median >= MEDIAN_MAX || slowest >= timeout / 2 {
        FindingLevel::Warning
    } else {
        FindingLevel::Ok
    };
    Finding::new(level, "writes", what, value)
        .should_be(format!("below {:.0} ms and {:.0} ms", ms(MEDIAN_MAX), ms(timeout / 2)))
        .remedy("use a local SSD that other programs do not write to heavily")
}

fn judge_space(directory: &str, space: FileSystemSpace, quota: u64) -> Vec<Finding> {
    let needed = quota.saturating_mul(COPIES).saturating_sub(space.taken).max(FREE_MIN);
    let level = if space.free < FREE_MIN {
        FindingLevel::Fault
    } else if space.free < needed {
        FindingLevel::Warning
    } else {
        FindingLevel::Ok
    };
    let free = Finding::new(level, "space", format!("free space in {directory}"), size(space.free))
        .should_be(format!("at least {}, for a quota of {}", size(needed), size(quota)))
        .remedy("free some space, or lower the quota: `tenure quota SIZE`");
    let mut findings = vec![free];
    if space.files > 0 {
        let level = if space.files_free < FREE_INODES_MIN { FindingLevel::Fault } else { FindingLevel::Ok };
        let files = Finding::new(level, "inodes", format!("free inodes in {directory}"), space.files_free.to_string());
        findings
            .push(files.should_be(format!("at least {FREE_INODES_MIN}")).remedy("delete files that are not needed"));
    }
    findings
}

fn judge_file_system(directory: &str, name: &str) -> Finding {
    let is_remote = NETWORK_FILE_SYSTEMS.contains(&name) || name.starts_with("fuse.");
    let (level, remedy) = match name {
        "tmpfs" | "ramfs" => {
            (FindingLevel::Warning, "use a directory on a disk: this file system is erased when the machine restarts")
        }
        "overlay" => (FindingLevel::Warning, "mount a volume there: this directory is removed with its container"),
        _ if is_remote => {
            (FindingLevel::Warning, "use a local disk: each write waits for the network, and locks may not work")
        }
        _ => (FindingLevel::Ok, ""),
    };
    Finding::new(level, "file-system", format!("file system of {directory}"), name)
        .should_be("a local disk")
        .remedy(remedy)
}

/// Number and size of the writes that are measured.
const WRITES: usize = 40;
const PAGE: usize = 4096;

/// Time limit for the measurement, after which no further write begins.
const MEASUREMENT_TIME_MAX: Duration = Duration::from_secs(3);

/// The median duration of a write from which the disk gets a warning. SSDs need less than 2 ms.
const MEDIAN_MAX: Duration = Duration::from_millis(10);

/// The data directory can hold this many copies of the data: the last snapshot, the one before it, and the next one.
const COPIES: u64 = 3;

/// Free space that a node needs in any case, for its log.
const FREE_MIN: u64 = 64 * 1024 * 1024;

/// Free inodes that a node needs. It has few files, but its tasks may create some.
const FREE_INODES_MIN: u64 = 100;

/// Number of files in the data directory whose size is read.
const ENTRIES_MAX: usize = 1000;

/// Names of file systems on other machines.
const NETWORK_FILE_SYSTEMS: [&str; 8] = ["nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "afs", "lustre"];

#[cfg(test)]
mod tests {
    use super::*;

    const QUOTA: u64 = 512 << 20;

    #[test]
    fn the_profile_wan_allows_slower_writes() {
        let level = |profile| judge_writes("writes", &[Profile::LAN.election_timeout], profile).level;
        assert_eq!([&Profile::LAN, &Profile::WAN].map(level), [FindingLevel::Fault, FindingLevel::Warning]);
    }

    #[test]
    fn slow_writes_are_compared_with_the_election_timeout() {
        let level = |durations: &[u64]| {
            let durations: Vec<Duration> = durations.iter().map(|ms| Duration::from_millis(*ms)).collect();
            judge_writes("writes", &durations, &Profile::LAN).level
        };
        assert_eq!(level(&[1, 9, 1, 1, 200]), FindingLevel::Ok);
        assert_eq!(level(&[12, 12, 12]), FindingLevel::Warning, "the median counts");
        assert_eq!(level(&[1, 1, 260]), FindingLevel::Warning);
        assert_eq!(level(&[1, 1, 500]), FindingLevel::Fault);
    }

    #[test]
    fn the_disk_has_room_for_the_quota() {
        let levels = |space| judge_space("data", space, QUOTA).iter().map(|finding| finding.level).collect::<Vec<_>>();
        let space = FileSystemSpace { free: 2 << 30, taken: 0, files: 1000, files_free: 900 };
        assert_eq!(levels(space), [FindingLevel::Ok, FindingLevel::Ok]);
        assert_eq!(levels(FileSystemSpace { free: 1 << 30, ..space })[0], FindingLevel::Warning);
        assert_eq!(
            levels(FileSystemSpace { free: 1 << 30, taken: 1 << 30, ..space })[0],
            FindingLevel::Ok,
            "its own files count"
        );
        assert_eq!(levels(FileSystemSpace { free: 1 << 20, taken: 4 << 30, ..space })[0], FindingLevel::Fault);
        assert_eq!(levels(FileSystemSpace { files_free: 3, ..space })[1], FindingLevel::Fault);
        assert_eq!(levels(FileSystemSpace { files: 0, files_free: 0, ..space }), [FindingLevel::Ok], "without a limit");
    }

    #[test]
    fn a_file_system_on_another_machine_gets_a_warning() {
        for (name, level) in
            [("ext4", FindingLevel::Ok), ("nfs4", FindingLevel::Warning), ("fuse.sshfs", FindingLevel::Warning)]
        {
            assert_eq!(judge_file_system("data", name).level, level, "{name}");
        }
    }

    #[test]
    fn a_measurement_leaves_nothing_behind() {
        let directory = tempfile::tempdir().unwrap();
        let disk = DiskMeasurements::measure(directory.path());
        assert!(disk.writes.is_some_and(|writes| writes.is_ok_and(|durations| !durations.is_empty())));
        assert!(disk.space.is_ok());
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn nothing_is_written_above_a_missing_data_folder() {
        let directory = tempfile::tempdir().unwrap();
        let disk = DiskMeasurements::measure(&directory.path().join("not/there"));
        assert_eq!(disk.directory, directory.path());
        assert!(disk.writes.is_none() && disk.space.is_ok());
        let findings = disk.judge(QUOTA, &Profile::LAN);
        let writes = findings.iter().find(|finding| finding.check == "writes").unwrap();
        assert_eq!((writes.level, writes.value.as_str()), (FindingLevel::Note, "not measured"));
    }
}
