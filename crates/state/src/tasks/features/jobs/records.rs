//! The stored rows of jobs, and the decisions that follow from one job's status.
//!
//! Suppose that a client creates the job `resize`, and adds 1,000 tasks to it, its *members*. The state then has one
//! `Job` row with the settings, one `Status` row with the progress, and 1,000 `Member` rows. The job is *open* until
//! the client declares that it has added all members, and *closed* afterwards. A workflow's step can create a job, too.
//! The workflow's task is then the job's *owner*, and the members are its children.
//!
//! A job is *stopped* (`Status::stop`) if it starts no further members, for example because it was cancelled. It is
//! *abandoned* if it has stayed open and idle for `IDLE_MAX`, because its client has not returned. Cancelling or
//! removing all members in one command would take too long, so such work is done in small portions.
//! `Status::next_maintenance` chooses the next portion.
//!
//! The file defines the three rows, then the decisions of `Status`, and finally the `weight` of each row: the number of
//! bytes for which it counts against the quota.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{JobCounts, JobPace, JobSettings, JobStop, SourceLine};
use crate::bounds::MIN_KEEP;
use crate::digest::Tag;
use crate::mutants::{Bug, is_on};
use crate::numbered::{Numbered as _, numbered};
use crate::table::Row;
use crate::types::{ClusterTime, JobId, TaskId};

// Each field after `and` is preceded by its number in the encoding.
numbered! {
    /// The part of a job that rarely changes. [`JobView`](super::JobView) describes the fields.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(crate) struct Job {
        pub(super) name: String,
        pub(super) created: ClusterTime,
    } and {
        1 => pub(super) signature: String,
        2 => pub(super) description: String,
        3 => pub(super) settings: JobSettings,
        4 => pub(super) kinds: BTreeSet<String>,
        5 => pub(super) expected: Option<u64>,
        6 => pub(super) owner: Option<TaskId>,
        /// The prefix of the kinds whose tasks its hook may read. It is determined when the hook is set.
        7 => pub(super) hook_prefix: Option<String>,
        /// The progress of a priority change, which is applied in portions: the number of the first member that does
        /// not have the new priority yet, and the last task id from before the change. Tasks with greater ids were
        /// added afterwards, so the change skips them.
        8 => pub(super) priority_cursor: Option<(u64, TaskId)>,
        9 => pub(super) submitter: Option<String>,
        /// The names of the jobs after which its creator wanted it to run.
        15 => pub(super) after: BTreeSet<String>,
        /// True if these jobs only have to finish, successfully or not.
        16 => pub(super) any_end: bool,
        /// The jobs in `after` for which it still waits, with their names.
        17 => pub(super) awaited: BTreeMap<JobId, String>,
        18 => pub(super) failed_dependency: Option<String>,
        19 => pub(super) cancel_reason: String,
    }
}

/// The part of a job that changes with its members. It is small, because each change hashes it again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Status {
    /// True if the job has all its members.
    pub(super) is_closed: bool,
    /// True if the removal of the job has begun.
    pub(super) is_removed: bool,
    pub(super) stop: Option<JobStop>,
    pub(super) ended: Option<ClusterTime>,
    /// The time of the last change.
    pub(super) changed: ClusterTime,
    /// True if members were running after the last change, so that the time since then counts towards `pace`.
    pub(super) is_busy: bool,
    /// A sample of the job's speed: how many members have recently finished, and in how much time.
    pub(super) pace: JobPace,
    /// The number of members that have failed or were lost since the last retry.
    pub(super) failures: u64,
    /// True if a member has failed or was lost since the job last finished.
    pub(super) has_new_failure: bool,
    /// The task that the job's failure hook has submitted last.
    pub(super) hook_task: Option<TaskId>,
    /// The last task of the hook that has failed or was lost. It is cleared when a later task of the hook is done, or
    /// when the hook changes.
    pub(super) failed_hook: Option<TaskId>,
    /// The quota that is reserved for the members that are still expected, in bytes.
    pub(super) reserve: u64,
    #[serde(skip)]
    pub(super) counts: JobCounts,
    /// The number of members in [`MemberPhase::Stopping`].
    #[serde(skip)]
    pub(super) stopping: u64,
    /// True if the job has an owner. It then neither expires nor is abandoned.
    #[serde(skip)]
    pub(super) is_owned: bool,
}

/// A job, and the number of one of its members.
pub(super) type MemberKey = (JobId, u64);

/// A member of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(super) task: TaskId,
    pub(super) summary: Arc<str>,
    pub(super) source: Option<Arc<SourceLine>>,
}

/// The state of a member's task. Unlike the task's own state, it takes into account an attempt that has lost its
/// grant but may still be running (a stopping attempt).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MemberPhase {
    Pending,
    /// The task has not ended, and has a live or a stopping attempt.
    Running,
    /// The task has ended, but its last attempt may still run, or it is closing.
    Stopping,
    Done,
    Failed,
    Cancelled,
    Lost,
}

/// The work that the master's command `Expire` does for a job when its time has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MaintenanceStep {
    /// Cancels a member in this phase.
    Cancel(MemberPhase),
    /// Gives further members the new priority of the job.
    Prioritize,
    /// Stops the job, because its client has not returned.
    Abandon,
    /// Begins the removal of the ended job.
    Expire,
    /// Removes the last member, or the job after all members.
    Remove,
}

/// A record of a snapshot image. Members come after their job, in the order of their numbers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum JobItem {
    Job(JobId, Arc<Job>, Box<Status>),
    Member(MemberKey, Member),
}

impl Status {
    /// Returns the number of further members that may start, if it is limited. It is negative if more members are
    /// running than the limit allows.
    pub(super) fn room(&self, Job { settings, awaited, .. }: &Job) -> Option<i64> {
        let is_paused = settings.is_paused && !is_on(Bug::GrantsPausedJob);
        let limit = if self.stop.is_some() || is_paused || !awaited.is_empty() { 0 } else { settings.max_running? };
        Some(i64::from(limit) - self.counts.running as i64)
    }

    /// Returns true if the job is closed, and all its members are done.
    pub(super) fn is_complete(&self) -> bool {
        self.is_closed && self.counts.done == self.counts.total()
    }

    /// Returns true if the job accepts no new members, and stops those that run.
    pub(super) fn is_cancelled(&self) -> bool {
        matches!(self.stop, Some(JobStop::Cancelled | JobStop::Abandoned))
    }

    /// Returns true if the job is stopped, but still has members to cancel: pending ones, or running ones if the job
    /// itself was cancelled. The job must not resume in this state, or the remaining members would escape the
    /// cancellation.
    pub(super) fn is_cancelling(&self) -> bool {
        (self.stop.is_some() && self.counts.pending > 0) || (self.is_cancelled() && self.counts.running > 0)
    }

    /// Returns the time at which the job is removed, if it has ended.
    pub(super) fn expires(&self, settings: &JobSettings) -> Option<ClusterTime> {
        Some(self.ended? + settings.keep.unwrap_or(JobSettings::KEEP).max(MIN_KEEP))
    }

    /// Returns the next maintenance step and its time.
    pub(super) fn next_maintenance(&self, job: &Job) -> Option<(ClusterTime, MaintenanceStep)> {
        let immediately = |maintenance| Some((ClusterTime(0), maintenance));
        let is_open = !self.is_closed && !self.is_cancelled();
        // `expires` is `Some` if the job has ended. The first arm that applies wins, so cancellations come before all
        // other work.
        match self.expires(&job.settings) {
            _ if self.is_cancelled() && self.counts.running > self.stopping => {
                immediately(MaintenanceStep::Cancel(MemberPhase::Running))
            }
            _ if self.stop.is_some() && self.counts.pending > 0 => {
                immediately(MaintenanceStep::Cancel(MemberPhase::Pending))
            }
            Some(_) if self.is_removed => immediately(MaintenanceStep::Remove),
            _ if job.priority_cursor.is_some() => immediately(MaintenanceStep::Prioritize),
            _ if self.is_owned => None,
            Some(time) => Some((time, MaintenanceStep::Expire)),
            None if is_open && self.counts.unfinished() == 0 => {
                Some((self.changed + IDLE_MAX, MaintenanceStep::Abandon))
            }
            None => None,
        }
    }

    /// Applies `change` to every count that includes a member in this phase.
    pub(super) fn count(&mut self, phase: MemberPhase, change: fn(&mut u64)) {
        change(match phase {
            MemberPhase::Pending => &mut self.counts.pending,
            MemberPhase::Running | MemberPhase::Stopping => &mut self.counts.running,
            MemberPhase::Done => &mut self.counts.done,
            MemberPhase::Failed => &mut self.counts.failed,
            MemberPhase::Cancelled => &mut self.counts.cancelled,
            MemberPhase::Lost => &mut self.counts.lost,
        });
        if phase == MemberPhase::Stopping {
            change(&mut self.stopping);
        }
    }

    /// Records the time of a change, and adds the time since the last change to the sample of the job's speed.
    pub(super) fn advance(&mut self, now: ClusterTime) {
        let pace = &mut self.pace;
        if self.is_busy {
            pace.busy = pace.busy.saturating_add(Duration::from_millis(now.0.saturating_sub(self.changed.0)));
        }
        if pace.finished >= FULL_SAMPLE.finished && pace.busy >= FULL_SAMPLE.busy {
            *pace = JobPace { finished: pace.finished / 2, busy: pace.busy / 2 };
        }
        (self.changed, self.is_busy) = (now, self.counts.running > 0);
    }

    /// Makes a stopped or finished job active again, for a retry.
    pub(super) fn resume(&mut self) {
        // The sample of the speed starts again, because members often fail much faster than they would succeed.
        if self.ended.take().is_some() {
            self.pace = JobPace::default();
        }
        (self.stop, self.failures) = (None, 0);
    }
}

impl MemberPhase {
    pub(super) const DEAD: [Self; 2] = [Self::Failed, Self::Lost];

    /// Returns true if the task has ended and stopped.
    pub(super) fn is_final(self) -> bool {
        !matches!(self, Self::Pending | Self::Running | Self::Stopping)
    }
}

impl Job {
    /// Returns the bytes for which the job counts against the quota, without its members.
    pub(super) fn bytes(&self) -> u64 {
        JOB_BYTES + (2 * self.name.len() + self.fields_size()) as u64
    }
}

impl Row for Arc<Job> {
    type Key = JobId;
    const TAG: Tag = Tag::Job;

    fn weight(&self, _: &JobId) -> u64 {
        self.bytes()
    }
}

impl Row for Status {
    type Key = JobId;
    const TAG: Tag = Tag::JobStatus;

    fn weight(&self, _: &JobId) -> u64 {
        self.reserve + RESULT_BYTES * self.counts.unfinished()
    }
}

impl Row for Member {
    type Key = MemberKey;
    const TAG: Tag = Tag::JobMember;

    fn weight(&self, _: &MemberKey) -> u64 {
        MEMBER_BYTES + self.summary.len() as u64 + self.source.as_deref().map_or(0, SourceLine::weight)
    }
}

/// The time after which an open job without work is abandoned.
const IDLE_MAX: Duration = Duration::from_hours(24);

/// A sample of a job's speed is halved when it has reached both numbers, so that the rate follows a change of the
/// workers.
const FULL_SAMPLE: JobPace = JobPace { finished: 1_000, busy: Duration::from_mins(1) };

/// Memory of a job in addition to its content, in bytes.
const JOB_BYTES: u64 = 1024;

/// Memory of a member and its indexes in addition to its summary and its task, in bytes.
pub(super) const MEMBER_BYTES: u64 = 224;

/// The quota that a member reserves for its result, in bytes. Results may use up to twice the quota, so this is enough
/// for results of 1 KiB.
pub(super) const RESULT_BYTES: u64 = 512;
