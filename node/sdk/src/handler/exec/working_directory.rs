//! The choice of a command's working directory and home directory.
//!
//! A command is submitted in a directory of the client's machine, which the node that runs it may not have. The handler
//! for commands calls `NodeDirectories::place` before each attempt to decide where it runs.
//!
//! The payload can name two working directories. `folder` is required: a node that lacks it declines the attempt.
//! `preferred_folder` is optional: a node that lacks it can use a *substitute*, an empty temporary directory.
//!
//! # Invariants
//!
//! * The node's data directory is never the working directory or the home directory of a command, unless the command's
//!   `folder` or `env` names it. Otherwise a job that cleans up `.` or `~` would remove the node's replicated log.
//! * An unusable directory is always replaced by a new, empty directory. In an existing directory, the same job would
//!   remove files that do not belong to it.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::{AccessFlags, access};
use platform::LaunchCommand;

use super::targets::OpenTargets;
use super::{ExecPayload, TargetFiles};
use crate::handler::outputs::ScratchDirectory;
use crate::handler::task_error::TaskError;
use crate::handler::word::Word;

/// The facts about a node's own directories that are needed to keep commands out of its data directory.
#[derive(Debug, Default)]
pub(super) struct NodeDirectories {
    /// The data directory, without symbolic links.
    data: Option<PathBuf>,
    /// True if the node itself runs in the data directory.
    runs_in_data: bool,
    /// True if the node's `HOME` is in the data directory.
    has_home_in_data: bool,
    /// The name of the node, for messages.
    node: Option<String>,
}

/// The working directory and the home directory of one command.
#[derive(Debug, Default)]
pub(super) struct WorkingDirectory {
    /// The working directory, or `None` for the node's working directory.
    folder: Option<PathBuf>,
    /// The value of `HOME`, or `None` for the node's own value.
    home: Option<PathBuf>,
    /// The empty directory that replaces an unusable directory. It is removed when this is dropped.
    substitute: Option<ScratchDirectory>,
    /// A line for the log of the attempt, if a directory of the payload was replaced.
    pub(super) note: Option<String>,
    /// True if the preferred directory was replaced.
    pub(super) lacks_preferred: bool,
    /// The files that are removed if the command is interrupted after it has changed them.
    pub(super) targets: OpenTargets,
}

impl NodeDirectories {
    /// Examines the directories of this process. The data directory must exist.
    pub(super) fn examine(data: Option<&Path>) -> Self {
        let directories = Self { data: data.and_then(|data| data.canonicalize().ok()), ..Self::default() };
        let has_home_in_data = std::env::home_dir().is_some_and(|home| directories.is_data(&home));
        Self { runs_in_data: directories.is_data(Path::new(".")), has_home_in_data, ..directories }
    }

    /// Sets the name by which messages refer to the node.
    pub(super) fn on_node(self, node: Option<String>) -> Self {
        Self { node, ..self }
    }

    /// Chooses the directories of a command. Declines the attempt if a required directory or path is unusable, or if
    /// the command needs another user.
    pub(super) fn place(&self, exec: &ExecPayload) -> Result<WorkingDirectory, TaskError> {
        exec.user.as_deref().map_or(Ok(()), |user| self.require_user(user))?;
        let mut chosen = WorkingDirectory::default();
        chosen.home = match &exec.home {
            Some(home) => Some(self.usable_or_substitute(home, &mut chosen)?),
            None if self.has_home_in_data && !exec.env.contains_key("HOME") => Some(self.substitute(&mut chosen)?),
            None => None,
        };
        chosen.folder = match (&exec.folder, &exec.preferred_folder) {
            (Some(folder), _) => Some(PathBuf::from(&local_name(folder, exec).0)),
            (None, Some(preferred)) => {
                let preferred = local_name(preferred, exec);
                let folder = self.usable_or_substitute(preferred, &mut chosen)?;
                chosen.lacks_preferred = folder.as_os_str() != preferred.0;
                Some(folder)
            }
            (None, None) if exec.home.is_some() => chosen.home.clone(),
            (None, None) if self.runs_in_data => Some(self.substitute(&mut chosen)?),
            (None, None) => None,
        };
        // A required directory has no substitute.
        if let Some(folder) = exec.folder.as_ref().and(chosen.folder.as_deref())
            && let Some(why) = why_unusable(folder)
        {
            return Err(self.decline("directory", folder, &why));
        }
        for path in exec.needs_paths.iter().map(|path| chosen.path_of(path)) {
            fs::metadata(&path).map_err(|error| self.decline("path", &path, &error.to_string()))?;
        }
        chosen.targets.0 = TargetFiles::watch(exec.targets.iter().map(|target| chosen.path_of(target)));
        Ok(chosen)
    }

    /// Declines the attempt unless this process runs as the named user.
    fn require_user(&self, name: &str) -> Result<(), TaskError> {
        let own = nix::unistd::geteuid();
        if nix::unistd::User::from_name(name).is_ok_and(|user| user.is_some_and(|user| user.uid == own)) {
            return Ok(());
        }
        let node = self.node.as_deref().unwrap_or("this node");
        Err(TaskError::retry(format!(
            "no node that was tried runs as the user `{name}` ({node} has the user id {own}); start a node as that \
             user, or name the nodes' user in the crontab"
        ))
        .because(protocol::state::FailureCause::NotStarted)
        .declining(false))
    }

    /// Returns the error that declines a command. The user sees its message if no other node can run the command
    /// either.
    fn decline(&self, what: &str, path: &Path, why: &str) -> TaskError {
        let (path, node) = (path.display(), self.node.as_deref().unwrap_or("this node"));
        TaskError::retry(format!(
            "the {what} `{path}` cannot be used on any node that was tried ({node}: {why}); share it with the nodes, \
             or send the command's files with --send"
        ))
        .because(protocol::state::FailureCause::NoDirectory)
        .declining(false)
    }

    /// Returns a directory, or the substitute if a command cannot start there.
    fn usable_or_substitute(&self, Word(folder): &Word, chosen: &mut WorkingDirectory) -> Result<PathBuf, TaskError> {
        let folder = Path::new(folder);
        let is_data = || self.is_data(folder).then(|| "it is inside the node's data directory".to_owned());
        let Some(why) = why_unusable(folder).or_else(is_data) else { return Ok(folder.to_owned()) };
        let node = self.node.as_deref().unwrap_or("this node");
        let problem = if is_missing(folder) {
            format!("does not exist on {node}")
        } else {
            format!("cannot be used on {node}: {why}")
        };
        chosen.note = Some(format!("[tenure: `{}` {problem}; using an empty directory]\n", folder.display()));
        self.substitute(chosen)
    }

    /// Returns the path of the substitute, and creates it on first use. `HOME` and the working directory share one.
    fn substitute(&self, chosen: &mut WorkingDirectory) -> Result<PathBuf, TaskError> {
        let folder = match chosen.substitute.take() {
            Some(folder) => folder,
            None => self.create_empty_directory().map_err(|error| {
                TaskError::retry(format!("cannot create a temporary working directory for the command: {error}"))
            })?,
        };
        Ok(chosen.substitute.insert(folder).path().to_owned())
    }

    fn create_empty_directory(&self) -> io::Result<ScratchDirectory> {
        let parent = Some(std::env::temp_dir()).filter(|parent| !self.is_data(parent));
        let parent = parent.unwrap_or_else(|| "/tmp".into());
        let private = fs::Permissions::from_mode(0o700);
        Ok(tempfile::Builder::new().prefix("tenure-command-").permissions(private).tempdir_in(parent)?.into())
    }

    /// Returns true for the data directory, and for the directories in it.
    fn is_data(&self, folder: &Path) -> bool {
        self.data.as_ref().is_some_and(|data| folder.canonicalize().is_ok_and(|folder| folder.starts_with(data)))
    }
}

impl WorkingDirectory {
    /// Sets the working directory and `HOME` of a command.
    pub(super) fn apply(&self, command: &mut LaunchCommand) {
        if let Some(folder) = &self.folder {
            // Shells and other programs take the name of their directory from `PWD`, if that path leads to it.
            command.set([("PWD", folder)]).folder = Some(folder.clone());
        }
        command.set(self.home.iter().map(|home| ("HOME", home)));
    }

    /// Returns true if the program is named by a path from the working directory, and does not exist there.
    pub(super) fn lacks_program(&self, program: &Word) -> bool {
        let name = Path::new(&program.0);
        name.is_relative() && name.components().count() > 1 && is_missing(&self.path_of(program))
    }

    fn path_of(&self, Word(path): &Word) -> PathBuf {
        self.folder.as_deref().unwrap_or(Path::new("")).join(path)
    }

    /// Returns a warning if the command has run in the temporary directory, and has left a file there.
    pub(super) async fn lost_files_warning(&self) -> Option<String> {
        let temporary = self.substitute.as_ref()?.path();
        let folder = self.folder.clone().filter(|folder| folder == temporary)?;
        let first = tokio::task::spawn_blocking(move || fs::read_dir(folder).ok()?.next()?.ok()).await.ok()??;
        Some(format!(
            "[tenure: the command ran in a temporary directory, so `{}` and all its other files there are deleted; \
             use a directory that exists on this node]\n",
            api::escaping::line(&first.file_name().to_string_lossy())
        ))
    }

    /// Removes the temporary directory on another thread, because the command may have left many files in it.
    pub(super) async fn remove(self) {
        if let Some(folder) = self.substitute {
            let _ = tokio::task::spawn_blocking(move || drop(folder)).await;
        }
    }
}

/// Returns the path under which this node has the directory of a command: `folder`, or else `real_folder`, which is the
/// same path with the client's symbolic links resolved.
fn local_name<'a>(folder: &'a Word, exec: &'a ExecPayload) -> &'a Word {
    let is_usable = |Word(path): &Word| why_unusable(Path::new(path)).is_none();
    exec.real_folder.as_ref().filter(|real| !is_usable(folder) && is_usable(real)).unwrap_or(folder)
}

/// Returns the reason why no command can start in a directory, if there is one.
fn why_unusable(folder: &Path) -> Option<String> {
    match fs::metadata(folder) {
        Ok(found) if !found.is_dir() => Some("it is not a directory".to_owned()),
        Ok(_) => access(folder, AccessFlags::X_OK).err().map(|error| error.desc().to_owned()),
        Err(error) => Some(error.to_string()),
    }
}

/// Returns true if nothing exists at this path.
fn is_missing(folder: &Path) -> bool {
    matches!(folder.try_exists(), Ok(false))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::handler::exec::tests::cx;
    use crate::handler::exec::{ExecHandler, Report};
    use crate::handler::task::RawHandler as _;

    fn word(path: &Path) -> Option<Word> {
        Some(Word(path.into()))
    }

    fn is_empty_substitute(place: &WorkingDirectory, folder: Option<&Path>) -> bool {
        let substitute = place.substitute.as_ref().map(ScratchDirectory::path);
        substitute == folder && folder.is_some_and(|folder| fs::read_dir(folder).unwrap().count() == 0)
    }

    #[tokio::test]
    async fn a_command_that_leaves_files_in_a_temporary_folder_says_so() {
        let (folder, handler) = (tempfile::tempdir().unwrap(), ExecHandler::new(false, None, None).unwrap());
        for (name, script, is_lost) in [("missing", ": >a", true), ("missing", ":", false), (".", ": >a", false)] {
            let exec = json!({ "command": ["sh", "-c", script], "preferred_folder": folder.path().join(name) });
            let mut cx = cx(CancellationToken::new());
            cx.may_pass_on = false;
            let output = handler.run(&cx, exec.to_string().into()).await.unwrap();
            let stderr = String::from_utf8(Report::parse(&output).unwrap().stderr).unwrap();
            assert_eq!(stderr.contains("temporary directory, so `a`"), is_lost, "{name}, {script}: {stderr}");
        }
    }

    #[tokio::test]
    async fn a_node_declines_a_command_if_it_lacks_a_path() {
        let (folder, handler) = (tempfile::tempdir().unwrap(), ExecHandler::new(false, None, None).unwrap());
        let (there, missing) = (folder.path(), folder.path().join("missing"));
        for (exec, decline) in [
            (json!({ "command": ["true"], "folder": missing }), Some(false)),
            (json!({ "command": ["true"], "preferred_folder": missing }), Some(true)),
            (json!({ "command": ["true"], "folder": there, "needs_paths": ["missing"] }), Some(false)),
            (json!({ "command": ["./missing"], "folder": there }), Some(false)),
            (json!({ "command": ["false"], "folder": there, "needs_paths": ["."] }), None),
            (json!({ "command": ["false"], "folder": missing, "real_folder": there }), None),
            (json!({ "command": ["false"], "preferred_folder": missing, "real_folder": there }), None),
        ] {
            let error = handler.run(&cx(CancellationToken::new()), exec.to_string().into()).await.unwrap_err();
            assert_eq!(error.decline(), decline, "{exec}: {error}");
        }
    }

    #[tokio::test]
    async fn a_target_is_removed_only_if_the_command_is_interrupted() {
        let (folder, handler) = (tempfile::tempdir().unwrap(), ExecHandler::new(false, None, None).unwrap());
        let target = folder.path().join("target");
        for (script, is_interrupted) in [("echo >target; sleep 600", true), ("echo >target; exit 1", false)] {
            let exec = json!({ "command": ["sh", "-c", script], "folder": folder.path(), "targets": ["target"] });
            let cancel = CancellationToken::new();
            let interrupt = async {
                while is_interrupted && !target.exists() {
                    tokio::time::sleep(std::time::Duration::from_millis(5)).await;
                }
                is_interrupted.then(|| cancel.cancel())
            };
            let cx = cx(cancel.clone());
            let (result, _) = tokio::join!(handler.run(&cx, exec.to_string().into()), interrupt);
            // An interruption during the start removes the target on another thread.
            let settled = async {
                while target.exists() == is_interrupted {
                    tokio::time::sleep(std::time::Duration::from_millis(5)).await;
                }
            };
            let settled = tokio::time::timeout(std::time::Duration::from_secs(60), settled).await;
            assert!(result.is_err() && settled.is_ok(), "{script}");
        }
    }

    #[test]
    fn the_note_about_a_missing_directory_names_the_node() {
        let exec = ExecPayload { preferred_folder: word(Path::new("/no/such/directory")), ..ExecPayload::default() };
        let note = NodeDirectories::default().on_node(Some("n2".into())).place(&exec).unwrap().note.unwrap();
        assert_eq!(note, "[tenure: `/no/such/directory` does not exist on n2; using an empty directory]\n");
    }

    #[test]
    fn a_node_in_its_data_folder_starts_commands_elsewhere() {
        let data = tempfile::tempdir().unwrap();
        let directories = NodeDirectories {
            runs_in_data: true,
            has_home_in_data: true,
            ..NodeDirectories::examine(Some(data.path()))
        };
        let place = directories.place(&ExecPayload::default()).unwrap();
        assert!(is_empty_substitute(&place, place.folder.as_deref()) && place.home == place.folder, "{place:?}");
        let named = directories.place(&ExecPayload { folder: word(data.path()), ..ExecPayload::default() }).unwrap();
        assert_eq!(named.folder.as_deref(), Some(data.path()));
    }

    #[test]
    fn a_folder_that_is_missing_or_holds_the_data_is_replaced_by_an_empty_one() {
        let folder = tempfile::tempdir().unwrap();
        let (data, link) = (folder.path().join("data"), folder.path().join("link"));
        fs::create_dir_all(data.join("below")).and_then(|()| std::os::unix::fs::symlink(&data, &link)).unwrap();
        let directories = NodeDirectories::examine(Some(&data));
        for wanted in [folder.path().join("missing"), data.join("below"), data, link] {
            let place = directories.place(&ExecPayload { home: word(&wanted), ..ExecPayload::default() }).unwrap();
            assert!(is_empty_substitute(&place, place.folder.as_deref()) && place.home == place.folder, "{place:?}");
            let place =
                directories.place(&ExecPayload { preferred_folder: word(&wanted), ..ExecPayload::default() }).unwrap();
            assert!(is_empty_substitute(&place, place.folder.as_deref()) && place.note.is_some(), "{place:?}");
        }
        let place = directories.place(&ExecPayload { home: word(folder.path()), ..ExecPayload::default() }).unwrap();
        assert_eq!([place.folder.as_deref(), place.home.as_deref()], [Some(folder.path()); 2]);
    }
}
