//! The files through which the runs of `tenure step` in one attempt communicate with each other and with their worker.
//!
//! The cluster does not record that a script has read a stored step. So each step that the script reaches gets a marker
//! file in the attempt's directory. The marker is locked while the step runs, and gets a nonzero length once the step
//! has finished, which detects the second use of a name. A step that fails or is killed leaves its name free.
//!
//! The markers also enforce the rule for changed code (W29 in `docs/internals/rules.md`). Before the script starts, its
//! worker writes the names of the required steps into a file, and a name without a marker is *missed*. A new step then
//! asks the worker for a pause, and the worker itself checks the end of the script.
//!
//! The step's command may write *effects*, changes to keys and counters, as JSON lines into the file that
//! `TENURE_EFFECTS` names. Each step gets its own such file, in a temporary directory.
//!
//! When its disk is short of space, the node may empty the files in the attempt's directory, which would silently drop
//! effects. So the directory has a sentinel file, which the node removes first. `is_intact` checks that it still
//! exists.
//!
//! This file also declares the environment variables through which `tenure step` and commands learn their context.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use tenure_actors::store::spare;
use tenure_api::types::{Step, StepKind};
use tenure_protocol::sorting::OrderBy as _;

use super::handler::{open, written};
use super::waiting;
use crate::handler::task_error::TaskError;

/// The environment variable with the prefix of the idempotency keys of all steps of the task.
#[doc(hidden)]
pub const STEP_PREFIX: &str = "TENURE_STEP_PREFIX";

/// The environment variable with the idempotency key of one step, for its command and its undo command.
#[doc(hidden)]
pub const STEP_KEY: &str = "TENURE_STEP_KEY";

/// The environment variable with all nodes of an external worker, whose attempts outlive the node at which they began.
#[doc(hidden)]
pub const WORKER_NODES: &str = "TENURE_WORKER_NODES";

/// The environment variable with the private directory of a command that receives or returns files.
#[doc(hidden)]
pub const PRIVATE_DIRECTORY: &str = "TENURE_PRIVATE_DIRECTORY";

/// The files of a step that this process runs.
#[doc(hidden)]
pub struct StepFiles {
    marker: File,
    name: String,
    directory: TempDir,
    /// The sentinel file in the attempt's directory.
    sentinel: PathBuf,
    script: ScriptFiles,
}

/// The directory with the markers of an attempt's steps, and with the files that concern all of them.
pub(super) struct ScriptFiles(PathBuf);

impl StepFiles {
    /// Creates the files. Returns `None` if a step with this name runs or has finished in this attempt.
    ///
    /// # Errors
    ///
    /// If a file cannot be created, for example because this process does not reach the attempt's directory.
    #[doc(hidden)]
    pub fn claim(name: &str) -> io::Result<Option<Self>> {
        // This variable, `TENURE_WAITING`, has the path of the sentinel file, and so leads to the attempt's directory.
        let sentinel = std::env::var_os(waiting::VARIABLE).map(PathBuf::from).filter(|path| path.exists());
        let why = "the file that TENURE_WAITING names is out of reach; call `tenure step` from the script itself, and \
                   put `docker run`, `ssh` or `sudo` inside the step";
        Self::beside(sentinel.ok_or_else(|| io::Error::other(why))?, name)
    }

    /// Does the work of `claim`, in the directory of `sentinel`.
    fn beside(sentinel: PathBuf, name: &str) -> io::Result<Option<Self>> {
        let script = ScriptFiles::beside(&sentinel);
        let Some(marker) = script.lock_marker(name)? else { return Ok(None) };
        let mut builder = tempfile::Builder::new();
        let directory = builder.permissions(Permissions::from_mode(0o700)).tempdir_in(sentinel.with_file_name(""))?;
        File::create(directory.path().join(spare::EFFECTS))?;
        Ok(Some(Self { marker, name: name.to_owned(), directory, sentinel, script }))
    }

    /// Returns the name of the step.
    #[doc(hidden)]
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the reason why this step must not begin as a new one, if the script has missed a stored step.
    #[doc(hidden)]
    #[must_use]
    pub fn why_missed(&self) -> Option<String> {
        self.script.why_missed(&format!("begins the step `{}`", self.name))
    }

    /// Asks the worker to stop the script, and to pause its task for this reason.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    #[doc(hidden)]
    pub fn pause(&self, why: &str) -> io::Result<()> {
        self.publish(&self.script.0.join(PAUSE), why)
    }

    /// Returns the reason for which a step has asked for a pause.
    #[doc(hidden)]
    #[must_use]
    pub fn why_paused(&self) -> Option<String> {
        self.script.read(PAUSE)
    }

    /// Records that this step is skipped in a private directory, which lacks the files that the step has written.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    #[doc(hidden)]
    pub fn note_lost_files(&self) -> io::Result<()> {
        self.publish(&self.script.0.join(LOST_FILES), &self.name)
    }

    /// Records the failure of the step's command, for [`Self::earlier_failures`].
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    #[doc(hidden)]
    pub fn note_failure(&self, detail: &str) -> io::Result<()> {
        self.publish(&self.script.marker(&self.name).with_extension(FAILURE), &format!("{}\n{detail}", self.name))
    }

    /// Claims the other steps that have failed in this attempt, and are neither running again nor finished. Returns
    /// each with the detail of its failure.
    ///
    /// # Errors
    ///
    /// If the files cannot be read.
    #[doc(hidden)]
    pub fn earlier_failures(&self) -> io::Result<Vec<(Self, String)>> {
        let mut failures = Vec::new();
        for entry in fs::read_dir(&self.script.0)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == FAILURE)
                && let Some((name, detail)) = fs::read_to_string(&path)?.split_once('\n')
            {
                failures.extend(Self::beside(self.sentinel.clone(), name)?.map(|step| (step, detail.to_owned())));
            }
        }
        Ok(failures)
    }

    /// Writes a file that other processes read, so that they never see a part of it.
    fn publish(&self, path: &Path, text: &str) -> io::Result<()> {
        let draft = self.directory.path().join("draft");
        fs::write(&draft, text).and_then(|()| fs::rename(&draft, path))
    }

    /// Returns the path of the file for the effects of the step.
    #[doc(hidden)]
    #[must_use]
    pub fn effects_path(&self) -> PathBuf {
        self.directory.path().join(spare::EFFECTS)
    }

    /// Reads the effects that the command has written.
    ///
    /// # Errors
    ///
    /// The message for the user.
    #[doc(hidden)]
    pub fn effects(&self) -> Result<Vec<Value>, String> {
        // `written` reads the whole file, and fails if it is too long.
        let text = written(&self.effects_path()).map_err(|error| format!("TENURE_EFFECTS is not readable: {error}"))?;
        let lines = (1_u64..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
        let parse = |(number, line): (u64, &str)| {
            serde_json::from_str::<Value>(line).map_err(|error| format!("TENURE_EFFECTS:{number}: {error}"))
        };
        lines.map(parse).collect()
    }

    /// Returns false if the node has emptied the files of the attempt, so that effects may be missing.
    #[doc(hidden)]
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.sentinel.exists()
    }

    /// Keeps the name in use for the rest of the attempt.
    #[doc(hidden)]
    pub fn finish(&self) {
        // Setting the length needs no disk space. If it fails, a repeated name may go unnoticed, which is the only
        // harm.
        let _ = self.marker.set_len(1);
    }
}

impl ScriptFiles {
    pub(super) fn beside(sentinel: &Path) -> Self {
        Self(sentinel.with_file_name(MARKERS))
    }

    /// Records which of the stored steps the script must reach, in their order. These are only steps that run
    /// code: a script can store the other kinds only over HTTP, which leaves no marker.
    pub(super) fn note_required(&self, stored: Vec<Step>) -> io::Result<()> {
        let mut required =
            Vec::from_iter(stored.into_iter().filter(|step| step.is_required && step.kind == StepKind::Run));
        required.order_by_key(|step| step.number);
        let names = Vec::from_iter(required.into_iter().map(|step| step.name));
        fs::create_dir_all(&self.0)?;
        fs::write(self.0.join(REQUIRED), names.join("\n"))
    }

    /// Waits until a step asks for a pause.
    pub(super) async fn paused(&self) {
        loop {
            tokio::time::sleep(PAUSE_INTERVAL).await;
            if self.is_paused() {
                return;
            }
        }
    }

    /// Returns true if a step has asked for a pause.
    pub(super) fn is_paused(&self) -> bool {
        self.0.join(PAUSE).exists()
    }

    /// Applies the rule for changed code to the end of the script. A script whose task `returns_files` also fails if it
    /// has skipped a step in its private directory.
    pub(super) fn check_ending<T>(&self, ending: Result<T, TaskError>, returns_files: bool) -> Result<T, TaskError> {
        let pause = |why: String| Err(TaskError::fatal(why.clone()).pausing_if_final(why));
        if let Some(why) = self.read(PAUSE) {
            return pause(why);
        }
        match (self.why_missed(if ending.is_ok() { "ends" } else { "fails" }), ending) {
            (Some(why), Ok(_)) => pause(why),
            // A retry may get further.
            (Some(why), Err(error)) if error.decline().is_none() => {
                let why = format!("{why}; the error was: {error}");
                Err(error.pausing_if_final(why))
            }
            (None, Ok(_)) if returns_files && let Some(step) = self.read(LOST_FILES) => Err(TaskError::fatal(format!(
                "the step `{step}` was skipped, so the files that it wrote in an earlier attempt would not be \
                 returned; write the returned files outside `tenure step`"
            ))),
            (_, ending) => ending,
        }
    }

    /// Returns the reason for a pause, if a required step has no marker. `event` says what the script is about to do.
    fn why_missed(&self, event: &str) -> Option<String> {
        let required = self.read(REQUIRED)?;
        let missed = required.lines().find(|name| !self.marker(name).exists())?;
        Some(format!(
            "the script {event} without reaching the stored step `{missed}`; restore the earlier script, or cancel the \
             task; if the script is unchanged, make it deterministic between steps"
        ))
    }

    fn read(&self, file: &str) -> Option<String> {
        io::read_to_string(open(&self.0.join(file)).ok()?.take(spare::REPORT_MAX)).ok()
    }

    /// Returns the path of a marker. A step's name need not be a valid file name, so the file is named after the first
    /// 128 bits of its hash.
    fn marker(&self, name: &str) -> PathBuf {
        let digest = Sha256::digest(name.as_bytes());
        self.0.join(digest.iter().take(16).fold(0_u128, |sum, byte| (sum << 8) | u128::from(*byte)).to_string())
    }

    /// Opens and locks the marker of a name. Returns `None` if the name is in use.
    fn lock_marker(&self, name: &str) -> io::Result<Option<File>> {
        fs::create_dir_all(&self.0)?;
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(self.marker(name))?;
        // The name is in use if another process has locked the marker, or if `finish` has given it a length.
        let is_running = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
        let is_free = !is_running && file.metadata()?.len() == 0;
        Ok(is_free.then_some(file))
    }
}

/// The directory with a file for each name.
const MARKERS: &str = ".steps";

/// The file with the names of the required steps, one on each line.
const REQUIRED: &str = "required";

/// The file with the reason for a pause.
const PAUSE: &str = "pause";

/// The file with the name of a step that was skipped in a private directory.
const LOST_FILES: &str = "lost-files";

/// The extension of the file beside a marker that has the step's name and its failure.
const FAILURE: &str = "failure";

/// Interval between two checks whether a step has asked for a pause.
const PAUSE_INTERVAL: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_name_is_in_use_while_its_step_runs_and_after_it_has_finished() {
        let directory = tempfile::tempdir().unwrap();
        let claim = |name: &str| StepFiles::beside(directory.path().join(spare::INTACT), name).unwrap();
        let first = claim("../a").unwrap();
        assert!(claim("../a").is_none() && claim(&"ü".repeat(64)).is_some());
        first.finish();
        drop(first);
        assert!(claim("../a").is_none());
    }

    #[test]
    fn a_failure_counts_only_while_its_step_neither_runs_nor_has_finished() {
        let directory = tempfile::tempdir().unwrap();
        let claim = |name: &str| StepFiles::beside(directory.path().join(spare::INTACT), name).unwrap().unwrap();
        let [failed, running, finished, later] = ["failed", "running", "finished", "later"].map(claim);
        for step in [&failed, &running, &finished] {
            step.note_failure("7").unwrap();
        }
        finished.finish();
        drop((failed, finished));
        let failures = later.earlier_failures().unwrap();
        assert_eq!(Vec::from_iter(failures.iter().map(|(step, detail)| (step.name(), &detail[..]))), [("failed", "7")]);
    }

    #[test]
    fn a_script_ends_only_after_its_required_steps_and_with_all_its_files() {
        let directory = tempfile::tempdir().unwrap();
        let sentinel = directory.path().join(spare::INTACT);
        let script = ScriptFiles::beside(&sentinel);
        let stored = json!([
            { "name": "b", "number": 4, "kind": "run", "is_required": true },
            { "name": "a", "number": 3, "kind": "run", "is_required": true },
            { "name": "nap", "number": 2, "kind": "sleep", "is_required": true },
            { "name": "patch", "number": 1, "kind": "run" },
        ]);
        script.note_required(serde_json::from_value(stored).unwrap()).unwrap();
        assert!(script.check_ending(Ok(()), false).unwrap_err().message().contains("the stored step `a`"));
        let declined = Err::<(), _>(TaskError::postponed("no memory"));
        assert_eq!(script.check_ending(declined.clone(), false), declined);

        StepFiles::beside(sentinel.clone(), "a").unwrap().unwrap();
        let ended = script.check_ending(Ok(()), false).unwrap_err();
        assert!(
            !ended.is_retryable() && ended.final_pause().unwrap().contains("ends without reaching the stored step `b`")
        );
        let failed = script.check_ending::<()>(Err(TaskError::retry("busy")), false).unwrap_err();
        assert!(failed.is_retryable() && failed.final_pause().is_some());

        StepFiles::beside(sentinel, "b").unwrap().unwrap().note_lost_files().unwrap();
        assert_eq!(script.check_ending(Ok(()), false), Ok(()));
        assert!(script.check_ending(Ok(()), true).unwrap_err().message().contains("`b` was skipped"));
    }

    #[test]
    fn a_step_has_its_own_effects() {
        let directory = tempfile::tempdir().unwrap();
        let files = StepFiles::beside(directory.path().join(spare::INTACT), "a").unwrap().unwrap();
        assert!(files.effects().unwrap().is_empty());
        fs::write(files.effects_path(), "\n{\"add\":\"n\"}\n").unwrap();
        assert_eq!(files.effects().unwrap(), [json!({ "add": "n" })]);
        fs::write(files.effects_path(), "\nadd n\n").unwrap();
        assert!(files.effects().unwrap_err().starts_with("TENURE_EFFECTS:2: "));
    }
}
