//! The subscriptions of one process to the sharded actors of one kind.
//!
//! All subscribers of a key share one *feed*, which carries the events of one instance of the actor to this process.
//! Suppose that a program subscribes to `lobby`:
//!
//! 1. `subscribe` requests a feed. The request is a call, which a [`ShardSender`] delivers like any other. So it starts
//!    the actor, and waits while the shard moves. The host replies in place of the actor, and the call's id becomes the
//!    feed's id.
//! 2. The host sends each event with an *offset*, the size of all earlier events. `on_response` puts the event into the
//!    key's `Backlog`, behind a gap if the offset has skipped something. The subscribers take it with `read`.
//! 3. Once per second, `review` *renews* all feeds. That tells the hosts the numbers of subscribers, and confirms the
//!    events. The responses have the latest offsets, which reveal a lost last event.
//! 4. When the instance ends or its host stays silent, the feed is requested again. The gap follows only when the new
//!    feed is open, so a subscriber that then reloads the actor's state misses nothing.
//!
//! A further subscriber of the key causes a renewal, and begins with the response. So the actor has counted it, and it
//! gets no event from before its request.
//!
//! # Invariants
//!
//! * After [`SubscriberOrder::Subscribed`], a subscriber reads each event once and in order, or a gap that follows the
//!   event.
//! * A key with subscribers has an open feed, or one is requested within [`RETRY`].

mod backlog;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use self::backlog::Backlog;
use super::message::{DeliveryFailure, Endpoint, Renewal, Request, Response, event_size};
use super::sender::{MessageToSend, SenderInput, SenderOrder, ShardSender};
use crate::mutants::{Bug, is_on};
use crate::types::Nanos;
use crate::version::Version;

/// The subscriptions. They need an endpoint of their own, and cluster version 12. The driver calls
/// [`Subscriptions::step`] with [`SenderInput::Tick`] at [`Subscriptions::next_deadline`].
#[derive(Debug)]
pub struct Subscriptions {
    /// Delivers the requests for feeds.
    sender: ShardSender,
    topics: BTreeMap<Arc<str>, Topic>,
    /// The key of each requested or open feed.
    keys: BTreeMap<u64, Arc<str>>,
    /// The hosts of the open feeds.
    hosts: BTreeMap<Endpoint, HostFeeds>,
    /// The hosts that hold shards.
    holders: BTreeSet<Endpoint>,
    /// The keys whose feeds are requested again at `retry_at`.
    closed: BTreeSet<Arc<str>>,
    retry_at: Option<Nanos>,
    review_at: Option<Nanos>,
    /// The last id of a subscriber or a renewal.
    last_id: u64,
}

/// An item of a subscription to a sharded actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next<E> {
    /// The next event that the actor has published.
    Event(E),
    /// Events may be missing here, or the actor has started again. The subscription is in effect again, so this is the
    /// moment to reload the actor's state.
    Gap,
}

/// A subscriber in this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriberId(u64);

/// An order of [`Subscriptions`] to their driver.
#[derive(Debug, PartialEq, Eq)]
pub enum SubscriberOrder {
    /// Send a request to a host.
    Send(Endpoint, Request),
    /// The subscription is in effect.
    Subscribed(SubscriberId),
    /// The subscription was refused or cannot continue. The subscriber is forgotten.
    Failed(SubscriberId, DeliveryFailure),
    /// The subscriber has something to read.
    Wake(SubscriberId),
}

/// The subscribers of one key.
#[derive(Debug, Default)]
struct Topic {
    feed: Feed,
    /// The subscribers whose subscription is not in effect yet.
    joining: BTreeSet<SubscriberId>,
    /// All other subscribers, and their events.
    backlog: Backlog,
}

#[derive(Clone, Copy, Debug, Default)]
enum Feed {
    #[default]
    Closed,
    Requested(u64),
    Open {
        id: u64,
        host: Endpoint,
        /// The offset of the next event.
        received: u64,
    },
}

#[derive(Debug, Default)]
struct HostFeeds {
    open: BTreeSet<u64>,
    /// The feeds whose latest events are not confirmed, and the size of these events.
    unconfirmed: BTreeSet<u64>,
    unconfirmed_bytes: u64,
    /// The reviews since its last response.
    silent_reviews: u32,
}

type Orders = Vec<SubscriberOrder>;

impl Subscriptions {
    /// Returns the subscriptions of a process whose message type has this version.
    #[must_use]
    pub fn new(version: u32) -> Self {
        let mut sender = ShardSender::new(version);
        sender.step(Nanos(0), SenderInput::Version(Version::V12), &mut Vec::new());
        let (topics, keys, hosts, holders, closed) = Default::default();
        Self { sender, topics, keys, hosts, holders, closed, retry_at: None, review_at: None, last_id: 0 }
    }

    /// Adds a subscriber, which is at this [depth](super::Callers::depth).
    pub fn subscribe(&mut self, now: Nanos, key: &Arc<str>, depth: u8, orders: &mut Orders) -> SubscriberId {
        let subscriber = SubscriberId(self.next_id());
        let topic = self.topics.entry(key.clone()).or_default();
        topic.joining.insert(subscriber);
        match topic.feed {
            Feed::Closed => self.request(now, key, depth, orders),
            Feed::Requested(_) => {}
            Feed::Open { id, host, .. } => self.renew(host, &[id], orders),
        }
        subscriber
    }

    /// Removes a subscriber. The last subscriber of a key releases the feed.
    pub fn unsubscribe(&mut self, now: Nanos, key: &Arc<str>, subscriber: SubscriberId, orders: &mut Orders) {
        let Some(topic) = self.topics.get_mut(key) else { return };
        topic.joining.remove(&subscriber);
        topic.backlog.leave(subscriber);
        let (feed, is_last) = (topic.feed, topic.subscribers() == 0);
        if let Feed::Open { id, host, .. } = feed {
            self.renew(host, &[id], orders);
        }
        if is_last {
            self.topics.remove(key);
            self.forget(feed);
            if let Feed::Requested(id) = feed {
                self.step_sender(now, SenderInput::Cancel(key.clone(), id), orders);
            }
        }
    }

    /// Returns the next item of a subscriber. After `None`, a [`SubscriberOrder::Wake`] announces the next one.
    pub fn read(&mut self, key: &str, subscriber: SubscriberId) -> Option<Next<Bytes>> {
        self.topics.get_mut(key)?.backlog.read(subscriber)
    }

    /// Returns true if the kind is known to have no host.
    #[must_use]
    pub fn has_no_host(&self) -> bool {
        self.sender.has_no_host()
    }

    /// Handles one input.
    pub fn step(&mut self, now: Nanos, input: SenderInput, orders: &mut Orders) {
        match input {
            SenderInput::Responses(host, responses) => {
                self.hosts.entry(host).and_modify(|feeds| feeds.silent_reviews = 0);
                return responses.into_iter().for_each(|response| self.on_response(now, host, response, orders));
            }
            // These hosts may have died. The network then responds to a renewal that the feeds have ended.
            SenderInput::Placed(ref placement) => {
                self.holders = placement.hosts.clone();
                self.renew_all(|host| !placement.hosts.contains(host), orders);
            }
            SenderInput::Disconnected(node) => self.renew_all(|host| host.node == node, orders),
            SenderInput::Tick => {
                if self.retry_at.take_if(|at| *at <= now).is_some() {
                    mem::take(&mut self.closed).iter().for_each(|key| self.request(now, key, 0, orders));
                }
                if self.review_at.is_some_and(|at| at <= now) {
                    self.review(now, orders);
                }
            }
            _ => {}
        }
        self.step_sender(now, input, orders);
    }

    /// Returns the time of the next [`SenderInput::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<Nanos> {
        [self.retry_at, self.review_at, self.sender.next_deadline()].into_iter().flatten().min()
    }

    /// Requests a feed, if the key has subscribers and no feed.
    fn request(&mut self, now: Nanos, key: &Arc<str>, depth: u8, orders: &mut Orders) {
        let Some(topic) = self.topics.get_mut(key).filter(|topic| matches!(topic.feed, Feed::Closed)) else { return };
        let call = MessageToSend { body: Bytes::new(), call_depth: Some(depth), timeout: REQUEST_TIMEOUT };
        let mut of_sender = Vec::new();
        let id = self.sender.submit(now, key, call, &mut of_sender);
        topic.feed = Feed::Requested(id);
        self.keys.insert(id, key.clone());
        self.obey_sender(now, None, of_sender, orders);
    }

    fn step_sender(&mut self, now: Nanos, input: SenderInput, orders: &mut Orders) {
        let from = if let SenderInput::Responses(host, _) = input { Some(host) } else { None };
        let mut of_sender = Vec::new();
        self.sender.step(now, input, &mut of_sender);
        self.obey_sender(now, from, of_sender, orders);
    }

    /// Carries out the orders of the sender. `from` is the host whose response has caused them.
    fn obey_sender(&mut self, now: Nanos, from: Option<Endpoint>, of_sender: Vec<SenderOrder>, orders: &mut Orders) {
        for order in of_sender {
            match order {
                SenderOrder::Send(to, Request::DeliverTimed(batch, callers, _)) => {
                    orders.push(SubscriberOrder::Send(to, Request::Subscribe(batch, callers)));
                }
                SenderOrder::Send(to, request) => orders.push(SubscriberOrder::Send(to, request)),
                SenderOrder::Replied(id, _) => self.on_opened(now, from.expect("a host has replied"), id, orders),
                SenderOrder::Failed(id, _, why) => self.on_refused(now, id, &why, orders),
            }
        }
    }

    fn on_opened(&mut self, now: Nanos, host: Endpoint, id: u64, orders: &mut Orders) {
        // If all subscribers have left meanwhile, the renewal releases the feed.
        let Some(topic) = self.topic_of(id) else { return self.renew(host, &[id], orders) };
        topic.feed = Feed::Open { id, host, received: 0 };
        if !is_on(Bug::ResumesWithoutGap) {
            topic.backlog.push(Next::Gap, orders);
        }
        // The host counts one subscriber for a new feed.
        if topic.subscribers() == 1 {
            topic.admit(u64::MAX, orders);
        } else {
            self.renew(host, &[id], orders);
        }
        self.hosts.entry(host).or_default().open.insert(id);
        self.review_at.get_or_insert(now + REVIEW);
    }

    /// Handles a request that has failed. A new subscriber learns why its actor does not run, whereas the others wait
    /// until it does. Another version ends all subscriptions, because they could misread the events.
    fn on_refused(&mut self, now: Nanos, id: u64, why: &DeliveryFailure, orders: &mut Orders) {
        let Some(topic) = self.topic_of(id) else { return };
        let failed = match why {
            DeliveryFailure::OtherVersion { .. } => {
                Vec::from_iter(mem::take(&mut topic.backlog).subscribers().chain(mem::take(&mut topic.joining)))
            }
            DeliveryFailure::NotStarted(_) | DeliveryFailure::TooManyActors { .. } => {
                Vec::from_iter(mem::take(&mut topic.joining))
            }
            _ => Vec::new(),
        };
        orders.extend(failed.into_iter().map(|subscriber| SubscriberOrder::Failed(subscriber, why.clone())));
        self.close(now, id);
    }

    fn on_response(&mut self, now: Nanos, host: Endpoint, response: Response, orders: &mut Orders) {
        match response {
            Response::Event { feed, offset, body } => {
                let size = event_size(&body);
                // An event that was overtaken is dropped. A gap has already stood for it.
                let Some(topic) = self.topic_of(feed) else { return };
                let Some(received) = topic.skip_to(offset, orders) else { return };
                *received = offset.saturating_add(size);
                topic.backlog.push(Next::Event(body), orders);
                self.confirm(host, feed, size, orders);
            }
            Response::Renewed { question, offsets } => {
                for (feed, offset) in offsets {
                    if let Some(topic) = self.topic_of(feed).filter(|topic| matches!(topic.feed, Feed::Open { .. })) {
                        topic.skip_to(offset, orders);
                        topic.admit(question, orders);
                    }
                }
            }
            // If this has overtaken the reply that opens the feed, the first renewal reveals the end.
            Response::Ended(feed) => {
                if self.hosts.get(&host).is_some_and(|feeds| feeds.open.contains(&feed)) {
                    self.close(now, feed);
                }
            }
            other => self.step_sender(now, SenderInput::Responses(host, vec![other]), orders),
        }
    }

    /// Notes an event, and confirms the events of its host before they fill the host's window.
    fn confirm(&mut self, host: Endpoint, feed: u64, size: u64, orders: &mut Orders) {
        let Some(feeds) = self.hosts.get_mut(&host) else { return };
        feeds.unconfirmed.insert(feed);
        feeds.unconfirmed_bytes += size;
        if feeds.unconfirmed_bytes >= CONFIRM_BYTES {
            feeds.unconfirmed_bytes = 0;
            let unconfirmed = Vec::from_iter(mem::take(&mut feeds.unconfirmed));
            self.renew(host, &unconfirmed, orders);
        }
    }

    /// Closes the feeds of the hosts that have been silent for too long, and renews the others.
    fn review(&mut self, now: Nanos, orders: &mut Orders) {
        let mut lost = Vec::new();
        for (host, feeds) in &mut self.hosts {
            feeds.silent_reviews += 1;
            if feeds.silent_reviews > if self.holders.contains(host) { SILENT_HOLDER } else { SILENT_FORMER_HOLDER } {
                lost.extend(feeds.open.iter().copied());
            }
        }
        lost.into_iter().for_each(|feed| self.close(now, feed));
        self.renew_all(|_| true, orders);
        self.review_at = (!self.hosts.is_empty()).then(|| now + REVIEW);
    }

    fn renew_all(&mut self, is_selected: impl Fn(&Endpoint) -> bool, orders: &mut Orders) {
        for host in Vec::from_iter(self.hosts.keys().copied().filter(is_selected)) {
            let open = Vec::from_iter(self.hosts[&host].open.iter().copied());
            self.renew(host, &open, orders);
        }
    }

    /// Tells a host the state of these feeds. A feed without subscribers is released.
    fn renew(&mut self, host: Endpoint, ids: &[u64], orders: &mut Orders) {
        for ids in ids.chunks(RENEWALS_MAX) {
            let renewal = |&feed: &u64| match self.topic_of(feed).map(|topic| (topic.feed, topic.subscribers())) {
                Some((Feed::Open { received, .. }, count)) => Renewal { feed, subscribers: count as u32, received },
                _ => Renewal { feed, subscribers: 0, received: 0 },
            };
            let feeds = ids.iter().map(renewal).collect();
            orders.push(SubscriberOrder::Send(host, Request::Renew { id: self.next_id(), feeds }));
        }
    }

    /// Ends a requested or open feed. The next one is requested after a delay, if the key still has subscribers.
    fn close(&mut self, now: Nanos, id: u64) {
        let Some(key) = self.keys.get(&id).cloned() else { return };
        let topic = self.topics.get_mut(&key).expect("a feed has a topic");
        let feed = mem::take(&mut topic.feed);
        if topic.subscribers() == 0 {
            self.topics.remove(&key);
        } else {
            self.closed.insert(key);
            self.retry_at.get_or_insert(now + RETRY);
        }
        self.forget(feed);
    }

    /// Removes a feed from the indexes.
    fn forget(&mut self, feed: Feed) {
        if let Feed::Requested(id) | Feed::Open { id, .. } = feed {
            self.keys.remove(&id);
        }
        if let Feed::Open { id, host, .. } = feed {
            let feeds = self.hosts.get_mut(&host).expect("an open feed has a host");
            feeds.open.remove(&id);
            feeds.unconfirmed.remove(&id);
            if feeds.open.is_empty() {
                self.hosts.remove(&host);
            }
        }
    }

    fn topic_of(&mut self, feed: u64) -> Option<&mut Topic> {
        self.topics.get_mut(self.keys.get(&feed)?)
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl Topic {
    fn subscribers(&self) -> usize {
        self.joining.len() + self.backlog.subscribers().len()
    }

    /// Puts the subscriptions into effect that are older than the renewal with this id.
    fn admit(&mut self, renewal: u64, orders: &mut Orders) {
        let later = self.joining.split_off(&SubscriberId(renewal));
        for subscriber in mem::replace(&mut self.joining, later) {
            self.backlog.join(subscriber);
            orders.push(SubscriberOrder::Subscribed(subscriber));
        }
    }

    /// Notes that the host has got to this offset, and adds a gap if events before it are missing. Returns the feed's
    /// own offset, or `None` if the feed is not open or has got further.
    fn skip_to(&mut self, offset: u64, orders: &mut Orders) -> Option<&mut u64> {
        let Feed::Open { received, .. } = &mut self.feed else { return None };
        if offset > *received && !is_on(Bug::HidesLostEvents) {
            self.backlog.push(Next::Gap, orders);
        }
        *received = offset.max(*received);
        (offset == *received).then_some(received)
    }
}

/// The delay before a feed is requested again. It also limits the restarts of an actor that keeps failing.
const RETRY: Duration = Duration::from_millis(250);

/// The time after which a request for a feed is given up, and made again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval of the renewals.
const REVIEW: Duration = Duration::from_secs(1);

/// The reviews after which a silent host is given up, while it holds shards and otherwise.
const SILENT_HOLDER: u32 = 10;
const SILENT_FORMER_HOLDER: u32 = 1;

/// The size of a host's events that is confirmed without waiting for a review, in bytes. It is an eighth of its window.
const CONFIRM_BYTES: u64 = 2 << 20;

/// The most feeds in one request.
const RENEWALS_MAX: usize = 4096;
