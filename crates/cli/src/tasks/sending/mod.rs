//! `--send` and `--return`: the files that travel with a command.
//!
//! Each sent path becomes one archive, which the command's input lists with its hash and its name. So a task runs with
//! the version of the files that it was submitted with.
//!
//! `FileOptions::upload` takes the paths through these steps. Each begins as an `UnreadPath`, and `Packed::read` packs
//! it into a tar file, which a `SentPath` describes. The `Uploader` makes sure that the cluster has these files. The
//! resulting `CommandFiles` are then added to the command's input. A path for `--return` is only checked here, and
//! listed in that input.

mod packed;
mod sent_path;
mod uploader;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::escaping;
use tenure_sdk::handler::exec::{ExecPayload, SentName};
use tenure_sdk::handler::tarball;
use tenure_sdk::handler::word::Word;
use tenure_state::Upload;

pub(crate) use self::packed::Packed;
pub(crate) use self::sent_path::{SentPath, UnreadPath};
pub(crate) use self::uploader::Uploader;
use crate::shell::output::Output;
use crate::tasks::options::headings;

/// The files that a command receives and returns.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct FileOptions {
    /// Copy this file or directory, at most 1 GiB, into a private working directory of the command; may be repeated
    #[arg(long, value_name = "PATH", conflicts_with = "folder", help_heading = headings::ENVIRONMENT)]
    pub(crate) send: Vec<PathBuf>,
    /// Copy this file or directory from the command's private working directory into the current directory when the
    /// command has succeeded; may be repeated
    #[arg(long = "return", value_name = "PATH", conflicts_with = "folder", help_heading = headings::ENVIRONMENT)]
    pub(crate) returned: Vec<PathBuf>,
}

/// The files of one command, as its input names them.
#[derive(Debug, Default)]
pub(crate) struct CommandFiles {
    /// The hashes of the uploads.
    send: Vec<String>,
    /// The names of the uploads.
    send_names: Vec<SentName>,
    returned: Vec<Word>,
}

impl FileOptions {
    /// Returns true if the command runs in a private directory.
    pub(crate) fn is_used(&self) -> bool {
        !self.send.is_empty() || !self.returned.is_empty()
    }

    /// Returns an error if the flags name too many paths.
    pub(crate) fn check(&self) -> Result<(), Diagnostic> {
        if self.send.len() > Upload::MAX_PER_TASK {
            let why = format!("a command can have at most {} paths for --send", Upload::MAX_PER_TASK);
            return Err(usage(why).hint("send the directory that contains them"));
        }
        Ok(())
    }

    /// Sends the files to the cluster. They count against the quota of the prefix to which the name `owner` belongs,
    /// such as the name of a schedule.
    pub(crate) async fn upload(
        &self,
        owner: Option<&str>,
        cluster: &Cluster,
        output: &Output,
    ) -> Result<CommandFiles, Diagnostic> {
        let returned = self.returned.iter().map(|path| returned_path(path.into()).map_err(usage));
        let returned = returned.collect::<Result<_, _>>()?;
        let (sent, packed) =
            Packed::read(self.send.iter().map(|path| UnreadPath::new(path)).collect::<Result<_, _>>()?)?;
        self.check()?;
        Uploader::new(cluster.clone(), owner, packed, output).ensure(&Vec::from_iter(&sent)).await?;
        Ok(CommandFiles::new(&sent, returned))
    }

    /// Sends the files for the retry of a job, and returns their hashes. Each path replaces the earlier upload with the
    /// same name as a whole, so a file that was deleted from a directory does not come back.
    pub(crate) async fn upload_replacements(
        &self,
        mut sources: Vec<UnreadPath>,
        job: &str,
        cluster: &Cluster,
        output: &Output,
    ) -> Result<Vec<String>, Diagnostic> {
        self.check()?;
        sources.iter_mut().for_each(|source| source.replaces = true);
        let (sent, packed) = Packed::read(sources)?;
        Uploader::new(cluster.clone(), Some(job), packed, output).ensure(&Vec::from_iter(&sent)).await?;
        Ok(sent.iter().map(SentPath::hash).collect())
    }
}

impl CommandFiles {
    pub(crate) fn new(sent: &[SentPath], returned: Vec<Word>) -> Self {
        let send_names = sent.iter().map(SentPath::sent_name).collect();
        Self { send: sent.iter().map(SentPath::hash).collect(), send_names, returned }
    }

    /// Returns a command with these files. If there are any, it needs no directory of this machine.
    pub(crate) fn add_to(self, command: ExecPayload) -> ExecPayload {
        let command = ExecPayload { send: self.send, send_names: self.send_names, returned: self.returned, ..command };
        if command.has_workspace() { command.without_directory() } else { command }
    }

    /// Adds the fields that are not empty to the JSON object of a command.
    pub(crate) fn add_to_json(&self, command: &mut Value) {
        if !self.send.is_empty() {
            command["send"] = json!(self.send);
        }
        if !self.returned.is_empty() {
            command["return"] = json!(self.returned);
        }
        if !self.send_names.is_empty() {
            command["send_names"] = json!(self.send_names);
        }
    }
}

/// Returns the input of a command without `send_names`, and with hashes of the sent files that ignore their
/// modification times. A job's *signature*, which decides whether a later run may resume the job, covers this form. So
/// a job can be resumed after a `touch`, and by another release.
pub(crate) fn without_times(input: &[u8], sent: &[SentPath]) -> Vec<u8> {
    let mut command: serde_json::Map<String, Value> =
        serde_json::from_slice(input).expect("this program has written it");
    command.remove("send_names");
    command.insert("send".to_owned(), sent.iter().map(SentPath::content_hash).collect());
    Value::Object(command).to_string().into_bytes()
}

/// Checks a path for `--return`. The error is the reason why it is invalid.
pub(crate) fn returned_path(path: OsString) -> Result<Word, String> {
    if path.is_empty() || tarball::inner_name(Path::new(&path)).is_none() {
        return Err(format!("cannot return `{}`: the path must be relative, and must not contain `..`", shown(&path)));
    }
    if leads_outside(Path::new(&path)) {
        return Err(format!("cannot return `{}`: a symbolic link leads outside the current directory", shown(&path)));
    }
    Ok(Word(path))
}

/// Returns true if a symbolic link leads the path outside the current directory, where returned files cannot be
/// written. The user should be told before the command runs.
fn leads_outside(path: &Path) -> bool {
    let Some(existing) = path.ancestors().find(|above| above.is_dir()) else { return false };
    let (resolved, current_dir) = (existing.canonicalize().ok(), std::env::current_dir().ok());
    resolved.zip(current_dir).is_some_and(|(resolved, current_dir)| !resolved.starts_with(current_dir))
}

/// Returns a path as text that is safe for a terminal.
pub(crate) fn shown(path: impl AsRef<Path>) -> String {
    escaping::line(&path.as_ref().to_string_lossy()).to_string()
}

fn usage(why: String) -> Diagnostic {
    Diagnostic::new(Code::Usage, why)
}
