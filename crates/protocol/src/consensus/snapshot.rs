//! Snapshots and the log: the removal of old entries, and the installation of a snapshot on a follower that needs them.
//!
//! The consensus core handles only the description of a snapshot, [`SnapMeta`]. The image of the state travels between
//! replicas in other messages, chunk by chunk. The caller tells the core when an image is *staged*: completely
//! received, but not installed yet. The *base* of the log is the entry before the first one that it still holds.
//!
//! Suppose that a follower was down while the leader removed the entries that it needs. The leader announces its
//! snapshot (`announce`), and the follower asks its caller to fetch the image (`on_snapshot`). When the image is
//! staged, the follower writes the installation to disk as one *batch* of writes (`on_staged`). When that batch is
//! durable, the snapshot replaces the state (`note_installed`).
//!
//! A message with `after` is sent only when that batch is durable. `hard` is this node's persisted epoch and vote, and
//! `hard_pending` returns the batch that is still writing them, if there is one. Like a reply to an append, each reply
//! here supports the leader's lease: it echoes the leader's time `sent`, and has the `promise`, the time from then on
//! in which this node helps no other node to be elected.
//!
//! # Invariants
//!
//! * `base <= snapshot.last <= applied`: entries are removed only if a durable snapshot covers them (F16).
//! * The installation of a snapshot and all its changes to the log are one batch (S3 in `docs/internals/rules.md`). It
//!   is neither counted nor acknowledged before that batch is durable. Until then this node applies nothing and starts
//!   no election.
//! * A snapshot at or below the commit index changes nothing.

use std::time::Duration;

use crate::durable::{Payload, SnapMeta};
use crate::effects::Role;
use crate::types::{Index, LogId, Nanos, NodeId};

use super::follower::INDEX_MAX;
use super::mutants::{Bug, is_on};
use super::progress::ReplicationMode;
use super::{Append, AppendReply, AppendVerdict, Consensus, Effect, Message, Snapshot, SnapshotReply};

/// The installation of a snapshot, until it is durable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Installing {
    /// The number of its batch.
    seq: u64,
    meta: SnapMeta,
}

impl Installing {
    /// Renumbers the batch for the model checker, after [`Consensus::forget_steps`].
    #[cfg(feature = "mutants")]
    pub(super) fn count_from(&mut self, seq: u64) {
        self.seq -= seq;
    }
}

impl Consensus {
    /// Returns the description of a snapshot of the state as it is applied now.
    #[must_use]
    pub fn snap_meta(&self) -> Option<SnapMeta> {
        let at = if is_on(Bug::NamesCommit) { self.commit.index } else { self.applied };
        let (last, time) = (self.log.id_at(at)?, self.log.time_at(at)?);
        // `confs` has the configurations of voters, each with the index at which it begins.
        let conf = self.confs.iter().rev().find(|(since, _)| *since <= at).map(|(_, conf)| conf.clone())?;
        Some(SnapMeta { last, time, conf })
    }

    /// Returns the last entry that this node's durable snapshot covers.
    #[must_use]
    pub fn snapshot(&self) -> Option<LogId> {
        self.snapshot.as_ref().map(|meta| meta.last)
    }

    /// Returns true if a snapshot is being installed and is not durable yet.
    #[must_use]
    pub fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    /// Notes that a snapshot of this node is durable. Removes the log entries that it covers, except for the last
    /// `trailing` ones. With these, a follower that is a little behind does not need a whole snapshot (S1).
    pub(super) fn on_saved(&mut self, meta: SnapMeta, trailing: u64, effects: &mut Vec<Effect>) {
        if self.snapshot().is_some_and(|held| held.index >= meta.last.index) || self.installing.is_some() {
            return;
        }
        assert!(meta.last.index <= self.applied, "a snapshot of what is not applied");
        let end = if is_on(Bug::CutsUnsaved) { self.applied } else { meta.last.index };
        let new_base = Index(end.0.saturating_sub(trailing));
        self.snapshot = Some(meta);
        if new_base <= self.log.base().index || self.role == Role::Halted {
            return;
        }
        let base = self.log.id_at(new_base).expect("what was applied and not forgotten is held");
        self.batch(effects).compact_to = Some(base);
        self.log.compact(base);
        // The newest configuration that begins at or before the base is still needed. Older ones are not.
        let old = self.confs.iter().rposition(|(since, _)| *since <= new_base).unwrap_or(0);
        self.confs.drain(..old);
    }

    /// Announces the snapshot to a follower that needs entries from before the base. This is repeated once per election
    /// timeout. `at` is the index of the follower in `peers`.
    pub(super) fn announce(&mut self, at: usize, effects: &mut Vec<Effect>) {
        let Some(meta) = self.snapshot.clone() else { return };
        let peer = &mut self.peers[at];
        // The follower is in this mode from the last announcement on.
        if let ReplicationMode::Snapshot { since, .. } = peer.pace
            && self.now < since + self.profile.election_timeout
        {
            return;
        }
        peer.begin_snapshot(meta.last.index, self.now);
        let (to, after) = (peer.node, self.hard_pending());
        let message = Message::Snapshot(Box::new(Snapshot { epoch: self.hard.epoch, meta, sent: self.now }));
        effects.push(Effect::Send { to, message, after });
    }

    /// Handles the announcement of a leader's snapshot, which this node needs because the leader no longer has the log
    /// entries.
    pub(super) fn on_snapshot(&mut self, from: NodeId, snapshot: Snapshot, effects: &mut Vec<Effect>) {
        let Snapshot { epoch, meta, sent } = snapshot;
        if epoch < self.hard.epoch {
            // The sender is an outdated leader. The rejection tells it the newer epoch.
            let verdict = AppendVerdict::Rejected { at: Index(0), hint: self.log.last() };
            let (epoch, promise, is_eager) = (self.hard.epoch, self.profile.promise, self.is_eager);
            let message = Message::AppendReply(AppendReply { epoch, verdict, sent, promise, is_eager });
            return effects.push(Effect::Send { to: from, message, after: self.hard_pending() });
        }
        if meta.last.epoch > epoch || !is_sound(&meta) || self.excludes_witnessed(meta.last) {
            return;
        }
        // `hear` accepts the sender as the leader of this epoch, if it can.
        if !self.hear(from, epoch, effects) {
            return;
        }

        // A snapshot covers only committed entries. So this node must not vote for a candidate that lacks them.
        self.note_committed(meta.last);
        if meta.last.index > self.commit.index {
            // `on_staged` responds to this announcement when the image has arrived.
            self.fetching = Some((from, epoch, sent));
            return effects.push(Effect::Fetch { from, meta });
        }
        // This node has already committed all that the snapshot covers, so it needs no image.
        if self.log.epoch_at(meta.last.index).is_some_and(|held| held != meta.last.epoch) {
            let why = format!("its snapshot at {} conflicts with the committed log", meta.last);
            return self.refuse(from, why, effects);
        }
        let known = self.commit.index.min(self.log.durable());
        self.answer_snapshot(from, known, sent, effects);
    }

    /// Tells the leader that this node has the log up to `index`, once that is durable. `sent` echoes the time in the
    /// leader's announcement.
    fn answer_snapshot(&self, to: NodeId, index: Index, sent: Nanos, effects: &mut Vec<Effect>) {
        let (epoch, promise): (_, Duration) = (self.hard.epoch, self.profile.promise);
        let message = Message::SnapshotReply(SnapshotReply { epoch, index, sent, promise });
        effects.push(Effect::Send { to, message, after: self.log_pending(index) });
    }

    /// Installs a snapshot whose image is staged, unless this node has committed its entries in the meantime (S3).
    pub(super) fn on_staged(&mut self, meta: SnapMeta, effects: &mut Vec<Effect>) {
        let is_follower = matches!(self.role, Role::Follower | Role::PreCandidate);
        let is_ahead = meta.last.index > self.commit.index && meta.last.epoch <= self.hard.epoch;
        if !is_follower || !is_ahead || !is_sound(&meta) || self.installing.is_some() {
            return;
        }

        // The entries after the snapshot are kept only if this log has the snapshot's last entry. Otherwise they may
        // conflict with it.
        let mut keeps_suffix = self.log.id_at(meta.last.index) == Some(meta.last);
        if is_on(Bug::KeepsConflicts) {
            keeps_suffix |= self.log.last().index > meta.last.index;
        }
        keeps_suffix &= !is_on(Bug::DropsSuffix);

        // Add the installation to the current batch of writes.
        self.role = Role::Follower;
        self.batch(effects).install = Some(Box::new(meta.clone()));

        // `pending` has the batches that are not durable yet. When one becomes durable, the log counts as durable up to
        // its `last`. Suppose that an earlier batch writes the entries up to 60, and the snapshot ends at 100. These
        // entries may conflict with the snapshot, so that batch must not make index 60 count as durable. Each earlier
        // batch is therefore capped at the applied index, and only the installation's batch reaches further: to the end
        // of the snapshot, or of the entries that are kept after it.
        let written = self.pending.iter().map(|batch| batch.last).fold(self.log.durable(), Index::max);
        let last = if keeps_suffix { written.max(meta.last.index) } else { meta.last.index };
        for batch in &mut self.pending {
            batch.last = batch.last.min(self.applied);
        }
        self.pending.back_mut().expect("the batch was just opened").last = last;

        // Replace the log in memory; for now, it is durable at most up to the applied index. Rebuild the configurations
        // from the snapshot and the entries that were kept.
        self.log.install(meta.last, meta.time, keeps_suffix, self.applied.min(self.log.durable()));
        if !is_on(Bug::ForgetsConfs) {
            self.confs = vec![(meta.last.index, meta.conf.clone())];
            for entry in self.log.from(meta.last.index) {
                if let Payload::Config(conf) = &entry.payload {
                    self.confs.push((entry.id.index, conf.clone()));
                }
            }
        }
        self.commit = meta.last;

        // Tell the leader that has announced the snapshot, if it still leads. The reply waits until the batch is
        // durable.
        let announcement =
            self.fetching.take().filter(|(from, epoch, _)| *epoch == self.hard.epoch && self.leader == Some(*from));
        if let Some((from, _, sent)) = announcement {
            self.answer_snapshot(from, meta.last.index, sent, effects);
        }
        self.installing = Some(Installing { seq: self.seq, meta });
    }

    /// Notes that a snapshot is installed, when its batch is durable. The snapshot then replaces the state.
    pub(super) fn note_installed(&mut self, effects: &mut Vec<Effect>) {
        let Some(Installing { meta, .. }) = self.installing.take_if(|install| install.seq <= self.durable_seq) else {
            return;
        };
        self.applied = meta.last.index;
        self.snapshot = Some(meta.clone());
        effects.push(Effect::Installed { meta });
    }

    /// Handles the response of a follower to the announcement of a snapshot.
    pub(super) fn on_snapshot_reply(&mut self, from: NodeId, reply: &SnapshotReply, effects: &mut Vec<Effect>) {
        let SnapshotReply { epoch, index, sent, promise } = *reply;
        let verdict = AppendVerdict::Matched(index);
        self.on_append_reply(from, &AppendReply { epoch, verdict, sent, promise, is_eager: false }, effects);
    }

    /// Removes the part of `append` that lies before this node's log (R1). Returns false if nothing is left.
    pub(super) fn skip_covered(&self, append: &mut Append) -> bool {
        let base = self.log.base().index;
        let end = append.prev.index.0 + append.entries.len() as u64;
        if append.prev.index >= base {
            return true;
        }
        if end <= base.0 {
            return false;
        }
        let covered = usize::try_from(base.0 - append.prev.index.0).expect("less than the entries sent");
        let rest = append.entries.split_off(covered);
        append.prev = append.entries.last().expect("at least one entry is covered").id;
        append.entries = rest;
        true
    }
}

/// Returns true if a correct node can have made such a snapshot. The description and the image both came over the
/// network.
fn is_sound(meta: &SnapMeta) -> bool {
    meta.last.index.0 <= INDEX_MAX && !meta.conf.voters.is_empty()
}
