//! Facts that gossip carries in addition to the member table: node tags, leave messages and the current master.
//!
//! The member table says only which nodes are alive. Everything else about a node, such as its label and its HTTP
//! address, is in its *tags*, a small map of strings.
//!
//! foca is the library that implements SWIM, and the *engine* is our state machine around it. Each fact is a small
//! *item* with a version, which foca attaches to its packets. foca passes each received item to `receive_item`. There,
//! `post` stores the item if it is new, and `reserve` decides whether foca's queue has room to pass it on. The engine
//! later collects the news from fields such as `changed`. Push-pull, the periodic exchange of member tables between two
//! nodes, delivers the items that gossip lost.
//!
//! A *process* is one incarnation of a node, and an `Identity` (often called `name`) is foca's name for a process. When
//! a member is forgotten, its last identity stays as a *tombstone*, so that late gossip cannot bring it back.
//!
//! # Invariants
//!
//! * A stored version, epoch or incarnation never decreases.
//! * No received item causes an error in foca, which would drop the rest of the packet. Invalid items are counted and
//!   ignored.
//! * The tags of at most [`MAX_OWNERS`] nodes are stored, and as many leave messages.
//! * An item about a process with a tombstone is not passed on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tenure_protocol::wire::{self, WireError};
use tenure_protocol::{Epoch, Incarnation, NodeId};

use crate::identity::Identity;
use crate::interner::{Interner, intern};
use crate::member::{LOG_TAG, MAX_TAGS, Tags};
use crate::tombstones::{Tombstone, Tombstones};

/// A fact that gossip carries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Item {
    /// The current master. If lost, push-pull delivers it. An old one has a lower epoch and is ignored.
    Master {
        /// Its epoch.
        epoch: Epoch,
        /// The master.
        node: NodeId,
    },
    /// The tags of a node. If lost, another node asks for them. Old ones have a lower version.
    Tags {
        /// The node that the tags describe.
        node: NodeId,
        /// The process that set them.
        incarnation: Incarnation,
        /// The version of the tags, counted from one in each process.
        version: u64,
        /// The encoded tags.
        tags: Bytes,
    },
    /// The leave message of a node. If lost, the others mistake its shutdown for a crash. A repetition changes nothing.
    Leave {
        /// The node that leaves.
        node: NodeId,
        /// The process that ends.
        incarnation: Incarnation,
    },
    /// An operator has removed a node, so it is forgotten as soon as it is absent. If lost, or ignored by a release
    /// before 0.8, the node is forgotten after the usual time. A repetition changes nothing.
    Removed {
        /// The identity of the node at its removal.
        name: Identity,
    },
}

/// The facts that are still relevant.
#[derive(Debug, Default)]
pub(crate) struct Broadcasts {
    /// The master with the highest epoch that this node has heard of.
    pub(crate) master: Option<(Epoch, NodeId)>,
    /// Nodes whose tags have changed since the engine last read this set.
    pub(crate) changed: BTreeSet<NodeId>,
    /// Nodes whose leave message has arrived since the engine last read this set.
    pub(crate) new_leave_messages: BTreeSet<NodeId>,
    /// True if the master has changed since the engine last read this flag.
    pub(crate) is_master_news: bool,
    /// Number of items that could not be decoded.
    pub(crate) malformed: u64,
    /// Identities whose removal has arrived since the engine last read this list.
    pub(crate) removals: Vec<Identity>,
    /// Number of items in foca's queue. The engine sets it before it passes items to foca.
    pub(crate) backlog: usize,
    /// True if a new item was not passed on since the engine last read this flag.
    pub(crate) has_withheld: bool,
    /// The tombstones of absent nodes that the member table no longer lists.
    pub(crate) tombstones: Tombstones,
    /// A cache through which the many engines of a simulation share equal tags, to save memory.
    pub(crate) interner: Option<Arc<Interner<Bytes, Tagged>>>,
    /// The latest process of each node that an operator has removed.
    removed: BTreeMap<NodeId, Incarnation>,
    tags: BTreeMap<NodeId, Arc<Tagged>>,
    /// The latest process of each node that has sent a leave message.
    leaving: BTreeMap<NodeId, Incarnation>,
}

/// The tags of one process, decoded and as an item.
#[derive(Debug)]
pub(crate) struct Tagged {
    incarnation: Incarnation,
    version: u64,
    tags: Arc<Tags>,
    item: Bytes,
}

/// The broadcasts, shared by foca and the engine. Both run on one thread, so the lock is never contended.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedBroadcasts(Arc<Mutex<Broadcasts>>);

/// Identifies items of which a newer one replaces an older one in foca's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BroadcastKey {
    Master,
    Tags(NodeId),
    Leave(NodeId),
    Removed(NodeId),
}

impl SharedBroadcasts {
    /// Locks the broadcasts.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Broadcasts> {
        self.0.lock()
    }
}

impl foca::BroadcastHandler<Identity> for SharedBroadcasts {
    type Key = BroadcastKey;
    type Error = !;

    fn receive_item(&mut self, data: &[u8], _: Option<&Identity>) -> Result<Option<BroadcastKey>, !> {
        let mut broadcasts = self.lock();
        let key = broadcasts.post(data);
        // foca passes an item on to other nodes if this returns its key.
        Ok(key.filter(|key| broadcasts.reserve(*key)))
    }
}

impl foca::Invalidates for BroadcastKey {
    fn invalidates(&self, other: &Self) -> bool {
        self == other
    }
}

impl Broadcasts {
    /// Adds an encoded item. Returns its key if the item is new, and so worth passing on.
    pub(crate) fn post(&mut self, data: &[u8]) -> Option<BroadcastKey> {
        match wire::decode(data, MAX_ITEM) {
            Ok(Item::Tags { node, incarnation, .. }) if self.has_tombstone(node, incarnation) => None,
            Ok(Item::Removed { name }) => self.post_removed(name),
            Ok(Item::Master { epoch, node }) => self.post_master(epoch, node),
            Ok(Item::Tags { node, incarnation, version, tags }) => {
                self.post_tags(node, incarnation, version, &tags, data)
            }
            Ok(Item::Leave { node, incarnation }) => self.post_leave(node, incarnation),
            Err(_) => {
                self.malformed += 1;
                None
            }
        }
    }

    /// Forgets a node.
    pub(crate) fn remove(&mut self, node: NodeId) {
        self.tags.remove(&node);
        self.leaving.remove(&node);
        self.removed.remove(&node);
    }

    /// Forgets a node, and keeps a tombstone for this identity.
    pub(crate) fn bury(&mut self, name: &Identity) {
        let has_left = self.has_left(name.node, name.incarnation);
        let tombstone = if has_left { Tombstone::left(name.incarnation) } else { Tombstone::down(name) };
        self.tombstones.insert(name.node, tombstone);
        self.remove(name.node);
    }

    /// Forgets a node of which only the leave message is known, and keeps a tombstone.
    pub(crate) fn bury_left(&mut self, node: NodeId) {
        if let Some(incarnation) = self.leaving.get(&node) {
            self.tombstones.insert(node, Tombstone::left(*incarnation));
        }
        self.remove(node);
    }

    /// Returns true if an operator has removed this process of the node, or a later one.
    pub(crate) fn is_removed(&self, name: &Identity) -> bool {
        self.removed.get(&name.node).is_some_and(|last| *last >= name.incarnation)
    }

    /// Returns true if the latest tags of the node say that it stores the replicated log.
    pub(crate) fn holds_log(&self, node: NodeId) -> bool {
        self.tags.get(&node).is_some_and(|tagged| tagged.tags.contains_key(LOG_TAG))
    }

    /// Returns the tags of this process of the node, if they have arrived.
    pub(crate) fn tags(&self, node: NodeId, incarnation: Incarnation) -> Option<Arc<Tags>> {
        self.tags.get(&node).filter(|tagged| tagged.incarnation == incarnation).map(|tagged| tagged.tags.clone())
    }

    /// Returns the version of the tags of this process of the node, or zero if none arrived. If the tags of a later
    /// process are stored, the result is `u64::MAX`.
    pub(crate) fn tags_version(&self, node: NodeId, incarnation: Incarnation) -> u64 {
        match self.tags.get(&node) {
            Some(tagged) if tagged.incarnation == incarnation => tagged.version,
            Some(tagged) if tagged.incarnation > incarnation => u64::MAX,
            _ => 0,
        }
    }

    /// Returns the encoded item with the node's tags.
    pub(crate) fn tags_item(&self, node: NodeId) -> Option<Bytes> {
        self.tags.get(&node).map(|tagged| tagged.item.clone())
    }

    /// Returns true if this process of the node, or a later one, has sent a leave message.
    pub(crate) fn is_leaving(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.leaving.get(&node).is_some_and(|last| *last >= incarnation)
    }

    /// Returns true if exactly this process of the node has sent the last leave message.
    pub(crate) fn has_left(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.leaving.get(&node) == Some(&incarnation)
    }

    fn has_tombstone(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.tombstones.get(node).is_some_and(|tombstone| tombstone.incarnation >= incarnation)
    }

    /// Counts a new item in `backlog` and returns true if foca's queue has capacity for it. The queue is limited
    /// because foca walks it for every packet, and sends each item many times. Push-pull spreads a large number of
    /// items at a lower cost.
    fn reserve(&mut self, key: BroadcastKey) -> bool {
        let fits = match key {
            BroadcastKey::Master => true,
            BroadcastKey::Tags(node) if !self.holds_log(node) => self.backlog < TAGS_BACKLOG,
            BroadcastKey::Tags(_) | BroadcastKey::Leave(_) | BroadcastKey::Removed(_) => self.backlog < MAX_BACKLOG,
        };
        self.backlog += usize::from(fits);
        self.has_withheld |= !fits;
        fits
    }

    fn post_removed(&mut self, name: Identity) -> Option<BroadcastKey> {
        if self.is_removed(&name) || self.has_tombstone(name.node, name.incarnation) || self.removed.len() >= MAX_OWNERS
        {
            return None;
        }
        self.removed.insert(name.node, name.incarnation);
        self.removals.push(name);
        Some(BroadcastKey::Removed(name.node))
    }

    fn post_master(&mut self, epoch: Epoch, node: NodeId) -> Option<BroadcastKey> {
        if self.master.is_some_and(|(known, _)| known >= epoch) {
            return None;
        }
        self.master = Some((epoch, node));
        self.is_master_news = true;
        Some(BroadcastKey::Master)
    }

    fn post_tags(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        version: u64,
        encoded: &[u8],
        item: &[u8],
    ) -> Option<BroadcastKey> {
        let is_old =
            self.tags.get(&node).is_some_and(|known| (known.incarnation, known.version) >= (incarnation, version));
        if is_old || (!self.tags.contains_key(&node) && self.tags.len() >= MAX_OWNERS) {
            return None;
        }
        let Ok(tags) = wire::decode::<Tags>(encoded, MAX_TAGS) else {
            self.malformed += 1;
            return None;
        };
        let item = Bytes::copy_from_slice(item);
        let tagged = Tagged { incarnation, version, tags: Arc::new(tags), item: item.clone() };
        self.tags.insert(node, intern(self.interner.as_deref(), item, tagged));
        self.changed.insert(node);
        Some(BroadcastKey::Tags(node))
    }

    fn post_leave(&mut self, node: NodeId, incarnation: Incarnation) -> Option<BroadcastKey> {
        if self.has_tombstone(node, incarnation) {
            // The process is already forgotten. Its tombstone only records that it has left instead of crashing.
            self.tombstones.insert(node, Tombstone::left(incarnation));
            return None;
        }
        let is_full = !self.leaving.contains_key(&node) && self.leaving.len() >= MAX_OWNERS;
        if is_full || self.is_leaving(node, incarnation) {
            return None;
        }
        self.leaving.insert(node, incarnation);
        self.new_leave_messages.insert(node);
        Some(BroadcastKey::Leave(node))
    }
}

/// Encodes an item.
///
/// # Errors
///
/// [`WireError::TooLong`] beyond [`MAX_ITEM`].
pub(crate) fn item(item: &Item) -> Result<Bytes, WireError> {
    wire::encode(item, MAX_ITEM).map(Bytes::from)
}

/// Encodes a node's tags.
///
/// # Errors
///
/// [`WireError::TooLong`] beyond [`MAX_TAGS`].
pub(crate) fn encode_tags(tags: &Tags) -> Result<Bytes, WireError> {
    wire::encode(tags, MAX_TAGS).map(Bytes::from)
}

/// Maximum size of an encoded item in bytes: the longest tags and the fields around them. foca would keep an item
/// forever, and never send it, if it were too long for a packet. This limit is far below that.
const MAX_ITEM: usize = MAX_TAGS + 64;

/// Maximum number of nodes whose tags are stored, and of nodes with a leave message.
const MAX_OWNERS: usize = 16_384;

/// The length of foca's queue at which the tags of members without the log are no longer passed on.
pub(crate) const TAGS_BACKLOG: usize = 24;

/// The length of foca's queue at which only the master is still passed on.
const MAX_BACKLOG: usize = 256;

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn tags(version: u64, incarnation: u64, label: &str) -> Bytes {
        let tags = encode_tags(&Tags::from([("label".into(), label.into())])).unwrap();
        item(&Item::Tags { node: NodeId(1), incarnation: Incarnation(incarnation), version, tags }).unwrap()
    }

    #[test]
    fn only_news_spreads_on() {
        let mut broadcasts = Broadcasts::default();
        assert_eq!(broadcasts.post(&tags(1, 5, "old")), Some(BroadcastKey::Tags(NodeId(1))));
        assert_eq!(broadcasts.post(&tags(1, 5, "old")), None);
        assert_eq!(broadcasts.post(&tags(2, 5, "new")), Some(BroadcastKey::Tags(NodeId(1))));
        assert_eq!(broadcasts.post(&tags(9, 4, "earlier run")), None);
        assert_eq!(broadcasts.tags(NodeId(1), Incarnation(5)).unwrap()["label"], "new");
        assert_eq!(broadcasts.tags(NodeId(1), Incarnation(6)), None);
    }

    #[test]
    fn the_master_of_the_highest_epoch_stands() {
        let mut broadcasts = Broadcasts::default();
        let master = |epoch, node| item(&Item::Master { epoch: Epoch(epoch), node: NodeId(node) }).unwrap();
        assert!(broadcasts.post(&master(3, 1)).is_some());
        assert!(broadcasts.post(&master(2, 2)).is_none());
        assert!(broadcasts.post(&master(3, 2)).is_none());
        assert_eq!(broadcasts.master, Some((Epoch(3), NodeId(1))));
    }

    #[test]
    fn noise_is_counted_and_never_an_error() {
        let mut broadcasts = Broadcasts::default();
        assert_eq!(broadcasts.post(b"noise"), None);
        let bad =
            Item::Tags { node: NodeId(1), incarnation: Incarnation(1), version: 1, tags: Bytes::from_static(b"x") };
        assert_eq!(broadcasts.post(&item(&bad).unwrap()), None);
        assert_eq!(broadcasts.malformed, 2);
    }

    #[test]
    fn tags_that_are_too_long_are_refused() {
        let long = Tags::from([("label".into(), "x".repeat(MAX_TAGS))]);
        assert_matches!(encode_tags(&long), Err(WireError::TooLong { .. }));
    }

    #[test]
    fn the_longest_tags_still_make_an_item() {
        let node = NodeId(u64::MAX);
        let tags = Bytes::from(vec![0; MAX_TAGS]);
        assert!(item(&Item::Tags { node, incarnation: Incarnation(u64::MAX), version: u64::MAX, tags }).is_ok());
    }
}
