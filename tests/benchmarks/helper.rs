//! The processes that a benchmark kills or freezes, other than the nodes of `tenure`.

use std::io;
use std::process::{Child, Command, Stdio};

/// Another copy of this program. It is killed when this value is dropped, so it does not outlive a failed measurement.
pub(super) struct HelperProcess(pub(super) Child);

impl HelperProcess {
    /// Runs one of the hidden subcommands. Its standard input and output are pipes.
    pub(super) fn start(subcommand: &str, arguments: &[String]) -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(subcommand).args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map(Self)
    }
}

impl Drop for HelperProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
