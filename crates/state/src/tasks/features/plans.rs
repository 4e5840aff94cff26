//! Plans of tasks: the time at which a task may start, its deadline, and the tasks that it waits for.
//!
//! Suppose that t2 is submitted to run after t1, and not before noon. Then t1 is a *need* of t2, and t2 is a *follower*
//! of t1. The plan of t2 is carried out in these steps:
//!
//! 1. `check_plans` validates the plan, and `plan` stores it. t2 is **held back**: it is pending, but in none of the
//!    queues from which the master takes tasks.
//! 2. t1 finishes. It may have very many followers, so `on_end` only notes that they have to be *told*.
//! 3. The master's command `Expire` calls `follow_plans`, which does a limited amount of work. It tells t2, which means
//!    that it removes t1 from t2's needs, or lets t2 fail if t1 has no result.
//! 4. At noon, another `Expire` releases t2 into a queue. That command also ends the tasks whose deadline has passed.
//!
//! So the master does not need to know about plans. `Plans` holds the tables, and the methods of `Tasks` in the second
//! half of the file take the steps above.
//!
//! Start times and deadlines are either cluster times or wall-clock dates. The plans store how far the date is ahead of
//! cluster time, so they know the date at every command. That offset comes from the module `calendar`, which tracks the
//! leader's wall clock, or in old logs from the command `SetDate`.
//!
//! # Invariants
//!
//! * Starts, deadlines and followers have indexes, so no command visits all tasks with a plan.
//! * A task waits only for older tasks, so there are no cycles.
//! * The record of a task remains until all its followers have been told of its end, however it has ended. Only an
//!   operator can remove it earlier, and only if the task is dead. So a missing record means that there is no result. A
//!   follower also *pins* the record, which keeps it so that the follower can read the result (see `pins`).

pub(in crate::tasks) mod pins;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_AFTER, MAX_BATCH, MAX_ENDED_PER_COMMAND, MAX_EXPIRED_PER_COMMAND, NEED_BYTES, PLAN_BYTES};
use crate::digest::{Sum, Tag, fingerprint};
use crate::image::Item;
use crate::mutants::{Bug, is_on};
use crate::tasks::Tasks;
use crate::types::{ClusterTime, TaskId, UnixTime};
use crate::{Refused, Step, TaskLimits, TaskSpec, TaskStage};

/// A point in time, as a client names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum When {
    /// This time after the submission is recorded, by the cluster's clock.
    In(Duration),
    /// A date.
    At(UnixTime),
}

/// The conditions for the start of a task, and its deadline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskPlan {
    /// The task does not start before this time.
    pub start: Option<When>,
    /// The task fails if it has not ended by this time.
    pub deadline: Option<When>,
    /// The task starts when these tasks have ended.
    pub after: BTreeSet<TaskId>,
    /// True if they may end in any way. Otherwise the task fails if one of them ends without a result.
    pub any_end: bool,
    /// The limits under which the task runs. It takes its permits once all other conditions are met.
    pub limits: TaskLimits,
}

/// The plan of a task that has not ended, as users see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PlanView {
    /// The time at which the task may start, if that is still in the future. It moves if the date is corrected.
    pub start: Option<ClusterTime>,
    /// The time by which it must have ended.
    pub deadline: Option<ClusterTime>,
    /// The tasks that it still waits for.
    pub after: Vec<TaskId>,
    /// True if they may end in any way.
    pub any_end: bool,
}

/// A point in time, as the state stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(in crate::tasks) enum Moment {
    /// A time of the cluster's clock.
    Cluster(ClusterTime),
    /// A date.
    Date(UnixTime),
}

/// The part of a plan that is still to be fulfilled, without the tasks to wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Conditions {
    start: Option<Moment>,
    deadline: Option<Moment>,
    any_end: bool,
}

/// The plans of all tasks that have not ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct Plans {
    /// One entry for each task that has a plan.
    conditions: OrdMap<TaskId, Conditions>,
    /// Tasks that wait only for their start.
    starts: OrdSet<(Moment, TaskId)>,
    deadlines: OrdSet<(Moment, TaskId)>,
    /// Pairs of a task and a task that it waits for. The function `others(pairs, task)` looks up a task in such a set,
    /// and returns the second task of each pair that begins with it.
    needs: OrdSet<(TaskId, TaskId)>,
    /// The same pairs, with the other task first.
    followers: OrdSet<(TaskId, TaskId)>,
    /// Finished tasks whose end has not been passed on to all their followers yet.
    ended: OrdSet<TaskId>,
    /// The time in milliseconds by which the date is ahead of cluster time, if a node has reported the date.
    ahead_ms: Option<u64>,
    /// The sum of the hashes (`fingerprint`) of the date, the conditions and the needs, by which replicas compare them.
    digest: Sum,
}

impl Conditions {
    pub(in crate::tasks) fn has_deadline(&self) -> bool {
        self.deadline.is_some()
    }
}

impl TaskPlan {
    /// Returns an upper bound of the size in the log, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        // An allowance for the fixed fields, and at most 10 bytes for each encoded task id.
        60 + 10 * self.after.len() + self.limits.size()
    }

    /// Returns the number of bytes that the plan counts for in the quota.
    pub(in crate::tasks) fn weight(&self) -> u64 {
        PLAN_BYTES + NEED_BYTES * self.after.len() as u64 + self.limits.weight()
    }
}

impl Moment {
    pub(in crate::tasks) fn of(when: When, now: ClusterTime) -> Self {
        match when {
            When::In(span) => Self::Cluster(now + span),
            When::At(date) => Self::Date(date),
        }
    }
}

impl Plans {
    /// Returns each task once for every task that it waits for.
    pub(in crate::tasks) fn dependents(&self) -> impl Iterator<Item = TaskId> {
        self.needs.iter().map(|(task, _)| *task)
    }

    /// Returns the size of all plans, in bytes.
    pub(in crate::tasks) fn bytes(&self) -> u64 {
        PLAN_BYTES * self.conditions.len() as u64 + NEED_BYTES * self.needs.len() as u64
    }

    /// Returns the number of pairs of a task and another one that it waits for.
    pub(in crate::tasks) fn count_needs(&self) -> usize {
        self.needs.len()
    }

    /// Returns true if the current command has removed so many dependencies that it must leave the rest of its work to
    /// the next command. `before` is their number when the command began. The end of a single task can remove
    /// [`MAX_AFTER`] of them.
    pub(in crate::tasks) fn has_removed_many(&self, before: usize) -> bool {
        self.needs.len() + MAX_ENDED_PER_COMMAND < before
    }

    /// Returns the hash of all plans. It is zero if there are none, as in builds that know no plans.
    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns the part of that hash that comes from the date.
    pub(in crate::tasks) fn date_digest(&self) -> u64 {
        self.ahead_ms.map_or(0, |ahead_ms| fingerprint(Tag::Date, &ahead_ms))
    }

    /// Returns true if no task has a plan.
    pub(in crate::tasks) fn is_empty(&self) -> bool {
        self.conditions.is_empty()
    }

    /// Returns true if the task must not start yet.
    pub(in crate::tasks) fn holds_back(&self, task: TaskId) -> bool {
        self.conditions.get(&task).is_some_and(|conditions| conditions.start.is_some() || self.has_needs(task))
    }

    /// Returns a cheap copy of the conditions of all tasks.
    pub(in crate::tasks) fn conditions(&self) -> OrdMap<TaskId, Conditions> {
        self.conditions.clone()
    }

    /// Returns true if the deadline of the task has passed.
    pub(in crate::tasks) fn is_overdue(&self, task: TaskId, now: ClusterTime) -> bool {
        let deadline = self.conditions.get(&task).and_then(|conditions| conditions.deadline);
        deadline.and_then(|deadline| self.cluster_time(deadline)).is_some_and(|deadline| deadline <= now)
    }

    /// Returns true if some followers have not been told yet that the task they wait for has finished.
    pub(in crate::tasks) fn has_untold_followers(&self) -> bool {
        !self.ended.is_empty()
    }

    /// Returns the time at which an `Expire` has work to do.
    pub(in crate::tasks) fn next_time(&self) -> Option<ClusterTime> {
        if self.conditions.is_empty() {
            return None;
        }
        if self.has_untold_followers() {
            // Followers are waiting to be told, so the work is due immediately.
            return Some(ClusterTime(0));
        }
        let firsts = [self.first(&self.starts), self.first(&self.deadlines)];
        firsts.into_iter().flatten().map(|(time, _)| time).min()
    }

    fn set_date(&mut self, date: UnixTime, now: ClusterTime) {
        let ahead_ms = date.0.saturating_sub(now.0);
        if let Some(before) = self.ahead_ms.replace(ahead_ms) {
            self.digest.remove(fingerprint(Tag::Date, &before));
        }
        self.digest.add(fingerprint(Tag::Date, &ahead_ms));
    }

    /// Records that a task has ended and stopped. The tasks that wait for it are told later.
    pub(in crate::tasks) fn on_end(&mut self, task: TaskId) {
        if self.has_followers(task) {
            self.ended.insert(task);
        }
    }

    /// Returns true if other tasks wait for the end of this one.
    pub(in crate::tasks) fn has_followers(&self, task: TaskId) -> bool {
        !self.followers.is_empty() && others(&self.followers, task).next().is_some()
    }

    /// Returns the date and all plans as records of a snapshot image. They come after the tasks.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        let Self { conditions, needs, ahead_ms, .. } = self;
        let plan = move |(task, conditions)| Item::Plan(task, conditions, others(&needs, task).collect());
        ahead_ms.map(Item::Date).into_iter().chain(conditions.into_iter().map(plan))
    }

    pub(in crate::tasks) fn view(&self, task: TaskId) -> Option<PlanView> {
        let Conditions { start, deadline, any_end } = *self.conditions.get(&task)?;
        let time = |moment: Option<Moment>| moment.and_then(|moment| self.cluster_time(moment));
        let after = others(&self.needs, task).collect();
        Some(PlanView { start: time(start), deadline: time(deadline), after, any_end })
    }

    /// Converts a point in time to cluster time. Returns `None` for a date until a node has reported the present date.
    pub(in crate::tasks) fn cluster_time(&self, moment: Moment) -> Option<ClusterTime> {
        match moment {
            Moment::Cluster(time) => Some(time),
            Moment::Date(date) => self.ahead_ms.map(|ahead_ms| ClusterTime(date.0.saturating_sub(ahead_ms))),
        }
    }

    /// Returns the earliest entry of `starts` or `deadlines`, with its time converted to cluster time.
    fn first(&self, index: &OrdSet<(Moment, TaskId)>) -> Option<(ClusterTime, TaskId)> {
        // Cluster times sort before all dates, so the earliest entry is either the first cluster time or the first
        // date.
        let heads = [index.get_min(), index.range(FIRST_DATE..).next()];
        heads.into_iter().flatten().filter_map(|&(moment, task)| Some((self.cluster_time(moment)?, task))).min()
    }

    /// Returns the first task of an index, if its time has come.
    fn due(&self, index: &OrdSet<(Moment, TaskId)>, now: ClusterTime) -> Option<TaskId> {
        self.first(index).filter(|(time, _)| *time <= now).map(|(_, task)| task)
    }

    fn has_needs(&self, task: TaskId) -> bool {
        others(&self.needs, task).next().is_some()
    }

    fn insert(&mut self, task: TaskId, conditions: Conditions, after: &[TaskId]) {
        self.conditions.insert(task, conditions);
        self.digest.add(fingerprint(Tag::Plan, &(task, conditions)));
        if let Some(deadline) = conditions.deadline {
            self.deadlines.insert((deadline, task));
        }
        for &need in after {
            self.needs.insert((task, need));
            self.followers.insert((need, task));
            self.digest.add(fingerprint(Tag::Need, &(task, need)));
        }
        self.await_start(task);
    }

    /// Adds a task to the index of starts, if it waits for its start and for nothing else.
    fn await_start(&mut self, task: TaskId) {
        let start = self.conditions.get(&task).and_then(|conditions| conditions.start);
        if let Some(start) = start.filter(|_| !self.has_needs(task)) {
            self.starts.insert((start, task));
        }
    }

    /// Removes the plan of a task, if it has one.
    pub(in crate::tasks) fn remove(&mut self, task: TaskId) {
        let Some(conditions) = self.conditions.remove(&task) else { return };
        self.digest.remove(fingerprint(Tag::Plan, &(task, conditions)));
        if let Some(start) = conditions.start {
            self.starts.remove(&(start, task));
        }
        if let Some(deadline) = conditions.deadline {
            self.deadlines.remove(&(deadline, task));
        }
        let needs: Vec<TaskId> = others(&self.needs, task).collect();
        for need in needs {
            self.remove_need(task, need);
        }
    }

    fn remove_need(&mut self, task: TaskId, need: TaskId) {
        if self.needs.remove(&(task, need)).is_some() {
            self.followers.remove(&(need, task));
            self.digest.remove(fingerprint(Tag::Need, &(task, need)));
        }
        if !self.has_followers(need) {
            self.ended.remove(&need);
        }
    }

    /// Removes the start of a task from its plan. Only a deadline remains, if there is one.
    fn release(&mut self, task: TaskId) {
        let deadline = self.conditions.get(&task).and_then(|conditions| conditions.deadline);
        self.remove(task);
        if deadline.is_some() {
            self.insert(task, Conditions { deadline, ..Conditions::default() }, &[]);
        }
    }
}

impl Tasks {
    /// Refuses plans that can never be fulfilled, or that exceed a limit. The plan of a task whose idempotency key is
    /// taken is not checked, because the submission does not record that task.
    pub(in crate::tasks) fn check_plans(
        &self,
        specs: &[TaskSpec],
        plans: &BTreeMap<u32, TaskPlan>,
    ) -> Result<(), Refused> {
        let invalid = |why: String| Err(Refused::Invalid(why));
        if let Some((place, _)) = plans.last_key_value().filter(|(place, _)| **place as usize >= specs.len()) {
            return invalid(format!("there is a plan for task {place}, and the submission has {} tasks", specs.len()));
        }
        let need_count: usize = plans.values().map(|plan| plan.after.len()).sum();
        if need_count > MAX_BATCH {
            return invalid(format!(
                "the tasks of a submission wait for {need_count} others, and {MAX_BATCH} are allowed"
            ));
        }
        for plan in self.fresh_plans(specs, plans) {
            plan.limits.check()?;
            if plan.after.len() > MAX_AFTER {
                let count = plan.after.len();
                return invalid(format!("a task shall wait for {count} others, and {MAX_AFTER} are allowed"));
            }
            for &task in &plan.after {
                if task == TaskId(0) || task > self.records.last_id() {
                    return invalid(format!("no task can wait for {task}, because {task} does not exist"));
                }
                // A task's stage, such as done or failed, is known as long as it has a record or is archived.
                if !plan.any_end && self.known_stage(task).is_none() {
                    let why = "is no longer stored, so it is unknown if it was successful";
                    return invalid(format!("{task} {why}; wait for any end of it instead"));
                }
            }
        }
        Ok(())
    }

    /// Returns the size that the plans of new tasks count for, in bytes.
    pub(in crate::tasks) fn plans_weight(&self, specs: &[TaskSpec], plans: &BTreeMap<u32, TaskPlan>) -> u64 {
        // Each dependency also has a pin, which counts as much as the dependency itself.
        let pin_bytes = if self.rules.pins_dependencies() { NEED_BYTES } else { 0 };
        self.fresh_plans(specs, plans).map(|plan| plan.weight() + pin_bytes * plan.after.len() as u64).sum()
    }

    /// Returns the plans of the tasks that a submission would record, and skips those whose idempotency key is taken.
    /// `plans` is indexed by the position of the task in `specs`.
    fn fresh_plans<'a>(
        &'a self,
        specs: &'a [TaskSpec],
        plans: &'a BTreeMap<u32, TaskPlan>,
    ) -> impl Iterator<Item = &'a TaskPlan> {
        let is_fresh = move |place: u32| specs.get(place as usize).is_some_and(|spec| self.is_fresh(spec));
        plans.iter().filter(move |(place, _)| is_fresh(**place)).map(|(_, plan)| plan)
    }

    /// Adds the plan of a task that was just recorded.
    pub(in crate::tasks) fn plan(&mut self, id: TaskId, plan: &TaskPlan, now: ClusterTime) {
        let moment = |when: Option<When>| when.map(|when| Moment::of(when, now));
        let conditions =
            Conditions { start: moment(plan.start), deadline: moment(plan.deadline), any_end: plan.any_end };
        // A task whose record has expired has ended, so the new task does not wait for it.
        let after: Vec<TaskId> = plan.after.iter().copied().filter(|task| self.known_stage(*task).is_some()).collect();
        if conditions.start.is_some() || conditions.deadline.is_some() || !after.is_empty() {
            self.add_plan(id, conditions, &after);
        }
        if self.rules.pins_dependencies() && !is_on(Bug::PinsNothing) {
            for task in after {
                self.pin(id, task);
                // If the needed task is archived already, its bundle in the archive must not be removed either.
                self.guarantee_archived(task, now);
            }
        }
    }

    /// Adds a plan from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::tasks) fn restore_plan(&mut self, id: TaskId, conditions: Conditions, after: &[TaskId]) -> bool {
        let stage = self.stage(id);
        // Only a task that has had no attempt can still wait for its start or for other tasks.
        let may_wait =
            stage == Some(TaskStage::Pending) && !self.queues.returned().contains(&id) && !self.workflows.is_asleep(id);
        let is_unfinished = stage.is_some_and(|stage| !stage.is_final());
        let waits = conditions.start.is_some() || !after.is_empty();
        // An image has the plans before the permits and the marks of a restore, so none of them may know this task yet.
        let is_held_already =
            self.plans.conditions.contains_key(&id) || self.permits.knows(id) || self.in_doubt.is_held(id);
        let has_valid_dependencies = after.len() <= MAX_AFTER && after.iter().all(|task| *task < id);
        let is_sound = is_unfinished && (may_wait || !waits) && !is_held_already && has_valid_dependencies;
        if is_sound {
            self.add_plan(id, conditions, after);
        }
        is_sound
    }

    /// Restores the date from a snapshot image: the milliseconds by which it is ahead of the cluster's clock.
    /// Returns false if the image has had a date before.
    pub(crate) fn restore_date(&mut self, ahead_ms: u64) -> bool {
        let is_first = self.plans.ahead_ms.is_none();
        // At cluster time zero, the date equals the offset.
        self.plans.set_date(UnixTime(ahead_ms), ClusterTime(0));
        is_first
    }

    /// Records the date.
    pub(crate) fn set_date(&mut self, date: UnixTime, now: ClusterTime) {
        self.plans.set_date(date, now);
    }

    /// Returns the plan of a task, if it has one that is not fulfilled yet. A task whose last attempt is being undone
    /// waits for the undo task.
    pub(crate) fn plan_of(&self, id: TaskId) -> Option<PlanView> {
        let plan = self.plans.view(id);
        match self.undo.task_of(id).filter(|_| self.stage(id) == Some(TaskStage::Pending)) {
            Some(by) => Some(PlanView { after: vec![by], any_end: true, ..plan.unwrap_or_default() }),
            None => plan,
        }
    }

    /// Ends tasks whose deadline has passed, and releases tasks that may start. Each call handles a limited number.
    pub(crate) fn follow_plans(&mut self, now: ClusterTime, step: &mut Step<'_>) {
        let start_cutoff = if is_on(Bug::StartsEarly) { now + Duration::from_secs(2) } else { now };
        let needs_before = self.plans.count_needs();
        for _ in 0..MAX_EXPIRED_PER_COMMAND {
            if self.plans.has_removed_many(needs_before) {
                break;
            }
            // Deadlines come first, so that an overdue task fails (`give_up`) instead of being released.
            if let Some(id) = self.plans.due(&self.plans.deadlines, now) {
                self.give_up(id, "its deadline has passed".into(), step);
            } else if let Some(&ended) = self.plans.ended.get_min() {
                self.tell_follower(ended, step);
            } else if let Some(id) = self.plans.due(&self.plans.starts, start_cutoff) {
                self.release_planned(id, step);
            } else {
                break;
            }
        }
    }

    fn add_plan(&mut self, id: TaskId, conditions: Conditions, after: &[TaskId]) {
        self.plans.insert(id, conditions, after);
        for &task in after {
            // A need that has already finished, and is neither stopping nor closing, will not reach `on_end` again.
            if self.is_over(task) {
                self.plans.ended.insert(task);
            }
        }
        self.settle(id);
    }

    /// Passes the end of a task on to one of its followers. The follower fails if it needs a result and there is none.
    /// Otherwise it is released, or keeps waiting for its other needs or for its start time.
    fn tell_follower(&mut self, ended: TaskId, step: &mut Step<'_>) {
        let follower =
            others(&self.plans.followers, ended).next().expect("it has followers as long as it is in the set");
        let any_end = self.plans.conditions.get(&follower).is_some_and(|conditions| conditions.any_end);
        if !any_end && self.known_stage(ended) != Some(TaskStage::Done) && !is_on(Bug::FailureReleases) {
            return self.give_up(follower, format!("{ended} ended without a result, and this task needs it"), step);
        }
        self.plans.remove_need(follower, ended);
        if !self.plans.holds_back(follower) {
            self.release_planned(follower, step);
        } else {
            self.plans.await_start(follower);
        }
    }

    fn release_planned(&mut self, id: TaskId, step: &mut Step<'_>) {
        self.plans.release(id);
        // `settle` queues the task unless something else holds it back, and returns the change for the master.
        step.changes.extend(self.settle(id));
    }
}

/// The lowest key of a date in an index. All cluster times sort before it.
const FIRST_DATE: (Moment, TaskId) = (Moment::Date(UnixTime(0)), TaskId(0));

/// Returns the second task of each pair that begins with `first`: its needs in `needs`, or its followers in
/// `followers`.
fn others(pairs: &OrdSet<(TaskId, TaskId)>, first: TaskId) -> impl Iterator<Item = TaskId> {
    pairs.range((first, TaskId(0))..=(first, TaskId(u64::MAX))).map(|&(_, second)| second)
}
