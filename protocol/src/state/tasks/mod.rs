//! Tasks and their records, from the submission until the record expires.
//!
//! A task is pending or assigned until it ends. After that, its record is stored for the time that its submitter asked
//! for. There is no state "running": it follows from a live grant.
//!
//! The **backlog** consists of the tasks that have not ended, and of ended tasks that are stored only for the minimum
//! time. It grows and shrinks with the load, and has a limit of its own, separate from that of the data that clients
//! want to keep. All task records together have a share of the quota (`Shares` in `bounds`).
//!
//! This file contains the records and their indexes. `attempts` has the rules by which tasks change their state,
//! `record` the content of one record, `stored_task` its form in memory, `waiting` the queues for the master,
//! `returned` the other pending tasks for a new master, `plans` the times and tasks that tasks wait for, `limits` the
//! limits by name, `schedules` the repeated submissions, `pauses` the orders to start nothing, `effects` the writes that
//! come with a result, `undo` the tasks that undo an attempt, `stopping` the attempts that may outlast their grant,
//! `reports` their checkpoints and progress, `runners` their outside workers, `unmet` what dead tasks waited for, `kinds`
//! the numbers of each kind, `definition` what a submitter decides, `details` a task as a whole, and `types` the types of
//! requests and answers. `doubts` has the tasks that wait for an operator after a restoration or a recovery.
//! `acknowledged` has the records that give way when room is short. `jobs` has the numbered sets of tasks,
//! `workflows` their steps, and `accounts` the sizes and hashes of all tasks.
//!
//! # Invariants
//!
//! * Every change of a task's state goes through `transit`, so counts and indexes always agree with the records.
//! * A once key exists at least as long as the record of its task. The record of a task that has not ended is never removed.

mod accounts;
pub(super) mod definition;
pub(super) mod features;
mod life;
mod records;
mod types;
pub(super) mod views;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

pub use self::definition::{Options, TaskDefinition};
use self::features::acknowledged::Acknowledged;
pub(super) use self::features::doubts::Doubt;
use self::features::doubts::Doubts;
pub use self::features::doubts::{HeldQuery, HeldVerdict};
use self::features::jobs::Jobs;
use self::features::limits::permits::Permits;
pub(super) use self::features::limits::permits::{LimitedTask, PermitSeat, Window};
pub use self::features::limits::{Limit, LimitOperation, LimitView, LimitWait, Rate, TaskLimits};
pub(super) use self::features::plans::Conditions;
use self::features::plans::Plans;
use self::features::plans::pins::Pins;
pub use self::features::plans::{PlanView, TaskPlan, When};
use self::features::reports::Reports;
pub use self::features::reports::{AttemptReport, Progress};
pub use self::features::runners::Runner;
use self::features::runners::Runners;
use self::features::stopping::Stopping;
pub use self::features::stopping::StoppingAttempt;
use self::features::undo::Undo;
pub(super) use self::features::undo::Undoing;
pub(super) use self::features::unmet::Unmet;
use self::features::unmet::UnmetNeeds;
use self::features::workflows::Workflows;
pub use self::life::returned::ReturnedTasks;
pub use self::life::waiting::{Need, Place, Queue, WaitingTasks};
pub(super) use self::records::record::Record;
use self::records::record::endings::Endings;
pub use self::records::setbacks::Setbacks;
pub(super) use self::records::stored_task::PackedTask;
use self::records::stored_task::{StoredTask, Weights};
pub use self::types::{
    Delivery, HistoryEvent, HistoryLine, Outcome, ReleaseCause, Submitted, TaskSpec, TaskStage, TaskState, TaskView,
    Ticket,
};
pub use self::views::details::{TaskDetails, TaskPart};
use self::views::kinds::KindCounts;
pub use self::views::kinds::KindView;
pub use self::views::search::{Purge, TaskFilter, TaskRange};
use super::bounds::{MAX_KEY, Share, check_batch, fitting_page, full, page_len};
use super::compat::{self, PackedOptions};
use super::digest::Sum;
use super::image::{Entry, Item};
use super::{Step, earliest};
use crate::mutants::{Bug, is_on};
use crate::state::{ClusterChange, LiveTask, Refused, Resources, Summary};
use crate::types::{ClusterTime, SessionId, TaskId};
use crate::version::Version;

/// All tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tasks {
    records: OrdMap<TaskId, StoredTask>,
    last_id: TaskId,
    once: OrdMap<Arc<str>, TaskId>,
    /// Pending tasks without an attempt, except those that their plan, a limit or a doubt holds back.
    waiting: WaitingTasks,
    /// Pending tasks that have had an attempt, except those that sleep, or that a limit or a doubt holds back.
    returned: OrdSet<TaskId>,
    /// Assigned tasks, by the worker's session.
    held: OrdMap<SessionId, OrdSet<TaskId>>,
    /// The resources of those of them that have some.
    held_resources: OrdMap<(SessionId, TaskId), Resources>,
    /// Ended tasks, by the time at which their records expire. Those that are [kept](Self::is_kept) are left out.
    ended: OrdSet<(ClusterTime, TaskId)>,
    plans: Plans,
    pins: Pins,
    undo: Undo,
    stopping: Stopping,
    unmet: UnmetNeeds,
    runners: Runners,
    reports: Reports,
    doubts: Doubts,
    acknowledged: Acknowledged,
    permits: Permits,
    jobs: Jobs,
    workflows: Workflows,
    counts: Counts,
    kinds: KindCounts,
    endings: Endings,
    /// The cluster version, on which some rules depend.
    version: Version,
    /// The rules for the sizes of records, which depend on the cluster version.
    weights: Weights,
    /// Size of all records, in bytes.
    bytes: u64,
    /// Size of the records of the backlog, in bytes.
    backlog: u64,
    digest: Sum,
}

/// Tasks that are recorded together, with the plans and options of some of them by their places.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Submission<'a> {
    pub(crate) tasks: &'a [TaskSpec],
    pub(crate) plans: &'a BTreeMap<u32, TaskPlan>,
    pub(crate) options: &'a BTreeMap<u32, PackedOptions>,
}

impl Submission<'_> {
    pub(crate) const NONE: Submission<'static> =
        Submission { tasks: &[], plans: &BTreeMap::new(), options: &BTreeMap::new() };
}

/// Numbers of tasks, results and attempts. The first four and `cancelled` count the existing records; the others only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
struct Counts {
    pending: u64,
    assigned: u64,
    done: u64,
    /// Tasks that ended without a result. Cancelled tasks are included.
    failed: u64,
    results_recorded: u64,
    results_refused: u64,
    attempts: u64,
    /// Excluded from the hash, because nodes of the first release do not have this count.
    #[serde(skip)]
    cancelled: u64,
}

/// Numbers that cannot be computed from the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Totals {
    last_id: TaskId,
    results_recorded: u64,
    results_refused: u64,
    attempts: u64,
}

impl Tasks {
    /// Records all of these tasks or none. `room` is the number of bytes that may be added, and `share` is that of all
    /// tasks.
    pub(super) fn submit(
        &mut self,
        submission @ Submission { tasks: specs, plans, options }: Submission<'_>,
        room: u64,
        share: Share,
        step: &mut Step<'_>,
    ) -> Result<Vec<Submitted>, Refused> {
        check_batch(specs)?;
        self.check_plans(specs, plans)?;
        self.check_replayed_tasks(specs)?;
        self.check_replays(specs)?;
        options.values().try_for_each(PackedOptions::check)?;
        if let Some((place, _)) = options.last_key_value().filter(|(place, _)| **place as usize >= specs.len()) {
            return Err(Refused::Invalid(format!("the submission has options for task {place}, and no such task")));
        }
        for (place, options) in options {
            definition::check_no_claims(options)?;
            definition::check_survival(options.survive_outage(), &specs[*place as usize], plans.get(place))?;
            options.first_step().map_or(Ok(()), |name| self.check_first_step(&specs[*place as usize], name))?;
        }
        let fresh = self.weight_of(submission);
        if !share.has_room(fresh) {
            let (taken, ended) = (share.in_words(), self.ended.len());
            return Err(Refused::Quota(format!(
                "the cluster is full: tasks and the once keys of counters take {taken}, and {ended} of the tasks have \
                 ended; keep tasks for a shorter time, or set a higher quota"
            )));
        }
        if fresh > room {
            return Err(full());
        }
        Ok((0..)
            .zip(specs)
            .map(|(place, spec)| self.record(spec, plans.get(&place), options.get(&place), step))
            .collect())
    }

    /// Removes the record that expires first, if it expires at `time` or earlier. Returns false if there is none, or if
    /// tasks wait for the end of a task and have not been told of it.
    pub(super) fn forget_one(&mut self, time: ClusterTime) -> bool {
        if self.plans.has_news() {
            return false;
        }
        let Some(&(_, id)) = self.ended.get_min().filter(|(end, _)| *end <= time) else { return false };
        self.ended.remove_min();
        if !self.pin_replay(id) {
            self.erase(id);
        }
        true
    }

    /// Takes over the numbers that cannot be computed from the records, from a snapshot image.
    pub(super) fn restore_totals(&mut self, totals: Totals) {
        let Totals { last_id, results_recorded, results_refused, attempts } = totals;
        self.last_id = last_id;
        self.counts = Counts { results_recorded, results_refused, attempts, ..self.counts };
    }

    /// Moves the last used task id to a greater number, so that the ids between them are never used.
    pub(in crate::state) fn pass_over(&mut self, beyond: impl Fn(TaskId) -> TaskId) {
        let next = beyond(self.last_id);
        assert!(next > self.last_id, "a number names one task");
        self.last_id = next;
    }

    /// Adds a task from a snapshot image, with its input if that was a separate record. Returns false if it is invalid or a duplicate.
    pub(super) fn restore(&mut self, record: Arc<Record>, options: PackedOptions, payload: Option<Bytes>) -> bool {
        let mut record = Arc::unwrap_or_clone(record);
        record.options = options;
        let is_sound = record.restore(payload, &mut self.digest);
        let id = record.id();
        let has_long_key = record.spec().once_key.as_ref().is_some_and(|key| key.len() > MAX_KEY);
        let is_known = id > self.last_id || self.records.contains_key(&id);
        // A plan comes after all tasks, because its effect depends on the tasks that have ended.
        if !is_sound || has_long_key || is_known || !self.plans.is_empty() {
            return false;
        }
        let earlier = record.spec().once_key.as_ref().map(|key| self.once.insert(key.as_str().into(), id));
        self.counts.change(record.state(), |count| *count += 1);
        self.kinds.change(&record.spec().kind, None, record.state().stage());
        self.index(id, &record);
        self.insert(id, record);
        earlier.flatten().is_none()
    }

    /// Returns all tasks as records of a snapshot image, then their plans and undo records, and then the limits.
    pub(super) fn into_entries(self) -> impl Iterator<Item = Entry> {
        let tasks = self.records.into_iter().flat_map(|(_, stored)| {
            let (payload, task) = match stored {
                StoredTask::Packed(task) => (None, Entry::PackedTask(task)),
                StoredTask::Whole(record) => {
                    let (payload, record) = record.parts();
                    let item = match record.options.clone() {
                        options if options.is_empty() => Item::Task(record),
                        options => Item::TaskWith(record, options),
                    };
                    (payload, Entry::Item(item))
                }
            };
            payload.map(|payload| Entry::Item(Item::Payload(payload))).into_iter().chain([task])
        });
        let plans = self.stopping.into_items().chain(self.workflows.into_items());
        let plans = plans.chain(self.jobs.into_items()).chain(self.plans.into_items());
        let plans = plans.chain(self.undo.into_items()).chain(self.unmet.into_items()).chain(self.runners.into_items());
        let plans = plans
            .chain(self.reports.into_items())
            .chain(self.doubts.into_items())
            .chain(self.acknowledged.into_items())
            .chain(self.pins.into_items());
        tasks.chain(plans.chain(self.permits.into_items()).map(Entry::Item))
    }

    /// Returns the numbers that cannot be computed from the records.
    pub(super) fn totals(&self) -> Totals {
        let Counts { results_recorded, results_refused, attempts, .. } = self.counts;
        Totals { last_id: self.last_id, results_recorded, results_refused, attempts }
    }

    /// Returns the state of a task, if its record exists.
    pub(super) fn state(&self, id: TaskId) -> Option<TaskState> {
        self.records.get(&id).map(|stored| stored.record().state().clone())
    }

    /// Returns true if a task is in one of the indexes from which the master places tasks.
    pub(super) fn is_queued(&self, id: TaskId) -> bool {
        let is_fresh = |stored: &StoredTask| {
            let record = stored.record();
            self.waiting.queue(&record.need()).is_some_and(|queue| queue.contains(&record.place()))
        };
        self.returned.contains(&id) || self.records.get(&id).is_some_and(is_fresh)
    }

    /// Returns true if the live attempt of a task follows a suspension.
    pub(super) fn has_woken(&self, id: TaskId) -> bool {
        self.records.get(&id).is_some_and(|stored| stored.record().has_woken())
    }

    /// Returns a task as users see it.
    pub(super) fn view(&self, id: TaskId) -> Option<TaskView> {
        self.records.get(&id).map(|stored| stored.record().view())
    }

    /// Returns a page of tasks with ids above `after`, oldest first. The page is shorter than `limit` if results are
    /// large, and empty only at the end.
    pub(super) fn page(&self, after: TaskId, limit: u32) -> Vec<TaskView> {
        page(self.records.range((Bound::Excluded(after), Bound::Unbounded)), limit)
    }

    /// Returns a page of tasks with ids below `before`, newest first. Its length follows the same rule.
    pub(super) fn newest(&self, before: Option<TaskId>, limit: u32) -> Vec<TaskView> {
        page(self.records.range((Bound::Unbounded, before.map_or(Bound::Unbounded, Bound::Excluded))).rev(), limit)
    }

    /// Returns the tasks that wait for their first attempt. The copy is cheap.
    pub(super) fn waiting(&self) -> WaitingTasks {
        self.waiting
            .clone()
            .with_jobs(self.jobs.room())
            .with_plans(&self.plans, &self.permits)
            .with_blocked(&self.permits, &self.records)
            .with_version(self.version)
    }

    /// Returns the pending tasks that have had an attempt. The copy is cheap.
    pub(super) fn returned(&self) -> ReturnedTasks {
        if is_on(Bug::ForgetsReturned) {
            return ReturnedTasks::default();
        }
        ReturnedTasks::new(self.returned.clone(), self.records.clone())
    }

    /// Returns the assigned tasks.
    pub(super) fn assigned(&self) -> Vec<LiveTask> {
        self.held.values().flatten().filter_map(|id| Some(self.records.get(id)?.record().for_master())).collect()
    }

    /// Returns the number of attempts that are granted to a session.
    pub(super) fn held_by(&self, session: SessionId) -> u32 {
        self.held.get(&session).map_or(0, |tasks| tasks.len() as u32)
    }

    /// Returns the time at which the first record expires, or the first plan or limit has something to do.
    pub(super) fn next_expiry(&self) -> Option<ClusterTime> {
        earliest([
            self.ended.get_min().map(|&(end, _)| end),
            self.plans.next_time(),
            self.pins.next_time(),
            self.permits.next_time(),
            self.jobs.next_time(),
            self.next_time_of_steps(),
            self.acknowledged.next_time(),
        ])
    }

    /// Writes the counts of tasks into a summary.
    pub(super) fn count(&self, summary: &mut Summary) {
        let Counts { pending, assigned, done, failed, results_recorded, results_refused, attempts, .. } = self.counts;
        (summary.pending, summary.assigned, summary.done, summary.failed) = (pending, assigned, done, failed);
        (summary.results_recorded, summary.results_refused) = (results_recorded, results_refused);
        summary.attempts = attempts;
    }

    /// Returns the number of cancelled tasks whose records still exist.
    pub(super) fn cancelled(&self) -> u64 {
        self.counts.cancelled
    }

    /// Returns true if no once key leads from this task to a recorded one.
    pub(super) fn is_fresh(&self, spec: &TaskSpec) -> bool {
        self.earlier(spec).is_none()
    }

    /// Returns the recorded task with the once key of this one.
    pub(super) fn earlier(&self, spec: &TaskSpec) -> Option<TaskId> {
        self.once.get(spec.once_key.as_deref()?).copied()
    }

    fn record(
        &mut self,
        spec: &TaskSpec,
        plan: Option<&TaskPlan>,
        options: Option<&PackedOptions>,
        step: &mut Step<'_>,
    ) -> Submitted {
        if let Some(task) = self.earlier(spec) {
            return Submitted { task, fresh: false };
        }
        self.last_id = self.last_id.next();
        let id = self.last_id;
        let (spec, mut options) = compat::recorded(spec, options, self.version);
        let spec = self.revive_purged(spec);
        self.inherit_depth(&spec.kind, &mut options);
        let replayed_member = self.inherit_member(&spec, &mut options);
        self.inherit_steps(id, &spec, &mut options);
        let doubt = self.doubt_of_new(&spec, &options);
        let mut record = Record::new(id, &spec, options, step.grant(), step.time);
        record.seal(&mut self.digest);
        step.changes.push(ClusterChange::Submitted(id));
        if let Some(key) = &spec.once_key {
            self.once.insert(key.as_str().into(), id);
        }
        self.counts.pending += 1;
        self.kinds.change(&spec.kind, None, TaskStage::Pending);
        self.waiting.insert(&record);
        self.insert(id, record);
        if let Some(plan) = plan {
            self.plan(id, plan, step.time);
            self.add_limits(id, &plan.limits, spec.priority);
        }
        if let Some(doubt) = doubt {
            self.add_doubt(id, doubt);
        }
        if let Some(member) = replayed_member {
            self.adopt_replay(&member, id);
        }
        Submitted { task: id, fresh: true }
    }

    /// Returns the record of a task that has not ended, unpacked for a change. The change must end with
    /// [`Tasks::transit`], which packs the record again if possible.
    fn live_record_mut(&mut self, id: TaskId) -> Result<&mut Record, Refused> {
        self.open_record(id, None)
    }

    /// Like [`Tasks::live_record_mut`], but reuses a record that was unpacked for reading.
    fn open_record(&mut self, id: TaskId, unpacked: Option<Record>) -> Result<&mut Record, Refused> {
        let stored = self.records.get_mut(&id).ok_or(Refused::NotFound)?;
        let before = stored.weight(self.weights);
        if stored.open(unpacked) {
            let after = stored.weight(self.weights);
            self.bytes = self.bytes - before + after;
            self.backlog = self.backlog - before + after;
        }
        stored.live_mut().ok_or(Refused::Ended)
    }

    /// Moves a task to another state, and updates counts and indexes. The caller has changed the rest of the record
    /// already. This function updates the record's hash.
    fn transit(&mut self, id: TaskId, state: TaskState) {
        self.collect_ending(id, &state);
        let stored = self.records.get_mut(&id).expect("only a recorded task moves");
        self.bytes -= stored.weight(self.weights);
        self.backlog -= stored.weight(self.weights);
        let record = stored.live_mut().expect("a task that has ended stays as it is");
        let old = record.set_state(state);
        record.seal(&mut self.digest);
        self.counts.change(&old, |count| *count -= 1);
        self.counts.change(record.state(), |count| *count += 1);
        self.kinds.change(&record.spec().kind, Some(old.stage()), record.state().stage());
        let is_set_aside = self.permits.holds_back(id) || self.doubts.holds_back(id);
        match old {
            TaskState::Assigned { session, .. } => {
                self.reports.end_attempt(id, record.state().stage());
                self.held_resources.remove(&(session, id));
                if let Some(tasks) = self.held.get_mut(&session) {
                    tasks.remove(&id);
                    if tasks.is_empty() {
                        self.held.remove(&session);
                    }
                }
            }
            _ if self.returned.remove(&id).is_some() => {}
            _ if self.plans.holds_back(id) => self.waiting.remove_held_back(record),
            // After an attempt, a task that a limit or a doubt holds back is in no index here.
            _ if is_set_aside && record.attempts > 0 => {}
            _ if is_set_aside => self.waiting.remove_held_back(record),
            _ => self.waiting.remove(record),
        }
        let (is_stopping, end, is_replayable) =
            (self.stopping.has(id), record.end(), record.is_replayable(self.version));
        match (record.grant(), end) {
            (Some(grant), _) => {
                self.held.entry(grant.session).or_default().insert(id);
                self.held_resources.extend(record.options.resources().map(|held| ((grant.session, id), held)));
                self.permits.on_start(id, grant.since);
            }
            (None, Some(_)) => {
                if is_replayable && self.version >= Version::V4 {
                    self.unmet.keep(id, self.plans.view(id));
                }
                self.plans.remove(id);
                self.doubts.settle(id, &record.spec().kind);
            }
            (None, None) if self.doubts.holds_back(id) => {}
            (None, None) if self.workflows.is_asleep(id) => {
                if !is_on(Bug::SleepsWithPermits) {
                    self.permits.set_aside(id);
                }
            }
            (None, None) if !is_stopping && self.permits.on_return(id, record.not_before()) => {}
            (None, None) => drop(self.returned.insert(id)),
        }
        let is_backlog = record.is_backlog();
        stored.settle();
        self.bytes += stored.weight(self.weights);
        self.backlog += if is_backlog { stored.weight(self.weights) } else { 0 };
        self.follow_member(id);
        if let Some(end) = end.filter(|_| !is_stopping) {
            self.close(id, end, is_replayable);
        }
    }

    /// Frees what a task has held, after it has ended and stopped. Its record expires at `end`, or with its job.
    fn close(&mut self, id: TaskId, end: ClusterTime, is_replayable: bool) {
        if self.workflows.is_closing(id) {
            // The children of its undo tasks may need the permits. `end_closing` frees the rest.
            self.permits.reserve_key(id, true);
            return self.permits.on_end(id, true);
        }
        self.free_record_and_followers(id, end);
        self.permits.on_end(id, is_replayable || self.jobs.has(id));
    }

    fn free_record_and_followers(&mut self, id: TaskId, end: ClusterTime) {
        self.expire_at(end, id);
        self.plans.on_end(id);
        self.pins.on_end(id);
    }

    /// Lets the record of an ended task expire at `end`, unless it is kept.
    fn expire_at(&mut self, end: ClusterTime, id: TaskId) {
        if !self.is_kept(id) {
            self.ended.insert((end, id));
        }
    }

    /// Returns true if the record of this task is in use, or a follower needs it.
    fn is_kept(&self, id: TaskId) -> bool {
        self.is_in_use(id) || self.pins.has(id)
    }

    /// Returns true if a stopping attempt, a job or the closing of this task needs its record.
    fn is_in_use(&self, id: TaskId) -> bool {
        self.stopping.has(id) || self.jobs.has(id) || self.workflows.is_closing(id)
    }

    /// Adds a sealed record for a task that has none.
    fn insert(&mut self, id: TaskId, record: Record) {
        let is_backlog = record.is_backlog();
        let stored = StoredTask::from(record);
        self.bytes += stored.weight(self.weights);
        self.backlog += if is_backlog { stored.weight(self.weights) } else { 0 };
        self.records.insert(id, stored);
    }

    /// Takes a record out of the map, so that it can be changed and added again.
    fn remove(&mut self, id: TaskId) -> Option<Record> {
        let stored = self.records.remove(&id)?;
        let weight = stored.weight(self.weights);
        let record = Arc::unwrap_or_clone(stored.into_record());
        self.bytes -= weight;
        self.backlog -= if record.is_backlog() { weight } else { 0 };
        Some(record)
    }

    /// Removes the record of an ended task that is no longer in the index of ended tasks.
    fn erase(&mut self, id: TaskId) {
        let record = self.remove(id).expect("every ended task in the index has a record");
        if let Some(key) = &record.spec().once_key {
            self.once.remove(key.as_str());
        }
        self.permits.forget(id);
        self.acknowledged.forget(id);
        self.unmet.forget(id);
        self.doubts.forget(id);
        self.runners.forget(id);
        self.reports.forget(id);
        self.workflows.forget(id);
        self.leave_line(&record);
        self.counts.change(record.state(), |count| *count -= 1);
        self.digest.remove(record.digest());
    }

    /// Adds a restored record to the indexes.
    fn index(&mut self, id: TaskId, record: &Record) {
        self.join_line(record);
        match (record.grant(), record.end()) {
            (Some(grant), _) => {
                self.held.entry(grant.session).or_default().insert(id);
                self.held_resources.extend(record.options.resources().map(|held| ((grant.session, id), held)));
            }
            (None, Some(end)) => drop(self.ended.insert((end, id))),
            (None, None) if record.attempts > 0 => drop(self.returned.insert(id)),
            (None, None) => self.waiting.insert(record),
        }
    }

    /// Adopts the rules of a cluster version that has just begun.
    pub(super) fn begin_version(&mut self, version: Version) {
        self.version = version;
        self.weigh_for(version);
        if version >= Version::V4 {
            self.permits.follow_offers();
        }
    }
}

impl Totals {
    /// Returns true if no number is greater than `most`.
    pub(super) fn is_sound(&self, most: u64) -> bool {
        let Self { last_id, results_recorded, results_refused, attempts } = *self;
        last_id.0.max(results_recorded).max(results_refused).max(attempts) <= most
    }
}

impl Counts {
    /// Applies `change` to every count that includes a record in this state.
    fn change(&mut self, state: &TaskState, change: fn(&mut u64)) {
        change(self.of(state));
        if matches!(state, TaskState::Cancelled { .. }) {
            change(&mut self.cancelled);
        }
    }

    /// Returns the count of the records in this state.
    fn of(&mut self, state: &TaskState) -> &mut u64 {
        match state {
            TaskState::Pending { .. } => &mut self.pending,
            TaskState::Assigned { .. } => &mut self.assigned,
            TaskState::Done { .. } => &mut self.done,
            TaskState::Failed { .. } | TaskState::Cancelled { .. } | TaskState::Lost { .. } => &mut self.failed,
        }
    }
}

/// Returns views of the first tasks, as many as fit into one answer.
fn page<'a>(records: impl Iterator<Item = (&'a TaskId, &'a StoredTask)>, limit: u32) -> Vec<TaskView> {
    let records = records.take(page_len(limit)).map(|(_, stored)| stored.record());
    fitting_page(records, |record| record.shown_bytes()).map(|record| record.view()).collect()
}
