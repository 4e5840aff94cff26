//! Supervises the processes of a test cluster between the calls of its test, too, so that each exit is noticed and
//! classified when it happens.
//!
//! The `Testbed` owns the processes. An operation of the test takes it out of a shared cell, and supervises the
//! processes itself. At all other times, a background task checks them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_harness::Testbed;

/// The testbed of a cluster. It is missing while an operation has it, which then supervises it.
pub(super) struct Supervised(Arc<Mutex<Option<Testbed>>>);

/// The testbed during an operation that waits. It returns to its cluster when this is dropped.
pub(super) struct Borrowed<'a> {
    owner: &'a Supervised,
    testbed: Option<Testbed>,
}

impl Supervised {
    pub(super) fn new(testbed: Testbed) -> Self {
        let shared = Arc::new(Mutex::new(Some(testbed)));
        tenure_harness::runtime().spawn(supervise(Arc::downgrade(&shared)));
        Self(shared)
    }

    /// Runs an operation that does not wait.
    pub(super) fn with<T>(&self, operation: impl FnOnce(&mut Testbed) -> T) -> T {
        operation(self.0.lock().as_mut().expect(RETURNED))
    }

    /// Takes the testbed for an operation that waits, so that no lock is held across an `await`.
    pub(super) fn borrow(&mut self) -> Borrowed<'_> {
        Borrowed { testbed: self.take(), owner: self }
    }

    pub(super) fn take(&self) -> Option<Testbed> {
        self.0.lock().take()
    }

    pub(super) fn put_back(&self, testbed: Testbed) {
        *self.0.lock() = Some(testbed);
    }
}

impl Borrowed<'_> {
    pub(super) fn get(&mut self) -> &mut Testbed {
        self.testbed.as_mut().expect(RETURNED)
    }
}

impl Drop for Borrowed<'_> {
    fn drop(&mut self) {
        self.testbed.take().into_iter().for_each(|testbed| self.owner.put_back(testbed));
    }
}

/// The background task: checks the processes whenever the testbed is in its cell. It ends with the cluster.
async fn supervise(testbed: Weak<Mutex<Option<Testbed>>>) {
    while let Some(shared) = testbed.upgrade() {
        shared.lock().iter_mut().for_each(Testbed::supervise_unattended);
        drop(shared);
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The message of `expect` for a testbed that is missing from its cell.
pub(super) const RETURNED: &str = "the future of the previous operation has returned the cluster";

const INTERVAL: Duration = Duration::from_millis(50);
