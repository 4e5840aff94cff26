//! The interface of `spans.rs` for a build without the feature `otel`. Nothing here has an effect.

use tenure_api::trace_context::Span;
use tenure_protocol::worker::RunOrder;
use tenure_state::{Outcome, Submitted, TaskDefinition};

use crate::client::Client;
use crate::error::Error;

/// Returns the work unchanged.
pub fn within<F: Future>(_caller: Option<Span>, work: F) -> F {
    work
}

/// The empty span of a submission.
pub struct SubmitSpan;

impl SubmitSpan {
    pub(crate) fn begin(_: &[TaskDefinition]) -> Self {
        Self
    }

    pub(crate) fn exported(&self) -> Option<Span> {
        None
    }

    pub(crate) fn end(self, _: &Result<Vec<Submitted>, Error>) {}
}

/// The empty span of an attempt.
#[derive(Default)]
pub struct AttemptSpan {}

impl AttemptSpan {
    /// Returns the empty span.
    pub fn begin(_: &RunOrder) -> Self {
        Self {}
    }

    /// Returns `None`, because no task has a trace.
    pub fn exported(&self) -> Option<Span> {
        None
    }

    /// Returns the work unchanged.
    pub fn around<F: Future>(&self, work: F) -> F {
        work
    }

    /// Does nothing.
    pub fn end(self, _: &Client, _: Option<&Outcome>) {}
}
