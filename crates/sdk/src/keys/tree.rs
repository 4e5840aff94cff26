//! A hierarchical view of the key-value store, with parents and children, versions, access control lists (ACLs), and
//! transactions with a result for each step.
//!
//! ZooKeeper clients see the keys in this way. The key `a/b` is a child of `a`, and the empty key is the root.
//!
//! ```no_run
//! use tenure::prelude::*;
//! use tenure::tree::{AccessList, Life, TreeResult, TreeStep};
//!
//! async fn enlist(client: Client, session: &Session) -> Result<(), Error> {
//!     let create = |key: &str, life, is_numbered| {
//!         TreeStep::Create { key: key.into(), value: None, access: AccessList::OPEN, life, is_numbered }
//!     };
//!     client.tree().apply([create("workers", Life::Container, false)]).await?; // refused if it exists
//!     let me = create("workers/w-", Life::Session(session.id()), true); // for example workers/w-0000000007
//!     if let TreeResult::Refused { why, .. } = client.tree().apply([me]).await? {
//!         println!("not enlisted: {why}");
//!     }
//!     println!("{:?}", client.tree().read("workers").await?.children);
//!     Ok(())
//! }
//! ```

use tenure_protocol::{Revision, UnixTime};
pub use tenure_state::{
    AccessList, AccessRule, Life, PathView, Permissions, Principal, Stat, Stepped, TreeFault, TreeResult, TreeStep,
};
use tenure_state::{Answer, Caller, ImportedKey, Operation, Query, ReadPath, TreeBatch, TreeImport, TreeOperation};

use crate::client::{Client, ClientInternals as _, unexpected};
use crate::error::Error;

/// The keys of the cluster as a tree. Created by [`Client::tree`].
///
/// The znode `/app/x` is the key `app/x`. But a key needs no parent and may have any name, so the two views differ:
///
/// * A parent that was never written appears as an empty znode, and disappears with the last key below it.
/// * A key that is not a valid path, such as `a//b`, is hidden from ZooKeeper clients, who cannot remove its parent.
/// * A `put` of a key makes an ephemeral, container or TTL znode persistent.
/// * A znode with children remains as an empty znode when its key is deleted. If it has an ACL, that is rejected.
/// * The keys of tasks, `tenure/…` and `tenure.…`, are znodes too. The ACL of `/` does not apply to them, and an export
///   skips them. The znodes of `/zookeeper` hide keys with the same names.
/// * If a `multi` writes a key several times, a watch of that key reports only the last value.
/// * A key that was written before the first ZooKeeper client connected starts with version and timestamps at zero.
/// * A zxid is a revision of the cluster. It does not increase in steps of one, and contains no epoch.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let root = client.tree().read("").await?;
/// println!("{} keys and folders are at the top", root.stat.children);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Tree {
    client: Client,
    /// The identity against which the cluster checks the ACLs.
    caller: Caller,
}

/// # Keys as a tree
impl Client {
    /// Returns a view of the keys as a tree. Its calls have only the permissions that the ACLs grant to everyone.
    #[must_use]
    pub fn tree(&self) -> Tree {
        Tree { client: self.clone(), caller: Caller::ANYONE }
    }
}

impl Tree {
    /// Returns a view of the same tree whose calls bypass all ACLs. These calls need the role `admin`.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// use tenure::tree::{AccessList, TreeStep};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let unlock = TreeStep::SetAccess { key: "secrets".into(), access: AccessList::OPEN, version: None };
    /// client.tree().admin().apply([unlock]).await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn admin(self) -> Self {
        Self { caller: Caller::ADMIN, ..self }
    }

    /// Reads a path with the first page of its children.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if the path does not exist, and [`Error::Invalid`] if its ACL does not allow the read; see
    /// [`Error`].
    pub async fn read(&self, key: impl Into<String>) -> Result<PathView, Error> {
        self.read_after(key, "").await
    }

    /// Reads a path with a later page of its children. Each page has a revision of its own.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let mut page = client.tree().read("jobs").await?;
    /// while let Some(next) = page.next {
    ///     page = client.tree().read_after("jobs", next).await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Tree::read`].
    pub async fn read_after(&self, key: impl Into<String>, next: impl Into<String>) -> Result<PathView, Error> {
        let read = ReadPath { key: key.into(), caller: self.caller.clone(), after: next.into() };
        Ok(self.client.read(Query::Path(read)).await?.try_into()?)
    }

    /// Executes the steps in order, as one atomic transaction. Each step sees the effects of the earlier ones.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// use tenure::tree::{TreeResult, TreeStep};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let check = TreeStep::Check { key: "config".into(), version: Some(3) };
    /// let set = TreeStep::Set { key: "config/limit".into(), value: Some("11".into()), version: None };
    /// if let TreeResult::Refused { step, why } = client.tree().apply([check, set]).await? {
    ///     println!("step {step} was refused: {why}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`]. A rejected step does not cause an error. It is reported in the [`TreeResult`].
    pub async fn apply(&self, steps: impl IntoIterator<Item = TreeStep>) -> Result<TreeResult, Error> {
        let (caller, transactions) = (self.caller.clone(), vec![steps.into_iter().collect()]);
        match self
            .write(TreeOperation::Change(TreeBatch { caller, connection: None, date: date(), transactions }))
            .await?
        {
            Answer::TreeChanged(mut done) if done.results.len() == 1 => Ok(done.results.remove(0)),
            other => Err(unexpected(&other)),
        }
    }

    /// Imports keys from another system, such as ZooKeeper. The cluster's revisions continue above `above`; see
    /// [`TreeImport`].
    #[doc(hidden)]
    pub async fn import(&self, above: Revision, keys: Vec<ImportedKey>) -> Result<Revision, Error> {
        Ok(self.write(TreeOperation::Import(TreeImport { above, date: date(), keys })).await?.try_into()?)
    }

    async fn write(&self, operation: TreeOperation) -> Result<Answer, Error> {
        self.client.write(Operation::Tree(operation)).await
    }
}

fn date() -> UnixTime {
    UnixTime(tenure_actors::unix_ms())
}
