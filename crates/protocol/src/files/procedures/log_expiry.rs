//! The expiry of task logs. A log is deleted when it is *old* and the cluster has no record of its task. It is old if
//! it is older than the retention of the task history, or if its task has finished with a chosen `keep`. The records
//! are read in pages, with a pause after each page.
//!
//! Besides the *whole log* of a task, a node may have a separate file with the last part of a failed attempt's log.
//! That file also stays while the history lists its task, because the voters may retain their history for longer than
//! this node.
//!
//! `LogExpiry` performs no I/O. Each call returns what should happen `Next`: after `Ask`, the response to that request
//! is passed to `resume`; `Resume` calls `resume` again without a request; and after `Sleep`, `begin` is called again.
//! The requests come in this order:
//!
//! 1. `ListOldLogs` lists the old logs on this node, once.
//! 2. `ReadRecords` finds out which tasks of the next page still have a record. Their logs stay.
//! 3. `DeleteWholeLogs` deletes the whole logs of the other tasks.
//! 4. For each of those tasks that has logs of failed attempts, `IsInHistory` decides whether these are deleted, too.
//! 5. After a pause, the next page begins at step 2.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::{Next, PAGE, PAUSE_PER_KEPT, Procedure, StepContext};
use crate::TaskId;
use crate::files::{FileId, Request, Response};

/// Checks each old log once.
#[derive(Default)]
pub(in crate::files) struct LogExpiry {
    /// The tasks with old logs that are still to be checked. `None` before the logs are listed.
    remaining: Option<BTreeMap<TaskId, OldTaskLogs>>,
    /// The tasks whose records are being read.
    page: BTreeMap<TaskId, OldTaskLogs>,
    /// The tasks of the last page that have no record, with the logs of their failed attempts.
    unrecorded: VecDeque<(TaskId, Vec<FileId>)>,
    /// True while logs of failed attempts are being deleted.
    is_deleting: bool,
    /// The pause after the last page.
    pause: Duration,
}

/// The old logs of one task.
#[derive(Default)]
struct OldTaskLogs {
    has_whole_log: bool,
    /// The logs of its failed attempts.
    failed: Vec<FileId>,
}

impl Procedure for LogExpiry {
    fn begin(&mut self, _: &mut StepContext<'_>) -> Next {
        let Some(remaining) = &mut self.remaining else { return Next::Ask(Request::ListOldLogs) };
        self.page = std::iter::from_fn(|| remaining.pop_first()).take(PAGE).collect();
        if self.page.is_empty() {
            return Next::DONE;
        }
        Next::Ask(Request::ReadRecords { tasks: self.page.keys().copied().collect(), uploads: Vec::new() })
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        let was_deleting = std::mem::take(&mut self.is_deleting);
        match response {
            // A log that cannot be deleted must not keep the others from expiring.
            Response::Failed(_) if was_deleting => Next::Resume(Response::Done),
            Response::OldLogs { whole, failed } => {
                let remaining = self.remaining.insert(BTreeMap::new());
                whole.into_iter().for_each(|task| remaining.entry(task).or_default().has_whole_log = true);
                failed.into_iter().for_each(|id| remaining.entry(id.task()).or_default().failed.push(id));
                self.begin(cx)
            }
            Response::Records(records) => {
                // Only the logs that stay lengthen the pause. So retained tasks cause few reads at the master, while
                // expired logs are deleted quickly.
                self.pause = PAUSE_PER_KEPT * records.tasks.len() as u32;
                self.page.retain(|task, _| !records.tasks.contains_key(task));
                let whole = self.page.iter().filter(|(_, logs)| logs.has_whole_log).map(|(task, _)| *task).collect();
                let failed = std::mem::take(&mut self.page).into_iter().map(|(task, logs)| (task, logs.failed));
                self.unrecorded = failed.filter(|(_, logs)| !logs.is_empty()).collect();
                Next::Ask(Request::DeleteWholeLogs(whole))
            }
            // A deletion has ended, or was skipped. Continue with the next task of this page that has no record.
            Response::Done => match self.unrecorded.front() {
                Some((task, _)) => Next::Ask(Request::IsInHistory(*task)),
                None => Next::Sleep(self.pause),
            },
            // The response to `IsInHistory`.
            Response::Answer(is_in_history) => {
                let (_, logs) = self.unrecorded.pop_front().expect("the history was asked about this task");
                if is_in_history {
                    self.pause += PAUSE_PER_KEPT;
                    return Next::Resume(Response::Done);
                }
                self.is_deleting = true;
                Next::Ask(cx.delete(logs))
            }
            failure => Next::give_up(failure),
        }
    }
}
