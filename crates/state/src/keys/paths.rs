//! Keys as paths of the tree: their attributes, their children, and the effects of a write on the paths above it.
//!
//! The *tree* is ZooKeeper's data model, offered as a second view of the ordinary keys (see the module `tree`). A
//! *plain* read or write is one through Tenure's own key API, which knows nothing of paths. Suppose that a plain write
//! creates the key `a/b`. A ZooKeeper client must then see one more child of `a`, and its watch on `a` must fire. So
//! writes of both kinds call the methods in this file.
//!
//! The root is stored under the empty key, which plain reads and writes never see. A path that has keys below it, but
//! is not a key itself, is a *directory*. For example, if only the key `a/b` exists, `a` is a directory.
//!
//! `Keys` calls `before_store` and `after_removal` around each write. They report the changed paths, and update the
//! parent through `count_in_parent`. `is_name` and `is_path` check ZooKeeper's rules for names, because a plain key
//! such as `a//b` is not in the tree. Each `is_on(Bug::…)` is a deliberate bug that only tests switch on.
//!
//! # Invariants
//!
//! * A key that was written after the root was created has attributes.
//! * [`Attributes::children`] is the number of names that [`Keys::children`] returns. The state counts them with each
//!   write, so the clients that create children of one parent do not conflict.
//! * A container, which is removed after its last child, and an idle key, which is removed if it is not written for
//!   some time, have an expiry only while they have no children.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Keys, StoredValue, Value};
use crate::bounds::ATTRIBUTE_BYTES;
use crate::digest::{Tag, fingerprint};
use crate::mutants::{Bug, is_on};
use crate::types::{ClusterTime, Revision, UnixTime};
use crate::{
    AccessList, CONTAINER_GRACE, Caller, ClusterChange, Life, PathEvent, Permissions, Refused, Stat, TreeChange,
    is_name, is_own, is_path, parent_of,
};

/// The facts that the tree records about a key, in addition to its [`Value`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attributes {
    /// The version of the value, which grows with each write, as in ZooKeeper.
    pub(super) version: u32,
    pub(super) created_at: UnixTime,
    pub(super) modified_at: UnixTime,
    /// The cluster time of the last write, from which an idle key's time counts.
    pub(super) written: ClusterTime,
    /// True if the value is absent rather than empty.
    pub(super) is_null: bool,
    /// The condition for the key's automatic removal. It is never [`Life::Session`], because the owning session is
    /// stored in the `Value`.
    pub(super) life: Life,
    pub(super) access: AccessList,
    pub(super) access_version: u32,
    pub(super) children: u32,
    /// The count of created children, which numbers the next sequential child.
    pub(super) children_created: u64,
    /// The revision at which a child was last created or removed.
    pub(super) children_modified: Revision,
}

/// The revision and the time of a write, and the receiver of its changes.
pub(super) struct PathWrite<'a> {
    pub(super) revision: Revision,
    pub(super) time: ClusterTime,
    pub(super) changes: &'a mut Vec<ClusterChange>,
}

/// A child of a path.
#[derive(Clone, Copy)]
pub(crate) struct PathChild<'a> {
    pub(crate) name: &'a str,
    is_directory: bool,
    /// The revision that created the key, or the first key in the directory.
    created: Revision,
}

impl Keys {
    /// Creates the root unless it exists, and records how far the wall clock (`date`) is ahead of cluster time. A plain
    /// write carries no date, so it computes one from this offset.
    pub(crate) fn ensure_root(&mut self, date: UnixTime, time: ClusterTime) {
        // The offset is `None` until the root exists.
        if self.date_ahead_ms.replace(date.0.wrapping_sub(time.0)).is_none() {
            let attributes = self.attributes_of("");
            self.set("".into(), Value::empty(Revision(0)), Some(attributes));
        }
    }

    /// Returns true if the root exists.
    pub(super) fn has_tree(&self) -> bool {
        self.date_ahead_ms.is_some()
    }

    /// Returns the revisions, versions and sizes of a path, as in ZooKeeper's `Stat`, if the path exists.
    pub(crate) fn stat(&self, key: &str) -> Option<Stat> {
        match self.values.get(key) {
            Some(StoredValue { value, attributes: Some(attributes), .. }) => Some(attributes.stat(value)),
            Some(StoredValue { value, .. }) => Some(self.attributes_of(key).stat(value)),
            None => self.exists(key).then(|| self.attributes_of(key).stat(&Value::empty(Revision(0)))),
        }
    }

    /// Returns the value of a path, or `None` if it was set to null, which ZooKeeper allows. A directory's value is
    /// empty.
    pub(crate) fn nullable_value(&self, key: &str) -> Option<Bytes> {
        let Some(stored) = self.values.get(key) else { return Some(Bytes::new()) };
        stored.attributes.as_ref().is_none_or(|attributes| !attributes.is_null).then(|| stored.value.value.clone())
    }

    /// Returns the access list of a path.
    pub(crate) fn access(&self, key: &str) -> &AccessList {
        self.values.get(key).map_or(&OPEN, StoredValue::access)
    }

    /// Returns true if the changes of the children of this path are recorded.
    pub(crate) fn counts_children(&self, key: &str) -> bool {
        self.values.get(key).is_some_and(|stored| stored.attributes.is_some())
    }

    /// Returns the children of a path that come after a [position](PathChild::position). The keys below a child are
    /// skipped with one search.
    pub(crate) fn children<'a>(&'a self, key: &str, after: &str) -> impl Iterator<Item = PathChild<'a>> + use<'a> {
        let prefix = if key.is_empty() { String::new() } else { format!("{key}/") };
        // The keys are sorted. For the path `a` with the keys `a/b`, `a/c/1`, `a/c/2` and `a/d`, the scan returns `b`,
        // finds the directory `c` at `a/c/1`, and jumps to `a/d`. A position such as `c/` continues with the same jump.
        let mut rest = match after.strip_suffix('/') {
            Some(directory) => self.keys_from(Bound::Included(&after_directory(&prefix, directory))),
            None => self.keys_from(Bound::Excluded(&format!("{prefix}{after}"))),
        };
        std::iter::from_fn(move || {
            loop {
                let (key, stored) = rest.next()?;
                let below = key.strip_prefix(&prefix)?;
                let (name, is_directory) = below.split_once('/').map_or((below, false), |(name, _)| (name, true));
                if is_directory {
                    rest = self.keys_from(Bound::Included(&after_directory(&prefix, name)));
                }
                // A child that is a key itself was already returned for that key, which sorts before the keys below it.
                if is_name(name) && !(is_directory && self.values.contains_key(&key[..prefix.len() + name.len()])) {
                    return Some(PathChild { name, is_directory, created: stored.value.created });
                }
            }
        })
    }

    /// Returns true if a path is a key or a directory.
    pub(super) fn exists(&self, key: &str) -> bool {
        key.is_empty() || self.values.contains_key(key) || self.has_keys_below(key)
    }

    pub(super) fn has_keys_below(&self, key: &str) -> bool {
        let prefix = format!("{key}/");
        self.keys_from(Bound::Included(&prefix)).next().is_some_and(|(next, _)| next.starts_with(&prefix))
    }

    /// Returns the attributes of a path. If it has none, they are derived from its children.
    pub(super) fn attributes_of(&self, key: &str) -> Attributes {
        let stored = self.values.get(key);
        if let Some(attributes) = stored.and_then(|stored| stored.attributes.as_deref()) {
            return attributes.clone();
        }
        let children_modified = stored.map_or(Revision(0), |stored| stored.value.created);
        let mut attributes = Attributes { children_modified, ..Attributes::default() };
        let mut next_number = 0;
        for child in self.children(key, "") {
            attributes.count_child(PathEvent::Created, child.created.max(attributes.children_modified));
            next_number = number_of(child.name).map_or(0, |number| number + 1).max(next_number);
        }
        // `children_created` numbers the next sequential child. The path may have lost that count, when its key was
        // removed and it became a directory. New children must still sort after the present ones.
        attributes.children_created = attributes.children_created.max(next_number);
        attributes
    }

    /// Returns the attributes of a key after its value was set. The key may be new.
    pub(super) fn rewritten(&self, key: &str, writing: &PathWrite<'_>) -> Attributes {
        let date = UnixTime(writing.time.0.wrapping_add(self.date_ahead_ms.unwrap_or_default()));
        let mut attributes = Attributes { modified_at: date, written: writing.time, ..self.attributes_of(key) };
        // A directory already exists for clients of the tree, so its first value counts as a change, too.
        if self.values.contains_key(key) || attributes.children > 0 {
            attributes.version = attributes.version.wrapping_add(1);
        }
        if !self.values.contains_key(key) {
            (attributes.created_at, attributes.children_modified) = (date, writing.revision);
        }
        attributes
    }

    /// Refuses a plain read or write unless the access list allows it to anyone. A write of a new key needs the
    /// permission of the nearest path above it.
    pub(super) fn require_open(&self, key: &str, permission: Permissions) -> Result<(), Refused> {
        if !self.has_tree() || is_on(Bug::PlainIgnoresAccess) {
            return Ok(());
        }
        // `holder` is the path whose access list decides. As in ZooKeeper, that is the parent for a creation or a
        // removal.
        let (holder, permission, verb) = match permission {
            Permissions::READ => (key, permission, "read"),
            Permissions::DELETE => (parent_of(key), permission, "remove"),
            _ if self.exists(key) => (key, permission, "set"),
            _ => (parent_of(self.topmost_missing(key)), Permissions::CREATE, "create"),
        };
        // A removed key with children would stay as a directory, which is open to anyone. So a plain removal of a
        // protected key with children is refused.
        let would_open = permission == Permissions::DELETE && *self.access(key) != OPEN && self.has_keys_below(key);
        // The root's access list does not apply to the keys in which Tenure itself stores data of tasks.
        let is_allowed = self.access(holder).allows(&Caller::ANYONE, permission) || (holder.is_empty() && is_own(key));
        if is_allowed && !would_open {
            return Ok(());
        }
        let holder = if would_open { key } else { holder };
        let holder = if holder.is_empty() { "the root".to_owned() } else { format!("{holder:?}") };
        Err(Refused::Invalid(format!("the access list of {holder} does not allow everyone to {verb} {key:?}")))
    }

    /// Reports a key that is about to be stored, with the directories that its creation brings into existence, and
    /// counts it in its parent.
    pub(super) fn before_store(&mut self, key: &Arc<str>, access: &AccessList, writing: &mut PathWrite<'_>) {
        if self.exists(key) {
            return writing.report(key.clone(), PathEvent::Changed, access);
        }
        let top = self.topmost_missing(key);
        // For the new key `a/b/c` below an existing `a`, `top` is `a/b`. It is reported first, and then the key.
        for (end, _) in key.match_indices('/').filter(|(end, _)| *end >= top.len()) {
            writing.report(key[..end].into(), PathEvent::Created, &OPEN);
        }
        writing.report(key.clone(), PathEvent::Created, access);
        self.count_in_parent(top, PathEvent::Created, writing);
    }

    /// Reports a key that was removed, with the directories that disappear with it, and counts it in its parent.
    pub(super) fn after_removal(&mut self, key: &Arc<str>, access: &AccessList, writing: &mut PathWrite<'_>) {
        // With keys below it, the path remains as a directory, and has only lost its value.
        if self.has_keys_below(key) {
            return writing.report(key.clone(), PathEvent::Changed, access);
        }
        let top = self.topmost_missing(key);
        writing.report(key.clone(), PathEvent::Deleted, access);
        for (end, _) in key.rmatch_indices('/').filter(|(end, _)| *end >= top.len()) {
            writing.report(key[..end].into(), PathEvent::Deleted, &OPEN);
        }
        self.count_in_parent(top, PathEvent::Deleted, writing);
    }

    /// Returns the highest path at or above a missing key that does not exist.
    fn topmost_missing<'a>(&self, mut key: &'a str) -> &'a str {
        while !self.exists(parent_of(key)) {
            key = parent_of(key);
        }
        key
    }

    /// Records in the parent's attributes that this child was created or deleted, and updates the parent's expiry.
    fn count_in_parent(&mut self, key: &str, event: PathEvent, writing: &PathWrite<'_>) {
        let (parent, name) = match key.rsplit_once('/') {
            // A key with a leading slash is in a child of the root that has no name.
            Some(("", _)) => return,
            Some(parts) => parts,
            None => ("", key),
        };
        if !is_name(name) || !self.counts_children(parent) {
            return;
        }
        let Some(StoredValue { value, attributes: Some(attributes), .. }) = self.values.get_mut(parent) else { return };
        let attributes = Arc::make_mut(attributes);
        // The digest is a hash of all keys, in which the old attributes are replaced with the new ones.
        self.digest.remove(attributes.fingerprint(parent));
        attributes.count_child(event, writing.revision);
        self.digest.add(attributes.fingerprint(parent));
        let expires = attributes.expiry(value.expires, writing.time);
        if expires != value.expires && !is_on(Bug::ExpiresWithChildren) {
            let (value, attributes) = (Value { expires, ..value.clone() }, attributes.clone());
            self.set(parent.into(), value, Some(attributes));
        }
    }

    /// Returns the keys from this bound on, in their order.
    pub(super) fn keys_from<'a>(
        &'a self,
        from: Bound<&str>,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a StoredValue)> + use<'a> {
        self.values.range::<(Bound<Arc<str>>, Bound<Arc<str>>), Arc<str>>((from.map(Arc::from), Bound::Unbounded))
    }
}

impl Attributes {
    /// Returns the expiry of a key with these attributes. `present` is its current expiry, which an ordinary key
    /// keeps, because it comes from the TTL of a plain write.
    pub(super) fn expiry(&self, present: Option<ClusterTime>, now: ClusterTime) -> Option<ClusterTime> {
        match self.life {
            Life::Lasting | Life::Session(_) => present,
            Life::Container | Life::Idle(_) if self.children > 0 => None,
            // An empty container keeps an expiry that it has. It gets none before it has had its first child.
            Life::Container => present.or((self.children_created > 0).then(|| now + CONTAINER_GRACE)),
            Life::Idle(ttl) => Some(self.written + ttl),
        }
    }

    pub(super) fn stat(&self, value: &Value) -> Stat {
        Stat {
            created: value.created,
            modified: value.modified,
            children_modified: self.children_modified,
            created_at: self.created_at,
            modified_at: self.modified_at,
            version: self.version,
            access_version: self.access_version,
            children: self.children,
            children_created: self.children_created,
            life: value.owner.map_or(self.life, Life::Session),
            len: value.value.len() as u32,
        }
    }

    pub(super) fn fingerprint(&self, key: &str) -> u64 {
        fingerprint(Tag::Attributes, &(key, self))
    }

    pub(super) fn weight(&self) -> u64 {
        ATTRIBUTE_BYTES + self.access.size() as u64
    }

    fn count_child(&mut self, event: PathEvent, revision: Revision) {
        self.children_modified = revision;
        if event == PathEvent::Created {
            self.children = self.children.saturating_add(1);
            self.children_created = self.children_created.saturating_add(1);
        } else {
            self.children = self.children.saturating_sub(1);
            if is_on(Bug::ReusesNumbers) {
                self.children_created = self.children.into();
            }
        }
    }
}

impl StoredValue {
    pub(super) fn access(&self) -> &AccessList {
        self.attributes.as_ref().map_or(&OPEN, |attributes| &attributes.access)
    }

    /// Returns true if plain reads and watches may see the key.
    pub(super) fn is_open(&self) -> bool {
        self.access().allows(&Caller::ANYONE, Permissions::READ)
    }
}

impl PathWrite<'_> {
    /// Announces the change of a path, from which the watches of ZooKeeper clients fire. A key that is not a valid path
    /// is ignored.
    fn report(&mut self, key: Arc<str>, event: PathEvent, access: &AccessList) {
        if is_path(&key) {
            self.changes.push(ClusterChange::Tree(TreeChange::Path { key, event, access: access.clone() }));
        }
    }
}

impl PathChild<'_> {
    /// Returns the cursor after which a listing continues. For a directory it ends with a slash, because a directory is
    /// listed at the position of the keys below it.
    pub(crate) fn position(self) -> String {
        format!("{}{}", self.name, if self.is_directory { "/" } else { "" })
    }
}

/// Returns the sequence number at the end of a name: ten digits, of which the first is zero. A larger number is more
/// likely to be a timestamp.
fn number_of(name: &str) -> Option<u64> {
    name.get(name.len().checked_sub(10)?..).filter(|digits| digits.starts_with('0'))?.parse().ok()
}

/// Returns the first string that sorts after all keys in a directory. `0` is the character after the slash.
fn after_directory(prefix: &str, name: &str) -> String {
    format!("{prefix}{name}0")
}

/// The access list that allows everything to anyone. It applies to directories, and to keys without attributes.
static OPEN: AccessList = AccessList::OPEN;
