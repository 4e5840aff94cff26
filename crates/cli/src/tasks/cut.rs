//! Warnings about outputs that are truncated ("cut").

use tenure_api::escaping;
use tenure_api::types::Task;
use tenure_sdk::handler::exec::{self, Cut};

use crate::shell::output::Output;
use crate::tasks::outputs::CommandOutput;

/// Warns if a task is a command whose stored result lacks a part of its output, or if its worker has attached a
/// warning. If the rest of the output or returned files can be fetched, it says how.
pub(crate) fn check(task: &Task, output: &Output) {
    let printed = CommandOutput::of(task);
    check_with(task, printed.cut_in_report(), output);
    if printed.has_returned_files() {
        mention_returned_files(task, output);
    } else if printed.has_files() {
        output.note(format!("`tenure task wait {}` prints the whole output", task.id));
    }
}

pub(crate) fn mention_returned_files(task: &Task, output: &Output) {
    output.note(format!("`tenure task wait --fetch {}` writes the files that the command has returned", task.id));
}

/// Prints the warning of the task's worker, if there is one. If the task is a command, it also warns of `cut`, the
/// parts that its printed output lacks.
pub(crate) fn check_with(task: &Task, cut: Option<Cut>, output: &Output) {
    task.warning.iter().for_each(|warning| pass_on(&task.id, warning, output));
    if let Some(cut) = cut.filter(|_| task.kind == exec::KIND) {
        warn(&task.id, cut, output);
    }
}

/// Warns that the output of `subject`, such as a task or a line, is cut.
pub(crate) fn warn(subject: &str, cut: Cut, output: &Output) {
    output.warning(&format!("the output of {subject} is cut: {cut}"));
}

/// Prints the warning of a worker about the result of a task.
pub(crate) fn pass_on(task: &str, warning: &str, output: &Output) {
    output.warning(&format!("{task}: {}", escaping::line(warning)));
}
