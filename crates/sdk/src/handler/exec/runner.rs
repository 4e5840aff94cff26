//! The threads that start and supervise commands.
//!
//! A *command* is a task that runs a program. Its handler calls `CommandRunner::execute`, which starts the program,
//! waits until it has exited or must stop, and converts its end into the outcome of the attempt.
//!
//! The work crosses two thread boundaries. `execute` spawns `run` on the supervising thread. There, `start` spawns
//! `launch` on a thread that may block, and `ProcessGroup::work` then supervises the processes.
//!
//! These functions pass three values along: the task's input (`ExecPayload`), the program to start with its arguments
//! (`PrepareCommand`), and its stdin with the receivers of its output (`Io`). The result is a `GroupEnd`: the `cause`
//! of the end, and in `printed` the exit code and the captured output.
//!
//! # Invariants
//!
//! * One thread supervises all commands. Other threads start them, because a start may block indefinitely on a file
//!   server.
//! * A thread that has started a command lives as long as the process. This is necessary because the kernel kills a
//!   command when the thread that started it ends.
//! * A start that is abandoned is aborted, so its program does not run later.
//! * If the machine is out of processes, threads, memory or file descriptors, the attempt is declined.

use std::io;
use std::mem::DropGuard;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use parking_lot::Mutex;
use tenure_api::escaping;
use tenure_platform::{Abort, LaunchCommand};
use tenure_state::FailureCause;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::group::{self, Background, Cause, FOREVER, GroupEnd, Io, ProcessGroup, StopRequest};
use super::leader::{GroupLeader, OutputPipes};
use super::working_directory::NodeDirectories;
use super::{ExecPayload, Report};
use crate::handler::janitor::Janitor;
use crate::handler::task_error::TaskError;
use crate::handler::task_logs::AttemptLog;
use crate::os::child_signal;

/// The threads that the commands of a node or worker share, and the janitor: a helper process that kills these commands
/// if this process is killed.
pub(super) struct CommandRunner {
    /// The runtime that supervises the commands. Its threads for blocking work start them.
    runtime: Handle,
    /// Limits the number of commands that start concurrently.
    starts: Semaphore,
    /// True if this process is the `tenure` binary, which has a janitor, and reports a missing program as a shell does.
    is_binary: bool,
    /// The data directory of the node.
    data: Option<PathBuf>,
    /// The name of the node, for messages.
    pub(super) node: OnceLock<String>,
    /// Initialised when the first command starts, because the data directory exists by then.
    directories: OnceLock<NodeDirectories>,
    /// Ends the commands if the node is killed. It is started with the first command, and only by the binary.
    janitor: Mutex<Option<Arc<Janitor>>>,
}

/// A function that returns the program to start. It runs on the thread that starts the program, so it may block.
pub(super) type PrepareCommand = Box<dyn FnOnce() -> Result<LaunchCommand, TaskError> + Send>;

/// A command that has started, with its pipes.
type StartedCommand = (ProcessGroup, (io::PipeWriter, OutputPipes));

impl CommandRunner {
    /// Starts the thread that supervises the commands.
    pub(super) fn new(is_binary: bool, data: Option<PathBuf>) -> io::Result<Self> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        // The threads for blocking work start the commands, so they must never end (see the invariants).
        builder.thread_name("tenure-start").thread_keep_alive(FOREVER).max_blocking_threads(START_THREADS_MAX);
        let owned = builder.enable_all().build()?;
        let runtime = owned.handle().clone();
        {
            let _entered = runtime.enter();
            // If this process has inherited an ignored SIGCHLD, the kernel would not report how a command has ended.
            child_signal::heed()?;
        }
        std::thread::Builder::new()
            .name("tenure-exec".into())
            .spawn(move || owned.block_on(std::future::pending::<()>()))?;
        let starts = Semaphore::new(CONCURRENT_STARTS);
        let (node, directories) = (OnceLock::new(), OnceLock::new());
        Ok(Self { runtime, starts, is_binary, data, node, directories, janitor: Mutex::default() })
    }

    /// Runs a command, and returns its outcome if it has succeeded. Otherwise, the error carries the command's exit
    /// code and output. `stop` resolves to a grace period when the command must stop. If the future is dropped, the
    /// command is killed.
    pub(super) async fn execute(
        self: &Arc<Self>,
        exec: ExecPayload,
        command: PrepareCommand,
        io: Io,
        stop: impl Future<Output = Duration> + Send,
    ) -> Result<GroupEnd, TaskError> {
        let limit = if exec.timeout_ms == 0 { FOREVER } else { Duration::from_millis(exec.timeout_ms) };
        // The supervising thread is told of an orderly stop through this channel, and of a dropped future through
        // `dropped`. `group::stop` resolves when the time limit expires or a grace period arrives.
        let (grace_sender, grace_receiver) = oneshot::channel();
        // `io.hold` is a guard that keeps the attempt's resources reserved.
        let (holds_resources, dropped) = (io.hold.is_some(), CancellationToken::new());
        let must_stop = group::stop(limit, grace_receiver);
        let mut work = self.runtime.spawn(self.clone().run(exec, command, io, must_stop, dropped.clone()));
        let handle = work.abort_handle();

        // Dropping this future kills the command. If the command holds resources, its Tokio task is not aborted: it
        // keeps `io.hold`, and so the resources, until the killed processes have ended.
        let _kill = DropGuard::new((), move |()| if holds_resources { dropped.cancel() } else { handle.abort() });
        let ended = tokio::select! {
            ended = &mut work => ended,
            grace = stop => {
                let _ = grace_sender.send(grace);
                // If the command still succeeds, the cluster decides whether its result counts.
                work.await
            }
        };
        let end = ended.map_err(|_| TaskError::retry("the thread that runs commands has stopped"))??;
        // Many programs exit with 0 after SIGTERM, so the exit code alone does not prove success.
        let has_succeeded = end.cause == Cause::Exited && end.printed.report.exit_code == Some(0);
        // `loss` is the error of a stdout that could not be stored.
        if has_succeeded && end.printed.loss.is_none() { Ok(end) } else { Err(failure(end)) }
    }

    /// Starts a command and waits for its end, on the thread that supervises commands. `stop` may resolve while the
    /// command is still starting.
    async fn run(
        self: Arc<Self>,
        exec: ExecPayload,
        command: PrepareCommand,
        mut io: Io,
        stop: impl Future<Output = StopRequest>,
        dropped: CancellationToken,
    ) -> Result<GroupEnd, TaskError> {
        // The attempt's resources stay reserved until this function returns.
        let _hold = io.hold.take();
        let mut stop = pin!(stop);
        let (group, pipes) = tokio::select! {
            biased;
            started = paced(self.start(exec, command, io.has_resources, io.log.clone())) => started?,
            (cause, _) = &mut stop => {
                let stderr =
                    b"[tenure: the command was still starting; its program or directory may be unreachable]\n".to_vec();
                io.log.write_now(&stderr);
                let printed = Report { stderr, ..Report::default() }.into();
                return Ok(GroupEnd { cause, printed, ..GroupEnd::default() });
            }
        };
        group.work(pipes, io, stop, dropped).await
    }

    /// Starts a command on another thread. If the future is dropped, the start is aborted.
    async fn start(
        self: &Arc<Self>,
        exec: ExecPayload,
        command: PrepareCommand,
        has_resources: bool,
        log: AttemptLog,
    ) -> Result<StartedCommand, TaskError> {
        let permit = self.starts.acquire().await;
        let (runner, abort) = (self.clone(), Abort::default());
        let handle = abort.clone();
        let _abort = DropGuard::new((), move |()| handle.abort());
        let mut start = try_spawn_blocking(move || runner.launch(&exec, command, has_resources, &log, abort))?;
        if let Ok(started) = timeout(SLOW_START, &mut start).await {
            return started?;
        }
        // This start may hang, so it must not keep other commands from starting.
        drop(permit);
        start.await?
    }

    /// Does all steps of a start that may block.
    fn launch(
        &self,
        exec: &ExecPayload,
        prepare: PrepareCommand,
        has_resources: bool,
        log: &AttemptLog,
        abort: Abort,
    ) -> Result<StartedCommand, TaskError> {
        let mut command = prepare()?;

        // Choose the working directory.
        let directories = || NodeDirectories::examine(self.data.as_deref()).on_node(self.node.get().cloned());
        let directory = self.directories.get_or_init(directories).place(exec)?;
        directory.apply(&mut command);

        // Start the program, as the leader of a new process group.
        let (leader, input, outputs) =
            GroupLeader::start(command, has_resources, self.janitor(), abort).map_err(|error| {
                let start_error = self.start_error(exec, &error, log);
                // The program is missing from the directory that the user has named. Another node may have it.
                if exec.folder.is_some() && !exec.has_workspace() && directory.lacks_program(&exec.command[0]) {
                    start_error.declining(false)
                } else {
                    start_error
                }
            })?;

        // Processes that the command leaves running when it exits are killed, unless the user wants to keep them. They
        // may then still use the command's resources, so an attempt with resources waits for them.
        let background = match (exec.keep_background, has_resources) {
            (false, _) => Background::Killed,
            (true, false) => Background::Kept,
            (true, true) => Background::Awaited,
        };
        Ok((ProcessGroup { leader, background, place: directory, is_split: exec.split_log }, (input, outputs)))
    }

    /// Returns the failure of a command that could not be started.
    fn start_error(&self, exec: &ExecPayload, error: &io::Error, log: &AttemptLog) -> TaskError {
        let program = exec.command[0].0.to_string_lossy();
        match exit_code_of(error) {
            // The binary reports the failure as a shell would: with an exit code, and a line on stderr.
            exit_code @ Some(_) if self.is_binary => {
                let may_be_unsent = exec.has_workspace() && error.kind() == io::ErrorKind::NotFound;
                let hint = if may_be_unsent {
                    "; give each file its own --send, and start a sent program as ./NAME"
                } else {
                    ""
                };
                let stderr = format!("{}: {error}{hint}\n", escaping::line(&program)).into_bytes();
                log.write_now(&stderr);
                failure(GroupEnd {
                    printed: Report { exit_code, stderr, ..Report::default() }.into(),
                    ..GroupEnd::default()
                })
            }
            _ if is_exhaustion(error) => not_started(&format!("cannot start `{program}`"), error),
            _ => TaskError::retry(format!("cannot start `{program}`: {error}")).because(FailureCause::NotStarted),
        }
    }

    /// Returns the janitor. Starts one if there is none yet, or if the last one was killed.
    fn janitor(&self) -> Option<Arc<Janitor>> {
        let start = || match tenure_platform::system().own_program().and_then(|program| Janitor::start(&program)) {
            Ok(janitor) => Some(Arc::new(janitor)),
            Err(error) => {
                tracing::warn!(%error, "if this node is killed, processes started by its commands may keep running");
                None
            }
        };
        let mut janitor = self.janitor.lock();
        if janitor.take_if(|janitor| janitor.has_ended()).is_some() {
            tracing::warn!(
                "the janitor process was killed: children of the commands that run now may outlive this node"
            );
        }
        if janitor.is_none() && self.is_binary {
            *janitor = start();
        }
        janitor.clone()
    }
}

/// Returns the error for a command that has not succeeded.
fn failure(GroupEnd { cause, printed, .. }: GroupEnd) -> TaskError {
    let error = match cause {
        Cause::TimedOut(limit) => {
            TaskError::retry(format!("timed out after {limit:?}")).because(FailureCause::TimedOut)
        }
        Cause::Stopped => TaskError::retry("stopped"),
        Cause::Exited => TaskError::retry(printed.failure).because(FailureCause::Exited),
        // Another attempt would have the same limit.
        Cause::OutOfMemory(excess) => TaskError::fatal(excess.to_string()),
    };
    // If stdout could not be stored, that error takes precedence.
    printed.loss.unwrap_or(error).with_output(printed.result)
}

/// Returns the exit code with which a shell reports that a program cannot be started. Returns `None` if the program is
/// not the cause.
fn exit_code_of(error: &io::Error) -> Option<i32> {
    match Errno::from_raw(error.raw_os_error()?) {
        Errno::ENOENT => Some(127),
        Errno::E2BIG | Errno::ECANCELED => None,
        _ => (!is_exhaustion(error)).then_some(126),
    }
}

/// Returns true if the machine has run out of processes, memory or file descriptors.
fn is_exhaustion(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw);
    matches!(errno, Some(Errno::EAGAIN | Errno::ENOMEM | Errno::EMFILE | Errno::ENFILE))
}

/// Runs `work` on a thread that may block, and declines the attempt if the machine has no thread for it. In that case
/// Tokio panics, and keeps `work` for the next thread that it can start.
pub(super) fn try_spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>, TaskError> {
    catch_unwind(AssertUnwindSafe(|| spawn_blocking(work)))
        .map_err(|_| not_started("cannot start a thread", &Errno::EAGAIN.into()))
}

/// Declines an attempt because of an error of this machine, and notes the error for [`recent_start_error`].
pub(super) fn not_started(what: &str, error: &io::Error) -> TaskError {
    *LAST_START_ERROR.lock() = error.raw_os_error().map(|number| (number, Instant::now()));
    TaskError::postponed(format!("{what}: {error}"))
}

/// Returns the number of the system's error that has kept this process from starting a command in the last seconds.
#[must_use]
pub fn recent_start_error() -> Option<i32> {
    LAST_START_ERROR.lock().filter(|(_, at)| at.elapsed() < START_ERROR_REPORTED).map(|(number, _)| number)
}

/// Awaits a step before the start of a command. If the machine could not do it, logs that, and holds the attempt's slot
/// for a moment. Otherwise this worker would take and decline all waiting tasks at full speed.
pub(super) async fn paced<T>(step: impl Future<Output = Result<T, TaskError>>) -> Result<T, TaskError> {
    let error = match step.await {
        Err(error) if error.decline() == Some(true) => error,
        result => return result,
    };
    tracing::warn!("a command is left to other workers: {error}");
    tokio::time::sleep(DECLINE_PAUSE).await;
    Err(error)
}

/// Number of commands that start concurrently, not counting slow starts. It keeps the number of threads small.
const CONCURRENT_STARTS: usize = 4;

/// Time after which a start counts as slow, and no longer delays the next one.
const SLOW_START: Duration = Duration::from_millis(50);

/// The last error of [`not_started`], with its time. It is shared by the whole process, as the exhausted limits are.
static LAST_START_ERROR: Mutex<Option<(i32, Instant)>> = Mutex::new(None);

/// Time for which that error is reported.
const START_ERROR_REPORTED: Duration = Duration::from_secs(30);

/// Time for which an attempt that the machine could not start holds its slot.
const DECLINE_PAUSE: Duration = Duration::from_millis(500);

/// Maximum number of threads that start commands. If so many starts hang, further ones wait.
const START_THREADS_MAX: usize = 4096;
