//! The folder with the stored outputs of a node. The names of the files are its only index, so it takes no memory.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use actors::store::spare::stored::{self, FOLDER};
use api::parse;
use protocol::{Attempt, TaskId};
use tokio::sync::Notify;

use super::temporary::TemporaryFolder;
use super::{StoredAnswer, StoredQuestion, Stream};

/// The stored outputs of a node. The methods wait for the disk.
#[derive(Debug)]
pub struct OutputStore {
    data: Option<PathBuf>,
    /// The substitute for a data folder. It is created with the first file.
    temporary: OnceLock<TemporaryFolder>,
    /// Set when this process has made the name of the folder durable.
    is_durable: OnceLock<()>,
    shortage: Notify,
}

impl OutputStore {
    /// Returns the store of a node with this data folder, or of an ephemeral one. Touches no file.
    #[must_use]
    pub fn new(data: Option<PathBuf>) -> Self {
        Self { data, temporary: OnceLock::new(), is_durable: OnceLock::new(), shortage: Notify::new() }
    }

    /// Answers a question about the files.
    pub fn answer(&self, question: StoredQuestion) -> StoredAnswer {
        match question {
            StoredQuestion::Count => StoredAnswer::Count(self.files().count() as u64),
            StoredQuestion::Part { attempt, stream, offset } => match self.read(attempt, stream, offset) {
                Ok(part) => StoredAnswer::Part(part.into()),
                Err(error) if error.kind() == io::ErrorKind::NotFound => StoredAnswer::NoFile,
                Err(error) => StoredAnswer::Unavailable(format!("its node cannot read the file: {error}")),
            },
        }
    }

    /// Lists the files, each with its task.
    pub fn files(&self) -> impl Iterator<Item = (TaskId, PathBuf)> + Send + use<> {
        let entries = self.root().and_then(|root| fs::read_dir(root.join(FOLDER))).into_iter().flatten().flatten();
        entries.filter_map(|entry| Some((task_of(entry.file_name().to_str()?)?, entry.path())))
    }

    /// Waits until a writer lacks room.
    pub async fn shortage(&self) {
        self.shortage.notified().await;
    }

    /// Creates an empty file. Removes those of the last attempts, because no result can name them any more.
    pub(super) fn create(&self, attempt: Attempt, stream: Stream) -> io::Result<File> {
        if self.root().is_err() {
            // Another thread may have been faster.
            let _ = self.temporary.set(TemporaryFolder::new_in(&std::env::temp_dir())?);
        }
        // The data folder itself must exist. If it was removed, the node stops.
        match fs::create_dir(self.root()?.join(FOLDER)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        for number in (1..attempt.number).rev().take(EARLIER_MAX) {
            self.remove(Attempt { number, ..attempt }, stream);
        }
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(self.path(attempt, stream)?)
    }

    /// Returns an error unless the disk has room for so many more bytes. Stdout, whose loss fails the attempt, first
    /// waits for other files to give way.
    pub(super) fn make_room(&self, stream: Stream, adding: u64) -> io::Result<()> {
        let begin = Instant::now();
        while !stored::make_room(self.root()?, adding) {
            self.shortage.notify_one();
            if stream == Stream::Stderr || begin.elapsed() >= ROOM_TIMEOUT {
                return Err(io::ErrorKind::StorageFull.into());
            }
            std::thread::sleep(ROOM_INTERVAL);
        }
        Ok(())
    }

    /// Makes a file and its name durable.
    pub(super) fn persist(&self, file: &File) -> io::Result<()> {
        let Some(data) = &self.data else { return Ok(()) };
        file.sync_data()?;
        File::open(data.join(FOLDER))?.sync_all()?;
        if self.is_durable.get().is_none() {
            File::open(data)?.sync_all()?;
            let _ = self.is_durable.set(());
        }
        Ok(())
    }

    /// Removes a file. If that fails, it goes with the record of its task.
    pub(super) fn remove(&self, attempt: Attempt, stream: Stream) {
        let _ = self.path(attempt, stream).and_then(fs::remove_file);
    }

    fn read(&self, attempt: Attempt, stream: Stream, offset: u64) -> io::Result<Vec<u8>> {
        let mut file = File::open(self.path(attempt, stream)?)?;
        let mut part = vec![0; file.metadata()?.len().saturating_sub(offset).min(PART_MAX) as usize];
        file.seek(SeekFrom::Start(offset))?;
        file.read_exact(&mut part)?;
        Ok(part)
    }

    fn path(&self, attempt: Attempt, stream: Stream) -> io::Result<PathBuf> {
        Ok(self.root()?.join(FOLDER).join(format!("{}-{}.{stream}", attempt.task, attempt.number)))
    }

    fn root(&self) -> io::Result<&Path> {
        let root = self.data.as_deref().or_else(|| self.temporary.get().map(TemporaryFolder::path));
        root.ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

/// Returns the task of a file with a name such as `t42-1.stdout`.
fn task_of(name: &str) -> Option<TaskId> {
    let (task, number) = name.strip_suffix(".stdout").or_else(|| name.strip_suffix(".stderr"))?.split_once('-')?;
    number.parse::<u32>().ok().and(parse::task(task).ok())
}

/// Maximum number of bytes that are read at a time.
const PART_MAX: u64 = 512 << 10;

/// Time for which a writer waits for room.
const ROOM_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between two of its checks.
const ROOM_INTERVAL: Duration = Duration::from_millis(100);

/// Number of earlier attempts whose files a new one removes.
const EARLIER_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_new_process_finds_the_file_of_the_last_attempt_and_no_foreign_one() {
        let data = tempfile::tempdir().unwrap();
        let open = || OutputStore::new(Some(data.path().to_owned()));
        let attempts = [1, 2].map(|number| Attempt { task: TaskId(7), number });
        for attempt in attempts {
            open().create(attempt, Stream::Stdout).unwrap().write_all(b"text").unwrap();
        }
        fs::write(data.path().join(FOLDER).join("t8-copy.stdout"), "").unwrap();
        let read = |attempt| open().answer(StoredQuestion::Part { attempt, stream: Stream::Stdout, offset: 1 });
        assert_eq!(attempts.map(read), [StoredAnswer::NoFile, StoredAnswer::Part("ext".into())]);
        assert_eq!(open().files().map(|(task, _)| task).collect::<Vec<_>>(), [TaskId(7)]);
    }
}
