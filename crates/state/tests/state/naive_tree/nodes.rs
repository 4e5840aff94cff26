//! The keys of the simple tree. The events and counts of a write follow from the paths before and after it.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::NaiveTree;
use tenure_state::types::{ClusterTime, UnixTime};
use tenure_state::{
    AccessList, CONTAINER_GRACE, Caller, Life, PathEvent, Permissions, Stat, TreeChange, Value, is_name, is_path,
};

/// A key, or a directory in the form of one.
#[derive(Clone, Default)]
pub struct Node {
    /// The value.
    pub value: Option<Bytes>,
    /// The history. The size and the number of children are valid only in a copy from [`NaiveTree::node`].
    pub stat: Stat,
    /// The access list.
    pub access: AccessList,
    pub(super) expires: Option<ClusterTime>,
    pub(super) written: ClusterTime,
    /// True if the key counts its children. Directories and keys that are older than the root do not.
    pub(super) is_recorded: bool,
}

impl NaiveTree {
    /// Returns the root, all keys and all directories.
    pub fn paths(&self) -> BTreeSet<&str> {
        let folders = self.nodes.keys().flat_map(|key| key.match_indices('/').map(|(end, _)| &key[..end]));
        self.nodes.keys().map(String::as_str).chain(folders).chain([""]).collect()
    }

    /// Returns a path, if it exists.
    pub fn find(&self, key: &str) -> Option<Node> {
        self.exists(key).then(|| self.node(key))
    }

    /// Returns the names of the children of a path, sorted.
    pub fn children(&self, key: &str) -> Vec<&str> {
        let prefix = child_of(key, "");
        let names = self.nodes.keys().filter_map(|key| key.strip_prefix(&prefix)?.split('/').next());
        names.filter(|name| is_name(name)).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns a key as plain reads see it.
    pub fn plain(&self, key: &str) -> Option<Value> {
        let node = self.nodes.get(key).filter(|_| !key.is_empty() && self.is_open(key, Permissions::READ))?;
        Some(Value {
            value: node.value.clone().unwrap_or_default(),
            created: node.stat.created,
            modified: node.stat.modified,
            owner: if let Life::Session(owner) = node.stat.life { Some(owner) } else { None },
            expires: node.expires,
        })
    }

    /// Returns true if a path gives this permission to anyone.
    pub fn is_open(&self, key: &str, permission: Permissions) -> bool {
        self.nodes.get(key).is_none_or(|node| node.access.allows(&Caller::ANYONE, permission))
    }

    /// Returns true if a path is a key, and not a directory.
    pub fn is_key(&self, key: &str) -> bool {
        self.nodes.contains_key(key)
    }

    pub(super) fn exists(&self, key: &str) -> bool {
        key.is_empty() || self.is_key(key) || self.first_below(key).is_some()
    }

    pub(super) fn first_below(&self, key: &str) -> Option<&Node> {
        let is_below = |other: &str| other.strip_prefix(key).is_some_and(|rest| rest.starts_with('/'));
        self.nodes.iter().find(|(other, _)| is_below(other)).map(|(_, node)| node)
    }

    /// Returns a path with its whole history. One that does not count its children takes it from those that it has.
    pub(super) fn node(&self, key: &str) -> Node {
        let mut node = self.nodes.get(key).cloned().unwrap_or(Node { value: Some(Bytes::new()), ..Node::default() });
        let children = self.children(key);
        node.stat.children = children.len() as u32;
        node.stat.len = node.value.as_ref().map_or(0, |value| value.len() as u32);
        if !node.is_recorded {
            let keys = children.iter().map(|name| child_of(key, name));
            let firsts = keys.filter_map(|key| self.nodes.get(&key).or(self.first_below(&key)));
            node.stat.children_modified = firsts.map(|first| first.stat.created).fold(node.stat.created, Ord::max);
            let digits = children.iter().filter_map(|name| name.get(name.len().checked_sub(10)?..));
            let numbers = digits.filter_map(|digits| digits.parse::<u64>().ok()).map(|number| number + 1);
            node.stat.children_created = numbers.fold(children.len() as u64, u64::max);
        }
        node
    }

    /// Returns a path as a key that counts its children.
    pub(super) fn recorded(&self, key: &str) -> Node {
        let mut node = Node { is_recorded: self.date_ahead_ms.is_some(), ..self.node(key) };
        if !self.is_key(key) {
            (node.stat.created, node.stat.modified) = (self.revision, self.revision);
        }
        node
    }

    /// Returns a path after its value was set.
    pub(super) fn rewritten(&self, key: &str, value: Option<Bytes>) -> Node {
        let mut node = Node { value, written: self.time, ..self.recorded(key) };
        node.stat.modified = self.revision;
        if let Some(ahead_ms) = self.date_ahead_ms {
            node.stat.modified_at = UnixTime(self.time.0.wrapping_add(ahead_ms));
            node.stat.version += u32::from(self.is_key(key) || node.stat.children > 0);
            if !self.is_key(key) {
                (node.stat.created_at, node.stat.children_modified) = (node.stat.modified_at, self.revision);
            }
        }
        node
    }

    /// Replaces a path that exists, which is no event of the tree.
    pub(super) fn replace(&mut self, key: &str, node: Node) {
        let was_seen = self.plain(key).is_some();
        self.nodes.insert(key.into(), node);
        if was_seen != self.plain(key).is_some() {
            self.touched.insert(key.into());
        }
    }

    /// Sets or removes a key.
    pub(super) fn write(&mut self, key: &str, node: Option<Node>) {
        let before = self.clone();
        let access = node.as_ref().or(self.nodes.get(key)).map(|node| node.access.clone()).unwrap_or_default();
        let is_removed = node.is_none();
        match node {
            Some(node) => self.nodes.insert(key.into(), node),
            None => self.nodes.remove(key),
        };
        self.touched.insert(key.into());
        self.update_expiry(key);
        let mut line: Vec<&str> = key.match_indices('/').map(|(end, _)| &key[..end]).chain([key]).collect();
        if is_removed {
            line.reverse();
        }
        for path in line.iter().copied().filter(|path| is_path(path) && before.date_ahead_ms.is_some()) {
            let event = match (before.exists(path), self.exists(path)) {
                (false, true) => PathEvent::Created,
                (true, false) => PathEvent::Deleted,
                _ if path == key => PathEvent::Changed,
                _ => continue,
            };
            let access = if path == key { access.clone() } else { AccessList::OPEN };
            self.events.push((self.revision, TreeChange::Path { key: path.into(), event, access }));
        }
        for parent in line.into_iter().chain([""]).filter(|parent| *parent != key) {
            let (had, has) = (before.children(parent).len(), self.children(parent).len());
            if let Some(node) = self.nodes.get_mut(parent).filter(|node| node.is_recorded && had != has) {
                node.stat.children_modified = self.revision;
                node.stat.children_created += u64::from(has > had);
                self.update_expiry(parent);
            }
        }
    }

    fn update_expiry(&mut self, key: &str) {
        let is_empty = self.children(key).is_empty();
        let Some(node) = self.nodes.get_mut(key) else { return };
        node.expires = match node.stat.life {
            Life::Lasting | Life::Session(_) => node.expires,
            Life::Idle(ttl) if is_empty => Some(node.written + ttl),
            Life::Container if is_empty && node.stat.children_created > 0 => {
                node.expires.or(Some(self.time + CONTAINER_GRACE))
            }
            Life::Idle(_) | Life::Container => None,
        };
    }
}

/// Returns the key of a child.
fn child_of(key: &str, name: &str) -> String {
    if key.is_empty() { name.to_owned() } else { format!("{key}/{name}") }
}
