//! A task as a whole: its definition and everything that the state knows about it, at one revision.
//!
//! The facts about a task are spread over the tables of many features, such as plans, limits, jobs and workflows.
//! `details_of` collects them, for example for `tenure task get`.
//!
//! A query chooses a `TaskPart`, which decides which of the large or costly fields are filled in. A task *sleeps* while
//! it has no attempt and waits for the end of a step. A *member* is a task of a job. An attempt is *live* while it has
//! its grant.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_PAGE, fitting_page};
use crate::numbered::{Numbered as _, numbered};
use crate::tasks::{
    LimitWait, PlanView, Progress, Runner, StoppingAttempt, TaskDefinition, TaskStage, TaskView, Tasks,
};
use crate::types::{Attempt, ClusterTime, TaskId};
use crate::{StepPause, StepRecord};

numbered! {
    /// One task in the answer to [`Query::Details`](crate::Query::Details).
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct TaskDetails {
        /// The task's id.
        pub task: TaskId,
        /// Its stage.
        pub stage: TaskStage,
        /// Its definition. In `definition.plan`, only the limits are filled in, and not even those if the task is done
        /// or cancelled. For the times and tasks that it still waits for, see the field `plan` below.
        pub definition: TaskDefinition,
    } and {
        /// Its state, output and history. Only with [`TaskPart::View`].
        1 => pub view: Option<TaskView>,
        /// Attempts that failed or timed out. They count as used retries.
        2 => pub failures: u32,
        /// Attempts whose worker died. From the third on, they are failures, too.
        3 => pub deaths: u32,
        /// The task that has taken over its work, such as its replay. That task may have no record.
        4 => pub replay: Option<TaskId>,
        /// The part of its plan that is not fulfilled. Only with [`TaskPart::Row`] and [`TaskPart::View`].
        5 => pub plan: Option<PlanView>,
        /// The tasks for which it still waited at its end, if it can be replayed. Not with [`TaskPart::Brief`].
        6 => pub unmet: Option<PlanView>,
        /// The limits for which it waits, if it waits for nothing else. Only with [`TaskPart::View`].
        7 => pub limit_wait: Option<LimitWait>,
        /// Its last attempt, if that has lost its grant and may still run. Only with [`TaskPart::View`].
        8 => pub stopping: Option<StoppingAttempt>,
        /// Its external workers, by the numbers of their attempts. Only with [`TaskPart::View`].
        9 => pub runners: Vec<(u32, Runner)>,
        /// The progress of its live attempt, or of a suspended one before it.
        10 => pub progress: Option<(Attempt, Progress)>,
        /// The worker's warning about the result, if the task is done.
        11 => pub warning: Option<String>,
        /// The task for which its live attempt waits.
        12 => pub awaits: Option<TaskId>,
        /// True if it waits for an operator after a restore or a recovery.
        13 => pub is_held: bool,
        /// Its output until it was cancelled. Only with [`TaskPart::View`].
        14 => pub cancelled_output: Option<Bytes>,
        /// The concurrency limit of its job, if it is pending and the job has reached that limit.
        20 => pub job_limit: Option<u32>,
        /// True if a client has received its outcome and no task that depends on it needs it, so that it may be
        /// evicted.
        25 => pub is_acknowledged: bool,
        /// The number of its steps.
        26 => pub steps: u32,
        /// The step for which it waits while it sleeps.
        27 => pub awaited_step: Option<Box<StepRecord>>,
        /// The obstacle at which its last attempt has paused.
        28 => pub pause: Option<Box<StepPause>>,
        /// True if it has ended, but its children or its undo tasks have not.
        29 => pub is_closing: bool,
        /// The time until which it is retained for replay if memory allows, if that is beyond its retention period.
        /// Only with [`TaskPart::View`].
        30 => pub lingers_until: Option<ClusterTime>,
        /// The dead tasks that waited for this task, or for an earlier task that it replays, directly or through other
        /// such tasks. Those that have a replay are left out. At most 100, and only with [`TaskPart::View`].
        31 => pub dead_followers: Vec<TaskId>,
        /// True if a client has saved the output of this member of a job, and no task that depends on it needs it.
        32 => pub is_delivered: bool,
        /// At most 16 further steps that end its sleep.
        33 => pub also_awaited: Vec<String>,
        /// The number of its queued signals that no wait has taken.
        34 => pub queued_signals: u32,
        /// True if it is paused until an operator resumes it, instead of trying again each minute.
        35 => pub needs_resume: bool,
        /// True if it waits, and its job is paused.
        36 => pub is_job_paused: bool,
        /// The first 256 bytes of its input or, if it runs a command, of the command line as a JSON array of words. The
        /// input is dropped when a task is done, but the beginning of a command line is kept. Only with
        /// [`TaskPart::Row`] and [`TaskPart::View`].
        37 => pub input_start: Option<Box<[u8]>>,
        /// True if its steps have children. Only with the same parts.
        38 => pub has_children: bool,
        /// True if it has not ended, and is a hook, an undo task or a descendant of one. Only with the same parts.
        39 => pub is_cleanup: bool,
        /// True if it was read from the archive.
        40 => pub is_archived: bool,
        /// True if only the archive retains it, after its retention period.
        41 => pub is_past_keep: bool,
        /// The number of the line from which this member of a job was made.
        50 => pub line: Option<u64>,
        /// The names of the jobs for which its job waits, unless it has ended.
        51 => pub awaited_jobs: BTreeSet<String>,
        /// The cause of its failure, if it has failed and the cause is known.
        52 => pub failure: Option<crate::FailureCause>,
    }
}

impl TaskDetails {
    /// Returns true if its files may be evicted. That is the case if a client has received or saved its outcome, or if
    /// its retention period has passed. The exception is a done task that is retained because the replay of another
    /// task needs its output.
    #[must_use]
    pub fn is_output_evictable(&self) -> bool {
        // `is_lingering` is the stored flag of a record that is retained for replay.
        let is_unused = self.definition.options.facts.is_lingering && self.stage != TaskStage::Done;
        self.is_acknowledged || self.is_delivered || self.is_past_keep || is_unused
    }
}

/// The large part of a task that a query requests. A message is too small for both input and output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TaskPart {
    /// None.
    Brief,
    /// The input, the headers, and what else a replay needs. A task that is done has no input, except in a job.
    Input,
    /// The output, the history and the reasons for a wait.
    View,
    /// The same as [`Self::Brief`], but only for a task that is held, sleeps, pauses, is closing, or has a progress or
    /// a warning. The answer may show other tasks as missing.
    Notable,
    /// The beginning of the input, for a row of a list.
    Row,
}

impl Tasks {
    /// Returns the details of these tasks, in order, for as many as fit into one answer. A task without a record is
    /// `None`.
    pub fn details(&self, tasks: &[TaskId], part: TaskPart, now: ClusterTime) -> Vec<Option<TaskDetails>> {
        // A single task always fits, and measuring it would encode it.
        if let [task] = *tasks {
            return vec![self.details_of(task, part, now)];
        }
        let all = tasks.iter().take(MAX_PAGE).map(|&task| self.details_of(task, part, now));
        fitting_page(all, |found| found.as_ref().map_or(0, |it| it.definition.size() + it.fields_size())).collect()
    }

    /// Returns true if a task or one of its ancestors is a failure hook or an undo task.
    fn is_cleanup(&self, task: TaskId) -> bool {
        self.path_to_root(task).any(|id| {
            let Some(stored) = self.records.get(&id) else { return false };
            let record = stored.record();
            self.undo.undone_by(id).is_some() || record.options.undoes_step() || record.options.hook_for().is_some()
        })
    }

    /// Collects the details of one task. Returns `None` if it has no record, or if `part` is `Notable` and it is not.
    fn details_of(&self, task: TaskId, part: TaskPart, now: ClusterTime) -> Option<TaskDetails> {
        // The notes are small facts beside the record, such as a warning, or the output of a cancelled attempt.
        let (notes, progress) = (self.reports.notes_of(task), self.progress_of(&[task]).pop());
        let is_held = self.in_doubt.is_held(task);
        // `has_suspension_state` is true if the task sleeps, is paused or is closing.
        let is_notable =
            || is_held || progress.is_some() || notes.warning.is_some() || self.workflows.has_suspension_state(task);
        if part == TaskPart::Notable && !is_notable() {
            return None;
        }

        // Build the definition. It includes the limits that the task names, which `permits` stores. Only the part
        // `Input`, from which a client makes a replay, has the input.
        let record = self.records.read(task)?;
        let (stage, spec) = (record.state().stage(), record.spec().clone());
        let mut definition = TaskDefinition::of_record(spec, self.permits.named_by(task), &record.options);
        // The input of a task is dropped when it is done. If it ran a command, its options keep the beginning of the
        // command line.
        let kept_input_start = definition.options.facts.input_start.take();
        if part == TaskPart::Input {
            // A purge sets the retention period to zero, which a replay must not inherit.
            definition.spec.keep = self.keep_before_purge(task);
            // Nor does a replay inherit a hook's permission to read the record of the failed task.
            definition.options.hook_for.iter_mut().for_each(|notice| notice.may_read = false);
        } else {
            definition.clear_input();
            // A task repeats earlier work if it is a replay, or has a predecessor in its chain of replays and retries.
            // `back_from` walks that chain, beginning with the task itself. The `origin` is the first task of the
            // chain.
            let is_repetition =
                definition.options.replay_of.is_some() || self.lineages.back_from(task).nth(1).is_some();
            if is_repetition {
                definition.options.facts.origin = Some(Box::new(self.origin_of(task)));
            }
        }

        // Add the facts that all parts have.
        let mut details = TaskDetails::new(task, stage, definition);
        (details.failures, details.deaths) = (record.failures, record.deaths);
        details.replay = self.successor_of(&record);
        details.progress = progress;
        details.warning = notes.warning.filter(|_| stage == TaskStage::Done);
        details.failure = self.failure_of(task);
        details.awaits = notes.awaits;
        details.job_limit = self.jobs.reached_limit(task);
        details.is_job_paused = self.jobs.pauses(task);
        details.awaited_jobs = self.jobs.awaited_names(task);
        details.line = record.options.job().and_then(|job| self.jobs.line_of(job));
        details.is_acknowledged = self.acknowledged.may_evict(task, stage);
        // A task is pinned while a task that depends on it needs its result.
        details.is_delivered = notes.is_delivered && !self.pins.has(task);
        details.is_held = is_held;
        self.add_step_details(&mut details);

        // Add the facts that only some parts have.
        if matches!(part, TaskPart::Row | TaskPart::View) {
            details.input_start = kept_input_start.or_else(|| record.input_start());
            details.has_children = self.workflows.has_children(task);
            details.is_cleanup = matches!(stage, TaskStage::Pending | TaskStage::Assigned) && self.is_cleanup(task);
        }
        match part {
            TaskPart::Brief | TaskPart::Notable => {}
            TaskPart::Row => details.plan = self.plan_of(task),
            TaskPart::Input => details.unmet = self.unmet_of(task),
            TaskPart::View => {
                details.view = Some(record.view());
                details.lingers_until = self.retained_until(&record);
                details.dead_followers = self.dead_followers(task);
                details.plan = self.plan_of(task);
                details.unmet = self.unmet_of(task);
                details.limit_wait = self.limit_wait(task, now);
                details.stopping = self.stopping_of(task);
                details.runners = self.runners_of(task);
                details.cancelled_output = notes.output;
            }
        }
        Some(details)
    }
}
