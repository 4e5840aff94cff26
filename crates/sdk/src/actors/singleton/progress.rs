//! Watches the progress of a singleton: reports one that fails to start or hangs, and tells when it must be killed.
//!
//! Suppose that a singleton fails in its start code, or hangs there or in a handler. No instance then serves its
//! messages, and only the node that hosts it knows why. So that node reports the error or the delay to the cluster,
//! which lists it among its problems. The node clears the report when the singleton works again.
//!
//! Such an instance would also block a deployment, because a node with a newer version of the singleton's code must
//! wait until this node releases its grant. `holds_up_newer_version` detects that, so that the instance can be killed.
//!
//! `HostSession` is this node's membership among the nodes that offer to run the singleton. Its `kind` names the
//! singleton, and a `fence` identifies the grant under which an instance runs.

use std::pin::pin;
use std::time::Duration;

use tenure_protocol::Fence;
use tenure_state::{ActorAction, ActorOperation, FAILED_START_KEEP, Operation};

use crate::actors::host::HostSession;
use crate::actors::plain::STOP_TIMEOUT;
use crate::client::ClientInternals as _;
use crate::coordination::shards::look;

impl HostSession {
    /// Runs the start of an instance. Tells the cluster at intervals that the start has not returned yet, and finally
    /// its error, if it fails. A start that holds up a newer version fails.
    pub(super) async fn watch_start<T>(
        &self,
        fence: Fence,
        start: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let start = async {
            tokio::select! {
                biased;
                outcome = start => outcome,
                () = self.holds_up_newer_version(fence) => Err("its start was cancelled for a newer version".to_owned()),
            }
        };
        let (outcome, _) = self.report_while_slow("its start has not returned", start).await;
        if let Err(why) = &outcome {
            self.note_trouble(Some(why.clone())).await;
        }
        outcome
    }

    /// Runs the work of an instance that has started, and concurrently tells the cluster to clear any problem that was
    /// reported about the start.
    pub(super) async fn after_start(&self, work: impl Future<Output = ()>) {
        let mut work = pin!(work);
        tokio::select! {
            biased;
            () = self.note_trouble(None) => work.await,
            () = &mut work => {}
        }
    }

    /// Waits until an instance has `handled` its messages. The cluster lists a problem while that takes too long.
    pub(super) async fn watch_handlers<T>(&self, handled: impl Future<Output = T>) -> T {
        let (outcome, was_reported) = self.report_while_slow("it has not handled its current messages", handled).await;
        if was_reported {
            self.note_trouble(None).await;
        }
        outcome
    }

    /// Waits until a node with a higher version has waited for this grant for [`STOP_TIMEOUT`]. During a shutdown it
    /// never returns, because the node's time limit for the shutdown applies instead.
    ///
    /// The state machine that hosts the singleton orders a stop only between two batches of messages, so it cannot end
    /// an instance that hangs. A move for any other reason has no time limit: spreading the singletons over the nodes
    /// is no reason to interrupt a slow handler.
    pub(super) async fn holds_up_newer_version(&self, fence: Fence) {
        // Wait until the grant is revoked while a node with a higher version exists. `look` returns the nodes and their
        // grants as soon as their revision differs from the known one.
        let mut known_revision = None;
        loop {
            let Ok(set) = look(&self.client, &self.kind, known_revision).await else {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            };
            let is_revoked = set.grants().any(|(_, grant)| grant.fence == fence && grant.is_revoked);
            if is_revoked && set.members.iter().any(|member| member.version > self.version) {
                break;
            }
            known_revision = Some(set.revision);
        }

        tokio::time::sleep(STOP_TIMEOUT).await;
        if self.signals.leaving.is_cancelled() {
            std::future::pending::<()>().await;
        }
    }

    /// Runs `work`, and reports at intervals that it is slow. `delay` says in words what has not happened yet. Returns
    /// the outcome, and true if there was a report.
    async fn report_while_slow<T>(&self, delay: &str, work: impl Future<Output = T>) -> (T, bool) {
        let (mut work, mut waited) = (pin!(work), Duration::ZERO);
        loop {
            if let Ok(outcome) = tokio::time::timeout(SLOW, &mut work).await {
                return (outcome, !waited.is_zero());
            }
            waited += SLOW;
            let why = format!("{delay} within {waited:?}");
            tracing::warn!("{}: {why}", self.kind);
            self.note_trouble(Some(why)).await;
        }
    }

    /// Reports a problem of the singleton to the cluster, or clears it with `None`. Despite its name, `NoteStart`
    /// records any problem.
    async fn note_trouble(&self, failure: Option<String>) {
        let operation = ActorOperation { kind: self.kind.clone(), action: ActorAction::NoteStart { failure } };
        // A lost note is repeated with the next report, and an outdated one expires.
        let _ = self.client.clone().timeout(NOTE_MAX).write(Operation::Actors(operation)).await;
    }
}

/// The time after which a start or a batch of messages is a problem.
const SLOW: Duration = Duration::from_secs(FAILED_START_KEEP.as_secs() / 2);

/// The time limit of a report.
const NOTE_MAX: Duration = Duration::from_secs(2);

/// The pause after a failed read of the set of hosts.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
