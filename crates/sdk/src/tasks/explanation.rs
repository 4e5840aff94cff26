//! Explanations of tasks: why a task waits, and why it ran more than once.
//!
//! `ExplanationFacts::read` collects the facts from the cluster, and `explanation` turns them into sentences without
//! any further request. For a waiting task, `add_waits` goes through everything that can hold the task back.
//!
//! The result is what `tenure explain` prints. It has two lists of sentences: `reasons` explains the task's
//! present state, and `repeats` has one item for each attempt that ended without a result. The module `placement` adds
//! the reasons that concern workers, and `steps` the reasons that concern workflows.

mod placement;
mod steps;

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::SignedDuration;
use tenure_api::text::{counted, quoted};
use tenure_api::types::{Budget, Explanation, Placement, Reason, ReasonCode, short};
use tenure_protocol::waits::TaskWait;
use tenure_protocol::{ClusterTime, NodeId, TaskId};
use tenure_state::{
    HistoryEvent, HistoryLine, KindPause, Limit, LimitView, LimitWait, PauseView, PlanView, Query, Rate, ReleaseCause,
    Runner, StoppingAttempt, TaskDetails, TaskState, TaskView, WorkerView,
};

pub use self::placement::{closest_first, needs_operator, place_names, shortage};
use self::steps::StepFacts;
pub use self::steps::paused_at;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::tasks::{details, held_tasks, outside};

/// # Explaining the state of a task
impl Client {
    /// Explains in plain language why a task is in its current state and, if it has had several attempts, why. If the
    /// cluster has no master, the explanation says so and is based on the data of a single node.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if there is no such task; see [`Error`].
    pub async fn explain_task(&self, task: TaskId) -> Result<Explanation, Error> {
        Ok(ExplanationFacts::read(self, task).await?.explanation())
    }

    /// Returns the exact reasons why a task is waiting, each with the number of workers that it applies to. Returns
    /// `None` if the task is not waiting.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if there is no such task; see [`Error`].
    pub async fn explain_placement(&self, task: TaskId) -> Result<Option<Placement>, Error> {
        Ok(ExplanationFacts::read(self, task).await?.placement())
    }
}

/// The facts on which the explanation of one task is based.
#[derive(Clone, Debug)]
pub struct ExplanationFacts {
    pub(crate) task: TaskView,
    pub(crate) details: TaskDetails,
    /// The task types and the workers for which no attempts start.
    pub(crate) pauses: PauseView,
    /// The nodes that have a session. If the task is waiting, the list also has the external workers, after the nodes.
    pub(crate) nodes: Vec<WorkerView>,
    /// The master's reasons why no worker has the task, if it has given them. `read_answer` sets this field.
    answer: Option<TaskWait>,
    /// The task's steps and children, if it waits for children, is closing, or has ended without a result.
    steps: StepFacts,
    pub(crate) now: ClusterTime,
    /// The names of nodes, for display.
    pub names: BTreeMap<NodeId, String>,
    /// `None` if the cluster has a master. Otherwise the reason why it has none, which is empty if it is unknown.
    pub unled: Option<String>,
}

impl ExplanationFacts {
    /// Reads the facts from the cluster, or from one node if there is no master.
    pub async fn read(client: &Client, task: TaskId) -> Result<Self, Error> {
        let client = client.clone().timeout(client.call_timeout().min(TIMEOUT));
        let facts = Self::read_from(&client, task).await;
        match facts {
            Err(Error::NoQuorum { .. }) => {
                Ok(Self { unled: Some(String::new()), ..Self::read_from(&client.stale(), task).await? })
            }
            facts => facts,
        }
    }

    async fn read_from(client: &Client, task: TaskId) -> Result<Self, Error> {
        let (view, details) = details::with_view(client, task).await?;
        let mut pauses: PauseView = client.read_as(Query::Pauses).await?;
        let is_pending = matches!(view.state, TaskState::Pending { .. });
        // A waiting task needs the external workers, too. `beside_nodes` also adds the drained ones to `pauses`.
        let nodes = if is_pending {
            outside::beside_nodes(client, &mut pauses).await?
        } else {
            client.read(Query::Nodes).await?.try_into()?
        };
        let names = nodes.iter().map(|node| (node.node, node.offer.label.clone())).collect();
        let now = client.status().await?.time;
        let steps = StepFacts::default();
        let mut facts = Self { task: view, details, pauses, nodes, answer: None, steps, now, names, unled: None };

        // The child modules read the rest: the master's reasons, the task's steps, and whether the tasks that it waits
        // for are closing or asleep.
        if is_pending {
            facts.read_answer(client).await?;
        }
        facts.read_steps(client).await?;
        facts.read_tasks_ahead(client).await?;
        Ok(facts)
    }

    /// Returns the explanation of the task.
    pub fn explanation(&self) -> Explanation {
        let TaskView { id, kind, state, attempts, .. } = &self.task;
        Explanation {
            id: id.to_string(),
            kind: kind.clone(),
            tenant: self.details.definition.options.tenant.clone(),
            state: state.into(),
            attempts: *attempts,
            reasons: self.reasons(),
            repeats: self.task.history.iter().filter_map(|line| self.repeat(line)).collect(),
            budget: Some(Budget::from(&self.details)),
        }
    }

    /// Returns the reasons for the state of the task.
    fn reasons(&self) -> Vec<Reason> {
        let mut reasons = Vec::new();
        if let Some(why) = self.unled.as_deref().filter(|_| !self.task.state.is_final()) {
            let why = if why.is_empty() { String::new() } else { format!(": {why}") };
            reasons.push(reason(ReasonCode::NoMaster, format!("the cluster has no master{why}")));
        }
        match &self.task.state {
            TaskState::Pending { not_before } => self.add_waits(*not_before, &mut reasons),
            TaskState::Assigned { number, node, since, .. } => {
                let (node, span) = (self.worker_name(*number, *node), self.now.since(*since));
                let woken =
                    if self.has_woken() { "; it resumed after a wait or a pause, which is not a retry" } else { "" };
                let text = format!("attempt {number} has been running on {node} for {span:.1?}{woken}");
                reasons.push(Reason { attempt: Some(*number), ..reason(ReasonCode::Running, text) });
            }
            TaskState::Done { .. } => reasons.push(reason(ReasonCode::Done, "it is done, and its result is recorded")),
            TaskState::Failed { message, .. } => {
                // `unmet` is set if the task failed while it still waited for the tasks that it depends on. The hint
                // says how to replay it, so it is omitted if the task has a replay already.
                let has_waited = self.details.unmet.is_some() && self.details.replay.is_none();
                let hint = if has_waited { format!("; {}", follower_hint(self.task.id)) } else { String::new() };
                let text = format!("it failed permanently: {message}{}{hint}", self.why_no_retry());
                reasons.push(reason(ReasonCode::Failed, text));
            }
            TaskState::Cancelled { reason: why, .. } => {
                // The end of its parent cancels a child, too.
                let how = if self.is_child() { "it was cancelled" } else { "a client cancelled it" };
                reasons.push(reason(ReasonCode::Cancelled, format!("{how}: {why}")));
            }
            TaskState::Lost { .. } => {
                let text = "its worker was lost, and it must not run twice; it may or may not have run";
                reasons.push(reason(ReasonCode::Lost, held_tasks::why_lost(&self.task).unwrap_or_else(|| text.into())));
            }
        }
        // A finished task may leave work behind: children and undo tasks that still run, undo tasks that have failed,
        // and signals that only a replay can receive.
        reasons.extend(self.closing());
        reasons.extend(self.failed_undos());
        reasons.extend(self.stranded_signals());
        reasons
    }

    /// Returns true if a step of another task owns this one.
    fn is_child(&self) -> bool {
        self.details.definition.options.facts.is_child
    }

    /// Returns a clause that says why no retry followed the last failure, or an empty string.
    fn why_no_retry(&self) -> String {
        let last = self.task.history.iter().rfind(|line| matches!(line.what, HistoryEvent::Failed(_)));
        if last.is_some_and(|line| line.attempt == 0) {
            // No attempt has failed: the task's deadline or a failed dependency has ended it between two attempts.
            return String::new();
        }
        match (self.details.failures, self.details.definition.policy().retries) {
            (failures, retries @ 1..) if failures > retries => {
                format!("; it has used {retries} of {retries} retries")
            }
            // The task has failed although it had retries left.
            (1.., 1..) => "; the failure is permanent, so no retry follows".to_owned(),
            _ => String::new(),
        }
    }

    /// Adds the reasons why a task waits. `not_before` is the earliest time of its next attempt.
    fn add_waits(&self, not_before: ClusterTime, reasons: &mut Vec<Reason>) {
        let kind = &self.task.kind;
        // A workflow is asleep while it waits for one of its steps, such as a sleep or a signal.
        let (sleep_reason, pause_reasons) = (self.asleep(), self.paused(not_before));
        let (is_asleep, is_task_paused) = (sleep_reason.is_some(), !pause_reasons.is_empty());
        reasons.extend(sleep_reason.into_iter().chain(pause_reasons));
        // After a restore or a recovery, the task may be held until an operator decides.
        let held = held_tasks::reason(&self.details);
        if let Some(held) = held {
            let id = self.task.id;
            let text = format!("it is {held}; use `tenure task held release {id}` or `tenure task held drop {id}`");
            reasons.push(reason(ReasonCode::Paused, text));
        }
        let is_kind_paused = self.pauses.kinds.get(kind) == Some(&KindPause::Paused);
        if is_kind_paused {
            reasons.push(reason(ReasonCode::Paused, format!("kind {} is paused", kind.escape_debug())));
        }
        if is_asleep {
            // It needs neither a worker nor a permit until it wakes.
            return;
        }

        // The task is awake, so report what delays its next attempt.
        let obstacles = [self.plan_reasons(), self.limit_reasons(), Vec::from_iter(self.held_by_job())].concat();
        let may_start = not_before <= self.now && obstacles.is_empty() && !is_kind_paused && held.is_none();
        // `NEVER` means that the last attempt is still being undone. `self.plan_reasons()` then names the undo task.
        let has_future_start = not_before > self.now && not_before != ClusterTime::NEVER;
        if has_future_start && !is_task_paused {
            let span = not_before.since(self.now);
            // Only a failure after the last suspension can be the cause of the delay.
            let last_failure = self.since_suspension().find_map(|line| failure(line, ""));
            let why = last_failure.map(|cause| format!(", because {cause}")).unwrap_or_default();
            reasons.push(reason(ReasonCode::Later, format!("its next attempt starts in {span:.1?}{why}")));
        }
        if let Some(StoppingAttempt { attempt, node, .. }) = self.details.stopping {
            let text = format!(
                "it waits until attempt {} has stopped on {}",
                attempt.number,
                self.worker_name(attempt.number, node)
            );
            reasons.push(Reason { attempt: Some(attempt.number), ..reason(ReasonCode::Later, text) });
        }
        // `behind_closing` names the closing tasks that hold this one up, and `unplaced` says why no worker has it.
        reasons.extend(obstacles.into_iter().chain(self.behind_closing()));
        reasons.extend(self.unplaced(may_start));
    }

    /// Returns the reasons why the plan of the task holds it back.
    fn plan_reasons(&self) -> Vec<Reason> {
        let Some(PlanView { start, after, any_end, .. }) = &self.details.plan else {
            return Vec::new();
        };
        let start = start.filter(|start| *start > self.now).map(|start| {
            let seconds = start.since(self.now).as_millis().div_ceil(1000);
            let span = SignedDuration::from_secs(i64::try_from(seconds).unwrap_or(i64::MAX));
            reason(ReasonCode::StartTime, format!("it starts in {span:#} at the earliest"))
        });
        let after = (!after.is_empty()).then(|| {
            let mut tasks: Vec<String> = after.iter().take(NAMED_MAX).map(TaskId::to_string).collect();
            if after.len() > NAMED_MAX {
                tasks.push(format!("{} more", after.len() - NAMED_MAX));
            }
            let what = if *any_end { "end" } else { "result" };
            reason(ReasonCode::After, format!("it waits for the {what} of {}", tasks.join(", ")))
        });
        start.into_iter().chain(after).collect()
    }

    /// Returns the reasons why the limits of the task hold it back.
    fn limit_reasons(&self) -> Vec<Reason> {
        let Some(LimitWait { limits, one_per, running }) = &self.details.limit_wait else {
            return Vec::new();
        };

        // Only one task with the key `one_per` may run at a time, and `running` is the task that has that key. It also
        // keeps the key while it sleeps or is closing.
        let key_reason = one_per.as_ref().zip(*running).map(|(key, holder)| {
            let key = key.escape_debug();
            let is_reserved = self.steps.is_behind_sleeper || self.steps.closing_ahead.contains(&holder);
            let verb = if is_reserved { "keeps" } else { "runs for" };
            reason(ReasonCode::Limit, format!("{holder} {verb} `{key}`, and only one task per key may run at a time"))
        });
        let mut reasons: Vec<Reason> = key_reason.into_iter().collect();

        // A named limit can bound both the number of running tasks and the rate of starts.
        for LimitView { name, limit, taken, started, renewed, .. } in limits {
            let (name, Some(Limit { at_once, rate })) = (name.escape_debug(), limit) else { continue };
            if let Some(at_once) = at_once.filter(|at_once| *taken >= u64::from(*at_once)) {
                reasons.push(reason(ReasonCode::Limit, format!("limit `{name}`: {taken} of {at_once} running")));
            }
            if let Some(Rate { starts, per }) = rate.filter(|rate| *started >= u64::from(rate.starts)) {
                let mut text = format!("limit `{name}`: {started} of {starts} starts in {per:?} are used");
                if let Some(time) = renewed {
                    text.push_str(&format!("; more follow in {:.1?}", time.since(self.now)));
                }
                reasons.push(reason(ReasonCode::Limit, text));
            }
        }

        // If nothing is exhausted, the task only waits for its turn.
        if reasons.is_empty() && self.held_by_job().is_none() {
            let names: Vec<String> = limits.iter().map(|limit| format!("`{}`", limit.name.escape_debug())).collect();
            let text = format!("other tasks are ahead of it in the queue for {}", names.join(", "));
            reasons.push(reason(ReasonCode::Limit, text));
        }
        reasons
    }

    /// Returns the reason why the job of the task holds it back.
    fn held_by_job(&self) -> Option<Reason> {
        let known = &self.details;
        let job = known.definition.options.facts.job.as_ref();
        if known.is_job_paused {
            let name = job.map_or_else(|| "NAME".to_owned(), |job| quoted(&job.name));
            return Some(reason(ReasonCode::Paused, format!("its job is paused; use `tenure job resume {name}`")));
        }
        if !known.awaited_jobs.is_empty() {
            let names = Vec::from_iter(known.awaited_jobs.iter().map(|name| format!("`{}`", name.escape_debug())));
            let noun = if names.len() == 1 { "job" } else { "jobs" };
            return Some(reason(ReasonCode::After, format!("its job waits for the {noun} {}", names.join(", "))));
        }
        let most = counted(known.job_limit?, "task");
        let name = job.map(|job| format!(" `{}`", job.name.escape_debug()));
        let text = format!("its job{} has reached its limit of {most} at a time", name.unwrap_or_default());
        Some(reason(ReasonCode::Limit, text))
    }

    /// Returns the reason why an attempt ended without a result, and what followed. Returns `None` if this line of the
    /// history is not about such an end.
    fn repeat(&self, line: &HistoryLine) -> Option<Reason> {
        let number = line.attempt;
        if number == 0 {
            // The task ended between two attempts.
            return None;
        }

        // Say how the attempt has ended. `worker` differs from `node` only for an external worker.
        let node = self.node_of(number).map_or_else(|| "its node".to_owned(), |node| self.name(node));
        let worker = self.runner(number).map_or(&node, |runner| &runner.name);
        let (code, mut text) = match &line.what {
            HistoryEvent::Failed(_) => (ReasonCode::Failed, failure(line, &format!(" on {worker}"))?),
            HistoryEvent::Released(ReleaseCause::TimedOut) => {
                (ReasonCode::TimedOut, failure(line, &format!(" on {worker}"))?)
            }
            HistoryEvent::Released(ReleaseCause::Evidence) => {
                let text = format!("{node} died during attempt {number}: it refused connections");
                (ReasonCode::Evidence, text)
            }
            HistoryEvent::Released(ReleaseCause::SessionEnded) => {
                let span = self.ttl(number).map(|ttl| format!(" for {ttl:.1?}")).unwrap_or_default();
                let text = format!("{worker} did not renew its session{span}, or restarted, during attempt {number}");
                (ReasonCode::SessionEnded, text)
            }
            HistoryEvent::Released(ReleaseCause::NotHeld) => {
                (ReasonCode::NotHeld, format!("{worker} lost attempt {number}, through no fault of the task"))
            }
            HistoryEvent::Released(ReleaseCause::HandedBack) => {
                (ReasonCode::HandedBack, format!("{worker} handed attempt {number} back before it began"))
            }
            HistoryEvent::Assigned(_)
            | HistoryEvent::Done
            | HistoryEvent::LateResultRefused(_)
            | HistoryEvent::Cancelled => return None,
        };

        // Add what followed: the next attempt, and a result that came too late.
        let history = &self.task.history;
        let next = history.iter().find_map(|line| match line.what {
            HistoryEvent::Assigned(node) if line.attempt > number => Some((line.attempt, node)),
            _ => None,
        });
        if let Some((next, node)) = next {
            text.push_str(&format!("; attempt {next} went to {}", self.worker_name(next, node)));
        }
        let is_late =
            |line: &HistoryLine| line.attempt == number && matches!(line.what, HistoryEvent::LateResultRefused(_));
        if history.iter().any(is_late) {
            text.push_str(&format!("; the late result of attempt {number} was refused"));
        }
        Some(Reason { attempt: Some(number), ..reason(code, text) })
    }

    /// Returns the node that got this attempt, if the history still has it.
    fn node_of(&self, attempt: u32) -> Option<NodeId> {
        self.task.history.iter().find_map(|line| match line.what {
            HistoryEvent::Assigned(node) if line.attempt == attempt => Some(node),
            _ => None,
        })
    }

    /// Returns the external worker that got this attempt, if it has a name.
    fn runner(&self, attempt: u32) -> Option<&Runner> {
        let (_, runner) = self.details.runners.iter().find(|(number, _)| *number == attempt)?;
        (!runner.name.is_empty()).then_some(runner)
    }

    /// Returns the time to live of the session of the worker that had this attempt. If the node has no session, the
    /// session of another node is used, because the nodes of a cluster normally have the same timers.
    fn ttl(&self, attempt: u32) -> Option<Duration> {
        let session_of = |worker: NodeId| self.nodes.iter().find(|view| view.node == worker);
        let session = match self.runner(attempt) {
            Some(runner) => session_of(runner.worker),
            None => self.node_of(attempt).and_then(session_of).or(self.nodes.first()),
        };
        session.map(|view| view.ttl)
    }

    /// Names the external worker of an attempt, or else its node.
    fn worker_name(&self, attempt: u32, node: NodeId) -> String {
        self.runner(attempt).map_or_else(|| self.name(node), |runner| runner.name.clone())
    }

    fn name(&self, node: NodeId) -> String {
        self.names.get(&node).filter(|name| !name.is_empty()).cloned().unwrap_or_else(|| short(node))
    }
}

/// Says how to run a task again that died while it waited for others.
pub fn follower_hint(task: impl std::fmt::Display) -> String {
    format!("replay the dead tasks that it needs, and then this one with `tenure task replay {task}`")
}

/// Describes the failure of an attempt, if this event is one. `place` is empty or says where the attempt ran.
fn failure(line: &HistoryLine, place: &str) -> Option<String> {
    let number = line.attempt;
    match &line.what {
        HistoryEvent::Failed(message) => Some(format!("attempt {number} failed{place}: {message}")),
        HistoryEvent::Released(ReleaseCause::TimedOut) => {
            Some(format!("attempt {number} exceeded its time limit{place}"))
        }
        _ => None,
    }
}

fn reason(code: ReasonCode, text: impl Into<String>) -> Reason {
    Reason { code, text: text.into(), attempt: None }
}

/// The greatest number of tasks that a reason names.
const NAMED_MAX: usize = 5;

/// Time limit for each fact. It is long enough for an election.
pub const TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
