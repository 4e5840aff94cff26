//! Dialling: decides which of two nodes dials, and how often.
//!
//! To *dial* is to open the TCP connection for a link. Two nodes need only one link, so if they know each other, the
//! node with the greater NodeId dials. The other node dials, too, after a short wait, in case the first one does not
//! know its address. At an address of the join list any node may answer, so every node dials it. A client and a node
//! without the log dial all their targets without this wait. If both nodes dial at the same time, the hello decides
//! which link stays.
//!
//! A *target* is an address to which this process wants a link. The connector sets the targets, and names the node that
//! it expects at each one, if it knows that node.
//!
//! # Invariants
//!
//! * There is one task per target address. It dials only while the node there has no link, or a stalled one.
//! * The pauses between attempts grow from 20 ms to half a second, with jitter, and start again when a link was lost. A
//!   pause ends early when a node at this address has made a link to this one. So a new cluster starts as soon as each
//!   address has answered.
//! * A node without the log pauses four times as long after a connection on which its hello got no response. The other
//!   node may have thousands of callers.
//! * Where no process listens yet, a pause is at most an eighth of the time for which the address has been refusing
//!   connections. So a node that is starting is found soon after it listens.
//! * At the address of a voter, that pause is at most [`VOTER_PAUSE`]. So a node that starts there with an empty disk
//!   is called before it creates a cluster of its own.
//! * A client has links to one cluster only (see [`tenure_protocol::client::ClusterChoice`]).
//! * While there is no response, a new connection is tried every quarter of a second. The kernel repeats the first
//!   packet of a connection only after 1, 3 and 7 seconds, which is too slow after a network failure.
//! * No other link is admitted between the decision for a link and its admission. So if both nodes dial at the same
//!   time, the link that is dropped was never up.
//! * Each refusal is reported once per address and reason.
//!
//! `run` is the loop for one target. It asks `next_action` whether to dial, pauses in `wait`, and calls `dial`, which
//! runs `connect` and then `shake_hands`. In the handshake, this side sends its hello, the other side responds with its
//! own hello and perhaps a refusal, and this side sends the `Decision` whether the connection becomes a link. To
//! *admit* a link is to start it, under the lock `admission`. A link is *stalled* if its peer has stopped acknowledging
//! data. `shared` is the state that all links of this process share, and `shared.table` has the current links.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tenure_platform::local_users::PeerUser;
use tenure_platform::partition;
use tenure_protocol::backoff::Backoff;
use tenure_protocol::{ClusterId, NodeId};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::copies::histories;
use super::hello::{self, Answer, Decision, Hello};
use super::hello_stream::HelloStream;
use super::{SharedLinkState, stream, users};
use crate::links::{Closed, LinkEvent, LinkFault, LinkRole, Refusal};

/// The result of one attempt.
enum DialOutcome {
    /// There is a link to the node at this address, or will be in a moment, or it is this node itself.
    Settled(NodeId),
    /// No process listens at this address, or there is no route to it. Try again.
    Closed(LinkFault),
    /// A process has accepted the connection, but has not answered the hello. Try again.
    Busy,
    /// There is no link. Try again.
    Failed(LinkFault),
    /// A node of another cluster uses this address, or a worker that gets no link. That rarely changes.
    Foreign,
}

impl DialOutcome {
    fn fault(&self) -> Option<LinkFault> {
        match *self {
            Self::Closed(fault) | Self::Failed(fault) => Some(fault),
            Self::Busy => Some(LinkFault::Handshake),
            Self::Settled(_) | Self::Foreign => None,
        }
    }
}

/// The next action for a target.
enum DialAction {
    /// Wait until something changes.
    Rest,
    /// Dial, but first give the other node this time to dial.
    Dial(Duration),
    /// Stop, because the address is no longer a target.
    Gone,
}

/// Keeps a link to the node at `addr` as long as this address is a target. `dialler_id` is the random id of this async
/// task. If the address is removed and added again, a task with another id takes over, and this one stops.
pub(super) async fn run(shared: Arc<SharedLinkState>, addr: SocketAddr, dialler_id: u64) {
    let mut changes = shared.changes.subscribe();
    let mut attempt = 0;
    // The next four variables describe the last dial, and determine the pause before the next one.
    let mut last_dial_at = Instant::now();
    let mut is_foreign = false;
    let mut is_busy = false;
    let mut closed_since: Option<Instant> = None;
    loop {
        changes.mark_unchanged();
        match next_action(&shared, addr, dialler_id) {
            DialAction::Gone => return,
            DialAction::Rest => {
                shared.note_dial(addr, None);
                if changes.changed().await.is_err() {
                    return;
                }
            }
            DialAction::Dial(head_start) => {
                // Dial again immediately after a link that lasted long, and almost immediately after one that ended
                // soon. If the last dial led to no link, the pause grows.
                if last_dial_at.elapsed() > BACKOFF_RESET {
                    attempt = 0;
                } else if shared.take_was_up(addr) {
                    attempt = attempt.min(1);
                }
                // The backoff is adjusted for three outcomes of the last dial: a long pause after another cluster has
                // answered, a longer one after a busy node, and a shorter one while no process listens.
                let pause = if is_foreign { FOREIGN_PAUSE } else { pause(attempt) };
                let pause = if is_busy && shared.lacks_log() { pause * BUSY_FACTOR } else { pause };
                let pause = closed_since.map_or(pause, |since| pause.min(CLOSED_PAUSE + since.elapsed() / 8));
                let awaits_voter = closed_since.is_some() && shared.voter_addresses.lock().contains(&addr);
                let pause = if awaits_voter { pause.min(VOTER_PAUSE) } else { pause };
                wait(&shared, addr, head_start + pause, &mut changes).await;
                // The other node may have dialled meanwhile.
                if matches!(next_action(&shared, addr, dialler_id), DialAction::Dial(_)) {
                    let outcome = dial(&shared, addr).await;
                    shared.note_dial(addr, outcome.fault());
                    attempt += 1;
                    last_dial_at = Instant::now();
                    is_foreign = matches!(outcome, DialOutcome::Foreign | DialOutcome::Failed(LinkFault::OtherHistory));
                    is_busy = matches!(outcome, DialOutcome::Busy);
                    closed_since =
                        matches!(outcome, DialOutcome::Closed(_)).then(|| closed_since.unwrap_or(last_dial_at));
                    if let DialOutcome::Settled(node) = outcome {
                        shared.report_identified(addr, node);
                    }
                }
            }
        }
    }
}

fn next_action(shared: &SharedLinkState, addr: SocketAddr, dialler_id: u64) -> DialAction {
    let (expected, found) = match shared.targets.lock().get(&addr) {
        Some(target) if target.dialler == dialler_id => (target.expected, target.found),
        _ => return DialAction::Gone,
    };
    if shared.refuse_unencrypted(addr) {
        return DialAction::Rest;
    }
    let us = &shared.table.identity;
    // `expected` is the node that the connector has named for this address, and `found` is the node that answered there
    // last.
    match expected.or(found) {
        // A stalled link is replaced without waiting for the other node to dial. That node may have nothing to send,
        // and would then not notice the stall.
        Some(node) if shared.table.link(node).is_some_and(|link| link.is_stalled()) => DialAction::Dial(Duration::ZERO),
        Some(node) if node == us.node || shared.table.link(node).is_some() => DialAction::Rest,
        // This node has the smaller id, so it lets the other node dial first.
        Some(node) if expected.is_some() && us.role == LinkRole::Node && us.node < node && !shared.lacks_log() => {
            DialAction::Dial(SMALLER_ID_DELAY)
        }
        _ => DialAction::Dial(Duration::ZERO),
    }
}

/// Waits for `pause` before a dial. The wait ends early if a new link appears whose peer claims to listen at `addr`,
/// because a dial will then probably succeed. The claim may be false, so a link that exists already shortens no pause.
pub(super) async fn wait(
    shared: &SharedLinkState,
    addr: SocketAddr,
    pause: Duration,
    changes: &mut watch::Receiver<u64>,
) {
    let is_claimed = || shared.table.has_link_to(addr);
    let was_claimed_before = is_claimed();
    if was_claimed_before {
        return sleep(pause).await;
    }
    let linked = async { while !is_claimed() && changes.changed().await.is_ok() {} };
    // A timeout means that no node has connected.
    let _ = timeout(pause, linked).await;
}

async fn dial(shared: &Arc<SharedLinkState>, addr: SocketAddr) -> DialOutcome {
    let started = Instant::now();
    let deadline = started + hello::DEADLINE;
    let stream = match timeout_at(deadline, connect(addr)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
            return DialOutcome::Closed(LinkFault::Refused);
        }
        Ok(Err(_)) => return DialOutcome::Closed(LinkFault::Unanswered),
        Err(_) => return DialOutcome::Failed(LinkFault::Unanswered),
    };
    match shared.unwelcome_listener(addr) {
        // The process has stopped listening since the connection was made.
        Some(PeerUser::Unknown) => return DialOutcome::Busy,
        Some(user) => {
            return shared.refuse(addr, users::refusal(user));
        }
        None => {}
    }
    let outcome = timeout_at(deadline, shake_hands(shared, addr, stream, started)).await;
    outcome.unwrap_or(DialOutcome::Failed(LinkFault::Handshake))
}

/// Exchanges hellos on a new connection, and checks each reason to refuse the other side. If there is none, makes the
/// connection a link, unless a newer or a working link to that node exists already.
async fn shake_hands(
    shared: &Arc<SharedLinkState>,
    addr: SocketAddr,
    stream: TcpStream,
    started: Instant,
) -> DialOutcome {
    let ours = shared.hello();
    let (mut stream, answer) = match exchange_hellos(shared, stream, &ours).await {
        Ok(exchanged) => exchanged,
        Err(error) => {
            let Some(why) = hello::refusal(&error) else { return DialOutcome::Busy };
            let refused = shared.refuse(addr, why);
            return if tenure_security::is_clock_error(&error) {
                DialOutcome::Failed(LinkFault::Clock)
            } else {
                refused
            };
        }
    };
    let are_histories_exchanged = histories::are_exchanged(&ours, &answer);
    let (theirs, their_objection) = (answer.hello, answer.refusal);

    // The certificate of the other side must belong to the process that its hello names.
    if let Some(why) = stream.contradicts(&theirs) {
        return shared.refuse(addr, why);
    }
    // A refusal by a worker, which has joined with a token and lacks the secret, is not reported. Some kinds of refusal
    // make this node stop, and a worker must not be able to cause that.
    let either_side_objects = their_objection.is_some() || shared.refuse_role(&theirs).is_some();
    if theirs.role == LinkRole::Worker && ours.role.is_node() && either_side_objects {
        return DialOutcome::Foreign;
    }

    // A process with another history is refused before its objection counts, which might stop this node.
    let mut history = None;
    if are_histories_exchanged {
        match shared.compare(&mut stream, &theirs, addr).await {
            Ok(Ok(compatible)) => history = Some(compatible),
            Ok(Err(why)) => return shared.refuse(addr, why),
            Err(_) => return DialOutcome::Busy,
        }
    }

    // This process has dialled its own address.
    if theirs.node == ours.node && theirs.incarnation == ours.incarnation {
        return DialOutcome::Settled(theirs.node);
    }
    // Another process has the id of this node.
    if theirs.node == ours.node && theirs.cluster_name == ours.cluster_name {
        return shared.refuse(addr, shared.refuse_double(&theirs, addr));
    }

    shared.stop_if_replaced(their_objection.as_ref(), addr);

    // A refusal is worded from the view of the side that found it. So our own is preferred to the one in the response.
    // The `cookie` is a hash of the cluster's name and secret.
    let our_objection = ours.refusal(&theirs, &shared.cookie).or_else(|| shared.refuse_role(&theirs));
    let objection = our_objection.or(their_objection).or_else(|| unexpected_node(shared, addr, theirs.node));
    if let Some(why) = objection {
        let is_foreign = matches!(why, Refusal::OtherCluster { .. });
        if is_foreign && shared.voter_addresses.lock().contains(&addr) {
            // The next dial repeats the claim if this one is lost.
            let _ = hello::write(&mut stream, &Decision::Claim).await;
        }
        let refused = shared.refuse(addr, why);
        return if is_foreign { DialOutcome::Foreign } else { refused };
    }
    // The other process is a copy if an earlier process of the same node is still alive at another address.
    if let Some(why) = shared.refuse_copy(&theirs, addr).await {
        return shared.refuse(addr, why);
    }

    // Neither side objects. Decide between this connection and an existing link.
    let node = theirs.node;
    // The `Decision` is written while this lock is held. It is a few bytes on an idle stream, so no peer can make that
    // write block.
    let _admission = shared.admission.lock().await;
    if ours.role == LinkRole::Client && !shared.may_use(addr, theirs.cluster) {
        if theirs.cluster != ClusterId::NONE {
            shared.report_refusal(addr, Refusal::OtherCluster { theirs: theirs.cluster });
        }
        return DialOutcome::Failed(LinkFault::OtherNode);
    }
    // An existing link stays if it leads to a later incarnation, or to the same one and is not stalled. `Leave` then
    // tells the other side that the new connection is closed.
    let old = shared.table.link(node).filter(|link| link.peer.incarnation >= theirs.incarnation);
    if old.as_ref().is_some_and(|old| old.peer.incarnation > theirs.incarnation || !old.is_stalled()) {
        let _ = hello::write(&mut stream, &Decision::Leave).await;
        return DialOutcome::Settled(node);
    }
    if hello::write(&mut stream, &Decision::Link).await.is_err() {
        return DialOutcome::Busy;
    }

    // The connection becomes the link, and replaces a stalled one.
    if let Some(stalled) = old {
        // If the very first new connection has worked, the network was never down. So only the old connection was
        // dropped, for example by a firewall, and that is reported to the operator.
        let no_dial_has_failed = shared.targets.lock().get(&addr).is_some_and(|target| target.fault.is_none());
        if no_dial_has_failed && started.elapsed() < NEXT_TRY_AFTER {
            shared.failures.lock().note_dropped(stalled.peer, std::time::Instant::now());
        }
        shared.table.close(&stalled, Closed::Stalled);
    }
    let has_dialled = true;
    shared.begin(stream, addr, &ours, theirs, history, has_dialled);
    DialOutcome::Settled(node)
}

/// Starts one connection attempt after another, without waiting for the earlier ones. Returns the first result.
async fn connect(addr: SocketAddr) -> io::Result<TcpStream> {
    let mut tries = JoinSet::new();
    loop {
        if tries.len() < TRIES_MAX {
            tries.spawn(partition::connect(addr));
        }
        // If a connection is refused, the machine is reachable, and another attempt would be refused as well.
        if let Ok(Some(answer)) = timeout(NEXT_TRY_AFTER, tries.join_next()).await {
            return answer?;
        }
    }
}

async fn exchange_hellos(
    shared: &SharedLinkState,
    stream: TcpStream,
    ours: &Hello,
) -> io::Result<(HelloStream, Answer)> {
    stream::tune(&stream)?;
    let mut stream = HelloStream::connect(shared.tls.as_deref(), stream).await?;
    hello::write(&mut stream, ours).await?;
    let answer = hello::read(&mut stream).await?;
    Ok((stream, answer))
}

/// Returns a refusal if another node was expected at this address than the one that has answered.
fn unexpected_node(shared: &SharedLinkState, addr: SocketAddr, found: NodeId) -> Option<Refusal> {
    let expected = shared.targets.lock().get(&addr)?.expected;
    expected.filter(|expected| *expected != found).map(|expected| Refusal::OtherNode { expected, found })
}

impl SharedLinkState {
    /// Sets `was_up` for each target of `node`, so that its dialler connects again without a long pause.
    pub(super) fn has_worked(&self, node: NodeId) {
        for target in self.targets.lock().values_mut().filter(|target| target.expected.or(target.found) == Some(node)) {
            target.was_up = true;
        }
    }

    /// Returns true if a link to the node at `addr` was up since the last dial, and clears that flag.
    fn take_was_up(&self, addr: SocketAddr) -> bool {
        self.targets.lock().get_mut(&addr).is_some_and(|target| std::mem::take(&mut target.was_up))
    }

    /// Notes the cause of a failed dial, or that the address needs no dial.
    fn note_dial(&self, addr: SocketAddr, fault: Option<LinkFault>) {
        if let Some(target) = self.targets.lock().get_mut(&addr) {
            target.fault = fault;
        }
    }

    /// Reports the node at an address, if it is new.
    fn report_identified(&self, addr: SocketAddr, node: NodeId) {
        let event = LinkEvent::Identified { addr, node };
        if let Some(target) = self.targets.lock().get_mut(&addr) {
            target.found = Some(node);
            target.refused.clear();
            if target.reported != Some(node) {
                target.reported = Some(node);
                self.table.report(event);
            }
        }
    }

    /// Returns true if this client may use the node of `cluster` at `addr`. If it chooses another cluster than before,
    /// it closes its links to the earlier one.
    fn may_use(&self, addr: SocketAddr, cluster: ClusterId) -> bool {
        // A host name may have an IPv4 and an IPv6 address, and its node may listen at only one of them.
        let (ipv4, ipv6): (Vec<SocketAddr>, Vec<_>) = self.targets.lock().keys().copied().partition(|it| it.is_ipv4());
        let mut choice = self.choice.lock();
        // Links that opened before their nodes had a cluster have made no choice, but their frames have named it.
        let in_use = self.table.peers_cluster();
        if choice.chosen().is_none() && in_use != ClusterId::NONE {
            choice.found(addr, in_use, ipv4.len().max(ipv6.len()));
        }
        if cluster == ClusterId::NONE {
            return choice.chosen().is_none();
        }
        let earlier = choice.chosen().copied();
        let may_use = choice.found(addr, cluster, ipv4.len().max(ipv6.len()));
        if may_use && earlier != Some(cluster) {
            for link in self.table.links().iter().filter(|link| link.peers_cluster.get() != Some(&cluster)) {
                self.table.close(link, Closed::OtherCluster);
            }
        }
        may_use
    }

    /// Reports the reason why one side refuses the other, and returns the outcome of the dial.
    fn refuse(&self, addr: SocketAddr, why: Refusal) -> DialOutcome {
        let fault = LinkFault::of(&why);
        self.report_refusal(addr, why);
        DialOutcome::Failed(fault)
    }

    /// Reports the reason why an address cannot be used, if it is new.
    fn report_refusal(&self, addr: SocketAddr, why: Refusal) {
        if let Some(target) = self.targets.lock().get_mut(&addr)
            && !target.refused.contains(&why)
            && target.refused.len() < MAX_REASONS
        {
            target.found = None;
            target.refused.push(why.clone());
            tracing::warn!(%addr, %why, "no link");
            self.table.report(LinkEvent::Refused { addr, why });
        }
    }

    /// Returns true if connections to this address are not allowed, because they are not encrypted, and reports it.
    fn refuse_unencrypted(&self, addr: SocketAddr) -> bool {
        if self.may_dial(addr) {
            return false;
        }
        self.report_refusal(addr, Refusal::NotLoopback(addr));
        true
    }
}

/// Returns the pause before an attempt. The first attempt has none. Later pauses grow and are random between half and
/// the whole of their limit.
fn pause(attempt: u32) -> Duration {
    if attempt == 0 {
        return Duration::ZERO;
    }
    BACKOFF.nth(attempt - 1).mul_f64(rand::random_range(0.5..1.0))
}

/// Time that the smaller NodeId waits for the greater one to dial.
const SMALLER_ID_DELAY: Duration = Duration::from_millis(300);

/// If the last dial is longer ago than this, the pauses start again from the shortest one.
const BACKOFF_RESET: Duration = Duration::from_secs(2);

/// The pauses between dials, before the jitter shortens them.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

/// The factor of the pause after [`DialOutcome::Busy`], for a node without the log.
const BUSY_FACTOR: u32 = 4;

/// The first pause at an address where no process listens. Such an attempt costs only two packets.
const CLOSED_PAUSE: Duration = Duration::from_millis(2);

/// The longest pause at the address of a voter where no process listens. A new node waits longer for a call.
const VOTER_PAUSE: Duration = Duration::from_millis(80);

/// Pause after a node of another cluster has answered. If a node of ours replaces it, that node dials this one.
const FOREIGN_PAUSE: Duration = Duration::from_secs(5);

/// Time without a response after which one more connection is tried.
const NEXT_TRY_AFTER: Duration = Duration::from_millis(250);

/// The maximum number of pending connection attempts to one address. The deadline of the dial ends them.
const TRIES_MAX: usize = 12;

/// The maximum number of reasons reported for one address. A hostile process could otherwise cause a new one each time.
const MAX_REASONS: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_and_stay_below_half_a_second() {
        assert_eq!(pause(0), Duration::ZERO);
        for attempt in 1..100 {
            let pause = pause(attempt);
            assert!(pause >= BACKOFF.first / 2 && pause <= BACKOFF.longest, "{pause:?}");
        }
        assert!(pause(50) >= BACKOFF.longest / 2);
    }
}
