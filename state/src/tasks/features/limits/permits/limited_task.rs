//! The record of a task that names limits, and the stages through which it passes.
//!
//! The usual path is `Planned`, `InLine`, `Admitted` and `Running`. The other stages keep a task that cannot start from
//! blocking the lines; the parent module `permits` has an overview.
//!
//! A *line* is the queue of the tasks that wait for the permits of one limit. A *key* is a `one_per` key: only one task
//! with that key may run at a time.

use std::cmp::Reverse;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::lanes::FirstTry;
use super::permit_lines::PermitSeat;
use crate::digest::{Tag, fingerprint};
use crate::tasks::features::limits::{TaskLimits, weight};
use crate::types::{ClusterTime, JobId, TaskId};
use crate::{Requirements, TaskSpec};

/// A task that names limits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct LimitedTask {
    pub(in crate::tasks) names: Vec<Arc<str>>,
    pub(in crate::tasks) one_per: Option<Arc<str>>,
    pub(in crate::tasks) priority: i32,
    pub(in crate::tasks) stage: PermitStage,
    /// Its position in the lines. A snapshot image stores it next to this record.
    #[serde(skip)]
    pub(in crate::tasks) seat: Option<PermitSeat>,
    /// The kind, the labels and the resources of the task, from its record.
    #[serde(skip)]
    pub(super) need: Arc<Requirements>,
    /// The submitter of the task, from its record.
    #[serde(skip)]
    pub(super) submitter: Arc<str>,
    /// The tenant of the task, from its record.
    #[serde(skip)]
    pub(super) tenant: Arc<str>,
    /// The job of the task, from its record. It is `None` if the task has only a `one_per` key, because such a task
    /// does not pass `gates`.
    #[serde(skip)]
    pub(super) job: Option<JobId>,
    /// The further facts by which the master chooses a worker, from its record. `None` unless the task waits for its
    /// first attempt.
    #[serde(skip)]
    pub(super) first_try: Option<FirstTry>,
    /// Its rank, from its record, its steps and its ancestors.
    #[serde(skip)]
    pub(in crate::tasks) rank: KeyRank,
}

/// The precedence of a task among the tasks with the same `one_per` key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::tasks) enum KeyRank {
    /// An ordinary task. Dead tasks and tasks without a key also have this rank.
    #[default]
    Plain,
    /// The run of a schedule that has reached a step, or a descendant of it. It reserves the key of that schedule.
    Begun,
    /// An undo task, or a descendant of one.
    Undoing,
}

/// The place of a task among those with its key: by rank, then by priority, then by age.
pub(super) type KeyPosition = (Reverse<(KeyRank, i32)>, TaskId);

/// The stage of a task that names limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum PermitStage {
    /// It is in no line yet: it is new, it sleeps, its plan holds it back, or it waits for an operator after a restore
    /// or a recovery.
    Planned,
    /// It joins the lines for its next attempt at this time.
    Later(ClusterTime),
    /// It waits for its permits.
    InLine,
    /// It has its permits, and waits for a worker.
    Admitted,
    /// A worker has it, or its attempt is stopping.
    Running,
    /// It is dead, closing, or a finished member of a job. Its limits are kept for a replay, its undo tasks or a retry.
    Dead,
    /// It is its turn, but its kind is paused or no worker can run it. It is in no line.
    Paused,
    /// It is its turn, but its job is full. It waits only in the line of its key (see `gates`).
    Parked,
    /// It was admitted but found no worker, so it waits for one without its permits. It keeps its key (see `standby`).
    Standby,
    /// It waits for its permits, but only in the line of the limit with this index among its names (see `several`).
    Behind(u8),
    /// It was `Behind` one limit, and has returned to all its lines to collect its permits.
    Collecting,
}

impl LimitedTask {
    pub(in crate::tasks) fn new(limits: &TaskLimits, priority: i32) -> Self {
        let names = limits.names.iter().map(|name| name.as_str().into()).collect();
        let (one_per, stage) = (limits.one_per.as_deref().map(Into::into), PermitStage::Planned);
        Self {
            names,
            one_per,
            priority,
            stage,
            seat: None,
            need: Arc::default(),
            submitter: Arc::default(),
            tenant: Arc::default(),
            job: None,
            first_try: None,
            rank: KeyRank::Plain,
        }
    }

    /// Fills in the fields that come from the task's record. `is_fresh` is true if the task waits for its first
    /// attempt.
    pub(in crate::tasks) fn describe(&mut self, need: Requirements, spec: &TaskSpec, is_fresh: bool) {
        let time_limit = need.time_limit(spec);
        let Requirements { kind, labels, resources, submitter, tenant, job, depth, is_last_try, .. } = need;
        self.first_try = is_fresh.then_some(FirstTry { depth, is_last_try, time_limit });
        self.job = job.filter(|_| !self.names.is_empty());
        self.need = Arc::new(Requirements { kind, labels, resources, ..Requirements::default() });
        if !submitter.is_empty() {
            self.submitter = submitter.into();
        }
        if !tenant.is_empty() {
            self.tenant = tenant.into();
        }
    }

    pub(super) fn digest(&self, id: TaskId) -> u64 {
        let seat = self.seat.map_or(0, |seat| fingerprint(Tag::Seat, &(id, seat)));
        fingerprint(Tag::LimitedTask, &(id, self)).wrapping_add(seat)
    }

    /// Returns its place among the tasks with its key.
    pub(super) fn key_position(&self, id: TaskId) -> KeyPosition {
        (Reverse((self.rank, self.priority)), id)
    }

    /// Returns the limits in whose lines it waits. There are none if its stage is invalid.
    pub(in crate::tasks) fn lines(&self) -> &[Arc<str>] {
        match self.stage {
            PermitStage::Behind(number) => self.names.get(usize::from(number)).map_or(&[], std::slice::from_ref),
            _ => &self.names,
        }
    }

    pub(super) fn weight(&self) -> u64 {
        weight(self.names.iter().map(|name| name.len()), self.one_per.as_deref())
    }
}

impl PermitStage {
    /// Returns true if the task has a position in the lines, and waits for its permits.
    pub(super) fn is_waiting(self) -> bool {
        matches!(self, Self::InLine | Self::Parked | Self::Behind(_) | Self::Collecting)
    }

    /// Returns true if a limit may keep a permit reserved for a task in this stage (see `claims`).
    pub(super) fn may_have_claim(self) -> bool {
        matches!(self, Self::InLine | Self::Behind(_) | Self::Collecting | Self::Admitted)
    }
}
