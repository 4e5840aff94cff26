//! The batches that this node must make durable, and how far the disk has done so.
//!
//! All changes of one step, such as a vote or new entries, form one numbered *batch*, which the store writes
//! atomically. A message that depends on these changes names the batch, and is sent only when that is durable.
//!
//! For example, a follower receives entries. `append_entry` adds them to the batch, and `log_pending` returns the
//! number of the batch for which the acknowledgement must wait. When the store has written it, `on_persisted` records
//! that the entries are durable.
//!
//! The methods use these fields of `Consensus`:
//!
//! * `seq`, `durable_seq` and `hard_seq` are the numbers of the newest batch, of the newest durable batch, and of the
//!   last batch that changed the epoch or the vote (`hard`).
//! * `pending` has the batches that are not durable yet, and `unsaved` is the size of their commands in bytes.
//! * `confs` has the configurations (sets of voters and learners) in the log, each with the index of its entry.
//! * On a leader, `peers` has the followers. `peer.matched` is the last index that a follower is known to hold.
//!
//! # Invariants
//!
//! * One counter numbers all batches of a node, including the bootstrap promises.
//! * A batch is confirmed by its number and never by a log index. An entry that was truncated and written again is
//!   durable only with its own batch.

use std::time::Duration;

use crate::durable::{Entry, HardState, Payload, Persist};
use crate::types::{Epoch, Index, Nanos, NodeId};

use super::mutants::{Bug, is_on, is_on_for_votes};
use super::{Consensus, Effect, Role};

/// A batch that is not durable yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PendingBatch {
    /// Its number.
    seq: u64,
    /// The time at which the batch was created.
    at: Nanos,
    /// The log is durable up to here when this batch is. Zero if the batch holds no entries.
    pub(super) last: Index,
    /// The size of its commands, in bytes.
    bytes: usize,
}

impl Consensus {
    /// Creates a batch for data outside of consensus, with a number from the same counter. Returns that number.
    pub fn persist(&mut self, now: Nanos, effects: &mut Vec<Effect>, fill: impl FnOnce(&mut Persist)) -> u64 {
        // This call is a step of its own, which `begin` and `finish` enclose.
        self.begin(now);
        fill(self.batch(effects));
        self.finish(effects);
        self.seq
    }

    /// Returns the batch of this step, and creates it if necessary. A step has at most one batch.
    pub(super) fn batch<'a>(&mut self, effects: &'a mut Vec<Effect>) -> &'a mut Persist {
        // `open` is the index in `effects` of the batch that this step has already created.
        let position = self.open.unwrap_or_else(|| {
            self.seq += 1;
            self.pending.push_back(PendingBatch { seq: self.seq, at: self.now, last: Index(0), bytes: 0 });
            effects.push(Effect::Persist(Persist { seq: self.seq, ..Persist::default() }));
            effects.len() - 1
        });
        self.open = Some(position);
        match &mut effects[position] {
            Effect::Persist(batch) => batch,
            other => unreachable!("the open batch stays where it was put, found {other:?}"),
        }
    }

    /// Sets the epoch and the vote, which Raft calls the hard state.
    pub(super) fn set_hard(&mut self, epoch: Epoch, vote: Option<NodeId>, effects: &mut Vec<Effect>) {
        let old = self.hard;
        self.hard = HardState { epoch, vote };
        let grows = epoch > old.epoch || (epoch == old.epoch && old.vote.is_none());
        assert!(grows || is_on_for_votes(), "a vote is set at most once per epoch: {old:?} to {:?}", self.hard);
        self.batch(effects).hard_state = Some(self.hard);
        self.hard_seq = self.seq;
    }

    /// Adds one entry to the log in memory and to the batch.
    pub(super) fn append_entry(&mut self, entry: Entry, effects: &mut Vec<Effect>) {
        assert!(entry.id.epoch <= self.hard.epoch, "an entry of an epoch that has not begun");
        // A new set of voters is in force as soon as it is appended.
        if let Payload::Config(conf) = &entry.payload {
            self.confs.push((entry.id.index, conf.clone()));
        }
        let is_new_configuration = matches!(entry.payload, Payload::Config(_));
        let bytes = entry.payload.command_bytes();
        self.batch(effects).append.push(entry.clone());
        let batch = self.pending.back_mut().expect("the batch was just opened");
        batch.last = entry.id.index;
        batch.bytes += bytes;
        self.unsaved += bytes;
        self.log.push(entry);
        if is_new_configuration && self.role == Role::Leader {
            // Begin to replicate to the added nodes, and stop replicating to the removed ones.
            self.adjust_peers();
        }
    }

    /// Removes the entry at `from` and all later ones.
    pub(super) fn truncate(&mut self, from: Index, effects: &mut Vec<Effect>) {
        assert!(from > self.commit.index, "a committed entry is never truncated");
        assert!(self.role != Role::Leader, "a leader never truncates its own log");
        self.log.truncate(from);
        self.confs.retain(|(index, _)| *index < from);
        // Pending batches may contain the removed entries, which must not count as durable when these batches are.
        if !is_on(Bug::CountsTruncated) {
            for batch in &mut self.pending {
                batch.last = batch.last.min(Index(from.0 - 1));
            }
        }
        self.batch(effects).truncate_from = Some(from);
    }

    /// Handles the message that all batches up to `seq` are durable.
    pub(super) fn on_persisted(&mut self, seq: u64, effects: &mut Vec<Effect>) {
        let durable_before = self.log.durable();
        while let Some(done) = self.pending.pop_front_if(|batch| batch.seq <= seq) {
            self.unsaved -= done.bytes;
            self.log.note_durable(done.last);
            if done.seq == self.hard_seq {
                // If the disk was slow to store the vote, the election gets more time.
                self.on_vote_durable(self.now.since(done.at));
            }
        }
        // A leader measures for how long each follower has lagged behind the leader's own disk, counting from `took`. A
        // follower that had all durable entries until this moment has not lagged yet, so its count starts here.
        self.peers.iter_mut().filter(|peer| peer.matched >= durable_before).for_each(|peer| peer.took = self.now);
        self.durable_seq = self.durable_seq.max(seq.min(self.seq));

        // Continue whatever has waited for the disk: the installation of a snapshot, an election, or a commit.
        self.note_installed(effects);
        match self.role {
            Role::Candidate => self.count_votes(effects),
            Role::Leader => self.advance_commit(effects),
            _ => {}
        }
    }

    /// Halts this node after a fatal error. It then neither promises nor acknowledges anything.
    pub(super) fn fail(&mut self, why: String, effects: &mut Vec<Effect>) {
        self.drop_reads(effects);
        self.role = Role::Halted;
        self.leader = None;
        effects.push(Effect::Fatal(why));
    }

    /// Removes the times at which batches were created, so that the model checker treats equivalent states as equal.
    #[cfg(feature = "mutants")]
    pub(super) fn forget_batch_times(&mut self) {
        self.pending.iter_mut().for_each(|batch| batch.at = Nanos(1));
    }

    /// Renumbers the batches, so that the last durable one has the number zero. Returns its old number.
    #[cfg(feature = "mutants")]
    pub(super) fn forget_batch_numbers(&mut self) -> u64 {
        let durable = std::mem::take(&mut self.durable_seq);
        self.seq -= durable;
        self.hard_seq = self.hard_seq.saturating_sub(durable);
        self.pending.iter_mut().for_each(|batch| batch.seq -= durable);
        if let Some(install) = &mut self.installing {
            install.count_from(durable);
        }
        durable
    }

    /// Returns the batch that must be durable before a message may reveal this node's epoch or vote. `None` if both are
    /// durable.
    pub(super) fn hard_pending(&self) -> Option<u64> {
        (self.hard_seq > self.durable_seq).then_some(self.hard_seq)
    }

    /// Returns the batch that must be durable before the log up to `index` may be acknowledged. `None` if there is
    /// none.
    pub(super) fn log_pending(&self, index: Index) -> Option<u64> {
        let log = if index <= self.log.durable() {
            None
        } else {
            self.pending.iter().find(|batch| batch.last >= index).map(|batch| batch.seq)
        };
        log.max(self.hard_pending())
    }

    /// Returns the age of the oldest batch that is not durable, or zero if there is none.
    pub(super) fn pending_for(&self) -> Duration {
        self.pending.front().map_or(Duration::ZERO, |oldest| self.now.since(oldest.at))
    }

    /// Returns true if a batch has waited for the disk for an election timeout.
    pub(crate) fn is_disk_stalled(&self, now: Nanos) -> bool {
        now >= self.stalls_at()
    }

    /// Returns the time at which the oldest batch will have waited for one election timeout. The disk then counts as
    /// stalled.
    pub(super) fn stalls_at(&self) -> Nanos {
        self.pending.front().map_or(Nanos::NEVER, |oldest| oldest.at + self.profile.election_timeout)
    }
}
