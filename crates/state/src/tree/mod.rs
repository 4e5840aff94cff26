//! The tree: keys as paths, with parents, children, versions and access lists.
//!
//! The tree is ZooKeeper's data model. It is a second view of the same keys, and not a second store. `a/b` is a child
//! of `a`, and `a` is a child of the root, whose key is empty. A path exists if it is a key, or if a key lies below it.
//! In the second case it is a *directory*, which the code calls a `folder`: it has no value, and it disappears with the
//! last key below it.
//!
//! The first session or write of the tree creates the root. From then on every write, even a plain [`Put`](super::Put),
//! records a version and the dates of creation and modification with its key. A cluster that never uses the tree pays
//! nothing for it.
//!
//! This module has the operations and the sessions of the tree. The records are in `keys`. As in ZooKeeper, each
//! session has a *password*, with which its client can resume the session over a new connection, for example at another
//! node.
//!
//! # Invariants
//!
//! * A session has one connection at a time. Changes of an older connection are refused (K4 in
//!   `docs/internals/rules.md`).
//! * Every live password belongs to a live client session.

mod access;
mod passwords;
mod path;
mod types;
mod view;

pub use self::access::{AccessList, AccessRule, Caller, Network, Permissions, Principal};
pub(super) use self::passwords::{Password, Passwords};
pub use self::path::{is_name, is_own, is_path, parent_of};
pub use self::types::*;
pub use self::view::Tree;

use super::bounds::{MAX_IMPORTED_REVISION, TreeLimits};
use super::{About, Answer, ClientEnd, ClusterChange, OpenSession, Refused, State};
use crate::mutants::{Bug, is_on};
use crate::types::{Revision, SessionId};

impl State {
    /// Returns a copy of the tree, which is cheap.
    #[must_use]
    pub fn tree(&self) -> Tree {
        Tree::new(self.keys.clone(), self.passwords.clone(), self.revision)
    }

    pub(super) fn change_tree(
        &mut self,
        operation: &TreeOperation,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        match operation {
            TreeOperation::Connect(connect) => self.connect(connect, changes).map(Answer::Connected),
            TreeOperation::ConnectFor(process, connect) => {
                process.check()?;
                let connection = self.connect(connect, changes)?;
                self.clients.set_process(connection.session, (**process).clone());
                Ok(Answer::Connected(connection))
            }
            TreeOperation::Close(connection) => {
                self.require_current(*connection)?;
                self.end_client(connection.session, ClientEnd::Closed, changes);
                Ok(Answer::Written(self.revision))
            }
            TreeOperation::Change(batch) => self.transact_all(batch, changes).map(Answer::TreeChanged),
            TreeOperation::Import(import) => self.import(import, changes).map(Answer::Written),
        }
    }

    /// Opens a session, or resumes one. Either way the connection gets its own revision, which distinguishes it from
    /// the earlier connections of the session.
    fn connect(&mut self, connect: &Connect, changes: &mut Vec<ClusterChange>) -> Result<Connection, Refused> {
        let about = About { label: connect.label.clone(), ..About::default() };
        let opening = OpenSession { ttl: connect.ttl, about };
        let since = self.revision.next();
        let session = match connect.resumes {
            None => {
                self.register(&opening)?;
                SessionId::from(since)
            }
            Some(session) => {
                opening.check()?;
                // A wrong password gets the answer of an ended session, so it does not show which sessions exist.
                self.passwords.admit(session, &connect.password).ok_or(Refused::NoSession(session))?;
                self.clients.revive(session, connect.ttl, self.time);
                self.revision = since;
                changes.push(ClusterChange::Tree(TreeChange::Disconnected(session)));
                session
            }
        };
        self.keys.ensure_root(connect.date, self.time);
        self.passwords.set(session, Password { hash: connect.password, since });
        Ok(Connection { session, since })
    }

    /// Refuses a connection whose session has ended, or has been resumed over a newer connection.
    fn require_current(&self, connection: Connection) -> Result<(), Refused> {
        match self.passwords.connection(connection.session) {
            Some(current) if current == connection || is_on(Bug::ObeysOldConnections) => Ok(()),
            _ => Err(Refused::NoSession(connection.session)),
        }
    }

    /// Executes the transactions of a batch in order. Each succeeds or fails on its own.
    fn transact_all(&mut self, batch: &TreeBatch, changes: &mut Vec<ClusterChange>) -> Result<TreeResults, Refused> {
        batch.connection.map_or(Ok(()), |connection| self.require_current(connection))?;
        self.keys.ensure_root(batch.date, self.time);
        let (passwords, limits) = (self.passwords.clone(), TreeLimits::of(self.rules()));
        // `constraints` has the data that a write is checked against, such as quotas and sessions. `effects` has the
        // revision counter, and collects the changes that this command emits.
        self.write_keys(changes, |keys, constraints, effects| {
            let transact = |transaction: &Vec<TreeStep>| {
                // An empty transaction is a read point: the gateway gets a copy of the tree as it is between two
                // writes.
                if let Some(connection) = batch.connection.filter(|_| transaction.is_empty()) {
                    let tree = Box::new(Tree::new(keys.clone(), passwords.clone(), *effects.revision));
                    effects.changes.push(ClusterChange::Tree(TreeChange::ReadPoint { connection, tree }));
                }
                keys.transact_tree(transaction, &batch.caller, (constraints, limits), effects)
            };
            let results = batch.transactions.iter().map(transact).collect();
            Ok(TreeResults { results, revision: *effects.revision })
        })
    }

    /// Writes keys that were copied from another system, such as ZooKeeper, and returns the revision of that write. The
    /// cluster's revision jumps past `import.above`, so that it is greater than all numbers of the other system.
    fn import(&mut self, import: &TreeImport, changes: &mut Vec<ClusterChange>) -> Result<Revision, Refused> {
        if import.above > MAX_IMPORTED_REVISION {
            let above = import.above;
            return Err(Refused::Invalid(format!("the revision {above} is above {MAX_IMPORTED_REVISION}")));
        }
        self.keys.ensure_root(import.date, self.time);
        let (revision, limits) = (self.revision.max(import.above).next(), TreeLimits::of(self.rules()));
        self.write_keys(changes, |keys, constraints, effects| {
            keys.import(&import.keys, revision, (constraints, limits), effects.changes)
        })?;
        self.revision = revision;
        Ok(revision)
    }
}
