//! The idle connections of an [exchange](super::exchange).
//!
//! A job may have 100,000 small outputs, and a handshake for each would take longer than its command.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tenure_protocol::NodeId;

use super::hello_stream::HelloStream;

/// The connections that wait for their next request, oldest first.
#[derive(Default)]
pub(super) struct Pool(Mutex<VecDeque<(NodeId, HelloStream)>>);

impl Pool {
    /// Adds a connection. If the pool is full, the oldest one is closed.
    pub(super) fn put(&self, node: NodeId, stream: HelloStream) {
        let mut idle = self.0.lock();
        if idle.len() == IDLE_MAX {
            idle.pop_front();
        }
        idle.push_back((node, stream));
    }

    /// Removes and returns the newest connection to a node.
    pub(super) fn take(&self, node: NodeId) -> Option<HelloStream> {
        let mut idle = self.0.lock();
        let newest = idle.iter().rposition(|(peer, _)| *peer == node)?;
        idle.remove(newest).map(|(_, stream)| stream)
    }
}

/// Maximum number of idle connections in a pool.
const IDLE_MAX: usize = 64;
