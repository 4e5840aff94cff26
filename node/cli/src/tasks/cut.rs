//! The warning about an output that is not whole.

use api::escaping;
use api::types::Task;
use sdk::handler::exec::{self, Cut};

use crate::shell::output::Output;

/// Warns if a task is a command whose output is cut, or if its worker has warned.
pub(crate) fn check(task: &Task, output: &Output) {
    task.warning.iter().for_each(|warning| pass_on(&task.id, warning, output));
    if task.kind == exec::KIND
        && let Some(cut) = task.output().as_deref().and_then(Cut::parse)
    {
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
