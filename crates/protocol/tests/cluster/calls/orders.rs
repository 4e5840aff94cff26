//! Orders of operators about tasks: limits, paused and draining kinds, and drained workers.
//!
//! The oracle checks them by the commands and the changes of the log. It keeps its own record of the orders in force,
//! and of the tasks that have permits.
//!
//! # Invariants
//!
//! * When the faults have ended, operators resume everything. They also set limits that let tasks pass one by one, so a
//!   permit that was lost holds up some tasks forever.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_protocol::client::CallWork;
use tenure_protocol::{Attempt, ClusterTime, Epoch, NodeId, SessionId, TaskId};
use tenure_state::dice::Dice;
use tenure_state::{
    Answer, ClusterChange, Command, KindPause, Limit, LimitOperation, LiveTask, MasterCommand, Operation,
    PauseOperation, Rate, TaskLimits, TaskPlan, TaskSpec, TaskState,
};

use crate::calls::work::value;
use crate::checks::check::Verdict;
use crate::checks::oracle::Oracle;
use crate::host::KINDS;
use crate::world::World;

/// A call with its number and its time limit.
type Call = (u64, CallWork, Duration);

/// The orders in force, and the permits of tasks.
#[derive(Default)]
pub struct Orders {
    limits: BTreeMap<String, Limit>,
    /// For each limit with a rate, the end of the present window and the number of starts in it.
    windows: BTreeMap<String, (ClusterTime, usize)>,
    /// The tasks that have their permits. The value is true if an attempt was granted since then.
    permits: BTreeMap<TaskId, bool>,
    /// The tasks that were passed over. Their grants take the permits.
    on_standby: BTreeSet<TaskId>,
    /// The tasks that were sent from there back to their lines, and have not started since.
    refused: BTreeSet<TaskId>,
    /// The number of grants under limits.
    pub starts: u64,
    kinds: BTreeMap<String, KindPause>,
    workers: BTreeSet<NodeId>,
}

impl World {
    /// Draws an order. Tasks follow a new pause immediately, because the master may grant them before it knows of the
    /// pause.
    pub fn draw_order(&mut self, at: usize, is_full: bool) -> Call {
        let who = (at, self.time);
        if self.dice.happens(400) {
            return self.history.order(who, Operation::Limit(draw_limit(&mut self.dice)));
        }
        if let Some(resume) = self.check.oracle.orders.to_resume().pop() {
            return self.history.order(who, Operation::Pause(resume));
        }
        let kind = self.dice.pick(&[KINDS[0], KINDS[1]]);
        let worker = self.dice.between(0, self.options.nodes as u64 - 1) as usize;
        let pause = match self.dice.between(0, 2) {
            0 => PauseOperation::PauseKind(kind.to_owned()),
            1 => PauseOperation::DrainKind(kind.to_owned()),
            _ => PauseOperation::DrainWorker(self.hosts[worker].id),
        };
        let (call, work, timeout) = self.history.order(who, Operation::Pause(pause));
        if is_full {
            return (call, work, timeout);
        }
        self.call(at, call, work, timeout);
        self.history.submission(who, |call| {
            let backoff = Duration::from_millis(10);
            (0..3).map(|place| TaskSpec { backoff, ..TaskSpec::new(kind, value(call, place)) }).collect()
        })
    }

    /// Ends all pauses.
    pub fn resume_everything(&mut self, at: usize) -> Verdict {
        let (orders, jobs) = (self.check.oracle.orders.to_resume(), self.check.oracle.jobs.to_resume());
        for resume in orders.into_iter().map(Operation::Pause).chain(jobs) {
            let call = self.history.order((at, self.time), resume);
            if !self.is_served(at, call)? {
                return Err("I11 an order to resume was not taken".into());
            }
        }
        Ok(())
    }

    /// Sets limits that let tasks pass one by one, and submits tasks that name them. There are more tasks than may
    /// start in one window. They end only if all permits come back and each window ends.
    pub fn let_tasks_pass_one_by_one(&mut self, at: usize) -> Verdict {
        if self.options.plans == 0 {
            return Ok(());
        }
        let limit = Limit { at_once: Some(1), rate: Some(Rate { starts: 3, per: Duration::from_secs(1) }) };
        for name in LIMITS {
            let set = LimitOperation::Set { name: name.to_owned(), limit };
            let call = self.history.order((at, self.time), Operation::Limit(set));
            if !self.is_served(at, call)? {
                return Err("I11 a limit was not set".into());
            }
        }
        let call = self.history.number();
        let tasks = (0..5).map(|place| TaskSpec::new(KINDS[0], value(call, place))).collect();
        let limits = TaskLimits { names: LIMITS.map(str::to_owned).into(), one_per: None };
        let plan = TaskPlan { limits, ..TaskPlan::default() };
        let plans = (0..5).map(|place| (place, plan.clone())).collect();
        let (call, work, _) = self.history.submit_planned(call, (at, self.time), tasks, plans);
        // A large backlog may still leave no room for some seconds.
        if self.is_served(at, (call, work, Duration::from_secs(25)))? {
            return Ok(());
        }
        Err("I11 tasks that name limits were not taken".into())
    }
}

impl Orders {
    /// Returns true if a limit is set, so that new tasks may name it.
    pub fn has_limit(&self, name: &str) -> bool {
        self.limits.contains_key(name)
    }

    /// Returns the operations that end all pauses.
    fn to_resume(&self) -> Vec<PauseOperation> {
        let kinds = self.kinds.keys().cloned().map(PauseOperation::ResumeKind);
        kinds.chain(self.workers.iter().copied().map(PauseOperation::ResumeWorker)).collect()
    }

    /// Records an order that was executed.
    fn adopt(&mut self, operation: &Operation) {
        match operation {
            Operation::Limit(LimitOperation::Set { name, limit }) => {
                let per = |limit: &Limit| limit.rate.map(|rate| rate.per);
                // Another time begins with the next start.
                if self.limits.get(name).and_then(per) != per(limit) {
                    self.windows.remove(name);
                }
                self.limits.insert(name.clone(), *limit);
            }
            Operation::Limit(LimitOperation::Remove(name)) => {
                self.limits.remove(name);
                self.windows.remove(name);
            }
            Operation::Pause(PauseOperation::PauseKind(kind)) => {
                self.kinds.insert(kind.clone(), KindPause::Paused);
            }
            Operation::Pause(PauseOperation::DrainKind(kind)) => {
                self.kinds.insert(kind.clone(), KindPause::Draining);
            }
            Operation::Pause(PauseOperation::ResumeKind(kind)) => {
                self.kinds.remove(kind);
            }
            Operation::Pause(PauseOperation::DrainWorker(node)) => {
                self.workers.insert(*node);
            }
            Operation::Pause(PauseOperation::ResumeWorker(node)) => {
                self.workers.remove(node);
            }
            _ => {}
        }
    }

    /// Returns true if a task may have missed a start, so that its limits keep a permit for it.
    pub fn may_claim(&self, id: TaskId, limits: &TaskLimits) -> bool {
        limits.names.len() > 1 || self.refused.contains(&id)
    }

    /// Returns true if a limit allows one more permit. `taken` tasks have one, and `queued` of them have not started.
    pub fn has_room(&self, name: &str, taken: usize, queued: usize, now: ClusterTime) -> bool {
        let Some(limit) = self.limits.get(name) else { return true };
        let starts = self.windows.get(name).filter(|(end, _)| now < *end).map_or(0, |(_, starts)| *starts);
        limit.at_once.is_none_or(|most| taken < most as usize)
            && limit.rate.is_none_or(|rate| queued + starts < rate.starts as usize)
    }

    /// Counts a start for the rate of a limit.
    fn count_start(&mut self, name: &str, now: ClusterTime) {
        let Some(rate) = self.limits.get(name).and_then(|limit| limit.rate) else { return };
        let window = self.windows.entry(name.to_owned()).or_default();
        if now >= window.0 {
            *window = (now + rate.per, 0);
        }
        window.1 += 1;
    }
}

impl Oracle {
    /// Follows the orders of operators, and checks that grants and submissions obey them. `is_repeated` is true if the
    /// command was executed before.
    pub fn follow_orders(
        &mut self,
        command: &Command,
        answer: &Answer,
        changes: &[ClusterChange],
        is_repeated: bool,
    ) -> Verdict {
        let mut is_submission = matches!(command, Command::Ticks(_));
        if let Command::Client { operation, .. } = command {
            is_submission = matches!(
                operation,
                Operation::Submit(_)
                    | Operation::SubmitPlanned { .. }
                    | Operation::SubmitWith { .. }
                    | Operation::Replay(_)
                    | Operation::Schedule(_)
            );
            if *answer == Answer::Ok && !is_repeated {
                self.orders.adopt(operation);
            }
            if let (Some(submission), Answer::Submitted(tasks)) = (operation.submission(), answer)
                && self.state.rules().refuses_unknown_limits()
                && !is_repeated
                && tasks.iter().any(|task| task.fresh)
                && let Some(name) = submission
                    .plans
                    .values()
                    .flat_map(|plan| &plan.limits.names)
                    .find(|name| !self.orders.has_limit(name))
            {
                return Err(format!("D63 a task was recorded with the limit {name}, which is not set"));
            }
        }
        if let Command::Master(MasterCommand::PassOver { task }) = command
            && self.state.is_on_standby(*task)
        {
            self.orders.permits.remove(task);
            self.orders.on_standby.insert(*task);
        }
        for change in changes {
            match change {
                // Undo tasks are accepted always.
                ClusterChange::Submitted(id) if is_submission => {
                    let kind = &self.tasks[id.0 as usize - 1].kind;
                    if self.orders.kinds.get(kind) == Some(&KindPause::Draining) {
                        return Err(format!("I4 {id} was accepted, although `{kind}` is draining"));
                    }
                }
                // Only its depth has changed.
                ClusterChange::Due(id) if self.state.is_on_standby(*id) => {}
                ClusterChange::Due(id) => self.take_permits(*id)?,
                ClusterChange::Readmitted(task) => self.take_permits(task.id)?,
                ClusterChange::HeldBack(id) if self.orders.on_standby.contains(id) => {
                    self.orders.refused.insert(*id);
                }
                ClusterChange::Assigned(task) => self.starts_as_ordered(task)?,
                &ClusterChange::Pending { attempt: Attempt { task, .. }, .. } | &ClusterChange::Ended { task, .. }
                    if !self.stopping.contains_key(&task) =>
                {
                    self.orders.permits.remove(&task);
                }
                ClusterChange::Stopped { task, .. } => {
                    let is_over = self.tasks[task.0 as usize - 1].live.is_none() && !self.stopping.contains_key(task);
                    if is_over && self.orders.permits.get(task) == Some(&true) {
                        self.orders.permits.remove(task);
                    }
                }
                _ => {}
            }
        }
        // A later entry may admit a recalled task again, and its state would then hide the recall.
        self.follow_recalls();
        Ok(())
    }

    /// Takes the permits from tasks that have lost them before a worker had them: a task with a higher priority needed
    /// one, their kind was paused, or no worker could run them.
    fn follow_recalls(&mut self) {
        let state = &self.state;
        let waits = |id: &TaskId| matches!(state.task_state(*id), Some(TaskState::Pending { .. }));
        self.orders.permits.retain(|id, has_started| *has_started || !waits(id) || state.is_queued(*id));
    }

    /// Checks that all limits of a task allow it to take its permits (D13).
    fn take_permits(&mut self, id: TaskId) -> Verdict {
        self.follow_recalls();
        // It may have lost its permits in this entry, and got them again.
        self.orders.permits.remove(&id);
        self.orders.on_standby.remove(&id);
        let Some(limits) = self.limits_of(id) else { return Ok(()) };
        for name in &limits.names {
            let (mut taken, mut queued) = (0, 0);
            for (other, has_started) in &self.orders.permits {
                if self.limits_of(*other).is_some_and(|limits| limits.names.contains(name)) {
                    taken += 1;
                    queued += usize::from(!has_started);
                }
            }
            if !self.orders.has_room(name, taken, queued, self.state.time()) {
                let limit = self.orders.limits.get(name);
                return Err(format!("D13 {id} got a permit of `{name}`, and {taken} tasks have one: {limit:?}"));
            }
        }
        self.orders.permits.insert(id, false);
        Ok(())
    }

    /// Returns true for the session of an external worker that continues when its node is drained, because it can move.
    fn is_spared_by_drains(&self, session: SessionId) -> bool {
        let workers = self.state.master_view(Epoch(0)).nodes;
        let outside = workers.iter().find(|worker| worker.session == session).and_then(|it| it.outside.as_ref());
        outside.is_some_and(|it| it.program.can_move)
    }

    /// Checks that an attempt is granted only with permits (D13), for no paused kind and to no drained worker.
    fn starts_as_ordered(&mut self, task: &LiveTask) -> Verdict {
        let (id, kind) = (task.id, &task.spec.kind);
        if self.orders.kinds.get(kind) == Some(&KindPause::Paused) {
            return Err(format!("I5 {id} got an attempt, although `{kind}` is paused"));
        }
        if let Some(grant) = task.assigned.filter(|grant| self.orders.workers.contains(&grant.node))
            && !self.is_spared_by_drains(grant.session)
        {
            return Err(format!("I5 {id} got an attempt on {}, whose worker is drained", grant.node));
        }
        let Some(names) = self.limits_of(id).map(|limits| limits.names.clone()) else { return Ok(()) };
        if self.orders.on_standby.contains(&id) {
            self.take_permits(id)?;
        }
        if self.orders.permits.insert(id, true).is_none() {
            return Err(format!("D13 {id} got an attempt without its permits"));
        }
        self.orders.refused.remove(&id);
        self.orders.starts += 1;
        let now = self.state.time();
        names.iter().for_each(|name| self.orders.count_start(name, now));
        Ok(())
    }

    /// Returns the number of running and stopping attempts that name a limit.
    pub fn attempts_under(&self, name: &str) -> usize {
        let started = self.orders.permits.iter().filter(|(_, has_started)| **has_started);
        started.filter(|(id, _)| self.limits_of(**id).is_some_and(|limits| limits.names.contains(name))).count()
    }

    /// Returns the limits that a task names, if it names some.
    pub fn limits_of(&self, id: TaskId) -> Option<&TaskLimits> {
        let plan = self.tasks.get(id.0 as usize - 1)?.plan.as_ref()?;
        Some(&plan.limits).filter(|limits| !limits.is_empty())
    }
}

/// Draws a new limit, a change of one, or its end.
fn draw_limit(dice: &mut Dice) -> LimitOperation {
    let name = dice.pick(&LIMITS).to_owned();
    if dice.happens(250) {
        return LimitOperation::Remove(name);
    }
    let per = |starts, seconds| Some(Rate { starts, per: Duration::from_secs(seconds) });
    let rate = dice.pick(&[None, per(3, 1), per(10, 1), per(10, 3)]);
    let at_once = dice.pick(&[None, Some(1), Some(2), Some(5)]);
    // A limit without both is refused.
    let at_once = if rate.is_none() { at_once.or(Some(3)) } else { at_once };
    LimitOperation::Set { name, limit: Limit { at_once, rate } }
}

/// The limits that some tasks name.
pub const LIMITS: [&str; 2] = ["few", "rare"];
