//! The monitor of a link: the async task that opens the link's session, watches the link, and cleans up after its end.
//!
//! Suppose that a peer freezes. Its socket stays open, and ractor_cluster, the library that carries the link's messages
//! (*frames*), would wait for ever. The monitor notices that the link is *silent*, because nothing arrives, or
//! *stalled*, because a write makes no progress, and closes it. If the peer's process dies instead, its side closes the
//! link. The monitor then tries to connect again, and a refusal is evidence of that node's death (`evidence`).
//!
//! `LinkMonitor::run` opens the *session*, which here means ractor_cluster's actors for one socket. It calls `watch`
//! until the link ends, and then calls `close`. The *guard* wraps the socket: it counts reads and writes, reports
//! through `ended` how the stream has ended, and can close (*cut*) it. A *dialler* is the task that opens a link to a
//! node, and opens it again after its end.
//!
//! # Invariants
//!
//! * Every accepted link has exactly one monitor. When the monitor ends, its socket and session are closed.
//! * Silence and stalls are counted in checks, not in elapsed time. After a pause of our own process, the peer gets the
//!   whole time again, because its data may wait unread in the socket.
//! * After the last frame of a burst, two *nudges* follow, which are frames without new information. They show the
//!   peer's kernel that an earlier frame is missing, so it is sent again immediately and not after the kernel's timer
//!   of 200 ms. An idle link sends one such frame every two seconds, as a keepalive.
//! * If the peer's side closes the link, this is reported within two milliseconds. In this time, the frames that it
//!   sent before pass through the mailboxes of the session.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ractor_cluster::NetworkStream;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::SharedLinkState;
use super::evidence::{self, DialEvidence};
use super::gateway::PeerGateway;
use super::session::{LinkSession, SessionArguments};
use super::stream::{StreamCounters, StreamEnd, StreamGuard};
use crate::links::link::Link;
use crate::links::packet_loss::SAMPLE_INTERVAL;
use crate::links::{Closed, Peer};

/// Watches one link until its end.
pub(super) struct LinkMonitor {
    pub shared: Arc<SharedLinkState>,
    pub link: Arc<Link>,
    pub guard: Arc<StreamGuard>,
    pub ended: mpsc::Receiver<StreamEnd>,
    pub is_dialled_by_us: bool,
    pub peers_gateway: Arc<PeerGateway>,
}

/// Age, silence and write stall of one link, counted in checks. There is one check every 500 ms ([`CHECK_INTERVAL`]).
#[derive(Default)]
struct LinkCounters {
    age: u32,
    silent: u32,
    stalled: u32,
    last: Option<StreamCounters>,
}

impl LinkMonitor {
    /// Opens the session, watches the link until it ends, and cleans up.
    pub(super) async fn run(mut self, stream: NetworkStream) {
        // A gateway is the actor that receives the frames of a process's peers.
        let opening = SessionArguments {
            link: &self.link,
            guard: &self.guard,
            fatal: self.shared.fatal.clone(),
            our_gateway: self.shared.gateway_actor.clone(),
            our_name: self.shared.gateway_name(),
            peer: &self.peers_gateway,
            cookie: &self.shared.cookie,
            is_dialled_by_us: self.is_dialled_by_us,
        };
        let session = LinkSession::open(opening, stream).await;
        let why = match &session {
            Ok(_) => self.watch().await,
            Err(error) => {
                tracing::warn!(
                    peer = %self.link.peer.node, %error,
                    "a link could not be set up"
                );
                Closed::BySelf
            }
        };
        self.close(why).await;
        if let Ok(session) = session {
            session.stop().await;
        }
    }

    /// Waits for the end of the link and returns the reason.
    async fn watch(&mut self) -> Closed {
        let mut checks = interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut counters = LinkCounters::default();
        let (link, mut frames_at_last_keepalive) = (self.link.clone(), 0);

        // Two background jobs run for as long as the loop below polls them.
        let nudges = nudge(&link);
        tokio::pin!(nudges);
        let samples = sample_loss(self.shared.clone(), self.guard.clone(), link.peer);
        tokio::pin!(samples);
        loop {
            tokio::select! {
                () = &mut nudges => unreachable!("it never ends"),
                () = &mut samples => unreachable!("it never ends"),
                ending = self.ended.recv() => return match ending {
                    Some(StreamEnd::ByPeer) => Closed::ByPeer,
                    Some(StreamEnd::Stalled) => Closed::Stalled,
                    Some(StreamEnd::Session) => Closed::Violation,
                    // The code that cut the stream has closed the link and reported the reason.
                    Some(StreamEnd::Cut) | None => Closed::BySelf,
                },
                _ = checks.tick() => {
                    if let Some(why) = counters.check(self.guard.progress(), self.link.is_up()) {
                        return why;
                    }
                    self.guard.note_silence(CHECK_INTERVAL * counters.silent);
                    // Sends a keepalive if no frame was sent during the last `PING_CHECKS` checks.
                    if counters.age.is_multiple_of(PING_CHECKS) {
                        if link.frames() == frames_at_last_keepalive {
                            link.nudge();
                        }
                        frames_at_last_keepalive = link.frames();
                    }
                }
            }
        }
    }

    /// Closes the link and wakes the diallers. If a node has closed the link from its side, searches for evidence of
    /// its death.
    async fn close(&self, why: Closed) {
        let (table, peer) = (&self.shared.table, self.link.peer);
        let mut dial_evidence = None;
        if why == Closed::ByPeer && peer.role.is_node() && self.shared.may_dial(peer.addr) {
            // Try the peer's address briefly. Meanwhile, the peer's last frames pass through the mailboxes.
            dial_evidence = timeout(EVIDENCE_WAIT, evidence::ask(peer.addr)).await.ok();
        }

        // Other code may have closed the link first, for another reason than `why`. `ended_by` returns the reason that
        // counts, or `None` if the link was never up.
        table.close(&self.link, why);
        if peer.role.is_node() {
            self.note_failure(self.link.ended_by().unwrap_or(why));
        }
        // After such a fault, the connection is reset instead of closed in an orderly way.
        let needs_reset = matches!(why, Closed::Idle | Closed::Stalled | Closed::Violation);
        self.guard.cut(needs_reset);

        // Wake the diallers (`changed`). If the link was up, its dialler connects again without a long pause.
        if self.link.ended_by().is_some() {
            self.shared.has_worked(peer.node);
        }
        self.shared.changed();

        // Continue the search for evidence of death, with the result of the brief try above.
        if self.link.ended_by() == Some(Closed::ByPeer) && peer.role.is_node() {
            evidence::gather(&self.shared, peer, dial_evidence == Some(DialEvidence::Refused));
        }
    }

    /// Records the end of a link to a node, and warns if the links to that node keep failing.
    fn note_failure(&self, why: Closed) {
        let (peer, age) = (self.link.peer, self.link.born.elapsed());
        if let Some(fault) = self.shared.failures.lock().note(peer, why, age, Instant::now()) {
            tracing::warn!(peer = %peer.node, addr = %peer.addr, "the link to a node keeps failing: {fault}");
        }
    }
}

/// Counts the packets that a link to a node sends and loses.
async fn sample_loss(shared: Arc<SharedLinkState>, guard: Arc<StreamGuard>, peer: Peer) {
    let (mut sent_before, mut lost_before) = (0, 0);
    loop {
        sleep(SAMPLE_INTERVAL).await;
        let Some(segments) = peer.role.is_node().then(|| guard.segments()).flatten() else { break };
        // The number of lost segments falls when the peer reports that a retransmission was needless.
        let (sent, lost) = (segments.sent.wrapping_sub(sent_before), segments.lost.saturating_sub(lost_before));
        (sent_before, lost_before) = (segments.sent, lost_before + lost);
        metrics::counter!("tenure_link_packets_sent_total").increment(sent.into());
        metrics::counter!("tenure_link_packets_lost_total").increment(lost.into());
        shared.losses.lock().note(peer.node, sent, lost, Instant::now());
    }
    std::future::pending().await
}

/// Sends two extra frames after each burst, so that the loss of its last frame is noticed immediately.
async fn nudge(link: &Link) {
    loop {
        link.wait_for_activity().await;
        for pause in NUDGE_PAUSES {
            // Any later frame reveals a loss as well as a nudge does, so wait for a pause in which no frame is sent.
            let mut before = link.frames();
            loop {
                sleep(pause).await;
                let after = link.frames();
                if std::mem::replace(&mut before, after) == after {
                    break;
                }
            }
            link.nudge();
        }
    }
}

impl LinkCounters {
    /// Records one check. Returns the reason to close the link, if there is one.
    fn check(&mut self, now: StreamCounters, is_up: bool) -> Option<Closed> {
        let before = self.last.replace(now).unwrap_or(now);
        self.age += 1;
        self.silent = if now.reads == before.reads { self.silent + 1 } else { 0 };
        let is_stuck = now.is_writing && now.writes == before.writes;
        self.stalled = if is_stuck { self.stalled + 1 } else { 0 };
        if !is_up && self.age > HANDSHAKE_CHECKS {
            return Some(Closed::Violation);
        }
        if self.silent > IDLE_CHECKS {
            return Some(Closed::Idle);
        }
        (self.stalled > STALL_CHECKS).then_some(Closed::Stalled)
    }
}

/// Interval between two checks of a link.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Checks without received data after which a link is closed. A healthy session sends something at least every five
/// seconds.
const IDLE_CHECKS: u32 = 20;

/// Checks without a sent frame after which a link sends a keepalive.
const PING_CHECKS: u32 = 4;

/// Checks without progress of a write after which a link is closed.
const STALL_CHECKS: u32 = 20;

/// Checks that a session may take from the hello until it can be used.
const HANDSHAKE_CHECKS: u32 = 8;

/// Pause before each of the two extra frames.
const NUDGE_PAUSES: [Duration; 2] = [Duration::from_millis(4), Duration::from_millis(8)];

/// Time for which the report of a closed link waits to see whether the peer's address refuses a new connection.
const EVIDENCE_WAIT: Duration = Duration::from_millis(2);

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(reads: u64, writes: u64, is_writing: bool) -> StreamCounters {
        StreamCounters { reads, writes, is_writing }
    }

    #[test]
    fn a_link_that_speaks_now_and_then_lives() {
        let mut counters = LinkCounters::default();
        assert!((0..1000).all(|check| counters.check(progress(check / 15, 0, false), true).is_none()));
    }

    #[test]
    fn a_silent_link_is_idle_after_ten_seconds() {
        let mut counters = LinkCounters::default();
        let first = (1..).find_map(|check| counters.check(progress(7, check, false), true).map(|why| (check, why)));
        assert_eq!(first, Some((21, Closed::Idle)));
    }

    #[test]
    fn a_write_without_progress_stalls_even_if_the_peer_speaks() {
        let mut counters = LinkCounters::default();
        let first = (1..).find_map(|check| counters.check(progress(check, 7, true), true).map(|why| (check, why)));
        assert_eq!(first, Some((21, Closed::Stalled)));
    }

    #[test]
    fn a_session_that_never_becomes_ready_is_given_up() {
        let mut counters = LinkCounters::default();
        let first = (1..).find_map(|check| counters.check(progress(check, check, false), false));
        assert_eq!(first, Some(Closed::Violation));
    }
}
