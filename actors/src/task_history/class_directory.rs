//! File operations on the segments of one class of tasks, in the directory of the task history.
//!
//! The history sorts finished tasks into three classes, each with its own files (see `class`). It numbers the tasks in
//! the order in which they finish, with *serial numbers*.
//!
//! A *segment* is one file. Its *head* (`Segment`) summarises it, and its name has the serial number after which it
//! begins. An *excerpt* is a part of a segment that is stored as a segment of its own. It is first written to a
//! *draft*, a temporary file that is then renamed.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use tenure_platform::files::{PRIVATE, sync_directory};
use tenure_protocol::ClusterTime;
use tenure_protocol::sorting::OrderBy as _;

use super::class::HistoryClass;
use super::excerpt::Excerpt;
use super::segment::Segment;
use crate::store::create_private_directory;

/// The files of one class.
pub(super) struct ClassDirectory {
    path: PathBuf,
    class: HistoryClass,
}

impl ClassDirectory {
    pub(super) fn new(path: &Path, class: HistoryClass) -> Self {
        Self { path: path.into(), class }
    }

    /// Returns the segments, oldest first. Rebuilds damaged heads, and removes the temporary files of an earlier
    /// process.
    pub(super) fn read_heads(&self, now: ClusterTime) -> io::Result<Vec<Segment>> {
        let entries = match fs::read_dir(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?.collect::<io::Result<Vec<_>>>()?,
        };
        let (mut segments, mut damaged_heads) = (Vec::new(), Vec::new());
        for entry in entries {
            let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
            if name.starts_with(DRAFT) {
                remove(&path)?;
            } else if let Some(after) = self.class.serial_in(&name) {
                match Segment::read(&path)? {
                    Some(segment) => segments.push(segment),
                    None => damaged_heads.push((path, after)),
                }
            }
        }
        // A replica that is replaying its log has an earlier time than the files. So a rebuilt head gets the latest
        // time at which any segment has received a record (`times.1`), if that is later.
        let now = segments.iter().map(|segment| segment.times.1).fold(now, Ord::max);
        for (path, after) in damaged_heads {
            segments.extend(self.rebuild(&path, after, now)?);
        }
        segments.order_by_key(|segment| segment.after);
        for next in 1..segments.len() {
            // After a torn write, the range in a segment's head may overlap the next segment.
            segments[next - 1].last = segments[next - 1].last.min(segments[next].after);
        }
        Ok(segments)
    }

    pub(super) fn path(&self, segment: &Segment) -> PathBuf {
        self.path.join(self.class.file_name(segment.after.serial))
    }

    /// Returns true if the file of a segment is certainly missing.
    pub(super) fn lacks(&self, segment: &Segment) -> bool {
        matches!(self.path(segment).try_exists(), Ok(false))
    }

    /// Writes the file of a new segment.
    pub(super) fn create(&self, segment: &Segment, records: &[u8]) -> io::Result<()> {
        self.create_as(&self.path(segment), segment, records).map(drop)
    }

    /// Adds records to the file of a segment, and writes its head.
    pub(super) fn append(&self, segment: &Segment, records: &[u8]) -> io::Result<()> {
        segment.write(&OpenOptions::new().write(true).open(self.path(segment))?, records)
    }

    /// Writes excerpts durably. All drafts are written and synced before the first one is renamed, so a full disk
    /// changes nothing.
    ///
    /// `tenure_platform::files::Draft` does not fit here. Its `replace_durably` syncs and renames in one step, so an
    /// excerpt could replace a damaged segment before the segment's other excerpts are durable. And a `Draft` keeps its
    /// file open until the rename, which would take one file descriptor for each damaged range of a segment.
    pub(super) fn publish(&self, excerpts: &[Excerpt]) -> io::Result<()> {
        let drafts = || excerpts.iter().zip((0..excerpts.len()).map(|index| self.path.join(format!("{DRAFT}{index}"))));
        drafts()
            .try_for_each(|(excerpt, draft)| self.create_as(&draft, &excerpt.head, &excerpt.records)?.sync_data())
            .and_then(|()| drafts().try_for_each(|(excerpt, draft)| fs::rename(draft, self.path(&excerpt.head))))
            .inspect_err(|_| drafts().for_each(|(_, draft)| drop(remove(&draft))))?;
        sync_directory(&self.path)
    }

    pub(super) fn remove(&self, segment: &Segment) -> io::Result<()> {
        remove(&self.path(segment))
    }

    /// Writes a segment to `path`, without a sync. Creates the directory if it is missing.
    fn create_as(&self, path: &Path, segment: &Segment, records: &[u8]) -> io::Result<File> {
        if !self.path.exists() {
            create_private_directory(&self.path)?;
        }
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(PRIVATE).open(path)?;
        // A file without a head is removed, because the size limit would not count it.
        segment.write(&file, records).or_else(|error| remove(path).and(Err(error)))?;
        Ok(file)
    }

    /// Gives a file a new head, or removes it if no record is intact.
    fn rebuild(&self, path: &Path, after: u64, now: ClusterTime) -> io::Result<Option<Segment>> {
        tracing::warn!("{} is damaged; the task history keeps its intact records", path.display());
        let Some(segment) = Segment::rebuild(path, after, now)? else { return remove(path).map(|()| None) };
        fs::rename(path, self.path(&segment))?;
        self.append(&segment, &[]).map(|()| Some(segment))
    }
}

/// Removes a file. A missing file is not an error.
fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// The prefix of the file name of a draft.
const DRAFT: &str = "draft-";
