//! The exit code for a command that has ended, as a shell or `timeout` would give it.
//!
//! `tenure run` executes a command as a task on some node, and should behave as if the command had run locally. So it
//! exits with the command's own code, or with 128 plus the number of the signal that has killed the command.

use std::ffi::OsStr;
use std::path::Path;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::migration::failure_of_command;
use tenure_api::types::{FailureCause, Task, TaskState};
use tenure_sdk::handler::exec::Report;

use super::printer::PrintedTask;
use crate::shell::exit::Exit;
use crate::shell::output::{Output, or_dash};
use crate::tasks::outputs::CommandOutput;

/// Returns the exit code. Prints the reason for a failure, unless the command has exited on its own. A `flaw` means
/// that the command's output or files have not arrived intact, so even a successful command then counts as failed.
pub(super) fn report(PrintedTask { task, flaw }: &PrintedTask, output: &Output) -> Exit {
    flaw.iter().for_each(|flaw| output.error(flaw));
    let (code, exit) = match (&task.state, failure_of_command(task)) {
        (TaskState::Done, _) => return if flaw.is_none() { Exit::OK } else { Exit::FAILED },
        (TaskState::Failed, Some(FailureCause::Exited)) => return failure_exit(task),
        (TaskState::Failed, Some(FailureCause::TimedOut)) => (Code::Timeout, Exit::TIMEOUT),
        (TaskState::Failed, Some(FailureCause::NotStarted)) => (Code::TaskFailed, NOT_STARTED),
        _ => (Code::TaskFailed, failure_exit(task)),
    };
    let Task { id, state, message, .. } = task;
    // The usual form of an error would name the exit code that belongs to `code`, but this program exits with `exit`.
    output.error_in_one_line(&Diagnostic::new(code, format!("{id} {state}: {}", or_dash(message.as_ref()))));
    exit
}

/// Returns true if the command did not exit on its own, for example because it was cancelled or timed out.
pub(super) fn was_interrupted(task: &Task) -> bool {
    task.state != TaskState::Done && failure_of_command(task) != Some(FailureCause::Exited)
}

/// Returns a hint if a program was not found and the likely mistake is known: the program is a file on this machine, or
/// its name is a number (as after Slurm's `srun -n`), or it looks like a whole shell command.
pub(super) fn hint(exit: Exit, program: &OsStr) -> Option<&'static str> {
    let name = program.to_str().filter(|_| exit == NOT_FOUND)?;
    if Path::new(name).is_relative() && name.contains('/') && Path::new(name).is_file() {
        return Some("if the nodes do not share this directory, send the program with --send");
    }
    if name.parse::<u32>().is_ok() {
        return Some("to run a command several times, use `seq COUNT | tenure map -- sh -c 'COMMAND'`");
    }
    name.contains([' ', '|', '=']).then_some("the command is not run by a shell; use `tenure run -- sh -c 'COMMAND'`")
}

/// Returns the exit code of a command that has not succeeded. It is never 0.
fn failure_exit(task: &Task) -> Exit {
    let Report { exit_code, signal, .. } = CommandOutput::of(task).report;
    let code = exit_code.or(signal.map(|signal| signal.saturating_add(128)));
    code.and_then(|code| u8::try_from(code).ok()).filter(|code| *code != 0).map_or(Exit::FAILED, Exit)
}

/// The code of a shell for a program that it cannot start.
const NOT_STARTED: Exit = Exit(126);

/// The code of a shell for a program that it cannot find.
const NOT_FOUND: Exit = Exit(127);
