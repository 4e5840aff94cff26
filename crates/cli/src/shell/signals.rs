//! Waits for the signals that ask this process to exit, and for the reader of stdout to close its pipe.
//!
//! The signals are SIGINT (Ctrl-C), SIGTERM and SIGHUP (a closed terminal). The first one asks for an orderly exit. A
//! later Ctrl-C means that the user *insists*, and does not want to wait for that.

use std::os::fd::AsFd as _;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tenure_api::diagnostic::Diagnostic;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use crate::shell::exit::Exit;

/// The signals that ask this process to end.
///
/// Their handlers stay for the life of the process, so a signal is lost if it arrives while no listener exists. A
/// command that waits for them in several places keeps one listener from its start to its end.
pub struct Interrupts {
    interrupt: Option<Signal>,
    terminate: Option<Signal>,
    hangup: Option<Signal>,
    /// True if [`Interrupts::next`] has returned a signal.
    is_interrupted: bool,
}

impl Interrupts {
    /// Begins to listen.
    pub fn listen() -> Self {
        let (interrupt, terminate) = (signal(SignalKind::interrupt()).ok(), signal(SignalKind::terminate()).ok());
        Self { interrupt, terminate, hangup: hangup(), is_interrupted: false }
    }

    /// Waits for the next signal, and returns the exit code for it.
    pub async fn next(&mut self) -> Exit {
        let exit = tokio::select! {
            () = arrival(&mut self.interrupt) => Exit::INTERRUPTED,
            () = arrival(&mut self.terminate) => Exit::TERMINATED,
            () = arrival(&mut self.hangup) => Exit::HUNG_UP,
        };
        self.is_interrupted = true;
        exit
    }

    /// Discards the signals that arrive within `DUPLICATE_WINDOW`, because the program `timeout` and a closed terminal
    /// send their signal twice.
    pub async fn skip_repeats(&mut self) {
        tokio::time::sleep(DUPLICATE_WINDOW).await;
        *self = Self { is_interrupted: self.is_interrupted, ..Self::listen() };
    }

    /// Waits until the user *insists* on exiting: for a Ctrl-C that follows another signal, and is not a duplicate of
    /// it.
    pub(crate) async fn insisted(&mut self) {
        if !self.is_interrupted {
            self.next().await;
        }
        self.skip_repeats().await;
        arrival(&mut self.interrupt).await;
    }
}

/// Waits for a signal that asks this process to end, and returns the exit code for it. This is for commands that wait
/// for it in one place; others need [`Interrupts`].
pub async fn interrupted() -> Exit {
    Interrupts::listen().next().await
}

/// Runs a command that follows changes, until it fails, the user interrupts it, or the reader closes the pipe.
pub(crate) async fn until_stopped(follow: impl Future<Output = Result<!, Diagnostic>>) -> Result<Exit, Diagnostic> {
    tokio::select! {
        result = follow => result.map(|never| match never {}),
        exit = interrupted() => Ok(exit),
        exit = unread() => Ok(exit),
    }
}

/// Ends this process soon after a Ctrl-C that follows another signal, even if a write to stdout blocks. Uses a thread.
pub(crate) fn exit_if_insisted() {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
    let mut interrupts = Interrupts::listen();
    std::thread::spawn(move || {
        runtime.block_on(interrupts.insisted());
        std::thread::sleep(ORDERLY_END);
        std::process::exit(Exit::INTERRUPTED.0.into());
    });
}

/// Returns the signal for a closed terminal. `None` if this process was started to ignore it, as `nohup` does.
pub fn hangup() -> Option<Signal> {
    if is_ignored(SignalKind::hangup()) { None } else { signal(SignalKind::hangup()).ok() }
}

/// Returns true if this process was started to ignore a signal. `nohup` does so with SIGHUP. A shell without job
/// control does so with SIGINT and SIGQUIT for programs in the background. A handler would undo that, also for the
/// programs that this process starts.
pub(crate) fn is_ignored(kind: SignalKind) -> bool {
    kind.as_raw_value().try_into().is_ok_and(|signal| tenure_platform::system().ignores(signal))
}

/// Waits until the reader of a pipe that is our stdout has closed it, as `head` does when it has seen enough. Uses a
/// thread.
pub(crate) async fn unread() -> Exit {
    let (closed_sender, closed_receiver) = oneshot::channel();
    std::thread::spawn(move || {
        let stdout = std::io::stdout();
        loop {
            // `poll` reports a closed pipe even if no event is requested. A file has no such event.
            let mut ends = [PollFd::new(stdout.as_fd(), PollFlags::empty())];
            match poll(&mut ends, PollTimeout::NONE) {
                Ok(_) => {
                    let _ = closed_sender.send(());
                    return;
                }
                Err(Errno::EINTR) => {}
                Err(_) => return,
            }
        }
    });
    match closed_receiver.await {
        Ok(()) => Exit::UNREAD,
        Err(_) => std::future::pending().await,
    }
}

/// Returns true if this process has a terminal that is open.
pub fn has_terminal() -> bool {
    std::fs::File::open("/dev/tty").is_ok()
}

/// Waits for SIGHUP. If `needs_closed_terminal` is true, a SIGHUP counts only if the terminal of this process is really
/// closed, because the signal can also be sent for other purposes.
pub async fn closed(hangup: &mut Option<Signal>, needs_closed_terminal: bool) {
    arrival(hangup).await;
    while needs_closed_terminal && has_terminal() {
        arrival(hangup).await;
    }
}

/// Waits until a signal arrives. Never returns if there is no listener for it.
pub async fn arrival(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        // A signal without a handler is ignored, or ends the process directly.
        None => std::future::pending().await,
    }
}

/// Time within which a second signal counts as a duplicate of the first.
const DUPLICATE_WINDOW: Duration = Duration::from_millis(50);

/// Time that a process gets to exit in an orderly way after a second Ctrl-C.
const ORDERLY_END: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use nix::sys::signal::{SIGINT, raise};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn neither_a_first_signal_nor_its_copy_insists() {
        let mut interrupts = Interrupts::listen();
        let mut insisted = std::pin::pin!(interrupts.insisted());
        deliver().await;
        assert!(insisted.as_mut().now_or_never().is_none());
        deliver().await;
        assert!(timeout(DUPLICATE_WINDOW * 2, &mut insisted).await.is_err());
        deliver().await;
        insisted.await;
    }

    async fn deliver() {
        let mut witness = Interrupts::listen();
        raise(SIGINT).unwrap();
        witness.next().await;
    }
}
