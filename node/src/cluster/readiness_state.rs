//! The state that a node keeps between two checks of its readiness. The conditions are in `readiness`.
//!
//! A load balancer or Kubernetes asks a node every few seconds whether it is ready. Most conditions are evaluated anew
//! each time. This file has the few facts that must be remembered, and a probe that finds a hanging disk.

use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tenure_actors::store::StoreHandle;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_sdk::actors::host::Joining;

use crate::cluster::symptoms::SLOW_DISK_HINT;

/// The readiness state of a running node.
pub(crate) struct Readiness {
    /// True once the node has had its final role, as a voter or as a member that no vacancy needs.
    pub(crate) has_been_ready: AtomicBool,
    /// True while the port for ZooKeeper's clients takes all requests.
    pub(crate) serves_zookeeper: AtomicBool,
    /// The progress of this node in becoming a host of its actor types. `None` if it has no actor types.
    pub(crate) actors: Option<Joining>,
    disk: DiskProbe,
}

impl Readiness {
    /// Creates the state for a node with this store and these actor types.
    pub(crate) fn new(store: Option<StoreHandle>, actors: Option<Joining>) -> Self {
        Self {
            has_been_ready: AtomicBool::new(false),
            serves_zookeeper: AtomicBool::new(false),
            actors,
            disk: DiskProbe { store, checks: Mutex::default() },
        }
    }

    /// Returns the problem of the disk, if there is one. Takes at most `timeout`.
    pub(crate) async fn disk_failure(&self, timeout: Duration) -> Option<Diagnostic> {
        self.disk.failure(timeout).await
    }
}

/// Health check of the disk under the store. It runs only on request, and at most once per [`DISK_CHECK_VALIDITY`].
struct DiskProbe {
    /// `None` in tests of HTTP alone.
    store: Option<StoreHandle>,
    checks: Mutex<DiskChecks>,
}

/// The latest checks of the disk. Each check is one small write to the store.
#[derive(Default)]
struct DiskChecks {
    /// The time of the last successful check.
    last: Option<Instant>,
    /// The pending check, with the time of its start.
    pending: Option<(Instant, Shared<BoxFuture<'static, bool>>)>,
}

impl DiskProbe {
    /// Returns the problem of the disk, if there is one.
    async fn failure(&self, timeout: Duration) -> Option<Diagnostic> {
        let store = self.store.as_ref()?;
        let (started, write) = {
            let mut checks = self.checks.lock();
            if checks.last.is_some_and(|last| last.elapsed() < DISK_CHECK_VALIDITY) {
                return None;
            }
            // `sign` asks the store for a sign of life: a commit, which is empty if nothing is queued.
            let start_write = || (Instant::now(), store.sign().map(|sign| sign.is_ok()).boxed().shared());
            checks.pending.get_or_insert_with(start_write).clone()
        };
        let time_left = DISK_MAX.saturating_sub(started.elapsed()).min(timeout);
        match tokio::time::timeout(time_left, write).await {
            Ok(true) => {
                let mut checks = self.checks.lock();
                *checks = DiskChecks { last: Some(Instant::now()), pending: None };
                None
            }
            Ok(false) => Some(Diagnostic::new(Code::Fatal, "the node has stopped writing to its disk")),
            // Only the caller's timeout has expired. The write stays pending, and the next check waits for it again.
            Err(_) if started.elapsed() < DISK_MAX => None,
            Err(_) => {
                let why = format!("the disk has not finished a write for {:.1} s", started.elapsed().as_secs_f64());
                Some(Diagnostic::new(Code::Fatal, why).hint(SLOW_DISK_HINT))
            }
        }
    }
}

/// Time limit for one small write. A disk that takes longer hangs.
pub(crate) const DISK_MAX: Duration = Duration::from_secs(2);

/// Time for which a successful check stays valid.
const DISK_CHECK_VALIDITY: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use tenure_actors::store::{LogStore, StoreChange, StoreError, StoreThread};
    use tenure_protocol::LogId;
    use tenure_protocol::durable::Durable;

    use super::*;

    /// A store whose commits each wait until the test permits them.
    struct Hanging(std::sync::mpsc::Receiver<()>);

    impl LogStore for Hanging {
        fn load(&mut self) -> Result<Durable, StoreError> {
            unreachable!("only a node loads its store")
        }

        fn commit(&mut self, _: &[StoreChange]) -> Result<bool, StoreError> {
            // Without a sender, the disk works again.
            let _ = self.0.recv();
            Ok(false)
        }

        fn read(&mut self, _: LogId, _: u32) -> Result<Option<(u32, bytes::Bytes)>, StoreError> {
            Ok(None)
        }
    }

    #[test]
    fn a_store_closes_although_its_disk_hangs() {
        let (hanging, commits) = std::sync::mpsc::channel();
        let store = StoreThread::start(Box::new(Hanging(commits)), Box::new(drop)).unwrap();
        let mut sign = store.handle().sign();
        store.shutdown();
        assert!(sign.try_recv().is_err());
        drop(hanging);
    }

    #[tokio::test]
    async fn a_node_is_not_ready_while_its_disk_hangs() {
        let (hanging, commits) = std::sync::mpsc::channel();
        let store = StoreThread::start(Box::new(Hanging(commits)), Box::new(drop)).unwrap();
        let disk = DiskProbe { store: Some(store.handle()), checks: Mutex::default() };
        let failure = disk.failure(2 * DISK_MAX).await;
        drop(hanging);
        assert!(failure.unwrap().message.contains("has not finished a write"));
        while disk.failure(DISK_MAX).await.is_some() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
