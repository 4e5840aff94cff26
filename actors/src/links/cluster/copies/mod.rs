//! Detection of copied data directories, which give two running processes the same identity.
//!
//! Suppose that an operator clones the disk of node A, and starts the clone on another machine. To the other nodes,
//! this looks like a restart of A, and the process after a restart usually replaces the earlier one. If both processes
//! have the same address, the earlier one has certainly ended. Otherwise the earlier one is probed. If it responds, the
//! later process runs on a copy, and is refused. So a node that has really moved gets a link as soon as its old process
//! has ended.
//!
//! # Invariants
//!
//! * A link is not closed for a process at another address while the process behind the link responds.
//! * A node stops as a copy only while it has no link to another node, and never on the word of a process with another
//!   history (see `histories`), or of another local user.
//! * A probe takes at most [`TIMEOUT`]. A machine that is frozen or disconnected delays its successor no longer than
//!   that.

pub(super) mod histories;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tenure_platform::local_users::{LocalUsers, PeerUser};
use tenure_platform::partition;
use tenure_protocol::history::History;
use tenure_protocol::{Incarnation, NodeId};
use tenure_security::Tls;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::hello::{self, Answer, Decision, Hello};
use super::hello_stream::HelloStream;
use super::{SharedLinkState, cookie, stream};
use crate::links::{LinkIdentity, LinkRole, OtherHistory, Refusal};

/// The result of probing an address.
enum ProbeResult {
    /// A process that uses our protocol answered.
    Process(Box<Answer>),
    /// A process with another history answered. Nothing else that it says counts.
    OtherHistory(OtherHistory),
    /// No process listens at the address.
    NoListener,
    /// The address did not answer in time, uses another protocol, or belongs to a user who is not trusted.
    Unknown,
}

/// Returns the address at which another process runs under `identity`, as far as the processes at the `known` addresses
/// can tell. A node calls this before it opens its links, so that a copy does not disturb the cluster. It calls this
/// again while no other node is linked, because at the start maybe no process could answer.
///
/// `tls` and `insecure` are as in the [`Config`](super::Config) of the links.
pub async fn find_original(
    identity: &LinkIdentity,
    history: &History,
    listen: SocketAddr,
    tls: Option<&Arc<Tls>>,
    insecure: bool,
    known: impl IntoIterator<Item = SocketAddr>,
) -> Option<SocketAddr> {
    let cookie = cookie(&identity.cluster_name, None);
    let users = (tls.is_none() && !insecure).then(|| Arc::new(LocalUsers::open()));
    let mut probes = JoinSet::new();
    for addr in known.into_iter().filter(|addr| *addr != listen).take(PROBES_MAX) {
        let hello = Hello::new(identity, listen, hello::new_gateway(), &cookie);
        let (tls, users, history) = (tls.cloned(), users.clone(), history.clone());
        probes.spawn(async move { (addr, ask(addr, tls.as_deref(), users.as_deref(), &hello, &history).await) });
    }
    while let Some(answered) = probes.join_next().await {
        let Ok((addr, ProbeResult::Process(answer))) = answered else { continue };
        // A worker that has joined with a token is trusted only in what it says about itself. If its claims about other
        // nodes counted, it could keep them from starting.
        let is_hearsay_of_worker = answer.hello.role == LinkRole::Worker && answer.hello.node != identity.node;
        if answer.hello.cluster_name != identity.cluster_name || is_hearsay_of_worker {
            continue;
        }
        // The same node with another incarnation is the original. With the same incarnation, this process has reached
        // itself, at an address that is not the one it advertises.
        if answer.hello.node == identity.node && answer.hello.incarnation != identity.incarnation {
            return Some(addr);
        }
        if let Some(Refusal::RunsElsewhere { node, at }) = answer.refusal
            && node == identity.node
        {
            return Some(at);
        }
    }
    None
}

impl SharedLinkState {
    /// Returns the refusal for a process that sent the hello `theirs` from `from`, if an earlier process of the same
    /// node is linked from another address and still alive there.
    pub(super) async fn refuse_copy(&self, theirs: &Hello, from: SocketAddr) -> Option<Refusal> {
        let link = self.table.link(theirs.node)?;
        let old = link.peer;
        if theirs.role == LinkRole::Client || old.incarnation >= theirs.incarnation || old.addr == theirs.address(from)
        {
            return None;
        }
        let is_alive = match self.probe_address(old.addr).await {
            ProbeResult::Process(answer) => is_incarnation(&answer.hello, old.node, old.incarnation),
            ProbeResult::NoListener | ProbeResult::OtherHistory(_) => false,
            // The probe was inconclusive, so recent data on the existing link decides.
            ProbeResult::Unknown => !link.is_closed() && link.silent_for() < TIMEOUT,
        };
        is_alive.then_some(Refusal::RunsElsewhere { node: old.node, at: old.addr })
    }

    /// Returns the refusal for the case that this process has found another process with its own identity at `addr`. If
    /// the other process is older and this one has no link to any node, this one is the copy, and `RunsElsewhere` makes
    /// it stop. If this one has links, the other nodes have given up the older process, so this one continues.
    pub(super) fn refuse_double(&self, theirs: &Hello, addr: SocketAddr) -> Refusal {
        let us = &self.table.identity;
        if theirs.incarnation < us.incarnation && !self.is_linked() {
            return Refusal::RunsElsewhere { node: us.node, at: addr };
        }
        Refusal::OldIncarnation { newer: theirs.incarnation.max(us.incarnation) }
    }

    /// Stops this node if another node has refused it because it is linked to a later process with the same identity,
    /// and this one has no link. Otherwise this one would continue with an older log when the later one fails.
    pub(super) fn stop_if_replaced(&self, their_objection: Option<&Refusal>, addr: SocketAddr) {
        let us = &self.table.identity;
        if matches!(their_objection, Some(Refusal::OldIncarnation { newer }) if *newer > us.incarnation)
            && !self.is_linked()
        {
            self.fatal.raise(format!(
                "another process has the identity of this node, {}, and the node at {addr} is linked to that process; \
                 one of the two data directories is a copy",
                us.node
            ));
        }
    }

    /// Probes an address in the background, to find out if the process there has another history.
    pub(super) fn check_history(self: &Arc<Self>, addr: SocketAddr) {
        let shared = self.clone();
        self.spawn(async move {
            shared.probe_address(addr).await;
        });
    }

    fn is_linked(&self) -> bool {
        self.table.peers().iter().any(|peer| peer.role == LinkRole::Node)
    }

    async fn probe_address(&self, addr: SocketAddr) -> ProbeResult {
        let history = match self.history().await {
            Ok(history) if self.may_dial(addr) => history,
            _ => return ProbeResult::Unknown,
        };
        let result = ask(addr, self.tls.as_deref(), self.local_users.as_ref(), &self.hello(), &history).await;
        if let ProbeResult::OtherHistory(process) = &result {
            self.note_other_history(*process);
        }
        result
    }
}

/// Asks which process is at an address, without making a link. With `users`, only a trusted local user may answer.
async fn ask(
    addr: SocketAddr,
    tls: Option<&Tls>,
    users: Option<&LocalUsers>,
    hello: &Hello,
    history: &History,
) -> ProbeResult {
    let talk = async {
        let stream = partition::connect(addr).await?;
        if users.is_some_and(|users| users.listener(addr) != PeerUser::Trusted) {
            return Ok(ProbeResult::Unknown);
        }
        stream::tune(&stream)?;
        let mut stream = HelloStream::connect(tls, stream).await?;
        hello::write(&mut stream, hello).await?;
        let answer: Answer = hello::read(&mut stream).await?;
        if stream.contradicts(&answer.hello).is_some() {
            return Ok(ProbeResult::Unknown);
        }
        if histories::are_exchanged(hello, &answer) && histories::exchange(&mut stream, history).await?.is_err() {
            let Hello { node, incarnation, .. } = answer.hello;
            return Ok(ProbeResult::OtherHistory(OtherHistory { node, incarnation, addr }));
        }
        // If the other side does not receive this, there is no link either.
        let _ = hello::write(&mut stream, &Decision::Leave).await;
        Ok::<_, std::io::Error>(ProbeResult::Process(Box::new(answer)))
    };
    match timeout(TIMEOUT, talk).await {
        Ok(Ok(result)) => result,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => ProbeResult::NoListener,
        Ok(Err(_)) | Err(_) => ProbeResult::Unknown,
    }
}

fn is_incarnation(hello: &Hello, node: NodeId, incarnation: Incarnation) -> bool {
    hello.node == node && hello.incarnation == incarnation
}

/// Timeout of a probe. It is many times the interval between two heartbeats.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of addresses that are probed when a node starts.
const PROBES_MAX: usize = 256;
