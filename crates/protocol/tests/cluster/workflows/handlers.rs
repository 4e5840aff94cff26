//! The handlers of workflows. Each runs its program from the top, and passes the finished steps.
//! It parks a step that waits, begins those beside it, and then suspends with the names of all parked ones.
//!
//! A handler that was told to stop continues until it returns, so the log also gets the requests of replaced attempts.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::worker::RunOrder;
use tenure_protocol::{Fence, TaskId};
use tenure_state::{
    Answer, JobTask, NewChildren, Operation, Outcome, Query, RefusalCode, Refused, StepAction, StepKind, StepOutcome,
    StepQuery, StepRecord, Suspension, TaskDefinition, When,
};

use super::ToWorkflows;
use super::programs::{Action, Instruction, Program, failure, retry, store, store_error, undo_task};
use crate::host::KINDS;
use crate::options::{MS, SECOND};
use crate::world::{Happening, World};

/// A handler that has not returned.
pub struct Handler {
    pub at: usize,
    task: TaskId,
    /// The steps that it has not passed.
    program: Program,
    /// The records that it has read, or got as answers.
    known: BTreeMap<String, StepRecord>,
    /// The names of the steps that it has left waiting.
    parked: Vec<String>,
}

/// The first step that a handler has not passed.
struct Position {
    at: usize,
    task: TaskId,
    fence: Fence,
    step: Instruction,
    /// The number of its children that the log has.
    submitted: u64,
    /// The number of its failed tries.
    tries: u32,
    is_resting: bool,
}

impl Handler {
    /// Returns true if this is the record of its next step, which has won a race but lacks the losers.
    fn has_won_with(&self, record: &StepRecord) -> bool {
        let is_winner = self.program.steps.front().is_some_and(|step| step.is_winner && step.name == record.name);
        is_winner && !self.parked.is_empty() && record.outcome.is_some() && record.losers.is_empty()
    }

    /// Passes the finished steps. Returns the next one, or the outcome if the attempt has ended.
    fn advance(&mut self, fence: Fence) -> Result<Position, Outcome> {
        while let Some(step) = self.program.steps.front().cloned() {
            if let Action::First(of, _) = &step.action {
                self.parked.retain(|name| !of.contains(name));
            }
            if !step.is_beside && !self.parked.is_empty() {
                break;
            }
            let record = self.known.get(&step.name).filter(|record| record.began.is_some());
            match record.and_then(|record| record.outcome.as_ref()) {
                None => {
                    let submitted = record.and_then(|record| record.counts).map_or(0, |counts| counts.total());
                    let (tries, is_resting) = record.map_or((0, false), |record| (record.tries, record.is_resting));
                    return Ok(Position { at: self.at, task: self.task, fence, step, submitted, tries, is_resting });
                }
                Some(StepOutcome::Error(_) | StepOutcome::Joined { failed: 1.. }) if !step.is_caught => {
                    return Err(failure(false));
                }
                Some(_) => {}
            }
            self.program.steps.pop_front();
        }
        if self.parked.is_empty() {
            Err(self.program.outcome())
        } else {
            Err(Outcome::Suspended(Suspension::any(self.parked.clone())))
        }
    }
}

impl World {
    /// Starts the handler of a workflow.
    pub fn begin_workflow(&mut self, at: usize, run: &RunOrder) {
        let (task, fence) = (run.grant.attempt.task, run.grant.fence);
        let verdict = self.laws().may_begin(task, fence, run.options.facts.restarts);
        self.judge(verdict);
        let mut program = Program::of(&run.options);
        if self.is_unlucky(150) {
            program.change(&mut self.dice);
        }
        self.workflows
            .handlers
            .insert(fence, Handler { at, task, program, known: BTreeMap::new(), parked: Vec::new() });
        if run.options.facts.has_steps {
            let read = CallWork::Read(Query::Steps(StepQuery::new(task)), Consistency::Linearizable);
            self.call_for_workflow(at, Some(fence), read);
        } else {
            self.go_on(fence, None);
        }
    }

    /// Returns a handler, unless it has returned.
    pub(super) fn running_handler(&mut self, fence: Fence) -> Option<&mut Handler> {
        let at = self.workflows.handlers.get(&fence)?.at;
        if !self.hosts[at].holders.contains_key(&fence) {
            self.workflows.handlers.remove(&fence);
        }
        self.workflows.handlers.get_mut(&fence)
    }

    /// Gives a running handler the answer for which it waits.
    pub(super) fn answer_handler(&mut self, fence: Fence, answer: &Answer) {
        match answer {
            Answer::Step(record) => {
                self.learn_step(fence, record);
                if self.workflows.handlers[&fence].has_won_with(record) {
                    return self.store_win(fence, &record.name);
                }
                if self.is_unlucky(150) {
                    self.report_win(fence, &record.name);
                }
                self.go_on(fence, Some(&record.name));
            }
            Answer::Steps(page) => {
                page.steps.iter().for_each(|record| self.learn_step(fence, record));
                let at = self.workflows.handlers[&fence].at;
                for winner in page.steps.iter().filter(|record| !record.losers.is_empty()) {
                    self.show(at, || format!("reads that {} has beaten {}", winner.name, winner.losers.join(" and ")));
                }
                let rate = self.options.workflows.unwrap_or(0);
                let run = page.steps.iter().find(|record| record.kind == StepKind::Run);
                match (run, page.steps.iter().find(|record| record.can_withdraw)) {
                    (Some(record), _) if self.is_unlucky(rate) => self.mistake_kind(fence, &record.name),
                    (_, Some(wait)) if self.is_unlucky(400) => self.drop_wait(fence, &wait.name),
                    _ => self.go_on(fence, None),
                }
            }
            Answer::Refused(Refused::Coded(refusal)) if refusal.code == RefusalCode::STEP_KIND => {
                self.end_handler(fence, Outcome::Suspended(Suspension::pause("", "a step has another kind")));
            }
            _ => self.end_handler(fence, failure(true)),
        }
    }

    /// Lets the code of a step return a value, a fatal error, or one that fails the try or the attempt.
    pub(super) fn end_code(&mut self, fence: Fence) {
        let Some(Ok(position)) = self.running_handler(fence).map(|handler| handler.advance(fence)) else { return };
        if self.is_unlucky(80) {
            let blame =
                Operation::Step { task: position.task, name: position.step.name, action: StepAction::Blame { fence } };
            self.call_for_workflow(position.at, None, CallWork::Write(blame));
            return self.end_handler(fence, failure(true));
        }
        let action = if self.is_unlucky(80) {
            store_error(fence)
        } else if self.is_unlucky(200) {
            retry(fence, position.tries + 1, Duration::from_millis(self.dice.pick(&[0, 10, 600])))
        } else {
            store(fence, fence.to_string())
        };
        self.send_step(&position, action);
    }

    /// Notes a record, and checks that it has the outcome that the log has decided.
    fn learn_step(&mut self, fence: Fence, record: &StepRecord) {
        let handler = self.workflows.handlers.get_mut(&fence).expect("the handler runs");
        handler.known.insert(record.name.clone(), record.clone());
        let task = handler.task;
        let verdict = self.laws().may_see(task, self.options.is_clock_bound_kept.then_some(fence), record);
        self.judge(verdict);
    }

    /// Simulates new code that uses the name of a step for a sleep.
    fn mistake_kind(&mut self, fence: Fence, name: &str) {
        let Handler { at, task, .. } = self.workflows.handlers[&fence];
        let action = StepAction::Sleep { fence, until: When::In(Duration::ZERO) };
        self.call_for_workflow(
            at,
            Some(fence),
            CallWork::Write(Operation::Step { task, name: name.to_owned(), action }),
        );
    }

    /// Plays code that cancels a wait, or new code that lacks it. The next attempt has the wait again.
    fn drop_wait(&mut self, fence: Fence, name: &str) {
        let action = StepAction::Withdraw { fence, is_cancelled: self.dice.happens(300), requeued_as: None };
        let handler = self.workflows.handlers.get_mut(&fence).expect("the handler runs");
        handler.program.steps.retain(|step| step.name != name);
        let Handler { at, task, .. } = *handler;
        self.call_for_workflow(
            at,
            Some(fence),
            CallWork::Write(Operation::Step { task, name: name.to_owned(), action }),
        );
    }

    /// Stores that a step has beaten the parked steps, and continues after the answer.
    fn store_win(&mut self, fence: Fence, name: &str) {
        let Handler { at, task, ref parked, .. } = self.workflows.handlers[&fence];
        let action = StepAction::Win { fence, losers: parked.clone(), is_open: true };
        let work = CallWork::Write(Operation::Step { task, name: name.to_owned(), action });
        self.call_for_workflow(at, Some(fence), work);
    }

    /// Reports that a step has beaten the parked steps and a step that is not stored. The handler does not wait for the
    /// answer, so the request may arrive after its attempt has ended.
    fn report_win(&mut self, fence: Fence, name: &str) {
        let handler = &self.workflows.handlers[&fence];
        let (at, task, mut losers) = (handler.at, handler.task, handler.parked.clone());
        losers.push(self.dice.pick(&["limit", "rival"]).to_owned());
        let action = StepAction::Win { fence, losers, is_open: self.dice.happens(300) };
        self.call_for_workflow(at, None, CallWork::Write(Operation::Step { task, name: name.to_owned(), action }));
    }

    /// Takes the next action of a handler. `answered` is the name of the step about which it has just got an answer.
    fn go_on(&mut self, fence: Fence, answered: Option<&str>) {
        let handler = self.workflows.handlers.get_mut(&fence).expect("the handler runs");
        match handler.advance(fence) {
            Err(outcome) => self.end_handler(fence, outcome),
            Ok(_) if self.is_unlucky(30) => self.end_handler(fence, failure(true)),
            Ok(position) => self.take_step(&position, answered == Some(position.step.name.as_str())),
        }
    }

    fn take_step(&mut self, position: &Position, is_answered: bool) {
        let (fence, step) = (position.fence, &position.step);
        let action = match &step.action {
            Action::Run if position.is_resting => return self.park_step(fence),
            Action::Run if step.has_undo && !is_answered => {
                StepAction::Undo { fence, by: Box::new(self.draw_undo_task(position)) }
            }
            Action::Run => return self.begin_code(position),
            Action::Sleep(span) if !is_answered => StepAction::Sleep { fence, until: When::In(*span) },
            Action::Signal(span) if !is_answered => StepAction::AwaitSignal { fence, until: When::In(*span) },
            Action::First(of, span) if !is_answered => {
                StepAction::First { fence, of: of.clone(), until: When::In(*span) }
            }
            Action::Children(tasks) if !is_answered || position.submitted < tasks.len() as u64 => {
                StepAction::Children { fence, part: Box::new(self.next_children(position, tasks)) }
            }
            _ => return self.park_step(fence),
        };
        self.send_step(position, action);
    }

    fn park_step(&mut self, fence: Fence) {
        let handler = self.workflows.handlers.get_mut(&fence).expect("the handler runs");
        handler.parked.extend(handler.program.steps.pop_front().map(|step| step.name));
        self.go_on(fence, None);
    }

    fn begin_code(&mut self, position: &Position) {
        let Position { at, task, fence, .. } = *position;
        // If clocks break their bound, a former leader may answer that lacks the step.
        if self.options.is_clock_bound_kept {
            let verdict = self.laws().may_run(task, fence, &position.step.name);
            self.judge(verdict);
        }
        self.show(at, || format!("runs {} of {task}", position.step.name));
        let wait = self.dice.between(MS / 2, 40 * MS);
        self.workflows_after(wait, at, ToWorkflows::Returns(fence));
    }

    /// Returns the next part of the children. Some parts repeat a child.
    fn next_children(&mut self, position: &Position, tasks: &[TaskDefinition]) -> NewChildren {
        let skipped = position.submitted.saturating_sub(u64::from(self.is_unlucky(200)));
        let members = tasks.iter().skip(skipped as usize).take(2).map(|task| JobTask::new(task.clone(), ""));
        let mut part = NewChildren::new(tasks.len() as u64, skipped + 1, members.collect());
        part.undo = position.step.has_undo.then(|| self.draw_undo_task(position));
        part
    }

    /// Draws the undo task of a step. Some fail or take long.
    fn draw_undo_task(&mut self, position: &Position) -> TaskDefinition {
        let kind = if self.is_unlucky(300) { self.dice.pick(&KINDS[1..3]) } else { KINDS[0] };
        undo_task(kind, position.task, &position.step.name)
    }

    /// Sends the request of a handler. Some come again much later, like one that a node had given up.
    fn send_step(&mut self, position: &Position, action: StepAction) {
        let work = CallWork::Write(Operation::Step { task: position.task, name: position.step.name.clone(), action });
        if self.is_unlucky(100) {
            let longest = self.dice.pick(&[20 * MS, 2 * SECOND]);
            let wait = self.dice.between(0, longest);
            self.workflows_after(wait, position.at, ToWorkflows::Request(None, Box::new(work.clone())));
        }
        self.call_for_workflow(position.at, Some(position.fence), work);
    }

    /// Lets a handler return. Some take so long that their wait ends before the report.
    fn end_handler(&mut self, fence: Fence, outcome: Outcome) {
        let at = self.workflows.handlers.remove(&fence).expect("the handler runs").at;
        let longest = if self.is_unlucky(150) { 500 * MS } else { 2 * MS };
        let (wait, run) = (self.dice.between(MS / 2, longest), self.hosts[at].run);
        self.queue.add(self.time + wait, Happening::Handled { at, run, fence, outcome });
    }
}
