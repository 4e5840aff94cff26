//! A client session that is renewed over HTTP, and a command that runs as long as the session lives.
//!
//! For example, `tenure lock` opens a `HeldSession`, claims the lock with it, and calls `supervise` to run the
//! command. The command runs under a *guardian*, a helper process that is told each new expiry of the session and stops
//! the command in time. A `GuardPolicy` says how long before the expiry work must stop: `SESSION` has no margin, and
//! `COMMAND` leaves 100 ms for the kill. The *lease* is the time for which a response guarantees the session.
//!
//! If a node on this machine has opened the session, it also *watches* this process, and ends the session as soon as
//! the process is killed. The lock is then free without a wait for the expiry.
//!
//! # Invariants
//!
//! * The end of the session is counted from the time at which a renewal was sent, by a clock that also runs while the
//!   machine sleeps.
//! * The command is killed as soon as the cluster says that its claim has ended, even if the session lives.
//! * The command gets the signals that this process gets, and decides itself how to react. It ignores the signals
//!   that this process was started to ignore.
//! * The command gets SIGTERM one grace period before the session expires. It is killed before the expiry, with all
//!   processes that it has started, even if this process is frozen. If this process is killed, the command is killed
//!   before its lock passes to another client (see `guardian`).

use std::ffi::OsString;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::signal::Signal;
use tenure_api::client::{Cluster, LONG_POLL, Reply};
use tenure_api::coordination::{rights, sessions};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::types::{ClaimQuery, ClaimState, NewSession, OpenedSession, millis};
use tenure_protocol::client::{GuardPolicy, Validity};
use tenure_protocol::{Nanos, NodeId, SessionId};
use tenure_sdk::os::process_watch::{WatchedSession, be_watched};
use tenure_state::RightId;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::coordination::guardian::{GuardedCommand, GuardedEnd, GuardianWatch, Variable};
use crate::coordination::rights::naming::named;
use crate::coordination::terminal::Terminal;
use crate::shell::exit::Exit;
use crate::shell::output::Output;
use crate::shell::signals::is_ignored;

/// A session that is renewed until it is closed. If it is dropped, the renewals stop and the session expires.
pub(crate) struct HeldSession {
    /// A client that is bound to the cluster that has opened the session.
    cluster: Cluster,
    /// A client without that binding, for opening a replacement session, even in a restored cluster.
    any_cluster: Cluster,
    id: String,
    label: String,
    ttl: Duration,
    /// The expiry of the session by the local clock. It becomes zero once the session is known to have ended.
    until: watch::Receiver<Nanos>,
    renewals: JoinHandle<()>,
    /// True if the last renewal failed because of the credentials.
    is_denied: Arc<AtomicBool>,
    /// Lets the session end immediately if this process is killed, provided that the node that opened the session is on
    /// the same machine.
    watched: Option<WatchedSession>,
}

/// The use of a session, which decides how it is renewed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SessionPurpose {
    /// The session holds locks or other primitives. Once it has expired by the local clock, it is not renewed again,
    /// because another client may have acted on its expiry.
    Primitives,
    /// The session lasts until the cluster says that it has ended.
    Presence,
}

impl HeldSession {
    /// Opens a session and starts to renew it. Without `ttl`, the session gets the time to live that suits the
    /// cluster.
    pub(crate) async fn open(cluster: &Cluster, ttl: Option<Duration>, label: &str) -> Result<Self, Diagnostic> {
        Self::start(cluster, ttl, label, SessionPurpose::Primitives).await
    }

    /// Opens a session that only shows that this process is there. It survives a gap of nearly its whole `ttl`.
    pub(crate) async fn without_rights(cluster: &Cluster, ttl: Duration, label: &str) -> Result<Self, Diagnostic> {
        Self::start(cluster, Some(ttl), label, SessionPurpose::Presence).await
    }

    async fn start(
        cluster: &Cluster,
        ttl: Option<Duration>,
        label: &str,
        purpose: SessionPurpose,
    ) -> Result<Self, Diagnostic> {
        let ttl_ms = ttl.map(millis);
        let new = NewSession::own(ttl_ms, label.to_owned());
        // If a response is lost, the session that this try has opened owns nothing, and expires.
        let reply = cluster.send(sessions::OPEN.request((), &new)).await?;
        let opened = reply.answer()?;
        let ttl = Duration::from_millis(opened.ttl_ms);
        let mut end = end_of_lease(&reply, opened.valid_for_ms);
        // Bind the client to the cluster that has responded. A restored cluster may give the same id to another
        // session.
        let (any_cluster, cluster) = (cluster.clone(), cluster.clone().bound_to(&reply));
        // If a slow commit has used up much of the first lease, renew it immediately. That is faster, because a renewal
        // needs no disk.
        if reply.age() > ttl / 4
            && let Ok(renewed) = cluster.send(sessions::RENEW.at(&opened.session)).await
        {
            end = end.max(end_of_lease(&renewed, renewed.answer()?.valid_for_ms.unwrap_or_default()));
        }
        let (sender, until) = watch::channel(end);
        let is_denied = Arc::<AtomicBool>::default();
        let renewals =
            tokio::spawn(renew(cluster.clone(), opened.session.clone(), ttl, purpose, sender, is_denied.clone()));
        let watched = watched(&opened).await;
        Ok(Self {
            cluster,
            any_cluster,
            id: opened.session,
            label: new.label,
            ttl,
            until,
            renewals,
            is_denied,
            watched,
        })
    }

    /// Opens another session for locks and other primitives, with the same settings.
    pub(super) async fn successor(&self) -> Result<Self, Diagnostic> {
        Self::open(&self.any_cluster, Some(self.ttl), &self.label).await
    }

    /// Returns the client for all requests that name this session.
    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Returns the id of the session.
    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Returns the time that the session lives without a renewal.
    pub(crate) fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Returns the end of the session, which each renewal moves.
    pub(super) fn until(&self) -> watch::Receiver<Nanos> {
        self.until.clone()
    }

    /// Returns the connection to the node that watches this process, if there is one.
    pub(super) fn watched(&mut self) -> Option<&mut WatchedSession> {
        self.watched.as_mut()
    }

    /// Renews the session. Returns false if the cluster says that it has ended.
    pub(crate) async fn is_alive(&self) -> Result<bool, Diagnostic> {
        let renewed = self.cluster.send(sessions::RENEW.at(&self.id)).await;
        match renewed {
            Ok(_) => Ok(true),
            Err(error) if error.code == Code::NoSession => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Waits until the session has ended.
    pub(crate) async fn lost(&self) {
        self.must_stop(GuardPolicy::SESSION).await;
    }

    /// Waits until the session is so close to its expiry that work under this policy must stop.
    pub(super) async fn must_stop(&self, policy: GuardPolicy) {
        // `step` returns the time of the next check, or an error if the work must stop.
        let time_to_next_check =
            |now| policy.step(Validity::Until(*self.until.borrow()), now).map(|next_check| next_check.since(now));
        while let Ok(pause) = time_to_next_check(tenure_actors::now()) {
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns true if the session is so close to its expiry that a command with this grace period gets SIGTERM.
    pub(super) fn ends_within(&self, grace: Duration) -> bool {
        let sigterm_policy =
            GuardPolicy { margin: grace.saturating_add(GuardPolicy::COMMAND.margin), ..GuardPolicy::COMMAND };
        sigterm_policy.step(Validity::Until(*self.until.borrow()), tenure_actors::now()).is_err()
    }

    /// Returns true if the renewals have found that the session has ended.
    pub(crate) fn is_ended(&self) -> bool {
        *self.until.borrow() == Nanos(0)
    }

    /// Returns the reason why the session has ended, or is about to end.
    pub(super) fn end_reason(&self) -> &'static str {
        if self.is_ended() {
            "the session has ended"
        } else if self.is_denied.load(Ordering::Relaxed) {
            "the session was not renewed, because the cluster rejects the token, which may have expired or been revoked"
        } else {
            "the session was not renewed in time"
        }
    }

    /// Waits until the cluster says that a claim of the session has ended.
    async fn claim_ended(&self, claim: (&RightId, &str)) {
        let query = ClaimQuery { wait: Some(LONG_POLL), held_by: Some(self.id.clone()) };
        loop {
            match self.cluster.poll(rights::GET_CLAIM.request(claim, &query), LONG_POLL).await {
                Ok(claim) if matches!(claim.state, ClaimState::Gone | ClaimState::Settled) => return,
                // This response does not say that the claim has ended.
                Ok(_) => {}
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Ends the session with a brief try, and lets it expire if that fails. A session that has run a command uses
    /// [`Self::release`].
    pub(crate) async fn close(self) {
        self.renewals.abort();
        let _ = end_session(&self.cluster.clone().timeout(CLOSE_TIMEOUT), &self.id).await;
    }

    /// Ends a session that another one has replaced. Keeps trying in the background until a node responds, because a new
    /// master would give the session a full TTL.
    pub(super) fn close_in_background(self) {
        let (cluster, id) = (self.cluster.clone(), self.id.clone());
        tokio::spawn(async move {
            while end_session(&cluster, &id).await.is_err_and(|error| error.code.is_retryable()) {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        });
    }

    /// Ends the session after work with this result, as [`release_session`] does. An error that reports an outage or a
    /// loss is not delayed by more than a brief try.
    pub(crate) async fn release(self, result: &Result<Exit, Diagnostic>, output: &Output) {
        self.renewals.abort();
        match result {
            Err(error) if error.code.is_retryable() => {
                let _ = tokio::time::timeout(OUTAGE_CLOSE_TIMEOUT, self.close()).await;
            }
            Err(error) if error.code == Code::Lost => self.close().await,
            _ => release_session(&self.cluster, &self.id, self.ttl, output).await,
        }
    }
}

impl Drop for HeldSession {
    fn drop(&mut self) {
        self.renewals.abort();
    }
}

/// Asks the cluster to end a session of this process. Succeeds also if the session has ended already.
pub(super) async fn end_session(cluster: &Cluster, id: &str) -> Result<(), Diagnostic> {
    let request = sessions::END.request(id, &sessions::EndSessionQuery { own: true }).repeatable();
    match cluster.send(request).await {
        Err(error) if error.code != Code::NoSession => Err(error),
        _ => Ok(()),
    }
}

/// Ends a session before this process exits, so that other clients need not wait for its expiry. It retries for one
/// TTL, which is chosen to outlast a failover, and prints a warning if it gives up.
pub(super) async fn release_session(cluster: &Cluster, id: &str, ttl: Duration, output: &Output) {
    let cluster = cluster.clone().within(ttl.clamp(CLOSE_TIMEOUT, RELEASE_TIMEOUT_MAX)).patient();
    let why = tokio::select! {
        ended = end_session(&cluster, id) => match ended {
            Ok(()) => return,
            Err(error) => error.message,
        },
        signal = interruption() => format!("interrupted by {signal}"),
    };
    output.warning(&format!(
        "cannot end the session {id}: {why}; it may keep what it holds until its TTL of {} has passed, or until \
         you run `tenure session kill {id}`",
        parse::duration_text(ttl)
    ));
}

/// Waits for a signal that ends the retries of a release. Signals during the first [`CLOSE_TIMEOUT`] do not count,
/// because they may only repeat the signal that has stopped the command.
async fn interruption() -> Signal {
    tokio::time::sleep(CLOSE_TIMEOUT).await;
    if let Ok(mut signals) = signals() {
        while let Some(signal) = signals.recv().await {
            if matches!(signal, Signal::SIGINT | Signal::SIGTERM) {
                return signal;
            }
        }
    }
    std::future::pending().await
}

/// Returns the label of a session that is opened for the primitive or the set of shards at this path.
pub(crate) fn label_for(mut path: String) -> String {
    path.truncate(path.floor_char_boundary(LABEL_MAX));
    path
}

/// Asks the node that opened a session to watch this process. If this fails, the session of a killed process ends
/// only when its time runs out.
pub(super) async fn watched(opened: &OpenedSession) -> Option<WatchedSession> {
    let node = u64::from_str_radix(&opened.node, 16).ok().map(NodeId)?;
    let session = opened.session.trim_start_matches('s').parse().ok().map(SessionId)?;
    tokio::task::spawn_blocking(move || be_watched(node, session)).await.ok()?.ok()
}

/// Returns the end of the lease in a response. It counts from the try that got the response, so time lost at a frozen
/// node before that try does not shorten it.
fn end_of_lease<A>(reply: &Reply<A>, valid_for_ms: u64) -> Nanos {
    tenure_actors::now() + Duration::from_millis(valid_for_ms).saturating_sub(reply.age())
}

/// Renews a session until it ends, and publishes each new expiry in `until`.
async fn renew(
    cluster: Cluster,
    session: String,
    ttl: Duration,
    purpose: SessionPurpose,
    until: watch::Sender<Nanos>,
    is_denied: Arc<AtomicBool>,
) {
    // A renewal is *hedged*: it also goes to further nodes if the first one is slow. So all nodes are asked in the
    // first half of the time to live. A command gets SIGTERM only in the last third, so unresponsive nodes do not stop
    // it.
    let interval = if purpose == SessionPurpose::Primitives { ttl / 4 } else { PRESENCE_INTERVAL.min(ttl / 4) };
    // `within` limits the time of one renewal, and `patient` keeps it trying even if all nodes refuse connections.
    let cluster = cluster.within(ttl / 2).patient();
    let mut pause = interval;
    loop {
        tokio::time::sleep(pause).await;
        let began = std::time::Instant::now();
        let reply = cluster.send_hedged(sessions::RENEW.at(&session)).await;
        let code = reply.as_ref().err().map(|error| error.code);
        is_denied.store(matches!(code, Some(Code::Unauthorized | Code::Forbidden)), Ordering::Relaxed);
        match reply.and_then(|reply| Ok(end_of_lease(&reply, reply.answer()?.valid_for_ms.unwrap_or_default()))) {
            Ok(end) if purpose == SessionPurpose::Presence || *until.borrow() > tenure_actors::now() => {
                until.send_modify(|until| *until = (*until).max(end));
            }
            Err(error) if error.code != Code::NoSession => {
                pause = RETRY_DELAY.min(ttl / 10);
                continue;
            }
            // The cluster has ended the session, or a session with primitives had already expired by the local clock.
            _ => {
                until.send_replace(Nanos(0));
                // Never returning keeps the channel open. Its value, zero, says that the session has ended.
                return std::future::pending().await;
            }
        }
        // The lease counts from the request, so a slow response must not delay the next one.
        pause = interval.saturating_sub(began.elapsed());
    }
}

/// Runs a command as long as the session lives. If `claim` names a primitive and a claim on it, the command is also
/// stopped when that claim ends. Returns the exit code of the command.
pub(crate) async fn supervise(
    session: &mut HeldSession,
    claim: Option<(&RightId, &str)>,
    command: &[OsString],
    environment: &[Variable],
    grace: Duration,
) -> Result<Exit, Diagnostic> {
    let what = claim.map_or_else(|| format!("the session {}", session.id()), |(right, _)| named(right));
    let lost = |why| lost(&what, why);
    let mut signals = signals()?;

    // Start the command under its guardian, which gets the session's expiry and the grace period. If a node watches
    // this process, it must watch the guardian, too, so the start borrows the connection to that node.
    let mut watched = session.watched.take();
    let deadline = (*session.until.borrow_and_update(), grace);
    let mut guarded = tokio::select! {
        started = GuardedCommand::start(command, environment, deadline, GuardianWatch::Direct(watched.as_mut())) => {
            started.map_err(|error| {
                if error.code == Code::Lost { not_started(&what, session.end_reason()) } else { error }
            })?
        }
        () = session.must_stop(GuardPolicy::COMMAND) => return Err(not_started(&what, session.end_reason())),
    };
    session.watched = watched;
    // Lends the terminal to the command's process group, if this process has it.
    let _terminal = Terminal::lend(guarded.group());

    // Wait for the command's end, and stop it if the session or the claim is lost. Meanwhile, pass each new expiry and
    // each signal on to the guardian.
    let session = &*session;
    let mut until = session.until.clone();
    let mut claim_ended = pin!(async {
        match claim {
            Some(claim) => session.claim_ended(claim).await,
            None => std::future::pending().await,
        }
    });
    loop {
        tokio::select! {
            ended = guarded.ended() => return match ended? {
                // The guardian exits with `LOST` if it has stopped the command. But a command may also exit with this
                // code on its own, so the code alone proves no loss.
                GuardedEnd::Guarded(code)
                    if Exit(code) == Exit::LOST && (guarded.was_stopped() || session.ends_within(grace)) =>
                {
                    Err(lost(session.end_reason()))
                }
                GuardedEnd::Guarded(code) => Ok(Exit(code)),
                GuardedEnd::Unguarded => Err(lost("the process that supervises the command was killed")),
            },
            Ok(()) = until.changed() => guarded.set_expiry(*until.borrow_and_update()),
            // The guardian, the helper process that runs the command, also kills it at this time. This branch is for a
            // guardian that is frozen.
            () = session.must_stop(GuardPolicy::COMMAND) => {
                let _ = guarded.kill().await;
                return Err(lost(session.end_reason()));
            }
            () = &mut claim_ended => {
                let _ = guarded.kill().await;
                return Err(lost("its claim has ended"));
            }
            Some(signal) = signals.recv() => guarded.forward(signal),
        }
    }
}

/// Returns the signals that must be forwarded to the command. The reaction of the command decides when this process
/// ends.
pub(super) fn signals() -> Result<mpsc::Receiver<Signal>, Diagnostic> {
    let (sender, signals) = mpsc::channel(1);
    for passed in FORWARDED_SIGNALS {
        let kind = SignalKind::from_raw(passed as i32);
        if is_ignored(kind) {
            continue;
        }
        let arrivals = signal(kind);
        let mut arrivals =
            arrivals.map_err(|error| Diagnostic::new(Code::Internal, format!("cannot receive signals: {error}")))?;
        let sender = sender.clone();
        tokio::spawn(async move { while arrivals.recv().await.is_some() && sender.send(passed).await.is_ok() {} });
    }
    Ok(signals)
}

/// Returns the error for a primitive or session that was lost before its command started.
pub(super) fn not_started(what: &str, why: &str) -> Diagnostic {
    Diagnostic::new(Code::Lost, format!("{what} was lost before the command could start: {why}")).hint(TRY_AGAIN_HINT)
}

/// The advice after a loss that has interrupted no work.
pub(super) const TRY_AGAIN_HINT: &str = "nothing has run; try again";

/// Returns the error for a primitive or session that was lost while its command ran.
fn lost(what: &str, why: &str) -> Diagnostic {
    Diagnostic::new(Code::Lost, format!("{what} was lost, and the command was stopped: {why}")).hint(LOST_HINT)
}

/// The advice after a command was stopped because its lock or other primitive was lost.
pub(super) const LOST_HINT: &str =
    "check the work before you repeat it: it may be incomplete, or another client may have continued it";

/// The signals that are passed on to the command: all that processes use to notify each other.
const FORWARDED_SIGNALS: [Signal; 7] = [
    Signal::SIGINT,
    Signal::SIGTERM,
    Signal::SIGHUP,
    Signal::SIGQUIT,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGWINCH,
];

/// Time between two renewals of a session that holds no primitives.
const PRESENCE_INTERVAL: Duration = Duration::from_secs(2);

/// Pause before an unanswered request is sent again.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Length at which a generated label is cut, in bytes. A name may be longer than a label, and the node puts the prefix
/// of the token before the label.
const LABEL_MAX: usize = 128;

/// Time limit for a brief try to end a session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Time limit for ending a session after the cluster has failed to respond.
const OUTAGE_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum time for the retries of a release. It is the default TTL of the profile `wan`.
const RELEASE_TIMEOUT_MAX: Duration = Duration::from_secs(30);
