//! The operation that submits tasks, with the trace of the submission.

use api::trace_context::Span;
use protocol::state::bounds::MAX_TRACE_STATE;
use protocol::state::{Operation, TaskDefinition};
use protocol::wire::MAX_COMMAND;

/// Returns the operation for these tasks. Their trace is left out if it would make the operation too large.
pub(crate) fn of(tasks: Vec<TaskDefinition>, span: Option<Span>) -> Operation {
    let traced = span.map(|span| Operation::submit(tasks.iter().map(|task| traced(task.clone(), &span)).collect()));
    traced.filter(|operation| operation.size() + MARGIN <= MAX_COMMAND).unwrap_or_else(|| Operation::submit(tasks))
}

fn traced(mut task: TaskDefinition, span: &Span) -> TaskDefinition {
    task.options.trace = Some(span.parent.clone());
    task.options.trace_state = span.state.as_deref().and_then(storable).map(str::to_owned);
    task
}

/// Returns as many entries of a `tracestate` as a task can store. W3C Trace Context allows to drop the last ones.
fn storable(state: &str) -> Option<&str> {
    let ends = state.match_indices(',').map(|(end, _)| end).chain([state.len()]);
    ends.take_while(|end| *end <= MAX_TRACE_STATE).last().map(|end| &state[..end])
}

/// Room for the other parts of a command, in bytes.
const MARGIN: usize = 64 * 1024;
