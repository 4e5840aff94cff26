//! The *sentinel* is a helper process that lives as long as any guardian of a session (see `guardian`). A guardian is
//! the helper process that supervises one command under a lock or shard.
//!
//! A node considers a session dead when all its processes have ended, but it watches only a few processes per session.
//! `tenure shards` has a guardian for each shard, so the node watches the sentinel in their place.
//!
//! # Invariants
//!
//! * The sentinel reads a pipe to its end. Only its parent and the guardians hold the other side, so it ends after
//!   them.

use std::io::{self, PipeWriter};
use std::process::Stdio;

use tenure_sdk::os::process_watch::WatchedSession;

use crate::shell::exit::Exit;

/// The hidden subcommand that starts a sentinel.
pub const VERB: &str = "sentinel";

/// A running sentinel.
pub(crate) struct Sentinel {
    pipe: PipeWriter,
}

impl Sentinel {
    /// Starts a sentinel. The session of `watched` is not considered dead while it lives.
    pub(crate) fn start(watched: Option<&mut WatchedSession>) -> io::Result<Self> {
        let (input, pipe) = io::pipe()?;
        let mut command = tokio::process::Command::new(tenure_platform::system().own_program()?);
        let process = command.arg0("tenure").arg(VERB).stdin(input).stdout(Stdio::null()).process_group(0).spawn()?;
        if let Some((watched, id)) = watched.zip(process.id()) {
            // A node that does not get this message does not watch this process either.
            let _ = watched.together_with(id);
        }
        Ok(Self { pipe })
    }

    /// Returns a file that keeps the sentinel alive while it is open.
    pub(super) fn pipe(&self) -> io::Result<PipeWriter> {
        self.pipe.try_clone()
    }
}

/// Runs the sentinel.
pub fn run() -> Exit {
    // It must outlive its parent, also if that is the command of a task, whose processes are killed together.
    tenure_platform::ProcessSession::detach();
    io::copy(&mut io::stdin(), &mut io::sink()).map_or(Exit::FAILED, |_| Exit::OK)
}
