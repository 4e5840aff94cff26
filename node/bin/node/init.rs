//! The first process of a container: it collects ended processes and passes signals on.
//!
//! In a container, a process that loses its parent becomes a child of the first process. After its end it stays a
//! zombie until the first process collects it. In an image whose command is `tenure …`, the first process is
//! `tenure`. It therefore starts itself a second time, and does nothing but collect ended processes and pass signals
//! on. The second process does the work. With this split, collecting unknown processes never takes away the exit
//! status of a child for which the work is waiting.
//!
//! An application that embeds a node is itself the first process. It needs `docker run --init`, or must collect ended
//! processes itself.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use tokio::signal::unix::{SignalKind, signal};

/// Runs this program a second time and returns its exit code. Returns `None` if that is not possible; then this
/// process must do the work itself.
pub(crate) fn run() -> Option<ExitCode> {
    let all = SigSet::all();
    let (next_signal, own_program) =
        (tenure_platform::system().signals(&all).ok()?, tenure_platform::system().own_program().ok()?);
    // The second process unblocks the signals for itself (see `main`).
    all.thread_block().ok()?;
    enable_child_signals();
    let started = Command::new(own_program).arg0("tenure").args(std::env::args_os().skip(1)).spawn();
    let second_process = started.ok().and_then(|child| i32::try_from(child.id()).ok()).map(Pid::from_raw);
    let Some(second_process) = second_process else {
        let _ = all.thread_unblock();
        return None;
    };
    loop {
        if let Some(code) = reap_children(second_process) {
            return Some(ExitCode::from(code));
        }
        // Signals from a terminal reach the second process directly, so `next_signal` leaves them out.
        if let Some(signal) = next_signal().filter(|signal| *signal != Signal::SIGCHLD) {
            let _ = kill(second_process, signal);
        }
    }
}

/// Makes the kernel report the end of children. It does not while SIGCHLD is ignored, and some programs pass this
/// setting on to the processes that they start. Installing a handler ends this setting. The handler is never called,
/// because the signal is blocked.
fn enable_child_signals() {
    if let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_io().build() {
        let _entered = runtime.enter();
        let _ = signal(SignalKind::child());
    }
}

/// Collects all children that have ended. Returns the exit code of the program if it is among them.
fn reap_children(second_process: Pid) -> Option<u8> {
    loop {
        match waitpid(None::<Pid>, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(child, code)) if child == second_process => {
                return Some(u8::try_from(code).unwrap_or(1));
            }
            Ok(WaitStatus::Signaled(child, signal, _)) if child == second_process => return Some(128 + signal as u8),
            Ok(WaitStatus::StillAlive) => return None,
            // No child is left, so the program has ended with an unknown exit code. This can happen if there is no
            // handler for SIGCHLD.
            Err(Errno::ECHILD) => return Some(1),
            _ => {}
        }
    }
}
