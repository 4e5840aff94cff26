//! The handler of `exec` tasks: it starts the command, and takes its output and effects as the result of the task.
//!
//! `run` calls `attempt`, which removes the command's report files after `run_command`. That function prepares the
//! *workspace*, the directory with the files that were sent with the task, and lets the `CommandRunner` execute the
//! command.
//!
//! # Report files
//!
//! A command reports back through three files, whose paths it gets in environment variables (`ReportFiles`). For
//! example, `echo '{"add":"sent"}' > "$TENURE_EFFECTS"` adds to a counter when the result is committed. The other two
//! files are for its progress and for its waits for other tasks. The handler checks these two while the command runs,
//! and reads the effects after its end. When its disk is short of space, the node *evicts* large files from the
//! directory of the report files: it empties or removes them.
//!
//! # Declines
//!
//! A node *declines* an attempt that it cannot start, which uses no retry. A decline is *optional* if the node could
//! run the command later, for example when it has file descriptors again. `TaskError::decline` returns `Some(true)` for
//! an optional decline, `Some(false)` for any other decline, and `None` for a failure.

use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use nix::errno::Errno;
use nix::fcntl::OFlag;
use serde::Deserialize;
use tenure_actors::store::spare;
use tenure_api::types::{Encoding, Step, TaskProgress, given};
use tenure_platform::LaunchCommand;
use tenure_protocol::TaskId;
use tenure_state::Calendar;
use tokio_util::sync::CancellationToken;

use super::attempt_files::ExecAttemptFiles;
use super::group::Io;
use super::peak_usage::PeakUsage;
use super::runner::{CommandRunner, PrepareCommand, not_started, paced, try_spawn_blocking};
use super::step_files::ScriptFiles;
use super::variables::Variables;
use super::workspace::Workspaces;
use super::written::Written;
use super::{ExecPayload, STEP_KEY, WORKER_NODES, waiting};
use crate::handler::effects::Effects;
use crate::handler::outputs::{OutputStore, ScratchDirectory};
use crate::handler::slot::Slot;
use crate::handler::stored_steps::steps_without_values;
use crate::handler::task::RawHandler;
use crate::handler::task_cx::{TaskCx, TaskCxInternals as _};
use crate::handler::task_error::TaskError;

/// The handler of `exec` tasks.
#[doc(hidden)]
pub struct ExecHandler {
    pub(super) runner: Arc<CommandRunner>,
    /// The address at which this node serves HTTP, or its Unix socket. By default, `tenure` in a command connects to
    /// the node that runs the command.
    http: Option<OsString>,
    /// The data directory of the node, which also contains the [`ReportFiles`] of commands. `None` if the node keeps no
    /// data; the files are then in the system's directory for temporary files.
    data: Option<PathBuf>,
    /// The store for outputs that are too large for a result. Without a store, they are truncated.
    store: Option<Arc<OutputStore>>,
    workspaces: Workspaces,
}

/// The files through which a command reports its effects, its progress and its waits for other tasks.
pub(super) struct ReportFiles {
    effects: PathBuf,
    progress: PathBuf,
    waiting: PathBuf,
    /// The directory of these files. It is removed when this is dropped, with any other files that the command has put
    /// there.
    directory: ScratchDirectory,
}

impl ExecHandler {
    /// Creates the handler, and starts the thread that starts and supervises the commands. `is_binary` is true if this
    /// process is the program `tenure`.
    pub fn new(is_binary: bool, http: Option<OsString>, data: Option<PathBuf>) -> io::Result<Self> {
        let data = data.map(std::path::absolute).transpose()?;
        Ok(Self {
            runner: Arc::new(CommandRunner::new(is_binary, data.clone())?),
            http,
            data,
            store: None,
            workspaces: Workspaces::default(),
        })
    }

    /// Sets the name by which the messages of commands refer to the node. An empty name is ignored.
    #[must_use]
    pub fn on_node(self, name: &str) -> Self {
        if !name.is_empty() {
            self.runner.node.get_or_init(|| tenure_api::escaping::line(name).to_string());
        }
        self
    }

    /// Keeps large outputs in this store.
    #[must_use]
    pub fn storing_in(self, store: Arc<OutputStore>) -> Self {
        Self { store: Some(store), ..self }
    }

    /// Creates the files for one command on this thread.
    pub(super) fn files(&self) -> io::Result<ReportFiles> {
        ReportFiles::create(self.data.as_deref())
    }

    /// Returns the command with its environment, except for the paths of its report files.
    pub(super) fn command(&self, exec: &ExecPayload, variables: Variables) -> Result<LaunchCommand, TaskError> {
        let (program, args) =
            exec.command.split_first().ok_or_else(|| TaskError::fatal("`command` needs at least a program"))?;
        let mut command = LaunchCommand::new(&program.0, args.iter().map(|word| &word.0));
        // Remove inherited variables. Only the node may send notifications to its service manager, and the last two
        // variables describe another attempt.
        for name in ["NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC", STEP_KEY, WORKER_NODES] {
            command.variables.remove(OsStr::new(name));
        }
        command
            .set(self.http.iter().map(|http| ("TENURE_NODES", http)))
            .set(exec.env.iter().map(|(name, value)| (name, &value.0)));
        variables.set_resource_variables(&mut command, exec);
        command.set(variables.into_pairs());
        Ok(command)
    }

    /// Adds the name of this node to the reason for which it declines a command.
    fn with_node_name(&self, error: TaskError) -> TaskError {
        let Some(node) = self.runner.node.get().filter(|_| error.decline().is_some()) else { return error };
        let message = format!("{node}: {error}");
        error.with_message(message)
    }

    /// Runs the command of a task, unless this node declines it. If `may_pass_on` is true, the node also declines if
    /// it fails to prepare the command's workspace.
    async fn attempt(&self, cx: &TaskCx, payload: &Bytes, may_pass_on: bool) -> Result<Bytes, TaskError> {
        cx.note_script();
        let exec: ExecPayload = crate::handler::task::decode(payload).map_err(|error| {
            TaskError::fatal(format!("expected a payload like {{\"command\":[\"echo\",\"hi\"]}}: {error}"))
        })?;
        // Asks for a grace period when the attempt is stopped, so that the command can end after SIGTERM.
        cx.need_time();
        let files = ExecAttemptFiles::new(self.data.clone());
        let result = self.run_command(cx, exec, &files, may_pass_on).await;
        // An attempt that must stop does not wait for the disk.
        tokio::select! {
            biased;
            () = files.remove() => {}
            () = cx.cancelled() => {}
        }
        result
    }

    /// Prepares the workspace, runs the command to its end, and returns its result.
    async fn run_command(
        &self,
        cx: &TaskCx,
        exec: ExecPayload,
        files: &Arc<ExecAttemptFiles>,
        may_pass_on: bool,
    ) -> Result<Bytes, TaskError> {
        // Prepare the command's input, its directory and its environment.
        let input = exec.stdin()?;
        if needs_files_early(cx, &exec) {
            tokio::select! {
                biased;
                created = Box::pin(paced(create_files_early(cx, files))) => created?,
                () = cx.cancelled() => return Err(TaskError::retry("stopped")),
            }
        }
        let (exec, workspace) = tokio::select! {
            biased;
            prepared = self.workspaces.prepare(exec, self.store.as_deref(), cx) => {
                prepared.map_err(|error| decline_if_unprepared(self.with_node_name(error), may_pass_on))?
            }
            () = cx.cancelled() => return Err(TaskError::retry("stopped")),
        };
        let variables = Variables::at_node(cx).await;
        let (command, files_of_start) = (self.command(&exec, variables)?, files.clone());
        let command: PrepareCommand = Box::new(move || Ok(files_of_start.get_or_create()?.add_variables(command)));

        // Completes when the command must stop, and returns its grace period.
        let (paused, returns_files) = (CancellationToken::new(), !exec.returned.is_empty());
        let stop = async {
            tokio::select! {
                () = cx.cancelled() => {}
                () = paused.cancelled() => {}
            }
            // The command gets four fifths of the attempt's grace period. The rest is for killing it and reporting.
            cx.grace() / 5 * 4
        };
        // The buffers that capture stdout and stderr. With a store, output that is too large for a result goes there.
        let capture = self.store.as_ref().map(|store| Written::stored_in(store, cx, &exec)).unwrap_or_default();
        // `meter` measures the command's peak use of resources.
        let (meter, has_resources) = (PeakUsage::new(cx.resources()), !cx.resources().is_empty());
        // This guard keeps the resources reserved until all processes have ended, even if the handler is dropped.
        let hold = has_resources.then(|| cx.hold_resources());
        let io = Io { input, written: capture, log: cx.reports().log().clone(), meter, has_resources, hold };

        // Run the command. Meanwhile, watch its files.
        let ending = tokio::select! {
            biased;
            ending = self.runner.execute(exec, command, io, stop) => ending,
            watched = paced(watch_files(files, cx, &paused)) => {
                let Err(declined) = watched;
                return Err(declined);
            }
        };
        let Some(files) = files.get() else { return Err(ending.expect_err("a command starts only with its files")) };
        let ended_command = files.script().check_ending(ending, returns_files)?;

        // Collect the effects, and the files that the command returns from its workspace.
        let effects_read = read_effects(&files.effects, cx.effects());
        // This check comes after the read, because the files may be evicted while they are read. Its error takes
        // precedence over an error of the read, which the eviction may have caused.
        files.check_intact()?;
        effects_read?;
        match workspace {
            Some(workspace) => Box::pin(workspace.finish(ended_command.printed, self.store.as_ref(), cx)).await,
            None => Ok(ended_command.printed.result),
        }
    }
}

/// Returns true if the report files must exist before the command's start, which otherwise creates them. Stored steps
/// are noted beside them. And a node whose disk hangs must decline the attempt before it unpacks files on that disk, or
/// uses up the command's time limit.
fn needs_files_early(cx: &TaskCx, exec: &ExecPayload) -> bool {
    cx.has_steps() || exec.has_workspace() || !cx.uploads.is_empty() || exec.timeout_ms > 0
}

/// Creates the report files, and records the stored steps that the script must reach. Declines the attempt if that
/// fails.
async fn create_files_early(cx: &TaskCx, files: &Arc<ExecAttemptFiles>) -> Result<(), TaskError> {
    files.clone().create().await?;
    if !cx.has_steps() {
        return Ok(());
    }
    let script = files.get().expect("they were just created").script();
    let steps = steps_without_values(cx.client(), cx.task()).await;
    let steps = steps.map_err(|error| TaskError::postponed(format!("cannot read the stored steps: {error}")))?;
    let steps = Vec::from_iter(steps.iter().map(|record| Step::new(record, &Calendar::default())));
    let noted = try_spawn_blocking(move || script.note_required(steps))?.await?;
    noted.map_err(|error| not_started("cannot create the command's files", &error))
}

impl RawHandler for ExecHandler {
    fn run<'a>(&'a self, cx: &'a TaskCx, payload: Bytes) -> BoxFuture<'a, Result<Bytes, TaskError>> {
        async move { self.attempt(cx, &payload, cx.may_pass_on).await }.boxed()
    }
}

impl ReportFiles {
    /// Creates the files for one command. If the node is killed, they are left, and the node removes them after its
    /// restart.
    pub(super) fn create(data: Option<&Path>) -> io::Result<Self> {
        tenure_platform::conditions::delay_command_files();
        let mut builder = tempfile::Builder::new();
        builder.prefix(spare::REPORT_PREFIX).permissions(fs::Permissions::from_mode(0o700));
        let directory = match data.map(|data| data.join(spare::REPORTS)) {
            Some(directory) => builder.tempdir_in(&directory).or_else(|_| {
                // This is the first command, or a cleaner of temporary files has removed the directory.
                DirBuilder::new()
                    .recursive(true)
                    .mode(0o700)
                    .create(&directory)
                    .and_then(|()| builder.tempdir_in(&directory))
            })?,
            None => builder.tempdir()?,
        };
        let [effects, progress] = [spare::EFFECTS, spare::PROGRESS].map(|name| directory.path().join(name));
        File::create(&effects)?;
        File::create(&progress)?;
        // The third file has two purposes. It marks the directory as intact: the node removes it when it evicts files
        // there, which `check_intact` detects. And a process of the command locks it while it waits for other tasks,
        // which `is_waiting` detects.
        let waiting = directory.path().join(spare::INTACT);
        File::create(&waiting)?;
        Ok(Self { effects, progress, waiting, directory: directory.into() })
    }

    /// Gives a command the paths of these files.
    pub(super) fn add_variables(&self, mut command: LaunchCommand) -> LaunchCommand {
        command
            .set([("TENURE_EFFECTS", &self.effects), ("TENURE_PROGRESS", &self.progress)])
            .set([(waiting::VARIABLE, &self.waiting)]);
        command
    }

    /// Returns an error if files of the command were emptied, so that its result may be wrong.
    fn check_intact(&self) -> Result<(), TaskError> {
        if self.directory.path().join(spare::INTACT).exists() {
            return Ok(());
        }
        Err(TaskError::retry(
            "files in the directory of TENURE_EFFECTS were emptied or removed; the node does this to large files when \
             its disk is short of space, so keep them elsewhere",
        ))
    }

    /// Returns the files of the command's steps.
    pub(super) fn script(&self) -> ScriptFiles {
        ScriptFiles::beside(&self.waiting)
    }

    /// Returns true if the command waits for other tasks.
    pub(super) fn is_waiting(&self) -> bool {
        waiting::is_locked(&self.waiting)
    }

    /// Returns the oldest task for which the command waits.
    pub(super) fn awaited(&self) -> Option<TaskId> {
        waiting::awaited(&self.waiting)
    }

    /// Reads the effects that the command has written.
    pub(super) fn effects(&self) -> io::Result<String> {
        written(&self.effects)
    }

    /// Reads the last line that the command has written about its progress.
    pub(super) fn progress(&self) -> Option<TaskProgress> {
        let mut file = open(&self.progress).ok()?;
        let len = file.metadata().ok()?.len();
        file.seek(SeekFrom::Start(len.saturating_sub(PROGRESS_MAX))).ok()?;
        let mut text = Vec::new();
        file.take(PROGRESS_MAX).read_to_end(&mut text).ok()?;
        let text = String::from_utf8_lossy(&text);
        text.lines().rfind(|line| !line.trim().is_empty()).map(TaskProgress::parse)
    }
}

/// Declines the attempt if this node has failed to prepare the command, for example because its disk is full. The
/// command has not started, so the fault of one node need not cost a retry. This decline is optional.
fn decline_if_unprepared(error: TaskError, may_pass_on: bool) -> TaskError {
    if may_pass_on && error.is_retryable() && error.decline().is_none() { error.declining(true) } else { error }
}

/// Watches the files of a command: forwards its progress, cancels `paused` when a step asks for a pause, and lends the
/// slot of the calling handler to the tasks for which the command waits. Returns only if creating the files hangs.
///
/// One timer serves all of these, because setting a timer wakes another thread of the runtime.
async fn watch_files(files: &ExecAttemptFiles, cx: &TaskCx, paused: &CancellationToken) -> Result<!, TaskError> {
    let (mut checks, mut last_reported) = (0_u64, None);
    let mut _lent = None;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        checks += 1;
        files.give_up_if_overdue(Instant::now())?;
        let Some(files) = files.get() else { continue };
        if files.script().is_paused() {
            paused.cancel();
        }
        // The next wait begins before the last one ends, so the slot stays lent.
        _lent = files.is_waiting().then(|| Slot::lend_current(files.awaited()));
        if checks.is_multiple_of(CHECKS_PER_PROGRESS) {
            let current = files.progress();
            if current != last_reported {
                current.iter().for_each(|current| cx.report_progress(current.clone()));
                last_reported = current;
            }
        }
    }
}

/// Reads the effects that a command wrote into its file: one JSON object per line, `{"put":"key","value":"text"}`,
/// `{"delete":"key"}` or `{"add":"counter","by":1}`. A value that is not text is written in base64, with
/// `"value_encoding":"base64"`.
fn read_effects(path: &Path, effects: &Effects) -> Result<(), TaskError> {
    let text = written(path).map_err(|error| {
        let why = format!("TENURE_EFFECTS is not readable: {error}");
        // A failing disk is the node's fault, and another attempt may run elsewhere.
        if error.raw_os_error() == Some(Errno::EIO as i32) { TaskError::retry(why) } else { TaskError::fatal(why) }
    })?;
    for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
        let wrong = |why: String| TaskError::fatal(format!("TENURE_EFFECTS:{}: {why}", number + 1));
        let line: EffectLine = serde_json::from_str(line).map_err(|error| wrong(error.to_string()))?;
        line.add_to(effects).map_err(wrong)?;
    }
    Ok(())
}

/// Returns the text that a command has written into the file at this path. Returns an error if it is too long, because
/// a part of it would be useless.
pub(super) fn written(path: &Path) -> io::Result<String> {
    let file = open(path)?;
    let mut bytes = Vec::new();
    file.take(EFFECTS_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > EFFECTS_MAX {
        return Err(io::Error::other(format!("it has more than {EFFECTS_MAX} bytes")));
    }
    String::from_utf8(tenure_api::parse::lines_of_file(&bytes).into_owned()).map_err(io::Error::other)
}

/// Opens the file that is at this path now. It need not be the original one, because commands replace files by
/// renaming.
pub(super) fn open(path: &Path) -> io::Result<File> {
    // A command may have put a link or a pipe there. The link is not followed, and the pipe does not block.
    let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
    let file = OpenOptions::new().read(true).custom_flags(flags.bits()).open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    Ok(file)
}

/// One line of `TENURE_EFFECTS`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[doc(hidden)]
pub struct EffectLine {
    put: Option<String>,
    value: Option<String>,
    value_encoding: Option<Encoding>,
    delete: Option<String>,
    add: Option<String>,
    by: Option<i64>,
}

impl EffectLine {
    /// Adds this effect to the effects of an attempt.
    pub fn add_to(self, effects: &Effects) -> Result<(), String> {
        let added = match self {
            Self { put: Some(key), value: Some(value), value_encoding, delete: None, add: None, by: None } => {
                effects.put(key, given(value, value_encoding.as_ref())?)
            }
            Self { delete: Some(key), put: None, value: None, value_encoding: None, add: None, by: None } => {
                effects.delete(key)
            }
            Self { add: Some(counter), by, put: None, value: None, value_encoding: None, delete: None } => {
                effects.add(counter, by.unwrap_or(1))
            }
            _ => return Err("give `put` and `value`, or `delete`, or `add` and `by`".into()),
        };
        added.map(drop).map_err(|why| why.to_string())
    }
}

/// Maximum size of the file with the effects, in bytes. The JSON is larger than the effects that it encodes.
const EFFECTS_MAX: u64 = spare::REPORT_MAX;

/// Number of bytes at the end of the file with the progress that are read.
const PROGRESS_MAX: u64 = 4 * 1024;

/// Interval between two checks of a command's files.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Number of these checks for each read of the progress file.
const CHECKS_PER_PROGRESS: u64 = 4;

#[cfg(test)]
mod tests {
    use tenure_state::TaskEffect;

    use super::*;
    use crate::handler::exec::tests::{cx, run, shell};
    use crate::handler::exec::{Exec, Report};

    #[tokio::test]
    async fn the_files_of_a_command_go_with_it_also_those_that_it_has_added() {
        let data = tempfile::tempdir().unwrap();
        let directory = data.path().join(spare::REPORTS);
        let handler = ExecHandler::new(false, None, Some(data.path().to_owned())).unwrap();
        let script = r#"echo draft > "$TENURE_EFFECTS.new" && echo "$TENURE_EFFECTS""#;
        let report = handler.run(&cx(CancellationToken::new()), shell(script).payload()).await.unwrap();
        assert!(String::from_utf8_lossy(&report).contains(directory.to_str().unwrap()));
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn a_daemon_of_an_earlier_command_cannot_reach_the_files_of_a_later_one() {
        let (data, meeting) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let handler = ExecHandler::new(false, None, Some(data.path().to_owned())).unwrap();
        // The daemon writes through an open file, through its working directory and through the path.
        let daemon = r#"exec 3>> "$TENURE_EFFECTS"; cd "$(dirname "$TENURE_EFFECTS")"; touch "$MEETING/ready"
            while [ -d "$MEETING" ] && [ ! -e "$MEETING/go" ]; do sleep 0.01; done
            line='{"add":"n"}'; echo "$line" >&3; echo "$line" >> effects; echo "$line" >> "$TENURE_EFFECTS"
            touch "$MEETING/done""#;
        let first = r#"setsid sh -c "$DAEMON" > /dev/null 2>&1 & until [ -e "$MEETING/ready" ]; do sleep 0.01; done"#;
        let second = r#"touch "$MEETING/go"; until [ -e "$MEETING/done" ]; do sleep 0.01; done"#;
        for script in [first, second] {
            let env = [("DAEMON", daemon), ("MEETING", meeting.path().to_str().unwrap())];
            let exec =
                Exec { env: env.map(|(name, value)| (name.to_owned(), value.to_owned())).into(), ..shell(script) };
            let context = cx(CancellationToken::new());
            handler.run(&context, exec.payload()).await.unwrap();
            assert!(context.effects().take().is_empty());
        }
    }

    #[tokio::test]
    async fn a_command_whose_files_cannot_be_created_is_declined_and_does_not_start() {
        let data = tempfile::tempdir().unwrap();
        fs::write(data.path().join(spare::REPORTS), "").unwrap();
        let handler = ExecHandler::new(false, None, Some(data.path().to_owned())).unwrap();
        let trace = data.path().join("started");
        // With a time limit, the files are created before the start.
        for timeout_ms in [0, 600_000] {
            let exec = Exec { timeout_ms, ..shell(&format!("touch '{}'", trace.display())) };
            let error = handler.run(&cx(CancellationToken::new()), exec.payload()).await.unwrap_err();
            assert!(error.message().contains("cannot create the command's files"), "{error:?}");
            assert_eq!((error.decline(), trace.exists()), (Some(true), false));
        }
    }

    #[tokio::test]
    async fn a_command_whose_files_have_given_way_has_no_result() {
        let handler = ExecHandler::new(false, None, None).unwrap();
        let script = format!(r#"rm "$(dirname "$TENURE_EFFECTS")/{}""#, spare::INTACT);
        let error = handler.run(&cx(CancellationToken::new()), shell(&script).payload()).await.unwrap_err();
        assert!(format!("{error:?}").contains("short of space"), "{error:?}");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn only_an_io_error_in_the_effects_is_retried() {
        let context = cx(CancellationToken::new());
        let is_retried = |path: &str| read_effects(Path::new(path), context.effects()).unwrap_err().is_retryable();
        // No process has memory at address zero, so reading this file fails with EIO.
        assert!(is_retried("/proc/self/mem"));
        assert!(!is_retried("/proc/self/missing"));
    }

    #[test]
    fn effects_that_are_too_long_are_not_read_in_part() {
        let files = ExecHandler::new(false, None, None).unwrap().files().unwrap();
        fs::write(&files.effects, "\n".repeat(EFFECTS_MAX as usize + 1) + r#"{"add":"n"}"#).unwrap();
        assert!(files.effects().unwrap_err().to_string().contains("more than 2097152 bytes"));
    }

    #[test]
    fn effects_may_have_a_byte_order_mark_and_any_line_end() {
        let files = ExecHandler::new(false, None, None).unwrap().files().unwrap();
        fs::write(&files.effects, "\u{feff}{}\r{}\r").unwrap();
        assert_eq!(files.effects().unwrap(), "{}\n{}\n");
    }

    #[tokio::test]
    async fn a_command_gets_its_input_and_fence_and_gives_its_output() {
        let script = "cat; echo $TENURE_ATTEMPT $TENURE_FENCE $TENURE_PREVIOUS; echo e >&2";
        let exec = Exec { stdin: Some("in ".into()), ..shell(script) };
        let report = Report::parse(&run(&exec).await.unwrap()).unwrap();
        assert_eq!(report.exit_code, Some(0));
        assert_eq!((&report.stdout[..], &report.stderr[..]), (&b"in t42#2 7 unknown\n"[..], &b"e\n"[..]));
    }

    #[tokio::test]
    async fn a_command_writes_effects_into_a_file() {
        let (handler, cx) = (ExecHandler::new(false, None, None).unwrap(), cx(CancellationToken::new()));
        let lines = r#"printf '{"put":"k","value":"v"}\n\n{"delete":"old"}\n{"add":"n"}\n' > "$TENURE_EFFECTS""#;
        handler.run(&cx, shell(lines).payload()).await.unwrap();
        let expected = [
            TaskEffect::Put { key: "k".into(), value: "v".into() },
            TaskEffect::Delete("old".into()),
            TaskEffect::Add { counter: "n".into(), by: 1 },
        ];
        assert_eq!(cx.effects().take(), expected);
    }

    #[tokio::test]
    async fn the_last_line_about_the_progress_counts() {
        let files = ExecHandler::new(false, None, None).unwrap().files().unwrap();
        assert_eq!(files.progress(), None);
        fs::write(&files.progress, format!("{}0.1 begins\n42% frame 42\n\n", "x\n".repeat(5_000))).unwrap();
        assert_eq!(files.progress(), Some(TaskProgress::new(Some(0.42), "frame 42")));
        fs::remove_file(&files.progress).unwrap();
        assert_eq!(files.progress(), None);
    }

    #[tokio::test]
    async fn effects_that_replace_the_file_count() {
        let (handler, cx) = (ExecHandler::new(false, None, None).unwrap(), cx(CancellationToken::new()));
        let lines = r#"echo '{"delete":"old"}' > "$TENURE_EFFECTS.new" && mv "$TENURE_EFFECTS.new" "$TENURE_EFFECTS""#;
        handler.run(&cx, shell(lines).payload()).await.unwrap();
        assert_eq!(cx.effects().take(), [TaskEffect::Delete("old".into())]);
    }

    #[tokio::test]
    async fn what_is_no_regular_file_holds_no_effects() {
        for what in ["ln -s /dev/zero", "mkfifo", "rm -f", "mkdir"] {
            let error = run(&shell(&format!("rm $TENURE_EFFECTS; {what} $TENURE_EFFECTS"))).await.unwrap_err();
            assert!(!error.is_retryable() && error.message().contains("not readable"), "{what}: {error:?}");
        }
    }

    #[tokio::test]
    async fn effects_that_make_no_sense_are_a_final_failure() {
        for (line, words) in [
            (r#"{"put":"k"}"#, "TENURE_EFFECTS:2: give `put`"),
            (r#"{"push":"k"}"#, "unknown field"),
            (r#"{"add":""}"#, "must not be empty"),
        ] {
            let error = run(&shell(&format!("printf '\\n{line}' > $TENURE_EFFECTS"))).await.unwrap_err();
            assert!(!error.is_retryable() && error.message().contains(words), "{error:?}");
        }
    }

    #[tokio::test]
    async fn an_exit_code_is_a_failed_attempt_that_keeps_its_output() {
        let error = run(&shell("printf '\\377'; echo no luck >&2; exit 3")).await.unwrap_err();
        assert_eq!((error.message(), error.is_retryable()), ("exit code 3: no luck", true));
        let report = Report::parse(&error.into_output()).unwrap();
        assert_eq!((report.exit_code, &report.stdout[..]), (Some(3), &[0xff][..]));
    }

    #[tokio::test]
    async fn what_is_not_there_or_no_command_is_said_in_words() {
        let missing = Exec { command: vec!["/no/such/program".into()], ..Exec::default() };
        assert!(run(&missing).await.unwrap_err().message().contains("cannot start `/no/such/program`"));
        let nowhere = Exec { folder: Some("/no/such/folder".into()), ..shell("true") };
        let error = run(&nowhere).await.unwrap_err();
        assert!(error.message().contains("the directory `/no/such/folder` cannot be used"));
        assert!(error.message().contains("--send"));
        assert!(!run(&Exec::default()).await.unwrap_err().is_retryable());
        let handler = ExecHandler::new(false, None, None).unwrap();
        let error = handler.run(&cx(CancellationToken::new()), Bytes::from_static(b"[1]")).await.unwrap_err();
        assert!(!error.is_retryable());
    }
}
