//! Watches the claims that a session of this process holds, and reports those that have ended.
//!
//! A claim can end before its session, because another client may release it in the session's name. Therefore each
//! session that holds claims keeps one query open at a node. The node responds when one of these claims has ended.
//!
//! # Invariants
//!
//! * An ended claim never becomes valid again: claim ids are not reused.
//! * The number of queries does not grow with the number of claims. A new claim is included after a short pause, not
//!   immediately.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_protocol::{ClaimId, SessionId};
use tenure_state::bounds::MAX_OWNED;
use tenure_state::{Answer, Query};
use tokio::sync::watch;

use crate::client::{Client, long};

/// The watched claims of one session. Dropping this ends the queries.
#[derive(Debug)]
pub(crate) struct ClaimWatch {
    held: watch::Sender<WatchedClaims>,
}

/// A claim that is watched until this value is dropped.
#[derive(Debug)]
pub(crate) struct WatchedClaim {
    claim: ClaimId,
    held: watch::Sender<WatchedClaims>,
    has_ended: watch::Receiver<bool>,
}

/// Each claim, with a flag that is true when the claim has ended.
type WatchedClaims = BTreeMap<ClaimId, watch::Sender<bool>>;

impl ClaimWatch {
    /// Starts to watch the claims of a session. Must be called within a Tokio runtime.
    pub(crate) fn new(client: Client, session: SessionId) -> Self {
        let held = watch::Sender::new(WatchedClaims::new());
        tokio::spawn(watch_claims(client, session, held.subscribe()));
        Self { held }
    }

    /// Adds a claim to the watched ones.
    pub(crate) fn watch(&self, claim: ClaimId) -> WatchedClaim {
        let (flag, has_ended) = watch::channel(false);
        self.held.send_modify(|held| drop(held.insert(claim, flag)));
        WatchedClaim { claim, held: self.held.clone(), has_ended }
    }
}

impl WatchedClaim {
    /// Returns true if the cluster has reported the end of the claim.
    pub(crate) fn has_ended(&self) -> bool {
        *self.has_ended.borrow()
    }

    /// Waits until the cluster reports the end of the claim. Cancellation safe.
    pub(crate) async fn ended(&self) {
        let mut has_ended = self.has_ended.clone();
        if has_ended.wait_for(|has_ended| *has_ended).await.is_err() {
            std::future::pending::<()>().await; // The session has ended. Its owner learns of that elsewhere.
        }
    }
}

impl Drop for WatchedClaim {
    fn drop(&mut self) {
        // Receivers are not notified. The open query ends anyway when the claim is released.
        self.held.send_if_modified(|held| {
            held.remove(&self.claim);
            false
        });
    }
}

/// Keeps one query open for the watched claims, until the session is dropped.
async fn watch_claims(client: Client, session: SessionId, mut held: watch::Receiver<WatchedClaims>) {
    loop {
        let claims = live_claims(&mut held);
        if claims.is_empty() {
            match held.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            }
        }
        tokio::select! {
            // `long` is a blocking query. A new claim ends it through `held.changed()`, so that the next one includes
            // it.
            answer = long(&client, Query::AwaitEnd { session, claims }) => match answer {
                Ok(Answer::Ended(ended)) => mark_ended(&held, &ended),
                other => tracing::debug!(%session, ?other, "no answer about ended claims"),
            },
            changed = held.changed() => if changed.is_err() {
                return;
            },
        }
        tokio::time::sleep(QUERY_INTERVAL).await;
    }
}

/// Returns the claims that are not known to have ended.
fn live_claims(held: &mut watch::Receiver<WatchedClaims>) -> Vec<ClaimId> {
    let held = held.borrow_and_update();
    held.iter().filter(|(_, flag)| !*flag.borrow()).map(|(claim, _)| *claim).take(MAX_OWNED).collect()
}

/// Sets the flags of the claims that have ended.
fn mark_ended(held: &watch::Receiver<WatchedClaims>, ended: &[ClaimId]) {
    let held = held.borrow();
    for flag in ended.iter().filter_map(|claim| held.get(claim)) {
        flag.send_replace(true);
    }
}

/// Pause between two queries, so that many claims in a row do not cause as many queries.
const QUERY_INTERVAL: Duration = Duration::from_millis(100);
