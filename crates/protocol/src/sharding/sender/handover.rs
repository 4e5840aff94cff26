//! The sender's part in the handover of a shard, which moves the shard's actors one by one.
//!
//! Suppose that the shard of `cart-7` has a later grant, while its former holder still runs some actors. Before the
//! sender gives `cart-7` to the later holder, it asks the former holder to *vacate* that key. The former holder confirms
//! as soon as that one actor has stopped, whatever the other actors of the shard are doing.
//!
//! The request is in flight like a batch without messages, so it is asked about, given up and repeated in the same way.
//!
//! # Invariants
//!
//! * A batch goes to a holder only after all former holders of the shard have vacated its key (H20).

use std::sync::Arc;

use super::{BatchInFlight, SenderOrder, SenderOrders, ShardSender};
use crate::mutants::{Bug, is_on};
use crate::sharding::message::{Endpoint, Request};
use crate::sharding::placement::ShardOwner;
use crate::types::{Fence, Nanos};

impl ShardSender {
    /// Asks the next former holder to vacate a key whose next batch is due. Returns false if that is not needed.
    pub(super) fn ask_to_vacate(&mut self, key: &Arc<str>, orders: &mut SenderOrders) -> bool {
        let Some(placement) = self.placement.as_ref().filter(|it| it.has_former_holders()) else { return false };
        let lane = self.lanes.get_mut(key).filter(|lane| !lane.is_in_flight && !lane.waiting.is_empty());
        let Some(lane) = lane else { return false };
        let former = placement.former_holder(key, lane.vacated).filter(|_| !is_on(Bug::SkipsFormerHolders));
        let Some(ShardOwner { host, fence: grant, .. }) = former else { return false };
        if self.hosts.get(&host).is_some_and(|owed| owed.is_given_up) {
            self.stalled.insert(key.clone());
            return true;
        }
        lane.is_in_flight = true;
        let id = self.next_id();
        self.hosts
            .entry(host)
            .or_default()
            .batches
            .insert(id, BatchInFlight { key: key.clone(), messages: Vec::new() });
        orders.push(SenderOrder::Send(host, Request::Vacate { id, grant, key: key.clone() }));
        true
    }

    /// Continues with the key of the request `id`, which this host has vacated.
    pub(super) fn on_vacated(&mut self, now: Nanos, host: Endpoint, id: u64, grant: Fence, orders: &mut SenderOrders) {
        let Some(request) = self.hosts.get_mut(&host).and_then(|owed| owed.batches.remove(&id)) else { return };
        let lane = self.lanes.get_mut(&request.key).expect("a key with a request in flight has a lane");
        (lane.vacated, lane.is_in_flight) = (Some((host, grant)), false);
        self.send_next_batch(now, &request.key, orders);
    }
}
