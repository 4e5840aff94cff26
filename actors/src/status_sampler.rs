//! Samples of a leader's status, which the election actor takes in its own steps.
//!
//! A leader steps at least once in each heartbeat interval. So it can report its status regularly without a timer, and
//! without waking the thread of the reader.

use std::time::Duration;

use tenure_protocol::Nanos;
use tenure_protocol::effects::Role;
use tenure_protocol::replica::{Replica, Status};
use tokio::sync::oneshot;

/// A function that receives samples of the status. It runs on the thread that all actors of the node share, so it must
/// be short and must not panic.
pub type StatusObserver = Box<dyn FnMut(Status) + Send>;

/// An observer and the time of its next sample.
pub(crate) struct StatusSampler {
    observer: StatusObserver,
    interval: Duration,
    due: Nanos,
    /// Dropping this sender tells the reader that the samples have ended.
    reader: oneshot::Sender<()>,
}

impl StatusSampler {
    /// Creates a sampler whose first sample is due immediately.
    pub(crate) fn new(interval: Duration, observer: StatusObserver, reader: oneshot::Sender<()>) -> Self {
        Self { observer, interval, due: Nanos(0), reader }
    }

    /// Takes a sample if one is due. Returns false if this node does not lead, or the reader has stopped waiting.
    pub(crate) fn sample(&mut self, replica: &Replica, now: Nanos) -> bool {
        if replica.consensus().role() != Role::Leader {
            return false;
        }
        if now < self.due {
            return true;
        }
        self.due = now + self.interval;
        (self.observer)(replica.status(now));
        !self.reader.is_closed()
    }
}
