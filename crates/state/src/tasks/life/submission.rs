//! Checks a submission, and creates the records of its tasks.
//!
//! `submit` handles a client's batch, and `submit_one` a task that the state itself creates. Both check first, and then
//! record each task. Recording has three cases: a duplicate returns the existing task with its idempotency key, a
//! replay takes over from a dead task (`record_replay`), and any other task is new work (`record_first`). The lowest
//! layer is `create`, which only assigns an id and adds the records.
//!
//! The parameter `step` is the context of the current command: its time, its revision and its changes. `step.grant()`
//! takes the next revision. A task's `spec` has its type and input, and its `plan` has what it waits for.

use std::collections::BTreeMap;

use crate::bounds::{QuotaShare, check_batch, full};
use crate::migration;
use crate::tasks::{Record, Tasks, definition};
use crate::types::TaskId;
use crate::{ClusterChange, PackedOptions, Pauses, Refused, Step, Submitted, TaskDefinition, TaskPlan, TaskSpec};

/// Tasks that are recorded together, with the plans and options of some of them by index.
#[derive(Clone, Copy, Debug)]
pub struct Submission<'a> {
    /// The tasks, in order.
    pub tasks: &'a [TaskSpec],
    /// The plans of those that have one, by index.
    pub plans: &'a BTreeMap<u32, TaskPlan>,
    /// The options of those that have any, by index.
    pub options: &'a BTreeMap<u32, PackedOptions>,
}

impl Submission<'_> {
    #[doc(hidden)]
    pub const NONE: Submission<'static> = Submission { tasks: &[], plans: &BTreeMap::new(), options: &BTreeMap::new() };
}

impl Tasks {
    /// Records all of these tasks or none. `room` is the number of bytes that may be added, and `share` is the part of
    /// the quota that tasks may take.
    pub(crate) fn submit(
        &mut self,
        submission @ Submission { tasks: specs, plans, options }: Submission<'_>,
        room: u64,
        share: QuotaShare,
        step: &mut Step<'_>,
    ) -> Result<Vec<Submitted>, Refused> {
        // A task in the batch is a replay if its idempotency key names an earlier task that still has a record.
        let replayed =
            Vec::from_iter((0..).zip(specs).filter_map(|(index, spec)| Some((index, self.replayed_by(spec)?))));
        self.check_work(submission)?;
        specs.iter().try_for_each(|spec| self.check_resubmission(spec))?;
        self.check_submission(submission, &replayed, room, share)?;
        Ok((0..)
            .zip(specs)
            .map(|(index, spec)| self.record(spec, plans.get(&index), options.get(&index), step))
            .collect())
    }

    /// Checks and records one task that the state itself has created, unless its kind is draining. `replayed` is the
    /// dead task that it replays. `room` and `share` are as in `submit`, and are updated by the bytes that it adds.
    pub(in crate::tasks) fn submit_one(
        &mut self,
        TaskDefinition { spec, plan, options }: TaskDefinition,
        replayed: Option<TaskId>,
        pauses: &Pauses,
        (room, share): (&mut u64, &mut QuotaShare),
        step: &mut Step<'_>,
    ) -> Result<Submitted, Refused> {
        let (plans, options) = (BTreeMap::from([(0, plan)]), BTreeMap::from([(0, PackedOptions::from(options))]));
        let (bytes_before, specs) = (self.bytes(), [spec]);
        pauses.check_submission(&specs, self)?;
        let submission = Submission { tasks: &specs, plans: &plans, options: &options };
        self.check_submission(submission, replayed.map(|dead| (0, dead)).as_slice(), *room, *share)?;
        let submitted = self.record_with_replayed(replayed, &specs[0], plans.get(&0), options.get(&0), step);
        let added = self.bytes().saturating_sub(bytes_before);
        (*room, *share) = (room.saturating_sub(added), share.with(added));
        Ok(submitted)
    }

    /// Refuses a task that [`Self::submit_one`] would refuse. The task must not be a replay.
    pub(in crate::tasks) fn check_one(
        &self,
        TaskDefinition { spec, plan, options }: TaskDefinition,
        pauses: &Pauses,
        room: u64,
        share: QuotaShare,
    ) -> Result<(), Refused> {
        let (tasks, plans, options) = (&[spec], &BTreeMap::from([(0, plan)]), &BTreeMap::from([(0, options.into())]));
        pauses.check_submission(tasks, self)?;
        self.check_submission(Submission { tasks, plans, options }, &[], room, share)
    }

    /// Refuses tasks that are invalid or do not fit. `replayed` has the indexes of the replays, with their dead tasks.
    fn check_submission(
        &self,
        submission @ Submission { tasks: specs, plans, options }: Submission<'_>,
        replayed: &[(u32, TaskId)],
        room: u64,
        share: QuotaShare,
    ) -> Result<(), Refused> {
        check_batch(specs)?;
        self.check_plans(specs, plans)?;
        self.check_replays(replayed)?;

        // Check the options, on their own and against their tasks.
        options.values().try_for_each(PackedOptions::check)?;
        if let Some((index, _)) = options.last_key_value().filter(|(index, _)| **index as usize >= specs.len()) {
            return Err(Refused::Invalid(format!("the submission has options for task {index}, and no such task")));
        }
        for (index, options) in options {
            // A client may not set the options that only the state sets.
            definition::check_no_claims(options)?;
            // A task that survives outages must neither have limits nor run at most once.
            definition::check_survival(options.survive_outage(), &specs[*index as usize], plans.get(index))?;
            // Only a replay may name a step from which it begins.
            if let Some(name) = options.first_step() {
                let &(_, dead) = replayed.iter().find(|(at, _)| at == index).ok_or(Refused::NotFound)?;
                self.check_first_step(dead, name)?;
            }
        }

        // The tasks must fit both into the part of the quota for tasks, and into the space that is left overall.
        let new_bytes = self.weight_of(submission);
        if !share.has_room(new_bytes) {
            let (taken, ended) = (share.in_words(), self.queues.expiring().len());
            return Err(Refused::Quota(format!(
                "the cluster is full: tasks and the once keys of counters take {taken}, and {ended} of the tasks have \
                 ended; keep tasks for a shorter time, or set a higher quota"
            )));
        }
        if new_bytes > room {
            return Err(full());
        }
        Ok(())
    }

    /// Returns true if this task is not a duplicate of a recorded one, judging by its idempotency key.
    pub(crate) fn is_fresh(&self, spec: &TaskSpec) -> bool {
        self.earlier(spec).is_none()
    }

    /// Returns the existing task of which `spec` is a duplicate. It is searched in three ways:
    ///
    /// 1. The task with the same idempotency key.
    /// 2. If the key marks `spec` as the replay of a dead task, the task that has already taken over from the dead one.
    /// 3. The unfinished task that a signal-with-start has started for this key.
    pub(crate) fn earlier(&self, spec: &TaskSpec) -> Option<TaskId> {
        let key = spec.once_key.as_deref()?;
        self.records
            .once_keys()
            .get(key)
            .copied()
            .or_else(|| self.lineages.successor(self.named_by_replay(&spec.kind, key)?))
            .or_else(|| self.started_with_key(key))
    }

    /// Records a task that has passed its checks, unless its idempotency key is taken.
    pub(in crate::tasks) fn record(
        &mut self,
        spec: &TaskSpec,
        plan: Option<&TaskPlan>,
        options: Option<&PackedOptions>,
        step: &mut Step<'_>,
    ) -> Submitted {
        self.record_with_replayed(self.replayed_by(spec), spec, plan, options, step)
    }

    /// Records a task like [`Self::record`], for a caller that knows which dead task it replays, if any.
    fn record_with_replayed(
        &mut self,
        replayed: Option<TaskId>,
        spec: &TaskSpec,
        plan: Option<&TaskPlan>,
        options: Option<&PackedOptions>,
        step: &mut Step<'_>,
    ) -> Submitted {
        if let Some(task) = self.earlier(spec) {
            return Submitted { task, fresh: false };
        }
        // Old logs have some options in labels, and an idempotency key can imply some. These become proper options
        // here.
        let (spec, options) = migration::recorded(spec, options, self.rules);
        let task = match replayed {
            Some(dead) => self.record_replay(dead, spec.into_owned(), plan, &options, step),
            None => self.record_first(&spec, plan, options, step),
        };
        Submitted { task, fresh: true }
    }

    /// Records a task that is not a replay.
    fn record_first(
        &mut self,
        spec: &TaskSpec,
        plan: Option<&TaskPlan>,
        mut options: PackedOptions,
        step: &mut Step<'_>,
    ) -> TaskId {
        // If work under this idempotency key was undone earlier, the steps of the new task need new keys.
        self.renew_keys(spec, &mut options);
        // `superseded` is a dead task with the same idempotency key, whose work the new task takes over.
        let (mark, superseded) = (self.in_doubt_mark_of_new(spec, &options), self.superseded_by(spec));
        let id = self.create(spec, plan, options, step);
        if let Some(old) = superseded {
            self.link(old, id);
        }
        // After a restore or a recovery, work that may have run before is *in doubt*. A new task inherits this mark
        // from its parent, or from the task that it replays.
        if let Some(mark) = mark {
            self.mark_in_doubt(id, mark);
        }
        id
    }

    /// Adds the record, the plan and the limits of a task with the next id.
    pub(in crate::tasks) fn create(
        &mut self,
        spec: &TaskSpec,
        plan: Option<&TaskPlan>,
        mut options: PackedOptions,
        step: &mut Step<'_>,
    ) -> TaskId {
        let id = self.records.last_id().next();
        self.records.advance_to(id);
        self.inherit_depth(&spec.kind, &mut options);
        self.add_work_hash(id, spec, &options);
        self.enter(Record::new(id, spec, options, step.grant(), step.time));
        step.changes.push(ClusterChange::Submitted(id));
        if let Some(plan) = plan {
            self.plan(id, plan, step.time);
            self.add_limits(id, &plan.limits, spec.priority);
        }
        id
    }
}
