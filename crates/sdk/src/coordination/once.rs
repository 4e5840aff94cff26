//! One-time work: the cluster records one success.
//!
//! Suppose that ten processes start together, and each needs a migration to have run. They all claim the same
//! primitive, like a lock. The holder does the work and *settles* the claim, which records its outcome. The other
//! claims then fail with `Error::Settled`, and their processes read that outcome.

use std::future::Future;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_state::bounds::MAX_OUTCOME;
use tenure_state::{Mode, RightId, RightKind};

use super::claim::{WaitLimit, forget};
use super::guard::Guard as _;
use super::held_right::{Acquire, HeldRight};
use super::watch::look;
use crate::client::Client;
use crate::coordination::session::Lost;
use crate::error::Error;

/// Work that should be done once in the whole cluster, such as an initialisation.
///
/// ```no_run
/// use tenure::OnceError;
/// use tenure::prelude::*;
///
/// async fn migrate(client: Client) -> Result<u32, OnceError<std::io::Error>> {
///     client.once("migrate-v7").run(|| async { Ok(7) }).await // 7 for every caller, but only one runs the work
/// }
/// ```
///
/// Created by [`Client::once`]. The cluster records one success. If a process dies after the work but before its
/// success is recorded, another process runs the work again. The work must therefore be safe to repeat.
#[derive(Clone, Debug)]
pub struct Once {
    client: Client,
    right: RightId,
}

/// The reason why [`Once::run`] did not return an outcome.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// # use tenure::OnceError;
/// let done = client.once("migrate-v7").run(|| async { std::fs::read_to_string("migrate.sql") }).await;
/// match done {
///     Ok(sql) => println!("{} bytes, whoever read them", sql.len()),
///     Err(OnceError::Failed(why)) => println!("it failed here, and the next one tries: {why}"),
///     Err(other) => println!("not now: {other}"),
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, thiserror::Error)]
pub enum OnceError<E> {
    /// The work ran in this process and failed. The next caller runs it again.
    #[error("the work failed, and the next caller runs it again: {0}")]
    Failed(E),
    /// This process lost its claim while the work was running. Another process runs the work.
    #[error("the claim on the work was lost: {0}")]
    Lost(Lost),
    /// The work succeeded in this process, but its outcome may not have been recorded. In that case, the next caller
    /// runs it again. [`Error::TooLarge`] means that the outcome exceeds 64 KiB as JSON, so every run fails in the same
    /// way.
    #[error("the work was done, but its success may not be recorded: {0}")]
    Unrecorded(Error),
    /// The cluster did not respond, or rejected the claim. The work did not run in this process.
    #[error(transparent)]
    Cluster(#[from] Error),
}

/// # One-time work
impl Client {
    /// Returns the one-time work with this key. All callers get the same outcome.
    #[must_use]
    pub fn once(&self, key: impl AsRef<str>) -> Once {
        Once { client: self.clone(), right: RightId::new(RightKind::Once, key.as_ref()) }
    }
}

impl Once {
    /// Runs `work` if it has not succeeded yet, and returns the recorded outcome. Only one process runs it at a time.
    /// If this process is about to lose its claim, the future of `work` is dropped. If this future is dropped, the next
    /// caller runs the work.
    ///
    /// An outcome may have at most 64 KiB as JSON. Store larger data elsewhere, and return a reference.
    ///
    /// # Errors
    ///
    /// See [`OnceError`].
    pub async fn run<T, E, F>(&self, work: impl FnOnce() -> F) -> Result<T, OnceError<E>>
    where
        T: Serialize + DeserializeOwned + Send,
        E: Send,
        F: Future<Output = Result<T, E>> + Send,
    {
        let held = match self.claim().await {
            Ok(held) => held,
            Err(Error::Settled) => return self.recorded_outcome().await,
            Err(error) => return Err(error.into()),
        };
        let outcome = held.run(work()).await.map_err(OnceError::Lost)?.map_err(OnceError::Failed)?;
        let bytes = encode_outcome(&outcome).map_err(OnceError::Unrecorded)?;
        held.settle(bytes.into()).await.map_err(OnceError::Unrecorded)?;
        Ok(outcome)
    }

    /// Returns the outcome, if it is recorded. It is JSON if [`run`](Self::run) has recorded it. An empty outcome,
    /// recorded by other means, counts as `null` in `run`.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn outcome(&self) -> Result<Option<Bytes>, Error> {
        Ok(look(&self.client, &self.right).await?.settled)
    }

    /// Deletes the outcome, so that the work can be done again.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if there is no outcome; see [`Error`].
    pub async fn forget(&self) -> Result<(), Error> {
        forget(&self.client, &self.right).await.map(drop)
    }

    fn claim(&self) -> Acquire<HeldRight> {
        Acquire::new(&self.client, self.right.clone(), Mode::Exclusive, WaitLimit::Endless, |held| held)
    }

    /// Reads and decodes the outcome that an earlier run has recorded.
    async fn recorded_outcome<T: DeserializeOwned, E>(&self) -> Result<T, OnceError<E>> {
        let bytes = self.outcome().await?.ok_or(Error::NotFound)?;
        // A record without an outcome also counts as success.
        let bytes = if bytes.is_empty() { JSON_NULL } else { &bytes };
        serde_json::from_slice(bytes).map_err(|error| Error::Codec(format!("invalid outcome: {error}")).into())
    }
}

/// Encodes an outcome. Returns an error if the cluster would refuse it.
fn encode_outcome(outcome: &impl Serialize) -> Result<Vec<u8>, Error> {
    let bytes = serde_json::to_vec(outcome).map_err(|error| Error::Codec(format!("invalid outcome: {error}")))?;
    if bytes.len() > MAX_OUTCOME {
        return Err(Error::TooLarge { len: bytes.len() as u64, limit: MAX_OUTCOME as u64 });
    }
    Ok(bytes)
}

/// The JSON form of `()`.
const JSON_NULL: &[u8] = b"null";
