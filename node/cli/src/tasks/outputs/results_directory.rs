//! The directory of `--results`. The output of input line N is saved there as `N.out` (or `N.failed`) and `N.err`.
//!
//! `tenure map --results DIR` runs one command for each line of its input, and calls `save` when a command has
//! finished. Short output is contained in the task's result (*inline*). For long output, the result only gives the
//! length and the hash of a file on a node, which must be fetched. `save` writes each output to a temporary file (a
//! *draft*), renames it, and adds it to the *index*, which lists the input line for each file (see `results_index`).
//!
//! A *run* is one invocation of `tenure`. The directory may still contain the files of earlier runs, which the user
//! could mistake for new results. So they are listed at the start, and each file that this run writes, removes or
//! recognizes is taken off that list (`forget`). `warnings` names the files that are left.
//!
//! A `CommandOutput` is the parsed result of one task. Its `report` has the inline output, and its `files` have the
//! lengths and hashes of the outputs on nodes. Read `save` first.
//!
//! # Invariants
//!
//! * A file gets its name only when it is complete. `N.out` is the whole stdout of a command that has succeeded.
//! * Only another success replaces `N.out`. `N.failed` and `N.err` belong to the latest run of the line.
//! * A file that already has the expected content is neither fetched nor written again.

use std::cell::{Cell, RefCell};
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use api::diagnostic::{Code, Diagnostic};
use platform::files::{PRIVATE, USUAL, copy_access};
use sdk::handler::outputs::OutputStream;
use sha2::{Digest as _, Sha256};
use tempfile::NamedTempFile;
use tokio::task::coop::consume_budget;

use super::earlier_files::{EarlierFiles, Ending, ResultFileName};
use super::fetch_report::ListedNames;
use super::{CommandOutput, LOAD_MAX, OutputError, OutputFetcher, Sink, results_index};

/// A directory for outputs.
#[derive(Debug)]
pub(crate) struct ResultsDirectory {
    pub(crate) path: PathBuf,
    /// The files that were here before this run. Those that this run does not account for cause warnings.
    earlier: RefCell<EarlierFiles>,
    /// The replaced files that have got fewer permissions, because their group or ACL could not be kept.
    restricted: RefCell<ListedNames>,
    /// True if this run has added to the index.
    has_indexed: Cell<bool>,
}

impl ResultsDirectory {
    /// Creates the directory if it is missing, and checks that it is writable.
    pub(crate) fn create(path: &Path) -> Result<Self, Diagnostic> {
        match fs::create_dir_all(path).and_then(|()| tempfile::tempfile_in(path)) {
            // A directory may be writable without being listable.
            Ok(_) => Ok(Self::new(path, EarlierFiles::list(path).unwrap_or_default())),
            Err(error) => Err(Diagnostic { code: Code::Usage, ..unwritable(path, &error) }),
        }
    }

    /// Opens an existing directory.
    pub(crate) fn open(path: &Path) -> Result<Self, Diagnostic> {
        EarlierFiles::list(path).map(|earlier| Self::new(path, earlier)).map_err(|error| {
            Diagnostic::new(Code::Usage, format!("cannot read the results in `{}`: {error}", path.display()))
        })
    }

    fn new(path: &Path, earlier: EarlierFiles) -> Self {
        Self {
            path: path.to_owned(),
            earlier: RefCell::new(earlier),
            restricted: RefCell::default(),
            has_indexed: Cell::new(false),
        }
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

        // The index gets an entry for the first name, which is the file for stdout.
        let saved = self.replace(line, &names, drafts).and_then(|()| results_index::add(&self.path, names[0], input));
        saved.map_err(|error| OutputError::Other(unwritable(&self.path, &error)))?;
        self.has_indexed.set(true);
        // If the worker has kept only the end of stdout, that part is saved, but the caller still gets an error.
        command.check_whole()
    }

    /// Takes the files of a line off the list of earlier files, if they already contain this command's output. They are
    /// valid results, so they need no warning.
    pub(crate) async fn recognize(&self, line: u64, is_done: bool, command: &CommandOutput) {
        for name in names_of(line, is_done, command) {
            if self.is_up_to_date(name, command).await.unwrap_or(false) {
                self.earlier.borrow_mut().forget(name);
            }
        }
    }

    /// Returns the existing files of a line.
    pub(crate) fn files_of(&self, line: u64) -> Vec<PathBuf> {
        let paths =
            [Ending::Out, Ending::Failed, Ending::Err].map(|ending| self.path_of(ResultFileName { line, ending }));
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

    /// Returns warnings about the files of other runs, after a run that has saved all its lines from `first_line` on.
    pub(crate) fn warnings(&self, first_line: u64) -> Vec<String> {
        let mut warnings = self.earlier.borrow().warnings(&self.path, first_line);
        warnings.extend(self.restricted.borrow().access_warning());
        warnings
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

    /// Renames the drafts to their final names, stdout last. `current` lists the files that this run has for the line.
    /// Any other `N.failed` or `N.err` is from an earlier run, and is removed.
    fn replace(
        &self,
        line: u64,
        current: &[ResultFileName],
        drafts: Vec<(ResultFileName, NamedTempFile)>,
    ) -> io::Result<()> {
        let mut earlier = self.earlier.borrow_mut();
        let removable = [Ending::Failed, Ending::Err].map(|ending| ResultFileName { line, ending });
        for name in removable.iter().filter(|name| !current.contains(name)) {
            match fs::remove_file(self.path_of(*name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        for (name, draft) in drafts.into_iter().rev() {
            draft.persist(self.path_of(name))?;
            earlier.note_written(name);
        }
        current.iter().chain(&removable).for_each(|name| earlier.forget(*name));
        Ok(())
    }

    /// Creates a hidden file that will become `target`. As with a redirection in a shell, an existing file keeps its
    /// permissions, and a new file follows the umask.
    fn draft(&self, target: &Path) -> io::Result<NamedTempFile> {
        let old = fs::symlink_metadata(target).ok().filter(Metadata::is_file);
        let permissions = Permissions::from_mode(if old.is_some() { PRIVATE } else { USUAL });
        let draft = tempfile::Builder::new().prefix(".tenure-").permissions(permissions).tempfile_in(&self.path)?;
        // `copy_access` returns false if it had to give the draft fewer permissions than the old file has.
        if let Some(old) = old
            && !copy_access(target, &old, draft.as_file(), old.permissions().mode() & 0o777)?
        {
            self.restricted.borrow_mut().add(target);
        }
        Ok(draft)
    }

    fn path_of(&self, name: ResultFileName) -> PathBuf {
        self.path.join(name.to_string())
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

const READ_BYTES: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use api::client::Cluster;

    use super::*;
    use crate::shell::output::{Color, Format, Output};

    /// Saves line 7 in a run of its own, and returns the warnings.
    async fn save(place: &Path, stdout: &str, stderr: &str, is_done: bool) -> Result<String, OutputError> {
        let folder = ResultsDirectory::create(place).unwrap();
        let outputs = OutputFetcher::new(Cluster::new([]), &Output::new(Format::Table, Color::Never, true, true), None);
        let result = serde_json::json!({ "stdout": stdout, "stderr": stderr }).to_string();
        folder
            .save(&outputs, (7, stdout.as_bytes()), is_done, &CommandOutput::parse("t1", result.as_bytes()).unwrap())
            .await?;
        Ok(folder.warnings(1).concat())
    }

    #[tokio::test]
    async fn only_a_whole_success_is_an_out_file_and_it_replaces_an_earlier_run() {
        let place = tempfile::tempdir().unwrap();
        let of_old_worker = "[tenure: the first 9 bytes of stdout are missing here, the last 3 follow]\nend";
        for (stdout, stderr, is_done, names) in [
            ("half", "why", false, &["7.err", "7.failed"][..]),
            (of_old_worker, "", true, &["7.failed"]),
            ("all", "", true, &["7.out"]),
        ] {
            let warnings = save(place.path(), stdout, stderr, is_done).await.ok();
            assert_eq!(warnings, (stdout != of_old_worker).then(String::new));
            assert_eq!(fs::read_dir(place.path()).unwrap().count(), names.len() + 1);
            assert_eq!(fs::read_to_string(place.path().join(names[names.len() - 1])).unwrap(), stdout);
        }
    }

    #[tokio::test]
    async fn the_index_names_the_input_of_each_existing_file_once() {
        let place = tempfile::tempdir().unwrap();
        let index = place.path().join(results_index::NAME);
        fs::write(&index, "{\"line\":10,\"file\":\"10.out\",\"input\":\"ten\"}\n{\"line\":\n").unwrap();
        fs::write(place.path().join("10.out"), "").unwrap();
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
        assert!(save(place, "half", "why", false).await.unwrap().ends_with("1 file of another job or run: 7.out"));
        assert_eq!(save(place, "good", "", true).await.unwrap(), "");
        assert_eq!((fs::metadata(&out).unwrap().ino(), fs::read_dir(place).unwrap().count()), (inode, 2));
        assert!(save(place, "best", "", true).await.unwrap().starts_with("replaced 1 file"));
        assert_eq!(fs::read_to_string(&out).unwrap(), "best");
    }
}
