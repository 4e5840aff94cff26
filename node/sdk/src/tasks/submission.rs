//! The operation that submits tasks, with the parent and the trace of the submission.

use api::trace_context::Span;
use protocol::state::bounds::MAX_TRACE_STATE;
use protocol::state::{Operation, Parent, TaskDefinition};
use protocol::wire::MAX_COMMAND;

use crate::client::Client;
use crate::compat::parents;
use crate::error::Error;

/// Returns the attempt that submits these tasks, if one does. The user has not asked for it, so it is left out if the
/// cluster is too old, or if it would make the operation too large.
pub(crate) async fn parent<T>(client: &Client, tasks: &[T], size: fn(&T) -> usize) -> Result<Option<Parent>, Error> {
    let Some(parent) = client.slot.holder() else { return Ok(None) };
    let bytes = tasks.iter().map(size).sum::<usize>() + tasks.len() * PARENT_BYTES;
    Ok((bytes + MARGIN <= MAX_COMMAND && parents::are_known(client).await?).then_some(parent))
}

/// Returns the operation for these tasks. Their trace is left out if it would make the operation too large.
pub(crate) fn operation_for(tasks: Vec<TaskDefinition>, span: Option<Span>) -> Operation {
    let traced = span.map(|span| Operation::submit(tasks.iter().map(|task| traced(task.clone(), &span)).collect()));
    traced.filter(|operation| operation.size() + MARGIN <= MAX_COMMAND).unwrap_or_else(|| Operation::submit(tasks))
}

/// Returns a task as a part of the trace of this span.
pub(crate) fn traced(mut task: TaskDefinition, span: &Span) -> TaskDefinition {
    (task.options.trace, task.options.trace_state) = trace(span);
    task
}

/// Returns the `traceparent` and the `tracestate` that a task stores of this span.
pub(crate) fn trace(span: &Span) -> (Option<String>, Option<String>) {
    (Some(span.parent.clone()), span.state.as_deref().and_then(storable).map(str::to_owned))
}

/// Returns as many entries of a `tracestate` as a task can store. W3C Trace Context allows to drop the last ones.
fn storable(state: &str) -> Option<&str> {
    let ends = state.match_indices(',').map(|(end, _)| end).chain([state.len()]);
    ends.take_while(|end| *end <= MAX_TRACE_STATE).last().map(|end| &state[..end])
}

/// Room for the other parts of a command, in bytes.
const MARGIN: usize = 64 * 1024;

/// An upper bound of what a parent adds to the size of a task, in bytes.
const PARENT_BYTES: usize = 56;
