//! Spare files: the files of tasks in the data directory, which are evicted when the log needs their disk space.
//!
//! Suppose that task logs have nearly filled the disk, and the node must write a snapshot. A failed write of the log
//! would stop the node. So the node keeps a reserve of free space for the log, and removes old task logs to restore it.
//!
//! "The log" is the replicated log. A *task log* is what an attempt has printed, and an *output* is a stored stdout,
//! stderr or archive of returned files that the result of a command names. `data` is always the data directory.
//!
//! The *reserve* is the current size of the log, because a new snapshot is written beside the old one, plus a *margin*
//! of up to 64 MiB. A *shortage* is the amount by which the free space falls below the reserve. For example, with a log
//! of 100 MiB on a large disk, the reserve is 164 MiB, and 150 MiB of free space means a shortage of 14 MiB. Outputs
//! must also leave a *headroom* of up to 1 GiB free on top of the reserve.
//!
//! Files are evicted in the order of their [`Worth`]: first spare outputs, which are not needed on this node, then task
//! logs, and last the task history. Eviction happens in three situations:
//!
//! 1. A writer of such files calls [`make_room`] with the highest worth that it may evict, and writes nothing if that
//!    fails.
//! 2. Before the log is opened, and while the node runs, a [`DiskShortage`] evicts files up to and including the task
//!    history.
//! 3. If a write of the log finds the disk full nevertheless, the same files are evicted, and the write is repeated.
//!    This covers a disk that fills suddenly, and a file system quota, which the number of free bytes does not show.
//!
//! # The files of running commands
//!
//! A running command can fill the disk, too, for example by appending to its progress file in an endless loop. Each
//! command has a directory of its own with two *reports*, the files into which it writes its effects and its progress.
//! It may keep other files there, such as the draft of a report. These files cannot be evicted while the command runs,
//! so `trim_reports` frees their space in place. That happens before any file is evicted.
//!
//! # Invariants
//!
//! * An output that is still needed is never evicted. This includes a *copy*, an output that this node stores for
//!   another node, because the original may be lost. It is better that the node stops, which loses no data.
//! * Only files and directories with the names that a node gives them are changed.
//! * A report loses only bytes that the node would not use.
//! * Other files in the directory of a command lose their content only after its file [`INTACT`] is removed.

mod worth;

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use tenure_platform::conditions::measure_disk;
use worth::Urgency;
pub use worth::Worth;

/// The amount by which the free space of a disk is below the reserve for the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskShortage {
    /// The missing bytes.
    pub bytes: u64,
    /// The missing inodes.
    pub files: u64,
}

impl DiskShortage {
    /// Returns the shortage of the disk of a data directory, after `adding` more bytes. A disk of unknown size has
    /// none.
    #[must_use]
    pub fn of(data: &Path, adding: u64) -> Self {
        Self::with_reserve_at_most(data, adding, u64::MAX)
    }

    /// Does the same as [`Self::of`], for a caller that knows that the log needs at most `reserve_max` more bytes.
    pub(crate) fn with_reserve_at_most(data: &Path, adding: u64, reserve_max: u64) -> Self {
        let Ok(disk) = measure_disk(data) else { return Self::default() };
        let [size, free] = [disk.f_blocks, disk.f_bavail].map(|blocks| blocks.saturating_mul(disk.f_frsize));
        let needed = (log_size(data) + margin(size)).min(reserve_max) + adding;
        Self {
            bytes: if size == 0 { 0 } else { needed.saturating_sub(free) },
            // `f_files` is the number of all inodes, and `f_favail` the number of free ones.
            files: MARGIN_FILES.min(disk.f_files / 4).saturating_sub(disk.f_favail),
        }
    }

    /// Returns true if anything is missing.
    #[must_use]
    pub fn exists(self) -> bool {
        self != Self::default()
    }

    /// Removes files up to this worth, the least valuable first, until nothing is missing. Returns true if that has
    /// succeeded.
    pub(crate) fn resolve(mut self, data: &Path, up_to: Worth) -> bool {
        for worth in up_to.evictable_up_to() {
            // `evict` subtracts what it frees from this shortage, and does nothing once nothing is missing. No write
            // has failed yet, so `Urgency::Short` keeps the newest files of the task history.
            worth.evict(data, &mut self, Urgency::Short);
        }
        !self.exists()
    }
}

/// Returns the disk space of the replicated log's redb file, which includes the snapshots, in bytes.
pub(crate) fn log_size(data: &Path) -> u64 {
    tenure_platform::system().stat(&data.join(super::disk::FILE)).map_or(0, |log| log.blocks * BLOCK)
}

/// Returns the margin for a disk of this size, in bytes: the part of the reserve that does not depend on the log.
pub(crate) fn margin(disk_size: u64) -> u64 {
    MARGIN.min(disk_size / 4)
}

/// Returns the size of all files that would be evicted for the log, in bytes.
pub(crate) fn evictable_size(data: &Path) -> u64 {
    Worth::History.evictable_up_to().map(|worth| worth.space(data)).sum()
}

/// Removes files up to this worth, the least valuable and oldest first, until `adding` bytes fit beside the log's
/// reserve. Returns true if they do.
pub fn make_room(data: &Path, adding: u64, up_to: Worth) -> bool {
    DiskShortage::of(data, adding).resolve(data, up_to)
}

/// Does the same as [`make_room`], but removes nothing if the bytes would not fit even then.
pub fn make_room_if_enough(data: &Path, adding: u64, up_to: Worth) -> bool {
    let shortage = DiskShortage::of(data, adding);
    let can_resolve =
        shortage.bytes == 0 || shortage.bytes <= up_to.evictable_up_to().map(|worth| worth.space(data)).sum::<u64>();
    can_resolve && shortage.resolve(data, up_to)
}

/// Returns the headroom: the bytes that outputs must leave free on top of the reserve, so that the task history and the
/// log can grow.
#[must_use]
pub fn headroom(data: &Path) -> u64 {
    HEADROOM.min(disk_size(data).unwrap_or(0) / 10)
}

/// Returns true if the node has stored outputs or copies, and is running out of space for more. This warns before there
/// is a [`DiskShortage`].
///
/// The space counts as short if further outputs can take less than one [`headroom`]. They must also leave one headroom
/// free, so the check asks for two on top of the reserve. A check for no space at all would miss the problem, because
/// an output that does not fit is removed, which frees its space again.
#[must_use]
pub fn is_short(data: &Path) -> bool {
    let has_outputs = [Worth::Output, Worth::Copy].iter().any(|worth| data.join(worth.folder()).exists());
    has_outputs && DiskShortage::of(data, 2 * headroom(data)).exists()
}

/// Returns the size of the disk of a directory in bytes, if it is known.
#[must_use]
pub fn disk_size(data: &Path) -> Option<u64> {
    measure_disk(data).ok().map(|disk| disk.f_blocks.saturating_mul(disk.f_frsize)).filter(|size| *size > 0)
}

/// Frees the space of all but the last [`REPORT_MAX`] bytes of each report of a running command. The files keep their
/// lengths, so the commands can continue to write. Empties the other files in a command's directory if
/// together they exceed `DRAFTS_MAX`.
pub fn trim_reports(data: &Path) {
    for directory in command_directories(data) {
        let report_files = [EFFECTS, PROGRESS].map(|name| directory.join(name));
        for path in &report_files {
            // If the file system cannot do this, the space is free when the command has ended.
            let _ = trim(path);
        }
        let mut others = files_below(&directory);
        others.retain(|(path, _)| !report_files.contains(path));
        if others.iter().map(|(_, space)| space).sum::<u64>() > DRAFTS_MAX {
            // Without this marker, the attempt fails, because the command may have read an emptied file.
            let _ = fs::remove_file(directory.join(INTACT));
            for (path, _) in others {
                // The file is emptied and not removed, because a writer could keep filling a removed file.
                let _ = open(&path).and_then(|file| file.set_len(0));
            }
        }
    }
}

/// Returns the regular files in a directory and its subdirectories, each with its space in bytes. Follows no link.
fn files_below(directory: &Path) -> Vec<(PathBuf, u64)> {
    let (mut files, mut pending) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(path) = pending.pop() {
        match fs::symlink_metadata(&path) {
            Ok(metadata) if metadata.is_dir() => {
                // The two calls of `flatten` skip a directory or an entry that cannot be read.
                pending.extend(fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path()))
            }
            // A file with a second hard link is left alone, because its other name may be anywhere.
            Ok(metadata) if metadata.is_file() && metadata.nlink() == 1 => {
                files.push((path, metadata.blocks() * BLOCK))
            }
            _ => {}
        }
    }
    files
}

/// Frees the disk space of all but the last `REPORT_MAX` bytes of a file.
fn trim(path: &Path) -> io::Result<()> {
    let file = open(path)?;
    let unused = file.metadata()?.len().saturating_sub(REPORT_MAX);
    if unused > 0 {
        tenure_platform::system().free_start(&file, unused)?;
    }
    Ok(())
}

/// Removes the reports of an earlier process, and as many other files as the reserve needs. The caller has locked the
/// directory.
pub(super) fn clear(data: &Path) {
    for path in command_directories(data) {
        let _ = fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path));
    }
    make_room(data, 0, Worth::History);
}

/// Runs a write that may be repeated. If the disk is full, evicts the least valuable files and tries again.
///
/// It must not be an fsync: after a failed one, the kernel may have dropped the pages.
pub(super) fn retry_after_eviction(data: &Path, write: impl Fn() -> io::Result<()>) -> io::Result<()> {
    for retry in 0..RETRIES_MAX {
        let error = match write() {
            Err(error) if is_full(&error) => error,
            result => return result,
        };
        trim_reports(data);
        // `any` stops at the lowest worth that still has files, so the write is tried again before more valuable files
        // are touched. With `Urgency::Full`, even the newest files of the task history may be evicted.
        let has_removed = Worth::History.evictable_up_to().any(|worth| {
            // Spare outputs and task logs are worth little, so `MARGIN` bytes of them are evicted in one step. More
            // valuable files are evicted in growing steps, because the write may need only a little.
            let bytes = if worth <= Worth::TaskLog { MARGIN } else { EVICTION_STEP * retry as u64 };
            worth.evict(data, &mut DiskShortage { bytes, files: 0 }, Urgency::Full)
        });
        if !has_removed && retry >= RETRIES_WITHOUT_EVICTION {
            return Err(error);
        }
    }
    write()
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns the directories of the running commands.
fn command_directories(data: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    named(&data.join(REPORTS), |name| name.starts_with(REPORT_PREFIX))
}

/// Returns the entries of a directory whose names match the predicate. A missing directory has none.
fn named(directory: &Path, matches_name: fn(&str) -> bool) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter(move |entry| entry.file_name().to_str().is_some_and(matches_name)).map(|entry| entry.path())
}

/// Opens a regular file that has no other name. A command may have put a link or a pipe in its place.
fn open(path: &Path) -> io::Result<File> {
    let file =
        OpenOptions::new().write(true).custom_flags((OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits()).open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_file() && metadata.nlink() == 1 { Ok(file) } else { Err(io::ErrorKind::InvalidInput.into()) }
}

/// The directory in the data directory with the task logs.
pub const TASK_LOGS: &str = "task-logs";

/// The directory in the data directory with the task history.
pub const HISTORY: &str = "history";

/// The directory in the data directory with the files of the archive. They are never evicted.
pub const ARCHIVE: &str = "archive";

/// The subdirectory with the evidence of broken invariants.
pub(crate) const VIOLATIONS: &str = "violations";

/// The name prefix of a file that is still being written, such as a copy of another node's output.
pub const DRAFT_PREFIX: &str = "draft-";

/// The directory in the data directory that has one directory for each running command.
pub const REPORTS: &str = "effects";

/// The beginning of the names in [`REPORTS`].
pub const REPORT_PREFIX: &str = "tenure-";

/// The file in the directory of a command with its effects.
pub const EFFECTS: &str = "effects";

/// The file in the directory of a command with its progress.
pub const PROGRESS: &str = "progress";

/// The empty file in the directory of a command that is removed when its other files are emptied to free space. The
/// attempt then fails, because the command may have read an emptied file. A removal works on a full disk, and a
/// creation may not.
pub const INTACT: &str = ".intact";

/// The space in bytes that the other files of a command may keep on a nearly full disk: one draft of each report.
const DRAFTS_MAX: u64 = 2 * REPORT_MAX;

/// Maximum useful size of a report, in bytes. Larger effects are refused, and only the end of the progress is read.
pub const REPORT_MAX: u64 = 2 << 20;

/// The greatest [`margin`], in bytes. On a small disk, the margin is a quarter of the disk.
const MARGIN: u64 = 64 << 20;

/// The greatest [`headroom`], in bytes. On a small disk, the headroom is a tenth of the disk.
const HEADROOM: u64 = 1 << 30;

/// The inodes that stay free, but at most a quarter of all.
const MARGIN_FILES: u64 = 1024;

/// The unit in which the system counts the space of a file, in bytes.
const BLOCK: u64 = 512;

/// Number of times that a write is repeated although no file is left to remove. Trimmed reports free space, too.
const RETRIES_WITHOUT_EVICTION: usize = 8;

/// Maximum number of repetitions while files are being evicted.
const RETRIES_MAX: usize = 256;

/// Each retry removes this many more bytes of valuable files than the previous one. The first removes none.
const EVICTION_STEP: u64 = 4 << 20;

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::{Duration, SystemTime};

    use super::*;

    /// Returns a data directory with these task logs, of which the first is the oldest.
    fn with_task_logs(names: &[&str]) -> tempfile::TempDir {
        let data = tempfile::tempdir().unwrap();
        fs::create_dir(data.path().join(TASK_LOGS)).unwrap();
        for (name, seconds) in names.iter().zip(0..) {
            let path = data.path().join(TASK_LOGS).join(name);
            fs::write(&path, [b'x'; 8192]).unwrap();
            open(&path).unwrap().set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
        }
        data
    }

    fn left(directory: &Path) -> Vec<String> {
        let mut names: Vec<_> =
            named(directory, |_| true).map(|path| path.file_name().unwrap().display().to_string()).collect();
        names.sort();
        names
    }

    #[test]
    fn nothing_is_evicted_for_a_file_that_cannot_fit() {
        let data = with_task_logs(&["t1-1-0"]);
        assert!(!make_room_if_enough(data.path(), 1 << 62, Worth::TaskLog));
        assert_eq!(left(&data.path().join(TASK_LOGS)), ["t1-1-0"]);
    }

    #[test]
    fn the_oldest_task_logs_are_evicted_until_the_shortage_has_ended() {
        let data = with_task_logs(&["notes", "t9-1-0", "t1-1-0", "t5-1-0"]);
        assert!(DiskShortage { bytes: 1, files: 2 }.resolve(data.path(), Worth::TaskLog));
        assert_eq!(left(&data.path().join(TASK_LOGS)), ["notes", "t5-1-0"]);
    }

    #[test]
    fn a_write_that_finds_the_disk_full_gets_the_space_of_open_files_too() {
        let data = with_task_logs(&["t1-1-0"]);
        let writer = File::open(data.path().join(TASK_LOGS).join("t1-1-0")).unwrap();
        let write = || if writer.metadata()?.len() > 0 { Err(io::ErrorKind::QuotaExceeded.into()) } else { Ok(()) };
        retry_after_eviction(data.path(), write).unwrap();
        assert!(left(&data.path().join(TASK_LOGS)).is_empty());
    }

    /// Returns a data directory with these files, and their paths.
    fn with_files(names: &str) -> (tempfile::TempDir, Vec<PathBuf>) {
        let data = tempfile::tempdir().unwrap();
        let paths = Vec::from_iter(names.split_whitespace().map(|name| data.path().join(name)));
        for path in paths.iter().rev() {
            fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, "text")).unwrap();
        }
        (data, paths)
    }

    fn existing(paths: &[PathBuf]) -> Vec<PathBuf> {
        paths.iter().filter(|path| path.exists()).cloned().collect()
    }

    #[test]
    fn a_shortage_evicts_files_by_worth_but_keeps_the_newest_segment_of_each_series() {
        let (data, paths) = with_files(
            "spare-outputs/t1-1.stdout task-logs/t1-1-0 failed-logs/t1-1.log history/common-1 history/scheduled-0
             history/common-2 history/dead-0 history/scheduled-2 copies/t2-1.stdout outputs/t3-1.stdout",
        );
        for step in 1..=6_usize {
            assert_eq!(DiskShortage { bytes: 0, files: 1 }.resolve(data.path(), Worth::History), step <= 5);
            assert_eq!(existing(&paths), &paths[step.min(5)..]);
        }
    }

    #[test]
    fn a_full_disk_evicts_only_up_to_the_worth_that_the_write_needs_and_never_a_needed_output() {
        let (data, paths) = with_files(
            "spare-outputs/t1-1.stdout task-logs/t1-1-0 failed-logs/t1-1.log history/common-0 copies/t2-1.stdout
             outputs/t3-1.stdout outputs/notes",
        );
        for (index, obstacle) in paths[..6].iter().enumerate() {
            let write = || if obstacle.exists() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) };
            assert_eq!(retry_after_eviction(data.path(), write).is_ok(), index < 4);
            assert_eq!(existing(&paths), &paths[(index + 1).min(4)..]);
        }
    }

    #[test]
    fn only_a_full_disk_causes_evictions_and_retries() {
        let data = with_task_logs(&["t1-1-0"]);
        for (kind, tries, files) in
            [(io::ErrorKind::Other, 1, 1), (io::ErrorKind::StorageFull, RETRIES_WITHOUT_EVICTION + 1, 0)]
        {
            let count = Cell::new(0);
            let write = || {
                count.set(count.get() + 1);
                Err(kind.into())
            };
            assert_eq!(retry_after_eviction(data.path(), write).unwrap_err().kind(), kind);
            assert_eq!((count.get(), left(&data.path().join(TASK_LOGS)).len()), (tries, files));
        }
    }

    #[test]
    fn the_other_files_of_a_command_are_emptied_if_they_are_large_together() {
        let data = tempfile::tempdir().unwrap();
        let (directory, foreign) = (data.path().join(REPORTS).join("tenure-a"), data.path().join("foreign"));
        let paths =
            [directory.join(EFFECTS), foreign.join("a"), directory.join("effects.new"), directory.join("parts/a")];
        let write = |path: &Path, len| {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            // A file system may compress the content, but not this.
            File::create(path).and_then(|file| tenure_platform::system().allocate(&file, len)).unwrap();
        };
        let trimmed = || {
            trim_reports(data.path());
            (directory.join(INTACT).exists(), paths.each_ref().map(|path| fs::metadata(path).unwrap().len() >> 20))
        };
        paths.iter().for_each(|path| write(path, 1 << 20));
        File::create(directory.join(INTACT)).unwrap();
        std::os::unix::fs::symlink(&foreign, directory.join("link")).unwrap();
        assert_eq!(trimmed(), (true, [1, 1, 1, 1]));
        (0..3).for_each(|part| write(&directory.join(format!("part-{part}")), 1 << 20));
        assert_eq!(trimmed(), (false, [1, 1, 0, 0]));
    }

    #[test]
    fn a_long_report_keeps_its_end_and_goes_at_the_next_start() {
        let data = tempfile::tempdir().unwrap();
        let (directory, foreign) = (data.path().join(REPORTS).join("tenure-a"), data.path().join(REPORTS).join("own"));
        let text = vec![b'x'; 2 * REPORT_MAX as usize];
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join(PROGRESS), &text).unwrap();
        fs::write(&foreign, &text).unwrap();
        std::os::unix::fs::symlink(&foreign, directory.join(EFFECTS)).unwrap();
        trim_reports(data.path());
        let kept = fs::read(directory.join(PROGRESS)).unwrap();
        assert_eq!((kept.len(), kept.iter().position(|&byte| byte != 0)), (text.len(), Some(REPORT_MAX as usize)));
        clear(data.path());
        assert_eq!(left(&data.path().join(REPORTS)), ["own"]);
        assert!(fs::read(foreign).unwrap() == text, "a link is not followed");
    }
}
