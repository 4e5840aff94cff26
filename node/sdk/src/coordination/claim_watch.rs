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

use protocol::state::bounds::MAX_OWNED;
use protocol::state::{Answer, Query};
use protocol::{ClaimId, SessionId};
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
    is_over: watch::Receiver<bool>,
}

/// Each claim, with a flag that is true when the claim has ended.
type WatchedClaims = BTreeMap<ClaimId, watch::Sender<bool>>;

impl ClaimWatch {
    /// Starts to watch the claims of a session. Must be called within a Tokio runtime.
    pub(crate) fn new(client: Client, session: SessionId) -> Self {
        let held = watch::Sender::new(WatchedClaims::new());
        tokio::spawn(ask(client, session, held.subscribe()));
        Self { held }
    }

    /// Adds a claim to the watched ones.
    pub(crate) fn watch(&self, claim: ClaimId) -> WatchedClaim {
        let (over, is_over) = watch::channel(false);
        self.held.send_modify(|held| drop(held.insert(claim, over)));
        WatchedClaim { claim, held: self.held.clone(), is_over }
    }
}

impl WatchedClaim {
    /// Returns true if the cluster has reported the end of the claim.
    pub(crate) fn is_over(&self) -> bool {
        *self.is_over.borrow()
    }

    /// Waits until the cluster reports the end of the claim. Cancellation safe.
    pub(crate) async fn over(&self) {
        let mut is_over = self.is_over.clone();
        if is_over.wait_for(|is_over| *is_over).await.is_err() {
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
async fn ask(client: Client, session: SessionId, mut held: watch::Receiver<WatchedClaims>) {
    loop {
        let claims = standing(&mut held);
        if claims.is_empty() {
            match held.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            }
        }
        tokio::select! {
            answer = long(&client, Query::AwaitEnd { session, claims }) => match answer {
                Ok(Answer::Ended(ended)) => note(&held, &ended),
                other => tracing::debug!(%session, ?other, "no answer about ended claims"),
            },
            changed = held.changed() => if changed.is_err() {
                return;
            },
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns the claims that are not known to have ended.
fn standing(held: &mut watch::Receiver<WatchedClaims>) -> Vec<ClaimId> {
    let held = held.borrow_and_update();
    held.iter().filter(|(_, over)| !*over.borrow()).map(|(claim, _)| *claim).take(MAX_OWNED).collect()
}

/// Sets the flags of the claims that have ended.
fn note(held: &watch::Receiver<WatchedClaims>, ended: &[ClaimId]) {
    let held = held.borrow();
    for over in ended.iter().filter_map(|claim| held.get(claim)) {
        over.send_replace(true);
    }
}

/// Pause between two queries, so that many claims in a row do not cause as many queries.
const PAUSE: Duration = Duration::from_millis(100);
