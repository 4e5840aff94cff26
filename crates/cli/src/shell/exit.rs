//! Exit codes of the command line.

use std::process::ExitCode;

use tenure_api::diagnostic::Code;

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exit(pub u8);

impl Exit {
    /// Success.
    pub const OK: Self = Self(0);
    /// The job, task or node failed.
    pub const FAILED: Self = Self(1);
    /// The lock or other primitive was lost while a command ran under it.
    pub const LOST: Self = Self(75);
    /// `--timeout` ran out.
    pub const TIMEOUT: Self = Self(124);
    /// The terminal was closed.
    pub const HUNG_UP: Self = Self(129);
    /// The reader of the output has closed the pipe. A shell shows the same code for a program that a closed pipe
    /// ended.
    pub const UNREAD: Self = Self(141);
    /// Interrupted from the keyboard.
    pub const INTERRUPTED: Self = Self(130);
    /// Terminated by SIGTERM.
    pub const TERMINATED: Self = Self(143);
}

impl From<Code> for Exit {
    fn from(code: Code) -> Self {
        Self(code.exit())
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.0)
    }
}

/// The text of `tenure help exit-codes`.
pub const EXIT_CODES: &str = "\
Exit codes of tenure

    0  success
    1  the job, task, actor or node failed, or `tenure doctor` or `tenure status --check` found a fault
    2  usage: the command line, or a value in it, is invalid
    3  no node was reached
    4  no quorum, no master at the moment, or no response in time: try again later
    5  not found
    6  conflict: the key is at another revision, the task has finished, the cluster is full,
       another client holds the lock or other primitive, or it was granted to a later holder
   75  a lock, another primitive or its session was lost, and the command was stopped
   77  access denied: there is no valid token, or the token does not allow this operation
  124  --timeout expired while the command waited, for example for a task
  129  the terminal was closed
  130  interrupted (Ctrl-C)
  141  the reader of the output closed the pipe, as `| head` does
  143  terminated

With -o json, an error is one line of JSON on stderr: a problem document (RFC 9457) with `code`, `retryable`,
`maybe_applied`, `master`, `causes` and `hint`. `maybe_applied` is true if the request may have been executed.
";
