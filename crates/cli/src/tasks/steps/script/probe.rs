//! Processes that show whether a signal was sent to the whole process group, the whole session, or all descendants.
//!
//! `tenure step` must forward a signal to its command only if the command has not received it already. A node and
//! `timeout` signal the group, which includes the command. `kill $!` signals only `tenure step`. The signal itself does
//! not tell these cases apart, and a second one would abort the cleanup of the command. So idle `cat` processes serve
//! as probes: if one of them was killed by a signal, its group or session was signalled. Putting the command into its
//! own group would not help, because a node signals all groups of the session, and for a task with resources all other
//! sessions, too.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::time::Duration;

use nix::unistd::{Pid, getpgid, getpgrp, getsid};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// The three probes, each named after the narrowest target of a signal that reaches it. A probe that could not start
/// shows no signal.
pub(super) struct SignalProbes {
    /// A probe in the process group of this process.
    group: Option<SignalProbe>,
    /// A probe in a group of its own, but in the session of this process.
    session: Option<SignalProbe>,
    /// A probe in a session of its own.
    descendants: Option<SignalProbe>,
}

impl SignalProbes {
    pub(super) fn start() -> Self {
        Self {
            group: SignalProbe::start(&mut Command::new("cat")).ok(),
            session: SignalProbe::start(Command::new("cat").process_group(0)).ok(),
            descendants: SignalProbe::start(Command::new("setsid").arg("cat")).ok(),
        }
    }

    /// Ends the probes. Returns true if a signal went to a group or session that includes this command.
    pub(super) async fn end(self, command: Option<Pid>) -> bool {
        let end = async |probe: Option<SignalProbe>| if let Some(probe) = probe { probe.end().await } else { false };
        let (is_for_group, is_for_session, is_for_all) =
            tokio::join!(end(self.group), end(self.session), end(self.descendants));
        command.is_some_and(|id| {
            is_for_all
                || (is_for_group && getpgid(Some(id)) == Ok(getpgrp()))
                || (is_for_session && getsid(Some(id)) == getsid(None))
        })
    }
}

/// An idle `cat`. It ends by a signal, or with its input.
struct SignalProbe {
    child: Child,
    /// The probe's stdin. It is a socket and not a pipe: a node that stops a task would take a process that reads a
    /// pipe for a filter of the task's output, and wait for it.
    input: UnixStream,
}

impl SignalProbe {
    fn start(command: &mut Command) -> io::Result<Self> {
        let (input, stdin) = UnixStream::pair()?;
        command.kill_on_drop(true);
        let child = command.stdin(OwnedFd::from(stdin)).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Self { child, input })
    }

    /// Ends the probe. Returns true if it has got a signal.
    async fn end(self) -> bool {
        let Self { mut child, input } = self;
        drop(input);
        matches!(timeout(END_MAX, child.wait()).await, Ok(Ok(status)) if status.code().is_none())
    }
}

/// Time limit for the end of a probe, which SIGSTOP may have stopped.
const END_MAX: Duration = Duration::from_secs(1);
