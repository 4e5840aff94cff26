//! Processes that end when their parent ends, for any reason.
//!
//! A node started by `dev`, `demo` or a test must not outlive a parent that was killed without a chance to clean up.
//! Linux sends a signal to a child when its parent dies, if the child has asked for that. So the child asks before it
//! does anything else.
//!
//! # Invariants
//!
//! * On Linux, after [`die_with`] has succeeded, this process is killed when its parent ends.
//! * If the parent has already ended, [`die_with`] fails.
//!
//! The kernel sends the signal when the *thread* that started the child ends. Start children from a thread that lives
//! long. Other systems have no such signal. There, a separate process that watches the parent ends the child.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::escaping;

use crate::shell::exit::Exit;

/// The hidden subcommand that wraps a command.
pub const VERB: &str = tenure_sdk::handler::exec::WRAPPER;

/// `tenure with-parent PID -- CMD ARGS…`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The process to end with
    parent: i32,
    /// Number of files that the command may open, if that is less than its parent may
    #[arg(long, value_name = "N")]
    files: Option<u64>,
    /// Run the command in a Unix session of its own
    #[arg(long)]
    detach: bool,
    /// Write a byte to stdin, the writing end of a pipe, if the command cannot start. The command gets no stdin
    #[arg(long)]
    report_failure: bool,
    /// The command
    #[arg(last = true, required = true)]
    command: Vec<std::ffi::OsString>,
}

/// Asks the kernel to kill this process when the parent ends.
///
/// # Errors
///
/// If the process `parent` is not the parent, or no longer, or if the kernel refuses.
pub fn die_with(parent: i32) -> Result<(), Diagnostic> {
    tenure_platform::system()
        .die_with_parent()
        .map_err(|error| Diagnostic::new(Code::Internal, format!("cannot tie this process to its parent: {error}")))?;
    // The parent may have ended before the request was made. This process then has another parent.
    if nix::unistd::getppid().as_raw() != parent {
        return Err(Diagnostic::new(Code::Internal, format!("the parent process {parent} has ended")));
    }
    Ok(())
}

/// Replaces this process by the command.
pub fn run(args: Args) -> Result<Exit, Diagnostic> {
    die_with(args.parent)?;
    if args.detach {
        tenure_platform::ProcessSession::detach();
    }
    args.files.into_iter().for_each(tenure_platform::lower_open_files);
    let (program, rest) = args.command.split_first().expect("clap asks for at least one word");
    let mut command = Command::new(program);
    let mut report = None;
    if args.report_failure {
        // A successful `exec` closes this copy, so the command cannot write to the pipe.
        let pipe = std::io::stdin().as_fd().try_clone_to_owned();
        let pipe = pipe.map_err(|error| Diagnostic::new(Code::Internal, format!("cannot copy a pipe: {error}")))?;
        report = Some(File::from(pipe));
        command.stdin(Stdio::null());
    }
    // `exec` returns only if the command cannot be started. The request for the signal stays valid in the new
    // program.
    let error = command.args(rest).exec();
    if let Some(mut report) = report {
        let _ = report.write_all(&[1]); // The parent may have ended.
    }
    eprintln!("{}: {error}", escaping::line(&program.to_string_lossy()));
    // These are the codes of a shell for a command that is not found, and for one that cannot be executed.
    Ok(Exit(if error.kind() == std::io::ErrorKind::NotFound { 127 } else { 126 }))
}
