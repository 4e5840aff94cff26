//! Shortcuts: three ways to save a task the time of one commit. No guarantee depends on them.
//!
//! * An *early grant* is in the log entry that records the task. It lowers the latency of a single task.
//! * A *refill* gives a task's slot to the next task, in the entry that has the first task's result. It speeds up a job
//!   of short tasks.
//! * A *prefetch* grants a task before its worker has a free slot. It keeps an external worker busy.
//!
//! To measure the gain of a shortcut, compare two release builds, in one of which its `may_…` function returns false.
//! The gain shows best with short tasks, such as `tenure.echo`, on nodes with one slot each.

use super::ledger::LedgerStage;
use super::machine::Master;
use crate::types::TaskId;
use tenure_state::{Command, Depth, MasterCommand, Outcome, PackedOptions, WaitingTasks};

/// Returns true if the entry that records a task may also grant it.
pub(crate) fn may_grant_early(options: Option<&PackedOptions>, has_plans: bool) -> bool {
    // A plan may keep the task from starting, and a parent determines its nesting depth. Both are known only once the
    // task is recorded. A task with resources could overtake a larger one that waits.
    !has_plans && options.is_none_or(|it| it.parent().is_none() && it.depth() == Depth::TOP && it.resources().is_none())
}

/// Returns true if a task may be granted before its worker has a free slot.
pub(super) fn may_prefetch(task: TaskId, is_first_attempt: bool, waiting: &WaitingTasks) -> bool {
    // A task that has had an attempt must not wait at a busy worker again. A *slot-bound* task needs a free slot,
    // because its grant counts as its start.
    is_first_attempt && !waiting.is_slot_bound(task)
}

/// Returns true if the entry with a task's outcome may also give its slot to another task.
fn may_refill(options: &PackedOptions, outcome: &Outcome, waiting: &WaitingTasks) -> bool {
    // A failure may stop the job or change the trust in the worker.
    let Outcome::Done { effects, .. } = outcome else { return false };
    // A refill chooses the next task before the result is applied. Outside of jobs, that choice may be wrong: the
    // result may submit a task through its effects, or release one that is held back, which could be first in line.
    let may_change_the_line = !effects.is_empty() || waiting.has_held_back();
    options.job().is_some() || !may_change_the_line
}

impl Master {
    /// Frees the slots of the tasks whose results are among these commands, so that the same proposal can refill them.
    /// The handler has returned, so the slot is free even if the proposal is dropped.
    pub(super) fn free_finished_slots(&mut self, commands: &[Command]) {
        for command in commands {
            if let Command::Master(MasterCommand::Finish { task, fence, outcome }) = command
                && let Some((granted, grant, _)) = self.live_tasks.granted(*task)
                // `unattempted()` has the queues of the tasks that have had no attempt.
                && may_refill(&granted.options, outcome, self.live_tasks.unattempted())
                && grant.fence == *fence
                && let Some(worker) = self.workers.get_mut(&grant.node)
            {
                let job_member = granted.options.job().map(|job| (*task, job.id));
                // The ledger lists the worker's attempts. One that is `Finishing` takes neither a slot nor resources.
                worker.ledger.advance(*fence, LedgerStage::Finishing);
                // If the task belongs to a job, that job may start another task, too.
                self.live_tasks.members.finishing.extend(job_member);
                // Requests a *placement*, the pass that assigns ready tasks to workers.
                self.needs_placement |= self.live_tasks.has_any_ready();
            }
        }
    }

    /// Returns true if a task has resources and [`Self::free_finished_slots`] has already freed them. Its end then
    /// needs no new placement. Such a placement would be expensive: resources usually run out before slots do, so it
    /// would find free slots and visit all queues in vain.
    pub(super) fn has_freed_resources_of(&self, task: TaskId) -> bool {
        self.live_tasks.granted(task).is_some_and(|(granted, grant, _)| {
            granted.options.resources().is_some()
                && self
                    .workers
                    .get(&grant.node)
                    .is_some_and(|worker| worker.ledger.stage(grant.fence) == Some(LedgerStage::Finishing))
        })
    }
}
