//! The [exchange](super::exchange) of files between nodes: copies of outputs and logs, and the history.
//!
//! An *exchange* is a series of requests and responses on a connection of its own, so that large files do not delay the
//! links. This file connects the requests for files to that mechanism, and checks who may send which.
//!
//! # Invariants
//!
//! * Members, the nodes that have the secret, may ask any node. Clients may not ask at all.
//! * A worker that has joined with a token needs the same admission as for a link. It only sends files, asks if
//!   they have arrived, and reads the uploads that commands receive.
//! * A node holds at most [`LONG_REQUESTS_MAX`](super::exchange::LONG_REQUESTS_MAX) long requests in memory. These are
//!   the requests of more than `SHORT_MAX` bytes.

use std::io;
use std::net::SocketAddr;

use tenure_protocol::NodeId;
use tenure_protocol::files::{FileCaller, FileKind};
use tokio::time::timeout;

use super::exchange::{ExchangeConnection, ExchangeRequest, FileExchange, MESSAGE_MAX, TIMEOUT};
use super::file_messages::{FileAnswer, FileQuestion};
use super::hello_stream::long_frame;
use crate::links::LinkRole;

impl FileExchange {
    /// Serves requests for files with this function. Only the first call has an effect.
    ///
    /// The function and its future run on the thread that sends heartbeats, so they must leave all work to another one.
    pub fn serve_files<F>(&self, source: impl Fn(FileCaller, FileQuestion) -> F + Send + Sync + 'static)
    where
        F: Future<Output = FileAnswer> + Send + 'static,
    {
        self.0.exchanges.files.serve(source);
    }

    /// Sends a request to the node at this address, and waits at most five seconds for its response.
    ///
    /// # Errors
    ///
    /// A message that says why there is no response.
    pub async fn ask_files(&self, to: (NodeId, SocketAddr), question: &FileQuestion) -> Result<FileAnswer, String> {
        self.0.exchanges.files.call(&self.0, to, question).await
    }
}

impl ExchangeRequest for FileQuestion {
    type Response = FileAnswer;

    fn callers(_: LinkRole) -> &'static [LinkRole] {
        &[LinkRole::Node, LinkRole::Worker]
    }

    fn magic(&self) -> [u8; 4] {
        MAGIC
    }

    fn encode(&self) -> io::Result<Vec<u8>> {
        long_frame(self, MESSAGE_MAX)
    }

    async fn read(connection: &mut ExchangeConnection) -> io::Result<Result<Self, FileAnswer>> {
        // An idle connection is closed after `TIMEOUT`, because a node serves a limited number of connections, and
        // thousands of workers may need one.
        let length = timeout(TIMEOUT, connection.stream.read_length(MESSAGE_MAX)).await??;
        if length > SHORT_MAX && !connection.reserve_memory().await {
            connection.stream.skip(length).await?;
            return Ok(Err(FileAnswer::Busy));
        }
        let request: Self = timeout(TIMEOUT, connection.stream.read_body(length)).await??;
        let is_for_workers = match request {
            Self::Read { file, .. } => file.kind == FileKind::Upload,
            _ => matches!(request, Self::Put { .. } | Self::Have { .. }),
        };
        if !connection.caller.is_member && !is_for_workers {
            return Ok(Err(FileAnswer::Refused("a worker that has joined with a token may not read outputs".into())));
        }
        Ok(Ok(request))
    }
}

/// The first bytes of a connection for files.
pub(super) const MAGIC: [u8; 4] = *b"TENF";

/// The longest request that never waits for memory, in bytes. So a flood of copies delays no reader.
const SHORT_MAX: usize = 16 << 10;
