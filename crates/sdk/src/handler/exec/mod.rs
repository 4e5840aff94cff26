//! The built-in task type `exec`, which runs a command on the node's machine.
//!
//! `tenure run` and `tenure map` submit such tasks. This file has their public payload, and the handler is in
//! `handler`. Below, *session* always means a Unix session, not a session of the cluster.
//!
//! # Invariants
//!
//! * A command runs in its own Unix session (`setsid`), so it has no terminal. Signals are sent to all process groups
//!   in the session.
//! * After the command itself has exited, its remaining processes have a limited time to finish, and then the session
//!   is killed. With `keep_background`, they keep running until they exit or the node stops.
//! * When the attempt is revoked or times out, the session receives SIGTERM and, after a grace period, SIGKILL. When
//!   the handler is dropped for any other reason, the session is killed immediately.
//! * If a session is found to use more memory than its task requested, it is killed immediately, and the task fails.
//! * Filters that a script has started for its own output, such as `tee`, do not receive SIGTERM.
//! * A process outlives the attempt only if it has left the session or was kept by `keep_background`. On Linux, no
//!   process outlives the attempt of a task that requests resources: all descendants count as part of the session, and
//!   the attempt waits for the processes that are kept.
//! * On Linux, a command is also killed when the node's process is killed. If the node is the `tenure` binary, all
//!   processes in the command's session are killed too, and so are all of the command's descendants if the task
//!   requests resources (see `janitor`).
//! * An output whose beginning or end may be missing has a [`Cut`], which says so. If the end may be missing, the
//!   attempt fails, unless `keep_background` has asked for processes that outlive the output.
//! * The output of the task contains what the command printed, even if the command failed or was stopped. The combined
//!   size of stdout and stderr is limited. A stream that is too long loses its beginning, and its first line says so.
//! * A node stores the complete stdout in a file (`outputs`) if it is too long for the result. If the node cannot store
//!   it, the attempt fails.
//! * A node declines a command only if no process of it has started.
//! * A command that receives or returns files runs in a private directory (`workspace`).
//! * Effects that the command writes to the file named by `TENURE_EFFECTS` are committed atomically with its result.

mod attempt_files;
mod contents;
mod cut;
mod group;
mod handler;
mod leader;
mod payload;
mod peak_usage;
mod program;
mod report;
mod runner;
mod runtimes;
mod step_files;
mod tail;
mod targets;
mod usage;
mod variables;
mod waiting;
mod working_directory;
mod workspace;
mod written;

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;
pub use cut::Cut;
#[doc(hidden)]
pub use handler::{EffectLine, ExecHandler};
#[doc(hidden)]
pub use payload::{ExecPayload, SentName};
#[doc(hidden)]
pub use program::{Program, ProgramReports};
pub use report::Report;
#[doc(hidden)]
pub use runner::recent_start_error;
use serde::{Deserialize, Serialize};
#[doc(hidden)]
pub use step_files::{PRIVATE_DIRECTORY, STEP_KEY, STEP_PREFIX, StepFiles, WORKER_NODES};
#[doc(hidden)]
pub use targets::TargetFiles;
pub use usage::Usage;
#[doc(hidden)]
pub use waiting::WaitGuard;

use super::word;

/// The name of this task type.
///
/// ```no_run
/// # use tenure::prelude::*;
/// use tenure::builtin::exec::{Exec, KIND};
///
/// # async fn example(client: Client) -> Result<(), Error> {
/// let date = Exec { command: vec!["date".into()], ..Exec::default() };
/// let task = client.submit_raw(KIND, date.payload()).await?;
/// # drop(task);
/// # Ok(()) }
/// ```
pub const KIND: &str = tenure_protocol::access::EXEC;

/// The payload of an `exec` task: the command to run.
///
/// ```
/// use tenure::builtin::exec::Exec;
///
/// let count = Exec { command: vec!["wc".into(), "-l".into()], stdin: Some("one\ntwo\n".into()), ..Exec::default() };
/// assert_eq!(count.timeout_ms, 0); // as long as it takes
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Exec {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The standard input of the program, as a string.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stdin: Option<String>,
    /// The standard input of the program, encoded as base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stdin_base64: Option<String>,
    /// The working directory of the program. A node that lacks it leaves the command to other nodes. The default is the
    /// node's working directory.
    #[serde(default, with = "word::path", skip_serializing_if = "Option::is_none")]
    pub folder: Option<PathBuf>,
    /// Additional environment variables.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// Time limit in milliseconds, after which the command is stopped. Zero means no limit. The task's own timeout
    /// applies as well.
    #[serde(default)]
    pub timeout_ms: u64,
}

impl Exec {
    /// Returns the payload of a task that runs this command.
    ///
    /// ```
    /// # use tenure::builtin::exec::Exec;
    /// let date = Exec { command: vec!["date".into()], ..Exec::default() };
    /// assert!(date.payload().starts_with(br#"{"command":["date"]"#));
    /// ```
    #[must_use]
    pub fn payload(&self) -> Bytes {
        serde_json::to_vec(self).expect("words have a JSON form").into()
    }
}

/// Returns the arguments that let the binary run the command that follows them. The command ends with the process
/// `parent`. It may open as many files as `parent` could before it raised its own limit.
#[doc(hidden)]
pub fn wrapped_by(parent: u32) -> Vec<String> {
    let files = crate::os::open_files::before().map(|files| format!("--files={files}"));
    [WRAPPER.to_owned(), parent.to_string()].into_iter().chain(files).chain(["--".to_owned()]).collect()
}

/// The subcommand of the binary that runs a command and makes it end with the process that started it.
#[doc(hidden)]
pub const WRAPPER: &str = "with-parent";

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::fs;
    use std::os::unix::ffi::OsStringExt as _;
    use std::time::Duration;

    use serde_json::json;
    use tenure_protocol::master::Grant;
    use tenure_protocol::worker::RunOrder;
    use tenure_protocol::{Attempt, Epoch, Fence, SessionId, TaskId};
    use tenure_state::Delivery;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::handler::task::RawHandler as _;
    use crate::handler::task_cx::TaskCx;
    use crate::handler::task_error::TaskError;
    use crate::handler::word::Word;

    pub(super) fn cx(cancel: CancellationToken) -> TaskCx {
        let grant = Grant {
            attempt: Attempt { task: TaskId(42), number: 2 },
            fence: Fence(7),
            session: SessionId(3),
            kind: KIND.into(),
            payload: Bytes::new(),
            delivery: Delivery::AtLeastOnce,
            timeout: Duration::ZERO,
            once_key: None,
        };
        let run = RunOrder { grant, epoch: Epoch(1), options: Default::default(), allocation: Default::default() };
        TaskCx::new(&run, "test", cancel, crate::fixtures::idle_client())
    }

    pub(super) fn shell(script: &str) -> Exec {
        Exec { command: ["sh", "-c", script].map(String::from).to_vec(), ..Exec::default() }
    }

    pub(super) async fn run(exec: &Exec) -> Result<Bytes, TaskError> {
        let handler = ExecHandler::new(false, None, None).unwrap();
        handler.run(&cx(CancellationToken::new()), exec.payload()).await
    }

    #[tokio::test]
    async fn words_may_be_any_bytes() {
        let odd = OsString::from_vec(b"caf\xe9".to_vec());
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join(&odd)).unwrap();
        let command = [Word("sh".into()), Word("-c".into()), Word("printf %s \"$0\"; pwd".into()), Word(odd.clone())];
        let payload = json!({ "command": command, "folder": Word(folder.path().join(&odd).into()) });
        let handler = ExecHandler::new(false, None, None).unwrap();
        let output = handler.run(&cx(CancellationToken::new()), payload.to_string().into()).await.unwrap();
        let stdout = Report::parse(&output).unwrap().stdout;
        assert!(stdout.starts_with(b"caf\xe9/") && stdout.ends_with(b"/caf\xe9\n"), "{stdout:?}");
        let exec = Exec { folder: Some(folder.path().join(&odd)), ..shell("pwd") };
        assert!(Report::parse(&run(&exec).await.unwrap()).unwrap().stdout.ends_with(b"/caf\xe9\n"));
        assert_eq!(serde_json::from_slice::<Exec>(&exec.payload()).unwrap(), exec);
    }
}
