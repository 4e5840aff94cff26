//! Requests, answers and changes of the tree.
//!
//! The *tree* is ZooKeeper's view of the keys: `a/b` is a child of `a`, and each key has versions and an access list.
//! The ZooKeeper gateway and `Client::tree` send these requests. A *step* is one operation of a transaction, and is
//! unrelated to the steps of workflows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{AccessList, Caller, Tree};
use crate::TokenHash;
use crate::bounds::{MAX_IMPORTED_PARENTS, MAX_PATH, check_size};
use crate::text::{MAX_QUOTE, abridged};
use crate::types::{Revision, SessionId, UnixTime};
use crate::{Refused, is_path};

/// An operation on the tree.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TreeOperation {
    /// Opens a session with a password, or resumes one. Answered with [`Connected`](crate::Answer::Connected),
    /// or with [`NoSession`](crate::Refused::NoSession) if the session has ended or the password is wrong.
    Connect(Connect),
    /// Ends a session, unless it has a newer connection. Answered with [`Written`](crate::Answer::Written).
    Close(Connection),
    /// Executes transactions in order. Answered with [`TreeChanged`](crate::Answer::TreeChanged).
    Change(TreeBatch),
    /// Stores keys of another system with their history, all or none. Answered with
    /// [`Written`](crate::Answer::Written).
    Import(TreeImport),
    /// Does the same as [`TreeOperation::Connect`], and records the process of the client. Since version 12.
    ConnectFor(Box<crate::ClientProcess>, Connect),
}

/// The request to open or resume a session that does not depend on any node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Connect {
    /// The session to resume, or `None` for a new one.
    pub resumes: Option<SessionId>,
    /// The hash of the session's password.
    pub password: TokenHash,
    /// Time to live without a renewal, from now on.
    pub ttl: Duration,
    /// The display name of a new session.
    pub label: String,
    /// The sender's wall clock.
    pub date: UnixTime,
}

/// One connection of a session. It ends when the session ends or is resumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Connection {
    /// The session.
    pub session: SessionId,
    /// The revision at which the connection began.
    pub since: Revision,
}

/// Transactions of one caller. Each is executed or refused separately, and has its own revision.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TreeBatch {
    /// The identities that access lists are checked against.
    pub caller: Caller,
    /// The connection that must still be current, if the batch comes from one.
    pub connection: Option<Connection>,
    /// The sender's wall clock. It becomes the date of the changes.
    pub date: UnixTime,
    /// The transactions. The steps of one are executed in order, all or none, and each sees the effects of the earlier
    /// ones. One without steps is a [`TreeChange::ReadPoint`].
    pub transactions: Vec<Vec<TreeStep>>,
}

/// One step of a transaction. A `version` is a precondition: the key must have it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TreeStep {
    /// Creates a key. Its parent must exist, and must not belong to a session.
    Create {
        /// The key, or its beginning if it is numbered.
        key: String,
        /// The value. Plain reads see `None` as an empty value.
        value: Option<Bytes>,
        /// The access list.
        access: AccessList,
        /// The condition under which the key is removed automatically.
        life: Life,
        /// Appends ten digits to the key: the number of children that were ever created in its parent.
        is_numbered: bool,
    },
    /// Sets the value of a key that exists. Its owning session and its `Life` stay as they are.
    Set {
        /// The key.
        key: String,
        /// The value.
        value: Option<Bytes>,
        /// The expected [`Stat::version`].
        version: Option<u32>,
    },
    /// Replaces the access list of a key that exists.
    SetAccess {
        /// The key.
        key: String,
        /// The access list.
        access: AccessList,
        /// The expected [`Stat::access_version`].
        version: Option<u32>,
    },
    /// Removes a key that has no children.
    Delete {
        /// The key.
        key: String,
        /// The expected [`Stat::version`].
        version: Option<u32>,
    },
    /// Changes nothing, but requires that a key exists.
    Check {
        /// The key.
        key: String,
        /// The expected [`Stat::version`].
        version: Option<u32>,
    },
}

/// The condition under which a key of the tree is removed automatically.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Life {
    /// The key stays.
    #[default]
    Lasting,
    /// The key is removed when this session ends.
    Session(SessionId),
    /// The key is removed [`CONTAINER_GRACE`] after its last child, unless it gets a new one.
    Container,
    /// The key is removed when it has no children and was not set for this time.
    Idle(Duration),
}

/// The results of a [`TreeBatch`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TreeResults {
    /// The result of each transaction.
    pub results: Vec<TreeResult>,
    /// The revision of the state after the last transaction.
    pub revision: Revision,
}

/// The result of one transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TreeResult {
    /// All steps were executed. These are their results.
    Done(Vec<Stepped>),
    /// A step was refused, and nothing was changed.
    Refused {
        /// The place of the step, counted from zero.
        step: u32,
        /// The reason.
        why: TreeFault,
    },
}

/// The result of one step.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Stepped {
    /// This key was created. It includes its number.
    Created(String, Stat),
    /// A value or an access list was set.
    Changed(Stat),
    /// A key was removed or checked.
    Passed,
}

/// The reason why a step or a read was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum TreeFault {
    /// The key does not exist, or the parent of a new key does not.
    #[error("the key or its parent does not exist")]
    Missing,
    /// The key exists already.
    #[error("the key exists already")]
    Exists,
    /// The key has another version.
    #[error("the key has another version")]
    Version,
    /// The key has children.
    #[error("the key has children")]
    NotEmpty,
    /// The parent of a new key belongs to a session.
    #[error("the parent belongs to a session, so it cannot have children")]
    OwnedParent,
    /// An access list does not allow it.
    #[error("an access list does not allow it")]
    Forbidden,
    /// The key is not a valid path or is the root, or its time to live is too short or too long.
    #[error("the key is not a valid path, or its time to live is not valid")]
    Invalid,
    /// The key, the value or the access list is too large.
    #[error("the key, the value or the access list is too large")]
    TooLarge,
    /// The cluster, or the prefix of the key, has reached its quota.
    #[error("the cluster is full")]
    Full,
    /// The session that should own the key has ended.
    #[error("the session has ended")]
    NoSession,
    /// The session owns as many keys as it may.
    #[error("the session owns too many keys")]
    OwnsTooMuch,
}

/// The history and the size of a path. A *directory*, which is a path that exists only because keys lie below it, has
/// zeros for its own history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Stat {
    /// The revision that created the key.
    pub created: Revision,
    /// The revision that last set its value.
    pub modified: Revision,
    /// The revision that last created or removed a child, and at first the one that created the key.
    pub children_modified: Revision,
    /// The date of the creation. Zero for a key that was created before the cluster first used the tree.
    pub created_at: UnixTime,
    /// The date at which the value was last set.
    pub modified_at: UnixTime,
    /// The number of times that the value was set after the creation.
    pub version: u32,
    /// The number of times that the access list was set after the creation.
    pub access_version: u32,
    /// The number of children.
    pub children: u32,
    /// The number of children that were ever created.
    pub children_created: u64,
    /// The condition under which the key is removed automatically.
    pub life: Life,
    /// The size of the value, in bytes.
    pub len: u32,
}

/// A request to read one path.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ReadPath {
    /// The key.
    pub key: String,
    /// The identities that its access list is checked against.
    pub caller: Caller,
    /// The [`PathView::next`] of the previous page. An empty string begins with the first child.
    pub after: String,
}

/// A path with a page of its children.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PathView {
    /// The value.
    pub value: Option<Bytes>,
    /// The history and the size.
    pub stat: Stat,
    /// The access list, if the caller may set it.
    pub access: Option<AccessList>,
    /// The names of children.
    pub children: Vec<String>,
    /// The `after` of the next page, if there are more children.
    pub next: Option<String>,
    /// The revision of the state that was read.
    pub at: Revision,
}

/// Keys from another system. They replace keys with the same names.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TreeImport {
    /// The revisions of the cluster continue above this one, so they are greater than all numbers of the other system.
    pub above: Revision,
    /// The sender's wall clock.
    pub date: UnixTime,
    /// The keys. Children must come before their parent. Otherwise, each child would increase the counters that were
    /// imported with the parent.
    pub keys: Vec<ImportedKey>,
}

/// One key from another system.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ImportedKey {
    /// The key.
    pub key: String,
    /// The value.
    pub value: Option<Bytes>,
    /// The access list.
    pub access: AccessList,
    /// The history. The dates, the versions, the life and the number of children that were ever created are taken over.
    pub stat: Stat,
}

/// One change of the tree, for the processes that follow it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TreeChange {
    /// A path has changed.
    Path {
        /// The key.
        key: Arc<str>,
        /// The kind of change.
        event: PathEvent,
        /// The access list of the key.
        access: AccessList,
    },
    /// The connection of this session has ended, because the session has ended or was resumed. This comes before the
    /// removal of its keys.
    Disconnected(SessionId),
    /// The batch of a connection has reached a transaction without steps. Such a transaction marks the place of reads
    /// that the client has sent between two writes. The gateway answers them from this copy of the tree, so that they
    /// see the first write and not the second.
    ReadPoint {
        /// The connection.
        connection: Connection,
        /// The tree after the earlier transactions of the batch, and before the later ones.
        tree: Box<Tree>,
    },
}

/// The kind of change of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PathEvent {
    /// The path began to exist.
    Created,
    /// Its value was set.
    Changed,
    /// The path ceased to exist.
    Deleted,
}

impl TreeOperation {
    /// Returns an upper bound of the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        100 + match self {
            Self::Connect(connect) => connect.label.len(),
            Self::ConnectFor(process, connect) => process.size() + connect.label.len(),
            Self::Close(_) => 0,
            Self::Change(batch) => {
                let steps = batch.transactions.iter().flatten().map(TreeStep::size).sum::<usize>();
                batch.caller.size() + 10 * batch.transactions.len() + steps
            }
            Self::Import(import) => import.keys.iter().map(ImportedKey::size).sum(),
        }
    }
}

impl TreeStep {
    /// Returns the key, without the number of a numbered one.
    #[must_use]
    pub fn key(&self) -> &str {
        let (Self::Create { key, .. }
        | Self::Set { key, .. }
        | Self::SetAccess { key, .. }
        | Self::Delete { key, .. }
        | Self::Check { key, .. }) = self;
        key
    }

    /// Returns an upper bound of the encoded size in bytes: of the step, of its result, and of its changes.
    #[must_use]
    pub fn size(&self) -> usize {
        match self {
            Self::Create { key, value, access, .. } => size(key, value.as_ref(), access),
            Self::Set { key, value, .. } => size(key, value.as_ref(), &AccessList::OPEN),
            Self::SetAccess { key, access, .. } => size(key, None, access),
            Self::Delete { key, .. } | Self::Check { key, .. } => size(key, None, &AccessList::OPEN),
        }
    }
}

impl TreeImport {
    /// Refuses a key that no state can import, and keys that would create too many directories.
    pub(crate) fn check(&self) -> Result<(), Refused> {
        let (mut parents, mut bytes) = (BTreeSet::new(), 0);
        for ImportedKey { key, .. } in &self.keys {
            let refusal = |why: &str| Refused::Invalid(format!("cannot import {:?}: {why}", abridged(key, MAX_QUOTE)));
            if key.len() > MAX_PATH {
                return Err(refusal(&format!("the key has {} bytes, and {MAX_PATH} are allowed", key.len())));
            }
            if !is_path(key) {
                return Err(refusal("the key is not a valid path"));
            }
            // Add up the lengths of the paths above the key that no earlier key has had, from the longest to the
            // shortest.
            let above = key.rmatch_indices('/').map(|(end, _)| &key[..end]);
            bytes += above.take_while(|parent| parents.insert(*parent)).map(str::len).sum::<usize>();
            check_size(bytes, MAX_IMPORTED_PARENTS)?;
        }
        Ok(())
    }
}

impl ImportedKey {
    /// Returns an upper bound of the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        size(&self.key, self.value.as_ref(), &self.access)
    }
}

impl TreeResults {
    /// Returns the approximate size in memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let of_step = |step: &Stepped| STEP_BYTES + if let Stepped::Created(key, _) = step { key.len() } else { 0 };
        let of_result = |result: &TreeResult| match result {
            TreeResult::Done(steps) => 32 + steps.iter().map(of_step).sum::<usize>(),
            TreeResult::Refused { .. } => 32,
        };
        self.results.iter().map(of_result).sum::<usize>() as u64
    }
}

/// Returns an upper bound of the encoded size of a step, in bytes. The key counts twice, because a step can also turn
/// its parent from a directory into a key.
fn size(key: &str, value: Option<&Bytes>, access: &AccessList) -> usize {
    STEP_BYTES + 2 * key.len() + value.map_or(0, Bytes::len) + access.size()
}

/// The greatest encoded size of a [`Stat`] and of the fixed fields of a step, in bytes.
const STEP_BYTES: usize = 112;

/// The time for which a container outlives its last child. A lock that is taken again soon finds its parent in place.
pub const CONTAINER_GRACE: Duration = Duration::from_secs(5);
