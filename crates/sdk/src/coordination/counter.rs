//! Counters that all clients can add to.

use std::future::IntoFuture;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_state::{Add, Answer, Counted, CounterOperation, Operation, Query};

use super::claim::written;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// A replicated 64-bit counter, which starts at zero.
///
/// ```no_run
/// use tenure::prelude::*;
///
/// async fn reserve(client: Client) -> Result<(), Error> {
///     let ids = client.counter("ids");
///     let end = ids.add(100).await?;
///     println!("the ids {} to {end} are ours alone", end - 99);
///     println!("{} are reserved in total", ids.get().await?);
///     Ok(())
/// }
/// ```
///
/// Created by [`Client::counter`].
#[derive(Clone, Debug)]
pub struct Counter {
    client: Client,
    name: Arc<str>,
}

/// An addition to a counter. Await it to execute the addition and get the new value.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let sum = client.counter("ids").add(100).once("request-9").await?;
/// # let _ = sum;
/// # Ok(()) }
/// ```
#[must_use = "nothing is added until this is awaited"]
pub struct Addition {
    client: Client,
    add: Add,
}

/// # Counters
impl Client {
    /// Returns the counter with this name.
    #[must_use]
    pub fn counter(&self, name: impl AsRef<str>) -> Counter {
        Counter { client: self.clone(), name: name.as_ref().into() }
    }
}

impl Counter {
    /// Atomically adds `by` to the counter. The cluster rejects an addition that would overflow 64 bits.
    ///
    /// You can use this to allocate unique numbers. For example, if `add(100)` returns `end`, the numbers from
    /// `end - 99` to `end` belong to the caller.
    pub fn add(&self, by: i64) -> Addition {
        Addition { client: self.client.clone(), add: Add { counter: self.name.clone(), by, once: None } }
    }

    /// Returns the value.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn get(&self) -> Result<i64, Error> {
        counter_value(self.client.read(Query::Counter(self.name.clone())).await?)
    }

    /// Removes the counter. Its value is zero again.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if there is no such counter; see [`Error`].
    pub async fn remove(&self) -> Result<(), Error> {
        let operation = Operation::Counter(CounterOperation::Remove(self.name.clone()));
        written(self.client.write(operation).await?).map(drop)
    }
}

impl Addition {
    /// Sets an idempotency key, which makes it safe to retry the addition. A second addition with the same key within
    /// an hour adds nothing, and returns the same value as the first addition.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let first = client.counter("ids").add(100).once("request-9").await?;
    /// let again = client.counter("ids").add(100).once("request-9").await?;
    /// assert_eq!(first, again); // within an hour
    /// # Ok(()) }
    /// ```
    pub fn once(mut self, key: impl AsRef<str>) -> Self {
        self.add.once = Some(key.as_ref().into());
        self
    }
}

impl IntoFuture for Addition {
    type Output = Result<i64, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { client, add } = self;
        async move { counter_value(client.write(Operation::Counter(CounterOperation::Add(add))).await?) }.boxed()
    }
}

fn counter_value(answer: Answer) -> Result<i64, Error> {
    Ok(Counted::try_from(answer)?.value)
}
