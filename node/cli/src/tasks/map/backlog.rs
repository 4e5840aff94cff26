//! The results that wait in memory until all earlier lines have ended.
//!
//! # Invariants
//!
//! * A slow line does not stop the lines after it, until their results take [`BYTES_MAX`]. Then no further line begins.
//!   The lines in flight still add their results.
//! * The first unfinished line is in flight, so its result comes, and the others no longer wait.

use tokio::sync::watch;

use super::Ended;

/// The size of the waiting results. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Backlog(watch::Sender<Size>);

#[derive(Clone, Copy, Debug, Default)]
struct Size {
    results: usize,
    bytes: usize,
}

impl Backlog {
    /// Counts a result that has arrived.
    pub(super) fn add(&self, result: &Ended) {
        self.0.send_modify(|size| {
            size.results += 1;
            size.bytes += bytes(result);
        });
    }

    /// Counts a result that is printed.
    pub(super) fn remove(&self, result: &Ended) {
        self.0.send_modify(|size| {
            size.results -= 1;
            size.bytes -= bytes(result);
        });
    }

    /// Returns the number of waiting results.
    pub(super) fn results(&self) -> usize {
        self.0.borrow().results
    }

    /// Waits until another line may begin.
    pub(super) async fn room(&self) {
        let is_open = self.0.subscribe().wait_for(|size| size.bytes < BYTES_MAX).await.is_ok();
        assert!(is_open, "`self` keeps the channel open");
    }
}

/// Returns the memory that a result takes, estimated generously.
fn bytes(result: &Ended) -> usize {
    let output = result.output.as_ref().map_or(0, Vec::len);
    let failure = result.failure.as_ref().map_or(0, String::len);
    RESULT_BYTES + result.task.line.text.len() + output + failure
}

/// Size of the waiting results from which no further line begins: enough for 100,000 lines with short outputs.
pub(super) const BYTES_MAX: usize = 64 * 1024 * 1024;

/// Memory of a result without its texts.
const RESULT_BYTES: usize = 512;
