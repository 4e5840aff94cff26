//! Collects the tasks that finish, for the [task history](crate::task_history).
//!
//! The replica turns the collection on before it applies an entry, and takes the results afterwards. A task must be
//! captured at the moment at which it finishes: afterwards its record is packed, has lost its input, and may be removed
//! by the same entry.
//!
//! So the replica calls `collect_endings`, then each change of a task's state calls `collect_ending`, and the replica
//! finally calls `take_endings`. A `PastTask` is one row of the history, and an `EndedTask` is such a row with the
//! output of a failed task. A *date* is a wall-clock time, and the state's `calendar` converts cluster time into dates.
//!
//! # Invariants
//!
//! * No rule, hash or snapshot depends on the collected ends.

use bytes::Bytes;

use super::Record;
use crate::task_history::{EndedTask, Mark, PastTask};
use crate::tasks::Tasks;
use crate::tasks::definition::once_keys::is_drawn_key;
use crate::types::{ClusterTime, TaskId};
use crate::{Assigned, HistoryEvent, State, TaskState};

/// The tasks that have finished since [`State::collect_endings`]. `None` while the collection is off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct Endings(Option<Vec<Collected>>);

/// A finished task, without the facts that come from other parts of the state.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Collected {
    ending: EndedTask,
    submitted: ClusterTime,
    grant: Option<Assigned>,
}

impl State {
    /// Collects the ends of tasks until [`State::take_endings`].
    pub fn collect_endings(&mut self) {
        self.tasks.endings.0.get_or_insert_default();
    }

    /// Returns the collected ends in their order. This also turns the collection off. Call it before the next log entry
    /// is applied, because the tasks get the state's current date as their finish time.
    pub fn take_endings(&mut self) -> impl Iterator<Item = EndedTask> {
        let collected = self.tasks.endings.0.take().unwrap_or_default();
        let (state, ended) = (&*self, self.date());
        collected.into_iter().map(move |Collected { mut ending, submitted, grant }| {
            let task = &mut ending.task;
            task.submitted = state.calendar.date_of(submitted);
            task.started = grant.and_then(|grant| state.calendar.date_of(grant.since));
            task.ended = ended;
            task.worker = grant.map(|grant| state.name_of_worker(task.id, grant));
            ending
        })
    }

    /// Returns the position in the task history after the last task that has finished.
    #[must_use]
    pub fn history_mark(&self) -> Mark {
        Mark { serial: self.tasks.last_serial(), date: self.date() }
    }

    /// Returns the name of the worker that got this grant: the label in its session, or else the name that was recorded
    /// for the attempt (its *runner*), or else the id of its node.
    fn name_of_worker(&self, task: TaskId, grant: Assigned) -> String {
        let of_session = self.nodes.sessions().get(grant.session).map(|session| session.holder.offer.label.clone());
        let of_runner = || self.tasks.runners_of(task).pop().filter(|(number, _)| *number == grant.number);
        let name = of_session.or_else(|| of_runner().map(|(_, runner)| runner.name));
        name.filter(|name| !name.is_empty()).unwrap_or_else(|| grant.node.to_string())
    }
}

impl Tasks {
    /// Collects the end of a task that is about to get this state, if the state is final.
    pub(in crate::tasks) fn collect_ending(&mut self, id: TaskId, state: &TaskState) {
        if self.endings.0.is_some()
            && state.is_final()
            && let Some(stored) = self.records.get(&id)
        {
            let collected = self.ending_of(&stored.record(), state);
            self.endings.0.get_or_insert_default().push(collected);
        }
    }

    /// Builds the row of the history for a task that is about to get this final state.
    fn ending_of(&self, record: &Record, state: &TaskState) -> Collected {
        let (message, output) = match state {
            TaskState::Failed { message, output, .. } => (message.clone(), output.clone()),
            TaskState::Cancelled { reason, .. } => (reason.clone(), Bytes::new()),
            _ => Default::default(),
        };
        let (serial, options) = (self.last_serial() + 1, &record.options);
        let (kind, input) = (record.spec.kind.clone(), record.spec.payload.clone());

        // An *attached* task belongs to the session of the client that has submitted it.
        let is_attached = || options.session_for(record.spec.once_key.as_deref()).is_some();
        // The history shows only the idempotency keys that a user has chosen. The key of an attached task is generated,
        // and so is a *drawn* key, which a client has picked at random.
        let is_chosen_by_user = |key: &&str| !is_attached() && !is_drawn_key(key, &kind);
        let key = record.key_of_work().filter(is_chosen_by_user).map(str::to_owned);
        let last_node = record.history.iter().rev().find_map(|entry| match entry.what {
            HistoryEvent::Assigned(node) => Some(node),
            _ => None,
        });

        // The times and the worker are left empty here, and `take_endings` adds them.
        let task = PastTask {
            key,
            node: last_node,
            job: options.job().map(|job| (job.name.clone(), job.number)),
            line: options.job().and_then(|job| self.jobs.line_of(job)),
            schedule: record.schedule().map(str::to_owned),
            parent: options.parent().filter(|_| options.is_child()).map(|parent| parent.task),
            has_children: options.has_steps() && self.workflows.has_children(record.id),
            cause: options.cause().or_else(|| self.undo.undone_by(record.id)),
            replay_of: options.replay_of(),
            has_chosen_keep: self.has_chosen_keep(record.id),
            message,
            ..PastTask::new(serial, record.id, kind, state.stage(), record.attempts, None, None, None, None, input)
        };
        Collected { ending: EndedTask { task, output }, submitted: record.submitted, grant: record.grant() }
    }

    /// Returns true if a retention period was chosen for a task, for one of its ancestors, or for their job.
    fn has_chosen_keep(&self, id: TaskId) -> bool {
        let has_own = |task| self.records.get(&task).is_some_and(|stored| !stored.record().has_default_keep());
        self.path_to_root(id).any(|task| has_own(task) || self.jobs.has_chosen_keep(task))
    }

    /// Returns the serial number of the last task that has finished, which is the number of all tasks that have ever
    /// finished. Each id is used once, by a task or an upload, and a task is pending or assigned until it ends. So the
    /// number needs no counter, and snapshots of all releases have it.
    fn last_serial(&self) -> u64 {
        let counts = self.records.counts();
        self.records.last_id().0.saturating_sub(self.uploads.ids_taken() + counts.pending + counts.assigned)
    }
}
