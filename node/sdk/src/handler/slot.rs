//! The slot of an attempt. A handler lends it while it waits for another task, which may need that very slot.

use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The slot of an attempt. The default is one that no worker knows.
#[derive(Clone, Default)]
pub struct Slot(Option<Arc<Lender>>);

struct Lender {
    /// The number of waits in progress.
    waits: Mutex<usize>,
    /// Tells the worker whether the slot is lent.
    tell: Box<dyn Fn(bool) + Send + Sync>,
}

/// A wait in progress.
struct Wait(Arc<Lender>);

tokio::task_local! {
    static CURRENT: Slot;
}

impl Slot {
    /// Creates a slot. `tell` is called with true when it is lent, and with false when its handler goes on.
    pub fn new(tell: impl Fn(bool) + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(Lender { waits: Mutex::new(0), tell: Box::new(tell) })))
    }

    /// Runs a handler. Its waits lend this slot, whichever client they use.
    pub fn scope<F: Future>(self, handler: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, handler)
    }

    /// Waits for something. Meanwhile this slot is lent, or else that of the calling handler, if there is one.
    pub(crate) async fn lend_during<T>(&self, wait: impl Future<Output = T>) -> T {
        let lender = self.0.clone().or_else(|| CURRENT.try_with(|slot| slot.0.clone()).ok()?);
        let Some(lender) = lender else { return wait.await };
        let mut wait = pin!(wait);
        if let Ok(done) = tokio::time::timeout(SHORT_WAIT, &mut wait).await {
            return done;
        }
        let _lent = Wait::begin(lender);
        wait.await
    }
}

impl Lender {
    fn count(&self, change: isize) {
        // The lock keeps the messages in order.
        let mut waits = self.waits.lock().unwrap_or_else(PoisonError::into_inner);
        let was_lent = *waits > 0;
        *waits = waits.saturating_add_signed(change);
        if was_lent != (*waits > 0) {
            (self.tell)(!was_lent);
        }
    }
}

impl Wait {
    fn begin(lender: Arc<Lender>) -> Self {
        lender.count(1);
        Self(lender)
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.0.count(-1);
    }
}

/// A shorter wait lends nothing, because each change of a worker's slots is an entry of the log.
const SHORT_WAIT: Duration = Duration::from_millis(5);
