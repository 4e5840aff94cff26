//! Traces of tasks, with the feature `otel`.
//!
//! | span | made by | parent |
//! |---|---|---|
//! | `submit` | the client or node that records the task | the span of the caller, or none |
//! | `attempt` | each node that runs the task | `submit` |
//! | `result` | that node, from the end of the handler until the cluster has recorded its result | `attempt` |
//!
//! The span of the submission is an option of the task, so it is in the log and survives every failover. The spans go
//! to the global tracer provider of the process.
//!
//! # Invariants
//!
//! * No trace makes a submission or an attempt fail. A task has no trace if the option would make its submission too
//!   large.
//! * Spans contain ids, task types and error messages, and no payloads or results.

#[cfg(not(feature = "otel"))]
mod off;
#[cfg(feature = "otel")]
mod spans;

#[cfg(not(feature = "otel"))]
pub use off::{AttemptSpan, SubmitSpan, within};
#[cfg(feature = "otel")]
pub use spans::{AttemptSpan, SubmitSpan, within};
