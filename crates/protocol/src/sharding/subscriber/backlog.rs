//! The events of one actor that the subscribers in this process have not read yet.
//!
//! All subscribers share one queue, in which each has a position. An item leaves when all have passed it, or when the
//! queue is full. A subscriber whose position has left the queue gets a gap, and continues with the next new item.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use bytes::Bytes;

use super::{Next, SubscriberId, SubscriberOrder};
use crate::sharding::message::{OVERHEAD, event_size};

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The items, each with the number of subscribers that read it next.
    items: VecDeque<(Next<Bytes>, usize)>,
    /// The position of the first item.
    first: u64,
    /// The number of subscribers that have read all items.
    at_end: usize,
    bytes: u64,
    positions: BTreeMap<SubscriberId, u64>,
    /// The subscribers that have found nothing to read, and wait to be woken.
    waiting: BTreeSet<SubscriberId>,
}

impl Backlog {
    pub(super) fn subscribers(&self) -> impl ExactSizeIterator<Item = SubscriberId> {
        self.positions.keys().copied()
    }

    /// Adds a subscriber, which reads the items that follow.
    pub(super) fn join(&mut self, subscriber: SubscriberId) {
        self.positions.insert(subscriber, self.first + self.items.len() as u64);
        self.at_end += 1;
    }

    pub(super) fn leave(&mut self, subscriber: SubscriberId) {
        self.waiting.remove(&subscriber);
        if let Some(count) = self.positions.remove(&subscriber).and_then(|position| self.count_at(position)) {
            *count -= 1;
            self.trim();
        }
    }

    pub(super) fn push(&mut self, item: Next<Bytes>, orders: &mut Vec<SubscriberOrder>) {
        self.bytes += size(&item);
        self.items.push_back((item, mem::take(&mut self.at_end)));
        self.trim();
        orders.extend(mem::take(&mut self.waiting).into_iter().map(SubscriberOrder::Wake));
    }

    /// Returns the next item of a subscriber. After `None`, the next item wakes the subscriber.
    pub(super) fn read(&mut self, subscriber: SubscriberId) -> Option<Next<Bytes>> {
        let position = self.positions.get_mut(&subscriber)?;
        let Some(index) = position.checked_sub(self.first) else {
            self.join(subscriber);
            return Some(Next::Gap);
        };
        let Some((item, count)) = self.items.get_mut(index as usize) else {
            self.waiting.insert(subscriber);
            return None;
        };
        *count -= 1;
        *position += 1;
        let (item, next) = (item.clone(), *position);
        *self.count_at(next).expect("the position is in the queue") += 1;
        self.trim();
        Some(item)
    }

    /// Returns the number of subscribers at a position, unless the position has left the queue.
    fn count_at(&mut self, position: u64) -> Option<&mut usize> {
        let index = position.checked_sub(self.first)? as usize;
        Some(self.items.get_mut(index).map_or(&mut self.at_end, |(_, count)| count))
    }

    fn trim(&mut self) {
        while let Some((item, _)) = self.items.pop_front_if(|(_, count)| *count == 0 || self.bytes > BACKLOG_BYTES) {
            self.bytes -= size(&item);
            self.first += 1;
        }
        if self.items.is_empty() {
            self.items.shrink_to(IDLE_CAPACITY);
        }
    }
}

fn size(item: &Next<Bytes>) -> u64 {
    match item {
        Next::Event(body) => event_size(body),
        Next::Gap => OVERHEAD as u64,
    }
}

/// The size by which a subscriber may fall behind, in bytes.
const BACKLOG_BYTES: u64 = 4 << 20;

/// The number of items for which an empty queue keeps memory.
const IDLE_CAPACITY: usize = 16;
