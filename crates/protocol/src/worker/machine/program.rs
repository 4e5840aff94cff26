//! The parts of a worker's state machine that are used only for an external worker.
//!
//! An external program cannot talk to the master, so its node runs a [`Worker`] on its behalf; see `worker::outside`.

use std::time::Duration;

use super::{LAST_WORDS, Worker, WorkerSession};
use crate::effects::Effects;
use crate::mutants::{Bug, is_on};
use crate::types::{Epoch, Fence, Nanos, NodeId};
use crate::worker::allocations::Allocation;
use crate::worker::message::Config;
use crate::worker::outside::Moved;
use tenure_state::Refused;

impl Worker {
    /// Creates the state machine of an external worker. It starts with this worker's knowledge of the master and of the
    /// link to it.
    pub(in crate::worker) fn beside(&self, config: Config, now: Nanos) -> Self {
        let (epoch, master) = (self.epoch, self.master);
        let links = master.into_iter().filter(|&master| self.has_link(master)).collect();
        Self { links, epoch, master, is_outside: true, ..Self::new(config, now) }
    }

    /// Continues the session and the attempts of a program that was connected to another node, and has moved to this
    /// one. The master must confirm that by `end`.
    pub(in crate::worker) fn adopt(&mut self, moved: Moved, end: Nanos, effects: &mut Effects) {
        let Moved { session, held, mut gpu_ids, last_fence } = moved;
        self.session = Some(WorkerSession { id: session, end });
        // The program may have begun any attempt up to `last_fence` at the other node. So treat all of them as begun,
        // which keeps a repeated grant from running one twice. `forget_through` stores just this boundary, in place of
        // a record for each attempt. The injected bug loses the boundary.
        if !is_on(Bug::ForgetsLastFence) {
            self.attempts.forget_through(last_fence);
        }
        // The program still holds these attempts. `start` records them as running in this new state machine too.
        for (grant, options) in held {
            let gpu_ids = gpu_ids.remove(&grant.fence).filter(|_| !is_on(Bug::ForgetsMovedDevices));
            let allocation = Allocation { resources: options.resources.rounded(), gpu_ids };
            // The attempt has no deadline until `limit` is told how long it has been running.
            let deadline = Nanos::NEVER;
            self.start(grant, options.into(), allocation, deadline, effects);
        }
    }

    /// Starts the time limit of an attempt that its program has already been running for `ran`. The attempt gets
    /// `LAST_WORDS` beyond the limit, to end and to report its output. A `limit` of zero means no limit.
    pub(in crate::worker) fn limit(&mut self, now: Nanos, fence: Fence, limit: Duration, ran: Duration) {
        if !limit.is_zero() {
            self.attempts.limit(fence, now + limit.saturating_sub(ran) + LAST_WORDS);
        }
    }

    pub(in crate::worker) fn has_link(&self, node: NodeId) -> bool {
        self.links.contains(&node)
    }

    /// Records a link that came up earlier.
    pub(in crate::worker) fn note_link(&mut self, node: NodeId) {
        self.links.insert(node);
    }

    pub(in crate::worker) fn config(&self) -> &Config {
        &self.config
    }

    pub(in crate::worker) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the end of the session by this node's clock.
    pub(in crate::worker) fn session_end(&self) -> Option<Nanos> {
        self.session.map(|session| session.end)
    }

    /// Returns true if an attempt runs that survives outages.
    pub(in crate::worker) fn has_survivors(&self) -> bool {
        self.attempts.running().values().any(|running| !running.survive_outage.is_zero())
    }

    /// Returns the reason why the cluster refuses this worker, if it does.
    pub(in crate::worker) fn refusal(&self) -> Option<&Refused> {
        self.refused.as_ref()
    }
}
