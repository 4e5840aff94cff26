//! The choice of a command's working directory and home directory.
//!
//! A command is submitted in a directory of the client's machine, which the node that runs it may not have. The handler
//! for commands calls `NodeDirectories::place` before each attempt to decide where it runs.
//!
//! # Invariants
//!
//! * A command starts in the directory that its input names, or not at all. A node that cannot use that directory
//!   declines the attempt.
//! * The node's data directory is never the working directory of a command, and is its home directory only if the
//!   command's `env` says so. Otherwise a job that cleans up `.` or `~` would remove the node's replicated log.

use std::fs;
use std::path::{Path, PathBuf};

use nix::unistd::{AccessFlags, access};
use tenure_platform::LaunchCommand;

use super::targets::OpenTargets;
use super::{ExecPayload, TargetFiles};
use crate::handler::task_error::TaskError;
use crate::handler::word::Word;

/// The facts about a node's own directories that are needed to keep commands out of its data directory.
#[derive(Debug, Default)]
pub(super) struct NodeDirectories {
    /// The data directory, without symbolic links.
    data: Option<PathBuf>,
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
    /// The files that are removed if the command is interrupted after it has changed them.
    pub(super) targets: OpenTargets,
}

impl NodeDirectories {
    /// Examines the directories of this process. The data directory must exist.
    pub(super) fn examine(data: Option<&Path>) -> Self {
        let directories = Self { data: data.and_then(|data| data.canonicalize().ok()), ..Self::default() };
        Self { has_home_in_data: std::env::home_dir().is_some_and(|home| directories.is_data(&home)), ..directories }
    }

    /// Sets the name by which messages refer to the node.
    pub(super) fn on_node(self, node: Option<String>) -> Self {
        Self { node, ..self }
    }

    /// Chooses the directories of a command. Declines the attempt if a directory or a needed path is unusable, or if
    /// the command needs another user.
    pub(super) fn place(&self, exec: &ExecPayload) -> Result<WorkingDirectory, TaskError> {
        exec.user.as_deref().map_or(Ok(()), |user| self.require_user(user))?;
        let home = exec.home.as_ref().map(|Word(home)| PathBuf::from(home));
        if let Some(home) = &home {
            self.require_directory(home, "create it on the nodes, or set another HOME in the crontab")?;
        }
        let folder = exec.folder.as_ref().map(|folder| PathBuf::from(&local_name(folder, exec).0)).or(home.clone());
        match &folder {
            // The private directory is new, so it has no data of the node, wherever `TMPDIR` is.
            Some(_) if exec.has_workspace() => {}
            Some(folder) => self.require_directory(folder, WAYS_OUT)?,
            None if self.is_data(Path::new(".")) => {
                return Err(self.decline(
                    "directory",
                    Path::new("."),
                    IN_DATA,
                    "name another one in the field `folder`",
                ));
            }
            None => {}
        }

        let hides_home = self.has_home_in_data && !exec.env.contains_key("HOME");
        let home = home.or_else(|| hides_home.then(|| NO_HOME.into()));
        let mut chosen = WorkingDirectory { folder, home, ..WorkingDirectory::default() };
        for path in exec.needs_paths.iter().map(|path| chosen.path_of(path)) {
            fs::metadata(&path)
                .map_err(|error| self.decline("path", &path, &error.to_string(), "share it with the nodes"))?;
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
        .because(tenure_state::FailureCause::NotStarted)
        .declining(false))
    }

    /// Declines the attempt unless a command can start in this directory.
    fn require_directory(&self, folder: &Path, hint: &str) -> Result<(), TaskError> {
        let why = why_unusable(folder).or_else(|| self.is_data(folder).then(|| IN_DATA.to_owned()));
        why.map_or(Ok(()), |why| Err(self.decline("directory", folder, &why, hint)))
    }

    /// Returns the error that declines a command. The user sees its message if no other node can run the command
    /// either.
    fn decline(&self, what: &str, path: &Path, why: &str, hint: &str) -> TaskError {
        let (path, node) = (path.display(), self.node.as_deref().unwrap_or("this node"));
        TaskError::retry(format!(
            "the {what} `{path}` cannot be used on any node that was tried ({node}: {why}); {hint}"
        ))
        .because(tenure_state::FailureCause::NoDirectory)
        .declining(false)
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
        name.is_relative() && name.components().count() > 1 && matches!(self.path_of(program).try_exists(), Ok(false))
    }

    fn path_of(&self, Word(path): &Word) -> PathBuf {
        self.folder.as_deref().unwrap_or(Path::new("")).join(path)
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

const WAYS_OUT: &str = "share it with the nodes, name a directory that they have with --folder, or use --send and \
                        --return for a private directory";

const IN_DATA: &str = "it is inside the node's data directory";

/// The conventional `HOME` of a system account that has none.
const NO_HOME: &str = "/nonexistent";

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::handler::exec::ExecHandler;
    use crate::handler::exec::tests::cx;
    use crate::handler::task::RawHandler as _;

    fn word(path: &Path) -> Option<Word> {
        Some(Word(path.into()))
    }

    #[tokio::test]
    async fn a_node_declines_a_command_if_it_lacks_a_path() {
        let (folder, handler) = (tempfile::tempdir().unwrap(), ExecHandler::new(false, None, None).unwrap());
        let (there, missing) = (folder.path(), folder.path().join("missing"));
        for (exec, decline) in [
            (json!({ "command": ["true"], "folder": missing }), Some(false)),
            (json!({ "command": ["true"], "preferred_folder": missing }), Some(false)),
            (json!({ "command": ["true"], "home": missing }), Some(false)),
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
            let settled = tokio::time::timeout(std::time::Duration::from_mins(1), settled).await;
            assert!(result.is_err() && settled.is_ok(), "{script}");
        }
    }

    #[test]
    fn a_command_gets_neither_its_directory_nor_its_home_in_the_data_directory() {
        let folder = tempfile::tempdir().unwrap();
        let (data, link) = (folder.path().join("data"), folder.path().join("link"));
        fs::create_dir_all(data.join("below")).and_then(|()| std::os::unix::fs::symlink(&data, &link)).unwrap();
        let directories = NodeDirectories { has_home_in_data: true, ..NodeDirectories::examine(Some(&data)) };
        for wanted in [data.join("below"), data, link] {
            assert!(directories.place(&ExecPayload { home: word(&wanted), ..ExecPayload::default() }).is_err());
            assert!(directories.place(&ExecPayload { folder: word(&wanted), ..ExecPayload::default() }).is_err());
        }
        let place = directories.place(&ExecPayload { home: word(folder.path()), ..ExecPayload::default() }).unwrap();
        assert_eq!([place.folder.as_deref(), place.home.as_deref()], [Some(folder.path()); 2]);
        assert_eq!(directories.place(&ExecPayload::default()).unwrap().home, Some(PathBuf::from(NO_HOME)));
        assert!(NodeDirectories::examine(Some(Path::new("."))).place(&ExecPayload::default()).is_err());
    }
}
