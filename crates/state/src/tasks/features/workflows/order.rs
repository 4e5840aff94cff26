//! The order in which the steps of a task end, and the query for the steps that a worker lacks.
//!
//! Suppose that a handler runs the steps `north` and `south` concurrently, and `south` ends first. Then `south` gets
//! the number 1 and `north` the number 2. Workers pass outcomes to a handler in this order, so every attempt sees
//! parallel branches finish in the same way. The number is the field `end_order`, which is zero until it is assigned.
//!
//! The numbers also save reads. Suppose that a worker has cached the steps 1 to 5. It got a `StepCursor` with them,
//! which holds the number 5 and a hash of these steps, and it sends that cursor with its next query. `query_new_steps`
//! computes the hash of the steps 1 to 5 again. If it still matches, the response leaves them out.
//!
//! # Invariants
//!
//! * A step gets its number in the first log entry after which it has both been reached by an attempt and has an
//!   outcome. The number is greater than all others of the task.
//! * A step is left out of a response only if the worker has read exactly its current record.

use serde::{Deserialize, Serialize};

use super::bounds::MAX_INLINE_CHILD;
use super::records::StoredStep;
use super::{StepPage, StepQuery, StepRecord, Workflows};
use crate::Refused;
use crate::tasks::Tasks;
use crate::types::TaskId;

/// The ended steps that a worker has read. The default stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StepCursor {
    /// The greatest [`StepRecord::end_order`] among them.
    last_end: u32,
    /// The hash of their records. A restart, an operator's change of a step or a restore changes it, so the worker then
    /// reads all steps.
    digest: u64,
}

/// The response to [`Query::NewSteps`](crate::Query::NewSteps).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NewSteps {
    /// The steps, with their [small children](StepRecord::small_children).
    pub page: StepPage,
    /// True if the steps of the query's cursor are unchanged, and are left out.
    pub is_partial: bool,
    /// The cursor for the next read. If there are several pages, use the cursor of the first page.
    pub cursor: StepCursor,
}

impl Tasks {
    /// Gives a step the next number, if an attempt has reached it, it has ended, and it has no number.
    pub(super) fn assign_end_order(&mut self, task: TaskId, name: &str) {
        let is_due = |step: &StepRecord| step.end_order == 0 && step.began.is_some() && step.outcome.is_some();
        if self.rules.orders_ends_of_steps() && self.workflows.step(task, name).is_some_and(|it| is_due(&it.record)) {
            let next = self.workflows.last_end(task).saturating_add(1);
            self.workflows.edit(task, name, |stored| stored.record.end_order = next);
            // If the step is a wait for a signal, it has just taken one, but the handler has not seen it yet. Record
            // that, so that the signal can still be passed to another wait if the handler never returns to this one.
            let is_suspended = false;
            self.note_unreceived(task, name, is_suspended);
        }
    }

    /// Returns the steps that a worker lacks, if it has read the steps up to the cursor `known`.
    pub(crate) fn query_new_steps(&self, query: &StepQuery, known: StepCursor) -> Result<NewSteps, Refused> {
        let (recomputed, cursor) = self.workflows.cursors(query.task, known.last_end);
        // If the steps that the worker has read still have the same hash, they are left out of the response.
        let is_partial = known.last_end > 0 && recomputed == known;
        let is_new = |StoredStep { record, .. }: &StoredStep| {
            let was_read = (1..=known.last_end).contains(&record.end_order);
            // One part of a step can change after its end, and is not in the hash: the list of its *losers*, the steps
            // that it has beaten in a race such as `select!`. `won_after` is the task's greatest end order at the last
            // change of that list. If it is below the cursor's number, the change came before the worker's read.
            // Otherwise the step is sent again.
            let may_have_new_losers = record.won_after >= known.last_end;
            !is_partial || !was_read || may_have_new_losers
        };
        let page = self.page_of_steps(query, is_new, |record| self.with_small_children(record, query))?;
        Ok(NewSteps { page, is_partial, cursor })
    }

    /// Adds the children of an ended step with their inputs and results, if the query asks for values and they take at
    /// most `MAX_INLINE_CHILD` bytes together. The children of a step are stored as the members of a job.
    fn with_small_children(&self, mut record: StepRecord, query: &StepQuery) -> StepRecord {
        if let Some(children) = record.children.as_ref().filter(|_| query.with_values && record.outcome.is_some()) {
            record.small_children = self.small_members(children.job, MAX_INLINE_CHILD).unwrap_or_default();
        }
        record
    }
}

impl Workflows {
    /// Returns the greatest end order that was given to a step of the task. A wait that was withdrawn, and so has given
    /// its signal back, keeps its former number in `withdrawn_end`, so that the number is not used twice.
    pub(super) fn last_end(&self, task: TaskId) -> u32 {
        // All names sort after the empty one, so this visits all steps.
        self.steps_after(task, "").map(|it| it.record.end_order.max(it.record.withdrawn_end)).max().unwrap_or(0)
    }

    /// Returns the cursor of the steps up to this number, and the cursor of all numbered steps.
    fn cursors(&self, task: TaskId, last_end: u32) -> (StepCursor, StepCursor) {
        let (mut known, mut all) = (StepCursor::default(), StepCursor::default());
        for stored in self.steps_after(task, "").filter(|stored| stored.record.end_order > 0) {
            let (order, hash) = (stored.record.end_order, stored.hash_without_race());
            all.add(order, hash);
            if order <= last_end {
                known.add(order, hash);
            }
        }
        (known, all)
    }
}

impl StepCursor {
    fn add(&mut self, end_order: u32, hash: u64) {
        (self.last_end, self.digest) = (self.last_end.max(end_order), self.digest.wrapping_add(hash));
    }

    /// Reads the text that [`Display`](std::fmt::Display) writes. `0` is the default.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (last_end, digest) = text.split_once('-').unwrap_or((text, "0"));
        Some(Self { last_end: last_end.parse().ok()?, digest: u64::from_str_radix(digest, 16).ok()? })
    }
}

impl std::fmt::Display for StepCursor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{:x}", self.last_end, self.digest)
    }
}
