//! The [exchange](super::exchange) of stored outputs, from the node that has their files to a member or a client.
//!
//! The output of a command that is too large for its result is *stored* in a file on the node that ran it, the
//! *holder*. A reader fetches that file in parts. The exchange uses a connection of its own, so that it does not delay
//! the links. A *member* is a node that has the cluster's secret.
//!
//! # Invariants
//!
//! * Members may ask any node, and clients any member. A worker that has joined with a token gets no response.

use std::net::SocketAddr;
use std::{fmt, io};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_protocol::{Attempt, NodeId};

use super::exchange::{ExchangeConnection, ExchangeRequest, FileExchange};
use super::hello;
use crate::links::LinkRole;

/// One of the outputs of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OutputStream {
    /// The standard output.
    Stdout,
    /// The standard error.
    Stderr,
    /// The archive of the files that it returns.
    Returned,
}

/// A request about the stored outputs of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredQuestion {
    /// Asks for the next part of a file.
    Part {
        /// The attempt that has written it.
        attempt: Attempt,
        /// The stream.
        stream: OutputStream,
        /// The position of the part, in bytes.
        offset: u64,
    },
    /// Asks for the number of files.
    Count,
}

/// The response to a [`StoredQuestion`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredAnswer {
    /// A part of a file. It is empty at the end.
    Part(Bytes),
    /// The number of files.
    Count(u64),
    /// The node has no such file.
    NoFile,
    /// The node cannot respond at the moment, for this reason.
    Unavailable(String),
}

impl StoredAnswer {
    /// Returns the reason for a read that has failed because the output store could not be asked.
    #[doc(hidden)]
    #[must_use]
    pub fn store_outage(cause: &str) -> String {
        format!("{STORE_OUTAGE} ({cause})")
    }

    /// Returns true if a message contains a reason from [`Self::store_outage`]. The file may then be intact, even if
    /// its node never returns.
    #[doc(hidden)]
    #[must_use]
    pub fn is_store_outage(message: &str) -> bool {
        message.contains(STORE_OUTAGE)
    }
}

/// The words that mark an outage of the output store. The messages between nodes have no field for that, and released
/// nodes send these words, so they must not change.
const STORE_OUTAGE: &str = "the store cannot be read";

impl FileExchange {
    /// Serves requests for the stored outputs of any node with this function. Only the first call has an effect.
    pub fn serve_stored<F>(&self, source: impl Fn(NodeId, StoredQuestion) -> F + Send + Sync + 'static)
    where
        F: Future<Output = StoredAnswer> + Send + 'static,
    {
        self.0.exchanges.stored.serve(move |_, (holder, question)| source(holder, question));
    }

    /// Asks the node at this address about the outputs of `holder`, which may be another node.
    ///
    /// # Errors
    ///
    /// A message that says why there is no response.
    pub async fn ask_stored(
        &self,
        to: (NodeId, SocketAddr),
        holder: NodeId,
        question: StoredQuestion,
    ) -> Result<StoredAnswer, String> {
        self.0.exchanges.stored.call(&self.0, to, &(holder, question)).await
    }
}

impl ExchangeRequest for (NodeId, StoredQuestion) {
    type Response = StoredAnswer;

    fn callers(own: LinkRole) -> &'static [LinkRole] {
        if own == LinkRole::Node { &[LinkRole::Node, LinkRole::Client] } else { &[LinkRole::Node] }
    }

    fn magic(&self) -> [u8; 4] {
        MAGIC
    }

    fn encode(&self) -> io::Result<Vec<u8>> {
        hello::frame(self)
    }

    async fn read(connection: &mut ExchangeConnection) -> io::Result<Result<Self, StoredAnswer>> {
        hello::read(&mut connection.stream).await.map(Ok)
    }
}

impl fmt::Display for OutputStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
            Self::Returned => "archive of returned files",
        })
    }
}

/// The first bytes of a connection for stored outputs.
pub(super) const MAGIC: [u8; 4] = *b"TENS";
