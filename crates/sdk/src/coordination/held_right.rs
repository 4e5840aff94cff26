//! The two halves that all coordination primitives share: [`Acquire`] requests a primitive, and [`HeldRight`] holds it.
//!
//! For example, `client.lock("db")` returns an `Acquire<LockGuard>`. Awaiting it sends a claim and waits for the grant.
//! The resulting `LockGuard` is a thin wrapper around a `HeldRight`, which knows until when the lock is valid.
//! Elections, semaphores, barriers, groups and queues wrap it in the same way. The identifiers call such a primitive a
//! `right`.
//!
//! A *claim* is the request as the cluster stores it, and belongs to a session. `PendingAcquire::take` makes one claim
//! under a given session. If the caller has named no session, `take_with_shared_session` uses the session that the
//! client shares among its claims, and repeats `take` if that session ends.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_protocol::Revision;
use tenure_protocol::client::Validity;
use tenure_state::{Grant, Mode, RightId, RightKind};
use tokio::time::Instant;

use super::claim::{ClaimHandle, ClaimRequest, WaitLimit};
use super::pause::TestPauses;
use crate::client::{Client, ClientInternals as _};
use crate::coordination::claim_watch::WatchedClaim;
use crate::coordination::session::{Lost, Session};
use crate::error::Error;

/// A coordination primitive that this process holds, until its session or its claim ends.
pub struct HeldRight {
    claim: ClaimHandle,
    grant: Grant,
    session: Session,
    /// Reports if the claim ends before its session, because another client has released it.
    watched: WatchedClaim,
}

impl HeldRight {
    pub(super) fn grant(&self) -> &Grant {
        &self.grant
    }

    /// Returns the time for which the grant is certainly valid.
    pub(super) fn valid_time_left(&self) -> Duration {
        self.validity().left(self.session.clock().now())
    }

    /// Checks that the guarded work may be polled again. Returns the time until the next check, or the reason why the
    /// grant is lost. It is called before every poll, and again after the returned time.
    pub(super) fn check_validity(&self) -> Result<Duration, Lost> {
        self.session.check_validity(self.watched.has_ended())
    }

    /// Returns the pauses that a test cluster simulates for this client.
    pub(super) fn pauses(&self) -> TestPauses<'_> {
        self.session.pauses()
    }

    /// Waits until the grant is lost, and returns the reason.
    pub(super) async fn until_lost(&self) -> Lost {
        tokio::select! {
            biased;
            why = self.session.lost() => why,
            () = self.watched.ended() => Lost::Gone,
        }
    }

    fn validity(&self) -> Validity {
        // The grant is valid for as long as the session is, unless the claim has ended earlier.
        self.session.validity().of_claim(self.watched.has_ended())
    }

    pub fn claim(&self) -> &ClaimHandle {
        &self.claim
    }

    /// Releases the primitive. The session is kept until that is done, even if this is its last owner.
    pub(super) async fn release(self) -> Result<(), Error> {
        let Self { claim, session: _session, .. } = self;
        claim.release().await
    }

    /// Records the outcome of a `Once`, or permanently removes the item that was taken from a queue. The session is
    /// kept until that is recorded, even if this is its last owner.
    pub(super) async fn settle(self, outcome: Bytes) -> Result<Revision, Error> {
        let Self { claim, session: _session, .. } = self;
        claim.settle(outcome).await
    }
}

impl std::fmt::Debug for HeldRight {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HeldRight")
            .field("right", self.claim.right())
            .field("claim", &self.claim.id())
            .field("fence", &self.grant.fence)
            .finish_non_exhaustive()
    }
}

/// A request for a lock or another coordination primitive. Await it to claim the primitive. Dropping the future
/// withdraws the claim.
///
/// ```no_run
/// # use std::time::Duration;
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let session = client.session(Duration::from_secs(10)).await?;
/// let permit = client
///     .semaphore("ffmpeg", 4)
///     .acquire(2)
///     .session(&session)                 // ends with this session, not with the shared one
///     .value("transcoder 7")             // visible to other clients
///     .wait(Duration::from_secs(30))     // `Error::Held` if it takes longer
///     .await?;
/// permit.release().await
/// # }
/// ```
///
/// By default, the claim belongs to a session that all claims of this client share. That session is renewed as long as
/// the client exists. Use [`Acquire::session`] to select another session.
///
/// A guard is valid when it is returned. If the shared session expires during the wait, for example in an outage, the
/// claim is made again under a new session, at the end of the line. With a session of your own, and at a barrier, the
/// wait ends with [`Error::SessionExpired`] instead.
#[must_use = "nothing is claimed until this is awaited"]
pub struct Acquire<G> {
    client: Client,
    right: RightId,
    mode: Mode,
    value: Bytes,
    timeout: WaitLimit,
    session: Option<Session>,
    into_guard: fn(HeldRight) -> G,
}

impl<G> Acquire<G> {
    pub(super) fn new(
        client: &Client,
        right: RightId,
        mode: Mode,
        timeout: WaitLimit,
        into_guard: fn(HeldRight) -> G,
    ) -> Self {
        Self { client: client.clone(), right, mode, value: Bytes::new(), timeout, session: None, into_guard }
    }

    pub(super) fn mode(mut self, mode: Mode) -> Self {
        self.mode = mode;
        self
    }

    /// Waits at most this long for the grant, and then returns [`Error::Held`]. Zero means the same as
    /// [`Acquire::no_wait`].
    ///
    /// The error is [`Error::NoQuorum`] if the cluster has not accepted the claim by then, or if it does not respond
    /// when the time has passed. The second case is known only after the client's timeout.
    pub fn wait(mut self, timeout: Duration) -> Self {
        self.timeout = if timeout.is_zero() { WaitLimit::None } else { WaitLimit::UpTo(timeout) };
        self
    }

    /// Waits for the grant without a time limit.
    pub fn wait_long(mut self) -> Self {
        self.timeout = WaitLimit::Endless;
        self
    }

    /// Does not wait: returns [`Error::Held`] immediately if the primitive is not free.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// match client.semaphore("ffmpeg", 4).acquire(1).no_wait().await {
    ///     Err(Error::Held { .. }) => println!("all four are taken"),
    ///     permit => permit?.release().await?,
    /// }
    /// # Ok(()) }
    /// ```
    pub fn no_wait(mut self) -> Self {
        self.timeout = WaitLimit::None;
        self
    }

    /// Makes this session the owner of the claim. The primitive is released when the session ends.
    pub fn session(mut self, session: &Session) -> Self {
        self.session = Some(session.clone());
        self
    }

    /// Sets a value that other clients see next to the holder.
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = value.into();
        self
    }
}

impl<G: 'static> IntoFuture for Acquire<G> {
    type Output = Result<G, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { client, right, mode, value, timeout, session, into_guard } = self;
        async move {
            let request = PendingAcquire { client, right, mode, value, timeout, began: Instant::now() };
            match session {
                Some(session) => request.take(session).await,
                None => request.take_with_shared_session().await,
            }
            .map(into_guard)
        }
        .boxed()
    }
}

/// An [`Acquire`] that is being awaited.
struct PendingAcquire {
    client: Client,
    right: RightId,
    mode: Mode,
    value: Bytes,
    timeout: WaitLimit,
    began: Instant,
}

impl PendingAcquire {
    /// Claims the primitive and waits for the grant. The result is valid when it is returned.
    async fn take(&self, session: Session) -> Result<HeldRight, Error> {
        let (right, value, timeout) = (self.right.clone(), self.value.clone(), self.time_left());
        let request = ClaimRequest { right, session: session.id(), mode: self.mode, value, timeout };
        // After an outage, the cluster may still grant a claim whose session has long expired by our clock. So the
        // session is checked after the wait. The argument `false` says that the claim itself has not ended.
        match (ClaimHandle::take(&self.client, request).await, session.check_validity(false)) {
            (Ok((claim, grant)), Ok(_)) => Ok(HeldRight { watched: session.watch(claim.id()), claim, grant, session }),
            // The session has expired by our clock: `Silence` means that no renewal was confirmed in time.
            (Ok(_), Err(_)) | (Err(Error::NotHeld { .. }), Err(Lost::Silence)) => {
                // Dropping the claim withdraws it, but a barrier may have counted it.
                Err(Error::SessionExpired { maybe_applied: self.right.kind == RightKind::Barrier })
            }
            (Err(why), _) => Err(why),
        }
    }

    /// Claims the primitive under the client's shared session, and starts again under a new session if that one has
    /// ended.
    async fn take_with_shared_session(&self) -> Result<HeldRight, Error> {
        let (mut has_expired_in_wait, mut has_replaced_ended_session) = (false, false);
        loop {
            let session = match self.client.shared_session(self.time_left().at_most(self.client.call_timeout())).await {
                // A caller without a time limit keeps waiting through the outage in which its session has expired.
                Err(Error::NoQuorum { .. }) if has_expired_in_wait && self.timeout == WaitLimit::Endless => {
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
                session => session?,
            };
            let id = session.id();
            match self.take(session).await {
                // The session has expired during the wait, and the claim has had no effect, so it can be made again.
                Err(Error::SessionExpired { maybe_applied: false }) => has_expired_in_wait = true,
                // Another client has ended the shared session, and this client did not know it yet. Nothing was claimed.
                Err(Error::NoSession(_)) if !has_replaced_ended_session => has_replaced_ended_session = true,
                taken => return taken,
            }
            self.client.forget_shared(id).await;
        }
    }

    fn time_left(&self) -> WaitLimit {
        self.timeout.after(self.began.elapsed())
    }
}

/// The delay before a waiting caller tries again to open a session.
const RETRY_DELAY: Duration = Duration::from_millis(100);
