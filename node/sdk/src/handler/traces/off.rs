//! The interface of `spans.rs` for a build without the feature `otel`. Nothing here has an effect.

use protocol::state::{Outcome, Submitted, TaskSpec};
use protocol::worker::Run;

use crate::client::Client;
use crate::error::Error;

pub fn within<F: Future>(_traceparent: Option<&str>, work: F) -> F {
    work
}

pub struct SubmitSpan;

impl SubmitSpan {
    pub(crate) async fn begin(_: &Client, _: &mut [TaskSpec]) -> Self {
        Self
    }

    pub(crate) fn end(self, _: &Result<Vec<Submitted>, Error>) {}
}

#[derive(Default)]
pub struct AttemptSpan {}

impl AttemptSpan {
    pub async fn begin(_: &Client, _: &Run) -> Self {
        Self {}
    }

    pub fn traceparent(&self) -> Option<String> {
        None
    }

    pub fn around<F: Future>(&self, work: F) -> F {
        work
    }

    pub fn end(self, _: &Client, _: Option<&Outcome>) {}
}
