//! Adds the context of a submission to its tasks: the parent task and the trace.
//!
//! When a handler submits tasks, they record its attempt as their parent. When the caller is part of a trace, they
//! record its span, so that their attempts join the trace. The user has asked for neither, so neither may make a
//! submission fail: each is left out if it does not fit into the command.

use tenure_api::trace_context::Span;
use tenure_protocol::wire::MAX_COMMAND;
use tenure_state::bounds::MAX_TRACE_STATE;
use tenure_state::{Operation, Parent, TaskDefinition};

use crate::client::Client;

/// Returns the attempt whose handler submits these tasks. Returns `None` outside of a handler, or if the parent would
/// make the operation too large.
pub(crate) fn submitting_attempt<T>(client: &Client, tasks: &[T], size: fn(&T) -> usize) -> Option<Parent> {
    // The client of a handler carries the slot of its attempt, and the slot knows that attempt.
    let parent = client.slot.holder()?;
    let bytes = tasks.iter().map(size).sum::<usize>() + tasks.len() * PARENT_BYTES;
    (bytes + MARGIN <= MAX_COMMAND).then_some(parent)
}

/// Returns the operation for these tasks. Their trace is left out if it would make the operation too large.
pub(crate) fn operation_for(tasks: Vec<TaskDefinition>, span: Option<Span>) -> Operation {
    let traced = span.map(|span| Operation::submit(tasks.iter().map(|task| traced(task.clone(), &span)).collect()));
    traced.filter(|operation| operation.size() + MARGIN <= MAX_COMMAND).unwrap_or_else(|| Operation::submit(tasks))
}

/// Returns the task with this span as its trace.
pub(crate) fn traced(mut task: TaskDefinition, span: &Span) -> TaskDefinition {
    (task.options.trace, task.options.trace_state) = trace_headers(span);
    task
}

/// Returns the `traceparent` and the `tracestate` that a task stores of this span.
pub(crate) fn trace_headers(span: &Span) -> (Option<String>, Option<String>) {
    (Some(span.parent.clone()), span.state.as_deref().and_then(storable_trace_state).map(str::to_owned))
}

/// Returns as many entries of a `tracestate` as a task can store. W3C Trace Context allows dropping the last entries.
fn storable_trace_state(state: &str) -> Option<&str> {
    let ends = state.match_indices(',').map(|(end, _)| end).chain([state.len()]);
    ends.take_while(|end| *end <= MAX_TRACE_STATE).last().map(|end| &state[..end])
}

/// The space that is left free for the other parts of a command, in bytes.
const MARGIN: usize = 64 * 1024;

/// An upper bound of what a parent adds to the size of a task, in bytes.
const PARENT_BYTES: usize = 56;
