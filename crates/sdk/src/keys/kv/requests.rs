//! Requests for one key: read, set and remove.

use std::future::IntoFuture;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_protocol::{Revision, SessionId};
use tenure_state::{Delete, Expect, Operation, Put, Query, Value};

use super::{at, read, written};
use crate::client::{Client, ClientInternals as _};
use crate::coordination::session::Session;
use crate::error::Error;

/// A request to read a key. Await it to get the value. Dropping the future stops waiting for the response.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(kv: Kv) -> Result<(), Error> {
/// if let Some(limit) = kv.get("config/limit").await? {
///     println!("{:?} since revision {}", limit.value, limit.modified);
/// }
/// let perhaps_old = kv.get("config/limit").stale().await?; // the state of this node; works without a quorum
/// # drop(perhaps_old);
/// # Ok(())
/// # }
/// ```
#[must_use = "nothing is read until this is awaited"]
pub struct Reading {
    client: Client,
    key: String,
    is_stale: bool,
}

impl Reading {
    pub(super) fn new(client: Client, key: String) -> Self {
        Self { client, key, is_stale: false }
    }

    /// Makes this a stale read, which uses the local state of the contacted node. It needs no quorum, but the newest
    /// writes may be missing.
    pub fn stale(mut self) -> Self {
        self.is_stale = true;
        self
    }
}

impl IntoFuture for Reading {
    type Output = Result<Option<Value>, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move { Ok(read(&self.client, Query::Get(self.key), self.is_stale).await?.try_into()?) }.boxed()
    }
}

/// A request to set a key. Await it to execute the write and get its revision. Dropping the future stops waiting for
/// the response, but does not cancel the write.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(kv: Kv, session: Session) -> Result<(), Error> {
/// let first = kv.put("workers/w1", "idle").ephemeral(&session).if_absent().await?; // ends with the session
/// kv.put("workers/w1", "busy").ephemeral(&session).if_at(first).await?;            // only if unchanged
/// # Ok(())
/// # }
/// ```
#[must_use = "nothing is written until this is awaited"]
pub struct Writing {
    client: Client,
    put: Put,
}

impl Writing {
    pub(super) fn new(client: Client, put: Put) -> Self {
        Self { client, put }
    }

    /// Sets the key only if it does not exist. Otherwise the error is [`Error::Conflict`].
    pub fn if_absent(self) -> Self {
        self.expect(Expect::Absent)
    }

    /// Sets the key only if it exists.
    pub fn if_present(self) -> Self {
        self.expect(Expect::Present)
    }

    /// Sets the key only if it is at this revision. Revision zero means that the key must not exist.
    pub fn if_at(self, revision: Revision) -> Self {
        self.expect(at(revision))
    }

    /// Sets the key only if this precondition holds.
    pub fn expect(mut self, expect: Expect) -> Self {
        self.put.expect = expect;
        self
    }
}

impl IntoFuture for Writing {
    type Output = Result<Revision, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move { written(&self.client, Operation::Put(self.put)).await }.boxed()
    }
}

/// A request to create a key with a sequential name. Await it to get the name and the revision. Dropping the future
/// stops waiting for the response, but does not cancel the write.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(kv: Kv) -> Result<(), Error> {
/// let (key, revision) = kv.create_seq("jobs/job-", "x").await?; // jobs/job-00000000000000000042
/// assert!(key.ends_with(&format!("{:020}", revision.0)));
/// # Ok(())
/// # }
/// ```
#[must_use = "nothing is written until this is awaited"]
pub struct Sequencing {
    client: Client,
    put: Put,
}

impl Sequencing {
    pub(super) fn new(client: Client, put: Put) -> Self {
        Self { client, put }
    }
}

impl IntoFuture for Sequencing {
    type Output = Result<(String, Revision), Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move { Ok(self.client.write(Operation::Put(self.put)).await?.try_into()?) }.boxed()
    }
}

/// Adds the methods for a key's owner and time to live to types with a field `put`.
macro_rules! lifetime_methods {
    ($($name:ident)*) => {$(
        impl $name {
            /// Makes this session the owner of the key. The key is removed when the session ends.
            pub fn ephemeral(self, session: &Session) -> Self {
                self.owner(session.id())
            }

            /// Makes the session with this id the owner of the key. The session may belong to another process.
            pub fn owner(mut self, session: SessionId) -> Self {
                self.put.owner = Some(session);
                self
            }

            /// Removes the key after this time, unless it is written again. The time is cluster time, which does not
            /// advance while there is no master.
            pub fn ttl(mut self, ttl: Duration) -> Self {
                self.put.ttl = Some(ttl);
                self
            }
        }
    )*};
}
lifetime_methods! { Writing Sequencing }

/// A request to remove a key. Await it to execute the removal and get its revision. Dropping the future stops waiting
/// for the response, but does not cancel the write.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(kv: Kv) -> Result<(), Error> {
/// match kv.delete("config/limit").await {
///     Ok(revision) => println!("gone since {revision}"),
///     Err(Error::NotFound) => println!("there was none"),
///     Err(error) => return Err(error),
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "nothing is removed until this is awaited"]
pub struct Removing {
    client: Client,
    delete: Delete,
}

impl Removing {
    pub(super) fn new(client: Client, key: String) -> Self {
        Self { client, delete: Delete { key, expect: Expect::Any } }
    }

    /// Removes the key only if it is at this revision.
    pub fn if_at(self, revision: Revision) -> Self {
        self.expect(Expect::Revision(revision))
    }

    /// Removes the key only if this precondition holds.
    pub fn expect(mut self, expect: Expect) -> Self {
        self.delete.expect = expect;
        self
    }
}

impl IntoFuture for Removing {
    type Output = Result<Revision, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move { written(&self.client, Operation::Delete(self.delete)).await }.boxed()
    }
}
