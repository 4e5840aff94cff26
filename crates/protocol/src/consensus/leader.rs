//! Replication on the leader: it writes log entries, sends them to the followers and commits them.
//!
//! A write takes this path: `on_propose` appends an entry, `send_entries` sends it to a follower, `on_append_reply`
//! notes that the follower holds it, and `advance_commit` commits it once a quorum does. `report_commit` then tells the
//! followers.
//!
//! The leader keeps a record of each follower in `peers`, and the parameter `at` is an index into that list:
//!
//! * `pace` is the mode. The leader first *probes* with one append at a time, until it has found where the two logs
//!   agree. It then streams entries without waiting for responses (`Replicate`). A follower needs a snapshot instead if
//!   it lacks the *base*, the entry before the start of the leader's log.
//! * `next` is the next entry to send, and `matched` is the last entry that the follower is known to hold durably.
//! * `told` is the commit index that the follower was last sent.
//! * `oldest()` is the time at which the oldest unanswered append was sent. `lose_flight()` counts the unanswered
//!   appends as lost, so that they are sent again.
//!
//! `self.hard` is Raft's hard state: the current epoch and this node's vote. Codes such as R7 refer to
//! `docs/internals/rules.md`.
//!
//! # Invariants
//!
//! * Only an entry of the leader's own epoch is committed by counting replicas. Older entries are committed with it
//!   (Raft dissertation, section 3.6.2).
//! * The leader counts its own log only as far as it is on its own disk.
//! * The data in flight to one follower is bounded. So is the uncommitted part of the log, and the part that the
//!   leader's own disk lacks.

use bytes::Bytes;

use std::time::Duration;

use crate::durable::{Entry, Payload};
use crate::effects::Role;
use crate::types::{ClusterTime, Epoch, Index, LogId, Nanos, NodeId};

use super::mutants::{Bug, is_on};
use super::progress::{BYTES_MAX, FollowerProgress, ReplicationMode};
use super::{Append, AppendReply, AppendVerdict, Consensus, Drop, Effect, Message, quorum};

impl Consensus {
    /// Appends one entry, if this node leads the epoch in which it was proposed (F7), and not too much is uncommitted
    /// or waits for this node's disk.
    pub(super) fn on_propose(&mut self, context: u64, epoch: Epoch, payload: Bytes, effects: &mut Vec<Effect>) {
        // This is the hard limit, which includes the space for urgent commands. A single entry of any size passes.
        let exceeds = |held: usize, limit: usize| held > 0 && held + payload.len() > limit + URGENT_MAX;
        let is_full = exceeds(self.uncommitted, UNCOMMITTED_MAX) || exceeds(self.unsaved, UNSAVED_MAX);
        let why = self.refuses_proposals(epoch).or(is_full.then_some(Drop::Busy));
        if let Some(why) = why {
            return effects.push(Effect::Dropped { context, why });
        }
        self.uncommitted += payload.len();
        let id = self.write(Payload::Commands(payload), effects);
        effects.push(Effect::Accepted { context, id });
        self.send_all(effects);
    }

    /// Returns true if the log accepts proposals that are not urgent.
    pub(crate) fn has_room(&self) -> bool {
        self.uncommitted < UNCOMMITTED_MAX && self.unsaved < UNSAVED_MAX
    }

    /// Returns the reason why a proposal of `epoch` cannot be appended, or `None` if it can.
    pub(super) fn refuses_proposals(&self, epoch: Epoch) -> Option<Drop> {
        match self.role {
            Role::Leader if epoch != self.hard.epoch => Some(Drop::Epoch),
            Role::Leader => self.transfer.is_some().then_some(Drop::HandOver),
            _ => Some(Drop::NotLeader),
        }
    }

    /// Sends new entries immediately to the followers with few appends in flight. The others get them in larger
    /// messages later.
    pub(super) fn send_all(&mut self, effects: &mut Vec<Effect>) {
        for at in 0..self.peers.len() {
            if self.peers[at].is_eager() {
                self.send_entries(at, effects);
            }
        }
    }

    /// Appends one entry of this epoch with the current cluster time.
    pub(super) fn write(&mut self, payload: Payload, effects: &mut Vec<Effect>) -> LogId {
        let id = LogId { epoch: self.hard.epoch, index: self.log.last().index.next() };
        let time = self.cluster_time(self.now).max(self.log.last_time());
        self.append_entry(Entry { id, time, payload }, effects);
        id
    }

    /// Resets what this leader knows about its followers, after it was elected (E6).
    pub(super) fn reset_peers(&mut self) {
        self.tell_at = Nanos::NEVER;
        self.peers.clear();
        self.adjust_peers();
        if is_on(Bug::LeaseFromWinning) {
            for peer in &mut self.peers {
                (peer.acked, peer.promise) = (self.now, self.profile.promise);
            }
        }
    }

    /// Sends a heartbeat to every follower. New entries replace the heartbeat, unless earlier entries are unanswered
    /// for a heartbeat interval. Their answers may wait for a slow disk, and a slow disk of a follower must not depose
    /// the leader.
    pub(super) fn heartbeat_all(&mut self, effects: &mut Vec<Effect>) {
        self.heartbeat_due = self.now + self.profile.heartbeat;
        for at in 0..self.peers.len() {
            let is_late = self.peers[at].oldest().is_some_and(|sent| sent + self.profile.heartbeat <= self.now);
            let is_probe = self.peers[at].pace == ReplicationMode::Probe;
            // An unanswered probe may have been lost, and blocks all further appends. So it is sent again.
            if is_late && is_probe && self.may_resend(at, self.peers[at].next) {
                self.peers[at].lose_flight();
            }
            let peer = &self.peers[at];
            // A late append may be waiting for the follower's disk, so it needs an additional heartbeat. The exception
            // is a probe without entries, which is answered like a heartbeat.
            let waits_for_disk = is_late && (!is_probe || peer.next <= self.log.last().index);
            if !self.send_entries(at, effects) || waits_for_disk {
                self.send_heartbeat(at, effects);
            }
        }
        // During a leadership transfer, tell the target to start its election if it has caught up.
        self.send_timeout_now_if_ready(effects);
    }

    /// Returns true if the entry at `first` has been in flight long enough to be sent again. It may only be waiting for
    /// the follower's disk, so a large entry is repeated at the same rate in bytes as a small probe.
    fn may_resend(&self, at: usize, first: Index) -> bool {
        let bytes = if first > self.log.base().index { self.log.from(first).first().map_or(0, size) } else { 0 };
        let heartbeats = u32::try_from(bytes / PROBE_BYTES_MAX).unwrap_or(u32::MAX).min(RESEND_HEARTBEATS_MAX);
        self.peers[at].oldest().is_none_or(|sent| sent + self.profile.heartbeat * heartbeats <= self.now)
    }

    /// Sends as many entries as the limits allow, or announces the snapshot if the follower needs one. Returns true if
    /// it sent an append.
    fn send_entries(&mut self, at: usize, effects: &mut Vec<Effect>) -> bool {
        let mut has_sent = false;
        if matches!(self.peers[at].pace, ReplicationMode::Snapshot { .. })
            || self.peers[at].next <= self.log.base().index
        {
            self.announce(at, effects);
            return false;
        }
        while let Some((prev, entries)) = self.next_entries(at) {
            let bytes = entries.iter().map(size).sum();
            let last = Index(prev.index.0 + entries.len() as u64);
            self.peers[at].note_sent(last, bytes, self.now);
            self.send_append(at, prev, entries, effects);
            has_sent = true;
        }
        has_sent
    }

    /// Returns the next entries for a follower and the position before them. A probe may have no entries. Returns
    /// `None` if there is nothing to send or too much is in flight.
    fn next_entries(&self, at: usize) -> Option<(LogId, Vec<Entry>)> {
        let peer = &self.peers[at];
        let waiting = self.log.from(peer.next);
        let is_probe = peer.pace == ReplicationMode::Probe;
        if waiting.is_empty() && !is_probe {
            return None;
        }
        let first_bytes = waiting.first().map_or(0, size);
        if !peer.has_room(first_bytes) {
            return None;
        }
        let mut bytes = 0;
        let message_max = if is_probe { PROBE_BYTES_MAX } else { MESSAGE_BYTES_MAX };
        let fits = |entry: &&Entry| {
            bytes += size(entry);
            // `bytes` equals the size of the entry only for the first one, which always fits. Further entries must fit
            // into the message, and into the limits on the data in flight to this follower.
            bytes == size(entry) || (bytes <= message_max && peer.has_room(bytes) && bytes <= BYTES_MAX)
        };
        let count = waiting.iter().take(MESSAGE_ENTRIES_MAX).take_while(fits).count();
        let prev = Index(peer.next.0 - 1);
        let prev = self.log.id_at(prev).expect("what follows the base can be sent; the rest needs a snapshot");
        Some((prev, waiting[..count].to_vec()))
    }

    /// Sends a heartbeat with the commit index. It names as the previous entry (`prev`) one that the follower is known
    /// to hold (F17).
    fn send_heartbeat(&mut self, at: usize, effects: &mut Vec<Effect>) {
        let prev = self.log.id_at(self.peers[at].matched).unwrap_or_default();
        self.send_append(at, prev, Vec::new(), effects);
    }

    fn send_append(&mut self, at: usize, prev: LogId, entries: Vec<Entry>, effects: &mut Vec<Effect>) {
        let peer = &mut self.peers[at];
        peer.told = self.commit.index.min(Index(prev.index.0 + entries.len() as u64)).max(peer.told);
        let append = Append { epoch: self.hard.epoch, prev, entries, commit: self.commit.index, sent: self.now };
        // The message leaves only after the disk write that makes this node's epoch and vote durable.
        let (to, after) = (peer.node, self.hard_pending());
        effects.push(Effect::Send { to, message: Message::Append(append), after });
    }

    /// Handles the response of a follower to an append (R6).
    pub(super) fn on_append_reply(&mut self, from: NodeId, reply: &AppendReply, effects: &mut Vec<Effect>) {
        if reply.epoch > self.hard.epoch {
            return self.follow(reply.epoch, None, effects);
        }
        if reply.epoch < self.hard.epoch || self.role != Role::Leader || reply.sent > self.now {
            return;
        }
        let Some(at) = self.peers.iter().position(|peer| peer.node == from) else { return };
        self.note_ack(at, reply);
        match reply.verdict {
            AppendVerdict::Matched(index) if index > self.log.last().index => {}
            AppendVerdict::Matched(index) => self.on_matched(at, index, reply.sent, effects),
            AppendVerdict::Rejected { at: rejected_at, hint } => {
                self.on_rejected(at, rejected_at, hint, reply.sent, effects)
            }
        }
    }

    /// Notes the promise in a response (L1). A rejection also counts, because the follower renewed its promise too. The
    /// promise is capped at this node's election timeout: it is always safe to count on less than the follower has
    /// promised.
    fn note_ack(&mut self, at: usize, reply: &AppendReply) {
        let sent = if is_on(Bug::LeaseFromReceipt) { self.now } else { reply.sent };
        let peer = &mut self.peers[at];
        peer.is_eager_for_commits = reply.is_eager;
        if sent > peer.acked {
            peer.acked = sent;
            peer.promise = reply.promise.min(self.profile.election_timeout);
        }
    }

    /// Handles the response that a follower's log equals this one up to `index`. `sent` is the time at which the leader
    /// sent the message that the follower responds to.
    fn on_matched(&mut self, at: usize, index: Index, sent: Nanos, effects: &mut Vec<Effect>) {
        let timeout = self.profile.heartbeat * 2;
        let base = self.log.base().index;
        let peer = &mut self.peers[at];
        let has_advanced = index > peer.matched;
        peer.note_matched(index, base, self.now);
        // The oldest append in flight counts as lost if the follower has responded to a later message, and has still
        // not acknowledged that append after two heartbeat intervals.
        let is_lost = peer.oldest().is_some_and(|oldest| sent >= oldest && oldest + timeout < self.now);
        let (node, first) = (peer.node, peer.matched.next());
        if is_lost && peer.pace == ReplicationMode::Replicate && self.may_resend(at, first) {
            self.peers[at].lose_flight();
        }
        if has_advanced {
            self.advance_commit(effects);
        }
        // A commit may have completed a configuration change. Then the list of followers has changed, or this node no
        // longer leads.
        if self.peers.get(at).is_some_and(|peer| peer.node == node) {
            self.send_entries_or_commit(at, effects);
            self.send_timeout_now_if_ready(effects);
        }
    }

    /// Handles the response that a follower's log differs from this one at `rejected_at`, and probes an earlier
    /// position. `hint` is the last entry at which the follower thinks that the logs may agree.
    fn on_rejected(&mut self, at: usize, rejected_at: Index, hint: LogId, sent: Nanos, effects: &mut Vec<Effect>) {
        let peer = &mut self.peers[at];
        let has_lost = peer.has_lost(rejected_at, sent);
        // The rejection is stale if the follower has matched this entry since, or if it is not for the current probe.
        let is_stale = match peer.pace {
            ReplicationMode::Replicate => rejected_at <= peer.matched,
            ReplicationMode::Probe => rejected_at.0 != peer.next.0 - 1,
            ReplicationMode::Snapshot { .. } => false,
        };
        // `has_lost` means that the follower lacks an entry that it had acknowledged before this message was sent.
        if has_lost {
            peer.forget_matched();
        } else if is_stale {
            return;
        }
        let hinted = hint.index.min(Index(rejected_at.0.saturating_sub(1)));
        if self.snapshot.is_some() && hinted < self.log.base().index {
            // The logs differ before the first entry that this leader holds. The probe will find that the follower
            // needs a snapshot.
            self.peers[at].probe_from(hinted.next());
        } else {
            // Skip the entries of later epochs than the hint's, because the follower cannot hold them.
            let agreed = self.log.agreement(hinted, hint.epoch);
            self.peers[at].probe_from(agreed.index.next());
        }
        self.send_entries_or_commit(at, effects);
    }

    /// Sends waiting entries. If there are none, makes sure that the follower learns the new commit index.
    fn send_entries_or_commit(&mut self, at: usize, effects: &mut Vec<Effect>) {
        if !self.send_entries(at, effects) {
            self.report_commit(at, effects);
        }
    }

    /// Sends the commit index to the followers that have not received it with an append.
    pub(super) fn tell_commit(&mut self, effects: &mut Vec<Effect>) {
        self.tell_at = Nanos::NEVER;
        for at in 0..self.peers.len() {
            if self.lacks_commit_index(at) {
                self.send_heartbeat(at, effects);
            }
        }
    }

    /// Tells a follower that `index` is committed, if it holds that entry and does not know it yet. The follower is
    /// about to wait for it.
    pub(super) fn tell_commit_to(&mut self, node: NodeId, index: Index, effects: &mut Vec<Effect>) {
        let awaits = |peer: &FollowerProgress| peer.node == node && peer.told < index.min(peer.matched);
        if let Some(at) = self.peers.iter().position(awaits) {
            self.send_heartbeat(at, effects);
        }
    }

    /// Tells a follower the commit index: immediately if one of its clients waits for commits, and otherwise soon.
    fn report_commit(&mut self, at: usize, effects: &mut Vec<Effect>) {
        if !self.lacks_commit_index(at) {
            return;
        }
        if self.peers[at].is_eager_for_commits {
            self.send_heartbeat(at, effects);
        } else {
            self.tell_soon();
        }
    }

    /// Makes sure that `tell_commit` runs within a fraction of a heartbeat interval.
    fn tell_soon(&mut self) {
        self.tell_at = self.tell_at.min(self.now + self.profile.heartbeat / COMMIT_DELAY_DIVISOR);
    }

    fn lacks_commit_index(&self, at: usize) -> bool {
        let peer = &self.peers[at];
        peer.pace == ReplicationMode::Replicate && peer.is_idle() && peer.told < self.commit.index.min(peer.matched)
    }

    /// Commits the entries that are durable on a quorum, if the last of them is of this epoch (R7).
    pub(super) fn advance_commit(&mut self, effects: &mut Vec<Effect>) {
        let own = if is_on(Bug::CountsUnsynced) { self.log.last().index } else { self.log.durable() };
        let index = Index(self.reached(own.0, |peer| peer.matched.0));
        let is_of_this_epoch = self.log.epoch_at(index) == Some(self.hard.epoch);
        if index <= self.commit.index || !(is_of_this_epoch || is_on(Bug::CommitsOldEpochs)) {
            return;
        }

        // The committed commands stop counting against `UNCOMMITTED_MAX`.
        for entry in self.log.range(self.commit.index.next(), index) {
            if let (Payload::Commands(bytes), true) = (&entry.payload, entry.id.epoch == self.hard.epoch) {
                self.uncommitted -= bytes.len();
            }
        }
        // Clients and nodes may wait for a new leader or a new configuration, so these commits are reported
        // immediately.
        let is_urgent = self.log.range(self.commit.index.next(), index).iter().any(is_epoch_or_config);

        // Measure how long the oldest of these entries has waited for its commit.
        if let Some(time) = self.log.time_at(self.commit.index.next()) {
            self.health.last_commit_time = Duration::from_millis(self.cluster_time(self.now).0.saturating_sub(time.0));
            // The followers have completed this commit without the leader's disk, so it shows the speed of their disks.
            if index > own {
                self.health.commit_time = self.health.last_commit_time;
            }
        }

        self.commit_to(index);
        if is_urgent {
            self.tell_commit(effects);
        } else {
            (0..self.peers.len()).for_each(|at| self.report_commit(at, effects));
        }
        // If a change of the configuration was committed, take its next step.
        self.follow_up_change(effects);
    }

    /// Handles a broken link to a follower. Messages in flight are lost, and uncommitted entries must be acknowledged
    /// again (R10).
    pub(super) fn on_unreachable(&mut self, node: NodeId) {
        let commit = if is_on(Bug::TrustsLostLinks) { Index(u64::MAX) } else { self.commit.index };
        if let Some(peer) = self.peers.iter_mut().find(|peer| peer.node == node) {
            peer.lose_link(commit);
        }
    }

    /// Returns the replicated time. On a leader it continues from the last entry before its election (F10). On other
    /// nodes it is the time of the last entry.
    #[must_use]
    pub fn cluster_time(&self, now: Nanos) -> ClusterTime {
        match self.role {
            Role::Leader => self.time_base + now.since(self.elected_at),
            _ => self.log.last_time(),
        }
    }

    /// Moves the replicated time of a leader forward, for tests. The lease and the timers use the local clock.
    pub fn skip_time(&mut self, duration: Duration) {
        self.time_base = self.time_base + duration;
    }

    /// Returns the greatest value that a quorum has reached. `own` is the value of this node.
    pub(super) fn reached(&self, own: u64, value: impl Fn(&FollowerProgress) -> u64) -> u64 {
        let of = |node: NodeId| {
            if node == self.node {
                return own;
            }
            self.peers.iter().find(|peer| peer.node == node).map_or(0, &value)
        };
        let Some(conf) = self.conf() else { return 0 };
        // `bent` distorts the configuration if a deliberate bug is switched on.
        #[cfg(feature = "mutants")]
        let conf = &self.bent(conf);
        quorum::reached(conf, of)
    }
}

/// Returns true if an entry begins an epoch or changes the configuration.
fn is_epoch_or_config(entry: &Entry) -> bool {
    !matches!(entry.payload, Payload::Commands(_))
}

/// Returns the size of an entry for the limits on data in flight, in bytes.
fn size(entry: &Entry) -> usize {
    let body = match &entry.payload {
        Payload::Commands(bytes) => bytes.len(),
        Payload::Noop | Payload::Opening(_) => 0,
        Payload::Config(conf) => 8 * quorum::members(conf).len(),
    };
    body + ENTRY_OVERHEAD
}

/// A new commit index is sent with the next append, or alone after this fraction of a heartbeat interval. Under load
/// this halves the messages per write, and no follower learns of a commit later than that.
const COMMIT_DELAY_DIVISOR: u32 = 16;
/// The largest number of entries in one message.
const MESSAGE_ENTRIES_MAX: usize = 512;
/// The largest size of the entries in one message, in bytes. A single entry may be larger.
const MESSAGE_BYTES_MAX: usize = 256 * 1024;
/// The largest size of the entries in a probe, in bytes. A single entry may be larger. Probes are small because they
/// are sent again and again to a follower whose disk hangs.
const PROBE_BYTES_MAX: usize = 16 * 1024;
/// The longest wait before a large entry is sent again, in heartbeat intervals.
const RESEND_HEARTBEATS_MAX: u32 = 64;
/// The largest size of uncommitted commands, in bytes. No-ops and entries of earlier leaders do not count.
const UNCOMMITTED_MAX: usize = 8 * 1024 * 1024;
/// The largest size of commands that wait for the leader's own disk, in bytes. They can be committed already, if a
/// quorum of other disks is faster. It is far below the limit at which the store fails.
const UNSAVED_MAX: usize = 128 * 1024 * 1024;
/// Additional space for urgent commands, in bytes. Callers check [`Consensus::has_room`] before they propose anything
/// else.
const URGENT_MAX: usize = 8 * 1024 * 1024;
/// The size of an entry without its commands: position, time and framing, in bytes.
const ENTRY_OVERHEAD: usize = 48;
