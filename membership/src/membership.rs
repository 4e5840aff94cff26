//! [`Membership`], the handle to a running membership: the thread that gossips with the other nodes over UDP.
//!
//! A node starts one membership, to learn which other nodes exist and which of them respond. It reads the *view*, the
//! current table of members, or follows the events that change it. A *snapshot* is an event with the whole view.
//! *Seeds* are the addresses that the node contacts first, and *tags* are the named strings that it publishes about
//! itself.
//!
//! # Invariants
//!
//! * The thread runs and its port stays bound until the last handle is dropped or the node has left.
//! * The stream of events begins with a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};
use tenure_protocol::{Epoch, Incarnation, Nanos, NodeId};
use tokio::sync::{mpsc, oneshot};

use crate::config::{Config, StartError};
use crate::engine::{CheckedTags, Engine, Setup, TagsTooLong};
use crate::member::{View, ViewEvent};
use crate::sealing::Sealing;
use crate::stats::GossipStats;
use crate::udp::{PublishedView, UdpCommand, UdpDriver, wake_address};

/// A handle to a running membership. It is cheap to clone.
///
/// When the last handle is dropped, the node stops without a leave message, and the others mistake that for a crash.
/// [`Membership::leave`] is the graceful shutdown.
///
/// ```
/// use tenure_membership::{Config, Membership, ViewEvent};
/// use tenure_protocol::{Incarnation, NodeId};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), tenure_membership::StartError> {
/// let link = "127.0.0.1:7400".parse().expect("an address");
/// let (first, _) = Membership::start(Config::loopback(NodeId(1), Incarnation(1), "photos", link))?;
/// let config = Config::loopback(NodeId(2), Incarnation(1), "photos", link);
/// let (second, mut events) = Membership::start(Config { seeds: vec![first.local_addr()], ..config })?;
/// while let Some(event) = events.next().await {
///     if let ViewEvent::Joined(member) = event {
///         assert_eq!(member.node, NodeId(1));
///         break;
///     }
/// }
/// second.leave(std::time::Duration::from_secs(1)).await;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Membership {
    inner: Arc<RunningMembership>,
}

/// The events of a membership, in order, beginning with a snapshot. The stream ends when the membership ends.
#[derive(Debug)]
pub struct EventStream {
    events: mpsc::Receiver<ViewEvent>,
}

#[derive(Debug)]
struct RunningMembership {
    addr: SocketAddr,
    clock: Instant,
    commands: Sender<UdpCommand>,
    /// The view and the counters that the thread publishes.
    shown: Arc<PublishedView>,
    /// Sends empty datagrams to the thread's socket, which wake the thread when a command is waiting.
    waker: UdpSocket,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Membership {
    /// Binds the socket and starts to contact the seeds.
    ///
    /// # Errors
    ///
    /// [`StartError`] if a setting is invalid or the operating system refuses a call.
    pub fn start(config: Config) -> Result<(Self, EventStream), StartError> {
        config.validate()?;
        let tags = CheckedTags::try_from(config.tags.clone())?;
        let socket = bind(config.bind).map_err(|source| StartError::Bind { addr: config.bind, source })?;
        let bound = socket.local_addr()?;
        let addr = config.advertised(bound);
        let waker = waker(bound)?;
        let clock = Instant::now();
        // For the engine, `insecure` only means that it may contact addresses outside loopback. A secret allows that,
        // too.
        let insecure = config.may_leave();
        let Config { node, incarnation, cluster, link, seeds, timing, keyring, .. } = config;
        // The seed of the random numbers, which is unrelated to `seeds`.
        let seed = rand::random();
        let setup = Setup { node, incarnation, cluster, addr, link, seeds, timing, tags, insecure, seed };
        let engine = Engine::new(setup, Nanos(0));
        let shown = Arc::new(PublishedView::new(engine.view()));
        let (events, stream) = mpsc::channel(EVENT_QUEUE_CAPACITY);
        events.try_send(ViewEvent::Snapshot(shown.view())).expect("a fresh queue has room");
        let (commands, command_receiver) = channel();
        let sealing = Sealing::new(keyring, node);
        let driver =
            UdpDriver { socket, sealing, engine, clock, commands: command_receiver, events, shown: shown.clone() };
        let thread = std::thread::Builder::new().name("membership".into()).spawn(move || driver.run())?;
        let inner = RunningMembership { addr, clock, commands, shown, waker, thread: Mutex::new(Some(thread)) };
        Ok((Self { inner: Arc::new(inner) }, EventStream { events: stream }))
    }

    /// Returns the UDP address at which other nodes reach this node.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.inner.addr
    }

    /// Returns the present view. A change copies the view if a caller still holds it, so drop it soon.
    #[must_use]
    pub fn members(&self) -> Arc<View> {
        self.inner.shown.view()
    }

    /// Returns the present time on the clock that `Member::since` uses.
    #[must_use]
    pub fn now(&self) -> Nanos {
        Nanos(0) + self.inner.clock.elapsed()
    }

    /// Replaces the tags of this node.
    ///
    /// # Errors
    ///
    /// [`TagsTooLong`] if the encoded tags exceed [`crate::MAX_TAGS`] bytes. The old tags stay.
    pub fn set_tags(&self, tags: BTreeMap<String, String>) -> Result<(), TagsTooLong> {
        self.inner.send_command(UdpCommand::Tags(CheckedTags::try_from(tags)?));
        Ok(())
    }

    /// Replaces the gossip addresses of other nodes that are used to join the cluster. Without
    /// [`insecure`](Config::insecure), addresses outside loopback are not contacted.
    pub fn set_seeds(&self, seeds: Vec<SocketAddr>) {
        self.inner.send_command(UdpCommand::Seeds(seeds));
    }

    /// Replaces the processes that have another history of the cluster. Such a process neither takes the place of the
    /// member whose identity it has, nor keeps that member out.
    pub fn set_other_histories(&self, processes: BTreeSet<(NodeId, Incarnation)>) {
        self.inner.send_command(UdpCommand::OtherHistories(processes));
    }

    /// Tells the other nodes who is master. This is a hint, and the master with the highest epoch wins.
    pub fn announce_master(&self, epoch: Epoch, node: NodeId) {
        self.inner.send_command(UdpCommand::Master { epoch, node });
    }

    /// Tells all nodes that an operator has removed this member. They forget it as soon as it is absent.
    pub fn remove(&self, node: NodeId) {
        self.inner.send_command(UdpCommand::Remove(node));
    }

    /// Sends leave messages to the other nodes and stops the membership. The others then need no failed probe to
    /// notice. Returns when the messages are sent, at the latest after `within`.
    pub async fn leave(&self, within: Duration) {
        let (done, is_done) = oneshot::channel();
        self.inner.send_command(UdpCommand::Leave(done));
        if tokio::time::timeout(within, is_done).await.is_err() {
            self.inner.send_command(UdpCommand::Stop);
        }
    }

    /// Returns the counters of this membership.
    #[must_use]
    pub fn stats(&self) -> GossipStats {
        self.inner.shown.stats()
    }
}

impl EventStream {
    /// Waits for the next event. Returns `None` when the membership has ended.
    pub async fn next(&mut self) -> Option<ViewEvent> {
        self.events.recv().await
    }

    /// Returns the next event if there is one already.
    pub fn try_next(&mut self) -> Option<ViewEvent> {
        self.events.try_recv().ok()
    }
}

impl RunningMembership {
    fn send_command(&self, command: UdpCommand) {
        // Sending fails only if the thread has ended. Then the command is not needed any more.
        if self.commands.send(command).is_ok() {
            let _ = self.waker.send(&[]);
        }
    }
}

impl Drop for RunningMembership {
    fn drop(&mut self) {
        self.send_command(UdpCommand::Stop);
        let thread = self.thread.get_mut().take();
        if let Some(thread) = thread {
            // The datagram that `send_command` has just sent wakes the thread, so this wait is short. Afterwards the
            // port is free.
            let _ = thread.join();
        }
    }
}

fn bind(addr: SocketAddr) -> std::io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, None)?;
    // Buffer space for the responses of a large cluster that arrive at the same time. A smaller buffer works too.
    let _ = socket.set_recv_buffer_size(1 << 20);
    socket.bind(&addr.into())?;
    Ok(socket.into())
}

fn waker(bound: SocketAddr) -> std::io::Result<UdpSocket> {
    let target = wake_address(bound);
    let waker = UdpSocket::bind(SocketAddr::new(target.ip(), 0))?;
    waker.connect(target)?;
    waker.set_nonblocking(true)?;
    Ok(waker)
}

/// Capacity of the event queue. When it is full, further events are dropped, and the reader gets a snapshot later.
const EVENT_QUEUE_CAPACITY: usize = 1024;
