//! A *lane*: the buffer in which a process keeps its messages for one sharded actor, which is identified by its key.
//!
//! Messages wait in the lane while the key's previous batch is in flight, and then leave together as the next batch.
//! A *call* is a message whose sender waits for a reply, and a *cast* is a message without a reply.
//!
//! Each call has a *depth*: zero if it comes from outside of an actor, and otherwise one more than the message whose
//! handler makes it. The depth matters in a revoked shard without a later holder. It must become empty, but the
//! handlers that still run may need their own calls to be served. So it accepts a batch only if the batch is deeper
//! than one of its running handlers. `KeyLane::depth` returns the depth that the sender states for a batch.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use super::{SenderOrder, SenderOrders};
use crate::sharding::message::{CAST_TIMEOUT, DeliveryFailure, Endpoint, Message};
use crate::types::{Fence, Nanos};

/// The totals of the messages in all lanes.
#[derive(Debug, Default)]
pub(super) struct LaneTotals {
    pub(super) bytes: usize,
    pub(super) messages: usize,
    /// The id of the last message that a shutdown waits for. It does not wait for the messages that keep arriving.
    pub(super) mark: u64,
    /// The number of messages with ids up to `mark` that are still in the lanes.
    pub(super) marked_messages: usize,
}

/// The messages for one key.
#[derive(Debug)]
pub(super) struct KeyLane {
    pub(super) key: Arc<str>,
    pub(super) waiting: VecDeque<Buffered>,
    /// True while a batch of this lane is in flight.
    pub(super) is_in_flight: bool,
    /// The size of the waiting messages and of those in flight.
    pub(super) bytes: usize,
    /// The number of *nested* calls in the lane at each depth. These are calls from handlers, with a depth above zero.
    pub(super) nested_calls: BTreeMap<u8, usize>,
    /// The time since which the lane has been stalled: it has had nested calls, and its actor has taken no message.
    pub(super) nested_since: Nanos,
    /// The last time at which the actor was known to take a message of this lane, or its shard was seen moving to
    /// another node. Both keep the waiting casts from expiring (see `has_expired`).
    pub(super) progressed: Option<Nanos>,
    /// The last former holder of the key's shard that has vacated the key, with its grant.
    pub(super) vacated: Option<(Endpoint, Fence)>,
}

/// A message that waits in a lane or is in flight.
#[derive(Debug)]
pub(super) struct Buffered {
    pub(super) message: Message,
    pub(super) depth: u8,
    pub(super) deadline: Nanos,
}

impl KeyLane {
    pub(super) fn new(key: Arc<str>) -> Self {
        let (waiting, nested_calls, progressed, vacated) = Default::default();
        Self { key, waiting, is_in_flight: false, bytes: 0, nested_calls, nested_since: Nanos(0), progressed, vacated }
    }

    /// Takes the next batch: at most `len` waiting messages, and fewer if they are large.
    pub(super) fn take_batch(&mut self, len: usize) -> Vec<Buffered> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < len
            && bytes < BATCH_BYTES
            && let Some(next) = self.waiting.pop_front()
        {
            bytes += next.message.size();
            batch.push(next);
        }
        self.is_in_flight = true;
        batch
    }

    /// Returns the greatest depth of its calls. The messages in front of a call hold it up, so they share its depth.
    ///
    /// The depth grows while the lane is stalled, which breaks a deadlock. Suppose that actor A calls into a moving
    /// shard, which refuses the call because its own handlers are deeper. One of these handlers is calling A, which is
    /// busy until its own call returns. After a while, A's call is deep enough to be accepted.
    pub(super) fn depth(&self, now: Nanos) -> u8 {
        let Some((depth, _)) = self.nested_calls.last_key_value() else { return 0 };
        let stalled = now.since(self.nested_since);
        depth.saturating_add(u8::try_from(stalled.as_millis() / WAIT_PER_DEPTH.as_millis()).unwrap_or(u8::MAX))
    }

    /// Returns true if a message must fail. A call fails at its deadline. A cast waits beyond its deadline while the
    /// lane makes progress: a batch is in flight, or there was progress within `CAST_TIMEOUT`.
    pub(super) fn has_expired(&self, buffered: &Buffered, now: Nanos) -> bool {
        let is_progressing = self.is_in_flight || self.progressed.is_some_and(|at| now.since(at) < CAST_TIMEOUT);
        buffered.deadline <= now && (buffered.message.is_call || !is_progressing)
    }

    /// Removes the waiting messages that `matches` selects, and reports each as failed.
    pub(super) fn fail_waiting(
        &mut self,
        why: &DeliveryFailure,
        matches: impl Fn(&Self, &Buffered) -> bool,
        totals: &mut LaneTotals,
        orders: &mut SenderOrders,
    ) {
        let mut waiting = mem::take(&mut self.waiting);
        waiting.retain(|buffered| {
            let has_failed = matches(self, buffered);
            if has_failed {
                self.remove(buffered, totals);
                orders.push(SenderOrder::Failed(buffered.message.id, self.key.clone(), why.clone()));
            }
            !has_failed
        });
        self.waiting = waiting;
    }

    /// Subtracts a message from all counts, after the caller has taken it out of the lane or its batch.
    pub(super) fn remove(&mut self, buffered: &Buffered, totals: &mut LaneTotals) {
        self.bytes -= buffered.message.size();
        totals.bytes -= buffered.message.size();
        totals.messages -= 1;
        totals.marked_messages -= usize::from(buffered.message.id <= totals.mark);
        // There is no entry for depth zero, so this affects only nested calls.
        if let Entry::Occupied(mut count) = self.nested_calls.entry(buffered.depth) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

/// The size at which a batch takes no further message, in bytes.
const BATCH_BYTES: usize = 128 << 10;

/// The wait after which a call from a handler counts as one level deeper. With a longer one, a cycle takes longer to
/// end. With a shorter one, new calls keep a moving shard busy. In the simulator, this value gives the shortest moves.
const WAIT_PER_DEPTH: Duration = Duration::from_millis(500);
