//! Semaphores with a fixed number of permits.

use tenure_state::{Mode, RightId, RightKind};

use super::claim::WaitLimit;
use super::held_right::{Acquire, HeldRight};
use crate::client::Client;
use crate::error::Error;

/// A distributed semaphore, which has a name and a fixed number of permits.
///
/// ```no_run
/// use tenure::prelude::*;
///
/// async fn transcode(client: Client) -> Result<(), Error> {
///     let permit = client.semaphore("ffmpeg", 4).acquire(1).await?; // waits until one of the four is free
///     println!("at most four of these at a time, in the whole cluster");
///     permit.release().await
/// }
/// ```
///
/// Created by [`Client::semaphore`]. All clients that use it at the same time must specify the same number of permits.
#[derive(Clone, Debug)]
pub struct Semaphore {
    client: Client,
    name: String,
    limit: u32,
}

/// Permits that this process holds. They are released in the background when they are dropped.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let permit = client.semaphore("ffmpeg", 4).acquire(1).await?;
/// permit.run(async { println!("at most four of these") }).await.expect("it was not lost");
/// # Ok(()) }
/// ```
#[must_use = "permits are released when they are dropped"]
#[derive(Debug)]
pub struct Permit {
    pub(super) held: HeldRight,
}

/// # Semaphores
impl Client {
    /// Returns a semaphore with `limit` permits. The limit holds for the whole cluster.
    #[must_use]
    pub fn semaphore(&self, name: impl Into<String>, limit: u32) -> Semaphore {
        Semaphore { client: self.clone(), name: name.into(), limit }
    }
}

impl Semaphore {
    /// Requests `count` permits. Await the result to acquire them. The call waits until enough permits are free and all
    /// earlier claims have been served.
    pub fn acquire(&self, count: u32) -> Acquire<Permit> {
        let right = RightId::new(RightKind::Semaphore, self.name.as_str());
        let mode = Mode::Permits { count, limit: self.limit };
        Acquire::new(&self.client, right, mode, WaitLimit::Endless, |held| Permit { held })
    }
}

impl Permit {
    /// Releases the permits.
    ///
    /// # Errors
    ///
    /// See [`Error`]. In any case, the permits are released when their session ends.
    pub async fn release(self) -> Result<(), Error> {
        self.held.release().await
    }
}
