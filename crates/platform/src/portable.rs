//! The portable fallback implementation of [`System`]. It uses only calls that both macOS and Linux have.
//!
//! Where macOS has no such call, a method does nothing, reports that it knows nothing, or fails with "needs Linux". The
//! trait describes each method.
//!
//! # What users notice
//!
//! * A node cannot tell which user has connected, and commands do not find its Unix socket automatically.
//! * Only a command's process group is killed. A process that has called `setsid`, or that runs under `timeout` or
//!   `set -m`, can outlive its lock or its task. So can a command whose guardian is stopped or killed first.
//! * A process that hangs while it is being started keeps the node's connections open, and survives the node.
//! * The session of a killed client lasts until its TTL expires. The tasks of a killed `submit --wait` or `map` are
//!   cancelled after about a minute.
//! * Results have no `usage`, `--memory` stops no command, and a node detects neither its memory nor its GPUs.
//! * A filter such as `tee` has one second to finish instead of ten, and receives SIGTERM together with its command.
//! * A node whose binary was replaced starts commands with the new binary.
//! * A file that is replaced by a returned file, by `--results` or by a fenced write loses its ACL.
//! * Lost packets are retransmitted only after the system's default delay.
//! * What a command writes beyond the limit of `TENURE_EFFECTS` or `TENURE_PROGRESS` takes space until it exits.
//! * `tenure doctor` checks neither the memory nor the file system, and `tenure bench` measures no resource usage.

use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{SocketAddr, UnixStream};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::fcntl::{AT_FDCWD, AtFlags};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::{AccessFlags, Pid, faccessat, setsid};
use rustix::fs::{FallocateFlags, fallocate};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::{
    FileStat, Launch, Listener, Process, SignalReader, SleepAwareTimer, SocketPeer, SocketTable, System,
    lower_open_files, uptime,
};

/// The system without the calls of Linux.
pub(super) struct Portable;

impl System for Portable {
    fn timer(&self, ring: Box<dyn Fn() + Send>) -> io::Result<Box<dyn SleepAwareTimer>> {
        let (deadline, deadlines) = watch::channel(Duration::MAX);
        tokio::spawn(ring_at(deadlines, ring));
        Ok(Box::new(RuntimeTimer { deadline }))
    }

    fn stat(&self, path: &Path) -> io::Result<FileStat> {
        fs::metadata(path).map(|file| FileStat { identity: (file.dev(), file.ino()), blocks: file.blocks() })
    }

    fn check_access(&self, path: &Path, access: AccessFlags) -> io::Result<()> {
        Ok(faccessat(AT_FDCWD, path, access, AtFlags::AT_EACCESS)?)
    }

    fn drop_cache(&self, _: &File) {}

    fn allocate(&self, file: &File, len: u64) -> io::Result<()> {
        Ok(fallocate(file, FallocateFlags::empty(), 0, len)?)
    }

    fn free_start(&self, _: &File, _: u64) -> io::Result<()> {
        Err(needs_linux("freeing a part of a file"))
    }

    fn file_system(&self, _: &Path) -> Option<String> {
        None
    }

    fn tune_retransmission(&self, _: &TcpStream, _: Duration) -> io::Result<()> {
        Ok(())
    }

    fn abstract_address(&self, _: &[u8]) -> io::Result<SocketAddr> {
        Err(needs_linux("a socket without a file"))
    }

    fn peer(&self, _: &UnixStream) -> io::Result<SocketPeer> {
        Err(needs_linux("finding the process behind a socket"))
    }

    fn socket_table(&self) -> io::Result<Box<dyn SocketTable>> {
        Err(needs_linux("finding the user behind a TCP connection"))
    }

    fn listeners(&self, _: u16) -> Vec<Listener> {
        Vec::new()
    }

    fn first_ephemeral_port(&self) -> Option<u16> {
        None
    }

    fn enter_network(&self, _: &File) -> io::Result<()> {
        Err(needs_linux("a network namespace"))
    }

    fn own_program(&self) -> io::Result<PathBuf> {
        std::env::current_exe()
    }

    fn die_with_parent(&self) -> io::Result<()> {
        Ok(())
    }

    fn adopt_orphans(&self) -> io::Result<bool> {
        Ok(false)
    }

    fn forbid_core_files(&self) -> io::Result<()> {
        // Children inherit the limit. The hard one stays, so that a command can raise its own again.
        let (_, hard) = getrlimit(Resource::RLIMIT_CORE)?;
        Ok(setrlimit(Resource::RLIMIT_CORE, 0, hard)?)
    }

    /// Asks a shell, because `sigaction` has no safe interface. A child inherits ignored signals, and POSIX forbids a
    /// script to trap them. So the shell reaches its last command only if this process ignores the signal.
    fn ignores(&self, signal: Signal) -> bool {
        let script = format!("trap exit {0}; kill -{0} $$; echo ignored", signal as i32);
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &script]).env_clear().stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let Ok(mut shell) = shell.spawn() else { return false };
        let answer = shell.stdout.take().and_then(|stdout| io::read_to_string(stdout).ok());
        // This fails if SIGCHLD is ignored, so the exit code cannot be the answer.
        let _ = shell.wait();
        answer.is_some_and(|answer| answer == "ignored\n")
    }

    fn signals(&self, _: &SigSet) -> io::Result<SignalReader> {
        Err(needs_linux("finding the sender of a signal"))
    }

    fn open_files(&self) -> Option<u64> {
        None
    }

    fn memory_limit(&self) -> Option<u64> {
        None
    }

    fn spawn(&self, launch: Launch<'_>) -> io::Result<Pid> {
        let Launch { command: wanted, stdio: [stdin, stdout, stderr], open_files, announce_to, abort, .. } = launch;
        let mut command = Command::new(wanted.program);
        command.args(wanted.arguments).env_clear().envs(wanted.variables).stdin(stdin).stdout(stdout).stderr(stderr);
        let folder = wanted.folder.map(|folder| CString::new(folder.as_os_str().as_encoded_bytes())).transpose()?;
        let id = abort.guard(move |pipe| {
            let pipe = pipe.try_clone_to_owned()?;
            let prepare = move || {
                // This runs in the child. It starts a session, and sends its id so that `abort` can kill its group.
                rustix::io::write(&pipe, &setsid()?.as_raw().to_ne_bytes())?;
                open_files.into_iter().for_each(lower_open_files);
                // With `current_dir`, the child would change its directory first, when it cannot be aborted yet.
                Ok(folder.as_deref().map_or(Ok(()), rustix::process::chdir)?)
            };
            #[expect(unsafe_code, reason = "no safe interface gives a child a session or a limit")]
            // SAFETY: The function only makes system calls.
            unsafe {
                command.pre_exec(prepare)
            };
            Ok(command.spawn()?.id().cast_signed())
        })?;
        // An error is ignored, because the child should run even if the pipe's reader has ended.
        let _ = announce_to.map(|pipe| rustix::io::write(pipe, &id.to_ne_bytes()));
        Ok(Pid::from_raw(id))
    }

    fn process_descriptor(&self, _: Pid) -> io::Result<Option<OwnedFd>> {
        Ok(None)
    }

    fn process(&self, _: Pid) -> Option<Process> {
        None
    }

    fn children(&self) -> Vec<Pid> {
        Vec::new()
    }

    fn group_runs(&self, group: Pid) -> bool {
        killpg(group, None).is_ok()
    }

    fn processor_time(&self, _: Pid) -> Option<Duration> {
        None
    }

    fn written_bytes(&self, _: Pid) -> Option<u64> {
        None
    }

    fn resident_bytes(&self, _: Pid) -> Option<u64> {
        None
    }
}

/// A timer of tokio.
struct RuntimeTimer {
    /// The [`uptime`] at which it fires.
    deadline: watch::Sender<Duration>,
}

impl SleepAwareTimer for RuntimeTimer {
    fn set(&self, wait: Duration) {
        self.deadline.send_replace(uptime() + wait);
    }
}

/// Calls `ring` once for each deadline that is not replaced before it is due. Returns when the timer was dropped.
async fn ring_at(mut deadlines: watch::Receiver<Duration>, ring: Box<dyn Fn() + Send>) {
    let mut pending = None;
    loop {
        tokio::select! {
            biased;
            changed = deadlines.changed() => match changed {
                Ok(()) => pending = Some(*deadlines.borrow_and_update()),
                Err(_) => return,
            },
            () = sleep_until(pending) => {
                pending = None;
                ring();
            }
        }
    }
}

/// Waits until this [`uptime`], or forever if there is none.
async fn sleep_until(deadline: Option<Duration>) {
    let Some(deadline) = deadline else { return std::future::pending().await };
    while let Some(left) = deadline.checked_sub(uptime()) {
        tokio::time::sleep(left.min(SLEEP_MAX)).await;
    }
}

fn needs_linux(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, format!("{what} needs Linux"))
}

/// The longest sleep between two readings of the clock. Tokio's clock stops while the machine sleeps, so a timer can be
/// late by this much when the machine wakes.
const SLEEP_MAX: Duration = Duration::from_millis(100);
