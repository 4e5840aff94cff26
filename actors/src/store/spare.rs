//! Spare files: the files of tasks in the data folder, which give way to the log when the disk gets short.
//!
//! These are the kept output of attempts, and the files into which running commands report. They give way three times:
//!
//! 1. While a node runs, it removes old output when there is a [`Shortage`], and then stores no new output.
//! 2. Before the log is opened, the same happens to the files of an earlier process.
//! 3. If a write of the log finds the disk full nevertheless, all spare files go, and the write is repeated. This covers
//!    a disk that fills suddenly, and a quota, which the number of free bytes does not show.
//!
//! The task history gives way only if that is not enough.
//!
//! # Invariants
//!
//! * Only files and folders with the names that a node gives them are changed.
//! * A report loses only bytes that the node would not use.
//! * Other files in the folder of a command lose their content only after its file [`INTACT`] is removed.

pub mod stored;

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use protocol::sorting::OrderBy as _;
use rustix::fs::statvfs;

use crate::task_history::is_segment;

/// The amount by which the free space of a disk is below the reserve for the log.
///
/// The reserve is the size of the log, because a new snapshot is written beside the old one, and a margin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Shortage {
    /// The missing bytes.
    pub bytes: u64,
    /// The missing inodes.
    pub files: u64,
}

impl Shortage {
    /// Returns the shortage of the disk of a data folder, after `adding` more bytes. A disk of unknown size has none.
    #[must_use]
    pub fn of(data: &Path, adding: u64) -> Self {
        let Ok(disk) = statvfs(data) else { return Self::default() };
        let [size, free] = [disk.f_blocks, disk.f_bavail].map(|blocks| blocks.saturating_mul(disk.f_frsize));
        let log = platform::system().stat(&data.join(super::disk::FILE));
        let needed = log.map_or(0, |log| log.blocks * BLOCK) + MARGIN.min(size / 4) + adding;
        Self {
            bytes: if size == 0 { 0 } else { needed.saturating_sub(free) },
            files: MARGIN_FILES.min(disk.f_files / 4).saturating_sub(disk.f_favail),
        }
    }

    /// Returns the part of this shortage that the removal of output can end: none if the output has a disk of its own.
    #[must_use]
    pub fn for_output(self, data: &Path) -> Self {
        if self.exists() && is_output_elsewhere(data) { Self::default() } else { self }
    }

    /// Returns true if anything is missing.
    #[must_use]
    pub fn exists(self) -> bool {
        self != Self::default()
    }

    /// Removes a file of output, and subtracts its space.
    pub fn remove(&mut self, path: &Path) {
        let Ok(about) = fs::symlink_metadata(path) else { return };
        // A removed file would keep its space while its writer has it open.
        let _ = open(path).and_then(|file| file.set_len(0));
        if fs::remove_file(path).is_ok() {
            self.bytes = self.bytes.saturating_sub(about.blocks() * BLOCK);
            self.files = self.files.saturating_sub(1);
        }
    }
}

/// Frees the space of all but the last [`REPORT_MAX`] bytes of each report of a running command. The files keep their
/// lengths, so the commands go on writing. Empties the other files of a command if they are too large for drafts.
pub fn trim_reports(data: &Path) {
    for folder in reports(data) {
        let own = [EFFECTS, PROGRESS].map(|name| folder.join(name));
        for path in &own {
            // If the file system cannot do this, the space is free when the command has ended.
            let _ = trim(path);
        }
        let mut others = files_below(&folder);
        others.retain(|(path, _)| !own.contains(path));
        if others.iter().map(|(_, space)| space).sum::<u64>() > DRAFTS_MAX {
            let _ = fs::remove_file(folder.join(INTACT));
            for (path, _) in others {
                // The file stays, because a writer could go on filling a removed one.
                let _ = open(&path).and_then(|file| file.set_len(0));
            }
        }
    }
}

/// Returns the regular files in a folder and its subfolders, each with its space in bytes. Follows no link.
fn files_below(folder: &Path) -> Vec<(PathBuf, u64)> {
    let (mut files, mut pending) = (Vec::new(), vec![folder.to_owned()]);
    while let Some(path) = pending.pop() {
        match fs::symlink_metadata(&path) {
            Ok(about) if about.is_dir() => {
                pending.extend(fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path()))
            }
            Ok(about) if about.is_file() && about.nlink() == 1 => files.push((path, about.blocks() * BLOCK)),
            _ => {}
        }
    }
    files
}

fn trim(path: &Path) -> io::Result<()> {
    let file = open(path)?;
    let unused = file.metadata()?.len().saturating_sub(REPORT_MAX);
    if unused > 0 {
        platform::system().free_start(&file, unused)?;
    }
    Ok(())
}

/// Removes the reports of an earlier process, and as much of its output as the reserve needs. The caller has locked the
/// folder.
pub(super) fn clear(data: &Path) {
    for path in reports(data) {
        let _ = fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path));
    }
    remove_output(data, Shortage::of(data, 0));
}

/// Runs a write that may be repeated. If the disk is full, gives up all spare files and tries again.
///
/// It must not be an fsync: after a failed one, the kernel may have dropped the pages.
pub(super) fn with_room(data: &Path, write: impl Fn() -> io::Result<()>) -> io::Result<()> {
    for retry in 0..RETRIES {
        match write() {
            Err(error) if is_full(&error) => {
                remove_output(data, Shortage { bytes: u64::MAX, files: 0 });
                trim_reports(data);
                remove_history(data, HISTORY_STEP * retry as u64);
            }
            result => return result,
        }
    }
    stored::give_way(data, write)
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Removes output, the oldest first, until the shortage has ended or no output is left.
fn remove_output(data: &Path, shortage: Shortage) {
    let mut shortage = shortage.for_output(data);
    if !shortage.exists() {
        return;
    }
    let folder = data.join(OUTPUT);
    let mut files: Vec<_> = named(&folder, is_output).collect();
    if !files.is_empty() {
        tracing::warn!("the disk is short of space, so output of tasks is removed from {}", folder.display());
    }
    files.order_by_key(|path| fs::symlink_metadata(path).and_then(|about| about.modified()).ok());
    for path in files {
        if shortage.exists() {
            shortage.remove(&path);
        }
    }
}

/// Removes files of the task history with this many bytes. The runs of schedules go last.
fn remove_history(data: &Path, bytes: u64) {
    let mut shortage = Shortage { bytes, files: 0 };
    let mut files: Vec<_> = named(&data.join(HISTORY), is_segment).collect();
    files.sort();
    for path in files {
        if shortage.exists() {
            tracing::warn!("the disk is full, so {} is removed from the task history", path.display());
            shortage.remove(&path);
        }
    }
}

/// Returns true for a name such as `t42-1-0`.
fn is_output(name: &str) -> bool {
    let is_number = |part: &str| part.parse::<u64>().is_ok();
    name.strip_prefix('t').is_some_and(|rest| rest.split('-').map(is_number).eq([true; 3]))
}

fn is_output_elsewhere(data: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|about| about.dev());
    matches!((device(data), device(&data.join(OUTPUT))), (Ok(own), Ok(other)) if own != other)
}

fn reports(data: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    named(&data.join(REPORTS), |name| name.starts_with(REPORT_PREFIX))
}

/// Returns the entries of a folder that have such a name. A missing folder has none.
fn named(folder: &Path, is_meant: fn(&str) -> bool) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter(move |entry| entry.file_name().to_str().is_some_and(is_meant)).map(|entry| entry.path())
}

/// Opens a regular file that has no other name. A command may have put a link or a pipe in its place.
fn open(path: &Path) -> io::Result<File> {
    let file =
        OpenOptions::new().write(true).custom_flags((OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits()).open(path)?;
    let about = file.metadata()?;
    if about.is_file() && about.nlink() == 1 { Ok(file) } else { Err(io::ErrorKind::InvalidInput.into()) }
}

/// The folder in the data folder with the output of attempts.
pub const OUTPUT: &str = "task-logs";

/// The folder in the data folder with the task history.
pub const HISTORY: &str = "history";

/// The bytes of history that each further retry of a write removes more than the one before. The first removes none.
const HISTORY_STEP: u64 = 4 << 20;

/// The folder in the data folder that has one folder for each running command.
pub const REPORTS: &str = "effects";

/// The beginning of the names in [`REPORTS`].
pub const REPORT_PREFIX: &str = "tenure-";

/// The file in the folder of a command with its effects.
pub const EFFECTS: &str = "effects";

/// The file in the folder of a command with its progress.
pub const PROGRESS: &str = "progress";

/// The empty file in the folder of a command that is removed when its other files give way. The attempt then fails,
/// because the command may have read an emptied file. A removal works on a full disk, and a creation may not.
pub const INTACT: &str = ".intact";

/// The space in bytes that the other files of a command may keep on a short disk: one draft of each report.
const DRAFTS_MAX: u64 = 2 * REPORT_MAX;

/// Maximum useful size of a report, in bytes. Larger effects are refused, and only the end of the progress is read.
pub const REPORT_MAX: u64 = 2 << 20;

/// The bytes that stay free in addition to the size of the log, but at most a quarter of the disk.
const MARGIN: u64 = 64 << 20;

/// The inodes that stay free, but at most a quarter of all.
const MARGIN_FILES: u64 = 1024;

/// The unit in which the system counts the space of a file, in bytes.
const BLOCK: u64 = 512;

/// Number of times that a write is repeated. A command may take the freed space before the log does.
const RETRIES: usize = 8;

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::{Duration, SystemTime};

    use super::*;

    /// Returns a data folder with these files of output, of which the first is the oldest.
    fn with_output(names: &[&str]) -> tempfile::TempDir {
        let data = tempfile::tempdir().unwrap();
        fs::create_dir(data.path().join(OUTPUT)).unwrap();
        for (name, seconds) in names.iter().zip(0..) {
            let path = data.path().join(OUTPUT).join(name);
            fs::write(&path, [b'x'; 8192]).unwrap();
            open(&path).unwrap().set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
        }
        data
    }

    fn left(folder: &Path) -> Vec<String> {
        let mut names: Vec<_> =
            named(folder, |_| true).map(|path| path.file_name().unwrap().display().to_string()).collect();
        names.sort();
        names
    }

    #[test]
    fn the_oldest_output_goes_until_the_shortage_has_ended() {
        let data = with_output(&["notes", "t9-1-0", "t1-1-0", "t5-1-0"]);
        remove_output(data.path(), Shortage { bytes: 1, files: 2 });
        assert_eq!(left(&data.path().join(OUTPUT)), ["notes", "t5-1-0"]);
    }

    #[test]
    fn a_write_that_finds_the_disk_full_gets_the_space_of_open_files_too() {
        let data = with_output(&["t1-1-0"]);
        let writer = File::open(data.path().join(OUTPUT).join("t1-1-0")).unwrap();
        let write = || if writer.metadata()?.len() > 0 { Err(io::ErrorKind::QuotaExceeded.into()) } else { Ok(()) };
        with_room(data.path(), write).unwrap();
        assert!(left(&data.path().join(OUTPUT)).is_empty());
    }

    #[test]
    fn the_history_gives_way_after_the_output_and_its_scheduled_runs_last() {
        let data = with_output(&["t1-1-0"]);
        let (folder, names) = (data.path().join(HISTORY), ["common-0", "scheduled-0", "unknown"]);
        fs::create_dir(&folder).unwrap();
        for name in names {
            File::create(folder.join(name)).and_then(|file| platform::system().allocate(&file, HISTORY_STEP)).unwrap();
        }
        let obstacles = [data.path().join(OUTPUT).join("t1-1-0"), folder.join(names[0]), folder.join(names[1])];
        for (removed, obstacle) in obstacles.iter().enumerate() {
            let write = || if obstacle.exists() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) };
            with_room(data.path(), write).unwrap();
            assert_eq!(left(&folder), &names[removed..]);
        }
    }

    #[test]
    fn only_a_full_disk_costs_output_and_retries() {
        let data = with_output(&["t1-1-0"]);
        for (kind, tries, files) in [(io::ErrorKind::Other, 1, 1), (io::ErrorKind::StorageFull, RETRIES + 1, 0)] {
            let count = Cell::new(0);
            let write = || {
                count.set(count.get() + 1);
                Err(kind.into())
            };
            assert_eq!(with_room(data.path(), write).unwrap_err().kind(), kind);
            assert_eq!((count.get(), left(&data.path().join(OUTPUT)).len()), (tries, files));
        }
    }

    #[test]
    fn the_other_files_of_a_command_give_way_if_they_are_large_together() {
        let data = tempfile::tempdir().unwrap();
        let (folder, foreign) = (data.path().join(REPORTS).join("tenure-a"), data.path().join("foreign"));
        let paths = [folder.join(EFFECTS), foreign.join("a"), folder.join("effects.new"), folder.join("parts/a")];
        let write = |path: &Path, len| {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            // A file system may compress the content, but not this.
            File::create(path).and_then(|file| platform::system().allocate(&file, len)).unwrap();
        };
        let trimmed = || {
            trim_reports(data.path());
            (folder.join(INTACT).exists(), paths.each_ref().map(|path| fs::metadata(path).unwrap().len() >> 20))
        };
        paths.iter().for_each(|path| write(path, 1 << 20));
        File::create(folder.join(INTACT)).unwrap();
        std::os::unix::fs::symlink(&foreign, folder.join("link")).unwrap();
        assert_eq!(trimmed(), (true, [1, 1, 1, 1]));
        (0..3).for_each(|part| write(&folder.join(format!("part-{part}")), 1 << 20));
        assert_eq!(trimmed(), (false, [1, 1, 0, 0]));
    }

    #[test]
    fn a_long_report_keeps_its_end_and_goes_at_the_next_start() {
        let data = tempfile::tempdir().unwrap();
        let (folder, foreign) = (data.path().join(REPORTS).join("tenure-a"), data.path().join(REPORTS).join("own"));
        let text = vec![b'x'; 2 * REPORT_MAX as usize];
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join(PROGRESS), &text).unwrap();
        fs::write(&foreign, &text).unwrap();
        std::os::unix::fs::symlink(&foreign, folder.join(EFFECTS)).unwrap();
        trim_reports(data.path());
        let kept = fs::read(folder.join(PROGRESS)).unwrap();
        assert_eq!((kept.len(), kept.iter().position(|&byte| byte != 0)), (text.len(), Some(REPORT_MAX as usize)));
        clear(data.path());
        assert_eq!(left(&data.path().join(REPORTS)), ["own"]);
        assert!(fs::read(foreign).unwrap() == text, "a link is not followed");
    }
}
