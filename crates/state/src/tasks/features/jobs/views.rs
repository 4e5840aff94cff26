//! Jobs and their members, as users see them.
//!
//! These types are the responses to queries about jobs. A *member* is one numbered item of a job. It has one task at a
//! time, and gets a new task when the job is retried.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::SourceLine;
use crate::numbered::numbered;
use crate::types::{ClusterTime, JobId, TaskId};
use crate::{Hook, TaskState, TaskView};

/// An answer about jobs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JobAnswer {
    /// One job.
    Job(Box<JobView>),
    /// Some jobs.
    Jobs(Vec<JobView>),
    /// A job and some of its members, at one revision.
    Members(Box<JobView>, Vec<MemberView>),
    /// Members have new tasks.
    Retried(Retried),
}

numbered! {
    /// A job.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct JobView {
        /// Its id.
        pub id: JobId,
        /// Its name.
        pub name: String,
        /// The numbers of its members in each state.
        pub counts: JobCounts,
        /// The time of its creation.
        pub created: ClusterTime,
    } and {
        /// The signature that its creator gave.
        1 => pub signature: String,
        /// The description that its creator gave.
        2 => pub description: String,
        /// Its settings.
        3 => pub settings: JobSettings,
        /// The task kinds of its members, and of their own hooks.
        4 => pub kinds: BTreeSet<String>,
        /// The number of members that it has when it is closed, if that is known.
        5 => pub expected: Option<u64>,
        /// True if it has all its members.
        6 => pub is_closed: bool,
        /// The reason why no further member starts.
        7 => pub stop: Option<JobStop>,
        /// The time at which it finished. A retry clears it.
        8 => pub ended: Option<ClusterTime>,
        /// The time at which it is removed, if it has ended.
        9 => pub expires: Option<ClusterTime>,
        /// Its recent speed.
        10 => pub pace: JobPace,
        /// The task that its hook has submitted last.
        11 => pub hook_task: Option<TaskId>,
        /// The task of its first unfinished member. An attempt that waits for the job reports this task, so that
        /// deadlocks can be found. In a page of members, earlier members do not count.
        12 => pub first_unfinished: Option<TaskId>,
        /// The task whose children its members are, if a step owns it. It is removed with that task.
        13 => pub owner: Option<TaskId>,
        /// The name of the token that has created it.
        14 => pub submitter: Option<String>,
        /// The names of the jobs for which it still waits. No member starts until there are none.
        20 => pub waits_for: BTreeSet<String>,
        /// The name of the awaited job that has stopped this one, because it has ended without success.
        21 => pub failed_dependency: Option<String>,
        /// The reason that a client has given for cancelling it.
        22 => pub cancel_reason: Option<String>,
    }
}

numbered! {
    /// The settings of a job, which can change while it runs.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct JobSettings {} and {
        /// The maximum number of members that run concurrently.
        1 => pub max_running: Option<u32>,
        /// The time for which the finished job is stored. `None` means the default, [`JobSettings::KEEP`].
        2 => pub keep: Option<Duration>,
        /// The number of failed or lost members at which the job stops. A retry begins the count again.
        3 => pub max_failures: Option<u64>,
        /// The task that is submitted when the job fails.
        4 => pub on_failure: Option<Box<Hook>>,
        /// True if no further member starts. Running members continue.
        5 => pub is_paused: bool,
        /// The priority that replaces the priorities of its members.
        6 => pub priority: Option<i32>,
    }
}

/// The numbers of a job's members in each state. Each member is counted once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobCounts {
    /// Members that wait.
    pub pending: u64,
    /// Members with a live or a stopping attempt.
    pub running: u64,
    /// Members with a result.
    pub done: u64,
    /// Members that have failed permanently.
    pub failed: u64,
    /// Cancelled members.
    pub cancelled: u64,
    /// Members that may run only once, and whose worker vanished.
    pub lost: u64,
}

/// The reason why a job starts no further member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JobStop {
    /// A client has cancelled it.
    Cancelled,
    /// It has reached [`JobSettings::max_failures`], or has a [`JobView::failed_dependency`]. The members that run may
    /// finish.
    Failures,
    /// It was never closed, and has had no work for a day.
    Abandoned,
}

/// A sample of a job's speed, in which recent work weighs most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobPace {
    /// The number of members that have run to their end.
    pub finished: u64,
    /// The time that they took. It stands still while no member runs.
    pub busy: Duration,
}

/// The job of a task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobMembership {
    /// The id of the job.
    pub id: JobId,
    /// The name of the job.
    pub name: String,
    /// The number of the member, counted from 1.
    pub number: u64,
}

numbered! {
    /// A member of a job.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct MemberView {
        /// Its number, counted from 1.
        pub number: u64,
        /// Its newest task.
        pub task: TaskView,
    } and {
        /// A short form of its command or input.
        1 => pub summary: String,
        /// The worker's warning about the result, if the task is done.
        2 => pub warning: Option<String>,
        /// The input line from which the client created it.
        3 => pub source: Option<SourceLine>,
        /// The output that its task had produced when it was cancelled, if outputs were asked for.
        15 => pub cancelled_output: Option<Bytes>,
        /// True if the summary is its whole input.
        16 => pub summary_is_input: bool,
        /// True if a client has saved its output.
        17 => pub is_delivered: bool,
        /// The input with which it was submitted. It is present only if the member is the child of a step, and the
        /// children are small.
        18 => pub input: Option<Bytes>,
        /// The headers that belong to that input.
        19 => pub headers: BTreeMap<String, String>,
        /// The cause of its failure, if it has failed and the cause is known.
        20 => pub failure: Option<crate::FailureCause>,
    }
}

/// The result of one request of a retry, which handles a limited number of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Retried {
    /// The number of members that have got a new task.
    pub count: u64,
    /// The last of them, if there are more. The next request continues after it.
    pub next: Option<u64>,
}

impl JobView {
    /// Returns the number of members that finish per second, if that is known yet.
    #[must_use]
    pub fn rate(&self) -> Option<f64> {
        let JobPace { finished, busy } = self.pace;
        (finished > 0 && !busy.is_zero()).then(|| finished as f64 / busy.as_secs_f64())
    }

    /// Returns an estimate of the time until the job finishes, if it is making progress and its size is known.
    #[must_use]
    pub fn time_left(&self) -> Option<Duration> {
        let expected =
            self.expected.filter(|_| self.stop.is_none() && self.ended.is_none() && !self.settings.is_paused)?;
        let left = expected.saturating_sub(self.counts.total()) + self.counts.unfinished();
        Duration::try_from_secs_f64(left as f64 / self.rate()?).ok()
    }
}

impl JobSettings {
    /// The default time for which a finished job is stored. It covers a weekend.
    pub const KEEP: Duration = Duration::from_hours(3 * 24);
}

impl JobCounts {
    /// Returns the number of all members.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.unfinished() + self.done + self.dead() + self.cancelled
    }

    /// Returns the number of members that wait or run.
    #[must_use]
    pub fn unfinished(&self) -> u64 {
        self.pending + self.running
    }

    /// Returns the number of members that have failed or were lost.
    #[must_use]
    pub fn dead(&self) -> u64 {
        self.failed + self.lost
    }
}

impl MemberView {
    /// Replaces everything but the numbers, the stage and the times, for a client that may not read tasks of this kind.
    pub(crate) fn redact(&mut self, text: &str) {
        (self.summary, self.warning, self.source) = (text.into(), None, None);
        (self.task.kind, self.task.once_key, self.task.history) = (text.into(), None, Vec::new());
        (self.cancelled_output, self.summary_is_input) = (None, false);
        (self.input, self.headers) = (None, BTreeMap::new());
        match &mut self.task.state {
            TaskState::Done { output, .. } => output.clear(),
            TaskState::Failed { message, output, .. } => (*message, *output) = (text.into(), Bytes::new()),
            TaskState::Cancelled { reason, .. } => *reason = text.into(),
            TaskState::Pending { .. } | TaskState::Assigned { .. } | TaskState::Lost { .. } => {}
        }
    }
}
