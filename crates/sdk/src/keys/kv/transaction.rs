//! Transactions: several keys are read and written atomically.

use std::future::IntoFuture;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_protocol::{Revision, SessionId};
use tenure_state::{Condition, Delete, Expect, KeyOperation, Operation, Put, Transacted, Transaction};

use super::at;
use crate::client::{Client, ClientInternals as _};
use crate::coordination::Guard;
use crate::error::Error;

/// A transaction, which is executed when it is awaited. Dropping the future stops waiting for the response, but does
/// not cancel the transaction.
///
/// ```no_run
/// # use tenure::prelude::*;
/// use tenure::kv::{get, put, rev_of};
/// # async fn example(kv: Kv, revision: Revision) -> Result<(), Error> {
/// let done = kv
///     .txn()
///     .when(rev_of("stock/apple").eq(revision))
///     .then(put("stock/apple", "41"))
///     .then(put("orders/7", "1 apple"))
///     .or_else(get("stock/apple"))
///     .await?;
/// println!("{}", if done.held { "sold" } else { "somebody was faster" });
/// # Ok(())
/// # }
/// ```
#[must_use = "nothing is done until this is awaited"]
pub struct Transacting {
    client: Client,
    transaction: Transaction,
}

/// A key in a condition. Created by [`rev_of`].
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// # use tenure::kv::{get, rev_of};
/// let done = client.kv().txn().when(rev_of("lock").is_absent()).then(get("a")).await?;
/// # drop(done);
/// # Ok(()) }
/// ```
pub struct KeyIs(String);

/// Begins a condition on a key.
pub fn rev_of(key: impl Into<String>) -> KeyIs {
    KeyIs(key.into())
}

/// Creates a condition that holds while a session exists. Pass a reference to a session of this process, or the id of any
/// session, such as the `session` of a group's member.
#[must_use]
pub fn is_live(session: impl Into<SessionId>) -> Condition {
    Condition::Lives(session.into())
}

/// Creates a condition that is true while this process holds the lock or other primitive of `guard`. The condition is
/// false if the guard was lost before the transaction is applied, even if the transaction was sent earlier.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// # use tenure::kv::{held, put};
/// let guard = client.lock("stock").await?;
/// client.kv().txn().when(held(&guard)).then(put("stock/42", "6")).await?;
/// # Ok(()) }
/// ```
#[must_use]
pub fn held(guard: &impl Guard) -> Condition {
    guard.condition()
}

/// Creates a step that reads a key, including changes by earlier steps. All steps of a transaction read at the same
/// revision.
pub fn get(key: impl Into<String>) -> KeyOperation {
    KeyOperation::Get(key.into())
}

/// Creates a step that sets a key.
pub fn put(key: impl Into<String>, value: impl Into<Bytes>) -> KeyOperation {
    KeyOperation::Put(Put::new(key, value))
}

/// Creates a step that removes a key. It is not an error if the key does not exist.
pub fn delete(key: impl Into<String>) -> KeyOperation {
    KeyOperation::Delete(Delete { key: key.into(), expect: Expect::Any })
}

impl KeyIs {
    /// Holds if the key is at this revision. Revision zero means that the key must not exist.
    #[must_use]
    pub fn eq(self, revision: Revision) -> Condition {
        Condition::Key { key: self.0, expect: at(revision) }
    }

    /// Holds if the key does not exist.
    #[must_use]
    pub fn is_absent(self) -> Condition {
        Condition::Key { key: self.0, expect: Expect::Absent }
    }

    /// Holds if the key exists.
    #[must_use]
    pub fn is_present(self) -> Condition {
        Condition::Key { key: self.0, expect: Expect::Present }
    }

    /// Holds if the key has exactly this value.
    #[must_use]
    pub fn has_value(self, value: impl Into<Bytes>) -> Condition {
        Condition::Value { key: self.0, value: value.into() }
    }
}

impl Transacting {
    pub(super) fn new(client: Client) -> Self {
        Self { client, transaction: Transaction::default() }
    }

    /// Replaces the whole transaction.
    #[doc(hidden)]
    pub fn of(mut self, transaction: Transaction) -> Self {
        self.transaction = transaction;
        self
    }

    /// Adds a condition. All conditions must hold.
    pub fn when(mut self, condition: Condition) -> Self {
        self.transaction.when.push(condition);
        self
    }

    /// Adds a step that is executed if all conditions hold.
    pub fn then(mut self, step: KeyOperation) -> Self {
        self.transaction.then.push(step);
        self
    }

    /// Adds a step that is executed if any condition does not hold.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// # use tenure::kv::{get, put, rev_of};
    /// let done = client.kv().txn().when(rev_of("a").is_absent()).then(put("a", "1")).or_else(get("a")).await?;
    /// # drop(done);
    /// # Ok(()) }
    /// ```
    pub fn or_else(mut self, step: KeyOperation) -> Self {
        self.transaction.or_else.push(step);
        self
    }
}

impl IntoFuture for Transacting {
    type Output = Result<Transacted, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move { Ok(self.client.write(Operation::Transact(self.transaction)).await?.try_into()?) }.boxed()
    }
}
