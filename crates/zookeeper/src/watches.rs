//! Watches: the connections that want an event when a znode changes.
//!
//! A znode is ZooKeeper's name for a node of the tree, and is stored as a key. Suppose that a client reads `/config`
//! and sets a watch. The gateway adds the watch to this table. When the znode changes, `fire` returns the connections
//! to notify, and removes the watches that fire only once.
//!
//! # Invariants
//!
//! * A connection gets one event for a change, however many of its watches it fires.
//! * `by_key` and `by_connection` hold the same pairs, and no empty entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_state::parent_of;

use crate::gateway::ConnectionId;
use crate::wire::EventKind;

/// The watches of all connections.
#[derive(Debug, Default)]
pub(crate) struct WatchTable {
    by_key: BTreeMap<Arc<str>, BTreeMap<ConnectionId, WatchKinds>>,
    by_connection: BTreeMap<ConnectionId, WatchedKeys>,
}

/// A set of kinds of watch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WatchKinds(u8);

/// The keys that one connection watches.
#[derive(Debug, Default)]
struct WatchedKeys {
    keys: BTreeSet<Arc<str>>,
    /// The approximate memory of these watches.
    bytes: usize,
}

impl WatchKinds {
    /// Fires once, when the znode is created, set or removed.
    pub(crate) const DATA: Self = Self(1);
    /// Fires once, when a child is created or removed, or the znode is removed.
    pub(crate) const CHILDREN: Self = Self(2);
    /// Fires for the changes of both `DATA` and `CHILDREN`, and stays.
    pub(crate) const PERSISTENT: Self = Self(4);
    /// Fires when the znode or one below it is created, set or removed, and stays.
    pub(crate) const RECURSIVE: Self = Self(8);

    /// Returns the kinds for their number in `removeWatches`. The numbers 4 and 5 come from ZooKeeper 3.9.
    pub(crate) fn numbered(number: i32) -> Option<Self> {
        // The numbers begin at 1, and 3 means any kind.
        let all = [Self::CHILDREN, Self::DATA, Self(u8::MAX), Self::PERSISTENT, Self::RECURSIVE];
        all.get(usize::try_from(number).ok()?.checked_sub(1)?).copied()
    }

    fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl WatchTable {
    pub(crate) fn add(&mut self, connection: ConnectionId, key: &str, kinds: WatchKinds) {
        let key = self.by_key.get_key_value(key).map_or_else(|| Arc::from(key), |(key, _)| key.clone());
        self.by_key.entry(key.clone()).or_default().entry(connection).or_default().0 |= kinds.0;
        let (watched, bytes) = (self.by_connection.entry(connection).or_default(), weight(&key));
        if watched.keys.insert(key) {
            watched.bytes += bytes;
        }
    }

    /// Returns true if a connection has a watch of one of these kinds.
    pub(crate) fn has(&self, connection: ConnectionId, key: &str, kinds: WatchKinds) -> bool {
        self.by_key.get(key).and_then(|all| all.get(&connection)).is_some_and(|set| set.intersects(kinds))
    }

    pub(crate) fn remove(&mut self, connection: ConnectionId, key: &str, kinds: WatchKinds) {
        let Some(set) = self.by_key.get_mut(key).and_then(|all| all.get_mut(&connection)) else { return };
        set.0 &= !kinds.0;
        if *set != WatchKinds::default() {
            return;
        }
        self.unlist(connection, key);
        if let Some(watched) = self.by_connection.get_mut(&connection) {
            watched.keys.remove(key);
            watched.bytes -= weight(key);
            if watched.keys.is_empty() {
                self.by_connection.remove(&connection);
            }
        }
    }

    /// Removes all watches of a connection.
    pub(crate) fn forget(&mut self, connection: ConnectionId) {
        for key in self.by_connection.remove(&connection).unwrap_or_default().keys {
            self.unlist(connection, &key);
        }
    }

    /// Fires the watches for a change of a key. Returns their connections.
    pub(crate) fn fire(&mut self, key: &str, event: EventKind) -> BTreeSet<ConnectionId> {
        let (once, persistent) = match event {
            EventKind::Created | EventKind::DataChanged => {
                (WatchKinds::DATA, WatchKinds(WatchKinds::PERSISTENT.0 | WatchKinds::RECURSIVE.0))
            }
            EventKind::Deleted => (
                WatchKinds(WatchKinds::DATA.0 | WatchKinds::CHILDREN.0),
                WatchKinds(WatchKinds::PERSISTENT.0 | WatchKinds::RECURSIVE.0),
            ),
            EventKind::ChildrenChanged => (WatchKinds::CHILDREN, WatchKinds::PERSISTENT),
        };
        let mut fired: BTreeSet<_> = self.watching(key, persistent).collect();
        let mut ancestor = key;
        while event != EventKind::ChildrenChanged && !ancestor.is_empty() {
            ancestor = parent_of(ancestor);
            fired.extend(self.watching(ancestor, WatchKinds::RECURSIVE));
        }
        for connection in self.watching(key, once).collect::<Vec<_>>() {
            self.remove(connection, key, once);
            fired.insert(connection);
        }
        fired
    }

    /// Returns true if no connection has a watch.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Returns the approximate memory of the watches of a connection, in bytes.
    pub(crate) fn bytes_of(&self, connection: ConnectionId) -> usize {
        self.by_connection.get(&connection).map_or(0, |watched| watched.bytes)
    }

    /// Returns the numbers of connections that watch, of watched keys, and of watches.
    pub(crate) fn counts(&self) -> (usize, usize, usize) {
        let watches = self.by_connection.values().map(|watched| watched.keys.len()).sum();
        (self.by_connection.len(), self.by_key.len(), watches)
    }

    /// Returns the keys that a connection watches.
    pub(crate) fn keys_of(&self, connection: ConnectionId) -> impl Iterator<Item = &str> {
        self.by_connection.get(&connection).into_iter().flat_map(|watched| watched.keys.iter().map(AsRef::as_ref))
    }

    /// Returns the watched keys, each with the connections that watch it.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, impl Iterator<Item = ConnectionId>)> {
        self.by_key.iter().map(|(key, connections)| (&**key, connections.keys().copied()))
    }

    fn watching(&self, key: &str, kinds: WatchKinds) -> impl Iterator<Item = ConnectionId> {
        let all = self.by_key.get(key).into_iter().flatten();
        all.filter(move |(_, set)| set.intersects(kinds)).map(|(connection, _)| *connection)
    }

    /// Removes a connection from the entry of a key in `by_key`.
    fn unlist(&mut self, connection: ConnectionId, key: &str) {
        let Some(all) = self.by_key.get_mut(key) else { return };
        all.remove(&connection);
        if all.is_empty() {
            self.by_key.remove(key);
        }
    }
}

/// Returns the approximate memory of a watch in both tables, in bytes.
fn weight(key: &str) -> usize {
    256 + key.len()
}
