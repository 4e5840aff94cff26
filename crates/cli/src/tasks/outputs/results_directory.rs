//! The directory of `--results`. The output of input line N is saved there as `N.out` (or `N.failed`) and `N.err`.
//!
//! `tenure map --results DIR` runs one command for each line of its input, and calls `save` when a command has
//! finished. Short output is contained in the task's result (*inline*). For long output, the result only gives the
//! length and the hash of a file on a node, which must be fetched. `save` writes each output to a temporary file (a
//! *draft*), renames it, and adds it to the *index*, which lists the input line for each file (see `results_index`).
//!
//! The directory has one *owner*: a job, or one invocation of `tenure map` without a job. A hidden file names it. Another
//! owner can take the directory only if it has no results, because a script that reads `*.out` would mistake them for
//! new ones.
//!
//! A `CommandOutput` is the parsed result of one task. Its `report` has the inline output, and its `files` have the
//! lengths and hashes of the outputs on nodes. Read `save` first.
//!
//! # Invariants
//!
//! * A file gets its name only when it is complete. `N.out` is the whole stdout of a command that has succeeded.
//! * All results in the directory belong to its owner.
//! * Only another success replaces `N.out`. `N.failed` and `N.err` belong to the latest task of the line.
//! * A file that already has the expected content is neither fetched nor written again.

use std::cell::{Cell, OnceCell};
use std::fmt;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};
use tempfile::NamedTempFile;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_platform::files::{PRIVATE, USUAL, copy_access};
use tenure_sdk::handler::outputs::OutputStream;
use tokio::task::coop::consume_budget;

use super::{CommandOutput, LOAD_MAX, OutputError, OutputFetcher, Sink, results_index};

/// A directory for outputs.
#[derive(Debug)]
pub(crate) struct ResultsDirectory {
    pub(crate) path: PathBuf,
    /// The owner for which this process has claimed the directory.
    owner: OnceCell<String>,
    /// True if this process has added to the index.
    has_indexed: Cell<bool>,
}

/// A name such as `7.out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ResultFileName {
    pub(super) line: u64,
    ending: Ending,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Out,
    Failed,
    Err,
}

impl ResultsDirectory {
    /// Creates the directory if it is missing, and checks that it is writable.
    pub(crate) fn create(path: &Path) -> Result<Self, Diagnostic> {
        match fs::create_dir_all(path).and_then(|()| tempfile::tempfile_in(path)) {
            Ok(_) => Ok(Self::new(path)),
            Err(error) => Err(Diagnostic { code: Code::Usage, ..unwritable(path, &error) }),
        }
    }

    /// Opens an existing directory, to read it.
    pub(crate) fn open(path: &Path) -> Result<Self, Diagnostic> {
        fs::read_dir(path).map(|_| Self::new(path)).map_err(|error| {
            Diagnostic::new(Code::Usage, format!("cannot read the results in `{}`: {error}", path.display()))
        })
    }

    fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), owner: OnceCell::new(), has_indexed: Cell::new(false) }
    }

    /// Refuses a directory with results, unless they belong to this owner. `None` is a job that does not exist yet.
    pub(crate) fn check_owner(&self, owner: Option<&str>) -> Result<(), Diagnostic> {
        let is_own = owner.is_some_and(|owner| self.belongs_to(owner));
        if is_own || !self.has_results() { Ok(()) } else { Err(self.foreign()) }
    }

    /// Takes the directory for an owner, unless it has the results of another.
    pub(crate) fn claim(&self, owner: String) -> Result<(), Diagnostic> {
        self.check_owner(Some(&owner))?;
        if !self.belongs_to(&owner) {
            let write = |mut file: File| file.write_all(owner.as_bytes()).and_then(|()| file.sync_all());
            File::create(self.path.join(OWNER)).and_then(write).map_err(|error| unwritable(&self.path, &error))?;
        }
        self.owner.get_or_init(|| owner);
        Ok(())
    }

    /// Returns true if `N.out` is the whole stdout of this command.
    pub(crate) async fn has_result(&self, line: u64, command: &CommandOutput) -> bool {
        self.is_up_to_date(ResultFileName { line, ending: Ending::Out }, command).await.unwrap_or(false)
    }

    /// Writes stdout to `N.out`, or to `N.failed` unless the task is done, and any stderr to `N.err`. Adds the
    /// `input` of the line to the index.
    pub(crate) async fn save(
        &self,
        outputs: &OutputFetcher,
        (line, input): (u64, &[u8]),
        is_done: bool,
        command: &CommandOutput,
    ) -> Result<(), OutputError> {
        // Fetch all files of the line into drafts before any existing file is replaced.
        let (names, mut drafts) = (names_of(line, is_done, command), Vec::new());
        for &name in &names {
            if !self.is_up_to_date(name, command).await.unwrap_or(false) {
                drafts.push((name, self.fetch(outputs, command, name).await?));
            }
        }

        // Two runs may have started at the same time, and both found the directory empty.
        if !self.owner.get().is_some_and(|owner| self.belongs_to(owner)) {
            return Err(OutputError::Other(self.foreign()));
        }
        // The index gets an entry for the first name, which is the file for stdout.
        let saved = self.replace(line, &names, drafts).and_then(|()| results_index::add(&self.path, names[0], input));
        saved.map_err(|error| OutputError::Other(unwritable(&self.path, &error)))?;
        self.has_indexed.set(true);
        // If the worker has kept only the end of stdout, that part is saved, but the caller still gets an error.
        command.check_whole()
    }

    /// Returns the existing files of a line.
    pub(crate) fn files_of(&self, line: u64) -> Vec<PathBuf> {
        let paths = ENDINGS.map(|ending| self.path_of(ResultFileName { line, ending }));
        paths.into_iter().filter(|path| path.is_file()).collect()
    }

    /// Returns the files of a saved line if they are complete. They are not if stderr is a file on a node that could
    /// not be fetched, so that `N.err` has only its inline end.
    pub(crate) async fn whole_files(&self, line: u64, is_done: bool, command: &CommandOutput) -> Option<Vec<PathBuf>> {
        let stderr = ResultFileName { line, ending: Ending::Err };
        let is_whole =
            command.files.stderr_file.is_none() || self.is_up_to_date(stderr, command).await.unwrap_or(false);
        is_whole.then(|| names_of(line, is_done, command).into_iter().map(|name| self.path_of(name)).collect())
    }

    /// Reads small saved files into `command`, so that their content counts as inline output, as
    /// [`OutputFetcher::load`] does with files on a node.
    pub(crate) fn load(&self, line: u64, is_done: bool, command: &mut CommandOutput) {
        for name in names_of(line, is_done, command) {
            if let Some(file) = command.files.of(name.stream()).filter(|file| file.bytes <= LOAD_MAX)
                && let Ok(whole) = fs::read(self.path_of(name))
                && file.matches(&Sha256::new_with_prefix(&whole))
            {
                command.complete(name.stream(), whole);
            }
        }
    }

    fn belongs_to(&self, owner: &str) -> bool {
        fs::read(self.path.join(OWNER)).is_ok_and(|found| found == owner.as_bytes())
    }

    fn has_results(&self) -> bool {
        match fs::read_dir(&self.path) {
            Ok(entries) => {
                entries.flatten().any(|entry| entry.file_name().to_str().is_some_and(ResultFileName::is_valid))
            }
            // A directory may be writable without being listable.
            Err(_) => self.path.join(results_index::NAME).exists(),
        }
    }

    fn foreign(&self) -> Diagnostic {
        Diagnostic::new(Code::Conflict, format!("`{}` belongs to another job or run", self.path.display()))
            .hint("choose a new directory, or remove the results in this one")
    }

    /// Returns true if a file has exactly the command's stdout or stderr, according to its name. The task's result
    /// contains that output or its hash, so no node is asked.
    async fn is_up_to_date(&self, name: ResultFileName, command: &CommandOutput) -> io::Result<bool> {
        let path = self.path_of(name);
        let (on_node, inline) = (command.files.of(name.stream()), command.inline(name.stream()));
        let found = fs::metadata(&path)?;
        if !found.is_file() || found.len() != on_node.map_or(inline.len() as u64, |file| file.bytes) {
            return Ok(false);
        }
        match on_node {
            Some(file) => Ok(file.matches(&hash_of(&path).await?)),
            None => Ok(fs::read(&path)? == inline),
        }
    }

    /// Copies the content of a file into a temporary file (a draft).
    async fn fetch(
        &self,
        outputs: &OutputFetcher,
        command: &CommandOutput,
        name: ResultFileName,
    ) -> Result<NamedTempFile, OutputError> {
        let failed = |error: io::Error| unwritable(&self.path, &error);
        let (path, stream) = (self.path_of(name), name.stream());
        let mut draft = self.draft(&path).map_err(failed).map_err(OutputError::Other)?;
        let sink: Sink<'_> = &mut |bytes| draft.write_all(bytes).map_err(failed);
        match stream {
            OutputStream::Stdout | OutputStream::Returned => outputs.copy_to_draft(command, stream, sink).await?,
            OutputStream::Stderr => outputs.copy_stderr(command, sink).await?,
        }
        Ok(draft)
    }

    /// Renames the drafts to their final names, stdout last. `current` lists the files of the line's latest task.
    /// Any other `N.failed` or `N.err` is from an earlier task, and is removed.
    fn replace(
        &self,
        line: u64,
        current: &[ResultFileName],
        drafts: Vec<(ResultFileName, NamedTempFile)>,
    ) -> io::Result<()> {
        let removable = [Ending::Failed, Ending::Err].map(|ending| ResultFileName { line, ending });
        for name in removable.iter().filter(|name| !current.contains(name)) {
            match fs::remove_file(self.path_of(*name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        for (name, draft) in drafts.into_iter().rev() {
            draft.persist(self.path_of(name))?;
        }
        Ok(())
    }

    /// Creates a hidden file that will become `target`. As with a redirection in a shell, an existing file keeps its
    /// permissions, and a new file follows the umask.
    fn draft(&self, target: &Path) -> io::Result<NamedTempFile> {
        let old = fs::symlink_metadata(target).ok().filter(Metadata::is_file);
        let permissions = Permissions::from_mode(if old.is_some() { PRIVATE } else { USUAL });
        let draft = tempfile::Builder::new().prefix(".tenure-").permissions(permissions).tempfile_in(&self.path)?;
        if let Some(old) = old {
            // If the group or the ACL cannot be kept, the draft gets fewer permissions.
            copy_access(target, &old, draft.as_file(), old.permissions().mode() & 0o777)?;
        }
        Ok(draft)
    }

    fn path_of(&self, name: ResultFileName) -> PathBuf {
        self.path.join(name.to_string())
    }
}

impl ResultFileName {
    fn is_valid(text: &str) -> bool {
        let line = text.split_once('.').and_then(|(line, _)| line.parse::<u64>().ok());
        line.is_some_and(|line| ENDINGS.iter().any(|&ending| Self { line, ending }.to_string() == text))
    }

    fn stream(self) -> OutputStream {
        if self.ending == Ending::Err { OutputStream::Stderr } else { OutputStream::Stdout }
    }
}

impl fmt::Display for ResultFileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ending = match self.ending {
            Ending::Out => "out",
            Ending::Failed => "failed",
            Ending::Err => "err",
        };
        write!(f, "{}.{ending}", self.line)
    }
}

impl Drop for ResultsDirectory {
    fn drop(&mut self) {
        if self.has_indexed.get() {
            // An index that is not sorted is still complete.
            let _ = self
                .draft(&self.path.join(results_index::NAME))
                .and_then(|draft| results_index::sort(&self.path, draft));
        }
    }
}

/// Returns the files for the output of a line, with the file for stdout first. If the worker has dropped the beginning
/// of stdout, it goes to `N.failed` even if the task is done.
fn names_of(line: u64, is_done: bool, command: &CommandOutput) -> Vec<ResultFileName> {
    let stdout = if is_done && command.check_whole().is_ok() { Ending::Out } else { Ending::Failed };
    let stderr = (!command.report.stderr.is_empty()).then_some(Ending::Err);
    [stdout].into_iter().chain(stderr).map(|ending| ResultFileName { line, ending }).collect()
}

async fn hash_of(path: &Path) -> io::Result<Sha256> {
    let (mut file, mut hash, mut buffer) = (File::open(path)?, Sha256::new(), vec![0; READ_BYTES]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hash),
            length => hash.update(&buffer[..length]),
        }
        // A file may have gigabytes. Meanwhile, other lines make progress, and signals are noticed.
        consume_budget().await;
    }
}

fn unwritable(path: &Path, error: &io::Error) -> Diagnostic {
    Diagnostic::new(Code::Internal, format!("cannot write results to `{}`: {error}", path.display()))
        .hint("choose a writable directory with enough free space")
}

const ENDINGS: [Ending; 3] = [Ending::Out, Ending::Failed, Ending::Err];

/// The file that names the owner. It is hidden, because a script may read the outputs with `cat DIR/*`.
const OWNER: &str = ".owner";

const READ_BYTES: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use tenure_api::client::Cluster;

    use super::*;
    use crate::shell::output::{Color, Format, Output};

    /// Saves line 7 of a job, as a new process would.
    async fn save(place: &Path, stdout: &str, stderr: &str, is_done: bool) -> Result<(), OutputError> {
        let folder = ResultsDirectory::create(place).unwrap();
        folder.claim("job".into()).unwrap();
        save_in(&folder, stdout, stderr, is_done).await
    }

    async fn save_in(folder: &ResultsDirectory, stdout: &str, stderr: &str, is_done: bool) -> Result<(), OutputError> {
        let outputs = OutputFetcher::new(Cluster::new([]), &Output::new(Format::Table, Color::Never, true, true), None);
        let result = serde_json::json!({ "stdout": stdout, "stderr": stderr }).to_string();
        folder
            .save(&outputs, (7, stdout.as_bytes()), is_done, &CommandOutput::parse("t1", result.as_bytes()).unwrap())
            .await
    }

    #[tokio::test]
    async fn a_directory_takes_the_results_of_one_owner() {
        let place = tempfile::tempdir().unwrap();
        let claim = |owner: &str| {
            let folder = ResultsDirectory::create(place.path()).unwrap();
            folder.claim(owner.into()).map(|()| folder)
        };
        for name in ["07.out", "7.out.gz", "a.out"] {
            fs::write(place.path().join(name), "").unwrap();
        }
        let (first, second) = (claim("first").unwrap(), claim("second").unwrap());
        assert!(save_in(&first, "a", "", true).await.is_err());
        save_in(&second, "b", "", true).await.unwrap();
        assert!(claim("first").is_err() && second.check_owner(None).is_err() && claim("second").is_ok());

        fs::remove_file(place.path().join("7.out")).unwrap();
        assert!(claim("first").is_ok());
    }

    #[tokio::test]
    async fn only_a_whole_success_is_an_out_file_and_it_replaces_a_failure() {
        let place = tempfile::tempdir().unwrap();
        let of_old_worker = "[tenure: the first 9 bytes of stdout are missing here, the last 3 follow]\nend";
        for (stdout, stderr, is_done, names) in [
            ("half", "why", false, &["7.err", "7.failed"][..]),
            (of_old_worker, "", true, &["7.failed"]),
            ("all", "", true, &["7.out"]),
        ] {
            assert_eq!(save(place.path(), stdout, stderr, is_done).await.is_ok(), stdout != of_old_worker);
            assert_eq!(fs::read_dir(place.path()).unwrap().count(), names.len() + 2);
            assert_eq!(fs::read_to_string(place.path().join(names[names.len() - 1])).unwrap(), stdout);
        }
    }

    #[tokio::test]
    async fn the_index_names_the_input_of_each_existing_file_once() {
        let place = tempfile::tempdir().unwrap();
        let index = place.path().join(results_index::NAME);
        fs::write(&index, "{\"line\":10,\"file\":\"10.out\",\"input\":\"ten\"}\n{\"line\":\n").unwrap();
        fs::write(place.path().join("10.out"), "").unwrap();
        fs::write(place.path().join(OWNER), "job").unwrap();
        for (input, is_done, expected) in [
            ("a", false, r#""7.failed"="a" "10.out"="ten""#),
            ("b", true, r#""7.out"="b" "10.out"="ten""#),
            ("c", true, r#""7.out"="c" "10.out"="ten""#),
            ("d", false, r#""7.failed"="d" "7.out"="c" "10.out"="ten""#),
        ] {
            save(place.path(), input, "", is_done).await.unwrap();
            let text = fs::read_to_string(&index).unwrap();
            let entries = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
            let entries = Vec::from_iter(entries.map(|entry| format!("{}={}", entry["file"], entry["input"])));
            assert_eq!(entries.join(" "), expected);
        }
    }

    #[tokio::test]
    async fn a_good_result_stays_until_another_success_differs() {
        let place = tempfile::tempdir().unwrap();
        let (place, out) = (place.path(), place.path().join("7.out"));
        save(place, "good", "", true).await.unwrap();
        let inode = fs::metadata(&out).unwrap().ino();
        save(place, "half", "why", false).await.unwrap();
        save(place, "good", "", true).await.unwrap();
        assert_eq!((fs::metadata(&out).unwrap().ino(), fs::read_dir(place).unwrap().count()), (inode, 3));
        save(place, "best", "", true).await.unwrap();
        assert_eq!(fs::read_to_string(&out).unwrap(), "best");
    }
}
