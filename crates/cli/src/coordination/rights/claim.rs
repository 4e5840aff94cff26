//! Claims a lock or another coordination primitive, and waits in line until it is granted. The API's name for such a
//! primitive is "right", as in [`RightId`].
//!
//! Suppose that the user runs a program under a lock. The CLI opens a session and renews it (`HeldSession`), and claims
//! the lock before it starts the program. `claim_once` does that with one session. `claim_with_retries` repeats it with
//! a new session if the first one is lost or a request fails. An error has `maybe_applied` set if its request may have
//! taken effect although no response has arrived.

use std::time::Duration;

use tenure_api::client::LONG_POLL;
use tenure_api::coordination::rights;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{Claim, ClaimQuery, ClaimState, Document, NewClaim};
use tenure_state::RightId;
use tokio::time::Instant;

use super::naming::named;
use crate::coordination::held_session::{HeldSession, TRY_AGAIN_HINT, not_started};
use crate::shell::output::Output;
use crate::shell::retry::reconnecting;

/// Claims a primitive, and waits in line until `wait_until`. The user's program has not started yet, so after a failure
/// the session can still be replaced, and the primitive claimed again. `grace` is the time that the program gets to
/// stop before its session expires.
pub(super) async fn claim_with_retries(
    session: &mut HeldSession,
    (right, claim): (&RightId, NewClaim),
    (wait_until, grace): (Instant, Duration),
    output: &Output,
) -> Result<Document<Claim>, Diagnostic> {
    loop {
        // The first three cases lead to a retry with a new session.
        let error = match claim_once(session, right, claim.clone(), wait_until).await {
            // The claim was granted, but the session is so close to its expiry that the program would have to stop.
            Ok(grant) if grant.state == ClaimState::Held && session.ends_within(grace) => {
                not_started(&named(right), session.end_reason())
            }
            // The session or the claim has ended.
            Err(error) if matches!(error.code, Code::Lost | Code::NoSession) => error,
            // The outcome of the request is unknown, or its failure is temporary.
            Err(error) if error.maybe_applied || (error.code.is_retryable() && error.code != Code::Busy) => error,
            result => return result,
        };

        // If the outcome is unknown, retries continue for one request timeout beyond `wait_until`. The final error has
        // `maybe_applied` cleared, because the program has certainly not run, and a claim ends with its session.
        let last_try_at = if error.maybe_applied { wait_until + session.cluster().call_timeout() } else { wait_until };
        if Instant::now() >= last_try_at {
            return Err(error.maybe_applied(false));
        }
        tokio::time::sleep(PAUSE).await;
        let remaining = wait_until.saturating_duration_since(Instant::now());
        // `successor` opens a new session in place of the old one.
        let opening = reconnecting(Some(remaining), output, || session.successor());
        let Ok(next) = tokio::time::timeout_at(last_try_at + OVERTIME, opening).await else {
            return Err(error.maybe_applied(false));
        };
        let next = next?;
        // The old claim may still be in the line. Closing its session, which holds nothing else, removes it.
        std::mem::replace(session, next).close_in_background();
    }
}

/// Claims a primitive with one session. If there is no time to wait, the claim does not join the line.
pub(super) async fn claim_once(
    session: &HeldSession,
    right: &RightId,
    claim: NewClaim,
    wait_until: Instant,
) -> Result<Document<Claim>, Diagnostic> {
    let cluster = session.cluster();
    // With `stay`, the node responds immediately and leaves the claim waiting in line. The loop below polls it.
    let claim = NewClaim { session: session.id().to_owned(), stay: Instant::now() < wait_until, ..claim };
    let mut claim = cluster.fetch(rights::CLAIM.document().request(right, &claim).with_random_key()).await?;
    let mut last_error = None;
    while claim.state == ClaimState::Waiting {
        let remaining = wait_until.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            let why = format!("{} is held by another client", named(right));
            return Err(last_error.unwrap_or_else(|| Diagnostic::new(Code::Held, why)));
        }
        let poll_time = remaining.min(LONG_POLL);
        let query = ClaimQuery { wait: Some(poll_time), held_by: None };
        let request = rights::GET_CLAIM.document().request((right, &claim.claim), &query);
        // `timeout` is the time for the response beyond the poll itself. It ends at most `OVERTIME` after `wait_until`.
        let timeout = cluster.call_timeout().min(remaining.saturating_sub(poll_time) + OVERTIME);
        let polling = cluster.clone().timeout(timeout);
        let reply = tokio::select! {
            reply = polling.poll(request, poll_time) => reply,
            () = session.lost() => return Err(lost_while_waiting(session, right, last_error)),
        };
        match reply {
            Ok(current) => (claim, last_error) = (current, None),
            // The claim keeps its place in line as long as its session lives.
            Err(error) if error.code.is_retryable() => {
                last_error = Some(error);
                tokio::time::sleep(PAUSE).await;
            }
            // The cluster was restored or rebuilt.
            Err(error) if error.code == Code::NoSession => {
                return Err(session_ended(session, right).cause(error.message));
            }
            Err(error) => return Err(error),
        }
    }
    if claim.state == ClaimState::Gone {
        let why = format!("the claim of session {} ended while it waited for {}", session.id(), named(right));
        return Err(Diagnostic::new(Code::Lost, why).hint(TRY_AGAIN_HINT));
    }
    Ok(claim)
}

/// Returns the error for a session that ended while its claim waited in line. The claim held nothing yet, so if the
/// cluster did not respond, that is the error to report.
fn lost_while_waiting(session: &HeldSession, right: &RightId, last_error: Option<Diagnostic>) -> Diagnostic {
    if session.is_ended() {
        return session_ended(session, right);
    }
    last_error.unwrap_or_else(|| {
        let why = format!("no quorum: the session was not renewed in time while it waited for {}", named(right));
        Diagnostic::new(Code::NoQuorum, why)
            .hint("try again later; `tenure status` shows what the cluster is waiting for")
    })
}

fn session_ended(session: &HeldSession, right: &RightId) -> Diagnostic {
    let why = format!("the session {} ended while it waited for {}", session.id(), named(right));
    Diagnostic::new(Code::Lost, why).hint(TRY_AGAIN_HINT)
}

/// Returns the value that is shown beside a claim: the host name and the id of this process.
pub(crate) fn myself() -> String {
    tenure_api::types::ClientProcess::own().to_string()
}

/// A wait without a practical limit.
pub(super) const FOREVER: Duration = Duration::from_hours(1000 * 24);

/// Time by which a request may outlast the wait that it belongs to.
pub(super) const OVERTIME: Duration = Duration::from_secs(2);

/// Pause before an unanswered request is sent again.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
