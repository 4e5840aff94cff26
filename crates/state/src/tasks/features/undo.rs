//! Undo records: compensations, which reverse the side effects of an attempt if it ends without a result. For example,
//! a handler records "cancel the booking" before it books a hotel.
//!
//! An undo record is the definition of a task, which is submitted only if it is needed. A handler adds one before each
//! side effect. If the attempt's result is recorded, the same command removes the records. Otherwise they run in
//! reverse order. Suppose that an attempt of `t1` has booked a flight and a hotel, and then fails:
//!
//! 1. `add_undo` has stored two records for `t1`: "cancel the flight" and "cancel the hotel".
//! 2. `undo_next` submits the last record as the undo task `t2`. The next attempt of `t1` has to wait, so `t1` is
//!    pending until [`ClusterTime::NEVER`].
//! 3. When `t2` has ended, `follow_undo` submits "cancel the flight" as `t3`.
//! 4. When `t3` has ended, no record is left, and `follow_undo` allows the next attempt of `t1`.
//!
//! Here, `t1` is the *original* task. The code calls the id of its current undo task `by`, as in "undone by", and the
//! two tasks form a *pair*. The steps of a workflow can have undo tasks, too. Those are stored in `self.workflows`, and
//! run while the task is closing, but they are also submitted through `submit_undo`.
//!
//! The first half of the file is the table `Undo`, and the second half has the rules, as methods of `Tasks`. In those
//! methods, `self.records` holds the tasks themselves, and the parameter `step` is the context of the command that is
//! being applied, not a step of a workflow.
//!
//! # Invariants
//!
//! * Undo records belong to a task with a live or stopping attempt, to one whose last attempt is being undone, or
//!   to one that waits for the stop of its children.
//! * Each task has at most one undo task at a time. So the end of an attempt submits one task, however many records the
//!   attempt has.
//! * A record uses at least as much of the quota as the task that it becomes, apart from the `one_per` key that it
//!   inherits from a closing task (see `submit_undo`). So undo tasks are never refused.
//! * An undo task has neither undo records nor an idempotency key. So no task waits for itself.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_UNDO, PLAN_BYTES, full};
use crate::digest::{Sum, Tag, fingerprint};
use crate::image::Item;
use crate::migration::{is_same_undo, undo_digest, undo_item};
use crate::mutants::{Bug, is_on};
use crate::tasks::records::record::spec_weight;
use crate::tasks::{Delivery, InDoubtMark, Tasks};
use crate::types::{ClusterTime, Fence, TaskId};
use crate::{
    Answer, Options, Refusal, RefusalCode, Refused, Requirements, Step, TaskDefinition, TaskLimits, TaskPlan, TaskSpec,
    TaskState, When,
};

/// All undo records, and the undo tasks that have not ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct Undo {
    /// The records, by the task and their number, counted from zero.
    records: OrdMap<(TaskId, u32), Arc<TaskDefinition>>,
    /// The tasks whose last attempt is being undone, each with its current undo task.
    running: OrdMap<TaskId, Undoing>,
    /// The reverse of `running`: for each undo task, the original task.
    tasks: OrdMap<TaskId, TaskId>,
    /// Size of all records, in bytes.
    bytes: u64,
    /// The sum of the hashes of all records and pairs, which is updated with each change.
    digest: Sum,
}

/// The undo task that is currently running for a task, and the time of that task's next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Undoing {
    /// The undo task.
    by: TaskId,
    /// The earliest time of the next attempt.
    not_before: ClusterTime,
}

impl Undo {
    /// Returns the size of all records and pairs, in bytes.
    pub(in crate::tasks) fn bytes(&self) -> u64 {
        self.bytes + PLAN_BYTES * self.running.len() as u64
    }

    /// Returns the size of the records of one task, in bytes.
    pub(in crate::tasks) fn attached_bytes(&self, task: TaskId) -> u64 {
        self.records_of(task).map(|(_, undo)| weight(undo)).sum()
    }

    /// Returns the hash of all records and pairs. It is zero if there are none, as in builds that know no undo records.
    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns the undo task that has to end before the next attempt of this task.
    pub(in crate::tasks) fn task_of(&self, task: TaskId) -> Option<TaskId> {
        self.running.get(&task).map(|undoing| undoing.by)
    }

    /// Returns the original task of the undo task `by`, that is, the task that is undone by it.
    pub(in crate::tasks) fn undone_by(&self, by: TaskId) -> Option<TaskId> {
        self.tasks.get(&by).copied()
    }

    /// Returns true if a task has undo records, or is an undo task.
    pub(in crate::tasks) fn concerns(&self, task: TaskId) -> bool {
        self.has_records(task) || self.tasks.contains_key(&task)
    }

    pub(in crate::tasks) fn has_records(&self, task: TaskId) -> bool {
        self.records_of(task).next().is_some()
    }

    /// Returns the original task of each undo record whose undo task would have this delivery guarantee.
    pub(in crate::tasks) fn owners_of(&self, delivery: Delivery) -> impl Iterator<Item = TaskId> {
        self.records.iter().filter(move |(_, undo)| undo.spec.delivery == delivery).map(|((task, _), _)| *task)
    }

    /// Removes the records of a task.
    pub(in crate::tasks) fn forget(&mut self, task: TaskId) {
        while self.pop(task).is_some() {}
    }

    /// Sets the earliest time of a task's next attempt, if its last attempt is being undone.
    pub(super) fn set_next_attempt(&mut self, task: TaskId, not_before: ClusterTime) {
        if let Some(by) = self.task_of(task) {
            self.end(by);
            self.begin(task, Undoing { by, not_before });
        }
    }

    /// Returns all pairs and records as items of a snapshot image. They come after the tasks.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        let Self { records, running, .. } = self;
        let running = running.into_iter().map(|(task, undoing)| Item::Undoing(task, undoing));
        running.chain(records.into_iter().map(|((task, number), undo)| undo_item(task, number, undo)))
    }

    /// Returns the records of a task, in the order of their numbers.
    fn records_of(&self, task: TaskId) -> impl DoubleEndedIterator<Item = (u32, &Arc<TaskDefinition>)> {
        self.records.range((task, 0)..=(task, u32::MAX)).map(|(&(_, number), undo)| (number, undo))
    }

    /// Returns the number of the next record of a task.
    fn next_number(&self, task: TaskId) -> u32 {
        self.records_of(task).next_back().map_or(0, |(last, _)| last + 1)
    }

    fn push(&mut self, task: TaskId, undo: Arc<TaskDefinition>) {
        let number = self.next_number(task);
        self.bytes += weight(&undo);
        self.digest.add(undo_digest(task, number, &undo));
        self.records.insert((task, number), undo);
    }

    /// Removes the last record of a task.
    fn pop(&mut self, task: TaskId) -> Option<Arc<TaskDefinition>> {
        if self.records.is_empty() {
            return None;
        }
        let takes_first = is_on(Bug::UndoesForwards);
        let (number, _) = if takes_first { self.records_of(task).next() } else { self.records_of(task).next_back() }?;
        let undo = self.records.remove(&(task, number))?;
        self.bytes -= weight(&undo);
        self.digest.remove(undo_digest(task, number, &undo));
        Some(undo)
    }

    /// Adds a pair.
    fn begin(&mut self, task: TaskId, undoing: Undoing) {
        self.digest.add(fingerprint(Tag::Undoing, &(task, undoing)));
        self.tasks.insert(undoing.by, task);
        self.running.insert(task, undoing);
    }

    /// Removes a pair, if this is an undo task. Returns the original task, and the earliest time of its next attempt.
    fn end(&mut self, by: TaskId) -> Option<(TaskId, ClusterTime)> {
        let task = self.tasks.remove(&by)?;
        let undoing = self.running.remove(&task)?;
        self.digest.remove(fingerprint(Tag::Undoing, &(task, undoing)));
        Some((task, undoing.not_before))
    }
}

impl Tasks {
    /// Adds an undo record to a live attempt. A record that the attempt has already is not added again, so the request
    /// can be repeated. `room` is the number of bytes that may be added.
    pub(crate) fn add_undo(
        &mut self,
        id: TaskId,
        fence: Fence,
        undo: &TaskDefinition,
        room: u64,
    ) -> Result<Answer, Refused> {
        check(undo)?;
        // Only the attempt that holds the task's grant may add records.
        let grant = self.records.get(&id).and_then(|stored| stored.record().grant());
        if grant.is_none_or(|grant| grant.fence != fence) {
            return Err(Refused::NotHeld { current: grant.map_or(Fence(0), |grant| grant.fence) });
        }
        self.check_undo_of(id, undo)?;
        if self.undo.records_of(id).any(|(_, known)| is_same_undo(known, undo)) {
            return Ok(Answer::Ok);
        }
        if self.undo.next_number(id) >= MAX_UNDO {
            return Err(Refused::Invalid(format!("an attempt can have {MAX_UNDO} undo records, and {id} has them")));
        }
        if weight(undo) > room {
            return Err(full());
        }
        self.undo.push(id, Arc::new(undo.clone()));
        Ok(Answer::Ok)
    }

    /// Refuses an undo task that is valid in itself, but not for the task `id`.
    pub(in crate::tasks) fn check_undo_of(&self, id: TaskId, undo: &TaskDefinition) -> Result<(), Refused> {
        if self.undo.tasks.contains_key(&id) {
            return Err(Refused::Invalid(format!("{id} is an undo task, and cannot be undone itself")));
        }
        // Undo tasks wait until the attempt has stopped. Normally, the end of the worker's session proves that. But
        // with the option `survive_outage`, an attempt keeps running while its worker is cut off from the cluster.
        let survives = self.records.get(&id).is_some_and(|stored| !stored.record().options.survive_outage().is_zero());
        if survives || !undo.options.survive_outage.is_zero() {
            return Err(Refusal::new(RefusalCode::UNDONE_SURVIVOR).into());
        }
        Ok(())
    }

    /// Returns true if the attempt or the steps of a task have undo tasks that have not begun.
    pub(in crate::tasks) fn has_undo_records(&self, id: TaskId) -> bool {
        self.undo.has_records(id) || self.workflows.has_undos(id)
    }

    /// Submits the last undo record of a task whose attempt has ended. Returns false if there is none. The undo task
    /// starts after `pause`, and the next attempt of the original task not before `not_before`.
    pub(in crate::tasks) fn undo_next(
        &mut self,
        id: TaskId,
        not_before: ClusterTime,
        pause: Duration,
        step: &mut Step<'_>,
    ) -> bool {
        self.undo.pop(id).map(|undo| self.submit_undo(id, &undo, (not_before, pause), step)).is_some()
    }

    /// Submits `undo` as the undo task of the task `id`, and returns the new task's id. The caller has already removed
    /// its record. `not_before` and `pause` mean the same as in [`Self::undo_next`].
    pub(in crate::tasks) fn submit_undo(
        &mut self,
        id: TaskId,
        undo: &TaskDefinition,
        (not_before, pause): (ClusterTime, Duration),
        step: &mut Step<'_>,
    ) -> TaskId {
        // Create the undo task, and pair it with the original task.
        let plan = (!pause.is_zero()).then(|| TaskPlan { start: Some(When::In(pause)), ..TaskPlan::default() });
        // The undo task of a closing task is retained (`keep`) at least as long as that task and its ancestors.
        let spec = TaskSpec { keep: undo.spec.keep.max(self.keep_of_closing(id)), ..undo.spec.clone() };
        let options = Options { submitter: self.submitter_of(id), ..undo.options.clone() };
        let by = self.record(&spec, plan.as_ref(), Some(&options.into()), step).task;
        self.undo.begin(id, Undoing { by, not_before });

        if self.workflows.is_closing(id) {
            // Tasks with the same `one_per` key run one at a time. The undo task must wait for the key of the closing
            // task, because another task may have taken that key while the closing task slept.
            let key = TaskLimits { one_per: self.permits.named_by(id).one_per, ..TaskLimits::default() };
            self.add_limits(by, &key, undo.spec.priority);
        }

        // After a restore or a recovery, it is unknown what the lost cluster did after the data was saved. `in_doubt`
        // marks the tasks that this affects. The undo task waits for an operator's decision (the mark `Start`) in two
        // cases: it must run at most once and the lost cluster may have run it, or it undoes a step of a workflow that
        // the lost cluster may have continued (`is_inherited`).
        let may_have_run = self.in_doubt.has(InDoubtMark::Undo, id) && undo.spec.delivery == Delivery::AtMostOnce;
        if may_have_run || (undo.options.facts.undoes_step && self.is_inherited(id)) {
            self.mark_in_doubt(by, InDoubtMark::Start);
        }
        // The mark `Undo` of the original task is needed only while further undo tasks follow.
        if !self.has_undo_records(id) {
            self.in_doubt.settle_undo(id);
        }
        by
    }

    /// Begins to undo an attempt after which the task runs again. Returns the time until which the task is pending:
    /// `not_before` if there is nothing to undo, and otherwise `NEVER`, which `follow_undo` replaces at the end.
    pub(in crate::tasks) fn undo_before_retry(
        &mut self,
        id: TaskId,
        not_before: ClusterTime,
        step: &mut Step<'_>,
    ) -> ClusterTime {
        let has_undo_task = self.undo_next(id, not_before, Duration::ZERO, step);
        if has_undo_task && !is_on(Bug::RunsBesideUndo) { ClusterTime::NEVER } else { not_before }
    }

    /// Continues after an undo task has finished and closed: submits the next undo record, or allows the next attempt
    /// of the original task. Does nothing for other tasks.
    pub(in crate::tasks) fn follow_undo(&mut self, by: TaskId, step: &mut Step<'_>) {
        if self.workflows.is_closing(by) {
            return;
        }
        let Some((id, not_before)) = self.undo.end(by) else { return };
        if self.undo_next(id, not_before, Duration::ZERO, step) {
            return;
        }
        // If the original task is closing, submit the next undo task of its steps, or end the closing.
        self.continue_closing(id, step);
        // Allow the next attempt, if the original task waits for one. It may instead have ended, or have no record.
        if self.state(id) == Some(TaskState::Pending { not_before: ClusterTime::NEVER }) {
            step.changes.extend(self.resume_at(id, not_before.max(step.time)));
        }
    }

    /// Adds an undo record from a snapshot image. Returns false if it is invalid, a duplicate or in the wrong order.
    pub(in crate::tasks) fn restore_undo(&mut self, id: TaskId, number: u32, undo: Arc<TaskDefinition>) -> bool {
        // The first invariant lists the tasks that may have records.
        let has_owner =
            self.running_fence(id).is_some() || self.undo.running.contains_key(&id) || self.workflows.is_closing(id);
        let is_next = number < MAX_UNDO && number == self.undo.next_number(id);
        let is_sound = has_owner && is_next && check(&undo).is_ok();
        if is_sound {
            self.undo.push(id, undo);
        }
        is_sound
    }

    /// Adds the undo task of a task from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::tasks) fn restore_undoing(&mut self, id: TaskId, undoing: Undoing) -> bool {
        let is_new = !self.undo.running.contains_key(&id) && !self.undo.tasks.contains_key(&undoing.by);
        let is_sound = is_new && id < undoing.by && !self.is_over(undoing.by);
        if is_sound {
            self.undo.begin(id, undoing);
        }
        is_sound
    }
}

impl Tasks {
    /// Returns the size of all undo records, in bytes.
    #[inline]
    pub fn undo_bytes(&self) -> u64 {
        self.undo.bytes()
    }
}

/// Refuses an undo task that is invalid, or that could wait for the task that waits for it.
pub(in crate::tasks) fn check(undo: &TaskDefinition) -> Result<(), Refused> {
    undo.check()?;
    if undo.spec.once_key.is_some() {
        return Err(Refused::Invalid("an undo task cannot have a once key".into()));
    }
    if undo.plan == TaskPlan::default() { Ok(()) } else { Err(Refusal::new(RefusalCode::PLANNED_UNDO).into()) }
}

/// Returns the size that an undo record counts for, in bytes. It is an upper bound of what its task will count for,
/// together with the pair and the start time.
pub(in crate::tasks) fn weight(undo: &TaskDefinition) -> u64 {
    2 * PLAN_BYTES + spec_weight(&undo.spec) + undo.options.size() as u64 + Requirements::of_definition(undo).bytes()
}

/// Without `Rules::awaits_stops`, the delay before undoing an attempt that may still be running, because its task was
/// cancelled or has timed out. A worker that is cut off from the cluster runs the attempt until its session has ended,
/// which takes 15 seconds in the slowest profile.
pub(in crate::tasks) const UNDO_PAUSE: Duration = Duration::from_secs(20);
