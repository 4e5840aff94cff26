//! Claims: a session's request for a lock or another coordination primitive, which the identifiers call a `right`.
//!
//! Suppose that a process asks for a lock that is taken. The cluster records a claim and returns its id (`enter`). The
//! claim waits in line until the lock is granted to it (`granted`), and exists until the process releases it. The
//! process may stop waiting at any of these points, and must then not leave a claim behind: that claim would get the
//! lock, and block all other processes until its session ends.
//!
//! `take` combines these steps. A *permit* here is no part of a semaphore primitive: it is the client's local limit on
//! the claims and releases in flight.
//!
//! # Invariants
//!
//! * A claim is withdrawn when its caller stops waiting, even if the cluster's response arrives later.
//! * [`Error::Held`] is returned only if the cluster has reported it and has removed this claim.
//! * Pending claims and releases never block other calls, even if the cluster does not respond.
//! * A claim whose handle is dropped is released in the background. At the latest, it ends with its session.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::{ClaimId, Fence, Revision, SessionId};
use tenure_state::bounds::MAX_FORGOTTEN;
use tenure_state::{
    Answer, Claim, ClaimState, Claimed, Grant, Mode, Operation, Query, RightId, RightKind, RightOperation,
};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::watch::look;
use crate::client::{Client, ClientInternals as _, long};
use crate::error::Error;

/// A request for a coordination primitive.
#[derive(Clone, Debug)]
pub struct ClaimRequest {
    /// The primitive to claim.
    pub right: RightId,
    /// The session that owns the claim.
    pub session: SessionId,
    /// The mode in which the primitive is held, such as exclusive or shared.
    pub mode: Mode,
    /// The value that the holder publishes.
    pub value: Bytes,
    /// The time to wait for the grant.
    pub timeout: WaitLimit,
}

/// The time to wait for the grant of a primitive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitLimit {
    /// Do not wait.
    None,
    /// Wait at most this long.
    UpTo(Duration),
    /// Wait without a limit.
    Endless,
}

impl WaitLimit {
    /// Returns the remaining time after `elapsed`.
    pub(super) fn after(self, elapsed: Duration) -> Self {
        match self {
            Self::UpTo(limit) => Self::UpTo(limit.saturating_sub(elapsed)),
            Self::None | Self::Endless => self,
        }
    }

    /// Returns the time limit for a response from the cluster. `timeout` is the client's timeout.
    pub(super) fn at_most(self, timeout: Duration) -> Duration {
        match self {
            Self::UpTo(limit) => limit.min(timeout),
            Self::None | Self::Endless => timeout,
        }
    }
}

/// A claim that the cluster has accepted. It is withdrawn in the background when it is dropped.
pub struct ClaimHandle {
    client: Client,
    right: RightId,
    session: SessionId,
    claim: ClaimId,
    /// Runs the withdrawal, because the handle may be dropped outside of a runtime.
    runtime: Handle,
    /// True if dropping the handle must not withdraw the claim, because it has ended or the caller has taken it over.
    is_disarmed: bool,
}

impl ClaimHandle {
    /// Claims a primitive and waits until it is granted. Cancellation safe: dropping the future withdraws the claim.
    ///
    /// If the wait fails, the reason is known within the client's timeout: [`Error::Held`] from the cluster, or
    /// [`Error::NoQuorum`].
    pub async fn take(client: &Client, request: ClaimRequest) -> Result<(Self, Grant), Error> {
        let grant_has_details = matches!(request.right.kind, RightKind::Queue | RightKind::Barrier);
        let (began, timeout) = (Instant::now(), request.timeout);
        let (claim, fence) = Self::enter(client, request).await?;
        let grant = match fence {
            // An immediate grant needs no query, except for a queue or a barrier: the response to the claim lacks the
            // queue's item and the barrier's round.
            Some(fence) if !grant_has_details => Grant { fence, round: fence, item: None },
            _ => match timeout.after(began.elapsed()) {
                WaitLimit::UpTo(left) => match tokio::time::timeout(left, claim.granted()).await {
                    Ok(granted) => granted?,
                    Err(_) => return claim.withdraw_after_timeout().await,
                },
                WaitLimit::None | WaitLimit::Endless => claim.granted().await?,
            },
        };
        Ok((claim, grant))
    }

    /// Sends a claim, and returns its handle, with the fencing token if the claim was granted immediately. The time
    /// limit is the shorter of the client's and the request's. If the future is dropped, the request continues, and its
    /// claim is withdrawn afterwards.
    pub async fn enter(client: &Client, request: ClaimRequest) -> Result<(Self, Option<Fence>), Error> {
        let runtime = Handle::current();
        let (sender, mut receiver) = oneshot::channel();
        let (client, handle) = (client.clone(), runtime.clone());
        let timeout = request.timeout.at_most(client.call_timeout());
        let was_sent = Arc::new(AtomicBool::new(false));
        let sent_flag = was_sent.clone();
        // The request runs in a Tokio task of its own, so that it outlives a caller who stops waiting. The permit keeps
        // pending claims from crowding out the client's other calls.
        let work = async move {
            let Ok(_permit) = tokio::time::timeout(timeout, client.claim_permit()).await else { return };
            sent_flag.store(true, Ordering::SeqCst);
            if sender.is_closed() {
                return; // The caller has stopped waiting, and was told that nothing was claimed.
            }
            let entered = enter_until_known(&client, request, handle).await;
            // If the caller has gone, the handle is dropped here, which withdraws the claim.
            let _ = sender.send(entered);
        };
        runtime.spawn(work);
        if let Ok(Ok(entered)) = tokio::time::timeout(timeout, &mut receiver).await {
            return entered;
        }
        receiver.close();
        // The time limit has passed. If the claim was sent, it is withdrawn only when its response arrives. Until then
        // it may exist, and a barrier may count it.
        let maybe_applied = was_sent.load(Ordering::SeqCst);
        Err(no_response(timeout, maybe_applied))
    }

    /// Withdraws the claim and returns [`Error::Held`]. Returns the grant instead if the primitive was granted at the
    /// last moment.
    async fn withdraw_after_timeout(self) -> Result<(Self, Grant), Error> {
        let (client, right) = (self.client.clone(), self.right.clone());
        let timeout = client.call_timeout();
        let withdrawal = async {
            let query = Query::Claim { right: right.clone(), claim: self.claim };
            if let Some(grant) = grant_in(client.read(query).await?)? {
                return Ok(Some((self, grant)));
            }
            let _permit = client.claim_permit().await;
            self.release().await?;
            Ok(None)
        };
        match tokio::time::timeout(timeout, withdrawal).await {
            Ok(Ok(Some(granted))) => Ok(granted),
            Ok(Ok(None)) => {
                // Reads the current holders, so that the error can name the fencing token of one of them.
                let view = look(&client, &right).await?;
                Err(Error::Held { fence: view.holders.last().map_or(Fence(0), |holder| holder.fence) })
            }
            // The claim still exists, and may be granted until it is withdrawn.
            Ok(Err(Error::NoQuorum { waited, master, .. })) => {
                Err(Error::NoQuorum { maybe_applied: true, waited, master })
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(no_response(timeout, true)),
        }
    }

    /// Waits for the grant.
    pub async fn granted(&self) -> Result<Grant, Error> {
        let query = Query::AwaitClaim { right: self.right.clone(), claim: self.claim };
        // `long` repeats the query while the cluster has no quorum.
        grant_in(long(&self.client, query).await?)?.ok_or(Error::NotHeld { current: Fence(0) })
    }

    /// Returns the id of the claim.
    pub fn id(&self) -> ClaimId {
        self.claim
    }

    /// Returns the id of the primitive.
    pub fn right(&self) -> &RightId {
        &self.right
    }

    /// Returns the client that made the claim.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Leaves the claim to the caller: it is no longer withdrawn when this value is dropped.
    pub fn keep(mut self) -> ClaimId {
        self.is_disarmed = true;
        self.claim
    }

    /// Releases the primitive, or withdraws the claim, and waits until that is done. A claim that does not exist any
    /// more counts as released. If the future is dropped, the release continues in the background.
    pub(crate) async fn release(mut self) -> Result<(), Error> {
        release(&self.client, self.right.clone(), (self.session, self.claim)).await?;
        self.is_disarmed = true;
        Ok(())
    }

    /// Changes the value that other clients see next to the claim.
    pub(crate) async fn set_value(&self, value: Bytes) -> Result<Revision, Error> {
        let (right, session, claim) = (self.right.clone(), self.session, self.claim);
        let operation = Operation::Right(RightOperation::SetValue { right, session, claim, value });
        written(self.client.write(operation).await?)
    }

    /// Settles the claim: records the outcome of a `Once`, or permanently removes the item that was taken from a queue.
    pub async fn settle(mut self, outcome: Bytes) -> Result<Revision, Error> {
        let (right, session, claim) = (self.right.clone(), self.session, self.claim);
        let operation = Operation::Right(RightOperation::Settle { right, session, claim, outcome });
        let revision = written(self.client.write(operation).await?)?;
        self.is_disarmed = true;
        Ok(revision)
    }
}

impl Drop for ClaimHandle {
    fn drop(&mut self) {
        if !self.is_disarmed {
            let (client, right) = (self.client.clone(), self.right.clone());
            let (session, claim) = (self.session, self.claim);
            self.runtime.spawn(async move {
                // The release is retried for as long as the session may live, because the claim would otherwise block
                // other processes until the session ends.
                let client = client.timeout(UNTIL_KNOWN);
                let _permit = client.claim_permit().await;
                while let Err(error) = release(&client, right.clone(), (session, claim)).await {
                    if !error.is_retryable() || matches!(error, Error::NoQuorum { .. }) {
                        return tracing::debug!(%claim, %error, "the claim was not released, and ends with its session");
                    }
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            });
        }
    }
}

/// Sends a claim until its result is known. A claim with an unknown result could never be released.
async fn enter_until_known(
    client: &Client,
    request: ClaimRequest,
    runtime: Handle,
) -> Result<(ClaimHandle, Option<Fence>), Error> {
    let ClaimRequest { right, session, mode, value, timeout } = request;
    let wait = timeout != WaitLimit::None;
    let claim = Claim { right: right.clone(), session, mode, value, wait };
    let client = client.clone();
    let patient_client = client.clone().timeout(UNTIL_KNOWN);
    match patient_client.write(Operation::Right(RightOperation::Claim(claim))).await {
        Ok(answer) => {
            let Claimed { claim, fence } = answer.try_into()?;
            Ok((ClaimHandle { client, right, session, claim, runtime, is_disarmed: false }, fence))
        }
        Err(error) => {
            // The claim may exist, but its id is unknown. It can be released only by ending its session.
            if error.maybe_applied() {
                client.backend().end(session);
            }
            Err(error)
        }
    }
}

/// Returns the grant of a claim, or `None` while it waits.
fn grant_in(answer: Answer) -> Result<Option<Grant>, Error> {
    match answer.try_into()? {
        ClaimState::Held(grant) => Ok(Some(grant)),
        ClaimState::Waiting => Ok(None),
        ClaimState::Settled(_) => Err(Error::Settled),
        // Another client has withdrawn the claim, or the session has ended.
        ClaimState::Gone => Err(Error::NotHeld { current: Fence(0) }),
    }
}

/// Returns the error for a request that got no response in time.
fn no_response(waited: Duration, maybe_applied: bool) -> Error {
    Error::NoQuorum { maybe_applied, waited, master: None }
}

/// Releases a claim of a session.
pub async fn release(client: &Client, right: RightId, (session, claim): (SessionId, ClaimId)) -> Result<(), Error> {
    match client.write(Operation::Right(RightOperation::Release { right, session, claim })).await {
        Err(Error::NotFound) => Ok(()),
        released => Ok(released?.try_into()?),
    }
}

/// Deletes the outcome of a `Once`, or the waiting items of a queue. Many items are deleted in several steps. If the
/// future is dropped, only some of them may be deleted.
pub async fn forget(client: &Client, right: &RightId) -> Result<Revision, Error> {
    let step = || client.write(Operation::Right(RightOperation::Forget(right.clone())));
    let items = if right.kind == RightKind::Queue { look(client, right).await?.items } else { 0 };
    let mut revision = written(step().await?)?;
    // One write deletes at most `MAX_FORGOTTEN` items, and the first write is done.
    for _ in 1..items.div_ceil(MAX_FORGOTTEN as u64) {
        revision = match step().await {
            Ok(answer) => written(answer)?,
            Err(Error::NotFound) => break,
            Err(error) => return Err(error),
        };
    }
    Ok(revision)
}

/// Extracts the revision from the response to a write.
pub fn written(answer: Answer) -> Result<Revision, Error> {
    Ok(answer.try_into()?)
}

/// The time limit of a request that must be retried until its result is known. It is longer than a session lives
/// without renewal, and the claim ends with its session.
const UNTIL_KNOWN: Duration = Duration::from_hours(24);

/// Pause before a refused release is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(100);
