//! Tells the cluster if a singleton does not start, so that the cluster lists it among its problems.
//!
//! Suppose that a singleton fails in its start code, or hangs there. No instance then serves its messages, and only the
//! node that hosts it knows why. So that node reports the error or the delay, and clears the report when a start has
//! succeeded.

use std::pin::pin;
use std::time::Duration;

use protocol::state::{ActorAction, ActorOperation, FAILED_START_KEEP, Operation};

use crate::actors::host::HostSession;
use crate::client::ClientInternals as _;

impl HostSession {
    /// Runs the start of an instance. Tells the cluster at intervals that the start has not returned yet, and finally
    /// its error, if it fails.
    pub(super) async fn watch_start<T>(&self, start: impl Future<Output = Result<T, String>>) -> Result<T, String> {
        let (mut start, mut waited) = (pin!(start), Duration::ZERO);
        loop {
            if let Ok(outcome) = tokio::time::timeout(SLOW_START, &mut start).await {
                if let Err(why) = &outcome {
                    self.note_start(Some(why.clone())).await;
                }
                return outcome;
            }
            waited += SLOW_START;
            let why = format!("its start has not returned within {waited:?}");
            tracing::warn!("{}: {why}", self.kind);
            self.note_start(Some(why)).await;
        }
    }

    /// Runs the work of an instance that has started, and concurrently tells the cluster to clear any problem that was
    /// reported about the start.
    pub(super) async fn after_start(&self, work: impl Future<Output = ()>) {
        let mut work = pin!(work);
        tokio::select! {
            biased;
            () = self.note_start(None) => work.await,
            () = &mut work => {}
        }
    }

    async fn note_start(&self, failure: Option<String>) {
        let operation = ActorOperation { kind: self.kind.clone(), action: ActorAction::NoteStart { failure } };
        // An old cluster refuses this. A lost note is repeated with the next start, and an outdated one expires.
        let _ = self.client.clone().timeout(NOTE_MAX).write(Operation::Actors(operation)).await;
    }
}

/// The time after which a start is a problem.
const SLOW_START: Duration = Duration::from_secs(FAILED_START_KEEP.as_secs() / 2);

/// The time limit of a report.
const NOTE_MAX: Duration = Duration::from_secs(2);
