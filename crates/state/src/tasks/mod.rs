//! Tasks, from the submission until their records are removed.
//!
//! A task is pending or *assigned* until it finishes. Users see an assigned task as "running": it has a live grant to a
//! worker.
//!
//! | module | subject |
//! |---|---|
//! | `definition`, `types` | the choices of a submitter, and the types of requests and answers |
//! | `records` | the stored tasks |
//! | `life` | the rules by which a task starts, finishes, runs again and is removed. Begin here |
//! | `features` | plans, limits, jobs, steps and others, which report to `life` |
//! | `archive` | the finished tasks that have moved to disk |
//! | `views` | the answers to queries |
//! | `accounts` | the sizes, the hashes and the snapshot image of all these tables |

mod accounts;
pub(super) mod archive;
pub(super) mod definition;
pub(super) mod features;
mod life;
mod records;
mod types;
pub(super) mod views;

use self::accounts::attachments::AttachmentSize;
use self::archive::Archive;
pub use self::definition::TaskDefinition;
pub use self::definition::options::{Options, TaskFacts};
pub use self::definition::packed_options::PackedOptions;
pub use self::definition::requirements::Requirements;
use self::features::acknowledged::Acknowledged;
use self::features::erasures::ErasedTasks;
use self::features::hooks::DeadHooks;
pub(super) use self::features::in_doubt_marks::InDoubtMark;
use self::features::in_doubt_marks::InDoubtMarks;
pub use self::features::in_doubt_marks::{HeldQuery, HeldVerdict};
use self::features::jobs::Jobs;
use self::features::limits::permits::Permits;
pub(super) use self::features::limits::permits::{LimitedTask, QueueOrder, Window};
pub use self::features::limits::{Limit, LimitOperation, LimitView, LimitWait, Rate, TaskLimits};
use self::features::lineages::Lineages;
pub(super) use self::features::plans::Conditions;
use self::features::plans::Plans;
use self::features::plans::pins::Pins;
pub use self::features::plans::{PlanView, TaskPlan, When};
use self::features::reports::TaskReports;
pub use self::features::reports::{AttemptReport, Progress};
pub use self::features::runners::Runner;
use self::features::runners::Runners;
pub use self::features::stopping::StoppingAttempt;
use self::features::stopping::StoppingAttempts;
use self::features::undo::Undo;
pub(super) use self::features::undo::Undoing;
pub(super) use self::features::unmet::Unmet;
use self::features::unmet::UnmetNeeds;
use self::features::uploads::Uploads;
use self::features::workflows::Workflows;
pub use self::life::declines::Decline;
pub use self::life::losses::AttemptLoss;
pub use self::life::purges::Purge;
use self::life::queues::Queues;
pub use self::life::replays::{Replay, ReplayChoice, Replayed};
use self::life::retention::Removal;
pub use self::life::returned::ReturnedTasks;
pub use self::life::submission::Submission;
pub use self::life::waiting::{QueuePosition, TaskQueue, WaitingTasks};
pub(super) use self::life::work_hashes::WorkHash;
use self::records::Records;
use self::records::counts::Counts;
pub(super) use self::records::counts::Totals;
pub use self::records::failure_history::{FailureHistory, Site};
pub(super) use self::records::record::Record;
use self::records::record::endings::Endings;
pub(super) use self::records::stored_task::PackedTask;
use self::records::stored_task::StoredTask;
pub use self::types::{
    Delivery, FailureCause, HistoryEvent, HistoryLine, Outcome, ReleaseCause, Submitted, TaskSpec, TaskStage,
    TaskState, TaskView, Ticket,
};
pub use self::views::details::{TaskDetails, TaskPart};
pub use self::views::kinds::KindView;
pub use self::views::outcome::TaskOutcome;
pub use self::views::search::{TaskFilter, TaskRange, TaskSearch};
use super::{Summary, earliest};
use crate::migration::Rules;
use crate::prefix_quotas::PrefixBytes;
use crate::table::Table;
use crate::types::{ClusterTime, TaskId};

/// All tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tasks {
    records: Records,
    queues: Queues,
    rules: Rules,
    /// The quotas of prefixes, which decide whose dead tasks are evicted first.
    prefix_quotas: PrefixBytes,
    /// The tasks that the current entry has finished, for the task history.
    endings: Endings,
    // The tables of the features.
    plans: Plans,
    pins: Pins,
    undo: Undo,
    stopping: StoppingAttempts,
    /// The links from finished tasks to their replays and retries.
    lineages: Lineages,
    /// The hook tasks that have failed themselves.
    dead_hooks: DeadHooks,
    /// The unmet dependencies of the tasks that can be replayed.
    unmet: UnmetNeeds,
    /// The external workers that have run attempts.
    runners: Runners,
    reports: TaskReports,
    /// The work that may already have been done before a restore or a recovery.
    in_doubt: InDoubtMarks,
    /// The finished tasks whose submitter has confirmed the outcome, so that their records may be evicted early.
    acknowledged: Acknowledged,
    erased: ErasedTasks,
    uploads: Uploads,
    permits: Permits,
    jobs: Jobs,
    workflows: Workflows,
    archive: Archive,
    /// The work to which the idempotency key of a task belongs.
    work_hashes: Table<WorkHash>,
    /// The size of the data that belongs to a task but is stored outside its record, such as steps and checkpoints.
    attachments: Table<AttachmentSize>,
}

impl Tasks {
    /// Returns the stage of a task, if its record exists.
    pub(super) fn stage(&self, id: TaskId) -> Option<TaskStage> {
        self.records.get(&id).map(|stored| stored.stage())
    }

    /// Returns true if a task has ended, and is neither stopping nor closing.
    fn is_over(&self, id: TaskId) -> bool {
        self.stage(id).is_none_or(TaskStage::is_final) && !self.stopping.has(id) && !self.workflows.is_closing(id)
    }

    /// Returns the end of the retention period of a task, if it has ended and has a record.
    fn expiry_of(&self, task: TaskId) -> Option<ClusterTime> {
        self.records.get(&task).filter(|stored| stored.stage().is_final())?.record().expires_at()
    }

    /// Returns the state of a task, if its record exists.
    pub(super) fn state(&self, id: TaskId) -> Option<TaskState> {
        self.records.get(&id).map(|stored| stored.record().state().clone())
    }

    /// Skips task ids, so that they are never used. `beyond` gets the last used id, and returns the greater id that
    /// replaces it.
    pub(crate) fn pass_over(&mut self, beyond: impl Fn(TaskId) -> TaskId) {
        self.records.advance_to(beyond(self.records.last_id()));
    }

    /// Returns the time at which the first record expires, or the first plan or limit needs attention.
    pub(super) fn next_expiry(&self) -> Option<ClusterTime> {
        earliest([
            self.queues.expiring().get_min().map(|&(end, _)| end),
            self.plans.next_time(),
            self.pins.next_time(),
            self.permits.next_time(),
            self.jobs.next_time(),
            self.next_time_of_steps(),
            self.acknowledged.next_time(),
            self.uploads.next_time(),
            self.archive.next_time(),
        ])
    }

    /// Writes the counts of tasks into a summary.
    pub(super) fn count(&self, summary: &mut Summary) {
        let Counts { pending, assigned, done, failed, results_recorded, results_refused, attempts, .. } =
            *self.records.counts();
        (summary.pending, summary.assigned) = (pending, assigned);
        summary.done = done + self.archive.count(TaskStage::Done);
        // Cancelled tasks count as failed here. The archive has only done and cancelled tasks.
        summary.failed = failed + self.archive.count(TaskStage::Cancelled);
        (summary.results_recorded, summary.results_refused) = (results_recorded, results_refused);
        summary.attempts = attempts;
    }

    /// Returns the number of records in memory.
    pub(super) fn count_records(&self) -> usize {
        self.records.len()
    }

    /// Returns the number of cancelled tasks whose records still exist.
    pub fn cancelled(&self) -> u64 {
        self.records.counts().cancelled + self.archive.count(TaskStage::Cancelled)
    }

    /// Adopts the rules of a cluster version, and recomputes the sizes and indexes that depend on them.
    pub(crate) fn adopt(&mut self, rules: Rules) {
        self.rules = rules;
        self.weigh_for(rules);
        self.permits.adopt(rules);
    }
}
