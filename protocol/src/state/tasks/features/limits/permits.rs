//! Permits: which tasks may run under the limits that they name, and the lines of the others.
//!
//! A task takes one permit of each limit that it names, all of them in one step. It gives them back when it ends, or
//! when an attempt ends and the task must run again, but not before the attempt has stopped. For the next attempt, it lines up again.
//!
//! All lines have the same order: highest priority first, then by `turns`. A task may take its permits when it is the
//! first in the lines of all its limits and each has room. The first of all tasks in line is first in each of its
//! lines. So there is no deadlock, and no task is overtaken for ever.
//!
//! Of the tasks with the same key ([`TaskLimits::one_per`]), one runs at a time. Only the first of them stands in the
//! lines of the limits, and none while one of them runs. So a busy key holds no other tasks up.
//!
//! A task may reserve its key for the tasks of a [`Rank`] and above: a closing task for undo tasks (W11), and the run of
//! a schedule for itself (W13). Higher ranks come first, so a task that a reservation keeps out blocks none that it admits.
//!
//! `recall` takes permits back from tasks that still wait for a worker. `gates` keeps them from members of a full job.
//! From version 9 on, `standby` and `lanes` let others pass a task that finds no worker, and `several` one that waits for
//! another limit.
//!
//! # Invariants
//!
//! * Every index follows from `tasks` and from the limits. So a restored state decides like the original.
//! * `ready` contains exactly the tasks that may take their permits. A change looks only at the first tasks of the
//!   lines that it concerns.
//! * The starts of one window, and the permits for starts that have not happened, are together at most the rate. So it
//!   is not exceeded if many tasks wait for a worker that comes later. Only a lower limit makes an exception.

mod gates;
mod lanes;
mod needs;
mod obstacles;
mod recall;
mod several;
mod standby;
mod turns;

use std::cmp::Reverse;
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use self::gates::Gates;
use self::lanes::{FirstTry, Lanes};
use self::needs::Needs;
use self::recall::Recalls;
pub(in crate::state::tasks) use self::standby::Contests;
use self::standby::Standby;
pub(in crate::state) use self::turns::PermitSeat;
use self::turns::{Position, Turns};
use super::{Limit, LimitView, LimitWait, TaskLimits, weight};
use crate::mutants::{Bug, is_on};
use crate::state::TaskSpec;
use crate::state::bounds::{LIMIT_BYTES, page_len};
use crate::state::digest::{Sum, Tag, fingerprint};
use crate::state::image::Item;
use crate::state::tasks::life::waiting::Need;
use crate::types::{ClusterTime, JobId, TaskId};
use crate::version::Version;

/// A task that names limits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::state) struct LimitedTask {
    pub(in crate::state::tasks) names: Vec<Arc<str>>,
    pub(in crate::state::tasks) one_per: Option<Arc<str>>,
    priority: i32,
    pub(in crate::state::tasks) stage: Stage,
    /// Stored beside this record in a snapshot image.
    #[serde(skip)]
    pub(in crate::state::tasks) seat: Option<PermitSeat>,
    /// The kind, the labels and the resources of the task, from its record.
    #[serde(skip)]
    need: Arc<Need>,
    /// The tenant of the task, from its record.
    #[serde(skip)]
    tenant: Arc<str>,
    /// The job of the task, from its record. A task that has only a key needs no gate, and has none here.
    #[serde(skip)]
    job: Option<JobId>,
    /// From its record, while the task waits for its first attempt.
    #[serde(skip)]
    first_try: Option<FirstTry>,
    /// Its rank, from its record, its steps and its ancestors.
    #[serde(skip)]
    pub(in crate::state::tasks) rank: Rank,
}

/// The precedence of a task among those with its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::state::tasks) enum Rank {
    /// Any other task, and each one that is dead or has no key.
    #[default]
    Plain,
    /// The run of a schedule that has reached a step, or a descendant of it. It reserves the key of that schedule.
    Begun,
    /// An undo task, or a descendant of one.
    Undoing,
}

/// The place of a task among those with its key: by rank, then by priority, then by age.
type Place = (Reverse<(Rank, i32)>, TaskId);

/// The stage of a task that names limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::state) enum Stage {
    /// Its plan or a doubt holds it back, it sleeps, or it is about to line up for the first time.
    Planned,
    /// It lines up for its next attempt at this time.
    Later(ClusterTime),
    /// It waits for its permits.
    InLine,
    /// It has its permits, and waits for a worker.
    Admitted,
    /// A worker has it, or its attempt is stopping.
    Running,
    /// It is dead, closing, or an ended member of a job. Its limits are kept for a replay, its undo tasks or a retry.
    Dead,
    /// It would have its permits, but its need is blocked. It is in no line.
    Paused,
    /// It would have its permits, but its job has no room. It is only in the line of its key.
    Parked,
    /// It has had its turn, and waits for a worker without its permits. It has its key.
    Standby,
    /// It waits for its permits, but only in the line of its limit with this number.
    Behind(u8),
    /// It is back in all its lines.
    Collecting,
}

/// The starts that count for a rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Window {
    end: ClusterTime,
    starts: u32,
}

/// One limit, or a name that tasks use for one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Account {
    limit: Option<Limit>,
    window: Option<Window>,
    /// Tasks that name it and have not ended.
    named: u64,
    /// Those of them that have a permit.
    taken: u64,
    /// Those of these that wait for a worker.
    queued: u64,
    /// The lanes with a task on standby. A task without a lane counts as one.
    closed_lanes: i32,
}

/// All limits, and the tasks that name them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::state::tasks) struct Permits {
    tasks: OrdMap<TaskId, Arc<LimitedTask>>,
    accounts: OrdMap<Arc<str>, Account>,
    /// The lines of all limits.
    lines: OrdSet<(Arc<str>, Position)>,
    turns: Turns,
    /// The tasks in line that have a key, by key.
    keyed: OrdSet<(Arc<str>, Place)>,
    /// The keys of the tasks that have their permits.
    busy: OrdMap<Arc<str>, TaskId>,
    /// The reserved keys, each with the lowest rank that gets it and the task that reserves it.
    reserved: OrdSet<(Arc<str>, Reverse<Rank>, TaskId)>,
    ready: OrdSet<Position>,
    /// The tasks that must change their lines; see `several`.
    stalled: OrdSet<Position>,
    /// The tasks that wait for the time of their next attempt.
    later: OrdSet<(ClusterTime, TaskId)>,
    /// The limits whose rate is used up, by the end of the window.
    used_up: OrdSet<(ClusterTime, Arc<str>)>,
    needs: Needs,
    recalls: Recalls,
    gates: Gates,
    lanes: Lanes,
    standby: Standby,
    version: Version,
    /// Size of the tasks that have not ended, in bytes.
    backlog: u64,
    /// Size of everything else, in bytes.
    others: u64,
    digest: Sum,
}

impl LimitedTask {
    pub(in crate::state::tasks) fn new(limits: &TaskLimits, priority: i32) -> Self {
        let names = limits.names.iter().map(|name| name.as_str().into()).collect();
        let (one_per, stage) = (limits.one_per.as_deref().map(Into::into), Stage::Planned);
        Self {
            names,
            one_per,
            priority,
            stage,
            seat: None,
            need: Arc::default(),
            tenant: Arc::default(),
            job: None,
            first_try: None,
            rank: Rank::Plain,
        }
    }

    /// Takes the facts that the record of the task has.
    pub(in crate::state::tasks) fn describe(&mut self, need: Need, spec: &TaskSpec, is_fresh: bool) {
        let time_limit = need.time_limit(spec);
        let Need { kind, labels, resources, tenant, job, depth, is_last_try, .. } = need;
        self.first_try = is_fresh.then_some(FirstTry { depth, is_last_try, time_limit });
        self.job = job.filter(|_| !self.names.is_empty());
        self.need = Arc::new(Need { kind, labels, resources, ..Need::default() });
        if !tenant.is_empty() {
            self.tenant = tenant.into();
        }
    }

    fn digest(&self, id: TaskId) -> u64 {
        let seat = self.seat.map_or(0, |seat| fingerprint(Tag::Seat, &(id, seat)));
        fingerprint(Tag::LimitedTask, &(id, self)).wrapping_add(seat)
    }

    /// Returns its place among the tasks with its key.
    fn place(&self, id: TaskId) -> Place {
        (Reverse((self.rank, self.priority)), id)
    }

    /// Returns the limits in whose lines it stands. There are none if its stage is invalid.
    pub(in crate::state::tasks) fn lines(&self) -> &[Arc<str>] {
        match self.stage {
            Stage::Behind(number) => self.names.get(usize::from(number)).map_or(&[], std::slice::from_ref),
            _ => &self.names,
        }
    }

    fn weight(&self) -> u64 {
        weight(self.names.iter().map(|name| name.len()), self.one_per.as_deref())
    }
}

impl Stage {
    /// Returns true if the task has a seat, and waits for its permits.
    fn is_waiting(self) -> bool {
        matches!(self, Self::InLine | Self::Parked | Self::Behind(_) | Self::Collecting)
    }

    fn may_have_claim(self) -> bool {
        matches!(self, Self::InLine | Self::Behind(_) | Self::Collecting | Self::Admitted)
    }
}

impl Account {
    /// Returns true if one more task may take a permit.
    fn has_room(&self) -> bool {
        let at_once = self.limit.and_then(|limit| limit.at_once);
        let taken = if is_on(Bug::CountsRunningOnly) { self.taken - self.queued } else { self.taken };
        at_once.is_none_or(|most| taken < u64::from(most)) && !self.is_used_up()
    }

    fn is_used_up(&self) -> bool {
        let rate = self.limit.and_then(|limit| limit.rate);
        rate.is_some_and(|rate| self.queued + self.starts() >= u64::from(rate.starts))
    }

    fn starts(&self) -> u64 {
        self.window.map_or(0, |window| window.starts.into())
    }

    /// Returns the time at which the window must end, because tasks may wait for that.
    fn renewal(&self) -> Option<ClusterTime> {
        self.window.filter(|_| self.is_used_up() && !is_on(Bug::WindowNeverEnds)).map(|window| window.end)
    }

    fn start(&mut self, now: ClusterTime) {
        self.queued -= 1;
        let Some(rate) = self.limit.and_then(|limit| limit.rate) else { return };
        match &mut self.window {
            Some(window) if now < window.end => window.starts = window.starts.saturating_add(1),
            window => *window = Some(Window { end: now + rate.per, starts: 1 }),
        }
    }

    fn set(&mut self, limit: Option<Limit>) {
        let per = |limit: Option<Limit>| limit.and_then(|limit| limit.rate).map(|rate| rate.per);
        if per(limit) != per(self.limit) {
            self.window = None;
        }
        self.limit = limit;
    }

    /// Returns the hash of the limit. It is zero if the limit is not set.
    fn digest(&self, name: &str) -> u64 {
        self.limit.map_or(0, |limit| fingerprint(Tag::Limit, &(name, limit, self.window)))
    }

    fn view(&self, name: &str, now: ClusterTime, version: Version) -> LimitView {
        // From version 9 on, other tasks can get the permit of an admitted one. So only its grant uses it.
        let queued = if version < Version::V9 { self.queued } else { 0 };
        let taken = self.taken - self.queued + queued;
        let window = self.window.filter(|window| now < window.end);
        let started = self.limit.and_then(|limit| limit.rate).map_or(0, |_| queued);
        LimitView {
            name: name.to_owned(),
            limit: self.limit,
            taken,
            started: started + window.map_or(0, |window| u64::from(window.starts)),
            renewed: window.map(|window| window.end),
            waiting: self.named.saturating_sub(taken),
        }
    }
}

impl Permits {
    /// Adopts the rules of a cluster version.
    pub(in crate::state::tasks) fn begin_version(&mut self, version: Version) {
        self.version = version;
        if version >= Version::V4 {
            self.follow_offers();
        }
    }

    /// Returns the size of everything here, in bytes.
    pub(in crate::state::tasks) fn bytes(&self) -> u64 {
        self.backlog + self.others
    }

    /// Returns the size of the limits of tasks that have not ended, in bytes.
    pub(in crate::state::tasks) fn backlog(&self) -> u64 {
        self.backlog
    }

    /// Returns the hash of all limits and limited tasks. It is zero if there are none, as in builds without limits.
    pub(in crate::state::tasks) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns a cheap copy of the tasks that name limits.
    pub(in crate::state::tasks) fn tasks(&self) -> OrdMap<TaskId, Arc<LimitedTask>> {
        self.tasks.clone()
    }

    /// Returns true if the task names limits.
    pub(in crate::state::tasks) fn knows(&self, id: TaskId) -> bool {
        self.tasks.contains_key(&id)
    }

    /// Returns true if the task waits for its permits, or for the time at which it lines up for them.
    pub(in crate::state::tasks) fn holds_back(&self, id: TaskId) -> bool {
        self.tasks
            .get(&id)
            .is_some_and(|task| task.stage.is_waiting() || matches!(task.stage, Stage::Later(_) | Stage::Paused))
    }

    /// Returns the time at which there is something to admit, to recall or to advance.
    pub(in crate::state::tasks) fn next_time(&self) -> Option<ClusterTime> {
        if !self.ready.is_empty() || self.recalls.has_work() || self.gates.has_work() || self.next_stalled().is_some() {
            return Some(ClusterTime(0));
        }
        let later = self.later.get_min().map(|(time, _)| *time);
        later.into_iter().chain(self.used_up.get_min().map(|(end, _)| *end)).min()
    }

    /// Adds a task in any stage.
    pub(in crate::state::tasks) fn insert(&mut self, id: TaskId, mut task: LimitedTask) {
        for name in &mut task.names {
            // Many tasks have the same names, and share their memory.
            if let Some((known, _)) = self.accounts.get_key_value(&**name) {
                *name = known.clone();
            }
        }
        self.digest.add(task.digest(id));
        if task.stage != Stage::Dead {
            task.need = self.needs.add(task.need);
        }
        let task = Arc::new(task);
        self.tasks.insert(id, task.clone());
        if task.stage == Stage::Dead {
            self.others += task.weight();
            return;
        }
        self.backlog += task.weight();
        if task.rank == Rank::Begun {
            self.reserve(id, Rank::Begun, true);
        }
        self.index(id, &task, task.stage, true);
        task.names.iter().for_each(|name| self.change(name, |account| account.named += 1));
        self.enter(id, &task);
    }

    /// Lets a task wait for its permits. It gives back those that it has. Returns false if it names no limits.
    fn line_up(&mut self, id: TaskId) -> bool {
        let Some((before, task)) = self.set_stage(id, Stage::InLine) else { return false };
        self.leave(id, &task, before);
        let seat = self.next_seat(&task, before);
        let task = if seat == task.seat { task } else { self.edit(id, |task| task.seat = seat).unwrap_or(task) };
        self.stand(id, &task);
        true
    }

    /// Takes a pending task out of all lines, and its permits back, until it lines up again.
    pub(in crate::state::tasks) fn set_aside(&mut self, id: TaskId) {
        self.move_to(id, Stage::Planned);
    }

    /// Lets a task wait for its permits, if it was set aside. After an attempt, it lines up at the time of the next one.
    pub(in crate::state::tasks) fn take_up(&mut self, id: TaskId, next_attempt: Option<ClusterTime>) {
        if self.tasks.get(&id).is_none_or(|task| task.stage != Stage::Planned) {
            return;
        }
        if let Some(time) = next_attempt {
            self.move_to(id, Stage::Later(time));
        } else {
            self.line_up(id);
        }
    }

    /// Handles one thing whose time has come: a window ends, a task lines up again, or it leaves the line because its
    /// need is blocked or its job is full. Returns false if there is none.
    pub(in crate::state::tasks) fn advance(&mut self, now: ClusterTime) -> bool {
        if let Some((_, name)) = self.used_up.get_min().filter(|(end, _)| *end <= now).cloned() {
            self.change(&name, |account| account.window = None);
            return true;
        }
        let due = self.later.get_min().filter(|(time, _)| *time <= now).map(|&(_, id)| id);
        due.is_some_and(|id| self.line_up(id)) || self.follow_pauses() || self.follow_jobs()
    }

    /// Gives the next task its permits, and returns it.
    pub(in crate::state::tasks) fn admit_next(&mut self) -> Option<TaskId> {
        let id = self.ready.get_min()?.task;
        let (_, task) = self.set_stage(id, Stage::Admitted)?;
        self.take(id, &task);
        self.step_out(id, &task);
        self.age(id, &task);
        Some(id)
    }

    /// Counts the start of an attempt.
    pub(in crate::state::tasks) fn on_start(&mut self, id: TaskId, now: ClusterTime) {
        if self.tasks.get(&id).is_none_or(|task| task.stage != Stage::Admitted) {
            return;
        }
        if let Some((_, task)) = self.set_stage(id, Stage::Running) {
            self.end_first_try(id);
            task.names.iter().for_each(|name| self.change(name, |account| account.start(now)));
            if let Some(key) = &task.one_per {
                self.compare_key(key);
            }
        }
    }

    /// Takes the permits of a task back that has ended. A repeatable task keeps the names of its limits.
    pub(in crate::state::tasks) fn on_end(&mut self, id: TaskId, is_repeatable: bool) {
        let Some((before, task)) = self.set_stage(id, Stage::Dead) else { return };
        self.leave(id, &task, before);
        task.names.iter().for_each(|name| self.change(name, |account| account.named -= 1));
        if task.rank == Rank::Begun {
            self.reserve(id, Rank::Begun, false);
        }
        self.needs.remove(&task.need);
        self.backlog -= task.weight();
        self.others += task.weight();
        if !is_repeatable {
            return self.forget(id);
        }
        self.end_first_try(id);
        if task.rank != Rank::Plain {
            self.edit(id, |task| task.rank = Rank::Plain);
        }
    }

    fn end_first_try(&mut self, id: TaskId) {
        if let Some(task) = self.tasks.get_mut(&id) {
            Arc::make_mut(task).first_try = None;
        }
    }

    /// Begins or ends the reservation of the key of a closing task, if it has one.
    pub(in crate::state::tasks) fn reserve_key(&mut self, id: TaskId, is_reserved: bool) {
        self.reserve(id, Rank::Undoing, is_reserved && !is_on(Bug::ClosesWithoutKey));
    }

    /// Returns the key of a task of the lowest rank.
    pub(in crate::state::tasks) fn plain_key(&self, id: TaskId) -> Option<&str> {
        self.tasks.get(&id).filter(|task| task.rank == Rank::Plain)?.one_per.as_deref()
    }

    /// Lets a running task reserve its key until its end. It is in no line, so its place may change.
    pub(in crate::state::tasks) fn keep_key(&mut self, id: TaskId) {
        self.edit(id, |task| task.rank = Rank::Begun);
        self.reserve(id, Rank::Begun, true);
    }

    fn reserve(&mut self, id: TaskId, rank: Rank, is_reserved: bool) {
        if let Some(key) = self.tasks.get(&id).and_then(|task| task.one_per.clone()) {
            let entry = (key.clone(), Reverse(rank), id);
            self.change_key(&key, |permits| recall::set(&mut permits.reserved, &entry, is_reserved));
        }
    }

    /// Removes a task that has ended.
    pub(in crate::state::tasks) fn forget(&mut self, id: TaskId) {
        if let Some(task) = self.tasks.remove(&id) {
            self.digest.remove(task.digest(id));
            self.others -= task.weight();
        }
    }

    /// Sets or removes a limit.
    pub(in crate::state::tasks) fn set(&mut self, name: &str, limit: Option<Limit>) {
        let bytes = LIMIT_BYTES + name.len() as u64;
        self.others -= if self.limit(name).is_some() { bytes } else { 0 };
        self.others += if limit.is_some() { bytes } else { 0 };
        let name: Arc<str> = name.into();
        self.change(&name, |account| account.set(limit));
    }

    /// Adds a limit from a snapshot image.
    pub(in crate::state::tasks) fn restore_limit(&mut self, name: &str, limit: Limit, window: Option<Window>) {
        self.set(name, Some(limit));
        let name: Arc<str> = name.into();
        self.change(&name, |account| account.window = window);
    }

    /// Returns the limit with this name, if it is set.
    pub(in crate::state::tasks) fn limit(&self, name: &str) -> Option<Limit> {
        self.accounts.get(name).and_then(|account| account.limit)
    }

    /// Returns the limit with this name, if it is set or tasks name it.
    pub(in crate::state::tasks) fn view(&self, name: &str, now: ClusterTime) -> Option<LimitView> {
        self.accounts.get(name).map(|account| account.view(name, now, self.version))
    }

    /// Returns a page of limits after this name, in the order of their names.
    pub(in crate::state::tasks) fn page(&self, after: Option<&str>, limit: u32, now: ClusterTime) -> Vec<LimitView> {
        let begin = after.map_or(Bound::Unbounded, Bound::Excluded);
        let accounts = self.accounts.range::<(Bound<&str>, Bound<&str>), str>((begin, Bound::Unbounded));
        accounts.take(page_len(limit)).map(|(name, account)| account.view(name, now, self.version)).collect()
    }

    /// Returns the limits of a task that has ended or not.
    pub(in crate::state::tasks) fn named_by(&self, id: TaskId) -> TaskLimits {
        self.tasks.get(&id).map_or_else(TaskLimits::default, |task| TaskLimits {
            names: task.names.iter().map(|name| String::from(&**name)).collect(),
            one_per: task.one_per.as_deref().map(str::to_owned),
        })
    }

    /// Returns the limits for which a task waits in line. One in a closed lane waits for a worker instead.
    pub(in crate::state::tasks) fn wait_of(&self, id: TaskId, now: ClusterTime) -> Option<LimitWait> {
        let task = self.tasks.get(&id).filter(|task| task.stage.is_waiting())?;
        let running = task.one_per.as_ref().and_then(|key| self.busy.get(key).copied().or_else(|| self.reserver(task)));
        let is_closed = task.lane(task.position(id)).is_some_and(|lane| self.lanes.is_closed(&lane));
        (running.is_some() || !is_closed).then(|| LimitWait {
            limits: task.names.iter().filter_map(|name| self.view(name, now)).collect(),
            one_per: task.one_per.as_deref().map(str::to_owned),
            running,
        })
    }

    /// Returns everything as records of a snapshot image. They come after the plans of the tasks.
    pub(in crate::state::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        let limit = |(name, account): (Arc<str>, Account)| Some(Item::Limit(name, account.limit?, account.window));
        let tasks = self.tasks.into_iter().map(|(id, task)| match task.seat {
            Some(seat) => Item::SeatedTask(id, Arc::unwrap_or_clone(task), seat),
            None => Item::LimitedTask(id, Arc::unwrap_or_clone(task)),
        });
        let claims = self.standby.claimants().into_iter().map(Item::PermitClaim);
        self.accounts.into_iter().filter_map(limit).chain(tasks).chain(claims)
    }

    /// Moves a task to a stage that needs no new seat.
    fn move_to(&mut self, id: TaskId, stage: Stage) {
        if let Some((before, task)) = self.set_stage(id, stage) {
            self.leave(id, &task, before);
            self.enter(id, &task);
        }
    }

    /// Moves a task to another stage. Returns its previous stage. The caller updates everything else.
    fn set_stage(&mut self, id: TaskId, stage: Stage) -> Option<(Stage, Arc<LimitedTask>)> {
        let before = self.tasks.get(&id)?.stage;
        let task = self.edit(id, |task| task.stage = stage)?;
        self.index(id, &task, before, false);
        self.index(id, &task, stage, true);
        if !stage.may_have_claim() {
            self.set_claim(id, false);
        }
        Some((before, task))
    }

    /// Changes the record of a task and its hash. Returns the new record.
    fn edit(&mut self, id: TaskId, change: impl FnOnce(&mut LimitedTask)) -> Option<Arc<LimitedTask>> {
        let task = self.tasks.get_mut(&id)?;
        self.digest.remove(task.digest(id));
        change(Arc::make_mut(task));
        self.digest.add(task.digest(id));
        Some(task.clone())
    }

    /// Applies the effects of the stage of a task.
    fn enter(&mut self, id: TaskId, task: &LimitedTask) {
        match task.stage {
            Stage::Planned | Stage::Dead | Stage::Paused => {}
            Stage::Later(time) => drop(self.later.insert((time, id))),
            Stage::InLine | Stage::Parked | Stage::Behind(_) | Stage::Collecting => self.stand(id, task),
            Stage::Standby => self.set_standby(id, task, true),
            Stage::Admitted | Stage::Running => self.take(id, task),
        }
    }

    /// Undoes the effects of a stage that a task has left.
    fn leave(&mut self, id: TaskId, task: &LimitedTask, before: Stage) {
        match before {
            Stage::Planned | Stage::Dead | Stage::Paused => {}
            Stage::Later(time) => drop(self.later.remove(&(time, id))),
            Stage::InLine | Stage::Parked | Stage::Behind(_) | Stage::Collecting => self.step_out(id, task),
            Stage::Standby => self.set_standby(id, task, false),
            Stage::Admitted | Stage::Running => {
                let queued = u64::from(before == Stage::Admitted);
                for name in &task.names {
                    self.change(name, |account| {
                        account.taken -= u64::from(!is_on(Bug::KeepsPermits));
                        account.queued -= queued;
                    });
                }
                self.set_busy(id, task, false);
            }
        }
    }

    /// Takes the key of a task, or gives it back.
    fn set_busy(&mut self, id: TaskId, task: &LimitedTask, is_busy: bool) {
        let Some(key) = &task.one_per else { return };
        self.change_key(key, |permits| {
            if is_busy {
                permits.busy.insert(key.clone(), id);
            } else {
                permits.busy.remove(key);
            }
        });
    }

    /// Takes the permits of a task that is admitted or runs.
    fn take(&mut self, id: TaskId, task: &LimitedTask) {
        self.set_busy(id, task, true);
        let queued = u64::from(task.stage == Stage::Admitted);
        for name in &task.names {
            self.change(name, |account| {
                account.taken += 1;
                account.queued += queued;
            });
        }
    }

    /// Puts a task in line.
    fn stand(&mut self, id: TaskId, task: &LimitedTask) {
        self.note_turn(id, task, true);
        let place = task.place(id);
        match &task.one_per {
            Some(key) => self.change_key(key, |permits| drop(permits.keyed.insert((key.clone(), place)))),
            None => self.set_waiting(task.position(id), true),
        }
    }

    /// Takes a task out of the line.
    fn step_out(&mut self, id: TaskId, task: &LimitedTask) {
        self.note_turn(id, task, false);
        let place = task.place(id);
        match &task.one_per {
            Some(key) => self.change_key(key, |permits| drop(permits.keyed.remove(&(key.clone(), place)))),
            None => self.set_waiting(task.position(id), false),
        }
    }

    /// Changes the tasks of a key, and lets the right one stand in the lines of its limits.
    fn change_key(&mut self, key: &Arc<str>, change: impl FnOnce(&mut Self)) {
        let before = self.candidate(key);
        change(self);
        let after = self.candidate(key);
        if before != after {
            before.into_iter().for_each(|place| self.set_waiting(place, false));
            after.into_iter().for_each(|place| self.set_waiting(place, true));
        }
        self.compare_key(key);
    }

    /// Returns the task that may run next for a key, if none runs.
    fn candidate(&self, key: &Arc<str>) -> Option<Position> {
        if self.busy.contains_key(key) && !is_on(Bug::SharesKeys) {
            return None;
        }
        let (_, id) = first_of_key(&self.keyed, key)?;
        self.tasks.get(&id).filter(|task| self.reserver(task).is_none()).map(|task| task.position(id))
    }

    /// Returns a task whose reservation keeps this one from its key.
    fn reserver(&self, task: &LimitedTask) -> Option<TaskId> {
        let key = task.one_per.as_ref()?;
        let (found, Reverse(rank), id) = self.reserved.get_next(&(key.clone(), Reverse(Rank::Undoing), TaskId(0)))?;
        (found == key && task.rank < *rank).then_some(*id)
    }

    fn join_lines(&mut self, place: Position) {
        let Some(task) = self.tasks.get(&place.task).filter(|task| task.stage != Stage::Parked).cloned() else {
            return;
        };
        for name in task.lines() {
            let passed = first(&self.lines, name).filter(|next| place < *next);
            self.lines.insert((name.clone(), place));
            passed.into_iter().for_each(|next| self.review(next));
            self.compare_line(name);
        }
        self.review(place);
    }

    fn leave_lines(&mut self, place: Position) {
        self.ready.remove(&place);
        self.stalled.remove(&place);
        let Some(task) = self.tasks.get(&place.task).cloned() else { return };
        for name in &task.names {
            self.lines.remove(&(name.clone(), place));
        }
        task.names.iter().for_each(|name| self.review_first(name));
    }

    /// Changes a limit or its counts, and then finds out if the first task in its line is ready.
    fn change(&mut self, name: &Arc<str>, change: impl FnOnce(&mut Account)) {
        let known = self.accounts.remove_with_key(name);
        let (name, mut account) = known.unwrap_or_else(|| (name.clone(), Account::default()));
        self.digest.remove(account.digest(&name));
        if let Some(end) = account.renewal() {
            self.used_up.remove(&(end, name.clone()));
        }
        change(&mut account);
        self.digest.add(account.digest(&name));
        if let Some(end) = account.renewal() {
            self.used_up.insert((end, name.clone()));
        }
        if account != Account::default() {
            self.accounts.insert(name.clone(), account);
        }
        self.review_first(&name);
    }

    fn review_first(&mut self, name: &Arc<str>) {
        if let Some(place) = first(&self.lines, name) {
            self.review(place);
        }
        self.compare_line(name);
    }

    /// Finds out if a task in the lines of its limits may take its permits.
    fn review(&mut self, place: Position) {
        let Some(task) = self.tasks.get(&place.task) else { return };
        let free = task.names.iter().filter(|name| self.is_free_for(name, place)).count();
        let is_ready = free == task.names.len();
        recall::set(&mut self.ready, &place, is_ready);
        recall::set(&mut self.stalled, &place, free > 0 && !is_ready && task.stage != Stage::Collecting);
    }

    fn is_free_for(&self, name: &Arc<str>, place: Position) -> bool {
        first(&self.lines, name) == Some(place) && self.accounts.get(name).is_none_or(Account::has_room)
    }
}

/// Returns the tasks of one limit in an index, in the order of its line.
fn line(index: &OrdSet<(Arc<str>, Position)>, name: &Arc<str>) -> impl DoubleEndedIterator<Item = Position> {
    let all = (name.clone(), Position::before(i32::MAX))..=(name.clone(), Position::after(i32::MIN));
    index.range(all).map(|(_, place)| *place)
}

/// Returns the first task in one of the lines.
fn first<L: Clone + Ord>(lines: &OrdSet<(L, Position)>, line: &L) -> Option<Position> {
    let begin = (line.clone(), Position::before(i32::MAX));
    lines.get_next(&begin).filter(|(found, _)| found == line).map(|(_, position)| *position)
}

/// Returns the first of the tasks in line with a key.
fn first_of_key(keyed: &OrdSet<(Arc<str>, Place)>, key: &Arc<str>) -> Option<Place> {
    let begin = (key.clone(), (Reverse((Rank::Undoing, i32::MAX)), TaskId(0)));
    keyed.get_next(&begin).filter(|(found, _)| found == key).map(|(_, place)| *place)
}
