//! The common interface of all coordination primitives that can be lost: the fencing token, the remaining time, and a
//! way to stop work in time.

use std::future::Future;
use std::pin::pin;
use std::task::{Poll, ready};
use std::time::Duration;

use tenure_protocol::Fence;
use tenure_state::Condition;

use super::held_right::HeldRight;
use super::pause::TestPauses;
use crate::coordination::session::Lost;

/// A lock, a leadership or another coordination primitive that this process holds and may lose.
///
/// ```no_run
/// # use tenure::prelude::*;
/// async fn under<G: Guard>(guard: G, work: impl Future<Output = ()> + Send) {
///     println!("fence {}, certainly ours for {:?}", guard.fence(), guard.valid_for());
///     match guard.run(work).await {
///         Ok(()) => println!("done, and still ours"),
///         Err(lost) => println!("dropped before anybody else can be granted it: {lost}"),
///     }
/// }
/// ```
///
/// A guard expires in this process before the cluster grants the primitive to another session. The process measures
/// that time with its own clock, so the guarantee depends on these conditions:
///
/// * The rates of the clocks differ by at most 10%.
/// * The process is not frozen.
/// * No other client releases the claim or ends the session, and the cluster does not end the session early on evidence
///   that the process has died ([`fast_release`](crate::coordination::session::Opening::fast_release)). If one of these
///   happens, the process is notified as soon as the cluster can report it.
///
/// To be safe without these conditions, use the [fencing token](Self::fence). Send it with every write, and let the
/// protected resource reject a token that is lower than the highest token it has seen. For example, a database that has
/// accepted a write with token 42 rejects a late write with token 37.
pub trait Guard: Send + Sync {
    /// Returns the fencing token, which is the revision of this grant. It is greater than the token of every earlier
    /// grant of any primitive.
    fn fence(&self) -> Fence;

    /// Returns a condition for a transaction: it holds only if this grant is still valid when the transaction is
    /// applied. See [`held`](crate::keys::kv::held).
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// # use tenure::kv::put;
    /// let guard = client.lock("stock").await?;
    /// client.kv().txn().when(guard.condition()).then(put("stock/42", "6")).await?;
    /// # Ok(()) }
    /// ```
    fn condition(&self) -> Condition;

    /// Returns the time for which the guard is guaranteed to stay valid without another renewal of its session, or
    /// `None` if the guard is lost. A guard is lost when its session ends or its claim is released. Another client can
    /// release the claim on behalf of the session (`DELETE …/claims/c57`).
    fn valid_for(&self) -> Option<Duration>;

    /// Waits until the guard is lost, and returns the reason. Cancellation safe.
    fn lost(&self) -> impl Future<Output = Lost> + Send;

    /// Runs `work` for as long as the guard is valid.
    ///
    /// `work` is dropped 20 ms before the guard expires, so a poll that takes less than 20 ms returns in time. After
    /// that, `work` is never polled again, even if the process wakes up from a pause. Dropping the returned future
    /// drops `work`, but does not release the guard.
    fn run<F>(&self, work: F) -> impl Future<Output = Result<F::Output, Lost>> + Send
    where
        F: Future + Send,
        F::Output: Send;
}

/// Runs `work` until its guard is lost. `check` is called before every poll, and returns the time until the next check.
/// `lost` waits for the loss of the guard.
pub(crate) async fn run_under<F: Future, O: Future<Output = Lost>>(
    mut pauses: TestPauses<'_>,
    check: impl Fn() -> Result<Duration, Lost>,
    lost: impl Fn() -> O,
    work: F,
) -> Result<F::Output, Lost> {
    let mut work = pin!(work);
    loop {
        let mut next_check = pin!(tokio::time::timeout(check()?, lost()));
        let step = std::future::poll_fn(|cx| {
            // A real process can be frozen right after its check. To simulate this worst case, the first poll after a
            // pause of a test cluster skips the check. Outside of tests, `skips_check` is always false.
            let skips_check = ready!(pauses.poll_running(cx));
            // This check comes before every poll, because the process may have been paused in between.
            if !skips_check && let Err(why) = check() {
                return Poll::Ready(Err(why));
            }
            if let Poll::Ready(output) = work.as_mut().poll(cx) {
                return Poll::Ready(Ok(Some(output)));
            }
            // A timeout only means that the next check is due, which `Ok(None)` tells the outer loop.
            next_check.as_mut().poll(cx).map(|reason| reason.map_or(Ok(None), Err))
        });
        if let Some(output) = step.await? {
            return Ok(output);
        }
    }
}

impl Guard for HeldRight {
    fn fence(&self) -> Fence {
        self.grant().fence
    }

    fn condition(&self) -> Condition {
        Condition::Held { right: self.claim().right().clone(), fence: self.fence() }
    }

    fn valid_for(&self) -> Option<Duration> {
        Some(self.valid_time_left()).filter(|left| !left.is_zero())
    }

    async fn lost(&self) -> Lost {
        self.until_lost().await
    }

    async fn run<F>(&self, work: F) -> Result<F::Output, Lost>
    where
        F: Future + Send,
        F::Output: Send,
    {
        run_under(self.pauses(), || self.check_validity(), || self.until_lost(), work).await
    }
}

/// Implements [`Guard`] for types with a field `held`.
macro_rules! guards {
    ($($name:ident)*) => {$(
        impl $crate::coordination::Guard for $name {
            fn fence(&self) -> tenure_protocol::Fence {
                self.held.fence()
            }

            fn condition(&self) -> tenure_state::Condition {
                self.held.condition()
            }

            fn valid_for(&self) -> Option<std::time::Duration> {
                self.held.valid_for()
            }

            fn lost(&self) -> impl Future<Output = $crate::coordination::session::Lost> + Send {
                self.held.lost()
            }

            fn run<F>(&self, work: F) -> impl Future<Output = Result<F::Output, $crate::coordination::session::Lost>> + Send
            where
                F: Future + Send,
                F::Output: Send,
            {
                self.held.run(work)
            }
        }

        impl From<&$name> for tenure_protocol::Fence {
            fn from(guard: &$name) -> Self {
                $crate::coordination::Guard::fence(guard)
            }
        }
    )*};
}
pub(super) use guards;
