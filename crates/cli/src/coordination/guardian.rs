//! The *guardian* is a helper process that supervises a command under a lock. It ensures that the lock does not pass to
//! another client while any process of the command is alive. In this module, "lock" stands for any coordination
//! primitive.
//!
//! Suppose that `tenure lock backup -- ./backup.sh` is killed with SIGKILL. It cannot clean up, so the processes of the
//! script would keep running. Therefore the guardian starts the command, and adopts every descendant that loses its
//! parent. It kills all of these processes when the command has ended, when the lock is about to expire, and when
//! `tenure lock` has ended. The node on this machine considers the session dead only when both `tenure lock` and the
//! guardian have ended.
//!
//! The guardian is told when the lock expires, at the start and with each renewal, and watches the time itself. So it
//! stops the command in time even if `tenure lock` is frozen.
//!
//! This file has both sides. `GuardedCommand` is used by the *parent*, the process that holds the lock, such as
//! `tenure lock`. `run` and the functions after it run in the guardian.
//!
//! The two talk over a Unix socket, which the code calls `link`. The parent sends each expiry as eight bytes. The
//! guardian sends the process id of the command, and later the byte `STOPPED` if it stops the command. For the command
//! of a shard, it sends the byte `NOT_STARTED` if the program could not be executed.
//!
//! # How the node notices the end
//!
//! A node *watches* the processes of a session on its own machine, so that it can end the session as soon as they have
//! all ended. Normally, the parent asks the node to watch the guardian, too.
//!
//! `tenure shards` runs one command for each shard, and so has many guardians. The node watches a single *sentinel*
//! process in their place, to which each guardian holds a pipe as its stdin. Such a guardian gets the flag
//! `--keep-stdin`, so that it does not pass this pipe on to its command. That flag therefore also marks the command of
//! a shard.
//!
//! # Invariants
//!
//! * Every process that descends from the command descends from the guardian, even in a process group or session of
//!   its own. The guardian ends after the last of them. If the guardian is killed, these processes become children of
//!   the process that started it, which then kills them in the same way.
//! * The command starts after the watching node was told of the guardian, and never when the lock is about to expire.
//! * The remaining processes are killed before the lock expires, by the margin of `GuardPolicy::COMMAND`. The expiry is
//!   the latest one that the guardian was told, by a clock that also runs while the machine sleeps. The command gets
//!   SIGTERM one grace period earlier.
//! * The guardian leads a Unix session, unless its command may use a terminal. The commands of shards never do.
//!
//! If `tenure lock` and the guardian are killed simultaneously, the kernel kills the command itself, but the processes
//! that it has started continue. The guardian cannot kill a process of another user, or one that a service has started
//! on behalf of the command.
//!
//! Without Linux, no process can adopt orphans. The invariants then hold only for the process group of the command, and
//! nothing kills the command if both processes are killed simultaneously.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Permissions};
use std::io::{ErrorKind, Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpid};
use tempfile::TempDir;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_platform::ProcessSession;
use tenure_protocol::Nanos;
use tenure_protocol::client::{GuardPolicy, SessionLoss, Validity};
use tenure_sdk::os::open_files;
use tenure_sdk::os::process_watch::WatchedSession;

use super::descendants::{Descendants, OrphanAdoption};
use super::sentinel::Sentinel;
use crate::shell::exit::Exit;
use crate::shell::output::{Color, Format, Output, queue_stderr};
use crate::shell::parent;

/// The hidden subcommand that starts a guardian.
pub const VERB: &str = "guardian";

/// `tenure guardian SOCKET GRACE -- CMD ARGS…`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name or absolute path of the socket on which the parent listens
    socket: OsString,
    /// Time that the command has between SIGTERM and SIGKILL
    #[arg(value_parser = parse::duration)]
    grace: Duration,
    /// Number of files that the command may open, if that is less than the parent may
    #[arg(long, value_name = "N")]
    files: Option<u64>,
    /// Keep stdin from the command, because it is the pipe of a sentinel
    #[arg(long)]
    keep_stdin: bool,
    /// The command
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// A running command with its guardian. If it is dropped, all processes of the command are killed in the background.
pub(crate) struct GuardedCommand {
    guardian: tokio::process::Child,
    /// If this connection is closed, the guardian kills all processes of the command.
    link: Option<UnixStream>,
    command: Pid,
    /// The processes that this process must kill if the guardian was killed.
    descendants: Descendants,
}

/// An environment variable of the command. `None` removes a variable that this process has.
pub(crate) type Variable = (&'static str, Option<OsString>);

/// The way in which the node on this machine notices the end of a guardian.
pub(crate) enum GuardianWatch<'a> {
    /// The node watches the guardian itself, if it watches the session.
    Direct(Option<&'a mut WatchedSession>),
    /// The node watches a sentinel, which stands for many guardians. Their commands have no stdin.
    Through(&'a Sentinel),
}

/// The way in which a guarded command has ended.
pub(crate) enum GuardedEnd {
    /// The guardian ended with this code. It is the exit code of the command, or 128 plus the number of the signal that
    /// ended it. It is [`Exit::LOST`] if the lock was about to expire.
    Guarded(u8),
    /// The guardian was killed.
    Unguarded,
}

impl GuardedCommand {
    /// Starts a command under a lock that expires at `until`. The command has `grace` between SIGTERM and SIGKILL. A
    /// watched session is not considered dead while processes of the command are alive. If the future is dropped before
    /// the command has started, the command never starts, or is killed.
    pub(crate) async fn start(
        command: &[OsString],
        environment: &[Variable],
        (until, grace): (Nanos, Duration),
        watch: GuardianWatch<'_>,
    ) -> Result<Self, Diagnostic> {
        let failed = |error: std::io::Error| internal_error(&format!("cannot start a process: {error}"));
        // If the guardian is killed, this process must adopt the processes of the command, so that it can kill them.
        let adoption = OrphanAdoption::request().map_err(failed)?;

        // Listen on a socket, and run this program again as the guardian.
        let (name, _directory) = socket_name().map_err(failed)?;
        let listener = UnixListener::bind_addr(&address(&name).map_err(failed)?).map_err(failed)?;
        let mut launcher = tokio::process::Command::new(tenure_platform::system().own_program().map_err(failed)?);
        launcher.arg0("tenure").arg(VERB).arg(name).arg(format!("{}ms", grace.as_millis()));
        // If this process has raised its limit of open files, the command gets the original limit.
        launcher.args(open_files::before().map(|files| format!("--files={files}")));
        if let GuardianWatch::Through(sentinel) = &watch {
            launcher.arg("--keep-stdin").stdin(sentinel.pipe().map_err(failed)?);
        }
        launcher.arg("--").args(command);
        for (name, value) in environment {
            match value {
                Some(value) => launcher.env(name, value),
                None => launcher.env_remove(name),
            };
        }
        let mut guardian = launcher.process_group(0).spawn().map_err(failed)?;
        let id = guardian
            .id()
            .ok_or_else(|| internal_error("the process that supervises the command ended before it was ready"))?;

        // Wait until the guardian connects.
        let connection = tokio::time::timeout(START_TIMEOUT, accept_guardian(listener, id));
        let link = tokio::select! {
            link = connection => link
                .map_err(|_| internal_error("the process that supervises the command was not ready in time"))?
                .map_err(failed)?,
            status = guardian.wait() => {
                let status = status.map_err(failed)?;
                let why = format!("the process that supervises the command ended before it was ready: {status}");
                return Err(internal_error(&why));
            }
        };

        // Tell the node to watch the guardian, too. Only then may the command start.
        if let GuardianWatch::Direct(Some(watched)) = watch {
            // A node that does not get this message does not watch this process either.
            let _ = watched.together_with(id);
        }
        match begin(link, until).await {
            Ok((link, command)) => {
                Ok(Self { guardian, link: Some(link), command, descendants: adoption.descendants_of(command) })
            }
            // The guardian has refused to start the command, because the lock was about to expire.
            Err(error) if guardian.wait().await.map_err(failed)?.code() == Some(Exit::LOST.0.into()) => {
                tracing::debug!(%error, "the guardian did not start the command");
                Err(Diagnostic::new(Code::Lost, "the lock or other primitive was lost before the command could start"))
            }
            Err(error) => Err(failed(error)),
        }
    }

    /// Tells the guardian when the lock expires.
    pub(crate) fn set_expiry(&mut self, until: Nanos) {
        if let Some(link) = &mut self.link {
            // The message is lost if the guardian has ended, or if it is frozen and the buffer is full.
            let _ = link.write(&until.0.to_be_bytes());
        }
    }

    /// Returns true, once, if the guardian has stopped the command because its lock was about to expire.
    pub(crate) fn was_stopped(&mut self) -> bool {
        self.receive() == Some(STOPPED)
    }

    /// Returns true, once, if the command of a shard has ended because its program could not be executed. The exit code
    /// cannot tell, because a script also ends with 126 or 127 if it fails to execute another program.
    pub(crate) fn has_failed_to_start(&mut self) -> bool {
        self.receive() == Some(NOT_STARTED)
    }

    /// Returns the next byte that the guardian has sent, without waiting for one.
    fn receive(&mut self) -> Option<u8> {
        let mut message = [0];
        (self.link.as_mut()?.read(&mut message).ok()? == 1).then_some(message[0])
    }

    /// Returns the process group of the command.
    pub(crate) fn group(&self) -> Pid {
        self.command
    }

    /// Passes on a signal that this process has received: to the command's own process if that handles the signal for
    /// its children, and otherwise as [`Self::signal_all`] does.
    pub(crate) fn forward(&self, signal: Signal) {
        if self.guardian.id().is_none() || !handles_for_children(self.command, signal) {
            return self.signal_all(signal);
        }
        let _ = kill(self.command, signal); // It may have ended already.
        if signal == Signal::SIGTERM {
            // A stopped process could not react.
            let _ = killpg(self.command, Signal::SIGCONT);
        }
    }

    /// Sends a signal to the command's process group. It spares the *filters*, processes such as `tee` that read the
    /// command's output from a pipe. Unless the command may use a terminal, SIGTERM also reaches its programs in other
    /// process groups.
    pub(crate) fn signal_all(&self, signal: Signal) {
        if let Some(guardian) = self.guardian.id() {
            ProcessSession::led_by(Pid::from_raw(guardian.cast_signed())).signal(self.command, signal);
        }
    }

    /// Waits until all processes of the command have ended. If the guardian was killed, kills the processes that are
    /// left. Cancellation safe.
    pub(crate) async fn ended(&mut self) -> Result<GuardedEnd, Diagnostic> {
        let status = self.guardian.wait().await.map_err(|error| {
            internal_error(&format!("cannot wait for the process that supervises the command: {error}"))
        })?;
        match status.code() {
            Some(code) => Ok(GuardedEnd::Guarded(u8::try_from(code).unwrap_or(1))),
            None => {
                let descendants = self.descendants;
                let _ = tokio::task::spawn_blocking(move || descendants.kill()).await;
                Ok(GuardedEnd::Unguarded)
            }
        }
    }

    /// Kills all processes of the command, and waits until none is left.
    pub(crate) async fn kill(&mut self) -> Result<GuardedEnd, Diagnostic> {
        let _ = killpg(self.command, Signal::SIGKILL); // It may have ended already.
        self.link = None;
        self.ended().await
    }
}

/// Returns true if a command decides what a signal means for its children. For example, gunicorn reloads on SIGHUP, and
/// lets its workers finish their requests. The workers would die if they got the signal, too.
///
/// A shell does not count, because it runs a trap only after its foreground program has ended. Nor do the signals of a
/// terminal, because programs such as `make` expect them to reach the whole process group.
fn handles_for_children(command: Pid, signal: Signal) -> bool {
    let system = tenure_platform::system();
    !matches!(signal, Signal::SIGINT | Signal::SIGQUIT)
        && system.catches(command, signal)
        && system.program(command).is_some_and(|program| !is_shell(&program))
}

/// Returns true if an executable is a shell. Its name may have a suffix, as in `ksh93` or `bash (deleted)`.
fn is_shell(program: &Path) -> bool {
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    SHELLS.contains(&name.split(|letter: char| !letter.is_ascii_alphabetic()).next().unwrap_or_default())
}

/// Waits until the guardian connects. Connections of other processes are ignored.
async fn accept_guardian(listener: UnixListener, guardian: u32) -> std::io::Result<tokio::net::UnixStream> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::UnixListener::from_std(listener)?;
    loop {
        let (link, _) = listener.accept().await?;
        if link.peer_cred()?.pid().and_then(|pid| u32::try_from(pid).ok()) == Some(guardian) {
            return Ok(link);
        }
    }
}

/// Tells the guardian when the lock expires, which starts the command. Returns the process id of the command.
async fn begin(mut link: tokio::net::UnixStream, until: Nanos) -> std::io::Result<(UnixStream, Pid)> {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    link.write_u64(until.0).await?;
    let command = link.read_i32().await?;
    Ok((link.into_std()?, Pid::from_raw(command)))
}

/// Runs the guardian: starts the command, and waits until all of its processes have ended.
pub fn run(args: &Args) -> Result<Exit, Diagnostic> {
    let cannot_supervise = |error: std::io::Error| internal_error(&format!("cannot supervise the command: {error}"));
    let is_shard = args.keep_stdin;

    // In its own Unix session, the guardian also outlives a parent that is killed as the command of a task.
    let has_terminal = !is_shard && File::open("/dev/tty").is_ok();
    if !has_terminal {
        ProcessSession::detach();
    }
    let adoption = OrphanAdoption::request().map_err(cannot_supervise)?;

    // The parent first sends the time at which the lock expires.
    let mut link =
        UnixStream::connect_addr(&address(&args.socket).map_err(cannot_supervise)?).map_err(cannot_supervise)?;
    let mut until_bytes = [0; 8];
    link.read_exact(&mut until_bytes)
        .map_err(|_| internal_error("cannot supervise the command: the parent process has ended"))?;
    let mut deadline = CommandDeadline {
        until: Nanos(u64::from_be_bytes(until_bytes)),
        grace: args.grace,
        is_stopping: Arc::default(),
    };
    if deadline.time_until_check(GuardPolicy::COMMAND).is_err() {
        return Ok(Exit::LOST);
    }

    // Start the command, and tell the parent its process id.
    args.files.into_iter().for_each(tenure_platform::lower_open_files);
    // The command of a shard has no stdin, which is therefore free for a pipe that reports a failed start.
    let (failure_reader, failure_writer) = is_shard.then(std::io::pipe).transpose().map_err(cannot_supervise)?.unzip();
    let mut to_parent = link.try_clone().map_err(cannot_supervise)?;
    // Start the command through another hidden subcommand of this program (`parent::VERB`), which makes the kernel kill
    // it if the guardian dies.
    let child = Command::new(tenure_platform::system().own_program().map_err(cannot_supervise)?)
        .arg0("tenure")
        .args([parent::VERB, &getpid().to_string()])
        .args(is_shard.then_some("--report-failure"))
        .arg("--")
        .args(&args.command)
        .stdin(failure_writer.map_or_else(Stdio::inherit, Stdio::from))
        .process_group(0)
        .spawn()
        .map_err(cannot_supervise)?;
    let command_id =
        i32::try_from(child.id()).map_err(|_| internal_error("the process id of the command is invalid"))?;
    // If the parent has ended, this fails, and `watch` below notices the end.
    let _ = link.write_all(&command_id.to_be_bytes());

    // Another thread kills all processes of the command if the lock is about to expire or the parent ends.
    let (command, is_stopping) = (Pid::from_raw(command_id), deadline.is_stopping.clone());
    let descendants = adoption.descendants_of(command);
    std::thread::spawn(move || {
        deadline.watch(link, command);
        descendants.kill();
        std::process::exit(Exit::LOST.0.into());
    });

    let code = wait_for_exit_code(command);
    // This read does not block, because only the process that has just ended had the other end of the pipe.
    let has_failed_to_start = failure_reader.is_some_and(|mut reader| reader.read_exact(&mut [0]).is_ok());
    if has_failed_to_start {
        let _ = to_parent.write_all(&[NOT_STARTED]); // The parent may have ended.
    }
    end_leftovers(descendants, code, args, has_terminal);
    Ok(if is_stopping.load(Ordering::SeqCst) { Exit::LOST } else { Exit(code) })
}

/// Ends the processes that a command with this exit code has left behind. Meanwhile, another thread still watches the
/// expiry of the lock.
fn end_leftovers(descendants: Descendants, code: u8, args: &Args, has_terminal: bool) {
    let warn = |text: &str| {
        queue_stderr();
        Output::new(Format::Table, Color::Never, false, false).warning(text);
    };

    // A *filter* is a process such as `tee` that reads the command's output, and may need time to write the rest. It
    // never gets SIGTERM. `linger` waits a limited time without sending a signal, and returns true if all processes
    // have ended.
    if code == 0 {
        // After a success, first let the processes finish undisturbed. Then send SIGTERM, and wait for the grace
        // period. Only the command of a shard (`keep_stdin`) gets the warning.
        if !descendants.linger() && args.keep_stdin {
            warn("the command has left processes in the background; they are stopped, so their output may be cut off");
        }
        descendants.ask_to_end(args.grace, Duration::ZERO);
    } else {
        // If a signal interrupted a shell, the shell ends before the programs that it has started. They got the same
        // signal, so they have half of the grace period to react to it before they get SIGTERM.
        descendants.ask_to_end(args.grace, args.grace / 2);
        if descendants.has_filter() {
            descendants.linger();
        }
    }

    // Kill whatever is left.
    let kills_filter = descendants.has_filter();
    descendants.kill();
    // No warning goes to a terminal, because a background process that writes to it can be stopped by SIGTTOU.
    if kills_filter && !has_terminal {
        warn("a filter of the command did not finish in time and was killed, so its output may be cut off");
    }
}

/// The time limit of the command.
struct CommandDeadline {
    until: Nanos,
    grace: Duration,
    /// True if the command has been sent SIGTERM because of the deadline.
    is_stopping: Arc<AtomicBool>,
}

impl CommandDeadline {
    /// Returns the time until the clock must be checked again. Fails if the lock expires within the policy's `margin`.
    fn time_until_check(&self, policy: GuardPolicy) -> Result<Duration, SessionLoss> {
        let now = tenure_actors::now();
        policy.step(Validity::Until(self.until), now).map(|next_check| next_check.since(now))
    }

    /// Returns when the command must be killed: the lock is about to expire, or the parent has ended. Sends SIGTERM to
    /// the command when its grace period begins.
    fn watch(&mut self, mut link: UnixStream, command: Pid) {
        // The same check with a wider margin fails one grace period earlier, which is the time for SIGTERM.
        let sigterm_policy =
            GuardPolicy { margin: self.grace.saturating_add(GuardPolicy::COMMAND.margin), ..GuardPolicy::COMMAND };
        loop {
            if self.time_until_check(sigterm_policy).is_err() && !self.is_stopping.swap(true, Ordering::SeqCst) {
                // The parent may have ended.
                let _ = link.write_all(&[STOPPED]);
                ProcessSession::led_by(getpid()).terminate(command);
            }
            let Ok(next_check) = self.time_until_check(GuardPolicy::COMMAND) else { return };
            if link.set_read_timeout(Some(next_check)).is_err() {
                return;
            }
            // Wait for a new expiry until the next check. Any other result means that the parent has closed the socket.
            let mut until = [0; 8];
            match link.read(&mut until) {
                Ok(8) => self.until = Nanos(u64::from_be_bytes(until)),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                _ => return,
            }
        }
    }
}

/// Waits until the command itself has ended, and returns its exit code.
fn wait_for_exit_code(command: Pid) -> u8 {
    loop {
        match waitpid(None::<Pid>, Some(WaitPidFlag::WUNTRACED)) {
            // Continues the command after Ctrl-Z. A stopped holder loses its lock, and the shell that could continue
            // the command does not know of it.
            Ok(WaitStatus::Stopped(child, Signal::SIGTSTP)) if child == command => {
                let _ = killpg(command, Signal::SIGCONT);
            }
            Ok(WaitStatus::Exited(child, code)) if child == command => return u8::try_from(code).unwrap_or(1),
            Ok(WaitStatus::Signaled(child, signal, _)) if child == command => return 128 + signal as u8,
            Err(Errno::ECHILD) => return Exit::LOST.0, // The other thread has killed and collected it.
            _ => {}
        }
    }
}

/// Returns a new name for the socket to a guardian. If the system needs a file for it, also returns its private
/// directory.
fn socket_name() -> std::io::Result<(OsString, Option<TempDir>)> {
    // Linux has abstract sockets, which need no file. `is_portable` is true if the fallback for other systems is used.
    if !tenure_platform::is_portable() {
        return Ok((format!("tenure-guardian-{:032x}", rand::random::<u128>()).into(), None));
    }
    let directory = tempfile::Builder::new().prefix("tenure-").permissions(Permissions::from_mode(0o700)).tempdir()?;
    Ok((directory.path().join("guardian").into(), Some(directory)))
}

fn address(name: &OsStr) -> std::io::Result<SocketAddr> {
    match name.as_bytes() {
        [b'/', ..] => SocketAddr::from_pathname(name),
        name => tenure_platform::system().abstract_address(name),
    }
}

fn internal_error(why: &str) -> Diagnostic {
    Diagnostic::new(Code::Internal, why)
}

/// The names of the executables of shells.
const SHELLS: &[&str] = &["sh", "ash", "bash", "busybox", "csh", "dash", "fish", "ksh", "mksh", "tcsh", "yash", "zsh"];

/// The byte with which a guardian tells its parent that it stops the command.
const STOPPED: u8 = 1;

/// The byte with which a guardian tells its parent that the program could not be executed.
const NOT_STARTED: u8 = 2;

/// Time limit for the start of a guardian.
const START_TIMEOUT: Duration = Duration::from_secs(10);
