//! The warning about an output that is not whole.

use api::types::Task;
use sdk::handler::exec::{self, Cut};

use crate::shell::output::Output;

/// Warns if a task is a command whose output is cut.
pub(crate) fn check(task: &Task, output: &Output) {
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
