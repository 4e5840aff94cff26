//! The requests of clients about jobs: [`JobAction`] changes a job, and [`JobQuery`] reads jobs.
//!
//! A job is a named set of tasks, its *members*, which are numbered from 1. For example, a client that maps a command
//! over 10,000 lines sends `Open`, then `Add` for each part of the lines, and then `Close`. Meanwhile it reads the
//! results in order with `AwaitMembers`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::SourceLine;
use crate::bounds::{MAX_KEY, MAX_PACKED, TASK_BYTES, check_size};
use crate::numbered::{Numbered as _, numbered};
use crate::tasks::records::record::spec_weight;
use crate::types::{JobId, TaskId};
use crate::version::Version;
#[cfg(doc)]
use crate::{Answer, JobAnswer, JobView, RefusalCode};
use crate::{Hook, Refused, TaskChanges, TaskDefinition, TaskPlan};

/// The job that a request is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobRef {
    /// Its name.
    pub name: String,
    /// Its id, if the client knows it. If a different job has the name by now, the request is refused with
    /// [`RefusalCode::JOB_REPLACED`].
    pub id: Option<JobId>,
}

/// A change of a job. Answered with [`JobAnswer::Job`], unless the variant names another answer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum JobAction {
    /// Creates the job. If it exists already, this only checks that its signature and its number of tasks are the same.
    Open(Box<NewJob>),
    /// Changes these settings, all or none.
    Configure(Vec<JobSetting>),
    /// Adds members, all or none. Members that exist already must have the same kind and input, and are skipped.
    Add {
        /// The number of the first one, counted from 1.
        first: u64,
        /// Their tasks.
        tasks: Vec<JobTask>,
    },
    /// Declares that the job has all its members.
    Close {
        /// Their number, as the client has counted them.
        total: u64,
    },
    /// Runs finished members again as new tasks, a limited number at a time. Answered with [`JobAnswer::Retried`].
    Retry(Box<JobRetry>),
    /// Cancels all members that have not ended.
    Cancel,
    /// Cancels the job, frees its name, and removes its records. Answered with [`Answer::Ok`].
    Remove,
    /// Declares that the client has saved the outputs of at most 1,024 tasks, so that their files may be evicted. A
    /// task is ignored unless it is the current task of a finished member.
    Deliver(Vec<TaskId>),
    /// The same as [`Self::Cancel`], with a reason that is truncated to 256 bytes.
    CancelBecause(String),
}

numbered! {
    /// A job to create.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct NewJob {} and {
        /// The client's hash of everything that must not change when it resumes the job. At most 256 bytes.
        1 => pub signature: String,
        /// A description for lists of jobs, such as the command. It is truncated to 256 bytes.
        2 => pub description: String,
        /// The settings that differ from the defaults.
        3 => pub settings: Vec<JobSetting>,
        /// The exact number of members, if the client knows it. The job reserves quota for them.
        4 => pub tasks: Option<u64>,
        /// An estimate of the sum of their [weights](JobTask::weight), in bytes.
        5 => pub bytes: u64,
        /// The name of the token that creates the job. Its members have this [submitter](crate::Options::submitter).
        6 => pub submitter: Option<String>,
        /// The names of existing jobs that must succeed before a member starts.
        15 => pub after: BTreeSet<String>,
        /// True if these jobs only have to finish, successfully or not.
        16 => pub any_end: bool,
    }
}

impl NewJob {
    /// The greatest number of jobs for which one job waits.
    pub const MAX_AFTER: usize = 64;
}

/// A new value of one of the [settings](crate::JobSettings). `None` clears it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JobSetting {
    /// The maximum number of members that run concurrently; at least 1.
    MaxRunning(Option<u32>),
    /// The retention period of the finished job; at most 30 days.
    Keep(Option<Duration>),
    /// The number of failed or lost members at which the job stops; at least 1.
    MaxFailures(Option<u64>),
    /// The task that is submitted when the job fails.
    OnFailure(Option<Box<Hook>>),
    /// True if no member should start.
    Paused(bool),
    /// The priority of all members that have not ended, and of later ones.
    Priority(i32),
    /// Ends the wait for the jobs in [`NewJob::after`].
    NoDependencies,
}

/// The task of a new member.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobTask {
    /// The task. It has no idempotency key, session or schedule, and waits for no other task.
    pub definition: TaskDefinition,
    /// A short form of its command or input. It is truncated to 256 bytes.
    pub summary: String,
    /// The line of the input file from which the client created it.
    pub source: Option<SourceLine>,
}

numbered! {
    /// The members to run again: by default, the failed and the cancelled ones.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct JobRetry {
        /// All [kinds of the job](JobView::kinds). The client must be allowed to submit them.
        pub kinds: BTreeSet<String>,
    } and {
        /// True if lost members run again, too.
        1 => pub with_lost: bool,
        /// Only the members with these numbers, even if they are done. At most 1,024.
        2 => pub numbers: Option<BTreeSet<u64>>,
        /// The `next` of the previous answer, or zero in the first request.
        3 => pub after: u64,
        /// The new resources in old logs. Clients use [`TaskChanges::resources`].
        4 => pub resources: BTreeMap<String, u64>,
        /// The new options of the members.
        5 => pub changes: TaskChanges,
        /// The tasks of the members in `numbers`, as the client last saw them. A member that has a newer task by now
        /// does not run again.
        6 => pub tasks: Option<BTreeSet<TaskId>>,
        /// Uploads that the members receive in addition to their own. They come last, so their files replace earlier
        /// ones.
        7 => pub uploads: Vec<crate::UploadHash>,
    }
}

/// A query about jobs. The state always answers immediately. For the `Await` queries, the replica does the waiting.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JobQuery {
    /// One job. Answered with [`JobAnswer::Job`].
    Job(JobRef),
    /// One job, after it has ended. Answered with [`JobAnswer::Job`].
    Await(JobRef),
    /// Jobs in the order of their names. Answered with [`JobAnswer::Jobs`], which is empty only at the end.
    Jobs {
        /// Only names that begin with this.
        prefix: String,
        /// Only names after this one.
        after: String,
        /// The greatest number of jobs in the answer.
        limit: u32,
    },
    /// Members in the order of their numbers. Answered with [`JobAnswer::Members`].
    Members(JobRef, MemberRange),
    /// Like `Members`, but waits until the range has a member or the job has finished.
    AwaitMembers(JobRef, MemberRange),
}

/// The selection of members for one page of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberRange {
    /// The lowest number.
    pub from: u64,
    /// The maximum number of members in the answer. A page is shorter if their results are large.
    pub limit: u32,
    /// The condition.
    pub filter: MemberFilter,
    /// False if the outputs should be left empty.
    pub with_outputs: bool,
}

/// A condition for members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MemberFilter {
    /// All members.
    All,
    /// The members before the first unfinished one.
    Ended,
    /// Those that have failed or were lost.
    Dead,
}

impl JobRef {
    /// Creates a reference to a job.
    #[must_use]
    pub fn new(name: impl Into<String>, id: Option<JobId>) -> Self {
        Self { name: name.into(), id }
    }
}

impl JobRetry {
    /// Returns `changes` together with the `resources` that old logs have separately.
    pub(super) fn all_changes(&self) -> TaskChanges {
        let mut changes = self.changes.clone();
        changes.resources.extend(self.resources.clone());
        changes
    }
}

impl JobAction {
    /// Returns the first cluster version that has this action, apart from the options of its tasks.
    pub(crate) fn since(&self) -> Version {
        match self {
            Self::Open(new) => new.fields_since(),
            Self::Retry(retry) => retry.fields_since(),
            Self::Configure(_)
            | Self::Add { .. }
            | Self::Deliver(_)
            | Self::CancelBecause(_)
            | Self::Close { .. }
            | Self::Cancel
            | Self::Remove => Version::FLOOR,
        }
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        20 + match self {
            Self::Open(new) => new.fields_size(),
            Self::Configure(settings) => settings.iter().map(|it| 20 + it.hook().map_or(0, Hook::size)).sum(),
            Self::Add { tasks, .. } => tasks.iter().map(JobTask::size).sum(),
            Self::Retry(retry) => retry.fields_size() + retry.kinds.iter().map(|kind| 5 + kind.len()).sum::<usize>(),
            Self::Deliver(tasks) => 10 * tasks.len(),
            Self::CancelBecause(reason) => reason.len(),
            Self::Close { .. } | Self::Cancel | Self::Remove => 0,
        }
    }
}

impl JobSetting {
    /// Returns the hook that this setting installs, if it does.
    pub fn hook(&self) -> Option<&Hook> {
        if let Self::OnFailure(hook) = self { hook.as_deref() } else { None }
    }
}

impl JobTask {
    /// Creates a member from its task and a short form of its command or input.
    #[must_use]
    pub fn new(definition: TaskDefinition, summary: impl Into<String>) -> Self {
        Self { definition, summary: summary.into(), source: None }
    }

    /// Returns an upper bound of the size in the log, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        6 + self.definition.size() + self.summary.len() + self.source.as_ref().map_or(0, SourceLine::size)
    }

    /// Returns the quota that this member needs in addition to the fixed amount for each member, in bytes. For most
    /// tasks, this is the length of the kind, the input and the summary.
    #[must_use]
    pub fn weight(&self) -> u64 {
        let TaskDefinition { spec, plan, options } = &self.definition;
        // The record of a task with a small input is stored in encoded form, which saves the fixed size of a task.
        let saved = if spec.payload.len() <= MAX_PACKED { TASK_BYTES } else { 0 };
        let plan = if *plan == TaskPlan::default() { 0 } else { plan.weight() };
        let source = self.source.as_ref().map_or(0, SourceLine::weight);
        spec_weight(spec) - saved + plan + source + (options.size() + self.summary.len()) as u64
    }
}

impl JobQuery {
    /// Returns the name of the job, or the prefix of a list.
    pub fn name(&self) -> &str {
        match self {
            Self::Jobs { prefix, .. } => prefix,
            Self::Job(job) | Self::Await(job) | Self::Members(job, _) | Self::AwaitMembers(job, _) => &job.name,
        }
    }

    /// Refuses a query that is too large.
    pub(crate) fn check(&self) -> Result<(), Refused> {
        let after = if let Self::Jobs { after, .. } = self { after.len() } else { 0 };
        check_size(self.name().len().max(after), MAX_KEY)
    }
}

impl MemberRange {
    /// Returns a range whose members are read with their outputs.
    #[must_use]
    pub fn new(from: u64, limit: u32, filter: MemberFilter) -> Self {
        Self { from, limit, filter, with_outputs: true }
    }
}
