//! Refusals as codes with values. The client turns them into messages, so the wording can change in any release.
//!
//! Suppose that a client adds member 12 to a job whose next member must be 10. The state refuses that with a `Refusal`
//! whose `code` is `JOB_GAP` and whose `number` is 10. Each code uses only the fields that its comment names: "this
//! `Refusal::number`" means the value in that field.
//!
//! Most of the file is the list of codes. In their names, `PLANNED` means that a task has a plan, such as a start time
//! or dependencies, where none is allowed. A `SURVIVOR` is a task with the option to keep running during an outage of
//! the cluster.

use serde::{Deserialize, Serialize};

use super::Refused;
use crate::numbered::numbered;

// Each field after `and` is preceded by its number in the encoding.
numbered! {
    /// The reason for a refusal, and the values that caused it.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct Refusal {
        /// The reason.
        pub code: RefusalCode,
    } and {
        /// The number of a numbered field that the cluster does not know.
        1 => pub field: u16,
        /// The number of a member of a job, or a count that the code describes.
        4 => pub number: u64,
        /// The quota that the request needs, in bytes.
        5 => pub quota: u64,
        /// The name of a method of an actor.
        6 => pub method: String,
        /// A prefix that has a quota.
        7 => pub prefix: String,
        /// The quota of that prefix, in bytes.
        8 => pub prefix_quota: u64,
        /// The name of a job.
        15 => pub job: String,
        /// The name of a limit.
        20, V12 => pub limit: String,
    }
}

/// The reason for a refusal. It is not an enum, because a client must be able to decode the codes of later releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RefusalCode(u16);

impl RefusalCode {
    /// The request has a [`Refusal::field`] of a later release.
    pub const UNKNOWN_FIELD: Self = Self(1);
    /// The task of a schedule has dependencies, or a date as its start or deadline.
    pub const PLANNED_SCHEDULE: Self = Self(2);
    /// An undo task has a start, a deadline, dependencies or limits.
    pub const PLANNED_UNDO: Self = Self(3);
    /// A task that survives outages has limits or `one_per`, or runs at most once.
    pub const EXCLUSIVE_SURVIVOR: Self = Self(4);
    /// A task that survives outages adds an undo record, or is an undo task.
    pub const UNDONE_SURVIVOR: Self = Self(5);
    /// A task asks to survive an outage of more than a day.
    pub const LONG_OUTAGE: Self = Self(6);
    /// The task of a schedule survives outages, but must not overlap with the next one.
    pub const SERIAL_SURVIVOR: Self = Self(7);
    /// A hook has an idempotency key, a start, a deadline, dependencies or a session.
    pub const PLANNED_HOOK: Self = Self(8);
    /// The job was removed, and another one has its name.
    pub const JOB_REPLACED: Self = Self(20);
    /// A job with this name exists, but with another signature, which is the client's hash of everything that must not
    /// change when it resumes the job.
    pub const JOB_SIGNATURE: Self = Self(21);
    /// The member with this [`Refusal::number`] exists with another kind or input.
    pub const JOB_MEMBER_DIFFERS: Self = Self(22);
    /// The job has or expects another [`Refusal::number`] of members.
    pub const JOB_TOTAL: Self = Self(23);
    /// New members would leave a gap. The next one must have this [`Refusal::number`].
    pub const JOB_GAP: Self = Self(24);
    /// The job was cancelled or abandoned, and accepts no new members until it is retried.
    pub const JOB_CANCELLED: Self = Self(25);
    /// The job needs this [`Refusal::quota`].
    pub const JOB_QUOTA: Self = Self(26);
    /// The cluster is still cancelling or removing members. The client can send a new request after a pause.
    pub const JOB_BUSY: Self = Self(27);
    /// A limit of a job is zero, or the job would be kept for more than 30 days.
    pub const JOB_SETTING: Self = Self(28);
    /// The name of a job is empty, or has a control character.
    pub const JOB_NAME: Self = Self(29);
    /// The member with this [`Refusal::number`] has an idempotency key, dependencies, a session or a schedule, or is a
    /// replay. The code is also used, with the number zero, if a client's task names a job in its options, which only
    /// the state may do.
    pub const JOB_TASK: Self = Self(30);
    /// A job would have more than 16 task kinds, or a retry does not name all of them.
    pub const JOB_KINDS: Self = Self(31);
    /// The member with this [`Refusal::number`] does not exist, or is lost and the retry excludes lost members.
    pub const JOB_RETRY: Self = Self(32);
    /// A step of the task with this [`Refusal::number`] owns the job, so no client can change it.
    pub const JOB_OWNED: Self = Self(33);
    /// A new job would wait for this [`Refusal::job`], which does not exist.
    pub const UNKNOWN_JOB_DEPENDENCY: Self = Self(34);
    /// A new job would wait for this [`Refusal::job`], which has ended without success. Without a name, a retried job
    /// waits for such a job.
    pub const FAILED_JOB_DEPENDENCY: Self = Self(35);
    /// A job would wait for more than 64 jobs, or more than 1,024 jobs would wait for one.
    pub const MANY_JOB_DEPENDENCIES: Self = Self(36);
    /// The job exists, and was created with other dependencies.
    pub const OTHER_JOB_DEPENDENCIES: Self = Self(37);
    /// A task has this [`Refusal::number`] of headers, which is too high.
    pub const MANY_HEADERS: Self = Self(40);
    /// The name of a header is empty or too long, with this [`Refusal::number`] of bytes.
    pub const HEADER_NAME: Self = Self(41);
    /// The headers of a task have this [`Refusal::number`] of bytes, which is too high.
    pub const LARGE_HEADERS: Self = Self(42);
    /// A time limit or a backoff exceeds 30 days.
    pub const LONG_POLICY: Self = Self(150);
    /// The defaults of all workers would exceed 32 MiB.
    pub const MANY_DEFAULTS: Self = Self(151);
    /// There are too many names of resources.
    pub const MANY_RESOURCES: Self = Self(160);
    /// The name of a resource is invalid.
    pub const RESOURCE_NAME: Self = Self(161);
    /// The amount of a resource is too large.
    pub const RESOURCE_AMOUNT: Self = Self(162);
    /// The name of a step is empty or too long, or has a control character.
    pub const STEP_NAME: Self = Self(170);
    /// The task has a step of another kind with this name.
    pub const STEP_KIND: Self = Self(171);
    /// The task has reached the maximum number of steps.
    pub const MANY_STEPS: Self = Self(172);
    /// The value of a step has this [`Refusal::number`] of bytes, which is too high.
    pub const LARGE_STEP: Self = Self(173);
    /// The values of all steps of the task would have this [`Refusal::number`] of bytes, which is too high.
    pub const LARGE_STEPS: Self = Self(174);
    /// The steps of the task have reached the maximum number of undo tasks.
    pub const MANY_STEP_UNDOS: Self = Self(175);
    /// The attempt has an undo record that belongs to no step, so it can have no further steps.
    pub const STEP_AFTER_UNDO: Self = Self(176);
    /// A wait would last for more than a year.
    pub const LONG_WAIT: Self = Self(177);
    /// A task that runs at most once would have to wait.
    pub const WAITING_ONCE: Self = Self(178);
    /// The signal was sent before, with another value.
    pub const SIGNAL_DIFFERS: Self = Self(179);
    /// The wait for the signal has timed out.
    pub const SIGNAL_LATE: Self = Self(180);
    /// A step would have this [`Refusal::number`] of children, which is too high.
    pub const MANY_CHILDREN: Self = Self(181);
    /// The children would be too many levels below the root of their tree.
    pub const DEEP_TREE: Self = Self(182);
    /// The task is the replay of a child of the task with this [`Refusal::number`].
    pub const REPLAYED_CHILD: Self = Self(183);
    /// The task is the replay of the task with this [`Refusal::number`], whose children or undo tasks have not ended.
    pub const REPLAYED_EARLY: Self = Self(184);
    /// The options of a task have a fact about steps that only the state sets.
    pub const CLAIMED_STEPS: Self = Self(185);
    /// A replay begins at a step that the task with this [`Refusal::number`] has not reached.
    pub const REPLAYED_STEP: Self = Self(186);
    /// A replay begins at a step, but the steps of the task with this [`Refusal::number`] are undone.
    pub const REPLAYED_UNDONE: Self = Self(187);
    /// The task with this [`Refusal::number`] has no record, or cannot be replayed.
    pub const NOT_DEAD: Self = Self(188);
    /// The idempotency key of a message belongs to this other [`Refusal::method`].
    pub const KEY_OF_OTHER_METHOD: Self = Self(200);
    /// The task with this [`Refusal::number`] has a name outside the prefix of the client that replays it.
    pub const REPLAYED_FOREIGN: Self = Self(210);
    /// A hook has a hook.
    pub const NESTED_HOOK: Self = Self(230);
    /// The hook of a task cannot be decoded.
    pub const UNREADABLE_HOOK: Self = Self(231);
    /// A step that waits for one of several sources has no sources or too many, or one of them is invalid, is repeated,
    /// or is the waiting step itself.
    pub const STEP_SOURCES: Self = Self(240);
    /// The task's queue of signals has reached its maximum number of signals or bytes.
    pub const MANY_SIGNALS: Self = Self(241);
    /// A remedy, which is a request that ends the pause of a task, was sent to a task that is not paused.
    pub const NOT_PAUSED: Self = Self(242);
    /// The remedy does not fit its step, or would give a command another input.
    pub const UNFIT_REMEDY: Self = Self(243);
    /// A child or another member of a job would get another input.
    pub const MEMBER_INPUT: Self = Self(244);
    /// The task with this [`Refusal::number`] has no finished step of this name that a replay could keep.
    pub const REPLAYED_UNKEPT: Self = Self(245);
    /// The task with this [`Refusal::number`] has the key of the task to replay, and has not finished.
    pub const REPLAYED_RIVAL: Self = Self(246);
    /// The task that a signal would start has no idempotency key, or waits for other tasks.
    pub const UNSTARTABLE: Self = Self(247);
    /// The task with this [`Refusal::number`] has the key of a signal-with-start, but another kind.
    pub const KEY_OF_OTHER_KIND: Self = Self(248);
    /// A replay would not continue the former child with this [`Refusal::number`], which has finished work.
    pub const FORMER_CHILD: Self = Self(249);
    /// A replay of the task with this [`Refusal::number`] would repeat a step under a new key, and the request neither
    /// keeps nor repeats that step.
    pub const REPLAYED_UNDECIDED: Self = Self(250);
    /// A replay needs the task with this [`Refusal::number`], which has neither a result nor a replay.
    pub const REPLAYED_NEEDS: Self = Self(251);
    /// A schedule has changed since the client has read it.
    pub const SCHEDULE_CHANGED: Self = Self(255);
    /// The request adds this [`Refusal::number`] of bytes, so the [`Refusal::prefix`] needs this [`Refusal::quota`].
    pub const PREFIX_QUOTA: Self = Self(260);
    /// The prefix of a quota is empty, or the quota exceeds 1 TiB.
    pub const PREFIX_SETTING: Self = Self(261);
    /// Too many prefixes would have a quota.
    pub const MANY_PREFIXES: Self = Self(262);
    /// The prefix of a quota overlaps this other [`Refusal::prefix`].
    pub const NESTED_PREFIX: Self = Self(263);
    /// The idempotency key of a write belongs to another write.
    pub const KEY_OF_OTHER_WRITE: Self = Self(270);
    /// No voter has an intact copy of the archived task with this [`Refusal::number`].
    pub const RESULT_LOST: Self = Self(271);
    /// The idempotency key of a submission belongs to the task with this [`Refusal::number`], which has another type,
    /// module or input. The number is zero if the key belongs to an earlier task of the same batch.
    pub const KEY_OF_OTHER_WORK: Self = Self(272);
    /// A new task would supersede the dead task with this [`Refusal::number`], which keeps signals for its replay.
    pub const KEY_WITH_SIGNALS: Self = Self(273);
    /// A task names this [`Refusal::limit`], which is not set.
    pub const UNKNOWN_LIMIT: Self = Self(274);
}

impl std::fmt::Display for RefusalCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        Self::Coded(Box::new(refusal))
    }
}

/// Refuses a request with this code and [`Refusal::number`], unless the condition is met.
pub(crate) fn require(is_met: bool, code: RefusalCode, number: u64) -> Result<(), Refused> {
    if is_met { Ok(()) } else { Err(Refusal { number, ..Refusal::new(code) }.into()) }
}
