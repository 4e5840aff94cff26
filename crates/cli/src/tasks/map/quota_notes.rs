//! The wait of `tenure map` for free quota. If the cluster refuses a submission because it is full, `map` pauses and
//! tries again. A note tells the user why it waits, at most once a minute.

use std::cell::Cell;
use std::time::{Duration, Instant};

use tenure_api::diagnostic::{Code, Diagnostic, ErrorReason};

use crate::shell::output::Output;

/// The notes of an invocation about a full cluster.
pub(super) struct QuotaNotes {
    output: Output,
    last_note_at: Cell<Option<Instant>>,
}

impl QuotaNotes {
    pub(super) fn new(output: Output) -> Self {
        Self { output, last_note_at: Cell::new(None) }
    }

    /// Tells the user why the invocation waits, unless that was done a short time ago.
    pub(super) fn note(&self, why: &str) {
        if self.last_note_at.get().is_none_or(|at| at.elapsed() >= NOTE_INTERVAL) {
            self.last_note_at.set(Some(Instant::now()));
            self.output.note(format!("waiting for space in the cluster: {why}"));
        }
    }

    /// Pauses before the next try of a submission that has been refused since `begin`.
    pub(super) async fn pause(&self, begin: Instant, refusal: &Diagnostic) {
        if begin.elapsed() >= NOTE_AFTER {
            self.note(&refusal.message);
        }
        tokio::time::sleep(begin.elapsed().clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// Returns true if a submission was refused because the cluster is full.
pub(super) fn is_full(error: &Diagnostic) -> bool {
    error.code == Code::Busy || error.reason == Some(ErrorReason::ClusterFull)
}

/// A shorter wait gets no note, because within this time the cluster frees the space of the results that `map` has
/// already received and acknowledged.
const NOTE_AFTER: Duration = Duration::from_secs(1);

const NOTE_INTERVAL: Duration = Duration::from_mins(1);

const PAUSE_MIN: Duration = Duration::from_millis(50);

const PAUSE_MAX: Duration = Duration::from_secs(1);
