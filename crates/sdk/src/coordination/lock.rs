//! Locks with one writer or any number of readers.

use tenure_state::{Mode, RightId, RightKind};

use super::claim::WaitLimit;
use super::held_right::{Acquire, HeldRight};
use crate::client::Client;
use crate::error::Error;

/// A distributed lock that this process holds.
///
/// ```no_run
/// use tenure::prelude::*;
///
/// async fn sell(client: Client) -> Result<(), Error> {
///     let guard = client.lock("stock").wait_long().await?;
///     println!("ours, under fence {}", guard.fence());
///     guard.release().await
/// }
/// ```
///
/// Created by [`Client::lock`]. The lock is released in the background when its guard is dropped.
/// [`Guard::run`](crate::coordination::Guard::run) stops work before another process gets the lock.
#[must_use = "a lock is released when its guard is dropped"]
#[derive(Debug)]
pub struct LockGuard {
    #[doc(hidden)]
    pub held: HeldRight,
}

/// # Locks
impl Client {
    /// Requests the lock with this name. Await the result to acquire it. By default, the call fails immediately if the
    /// lock is not free. To wait for the lock, use [`Acquire::wait`]. The lock is not re-entrant: a second claim of the
    /// same process queues behind its first claim.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let guard = client.lock("inventory/42").wait(Duration::from_secs(5)).await?;
    /// let fence = guard.fence(); // send it with every write that the lock protects
    /// match guard.run(async { /* write with the fence */ }).await {
    ///     Ok(()) => guard.release().await?,
    ///     Err(lost) => println!("stopped in time: {lost}"),
    /// }
    /// # let _ = fence;
    /// # Ok(())
    /// # }
    /// ```
    pub fn lock(&self, name: impl AsRef<str>) -> Acquire<LockGuard> {
        let right = RightId::new(RightKind::Lock, name.as_ref());
        Acquire::new(self, right, Mode::Exclusive, WaitLimit::None, |held| LockGuard { held })
    }
}

impl Acquire<LockGuard> {
    /// Acquires the lock in shared mode, as a read lock. Several readers can hold it concurrently.
    pub fn shared(self) -> Self {
        self.mode(Mode::Shared)
    }
}

impl LockGuard {
    /// Releases the lock, and returns when the next waiting claim, if there is one, has been granted.
    ///
    /// # Errors
    ///
    /// See [`Error`]. In any case, the lock is released when its session ends.
    pub async fn release(self) -> Result<(), Error> {
        self.held.release().await
    }
}
