//! The replicated key-value store, for the metadata of applications.
//!
//! Start with [`Kv`], which has all operations. [`Writing`] and similar types hold the options of a request,
//! [`Transacting`] changes several keys atomically, and [`Watch`] reports changes.
//!
//! # Invariants
//!
//! * A write is executed only once, even if it is sent several times.
//! * A [`Watch`] never skips changes silently. If it cannot know all changes, it reports [`WatchEvent::Resync`].

mod listing;
mod requests;
mod transaction;
mod watch;

use bytes::Bytes;
pub use listing::{Listing, Page};
pub use requests::{Reading, Removing, Sequencing, Writing};
use tenure_protocol::Revision;
use tenure_state::{Answer, Expect, Operation, Put, Query};
pub use tenure_state::{Condition, KeyEnd, KeyOperation, KeyResult, Transacted, Value};
pub use transaction::{KeyIs, Transacting, delete, get, held, is_live, put, rev_of};
pub use watch::{Told, Watch, WatchEvent, Watching};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// The key-value store of the cluster.
///
/// ```no_run
/// use std::time::Duration;
/// use tenure::prelude::*;
///
/// async fn configure(client: Client) -> Result<(), Error> {
///     let kv = client.kv();
///     let first = kv.put("config/limit", "10").await?;
///     kv.put("config/limit", "11").if_at(first).await?; // only if the key has not changed since
///     let refused = kv.put("config/limit", "12").if_at(first).await;
///     assert!(matches!(refused, Err(Error::Conflict { .. })));
///
///     let session = client.session(Duration::from_secs(6)).await?;
///     kv.put("workers/w1", "here").ephemeral(&session).if_absent().await?; // removed when the session ends
///     kv.create_seq("jobs/job-", "x").await?; // for example jobs/job-00000000000000000042
///     for (key, value) in kv.list("jobs/").await?.entries {
///         println!("{key} = {:?}", value.value);
///     }
///     Ok(())
/// }
/// ```
///
/// Created by [`Client::kv`]. Every write gets a revision: a number that grows with every change anywhere in the
/// cluster.
#[derive(Clone, Debug)]
pub struct Kv {
    client: Client,
}

/// # Key-value store
impl Client {
    /// Returns the key-value store of the cluster.
    #[must_use]
    pub fn kv(&self) -> Kv {
        Kv::new(self.clone())
    }
}

impl Kv {
    fn new(client: Client) -> Self {
        Self { client }
    }

    /// Reads a key's value and revisions. Await the result to execute it.
    ///
    /// # Errors
    ///
    /// When awaited: see [`Error`].
    pub fn get(&self, key: impl Into<String>) -> Reading {
        Reading::new(self.client.clone(), key.into())
    }

    /// Sets a key. Await the result to execute it. Unless the request sets an owner or a time to live, the key becomes
    /// permanent, even if it had an owner or a time to live before.
    ///
    /// # Errors
    ///
    /// When awaited: [`Error::Conflict`] if a precondition does not hold, [`Error::NoSession`] if the owner's session
    /// does not exist; see [`Error`].
    pub fn put(&self, key: impl Into<String>, value: impl Into<Bytes>) -> Writing {
        Writing::new(self.client.clone(), Put::new(key, value))
    }

    /// Creates a key whose name is the prefix and the revision of its creation, in twenty digits. So the names have the
    /// order of creation. Await the result to execute it; it returns the name and the revision. An example is
    /// `jobs/job-00000000000000000042`.
    ///
    /// # Errors
    ///
    /// When awaited: see [`Kv::put`].
    pub fn create_seq(&self, prefix: impl Into<String>, value: impl Into<Bytes>) -> Sequencing {
        Sequencing::new(self.client.clone(), Put { sequence: true, ..Put::new(prefix, value) })
    }

    /// Compare-and-swap: sets a key only if it is at this revision. Revision zero means that the key must not exist.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// # use tenure::Revision;
    /// let first = client.kv().put("config/limit", "10").await?;
    /// client.kv().cas("config/limit", first, "11").await?;
    /// assert!(matches!(client.kv().cas("config/limit", first, "12").await, Err(Error::Conflict { .. })));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the key is at another revision; see [`Error`].
    pub async fn cas(
        &self,
        key: impl Into<String>,
        revision: Revision,
        value: impl Into<Bytes>,
    ) -> Result<Revision, Error> {
        self.put(key, value).if_at(revision).await
    }

    /// Removes a key. Await the result to execute it.
    ///
    /// # Errors
    ///
    /// When awaited: [`Error::NotFound`] if there is no such key, [`Error::Conflict`] if a precondition does not hold;
    /// see [`Error`].
    pub fn delete(&self, key: impl Into<String>) -> Removing {
        Removing::new(self.client.clone(), key.into())
    }

    /// Lists the keys that begin with `prefix`, in order. Await the result for one page, or use [`Listing::stream`] for
    /// all keys.
    ///
    /// # Errors
    ///
    /// When awaited: see [`Error`].
    pub fn list(&self, prefix: impl Into<String>) -> Listing {
        Listing::new(self.client.clone(), prefix.into())
    }

    /// Begins a transaction, which reads and writes several keys atomically. Await the result to execute it.
    /// Transactions are strictly serializable: each one takes effect at one point in time between its call and its
    /// response.
    ///
    /// # Errors
    ///
    /// When awaited: [`Error::Conflict`] or [`Error::NoSession`] if one of its steps is refused. Then nothing is
    /// changed. See [`Error`].
    pub fn txn(&self) -> Transacting {
        Transacting::new(self.client.clone())
    }

    /// Watches the keys that begin with `prefix`. Await the result to start.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let mut watch = client.kv().watch("workers/").with_snapshot().await?;
    /// while let Some(event) = watch.next().await {
    ///     println!("{:?}", event?);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// When awaited: see [`Error`].
    pub fn watch(&self, prefix: impl Into<String>) -> Watching {
        Watching::new(self.client.clone(), prefix.into())
    }
}

/// Executes a query: on the contacted node alone if `is_stale` is true, or else linearizably.
async fn read(client: &Client, query: Query, is_stale: bool) -> Result<Answer, Error> {
    if is_stale { client.read_stale(query).await } else { client.read(query).await }
}

async fn written(client: &Client, operation: Operation) -> Result<Revision, Error> {
    Ok(client.write(operation).await?.try_into()?)
}

/// Returns the precondition for a revision. Revision zero means that the key must not exist.
fn at(revision: Revision) -> Expect {
    if revision == Revision(0) { Expect::Absent } else { Expect::Revision(revision) }
}
