//! Checks of the recorded history of a test cluster.
//!
//! While a `TestCluster` runs, it records the calls of clients with their responses, the starts and ends of attempts,
//! and what each node believes about the master. At its end, a test asks `History` whether a correct cluster could have
//! produced these records. `seen.views` are the beliefs about the master, whereas a `TaskView` is a response that shows
//! a task.
//!
//! A task is *acknowledged* once a client has received the response to its submission. For the check of
//! linearizability, each call is converted into an *act*: an operation on a simple model, with the times of its start
//! and end. A key is modelled as a *register*, a single value that is read and written.
//! `tenure_protocol::linearizability` then searches for an order of the acts that explains all responses.
//!
//! # Invariants
//!
//! * The checks do not use the log. They test whether the responses are possible for a key, a task or a master.
//! * A part of the history that cannot be checked is left out, and never reported as right or wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::client::CallWork;
use tenure_protocol::effects::Role;
use tenure_protocol::linearizability::{
    self, CancelAnswer, ModelEnd, ObservedStage, RegisterAct, RegisterModel, TaskAct, TaskModel, Timed, WriteAnswer,
};
use tenure_protocol::{Attempt, Epoch, Fence, NodeId, TaskId};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_state::{
    Answer, Delivery, HistoryEvent, KeyOperation, Operation, Outcome, Put, Query, Refused, StepAction, Submitted,
    Suspension, TaskEffect, TaskSpec, TaskState, TaskView,
};

use super::recorder::{CallRecorder, CheckedCall, Recordings};

/// The recorded history of a [`TestCluster`](super::TestCluster). Created by [`history`](super::TestCluster::history).
/// Each `assert` method panics with the evidence if its claim does not hold.
///
/// ```no_run
/// # use tenure::testing::TestCluster;
/// # async fn example(mut cluster: TestCluster) -> Result<(), Box<dyn std::error::Error>> {
/// let history = cluster.history().await?;
/// history.assert_single_master_per_epoch().assert_commits_at_most_once().assert_no_task_lost().assert_linearizable();
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct History {
    pub(super) seen: Recordings,
    /// The state of each acknowledged task when the history was requested; `None` if the cluster does not know the
    /// task.
    pub(super) tasks: BTreeMap<TaskId, Option<TaskView>>,
    /// The names of the nodes, by their indexes.
    names: Vec<String>,
}

impl History {
    /// Queries the current state of all acknowledged tasks. `age` is the time since the start, including skipped time.
    pub(super) async fn new(
        recorder: &CallRecorder,
        names: Vec<String>,
        client: &Client,
        age: Duration,
    ) -> Result<Self, Error> {
        // These tasks were acknowledged before the queries. So if the cluster does not know one, it has deleted it.
        let acknowledged: BTreeMap<TaskId, Duration> =
            recorder.so_far().calls.iter().flat_map(submitted).map(|(task, spec)| (task, spec.keep)).collect();
        let (mut tasks, default_keep) = (BTreeMap::new(), TaskSpec::new("", "").keep);
        for (task, keep) in acknowledged {
            let view = match client.wait(task, Duration::ZERO).await {
                Ok(view) => Some(view),
                // A task with its own `keep` time may have expired legitimately.
                Err(Error::NotFound) if keep != default_keep && keep <= age => continue,
                Err(Error::NotFound) => None,
                Err(error) => return Err(error),
            };
            tasks.insert(task, view);
        }
        // The responses to these queries are included.
        Ok(Self { seen: recorder.so_far(), tasks, names })
    }

    /// Checks that each epoch has at most one master: only one node reported that it leads, and all nodes named the
    /// same master.
    ///
    /// # Panics
    ///
    /// If the check fails.
    #[track_caller]
    pub fn assert_single_master_per_epoch(&self) -> &Self {
        // All nodes must have named the same leader for an epoch.
        let mut leaders: BTreeMap<Epoch, BTreeSet<NodeId>> = BTreeMap::new();
        for view in &self.seen.views {
            leaders.entry(view.mastership.epoch).or_default().extend(view.mastership.leader);
        }
        for (epoch, leaders) in &leaders {
            assert!(leaders.len() <= 1, "epoch {epoch} has more than one master\n{}", self.describe_epoch(*epoch));
        }

        // Only one node, given by its index, may have reported that it leads in an epoch.
        let mut masters: BTreeMap<Epoch, usize> = BTreeMap::new();
        for view in self.seen.views.iter().filter(|view| view.mastership.role == Role::Leader) {
            let epoch = view.mastership.epoch;
            let first = *masters.entry(epoch).or_insert(view.index);
            assert_eq!(first, view.index, "epoch {epoch} has more than one master\n{}", self.describe_epoch(epoch));
        }
        self
    }

    /// Checks that each task has at most one recorded result, from an attempt that was started. All clients must have
    /// seen the same end of the task, and it must not be granted after that.
    ///
    /// # Panics
    ///
    /// If the check fails.
    #[track_caller]
    pub fn assert_commits_at_most_once(&self) -> &Self {
        let started: BTreeSet<_> = self.seen.starts.iter().map(|start| start.run.grant.attempt).collect();
        let mut ends: BTreeMap<TaskId, &TaskState> = BTreeMap::new();
        for view in self.task_views() {
            // The positions of the `Done` events in the task's own list of events.
            let recorded: Vec<usize> =
                (0..view.history.len()).filter(|at| matches!(view.history[*at].what, HistoryEvent::Done)).collect();
            assert!(
                recorded.len() <= 1,
                "{} results of {} were recorded\n{}",
                recorded.len(),
                view.id,
                self.describe_task(view.id)
            );
            if let [done_at] = recorded[..] {
                let attempt = Attempt { task: view.id, number: view.history[done_at].attempt };
                let is_last = !view.history[done_at..].iter().any(|it| matches!(it.what, HistoryEvent::Assigned(_)));
                assert!(is_last, "{} was granted after its end\n{}", view.id, self.describe_task(view.id));
                assert!(started.contains(&attempt), "{attempt} was never started\n{}", self.describe_task(view.id));
            }
            if view.state.is_final() {
                let first = *ends.entry(view.id).or_insert(&view.state);
                assert_eq!(first, &view.state, "{} ended in two ways\n{}", view.id, self.describe_task(view.id));
            }
        }
        self
    }

    /// Checks that every acknowledged task still exists and is pending, running or ended. Only a task that may run at
    /// most once may be [lost](crate::TaskEnd::Lost). Tasks whose own `keep` time may have passed are left out.
    ///
    /// # Panics
    ///
    /// If the check fails.
    #[track_caller]
    pub fn assert_no_task_lost(&self) -> &Self {
        let specs: BTreeMap<TaskId, &TaskSpec> = self.seen.calls.iter().flat_map(submitted).collect();
        for (task, view) in &self.tasks {
            let Some(view) = view else {
                panic!("{task} was acknowledged and is missing\n{}", self.describe_task(*task))
            };
            let may_be_lost = specs.get(task).is_some_and(|spec| spec.delivery == Delivery::AtMostOnce);
            let is_lost = matches!(view.state, TaskState::Lost { .. });
            assert!(
                may_be_lost || !is_lost,
                "{task} is lost, but must run at least once\n{}",
                self.describe_task(*task)
            );
        }
        self
    }

    /// Checks that the responses are linearizable: they are possible if each key is one register, each task one record,
    /// and all calls happen one after the other.
    ///
    /// Some parts are not checked: keys that were written in a transaction or by task effects, had an owner or a time
    /// to live, or were created in sequence; and the responses to lists, watches and stale reads. Histories that are
    /// too complex are skipped, and their number is printed on stderr.
    ///
    /// # Panics
    ///
    /// If the check fails.
    #[track_caller]
    pub fn assert_linearizable(&self) -> &Self {
        // Each `check` returns the number of keys or tasks that it has skipped as too complex.
        let too_complex = match (self.registers().check(RegisterModel::of), self.task_acts().check(|_| TaskModel)) {
            (Ok(keys), Ok(tasks)) => keys + tasks,
            (Err(why), _) => panic!("the answers about keys are not linearizable: {why}"),
            (_, Err(why)) => panic!("the answers about tasks are not linearizable: {why}"),
        };
        if too_complex > 0 {
            eprintln!("{too_complex} keys and tasks were not checked: their histories are too complex");
        }
        self
    }

    /// Returns the number of recorded calls, attempts and reports about the master. A test without any of them proves
    /// nothing.
    #[must_use]
    pub fn len(&self) -> usize {
        self.seen.calls.len() + self.seen.starts.len() + self.seen.views.len()
    }

    /// Returns true if nothing was recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns every recorded view of a task, in the order of the records.
    fn task_views(&self) -> impl Iterator<Item = &TaskView> {
        self.seen.calls.iter().filter_map(|call| match &call.answer {
            Some(Answer::Task(view)) => Some(&**view),
            _ => None,
        })
    }

    /// Returns the acts on each key that behaves like a plain register.
    fn registers(&self) -> linearizability::ObservedHistory<String, RegisterAct> {
        let mut values = Values::default();
        let unchecked = UncheckedKeys::of(&self.seen);
        let mut registers = linearizability::ObservedHistory::default();
        for call in &self.seen.calls {
            if let Some((key, act)) = values.register_act(call).filter(|(key, _)| !unchecked.has(key)) {
                registers.add(key, timed(call, act));
            }
        }
        registers
    }

    /// Returns the acts on each task: the starts of its attempts, and the calls about it.
    fn task_acts(&self) -> linearizability::ObservedHistory<TaskId, TaskAct> {
        let mut acts = linearizability::ObservedHistory::default();
        let fences: BTreeMap<_, Fence> =
            self.seen.starts.iter().map(|start| (start.run.grant.attempt, start.run.grant.fence)).collect();
        for start in &self.seen.starts {
            let (attempt, fence) = (start.run.grant.attempt, start.run.grant.fence);
            let act = TaskAct::Start { number: attempt.number, fence };
            acts.add(attempt.task, Timed { begin: start.at, end: Some(start.at), act });
        }
        let mut with_submission = BTreeSet::new();
        for call in &self.seen.calls {
            for (task, act) in acts_of_call(call, |attempt| fences.get(&attempt).copied()) {
                if matches!(act, TaskAct::Submit(_)) {
                    with_submission.insert(task);
                }
                acts.add(task, timed(call, act));
            }
        }
        // These tasks were submitted by a call without a response, or by another client. Their delivery guarantee is
        // unknown, so each gets a submission for either guarantee. An act without an end need not have happened, so the
        // checker may choose the one that fits.
        let without_submission: Vec<TaskId> =
            acts.iter().map(|(task, _)| *task).filter(|task| !with_submission.contains(task)).collect();
        for task in without_submission {
            for delivery in [Delivery::AtLeastOnce, Delivery::AtMostOnce] {
                acts.add(task, Timed { begin: 0, end: None, act: TaskAct::Submit(delivery) });
            }
        }
        acts
    }

    /// Lists the reports of all nodes about an epoch.
    fn describe_epoch(&self, epoch: Epoch) -> String {
        let mut text = String::new();
        for view in self.seen.views.iter().filter(|view| view.mastership.epoch == epoch) {
            let mastership = view.mastership;
            let leader = mastership.leader.map_or_else(|| "no node".to_owned(), |node| node.to_string());
            let name = &self.names[view.index];
            let _ = writeln!(text, "{} {name} is {:?}, {leader} leads", time(view.at), mastership.role);
        }
        text
    }

    /// Lists all records about a task, in order.
    fn describe_task(&self, task: TaskId) -> String {
        let calls = self.seen.calls.iter().filter(|call| is_about(call, task)).map(|call| {
            let answer =
                call.answer.as_ref().map_or_else(|| "outcome unknown".to_owned(), |answer| format!("{answer:?}"));
            let (name, until) =
                (self.names.get(call.index).map_or("an external client", String::as_str), time(call.end));
            (call.begin, format!("{} to {until} through {name}: {:?}: {answer}", time(call.begin), call.work))
        });
        let starts = self.seen.starts.iter().filter(|start| start.run.grant.attempt.task == task).map(|start| {
            let (attempt, fence) = (start.run.grant.attempt, start.run.grant.fence);
            (start.at, format!("{} {} starts {attempt} under fence {fence}", time(start.at), self.names[start.index]))
        });
        let finishes = self.seen.finishes.iter().filter(|finish| finish.attempt.task == task).map(|finish| {
            let (name, attempt) = (&self.names[finish.index], finish.attempt);
            (finish.at, format!("{} {name} ends {attempt}: {:?}", time(finish.at), finish.outcome))
        });
        let mut lines: Vec<(u64, String)> = calls.chain(starts).chain(finishes).collect();
        lines.sort();
        lines.into_iter().fold(String::new(), |text, (_, line)| text + &line + "\n")
    }
}

impl std::fmt::Debug for History {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("History")
            .field("calls", &self.seen.calls.len())
            .field("starts", &self.seen.starts.len())
            .field("tasks", &self.tasks.len())
            .finish_non_exhaustive()
    }
}

/// A number for each distinct value, because the checker compares numbers.
#[derive(Default)]
struct Values(BTreeMap<Bytes, u64>);

impl Values {
    fn number(&mut self, value: &Bytes) -> u64 {
        let next = self.0.len() as u64;
        *self.0.entry(value.clone()).or_insert(next)
    }

    /// Converts a call into an operation on the register of its key. Returns `None` if the call proves nothing.
    fn register_act(&mut self, call: &CheckedCall) -> Option<(String, RegisterAct)> {
        let (key, value, expect) = match &call.work {
            CallWork::Write(Operation::Put(put)) => (&put.key, Some(self.number(&put.value)), put.expect),
            CallWork::Write(Operation::Delete(delete)) => (&delete.key, None, delete.expect),
            CallWork::Read(Query::Get(key), _) => {
                let Some(Answer::Value { found, .. }) = &call.answer else { return None };
                let found = found.as_ref().map(|found| (self.number(&found.value), found.modified));
                return Some((key.clone(), RegisterAct::Read(found)));
            }
            _ => return None,
        };
        let answer = match &call.answer {
            None => WriteAnswer::Unknown,
            Some(Answer::Written(revision)) => WriteAnswer::Done(*revision),
            Some(Answer::Refused(Refused::Conflict { current })) => WriteAnswer::Conflict(Some(*current)),
            Some(Answer::Refused(Refused::NotFound)) => WriteAnswer::NotFound,
            // The write was certainly not applied, whatever the key's value was.
            Some(_) => return None,
        };
        Some((key.clone(), RegisterAct::Write { value, expect, answer }))
    }
}

/// The keys that behave differently from a plain register, and are therefore not checked.
#[derive(Default)]
struct UncheckedKeys {
    keys: BTreeSet<String>,
    prefixes: BTreeSet<String>,
}

impl UncheckedKeys {
    fn of(seen: &Recordings) -> Self {
        let mut unchecked = Self::default();
        for finish in &seen.finishes {
            let effects = match &finish.outcome {
                Outcome::Done { effects, .. } => effects,
                Outcome::Suspended(Suspension::Restart(restart)) => &restart.effects,
                _ => continue,
            };
            unchecked.keys.extend(effects.iter().filter_map(TaskEffect::key).map(str::to_owned));
        }
        for call in &seen.calls {
            match &call.work {
                CallWork::Write(Operation::Put(put)) => unchecked.add(put, false),
                CallWork::Write(Operation::Step { action: StepAction::Store { effects, .. }, .. }) => {
                    unchecked.keys.extend(effects.iter().filter_map(TaskEffect::key).map(str::to_owned));
                }
                CallWork::Write(Operation::Transact(transaction)) => {
                    for step in transaction.then.iter().chain(&transaction.or_else) {
                        match step {
                            KeyOperation::Put(put) => unchecked.add(put, true),
                            KeyOperation::Delete(delete) => drop(unchecked.keys.insert(delete.key.clone())),
                            KeyOperation::Update(update) => drop(unchecked.keys.insert(update.key.clone())),
                            KeyOperation::Get(_) => {}
                        }
                    }
                }
                _ => {}
            }
        }
        unchecked
    }

    fn add(&mut self, put: &Put, is_in_transaction: bool) {
        if put.sequence {
            self.prefixes.insert(put.key.clone());
        } else if is_in_transaction || put.owner.is_some() || put.ttl.is_some() {
            self.keys.insert(put.key.clone());
        }
    }

    fn has(&self, key: &str) -> bool {
        self.keys.contains(key) || self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }
}

/// Converts a call into acts on tasks. `fence` returns the fencing token of an attempt that was started.
fn acts_of_call(call: &CheckedCall, fence: impl Fn(Attempt) -> Option<Fence>) -> Vec<(TaskId, TaskAct)> {
    match (&call.work, &call.answer) {
        (CallWork::Write(Operation::Submit(specs)), Some(Answer::Submitted(tasks))) => {
            // A submission whose idempotency key was known creates nothing, and only names the existing task.
            let act = |delivery, task: &Submitted| if task.fresh { TaskAct::Submit(delivery) } else { TaskAct::Name };
            specs.iter().zip(tasks).map(|(spec, task)| (task.task, act(spec.delivery, task))).collect()
        }
        (CallWork::Write(Operation::Cancel { task, .. }), answer) => {
            let answer = match answer {
                None => CancelAnswer::Unknown,
                Some(Answer::Task(_)) => CancelAnswer::Done,
                Some(Answer::Refused(Refused::Ended)) => CancelAnswer::Ended,
                Some(_) => return Vec::new(),
            };
            vec![(*task, TaskAct::Cancel(answer))]
        }
        // Any read that returns a task is a `Look`, which shows the state that the task had during the call.
        (CallWork::Read(..), Some(Answer::Task(view))) => {
            observed_stage(view, fence).map(|stage| (view.id, TaskAct::Look(Some(stage)))).into_iter().collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the observed state of a task, or `None` if its history does not show which attempt has succeeded.
fn observed_stage(view: &TaskView, fence: impl Fn(Attempt) -> Option<Fence>) -> Option<ObservedStage> {
    Some(ObservedStage::Ended(match &view.state {
        TaskState::Pending { .. } | TaskState::Assigned { .. } => return Some(ObservedStage::Live(view.attempts)),
        TaskState::Done { .. } => {
            let line = view.history.iter().find(|line| matches!(line.what, HistoryEvent::Done))?;
            ModelEnd::Done(fence(Attempt { task: view.id, number: line.attempt })?)
        }
        TaskState::Failed { .. } => ModelEnd::Failed,
        TaskState::Cancelled { .. } => ModelEnd::Cancelled,
        TaskState::Lost { .. } => ModelEnd::Lost,
    }))
}

/// Returns the tasks that a call has created, with their specifications.
fn submitted(call: &CheckedCall) -> Vec<(TaskId, &TaskSpec)> {
    match (&call.work, &call.answer) {
        (CallWork::Write(Operation::Submit(specs)), Some(Answer::Submitted(tasks))) => {
            let fresh = specs.iter().zip(tasks).filter(|(_, task)| task.fresh);
            fresh.map(|(spec, task)| (task.task, spec)).collect()
        }
        _ => Vec::new(),
    }
}

fn is_about(call: &CheckedCall, task: TaskId) -> bool {
    let is_named = match &call.work {
        CallWork::Write(Operation::Cancel { task: named, .. }) => *named == task,
        CallWork::Read(Query::Task(named) | Query::Await(named), _) => *named == task,
        _ => false,
    };
    is_named || submitted(call).iter().any(|(made, _)| *made == task)
}

/// Adds the time to an operation. A call without a response has no end, because it may still be executed.
fn timed<A>(call: &CheckedCall, act: A) -> Timed<A> {
    Timed { begin: call.begin, end: call.answer.is_some().then_some(call.end), act }
}

fn time(nanos: u64) -> String {
    format!("{:.3} ms", nanos as f64 / 1e6)
}
