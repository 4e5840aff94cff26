//! The OpenTelemetry spans of submissions and attempts.
//!
//! A task's trace has up to three kinds of span. `submit` covers the submission, and is stored with the task. Its
//! children are the spans `attempt`, which the workers begin. A successful attempt has the child `result`, which lasts
//! until the cluster has recorded the task as done.
//!
//! The type `Span` is not OpenTelemetry's: it holds the W3C headers `traceparent` and `tracestate`, in which a span
//! travels between processes.

use std::collections::HashMap;
use std::time::Duration;

use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::{FutureExt as _, SpanKind, Status, TraceContextExt as _, Tracer as _};
use opentelemetry::{Context, KeyValue, global};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tenure_api::trace_context::{HEADER, STATE_HEADER, Span};
use tenure_protocol::TaskId;
use tenure_protocol::worker::RunOrder;
use tenure_state::{Outcome, Submitted, TaskDefinition, TaskState};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// Runs `work` as a part of the caller's trace. An invalid `traceparent` is ignored.
pub fn within<F: Future>(caller: Option<Span>, work: F) -> impl Future<Output = F::Output> + use<F> {
    work.with_context(caller.map_or_else(Context::new, context_from_headers))
}

/// The span of one submission.
pub struct SubmitSpan(Context);

impl SubmitSpan {
    pub(crate) fn begin(tasks: &[TaskDefinition]) -> Self {
        let kind = tasks.first().map(|task| KeyValue::new("tenure.kind", task.spec.kind.clone()));
        let attributes = kind.into_iter().chain([number_attribute("tenure.tasks", tasks.len() as u64)]);
        Self(start("submit", SpanKind::Producer, attributes, &Context::current()))
    }

    /// Returns the span as the tasks store it.
    pub(crate) fn exported(&self) -> Option<Span> {
        headers_of(&self.0)
    }

    pub(crate) fn end(self, result: &Result<Vec<Submitted>, Error>) {
        let span = self.0.span();
        match result {
            Ok(tasks) => span.set_attributes(tasks.first().map(|first| task_attribute(first.task))),
            Err(error) => span.set_status(Status::error(error.to_string())),
        }
        span.end();
    }
}

/// The span of one attempt. It is empty if the task has no trace.
#[derive(Default)]
pub struct AttemptSpan(Option<(TaskId, Context)>);

impl AttemptSpan {
    /// Begins the span.
    pub fn begin(run: &RunOrder) -> Self {
        let (grant, id) = (&run.grant, run.grant.attempt.task);
        let Some(parent) = run.options.trace.clone() else { return Self(None) };
        let submission = Span { parent, state: run.options.trace_state.clone() };
        let attributes = [
            task_attribute(id),
            KeyValue::new("tenure.kind", grant.kind.clone()),
            number_attribute("tenure.attempt", grant.attempt.number.into()),
            number_attribute("tenure.fence", grant.fence.0),
            number_attribute("tenure.epoch", run.epoch.0),
        ];
        Self(Some((id, start("attempt", SpanKind::Consumer, attributes, &context_from_headers(submission)))))
    }

    /// Returns the span as a header or variable, for handlers outside of this process.
    pub fn exported(&self) -> Option<Span> {
        headers_of(&self.0.as_ref()?.1)
    }

    /// Makes this the current span of a handler.
    pub fn around<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        work.with_context(self.0.as_ref().map_or_else(Context::new, |(_, context)| context.clone()))
    }

    /// Ends the span. `outcome` is `None` if the attempt was stopped.
    pub fn end(self, client: &Client, outcome: Option<&Outcome>) {
        let Some((id, context)) = self.0.filter(|(_, context)| context.span().is_recording()) else { return };
        match outcome {
            Some(Outcome::Done { .. }) => {
                let result = start("result", SpanKind::Internal, [task_attribute(id)], &context);
                tokio::spawn(until_recorded(client.clone(), id, result));
            }
            Some(Outcome::Failed { message, .. } | Outcome::Faulted { message, .. }) => {
                context.span().set_status(Status::error(message.clone()))
            }
            Some(Outcome::Suspended(_) | Outcome::Declined { .. }) => {}
            None => context.span().set_status(Status::error("the attempt was stopped")),
        }
        context.span().end();
    }
}

/// Ends the span of a result when its task has ended.
async fn until_recorded(client: Client, id: TaskId, context: Context) {
    let view = client.wait(id, RESULT_TIMEOUT).await;
    if !view.is_ok_and(|view| matches!(view.state, TaskState::Done { .. })) {
        context.span().set_status(Status::error("the task is not known to be done"));
    }
    context.span().end();
}

/// Starts a span, and returns the context in which it is the current one.
fn start(
    name: &'static str,
    kind: SpanKind,
    attributes: impl IntoIterator<Item = KeyValue>,
    parent: &Context,
) -> Context {
    let tracer = global::tracer("tenure");
    parent.with_span(
        tracer.span_builder(name).with_kind(kind).with_attributes(attributes).start_with_context(&tracer, parent),
    )
}

fn context_from_headers(Span { parent, state }: Span) -> Context {
    let headers = HashMap::from([(HEADER.to_owned(), parent), (STATE_HEADER.to_owned(), state.unwrap_or_default())]);
    TraceContextPropagator::new().extract_with_context(&Context::new(), &headers)
}

/// Returns the current span in the form of W3C trace headers. A span that is not sampled is returned, too, because the
/// next program would otherwise begin a trace of its own. A sampled span that this process does not record is not
/// returned.
fn headers_of(context: &Context) -> Option<Span> {
    if !context.span().is_recording() && context.span().span_context().is_sampled() {
        return None;
    }
    let mut headers = HashMap::new();
    TraceContextPropagator::new().inject_context(context, &mut headers);
    Some(Span {
        parent: headers.remove(HEADER)?,
        state: headers.remove(STATE_HEADER).filter(|state| !state.is_empty()),
    })
}

fn task_attribute(id: TaskId) -> KeyValue {
    KeyValue::new("tenure.task", id.to_string())
}

fn number_attribute(name: &'static str, value: u64) -> KeyValue {
    KeyValue::new(name, i64::try_from(value).unwrap_or(i64::MAX))
}

/// The time limit of the span `result`, which lasts from the end of a handler until its task is recorded as done. It
/// outlasts a failover.
const RESULT_TIMEOUT: Duration = Duration::from_secs(30);
