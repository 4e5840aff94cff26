//! Replays of dead tasks, in the order of their dependencies (D45 in `docs/internals/rules.md`).
//!
//! Suppose that t2 has failed because t1, which it waited for, has failed. If both are replayed, the replay of t2 waits
//! for the replay of t1. In general, a replay waits for the unmet dependencies of its dead task, which are called its
//! *needs*, or for their successors. A task, its replay, the replay of that replay and so on form a *lineage*.
//!
//! A task's *successor* is the next task in its lineage. `Tasks::replay` handles a request. It first checks all tasks
//! with `check_replay`. For each task, `replay_of` then builds the definition of the new task or gives the reason for
//! leaving it out, and `dependencies_of_replay` decides what the new task waits for.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::answer::require;
use crate::bounds::{MAX_FORGOTTEN, MAX_PAGE_BYTES, MAX_TASK_STEPS, NEED_BYTES, check_size};
use crate::numbered::{Numbered as _, numbered};
use crate::tasks::Tasks;
use crate::tasks::definition::owners::OptionOwner;
use crate::tasks::features::jobs::Allowance;
use crate::types::TaskId;
use crate::{Options, Parent, PlanView, RefusalCode, Refused, Step, Submitted, TaskChanges, TaskDefinition, TaskStage};

numbered! {
    /// A request to replay tasks, a limited number at a time.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct Replay {
        /// At most 1,024 tasks, in the order of their [origins](Options::origin). The origin is the first task that
        /// tried the same work, so each task then comes after those that it needs.
        pub tasks: Vec<TaskId>,
        /// Their kinds, and the kinds of their hooks. The client must be allowed to submit them.
        pub kinds: BTreeSet<String>,
        /// The way in which they were chosen.
        pub choice: ReplayChoice,
    } and {
        /// The number of tasks that earlier requests have handled already.
        1, V9 => pub answered: u32,
        /// The new options.
        2, V9 => pub changes: TaskChanges,
        /// The first step that runs again, whatever its outcome was.
        3, V9 => pub from_step: Option<String>,
        /// The attempt that sends the request.
        4, V9 => pub parent: Option<Parent>,
        /// The header `traceparent` of the request.
        5, V9 => pub trace: Option<String>,
        /// Its header `tracestate`.
        6, V9 => pub trace_state: Option<String>,
        /// The prefix of all names that the client may use. A needed task whose kind lacks this prefix counts as
        /// expired.
        7, V9 => pub prefix: String,
        /// Finished steps that keep their values, although the replay would run them again.
        8, V10 => pub kept_steps: Vec<String>,
    }
}

/// The way in which the tasks for a replay were chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ReplayChoice {
    /// The caller has named each task. It is replayed even if a task that it needs has no result and no replay.
    Named,
    /// Like `Named`, but children and closing tasks are skipped instead of being refused, and so are tasks that need
    /// them.
    Listed,
    /// The tasks were found by a search. A task is also skipped if it needs a task that has neither a result nor a
    /// replay.
    Found,
}

/// The result of replaying one task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Replayed {
    /// The task that replays it.
    Submitted(Submitted),
    /// It was left out, because it needs this task, which has no result and no replay.
    Needs(TaskId),
    /// It was left out, because it is a child of this task.
    Child(TaskId),
    /// It was left out, because its children or its undo tasks have not ended.
    Closing,
    /// The task that replays it, and a needed task whose result the replay has to do without.
    Without(Submitted, TaskId),
    /// It was left out, because this other task has the same idempotency key and has not finished. Since cluster
    /// version 10.
    Rival(TaskId),
}

impl Replayed {
    /// Returns the result for a replay that may lack the result of a needed task.
    #[must_use]
    pub fn new(replay: Submitted, lacks: Option<TaskId>) -> Self {
        lacks.map_or(Self::Submitted(replay), |need| Self::Without(replay, need))
    }
}

impl Replay {
    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        20 + 10 * self.tasks.len() + self.kinds.iter().map(|kind| 5 + kind.len()).sum::<usize>() + self.fields_size()
    }
}

impl Tasks {
    /// Replays the next tasks of a request. The request is refused only if the first of them is refused, or if a task
    /// fails the checks of `check_replay`. Otherwise the results may cover only some tasks, and the client sends the
    /// request again.
    pub(crate) fn replay(
        &mut self,
        request: &Replay,
        allowance: Allowance<'_>,
        step: &mut Step<'_>,
    ) -> Result<Vec<Replayed>, Refused> {
        request.check_known()?;
        request.changes.check()?;
        check_size(request.tasks.len(), MAX_FORGOTTEN)?;
        check_size(request.kept_steps.len(), MAX_TASK_STEPS as usize)?;
        let tasks = request.tasks.get(request.answered as usize..).unwrap_or_default();
        tasks.iter().try_for_each(|&dead| self.check_replay(dead, request))?;
        // The free bytes of the quota, and the part of the quota that tasks may take. `submit_one` updates both.
        let (mut room, mut share) = (allowance.quota.left(allowance.taken), allowance.share);
        let (mut results, mut handled_bytes) = (Vec::new(), 0);
        for &dead in tasks {
            let unmet = self.unmet_of(dead).unwrap_or_default();
            // Resolving a need walks through its lineage, so each task on that walk counts as work of this command.
            handled_bytes +=
                NEED_BYTES as usize * unmet.after.iter().flat_map(|need| self.lineages.on_from(*need)).count();
            let result = match self.replay_of(dead, &unmet, request) {
                Ok((task, lacks)) => {
                    handled_bytes += task.size() + self.workflows.bytes_of(dead);
                    // Checks the quota of the prefix of the task.
                    let fits = self.check_ceiling(&task, allowance.ceilings);
                    fits.and_then(|()| {
                        self.submit_one(task, Some(dead), allowance.pauses, (&mut room, &mut share), step)
                    })
                    .map(|replay| Replayed::new(replay, lacks))
                }
                Err(result_without_replay) => Ok(result_without_replay),
            };
            match result {
                Ok(result) => results.push(result),
                Err(refused) if results.is_empty() => return Err(refused),
                Err(_) => break,
            }
            // A command that handles more bytes would delay heartbeats (F28).
            if handled_bytes > MAX_PAGE_BYTES {
                break;
            }
        }
        Ok(results)
    }

    /// Refuses the replay of a task that is not replayable, that the client may not submit, or that does not have the
    /// steps that the request names.
    fn check_replay(&self, dead: TaskId, request: &Replay) -> Result<(), Refused> {
        let is_allowed = self.kind_of(dead).is_some_and(|kind| request.kinds.contains(&kind));
        require(is_allowed && self.is_replayable(dead), RefusalCode::NOT_DEAD, dead.0)?;
        require(self.is_within_prefix(dead, request), RefusalCode::REPLAYED_FOREIGN, dead.0)?;
        if request.choice == ReplayChoice::Named {
            self.check_independent(dead)?;
            request.kept_steps.iter().try_for_each(|name| self.check_kept_step(dead, name))?;
        }
        request.from_step.as_ref().map_or(Ok(()), |name| self.check_first_step(dead, name))
    }

    /// Returns true if the client may use all names that a replay of this task would use: its limits, and the kind and
    /// the limits of its failure hook. If the task is itself a hook, this includes the schedule or the job whose
    /// failure it reports.
    fn is_within_prefix(&self, task: TaskId, request: &Replay) -> bool {
        let record = self.records[&task].record();
        let (own_limits, hook) = (self.permits.named_by(task), record.options.on_failure());
        let limits = hook.iter().map(|hook| &hook.task.plan.limits).chain([&own_limits]);
        let owners = record.options.hook_for().into_iter().flat_map(|notice| notice.names());
        let mut names = limits.flat_map(|it| it.names.iter().chain(&it.one_per)).chain(owners);
        names.all(|name| name.starts_with(&request.prefix))
            && hook.iter().all(|hook| request.kinds.contains(&hook.task.spec.kind))
    }

    /// Returns the definition of a task's replay, and a needed task whose result it will lack. Fails with the reason if
    /// the task gets no new replay.
    fn replay_of(
        &self,
        dead: TaskId,
        unmet: &PlanView,
        request: &Replay,
    ) -> Result<(TaskDefinition, Option<TaskId>), Replayed> {
        if let Some(task) = self.lineages.successor(dead) {
            return Err(Replayed::Submitted(Submitted { task, fresh: false }));
        }
        if let Some(parent) = self.parent_of_dead(dead) {
            return Err(Replayed::Child(parent));
        }
        if self.workflows.is_closing(dead) {
            return Err(Replayed::Closing);
        }
        if let Some(rival) = self.rival_of(dead) {
            return Err(Replayed::Rival(rival));
        }
        let mut task = self.repetition_of(dead, OptionOwner::Work, &request.changes).into_replay(dead);
        let (after, lacks) = self.dependencies_of_replay(unmet, request)?;
        (task.plan.after, task.plan.any_end) = (after, unmet.any_end);
        let (from_step, trace, trace_state) =
            (request.from_step.clone(), request.trace.clone(), request.trace_state.clone());
        let kept_steps = request.kept_steps.clone();
        task.options = Options { from_step, kept_steps, trace, trace_state, parent: request.parent, ..task.options };
        Ok((task, lacks))
    }

    /// Returns the tasks for which a replay must wait in place of the `unmet` ones, and the first needed task whose
    /// result it will lack.
    fn dependencies_of_replay(
        &self,
        unmet: &PlanView,
        request: &Replay,
    ) -> Result<(BTreeSet<TaskId>, Option<TaskId>), Replayed> {
        // Decides if a needed task that has neither a result nor a replay prevents this replay (see `ReplayChoice`).
        let is_obstacle = |need: TaskId| match request.choice {
            ReplayChoice::Named => false,
            ReplayChoice::Listed => request.tasks.contains(&need),
            ReplayChoice::Found => true,
        };
        let (mut after, mut lacks) = (BTreeSet::new(), None);
        for &need in &unmet.after {
            let is_visible = self.kind_of(need).is_some_and(|kind| kind.starts_with(&request.prefix));
            let last_in_lineage = if is_visible { self.last_of_lineage(need) } else { (need, None) };
            // The pair is the newest task of the need's lineage and its stage, which is `None` if its record has
            // expired or the client may not see it.
            match last_in_lineage {
                (_, Some(TaskStage::Done)) => {}
                // The replay of a needed task is awaited even if it has failed already, so that the outcome does not
                // depend on how fast it failed.
                (last, Some(stage)) if !stage.is_final() || (last != need && stage.is_dead()) => _ = after.insert(last),
                // The dead task only needed this one to end, with or without a result.
                _ if unmet.any_end => {}
                (last, _) if is_obstacle(last) => return Err(Replayed::Needs(last)),
                (last, _) => lacks = lacks.or(Some(last)),
            }
        }
        Ok((after, lacks))
    }
}
