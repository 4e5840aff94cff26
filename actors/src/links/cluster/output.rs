//! The [exchange](super::exchange) of live logs, from the node that runs an attempt to the node that a client has
//! asked.
//!
//! Suppose that a client asks node A for the log of a task that runs on node B. Node A then requests the log from B
//! part by part, each on a connection of its own. B responds as soon as there is output after the requested offset.
//!
//! In this module, *output* means the text of that log, and not a task's result.
//!
//! A request begins with four magic bytes. They tell whether a [`LogView`] follows.
//!
//! # Invariants
//!
//! * Only members, the nodes that have the secret, get a response. A worker that has joined with a token serves its own
//!   output, but cannot read the output of other nodes.
//! * A request waits at most [`WAIT_MAX`].

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_protocol::{Attempt, NodeId};

use super::exchange::{ExchangeConnection, ExchangeRequest, FileExchange};
use super::{OutputStream, hello};
use crate::links::LinkRole;

/// A request for the next part of an attempt's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputQuestion {
    /// The attempt.
    pub attempt: Attempt,
    /// The position in its output, in bytes.
    pub offset: u64,
    /// The longest time to wait for output.
    pub wait: Duration,
}

/// The selection from a log to which an [`OutputQuestion`] refers. The default is the whole log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogView {
    /// Only this stream of a command, with positions of its own.
    pub stream: Option<OutputStream>,
    /// Only the end of the log: the response begins at most this many bytes before the present end.
    pub tail_bytes: Option<u64>,
}

impl LogView {
    /// Creates a view.
    #[must_use]
    pub fn new(stream: Option<OutputStream>, tail_bytes: Option<u64>) -> Self {
        Self { stream, tail_bytes }
    }

    /// Returns the position at which the view begins, in a log that ends at `end`.
    #[must_use]
    pub fn start(self, end: u64) -> u64 {
        end.saturating_sub(self.tail_bytes.unwrap_or(end))
    }
}

/// A part of the output of an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputPart {
    /// The position of the first byte. It is later than the requested one if earlier output was removed.
    pub offset: u64,
    /// The output. It is empty if there is none yet.
    pub bytes: Bytes,
    /// True if the attempt has ended, and nothing follows.
    pub is_last: bool,
}

impl FileExchange {
    /// Serves the requests of other nodes with this function. Only the first call has an effect.
    pub fn serve<F>(&self, source: impl Fn(OutputQuestion, LogView) -> F + Send + Sync + 'static)
    where
        F: Future<Output = OutputPart> + Send + 'static,
    {
        self.0.exchanges.logs.serve(move |_, (question, view)| source(question, view));
    }

    /// Requests the next part of a log from the node at this address.
    ///
    /// # Errors
    ///
    /// A message that says why there is no response.
    pub async fn read(
        &self,
        node: NodeId,
        addr: SocketAddr,
        question: OutputQuestion,
        view: LogView,
    ) -> Result<OutputPart, String> {
        self.0.exchanges.logs.call(&self.0, (node, addr), &(question, view)).await
    }
}

impl ExchangeRequest for (OutputQuestion, LogView) {
    type Response = OutputPart;

    const REUSES_CONNECTION: bool = false;

    fn callers(_: LinkRole) -> &'static [LinkRole] {
        &[LinkRole::Node]
    }

    fn magic(&self) -> [u8; 4] {
        if self.1 == LogView::default() { MAGIC } else { VIEW_MAGIC }
    }

    fn wait(&self) -> Duration {
        self.0.wait.min(WAIT_MAX)
    }

    fn encode(&self) -> io::Result<Vec<u8>> {
        let view = if self.magic() == VIEW_MAGIC { hello::frame(&self.1)? } else { Vec::new() };
        Ok([hello::frame(&self.0)?, view].concat())
    }

    async fn read(
        ExchangeConnection { stream, magic, .. }: &mut ExchangeConnection,
    ) -> io::Result<Result<Self, OutputPart>> {
        let question: OutputQuestion = hello::read(stream).await?;
        let view = if *magic == VIEW_MAGIC { hello::read(stream).await? } else { LogView::default() };
        Ok(Ok((OutputQuestion { wait: question.wait.min(WAIT_MAX), ..question }, view)))
    }
}

/// The first bytes of a request for output.
pub(super) const MAGIC: [u8; 4] = *b"TENO";

/// The same for a request with a [`LogView`].
pub(super) const VIEW_MAGIC: [u8; 4] = *b"TENV";

/// The longest wait of one request.
const WAIT_MAX: Duration = Duration::from_mins(1);
