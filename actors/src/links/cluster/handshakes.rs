//! Limits on the connections that have not finished their hello: their number, and the rate at which their handshakes
//! begin.
//!
//! A new connection begins with a *handshake*, which authenticates the caller. Then both sides send a *hello*, a
//! message with their identity (see `hello`).
//!
//! Handshakes use the thread that also sends heartbeats, and after a power cut thousands of workers connect at the same
//! time. So a caller waits for its turn before this node spends any work on it.
//!
//! # Invariants
//!
//! * Callers from *targets*, the addresses that this process dials, have a queue of their own. So voters do not wait
//!   for the workers of other machines. While targets use at most half of the capacity, none of their connections is
//!   closed to make room.
//! * In each queue, the addresses take turns, and at most one handshake begins per [`GAP`].
//! * A turn does not wait for the end of an earlier handshake, so a slow caller delays no other one.
//! * If there are too many connections, one is closed. It is taken from the address with the most connections, if that
//!   address uses more than an eighth of the capacity, and otherwise from any address. Among these, the oldest one that
//!   still waits for its turn is preferred, because otherwise a flood of callers would end every handshake before it is
//!   complete.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit};
use tokio::sync::Mutex;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until, timeout};

/// The pending connections of one listener.
pub(super) struct Handshakes {
    /// The connections, oldest first.
    pending: Vec<PendingHandshake>,
    capacity: usize,
    /// The queue of the callers from targets, the addresses that this process dials.
    of_targets: HandshakeQueue,
    of_others: HandshakeQueue,
}

/// The earliest time of the next handshake. Callers get the lock in the order of their arrival.
type HandshakeQueue = Arc<Mutex<Instant>>;

struct PendingHandshake {
    /// Shared by the connections of one address, so its reference count is their number.
    source: Arc<HandshakeSource>,
    is_target: bool,
    has_begun: Arc<AtomicBool>,
    task: AbortHandle,
}

struct HandshakeSource {
    ip: IpAddr,
    /// Held by the one connection of this address that is in a queue. The others wait for it, so addresses take turns.
    queue_ticket: Arc<Mutex<()>>,
}

/// The position of one connection in the queue.
pub(super) struct HandshakeTurn {
    queue_ticket: Arc<Mutex<()>>,
    queue: HandshakeQueue,
    has_begun: Arc<AtomicBool>,
}

impl Handshakes {
    /// Creates an empty list that may use a sixteenth of the file descriptors of this process, within fixed bounds.
    pub(super) fn new() -> Self {
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft);
        let capacity = usize::try_from(files / 16).unwrap_or(usize::MAX).clamp(CAPACITY_MIN, CAPACITY_MAX);
        let queue = || Arc::new(Mutex::new(Instant::now()));
        Self { pending: Vec::new(), capacity, of_targets: queue(), of_others: queue() }
    }

    /// Adds a connection, whose task `spawn` starts. Returns true if a connection was closed because there are too
    /// many.
    pub(super) fn add(
        &mut self,
        ip: IpAddr,
        is_target: bool,
        spawn: impl FnOnce(HandshakeTurn) -> AbortHandle,
    ) -> bool {
        self.pending.retain(|pending| !pending.task.is_finished());
        let source = match self.pending.iter().find(|pending| pending.source.ip == ip) {
            Some(same) => same.source.clone(),
            None => Arc::new(HandshakeSource { ip, queue_ticket: Arc::default() }),
        };
        let queue = Arc::clone(if is_target { &self.of_targets } else { &self.of_others });
        let has_begun = Arc::new(AtomicBool::new(false));
        let task =
            spawn(HandshakeTurn { queue_ticket: source.queue_ticket.clone(), queue, has_begun: has_begun.clone() });
        self.pending.push(PendingHandshake { source, is_target, has_begun, task });
        let Some(victim) = self.victim() else { return false };
        self.pending.remove(victim).task.abort();
        true
    }

    /// Returns the index of the connection to close, if there are too many.
    fn victim(&self) -> Option<usize> {
        if self.pending.len() <= self.capacity {
            return None;
        }
        // Two groups of connections are closed last: those from targets, and those whose handshake has begun. Such a
        // group could use the whole capacity, so it is spared only while it uses at most half.
        let is_minority = |count: usize| count <= self.capacity / 2;
        let spares_targets = is_minority(self.pending.iter().filter(|pending| pending.is_target).count());
        let spares_begun = is_minority(self.pending.iter().filter(|pending| pending.has_begun()).count());
        let rank = |at: &usize| {
            let pending = &self.pending[*at];
            // The connection with the lowest rank is closed, and the oldest among equals. An address with more
            // connections ranks lower. But an address may use an eighth of the capacity (8 of 64, for example) without
            // ranking below an address with one connection. Otherwise a few nodes behind one address would be evicted
            // in favour of idle callers with one address each.
            let connections_of_address = std::cmp::Reverse(Arc::strong_count(&pending.source).max(self.capacity / 8));
            (spares_targets && pending.is_target, connections_of_address, spares_begun && pending.has_begun())
        };
        (0..self.pending.len()).min_by_key(rank)
    }
}

impl PendingHandshake {
    fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Relaxed)
    }
}

impl HandshakeTurn {
    /// Waits until the handshake may begin. Returns false if that takes too long.
    pub(super) async fn wait(self) -> bool {
        let turn = async {
            let _ticket = self.queue_ticket.lock().await;
            let mut next = self.queue.lock().await;
            // The timer would round a time that has just passed up to the next millisecond.
            if *next > Instant::now() {
                sleep_until(*next).await;
            }
            *next = Instant::now() + GAP;
            self.has_begun.store(true, Ordering::Relaxed);
        };
        timeout(WAIT_MAX, turn).await.is_ok()
    }
}

/// The minimum time between the starts of two handshakes of one queue. A busy thread makes it longer.
const GAP: Duration = Duration::from_millis(2);

/// The longest wait for a turn. It leaves half of the deadline of a hello for the handshake.
const WAIT_MAX: Duration = Duration::from_millis(1500);

/// The capacity in a process with a low limit of open files.
const CAPACITY_MIN: usize = 64;

/// The maximum number of pending connections. Many more would get no turn within [`WAIT_MAX`].
const CAPACITY_MAX: usize = 512;

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(last: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, last])
    }

    fn call(handshakes: &mut Handshakes, from: u8, is_target: bool) -> HandshakeTurn {
        let mut given = None;
        handshakes.add(ip(from), is_target, |turn| {
            given = Some(turn);
            tokio::spawn(std::future::pending::<()>()).abort_handle()
        });
        given.unwrap()
    }

    fn sources(handshakes: &Handshakes) -> Vec<IpAddr> {
        handshakes.pending.iter().map(|pending| pending.source.ip).collect()
    }

    #[tokio::test]
    async fn a_crowd_ends_no_handshake_of_a_voter_and_none_that_has_begun() {
        let mut handshakes = Handshakes { capacity: 4, ..Handshakes::new() };
        call(&mut handshakes, 1, true);
        assert!(call(&mut handshakes, 2, false).wait().await);
        for from in 3..=200 {
            call(&mut handshakes, from, false);
        }
        assert_eq!(sources(&handshakes), [1, 2, 199, 200].map(ip));
    }

    #[tokio::test]
    async fn one_address_cannot_take_the_places_of_others() {
        for is_target in [false, true] {
            let mut handshakes = Handshakes { capacity: 4, ..Handshakes::new() };
            call(&mut handshakes, 1, false);
            for _ in 0..100 {
                call(&mut handshakes, 2, is_target);
            }
            assert_eq!(sources(&handshakes), [1, 2, 2, 2].map(ip));
        }
    }

    #[tokio::test]
    async fn silent_callers_from_many_addresses_are_evicted_before_nodes_that_share_one() {
        let mut handshakes = Handshakes { capacity: CAPACITY_MIN, ..Handshakes::new() };
        for from in (2..=200).chain([1; 8]) {
            call(&mut handshakes, from, false);
        }
        assert!(sources(&handshakes).ends_with(&[ip(1); 8]));
    }

    #[tokio::test]
    async fn a_voter_does_not_wait_in_the_queue_of_the_workers() {
        let mut handshakes = Handshakes::new();
        let worker = call(&mut handshakes, 2, false);
        let _blocked = worker.queue.lock().await;
        assert!(call(&mut handshakes, 1, true).wait().await);
    }
}
