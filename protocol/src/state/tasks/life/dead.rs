//! Dead tasks: tasks that failed for good, or were lost.
//!
//! A dead task can be **replayed**: a new task gets the same definition. The once key of the new task names the
//! dead one (`replay_key`), so each dead task is replayed once. The record of the dead task stays until it expires or
//! an operator removes it. A cancelled replay or undo task is replayed in the same way.
//!
//! # Invariants
//!
//! * The record of a replay expires after that of the dead task, so its once key lasts as long as it is needed. Only a
//!   replay that an operator removes may end earlier, and only if it gets no replay of its own.

use std::borrow::Cow;
use std::time::Duration;

use crate::state::answer::require;
use crate::state::bounds::{MAX_FORGOTTEN, check_size};
use crate::state::compat::replayed_task;
use crate::state::tasks::Tasks;
use crate::state::tasks::records::record::Record;
use crate::state::{Answer, Options, RefusalCode, Refused, TaskSpec, TaskStage};
use crate::types::TaskId;
use crate::version::Version;

impl TaskStage {
    /// Returns true if the task has failed for good or was lost.
    #[must_use]
    pub fn is_dead(self) -> bool {
        matches!(self, Self::Failed | Self::Lost)
    }
}

impl Options {
    /// Returns true if a task with these options can be replayed after its cancellation, because nothing else runs its
    /// work again: it is a replay itself, or the undo task of a step.
    #[must_use]
    pub fn is_replayable_if_cancelled(&self) -> bool {
        self.replay_of.is_some() || self.undoes_step
    }
}

impl Record {
    /// Returns true if the task can be replayed, so that the state keeps its limits and the tasks that it waited for.
    pub(in crate::state::tasks) fn is_replayable(&self, version: Version) -> bool {
        match self.state().stage() {
            TaskStage::Cancelled => version >= Version::V8 && self.options().is_replayable_if_cancelled(),
            stage => stage.is_dead(),
        }
    }
}

impl Tasks {
    /// Returns true if a task has a record, and can be replayed.
    pub(in crate::state::tasks) fn is_replayable(&self, task: TaskId) -> bool {
        self.records.get(&task).is_some_and(|stored| stored.record().is_replayable(self.version))
    }

    /// Returns the task that a new task replays, if it has a record.
    pub(in crate::state::tasks) fn replayed_by(&self, spec: &TaskSpec) -> Option<TaskId> {
        let dead = replayed_task(&spec.kind, spec.once_key.as_deref()).filter(|_| self.version >= Version::V8)?;
        // Any client can name a task, but only one that may use its kind can repeat its work.
        self.records.get(&dead)?.record().has_work_of(spec).then_some(dead)
    }

    /// Refuses the replay of a child, whose parent gets its outcome, and that of a task that is still closing.
    pub(in crate::state::tasks) fn check_replayed_tasks(&self, specs: &[TaskSpec]) -> Result<(), Refused> {
        specs.iter().filter_map(|spec| self.replayed_by(spec)).try_for_each(|dead| {
            let parent = self.jobs.parent_of(dead);
            require(parent.is_none(), RefusalCode::REPLAYED_CHILD, parent.unwrap_or_default().0)?;
            require(!self.workflows.is_closing(dead), RefusalCode::REPLAYED_EARLY, dead.0)
        })
    }

    /// Gives a purged replay its `keep` time back, if this new task replays it. Returns the new task with that time.
    ///
    /// Otherwise the first task would outlast both records, and would be dead again although its work is done.
    pub(in crate::state::tasks) fn revive_purged<'a>(&mut self, spec: Cow<'a, TaskSpec>) -> Cow<'a, TaskSpec> {
        let Some(id) = self.replayed_by(&spec) else { return spec };
        let Some(keep) = self.keep_before_purge(id) else { return spec };
        let mut record = self.remove(id).expect("it was found above");
        let is_expiring = record.end().is_some_and(|end| self.ended.remove(&(end, id)).is_some());
        record.reopen();
        record.keep_for(keep);
        record.seal(&mut self.digest);
        self.ended.extend(record.end().filter(|_| is_expiring).map(|end| (end, id)));
        self.insert(id, record);
        Cow::Owned(TaskSpec { keep, ..spec.into_owned() })
    }

    /// Returns the `keep` time of the task that this one replays, if a purge has shortened that of this one.
    fn keep_before_purge(&self, task: TaskId) -> Option<Duration> {
        let replay = self.records.get(&task).filter(|stored| stored.stage() == TaskStage::Cancelled)?.record();
        let keep = self.records.get(&replay.options().replay_of?)?.record().spec().keep;
        (replay.spec().keep < keep).then_some(keep)
    }

    /// Removes the records of those of these tasks that are dead, unless they are in use.
    pub(in crate::state) fn forget(&mut self, tasks: &[TaskId]) -> Result<Answer, Refused> {
        check_size(tasks.len(), MAX_FORGOTTEN)?;
        let mut count = 0;
        for &id in tasks {
            let dead = self.records.get(&id).filter(|stored| stored.stage().is_dead());
            let Some(stored) = dead.filter(|_| !self.is_in_use(id)) else { continue };
            let end = stored.record().end().expect("a dead task has ended");
            self.ended.remove(&(end, id));
            self.erase(id);
            count += 1;
        }
        Ok(Answer::Count(count))
    }

    /// Returns true if the once key of this record is the only sign that a stored dead task was replayed.
    pub(in crate::state::tasks) fn marks_replay(&self, record: &Record) -> bool {
        record.options().replay_of.is_some_and(|origin| origin < record.id() && self.records.contains_key(&origin))
    }
}
