//! One link: it splits long messages into pieces, reassembles them, and enforces flow control.
//!
//! Messages have four classes: control, data, bulk and application (see `MessageClass`). The *consumer* is the code of
//! this process that takes events and messages from the inbox. A *bundle* is one frame with several small messages.
//!
//! Each class of messages has a *window*, which limits the data in flight. Sending a frame takes *credit* from the
//! window, and the receiver returns the credit when it has handled the message. For example, a message of 1 MiB travels
//! as pieces of at most 64 KiB, and the sender pauses whenever its credit is used up. Credit is counted in frames and
//! in bytes (`Total`), and `cost` gives the bytes that a frame is charged.
//!
//! A message leaves through `send`, or through `gather` and `flush` if it may share a frame. Each frame is one
//! `Envelope`, which names both processes and the link. At the peer, `receive` puts the message into the inbox. When
//! the consumer has handled it, `free` releases its credit, and `announce_credit` reports the released credit to the
//! sender from time to time. There, `receive_credit` continues the messages that have waited.
//!
//! # Invariants
//!
//! * The consumer sees the events of a link in this order: `Up`, messages, `Down`. All are reported under the link's
//!   lock.
//! * Each piece of a long message needs credit of its own. While pieces wait for credit, further messages of the class
//!   are refused with `Busy`. So the pieces of two messages never mix, and at most one message per class waits.
//! * The receiver gives back the credit of early pieces while it reassembles a message. So a message may be longer than
//!   the window. The complete message keeps up to half a window of credit until the consumer has handled it.
//! * Gathered messages, which wait to share a frame, take their credit immediately, and leave before any message that
//!   is sent after them.

use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tenure_protocol::version::Version;
use tenure_protocol::{ClusterId, Incarnation, NodeId, wire};
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;

use super::counts::{DropCounters, Dropped};
use super::envelope::{Envelope, EnvelopeBody, MAX_PIECE, VERSION};
use super::inbox::InboxItem;
use super::window::{ReceiveWindow, SendWindow, Total, cost, limit};
use super::{Closed, LinkEvent, MessageClass, Peer, SendError};

/// The longest message of the control class, in bytes.
pub const MAX_CONTROL: usize = MAX_PIECE;

/// The connection under a link. Its methods neither block nor call the link.
pub(super) trait Wire: Send + Sync {
    /// Returns true if frames can be sent.
    fn is_ready(&self) -> bool;
    /// Returns the newest cluster version that the peer's build may speak.
    fn peer_speaks(&self) -> Version;
    /// Sends one frame.
    fn put(&self, frame: Vec<u8>);
    /// Closes the connection and frees its resources. The other side notices it.
    fn cut(&self);
    /// Returns how long nothing was received.
    fn silent_for(&self) -> Duration;
    /// Returns the position in the stream of the oldest byte that the peer has not acknowledged, if one is known.
    fn first_unacknowledged(&self) -> Option<u64> {
        None
    }
}

/// The data that all links of a process share.
#[derive(Debug)]
pub(super) struct Common {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub cluster: RwLock<ClusterId>,
    pub counters: DropCounters,
    pub events: UnboundedSender<InboxItem>,
}

/// A link between this process and one process of a peer.
pub(super) struct Link {
    /// The peer.
    pub peer: Peer,
    /// The number that we gave the link. The peer writes it into its envelopes.
    pub name: u64,
    /// The number that the peer gave the link. We write it into our envelopes.
    peers_name: u64,
    /// The node that dialled.
    pub dialler: NodeId,
    /// The time at which both sides agreed on the link.
    pub born: Instant,
    /// The cluster that the frames of the peer have named so far. It is used only while this process is in no cluster.
    pub peers_cluster: OnceLock<ClusterId>,
    common: Arc<Common>,
    wire: Box<dyn Wire>,
    is_superseded: AtomicBool,
    /// Counts the frames that were sent.
    frames: AtomicU64,
    /// Notified of each message that is not of the control class, in either direction.
    activity: Notify,
    state: Mutex<LinkState>,
}

struct LinkState {
    phase: LinkPhase,
    /// The reason why the link ended, if it was up before.
    ended_by: Option<Closed>,
    /// The position of a byte that has stayed unacknowledged for too long.
    stalled_at: Option<u64>,
    /// The state of sending and of receiving, indexed by `MessageClass`.
    outgoing: [SendState; 4],
    incoming: [Incoming; 4],
    bundle: MessageBundle,
}

/// Messages of the data class that will share a frame.
#[derive(Default)]
struct MessageBundle {
    messages: Vec<Bytes>,
    /// Their cost in the window, which is more than their length in the frame.
    cost: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinkPhase {
    /// Both sides agreed on the link, but it cannot be used yet.
    Reserved,
    Up,
    /// This side has sent its leave message and waits until the peer closes the link.
    Leaving,
    Closed,
}

struct SendState {
    class: MessageClass,
    window: SendWindow,
    /// The part of a long message that waits for credit.
    waiting_bytes: Bytes,
    /// True if a sender got `Busy` and must be told when the window opens again.
    owes_writable_event: bool,
}

struct Incoming {
    class: MessageClass,
    window: ReceiveWindow,
    /// The length of the message that is being reassembled, in bytes. Zero if there is none.
    total_len: usize,
    buffer: Vec<u8>,
    /// The credit that the pieces of this message use.
    held: Total,
}

impl Link {
    /// Creates a link on which both sides agreed. The two names are our number and the peer's number for the link.
    pub(super) fn new(
        peer: Peer,
        (name, peers_name): (u64, u64),
        dialler: NodeId,
        common: Arc<Common>,
        wire: Box<dyn Wire>,
    ) -> Arc<Self> {
        let classes = [MessageClass::Control, MessageClass::Data, MessageClass::Bulk, MessageClass::Application];
        let state = LinkState {
            phase: LinkPhase::Reserved,
            ended_by: None,
            stalled_at: None,
            outgoing: classes.map(SendState::new),
            incoming: classes.map(Incoming::new),
            bundle: MessageBundle::default(),
        };
        Arc::new(Self {
            peer,
            name,
            peers_name,
            dialler,
            born: Instant::now(),
            peers_cluster: OnceLock::new(),
            common,
            wire,
            is_superseded: AtomicBool::new(false),
            frames: AtomicU64::new(0),
            activity: Notify::new(),
            state: Mutex::new(state),
        })
    }

    /// Reports the link as up, once, when its connection is ready.
    pub(super) fn raise(&self) {
        self.report_up_locked(&mut self.state.lock());
    }

    /// Sends a message, in pieces if it is long. If the window of its class is full, a control message is dropped, and
    /// any other message is refused with `Busy`.
    pub(super) fn send(&self, class: MessageClass, body: Bytes) -> Result<(), SendError> {
        let longest = if class == MessageClass::Control { MAX_CONTROL } else { wire::MAX_ENCODED };
        if body.len() > longest {
            return Err(SendError::TooLong { len: body.len() });
        }
        let mut state = self.state.lock();
        if state.phase != LinkPhase::Up {
            return Err(SendError::NoLink);
        }
        self.send_bundle(&mut state.bundle);
        let outgoing = &mut state.outgoing[class as usize];
        let first_len = body.len().min(MAX_PIECE);
        if !outgoing.take(first_len) {
            if class == MessageClass::Control {
                self.common.counters.count(Dropped::ControlFull);
                return Ok(());
            }
            return Err(outgoing.busy());
        }
        if first_len == body.len() {
            self.put(EnvelopeBody::Whole { class, bytes: body });
            return Ok(());
        }
        let total = u32::try_from(body.len()).expect("a message is shorter than 4 GiB");
        self.put(EnvelopeBody::Piece { class, total: Some(total), is_last: false, bytes: body.slice(..first_len) });
        outgoing.waiting_bytes = body.slice(first_len..);
        self.send_waiting_pieces(outgoing);
        Ok(())
    }

    /// Adds a message to the bundle, or sends it if it cannot be in one. Returns true if it is the first of a bundle,
    /// so that the link must be flushed.
    pub(super) fn gather(&self, class: MessageClass, body: Bytes) -> Result<bool, SendError> {
        // An unsupported release may not know bundles, and must be able to read why it is refused.
        if class != MessageClass::Data || body.len() > MAX_PIECE || self.wire.peer_speaks() < Version::FLOOR {
            return self.send(class, body).map(|()| false);
        }
        let mut state = self.state.lock();
        let LinkState { phase: LinkPhase::Up, outgoing, bundle, .. } = &mut *state else {
            return Err(SendError::NoLink);
        };
        let outgoing = &mut outgoing[class as usize];
        if !outgoing.take(body.len()) {
            return Err(outgoing.busy());
        }
        if bundle.cost + cost(body.len()) > MAX_PIECE as u64 {
            self.send_bundle(bundle);
        }
        bundle.cost += cost(body.len());
        bundle.messages.push(body);
        Ok(bundle.messages.len() == 1)
    }

    /// Sends the gathered messages.
    pub(super) fn flush(&self) {
        self.send_bundle(&mut self.state.lock().bundle);
    }

    /// Handles the content of an envelope from the peer. On an error the peer broke the rules, and the link must be
    /// closed.
    pub(super) fn receive(self: &Arc<Self>, body: EnvelopeBody) -> Result<EnvelopeMeaning, Closed> {
        let mut state = self.state.lock();
        // The peer may see the link ready earlier than this side.
        self.report_up_locked(&mut state);
        if !matches!(state.phase, LinkPhase::Up | LinkPhase::Leaving) {
            self.common.counters.count(Dropped::Stale);
            return Ok(EnvelopeMeaning::Something);
        }
        self.note_activity(&body);
        match body {
            EnvelopeBody::Whole { class, bytes } => self.receive_whole(&mut state.incoming[class as usize], bytes)?,
            EnvelopeBody::Piece { class, total, is_last, bytes } => {
                let incoming = &mut state.incoming[class as usize];
                if self.receive_piece(incoming, total, is_last, &bytes)? {
                    self.announce_credit(&mut state, class);
                }
            }
            EnvelopeBody::Bundle(messages) => {
                let incoming = &mut state.incoming[MessageClass::Data as usize];
                messages.into_iter().try_for_each(|bytes| self.receive_whole(incoming, bytes))?;
            }
            EnvelopeBody::Credit(totals) => self.receive_credit(&mut state.outgoing, &totals),
            EnvelopeBody::ApplicationCredit(total) => {
                self.receive_credit(&mut state.outgoing[MessageClass::Application as usize..], &[total]);
            }
            EnvelopeBody::Bye => return Ok(EnvelopeMeaning::Goodbye),
        }
        Ok(EnvelopeMeaning::Something)
    }

    /// Gives back the credit of a message that the consumer has handled.
    pub(super) fn free(&self, class: MessageClass, held: Total) {
        let mut state = self.state.lock();
        let must_announce = state.incoming[class as usize].window.free(held.messages, held.bytes);
        if must_announce && matches!(state.phase, LinkPhase::Up | LinkPhase::Leaving) {
            self.announce_credit(&mut state, class);
        }
    }

    /// Waits until a message that is not of the control class crosses the link.
    pub(super) async fn wait_for_activity(&self) {
        self.activity.notified().await;
    }

    /// Returns the number of frames sent so far.
    pub(super) fn frames(&self) -> u64 {
        self.frames.load(Ordering::Relaxed)
    }

    /// Sends a frame that only repeats the current credit. It serves as a keepalive, and makes the loss of an earlier
    /// packet visible.
    pub(super) fn nudge(&self) {
        let mut state = self.state.lock();
        if state.phase == LinkPhase::Up {
            self.announce_credit(&mut state, MessageClass::Control);
        }
    }

    /// Sends the leave message when no piece waits any more. Returns false if pieces still wait and the caller must try
    /// again.
    pub(super) fn leave(&self) -> bool {
        let mut state = self.state.lock();
        if state.phase != LinkPhase::Up {
            return true;
        }
        if state.outgoing.iter().any(|outgoing| !outgoing.waiting_bytes.is_empty()) {
            return false;
        }
        self.send_bundle(&mut state.bundle);
        self.put(EnvelopeBody::Bye);
        state.phase = LinkPhase::Leaving;
        true
    }

    /// Closes the link, and reports it if it was reported as up. Returns false if it was closed before.
    pub(super) fn close(&self, why: Closed) -> bool {
        let mut state = self.state.lock();
        let phase = mem::replace(&mut state.phase, LinkPhase::Closed);
        state.bundle = MessageBundle::default();
        for outgoing in &mut state.outgoing {
            outgoing.waiting_bytes = Bytes::new();
        }
        for incoming in &mut state.incoming {
            incoming.buffer = Vec::new();
        }
        let why = if phase == LinkPhase::Leaving { Closed::BySelf } else { why };
        match phase {
            LinkPhase::Closed => return false,
            LinkPhase::Reserved => {}
            LinkPhase::Up | LinkPhase::Leaving => {
                state.ended_by = Some(why);
                self.report(LinkEvent::Down { peer: self.peer, why });
            }
        }
        self.wire.cut();
        true
    }

    /// Marks the link as replaced. Its messages in the inbox are dropped.
    pub(super) fn supersede(&self) {
        self.is_superseded.store(true, Ordering::Release);
    }

    pub(super) fn is_superseded(&self) -> bool {
        self.is_superseded.load(Ordering::Acquire)
    }

    pub(super) fn is_up(&self) -> bool {
        self.state.lock().phase == LinkPhase::Up
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().phase == LinkPhase::Closed
    }

    /// Returns the reason why the link ended, if it was up before.
    pub(super) fn ended_by(&self) -> Option<Closed> {
        self.state.lock().ended_by
    }

    pub(super) fn silent_for(&self) -> Duration {
        self.wire.silent_for()
    }

    pub(super) fn first_unacknowledged(&self) -> Option<u64> {
        self.wire.first_unacknowledged()
    }

    /// Marks the link as stalled until the byte at this position is acknowledged. Returns true if that is new.
    pub(super) fn mark_stalled(&self, position: u64) -> bool {
        self.state.lock().stalled_at.replace(position) != Some(position)
    }

    /// Returns true if the link is stalled, so that a new connection should replace it.
    pub(super) fn is_stalled(&self) -> bool {
        let stalled_at = self.state.lock().stalled_at;
        stalled_at.is_some() && stalled_at == self.first_unacknowledged()
    }

    fn report_up_locked(&self, state: &mut LinkState) {
        if state.phase == LinkPhase::Reserved && self.wire.is_ready() {
            state.phase = LinkPhase::Up;
            let speaks = self.wire.peer_speaks();
            if speaks < Version::NEWEST {
                self.report(LinkEvent::Older { peer: self.peer, speaks });
            }
            self.report(LinkEvent::Up(self.peer));
        }
    }

    /// Delivers a message that has arrived in one frame. The peer has broken the rules if the frame arrives between the
    /// pieces of another message, or exceeds the window.
    fn receive_whole(self: &Arc<Self>, incoming: &mut Incoming, bytes: Bytes) -> Result<(), Closed> {
        let bytes_held = cost(bytes.len());
        if incoming.total_len != 0 || !incoming.window.receive(bytes_held) {
            return Err(Closed::Violation);
        }
        self.deliver(incoming.class, bytes, Total { messages: 1, bytes: bytes_held });
        Ok(())
    }

    /// Adds a piece to a message. Returns true if credit must be announced.
    fn receive_piece(
        self: &Arc<Self>,
        incoming: &mut Incoming,
        total: Option<u32>,
        is_last: bool,
        piece: &[u8],
    ) -> Result<bool, Closed> {
        if !incoming.window.receive(cost(piece.len())) {
            return Err(Closed::Violation);
        }
        // Only the first piece has the total length, and it must not arrive in the middle of another message.
        match total {
            Some(total) if incoming.total_len == 0 => incoming.begin(total as usize)?,
            None if incoming.total_len != 0 => {}
            _ => return Err(Closed::Violation),
        }
        let length = incoming.buffer.len() + piece.len();
        if length > incoming.total_len || is_last != (length == incoming.total_len) {
            return Err(Closed::Violation);
        }
        incoming.buffer.extend_from_slice(piece);
        let must_announce = incoming.hold(cost(piece.len()));
        if is_last {
            incoming.total_len = 0;
            let held = mem::take(&mut incoming.held);
            self.deliver(incoming.class, Bytes::from(mem::take(&mut incoming.buffer)), held);
        }
        Ok(must_announce)
    }

    /// Takes the credit that the peer has returned, continues long messages, and tells refused senders to try again.
    /// `totals` has the returned credit for each element of `classes`, in the same order. Further classes get none.
    fn receive_credit(&self, classes: &mut [SendState], totals: &[Total]) {
        for (outgoing, &freed) in classes.iter_mut().zip(totals) {
            if outgoing.window.credit(freed) {
                self.send_waiting_pieces(outgoing);
                if mem::take(&mut outgoing.owes_writable_event) {
                    self.report(LinkEvent::Writable { node: self.peer.node, class: outgoing.class });
                }
            }
        }
    }

    /// Sends waiting pieces until the credit is used up.
    fn send_waiting_pieces(&self, outgoing: &mut SendState) {
        while !outgoing.waiting_bytes.is_empty() {
            let length = outgoing.waiting_bytes.len().min(MAX_PIECE);
            if !outgoing.window.take(cost(length)) {
                return;
            }
            let bytes = outgoing.waiting_bytes.split_to(length);
            let is_last = outgoing.waiting_bytes.is_empty();
            self.put(EnvelopeBody::Piece { class: outgoing.class, total: None, is_last, bytes });
        }
    }

    /// Sends the credit of a class. The cluster's own three classes share one frame.
    fn announce_credit(&self, state: &mut LinkState, class: MessageClass) {
        let mut credit = |class: MessageClass| state.incoming[class as usize].window.announce();
        self.put(match class {
            MessageClass::Application => EnvelopeBody::ApplicationCredit(credit(class)),
            _ => EnvelopeBody::Credit([MessageClass::Control, MessageClass::Data, MessageClass::Bulk].map(credit)),
        });
    }

    fn deliver(self: &Arc<Self>, class: MessageClass, body: Bytes, held: Total) {
        let _ = self.common.events.send(InboxItem::Message { link: self.clone(), class, body, held });
    }

    fn send_bundle(&self, bundle: &mut MessageBundle) {
        let MessageBundle { messages, .. } = mem::take(bundle);
        if !messages.is_empty() {
            self.put(EnvelopeBody::Bundle(messages));
        }
    }

    /// Sends an envelope. The caller holds the lock, so frames are sent in the order in which they took credit.
    fn put(&self, body: EnvelopeBody) {
        self.frames.fetch_add(1, Ordering::Relaxed);
        self.note_activity(&body);
        let envelope = Envelope {
            version: VERSION,
            cluster: *self.common.cluster.read(),
            from: self.common.node,
            from_incarnation: self.common.incarnation,
            to: self.peer.node,
            to_incarnation: self.peer.incarnation,
            link: self.peers_name,
            body,
        };
        self.wire.put(envelope.encode());
    }

    fn note_activity(&self, body: &EnvelopeBody) {
        match body {
            EnvelopeBody::Whole { class, .. } | EnvelopeBody::Piece { class, .. }
                if *class == MessageClass::Control => {}
            EnvelopeBody::Whole { .. } | EnvelopeBody::Piece { .. } | EnvelopeBody::Bundle(_) => {
                self.activity.notify_one()
            }
            EnvelopeBody::Credit(_) | EnvelopeBody::ApplicationCredit(_) | EnvelopeBody::Bye => {}
        }
    }

    fn report(&self, event: LinkEvent) {
        let _ = self.common.events.send(InboxItem::Event(event));
    }
}

/// The meaning of an envelope for the link as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EnvelopeMeaning {
    /// Any envelope but a leave message. The link stays open.
    Something,
    /// The peer closes the link and sends nothing more.
    Goodbye,
}

impl SendState {
    fn new(class: MessageClass) -> Self {
        Self { class, window: SendWindow::new(class), waiting_bytes: Bytes::new(), owes_writable_event: false }
    }

    /// Takes credit for the first frame of a message. Returns false if there is none, or if an earlier message waits.
    fn take(&mut self, len: usize) -> bool {
        self.waiting_bytes.is_empty() && self.window.take(cost(len))
    }

    /// Returns the error for a full window, and notes that its sender must be told when the window opens again.
    fn busy(&mut self) -> SendError {
        self.owes_writable_event = true;
        SendError::Busy
    }
}

impl Incoming {
    fn new(class: MessageClass) -> Self {
        Self { class, window: ReceiveWindow::new(class), total_len: 0, buffer: Vec::new(), held: Total::default() }
    }

    /// Begins to reassemble a message of `total` bytes. Control messages and short messages never come in pieces.
    fn begin(&mut self, total: usize) -> Result<(), Closed> {
        if self.class == MessageClass::Control || total <= MAX_PIECE || total > wire::MAX_ENCODED {
            return Err(Closed::Violation);
        }
        self.total_len = total;
        self.buffer = Vec::with_capacity(total);
        Ok(())
    }

    /// Keeps the credit of a piece while the message uses less than half a window, and gives it back otherwise. Returns
    /// true if credit must be announced.
    fn hold(&mut self, cost: u64) -> bool {
        if self.held.bytes + cost > limit(self.class).bytes / 2 {
            return self.window.free(1, cost);
        }
        self.held.messages += 1;
        self.held.bytes += cost;
        false
    }
}
