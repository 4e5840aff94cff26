//! Replays of dead tasks, in the order of their dependencies.
//!
//! Suppose that t2 has failed because t1, which it waited for, has failed. An operator replays both, which creates t3
//! for t1 and t4 for t2. Then t4 must wait for t3, because t1 will never have a result.
//!
//! In this example, t1 is a *need* of t2: a dependency that was still unmet when t2 ended. t3 is the *successor* of t1.
//! A task, its successor, the successor of that task and so on form a *lineage*. So a replay waits for the newest task
//! in the lineage of each need.
//!
//! `Tasks::replay` handles a request. It first checks all tasks with `check_replay`. For each task, `replay_of` then
//! builds the definition of the new task or gives the reason for leaving it out, and `dependencies_of_replay` decides
//! what the new task waits for.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::answer::require;
use crate::bounds::{MAX_FORGOTTEN, MAX_PAGE_BYTES, MAX_TASK_STEPS, NEED_BYTES, check_size};
use crate::numbered::{Numbered as _, numbered};
use crate::tasks::Tasks;
use crate::tasks::definition::owners::OptionOwner;
use crate::tasks::features::jobs::Allowance;
use crate::types::TaskId;
use crate::{
    Options, Parent, PlanView, Refusal, RefusalCode, Refused, Step, Submitted, TaskChanges, TaskDefinition, TaskStage,
};

numbered! {
    /// A request to replay tasks, a limited number at a time.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct Replay {
        /// At most 1,024 tasks, in the order of their [origins](crate::TaskFacts::origin). The origin is the first
        /// task that tried the same work, so each task then comes after those that it needs.
        pub tasks: Vec<TaskId>,
        /// Their kinds, and the kinds of their hooks. The client must be allowed to submit them.
        pub kinds: BTreeSet<String>,
        /// The way in which they were chosen.
        pub choice: ReplayChoice,
    } and {
        /// The number of tasks that earlier requests have handled already.
        1 => pub answered: u32,
        /// The new options.
        2 => pub changes: TaskChanges,
        /// The first step that runs again, whatever its outcome was.
        3 => pub from_step: Option<String>,
        /// The attempt that sends the request.
        4 => pub parent: Option<Parent>,
        /// The header `traceparent` of the request.
        5 => pub trace: Option<String>,
        /// Its header `tracestate`.
        6 => pub trace_state: Option<String>,
        /// The prefix of all names that the client may use. A needed task whose kind lacks this prefix counts as
        /// expired.
        7 => pub prefix: String,
        /// Finished steps that keep their values, although the replay would run them again.
        8 => pub kept_steps: Vec<String>,
        /// Steps that may run again under new idempotency keys, although their work was not undone.
        9, V12 => pub repeated_steps: Vec<String>,
    }
}

/// The way in which the tasks for a replay were chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ReplayChoice {
    /// The caller has named each task. It is refused if a task that it needs has no result and no replay.
    Named,
    /// Like `Named`, but children, closing tasks and tasks that lack a needed result are skipped instead of being
    /// refused.
    Listed,
    /// The tasks were found by a search, and are skipped in the same cases as with `Listed`.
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
    /// The task that replays it, and a needed task whose result the replay has to do without. Only before cluster
    /// version 12.
    Without(Submitted, TaskId),
    /// It was left out, because this other task has the same idempotency key and has not finished.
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
    /// Replays the tasks of a request that earlier requests have not handled, and returns one result for each.
    /// `allowance` has the quotas and the pauses of task types that new tasks must respect. `step` is the context of
    /// the command that is being applied, and not a step of a workflow.
    ///
    /// The request is refused only if its first new task is refused, or if any task fails `check_replay`. After a later
    /// refusal, or after too much work, the results cover only the first tasks, and the client sends the request again
    /// for the rest.
    pub(crate) fn replay(
        &mut self,
        request: &Replay,
        allowance: Allowance<'_>,
        step: &mut Step<'_>,
    ) -> Result<Vec<Replayed>, Refused> {
        // Check the whole request before anything changes. `check_known` refuses fields that this build does not know.
        request.check_known()?;
        request.changes.check()?;
        check_size(request.tasks.len(), MAX_FORGOTTEN)?;
        check_size(request.kept_steps.len(), MAX_TASK_STEPS as usize)?;
        check_size(request.repeated_steps.len(), MAX_TASK_STEPS as usize)?;
        let decisions = (request.from_step.as_deref(), &request.kept_steps[..], &request.repeated_steps[..]);
        let tasks = request.tasks.get(request.answered as usize..).unwrap_or_default();
        tasks.iter().try_for_each(|&dead| self.check_replay(dead, request))?;

        // The free bytes of the quota, and the part of the quota that tasks may take. `submit_one` updates both.
        let (mut room, mut share) = (allowance.quota.left(allowance.taken), allowance.share);
        let (mut results, mut handled_bytes) = (Vec::new(), 0);
        for &dead in tasks {
            // `unmet.after` lists the needs of the dead task.
            let unmet = self.unmet_of(dead).unwrap_or_default();
            // Resolving a need walks through its lineage, so each task on that walk counts as work of this command.
            handled_bytes +=
                NEED_BYTES as usize * unmet.after.iter().flat_map(|need| self.lineages.on_from(*need)).count();
            let result = match self.replay_of(dead, &unmet, request) {
                Ok((task, lacks)) => {
                    handled_bytes += task.size() + self.workflows.bytes_of(dead);
                    // A *ceiling* is the quota of a prefix. The task is submitted only if it fits its prefix's quota.
                    let fits = self.check_ceiling(&task, allowance.ceilings);
                    self.check_repeated_steps(dead, decisions)
                        .and(fits)
                        .and_then(|()| {
                            self.submit_one(task, Some(dead), allowance.pauses, (&mut room, &mut share), step)
                        })
                        .map(|replay| Replayed::new(replay, lacks))
                }
                Err(Replayed::Needs(need)) if request.choice == ReplayChoice::Named => {
                    Err(Refusal { number: need.0, ..Refusal::new(RefusalCode::REPLAYED_NEEDS) }.into())
                }
                // This is no refusal: the task is left out, or has a replay already.
                Err(result_without_replay) => Ok(result_without_replay),
            };
            match result {
                Ok(result) => results.push(result),
                Err(refused) if results.is_empty() => return Err(refused),
                Err(_) => break,
            }
            // A command that handles more bytes would delay heartbeats (F28 in `docs/internals/rules.md`).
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
            // This refuses a child, a closing task, and a task whose key another unfinished task has. With the other
            // choices, `replay_of` leaves such a task out instead.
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
        let reported_names = record.options.hook_for().into_iter().flat_map(|notice| notice.names());
        let mut names = limits.flat_map(|limits| limits.names.iter().chain(&limits.one_per)).chain(reported_names);
        names.all(|name| name.starts_with(&request.prefix))
            && hook.iter().all(|hook| request.kinds.contains(&hook.task.spec.kind))
    }

    /// Returns the definition of a task's replay, and a needed task whose result it will lack. If the task gets no new
    /// replay, `Err` has the result for the client: the existing replay, or the reason for leaving the task out.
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

        // Copy the dead task with the requested changes. `OptionOwner::Work` keeps the options that belong to the work
        // itself, and drops those that applied to only one submission. `into_replay` sets the idempotency key.
        let mut task = self.repetition_of(dead, OptionOwner::Work, &request.changes).into_replay(dead);
        let (after, lacks) = self.dependencies_of_replay(unmet, request)?;
        (task.plan.after, task.plan.any_end) = (after, unmet.any_end);
        let (from_step, trace, trace_state) =
            (request.from_step.clone(), request.trace.clone(), request.trace_state.clone());
        let kept_steps = request.kept_steps.clone().into_boxed_slice();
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
        // Decides if a needed task that has neither a result nor a replay prevents this replay. In old logs, that
        // depends on the choice: with `Listed`, a need in the request comes earlier, so it was skipped if it has no
        // replay by now.
        let is_obstacle = |need: TaskId| match request.choice {
            _ if self.rules.refuses_unsafe_replays() => true,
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
                // The need is met.
                (_, Some(TaskStage::Done)) => {}
                // Wait for an unfinished task. The replay of a needed task (`last != need`) is awaited even if it has
                // failed already, so that the outcome does not depend on how fast it failed.
                (last, Some(stage)) if !stage.is_final() || (last != need && stage.is_dead()) => _ = after.insert(last),
                // The dead task only needed this one to end, with or without a result.
                _ if unmet.any_end => {}
                // No result will come. Either the task is left out, or its replay runs without that result.
                (last, _) if is_obstacle(last) => return Err(Replayed::Needs(last)),
                (last, _) => lacks = lacks.or(Some(last)),
            }
        }
        Ok((after, lacks))
    }
}
