//! The thread that owns the socket and the timers.
//!
//! The failure detector has a thread of its own. If it had to wait behind other work, it would suspect all other
//! members. The thread makes no decisions. It passes datagrams and the time to the engine, and carries out the
//! resulting effects.
//!
//! The *engine* is the state machine of gossip (see `engine`). A *handle* is a clone of `Membership`, through which the
//! rest of the node sends commands to this thread and reads the *view*, the current table of members. The *reader* is
//! the consumer of the `EventStream`, and a *snapshot* is an event that carries the whole view.
//!
//! # Invariants
//!
//! * Datagrams that have arrived are handled before timers. So a process that was stalled sees the responses to its
//!   probes first.
//! * The view is published before the events that led to it are queued.
//! * The thread never waits for a reader. If the event queue is full, it drops events and sends a snapshot later.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use tenure_protocol::{Epoch, Incarnation, Nanos, NodeId};
use tokio::sync::{mpsc, oneshot};
use tracing::debug;

use crate::engine::{CheckedTags, Engine, GossipEffects, Input};
use crate::member::{View, ViewEvent};
use crate::sealing::Sealing;
use crate::stats::GossipStats;

/// A command from a handle to the thread.
pub(crate) enum UdpCommand {
    /// Replace the tags of this node.
    Tags(CheckedTags),
    /// Replace the seeds.
    Seeds(Vec<SocketAddr>),
    /// Replace the processes that have another history.
    OtherHistories(BTreeSet<(NodeId, Incarnation)>),
    /// Tell the other nodes who is master.
    Master { epoch: Epoch, node: NodeId },
    /// Tell all nodes that an operator has removed this member.
    Remove(NodeId),
    /// Send leave messages, end the thread, and then notify the sender of the command.
    Leave(oneshot::Sender<()>),
    /// End without a leave message, as after a crash.
    Stop,
}

/// The view and the counters that the thread publishes for the handles.
#[derive(Debug)]
pub(crate) struct PublishedView {
    view: RwLock<Arc<View>>,
    stats: RwLock<GossipStats>,
}

impl PublishedView {
    pub(crate) fn new(view: View) -> Self {
        Self { view: RwLock::new(Arc::new(view)), stats: RwLock::default() }
    }

    pub(crate) fn view(&self) -> Arc<View> {
        self.view.read().clone()
    }

    pub(crate) fn stats(&self) -> GossipStats {
        *self.stats.read()
    }
}

/// The state of the thread.
pub(crate) struct UdpDriver {
    pub(crate) socket: UdpSocket,
    /// Encrypts and decrypts the datagrams, if the node has a secret.
    pub(crate) sealing: Sealing,
    pub(crate) engine: Engine,
    /// The start of the engine's time.
    pub(crate) clock: Instant,
    pub(crate) commands: Receiver<UdpCommand>,
    pub(crate) events: mpsc::Sender<ViewEvent>,
    /// The view and the counters that the handles read.
    pub(crate) shown: Arc<PublishedView>,
}

impl UdpDriver {
    /// Runs until the leave messages are sent or the last handle is dropped.
    pub(crate) fn run(mut self) {
        let mut effects = GossipEffects::default();
        let mut queue = EventQueue::new(self.events.clone());
        let mut buffer = [0; BUFFER_BYTES];
        let mut leave_callers = Vec::new();
        loop {
            self.receive(&mut buffer, &mut effects);
            let must_stop = self.handle_commands(&mut leave_callers, &mut effects);
            self.engine.step(self.now(), Input::Time, &mut effects);
            self.send(&mut effects, &mut queue);
            self.publish(&mut effects, &mut queue);
            if must_stop || self.engine.is_gone() {
                break;
            }
        }
        // The port must be free before the callers of `leave` continue.
        drop(self.socket);
        for done in leave_callers {
            let _ = done.send(());
        }
    }

    /// Waits for a datagram until the next deadline. Then handles all datagrams that have arrived, at most
    /// [`DATAGRAMS_PER_ROUND_MAX`].
    fn receive(&mut self, buffer: &mut [u8], effects: &mut GossipEffects) {
        let deadline = if self.engine.is_dormant() { Nanos::NEVER } else { self.engine.next_deadline() };
        let wait = deadline.since(self.now()).min(LONGEST_WAIT);
        if !wait.is_zero() {
            // The timeout must not be zero: the standard library refuses it.
            let is_set = self.socket.set_read_timeout(Some(wait.max(SHORTEST_WAIT))).is_ok();
            if !is_set || !self.receive_one(buffer, effects) {
                return;
            }
        }
        if self.socket.set_nonblocking(true).is_err() {
            return;
        }
        for _ in 0..DATAGRAMS_PER_ROUND_MAX {
            if !self.receive_one(buffer, effects) {
                break;
            }
        }
        if let Err(error) = self.socket.set_nonblocking(false) {
            debug!(%error, "the gossip socket stays non-blocking");
        }
    }

    /// Receives at most one datagram, and passes it to the engine. Returns true if more datagrams may be waiting.
    fn receive_one(&mut self, buffer: &mut [u8], effects: &mut GossipEffects) -> bool {
        match self.socket.recv_from(buffer) {
            // Handles send empty datagrams to wake this thread.
            Ok((0, _)) => true,
            Ok((length, from)) => {
                let from = canonical(from);
                if let Some(bytes) = self.sealing.open(from, &mut buffer[..length]) {
                    self.engine.step(self.now(), Input::Datagram { from, bytes }, effects);
                }
                true
            }
            Err(error) => self.on_error(&error),
        }
    }

    /// Returns true if the caller should receive again immediately after this error.
    fn on_error(&self, error: &io::Error) -> bool {
        match error.kind() {
            io::ErrorKind::Interrupted => true,
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => false,
            _ => {
                // A network error may last. The pause keeps this loop from spinning, and the timers still run.
                debug!(%error, "the gossip socket cannot receive");
                std::thread::sleep(ERROR_PAUSE);
                false
            }
        }
    }

    /// Carries out the commands of the handles. Returns true if the thread should end immediately.
    fn handle_commands(&mut self, leave_callers: &mut Vec<oneshot::Sender<()>>, effects: &mut GossipEffects) -> bool {
        loop {
            let input = match self.commands.try_recv() {
                Ok(UdpCommand::Tags(tags)) => Input::Tags(tags),
                Ok(UdpCommand::Seeds(seeds)) => Input::Seeds(seeds),
                Ok(UdpCommand::OtherHistories(processes)) => Input::OtherHistories(processes),
                Ok(UdpCommand::Master { epoch, node }) => Input::Master { epoch, node },
                Ok(UdpCommand::Remove(node)) => Input::Remove(node),
                Ok(UdpCommand::Leave(done)) => {
                    leave_callers.push(done);
                    Input::Leave
                }
                Ok(UdpCommand::Stop) | Err(TryRecvError::Disconnected) => return true,
                Err(TryRecvError::Empty) => return false,
            };
            self.engine.step(self.now(), input, effects);
        }
    }

    fn send(&mut self, effects: &mut GossipEffects, queue: &mut EventQueue) {
        // `is_cut` is true for an address behind an injected network partition.
        for (to, datagram) in effects.sends.drain(..).filter(|(to, _)| !tenure_platform::partition::is_cut(*to)) {
            if self.socket.send_to(&self.sealing.seal(datagram), to).is_err() {
                queue.unsent += 1;
            }
        }
    }

    fn publish(&mut self, effects: &mut GossipEffects, queue: &mut EventQueue) {
        let mut view = self.shown.view.write();
        self.engine.update_view(&mut view, &effects.events);
        drop(view);
        for event in effects.events.drain(..) {
            // The reader of the events logs what they mean. This line is for debugging the membership itself.
            debug!(?event, "membership");
            queue.push(event);
        }
        queue.catch_up(&self.shown);
        let unsealed = self.sealing.dropped();
        let stats =
            GossipStats { unsealed, dropped_events: queue.dropped, unsent: queue.unsent, ..self.engine.stats() };
        *self.shown.stats.write() = stats;
    }

    fn now(&self) -> Nanos {
        Nanos(0) + self.clock.elapsed()
    }
}

/// The queue of events for the reader, with counters for losses.
struct EventQueue {
    events: mpsc::Sender<ViewEvent>,
    /// True from the first dropped event until the reader has been sent a snapshot.
    is_behind: bool,
    /// The number of events that were dropped.
    dropped: u64,
    /// The number of datagrams that the socket has failed to send.
    unsent: u64,
}

impl EventQueue {
    fn new(events: mpsc::Sender<ViewEvent>) -> Self {
        Self { events, is_behind: false, dropped: 0, unsent: 0 }
    }

    fn push(&mut self, event: ViewEvent) {
        if self.is_behind {
            self.dropped += 1;
        } else if let Err(mpsc::error::TrySendError::Full(_)) = self.events.try_send(event) {
            self.is_behind = true;
            self.dropped += 1;
        }
    }

    /// Sends a snapshot to a reader that has missed events, as soon as half of the queue is free. With less, the queue
    /// would overflow again immediately, and fill with snapshots.
    fn catch_up(&mut self, shown: &PublishedView) {
        let is_half_free = self.events.capacity() * 2 >= self.events.max_capacity();
        if self.is_behind && is_half_free && self.events.try_send(ViewEvent::Snapshot(shown.view())).is_ok() {
            self.is_behind = false;
        }
    }
}

/// Converts an IPv4-mapped IPv6 address to the IPv4 address under which the other nodes know the peer.
fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

/// Returns the address to which a handle sends empty datagrams, to wake the thread that listens at `bound`.
pub(crate) fn wake_address(bound: SocketAddr) -> SocketAddr {
    match bound.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => SocketAddr::from((Ipv4Addr::LOCALHOST, bound.port())),
        IpAddr::V6(ip) if ip.is_unspecified() => SocketAddr::from((Ipv6Addr::LOCALHOST, bound.port())),
        _ => bound,
    }
}

/// Size of the receive buffer in bytes. It is larger than the longest valid datagram, so that a longer one is detected.
const BUFFER_BYTES: usize = 2048;

/// Maximum number of datagrams that are handled before the timers.
const DATAGRAMS_PER_ROUND_MAX: usize = 512;

/// Maximum time to wait for a datagram. A command waits this long if the datagram that should wake the thread is lost.
const LONGEST_WAIT: Duration = Duration::from_millis(500);

/// Minimum time to wait for a datagram.
const SHORTEST_WAIT: Duration = Duration::from_micros(100);

/// Pause after an error of the socket.
const ERROR_PAUSE: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Setup;
    use crate::member::Tags;
    use crate::timing::GossipTiming;

    fn view() -> View {
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        let tags = CheckedTags::try_from(Tags::new()).unwrap();
        let (node, incarnation, cluster, seeds) = (NodeId(1), Incarnation(1), "queue".into(), vec![]);
        let timing = GossipTiming::LAN;
        let insecure = false;
        Engine::new(
            Setup { node, incarnation, cluster, addr, link: addr, seeds, timing, tags, insecure, seed: 1 },
            Nanos(0),
        )
        .view()
    }

    #[test]
    fn a_slow_reader_gets_the_whole_picture_instead_of_what_it_missed() {
        let shown = PublishedView::new(view());
        let (events, mut reader) = mpsc::channel(2);
        let mut queue = EventQueue::new(events);
        for _ in 0..5 {
            queue.push(ViewEvent::Isolated);
            queue.catch_up(&shown);
        }
        assert_eq!(queue.dropped, 3);
        assert_eq!(reader.try_recv(), Ok(ViewEvent::Isolated));
        assert_eq!(reader.try_recv(), Ok(ViewEvent::Isolated));
        queue.catch_up(&shown);
        queue.push(ViewEvent::Connected);
        assert_eq!(reader.try_recv(), Ok(ViewEvent::Snapshot(shown.view())));
        assert_eq!(reader.try_recv(), Ok(ViewEvent::Connected));
    }

    #[test]
    fn a_thread_that_listens_everywhere_is_woken_over_loopback() {
        assert_eq!(wake_address("0.0.0.0:7".parse().unwrap()), "127.0.0.1:7".parse().unwrap());
        assert_eq!(wake_address("[::]:7".parse().unwrap()), "[::1]:7".parse().unwrap());
        assert_eq!(wake_address("127.0.0.2:7".parse().unwrap()), "127.0.0.2:7".parse().unwrap());
    }
}
