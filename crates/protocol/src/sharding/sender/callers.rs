//! The calls whose callers have stopped waiting, or may stop before the call arrives.
//!
//! A caller that drops its call *cancels* it. If the call has left, the sender asks its host to drop the call or to
//! close its reply port, and repeats that with each review until the host has responded.
//!
//! A caller also stops waiting at its timeout, and a host must not begin the call after that. But a host cannot tell
//! how long a batch has travelled: it may have been frozen while the batch lay in its socket. So each batch names a time
//! that the host's clock had certainly reached when the batch left, and the host counts the timeouts from there. The
//! sender derives this time from the host's last `Response::Clock`. If the time is so early that the host is in doubt,
//! it returns the call together with a new reading, and the sender sends the call again if its caller still waits (H22
//! in `docs/internals/rules.md`).

use std::sync::Arc;
use std::time::Duration;

use super::{SenderOrder, SenderOrders, ShardSender};
use crate::profile::shortened;
use crate::sharding::message::{Batch, Callers, DeliveryFailure, Endpoint, Request};
use crate::types::Nanos;
use crate::version::Version;

/// A reading of a host's clock.
#[derive(Debug)]
pub(super) struct HostClock {
    reading: Duration,
    /// The time at which the reading arrived, by this process's clock.
    received: Nanos,
}

impl ShardSender {
    /// Returns the request that delivers a batch.
    pub(super) fn delivery(&self, now: Nanos, host: Endpoint, batch: Batch, callers: Callers) -> Request {
        if self.cluster_version < Some(Version::V12) {
            return Request::DeliverWith(batch, callers);
        }
        let reached = |clock: &HostClock| clock.reading.saturating_add(shortened(now.since(clock.received)));
        Request::DeliverTimed(batch, callers, self.clocks.get(&host).map_or(Duration::ZERO, reached))
    }

    /// Notes a reading of a host's clock. The calls that the host has returned for lack of one leave again immediately.
    pub(super) fn on_clock(&mut self, now: Nanos, host: Endpoint, reading: Duration) {
        self.clocks.insert(host, HostClock { reading, received: now });
        if self.retry_at.is_some() {
            self.retry_at = Some(now);
        }
    }

    /// Cancels a call, unless it has ended.
    pub(super) fn cancel(&mut self, key: &Arc<str>, id: u64, orders: &mut SenderOrders) {
        if let Some((&host, call)) =
            self.hosts.iter_mut().find_map(|(host, owed)| Some((host, owed.calls.get_mut(&id)?)))
        {
            if !std::mem::replace(&mut call.is_cancelled, true) {
                self.send_cancel(host, vec![id], orders);
            }
        } else if let Some(lane) = self.lanes.get_mut(key)
            && let Ok(position) = lane.waiting.binary_search_by_key(&id, |buffered| buffered.message.id)
        {
            // An empty lane is removed when its batch is settled, or by the next review.
            let buffered = lane.waiting.remove(position).expect("it was just found");
            lane.remove(&buffered, &mut self.totals);
            orders.push(SenderOrder::Failed(id, key.clone(), DeliveryFailure::Expired));
        }
    }

    /// Repeats the cancellations that the hosts have not confirmed.
    pub(super) fn repeat_cancels(&mut self, orders: &mut SenderOrders) {
        for host in Vec::from_iter(self.hosts.keys().copied()) {
            let cancelled = self.hosts[&host].calls.iter().filter(|(_, call)| call.is_cancelled);
            let calls = cancelled.map(|(id, _)| *id).take(super::ASKED_MAX).collect();
            self.send_cancel(host, calls, orders);
        }
    }

    fn send_cancel(&mut self, host: Endpoint, calls: Vec<u64>, orders: &mut SenderOrders) {
        if !calls.is_empty() && self.cluster_version >= Some(Version::V12) {
            orders.push(SenderOrder::Send(host, Request::Cancel { id: self.next_id(), calls }));
        }
    }
}
