//! Heavy entries: another thread applies them, so that consensus continues.
//!
//! An entry is *heavy* if it changes so many records that applying it would delay heartbeats. An example is the end of
//! a session that owns very many keys.
//!
//! 1. The replica adds up the *costs* of the entries that it applies in one step, measured in changed records. The
//!    entry with which the sum exceeds the limit is heavy. So a long series of ordinary entries is interrupted, too.
//! 2. Consensus counts that entry and all later ones as not applied. It still replicates, commits and votes.
//! 3. An [`Errand`], a computation on another thread, applies the entry to a copy of the state. Meanwhile the leader
//!    proposes only urgent commands, such as renewals and decisions of the master.
//! 4. The replica adopts the copy in one step, and continues with the next entry. Another errand frees the old state.
//!
//! Linearizable reads wait for a heavy entry, but sessions are still renewed.
//!
//! # Invariants
//!
//! * One entry is in flight at a time. Until it returns, the state and the history of changes stay as they are.
//! * State, answers, events and changes are the same on either thread. So nodes need not agree on what is heavy.
//! * A heavy entry is committed, so no change of the leader makes its result void.

mod errand;

pub use errand::{AppliedEntry, Errand};

use std::mem;

use super::Replica;
use crate::consensus::{self, Message, ReadMode};
use crate::durable::Entry;
use crate::effects::{Effects, Role};
use crate::types::{Index, Nanos};
use tenure_state::{Command, State};

use errand::ErrandWork;

/// The progress of a replica with heavy entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Heavy {
    /// The greatest cost that the replica applies itself in one step. `None` if the caller runs no errands.
    limit: Option<usize>,
    /// The commit index at the start of the process. The entries up to it are replayed from disk, and never heavy.
    replayed: Index,
    /// The errands that the caller has not taken yet.
    errands: Vec<Errand>,
    /// The result for the next entry, during the step in which it arrives.
    applied: Option<Box<AppliedEntry>>,
    /// The reads that consensus has confirmed in the step that reached the heavy entry. They must wait until it is
    /// applied. Each is given by its *context*, the number under which `Replica::reads` stores its query.
    held_reads: Vec<u64>,
}

impl Heavy {
    /// Returns true if this cost is too much for one step.
    pub(super) fn is_exceeded_by(&self, cost: usize) -> bool {
        self.limit.is_some_and(|limit| cost > limit)
    }

    /// Returns the result for the next entry, if an errand has applied it.
    pub(super) fn take_applied(&mut self) -> Option<Box<AppliedEntry>> {
        self.applied.take()
    }

    /// Keeps a read until the heavy entry is applied.
    pub(super) fn hold_read(&mut self, context: u64) {
        self.held_reads.push(context);
    }

    /// Frees a state that a snapshot has replaced.
    pub(super) fn discard(&mut self, state: State) {
        if self.limit.is_some() {
            self.errands.push(Errand(ErrandWork::FreeState(Box::new(state))));
        }
    }
}

impl Replica {
    /// Makes errands apply the entries that exceed this cost. Call it before the first step, and call
    /// [`Replica::take_errand`] after each step.
    pub fn offload_above(&mut self, cost: usize) {
        (self.heavy.limit, self.heavy.replayed) = (Some(cost), self.consensus.commit());
    }

    /// Returns an errand that the caller must run on another thread. Errands may run in any order.
    pub fn take_errand(&mut self) -> Option<Errand> {
        self.heavy.errands.pop()
    }

    /// Returns the cost of an entry. Entries that are replayed after a restart have no cost, so they are applied
    /// immediately. The node must not serve an older state than its disk holds, for example one in which a revoked
    /// token is still valid.
    pub(super) fn cost_of(&self, entry: &Entry, commands: &[Command]) -> usize {
        if entry.id.index <= self.heavy.replayed {
            return 0;
        }
        self.state.cost_of_all(commands) + entry.payload.command_bytes() / BYTES_PER_RECORD
    }

    /// Gives an entry to an errand, and applies nothing until it returns.
    pub(super) fn apply_in_errand(&mut self, entry: &Entry, commands: Vec<Command>) {
        self.consensus.pause_applying(entry.id.index);
        self.heavy.errands.push(Errand::apply(entry, commands, self.state.clone(), self.change_history.clone()));
    }

    /// Continues with the result of an errand.
    pub(super) fn on_applied(&mut self, now: Nanos, applied: Box<AppliedEntry>, effects: &mut Effects) {
        let held_reads = mem::take(&mut self.heavy.held_reads);
        // The tick makes consensus report the heavy entry as committed again. The code that applies entries then finds
        // this result with `take_applied`, and calls `adopt_applied` instead of applying the entry.
        self.heavy.applied = Some(applied);
        self.consensus.resume_applying();
        self.step_consensus(now, consensus::Input::Tick, effects);

        for context in held_reads {
            let Some(question) = self.reads.get(&context) else { continue };
            // Repeat the read that has waited for the heavy entry. A leader proposes little while applying is paused,
            // so it soon catches up. A follower that is behind another heavy entry might hold the read again and again,
            // so it refuses the read, and the client tries elsewhere.
            // `reads_here` is true if a follower may answer this query from its own state.
            let has_caught_up = !self.consensus.is_applying_paused();
            if self.consensus.role() == Role::Leader || (has_caught_up && self.reads_here(&question.query)) {
                self.step_consensus(now, consensus::Input::Read { context, mode: ReadMode::Lease }, effects);
            } else {
                self.on_dropped(context, consensus::Drop::Behind, effects);
            }
        }
    }

    /// Replaces the state with the one after this entry, and notifies the clients and the master.
    pub(super) fn adopt_applied(&mut self, entry: &Entry, mut applied: Box<AppliedEntry>, effects: &mut Effects) {
        assert_eq!(applied.id, entry.id, "the state has moved on during an errand");

        // Take the errand's state and its history of changed keys. `applied` holds the old ones from here on.
        let newest_change_before = self.change_history.newest();
        mem::swap(&mut self.state, &mut applied.state);
        mem::swap(&mut self.change_history, &mut applied.history);

        // Record the entry's events, and send the answers that the errand has computed to the waiting clients.
        for fact in applied.events.drain(..) {
            self.event_history.record(self.now, entry.time, fact);
        }
        let mut answers = mem::take(&mut applied.answers).into_iter();
        self.answer_commands(entry, &applied.commands, effects, |_, _| answers.next().expect("one for each command"));

        // Pass on the changes: to the monitor that checks them, to the watches of the changed keys, and then to the
        // other waiting queries and the master.
        self.monitor.follow(entry, &applied.changes, effects);
        for subject in self.blocking_queries.watching_any(&applied.keys) {
            self.repeat_watches(&subject, newest_change_before, effects);
        }
        self.publish_changes(entry, &mut applied.changes_beside_keys, effects);

        // Freeing the old state can take long, so another thread does it.
        self.heavy.errands.push(Errand(ErrandWork::FreeEntry(applied)));
    }

    /// Returns true if the message brings entries while too many wait behind a heavy one. It then counts as lost, so
    /// the log of a follower that applies more slowly than its leader stays bounded. Heartbeats always pass.
    pub(super) fn is_too_far_behind(&self, message: &Message) -> bool {
        let has_entries = matches!(message, Message::Append(append) if !append.entries.is_empty());
        if !has_entries || !self.consensus.is_applying_paused() {
            return false;
        }
        let waiting = self.consensus.entries(self.consensus.applied().next()..=self.consensus.commit());
        waiting.len() > UNAPPLIED_MAX
            || waiting.iter().map(|entry| entry.payload.command_bytes()).sum::<usize>() > UNAPPLIED_BYTES_MAX
    }
}

/// The greatest cost that a node applies on the thread of its actors in one step, in changed records. That takes a
/// small part of an election timeout, and far longer than the start of a thread.
pub const HEAVY_COST: usize = 8_192;

/// The number of bytes that count as one changed record, because they are copied and hashed.
const BYTES_PER_RECORD: usize = 1_024;

/// The number of committed entries that may wait behind a heavy one on a follower.
pub(super) const UNAPPLIED_MAX: usize = 16_384;

/// The maximum total size of the committed entries that wait behind a heavy one, in bytes.
const UNAPPLIED_BYTES_MAX: usize = 64 * 1024 * 1024;
