//! The idempotency keys of children, which stay the same in a replay of their parent and after a restore (W12 in
//! `docs/internals/rules.md`).
//!
//! Suppose that an order calls a child that charges a card, and that the order fails and is replayed. If the charge
//! still stands, the new child must have the same key, so that the payment service ignores it. If the charge was
//! refunded, the new child needs a new key. A child's key therefore has two parts:
//!
//! * Its **call** is a hash of the parent's key, and of the child's step, number, task type and input. So the charge
//!   is the same call in the order and in its replays.
//! * Its **generation** is the number of earlier children of that call whose steps were undone. The first charge has
//!   the key `CALL-0`, and the charge after a refund has `CALL-1`.
//!
//! The generations must outlive the task that has undone the work. Suppose that the order t1 refunds its charge, and
//! its replay t2 fails before it reaches the charge. When t2 is replayed as t3, the record of t1 may have expired, but
//! t3 must still use `CALL-1`. So the generations are stored for the **lineage** t1, t2, t3 as a whole. A lineage
//! consists of a *root*, which is a workflow without a parent, and all its replays that share its keys. It is named by
//! its first task, here t1.
//!
//! Keys are derived from the top down: a root's `ChildKey` comes from its own idempotency key (`key_of_parent`), and a
//! child's from the call and the generation of its parent. So a new generation also renews the keys of all descendants.
//!
//! `give_child_keys` computes the keys of new children, and `retire_keys` begins a new generation. The methods from
//! `join_lineage` on track the tasks of each lineage, so that its generations can be removed after the last one.
//!
//! # Invariants
//!
//! * The hash of a call never changes between releases, because other systems remember the keys.
//! * The generations of a lineage stay while one of its tasks has a record, or while the root's idempotency key is
//!   *retired*: remembered because work under it was undone (see `retired_keys`). Then the generations are removed in
//!   batches.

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
    /// The first task of the lineage.
    #[serde(rename = "line")]
    lineage: TaskId,
    /// True if that task has no idempotency key. The key then depends on the task's id, which is unique only in its
    /// cluster.
    is_local: bool,
    /// The hash that identifies the call.
    #[serde(rename = "place")]
    call: ChildKeyHash,
    /// The number of earlier children of that call whose steps were undone.
    #[serde(rename = "round")]
    generation: u32,
}

/// A hash of 128 bits.
pub(super) type ChildKeyHash = (u64, u64);

/// The generation of the next child of a call. Zero is not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Generation(pub(super) u32);

/// The generations of all lineages. `Tasks` has them in `workflows.lineages`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Lineages {
    /// The next generation, by lineage and call.
    pub(super) generations: Table<Generation>,
    /// The later tasks of each lineage that still have a record, as pairs of lineage and task.
    pub(super) replays: OrdSet<(TaskId, TaskId)>,
    /// The lineages whose generations are being removed, because none of their tasks has a record.
    pub(super) discarded: OrdSet<TaskId>,
    /// The retired idempotency keys of roots. A new task with such a key joins the key's lineage.
    pub(super) retired: RetiredKeys,
}

impl ChildKey {
    /// An upper bound of its encoded size as an option, in bytes.
    pub(in crate::tasks) const BYTES: u64 = 40;

    /// Returns the idempotency key in the cluster with this name.
    #[must_use]
    pub fn text(&self, cluster: &str) -> String {
        let key = format!("{:016x}{:016x}-{}", self.call.0, self.call.1, self.generation);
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

        // Usually the parent is in the same lineage as its root. The exception is a parent that has inherited its key
        // from a child of an earlier lineage (see `key_to_inherit`). The generations of that lineage will be removed,
        // so the new children must use the lineage of the current root. Their call hashes then depend on both keys.
        let root = self.path_to_root(owner).last().and_then(|root| self.records.get(&root));
        if let Some(root) = root.map(|root| key_of_parent(&root.record())).filter(|root| root.lineage != parent.lineage)
        {
            parent = ChildKey { call: hash_of(&(parent.call, root.call)), generation: parent.generation, ..root };
        }

        // A workflow that has restarted runs its steps anew, so their children need new keys.
        if restarts > 0 && !is_on(Bug::RestartKeepsKeys) {
            parent.call = hash_of(&(parent.call, restarts));
        }

        // Derive each child's call hash from the parent's key, and look up the generation that this call has reached.
        let step_name: &str = &self.workflows.open_jobs[&(owner, job)];
        for (number, TaskDefinition { spec, options, .. }) in (first..).zip(members) {
            let call = hash_of(&(&spec.payload, &spec.kind, step_name, number, parent.call, parent.generation));
            let generation = self.workflows.lineages.next_generation(parent.lineage, call);
            options.facts.child_key = Some(Box::new(ChildKey { call, generation, ..parent }));
        }
    }

    /// Returns the key for a new child of a replay. `former` is the child that made the same call before the replay,
    /// and has ended without a result. The new child continues its work under the same key, unless work under that key
    /// was undone.
    pub(super) fn key_to_inherit(&self, former: TaskId) -> Option<ChildKey> {
        let key = self.records[&former].record().options.child_key()?;
        let has_later_generation = self.workflows.lineages.next_generation(key.lineage, key.call) > key.generation;
        (!has_later_generation && !self.workflows.has_undoable_steps(former)).then_some(key)
    }

    /// Begins the next generation of the keys of a task that has just ended, if its steps are about to be undone.
    pub(in crate::tasks) fn retire_keys(&mut self, id: TaskId, now: ClusterTime) {
        if !self.workflows.has_undos(id) || is_on(Bug::ReusesUndoneKeys) {
            return;
        }
        let key = self.records[&id].record().options.child_key();
        if let Some(ChildKey { lineage, call, generation, .. }) = key {
            // A new task with the root's idempotency key may run concurrently with the root's replay, and may already
            // have reached a later generation.
            let stored_generation = self.workflows.lineages.next_generation(lineage, call);
            self.put_generation(lineage, call, stored_generation.max(generation.saturating_add(1)));
        }
        // Remember the root's idempotency key, so that a later task with that key joins the lineage and sees its
        // generations.
        if let Some(root) = self.path_to_root(id).last().and_then(|root| self.records.get(&root)).cloned() {
            self.retire_once_key(&root.record(), now);
        }
    }

    /// Stores a generation. Returns true if its call had no stored generation before.
    pub(super) fn put_generation(&mut self, lineage: TaskId, call: ChildKeyHash, generation: u32) -> bool {
        let is_new = self.workflows.lineages.generations.insert(&(lineage, call), Generation(generation)).is_none();
        self.discard_lineage_if_unused(lineage);
        is_new
    }

    /// Adds a record to its lineage, if it is a replay. The option `resumes` then names the first task of that lineage.
    pub(in crate::tasks) fn join_lineage(&mut self, record: &Record) {
        self.workflows.lineages.replays.extend(record.options.resumes().map(|first| (first.task, record.id())));
    }

    /// Takes a record that was removed out of its lineage.
    pub(in crate::tasks) fn leave_lineage(&mut self, record: &Record) {
        // If work in the lineage was undone, the key stays retired for some time after this record has expired.
        self.retire_once_key(record, record.expires_at().expect("only an ended task is removed"));
        // The first task of a lineage names no earlier one, and is not listed in `replays`.
        let Some(first) = record.options.resumes() else { return self.discard_lineage_if_unused(record.id()) };
        self.workflows.lineages.replays.remove(&(first.task, record.id()));
        self.discard_lineage_if_unused(first.task);
    }

    /// Removes a limited number of the generations of lineages without a record.
    pub(crate) fn discard_generations(&mut self) {
        let lineages = &mut self.workflows.lineages;
        for _ in 0..MAX_EXPIRED_PER_COMMAND {
            let Some(&lineage) = lineages.discarded.get_min() else { break };
            let call = lineages.first_call(lineage).expect("it has rounds while it is listed");
            lineages.generations.remove(&(lineage, call));
            if lineages.first_call(lineage).is_none() {
                lineages.discarded.remove(&lineage);
            }
        }
    }

    /// Begins to remove the generations of a lineage, if no later task can join it.
    pub(super) fn discard_lineage_if_unused(&mut self, lineage: TaskId) {
        let lineages = &self.workflows.lineages;
        if lineages.has_generations(lineage)
            && !self.lineage_has_record(lineage)
            && !lineages.retired.has_lineage(lineage)
        {
            self.workflows.lineages.discarded.insert(lineage);
        }
    }

    pub(super) fn lineage_has_record(&self, lineage: TaskId) -> bool {
        self.records.contains_key(&lineage) || self.workflows.lineages.has_replays(lineage)
    }
}

impl Lineages {
    pub(super) fn has_generations(&self, lineage: TaskId) -> bool {
        !self.generations.is_empty() && self.first_call(lineage).is_some()
    }

    fn next_generation(&self, lineage: TaskId, call: ChildKeyHash) -> u32 {
        self.generations.get(&(lineage, call)).map_or(0, |next| next.0)
    }

    fn first_call(&self, lineage: TaskId) -> Option<ChildKeyHash> {
        self.generations.range((lineage, (0, 0))..=(lineage, (u64::MAX, u64::MAX))).next().map(|((_, call), _)| *call)
    }

    fn has_replays(&self, lineage: TaskId) -> bool {
        self.replays.range((lineage, TaskId(0))..=(lineage, TaskId(u64::MAX))).next().is_some()
    }
}

impl Row for Generation {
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
        // A root derives its key from the first task of its lineage: from that task's idempotency key, or else from its
        // id. Its generation, `key_round`, is the number of earlier tasks with that key whose steps were undone.
        // `resumes` names that first task, unless the root is the first task itself.
        let own = (record.id(), &record.spec().once_key);
        let first = record.options.resumes().filter(|_| !is_on(Bug::RenewsChildKeys));
        let (lineage, idempotency_key) = first.map_or(own, |first| (first.task, &first.once_key));
        let is_local = idempotency_key.is_none();
        ChildKey {
            lineage,
            is_local,
            call: hash_of(&(idempotency_key, is_local.then_some(lineage))),
            generation: record.options.unpack().facts.key_round,
        }
    })
}

pub(super) fn hash_of(facts: &impl Serialize) -> ChildKeyHash {
    (fingerprint(Tag::ChildKey, &(0_u64, facts)), fingerprint(Tag::ChildKey, &(1_u64, facts)))
}
