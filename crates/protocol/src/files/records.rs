//! The facts in the replicated state that decide whether a file is needed.
//!
//! A file, such as a command's output, is outside the log, and is needed only while the cluster has a record of its
//! task or upload. The state machine for files cannot read these records itself. It sends its driver the request that
//! `FileRecords::request` builds. The driver reads the records, fills a `FileRecords` with `add_task` and the uploads,
//! and passes it back.

use std::collections::BTreeMap;

use super::{FileId, FileKind, FileRef, Request};
use crate::access::EXEC;
use crate::{NodeId, TaskId};
use tenure_state::{TaskDetails, TaskStage};

/// The records that a linearizable read has found. A file without a record is not needed, because a task or an upload
/// is recorded before its first file is created, and an id is never used again (O5 in `docs/internals/rules.md`).
#[derive(Clone, Debug, Default)]
pub struct FileRecords {
    /// The tasks whose files are retained.
    pub tasks: BTreeMap<TaskId, FileRetention>,
    /// The file of each upload, by the id of the upload. An upload belongs to no task, but it takes its id from the
    /// same sequence as tasks, so `FileId::task` returns that id, too.
    pub uploads: BTreeMap<TaskId, FileRef>,
}

/// The facts in the record of a task that concern its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileRetention {
    /// The stage of the task.
    pub stage: TaskStage,
    /// True if its outputs may be evicted, for example because its client has saved them.
    pub is_evictable: bool,
    /// True if a client has its outputs, so that they need no second copy.
    pub is_received: bool,
    /// True if the task runs a command. Only the result of such a task can name files.
    pub is_command: bool,
}

/// The files that the result of each task names, each with the node that has written it. A task without a result is
/// missing; a cancelled task may still get one.
pub type TaskResults = BTreeMap<TaskId, Vec<(NodeId, FileRef)>>;

impl FileRecords {
    /// Returns the request that reads the records of these files.
    pub(super) fn request(files: impl IntoIterator<Item = FileId>) -> Request {
        let (mut tasks, mut uploads) = (Vec::new(), Vec::new());
        for id in files {
            let list = if id.kind == FileKind::Upload { &mut uploads } else { &mut tasks };
            list.push(id.task());
        }
        Request::ReadRecords { tasks, uploads }
    }

    /// Adds the record of a task. Its files last as long as the record, but may be evicted once the retention period
    /// (`keep`) has passed.
    ///
    /// The exception is a task whose client has acknowledged the outcome. Its files are deleted at the end of that
    /// period, because the outputs of a long `map` would otherwise displace files that no client has fetched.
    pub fn add_task(&mut self, task: &TaskDetails) {
        let is_command = task.definition.spec.kind == EXEC;
        if !(task.is_past_keep && task.is_acknowledged) {
            let (is_evictable, is_received) = (task.is_output_evictable(), task.is_acknowledged || task.is_delivered);
            let retention = FileRetention { stage: task.stage, is_evictable, is_received, is_command };
            self.tasks.insert(task.task, retention);
        }
    }

    /// Returns true if the task or the upload of this file has a record.
    pub(super) fn contains(&self, id: FileId) -> bool {
        if id.kind == FileKind::Upload {
            self.uploads.contains_key(&id.task())
        } else {
            self.tasks.contains_key(&id.task())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_state::TaskSpec;

    #[test]
    fn the_output_of_a_dead_task_may_be_evicted_while_it_is_retained_for_replay() {
        // `is_lingering` is true if a task is retained for replay after its retention period.
        let is_evictable = |stage, is_lingering| {
            let (mut task, mut records) =
                (TaskDetails::new(TaskId(1), stage, TaskSpec::new(EXEC, "").into()), FileRecords::default());
            task.definition.options.facts.is_lingering = is_lingering;
            records.add_task(&task);
            records.tasks[&TaskId(1)].is_evictable
        };
        assert!(is_evictable(TaskStage::Failed, true));
        // A done task is retained in this way only because the replay of another task needs its output, so that output
        // stays.
        assert!(!is_evictable(TaskStage::Failed, false) && !is_evictable(TaskStage::Done, true));
    }

    #[test]
    fn the_files_of_an_archived_task_stay_while_there_is_space_unless_its_client_has_them() {
        let is_evictable = |is_past_keep, is_acknowledged| {
            let mut task = TaskDetails::new(TaskId(1), TaskStage::Done, TaskSpec::new(EXEC, "").into());
            (task.is_archived, task.is_past_keep, task.is_acknowledged) = (true, is_past_keep, is_acknowledged);
            let mut records = FileRecords::default();
            records.add_task(&task);
            records.tasks.get(&TaskId(1)).map(|retention| retention.is_evictable)
        };
        assert_eq!([is_evictable(false, false), is_evictable(true, false)], [Some(false), Some(true)]);
        assert_eq!([is_evictable(false, true), is_evictable(true, true)], [Some(true), None]);
    }
}
