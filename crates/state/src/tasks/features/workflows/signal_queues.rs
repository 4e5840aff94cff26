//! Queued signals: many signals with one name, which waits consume in order, each exactly once.
//!
//! For example, a client may send the signal `item` to a shopping cart three times. The cart's next three waits for
//! `item` then get one value each. Queued signals are not steps, so an attempt never has to read the queue, and a
//! restart leaves it unchanged.
//!
//! The sender gives each signal an *id*, by which a repeated request is recognised. A *row* is one stored signal,
//! queued or taken, and the rows of all tasks are in `workflows.inbox`. A taken signal can *return* to the queue, for
//! example because the handler has cancelled the wait that took it (see `withdrawals`).
//!
//! The rows of a task are numbered. Suppose that two signals arrive and get the numbers 1 and 2. When a wait takes the
//! first one, its row moves to number 3, loses its value, and remembers `queued_as = 1`. If the signal returns, its row
//! moves back to number 1, ahead of the second signal. So queued rows are in the order of their arrival, and taken rows
//! are in the order in which they were taken.
//!
//! A sender may repeat its request after the task has ended, so rows also pass to the task that continues the work. A
//! replay gets them through `copy` and `merge_ids`. When signal-with-start begins the next task for an idempotency key,
//! that task gets them from the previous one through `pass_on` or `copy_ids`.
//!
//! # Invariants
//!
//! * A taken signal stays without its value, so that a duplicate of it is recognised.
//! * The number that a taken signal had in the queue stays free, so that the signal can return to its old position.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::bounds::{KEPT_SIGNAL_IDS, MAX_QUEUED_SIGNALS, MAX_STEP_NAME, MAX_STEP_VALUE, MAX_STEP_VALUES};
use super::steps::{TargetStep, check_name};
use crate::answer::require;
use crate::digest::Tag;
use crate::table::{Row, Table};
use crate::tasks::Tasks;
use crate::types::{ClusterTime, TaskId};
use crate::{RefusalCode, Refused, Step};

/// The queues of all tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SignalQueues {
    pub(super) rows: Table<QueuedSignal>,
    /// The numbers of the untaken signals, by their names.
    queued: OrdSet<(TaskId, Arc<str>, u64)>,
    /// The numbers of the taken signals.
    taken: OrdSet<(TaskId, u64)>,
    /// The names and ids of all rows.
    ids: OrdSet<(TaskId, Arc<str>, Arc<str>)>,
    usages: OrdMap<TaskId, SignalUsage>,
}

/// A signal in a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueuedSignal {
    name: Arc<str>,
    id: Arc<str>,
    pub(super) arrived: ClusterTime,
    /// `None` if a wait has taken it.
    pub(super) value: Option<Bytes>,
    /// Its number before a wait took it.
    queued_as: Option<u64>,
}

/// The counts of the signals of one task, and the size of their values in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct SignalUsage {
    queued: usize,
    taken: usize,
    bytes: usize,
}

impl Tasks {
    /// Queues a signal, unless it is a duplicate. An open wait takes it immediately. A signal for a task that has
    /// failed goes to its replay.
    ///
    /// `target` has the task, the name of the signal and the quota that it may use. `step` is no step of a workflow,
    /// but the context in which the command is applied.
    pub(super) fn send(
        &mut self,
        target: TargetStep<'_>,
        id: &str,
        value: &Bytes,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        let signal = QueuedSignal::new(target.name, id, value, step.time)?;
        let (task, name) = (self.receiver_for(target.task), target.name);
        // The first request may have reached the original task or its replay, so both are searched for the id.
        if [target.task, task]
            .iter()
            .any(|it| self.stage(*it).is_some() && self.workflows.inbox.is_duplicate(*it, &signal))
        {
            return Ok(());
        }
        self.check_may_receive(task)?;
        // A signal that a wait takes immediately counts against the limit for the values of steps. Any other signal
        // counts against the limits of the queue.
        if self.has_wait_for_signal(task, name, step.time) {
            self.workflows.check_values(task, value.len())?;
        } else {
            let SignalUsage { queued, bytes, .. } = self.workflows.inbox.usage(task);
            let fits = queued < MAX_QUEUED_SIGNALS && bytes + value.len() <= MAX_STEP_VALUES;
            require(fits, RefusalCode::MANY_SIGNALS, 0)?;
        }
        target.check_room(signal.size())?;
        self.workflows.inbox.push(task, signal);
        self.offer_to_waits(task, name, step);
        // A task that waits for another signal is woken, too, because newly deployed code may accept this one.
        self.wake_for_signal(task, step);
        Ok(())
    }

    /// Returns the last task that has taken over the work of this one, such as its replay, if that has a record.
    /// Otherwise returns this task.
    pub(super) fn receiver_for(&self, task: TaskId) -> TaskId {
        // `on_from` follows the chain of replays.
        let last = self.lineages.on_from(task).last().filter(|last| self.stage(*last).is_some());
        last.filter(|_| self.rules.forwards_queued_signals()).unwrap_or(task)
    }
}

impl SignalQueues {
    pub(super) fn has(&self, task: TaskId) -> bool {
        self.usages.contains_key(&task)
    }

    /// Returns the number of the untaken signals of a task.
    pub(super) fn queued(&self, task: TaskId) -> u32 {
        self.usage(task).queued as u32
    }

    /// Returns the size of the rows of a task, in bytes. Their names and ids are not included.
    pub(super) fn bytes_of(&self, task: TaskId) -> usize {
        let SignalUsage { queued, taken, bytes } = self.usage(task);
        (queued + taken) * SIGNAL_BYTES + bytes
    }

    /// Returns the oldest untaken signal with this name, and its number.
    pub(super) fn oldest(&self, task: TaskId, name: &str) -> Option<(u64, &QueuedSignal)> {
        let (owner, found, number) = self.queued.get_next(&(task, name.into(), 0))?;
        (*owner == task && **found == *name).then(|| (*number, &self.rows[&(task, *number)]))
    }

    /// Takes a signal out of its queue, and remembers its id.
    pub(super) fn take(&mut self, task: TaskId, number: u64) {
        let next = self.next_number(task);
        let signal = self.remove(task, number);
        self.insert(task, next, QueuedSignal { value: None, queued_as: Some(number), ..signal });
        self.forget_old_ids(task);
    }

    /// Removes the oldest taken signals beyond the limit. Duplicates of them are not recognised afterwards.
    fn forget_old_ids(&mut self, task: TaskId) {
        while self.usage(task).taken > KEPT_SIGNAL_IDS {
            let &(_, oldest) = self.taken.get_next(&(task, 0)).expect("the load agrees with the index");
            self.remove(task, oldest);
        }
    }

    /// Returns a taken signal to the queue, under the number that it had before it was taken.
    pub(super) fn put_back(&mut self, task: TaskId, old_number: u64, value: &Bytes) {
        // The queue forgets only the oldest taken signals, and keeps at least as many as a task can have waits between
        // two restarts. So the row of this signal still exists.
        let found = self.numbers(task).rfind(|number| self.rows[&(task, *number)].queued_as == Some(old_number));
        if let Some(number) = found {
            let signal = self.remove(task, number);
            self.insert(task, old_number, QueuedSignal { value: Some(value.clone()), queued_as: None, ..signal });
        }
    }

    /// Gives a replay a copy of the rows of the original task. `returned` has the taken signals that go back into the
    /// queue: their values, by the numbers that they had there.
    pub(super) fn copy(&mut self, from: TaskId, to: TaskId, mut returned: BTreeMap<u64, Bytes>) {
        for number in Vec::from_iter(self.numbers(from)) {
            let signal = self.rows[&(from, number)].clone();
            match signal.queued_as.and_then(|old_number| returned.remove_entry(&old_number)) {
                Some((old_number, value)) => {
                    self.insert(to, old_number, QueuedSignal { value: Some(value), queued_as: None, ..signal })
                }
                None => self.insert(to, number, signal),
            }
        }
    }

    /// Moves all rows of a done task to the next task with its idempotency key.
    pub(super) fn pass_on(&mut self, from: TaskId, to: TaskId) {
        for number in Vec::from_iter(self.numbers(from)) {
            let signal = self.remove(from, number);
            self.insert(to, number, signal);
        }
    }

    /// Lets a new task recognise duplicates of the last signals that another task has accepted.
    pub(super) fn copy_ids(&mut self, from: TaskId, to: TaskId) {
        for number in Vec::from_iter(self.numbers(from).rev().take(KEPT_SIGNAL_IDS)) {
            self.insert(
                to,
                number,
                QueuedSignal { value: None, queued_as: None, ..self.rows[&(from, number)].clone() },
            );
        }
    }

    /// Lets a replay also recognise duplicates of the signals of a later task with the same idempotency key.
    ///
    /// Suppose that t1 has failed, t2 was started with the same key, and t1 is then replayed as t3. A repeated request
    /// for a signal that t2 has received now reaches t3. So t3 (`to`) gets the ids of t2 (`from`), as taken signals.
    /// `held` has the signals that the waits of t3 have taken, by the numbers that they had in the queue.
    pub(super) fn merge_ids(&mut self, from: TaskId, to: TaskId, held: &BTreeSet<u64>) {
        for number in Vec::from_iter(self.numbers(from)) {
            let signal = QueuedSignal { value: None, queued_as: None, ..self.rows[&(from, number)].clone() };
            if !self.is_duplicate(to, &signal) {
                self.push(to, signal);
            }
        }
        // The added rows may exceed the limit, and the rows with the lowest numbers are then forgotten. But a signal in
        // `held` can return to the queue only while it has its row. So these rows move to the end first.
        for number in Vec::from_iter(self.numbers(to)) {
            if self.rows[&(to, number)].queued_as.is_some_and(|old_number| held.contains(&old_number)) {
                let next = self.next_number(to);
                let signal = self.remove(to, number);
                self.insert(to, next, signal);
            }
        }
        self.forget_old_ids(to);
    }

    /// Returns the name of an untaken signal of a task.
    pub(super) fn first_name(&self, task: TaskId) -> Option<&str> {
        let (owner, name, _) = self.queued.get_next(&(task, Arc::default(), 0))?;
        (*owner == task).then_some(name)
    }

    /// Returns the tasks that have untaken signals, newest first.
    pub(super) fn tasks_with_queued(&self) -> impl Iterator<Item = TaskId> {
        // No signal has an empty name, so this key precedes all keys of the task.
        let previous = |task: &TaskId| self.queued.get_prev(&(*task, Arc::default(), 0)).map(|(owner, ..)| *owner);
        std::iter::successors(self.queued.get_max().map(|(owner, ..)| *owner), previous)
    }

    /// Removes one row of a task, and returns its size in bytes.
    pub(super) fn discard_one(&mut self, task: TaskId) -> Option<usize> {
        let number = self.numbers(task).next()?;
        Some(self.remove(task, number).size())
    }

    /// Adds a row from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(super) fn restore(&mut self, task: TaskId, number: u64, signal: QueuedSignal) -> bool {
        let is_new = !self.rows.contains_key(&(task, number)) && !self.is_duplicate(task, &signal);
        // A taken signal can return only if its number in the queue is lower and still free.
        let can_return = signal
            .queued_as
            .is_none_or(|old_number| old_number < number && !self.rows.contains_key(&(task, old_number)));
        let is_sound = is_new && can_return && number < u64::MAX / 2 && signal.check().is_ok();
        if is_sound {
            self.insert(task, number, signal);
        }
        is_sound
    }

    fn usage(&self, task: TaskId) -> SignalUsage {
        self.usages.get(&task).copied().unwrap_or_default()
    }

    pub(super) fn is_duplicate(&self, task: TaskId, signal: &QueuedSignal) -> bool {
        self.ids.contains(&(task, signal.name.clone(), signal.id.clone()))
    }

    pub(super) fn knows_id(&self, task: TaskId, name: &str, id: &str) -> bool {
        self.ids.contains(&(task, name.into(), id.into()))
    }

    fn numbers(&self, task: TaskId) -> impl DoubleEndedIterator<Item = u64> {
        self.rows.range((task, 0)..=(task, u64::MAX)).map(|((_, number), _)| *number)
    }

    pub(super) fn push(&mut self, task: TaskId, signal: QueuedSignal) {
        self.insert(task, self.next_number(task), signal);
    }

    /// Returns the number of the next row of a task. It grows whenever a signal arrives or is taken.
    pub(super) fn next_number(&self, task: TaskId) -> u64 {
        self.numbers(task).next_back().unwrap_or(0) + 1
    }

    fn insert(&mut self, task: TaskId, number: u64, signal: QueuedSignal) {
        let usage = self.usages.entry(task).or_default();
        if let Some(value) = &signal.value {
            (usage.queued, usage.bytes) = (usage.queued + 1, usage.bytes + value.len());
            self.queued.insert((task, signal.name.clone(), number));
        } else {
            usage.taken += 1;
            self.taken.insert((task, number));
        }
        self.ids.insert((task, signal.name.clone(), signal.id.clone()));
        self.rows.insert(&(task, number), signal);
    }

    fn remove(&mut self, task: TaskId, number: u64) -> QueuedSignal {
        let signal = self.rows.remove(&(task, number)).expect("the caller has found it");
        let usage = &mut self.usages[&task];
        if let Some(value) = &signal.value {
            (usage.queued, usage.bytes) = (usage.queued - 1, usage.bytes - value.len());
            self.queued.remove(&(task, signal.name.clone(), number));
        } else {
            usage.taken -= 1;
            self.taken.remove(&(task, number));
        }
        if *usage == SignalUsage::default() {
            self.usages.remove(&task);
        }
        self.ids.remove(&(task, signal.name.clone(), signal.id.clone()));
        signal
    }
}

impl QueuedSignal {
    /// Returns a signal that arrives now, or refuses an invalid one.
    pub(super) fn new(name: &str, id: &str, value: &Bytes, now: ClusterTime) -> Result<Self, Refused> {
        let signal =
            Self { name: name.into(), id: id.into(), arrived: now, value: Some(value.clone()), queued_as: None };
        signal.check().map(|()| signal)
    }

    fn check(&self) -> Result<(), Refused> {
        check_name(&self.name)?;
        require((1..=MAX_STEP_NAME).contains(&self.id.len()), RefusalCode::STEP_NAME, 0)?;
        let bytes = self.value.as_ref().map_or(0, Bytes::len);
        require(bytes <= MAX_STEP_VALUE, RefusalCode::LARGE_STEP, bytes as u64)
    }

    pub(super) fn size(&self) -> usize {
        SIGNAL_BYTES + self.name.len() + self.id.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

impl Row for QueuedSignal {
    type Key = (TaskId, u64);
    const TAG: Tag = Tag::QueuedSignal;

    fn weight(&self, _: &Self::Key) -> u64 {
        self.size() as u64
    }
}

/// Memory of a signal and its indexes in addition to its strings and its value, in bytes.
const SIGNAL_BYTES: usize = 320;
