//! A child process that can be stopped, continued and killed.
//!
//! # Invariants
//!
//! * A signal is sent only to a process that was not waited for yet, so its number cannot belong to another process.
//! * Dropping a [`Child`] kills the process, even if it is stopped, and leaves no zombie.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child as Process, Command, ExitStatus, Stdio};
use std::sync::OnceLock;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use sdk::handler::exec::wrapped_by;
use sdk::handler::janitor::Janitor;

use super::launcher;

/// A child process, running or ended, in a process group of its own.
#[derive(Debug)]
pub(super) struct Child {
    process: Process,
    ended: Option<ExitStatus>,
    log: PathBuf,
}

impl Child {
    /// Starts `program` with `args`, preceded by the arguments of `wrapper`. The child ends with this process. Its
    /// output is appended to the file `log`.
    pub(super) fn spawn(program: &Path, wrapper: &[String], args: &[String], log: &Path) -> io::Result<Self> {
        let out = OpenOptions::new().create(true).append(true).open(log)?;
        let mut command = Command::new(program);
        // The first wrapper asks for a signal when the parent dies, checks that this process is still the parent, and
        // becomes the program.
        command
            .args(wrapped_by(std::process::id()))
            .args(wrapper)
            .arg(program)
            .args(args)
            // The configuration file of this machine belongs to another node.
            .env_remove("TENURE_CONFIG")
            .stdin(Stdio::null())
            .stderr(out.try_clone()?)
            .stdout(out)
            .process_group(0);
        if platform::is_portable() && JANITOR.get().is_none() {
            // If another thread was faster, this janitor is dropped and ends.
            let _ = JANITOR.set(Janitor::start(program)?);
        }
        let child = Self { process: launcher::spawn(command)?, ended: None, log: log.to_owned() };
        child.tell_janitor();
        Ok(child)
    }

    /// Returns the process id.
    pub(super) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Returns the exit status, if the process has ended.
    pub(super) fn ended(&mut self) -> Option<ExitStatus> {
        if self.ended.is_none() {
            self.ended = self.process.try_wait().ok().flatten();
            if self.ended.is_some() {
                self.tell_janitor();
            }
        }
        self.ended
    }

    /// Sends a signal to the process group. Does nothing if the process has ended.
    pub(super) fn signal(&mut self, signal: Signal) {
        if self.ended().is_none() {
            // This fails only if the process has ended just now.
            let _ = killpg(self.group(), signal);
        }
    }

    /// Kills the process and waits until it has ended.
    pub(super) fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        self.wait();
    }

    /// Waits until the process has ended.
    pub(super) fn wait(&mut self) -> Option<ExitStatus> {
        if self.ended.is_none() {
            self.ended = self.process.wait().ok();
            self.tell_janitor();
        }
        self.ended
    }

    /// Returns the last lines that the process printed.
    pub(super) fn last_lines(&self, count: usize) -> Vec<String> {
        let text = std::fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text[text.len().saturating_sub(LOG_TAIL)..]).into_owned();
        let lines: Vec<_> = text.lines().map(str::to_owned).collect();
        lines[lines.len().saturating_sub(count)..].to_vec()
    }

    fn group(&self) -> Pid {
        Pid::from_raw(self.pid().cast_signed())
    }

    /// Tells the janitor if the child runs.
    fn tell_janitor(&self) {
        if let Some(janitor) = JANITOR.get() {
            janitor.note(self.group(), self.ended.is_none());
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Kills the children if this process is killed. It is started only where the kernel cannot do that.
static JANITOR: OnceLock<Janitor> = OnceLock::new();

const LOG_TAIL: usize = 64 * 1024;
