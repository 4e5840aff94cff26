//! The space that is left for a prefix, and the limits on its *excess*: the bytes that it takes beyond its quota.
//!
//! A new request must fit into the quota. Work that was already accepted may exceed it, because the sizes of results
//! and steps are unknown in advance. An excess uses the *spare room*: the free space of the cluster, minus the unused
//! quotas of all prefixes. For example, 46 MiB are free and another prefix has 10 MiB of its quota left. The spare room
//! is then 36 MiB. Each byte of excess takes a byte from it, so the two are equal when the excess has grown to 18 MiB.
//!
//! | the excess is more than | consequence |
//! |---|---|
//! | half of the spare room | no workflow begins a new tree of children |
//! | the spare room | no attempt starts, and steps, signals, checkpoints and turns of actors are refused |
//! | both four times the spare room and the quota | the results of the attempts that still run are not stored |
//!
//! A prefix in the second row is *halted*, and a prefix in the third row is *overdrawn*. The functions `room_for_*`
//! compute how many bytes may still be added, as a `NameRoom`. A `Ceiling` is the quota of one prefix together with its
//! usage (`taken`).

use std::sync::Arc;

use super::{Ceiling, PrefixUsage};
use crate::bounds::{MAX_LINE, cut, full};
use crate::mutants::{Bug, is_on};
use crate::types::TaskId;
use crate::wire::MAX_VALUE;
use crate::{
    LimitOperation, Operation, Refusal, Refused, RightKind, RightOperation, ScheduleOperation, State, StepAction,
};

/// The cause for which the data of a prefix grows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Growth {
    /// A new request.
    Request,
    /// The children of a task that is not a child itself. They have a lower limit, which leaves space for the trees of
    /// tasks that have already begun.
    NewTree,
    /// Any other part of accepted work.
    Accepted,
}

impl Growth {
    /// Returns the cause for an operation on a primitive. The items of a queue are accepted work, and a team must be
    /// able to consume them, because that frees its quota.
    pub(crate) fn of(operation: &RightOperation) -> Self {
        match operation {
            RightOperation::Claim(claim) if claim.right.kind == RightKind::Queue => Self::Accepted,
            _ => Self::Request,
        }
    }
}

/// The number of bytes that may be added under one name.
pub(crate) struct NameRoom {
    pub(crate) bytes: u64,
    /// The refusal for more bytes, if the prefix has less space than the cluster.
    of_prefix: Option<Refusal>,
}

impl State {
    /// Returns the space that is left under this name, such as a task type. That is `cluster_room`, the bytes that the
    /// cluster has left, unless the name's prefix has less.
    pub(crate) fn room_for_name(&self, name: &str, growth: Growth, cluster_room: u64) -> NameRoom {
        let narrowed = self.with_prefix(name, |ceiling, spare| {
            // Each added byte increases the excess, and also reduces the spare room. So `n` more bytes are allowed
            // while `excess + n <= spare - n`, or, for a new tree, while `2 * (excess + n) <= spare - n`.
            let allowed_excess = match growth {
                Growth::Request => 0,
                Growth::NewTree => spare.saturating_sub(2 * ceiling.excess()) / 3,
                Growth::Accepted => spare.saturating_sub(ceiling.excess()) / 2,
            };
            // The quota that a refusal suggests: enough for the present data and one more value of the maximum size.
            let recommended_quota = ceiling.taken.max(ceiling.quota) + MAX_VALUE as u64;
            NameRoom { bytes: ceiling.unused() + allowed_excess, of_prefix: Some(ceiling.refusal(recommended_quota)) }
        });
        narrowed.filter(|room| room.bytes < cluster_room).unwrap_or(NameRoom { bytes: cluster_room, of_prefix: None })
    }

    /// Returns the space that is left under the kind of a task, like [`Self::room_for_name`].
    pub(crate) fn room_for_task(&self, task: TaskId, growth: Growth, cluster_room: u64) -> NameRoom {
        let whole = NameRoom { bytes: cluster_room, of_prefix: None };
        self.kind_under_quotas(task).map_or(whole, |kind| self.room_for_name(&kind, growth, cluster_room))
    }

    /// Returns the space that is left for an operation that adds to a task, or that sets a schedule or a limit.
    pub(crate) fn room_for_operation(&self, operation: &Operation, cluster_room: u64) -> NameRoom {
        match (operation, operation.extended_task()) {
            (Operation::Step { action: StepAction::Children { .. }, .. }, Some(task)) => {
                self.room_for_task(task, Growth::NewTree, cluster_room)
            }
            (_, Some(task)) => self.room_for_task(task, Growth::Accepted, cluster_room),
            (
                Operation::Limit(LimitOperation::Set { name, .. })
                | Operation::Schedule(
                    ScheduleOperation::Define { name, .. }
                    | ScheduleOperation::Replace { name, .. }
                    | ScheduleOperation::Set { name, .. },
                ),
                None,
            ) => self.room_for_name(name, Growth::Request, cluster_room),
            _ => NameRoom { bytes: cluster_room, of_prefix: None },
        }
    }

    /// Rewrites the refusal `why` so that it names the prefix, if the prefix and not the cluster lacks space. This
    /// applies to a signal-with-start, and to the operations that `room_for_operation` covers.
    pub(crate) fn blame_prefix(&self, operation: &Operation, why: Refused) -> Refused {
        let free = self.quota.left(self.bytes());
        let room = match operation {
            Operation::SignalWithStart(request) => self.room_for_name(&request.task.spec.kind, Growth::Accepted, free),
            _ => self.room_for_operation(operation, free),
        };
        room.explain(why)
    }

    /// Returns the prefixes whose tasks get no attempts.
    pub(crate) fn halted_prefixes(&self) -> Vec<Arc<str>> {
        if !self.limits_excess() {
            return Vec::new();
        }
        let usage = self.usage();
        let spare = self.spare_room(&usage);
        usage.iter().filter(|ceiling| ceiling.excess() > spare).map(|ceiling| ceiling.prefix.into()).collect()
    }

    /// Truncates the reason for a purge, which cancels many tasks, to one line if any prefix is halted, which means
    /// that its tasks get no attempts. That saves space, because each purged task stores a copy.
    pub(crate) fn fit_common_reason<'a>(&self, reason: &'a str) -> &'a str {
        if self.halted_prefixes().is_empty() { reason } else { cut(reason, MAX_LINE) }
    }

    /// Returns true if a task belongs to a prefix whose tasks get no attempts.
    pub(crate) fn is_halted(&self, task: TaskId) -> bool {
        self.has_excess(task, |ceiling, spare| ceiling.excess() > spare)
    }

    /// Returns true if the prefix of a task has no space even for the result of a running attempt.
    pub(crate) fn is_overdrawn(&self, task: TaskId) -> bool {
        self.has_excess(task, |ceiling, spare| ceiling.excess() > ceiling.quota.max(4 * spare))
    }

    fn has_excess(&self, task: TaskId, is_large: fn(Ceiling<'_>, u64) -> bool) -> bool {
        self.kind_under_quotas(task).and_then(|kind| self.with_prefix(&kind, is_large)).unwrap_or(false)
    }

    /// Calls `judge` with the quota and usage of the name's prefix, and with the spare room. Returns `None` if no quota
    /// applies to the name.
    fn with_prefix<T>(&self, name: &str, judge: impl FnOnce(Ceiling<'_>, u64) -> T) -> Option<T> {
        let index = self.prefix_quotas.quotas.index_of(name).filter(|_| self.limits_excess())?;
        let usage = self.usage();
        Some(judge(usage.at(index), self.spare_room(&usage)))
    }

    /// Returns the spare room, in bytes. It is at least a quarter of the free space, so that accepted work can end even
    /// if the quotas promise more than the cluster has.
    fn spare_room(&self, usage: &PrefixUsage) -> u64 {
        // Tasks may take only a part of the cluster's quota, so the free space is limited to what is left of that part.
        let free = self.quota.left(self.bytes()).min(self.share_of_tasks().left());
        free.saturating_sub(usage.iter().map(Ceiling::unused).sum()).max(free / 4)
    }

    /// Returns the kind of a task, unless no prefix has a quota. So most clusters do not have to read the record.
    fn kind_under_quotas(&self, task: TaskId) -> Option<String> {
        if self.limits_excess() { self.tasks.kind_of(task) } else { None }
    }

    /// Returns true if the limits of this file apply, because a prefix has a quota.
    fn limits_excess(&self) -> bool {
        !self.prefix_quotas.quotas.is_empty()
            && self.rules().limits_excess_of_prefixes()
            && !is_on(Bug::IgnoresPrefixExcess)
    }
}

impl NameRoom {
    /// Truncates the reason for a cancellation to the space that is left, because a cancellation is never refused. It
    /// keeps at least one line.
    pub(crate) fn fit(self, reason: &str) -> &str {
        cut(reason, usize::try_from(self.bytes).unwrap_or(usize::MAX).max(MAX_LINE))
    }

    /// Replaces the refusal of a full cluster (`full()`) with a refusal that names the prefix, if the prefix has less
    /// space.
    pub(crate) fn explain(self, why: Refused) -> Refused {
        self.of_prefix.filter(|_| why == full()).map_or(why, Refused::from)
    }

    /// Does the same as [`Self::explain`], for a refusal that the state stores as a string.
    pub(crate) fn explain_in_words(self, why: Refused) -> Refused {
        self.of_prefix.filter(|_| why == full()).map_or(why, |refusal| {
            Refused::Quota(format!("the cluster is full for the prefix `{}`", refusal.prefix.escape_debug()))
        })
    }
}

impl Operation {
    /// Returns the task to which the operation adds data, such as a step or a checkpoint.
    pub(super) fn extended_task(&self) -> Option<TaskId> {
        match self {
            Self::Step { task, .. }
            | Self::Remedy { task, .. }
            | Self::Report { task, .. }
            | Self::AddUndo { task, .. }
            | Self::Undo { task, .. } => Some(*task),
            _ => None,
        }
    }
}
