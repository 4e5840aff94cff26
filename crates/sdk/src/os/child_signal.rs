//! The signal SIGCHLD.

use std::io;

use nix::sys::signal::Signal;
use tokio::signal::unix::{SignalKind, signal};

/// Makes sure that this process and its children do not ignore SIGCHLD. Must be called on a tokio runtime.
///
/// While the signal is ignored, the kernel does not report how a child has ended. Some programs pass this setting on to
/// the processes that they start. A handler changes it. It is installed only if needed, because it wakes every runtime
/// of the process whenever a child ends.
pub fn heed() -> io::Result<()> {
    // The fallback cannot find out if this signal is ignored.
    if tenure_platform::is_portable() || tenure_platform::system().ignores(Signal::SIGCHLD) {
        drop(signal(SignalKind::child())?);
    }
    Ok(())
}
