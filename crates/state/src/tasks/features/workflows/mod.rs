//! Workflows: ordinary tasks that store named steps.
//!
//! Suppose that an order charges a card, waits for an approval, and then ships. Each attempt runs the handler from the
//! top, but a finished step such as the charge returns its stored value instead of running again. The wait ends the
//! attempt, and the task **sleeps** until a log entry ends the wait. A task that has finished is **closing** until its
//! children have stopped and its steps are undone.
//!
//! Work can continue in three further ways:
//!
//! * A **restart** keeps the task, but drops its steps and begins a new *round*, as in continue-as-new.
//! * A **replay** is a new task that takes over the steps of one that has ended. The first task and its replays form a
//!   *lineage*, and send the same idempotency keys, so the card is not charged twice. If the charge was refunded, its
//!   key moves on to the next *generation*, so that the card is charged again.
//! * **Signal-with-start** starts the next task from a stored *template*, if the last one leaves signals unread.
//!
//! This file has the tables and their indexes. `put` and `remove` keep the indexes of the steps up to date.
//! `into_items` writes the rows of the tables to a snapshot, and `restore_workflow` reads them back. The other modules
//! have the behaviour; begin with `steps` and `waits`.
//!
//! | module | subject |
//! |---|---|
//! | `records`, `requests`, `queries` | the rows, what clients send, and the responses |
//! | `steps`, `tries` | the values and errors of code, and its retries |
//! | `waits`, `signal_queues`, `first` | sleeps and signals, queued signals, and races |
//! | `signal_with_start`, `undelivered` | signals that start a task, and signals that a task has not received |
//! | `withdrawals` | waits that give their signals back |
//! | `wins` | the races between branches that a worker has decided |
//! | `order` | the order in which steps end, and the steps that a worker lacks |
//! | `children`, `former_children` | the jobs of steps, and the children that a replay continues |
//! | `suspensions`, `restarts` | the end of an attempt whose task continues |
//! | `remedies` | the ways out of a pause |
//! | `closing`, `replays` | the end of a task, and the steps that a new task takes over |
//! | `child_keys`, `retired_keys`, `serial_runs` | the keys of children, of undone work and of schedules |
//!
//! # Invariants
//!
//! * The outcome of a step never changes, and only the live attempt stores one (W1 in `docs/internals/rules.md`).
//!   The exceptions are `restarts`, `remedies` and `withdrawals`.
//! * A sleeping task is in no queue of the master, and has no permits.
//! * The record of a closing task stays. The rows of a removed task are removed in batches.
//! * Sizes and indexes follow from the rows and the tasks, so a snapshot does not store them.

pub(crate) mod bounds;
mod child_keys;
mod children;
mod closing;
mod first;
mod former_children;
mod order;
mod queries;
mod records;
mod remedies;
mod replays;
mod requests;
mod restarts;
mod retired_keys;
mod serial_runs;
mod signal_queues;
mod signal_with_start;
mod steps;
mod suspensions;
mod tries;
mod undelivered;
mod waits;
mod wins;
mod withdrawals;

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

pub use self::child_keys::ChildKey;
use self::child_keys::Lineages;
pub use self::order::{NewSteps, StepCursor};
pub use self::queries::{PausedTasks, StepPage};
pub(crate) use self::records::WorkflowItem;
use self::records::{STEP_BYTES, StepKey, StepUndo, StoredStep, SuspensionState};
pub use self::records::{StepChildren, StepKind, StepOutcome, StepRecord, UndoneStep, key_hash};
pub use self::replays::Resumed;
pub use self::requests::{NewChildren, Remedy, Restart, StepAction, StepPause, StepQuery, Suspension};
use self::restarts::RoundInput;
use self::signal_queues::SignalQueues;
pub use self::signal_with_start::SignalWithStart;
use self::signal_with_start::TaskTemplate;
pub use self::undelivered::UndeliveredSignals;
use super::plans::Moment;
use crate::digest::{Tag, fingerprint};
use crate::image::Item;
use crate::table::{Row as _, Table};
use crate::tasks::{Delivery, TaskStage, Tasks};
use crate::types::{JobId, TaskId};

/// The steps of all tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct Workflows {
    steps: Table<Arc<StoredStep>>,
    /// The undo tasks that have not begun, by the numbers of their steps.
    undos: Table<StepUndo>,
    /// The suspension state of each task that sleeps, is paused or is closing.
    suspension_states: Table<SuspensionState>,
    /// The queued signals of all tasks.
    inbox: SignalQueues,
    /// For each task of signal-with-start, the definition of the next one (see `signal_with_start`).
    templates: Table<TaskTemplate>,
    /// The current inputs of the job members that have restarted (see `restarts`).
    round_inputs: Table<RoundInput>,
    /// The tasks that are done, and have signals that they have not received.
    undelivered: OrdSet<TaskId>,
    /// The size of the steps of each task that has any.
    sizes: OrdMap<TaskId, Size>,
    /// The waits that are not decided, by the time at which they end.
    timers: OrdSet<(Moment, StepKey)>,
    /// The open races, which are waits for the first of several signals or steps, their *sources*. If the step `reply`
    /// waits for `yes` or `no`, there are two entries: `((task, "yes"), "reply")` and `((task, "no"), "reply")`.
    listeners: OrdSet<(StepKey, Arc<str>)>,
    /// The children of a step form a job. This has the jobs that have not ended, each with the name of its step.
    open_jobs: OrdMap<(TaskId, JobId), Arc<str>>,
    /// The steps whose undo task has failed, by the id of that undo task or of its newest replay.
    failed_undos: OrdMap<TaskId, StepKey>,
    paused: OrdSet<TaskId>,
    /// The number of tasks that sleep.
    asleep: u64,
    /// The number of attempts that were suspended since the cluster was created.
    suspensions: u64,
    /// The removed tasks whose steps or queued signals have yet to be removed.
    discarded: OrdSet<TaskId>,
    /// The counters that give undone work new idempotency keys (see `child_keys` and `retired_keys`).
    lineages: Lineages,
}

/// The number of the steps of one task, and the size of their outcomes in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Size {
    steps: u32,
    /// The number of those steps that have children.
    with_children: u32,
    bytes: usize,
}

impl Workflows {
    /// Returns the size of all rows, in bytes.
    pub(in crate::tasks) fn bytes(&self) -> u64 {
        let keys = self.lineages.generations.bytes() + self.lineages.retired.rows.bytes();
        let inputs = self.inbox.rows.bytes() + self.templates.bytes() + self.round_inputs.bytes();
        self.steps.bytes() + self.undos.bytes() + self.suspension_states.bytes() + inputs + keys
    }

    /// Returns the hash of all rows. It is zero if there are none, as in builds without steps.
    pub(in crate::tasks) fn digest(&self) -> u64 {
        let suspensions = if self.suspensions == 0 { 0 } else { fingerprint(Tag::Suspensions, &self.suspensions) };
        [
            self.steps.digest(),
            self.undos.digest(),
            self.suspension_states.digest(),
            self.inbox.rows.digest(),
            self.templates.digest(),
            self.round_inputs.digest(),
            self.lineages.generations.digest(),
            self.lineages.retired.rows.digest(),
        ]
        .into_iter()
        .fold(suspensions, u64::wrapping_add)
    }

    /// Returns the records of a snapshot image. They come after the stopping attempts, and before the jobs.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        let steps = self.steps.into_rows().map(|((task, _), step)| WorkflowItem::Step(task, step));
        let undos = self.undos.into_rows().map(|((task, _), undo)| WorkflowItem::Undo(task, undo));
        let suspension_states = self
            .suspension_states
            .into_rows()
            .map(|(task, suspension_state)| WorkflowItem::Standing(task, suspension_state));
        let suspensions = (self.suspensions > 0).then_some(WorkflowItem::Suspensions(self.suspensions));
        let retired = self.lineages.retired.rows.into_rows().map(|(key, row)| WorkflowItem::RetiredKey(key, row));
        let generations = self
            .lineages
            .generations
            .into_rows()
            .map(|((lineage, call), next)| WorkflowItem::Round(lineage, call, next.0));
        let signals =
            self.inbox.rows.into_rows().map(|((task, number), signal)| WorkflowItem::Signal(task, number, signal));
        let templates = self.templates.into_rows().map(|(task, template)| WorkflowItem::Starter(task, template));
        let inputs = self.round_inputs.into_rows().map(|(task, input)| WorkflowItem::RoundInput(task, input));
        steps
            .chain(undos)
            .chain(suspension_states)
            .chain(suspensions)
            .chain(retired)
            .chain(generations)
            .chain(signals)
            .chain(templates)
            .chain(inputs)
            .map(Item::Workflow)
    }

    pub(in crate::tasks) fn is_asleep(&self, task: TaskId) -> bool {
        self.suspension_states.get(&task).is_some_and(SuspensionState::is_asleep)
    }

    pub(in crate::tasks) fn is_closing(&self, task: TaskId) -> bool {
        self.suspension_states.get(&task) == Some(&SuspensionState::Closing)
    }

    /// Returns true if a task is the failed undo task of a step, or the newest replay of that undo task.
    pub(in crate::tasks) fn is_failed_undo(&self, task: TaskId) -> bool {
        self.failed_undos.contains_key(&task)
    }

    /// Returns true if the undo task of a step of this task has ended without a result.
    pub(in crate::tasks) fn has_failed_undo(&self, task: TaskId) -> bool {
        self.steps_after(task, "").any(|stored| stored.record.has_failed_undo)
    }

    /// Returns the task whose step this task has failed to undo.
    pub(in crate::tasks) fn failed_to_undo(&self, by: TaskId) -> Option<TaskId> {
        self.failed_undos.get(&by).map(|(task, _)| *task)
    }

    /// Returns true if a task is done, and has signals that it has not received.
    pub(in crate::tasks) fn has_undelivered(&self, task: TaskId) -> bool {
        self.undelivered.contains(&task)
    }

    /// Returns true if a task has the ids of queued signals, by which it recognises duplicates.
    pub(in crate::tasks) fn has_signal_ids(&self, task: TaskId) -> bool {
        self.inbox.has(task)
    }

    /// Returns true if a task has a [`SuspensionState`]: it sleeps, is paused or is closing.
    pub(in crate::tasks) fn has_suspension_state(&self, task: TaskId) -> bool {
        self.suspension_states.contains_key(&task)
    }

    pub(in crate::tasks) fn has_undos(&self, task: TaskId) -> bool {
        self.has_steps(task) && self.undos_of(task).next().is_some()
    }

    /// Returns the task that owns each recorded undo task with this delivery guarantee.
    pub(in crate::tasks) fn owners_of(&self, delivery: Delivery) -> impl Iterator<Item = TaskId> {
        self.undos.iter().filter(move |(_, undo)| undo.by.spec.delivery == delivery).map(|((task, _), _)| *task)
    }

    /// Ends the pause of a task that has got a new attempt.
    pub(in crate::tasks) fn on_grant(&mut self, task: TaskId) {
        self.take_suspension_state(task);
    }

    /// Notes that the record of a task was removed.
    pub(in crate::tasks) fn forget(&mut self, task: TaskId) {
        if self.has_rows(task) {
            self.discarded.insert(task);
            self.undelivered.remove(&task);
        }
        self.forget_inputs(task);
    }

    /// Removes the inputs that are stored outside of a task's record: its template and the input of its round.
    fn forget_inputs(&mut self, task: TaskId) {
        // The maps are persistent, so even the removal of a missing key would copy nodes. So check first.
        if self.templates.contains_key(&task) {
            self.templates.remove(&task);
        }
        if self.round_inputs.contains_key(&task) {
            self.round_inputs.remove(&task);
        }
    }

    /// Returns the size of the steps and the queued signals of a task, in bytes. Their names are not included.
    pub(in crate::tasks) fn bytes_of(&self, task: TaskId) -> usize {
        let Size { steps, bytes, .. } = self.size(task);
        steps as usize * STEP_BYTES + bytes + self.inbox.bytes_of(task)
    }

    /// Returns [`Self::bytes_of`] plus the size of the task's undo tasks, its template and the input of its round.
    pub(in crate::tasks) fn attached_bytes(&self, task: TaskId) -> u64 {
        let undos = self.undos.range((task, 0)..=(task, u32::MAX)).map(|(key, undo)| undo.weight(key));
        let template = self.templates.get(&task).map(|template| template.weight(&task));
        let input = self.round_inputs.get(&task).map(|input| input.weight(&task));
        self.bytes_of(task) as u64 + undos.chain(template).chain(input).sum::<u64>()
    }

    pub(in crate::tasks) fn has_steps(&self, task: TaskId) -> bool {
        self.sizes.contains_key(&task)
    }

    pub(in crate::tasks) fn has_children(&self, task: TaskId) -> bool {
        self.size(task).with_children > 0
    }

    /// Returns the jobs that have the children of a task's steps. A replay shares them with its original.
    pub(in crate::tasks) fn jobs_of(&self, task: TaskId) -> impl Iterator<Item = JobId> {
        self.steps_after(task, "").filter_map(|stored| Some(stored.record.children.as_ref()?.job))
    }

    fn has_rows(&self, task: TaskId) -> bool {
        self.has_steps(task) || self.inbox.has(task)
    }

    /// Returns true if a step of a task has or had an undo task.
    fn has_undoable_steps(&self, task: TaskId) -> bool {
        self.steps_after(task, "").any(|stored| stored.record.has_undo)
    }

    fn size(&self, task: TaskId) -> Size {
        self.sizes.get(&task).copied().unwrap_or_default()
    }

    fn step(&self, task: TaskId, name: &str) -> Option<&Arc<StoredStep>> {
        self.steps.get(&(task, Arc::from(name)))
    }

    /// Returns the names of the steps that end the sleep of a task.
    fn awaited_names(&self, task: TaskId) -> &[Arc<str>] {
        self.suspension_states.get(&task).map_or(&[], SuspensionState::awaited)
    }

    /// Returns the steps that end the sleep of a task.
    fn awaited_by(&self, task: TaskId) -> impl Iterator<Item = &Arc<StoredStep>> {
        self.awaited_names(task).iter().filter_map(move |name| self.step(task, name))
    }

    fn pause_of(&self, task: TaskId) -> Option<&StepPause> {
        self.suspension_states.get(&task)?.pause().map(|(_, pause)| pause)
    }

    /// Returns the steps of a task whose names sort after this one. The empty name selects all steps.
    fn steps_after(&self, task: TaskId, name: &str) -> impl Iterator<Item = &Arc<StoredStep>> + use<'_> {
        let later = self.steps.range::<_, StepKey>((Bound::Excluded((task, Arc::from(name))), Bound::Unbounded));
        later.take_while(move |(key, _)| key.0 == task).map(|(_, step)| step)
    }

    fn undos_of(&self, task: TaskId) -> impl DoubleEndedIterator<Item = (TaskId, u32)> {
        self.undos.range((task, 0)..=(task, u32::MAX)).map(|(key, _)| *key)
    }

    fn open_jobs_of(&self, task: TaskId) -> impl Iterator<Item = JobId> {
        self.open_jobs.range((task, JobId(0))..=(task, JobId(u64::MAX))).map(|((_, job), _)| *job)
    }

    /// Adds a step, or replaces the one with its name.
    fn put(&mut self, task: TaskId, step: StoredStep) {
        let key = (task, Arc::from(step.record.name.as_str()));
        self.remove(&key);
        let size = self.sizes.entry(task).or_default();
        (size.steps, size.bytes) = (size.steps + 1, size.bytes + step.record.outcome_bytes());
        size.with_children += u32::from(step.has_children());
        // Enter the step into each index that applies to it. `key.1` is its name. `remove` mirrors these lines.
        self.timers.extend(step.timer().map(|moment| (moment, key.clone())));
        self.listeners.extend(step.open_sources().map(|source| ((task, source), key.1.clone())));
        self.open_jobs.extend(step.open_job().map(|job| ((task, job), key.1.clone())));
        self.failed_undos.extend(step.record.failed_undo().map(|by| (by, key.clone())));
        self.steps.insert(&key, Arc::new(step));
    }

    /// Removes a step, and its entries in the indexes.
    fn remove(&mut self, key: &StepKey) {
        let Some(step) = self.steps.remove(key) else { return };
        match self.size(key.0) {
            Size { steps: 1, .. } => self.sizes.remove(&key.0),
            Size { steps, with_children, bytes } => {
                let with_children = with_children - u32::from(step.has_children());
                let bytes = bytes - step.record.outcome_bytes();
                self.sizes.insert(key.0, Size { steps: steps - 1, with_children, bytes })
            }
        };
        if let Some(moment) = step.timer() {
            self.timers.remove(&(moment, key.clone()));
        }
        for source in step.open_sources() {
            self.listeners.remove(&((key.0, source), key.1.clone()));
        }
        if let Some(by) = step.record.failed_undo() {
            self.failed_undos.remove(&by);
        }
        if let Some(job) = step.open_job() {
            self.open_jobs.remove(&(key.0, job));
        }
    }

    /// Changes a step that exists.
    fn edit(&mut self, task: TaskId, name: &str, change: impl FnOnce(&mut StoredStep)) {
        let mut step = StoredStep::clone(self.step(task, name).expect("the caller has found it"));
        change(&mut step);
        self.put(task, step);
    }

    fn set_suspension_state(&mut self, task: TaskId, suspension_state: SuspensionState) {
        if suspension_state.pause().is_some() {
            self.paused.insert(task);
        }
        self.asleep += u64::from(suspension_state.is_asleep());
        self.suspension_states.insert(&task, suspension_state);
    }

    /// Removes the suspension state of a task, so that it neither sleeps nor is paused or closing.
    fn take_suspension_state(&mut self, task: TaskId) -> Option<SuspensionState> {
        // The `?` returns early, because even the removal of a missing key would copy nodes of the persistent map.
        self.asleep -= u64::from(self.suspension_states.get(&task)?.is_asleep());
        self.paused.remove(&task);
        self.suspension_states.remove(&task)
    }
}

impl Tasks {
    /// Adds a row from a snapshot image. Returns false if it is invalid, a duplicate or in the wrong order.
    ///
    /// Steps and signals are removed later than their task, so they only need a task id that was once given out
    /// (`last_id`). Templates, inputs, undo tasks and suspension states need a task that still has a record, and thus a
    /// `stage`. The indexes `undelivered` and `discarded` are rebuilt along the way.
    pub(in crate::tasks) fn restore_workflow(&mut self, item: WorkflowItem) -> bool {
        match item {
            WorkflowItem::Step(task, step) => {
                let is_new = self.workflows.step(task, &step.record.name).is_none();
                let is_valid =
                    is_new && task <= self.records.last_id() && self.workflows.check_step(task, &step.record).is_ok();
                if is_valid {
                    let is_undelivered = step.record.untaken_signal().is_some() && self.is_done(task);
                    self.workflows.undelivered.extend(is_undelivered.then_some(task));
                    let has_failed_undo = step.record.has_failed_undo;
                    self.workflows.put(task, Arc::unwrap_or_clone(step));
                    // A failed undo can keep the record from expiring, so `settle` decides again which queue the task
                    // belongs in.
                    if has_failed_undo {
                        self.settle(task);
                    }
                    // A task without a stage has no record: it was removed, and its rows still await their removal.
                    self.workflows.discarded.extend(self.stage(task).is_none().then_some(task));
                }
                is_valid
            }
            WorkflowItem::Signal(task, number, signal) => {
                let is_valid = task <= self.records.last_id() && self.workflows.inbox.restore(task, number, signal);
                self.workflows.discarded.extend((is_valid && self.stage(task).is_none()).then_some(task));
                let is_undelivered = self.workflows.inbox.queued(task) > 0 && self.is_done(task);
                self.workflows.undelivered.extend(is_undelivered.then_some(task));
                is_valid
            }
            WorkflowItem::Starter(task, template) => {
                let is_valid = self.stage(task).is_some() && template.is_valid();
                is_valid && self.workflows.templates.insert(&task, template).is_none()
            }
            WorkflowItem::RoundInput(task, input) => {
                self.stage(task).is_some() && self.workflows.round_inputs.insert(&task, input).is_none()
            }
            WorkflowItem::Undo(task, undo) => {
                let Some(number) = self.workflows.step(task, &undo.step).map(|step| step.record.number) else {
                    return false;
                };
                let is_valid = self.stage(task).is_some() && super::undo::check(&undo.by).is_ok();
                is_valid && self.workflows.undos.insert(&(task, number), undo).is_none()
            }
            WorkflowItem::Standing(task, suspension_state) => self.restore_suspension_state(task, suspension_state),
            WorkflowItem::RetiredKey(key, retired) => self.workflows.lineages.retired.put(key, retired),
            WorkflowItem::Round(lineage, call, generation) => {
                lineage <= self.records.last_id() && self.put_generation(lineage, call, generation)
            }
            WorkflowItem::Suspensions(count) => {
                let had_no_count = std::mem::replace(&mut self.workflows.suspensions, count) == 0;
                had_no_count && count <= self.records.counts().attempts
            }
        }
    }

    fn is_done(&self, task: TaskId) -> bool {
        self.stage(task) == Some(TaskStage::Done)
    }

    /// Adds the suspension state of a task from a snapshot image. Returns false unless it agrees with the task's state.
    fn restore_suspension_state(&mut self, task: TaskId, suspension_state: SuspensionState) -> bool {
        let is_valid = !self.workflows.has_suspension_state(task)
            && match &suspension_state {
                SuspensionState::Asleep(_) | SuspensionState::AsleepAny(_) => {
                    let is_open =
                        |name: &Arc<str>| self.workflows.step(task, name).is_some_and(|step| !step.is_ready());
                    // None of the awaited steps may be ready, or the task would be awake. A sleeping task also has no
                    // stopping attempt, and is among the `returned` tasks, which wait for a further attempt.
                    let waits = suspension_state.is_asleep() && suspension_state.awaited().iter().all(is_open);
                    waits && !self.stopping.has(task) && self.queues.returned().contains(&task)
                }
                // A halted task is paused until a client resumes it. Other paused tasks try again automatically.
                SuspensionState::Paused { .. } | SuspensionState::Halted { .. } => {
                    self.stage(task) == Some(TaskStage::Pending)
                }
                SuspensionState::Closing => self.stage(task).is_some_and(TaskStage::is_final),
            };
        if is_valid {
            self.workflows.set_suspension_state(task, suspension_state);
            self.settle(task);
        }
        is_valid
    }
}
