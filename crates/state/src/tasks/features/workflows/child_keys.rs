//! The idempotency keys of children, which stay the same in a replay of their parent and after a restore (W12 in
//! `docs/internals/rules.md`).
//!
//! Suppose that an order calls a child that charges a card, and that the order fails and is replayed. If the charge
//! still stands, the new child must have the same key, so that the payment service ignores it. If the charge was
//! refunded, the new child needs a new key. A child's key therefore has two parts:
//!
//! * Its **place** says which call it is. It is a hash of the parent's key, and of the child's step, number, task type
//!   and input. So the charge has the same place in the order and in its replays.
//! * Its **round** is the number of earlier children at that place whose steps were undone. The first charge has the
//!   key `PLACE-0`, and the charge after a refund has `PLACE-1`.
//!
//! The rounds must outlive the task that has undone the work. Suppose that the order t1 refunds its charge, and its
//! replay t2 fails before it reaches the charge. When t2 is replayed as t3, the record of t1 may have expired, but t3
//! must still use `PLACE-1`. So the rounds are stored for the **line** t1, t2, t3 as a whole. A line consists of a
//! *root*, which is a workflow without a parent, and all its replays that share its keys. It is named by its first
//! task, here t1.
//!
//! Keys are derived from the top down: a root's `ChildKey` comes from its own idempotency key (`key_of_parent`), and a
//! child's from the place and the round of its parent. So a new round also renews the keys of all descendants.
//!
//! `give_child_keys` computes the keys of new children, and `retire_keys` begins a new round. The methods from
//! `join_line` on track the tasks of each line, so that its rounds can be removed after the last one.
//!
//! # Invariants
//!
//! * The hash of a place never changes between releases, because other systems remember the keys.
//! * The rounds of a line stay while one of its tasks has a record, or while the root's idempotency key is *retired*:
//!   remembered because work under it was undone (see `retired_keys`). Then the rounds are removed in batches.

use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use super::retired_keys::RetiredKeys;
use crate::TaskDefinition;
use crate::bounds::{MAX_EXPIRED_PER_COMMAND, PLAN_BYTES};
use crate::digest::{Tag, fingerprint};
use crate::mutants::{Bug, is_on};
use crate::table::{Row, Table};
use crate::tasks::{Record, Tasks};
use crate::types::{ClusterTime, JobId, TaskId};

/// The facts from which a worker derives the idempotency key of a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ChildKey {
    /// The first task of the line.
    line: TaskId,
    /// True if that task has no idempotency key. The key then depends on the task's id, which is unique only in its
    /// cluster.
    is_local: bool,
    /// The hash that identifies the call.
    place: ChildKeyHash,
    /// The number of earlier children of that call whose steps were undone.
    round: u32,
}

/// A hash of 128 bits.
pub(super) type ChildKeyHash = (u64, u64);

/// The round of the next child at a place. Zero is not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Round(pub(super) u32);

/// The rounds of all lines. `Tasks` has them in `workflows.lines`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LineageRounds {
    /// The next round, by line and place.
    pub(super) rounds: Table<Round>,
    /// The later tasks of each line that still have a record, as pairs of line and task.
    pub(super) replays: OrdSet<(TaskId, TaskId)>,
    /// The lines whose rounds are being removed, because none of their tasks has a record.
    pub(super) discarded: OrdSet<TaskId>,
    /// The retired idempotency keys of roots. A new task with such a key joins the key's line.
    pub(super) retired: RetiredKeys,
}

impl ChildKey {
    /// An upper bound of its encoded size as an option, in bytes.
    pub(in crate::tasks) const BYTES: u64 = 40;

    /// Returns the idempotency key in the cluster with this name.
    #[must_use]
    pub fn text(&self, cluster: &str) -> String {
        let key = format!("{:016x}{:016x}-{}", self.place.0, self.place.1, self.round);
        if self.is_local { format!("{cluster}/{key}") } else { key }
    }
}

impl Tasks {
    /// Gives keys to new children. The children of a step are the members of a job whose `owner` is the parent task,
    /// and `first` is the number of the first new member. Does nothing for an ordinary job, which has no owner.
    pub(in crate::tasks) fn give_child_keys(&self, (job, first): (JobId, u64), members: &mut [TaskDefinition]) {
        let Some(owner) = self.jobs.owner(job) else { return };
        let record = self.records[&owner].record();
        let (mut parent, restarts) = (key_of_parent(&record), record.options.unpack().facts.restarts);

        // Usually the parent is in the same line as its root. The exception is a parent that has inherited its key from
        // a child of an earlier line (see `key_to_inherit`). The rounds of that line will be removed, so the new
        // children must use the line of the current root. Their places then depend on both keys.
        let root = self.path_to_root(owner).last().and_then(|root| self.records.get(&root));
        if let Some(root) = root.map(|root| key_of_parent(&root.record())).filter(|root| root.line != parent.line) {
            parent = ChildKey { place: hash_of(&(parent.place, root.place)), round: parent.round, ..root };
        }

        // A workflow that has restarted runs its steps anew, so their children need new keys.
        if restarts > 0 && !is_on(Bug::RestartKeepsKeys) {
            parent.place = hash_of(&(parent.place, restarts));
        }

        // Derive each child's place from the parent's key, and look up the round that this place has reached.
        let step_name: &str = &self.workflows.open_jobs[&(owner, job)];
        for (number, TaskDefinition { spec, options, .. }) in (first..).zip(members) {
            let place = hash_of(&(&spec.payload, &spec.kind, step_name, number, parent.place, parent.round));
            let round = self.workflows.lines.next_round(parent.line, place);
            options.facts.child_key = Some(Box::new(ChildKey { place, round, ..parent }));
        }
    }

    /// Returns the key for a new child of a replay. `former` is the child that made the same call before the replay,
    /// and has ended without a result. The new child continues its work under the same key, unless work under that key
    /// was undone.
    pub(super) fn key_to_inherit(&self, former: TaskId) -> Option<ChildKey> {
        let key = self.records[&former].record().options.child_key()?;
        let has_later_round = self.workflows.lines.next_round(key.line, key.place) > key.round;
        (!has_later_round && !self.workflows.has_undoable_steps(former)).then_some(key)
    }

    /// Begins the next round of the keys of a task that has just ended, if its steps are about to be undone.
    pub(in crate::tasks) fn retire_keys(&mut self, id: TaskId, now: ClusterTime) {
        if !self.workflows.has_undos(id) || is_on(Bug::ReusesUndoneKeys) {
            return;
        }
        let key = self.records[&id].record().options.child_key();
        if let Some(ChildKey { line, place, round, .. }) = key {
            // A new task with the root's idempotency key may run concurrently with the root's replay, and may already
            // have reached a later round.
            let stored_round = self.workflows.lines.next_round(line, place);
            self.put_round(line, place, stored_round.max(round.saturating_add(1)));
        }
        // Remember the root's idempotency key, so that a later task with that key joins the line and sees its rounds.
        if let Some(root) = self.path_to_root(id).last().and_then(|root| self.records.get(&root)).cloned() {
            self.retire_once_key(&root.record(), now);
        }
    }

    /// Stores a round. Returns true if its place had no stored round before.
    pub(super) fn put_round(&mut self, line: TaskId, place: ChildKeyHash, round: u32) -> bool {
        let is_new = self.workflows.lines.rounds.insert(&(line, place), Round(round)).is_none();
        self.discard_line_if_unused(line);
        is_new
    }

    /// Adds a record to its line, if it is a replay. The option `resumes` then names the first task of that line.
    pub(in crate::tasks) fn join_line(&mut self, record: &Record) {
        self.workflows.lines.replays.extend(record.options.resumes().map(|first| (first.task, record.id())));
    }

    /// Takes a record that was removed out of its line.
    pub(in crate::tasks) fn leave_line(&mut self, record: &Record) {
        // If work in the line was undone, the key stays retired for some time after this record has expired.
        self.retire_once_key(record, record.expires_at().expect("only an ended task is removed"));
        // The first task of a line names no earlier one, and is not listed in `replays`.
        let Some(first) = record.options.resumes() else { return self.discard_line_if_unused(record.id()) };
        self.workflows.lines.replays.remove(&(first.task, record.id()));
        self.discard_line_if_unused(first.task);
    }

    /// Removes a limited number of the rounds of lines without a record.
    pub(crate) fn discard_rounds(&mut self) {
        let lines = &mut self.workflows.lines;
        for _ in 0..MAX_EXPIRED_PER_COMMAND {
            let Some(&line) = lines.discarded.get_min() else { break };
            let place = lines.first_place(line).expect("it has rounds while it is listed");
            lines.rounds.remove(&(line, place));
            if lines.first_place(line).is_none() {
                lines.discarded.remove(&line);
            }
        }
    }

    /// Begins to remove the rounds of a line, if no later task can join it.
    pub(super) fn discard_line_if_unused(&mut self, line: TaskId) {
        let lines = &self.workflows.lines;
        if lines.has_rounds(line) && !self.line_has_record(line) && !lines.retired.has_line(line) {
            self.workflows.lines.discarded.insert(line);
        }
    }

    pub(super) fn line_has_record(&self, line: TaskId) -> bool {
        self.records.contains_key(&line) || self.workflows.lines.has_replays(line)
    }
}

impl LineageRounds {
    pub(super) fn has_rounds(&self, line: TaskId) -> bool {
        !self.rounds.is_empty() && self.first_place(line).is_some()
    }

    fn next_round(&self, line: TaskId, place: ChildKeyHash) -> u32 {
        self.rounds.get(&(line, place)).map_or(0, |next| next.0)
    }

    fn first_place(&self, line: TaskId) -> Option<ChildKeyHash> {
        self.rounds.range((line, (0, 0))..=(line, (u64::MAX, u64::MAX))).next().map(|((_, place), _)| *place)
    }

    fn has_replays(&self, line: TaskId) -> bool {
        self.replays.range((line, TaskId(0))..=(line, TaskId(u64::MAX))).next().is_some()
    }
}

impl Row for Round {
    type Key = (TaskId, ChildKeyHash);
    const TAG: Tag = Tag::ChildKey;

    fn weight(&self, _: &Self::Key) -> u64 {
        PLAN_BYTES
    }
}

/// Returns the key from which the keys of a task's children are derived. For a child, this is its own key. A root has
/// no `ChildKey`, so one is computed here.
fn key_of_parent(record: &Record) -> ChildKey {
    record.options.child_key().unwrap_or_else(|| {
        // A root derives its key from the first task of its line: from that task's idempotency key, or else from its
        // id. Its round, `key_round`, is the number of earlier tasks with that key whose steps were undone.
        // `resumes` names that first task, unless the root is the first task itself.
        let own = (record.id(), &record.spec().once_key);
        let first = record.options.resumes().filter(|_| !is_on(Bug::RenewsChildKeys));
        let (line, idempotency_key) = first.map_or(own, |first| (first.task, &first.once_key));
        let is_local = idempotency_key.is_none();
        ChildKey {
            line,
            is_local,
            place: hash_of(&(idempotency_key, is_local.then_some(line))),
            round: record.options.unpack().facts.key_round,
        }
    })
}

pub(super) fn hash_of(facts: &impl Serialize) -> ChildKeyHash {
    (fingerprint(Tag::ChildKey, &(0_u64, facts)), fingerprint(Tag::ChildKey, &(1_u64, facts)))
}
