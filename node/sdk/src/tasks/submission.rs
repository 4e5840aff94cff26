//! The operation that submits tasks, in the newest form that the cluster is known to read.

use std::collections::BTreeMap;

use api::trace_context::Span;
use protocol::state::bounds::{MAX_LABELS, MAX_TRACE_STATE, fitting};
use protocol::state::{Operation, Options, TaskOption, TaskPlan, TaskSpec, encodings};
use protocol::version::Version;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// Returns the operation for these tasks. Their trace is left out if it would make the operation too large.
pub(crate) async fn of(
    client: &Client,
    mut tasks: Vec<TaskSpec>,
    plans: BTreeMap<u32, TaskPlan>,
    span: Option<Span>,
) -> Result<Operation, Error> {
    let (trace, state) = span.map_or((None, None), |span| (Some(span.parent), span.state));
    let state = match state.as_deref().and_then(storable) {
        Some(state) if client.has_reached(Version::V5).await? => Some(TaskOption::TraceState(state.to_owned())),
        _ => None,
    };
    let options_of = |task: &TaskSpec| {
        let mut options = Options::default();
        options.extend(
            trace.clone().map(TaskOption::Trace).into_iter().chain(state.clone()).chain(encodings::options_in(task)),
        );
        options
    };
    let options: BTreeMap<u32, Options> =
        (0..).zip(tasks.iter().map(options_of)).filter(|(_, it)| !it.is_empty()).collect();
    if !options.is_empty() && has_room(&tasks, &plans, &options) && client.has_reached(Version::V4).await? {
        tasks.iter_mut().for_each(encodings::strip);
        return Ok(Operation::SubmitWith { tasks, plans, options });
    }
    if let Some(trace) = trace
        && client.speaks(Version::V3).await?
    {
        tasks
            .iter_mut()
            .filter(|task| task.needs.len() < MAX_LABELS)
            .for_each(|task| encodings::set_trace(task, &trace));
        if fitting(&tasks, Version::NEWEST) < tasks.len() {
            tasks.iter_mut().for_each(|task| drop(encodings::take_trace(task)));
        }
    }
    Ok(if plans.is_empty() { Operation::Submit(tasks) } else { Operation::SubmitPlanned { tasks, plans } })
}

/// Returns as many entries of a `tracestate` as a task can store. W3C Trace Context allows to drop the last ones.
fn storable(state: &str) -> Option<&str> {
    let ends = state.match_indices(',').map(|(end, _)| end).chain([state.len()]);
    ends.take_while(|end| *end <= MAX_TRACE_STATE).last().map(|end| &state[..end])
}

/// Returns true if a command has room for the options, too.
fn has_room(tasks: &[TaskSpec], plans: &BTreeMap<u32, TaskPlan>, options: &BTreeMap<u32, Options>) -> bool {
    let sizes = tasks.iter().map(TaskSpec::size).chain(plans.values().map(TaskPlan::size));
    sizes.chain(options.values().map(Options::size)).sum::<usize>() + MARGIN <= Version::V4.max_command()
}

/// Room for the other parts of a command, in bytes.
const MARGIN: usize = 64 * 1024;
