//! The client's session for *attached tasks*: tasks that end with the client that waits for their results.
//!
//! For example, if `tenure run` is killed, its command should not keep running. So the client opens a session, and
//! names it in the idempotency key of each task.
//!
//! [`tenure_sdk::tasks::attached`] is the nodes' side: they cancel the tasks when the session has ended.

use std::time::Duration;

use tenure_api::client::Cluster;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::{NewTask, Task, TaskState};
use tenure_sdk::tasks::attached;
use tenure_state::bounds::MAX_TTL;
use tokio::sync::Mutex;

use crate::coordination::held_session::HeldSession;
use crate::shell::retry::retrying;

/// The session of a client that waits for tasks. If it is dropped without [`WaitingSession::end`], the session expires.
pub(crate) struct WaitingSession {
    cluster: Cluster,
    /// The name under which the session is listed.
    label: &'static str,
    /// Time limit for opening a session while the cluster gives no usable response.
    timeout: Duration,
    ttl: Duration,
    session: Mutex<Option<AttachedSession>>,
}

struct AttachedSession {
    /// The session, which this process keeps renewing. It is `None` only in tests without a cluster.
    held: Option<HeldSession>,
    /// The beginning of the tasks' idempotency keys, which names the session.
    prefix: String,
}

impl WaitingSession {
    pub(crate) fn new(cluster: Cluster, label: &'static str, timeout: Duration) -> Self {
        Self { cluster, label, timeout, ttl: TTL, session: Mutex::default() }
    }

    /// Extends the session's TTL by the longest outage that `task` is meant to survive. Otherwise the session could
    /// expire during that outage and cancel the task, because cluster time keeps advancing while a sole voter is
    /// frozen.
    pub(crate) fn for_task(self, task: &NewTask) -> Self {
        let outage = Duration::from_millis(task.survive_outage_ms.unwrap_or_default());
        Self { ttl: (TTL + outage).min(MAX_TTL), ..self }
    }

    /// Creates a stand-in that opens no session, so that its tasks do not end with the client. It is for tests without
    /// a cluster.
    #[cfg(test)]
    pub(crate) fn detached(cluster: Cluster) -> Self {
        let current = AttachedSession { held: None, prefix: "test".to_owned() };
        Self { session: Mutex::new(Some(current)), ..Self::new(cluster, "test", Duration::ZERO) }
    }

    /// Returns the prefix for the idempotency keys of tasks that end with this client. It changes when the cluster has
    /// ended the client's session.
    pub(crate) async fn prefix(&self) -> Result<String, Diagnostic> {
        let mut session = self.session.lock().await;
        if let Some(current) = &*session
            && !current.held.as_ref().is_some_and(HeldSession::is_ended)
        {
            return Ok(current.prefix.clone());
        }
        let held = retrying(self.timeout, || HeldSession::without_rights(&self.cluster, self.ttl, self.label)).await?;
        let prefix = attached::prefix(held.id());
        *session = Some(AttachedSession { held: Some(held), prefix: prefix.clone() });
        Ok(prefix)
    }

    /// Forgets the session to which this idempotency key belongs, because the cluster has ended it and cancelled the
    /// task. The next tasks belong to a new session.
    pub(crate) async fn was_missed(&self, once_key: &str) {
        let mut session = self.session.lock().await;
        // Several tasks may have been cancelled together. After the call for the first one, a new session may have been
        // opened, and the calls for the others must not forget it.
        session.take_if(|current| once_key.starts_with(&current.prefix));
    }

    /// Ends the session: this client no longer waits. The nodes cancel the tasks that the client has not cancelled.
    pub(crate) async fn end(self) {
        if let Some(AttachedSession { held: Some(held), .. }) = self.session.into_inner() {
            held.close().await;
        }
    }
}

/// Returns true if the cluster has cancelled a task because the session to which it was attached has ended. This
/// happens if the submitting process was stopped or cut off for too long.
///
/// The text of the reason is compared, because a stored cancellation has nothing else. The end of the session is no
/// proof: an operator may have cancelled the task before, and then it must not be submitted again.
pub(crate) fn is_given_up(task: &Task) -> bool {
    task.state == TaskState::Cancelled && task.message.as_deref() == Some(attached::REASON)
}

/// Time without a renewal after which the cluster ends the session. It is long, because a laptop that changes its
/// network or sleeps for a moment must not lose the work of its tasks. The price is small: after a lost connection, a
/// task may run for a minute without a client that prints its result. A node on the same machine notices the end of the
/// client process immediately.
///
/// The session should survive a minute without a connection. The six further seconds cover the time from the last
/// renewal to the start of that gap, and from its end to the next renewal.
const TTL: Duration = Duration::from_secs(66);
