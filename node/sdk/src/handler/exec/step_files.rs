//! The files of one run of `tenure step`: a marker that its name is in use, and the effects of its command.
//!
//! Suppose that a script calls `tenure step build` twice by mistake. If an earlier attempt has stored that step, both
//! calls just read it, and the cluster does not record reads. So a marker file in the attempt's directory detects the
//! second use of a name. The marker is locked while the step runs, and gets a nonzero length once the step has
//! finished. A step that fails or is killed leaves its name free.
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
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use actors::store::spare;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use super::handler::written;
use super::waiting;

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
    directory: TempDir,
    /// The sentinel file in the attempt's directory, if this process can reach it.
    sentinel: Option<PathBuf>,
}

impl StepFiles {
    /// Creates the files. Returns `None` if a step with this name runs or has finished in this attempt.
    ///
    /// # Errors
    ///
    /// If a file cannot be created.
    #[doc(hidden)]
    pub fn claim(name: &str) -> io::Result<Option<Self>> {
        // This variable, `TENURE_WAITING`, has the path of the sentinel file, and so leads to the attempt's directory.
        // A process in a container, or one of another user, does not reach that directory.
        Self::beside(std::env::var_os(waiting::VARIABLE).map(PathBuf::from).filter(|path| path.exists()), name)
    }

    /// Does the work of `claim`. The files go into the directory of `sentinel`. Without it, they go into a new
    /// temporary directory, and a repeated name is not detected.
    fn beside(sentinel: Option<PathBuf>, name: &str) -> io::Result<Option<Self>> {
        let attempt_directory = sentinel.as_deref().and_then(Path::parent);
        let parent = attempt_directory.map_or_else(std::env::temp_dir, Path::to_owned);
        let directory = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir_in(parent)?;
        let markers = attempt_directory.unwrap_or(directory.path()).join(MARKERS);
        let Some(marker) = marker(&markers, name)? else { return Ok(None) };
        File::create(directory.path().join(spare::EFFECTS))?;
        Ok(Some(Self { marker, directory, sentinel }))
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
        self.sentinel.as_deref().is_none_or(Path::exists)
    }

    /// Keeps the name in use for the rest of the attempt.
    #[doc(hidden)]
    pub fn finish(&self) {
        // Setting the length needs no disk space. If it fails, a repeated name may go unnoticed, which is the only
        // harm.
        let _ = self.marker.set_len(1);
    }
}

/// Opens and locks the marker of a name. Returns `None` if the name is in use.
fn marker(directory: &Path, name: &str) -> io::Result<Option<File>> {
    fs::create_dir_all(directory)?;
    // A step's name need not be a valid file name, so the file is named after the first 128 bits of its hash.
    let hash = Sha256::digest(name.as_bytes()).iter().take(16).fold(0_u128, |sum, byte| (sum << 8) | u128::from(*byte));
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(directory.join(hash.to_string()))?;
    // The name is in use if another process has locked the marker, or if `finish` has given it a length.
    let is_running = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    let is_free = !is_running && file.metadata()?.len() == 0;
    Ok(is_free.then_some(file))
}

/// The directory with a file for each name.
const MARKERS: &str = ".steps";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_name_is_in_use_while_its_step_runs_and_after_it_has_finished() {
        let directory = tempfile::tempdir().unwrap();
        let claim = |name: &str| StepFiles::beside(Some(directory.path().join(spare::INTACT)), name).unwrap();
        let first = claim("../a").unwrap();
        assert!(claim("../a").is_none() && claim(&"ü".repeat(64)).is_some());
        first.finish();
        drop(first);
        assert!(claim("../a").is_none());
    }

    #[test]
    fn a_step_has_its_own_effects_also_without_the_folder_of_its_attempt() {
        let files = StepFiles::beside(None, "a").unwrap().unwrap();
        assert!(files.is_intact() && files.effects().unwrap().is_empty());
        fs::write(files.effects_path(), "\n{\"add\":\"n\"}\n").unwrap();
        assert_eq!(files.effects().unwrap(), [json!({ "add": "n" })]);
        fs::write(files.effects_path(), "\nadd n\n").unwrap();
        assert!(files.effects().unwrap_err().starts_with("TENURE_EFFECTS:2: "));
    }
}
