//! Client methods for operators: pausing and draining task types, and draining workers.

use std::time::Duration;

use tenure_protocol::NodeId;
use tenure_state::{KindView, Operation, PauseOperation, PauseView, Query};
use tokio::time::Instant;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::tasks::outside;

/// # Pausing and draining
impl Client {
    /// Lists up to `limit` task types that have unfinished tasks or are paused, sorted by name. If `after` is given,
    /// the list begins after that name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn kinds(&self, after: Option<String>, limit: u32) -> Result<Vec<KindView>, Error> {
        Ok(self.read(Query::Kinds { after, limit }).await?.try_into()?)
    }

    /// Pauses a task type: none of its tasks starts an attempt until you call [`resume_kind`](Self::resume_kind).
    /// Running attempts continue, and the cluster still accepts new tasks.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn pause_kind(&self, kind: impl Into<String>) -> Result<(), Error> {
        self.change_pauses(PauseOperation::PauseKind(kind.into())).await
    }

    /// Drains a task type: the cluster rejects new tasks of this type until you call
    /// [`resume_kind`](Self::resume_kind). Existing tasks continue.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn drain_kind(&self, kind: impl Into<String>) -> Result<(), Error> {
        self.change_pauses(PauseOperation::DrainKind(kind.into())).await
    }

    /// Resumes a paused or draining task type, so that the cluster accepts and starts its tasks again.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn resume_kind(&self, kind: impl Into<String>) -> Result<(), Error> {
        self.change_pauses(PauseOperation::ResumeKind(kind.into())).await
    }

    /// Drains the worker of a node, and each of its external workers that cannot move to another node. The worker
    /// receives no new attempts until you call [`resume_worker`](Self::resume_worker), even if the node restarts. To
    /// drain a single external worker, pass its id as `node`.
    ///
    /// The call waits up to `timeout` for the running attempts to finish, and returns the number of attempts that are
    /// still running.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// for node in client.nodes().await?.iter().filter(|node| node.offer.label == "n2") {
    ///     if client.drain_worker(node.node, Duration::from_secs(60)).await? == 0 {
    ///         println!("{} can be restarted", node.offer.label);
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn drain_worker(&self, node: NodeId, timeout: Duration) -> Result<u32, Error> {
        let begin = Instant::now();
        self.change_pauses(PauseOperation::DrainWorker(node)).await?;
        loop {
            let running = outside::assigned(self, node).await?;
            let left = timeout.saturating_sub(begin.elapsed());
            if running == 0 || left.is_zero() {
                return Ok(running);
            }
            tokio::time::sleep(POLL.min(left)).await;
        }
    }

    /// Resumes a drained worker, so that it receives attempts again.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn resume_worker(&self, node: NodeId) -> Result<(), Error> {
        self.change_pauses(PauseOperation::ResumeWorker(node)).await
    }

    /// Returns the task types that are paused or draining, and the nodes whose workers are drained.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn pauses(&self) -> Result<PauseView, Error> {
        Ok(self.read(Query::Pauses).await?.try_into()?)
    }

    async fn change_pauses(&self, operation: PauseOperation) -> Result<(), Error> {
        Ok(self.write(Operation::Pause(operation)).await?.try_into()?)
    }
}

/// Interval between two checks of the attempts of a drained worker.
const POLL: Duration = Duration::from_millis(100);
