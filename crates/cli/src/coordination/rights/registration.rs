//! A membership in a group that is restored whenever it ends, for `tenure group join --rejoin`.
//!
//! A membership excludes no other client, so its session need not be given up when a renewal is late. No session
//! expires while the cluster has no master, and a new master gives each session a full TTL. A member that keeps
//! renewing the same session therefore stays listed through an outage, and watchers of the group see no change.
//!
//! A membership is a claim on the group. Each renewal returns the number of the session's claims, which should be one.
//! With none, the member joins again. With more, it ends the session and joins with a new one. This also repairs a
//! claim whose response was lost. The Rust and Python libraries take the same steps.
//!
//! `follow` runs for as long as the user's command does. Each of its iterations calls `reconcile`, which takes these
//! steps once.
//!
//! # Invariants
//!
//! * A new session is opened only when the cluster has reported or confirmed the end of the previous one. A member is
//!   therefore listed twice only after a restore, which keeps the old session under another id until it expires.
//! * A session with another label is never used, and the request that ends a session names its cluster. A rebuilt
//!   cluster may have given our id to another client.

use std::time::{Duration, Instant};

use tenure_api::client::Cluster;
use tenure_api::coordination::{rights, sessions};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{NewClaim, NewSession, Session, millis};
use tenure_sdk::os::process_watch::WatchedSession;
use tenure_state::RightId;
use tokio::sync::watch;

use crate::coordination::held_session::{end_session, release_session, watched};
use crate::shell::output::Output;
use crate::shell::retry::PAUSE;

/// A member of a group, which may or may not be listed at the moment.
pub(super) struct GroupRegistration<'a> {
    cluster: Cluster,
    group: RightId,
    value: String,
    /// The settings of each session. The label is unique.
    settings: NewSession,
    session: Option<OwnSession>,
    output: &'a Output,
}

struct OwnSession {
    /// A client that is bound to the cluster that has opened the session.
    cluster: Cluster,
    id: String,
    ttl: Duration,
    /// Lets the session end immediately if this process is killed.
    _watched: Option<WatchedSession>,
}

impl<'a> GroupRegistration<'a> {
    /// Creates a member that has not joined yet.
    pub(super) fn new(
        cluster: Cluster,
        group: RightId,
        value: String,
        ttl: Option<Duration>,
        output: &'a Output,
    ) -> Self {
        let settings = NewSession::own(ttl.map(millis), format!("member {:016x}", rand::random::<u64>()));
        Self { cluster, group, value, settings, session: None, output }
    }

    /// Keeps the member listed while `wanted` is true, and unlisted otherwise. Errors become warnings. Cancellation
    /// safe.
    pub(super) async fn follow(&mut self, mut wanted: watch::Receiver<bool>) -> ! {
        let (mut last_success, mut warned_about) = (Instant::now(), None);
        loop {
            let is_wanted = *wanted.borrow_and_update();
            let pause = match self.reconcile(is_wanted).await {
                Ok(()) => {
                    if warned_about.take().is_some() && self.session.is_some() {
                        self.output.note(format!("the membership in {} is confirmed", self.name()));
                    }
                    last_success = Instant::now();
                    self.session.as_ref().map_or(INTERVAL_MAX, |session| (session.ttl / 4).min(INTERVAL_MAX))
                }
                Err(error) => {
                    let is_outage = error.code.is_retryable();
                    // `warned_about` has the error code of the last warning, which is not repeated. All errors of an
                    // outage count as one code, so they share one warning.
                    let code = Some(if is_outage { Code::NoQuorum } else { error.code });
                    if warned_about != code && (!is_outage || last_success.elapsed() >= OUTAGE_WARNING_AFTER) {
                        warned_about = code;
                        self.warn(&error);
                    }
                    if is_outage { PAUSE } else { INTERVAL_MAX }
                }
            };
            tokio::select! {
                Ok(()) = wanted.changed() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Leaves the group. If the cluster does not respond in time, the membership expires with its session.
    pub(super) async fn leave(self) {
        if let Some(session) = &self.session {
            release_session(&session.cluster, &session.id, session.ttl, self.output).await;
        }
    }

    /// Renews the session, and joins or leaves the group if that is necessary.
    async fn reconcile(&mut self, is_wanted: bool) -> Result<(), Diagnostic> {
        let mut claims = self.renew().await?;
        // Ending the session leaves the group. It also removes a duplicate claim, which arises if a delayed request
        // arrives after the request that replaced it.
        if let Some(session) = self.session.as_ref().filter(|_| !is_wanted || claims > 1) {
            end_session(&session.cluster, &session.id).await?;
            (self.session, claims) = (None, 0);
        }
        if is_wanted && claims == 0 { self.join().await } else { Ok(()) }
    }

    /// Renews the session, and returns the number of its claims. Forgets a session that has ended.
    async fn renew(&mut self) -> Result<u32, Diagnostic> {
        let Some(session) = &self.session else { return Ok(0) };
        let cluster = self.cluster.clone().within((session.ttl / 2).min(RENEWAL_TIMEOUT_MAX)).patient();
        let renewed: Result<Session, _> =
            cluster.send_hedged(sessions::RENEW.at(&session.id)).await.and_then(|reply| reply.answer());
        match renewed {
            // Only the end of the label is compared: if the token is restricted to a prefix, the node puts that prefix
            // before the label.
            Ok(view) if view.label.ends_with(&self.settings.label) => Ok(view.claims),
            // `Forbidden` also means that the session is gone: a rebuilt cluster has given its id to a client with
            // another prefix.
            Err(error) if !matches!(error.code, Code::NoSession | Code::Forbidden) => Err(error),
            _ => {
                self.session = None;
                Ok(0)
            }
        }
    }

    async fn join(&mut self) -> Result<(), Diagnostic> {
        let session = match &self.session {
            Some(session) => session.id.clone(),
            None => {
                let reply = self.cluster.send(sessions::OPEN.request((), &self.settings)).await?;
                let (opened, cluster) = (reply.answer()?, self.cluster.clone().bound_to(&reply));
                let (id, ttl) = (opened.session.clone(), Duration::from_millis(opened.ttl_ms));
                self.session = Some(OwnSession { cluster, id, ttl, _watched: watched(&opened).await });
                opened.session
            }
        };
        let claim = NewClaim { session, value: self.value.clone(), ..NewClaim::default() };
        self.cluster.fetch(rights::CLAIM.request(&self.group, &claim).with_random_key()).await?;
        self.output.note(format!("joined {}", self.name()));
        Ok(())
    }

    fn warn(&self, error: &Diagnostic) {
        let cause = error.causes.first().map(|cause| format!(" ({cause})")).unwrap_or_default();
        let (group, why) = (self.name(), &error.message);
        self.output.warning(&format!(
            "cannot confirm the membership in {group}: {why}{cause}; retrying while the command keeps running"
        ));
    }

    fn name(&self) -> String {
        format!("the group `{}`", self.group.name.escape_debug())
    }
}

/// Maximum time between two renewals. The end of a membership is noticed at the next renewal.
const INTERVAL_MAX: Duration = Duration::from_secs(2);

/// Maximum time for one renewal. A member whose health check has failed leaves only after the renewal in flight.
const RENEWAL_TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// Time without a successful renewal after which an outage is reported. An election takes less.
const OUTAGE_WARNING_AFTER: Duration = Duration::from_secs(5);
