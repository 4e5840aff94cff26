//! The steps that a replay, or the retry of a job's member, inherits from the task that it repeats.
//!
//! Suppose that an order has charged a card and then failed to ship. Its replay keeps the step `charge`, and runs only
//! `ship` again.
//!
//! The task that is repeated is the *original*. Start reading at `inherit_steps`, which runs when the replay is
//! recorded. It calls `pass_steps`, which copies the steps that `kept_steps` has chosen. The functions before it check
//! an operator's request for a replay, or predict what a replay would inherit.
//!
//! # Rules
//!
//! * **Values are kept**, like the value of `charge` above.
//! * **Handled failures are kept.** If the order caught an error of `pay_by_card` and continued with `send_invoice`,
//!   its replay must take the same branch. So it inherits that error, unless the last attempt has blamed that step for
//!   its own failure.
//! * **Undone work is repeated.** If an undo task has refunded `charge`, the replay repeats that step and all later
//!   ones, which may depend on its value. For each of these that was not undone, the operator must say whether to keep
//!   or to repeat it. The *patches* before a kept step stay, too. A patch is a step that only records which version of
//!   the code the task runs.
//! * **Unfinished steps are reopened**, which means that the replay inherits them without an outcome or a start time.
//!   This applies to a step whose code was interrupted, and to a step with children that have no result, which the
//!   replay *continues* (see [`super::former_children`]). The reopened step shows a worker that the task has already
//!   taken this branch, which matters when the worker decides a patch.
//! * **A race whose winner is repeated is decided again.** If a step has beaten a timer and runs again, the timer
//!   starts again, too (see [`super::wins`]). So does a wait that a failed child has won, if the task has ended with
//!   that failure.
//!
//! # The record of a step
//!
//! `steps_after(task, "")` returns all steps of a task, sorted by name. The rules read these parts of a `StepRecord`:
//!
//! * `kind` is `Run` for a step that runs code. Other steps sleep, wait for a signal, or wait for children.
//! * `outcome` is `Elapsed` at the end of a sleep or a timeout, and `Joined` when the step's children have finished.
//! * `began` is the start time. A signal that arrives early is stored as a step without one.
//! * `position()` is the order in which attempts reached the steps, and `end_order` the order in which the steps ended.
//! * `has_undo` means that the step has an undo task, so its work counts as undone once the task has failed.
//! * `queued_as` is set if the step is a wait that has taken its signal from the task's queue of signals, its `inbox`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::records::StoredStep;
use super::serial_runs::schedule_of_run;
use super::{StepChildren, StepKind, StepOutcome, StepQuery, StepRecord, Workflows};
use crate::answer::require;
use crate::mutants::{Bug, is_on};
use crate::sorting::OrderBy as _;
use crate::tasks::{Record, Tasks};
use crate::types::{JobId, TaskId};
use crate::{Options, RefusalCode, Refused, TaskFacts, TaskSpec, TaskStage};

/// The first task in a chain of replays. The *keys* of their steps, which are the idempotency keys that the steps pass
/// to other systems, are derived from this task. So these keys stay the same in every replay.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Resumed {
    /// Its id.
    pub task: TaskId,
    /// Its idempotency key.
    pub once_key: Option<String>,
}

impl Resumed {
    /// Returns the first task of the chain to which this record belongs.
    pub(super) fn of(record: &Record) -> Self {
        let own = || Self { task: record.id(), once_key: record.spec().once_key.clone() };
        record.options.resumes().map_or_else(own, Self::clone)
    }
}

impl Tasks {
    /// Checks the step from which an operator wants a replay to run again. An attempt must have reached that step.
    pub(in crate::tasks) fn check_first_step(&self, original: TaskId, name: &str) -> Result<(), Refused> {
        let is_possible = self.rules.replays_keep_steps_before_undone() || !self.workflows.has_undoable_steps(original);
        require(is_possible, RefusalCode::REPLAYED_UNDONE, original.0)?;
        let counts = |step: &StepRecord| {
            step.began.is_some() || (self.rules.replays_reopen_interrupted_steps() && step.was_reached())
        };
        let is_reached = self.workflows.step(original, name).is_some_and(|stored| counts(&stored.record));
        require(is_reached, RefusalCode::REPLAYED_STEP, original.0)
    }

    /// Checks a step that an operator wants to keep in a replay.
    pub(in crate::tasks) fn check_kept_step(&self, original: TaskId, name: &str) -> Result<(), Refused> {
        let can_stay =
            self.workflows.step(original, name).is_some_and(|stored| self.can_keep(original, &stored.record));
        require(can_stay, RefusalCode::REPLAYED_UNKEPT, original.0)
    }

    /// Refuses to run a task again if that would repeat a step under a new key, unless `repeated` names that step.
    pub(in crate::tasks) fn check_repeated_steps(
        &self,
        original: TaskId,
        (from_step, kept, repeated): (Option<&str>, &[String], &[String]),
    ) -> Result<(), Refused> {
        if !self.rules.refuses_unsafe_replays() || !self.workflows.has_steps(original) {
            return Ok(());
        }
        let mut query = StepQuery { with_values: false, ..StepQuery::new(original) };
        let mut page = self.query_steps(&query)?;
        while page.has_more
            && let Some(last) = page.steps.last()
        {
            query.after.clone_from(&last.name);
            let next = self.query_steps(&query)?;
            page.steps.extend(next.steps);
            page.has_more = next.has_more;
        }
        let under_new_keys = StepRecord::repeated_under_new_keys(&page.steps, from_step, kept);
        let is_decided = under_new_keys.iter().all(|(name, _)| repeated.contains(name));
        require(is_decided, RefusalCode::REPLAYED_UNDECIDED, original.0)
    }

    /// Returns true if an operator may keep this step in a replay: it has work that was not undone, or children to
    /// continue.
    fn can_keep(&self, original: TaskId, step: &StepRecord) -> bool {
        self.workflows.has_lasting_work(original, step) || self.children_to_continue(original, step).is_some()
    }

    /// Returns true if a task has finished without a result: it has failed, was lost, or was cancelled.
    pub(super) fn has_failed(&self, task: TaskId) -> bool {
        self.stage(task).is_some_and(|stage| stage.is_final() && stage != TaskStage::Done)
    }

    /// Returns the jobs with the former children that the replay of a task would continue, by the names of their steps.
    ///
    /// This and the next function predict a replay in which no step is chosen to run again or to be kept. That is the
    /// meaning of the arguments `|_| false` and `&[]` of `kept_steps`.
    pub(super) fn continued_by_replay(&self, task: TaskId) -> BTreeMap<String, JobId> {
        if !self.workflows.has_steps(task) || !self.has_failed(task) {
            return BTreeMap::new();
        }
        let steps = self.kept_steps(&self.records[&task].record(), |_| false, &[]).into_iter();
        steps.filter_map(|StoredStep { record, .. }| Some((record.name, record.former_children?.0))).collect()
    }

    /// Returns the names of the failed steps of a task whose outcomes its replay does not inherit.
    pub(super) fn failures_discarded_by_replay(&self, task: TaskId) -> BTreeSet<String> {
        if !self.workflows.has_steps(task) || !self.has_failed(task) {
            return BTreeSet::new();
        }
        let failures = self.workflows.steps_after(task, "").filter(|stored| stored.record.is_failure());
        let mut names = BTreeSet::from_iter(failures.map(|stored| stored.record.name.clone()));
        for StoredStep { record, .. } in self.kept_steps(&self.records[&task].record(), |_| false, &[]) {
            if record.outcome.is_some() {
                names.remove(&record.name);
            }
        }
        names
    }

    /// Returns a predicate for the steps of a task whose work was not undone, but which its replay runs again.
    ///
    /// Responses mark such steps, because their side effects would happen twice. Suppose that a task ran `charge`,
    /// which has an undo task, then `send_mail`, which has none, and then failed. The charge is refunded, so the replay
    /// repeats everything from `charge` on, and the mail is sent again. The predicate is true for `send_mail`.
    pub(super) fn repeated_by_replay(&self, task: TaskId) -> impl Fn(&StepRecord) -> bool {
        // Only a task that has finished without a result has undone steps.
        let has_failed = self.has_failed(task);
        let steps = self.workflows.steps_after(task, "").take_while(|_| has_failed);
        let first_undone_position =
            steps.filter(|stored| stored.record.has_undo).map(|stored| stored.record.position()).min();

        move |step| {
            let follows_undone = first_undone_position.is_some_and(|first| step.position() > first);

            // The first case is a step without a value that may have done its work all the same (*in doubt*):
            // * Its tries have failed in a way that allows a retry, such as a timeout.
            // * It was interrupted. That counts even before the undone step: all steps get new keys, so another system
            //   would not recognise the repetition as a duplicate.
            let has_used_up_tries = follows_undone && step.tries > 0 && step.is_failure();
            let is_in_doubt =
                !step.has_undo && (has_used_up_tries || (first_undone_position.is_some() && step.is_interrupted()));

            // The second case is a step after the undone one that has certainly done work, itself or in its children.
            // A wait that has taken a queued signal loses nothing, because that signal returns to the queue.
            let is_half_done = || self.children_to_continue(task, step).is_some_and(|(job, _)| self.has_progress(job));
            let has_work =
                || step.queued_as.is_none() && (self.workflows.has_lasting_work(task, step) || is_half_done());
            is_in_doubt || (follows_undone && has_work())
        }
    }

    /// Lets the replay `id` inherit the steps and the schedule of its original, and returns the replay's completed
    /// `options`. The replay of an undo task is an undo task, too.
    pub(in crate::tasks) fn inherit_steps(&mut self, original: TaskId, id: TaskId, mut options: Options) -> Options {
        // If the original is an undo task, the step that it has failed to undo remembers this replay.
        self.workflows.edit_failed_undo(original, |step| step.undo_replay = Some(id));
        let old_options = self.records[&original].record().options();
        let replayed_schedule = schedule_of_run(&old_options).map(str::to_owned);
        // These facts mark an undo task, name its step, and give it the long retries of such a task.
        let TaskFacts { undoes_step, undone_step, is_patient, .. } = old_options.facts;
        options.facts = TaskFacts { replayed_schedule, undoes_step, undone_step, is_patient, ..options.facts };
        // If a signal-with-start has started the original, the replay gets the definition of the next task to start.
        self.pass_template(original, id);
        // If the original is a job's member that has restarted with a new input, its retry continues with that input.
        self.pass_round_input(original, id);
        self.pass_steps(original, id, options)
    }

    /// Returns an upper bound of the size of the steps that these new tasks take over, in bytes.
    pub(crate) fn bytes_to_inherit(&self, specs: &[TaskSpec]) -> usize {
        // Without any stored steps or queued signals, there is nothing to inherit, and the look-ups are skipped.
        let has_steps_or_signals = !self.workflows.steps.is_empty() || !self.workflows.inbox.rows.is_empty();
        // A duplicate submission creates no task, so only the fresh ones inherit anything.
        let specs = specs.iter().take_while(|_| has_steps_or_signals).filter(|spec| self.is_fresh(spec));
        specs.filter_map(|spec| self.replayed_by(spec)).map(|original| self.workflows.bytes_of(original)).sum()
    }

    /// Gives a task that is about to be recorded the steps of an earlier one, and returns its options. It gets none if
    /// that task is done. If steps of it are undone, all steps of the new task get new keys.
    fn pass_steps(&mut self, from: TaskId, to: TaskId, mut options: Options) -> Options {
        // The operator's choices: the step from which the replay runs again, and later steps that it keeps anyway.
        let (from_step, also_kept) = (options.from_step.take(), std::mem::take(&mut options.kept_steps));
        let original = self.records[&from].record();
        let has_undone_steps = self.workflows.has_undoable_steps(from) && !is_on(Bug::ReplaysUndoneSteps);
        let stage = original.state().stage();
        if (has_undone_steps && !self.rules.replays_keep_steps_before_undone())
            || !stage.is_final()
            || stage == TaskStage::Done
        {
            options.facts = TaskFacts { has_steps: false, resumes: None, key_round: 0, ..options.facts };
            return options;
        }

        // Decide from what the keys of the new task's steps are derived.
        let TaskFacts { key_round, restarts, .. } = original.options.unpack().facts;
        // `key_round` is a part of the keys of the steps: it counts the earlier tasks with the same idempotency key
        // whose steps were undone. It starts again at zero if the steps get new keys.
        let key_round = if has_undone_steps { 0 } else { key_round };
        // `restarts` counts how often the workflow has restarted with a new input. The work before the last restart is
        // final, so the replay keeps the count even if later steps were undone.
        let restarts = if has_undone_steps && !self.rules.replays_keep_restarts() { 0 } else { restarts };
        // The keys of the steps are derived from the task in `resumes`. Without it, they are derived from the new task,
        // so other systems do not mistake the repetition of undone work for a duplicate.
        let resumes = (!has_undone_steps).then(|| Box::new(Resumed::of(&original)));

        // Choose the steps to inherit.
        let is_first_repeated =
            |step: &StepRecord| Some(&step.name) == from_step.as_ref() || (has_undone_steps && step.has_undo);
        let mut steps = self.kept_steps(&original, is_first_repeated, &also_kept);
        self.mark_steps_after_failure(&original, &also_kept, &mut steps);
        self.waive_steps_after_repeated(from, &mut steps);
        let (has_steps, original_attempts) = (!steps.is_empty() || restarts > 0, original.attempts);

        // The inherited steps are numbered from 1 again, so the positions that they refer to are converted, too.
        let positions = Vec::from_iter(steps.iter().map(|stored| stored.record.position()));
        let renumber = |last| (positions.partition_point(|position| *position <= last) as u32, None);
        for (number, StoredStep { record, until }) in (1..).zip(steps) {
            // The children of a step form a job, which passes to the replay.
            let children_job = record.children.as_ref().map(|children| children.job);
            if let Some(job) = children_job.or(record.former_children.map(|(job, _)| job)) {
                self.jobs.pass_on(job, to);
            }
            // `unreceived_at` says how far the task had come before its code saw this step's signal. That is a
            // position, so it is renumbered. `until`, the end of a wait, stays only if an attempt has reached the step.
            let (unreceived_at, until) = (record.unreceived_at.map(renumber), until.filter(|_| record.began.is_some()));
            // `first_reader` is the first attempt that can see the step's signal. The replay counts its attempts from 1
            // again, so this becomes 1 if no attempt of the original could see the signal, and 0 otherwise.
            let first_reader = u32::from(record.first_reader > original_attempts);
            // Clear the other fields that refer to attempts or positions of the original.
            let record =
                StepRecord { number, attempt: 0, blamed_by: None, reached_after: None, first_reader, ..record };
            let record = StepRecord { unread_by: None, unreceived_at, ..record };
            self.workflows.put(to, StoredStep { record, until });
        }

        self.pass_queue(from, to);
        let inherits_key = resumes.is_some() && self.rules.replays_keep_keys();
        options.facts = TaskFacts { has_steps, resumes, key_round, restarts, inherits_key, ..options.facts };
        options
    }

    /// Lets a replay skip the inherited steps that follow a repeated one, whose new outcome may lead the code past
    /// them. The earlier steps stay required, so that a renamed step does not run a second time (W29).
    fn waive_steps_after_repeated(&self, original: TaskId, inherited: &mut [StoredStep]) {
        let ended = inherited.iter().filter(|it| it.record.outcome.is_some());
        let ended_names = BTreeSet::from_iter(ended.map(|it| it.record.name.as_str()));
        let steps = self.workflows.steps_after(original, "").map(|stored| &stored.record);
        let repeated = steps.filter(|step| step.was_reached() && !ended_names.contains(step.name.as_str()));
        let first_repeated = repeated.map(StepRecord::position).min();
        for StoredStep { record: step, .. } in inherited {
            // The losers of a race may be repeated, so the replay need not decide the race in the same way.
            step.is_required &= step.losers.is_empty() && first_repeated.is_none_or(|first| step.position() < first);
        }
    }

    /// Sets `after_failure_of` in the inherited steps that began after a failure that the replay tries to correct.
    ///
    /// Suppose that `ship` failed, and an `except` block ran the step `apologise` before the task failed. The replay
    /// keeps the outcome of `apologise`, so that its work is not done twice. But if `ship` succeeds this time, the code
    /// never reaches `apologise`, so that step must not count as a sign of how far the task has come.
    ///
    /// The failure is the first one that the last attempt has blamed, or whose children the operator continues.
    fn mark_steps_after_failure(&self, original: &Record, also_kept: &[String], inherited: &mut [StoredStep]) {
        if !self.rules.replays_mark_steps_after_failures() {
            return;
        }
        let is_named = |step: &StepRecord| step.kind == StepKind::Children && also_kept.contains(&step.name);
        let steps = self.workflows.steps_after(original.id(), "").map(|stored| &stored.record);
        let repeated =
            steps.filter(|step| step.is_failure() && (step.blamed_by == Some(original.attempts) || is_named(step)));
        let Some(failed) = repeated.min_by_key(|step| (step.ended, step.end_order)) else { return };
        for StoredStep { record: step, .. } in inherited {
            // A reopened step has lost its beginning, so this reads the step of the original.
            let began = self.workflows.step(original.id(), &step.name).and_then(|stored| stored.record.began);
            if step.position() > failed.position() && began >= failed.ended {
                step.after_failure_of.get_or_insert_with(|| failed.name.clone());
            }
        }
    }

    /// Gives a replay the signal queue of its original. The signals that were taken by waits that the replay has not
    /// inherited return to the queue.
    fn pass_queue(&mut self, from: TaskId, to: TaskId) {
        let steps = self.workflows.steps_after(from, "").map(|stored| &stored.record);
        let repeated = steps.filter(|step| self.workflows.step(to, &step.name).is_none());
        let returned = repeated
            .filter_map(|wait| match &wait.outcome {
                Some(StepOutcome::Value(value)) => Some((wait.queued_as?, value.clone())),
                _ => None,
            })
            .collect();
        self.workflows.inbox.copy(from, to, returned);
        // The replay becomes the newest task of its key, so it must also recognise duplicates of the signals that later
        // tasks with that key have received.
        if self.rules.replays_merge_signal_ids()
            && let Some(later) = self.later_task_of_key(from)
        {
            let held = self.workflows.steps_after(to, "").filter_map(|stored| stored.record.queued_as).collect();
            self.workflows.inbox.merge_ids(later, to, &held);
        }
    }

    /// Returns the steps that the replay of a task inherits, in their order.
    ///
    /// It starts with all steps of the original, and narrows them down in four passes:
    ///
    /// 1. Drop the first step that matches `is_first_repeated` and all later ones, except for those that the operator
    ///    has named in `also_kept`.
    /// 2. Keep the values and the handled failures. Reopen the interrupted steps, and those whose children can be
    ///    continued. Drop the rest, which run again.
    /// 3. Drop the waits and timers whose race was won by a step that runs again.
    /// 4. Drop the signals that only a dropped wait had taken.
    fn kept_steps(
        &self,
        original: &Record,
        is_first_repeated: impl Fn(&StepRecord) -> bool,
        also_kept: &[String],
    ) -> Vec<StoredStep> {
        let mut steps: Vec<_> = self.workflows.steps_after(original.id(), "").map(|it| StoredStep::clone(it)).collect();
        steps.order_by_key(|stored| stored.record.position());
        let continued_after = self.followed_steps(&steps);

        // Pass 1. Drop the first repeated step and the later ones, with the exceptions in `stays`.
        if let Some(first) = steps.iter().position(|stored| is_first_repeated(&stored.record)) {
            let is_kept_by_operator =
                |step: &StepRecord| also_kept.contains(&step.name) && self.can_keep(original.id(), step);
            let later = steps.split_off(first);
            let last_kept_position =
                later.iter().map(|it| &it.record).rfind(|step| is_kept_by_operator(step)).map(StepRecord::position);
            let is_patch_before_kept = |step: &StepRecord| step.is_patch && Some(step.position()) < last_kept_position;
            // A step that no attempt has reached is a signal that has arrived early. The replay still needs it.
            let stays =
                |step: &StepRecord| !step.was_reached() || is_kept_by_operator(step) || is_patch_before_kept(step);
            steps.extend(later.into_iter().filter(|it| stays(&it.record)));
        }

        // Pass 2. Each remaining step keeps its outcome, is reopened, or is dropped.
        let keeps_decisions = self.rules.replays_keep_decisions() && !is_on(Bug::ReplaysDecisions);
        // A *decision* is a step after whose outcome the task continued, and which the last attempt has not blamed for
        // its failure. An example is the error of `pay_by_card`, after which the code chose `send_invoice`.
        let is_decision = |step: &StepRecord| {
            // A step without an attempt was inherited, so an earlier task continued after it.
            let was_followed = continued_after.contains(&step.number) || step.attempt == 0;
            keeps_decisions && was_followed && step.blamed_by != Some(original.attempts)
        };
        let keeps_outcome = |step: &StepRecord| match (&step.outcome, &step.children) {
            (None, _) => false,
            (Some(StepOutcome::Value(_)), _) => true,
            // A step that has waited for children stays if all have succeeded, or if the task has acted on their
            // failure. Children that were only stopped because the task ended do not count as such a failure. The
            // operator can name the step to continue its children all the same.
            (Some(StepOutcome::Joined { failed }), Some(StepChildren { job, .. })) => {
                let is_named =
                    also_kept.contains(&step.name) && self.children_to_continue(original.id(), step).is_some();
                let needs_no_rerun =
                    || *failed == 0 || (is_decision(step) && !is_named && !self.jobs.is_cut_short(*job));
                // The outcomes of the children are in their job, so that job must still belong to the original.
                self.jobs.owner(*job) == Some(original.id()) && needs_no_rerun()
            }
            // An elapsed sleep stays. An error or a timeout stays only if it has decided a branch.
            _ => step.kind == StepKind::Sleep || is_decision(step),
        };
        steps.retain_mut(|StoredStep { record: step, .. }| {
            let is_outcome_kept = keeps_outcome(step);
            let former_children = self.children_to_continue(original.id(), step).filter(|_| !is_outcome_kept);
            let is_interrupted =
                self.rules.replays_reopen_interrupted_steps() && step.is_interrupted() && !step.has_undo;
            let is_reopened = former_children.is_some() || is_interrupted;
            if is_reopened {
                let after_failure_of = step.after_failure_of.take();
                *step = StepRecord { after_failure_of, ..step.reopened_as(step.kind) };
            }
            step.former_children = former_children;
            is_outcome_kept || is_reopened
        });

        // Pass 3. A race whose winner is repeated is decided again, so drop its wait and the timers that have lost it.
        // `ended_names` has the steps that keep their outcomes, so any other step counts as repeated.
        let ended_steps = steps.iter().map(|stored| &stored.record).filter(|step| step.outcome.is_some());
        let mut ended_names = BTreeSet::from_iter(ended_steps.map(|step| step.name.clone()));
        let waits_to_drop = self.waits_to_decide_again(original.id(), &ended_names, is_decision);
        ended_names.retain(|name| !waits_to_drop.contains(name));
        let timers_to_drop = self.timers_to_restart(original.id(), |step| !ended_names.contains(&step.name));
        steps.retain(|stored| {
            !waits_to_drop.contains(&stored.record.name) && !timers_to_drop.contains(&stored.record.name)
        });

        // Pass 4. A signal may have won the race of a wait (`taken_by`). It is dropped with that wait, unless an
        // attempt has reached the signal itself.
        let remaining_names = BTreeSet::from_iter(steps.iter().map(|stored| stored.record.name.clone()));
        let lacks_its_wait =
            |step: &StepRecord| step.taken_by.as_ref().is_some_and(|wait| !remaining_names.contains(wait));
        steps.retain(|stored| stored.record.began.is_some() || !lacks_its_wait(&stored.record));
        steps
    }

    /// Returns the names of the waits that a replay drops, because it repeats the children that have won them. Such a
    /// wait would otherwise ignore its other sources. `ended` has the steps whose outcomes the replay would inherit.
    ///
    /// Suppose that a task waits for the first of its child `build` and the signal `abort`. The child fails, which wins
    /// the race, and the task fails. The replay runs `build` again, and must listen for `abort` again meanwhile.
    ///
    /// A wait keeps its winner if the task has built on that decision: it has handled the failure of the children, or
    /// another inherited wait was won by one of the losers, which would now win this wait immediately.
    fn waits_to_decide_again(
        &self,
        original: TaskId,
        ended: &BTreeSet<String>,
        is_handled: impl Fn(&StepRecord) -> bool,
    ) -> BTreeSet<String> {
        if !self.rules.replays_decide_races_again() {
            return BTreeSet::new();
        }
        let find = |name: &String| self.workflows.step(original, name).map(|stored| &stored.record);
        // The inherited waits that a sleep or a step with children has won, each with that step. The *sources* of a
        // wait, in its field `of`, are the signals and steps that compete in its race.
        let won: Vec<(&StepRecord, &StepRecord)> = ended
            .iter()
            .filter_map(find)
            .filter_map(|wait| Some((wait, find(wait.winner.as_ref()?)?)))
            .filter(|(wait, winner)| wait.queued_as.is_none() && winner.is_ended_source())
            .collect();
        // The winners that keep their outcomes. If one is also a source of another wait, it would win that wait anew.
        let kept_winners: BTreeSet<&String> =
            won.iter().map(|(_, winner)| &winner.name).filter(|name| ended.contains(*name)).collect();
        let is_repeated = |step: &StepRecord| step.kind == StepKind::Children && !ended.contains(&step.name);
        // The two filters leave out the waits whose decision the task has built on.
        won.iter()
            .filter(|(_, winner)| is_repeated(winner) && !is_handled(winner))
            .filter(|(wait, _)| !wait.of.iter().any(|source| kept_winners.contains(source)))
            .map(|(wait, _)| wait.name.clone())
            .collect()
    }

    /// Returns the numbers of the steps after whose end the task may have continued with another step. `steps` is
    /// sorted by position.
    ///
    /// The state cannot see whether the code has caught a step's error, so it infers that from the times. If `b` began
    /// after `a` had failed, the code has handled that failure, and `a` is *followed*. If `b` began earlier, the two
    /// merely ran concurrently.
    fn followed_steps(&self, steps: &[StoredStep]) -> BTreeSet<u32> {
        // The loop goes backwards. Among the steps after the current one, `last_begin` is the latest start, and
        // `last_value_order` is the highest `end_order` at which the code of a step has returned a value.
        let (mut numbers, mut last_begin, mut last_value_order) = (BTreeSet::new(), None, 0);
        for StoredStep { record: step, .. } in steps.iter().rev() {
            // The start time of a step that was first stored at its end is only an estimate. So a step also counts as
            // followed if a later step has returned a value after it.
            let is_followed = step.ended <= last_begin || step.end_order < last_value_order;
            // A step without a start time, such as an early signal, always counts.
            if step.began.is_none() || (last_begin.is_some() && (is_followed || !self.rules.orders_ends_of_steps())) {
                numbers.insert(step.number);
            }
            last_begin = last_begin.max(step.began);
            if step.kind == StepKind::Run && matches!(step.outcome, Some(StepOutcome::Value(_))) {
                last_value_order = last_value_order.max(step.end_order);
            }
        }
        numbers
    }
}

impl StepRecord {
    /// Returns the steps whose work was not undone, but which a replay would run again under new keys. The caller of
    /// the replay must decide about each. `steps` are the steps of the dead task, as a query returns them.
    ///
    /// Each result is a name and `false`, or the path of a descendant's step, such as `seller/payout`, and `true`.
    #[doc(hidden)]
    #[must_use]
    pub fn repeated_under_new_keys(steps: &[Self], from_step: Option<&str>, kept: &[String]) -> Vec<(String, bool)> {
        let rerun_from = steps.iter().find(|step| Some(step.name.as_str()) == from_step).map(Self::position);
        let mut found = Vec::new();
        for step in steps {
            let is_kept = step.is_kept_by_name(kept);
            let is_before_rerun = rerun_from.is_none_or(|from| step.position() < from);
            let is_repeated = step.is_repeated_by_replay && !is_kept;
            let is_continued = !is_repeated && step.has_work_left(kept) && (is_kept || is_before_rerun);
            if (is_repeated || step.has_failed_undo) && Some(step.name.as_str()) != from_step {
                found.push((step.name.clone(), false));
            }
            if is_continued {
                found.extend(step.repeated_in_children.iter().map(|path| (path.clone(), true)));
            }
            if is_continued || is_repeated || step.has_undo || !is_before_rerun {
                let not_undone = step.failed_undos_in_children.iter().map(|(undone, _)| &undone.name);
                found.extend(not_undone.map(|name| (format!("{}/{name}", step.name), true)));
            }
        }
        found
    }

    /// Returns true if a replay that keeps these steps continues this one, because it is unfinished or has failed.
    #[doc(hidden)]
    #[must_use]
    pub fn has_work_left(&self, kept: &[String]) -> bool {
        let has_failed_children = matches!(self.outcome, Some(StepOutcome::Joined { failed: 1.. }));
        self.outcome.is_none() || self.is_discarded_failure || (has_failed_children && self.is_kept_by_name(kept))
    }

    /// Returns true if `kept` names this step, and it has something to keep: code counts only with a value.
    #[doc(hidden)]
    #[must_use]
    pub fn is_kept_by_name(&self, kept: &[String]) -> bool {
        let has_content = self.kind != StepKind::Run || matches!(self.outcome, Some(StepOutcome::Value(_)));
        has_content && !self.has_undo && kept.contains(&self.name)
    }

    /// Returns true if an attempt of its task, or of a task that this one replays, has reached it.
    fn was_reached(&self) -> bool {
        self.began.is_some() || self.former_children.is_some() || self.is_interrupted()
    }

    /// Returns true if it has ended with an error, a timeout or failed children.
    fn is_failure(&self) -> bool {
        match self.outcome {
            Some(StepOutcome::Error(_) | StepOutcome::Joined { failed: 1.. }) => true,
            Some(StepOutcome::Elapsed) => self.kind != StepKind::Sleep,
            _ => false,
        }
    }

    /// Returns true if its code has begun and has no outcome, so that it may have done its work.
    fn is_interrupted(&self) -> bool {
        self.kind == StepKind::Run && self.outcome.is_none()
    }
}

impl Workflows {
    /// Returns true if a step has finished work or has received a signal, and nothing undoes that.
    pub(super) fn has_lasting_work(&self, task: TaskId, step: &StepRecord) -> bool {
        let has_finished_work = match step.outcome {
            Some(StepOutcome::Value(_)) => step.kind == StepKind::Run && !step.is_patch,
            Some(StepOutcome::Joined { failed }) => failed == 0,
            _ => false,
        };
        !step.has_undo && (has_finished_work || self.has_signal(task, step))
    }
}
