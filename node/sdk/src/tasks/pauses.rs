//! Orders of an operator in the library: kinds of task that are paused or draining, and drained workers.

use std::time::Duration;

use protocol::NodeId;
use protocol::state::{KindView, Operation, PauseOperation, PauseView, Query};
use tokio::time::Instant;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::tasks::outside;

impl Client {
    /// Lists the kinds of task that have unfinished tasks or are paused, in the order of their names, at most `limit`.
    /// If `after` is given, the list begins after this name.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
    pub async fn kinds(&self, after: Option<String>, limit: u32) -> Result<Vec<KindView>, Error> {
        Ok(self.read(Query::Kinds { after, limit }).await?.try_into()?)
    }

    /// Starts no attempt of this kind of task until [`resume_kind`](Self::resume_kind). Attempts that run continue, and
    /// new tasks are accepted.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
    pub async fn pause_kind(&self, kind: impl Into<String>) -> Result<(), Error> {
        self.pause(PauseOperation::PauseKind(kind.into())).await
    }

    /// Accepts no new task of this kind until [`resume_kind`](Self::resume_kind). Those that exist continue.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
    pub async fn drain_kind(&self, kind: impl Into<String>) -> Result<(), Error> {
        self.pause(PauseOperation::DrainKind(kind.into())).await
    }

    /// Accepts and starts tasks of this kind again.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
    pub async fn resume_kind(&self, kind: impl Into<String>) -> Result<(), Error> {
        self.pause(PauseOperation::ResumeKind(kind.into())).await
    }

    /// Gives the worker of a node no more attempts until [`resume_worker`](Self::resume_worker), even if the node
    /// restarts. Waits until its attempts have ended, but not longer than `timeout`. Returns the number of those that
    /// still run. This includes the outside workers at that node. The id may also be that of one outside worker.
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
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
    pub async fn drain_worker(&self, node: NodeId, timeout: Duration) -> Result<u32, Error> {
        let begin = Instant::now();
        self.pause(PauseOperation::DrainWorker(node)).await?;
        loop {
            let running = outside::assigned(self, node).await?;
            let left = timeout.saturating_sub(begin.elapsed());
            if running == 0 || left.is_zero() {
                return Ok(running);
            }
            tokio::time::sleep(POLL.min(left)).await;
        }
    }

    /// Gives the worker of a node attempts again.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
    pub async fn resume_worker(&self, node: NodeId) -> Result<(), Error> {
        self.pause(PauseOperation::ResumeWorker(node)).await
    }

    /// Returns the kinds of task that are paused or draining, and the nodes whose workers are drained.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
    pub async fn pauses(&self) -> Result<PauseView, Error> {
        Ok(self.read(Query::Pauses).await?.try_into()?)
    }

    async fn pause(&self, operation: PauseOperation) -> Result<(), Error> {
        Ok(self.write(Operation::Pause(operation)).await?.try_into()?)
    }
}

/// Interval between two looks at the attempts of a drained worker.
const POLL: Duration = Duration::from_millis(100);
