//! A membership in a group that is restored whenever it ends.
//!
//! Suppose that a web server registers its address in a group, and the cluster then loses its master for a minute. A
//! lock would have to be given up. But a membership excludes no other client, so its session need not be given up when
//! a renewal is late. No session expires while the cluster has no master, and a new master gives each session a full
//! TTL. A member that keeps renewing the same session therefore stays listed through the outage, and watchers of the
//! group see no change.
//!
//! A membership is a claim of a session on the group. `Registration` is the application's handle, and
//! `RegistrationTask` runs in the background. It calls `reconcile` periodically, which opens a session and makes the
//! claim if either is missing. Its sessions have a random *label*, by which it recognises them.
//!
//! # Invariants
//!
//! * A new session is opened only when the cluster has reported the end of the previous one. A member is therefore
//!   listed twice only after a restore, which keeps the old session under another id until it expires.
//! * A session with another label is not ours. A rebuilt cluster may have given our id to another client.

use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::SessionId;
use tenure_state::{Claim, Mode, Operation, RightId, RightOperation};
use tokio::sync::{oneshot, watch};

use super::session::Session;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// The registration of this process in a group. A background task joins the group, and joins it again whenever the
/// membership has ended. When the registration is dropped, the process leaves the group in the background.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client, serve: impl Future<Output = ()>) -> Result<(), Error> {
/// let registration = client.group("web").register("10.0.0.7:8080");
/// serve.await; // keeps running, even if the cluster is down
/// registration.leave().await
/// # }
/// ```
///
/// Created by [`Group::register`](super::Group::register). Errors are logged as warnings, and the task tries again.
/// A registration is not a [`Guard`](super::Guard), because its session and its fencing token can change.
#[must_use = "the process leaves the group when its registration is dropped"]
#[derive(Debug)]
pub struct Registration {
    is_listed: watch::Receiver<bool>,
    /// The task leaves the group when this is dropped.
    stop: oneshot::Sender<()>,
    /// The result of leaving the group, which the task sends at its end.
    leave_result: oneshot::Receiver<Result<(), Error>>,
}

impl Registration {
    pub(super) fn start(client: Client, group: RightId, value: Bytes) -> Self {
        let (listed, is_listed) = watch::channel(false);
        let ((stop, stopped), (result_sender, leave_result)) = (oneshot::channel(), oneshot::channel());
        let label = format!("member {:016x}", rand::random::<u64>());
        let mut member = RegistrationTask { client, group, value, label, session: None };
        tokio::spawn(async move {
            tokio::select! {
                _ = stopped => {}
                () = member.keep_listed(&listed) => {}
            }
            let _ = result_sender.send(member.leave().await);
        });
        Self { is_listed, stop, leave_result }
    }

    /// Waits until the cluster has confirmed the membership. Returns immediately if the latest renewal has confirmed
    /// it. Cancellation safe.
    pub async fn listed(&self) {
        if self.is_listed.clone().wait_for(|is_listed| *is_listed).await.is_err() {
            std::future::pending::<()>().await; // The runtime of the task has shut down.
        }
    }

    /// Leaves the group.
    ///
    /// # Errors
    ///
    /// See [`Error`]. In any case, the membership is not renewed any more, and expires with its session.
    pub async fn leave(self) -> Result<(), Error> {
        drop(self.stop);
        self.leave_result.await.unwrap_or(Ok(()))
    }
}

/// The state of the background task.
struct RegistrationTask {
    client: Client,
    group: RightId,
    value: Bytes,
    /// The label of each session, which is unique.
    label: String,
    session: Option<Session>,
}

impl RegistrationTask {
    /// Keeps the member listed. Never returns. Cancellation safe.
    async fn keep_listed(&mut self, is_listed: &watch::Sender<bool>) {
        let (group, mut has_failed) = (self.group.name.clone(), false);
        loop {
            let result = self.reconcile().await;
            is_listed.send_replace(result.is_ok());
            match &result {
                Ok(()) if has_failed => tracing::info!(?group, "the membership in the group is confirmed"),
                Err(error) if !has_failed => {
                    tracing::warn!(?group, %error, "cannot confirm the membership in the group; retrying");
                }
                _ => {}
            }
            has_failed = result.is_err();
            let is_outage = result.is_err_and(|error| error.is_retryable());
            tokio::time::sleep(if is_outage { RETRY_DELAY } else { (self.ttl() / 4).min(INTERVAL_MAX) }).await;
        }
    }

    /// Ensures that a session exists and has exactly one claim. This also repairs a claim whose response was lost.
    async fn reconcile(&mut self) -> Result<(), Error> {
        let claim_count = self.renew().await?;
        match claim_count {
            0 => {}
            1 => return Ok(()),
            // The session has several claims: a delayed one has arrived after its replacement. Start over with a new
            // session.
            _ => self.leave().await?,
        }
        let session = match &self.session {
            Some(session) => session.id(),
            None => self.session.insert(self.client.session(self.ttl()).label(&self.label).await?).id(),
        };
        let (right, value) = (self.group.clone(), self.value.clone());
        let claim = Claim { right, session, mode: Mode::Member, value, wait: false };
        self.client.write(Operation::Right(RightOperation::Claim(claim))).await.map(drop)
    }

    /// Keeps the session alive, and returns the number of its claims. Forgets a session that has ended.
    async fn renew(&mut self) -> Result<u32, Error> {
        let Some(session) = &self.session else { return Ok(0) };
        let (id, client) = (session.id(), self.client.clone().timeout(self.ttl() / 3));
        // The client renews a session automatically only until it has expired by the local clock. The cluster may still
        // have it, so this task renews it from then on.
        if session.is_lost() {
            match client.renew_session(id).await {
                Ok(()) | Err(Error::NoSession(_)) => {}
                Err(error) => return Err(error),
            }
        }
        // The query lists the sessions after an id, so this asks for the one session with our id.
        let found = client.sessions(SessionId(id.0.saturating_sub(1)), 1).await?;
        let our_session = found.first().filter(|view| view.id == id && view.about.label == self.label);
        if our_session.is_none() {
            self.session = None;
        }
        Ok(our_session.map_or(0, |view| view.claims))
    }

    async fn leave(&mut self) -> Result<(), Error> {
        if let Some(session) = &self.session {
            session.clone().close_and_confirm().await?;
        }
        self.session = None;
        Ok(())
    }

    fn ttl(&self) -> Duration {
        self.client.profile().application_session()
    }
}

/// Maximum time between two checks of the membership.
const INTERVAL_MAX: Duration = Duration::from_secs(2);

/// Pause before an unanswered request is sent again.
const RETRY_DELAY: Duration = Duration::from_millis(200);
