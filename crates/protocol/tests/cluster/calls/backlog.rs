//! Large backlogs: submissions of many tasks that wait for long, purges of waiting tasks, and changes of the quota.
//!
//! Most of these tasks are **parked**: no worker can run them, so they wait until an operator removes them. The others
//! wait behind each other.
//!
//! # Invariants
//!
//! * Tasks are parked only in clusters that can purge them.
//! * When the faults have ended, an operator removes all parked tasks, and nothing else.

use std::time::Duration;

use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::{ClusterTime, TaskId};
use tenure_state::bounds::{Quota, fitting};
use tenure_state::dice::Dice;
use tenure_state::{Operation, Purge, Query, TaskFilter, TaskRange, TaskSpec, TaskView};

use crate::calls::work::{History, Kind, value};
use crate::checks::check::Verdict;
use crate::checks::oracle::{Oracle, token};
use crate::host::KINDS;
use crate::load::Backlog;
use crate::options::SECOND;
use crate::world::World;

/// A call with its number and its time limit.
type Call = (u64, CallWork, Duration);

/// The kinds of parked tasks. Every node runs the first one, but has none of the labels that these tasks need. No node
/// runs the second one.
pub const PARKED: [&str; 2] = ["rare", "unknown"];

impl World {
    /// Draws a call about the backlog, if the seed has one and its turn has come.
    pub fn draw_backlog(&mut self, at: usize) -> Option<Call> {
        let load = self.options.backlog?;
        let Self { dice, history, check, time, options, .. } = self;
        // Before the first entry, the oracle knows no state with which it could compare the response to a stale read.
        if check.oracle.rooms.is_empty() || !dice.happens(load.calls) {
            return None;
        }
        let (who, oracle) = ((at, *time), &check.oracle);
        let has_place = oracle.tasks.len() < TASKS_MAX;
        // Zones without a node would keep their tasks forever.
        let zones = if options.roster > 0 { 0 } else { options.nodes.min(2) as u64 };
        Some(match dice.between(0, 99) {
            0..40 if has_place => history.burst(who, load, zones, oracle, dice),
            40..55 => {
                let (mebibytes, call) = (dice.pick(&[64, 64, 100, 512]), history.number());
                history.expect_answer(call, who, Kind::Quota);
                (call, CallWork::Write(Operation::SetQuota(Quota(mebibytes << 20))), Duration::from_secs(2))
            }
            55..70 => history.find(who, oracle, dice),
            _ => history.draw_purge(who, oracle, dice),
        })
    }

    /// Makes a call and waits for its response. Returns false if there was none in time.
    pub(crate) fn is_served(&mut self, at: usize, (call, work, timeout): Call) -> Result<bool, String> {
        self.call(at, call, work, timeout);
        let until = self.time + timeout.as_nanos() as u64 + 2 * SECOND;
        let is_over = self.run_while(until, |world| !world.history.is_pending(call))?;
        Ok(is_over && !self.history.is_given_up(call))
    }

    /// Submits large tasks until the cluster is full. The calls after this one show that it refuses only tasks.
    pub fn fill_the_cluster(&mut self, at: usize) -> Verdict {
        if !self.options.backlog.is_some_and(|load| load.fills) {
            return Ok(());
        }
        let call = self.history.number();
        self.history.expect_answer(call, (at, self.time), Kind::Quota);
        let least = CallWork::Write(Operation::SetQuota(Quota(64 << 20)));
        if !self.is_served(at, (call, least, Duration::from_secs(5)))? {
            return Err("I11 a quota was not set".into());
        }
        for _ in 0..100 {
            let specs = |call| vec![parked(call, 0, LARGE, &mut Dice(call))];
            let (call, work, _) = self.history.submission((at, self.time), specs);
            let known = self.check.oracle.tasks.len();
            let is_served = self.is_served(at, (call, work, Duration::from_millis(700)))?;
            // If ended tasks take the last room, the refusal is a response.
            if !is_served || self.check.oracle.tasks.len() == known {
                self.is_filled = true;
                return Ok(());
            }
        }
        Err("I10 a cluster takes tasks beyond its quota".into())
    }

    /// Removes all parked tasks, like an operator who knows their kinds.
    pub fn purge_the_parked(&mut self, at: usize) -> Verdict {
        if self.check.oracle.parked == 0 {
            return Ok(());
        }
        for kind in PARKED {
            self.history.purges = vec![of_kind(kind)];
            while let Some(purge) = self.history.purges.pop() {
                let call = self.history.purge((at, self.time), purge);
                if !self.is_served(at, call)? {
                    return Err("I11 a purge was not served".into());
                }
            }
        }
        Ok(())
    }

    /// Checks that the cluster takes new tasks as soon as the records of the purged ones have expired (I11).
    pub fn tasks_are_taken_again(&mut self, at: usize) -> Verdict {
        if self.options.backlog.is_none() {
            return Ok(());
        }
        let specs = |call| vec![TaskSpec::new(KINDS[0], value(call, 0))];
        let (call, work, _) = self.history.submission((at, self.time), specs);
        if self.is_served(at, (call, work, Duration::from_secs(25)))? {
            return Ok(());
        }
        let room = self.check.oracle.rooms.last();
        Err(format!(
            "I11 a task was not taken, with {} bytes of others waiting and {room:?}",
            self.check.oracle.waiting
        ))
    }
}

impl History {
    /// Registers a submission. `specs` returns its tasks for the number of the call.
    pub(crate) fn submission(&mut self, who: (usize, u64), specs: impl FnOnce(u64) -> Vec<TaskSpec>) -> Call {
        let call = self.number();
        let specs = specs(call);
        let tokens = specs.iter().map(|spec| token(&spec.payload)).collect();
        let deliveries = specs.iter().map(|spec| spec.delivery).collect();
        self.expect_answer(call, who, Kind::Submit { tokens, deliveries, is_once: false });
        (call, CallWork::Write(Operation::Submit(specs)), Duration::from_secs(2))
    }

    /// Draws a submission of many tasks.
    fn burst(&mut self, who: (usize, u64), load: Backlog, zones: u64, oracle: &Oracle, dice: &mut Dice) -> Call {
        let can_run = oracle.unfinished - oracle.parked < RUNNABLE_MAX;
        let is_large = load.fills && dice.happens(600);
        let count = if is_large { 4 } else { dice.between(load.burst / 10, load.burst) };
        let size = if is_large { LARGE / 4 } else { dice.pick(&[0, 0, 300, 5_000]) };
        self.submission(who, |call| {
            let mut specs = Vec::new();
            for place in 0..count {
                if !can_run || dice.happens(900) {
                    specs.push(parked(call, place, size, dice));
                    continue;
                }
                let mut spec = TaskSpec::new(dice.pick(&[KINDS[0], KINDS[0], KINDS[1]]), value(call, place));
                (spec.priority, spec.backoff) = (dice.between(0, 4) as i32 - 2, Duration::from_millis(10));
                if zones > 0 && dice.happens(300) {
                    spec.needs.insert("zone".into(), dice.between(0, zones - 1).to_string());
                }
                specs.push(spec);
            }
            specs.truncate(fitting(&specs));
            specs
        })
    }

    /// Draws a purge with conditions, or continues one that has visited only a part of the tasks.
    fn draw_purge(&mut self, who: (usize, u64), oracle: &Oracle, dice: &mut Dice) -> Call {
        let last = oracle.tasks.len() as u64;
        let late = last.saturating_sub(dice.between(0, 2_000));
        let purge = self.purges.pop().unwrap_or_else(|| Purge {
            filter: draw_filter(oracle, dice),
            after: TaskId(dice.pick(&[0, 0, late])),
            before: dice.happens(200).then(|| TaskId(dice.between(0, last + 1))),
            reason: String::new(),
        });
        self.purge(who, purge)
    }

    /// Registers a purge under a reason of its own, which distinguishes its tasks from other tasks.
    fn purge(&mut self, who: (usize, u64), purge: Purge) -> Call {
        let call = self.number();
        let purge = Purge { reason: format!("purge {call}"), ..purge };
        self.expect_answer(call, who, Kind::Purge(purge.clone()));
        (call, CallWork::Write(Operation::Purge(purge)), Duration::from_secs(10))
    }

    /// Draws a search for tasks, or a request about the room for more.
    fn find(&mut self, who: (usize, u64), oracle: &Oracle, dice: &mut Dice) -> Call {
        let call = self.number();
        let consistency = dice.pick(&[Consistency::Stale, Consistency::Linearizable]);
        let place = TaskId(dice.between(0, oracle.tasks.len() as u64));
        let range = dice.pick(&[TaskRange::After(place), TaskRange::Before(Some(place)), TaskRange::Before(None)]);
        let (kind, query) = if dice.happens(500) {
            (Kind::Room, Query::Room)
        } else {
            let filter = draw_filter(oracle, dice);
            (Kind::Find(filter.clone(), range), Query::FindTasks { filter, range, limit: 50 })
        };
        self.expect_answer(call, who, kind);
        (call, CallWork::Read(query, consistency), Duration::from_secs(2))
    }

    /// Checks that a purge tells the number of tasks that it has removed, and plans its continuation.
    pub fn judge_purge(&mut self, purge: Purge, count: u64, next: Option<TaskId>, oracle: &Oracle) -> Verdict {
        let removed = oracle.purged.get(&purge.reason).copied();
        if removed != Some(count) {
            return Err(format!("I4 a purge told that it removed {count} tasks, and removed {removed:?}"));
        }
        if let Some(next) = next {
            self.purges.push(Purge { after: next, ..purge });
        }
        Ok(())
    }
}

/// Checks that the found tasks meet the conditions and are in order.
pub fn judge_found(filter: &TaskFilter, range: TaskRange, tasks: &[TaskView]) -> Verdict {
    let is_in_order = tasks.is_sorted_by(|one, other| match range {
        TaskRange::After(_) => one.id < other.id,
        TaskRange::Before(_) => one.id > other.id,
    });
    let is_in_range = |id| match range {
        TaskRange::After(after) => id > after,
        TaskRange::Before(before) => before.is_none_or(|before| id < before),
    };
    let is_meant = |task: &TaskView| {
        is_in_range(task.id)
            && filter.kind.as_ref().is_none_or(|kind| *kind == task.kind)
            && (filter.stages.is_empty() || filter.stages.contains(&task.state.stage()))
    };
    match tasks.iter().find(|task| !is_meant(task)) {
        None if is_in_order => Ok(()),
        found => Err(format!("I3 a search for {filter:?} in {range:?} found {found:?}, in order: {is_in_order}")),
    }
}

/// Returns a task that no worker can run, with an input of this many additional bytes.
fn parked(call: u64, place: u64, size: usize, dice: &mut Dice) -> TaskSpec {
    let mut payload = value(call, place).to_vec();
    payload.resize(payload.len() + size, 7);
    let kind = dice.pick(&PARKED);
    let mut spec = TaskSpec::new(kind, payload);
    spec.priority = dice.between(0, 4) as i32 - 2;
    if kind == PARKED[0] {
        spec.needs.insert("rack".into(), format!("r{}", dice.between(0, 99)));
    }
    spec
}

fn draw_filter(oracle: &Oracle, dice: &mut Dice) -> TaskFilter {
    let kind = dice.pick(&[None, Some(PARKED[0]), Some(PARKED[0]), Some(PARKED[1]), Some(KINDS[0])]);
    let ago_ms = dice.between(0, 20_000);
    let since = dice.happens(300).then(|| ClusterTime(oracle.state.time().0.saturating_sub(ago_ms)));
    TaskFilter { stages: Vec::new(), kind: kind.map(str::to_owned), since }
}

fn of_kind(kind: &str) -> Purge {
    let filter = TaskFilter { kind: Some(kind.to_owned()), ..TaskFilter::default() };
    Purge { filter, after: TaskId(0), before: None, reason: String::new() }
}

/// The number of tasks from which on clients submit no more bursts. More would take much of the time of all runs.
const TASKS_MAX: usize = 6_000;

/// The number of tasks that workers can run, and from which on all others are parked.
const RUNNABLE_MAX: usize = 150;

/// Size of the input of a large task, in bytes.
const LARGE: usize = 1_000_000;
