//! The filter rule for isolation: no task starts beside a suspect, which is a task under which several workers have
//! died.
//!
//! Suppose that a task uses so much memory that its worker is killed, along with the other tasks there. To find out
//! which task is the cause, the master runs each suspect on a worker where nothing else is starting. If the worker dies
//! again during this **trial**, the suspect is the likely cause. `placement` chooses the worker for the trial.

use super::PlacementRequest;
use crate::master::live_tasks::LiveTasks;
use crate::types::{ClusterTime, TaskId};
use crate::waits::{Blocker, Unfit, WaitEnd};

/// The trials at one worker, during one placement.
#[derive(Default)]
pub(in crate::master) struct Isolation {
    /// A trial that bars all tasks, because it has just begun or is about to.
    pub(in crate::master) bars_all: Option<Trial>,
    /// A trial that bars other suspects.
    pub(in crate::master) bars_suspects: Option<Trial>,
}

/// A suspect, and the time until which it bars other tasks.
#[derive(Clone, Copy)]
pub(in crate::master) struct Trial {
    pub(in crate::master) suspect: TaskId,
    /// `None` if the trial has not begun.
    pub(in crate::master) until: Option<ClusterTime>,
}

impl Isolation {
    pub(super) fn check(&self, task: &PlacementRequest<'_>) -> Result<(), Unfit> {
        Unfit::ISOLATION.unless(self.bars_all.is_none() && (!task.class.is_isolated || self.bars_suspects.is_none()))
    }

    pub(super) fn end(&self, live_tasks: &LiveTasks) -> WaitEnd {
        let Some(Trial { suspect, until }) = self.bars_all.or(self.bars_suspects) else { return WaitEnd::new() };
        let suspect = live_tasks.item(suspect).map(|item| Blocker::new(suspect, item.task.spec.kind.clone()));
        WaitEnd::after(suspect).or_at(until)
    }
}
