//! The subscriptions to the actors of a host.
//!
//! A *feed* carries the events of one instance to one process, however many subscribers that process has. It begins
//! with a call in a `Request::Subscribe`, whose id it keeps. It ends with the instance, or when the process releases it
//! or stops renewing it.
//!
//! Each event has an *offset*: the size of all earlier events of its feed. So the process notices a lost event, and its
//! renewals tell the host how many bytes are still in flight. If these are too many, the host skips events. That raises
//! the offset by one, which the process notices like a loss.
//!
//! # Invariants
//!
//! * Every event that an instance publishes raises the offset of each of its feeds.
//! * The events in flight to one process take at most twice [`WINDOW_BYTES`] and one event.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::ShardHostOrder;
use super::responses::{Responses, SILENT_REVIEWS};
use crate::sharding::message::{Endpoint, Renewal, Response, event_size};

#[derive(Debug, Default)]
pub(super) struct Feeds {
    by_key: BTreeMap<Arc<str>, BTreeMap<Endpoint, Feed>>,
    processes: BTreeMap<Endpoint, ProcessFeeds>,
}

#[derive(Debug, Default)]
struct ProcessFeeds {
    /// The key of each feed, by its id.
    keys: BTreeMap<u64, Arc<str>>,
    /// The size of the events that the process has not confirmed.
    in_flight: u64,
}

#[derive(Debug, Default)]
struct Feed {
    id: u64,
    subscribers: u32,
    /// The offset of the next event.
    sent: u64,
    /// The offset up to which the process has confirmed the events.
    confirmed: u64,
    /// The id of the latest renewal, which an overtaken one must not undo.
    last_renewal: u64,
    silent_reviews: u32,
}

type Orders = Vec<ShardHostOrder>;

impl Feeds {
    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(super) fn has_subscribers(&self, key: &str) -> bool {
        self.by_key.contains_key(key)
    }

    /// Opens a feed with one subscriber. It replaces an earlier feed, which the process has given up.
    pub(super) fn open(&mut self, key: &Arc<str>, to: Endpoint, id: u64, orders: &mut Orders) {
        self.remove(key, to);
        self.processes.entry(to).or_default().keys.insert(id, key.clone());
        self.by_key.entry(key.clone()).or_default().insert(to, Feed { id, subscribers: 1, ..Feed::default() });
        self.report_subscribers(key, orders);
    }

    /// Sends an event to all processes that have room for it. `None` stands for events that the driver has dropped.
    pub(super) fn publish(&mut self, key: &str, event: Option<&Bytes>, responses: &mut Responses) {
        for (to, feed) in self.by_key.get_mut(key).into_iter().flatten() {
            let process = self.processes.get_mut(to).expect("a process is kept as long as its feeds");
            // A feed with few bytes in flight may use a second window, so that a busy actor does not crowd it out.
            let windows = if feed.sent - feed.confirmed < QUIET_FEED_BYTES { 2 } else { 1 };
            let event = event.filter(|_| process.in_flight < windows * WINDOW_BYTES);
            if let Some(body) = event {
                responses.send_soon(*to, Response::Event { feed: feed.id, offset: feed.sent, body: body.clone() });
            }
            let size = event.map_or(1, event_size);
            feed.sent += size;
            process.in_flight += size;
        }
    }

    /// Keeps these feeds open, and tells the process how far each has got, so that it notices a lost last event.
    pub(super) fn renew(
        &mut self,
        (from, question): (Endpoint, u64),
        renewals: Vec<Renewal>,
        responses: &mut Responses,
        orders: &mut Orders,
    ) {
        let mut offsets = Vec::new();
        for Renewal { feed: id, subscribers, received } in renewals {
            let Some(ProcessFeeds { keys, in_flight }) =
                self.processes.get_mut(&from).filter(|process| process.keys.contains_key(&id))
            else {
                responses.send(from, Response::Ended(id));
                continue;
            };
            let key = keys[&id].clone();
            let feed = self.by_key.get_mut(&key).and_then(|feeds| feeds.get_mut(&from)).expect("both maps have a feed");
            let confirmed = received.clamp(feed.confirmed, feed.sent);
            *in_flight -= confirmed - feed.confirmed;
            (feed.confirmed, feed.silent_reviews) = (confirmed, 0);
            offsets.push((id, feed.sent));

            let has_changed = question > feed.last_renewal && subscribers != feed.subscribers;
            feed.last_renewal = feed.last_renewal.max(question);
            if has_changed {
                feed.subscribers = subscribers;
                if subscribers == 0 {
                    self.remove(&key, from);
                }
                self.report_subscribers(&key, orders);
            }
        }
        responses.send(from, Response::Renewed { question, offsets });
    }

    /// Ends the feeds of an instance that has ended.
    pub(super) fn end(&mut self, key: &str, responses: &mut Responses) {
        while let Some((&to, &Feed { id, .. })) = self.by_key.get(key).and_then(BTreeMap::first_key_value) {
            self.remove(key, to);
            responses.send(to, Response::Ended(id));
        }
    }

    pub(super) fn end_all(&mut self, responses: &mut Responses) {
        Vec::from_iter(self.by_key.keys().cloned()).iter().for_each(|key| self.end(key, responses));
    }

    /// Removes the feeds that have not been renewed for too long.
    pub(super) fn review(&mut self, orders: &mut Orders) {
        let mut expired = Vec::new();
        for (key, feeds) in &mut self.by_key {
            for (to, feed) in feeds {
                feed.silent_reviews += 1;
                expired.extend((feed.silent_reviews > SILENT_REVIEWS).then(|| (key.clone(), *to)));
            }
        }
        for (key, to) in expired {
            self.remove(&key, to);
            self.report_subscribers(&key, orders);
        }
    }

    fn remove(&mut self, key: &str, to: Endpoint) {
        let Some(feeds) = self.by_key.get_mut(key) else { return };
        let Some(feed) = feeds.remove(&to) else { return };
        if feeds.is_empty() {
            self.by_key.remove(key);
        }
        let process = self.processes.get_mut(&to).expect("a process is kept as long as its feeds");
        process.in_flight -= feed.sent - feed.confirmed;
        process.keys.remove(&feed.id);
        if process.keys.is_empty() {
            self.processes.remove(&to);
        }
    }

    fn report_subscribers(&self, key: &Arc<str>, orders: &mut Orders) {
        let feeds = self.by_key.get(key).into_iter().flat_map(BTreeMap::values);
        orders.push(ShardHostOrder::Subscribers(key.clone(), feeds.map(|feed| feed.subscribers as usize).sum()));
    }
}

/// The size of the unconfirmed events at which a process gets no more, in bytes. Twice this size is far below the limit
/// of a link's queue, so a process that does not read cannot make the link drop replies.
const WINDOW_BYTES: u64 = 16 << 20;

/// The size of its own unconfirmed events below which a feed may exceed that limit, in bytes.
const QUIET_FEED_BYTES: u64 = 64 << 10;
