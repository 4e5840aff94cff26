//! Queues: each item is taken by one consumer at a time, and stays in the queue until it is done.

use std::future::IntoFuture;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_protocol::Revision;
use tenure_state::{Mode, Operation, RightId, RightKind, RightOperation};

use super::claim::{WaitLimit, written};
use super::held_right::{Acquire, HeldRight};
use super::watch::look;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// A replicated queue, which hands each item to one consumer at a time.
///
/// ```no_run
/// use tenure::prelude::*;
///
/// async fn take_one(client: Client) -> Result<(), Error> {
///     let thumbs = client.queue("thumbs");
///     thumbs.push("holiday.png").await?;
///     let item = thumbs.pop().await?; // waits for one
///     println!("{:?}", item.value());
///     item.done().await // without this, another consumer gets the item
/// }
/// ```
///
/// Created by [`Client::queue`].
#[derive(Clone, Debug)]
pub struct Queue {
    client: Client,
    right: RightId,
}

/// An item that was taken from a queue. If it is dropped before it is [done](Taken::done), it returns to its old place
/// in the background. If its process dies, it returns when the session ends.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let item = client.queue("thumbs").pop().await?;
/// println!("{:?}, under fence {}", item.value(), item.fence());
/// item.done().await?;
/// # Ok(()) }
/// ```
#[must_use = "an item returns to the queue when it is dropped"]
#[derive(Debug)]
pub struct Taken {
    pub(super) held: HeldRight,
}

/// A request to add an item to a queue. Await it to add the item.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let revision = client.queue("thumbs").push("holiday.png").priority(5).await?;
/// # let _ = revision;
/// # Ok(()) }
/// ```
#[must_use = "nothing is added until this is awaited"]
pub struct Push {
    queue: Queue,
    value: Bytes,
    priority: i32,
}

/// # Queues
impl Client {
    /// Returns the queue with this name.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let queue = client.queue("thumbnails");
    /// queue.push("img-42").await?;
    /// let taken = queue.pop().await?;
    /// println!("{:?}", taken.value());
    /// taken.done().await?; // without this, another consumer gets it
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn queue(&self, name: impl AsRef<str>) -> Queue {
        Queue { client: self.clone(), right: RightId::new(RightKind::Queue, name.as_ref()) }
    }
}

impl Queue {
    /// Adds an item. Await the result to execute it; it returns the item's revision.
    pub fn push(&self, value: impl Into<Bytes>) -> Push {
        Push { queue: self.clone(), value: value.into(), priority: 0 }
    }

    /// Requests the first item. Await the result to take it. The call waits until an item is available and all
    /// consumers that asked earlier have been served.
    pub fn pop(&self) -> Acquire<Taken> {
        let make = |held| Taken { held };
        Acquire::new(&self.client, self.right.clone(), Mode::Exclusive, WaitLimit::Endless, make)
    }

    /// Returns the number of items that no consumer has taken.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn waiting_items(&self) -> Result<u64, Error> {
        Ok(look(&self.client, &self.right).await?.items)
    }
}

impl Push {
    /// Sets the priority. Items with a higher priority come first, and items with the same priority are taken oldest
    /// first. The default is zero.
    pub fn priority(mut self, priority: i32) -> Self {
        self.priority = priority;
        self
    }
}

impl IntoFuture for Push {
    type Output = Result<Revision, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { queue: Queue { client, right }, value, priority } = self;
        let operation = RightOperation::Push { queue: right.name, value, priority };
        async move { written(client.write(Operation::Right(operation)).await?) }.boxed()
    }
}

impl Taken {
    /// Returns the item's value.
    #[must_use]
    pub fn value(&self) -> &Bytes {
        static NOTHING: Bytes = Bytes::new();
        self.held.grant().item.as_ref().map_or(&NOTHING, |item| &item.value)
    }

    /// Returns the item's revision. It stays the same, even if the item is taken several times.
    #[must_use]
    pub fn id(&self) -> Revision {
        self.held.grant().item.as_ref().map_or(Revision(0), |item| item.id)
    }

    /// Acknowledges the item, which removes it from the queue permanently.
    ///
    /// # Errors
    ///
    /// [`Error::NotHeld`] if the session has ended, so that another consumer gets the item; see [`Error`].
    pub async fn done(self) -> Result<(), Error> {
        self.held.settle(Bytes::new()).await.map(drop)
    }

    /// Returns the item to its old place in the queue.
    ///
    /// # Errors
    ///
    /// See [`Error`]. In any case, the item returns when its session ends.
    pub async fn give_back(self) -> Result<(), Error> {
        self.held.release().await
    }
}
