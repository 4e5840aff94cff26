//! A process that shows whether a signal was sent to the whole process group.
//!
//! A node and `timeout` signal the group, which includes the command of the step. `kill $!` signals only `tenure step`.
//! The signal itself does not tell these cases apart, and a second one would abort the cleanup of the command. A group of
//! its own would not help the command, because a node signals all groups of the session.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::{Child, Command};
use tokio::time::timeout;

/// An idle `cat` in the group of this process. It ends by a signal, or with its input.
pub(super) struct Probe {
    child: Child,
    /// A socket, because a node takes the reader of a pipe for a filter, and waits for it.
    input: UnixStream,
}

impl Probe {
    pub(super) fn start() -> io::Result<Self> {
        let (input, stdin) = UnixStream::pair()?;
        let mut command = Command::new("cat");
        command.kill_on_drop(true);
        let child = command.stdin(OwnedFd::from(stdin)).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Self { child, input })
    }

    /// Ends the probe. Returns true if it has got a signal.
    pub(super) async fn end(self) -> bool {
        let Self { mut child, input } = self;
        drop(input);
        matches!(timeout(END_MAX, child.wait()).await, Ok(Ok(status)) if !status.success())
    }
}

/// Time limit for the end of a probe, which SIGSTOP may have stopped.
const END_MAX: Duration = Duration::from_secs(1);
