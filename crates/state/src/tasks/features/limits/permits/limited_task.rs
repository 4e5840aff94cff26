//! The record that the limits keep about one task, and the stages through which that task gets its permits.
//!
//! Suppose that a task names the limit `api`, which allows 10 tasks at a time. The task is `Planned` until it is due.
//! It is then `InLine`: it waits in the limit's queue for its permits. When it gets a permit, it is
//! `Admitted` and waits for a worker, and when a worker takes it, it is `Running`.
//!
//! A task that is first in a queue but cannot start would block all tasks behind it. The stages from `Paused` onwards
//! move such a task out of the way, each for a different obstacle. For example, suppose that our task also names the
//! limit `db`, which is exhausted when the task reaches the front at `api`. The task is then `Behind` the limit `db`,
//! and others use `api` meanwhile. When it is first at `db`, it is `Collecting`, and waits in both queues again.
//!
//! A task may also have a `one_per` *key*, such as `customer-7`: of all tasks with that key, only one runs at a time.
//! Each key has a queue of its own.
//!
//! This file has only the types. The parent module `permits` and its other submodules move tasks between the stages.

use std::cmp::Reverse;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::lanes::FirstTry;
use super::queue_order::QueueOrder;
use crate::digest::{Tag, fingerprint};
use crate::tasks::features::limits::{TaskLimits, weight};
use crate::types::{ClusterTime, JobId, TaskId};
use crate::{Requirements, TaskSpec};

/// A task that names limits or has a `one_per` key. The fields with `serde(skip)` are not part of its encoding. Most of
/// them are copied from the task's main record by `describe`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct LimitedTask {
    /// The names of its limits.
    pub(in crate::tasks) names: Vec<Arc<str>>,
    pub(in crate::tasks) one_per: Option<Arc<str>>,
    pub(in crate::tasks) priority: i32,
    pub(in crate::tasks) stage: PermitStage,
    /// Its position in the queues, which consists of a priority and a turn. A snapshot image stores it next to this
    /// record.
    #[serde(skip)]
    pub(in crate::tasks) order: Option<QueueOrder>,
    /// The task's demands on a worker: only its kind, labels and resources, from its record. Tasks with the same need
    /// share this value, and are `Paused` together if no worker can run them.
    #[serde(skip)]
    pub(super) need: Arc<Requirements>,
    /// The submitter of the task, from its record.
    #[serde(skip)]
    pub(super) submitter: Arc<str>,
    /// The tenant of the task, from its record.
    #[serde(skip)]
    pub(super) tenant: Arc<str>,
    /// The job of the task, from its record, so that the task gets no permits while that job may start no further
    /// member. It is `None` if the task has only a `one_per` key, and thus takes no permits.
    #[serde(skip)]
    pub(super) job: Option<JobId>,
    /// The further facts by which the master chooses a worker, from its record. `None` unless the task waits for its
    /// first attempt.
    #[serde(skip)]
    pub(super) first_try: Option<FirstTry>,
    /// Its precedence in the queue of its key. It follows from the task's record, its steps and its ancestors.
    #[serde(skip)]
    pub(in crate::tasks) rank: KeyRank,
}

/// The precedence of a task among the tasks with the same `one_per` key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::tasks) enum KeyRank {
    /// An ordinary task. Dead tasks and tasks without a key also have this rank.
    #[default]
    Plain,
    /// A task that a schedule has submitted and that has begun its steps, or a descendant of it. It keeps the
    /// schedule's key reserved between its attempts, so that the next run cannot start in the middle of it.
    Begun,
    /// An undo task, or a descendant of one.
    Undoing,
}

/// The position of a task in the queue of its key: by rank, then by priority, then by age.
pub(super) type KeyPosition = (Reverse<(KeyRank, i32)>, TaskId);

/// The stage of a task that names limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum PermitStage {
    /// It is in no queue yet: it is new, it sleeps, its plan holds it back, or it waits for an operator after a restore
    /// or a recovery.
    Planned,
    /// It joins the queues for its next attempt at this time.
    Later(ClusterTime),
    /// It waits for its permits.
    InLine,
    /// It has its permits, and waits for a worker.
    Admitted,
    /// A worker has it, or its attempt is stopping.
    Running,
    /// It has finished and takes no permits. The record stays because later tasks need the same limits: the replay of a
    /// dead task, the undo tasks of a closing task, or the retry of a job's member.
    Dead,
    /// It could have its permits, but its kind is paused or no worker can run it. It is in no queue until that changes.
    Paused,
    /// It could have its permits, but its job already runs as many members as it may. It has left the queues of its
    /// limits, and waits only in the queue of its key.
    Parked,
    /// It was admitted, but all suitable workers are busy. Its permits would lie idle, so it leaves them to other tasks
    /// until it finds a worker. It keeps its `one_per` key.
    Standby,
    /// It has several limits, and the one with this index in `names` has no permit for it. It waits only in that
    /// limit's queue, so that it does not block the queues of the others.
    Behind(u8),
    /// It was `Behind` one limit and has reached the front there, so it has returned to all its queues to collect its
    /// permits.
    Collecting,
}

impl LimitedTask {
    /// Creates the record in the stage `Planned`. The caller completes it with `describe`.
    pub(in crate::tasks) fn new(limits: &TaskLimits, priority: i32) -> Self {
        let names = limits.names.iter().map(|name| name.as_str().into()).collect();
        let (one_per, stage) = (limits.one_per.as_deref().map(Into::into), PermitStage::Planned);
        Self {
            names,
            one_per,
            priority,
            stage,
            order: None,
            need: Arc::default(),
            submitter: Arc::default(),
            tenant: Arc::default(),
            job: None,
            first_try: None,
            rank: KeyRank::Plain,
        }
    }

    /// Fills in the fields that come from the task's record. `is_unattempted` is true if the task waits for its first
    /// attempt.
    pub(in crate::tasks) fn describe(&mut self, need: Requirements, spec: &TaskSpec, is_unattempted: bool) {
        // Split the requirements: `self.need` gets only the parts that many tasks share, and the rest go into fields.
        let time_limit = need.time_limit(spec);
        let Requirements { kind, labels, module, resources, submitter, tenant, job, depth, is_last_try, .. } = need;
        self.first_try = is_unattempted.then_some(FirstTry { depth, is_last_try, time_limit });
        self.job = job.filter(|_| !self.names.is_empty());
        self.need = Arc::new(Requirements { kind, labels, module, resources, ..Requirements::default() });
        if !submitter.is_empty() {
            self.submitter = submitter.into();
        }
        if !tenant.is_empty() {
            self.tenant = tenant.into();
        }
    }

    /// Returns its share of the state's digest. The encoding omits `order`, so that field is hashed separately.
    pub(super) fn digest(&self, id: TaskId) -> u64 {
        let order = self.order.map_or(0, |order| fingerprint(Tag::Seat, &(id, order)));
        fingerprint(Tag::LimitedTask, &(id, self)).wrapping_add(order)
    }

    /// Returns its place among the tasks with its key.
    pub(super) fn key_position(&self, id: TaskId) -> KeyPosition {
        (Reverse((self.rank, self.priority)), id)
    }

    /// Returns the limits in whose queues it waits. There are none if the index in `Behind` is out of range.
    pub(in crate::tasks) fn queues(&self) -> &[Arc<str>] {
        match self.stage {
            PermitStage::Behind(number) => self.names.get(usize::from(number)).map_or(&[], std::slice::from_ref),
            _ => &self.names,
        }
    }

    /// Returns the size that this record counts for in the quota, in bytes.
    pub(super) fn weight(&self) -> u64 {
        weight(self.names.iter().map(|name| name.len()), self.one_per.as_deref())
    }
}

impl PermitStage {
    /// Returns true if the task has a position in the queues, and waits for its permits.
    pub(super) fn is_waiting(self) -> bool {
        matches!(self, Self::InLine | Self::Parked | Self::Behind(_) | Self::Collecting)
    }

    /// Returns true if a task in this stage may have a *reservation*: a limit keeps one permit reserved for the task,
    /// because it has missed a chance to start and could otherwise starve.
    pub(super) fn may_have_reservation(self) -> bool {
        matches!(self, Self::InLine | Self::Behind(_) | Self::Collecting | Self::Admitted)
    }
}
