//! Runs a command under a lock or another coordination primitive. `tenure lock`, `elect`, `sem`, `once`, `queue pop`
//! and `group join` share this code.
//!
//! It opens a session, claims the primitive, and starts the command with the fencing token in `TENURE_FENCE`. The
//! command is stopped before the session expires.
//!
//! `run_under` does these steps, and `run_granted` runs the command. A `HeldSession` is a session that this process
//! keeps renewing. `supervise` starts the command, and stops it if the session or the claim is about to be lost. The
//! *grace period* is the time between the SIGTERM and the SIGKILL of that stop. For a once or an item of a queue,
//! `settle` then records that the work is done. A `right` is a primitive.

use std::ffi::OsString;
use std::time::Duration;

use tenure_api::client::Cluster;
use tenure_api::coordination::rights;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::types::{Claim, ClaimState, NewClaim, OwnerQuery};
use tenure_protocol::client::GuardPolicy;
use tenure_state::{RightId, RightKind};
use tokio::time::Instant;

use super::claim::{self, FOREVER, OVERTIME, PAUSE};
use super::naming::{named, with_holders};
use crate::coordination::guardian::Variable;
use crate::coordination::held_session::{HeldSession, label_for, supervise};
use crate::coordination::item::QueueItemFile;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::queue_stderr;
use crate::shell::retry::reconnecting;

/// The command that runs under a right or session, and the settings of the session.
#[derive(Debug, clap::Args)]
pub struct Under {
    /// Time to live of the session. If the session is not renewed for this long, it expires and loses what it holds
    /// [default: 6s; 30s with the profile `wan`]
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    pub(super) ttl: Option<Duration>,
    /// Time between SIGTERM and SIGKILL when the command must stop because its lock or other primitive is about to be
    /// lost; at most a third of the TTL minus 100ms [default: a sixth of the TTL, at most 1s]
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    pub(super) grace: Option<Duration>,
    /// Command to run, with its arguments
    #[arg(last = true, required = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

impl Under {
    /// Opens the session. Also returns the time that the command has between SIGTERM and SIGKILL.
    pub(crate) async fn open(&self, cluster: &Cluster, label: &str) -> Result<(HeldSession, Duration), Diagnostic> {
        // The command shares our stderr and may fill it. A thread writes our messages, so that they block no renewal.
        queue_stderr();
        let session = HeldSession::open(cluster, self.ttl, label).await?;
        match grace_within(self.grace, session.ttl()) {
            Ok(grace) => Ok((session, grace)),
            Err(error) => {
                session.close().await;
                Err(error)
            }
        }
    }
}

/// Returns the grace period of a command: `requested`, or the default. Fails if the session's TTL is too short for it.
///
/// The command gets SIGTERM one grace period and a margin before the session expires. That must not happen merely
/// because a renewal is a little late. A session that is renewed in time always has more than half of its TTL left.
fn grace_within(requested: Option<Duration>, ttl: Duration) -> Result<Duration, Diagnostic> {
    let margin = GuardPolicy::COMMAND.margin;
    let grace_max = (ttl / 3).saturating_sub(margin);
    let grace = requested.unwrap_or((ttl / 6).min(GRACE).min(grace_max));
    if grace_max.is_zero() {
        let why = format!("a session TTL of {ttl:?} is too short to stop a command in time");
        return Err(Diagnostic::new(Code::Usage, why).hint("use --ttl=1s or more"));
    }
    if grace > grace_max {
        let why = format!("a session TTL of {ttl:?} is too short for a grace period of {grace:?}");
        let enough = grace.saturating_add(margin).saturating_mul(3);
        let hint = format!("use --grace={}ms or less, or --ttl={enough:?} or more", grace_max.as_millis());
        return Err(Diagnostic::new(Code::Usage, why).hint(hint));
    }
    Ok(grace)
}

/// The action to take on a primitive after its command has succeeded.
pub(super) enum OnSuccess {
    /// Release it to the next client in line.
    Release,
    /// Settle it with this outcome: the work is done permanently.
    Settle(&'static str),
}

/// Claims a primitive, waits at most `wait` for it, and runs the command while it is held. Then closes the session.
pub(super) async fn run_under(
    frame: &CommandFrame,
    right: RightId,
    claim: NewClaim,
    wait: Duration,
    under: Under,
    on_success: &OnSuccess,
) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    let label = label_for(rights::GET.path(&right));
    let wait_end = Instant::now() + wait.min(FOREVER);

    // Open the session. A client that waits for a lock or an election is typically a standby process, which may start
    // before the cluster. So it keeps trying to connect during its wait, while other commands fail immediately.
    let is_standby = matches!(right.kind, RightKind::Election | RightKind::Lock);
    let connect_limit = if is_standby { wait.min(frame.timeout.unwrap_or(FOREVER)) } else { Duration::ZERO };
    let connect_end = Instant::now() + connect_limit.min(FOREVER);
    let (mut session, grace) = match under.open(&cluster, &label).await {
        Err(error) if error.code.is_retryable() && Instant::now() < connect_end => {
            let remaining = connect_end.saturating_duration_since(Instant::now());
            let opening = reconnecting(Some(remaining), &frame.output, || under.open(&cluster, &label));
            // The last try may run `OVERTIME` past the deadline. If it hangs for longer, the first error is reported.
            tokio::time::timeout_at(connect_end + OVERTIME, opening).await.unwrap_or(Err(error))?
        }
        opened => opened?,
    };

    // Claim the primitive, and run the command. `Settled` means that the work, for example of a once, is already done.
    let granted = claim::claim_with_retries(&mut session, (&right, claim), (wait_end, grace), &frame.output).await;
    let result = match granted {
        Ok(grant) if grant.state == ClaimState::Settled => {
            frame.output.note("already done: the command was not run");
            Ok(Exit::OK)
        }
        Ok(grant) => {
            let command = (under.command.as_slice(), grace);
            run_granted(frame, &mut session, &right, &grant, command, on_success).await
        }
        Err(error) if error.code == Code::Settled => {
            frame.output.note("already done: the command was not run");
            Ok(Exit::OK)
        }
        Err(error) => Err(error),
    };

    // End the session, which also releases the claim.
    let own_session = session.id().to_owned();
    session.release(&result, &frame.output).await;
    match result {
        Ok(exit) => Ok(exit),
        // `with_holders` adds the current holders of the primitive to the error.
        Err(error) => Err(with_holders(error, &right, &own_session, &cluster).await),
    }
}

/// Runs the command while the granted claim is held, and settles the claim afterwards if `on_success` says so.
async fn run_granted(
    frame: &CommandFrame,
    session: &mut HeldSession,
    right: &RightId,
    grant: &Claim,
    (command, grace): (&[OsString], Duration),
    on_success: &OnSuccess,
) -> Result<Exit, Diagnostic> {
    let item = QueueItemFile::of(grant)?;
    if let Some(why) = item.as_ref().and_then(QueueItemFile::without_file) {
        frame.output.note(format!("{why}; the command finds it in TENURE_ITEM only"));
    }
    let fence = grant.fence.map(|fence| fence.to_string().into());
    let mut environment: Vec<Variable> = vec![("TENURE_FENCE", fence), ("TENURE_SESSION", Some(session.id().into()))];
    environment.extend(item.iter().flat_map(QueueItemFile::environment));
    let claim = (right, grant.claim.as_str());
    let exit = supervise(session, Some(claim), command, &environment, grace).await?;
    if exit == Exit::OK
        && let OnSuccess::Settle(outcome) = on_success
    {
        settle(session, claim, outcome).await?;
    }
    Ok(exit)
}

/// Records that the work under a primitive is done. If a response is lost, it tries again as long as the session lives.
async fn settle(session: &HeldSession, claim: (&RightId, &str), outcome: &'static str) -> Result<(), Diagnostic> {
    // Each try is a request of its own, so that it is known whether one of them got no response.
    let cluster = session.cluster().clone().timeout(SETTLE_TIMEOUT);
    let owner = OwnerQuery { session: Some(session.id().to_owned()) };
    let request = rights::SETTLE.request(claim, &(owner, outcome.into()));
    let mut may_have_settled = false;
    loop {
        let settled = tokio::select! {
            settled = cluster.send(request.clone()) => settled,
            () = session.lost() => return Err(unconfirmed_result_error(claim.0)),
        };
        match settled {
            Ok(_) => return Ok(()),
            // The claim has ended. If its session lives, an earlier try without a response has settled the claim,
            // unless another client released it in the session's name.
            Err(error) if error.code == Code::Fenced => match session.is_alive().await {
                Ok(true) if may_have_settled => return Ok(()),
                Ok(_) => return Err(unconfirmed_result_error(claim.0)),
                Err(_) => {}
            },
            Err(error) if error.code.is_retryable() => may_have_settled |= error.maybe_applied,
            Err(error) => return Err(error),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn unconfirmed_result_error(right: &RightId) -> Diagnostic {
    let why = format!("the command succeeded, but {} was lost before the cluster confirmed the result", named(right));
    Diagnostic::new(Code::Lost, why).hint("another client may do the same work again")
}

/// Time limit for the response to one try to settle.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);

/// Default grace period between SIGTERM and SIGKILL. It is shorter if the session's TTL is short.
pub(super) const GRACE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls `grace_within` with milliseconds.
    fn grace(requested: Option<u64>, ttl: u64) -> Result<u128, Code> {
        let granted = grace_within(requested.map(Duration::from_millis), Duration::from_millis(ttl));
        granted.map(|grace| grace.as_millis()).map_err(|error| error.code)
    }

    #[test]
    fn a_command_has_as_long_to_end_as_its_session_allows() {
        assert_eq!(grace(None, 60_000), Ok(1_000));
        assert_eq!(grace(None, 3_000), Ok(500));
        assert_eq!(grace(None, 400), Ok(33), "it is told to end with a third of the time left at the earliest");
        assert_eq!(grace(None, 200), Err(Code::Usage));
        assert_eq!(grace(Some(0), 200), Err(Code::Usage));
        assert_eq!(grace(Some(1_900), 6_000), Ok(1_900));
        assert_eq!(grace(Some(1_901), 6_000), Err(Code::Usage));
        let ages = grace_within(Some(Duration::from_secs(10_000_000_000_000_000_000)), Duration::from_secs(6));
        assert_eq!(ages.map_err(|error| error.code), Err(Code::Usage));
    }
}
