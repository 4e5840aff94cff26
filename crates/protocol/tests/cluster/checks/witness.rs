//! A record of everything that clients and workers can see: every call with its response, and every start of an
//! attempt.
//!
//! The record does not use the log. At the end of a run, `tenure_protocol::linearizability` checks if one register per
//! key and one task per id could have given these responses. So it finds bugs that all replicas share, which a
//! comparison of replicas cannot find.
//!
//! # Invariants
//!
//! * A call is recorded once: with its response, or as one that may take effect at any later time.

use std::collections::{BTreeMap, BTreeSet};

use tenure_protocol::TaskId;
use tenure_protocol::linearizability::{
    CancelAnswer, ModelEnd, ObservedHistory, ObservedStage, RegisterAct, RegisterModel, TaskAct, TaskModel, Timed,
    WriteAnswer,
};
use tenure_protocol::types::Fence;
use tenure_protocol::worker::RunOrder;
use tenure_state::{Answer, Delivery, Expect, Refused, TaskState, TaskView};

use crate::calls::work::Kind;
use crate::checks::locks::Locks;
use crate::checks::oracle::token;

/// The record of a run.
#[derive(Default)]
pub struct Witness {
    registers: ObservedHistory<String, RegisterAct>,
    tasks: ObservedHistory<TaskId, TaskAct>,
    /// Locks and the sessions that hold them.
    pub locks: Locks,
    /// Submissions of unknown outcome by their tokens.
    doubtful: Vec<(u64, Timed<TaskAct>)>,
    /// The tasks that workers have started, by their tokens.
    given: BTreeMap<u64, TaskId>,
}

impl Witness {
    /// Records an answered call.
    pub fn answered(&mut self, begin: u64, end: u64, kind: &Kind, answer: &Answer, is_read_safe: bool) {
        match (kind, answer) {
            (Kind::Right(asked), answer) => self.locks.answered((begin, end), asked, answer, is_read_safe),
            // False evidence may end this session although its owner lives.
            (Kind::OpenSession { fast_release: true }, Answer::Registered(session)) => {
                self.locks.may_be_over(*session, 0);
            }
            (Kind::Put { key, token, expect, .. }, answer) => {
                self.written((begin, end), key, Some(*token), *expect, answer);
            }
            (Kind::Delete { key, expect, .. }, answer) => self.written((begin, end), key, None, *expect, answer),
            (Kind::Get { key, .. }, Answer::Value { found, .. }) => {
                let found = found.as_ref().map(|found| (token(&found.value), found.modified));
                self.registers.add(key.clone(), Timed { begin, end: Some(end), act: RegisterAct::Read(found) });
            }
            (Kind::Submit { deliveries, .. }, Answer::Submitted(tasks)) => {
                for (delivery, task) in deliveries.iter().zip(tasks) {
                    let act = if task.fresh { TaskAct::Submit(*delivery) } else { TaskAct::Name };
                    self.tasks.add(task.task, Timed { begin, end: Some(end), act });
                }
            }
            (Kind::Cancel(task), answer) => {
                let answer = match answer {
                    Answer::Task(_) => CancelAnswer::Done,
                    Answer::Refused(Refused::Ended) => CancelAnswer::Ended,
                    _ => return,
                };
                self.tasks.add(*task, Timed { begin, end: Some(end), act: TaskAct::Cancel(answer) });
            }
            (Kind::Look { task, .. }, Answer::Task(view)) => {
                let act = TaskAct::Look(Some(standing(view)));
                self.tasks.add(*task, Timed { begin, end: Some(end), act });
            }
            _ => {}
        }
    }

    /// Records a call of unknown outcome. It may have been done, or may still be.
    pub fn in_doubt(&mut self, begin: u64, kind: &Kind) {
        let maybe = |key: &String, value, expect: Expect| {
            let act = RegisterAct::Write { value, expect, answer: WriteAnswer::Unknown };
            (key.clone(), Timed { begin, end: None, act })
        };
        match kind {
            Kind::Put { key, token, expect, .. } => {
                let (key, act) = maybe(key, Some(*token), *expect);
                self.registers.add(key, act);
            }
            Kind::Delete { key, expect, .. } => {
                let (key, act) = maybe(key, None, *expect);
                self.registers.add(key, act);
            }
            Kind::Submit { tokens, deliveries, .. } => {
                let act = |delivery: &Delivery| Timed { begin, end: None, act: TaskAct::Submit(*delivery) };
                self.doubtful.extend(tokens.iter().zip(deliveries).map(|(token, delivery)| (*token, act(delivery))));
            }
            Kind::Cancel(task) => {
                let act = TaskAct::Cancel(CancelAnswer::Unknown);
                self.tasks.add(*task, Timed { begin, end: None, act });
            }
            Kind::Get { .. }
            | Kind::Look { .. }
            | Kind::Temporary { .. }
            | Kind::Transaction { .. }
            | Kind::List { .. }
            | Kind::Watch { .. }
            | Kind::OpenSession { .. }
            | Kind::EndSession
            | Kind::Purge(_)
            | Kind::Quota
            | Kind::Order
            | Kind::Room
            | Kind::Find(..)
            | Kind::Roster => {}
            Kind::Right(asked) => self.locks.in_doubt(begin, asked),
        }
    }

    /// Records that a worker starts an attempt.
    pub fn started(&mut self, at: u64, run: &RunOrder) {
        let (attempt, fence) = (run.grant.attempt, run.grant.fence);
        // No client has submitted the tasks of schedules and actors.
        if run.grant.payload.is_empty() {
            return;
        }
        self.given.entry(token(&run.grant.payload)).or_insert(attempt.task);
        let act = TaskAct::Start { number: attempt.number, fence };
        self.tasks.add(attempt.task, Timed { begin: at, end: Some(at), act });
    }

    /// Checks that one register per key, one task per id and one lock per name could have given all answers (I3, I5).
    /// Returns the number of histories that were too complex to check.
    pub fn unjudged(&mut self, is_clock_bound_kept: bool) -> Result<usize, String> {
        self.settle_doubtful_submissions();
        let registers =
            self.registers.check(RegisterModel::of).map_err(|why| format!("I3 no register answers so: {why}"))?;
        let tasks = self.tasks.check(|_| TaskModel).map_err(|why| format!("I3 no task answers so: {why}"))?;
        Ok(registers + tasks + self.locks.unjudged(is_clock_bound_kept)?)
    }

    /// Assigns the submissions of unknown outcome to tasks. If a worker has started a task with the token of a
    /// submission, then the submission created this task. A known task without a submission may come from any of the
    /// others.
    fn settle_doubtful_submissions(&mut self) {
        let is_submit = |act: &Timed<TaskAct>| matches!(act.act, TaskAct::Submit(_));
        let has_no_submit = |(_, acts): &(&TaskId, &[Timed<TaskAct>])| !acts.iter().any(is_submit);
        let mut orphans: BTreeSet<TaskId> = self.tasks.iter().filter(has_no_submit).map(|(task, _)| *task).collect();
        let mut others = Vec::new();
        for (token, submit) in self.doubtful.drain(..) {
            match self.given.get(&token) {
                Some(task) => {
                    orphans.remove(task);
                    self.tasks.add(*task, submit);
                }
                None => others.push(submit),
            }
        }
        for task in orphans {
            others.iter().for_each(|submit| self.tasks.add(task, submit.clone()));
        }
    }

    fn written(&mut self, (begin, end): (u64, u64), key: &str, value: Option<u64>, expect: Expect, answer: &Answer) {
        let answer = match answer {
            Answer::Written(revision) => WriteAnswer::Done(*revision),
            Answer::Refused(Refused::Conflict { current }) => WriteAnswer::Conflict(Some(*current)),
            Answer::Refused(Refused::NotFound) => WriteAnswer::NotFound,
            _ => return, // Certainly not done, whatever the key held.
        };
        let act = RegisterAct::Write { value, expect, answer };
        self.registers.add(key.to_owned(), Timed { begin, end: Some(end), act });
    }
}

/// Converts the state of a task. The output of a simulated handler is the fence of its attempt.
fn standing(view: &TaskView) -> ObservedStage {
    ObservedStage::Ended(match &view.state {
        TaskState::Pending { .. } | TaskState::Assigned { .. } => return ObservedStage::Live(view.attempts),
        TaskState::Done { output, .. } => ModelEnd::Done(Fence(token(output))),
        TaskState::Failed { .. } => ModelEnd::Failed,
        TaskState::Cancelled { .. } => ModelEnd::Cancelled,
        TaskState::Lost { .. } => ModelEnd::Lost,
    })
}
