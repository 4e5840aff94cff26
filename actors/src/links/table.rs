//! The links of a process. The table knows the current link of each peer and assigns each frame to its link.
//!
//! Suppose that node B restarts and connects to this process again. `admit` replaces B's old link with the new one, and
//! `send` uses the new link from then on. A *frame*, the unit of bytes on a link, may still arrive late from B's old
//! connection. So each frame has an *envelope*, which names the sender, the receiver, the cluster and the link.
//! `receive` drops a frame whose envelope does not match the current link. The messages of the other frames go to the
//! *inbox*, the queue from which this process reads the messages and events of all its links.
//!
//! A link is identified in two ways:
//!
//! * Each side chooses a random number for it, its `name`, and tells the other side in its hello. An envelope carries
//!   the number that the receiver has chosen.
//! * Within this process, its `generation` is a counter that is greater for each new link.
//!
//! # Invariants
//!
//! * There is one link per node. A new link closes the old one first, and the old one's messages in the inbox are
//!   dropped.
//! * A frame is accepted only if every field of its envelope is correct. Otherwise it is dropped and counted.
//! * Lock order: the table, then a link. No other code is called under these locks.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{self, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tenure_protocol::{ClusterId, Incarnation, NodeId};
use tokio::sync::mpsc;

use super::counts::{DropCounters, Dropped};
use super::envelope::{Envelope, VERSION};
use super::inbox::{Inbox, InboxItem};
use super::link::{Common, EnvelopeMeaning, Link, Wire};
use super::{Closed, LinkEvent, LinkIdentity, LinkRole, MessageClass, Peer, SendError};

/// The links of one process.
pub(super) struct LinkTable {
    pub identity: LinkIdentity,
    /// The data that all links share: this process's cluster, the counters of dropped frames, and the inbox's sender.
    pub common: Arc<Common>,
    /// The cluster of the last peer that has sent a frame, as long as this process is in no cluster itself.
    peers_cluster: Mutex<ClusterId>,
    state: RwLock<TableState>,
    /// The links that have gathered messages since the last flush.
    unflushed: Mutex<Vec<Arc<Link>>>,
}

#[derive(Default)]
struct TableState {
    current: BTreeMap<NodeId, Arc<Link>>,
    /// Links that ended but are still in use, because the inbox may hold their messages.
    ended: Vec<Weak<Link>>,
    /// True if no new link is accepted.
    is_shut: bool,
}

/// The other end of a new link, as its hello describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NewPeer {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub role: LinkRole,
    pub addr: SocketAddr,
    /// Our random number for the link, which we expect in the peer's envelopes.
    pub name: u64,
    /// The peer's random number for the link, which we write into our envelopes.
    pub peers_name: u64,
}

impl LinkTable {
    pub(super) fn new(identity: LinkIdentity) -> (Arc<Self>, Inbox) {
        let (events, items) = mpsc::unbounded_channel();
        let common = Arc::new(Common {
            node: identity.node,
            incarnation: identity.incarnation,
            cluster: RwLock::new(identity.cluster),
            counters: DropCounters::default(),
            events,
        });
        let inbox = Inbox::new(items, common.clone());
        let (peers_cluster, state, unflushed) = Default::default();
        (Arc::new(Self { identity, common, peers_cluster, state, unflushed }), inbox)
    }

    /// Makes a new link the current one of its node. Returns `None` if the existing link is kept. `wire` is the
    /// connection, and `dialler` is the node that has opened it. `generation` must come from [`next_generation`].
    pub(super) fn admit(
        &self,
        newcomer: NewPeer,
        generation: u64,
        wire: Box<dyn Wire>,
        dialler: NodeId,
    ) -> Option<Arc<Link>> {
        let NewPeer { node, incarnation, role, addr, name, peers_name } = newcomer;
        let peer = Peer { node, incarnation, role, generation, addr };
        let link = Link::new(peer, (name, peers_name), dialler, self.common.clone(), wire);
        let mut state = self.state.write();
        if state.is_shut || state.current.get(&node).is_some_and(|old| self.keeps_old_link(old, &link)) {
            return None;
        }
        if let Some(old) = state.current.insert(node, link.clone()) {
            // `supersede` makes the inbox drop the messages of this link.
            old.supersede();
            old.close(Closed::Replaced);
        }
        // The inbox may still hold messages of this node's earlier links. They must be dropped, too.
        state
            .ended
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|old| old.peer.node == node)
            .for_each(|old| old.supersede());
        Some(link)
    }

    /// Closes a link. Returns false if it was closed before.
    pub(super) fn close(&self, link: &Arc<Link>, why: Closed) -> bool {
        let mut state = self.state.write();
        if state.current.get(&link.peer.node).is_some_and(|current| Arc::ptr_eq(current, link)) {
            state.current.remove(&link.peer.node);
            state.ended.retain(|old| old.strong_count() > 0);
            state.ended.push(Arc::downgrade(link));
        }
        drop(state);
        link.close(why)
    }

    /// Closes the link to `node`.
    pub(super) fn close_node(&self, node: NodeId, why: Closed) {
        if let Some(link) = self.link(node) {
            self.close(&link, why);
        }
    }

    /// Closes the link to `node` if nothing was received on it for `silence`.
    pub(super) fn close_if_silent(&self, node: NodeId, silence: Duration) {
        if let Some(link) = self.link(node)
            && link.silent_for() >= silence
        {
            self.close(&link, Closed::Idle);
        }
    }

    pub(super) fn send(&self, to: NodeId, class: MessageClass, body: Bytes) -> Result<(), SendError> {
        self.link(to).ok_or(SendError::NoLink)?.send(class, body)
    }

    /// Like `send`, but may keep the message until the next `flush`, so that several messages share a frame.
    pub(super) fn gather(&self, to: NodeId, class: MessageClass, body: Bytes) -> Result<(), SendError> {
        let link = self.link(to).ok_or(SendError::NoLink)?;
        let needs_flush = link.gather(class, body)?;
        if needs_flush {
            self.unflushed.lock().push(link);
        }
        Ok(())
    }

    pub(super) fn flush(&self) {
        self.unflushed.lock().drain(..).for_each(|link| link.flush());
    }

    /// Handles a frame from any connection.
    pub(super) fn receive(&self, frame: &[u8]) {
        let Ok(envelope) = Envelope::decode(frame) else {
            return self.common.counters.count(Dropped::Malformed);
        };
        let link = match self.link(envelope.from) {
            Some(link) if self.belongs_to_link(&link, &envelope) => link,
            // Late frames of a link that was replaced end here as well.
            _ => return self.common.counters.count(Dropped::Foreign),
        };

        // A process that is in no cluster yet records the clusters of its peers: the latest one in the table, and each
        // peer's own in its link.
        let cluster = self.cluster();
        if cluster == ClusterId::NONE && envelope.cluster != ClusterId::NONE {
            *self.peers_cluster.lock() = envelope.cluster;
            link.peers_cluster.get_or_init(|| envelope.cluster);
        }
        if !are_compatible(cluster, envelope.cluster) {
            self.common.counters.count(Dropped::Foreign);
            self.close(&link, Closed::OtherCluster);
            return;
        }

        // The link puts the frame's messages into the inbox. `Goodbye` is the peer's leave message.
        match link.receive(envelope.body) {
            Ok(EnvelopeMeaning::Something) => {}
            Ok(EnvelopeMeaning::Goodbye) => {
                self.close(&link, Closed::ByPeer);
            }
            Err(why) => {
                self.common.counters.count(Dropped::Malformed);
                self.close(&link, why);
            }
        }
    }

    pub(super) fn set_cluster(&self, cluster: ClusterId) {
        *self.common.cluster.write() = cluster;
    }

    pub(super) fn cluster(&self) -> ClusterId {
        *self.common.cluster.read()
    }

    pub(super) fn peers_cluster(&self) -> ClusterId {
        *self.peers_cluster.lock()
    }

    /// Returns the cluster that `node` has named in its frames while this process was in no cluster.
    pub(super) fn cluster_of(&self, node: NodeId) -> Option<ClusterId> {
        self.link(node)?.peers_cluster.get().copied()
    }

    pub(super) fn link(&self, node: NodeId) -> Option<Arc<Link>> {
        self.state.read().current.get(&node).cloned()
    }

    pub(super) fn links(&self) -> Vec<Arc<Link>> {
        self.state.read().current.values().cloned().collect()
    }

    /// Returns true if the peer of a link claims to listen at `addr`.
    pub(super) fn has_link_to(&self, addr: SocketAddr) -> bool {
        self.state.read().current.values().any(|link| link.peer.addr == addr)
    }

    pub(super) fn peers(&self) -> Vec<Peer> {
        self.links().iter().filter(|link| link.is_up()).map(|link| link.peer).collect()
    }

    /// Puts an event into the inbox.
    pub(super) fn report(&self, event: LinkEvent) {
        let _ = self.common.events.send(InboxItem::Event(event));
    }

    /// Sends leave messages on all links and waits until the peers have closed them, at most for `timeout`.
    pub(super) async fn leave(&self, timeout: Duration) {
        let deadline = tokio::time::Instant::now() + timeout;
        while tokio::time::Instant::now() < deadline && !self.links().is_empty() {
            for link in self.links() {
                link.leave();
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.end();
    }

    /// Closes all links and ends the inbox.
    pub(super) fn end(&self) {
        self.state.write().is_shut = true;
        for link in self.links() {
            self.close(&link, Closed::BySelf);
        }
        // Another thread may have removed a link from the table, and not have reported its end yet.
        let removed = self.state.read().ended.clone();
        for link in removed.iter().filter_map(Weak::upgrade) {
            link.close(Closed::BySelf);
        }
        let _ = self.common.events.send(InboxItem::End);
    }

    /// Returns true if `old` stays, although both sides agreed on `new`.
    ///
    /// A node dials only if it has no working link. So an old link between the same two processes is replaced.
    /// The exception is when both nodes may have dialled at the same time: both must keep the same link, so they
    /// keep the one that was dialled by the node with the greater id.
    fn keeps_old_link(&self, old: &Link, new: &Link) -> bool {
        let (ours, theirs) = (self.identity.node, new.peer.node);
        match old.peer.incarnation.cmp(&new.peer.incarnation) {
            Ordering::Greater => true,
            Ordering::Less => false,
            Ordering::Equal => {
                let greater = ours.max(theirs);
                old.dialler == greater && new.dialler != greater && old.born.elapsed() < SIMULTANEOUS_DIAL_WINDOW
            }
        }
    }

    /// Returns true if the envelope was sent over this link, by its peer, to this process.
    fn belongs_to_link(&self, link: &Link, envelope: &Envelope) -> bool {
        envelope.version == VERSION
            && envelope.link == link.name
            && envelope.from_incarnation == link.peer.incarnation
            && envelope.to == self.identity.node
            && envelope.to_incarnation == self.identity.incarnation
    }
}

/// Returns true if nodes of these clusters may have a link: both are in the same cluster, or one is in none yet.
pub(super) fn are_compatible(ours: ClusterId, theirs: ClusterId) -> bool {
    ours == theirs || ours == ClusterId::NONE || theirs == ClusterId::NONE
}

/// Returns the generation of the next link of this process.
pub(super) fn next_generation() -> u64 {
    GENERATIONS.fetch_add(1, atomic::Ordering::Relaxed)
}

/// Time after a new link during which the other side may still be dialling as well.
const SIMULTANEOUS_DIAL_WINDOW: Duration = Duration::from_secs(1);

static GENERATIONS: AtomicU64 = AtomicU64::new(1);

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use rand::{RngExt, SeedableRng, rngs::SmallRng};
    use tenure_protocol::version::Version;

    use super::*;
    use crate::links::envelope::{EnvelopeBody, MAX_PIECE};
    use crate::links::tests::identity;
    use crate::links::window::{cost, limit};

    /// A connection that records the frames that are sent on it.
    #[derive(Clone, Default)]
    struct Tape {
        is_old_peer: bool,
        sent: Arc<Mutex<Vec<EnvelopeBody>>>,
    }

    impl Wire for Tape {
        fn is_ready(&self) -> bool {
            true
        }
        fn peer_speaks(&self) -> Version {
            if self.is_old_peer { Version::default() } else { Version::NEWEST }
        }
        fn put(&self, frame: Vec<u8>) {
            self.sent.lock().push(Envelope::decode(&frame).unwrap().body);
        }
        fn cut(&self) {}
        fn silent_for(&self) -> Duration {
            Duration::ZERO
        }
    }

    /// Returns node 1 with a link to node 2, and a valid envelope from node 2.
    fn linked() -> (Arc<LinkTable>, Inbox, Envelope) {
        linked_over(&Tape::default())
    }

    fn linked_over(tape: &Tape) -> (Arc<LinkTable>, Inbox, Envelope) {
        let (table, mut inbox) = LinkTable::new(LinkIdentity { cluster: ClusterId(5), ..identity(1) });
        let newcomer = NewPeer {
            node: NodeId(2),
            incarnation: Incarnation(1),
            role: LinkRole::Node,
            addr: SocketAddr::from(([127, 0, 0, 1], 1)),
            name: 77,
            peers_name: 88,
        };
        let link =
            table.admit(newcomer, next_generation(), Box::new(tape.clone()), NodeId(2)).expect("the first of its node");
        link.raise();
        if tape.is_old_peer {
            assert_matches!(inbox.try_recv(), Some(LinkEvent::Older { .. }));
        }
        assert_matches!(inbox.try_recv(), Some(LinkEvent::Up(_)));
        let envelope = Envelope {
            version: VERSION,
            cluster: ClusterId(5),
            from: NodeId(2),
            from_incarnation: Incarnation(1),
            to: NodeId(1),
            to_incarnation: Incarnation(1),
            link: 77,
            body: EnvelopeBody::Whole { class: MessageClass::Data, bytes: Bytes::from_static(b"hi") },
        };
        (table, inbox, envelope)
    }

    fn down(inbox: &mut Inbox) -> Option<Closed> {
        std::iter::from_fn(|| inbox.try_recv()).find_map(|event| match event {
            LinkEvent::Down { why, .. } => Some(why),
            _ => None,
        })
    }

    #[test]
    fn an_envelope_with_any_wrong_field_is_dropped_and_counted() {
        let (table, mut inbox, good) = linked();
        let wrong = [
            Envelope { version: 9, ..good.clone() },
            Envelope { from: NodeId(3), ..good.clone() },
            Envelope { from_incarnation: Incarnation(2), ..good.clone() },
            Envelope { to: NodeId(3), ..good.clone() },
            Envelope { to_incarnation: Incarnation(2), ..good.clone() },
            Envelope { link: 78, ..good.clone() },
        ];
        for envelope in &wrong {
            table.receive(&envelope.encode());
        }
        assert_eq!(table.common.counters.read().foreign, wrong.len() as u64);
        assert_eq!(inbox.try_recv(), None);
        table.receive(&good.encode());
        assert_matches!(inbox.try_recv(), Some(LinkEvent::Message { body, .. }) if body == "hi");
    }

    #[test]
    fn a_node_of_no_cluster_may_talk_and_one_of_another_is_cut() {
        let (table, mut inbox, good) = linked();
        table.receive(&Envelope { cluster: ClusterId::NONE, ..good.clone() }.encode());
        assert_matches!(inbox.try_recv(), Some(LinkEvent::Message { .. }));
        table.receive(&Envelope { cluster: ClusterId(6), ..good }.encode());
        assert_eq!(down(&mut inbox), Some(Closed::OtherCluster));
    }

    #[test]
    fn gathered_messages_share_a_frame_and_none_is_overtaken() {
        let whole = |class, text: &'static str| EnvelopeBody::Whole { class, bytes: text.into() };
        let bundle =
            |texts: &[&'static str]| EnvelopeBody::Bundle(texts.iter().map(|text| Bytes::from(*text)).collect());
        let sent = [
            (MessageClass::Data, "a"),
            (MessageClass::Data, "b"),
            (MessageClass::Control, "c"),
            (MessageClass::Data, "d"),
        ];
        let to_new = vec![bundle(&["a", "b"]), whole(MessageClass::Control, "c"), bundle(&["d"])];
        let to_old = sent.map(|(class, text)| whole(class, text)).to_vec();
        for (is_old_peer, expected) in [(false, to_new), (true, to_old)] {
            let tape = Tape { is_old_peer, ..Tape::default() };
            let (table, _inbox, _) = linked_over(&tape);
            sent.into_iter().for_each(|(class, text)| table.gather(NodeId(2), class, text.into()).unwrap());
            table.flush();
            assert_eq!(*tape.sent.lock(), expected);
        }
    }

    #[test]
    fn application_messages_have_a_window_of_their_own_and_reach_no_old_peer() {
        let message = Bytes::from(vec![7; 1000]);
        let (table, _inbox, good) = linked();
        let accepted =
            (0..).take_while(|_| table.send(NodeId(2), MessageClass::Application, message.clone()).is_ok()).count();
        assert_eq!(accepted as u64, limit(MessageClass::Application).bytes / cost(1000));
        for class in [MessageClass::Control, MessageClass::Data, MessageClass::Bulk] {
            assert_eq!(table.send(NodeId(2), class, message.clone()), Ok(()));
        }
        let credit = EnvelopeBody::ApplicationCredit(crate::links::window::Total { messages: 1, bytes: cost(1000) });
        table.receive(&Envelope { body: credit, ..good }.encode());
        assert_eq!(table.send(NodeId(2), MessageClass::Application, message.clone()), Ok(()));
    }

    #[test]
    fn bundles_fit_their_frames_and_keep_to_the_window_at_both_ends() {
        for len in [0, 300, MAX_PIECE] {
            let (tape, message) = (Tape::default(), Bytes::from(vec![7; len]));
            let ((sender, _unread, _), (receiver, mut inbox, good)) = (linked_over(&tape), linked());
            let accepted =
                (0..).take_while(|_| sender.gather(NodeId(2), MessageClass::Data, message.clone()).is_ok()).count();
            assert_eq!(accepted as u64, limit(MessageClass::Data).bytes / cost(len));
            sender.flush();
            for body in tape.sent.lock().drain(..) {
                receiver.receive(&Envelope { body, ..good.clone() }.encode());
            }
            assert_eq!(inbox.len(), accepted);
            receiver.receive(&Envelope { body: EnvelopeBody::Bundle(vec![message]), ..good }.encode());
            assert_eq!(down(&mut inbox), Some(Closed::Violation));
        }
    }

    #[test]
    fn a_peer_that_ignores_its_window_is_cut() {
        let (table, mut inbox, good) = linked();
        let bytes = Bytes::from(vec![0; MAX_PIECE]);
        for _ in 0..9 {
            let body = EnvelopeBody::Whole { class: MessageClass::Bulk, bytes: bytes.clone() };
            table.receive(&Envelope { body, ..good.clone() }.encode());
        }
        assert_eq!(down(&mut inbox), Some(Closed::Violation));
    }

    #[test]
    fn pieces_that_do_not_fit_together_cut_the_link() {
        let piece = |class, total, is_last, length| EnvelopeBody::Piece {
            class,
            total,
            is_last,
            bytes: Bytes::from(vec![0; length]),
        };
        let whole = EnvelopeBody::Whole { class: MessageClass::Data, bytes: Bytes::new() };
        let cases = [
            vec![piece(MessageClass::Data, None, false, 10)],
            vec![piece(MessageClass::Data, Some(u32::MAX), false, 10)],
            vec![piece(MessageClass::Data, Some(10), true, 10)],
            vec![piece(MessageClass::Control, Some(70_000), false, 10)],
            vec![piece(MessageClass::Data, Some(70_000), true, 60_000)],
            vec![
                piece(MessageClass::Data, Some(70_000), false, 60_000),
                piece(MessageClass::Data, Some(70_000), false, 1),
            ],
            vec![piece(MessageClass::Data, Some(70_000), false, 60_000), piece(MessageClass::Data, None, true, 10_001)],
            vec![
                piece(MessageClass::Data, Some(70_000), false, 60_000),
                piece(MessageClass::Data, None, false, 10_000),
            ],
            vec![piece(MessageClass::Data, Some(70_000), false, 60_000), whole],
        ];
        for bodies in cases {
            let (table, mut inbox, good) = linked();
            for body in bodies.clone() {
                table.receive(&Envelope { body, ..good.clone() }.encode());
            }
            assert_eq!(down(&mut inbox), Some(Closed::Violation), "{bodies:?}");
        }
    }

    #[test]
    fn bytes_of_any_kind_never_panic() {
        let mut random = SmallRng::seed_from_u64(7);
        let (table, mut inbox, good) = linked();
        let good = good.encode();
        for _ in 0..20_000 {
            let mut frame = good.clone();
            for _ in 0..random.random_range(1..4) {
                let at = random.random_range(0..frame.len());
                frame[at] = random.random();
            }
            frame.truncate(random.random_range(0..=frame.len()));
            table.receive(&frame);
            while inbox.try_recv().is_some() {}
        }
    }

    #[test]
    fn of_two_concurrent_dials_the_greater_nodes_link_stays_on_both_sides() {
        let newcomer = |node| NewPeer {
            node: NodeId(node),
            incarnation: Incarnation(1),
            role: LinkRole::Node,
            addr: SocketAddr::from(([127, 0, 0, 1], 1)),
            name: 1,
            peers_name: 2,
        };
        for (us, them) in [(1, 2), (2, 1)] {
            for order in [[1, 2], [2, 1]] {
                let (table, _inbox) = LinkTable::new(identity(us));
                for dialler in order {
                    table.admit(newcomer(them), next_generation(), Box::new(Tape::default()), NodeId(dialler));
                }
                assert_eq!(table.link(NodeId(them)).expect("one stays").dialler, NodeId(2));
            }
        }
    }

    #[test]
    fn an_older_run_never_replaces_a_newer_one() {
        let (table, mut inbox, _) = linked();
        let run = |incarnation| NewPeer {
            node: NodeId(2),
            incarnation: Incarnation(incarnation),
            role: LinkRole::Node,
            addr: SocketAddr::from(([127, 0, 0, 1], 1)),
            name: 1,
            peers_name: 2,
        };
        assert!(table.admit(run(0), next_generation(), Box::new(Tape::default()), NodeId(2)).is_none());
        assert_eq!(inbox.try_recv(), None);
        assert!(table.admit(run(2), next_generation(), Box::new(Tape::default()), NodeId(1)).is_some());
        assert_eq!(down(&mut inbox), Some(Closed::Replaced));
    }
}
