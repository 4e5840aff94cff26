//! The flags for commands that `submit`, `map` and `schedule add` have in common.
//!
//! A *command* here is the program that a task runs. These flags become parts of the task's input, an `ExecPayload`.
//!
//! The payload is built in two stages: `base_payload` needs only the command line, and `complete` adds what depends on
//! the task. A `Word` is an `OsString` that can be written as JSON.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use clap::builder::{OsStringValueParser, TypedValueParser as _};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::NewTask;
use tenure_protocol::sorting::CollectTree as _;
use tenure_sdk::handler::exec::ExecPayload;
use tenure_sdk::handler::word::Word;

use crate::tasks::options::{exported, headings};
use crate::tasks::sending::FileOptions;

/// The working directory and the environment variables of a command.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct CommandOptions {
    /// Run the command in this directory, on a node that has it [default: the current directory]
    #[arg(long, value_name = "FOLDER")]
    #[arg(visible_alias = "workdir", help_heading = headings::ENVIRONMENT)]
    folder: Option<PathBuf>,
    /// Set an environment variable for the command and its hook. NAME without a value passes on the value from your own
    /// environment; may be repeated
    #[arg(long, value_parser = OsStringValueParser::new().try_map(|text| variable(&text)), value_name = "NAME[=VALUE]")]
    #[arg(help_heading = headings::ENVIRONMENT)]
    env: Vec<(String, Word)>,
    /// Pass on your environment variables, except those that belong to your machine, such as TMPDIR, and those that
    /// begin with TENURE_. The cluster stores them, including any secrets
    #[arg(long, help_heading = headings::ENVIRONMENT)]
    export_all: bool,
    #[command(flatten)]
    pub(crate) files: FileOptions,
}

impl CommandOptions {
    /// Returns the payload of a command with these options.
    pub(crate) fn base_payload(&self, command: Vec<OsString>) -> Result<ExecPayload, Diagnostic> {
        let command = command.into_iter().map(Word).collect();
        Ok(ExecPayload { command, folder: Some(self.folder()?), env: self.env(), ..ExecPayload::default() })
    }

    /// Adds the exported variables, which depend on the task, and the directory without symbolic links.
    pub(crate) fn complete(&self, payload: ExecPayload, task: &NewTask) -> ExecPayload {
        let real_folder = payload.folder.as_ref().and_then(real_folder);
        let mut env = self.env_with_exported(&task.resources);
        env.extend(payload.env);
        ExecPayload { env, real_folder, ..payload }
    }

    pub(crate) fn folder(&self) -> Result<Word, Diagnostic> {
        Ok(Word(folder(self.folder.as_deref())?.into()))
    }

    /// Returns the directory if the user has named one.
    pub(crate) fn named_directory(&self) -> Result<Option<Word>, Diagnostic> {
        self.folder.is_some().then(|| self.folder()).transpose()
    }

    /// Returns the variables of `--env`. Of two values for one name, the last one counts, as in a shell.
    pub(crate) fn env(&self) -> BTreeMap<String, Word> {
        self.env.iter().cloned().collect_tree()
    }

    /// Returns the variables of `--env`. With `--export-all`, it adds the variables of this process that are also valid
    /// on another machine, which depends on the resources that the task requests.
    pub(crate) fn env_with_exported(&self, resources: &BTreeMap<String, u64>) -> BTreeMap<String, Word> {
        let process_env = self.export_all.then(std::env::vars_os).into_iter().flatten();
        exported::portable(process_env, resources).chain(self.env.iter().cloned()).collect_tree()
    }
}

/// Returns a task with these settings that runs a command.
pub(crate) fn command_task(command: &impl serde::Serialize, settings: &NewTask) -> NewTask {
    let NewTask { kind, payload, .. } = NewTask::new(tenure_sdk::handler::exec::KIND, command);
    NewTask { kind, payload, ..settings.clone() }
}

/// Returns the directory that the user means, as an absolute path. For the current directory it uses the path that the
/// shell shows, which may contain a symbolic link. Other machines may have that link, but not the directory to which it
/// leads here.
pub(crate) fn folder(given: Option<&Path>) -> Result<PathBuf, Diagnostic> {
    let given = given.unwrap_or(Path::new(""));
    if given.is_absolute() {
        return Ok(given.to_owned());
    }
    let current = std::env::current_dir()
        .map_err(|error| Diagnostic::new(Code::Usage, format!("cannot find the current directory: {error}")))?;
    let is_current = |shell_path: &PathBuf| {
        let ids = |path: &Path| std::fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
        shell_path.is_absolute() && ids(shell_path).is_some() && ids(shell_path) == ids(&current)
    };
    let shell_path = std::env::var_os("PWD").map(PathBuf::from).filter(is_current);
    // After a symbolic link, `..` means a different directory for the system than for the shell.
    let goes_up = given.components().any(|part| part == Component::ParentDir);
    let base = shell_path.filter(|_| !goes_up).unwrap_or(current);
    Ok(base.join(given).components().collect())
}

/// Returns the path of a directory with its symbolic links resolved, or `None` if that is the same path.
pub(crate) fn real_folder(Word(folder): &Word) -> Option<Word> {
    let real = Path::new(folder).canonicalize().ok()?;
    (real != Path::new(folder)).then(|| Word(real.into()))
}

/// Parses a value of `--env`: `NAME=VALUE`, or `NAME` alone for its value in this process.
fn variable(text: &OsStr) -> Result<(String, Word), String> {
    let mut parts = text.as_bytes().splitn(2, |byte| *byte == b'=').map(OsStr::from_bytes);
    let name = parts.next().and_then(OsStr::to_str).filter(|name| !name.is_empty()).ok_or("use NAME=VALUE or NAME")?;
    let value = parts.next().map(OsStr::to_owned).or_else(|| std::env::var_os(name));
    let value = value.ok_or_else(|| format!("`{name}` is not set; export it, or write {name}=VALUE"))?;
    Ok((name.to_owned(), Word(value)))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn a_variable_has_any_bytes_or_the_value_of_this_process() {
        let mut random = StdRng::seed_from_u64(1);
        for len in 0..200 {
            let value: Vec<u8> = (0..len).map(|_| random.random()).collect();
            let parsed = variable(OsStr::from_bytes(&[b"A=", value.as_slice()].concat()));
            assert_eq!(parsed, Ok(("A".to_owned(), Word(OsStr::from_bytes(&value).into()))));
        }
        assert_eq!(variable("PATH".as_ref()).ok().map(|(_, value)| value.0), std::env::var_os("PATH"));
        assert!(["", "=1", "NO_SUCH_VARIABLE"].iter().all(|text| variable(text.as_ref()).is_err()));
    }
}
