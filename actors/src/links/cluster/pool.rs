//! Connections that serve many questions, one after the other.
//!
//! A job may have 100,000 small outputs, and a handshake for each would take longer than its command. The other node may
//! close a connection at any time. The caller then repeats its question on a new one, so a question can arrive twice.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use protocol::NodeId;
use serde::de::DeserializeOwned;

use super::hello_stream::HelloStream;
use super::output::{self, Output, PART_MAX, TIMEOUT};

/// The connections of one exchange that wait for their next question, oldest first.
#[derive(Default)]
pub(super) struct Pool(Mutex<VecDeque<(NodeId, HelloStream)>>);

impl Pool {
    /// Sends the frame of a question, and returns the answer. A new connection begins with `magic`.
    pub(super) async fn ask<A: DeserializeOwned>(
        &self,
        output: &Output,
        magic: [u8; 4],
        (node, addr): (NodeId, SocketAddr),
        frame: &[u8],
    ) -> Result<A, String> {
        let ask = async {
            if let Some(stream) = self.take(node)
                && let Ok(answer) = self.ask_on(node, stream, frame).await
            {
                return Ok(answer);
            }
            let stream = output.connect(magic, node, addr).await?;
            self.ask_on(node, stream, frame).await
        };
        output::within(TIMEOUT, ask).await
    }

    /// Asks one question, and keeps the connection for the next one.
    async fn ask_on<A: DeserializeOwned>(&self, node: NodeId, mut stream: HelloStream, frame: &[u8]) -> io::Result<A> {
        stream.write_all(frame).await?;
        let answer = stream.read_long(PART_MAX).await?;
        let mut idle = self.idle();
        if idle.len() == IDLE_MAX {
            idle.pop_front();
        }
        idle.push_back((node, stream));
        Ok(answer)
    }

    fn take(&self, node: NodeId) -> Option<HelloStream> {
        let mut idle = self.idle();
        let newest = idle.iter().rposition(|(peer, _)| *peer == node)?;
        idle.remove(newest).map(|(_, stream)| stream)
    }

    fn idle(&self) -> MutexGuard<'_, VecDeque<(NodeId, HelloStream)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Maximum number of idle connections in a pool.
const IDLE_MAX: usize = 64;

/// Time after which a node closes a connection, so that it does not outlive the credentials of its caller for long.
pub(super) const LIFETIME: Duration = Duration::from_secs(30);
