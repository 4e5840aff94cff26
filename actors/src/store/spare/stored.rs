//! The space for stored outputs. They are results with one copy, so they are the last files to give way to the log.

use std::path::Path;
use std::{fs, io};

use protocol::sorting::OrderBy as _;
use rustix::fs::statvfs;

use super::{MARGIN, Shortage, named, remove_output};

/// Returns true if the disk has room for more stored output, beside the reserves for the log and the history. Removes
/// old task logs to make that room.
#[must_use]
pub fn make_room(data: &Path, adding: u64) -> bool {
    let needed = adding + reserve(data);
    remove_output(data, Shortage::of(data, needed));
    !Shortage::of(data, needed).exists()
}

/// Returns true if the node has stored outputs, and their room is smaller than the reserve. That room never reaches zero,
/// because a refused output is removed.
#[must_use]
pub fn is_short(data: &Path) -> bool {
    data.join(FOLDER).exists() && Shortage::of(data, 2 * reserve(data)).exists()
}

fn reserve(data: &Path) -> u64 {
    let size = statvfs(data).map_or(0, |disk| disk.f_blocks.saturating_mul(disk.f_frsize));
    RESERVE.min(size / 10)
}

/// Runs a write of the log that has found the disk full although all other files have given way. Removes the oldest
/// outputs until it succeeds: otherwise the node would stop, and none of them could be read.
pub(super) fn give_way(data: &Path, write: impl Fn() -> io::Result<()>) -> io::Result<()> {
    let folder = data.join(FOLDER);
    let mut files: Vec<_> = named(&folder, |name| name.ends_with(".stdout") || name.ends_with(".stderr")).collect();
    files.order_by_key(|path| fs::symlink_metadata(path).and_then(|about| about.modified()).ok());
    let mut files = files.into_iter().peekable();
    loop {
        match write() {
            Err(error) if super::is_full(&error) && files.peek().is_some() => {}
            result => return result,
        }
        tracing::error!(
            "the disk has no room for the log, so outputs of commands are removed from {}",
            folder.display()
        );
        let mut shortage = Shortage { bytes: MARGIN, files: 0 };
        while let Some(path) = files.next_if(|_| shortage.exists()) {
            shortage.remove(&path);
        }
    }
}

/// The folder in the data folder with the stored outputs.
pub const FOLDER: &str = "outputs";

/// The bytes that stay free for the history and for the growth of the log, but at most a tenth of the disk.
const RESERVE: u64 = 1 << 30;

#[cfg(test)]
mod tests {
    use super::super::{OUTPUT, with_room};
    use super::*;

    #[test]
    fn stored_outputs_give_way_only_if_the_task_logs_are_not_enough() {
        let data = tempfile::tempdir().unwrap();
        let (log, stored) = (data.path().join(OUTPUT).join("t1-1-0"), data.path().join(FOLDER).join("t1-1.stdout"));
        for path in [&log, &stored] {
            fs::create_dir(path.parent().unwrap()).and_then(|()| fs::write(path, "text")).unwrap();
        }
        for (obstacle, is_kept) in [(&log, true), (&stored, false)] {
            let write = || if obstacle.exists() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) };
            with_room(data.path(), write).unwrap();
            assert_eq!(stored.exists(), is_kept);
        }
    }
}
