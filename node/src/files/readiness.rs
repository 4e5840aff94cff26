//! The readiness of a new voter. It is ready when it has received its files, so that the next machine may be replaced.
//!
//! Suppose that an operator replaces the voters one by one, and waits for the readiness check after each. The log alone
//! reaches a new voter quickly. If the voter were ready then, the operator could remove the last node that has some
//! output, or some part of the task history or the archive.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tenure_protocol::effects::Part;
use tenure_protocol::files::{Environment as _, Input, MaintenancePass};
use tenure_sdk::client::polling;
use tokio::time::timeout;

use super::Files;

impl Files {
    /// Returns true unless this node is a new voter that is still receiving files.
    pub(crate) fn is_settled(&self) -> bool {
        self.part() != Part::Voter || self.is_settled.load(Ordering::Relaxed)
    }

    /// Returns the reason why this node cannot keep its copy of the archive, if it stores the log.
    pub(crate) fn archive_failure(&self) -> Option<String> {
        // `part` is the node's role in the log. A node that is `Outside` is neither a voter nor a learner.
        self.archive.failure().filter(|_| self.part() != Part::Outside)
    }

    /// Waits until this node is a voter and has received its files, and then marks it as ready. Only a missing archive
    /// delays that for longer than [`FIRST_FILES_TIMEOUT`].
    pub(super) async fn await_first_files(self: Arc<Self>) {
        let mut mastership = self.mastership.clone();
        let is_voter = mastership.wait_for(|now| now.part == Part::Voter && now.leader.is_some()).await.is_ok();
        if is_voter {
            // The node fetches the task history from its peers only when it knows which tasks were erased. This input
            // makes the state machine for files read that list.
            self.step(Input::JoinedLog);

            // Wait for the history. Meanwhile, every node copies its files that lack a second copy (`Repair`).
            let history = timeout(FIRST_FILES_TIMEOUT, poll_until(|| self.history.is_filled()));
            let _ = tokio::join!(history, self.run_pass_everywhere(MaintenancePass::Repair, FIRST_FILES_TIMEOUT));

            // This has no time limit, because a large archive takes long, and the cluster promises not to lose the
            // results in it.
            poll_until(|| self.archive.has_caught_up()).await;
        }
        self.is_settled.store(true, Ordering::Relaxed);
    }
}

async fn poll_until(condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        polling::pause(began.elapsed(), POLL_MIN).await;
    }
}

/// Time after which a new voter is ready without all of its files.
const FIRST_FILES_TIMEOUT: Duration = Duration::from_mins(1);

/// Shortest interval between two checks of the history or the archive.
const POLL_MIN: Duration = Duration::from_millis(10);
