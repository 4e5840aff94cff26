//! *Quiescing*: the first step in the shutdown of a host of sharded actors, in which its handlers finish while all
//! actors of the node still run.
//!
//! Suppose that a node shuts down while a handler is calling another actor of the same node. That actor must still
//! run, so the node first asks each host to quiesce, and waits until the handlers have finished.
//!
//! Meanwhile the host refuses new work from other processes, so that no further handler begins. If the actor type has
//! other hosts, the refusal lasts only for `REFUSAL_MAX`, and the host then *reopens*. Otherwise one slow handler would
//! hold up all other keys, and two hosts that stop together would refuse each other's messages.
//!
//! The loop of the host (`hosting`) waits for `next_input`, and passes the result to its state machine: `Quiesce` to
//! begin refusing, and `Reopen` to accept work again. When the handlers have finished, `report_if` lets the shutdown
//! continue.

use std::time::Duration;

use tenure_protocol::NodeId;
use tenure_protocol::sharding::ShardHostInput;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The progress of one host.
pub(super) struct Quiescing {
    node: NodeId,
    /// The node's request to quiesce, which turns true when the shutdown begins. The node waits until this receiver is
    /// dropped.
    request: Option<watch::Receiver<bool>>,
    /// The time at which the request arrived.
    began: Option<Instant>,
    is_refusing: bool,
    /// True if the host holds all shards.
    pub(super) is_only_host: bool,
}

impl Quiescing {
    pub(super) fn new(node: NodeId, request: watch::Receiver<bool>) -> Self {
        Self { node, request: Some(request), began: None, is_refusing: false, is_only_host: false }
    }

    /// Waits until the host must begin or cease to refuse new work. Cancellation safe.
    pub(super) async fn next_input(&mut self) -> ShardHostInput {
        match (self.began, &mut self.request) {
            // The shutdown has not begun. Wait for it, and then refuse new work.
            (None, Some(request)) => {
                // The sender lives as long as the host.
                let _ = request.wait_for(|is_requested| *is_requested).await;
                self.began = Some(Instant::now());
            }
            // Other hosts exist, so reopen after a short time.
            (Some(began), _) if self.is_refusing && !self.is_only_host => sleep_until(began + REFUSAL_MAX).await,
            // The host had reopened, and has since become the only host. It refuses new work again.
            _ if !self.is_refusing && self.is_only_host => {}
            // No change is due in the current state.
            _ => std::future::pending().await,
        }
        // Each arm that completes calls for a switch between refusing and accepting.
        self.is_refusing = !self.is_refusing;
        if self.is_refusing { ShardHostInput::Quiesce(self.node) } else { ShardHostInput::Reopen }
    }

    /// Drops the node's request, if it has been made and the host has quiesced.
    pub(super) fn report_if(&mut self, has_quiesced: impl FnOnce() -> bool) {
        self.request.take_if(|_| self.began.is_some() && has_quiesced());
    }
}

/// The longest time for which a host refuses new work, unless it is the only host.
const REFUSAL_MAX: Duration = Duration::from_secs(2);
