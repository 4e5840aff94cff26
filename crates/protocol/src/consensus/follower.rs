//! Replication on a follower: it takes log entries from the leader and acknowledges them.
//!
//! This is the receiving side of Raft's AppendEntries. An *append* carries new entries, or none if it is a heartbeat.
//! Its `prev` names the entry before them, which this node must already have. `self.hard` is Raft's hard state: the
//! current epoch and this node's vote. A branch under `is_on(Bug::…)` is a deliberate bug for the simulator to find
//! (see `mutants`), and is never taken in the product.
//!
//! `on_append` checks the epoch, `hear` accepts the sender as the leader, and `take` matches the entries against the
//! log, stores them and responds. With each response, the follower *promises* not to help elect another node for a
//! while, and the leader's lease rests on these promises. If an append contradicts a committed entry, its sender has
//! another history, and `refuse` reports it.
//!
//! # Invariants
//!
//! * Only a conflicting suffix of the log is truncated, and never a committed entry.
//! * The commit index never passes the last entry that the leader has just confirmed.
//! * An acknowledgement is sent only when the acknowledged entries are durable.

use std::time::Duration;

use crate::durable::Entry;
use crate::effects::Role;
use crate::types::{Epoch, Index, LogId, NodeId};

use super::mutants::{Bug, is_on};
use super::{Append, AppendReply, AppendVerdict, Consensus, Effect, Message};

impl Consensus {
    /// Handles log entries or a heartbeat from a leader.
    pub(super) fn on_append(&mut self, from: NodeId, append: Append, effects: &mut Vec<Effect>) {
        if append.epoch < self.hard.epoch {
            // The response carries this node's epoch, so that an outdated leader steps down (E2 in
            // `docs/internals/rules.md`).
            let verdict = AppendVerdict::Rejected { at: append.prev.index, hint: self.log.last() };
            return self.answer(from, &append, verdict, None, effects);
        }
        if !is_well_formed(&append) || self.is_against_witnessed(&append) {
            return;
        }
        if self.hear(from, append.epoch, effects) {
            let (prev, commit) = (append.prev, append.commit);
            self.take(from, append, effects);
            // Even a rejected append tells this node which entries are committed, and that affects its vote. `commit`
            // is only an index, so its epoch is unknown. `prev` has an epoch, so it is noted, too, if it is committed.
            self.note_committed(LogId { epoch: Epoch(0), index: commit });
            if prev.index <= commit {
                self.note_committed(prev);
            }
        }
    }

    /// Notes that a leader has called `entry` committed. Epoch 0 stands for an unknown epoch.
    ///
    /// Suppose that this node's log ends at 5, and the leader calls entry 9 committed. A candidate whose log ends
    /// at 7 is more recent than this node, so Raft's usual rule would grant it the vote, although it lacks a committed
    /// entry. So this node stores in `required` the epoch and the index that a log must reach to hold the entry, and
    /// votes for no candidate whose log does not reach them (E10).
    pub(super) fn note_committed(&mut self, entry: LogId) {
        let is_held = self.log.last().index >= entry.index && self.log.epoch_at(entry.index) >= Some(entry.epoch);
        if entry.index > self.commit.index && !is_held {
            self.required.epoch = self.required.epoch.max(entry.epoch);
            self.required.index = self.required.index.max(entry.index);
        } else if self.required.index <= self.commit.index {
            // This node has caught up, so the usual comparison with its own log is enough again.
            self.required = LogId::default();
        }
    }

    /// Follows a leader of this epoch or a higher one, and renews the promise to it. Returns false if this node has
    /// refused it.
    pub(super) fn hear(&mut self, from: NodeId, epoch: Epoch, effects: &mut Vec<Effect>) -> bool {
        if epoch == self.hard.epoch && self.role == Role::Leader {
            self.refuse(from, format!("it also leads epoch {epoch}"), effects);
            return false;
        }
        self.follow(epoch, Some(from), effects);
        // The promise runs from the time of this contact.
        self.contact = Some((self.now, from));
        // A leader sends only to members of its configuration. So an earlier message that this node is not a member,
        // which `excluded_at` records, was wrong or is outdated.
        self.excluded_at = Index(0);
        self.witnessed.behind.clear();
        // `waived` is set while the last leader is believed to be dead. A leader is evidently alive, so the election
        // timeout starts anew.
        (self.waived, self.election_grace) = (false, Duration::ZERO);
        self.deadline = self.draw_deadline();
        true
    }

    /// Handles an append from the leader. Truncates the log only at a conflicting entry, and replies when the new
    /// entries are durable (R1 to R5).
    fn take(&mut self, from: NodeId, mut append: Append, effects: &mut Vec<Effect>) {
        let end = Index(append.prev.index.0 + append.entries.len() as u64);

        // Cut off the entries that lie before the beginning of this node's log.
        if !is_on(Bug::DeniesForgotten) && !self.skip_covered(&mut append) {
            // The whole append lies before the beginning of this node's log, so a snapshot covers it. The response
            // acknowledges no more than what is committed and on this node's disk (F18).
            let known = self.commit.index.min(self.log.durable());
            return self.answer(from, &append, AppendVerdict::Matched(known), None, effects);
        }

        // This node must have the entry `prev`, with the same epoch.
        let held = self.log.epoch_at(append.prev.index);
        if held != Some(append.prev.epoch) && !(held.is_some() && is_on(Bug::TrustsPlaces)) {
            return self.reject(from, &append, effects);
        }

        // Store the entries. The log is known to match the leader's only up to `end`, so nothing later is committed.
        if !self.take_entries(from, &mut append.entries, effects) {
            return;
        }
        let confirmed = if is_on(Bug::CommitsUnverified) { self.log.last().index } else { end };
        self.commit_to(append.commit.min(confirmed));
        // `log_pending` returns the batch of disk writes, if any, that makes the log durable up to `end`.
        let after = if is_on(Bug::AcksUnsynced) { self.hard_pending() } else { self.log_pending(end) };
        self.answer(from, &append, AppendVerdict::Matched(end), after, effects);
    }

    /// Refuses an append that does not match, and tells the leader where the logs may still be equal (R2).
    fn reject(&mut self, from: NodeId, append: &Append, effects: &mut Vec<Effect>) {
        if append.prev.index <= self.commit.index {
            let why = format!("its log conflicts with the committed entry {}", append.prev.index);
            return self.refuse(from, why, effects);
        }
        // `agreement` returns the last entry up to which the two logs can still match, judging by their epochs.
        let hint = self.log.agreement(append.prev.index, append.prev.epoch);
        let verdict = AppendVerdict::Rejected { at: append.prev.index, hint };
        self.answer(from, append, verdict, None, effects);
    }

    /// Skips the entries that match, truncates the log at the first conflict, and appends the rest (R3). Returns false
    /// if this node has refused the sender.
    fn take_entries(&mut self, from: NodeId, entries: &mut Vec<Entry>, effects: &mut Vec<Effect>) -> bool {
        let matching = |entry: &&Entry| self.log.epoch_at(entry.id.index) == Some(entry.id.epoch);
        let matching = entries.iter().take_while(matching).count();
        let held = |entry: &Entry| self.log.from(entry.id.index).first().and_then(|held| held.payload.nonce());
        if let Some(entry) = entries[..matching].iter().find(|entry| entry.payload.nonce() != held(entry)) {
            self.refuse(from, format!("another leader has begun epoch {}", entry.id.epoch), effects);
            return false;
        }
        let skip = if is_on(Bug::TruncatesAlways) { 0 } else { matching };
        let Some(first) = entries.get(skip) else { return true };
        let first = first.id;
        if first.index <= self.log.last().index {
            if first.index <= self.commit.index {
                self.refuse(from, format!("its entry {first} would replace a committed one"), effects);
                return false;
            }
            self.truncate(first.index, effects);
        }
        for entry in entries.drain(skip..) {
            // Checked here too, because an invalid message from a peer must not cause a panic.
            if entry.time < self.log.last_time() {
                self.refuse(from, format!("its entry {} has an earlier time than the one before", entry.id), effects);
                return false;
            }
            self.append_entry(entry, effects);
        }
        true
    }

    /// Raises the commit index to `index`. The commit index never falls (R4).
    pub(super) fn commit_to(&mut self, index: Index) {
        if index > self.commit.index {
            self.commit = self.log.id_at(index).expect("committed past the end of the log");
        }
    }

    /// Responds to an append. `after` is the number of a batch of disk writes that must be durable before the response
    /// is sent. The response also waits until this node's epoch and vote are durable.
    fn answer(
        &self,
        to: NodeId,
        append: &Append,
        verdict: AppendVerdict,
        after: Option<u64>,
        effects: &mut Vec<Effect>,
    ) {
        // The leader measures the promise from `sent`, the time of the append by its own clock. `is_eager` asks it to
        // report each commit immediately, because a client of this node waits for one.
        let (sent, promise) = (append.sent, self.profile.promise);
        let reply = AppendReply { epoch: self.hard.epoch, verdict, sent, promise, is_eager: self.is_eager };
        let after = after.max(self.hard_pending());
        effects.push(Effect::Send { to, message: Message::AppendReply(reply), after });
    }
}

/// The highest valid log index. A higher one in a message would make sums overflow.
pub(crate) const INDEX_MAX: u64 = 1 << 62;

/// Returns true if the entries follow `prev` and each other without a gap, and a leader of that epoch can have written
/// them in this order.
fn is_well_formed(append: &Append) -> bool {
    let mut last = append.prev;
    for entry in &append.entries {
        if entry.id.index.0 != last.index.0.saturating_add(1) || entry.id.epoch < last.epoch {
            return false;
        }
        last = entry.id;
    }
    last.epoch <= append.epoch && append.prev.index.0 <= INDEX_MAX
}
