//! The idempotency keys under which work was undone (W14 in `docs/internals/rules.md`).
//!
//! Suppose that the task with the key `order-7` has charged a card, failed, and refunded the charge. When its record
//! has expired, a client may submit `order-7` again. But the payment service remembers the keys of the steps for much
//! longer, and would ignore a new charge with the key of the refunded one.
//!
//! So the second task of `order-7` needs new step keys for the work that was undone, and the old ones for any work that
//! still stands. Step keys therefore include a *generation*, a counter that grows each time the work is undone. The
//! first task charges in generation 0, and the second one in generation 1.
//!
//! The generations belong to a [*lineage*](super::child_keys): the first task with a key, together with the later tasks
//! that continue its work, such as its replays. A lineage is identified by the id of its first task. Normally, a
//! lineage is forgotten with the record of its last task. To prevent that, the state **retires** the key `order-7`:
//!
//! 1. `retire_once_key` stores the key with its lineage and its next generation, in the table
//!    `workflows.lineages.retired`.
//! 2. `renew_keys` finds the key when it is submitted again, and gives that lineage and generation to the new task.
//! 3. `expire_retired_keys` forgets the key in the end.
//!
//! In the code, `once_key` is a task's idempotency key, and the table stores only its hash (`ChildKeyHash`).
//!
//! # Invariants
//!
//! * A key stays retired while its lineage has a record, and for [`RETIRED_KEY_KEEP`] after the last one has expired.
//! * The generations of its lineage stay as long as the key.

use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use super::Resumed;
use super::bounds::RETIRED_KEY_KEEP;
use super::child_keys::{ChildKeyHash, hash_of};
use crate::bounds::MAX_EXPIRED_PER_COMMAND;
use crate::digest::Tag;
use crate::migration::{replayed_task, schedule_of};
use crate::mutants::{Bug, is_on};
use crate::table::{Row, Table};
use crate::tasks::definition::once_keys::is_drawn_key;
use crate::tasks::{Record, Tasks};
use crate::types::{ClusterTime, TaskId};
use crate::{PackedOptions, TaskSpec, TaskStage};

/// All retired keys, by their hashes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RetiredKeys {
    pub(super) rows: Table<RetiredKey>,
    expiries: OrdSet<(ClusterTime, ChildKeyHash)>,
    /// The lineages that these keys belong to.
    lineages: OrdSet<TaskId>,
}

/// An idempotency key whose task, or a descendant of that task, had its steps undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RetiredKey {
    #[serde(rename = "line")]
    lineage: TaskId,
    /// The [`key_round`](crate::TaskFacts::key_round) of the next task with the key.
    #[serde(rename = "round")]
    generation: u32,
    /// The time at which the key is forgotten, unless its lineage still has a record.
    until: ClusterTime,
}

impl RetiredKeys {
    pub(super) fn has_lineage(&self, lineage: TaskId) -> bool {
        self.lineages.contains(&lineage)
    }

    pub(super) fn next_expiry(&self) -> Option<ClusterTime> {
        self.expiries.get_min().map(|&(until, _)| until)
    }

    /// Adds or replaces a key. Returns true if it is new.
    pub(super) fn put(&mut self, key: ChildKeyHash, retired: RetiredKey) -> bool {
        let is_new = self.remove(key).is_none();
        self.rows.insert(&key, retired);
        self.expiries.insert((retired.until, key));
        self.lineages.insert(retired.lineage);
        is_new
    }

    fn remove(&mut self, key: ChildKeyHash) -> Option<RetiredKey> {
        let retired = self.rows.remove(&key)?;
        self.expiries.remove(&(retired.until, key));
        self.lineages.remove(&retired.lineage);
        Some(retired)
    }
}

impl Tasks {
    /// Lets a new task join the lineage of its idempotency key, if that key is retired.
    pub(in crate::tasks) fn renew_keys(&self, spec: &TaskSpec, options: &mut PackedOptions) {
        let lineages = &self.workflows.lineages;
        // If no key is retired, the key need not be hashed.
        let key =
            spec.once_key.as_ref().filter(|_| !lineages.retired.rows.is_empty() && !is_on(Bug::ForgetsUndoneKeys));
        if let Some(&RetiredKey { lineage, generation, .. }) =
            key.and_then(|key| lineages.retired.rows.get(&hash_of(key)))
        {
            // The fact `resumes` names the first task of the lineage, and so makes the new task a part of it.
            let resumes = Some(Box::new(Resumed { task: lineage, once_key: key.cloned() }));
            *options = options.with_facts(|facts| (facts.resumes, facts.key_round) = (resumes, generation));
        }
    }

    /// Retires the idempotency key of `root`, a workflow without a parent, if any work in its lineage is undone. The
    /// key stays retired for at least `RETIRED_KEY_KEEP` after `time`. It is safe to call this again for the same task.
    pub(super) fn retire_once_key(&mut self, root: &Record, time: ClusterTime) {
        // Only a task that has steps, or that continues the lineage of an earlier task, can have work to undo.
        let has_lineage = root.options.has_steps() || root.options.resumes().is_some();
        if !has_lineage || !self.rules.retires_undone_keys() {
            return;
        }
        // `Resumed::of` names the first task of the root's lineage, and its idempotency key. Without a key, there is
        // nothing to retire.
        let (Resumed { task: lineage, once_key: Some(key) }, options) = (Resumed::of(root), root.options()) else {
            return;
        };
        // Tenure generates the keys of replays and of scheduled tasks, and clients draw random keys to retry their
        // requests. No later task uses such a key again, so it need not be retired.
        let kind = &root.spec().kind;
        if replayed_task(kind, Some(&key)).is_some() || schedule_of(&key).is_some() || is_drawn_key(&key, kind) {
            return;
        }

        // If the root ends without a result, its own steps are undone, so the next task needs a new generation.
        let stage = root.state().stage();
        let is_undone = stage.is_final() && stage != TaskStage::Done && self.workflows.has_undoable_steps(root.id());
        let generation = options.facts.key_round.saturating_add(is_undone.into());

        // Retire the key if the root's own steps were ever undone, or the steps of a descendant were. The generations
        // of descendants are stored separately with the lineage (`has_generations`).
        let (key_hash, until) = (hash_of(&key), time + RETIRED_KEY_KEEP);
        let lineages = &mut self.workflows.lineages;
        if generation > 0 || lineages.has_generations(lineage) {
            // If the key is retired already, it keeps its lineage, and neither its generation nor its expiry goes back.
            let known =
                lineages.retired.rows.get(&key_hash).copied().unwrap_or(RetiredKey { lineage, generation, until });
            let updated =
                RetiredKey { generation: known.generation.max(generation), until: known.until.max(until), ..known };
            lineages.retired.put(key_hash, updated);
        }
    }

    /// Forgets a limited number of the keys whose time has come.
    pub(crate) fn expire_retired_keys(&mut self, now: ClusterTime) {
        for _ in 0..MAX_EXPIRED_PER_COMMAND {
            let keys = &mut self.workflows.lineages.retired;
            let Some(&(_, key)) = keys.expiries.get_min().filter(|(until, _)| *until <= now) else { break };
            let retired = keys.remove(key).expect("each expiry has its key");
            // While a task of the lineage still has a record, the key stays retired for another period.
            if self.lineage_has_record(retired.lineage) {
                self.workflows.lineages.retired.put(key, RetiredKey { until: now + RETIRED_KEY_KEEP, ..retired });
            }
            // Remove the generations of the lineage, too, unless a later task can still join it.
            self.discard_lineage_if_unused(retired.lineage);
        }
    }
}

impl Row for RetiredKey {
    type Key = ChildKeyHash;
    const TAG: Tag = Tag::ChildKey;

    fn weight(&self, _: &ChildKeyHash) -> u64 {
        RETIRED_KEY_BYTES
    }
}

/// Memory of a retired key and its indexes, in bytes.
const RETIRED_KEY_BYTES: u64 = 192;
