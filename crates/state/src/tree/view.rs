//! A copy of the tree at one revision, for reading.
//!
//! The *tree* is the keys seen as ZooKeeper sees its znodes: the key `a/b` is a child of `a`. The ZooKeeper gateway
//! answers reads from such a copy, on its own thread. A *directory* is a path that is no key itself, and exists only
//! because keys lie below it.

use std::hash::{Hash, Hasher};

use bytes::Bytes;

use super::{AccessList, Connection, Passwords, PathView, Permissions, ReadPath, Stat, TreeFault};
use crate::bounds::MAX_CHILDREN_BYTES;
use crate::keys::Keys;
use crate::types::{Revision, SessionId};
use crate::{Answer, Refused, TokenHash};

/// The tree at one revision. It shares its memory with the state, and does not change when the state does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tree {
    keys: Keys,
    passwords: Passwords,
    revision: Revision,
}

impl Hash for Tree {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.revision, self.keys.digest()).hash(hasher);
    }
}

impl Tree {
    pub(super) fn new(keys: Keys, passwords: Passwords, revision: Revision) -> Self {
        Self { keys, passwords, revision }
    }

    /// Returns the revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the metadata of a path, like ZooKeeper's `Stat`, if the path exists.
    #[must_use]
    pub fn stat(&self, key: &str) -> Option<Stat> {
        self.keys.stat(key)
    }

    /// Returns the value of a path. A directory has an empty one.
    #[must_use]
    pub fn value(&self, key: &str) -> Option<Bytes> {
        self.keys.nullable_value(key)
    }

    /// Returns the access list of a path. A directory is open to anyone.
    #[must_use]
    pub fn access(&self, key: &str) -> &AccessList {
        self.keys.access(key)
    }

    /// Returns the names of the children of a path, in no particular order.
    pub fn children<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.keys.children(key, "").map(|child| child.name)
    }

    /// Returns true if [`Stat::children_modified`] of this path shows every change of its children. That is not so for
    /// a directory, or for a key that was last written before the cluster first used the tree.
    #[must_use]
    pub fn counts_children(&self, key: &str) -> bool {
        self.keys.counts_children(key)
    }

    /// Returns the keys that a session owns.
    pub fn owned_by(&self, session: SessionId) -> impl Iterator<Item = &str> {
        self.keys.keys_of(session)
    }

    /// Returns the sessions that have a password, with which a ZooKeeper client resumes its session on a new
    /// connection.
    pub fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.passwords.sessions()
    }

    /// Returns the current connection of a session.
    #[must_use]
    pub fn connection(&self, session: SessionId) -> Option<Connection> {
        self.passwords.connection(session)
    }

    /// Returns true if a session lives and has the password with this hash.
    #[must_use]
    pub fn has_password(&self, session: SessionId, hash: &TokenHash) -> bool {
        self.passwords.admit(session, hash).is_some()
    }

    /// Returns the number of keys, without directories and without the root.
    #[must_use]
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Returns the number of keys that belong to sessions.
    #[must_use]
    pub fn owned_count(&self) -> usize {
        self.keys.owned_count()
    }

    /// Returns the approximate size of all keys in memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.keys.bytes()
    }

    /// Answers a query for one path.
    pub(crate) fn read(&self, ReadPath { key, caller, after }: &ReadPath) -> Answer {
        let Some(stat) = self.stat(key) else { return Answer::Refused(Refused::NotFound) };
        let access = self.access(key);
        if !access.allows(caller, Permissions::READ) {
            return Answer::Refused(Refused::Invalid(format!("cannot read {key:?}: {}", TreeFault::Forbidden)));
        }
        // The children are returned in pages. If they do not all fit, `next` is the last one that does, and the next
        // page begins after it.
        let (mut children, mut bytes, mut last, mut next) = (Vec::new(), 0, None, None);
        for child in self.keys.children(key, after) {
            bytes += child.name.len() + 8;
            if bytes > MAX_CHILDREN_BYTES {
                next = last;
                break;
            }
            children.push(child.name.to_owned());
            last = Some(child);
        }
        Answer::Path(Box::new(PathView {
            value: self.value(key),
            stat,
            access: access.allows(caller, Permissions::ADMIN).then(|| access.clone()),
            children,
            next: next.map(|child| child.position()),
            at: self.revision,
        }))
    }
}
