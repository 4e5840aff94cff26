//! The *workspace*: the private working directory of a command that receives or returns files.
//!
//! For `tenure run --send src --return out -- make`, the node creates an empty directory, unpacks `src` into it, runs
//! the command there, stores `out` as an archive, and removes the directory.
//!
//! The caller runs `Workspaces::prepare` before the command, and `Workspace::finish` after it. `exec` is the command's
//! description: `send` has the hashes of its uploads, and `returned` has the paths to return. An *archive* here is a
//! tar file, and the *store* is the place in which this worker keeps outputs.
//!
//! Names that are links to one file on the client arrive as separate copies. A command that writes to one of these
//! names therefore does not change the others, as it would in a local run, and `finish` warns about that.
//!
//! # Invariants
//!
//! * Each attempt has its own copy of the files, so a command that changes them affects no other attempt.
//! * An attempt succeeds only if all returned files are stored. Its result names them, so a client gets only the files
//!   of the attempt whose result the cluster has accepted.
//! * A node that has no disk space for the files declines the attempt.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_api::escaping;
use tenure_api::tasks::uploads;
use tenure_protocol::text::hex;
use tenure_state::AttemptReport;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use super::contents::{DirectoryContents, NamedUpload};
use super::written::{CapturedOutput, with_returned};
use super::{ExecPayload, PRIVATE_DIRECTORY};
use crate::client::ClientInternals as _;
use crate::handler::outputs::{
    OutputFile, OutputSpool, OutputStore, OutputStream, ScratchDirectory, TemporaryDirectory,
};
use crate::handler::reports::store_detail;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;
use crate::handler::word::Word;

/// The parent directory of a node's workspaces. It exists only while there is a workspace. After a crash, the next
/// start removes it. Each workspace has a strong reference to it, so it is removed together with the last one.
#[derive(Clone, Debug, Default)]
pub(super) struct Workspaces(Arc<Mutex<Weak<TemporaryDirectory>>>);

/// The working directory of one attempt. It is removed when this is dropped.
pub(super) struct Workspace {
    contents: Arc<DirectoryContents>,
    /// The directory and its parent, until they are removed.
    directories: Option<(ScratchDirectory, Arc<TemporaryDirectory>)>,
}

impl Workspaces {
    /// Creates the workspace of a command, with the files that it receives. Returns the command to run, whose directory
    /// is that workspace. A command that needs no workspace keeps its directory.
    pub(super) async fn prepare(
        &self,
        mut exec: ExecPayload,
        store: Option<&OutputStore>,
        cx: &TaskCx,
    ) -> Result<(ExecPayload, Option<Workspace>), TaskError> {
        // `send_names` has the name of each upload in `send`. Pair them first, because the next line reorders `send`.
        let mut names: HashMap<_, _> = exec.send.iter().cloned().zip(std::mem::take(&mut exec.send_names)).collect();
        append_task_uploads(&mut exec.send, cx);
        if !exec.has_workspace() {
            return Ok((exec, None));
        }

        // Open the uploads, which fetches those that this node lacks.
        let mut archives = Vec::new();
        for hash in &exec.send {
            let name = names.remove(hash);
            let hash = uploads::hash(hash).map_err(|why| TaskError::fatal(why.message))?;
            archives.push((cx.client().backend().open_upload(hash).await?, name));
        }

        // Unpack them into a new directory. A retry can send new versions of files, and one that replaces nothing
        // probably has a wrong name.
        let (workspaces, returned) = (self.clone(), exec.returned.clone());
        let created = spawn_blocking(move || workspaces.create(archives, &returned)).await?;
        let workspace = created.map_err(|error| failure(&error, store))?;
        if let Some(name) = workspace.contents.unpacked.unmatched_replacements.first() {
            let name = shown(name);
            warn(&format!("the retry has sent `{name}`, which replaces none of the command's files"), cx).await;
        }

        // Let the command run in that directory, and name it in an environment variable.
        let folder = Word(workspace.contents.root.clone().into());
        exec.env.insert(PRIVATE_DIRECTORY.to_owned(), folder.clone());
        Ok((ExecPayload { folder: Some(folder), ..exec.without_directory() }, Some(workspace)))
    }

    fn create(&self, archives: Vec<NamedUpload>, returned: &[Word]) -> io::Result<Workspace> {
        let parent = self.parent()?;
        let directory = ScratchDirectory::from(tempfile::Builder::new().prefix("work-").tempdir_in(parent.path())?);
        let contents = Arc::new(DirectoryContents::unpack(directory.path(), archives, returned)?);
        Ok(Workspace { contents, directories: Some((directory, parent)) })
    }

    fn parent(&self) -> io::Result<Arc<TemporaryDirectory>> {
        let mut known = self.0.lock();
        if let Some(parent) = known.upgrade().filter(|parent| !parent.is_removed()) {
            return Ok(parent);
        }
        let parent = Arc::new(TemporaryDirectory::new()?);
        *known = Arc::downgrade(&parent);
        Ok(parent)
    }
}

impl Workspace {
    /// Stores the files that a command returns in one archive, and adds that to its result. Warns if the command has
    /// created a file, but neither returns nor prints anything, or if it has changed only one name of a linked file.
    pub(super) async fn finish(
        &self,
        printed: CapturedOutput,
        store: Option<&Arc<OutputStore>>,
        cx: &TaskCx,
    ) -> Result<Bytes, TaskError> {
        let is_silent = printed.report.stdout.is_empty();
        match self.store_returned(is_silent, store, cx).await {
            Ok(Some(file)) => Ok(with_returned(&printed.result, file)),
            Ok(None) => Ok(printed.result),
            Err(error) => Err(error.with_output(printed.result)),
        }
    }

    /// Reports the warnings, and stores the returned files if there are any. `is_silent` is true if the command has
    /// printed nothing to stdout.
    async fn store_returned(
        &self,
        is_silent: bool,
        store: Option<&Arc<OutputStore>>,
        cx: &TaskCx,
    ) -> Result<Option<OutputFile>, TaskError> {
        // There is nothing to return, and neither warning of `warning_about` can apply.
        if !is_silent && !self.contents.returns_any() && self.contents.unpacked.link_groups.is_empty() {
            return Ok(None);
        }
        let contents = self.contents.clone();
        let (listing, warning) = spawn_blocking(move || {
            let listing = contents.list_returned()?;
            let warning = warning_about(&contents, is_silent && !listing.has_files());
            Ok::<_, TaskError>((listing, warning))
        })
        .await??;
        if let Some(text) = warning {
            warn(&text, cx).await;
        }
        if !self.contents.returns_any() {
            return Ok(None);
        }
        let store = store.ok_or_else(|| TaskError::fatal("this worker cannot return files"))?;
        OutputSpool::of_attempt(store, cx, OutputStream::Returned).fill(move |out| listing.write(out)).await.map(Some)
    }
}

/// Completes `send`, the list of uploads in the command's payload, with the list in the options of its task.
///
/// The two lists usually name the same uploads. But a retry of a job keeps the payload, so the files that it sends are
/// only in the task's list. That list goes last, because a later upload replaces the files of an earlier one.
fn append_task_uploads(send: &mut Vec<String>, cx: &TaskCx) {
    let task_uploads = Vec::from_iter(cx.uploads.iter().map(|hash| hex(hash)));
    send.retain(|hash| !task_uploads.contains(hash));
    send.extend(task_uploads);
}

/// Returns the warning about the directory of a command that has succeeded. `has_no_result` is true if the command
/// neither prints nor returns anything.
fn warning_about(contents: &DirectoryContents, has_no_result: bool) -> Option<String> {
    if let Some(name) = has_no_result.then(|| contents.first_new_name()).flatten() {
        return Some(format!("the command has created `{}`, which is deleted; --return brings it back", shown(name)));
    }
    let (changed, unchanged) = contents.first_split_link()?;
    let (changed, unchanged) = (shown(changed), shown(unchanged));
    Some(format!(
        "links are sent as copies, so the command's change to `{changed}` did not reach `{unchanged}` on the node"
    ))
}

fn shown(name: impl AsRef<OsStr>) -> String {
    escaping::line(&name.as_ref().to_string_lossy()).to_string()
}

/// Returns the error of an attempt whose working directory cannot be filled. Reports a lack of disk space to the store.
fn failure(error: &io::Error, store: Option<&OutputStore>) -> TaskError {
    let failure = TaskError::unstored("cannot put the command's files into its working directory", error);
    // `unstored` declines the attempt only if the disk is full or read-only.
    let is_declined = failure.decline().is_some();
    if is_declined && let Some(store) = store {
        store.note_scratch_shortage();
    }
    if error.kind() == ErrorKind::InvalidData { TaskError::fatal(failure.message()) } else { failure }
}

/// Stores a warning with the attempt. Its result is valid without the warning, so errors are ignored.
async fn warn(text: &str, cx: &TaskCx) {
    let _ = Box::pin(store_detail(cx.client(), cx, AttemptReport::warning(text))).await;
}

impl Drop for Workspace {
    /// Removes the directory on another thread, because it may have many files.
    fn drop(&mut self) {
        let directories = self.directories.take();
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn_blocking(move || drop(directories));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lack_of_room_declines_a_command_and_is_reported() {
        for (kind, is_declined, is_retryable) in [
            (ErrorKind::StorageFull, true, true),
            (ErrorKind::NotADirectory, false, true),
            (ErrorKind::InvalidData, false, false),
        ] {
            let store = OutputStore::new(None);
            let error = failure(&kind.into(), Some(&store));
            // Without disk space, this node could not run the command even if it got the task again.
            let could_run_here = false;
            assert_eq!(error.decline(), is_declined.then_some(could_run_here));
            assert_eq!(error.is_retryable(), is_retryable);
            assert_eq!(store.lacks_scratch_space(), is_declined);
        }
    }
}
