//! Receipts: a record of the files that commands have returned into a local directory.
//!
//! A command (a task that runs a program) returns its files as one tar file, here called an *archive*. Suppose that a
//! user interrupts `tenure job attach`, and runs it again. The archives that were unpacked before need not be fetched a
//! second time. So the client stores a *receipt* for each archive, which lists its files.
//!
//! Receipts are stored in the user's state directory, so that they do not clutter the directory of the results. Each
//! job has a file for each directory, with one JSON record for each receipt, separated by newlines. If a receipt is
//! lost, its archive is merely fetched and written again. Single tasks share one file for each day, so that their
//! receipts expire too.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufRead as _, BufReader, Seek as _, Write as _};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use protocol::text::hex;
use sdk::handler::tarball::SentVersion;
use sdk::handler::word::Word;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// An open file of receipts.
pub(super) struct Receipts {
    file: File,
    /// The position of the last receipt of each archive, by the hash of `Receipt::archive`.
    positions: HashMap<u64, Range<u64>>,
    /// The position of the last receipt of each input line of the job.
    lines: HashMap<u64, Range<u64>>,
    hasher: RandomState,
}

/// The files of one archive.
#[derive(Serialize, Deserialize)]
pub(super) struct Receipt {
    /// The id of the archive: the id of its task, and the beginning of its SHA-256 hash.
    pub(super) archive: String,
    /// The number of the job's input line from which the command was made. It is not a line of the receipt file.
    pub(super) line: u64,
    pub(super) files: Vec<ReceivedFile>,
    /// The schedule or job of the command. With it, a later run can tell earlier results from the user's files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) series: Option<Series>,
    /// True until the client has searched for sent files that the user edited while the command ran. It makes those
    /// newer than the returned files, so that `make` notices the edits, and then stores the receipt again without this
    /// mark.
    #[serde(rename = "is_undated", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) awaits_search: bool,
}

/// The named schedule or job to which a command belongs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Series {
    Schedule(String),
    Job(String),
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReceivedFile {
    /// The file's path. A `Word` is an `OsString` that can be written as JSON.
    pub(super) name: Word,
    /// The beginning of the hash of its content.
    pub(super) content: u64,
    /// The version of this file that the command had received.
    pub(super) sent: SentVersion,
    /// False if the directory has kept its own file with this name, for example because the user has edited it.
    pub(super) is_written: bool,
}

impl Receipts {
    /// Returns the path of the receipt file for the directory `root`, and for a job or else for today's single tasks.
    /// The file's stem identifies the directory, and its extension the job or the day. Also removes the receipt files
    /// that have long been unused.
    pub(super) fn path_for(job: Option<&str>, root: &Path) -> io::Result<PathBuf> {
        let day = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / (24 * 3600);
        let job_or_day = job.map_or_else(|| format!("day-{day}"), |job| hex(&Sha256::digest(job)[..16]));

        let xdg_state_home = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
        let state = xdg_state_home.or_else(|| Some(std::env::home_dir()?.join(".local/state")));
        let receipts_directory =
            state.ok_or_else(|| io::Error::other("XDG_STATE_HOME is not set"))?.join("tenure/receipts");
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&receipts_directory)
            .map_err(unwritable(&receipts_directory))?;

        // A directory is identified by its inode and its creation time, so it keeps its receipts when it is renamed,
        // and a new one with the same path has none. Without a creation time, its path is used instead.
        let found = fs::metadata(root)?;
        let directory_identity =
            match found.created().ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok()) {
                Some(time) => time.as_nanos().to_le_bytes().to_vec(),
                None => root.canonicalize()?.as_os_str().as_bytes().to_vec(),
            };
        let hash = Sha256::new().chain_update(found.ino().to_le_bytes()).chain_update(directory_identity).finalize();
        let path = receipts_directory.join(format!("{}.{job_or_day}", hex(&hash[..16])));
        remove_unused(&receipts_directory, &path);
        Ok(path)
    }

    /// Opens or creates a file, and passes its receipts to `visit`.
    pub(super) fn open(path: &Path, mut visit: impl FnMut(&Receipt)) -> io::Result<Self> {
        let file = File::options().read(true).append(true).create(true).open(path).map_err(unwritable(path))?;
        // Mark the file as used, so that `remove_unused` keeps it. A failure is harmless.
        let _ = file.set_modified(SystemTime::now());
        let (mut positions, mut lines, hasher, mut start) = (HashMap::new(), HashMap::new(), RandomState::new(), 0);
        for text in BufReader::new(&file).split(b'\n') {
            let text = text?;
            let end = start + text.len() as u64;
            // A process may have been killed while it wrote a receipt, so invalid JSON is skipped.
            if let Ok(receipt) = serde_json::from_slice::<Receipt>(&text) {
                positions.insert(hasher.hash_one(receipt.archive.as_str()), start..end);
                lines.insert(receipt.line, start..end);
                visit(&receipt);
            }
            start = end + 1;
        }
        Ok(Self { file, positions, lines, hasher })
    }

    /// Adds a receipt to a file without reading it.
    pub(super) fn append(path: &Path, receipt: &Receipt) -> io::Result<()> {
        File::options().append(true).create(true).open(path)?.write_all(&receipt.to_line()?)
    }

    /// Passes the receipts of all jobs and days to `visit` that belong to the same local directory as `receipt_file`.
    /// Files and records that cannot be read are skipped.
    pub(super) fn visit_directory(receipt_file: &Path, mut visit: impl FnMut(&Receipt)) {
        let Some(Ok(entries)) = receipt_file.parent().map(fs::read_dir) else { return };
        for path in
            entries.flatten().map(|entry| entry.path()).filter(|path| path.file_stem() == receipt_file.file_stem())
        {
            let Ok(file) = File::open(path) else { continue };
            for text in BufReader::new(file).split(b'\n').map_while(Result::ok) {
                if let Ok(receipt) = serde_json::from_slice::<Receipt>(&text) {
                    visit(&receipt);
                }
            }
        }
    }

    /// Returns the receipt of an archive.
    pub(super) fn find(&self, archive: &str) -> Option<Receipt> {
        self.read(self.positions.get(&self.hasher.hash_one(archive))?)
    }

    /// Returns the last receipt for an input line of the job.
    pub(super) fn last_of(&self, line: u64) -> Option<Receipt> {
        self.read(self.lines.get(&line)?)
    }

    fn read(&self, position: &Range<u64>) -> Option<Receipt> {
        let mut text = vec![0; (position.end - position.start) as usize];
        self.file.read_exact_at(&mut text, position.start).ok()?;
        serde_json::from_slice(&text).ok()
    }

    pub(super) fn add(&mut self, receipt: &Receipt) -> io::Result<()> {
        let text = receipt.to_line()?;
        self.file.write_all(&text).map_err(unwritable(Path::new("tenure/receipts")))?;
        let end = self.file.stream_position()?;
        let position = end - text.len() as u64..end;
        self.positions.insert(self.hasher.hash_one(receipt.archive.as_str()), position.clone());
        self.lines.insert(receipt.line, position);
        Ok(())
    }
}

impl Receipt {
    /// Returns its JSON after a newline, which ends any record that a killed process has left incomplete.
    fn to_line(&self) -> io::Result<Vec<u8>> {
        let mut text = vec![b'\n'];
        serde_json::to_writer(&mut text, self)?;
        Ok(text)
    }
}

impl ReceivedFile {
    pub(super) fn name(&self) -> &Path {
        Path::new(&self.name.0)
    }
}

/// Removes the receipt files that have not been opened for `UNUSED_MAX`, except `current_file`.
fn remove_unused(receipts_directory: &Path, current_file: &Path) {
    for entry in
        fs::read_dir(receipts_directory).into_iter().flatten().flatten().filter(|entry| entry.path() != current_file)
    {
        let age = entry.metadata().and_then(|found| found.modified()).ok().and_then(|time| time.elapsed().ok());
        if age.is_some_and(|age| age > UNUSED_MAX) {
            // The next run tries again.
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn unwritable(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("`{}` cannot be written: {error}", path.display()))
}

/// Time after which receipts that no run has opened are removed.
const UNUSED_MAX: Duration = Duration::from_hours(90 * 24);
