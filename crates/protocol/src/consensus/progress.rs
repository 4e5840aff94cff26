//! The replication state of one follower, and the limits for messages to it.
//!
//! The leader has one `FollowerProgress` for each node to which it replicates. `matched` and `next` are Raft's
//! `matchIndex` and `nextIndex`. At first the leader does not know up to which entry the two logs are equal, so it
//! *probes*: it sends one append and waits for the response. Once the follower accepts one, the leader sends further
//! appends without waiting. An append is *in flight* until it is acknowledged or counts as lost. The *base* of the
//! leader's log is the last entry that it has discarded after a snapshot.
//!
//! Three fields with similar names describe what the leader has observed:
//!
//! * `acked` is a time. Any response advances it, even to a heartbeat, and the lease rests on it.
//! * `took` is a time, too, but a response advances it only if it acknowledges new entries. It shows that the
//!   follower's disk works.
//! * `acknowledged` is an index, the highest value that `matched` has had. `lose_link` restores the committed part.
//!
//! # Invariants
//!
//! * `matched < next`. `matched` falls only when the link to the follower breaks, or when the follower denies an entry
//!   that it has acknowledged.
//! * At most [`APPENDS_MAX`] appends and [`BYTES_MAX`] bytes are in flight, or a single append of any size.
//! * During a probe, at most one append is in flight.

use std::collections::VecDeque;
use std::time::Duration;

use crate::types::{Index, Nanos, NodeId};

/// The replication state of one follower, as the leader knows it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct FollowerProgress {
    /// The follower.
    pub(super) node: NodeId,
    /// The follower's durable log equals the leader's up to here.
    pub(super) matched: Index,
    /// The highest index that it has acknowledged in this epoch, even if it has lost the entries since then.
    acknowledged: Index,
    /// The next entry to send.
    pub(super) next: Index,
    /// The way in which entries are sent to it.
    pub(super) pace: ReplicationMode,
    /// The latest send time of a message that it has answered in this epoch. Zero if there is none.
    pub(super) acked: Nanos,
    /// The promise in that response: the time for which the follower helps no other node to be elected. It is at most
    /// the leader's own election timeout.
    pub(super) promise: Duration,
    /// The time at which it last acknowledged new entries, or began to lack entries that are on the leader's disk.
    /// Without meaning while it lacks none.
    pub(super) took: Nanos,
    /// The commit index that it was last sent.
    pub(super) told: Index,
    /// A client of the follower waits for commits.
    pub(super) is_eager_for_commits: bool,
    /// The appends in flight, oldest first.
    in_flight: VecDeque<InFlight>,
    /// The total size of these appends, in bytes.
    bytes: usize,
}

/// The way in which entries are sent to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum ReplicationMode {
    /// One append at a time, until the leader knows where the logs are equal.
    Probe,
    /// Many appends, without waiting for responses.
    Replicate,
    /// Only heartbeats. The leader no longer has the entries that the follower lacks, and has announced its snapshot.
    Snapshot {
        /// The time of that announcement.
        since: Nanos,
    },
}

/// One append in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct InFlight {
    last: Index,
    sent: Nanos,
    bytes: usize,
}

impl FollowerProgress {
    /// Creates the state of a follower about which nothing is known.
    pub(super) fn new(node: NodeId, next: Index, now: Nanos) -> Self {
        Self {
            node,
            matched: Index(0),
            acknowledged: Index(0),
            next,
            pace: ReplicationMode::Probe,
            acked: Nanos(0),
            promise: Duration::ZERO,
            took: now,
            told: Index(0),
            is_eager_for_commits: false,
            in_flight: VecDeque::new(),
            bytes: 0,
        }
    }

    /// Notes that the appends in flight are lost. Sends again from the first entry that is not known to match. A probe
    /// continues at its position.
    pub(super) fn lose_flight(&mut self) {
        let next = match self.pace {
            ReplicationMode::Probe => self.next,
            ReplicationMode::Replicate | ReplicationMode::Snapshot { .. } => self.matched.next(),
        };
        self.probe_from(next);
    }

    /// Notes that the link to the follower broke. The follower may return with an older disk. Of its acknowledgements
    /// only the committed part still counts, and the rest must be acknowledged again. The next heartbeat names the
    /// committed part, so a follower that has lost it notices (E10 in `docs/internals/rules.md`).
    pub(super) fn lose_link(&mut self, commit: Index) {
        self.matched = self.acknowledged.min(commit);
        if self.matched > Index(0) {
            self.pace = ReplicationMode::Replicate; // The probe then starts right after the committed part.
        }
        self.lose_flight();
    }

    /// Returns true if a refusal of the entry at `index` proves that the follower has lost data. That is so if the
    /// message was sent after the follower had acknowledged the entry.
    pub(super) fn has_lost(&self, index: Index, sent: Nanos) -> bool {
        index <= self.matched && sent > self.took
    }

    /// Notes that the follower has lost data. All entries must be acknowledged again.
    pub(super) fn forget_matched(&mut self) {
        self.matched = Index(0);
    }

    /// Starts a probe at `next`, and forgets the appends in flight.
    pub(super) fn probe_from(&mut self, next: Index) {
        self.pace = ReplicationMode::Probe;
        self.next = next.max(self.matched.next());
        self.in_flight.clear();
        self.bytes = 0;
    }

    /// Notes that the follower was told to fetch the snapshot that ends with `last`.
    pub(super) fn begin_snapshot(&mut self, last: Index, now: Nanos) {
        self.pace = ReplicationMode::Snapshot { since: now };
        self.next = last.next();
        self.in_flight.clear();
        self.bytes = 0;
    }

    /// Notes that the follower holds all entries up to `index`. `base` is the base of the leader's log.
    ///
    /// A follower that needed a snapshot needs it no longer when it holds the entries up to the base. It may have got
    /// there with an older snapshot than the last one that was announced.
    ///
    /// A probe ends when the follower has the entry that the probe carries. The response to a heartbeat proves only
    /// that the entries before the probe match, and not that the follower takes new ones. That is enough only if no
    /// probe is in flight.
    pub(super) fn note_matched(&mut self, index: Index, base: Index, now: Nanos) {
        // During a probe, `next` is the first entry that the probe carries.
        let (matches_before_probe, has_probed_entry) = (index.next() >= self.next, index >= self.next);
        if index > self.matched {
            (self.matched, self.took) = (index, now);
            self.acknowledged = self.acknowledged.max(index);
        }
        self.next = self.next.max(self.matched.next());
        while let Some(oldest) = self.in_flight.front().filter(|oldest| oldest.last <= self.matched) {
            self.bytes -= oldest.bytes;
            self.in_flight.pop_front();
        }
        if matches!(self.pace, ReplicationMode::Snapshot { .. }) && self.matched >= base {
            self.probe_from(self.matched.next());
        } else if self.pace == ReplicationMode::Probe
            && (has_probed_entry || (matches_before_probe && self.in_flight.is_empty()))
        {
            self.pace = ReplicationMode::Replicate;
            self.in_flight.clear();
            self.bytes = 0;
        }
    }

    /// Notes that an append was sent that ends at `last`.
    pub(super) fn note_sent(&mut self, last: Index, bytes: usize, sent: Nanos) {
        self.in_flight.push_back(InFlight { last, sent, bytes });
        self.bytes += bytes;
        if self.pace == ReplicationMode::Replicate {
            self.next = last.next();
        }
    }

    /// Returns true if one more append of `bytes` may be sent.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        match self.pace {
            ReplicationMode::Probe => self.in_flight.is_empty(),
            ReplicationMode::Snapshot { .. } => false,
            ReplicationMode::Replicate if self.in_flight.is_empty() => true,
            ReplicationMode::Replicate => self.in_flight.len() < APPENDS_MAX && self.bytes + bytes <= BYTES_MAX,
        }
    }

    /// Returns true if no append is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Returns true if so few appends are in flight that a new proposal should be sent immediately. This is
    /// unrelated to `is_eager_for_commits`.
    pub(super) fn is_eager(&self) -> bool {
        self.pace == ReplicationMode::Replicate && self.in_flight.len() < EAGER_MAX
    }

    /// Resets the time since which the follower lacks entries, so that it counts as keeping up.
    #[cfg(feature = "mutants")]
    pub(super) fn forget_lateness(&mut self, now: Nanos) {
        self.took = now;
    }

    /// Removes all times of messages, but keeps the fact that the follower has answered.
    #[cfg(feature = "mutants")]
    pub(super) fn forget_time(&mut self) {
        self.acked = self.acked.min(Nanos(1));
        self.in_flight.iter_mut().for_each(|append| append.sent = Nanos(1));
        if let ReplicationMode::Snapshot { since, .. } = &mut self.pace {
            *since = Nanos(1);
        }
    }

    /// Returns true if the follower has answered a message that was sent at most `within` before `now`.
    pub(super) fn was_heard(&self, now: Nanos, within: Duration) -> bool {
        self.acked > Nanos(0) && now <= self.acked + within
    }

    /// Returns true if the follower was heard within this time and also takes new entries. Heartbeats are answered
    /// without the disk, so a response alone does not show that the disk works. The result is false if the follower has
    /// lacked entries up to `durable`, which are on the leader's disk, for that time and has acknowledged none.
    pub(super) fn keeps_up(&self, now: Nanos, within: Duration, durable: Index) -> bool {
        self.was_heard(now, within) && (self.matched >= durable || now <= self.took + within)
    }

    /// Returns the time at which the oldest append in flight was sent.
    pub(super) fn oldest(&self) -> Option<Nanos> {
        self.in_flight.front().map(|oldest| oldest.sent)
    }
}

/// The largest number of appends in flight to one follower.
pub(super) const APPENDS_MAX: usize = 64;
/// The largest number of bytes in flight to one follower.
pub(super) const BYTES_MAX: usize = 384 * 1024;
/// With this many appends in flight, new proposals wait for a response and are then sent together. That gives fewer and
/// larger messages, and a delay of less than one round trip.
const EAGER_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    fn replicating() -> FollowerProgress {
        let mut peer = FollowerProgress::new(NodeId(2), Index(2), Nanos(1));
        peer.note_matched(Index(1), Index(0), Nanos(2));
        assert_eq!(peer.pace, ReplicationMode::Replicate);
        peer
    }

    #[test]
    fn appends_and_bytes_in_flight_are_bounded() {
        let mut peer = replicating();
        let mut sent = 0;
        while peer.has_room(100) {
            sent += 1;
            peer.note_sent(Index(1 + sent), 100, Nanos(1));
        }
        assert_eq!(sent, APPENDS_MAX as u64);
        peer.note_matched(Index(1 + sent), Index(0), Nanos(2));
        assert!(peer.is_idle() && peer.has_room(100), "an answer makes room again");
        peer.note_sent(Index(100), BYTES_MAX - 50, Nanos(2));
        assert!(!peer.has_room(100));
    }

    #[test]
    fn a_single_append_of_any_size_may_leave_alone() {
        let mut peer = replicating();
        assert!(peer.has_room(10 * BYTES_MAX));
        peer.note_sent(Index(2), 10 * BYTES_MAX, Nanos(1));
        assert!(!peer.has_room(1));
    }

    #[test]
    fn a_probe_that_is_answered_late_has_done_its_work_although_a_longer_one_repeats_it() {
        let mut peer = FollowerProgress::new(NodeId(2), Index(2), Nanos(1));
        peer.note_sent(Index(2), 1, Nanos(1));
        peer.lose_flight();
        peer.note_sent(Index(5), 4, Nanos(2));
        peer.note_matched(Index(1), Index(0), Nanos(3));
        assert_eq!(peer.pace, ReplicationMode::Probe, "a heartbeat was answered");
        peer.note_matched(Index(2), Index(0), Nanos(4));
        assert_eq!((peer.pace, peer.next, peer.bytes), (ReplicationMode::Replicate, Index(3), 0));
    }

    #[test]
    fn a_probe_is_alone_until_its_own_place_matches() {
        let mut peer = FollowerProgress::new(NodeId(2), Index(9), Nanos(1));
        peer.note_sent(Index(9), 1, Nanos(1));
        assert!(!peer.has_room(1));
        peer.note_matched(Index(3), Index(0), Nanos(2));
        assert_eq!((peer.pace, peer.matched, peer.next), (ReplicationMode::Probe, Index(3), Index(9)));
        peer.note_matched(Index(9), Index(0), Nanos(2));
        assert_eq!((peer.pace, peer.matched, peer.next), (ReplicationMode::Replicate, Index(9), Index(10)));
    }

    #[test]
    fn what_was_lost_in_flight_is_sent_again_from_what_matches() {
        let mut peer = replicating();
        peer.note_sent(Index(5), 1, Nanos(1));
        assert_eq!(peer.next, Index(6));
        peer.lose_flight();
        assert_eq!((peer.pace, peer.next, peer.is_idle()), (ReplicationMode::Probe, Index(2), true));
    }
}
