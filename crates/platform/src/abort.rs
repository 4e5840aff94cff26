//! Aborts the start of a child process that hangs, for example on a file server that does not respond.
//!
//! The thread that starts a child learns its id only when the program runs. So the child writes its id to a pipe before
//! it touches a file, and another thread can kill it.

use std::io::{self, PipeReader, Read as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::sync::Arc;

use nix::errno::Errno;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use parking_lot::Mutex;

/// A handle with which another thread can abort one [`Launch`](crate::Launch).
#[derive(Clone, Debug, Default)]
pub struct Abort(Arc<Mutex<AbortStage>>);

#[derive(Debug, Default)]
enum AbortStage {
    #[default]
    Pending,
    /// The pipe gets the id of the child, or closes if there is no child.
    Starting(PipeReader),
    Finished,
    Aborted,
}

impl Abort {
    /// Prevents the start, or kills the child that is starting. Has no effect after the start has finished.
    pub fn abort(&self) {
        // The lock keeps the starting thread from returning the child, so no caller can reap it meanwhile.
        let mut stage = self.0.lock();
        let mut id = [0; size_of::<i32>()];
        if let AbortStage::Starting(pipe) = &mut *stage
            && pipe.read_exact(&mut id).is_ok()
        {
            let _ = killpg(Pid::from_raw(i32::from_ne_bytes(id)), Signal::SIGKILL);
        }
        *stage = AbortStage::Aborted;
    }

    /// Calls `start`, unless the launch was aborted. The child must write its id to the pipe as soon as it leads its
    /// process group.
    pub(crate) fn guard<T>(&self, start: impl FnOnce(BorrowedFd<'_>) -> io::Result<T>) -> io::Result<T> {
        let (reader, writer) = io::pipe()?;
        match &mut *self.0.lock() {
            AbortStage::Aborted => return Err(Errno::ECANCELED.into()),
            stage => *stage = AbortStage::Starting(reader),
        }
        let started = start(writer.as_fd());
        drop(writer);
        *self.0.lock() = AbortStage::Finished;
        started
    }
}
