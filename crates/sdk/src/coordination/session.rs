//! Client sessions. A session owns keys and coordination primitives in the cluster, and they end with it.
//!
//! The client's state machine renews each session, and publishes its `Validity`: the time until which it is certainly
//! valid, or the reason for its end. A `GuardPolicy` compares that with the clock, and returns the time of the next
//! check or the loss. `GuardPolicy::SESSION` has no safety margin, and `GuardPolicy::WORK` stops work slightly earlier.
//!
//! # Invariants
//!
//! * A session ends for its owner before the cluster grants its locks and other primitives to another session, if
//!   clocks keep their error bound. The owner counts the time from the moment at which it sent the last successful
//!   renewal, with a clock that also runs while the machine sleeps.
//! * A session that is not renewed in time is lost. An ended session never becomes valid again.
//! * A lost session may still exist in the cluster. It is ended there in the background, once its owner has given it up.

use std::future::IntoFuture;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Poll, ready};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_actors::Clock;
use tenure_protocol::client::{GuardPolicy, SessionLoss, Validity};
use tenure_protocol::{ClaimId, SessionId};
use tenure_state::{About, ClientEnd, OpenSession, Operation};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::client::{Client, ClientInternals as _};
use crate::coordination::claim_watch::{ClaimWatch, WatchedClaim};
use crate::coordination::pause::TestPauses;
use crate::error::Error;

/// A session, which ties ephemeral keys, locks and other coordination primitives to the life of this process. If the
/// process dies, its session expires, and the cluster releases everything that the session owns.
///
/// ```no_run
/// use std::time::Duration;
/// use tenure::prelude::*;
///
/// async fn index(client: Client) -> Result<(), Error> {
///     let session = client.session(Duration::from_secs(6)).label("indexer").await?;
///     client.kv().put("workers/w1", "here").ephemeral(&session).await?; // removed when the session ends
///     tokio::select! {
///         why = session.lost() => println!("everything it owned is gone: {why}"),
///         () = tokio::time::sleep(Duration::from_secs(60)) => session.close().await?,
///     }
///     Ok(())
/// }
/// ```
///
/// Created by [`Client::session`], and renewed in the background. Clones share the same session. It ends with
/// [`close`](Session::close), or in the background when the last clone is dropped.
#[must_use = "a session ends when it is dropped"]
#[derive(Clone)]
pub struct Session {
    inner: Arc<SessionInner>,
}

/// A session that is about to be opened. Await it to open the session. If the future is dropped, a session that the
/// cluster has already opened is closed.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// # use std::time::Duration;
/// let session = client.session(Duration::from_secs(6)).label("indexer").fast_release().await?;
/// # drop(session);
/// # Ok(()) }
/// ```
#[must_use = "nothing is opened until this is awaited"]
pub struct Opening {
    client: Client,
    ttl: Duration,
    label: String,
    fast_release: bool,
    timeout: Duration,
}

/// The reason why a session ended. The cluster has released everything that the session owned, or will do so soon.
///
/// ```no_run
/// # use tenure::prelude::*;
/// use tenure::Lost;
/// # async fn example(session: Session) {
/// match session.lost().await {
///     Lost::Silence => println!("the cluster was out of reach for too long"),
///     other => println!("stop: {other}"),
/// }
/// # }
/// ```
pub type Lost = SessionLoss;

struct SessionInner {
    client: Client,
    id: SessionId,
    ttl: Duration,
    validity: watch::Receiver<Validity>,
    clock: Clock,
    claim_watch: OnceLock<ClaimWatch>,
}

/// # Sessions
impl Client {
    /// Opens a session and renews it in the background until it is dropped. `ttl` is the time for which the session
    /// stays valid without a renewal. A session with a `ttl` of several seconds survives a failover of the master.
    ///
    /// # Errors
    ///
    /// When awaited; see [`Error`].
    pub fn session(&self, ttl: Duration) -> Opening {
        Opening { client: self.clone(), ttl, label: String::new(), fast_release: false, timeout: self.call_timeout() }
    }

    /// Returns the session that owns all claims of this client for which the caller names no session. A lost session is
    /// replaced by a new one. The function applies `timeout` itself, so that its error can give the reason.
    pub(crate) async fn shared_session(&self, timeout: Duration) -> Result<Session, Error> {
        let no_response = |_| Error::NoQuorum { maybe_applied: false, waited: timeout, master: None };
        let began = Instant::now();
        // Other callers may hold the lock, one after the other, while they wait for the same response.
        let mut shared = tokio::time::timeout(timeout, self.shared().lock()).await.map_err(no_response)?;
        if let Some(session) = shared.as_ref() {
            if !session.is_lost() {
                return Ok(session.clone());
            }
            // A guard may keep the lost session from being dropped, and the next claim must not wait behind its claims.
            session.inner.end_in_background();
        }
        // The client inside the session has no shared session. Otherwise the session would own itself and would never
        // be dropped.
        let bare = self.unshared();
        let opening = bare.session(self.profile().application_session()).label("rights");
        match opening.within(timeout.saturating_sub(began.elapsed())).await {
            Ok(session) => {
                *shared = Some(session.clone());
                Ok(session)
            }
            // If the session was opened nevertheless, it owns nothing. So nothing was applied.
            Err(Error::NoQuorum { waited, master, .. }) => {
                Err(Error::NoQuorum { maybe_applied: false, waited, master })
            }
            Err(error) => Err(error),
        }
    }

    /// Forgets the shared session after the cluster has reported its end. The next caller opens another one.
    pub(crate) async fn forget_shared(&self, session: SessionId) {
        let mut shared = self.shared().lock().await;
        if shared.as_ref().is_some_and(|known| known.id() == session) {
            *shared = None;
        }
    }
}

impl Opening {
    /// Sets the label of the session, for display.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.label = label.into();
        self
    }

    /// Allows the cluster to end the session early, on evidence that this node has died: another node saw its
    /// connections close, and its address refuses new ones. This works only for clients of a node in the same process.
    ///
    /// Mutual exclusion then assumes that a refused connection really means that the node is dead. Fencing tokens do
    /// not depend on this assumption.
    pub fn fast_release(mut self) -> Self {
        self.fast_release = true;
        self
    }

    /// Sets the time limit for opening the session, instead of the client's timeout.
    fn within(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}

impl IntoFuture for Opening {
    type Output = Result<Session, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { client, ttl, label, fast_release, timeout } = self;
        async move {
            let label = if label.is_empty() { UNLABELLED.to_owned() } else { label };
            let about = About { label, host: client.backend().host(), fast_release };
            // `keep` opens the session, and renews it from then on.
            let kept = client.backend().keep(OpenSession { ttl, about }, timeout).await?;
            let inner = SessionInner {
                client,
                id: kept.id,
                ttl,
                validity: kept.validity,
                clock: kept.clock,
                claim_watch: OnceLock::new(),
            };
            Ok(Session { inner: Arc::new(inner) })
        }
        .boxed()
    }
}

impl Session {
    /// Returns the session's id. Keys and coordination primitives identify their owner by this id.
    #[must_use]
    pub fn id(&self) -> SessionId {
        self.inner.id
    }

    /// Returns the time for which the session stays valid without a renewal.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.inner.ttl
    }

    /// Returns the time for which the session is guaranteed to stay valid without another renewal. It is zero if the
    /// session has ended.
    #[must_use]
    pub fn expires_in(&self) -> Duration {
        self.validity().left(self.clock().now())
    }

    /// Returns true if the session has ended.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.expires_in().is_zero()
    }

    /// Waits until the session has ended, and returns the reason. Cancellation safe.
    ///
    /// Every poll checks the clock. Therefore a future behind this one in a `biased` `select!` does not continue if the
    /// session ended while the machine was asleep.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client, session: Session) -> Result<(), Error> {
    /// tokio::select! {
    ///     why = session.lost() => println!("stop: {why}"),
    ///     done = client.kv().put("work", "done").ephemeral(&session) => println!("at {}", done?),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn lost(&self) -> Lost {
        let (mut until_ended, mut pauses) = (pin!(self.until_ended()), self.pauses());
        std::future::poll_fn(|cx| {
            // A node that a test has paused must not notice the loss until it is resumed.
            ready!(pauses.poll_running(cx));
            match GuardPolicy::SESSION.step(self.validity(), self.clock().now()) {
                Ok(_) => until_ended.as_mut().poll(cx),
                Err(why) => Poll::Ready(why),
            }
        })
        .await
    }

    /// Waits until the cluster reports the end of the session or a timer detects it.
    async fn until_ended(&self) -> Lost {
        let mut validity = self.inner.validity.clone();
        loop {
            let known = *validity.borrow_and_update();
            let next_check = match GuardPolicy::SESSION.step(known, self.clock().now()) {
                Ok(next_check) => next_check,
                Err(why) => return why,
            };
            tokio::select! {
                // `Until` means that the session is still valid up to some time, and has not been reported as ended.
                changed = validity.changed() => if changed.is_err() && matches!(*validity.borrow(), Validity::Until(_)) {
                    // The client state machine has stopped, so nothing renews the session.
                    return SessionLoss::Silence;
                },
                // The timer stops while the machine sleeps, but the session's clock does not. So the clock is checked
                // often.
                () = tokio::time::sleep(self.clock().until(next_check)) => {}
            }
        }
    }

    /// Watches a claim of this session. Must be called within a Tokio runtime.
    pub(crate) fn watch(&self, claim: ClaimId) -> WatchedClaim {
        let SessionInner { client, id, claim_watch, .. } = &*self.inner;
        claim_watch.get_or_init(|| ClaimWatch::new(client.clone(), *id)).watch(claim)
    }

    /// Ends the session, which releases its locks and other primitives and deletes its ephemeral keys.
    ///
    /// If the session is lost, this returns immediately. In that case, after an error, and if the future is dropped,
    /// the client keeps trying to end the session in the background.
    ///
    /// # Errors
    ///
    /// See [`Error`]. In any case, the session has ended for this process and is not renewed any more.
    pub async fn close(self) -> Result<(), Error> {
        if self.is_lost() {
            self.inner.end_in_background();
            return Ok(());
        }
        self.close_and_confirm().await
    }

    /// Ends the session, and waits for the cluster's response even if the session is lost.
    pub(crate) async fn close_and_confirm(self) -> Result<(), Error> {
        // If the cluster was replaced, the id may belong to another client.
        if matches!(self.validity(), Validity::Ended(SessionLoss::Gone)) {
            return Ok(());
        }
        let operation = Operation::EndSession { session: self.id(), cause: ClientEnd::Closed };
        let mut closing = PendingClose { session: &self, is_done: false };
        let closed = self.inner.client.write(operation).await;
        closing.is_done = matches!(closed, Ok(_) | Err(Error::NoSession(_)));
        match closed {
            Err(Error::NoSession(_)) => Ok(()),
            closed => Ok(closed?.try_into()?),
        }
    }

    /// Ends the session without waiting, unless it is already known to have ended or to be ending.
    pub(crate) fn end_in_background(&self) {
        self.inner.end_in_background();
    }

    /// Returns the validity of the session, measured by its [clock](Self::clock).
    pub(crate) fn validity(&self) -> Validity {
        *self.inner.validity.borrow()
    }

    /// Checks that work under a claim of this session may be polled again. Returns the time until the next check, or
    /// the reason why the claim is lost.
    pub(crate) fn check_validity(&self, has_claim_ended: bool) -> Result<Duration, Lost> {
        let (validity, clock) = (self.validity().of_claim(has_claim_ended), self.clock());
        GuardPolicy::WORK.step(validity, clock.now()).map(|next_check| clock.until(next_check))
    }

    /// Returns the clock that measures the session's end.
    pub(crate) fn clock(&self) -> &Clock {
        &self.inner.clock
    }

    /// Returns the pauses that a test cluster simulates for this client.
    pub(crate) fn pauses(&self) -> TestPauses<'_> {
        TestPauses::new(self.inner.client.backend().pause())
    }
}

/// A pending request to end a session. If it is dropped before the cluster has confirmed the end, the request continues
/// in the background.
struct PendingClose<'a> {
    session: &'a Session,
    is_done: bool,
}

impl Drop for PendingClose<'_> {
    fn drop(&mut self) {
        if !self.is_done {
            self.session.inner.client.backend().end(self.session.id());
        }
    }
}

impl SessionInner {
    /// Ends the session, unless it is already known to have ended or to be ending.
    fn end_in_background(&self) {
        let may_exist = matches!(*self.validity.borrow(), Validity::Until(_) | Validity::Ended(SessionLoss::Silence));
        // The client closes the channel when it begins to end the session.
        if may_exist && self.validity.has_changed().is_ok() {
            self.client.backend().end(self.id);
        }
    }
}

impl Drop for SessionInner {
    fn drop(&mut self) {
        self.end_in_background();
    }
}

impl From<&Session> for SessionId {
    fn from(session: &Session) -> Self {
        session.id()
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("id", &self.id())
            .field("expires_in", &self.expires_in())
            .finish_non_exhaustive()
    }
}

/// Label of a session without a label.
const UNLABELLED: &str = "client";

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tenure_actors::KeptSession;
    use tenure_protocol::client::CallWork;
    use tenure_protocol::{Nanos, Profile};
    use tenure_state::Answer;

    use super::*;
    use crate::client::Backend;

    /// A cluster that opens a session and executes no other call.
    struct Deaf {
        validity: watch::Sender<Validity>,
        /// Refuses calls with [`Error::Busy`] instead of never answering.
        is_busy: bool,
        ended: Mutex<Vec<SessionId>>,
    }

    impl Backend for Deaf {
        fn call(&self, _: CallWork, _: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
            if self.is_busy { std::future::ready(Err(Error::Busy)).boxed() } else { std::future::pending().boxed() }
        }

        fn keep(&self, _: OpenSession, _: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
            let validity = self.validity.subscribe();
            std::future::ready(Ok(KeptSession { id: SessionId(7), validity, clock: Clock::default() })).boxed()
        }

        fn end(&self, session: SessionId) {
            self.ended.lock().push(session);
        }

        fn host(&self) -> Option<tenure_state::Host> {
            None
        }
    }

    #[tokio::test]
    async fn a_session_ends_though_nobody_waits_for_that() {
        for (is_busy, closed) in [(false, None), (true, Some(Err(Error::Busy)))] {
            let validity = watch::Sender::new(Validity::Until(Nanos::NEVER));
            let deaf = Arc::new(Deaf { validity, is_busy, ended: Mutex::default() });
            let client = Client::new(deaf.clone(), Profile::DEV);
            let session = client.session(Duration::from_secs(6)).await.unwrap();
            let clone = session.clone();
            assert_eq!(session.close().now_or_never(), closed);
            let ended = deaf.ended.lock().clone();
            assert_eq!(ended, [SessionId(7)]);
            drop(clone);
        }
    }

    #[tokio::test]
    async fn a_lost_session_is_ended_in_the_background_unless_the_cluster_has_ended_it() {
        for (why, ends) in [(SessionLoss::Silence, 1), (SessionLoss::Gone, 0)] {
            let validity = watch::Sender::new(Validity::Until(Nanos::NEVER));
            let deaf = Arc::new(Deaf { validity, is_busy: false, ended: Mutex::default() });
            let client = Client::new(deaf.clone(), Profile::DEV);
            let span = Duration::from_mins(10);
            let (closed, dropped) = (client.session(span).await.unwrap(), client.session(span).await.unwrap());
            let _shared = client.shared_session(span).await.unwrap();
            deaf.validity.send_replace(Validity::Ended(why));
            let count = || deaf.ended.lock().len();

            assert_eq!((closed.clone().close().now_or_never(), count()), (Some(Ok(())), ends));
            drop(dropped);
            assert_eq!(count(), 2 * ends);
            let _successor = client.shared_session(span).await.unwrap();
            assert_eq!(count(), 3 * ends);
        }
    }

    #[tokio::test]
    async fn no_request_names_a_session_that_is_gone() {
        let validity = watch::Sender::new(Validity::Until(Nanos::NEVER));
        let deaf = Arc::new(Deaf { validity, is_busy: true, ended: Mutex::default() });
        let session = Client::new(deaf.clone(), Profile::DEV).session(Duration::from_secs(6)).await.unwrap();
        deaf.validity.send_replace(Validity::Ended(SessionLoss::Gone));
        assert_eq!(session.close_and_confirm().await, Ok(()));
        assert_eq!(*deaf.ended.lock(), []);
    }
}
