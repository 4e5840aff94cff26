//! Executes the transactions of the ZooKeeper-style tree, and imports.
//!
//! Suppose that a client checks the version of `config`, and creates `config/limit`, in one transaction. These are two
//! *steps* (`TreeStep`). They are unrelated to the steps of workflows, and to the type `Step`, which is the context in
//! which a command is applied. `transact_tree` calls `perform` for each step, and restores the keys if one is refused.
//! A step makes all its checks before it changes anything, in the order in which ZooKeeper makes them. So only a
//! transaction with several steps needs a copy of the keys.
//!
//! The tree shares its keys with the ordinary key-value API, whose reads and watches are called *plain*. So a key has
//! two parts: the `Value`, which both APIs use, and the `Attributes` of the tree, such as its versions and its access
//! list. A write prepares both parts, passes them through the checks in `with_life` and `with_bytes`, and then calls
//! `store_and_notify`.
//!
//! Paths have no leading slash, so the root of the tree is the empty key (`ROOT`).
//!
//! # Invariants
//!
//! * A transaction is executed completely under one revision, or changes nothing (K2 in `docs/internals/rules.md`).
//! * A plain watch sees one change of a key per revision, even if a transaction writes the key several times.
//! * A *directory* is a path that has keys below it, but is not a key itself. It would disappear with its last key,
//!   which ZooKeeper clients do not expect. So a step turns the parent into a key first.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::paths::{Attributes, PathWrite};
use super::{KeyChange, KeyEnd, KeyEvent, Keys, Value, WriteContext, weight};
use crate::bounds::{MAX_ACCESS_BYTES, MAX_IDLE, MAX_PATH, TreeLimits};
use crate::mutants::{Bug, is_on};
use crate::types::Revision;
use crate::{
    AccessList, Caller, ClusterChange, ImportedKey, Life, Permissions, Refused, Stat, Step, Stepped, TreeFault,
    TreeResult, TreeStep, is_path, parent_of,
};

/// The key of the root of the tree.
const ROOT: &str = "";

/// A transaction that is being executed.
struct TransactionDraft<'a, 'b> {
    keys: &'a mut Keys,
    caller: &'a Caller,
    context: &'a WriteContext<'a>,
    limits: TreeLimits,
    /// The revision and the time of the transaction, and the list that collects its changes for watches.
    writing: PathWrite<'b>,
}

impl Keys {
    /// Executes all steps, or changes nothing. `command` is the context of the command that is being applied.
    pub(crate) fn transact_tree(
        &mut self,
        steps: &[TreeStep],
        caller: &Caller,
        (context, limits): (&WriteContext<'_>, TreeLimits),
        command: &mut Step<'_>,
    ) -> TreeResult {
        // The copy for a rollback. `is_on(Bug::…)` is a deliberate bug that only tests switch on.
        let before = (steps.len() > 1 && !is_on(Bug::KeepsHalfATransaction)).then(|| self.clone());
        // `upcoming` returns the next revision without taking it. `grant` takes it below.
        let (revision, mut changes) = (command.upcoming(), Vec::new());
        let writing = PathWrite { revision, time: context.time, changes: &mut changes };
        let mut draft = TransactionDraft { keys: self, caller, context, limits, writing };
        let perform =
            |(index, tree_step)| draft.perform(tree_step).map_err(|why| TreeResult::Refused { step: index, why });
        let results = match (0..).zip(steps).map(perform).collect() {
            Ok(results) => results,
            Err(refused) => {
                if let Some(before) = before {
                    *self = before;
                }
                return refused;
            }
        };
        // With several steps, a key may have changed several times.
        if let Some(before) = before {
            before.keep_last_changes(&mut changes);
        }
        // A transaction that only checks versions takes no revision.
        if steps.iter().any(|step| !matches!(step, TreeStep::Check { .. })) {
            command.grant();
        }
        command.changes.append(&mut changes);
        TreeResult::Done(results)
    }

    /// Stores all keys under this revision, or changes nothing.
    pub(crate) fn import(
        &mut self,
        imported: &[ImportedKey],
        revision: Revision,
        (context, limits): (&WriteContext<'_>, TreeLimits),
        all_changes: &mut Vec<ClusterChange>,
    ) -> Result<(), Refused> {
        let (mut keys, mut changes) = (self.clone(), Vec::new());
        let writing = PathWrite { revision, time: context.time, changes: &mut changes };
        let mut draft = TransactionDraft { keys: &mut keys, caller: &Caller::ADMIN, context, limits, writing };
        for one in imported {
            draft.import(one).map_err(|why| {
                let message = format!("cannot import {:?}: {why}", one.key);
                if why == TreeFault::Full { Refused::Quota(message) } else { Refused::Invalid(message) }
            })?;
        }
        self.keep_last_changes(&mut changes);
        *self = keys;
        all_changes.append(&mut changes);
        Ok(())
    }

    /// Keeps only the last change of each key, and no change of a key that was created and removed again. `self` holds
    /// the keys from before the transaction.
    fn keep_last_changes(&self, changes: &mut Vec<ClusterChange>) {
        let mut seen = BTreeSet::new();
        // Go through the changes backwards, so that the first one seen of a key is its last one. A deletion is kept
        // only if plain reads could see the key before (`readable`).
        changes.reverse();
        changes.retain(|change| {
            let ClusterChange::Key(KeyChange { key, what, .. }) = change else { return true };
            seen.insert(key.clone()) && (matches!(what, KeyEvent::Put(_)) || self.readable(key).is_some())
        });
        changes.reverse();
    }
}

impl TransactionDraft<'_, '_> {
    fn perform(&mut self, step: &TreeStep) -> Result<Stepped, TreeFault> {
        match step {
            TreeStep::Create { key, value, access, life, is_numbered } => {
                let key = self.check_new(key, *is_numbered)?;
                self.create(key, value.as_ref(), access, *life)
            }
            TreeStep::Set { key, value, version } => {
                let stat = self.find(key, Permissions::WRITE)?;
                require_version(*version, stat.version)?;
                self.set_value(key, value.as_ref())
            }
            TreeStep::SetAccess { key, access, version } => {
                let stat = self.find(key, Permissions::ADMIN)?;
                require_version(*version, stat.access_version)?;
                self.set_access(key, access)
            }
            TreeStep::Delete { key, version } => self.delete(key, *version),
            TreeStep::Check { key, version } => {
                require_version(*version, self.find(key, Permissions::READ)?.version).map(|()| Stepped::Passed)
            }
        }
    }

    /// Returns the metadata of a path that exists, if the caller has this permission there.
    fn find(&self, key: &str, permission: Permissions) -> Result<Stat, TreeFault> {
        require(is_path(key), TreeFault::Invalid)?;
        let stat = self.shallow_stat(key)?;
        require(self.keys.access(key).allows(self.caller, permission), TreeFault::Forbidden)?;
        Ok(stat)
    }

    /// Returns the metadata of a path. Unlike `Keys::stat`, it does not count the children of a directory,
    /// because that would visit all of them.
    fn shallow_stat(&self, key: &str) -> Result<Stat, TreeFault> {
        let Some(stored) = self.keys.values.get(key) else {
            return require(self.keys.exists(key), TreeFault::Missing).map(|()| Stat::default());
        };
        Ok(stored.attributes.as_deref().unwrap_or(&Attributes::default()).stat(&stored.value))
    }

    /// Checks that the caller may create a key here, and returns its final name. If it `is_numbered`, like a sequential
    /// znode, the parent's count of created children is appended.
    fn check_new(&self, key: &str, is_numbered: bool) -> Result<String, TreeFault> {
        let parent = self.find(parent_of(key), Permissions::CREATE)?;
        let number = || self.keys.attributes_of(parent_of(key)).children_created;
        let key = if is_numbered { format!("{key}{:010}", number()) } else { key.to_owned() };
        require(is_path(&key), TreeFault::Invalid)?;
        require(!self.keys.exists(&key), TreeFault::Exists)?;
        // As in ZooKeeper, a key that ends with its session cannot have children.
        require(!matches!(parent.life, Life::Session(_)), TreeFault::OwnedParent)?;
        Ok(key)
    }

    fn create(
        &mut self,
        key: String,
        bytes: Option<&Bytes>,
        access: &AccessList,
        life: Life,
    ) -> Result<Stepped, TreeFault> {
        // `rewritten` returns the attributes that a key has after a write of its value. The key may be new.
        let attributes = Attributes { access: access.clone(), ..self.keys.rewritten(&key, &self.writing) };
        let (value, attributes) = self.with_life(&key, Value::empty(self.writing.revision), attributes, life)?;
        let (value, attributes) = self.with_bytes(&key, value, attributes, bytes)?;
        self.start_counting_children(parent_of(&key));
        let stat = self.store_and_notify(&key, value, attributes);
        Ok(Stepped::Created(key, stat))
    }

    fn set_value(&mut self, key: &str, bytes: Option<&Bytes>) -> Result<Stepped, TreeFault> {
        let value = Value { modified: self.writing.revision, ..self.value_of(key) };
        let (value, attributes) = self.with_bytes(key, value, self.keys.rewritten(key, &self.writing), bytes)?;
        Ok(Stepped::Changed(self.store_and_notify(key, value, attributes)))
    }

    fn set_access(&mut self, key: &str, access: &AccessList) -> Result<Stepped, TreeFault> {
        let mut attributes = Attributes { access: access.clone(), ..self.keys.attributes_of(key) };
        attributes.access_version = attributes.access_version.wrapping_add(1);
        let value = self.value_of(key);
        self.check_room(key, &value, &attributes)?;
        let stat = attributes.stat(&value);
        // The value has not changed, so plain watches learn of this only if the new access list reveals or hides the
        // key. A hidden key looks deleted to them.
        let was_readable = self.keys.readable(key).is_some();
        self.store_silently(key, value, attributes);
        let is_readable = self.keys.readable(key).is_some();
        if was_readable != is_readable {
            self.notify_plain_watches(key, was_readable);
        }
        Ok(Stepped::Changed(stat))
    }

    fn delete(&mut self, key: &str, version: Option<u32>) -> Result<Stepped, TreeFault> {
        require(key != ROOT && is_path(key), TreeFault::Invalid)?;
        self.find(parent_of(key), Permissions::DELETE)?;
        require_version(version, self.shallow_stat(key)?.version)?;
        require(!self.keys.has_keys_below(key), TreeFault::NotEmpty)?;
        self.start_counting_children(parent_of(key));
        self.keys.remove(key, KeyEnd::Deleted, &mut self.writing);
        Ok(Stepped::Passed)
    }

    /// Stores one imported key with its original versions and dates.
    fn import(&mut self, ImportedKey { key, value: bytes, access, stat }: &ImportedKey) -> Result<(), TreeFault> {
        require(is_path(key), TreeFault::Invalid)?;
        if key == ROOT {
            // The root must never be removed automatically.
            require(stat.life == Life::Lasting, TreeFault::Invalid)?;
        }
        // The imported versions replace the present ones, but the counter for numbered children never goes back.
        let present = self.keys.rewritten(key, &self.writing);
        let attributes = Attributes {
            version: stat.version,
            created_at: stat.created_at,
            modified_at: stat.modified_at,
            access: access.clone(),
            access_version: stat.access_version,
            children_created: stat.children_created.max(present.children_created),
            ..present
        };
        let value = Value { created: self.value_of(key).created, ..Value::empty(self.writing.revision) };
        let (value, attributes) = self.with_life(key, value, attributes, stat.life)?;
        let (value, attributes) = self.with_bytes(key, value, attributes, bytes.as_ref())?;
        self.store_and_notify(key, value, attributes);
        Ok(())
    }

    /// Returns the value of a key, or the value of a new key in the place of a directory.
    fn value_of(&self, key: &str) -> Value {
        self.keys.values.get(key).map_or_else(|| Value::empty(self.writing.revision), |stored| stored.value.clone())
    }

    /// Checks and adds the `life` of a key, which is the condition for its automatic removal. An owning session goes
    /// into the value, and any other condition, such as an idle time, into the attributes.
    fn with_life(
        &self,
        key: &str,
        value: Value,
        attributes: Attributes,
        life: Life,
    ) -> Result<(Value, Attributes), TreeFault> {
        if let Life::Idle(ttl) = life {
            require((Duration::from_millis(1)..=MAX_IDLE).contains(&ttl), TreeFault::Invalid)?;
        }
        if let Life::Session(owner) = life {
            require(self.context.clients.require(owner).is_ok(), TreeFault::NoSession)?;
            require(self.keys.may_own(owner, key, self.limits.owned), TreeFault::OwnsTooMuch)?;
            return Ok((Value { owner: Some(owner), ..value }, Attributes { life: Life::Lasting, ..attributes }));
        }
        Ok((value, Attributes { life, ..attributes }))
    }

    /// Sets the content of a key and updates its expiry, if the result is within the limits and the quota.
    fn with_bytes(
        &self,
        key: &str,
        value: Value,
        attributes: Attributes,
        bytes: Option<&Bytes>,
    ) -> Result<(Value, Attributes), TreeFault> {
        let expires = attributes.expiry(value.expires, self.writing.time);
        let value = Value { value: bytes.cloned().unwrap_or_default(), expires, ..value };
        let attributes = Attributes { is_null: bytes.is_none(), ..attributes };
        self.check_room(key, &value, &attributes).map(|()| (value, attributes))
    }

    /// Checks the sizes of the key, the value and the access list, and then the quota.
    fn check_room(&self, key: &str, value: &Value, attributes: &Attributes) -> Result<(), TreeFault> {
        let fits = key.len() <= MAX_PATH
            && value.value.len() <= self.limits.value
            && attributes.access.size() <= MAX_ACCESS_BYTES;
        require(fits, TreeFault::TooLarge)?;
        self.keys.check_room(key, weight(key, value, Some(attributes)), self.context).map_err(|_| TreeFault::Full)
    }

    /// Gives a parent stored attributes, which record every further change of its children. Until then, its attributes
    /// are derived from the children for each read. A directory becomes an empty key, which clients of the tree do not
    /// see as a change.
    fn start_counting_children(&mut self, parent: &str) {
        if self.keys.counts_children(parent) {
            return;
        }
        let is_directory = !self.keys.values.contains_key(parent);
        let (value, attributes) = (self.value_of(parent), self.keys.attributes_of(parent));
        self.store_silently(parent, value, attributes);
        if is_directory {
            // Plain reads do not see directories, so this is a new key for plain watches.
            let was_readable = false;
            self.notify_plain_watches(parent, was_readable);
        }
    }

    /// Stores a key, tells the watches, and returns the key's new metadata.
    fn store_and_notify(&mut self, key: &str, value: Value, attributes: Attributes) -> Stat {
        let stat = attributes.stat(&value);
        self.keys.store(key.into(), value, Some(attributes), &mut self.writing);
        stat
    }

    /// Stores a key without telling any watch.
    fn store_silently(&mut self, key: &str, value: Value, attributes: Attributes) {
        self.keys.set(key.into(), value, Some(attributes));
    }

    /// Tells plain watches the present state of a key. They get its value if plain reads can see it. Otherwise they get
    /// a deletion if the key `was_readable` before the write, and nothing if it was not.
    fn notify_plain_watches(&mut self, key: &str, was_readable: bool) {
        let cause_if_hidden = KeyEnd::Deleted;
        self.keys.report(key.into(), was_readable, cause_if_hidden, &mut self.writing);
    }
}

fn require_version(wanted: Option<u32>, found: u32) -> Result<(), TreeFault> {
    require(wanted.is_none_or(|wanted| wanted == found), TreeFault::Version)
}

fn require(holds: bool, fault: TreeFault) -> Result<(), TreeFault> {
    if holds { Ok(()) } else { Err(fault) }
}
