//! Tests of the steps of tasks (W1 to W30). Golden scripts show the rules, and these tests have their edges.

mod archive;
mod child_keys;
mod crowds;
mod ends;
mod events;
mod former_children;
mod inherited;
mod limits;
mod lists;
mod order;
mod random;
mod replays;
mod restarts;
mod serial_runs;
mod starters;
mod waits;
mod wins;
mod withdrawals;

use super::deadlocks::{limited, under};
use super::*;

/// A task, and the fence of its live attempt.
type Live = (TaskId, Fence);

const SECOND: Duration = Duration::from_secs(1);

impl World {
    /// Submits a task and grants its first attempt.
    fn start(&mut self) -> Live {
        self.begin(TaskPlan::default())
    }

    fn grant_next(&mut self, id: TaskId) -> Live {
        let number = self.view(id).attempts + 1;
        (id, self.assign(id, number))
    }

    fn try_step(&mut self, task: TaskId, name: &str, action: StepAction) -> Answer {
        self.client(Operation::Step { task, name: name.into(), action })
    }

    fn step(&mut self, id: TaskId, name: &str, action: StepAction) -> StepRecord {
        self.try_step(id, name, action).try_into().unwrap()
    }

    fn store(&mut self, (id, fence): Live, name: &str) {
        self.step(id, name, storing(fence, "value"));
    }

    fn suspend(&mut self, (id, fence): Live, name: &str) {
        assert_eq!(self.finish(id, fence, waiting_for(name)), Answer::Ok);
    }

    /// Lets a task sleep in the step `rest`.
    fn sleep(&mut self, (id, fence): Live, until: When) {
        self.step(id, "rest", StepAction::Sleep { fence, until });
        self.suspend((id, fence), "rest");
    }

    /// Submits all children of the step `pack`, and returns them.
    fn spawn(&mut self, (id, fence): Live, total: u64) -> Vec<TaskId> {
        self.step(id, "pack", children(fence, part(total, 1, total)));
        self.submitted()
    }

    /// Queues a signal `item` whose id is its value.
    fn queue_item(&mut self, id: TaskId, value: &'static str) {
        assert_eq!(self.try_step(id, "item", sending(value, value)), Answer::Ok);
    }

    /// Begins a wait for the signal `item`, and returns its value if it has one.
    fn take_item(&mut self, (id, fence): Live, name: &str) -> Option<Bytes> {
        let outcome = self.step(id, name, racing(fence, &["item"])).outcome?;
        if let StepOutcome::Value(value) = outcome { Some(value) } else { None }
    }

    /// Restarts a task, and grants its next attempt.
    fn begin_round(&mut self, (id, fence): Live, input: &'static str) -> Live {
        self.finish(id, fence, restarting(Restart::new(input.into())));
        self.grant_next(id)
    }

    fn input_of(&self, id: TaskId) -> Bytes {
        self.state
            .parts()
            .tasks
            .details(&[id], TaskPart::Input, self.state.time())
            .remove(0)
            .unwrap()
            .definition
            .spec
            .payload
    }

    /// Returns the tasks that the last command has submitted.
    fn submitted(&self) -> Vec<TaskId> {
        self.changes
            .iter()
            .filter_map(|it| if let ClusterChange::Submitted(id) = it { Some(*id) } else { None })
            .collect()
    }

    /// Returns the steps of a task, in the order of their numbers.
    fn steps(&self, id: TaskId) -> Vec<StepRecord> {
        let mut steps = StepPage::try_from(self.state.query(&Query::Steps(StepQuery::new(id)))).unwrap().steps;
        steps.sort_by_key(|step| step.number);
        steps
    }

    fn is_asleep(&self, id: TaskId) -> bool {
        self.details(id).awaited_step.is_some()
    }

    /// Applies a command without the checks, which visit all tasks.
    fn apply_unchecked(&mut self, command: &Command) {
        let answer = self.state.apply(self.now, command, &mut Vec::new());
        assert!(!matches!(answer, Answer::Refused(_)), "{answer:?}");
    }

    /// Does the same with the next request of a session that only this function uses.
    fn write_unchecked(&mut self, session: SessionId, operation: Operation) {
        let seq = Seq(self.state.revision().0);
        self.apply_unchecked(&Command::Client { session, seq, first_incomplete: seq, operation });
    }
}

fn storing(fence: Fence, value: impl Into<Bytes>) -> StepAction {
    StepAction::Store { fence, value: value.into(), effects: Vec::new(), took: Duration::ZERO }
}

fn undoing(fence: Fence, by: TaskSpec) -> StepAction {
    StepAction::Undo { fence, by: Box::new(by.into()) }
}

fn racing(fence: Fence, of: &[&str]) -> StepAction {
    StepAction::First { fence, of: of.iter().map(|name| (*name).to_owned()).collect(), until: When::In(SECOND) }
}

fn sending(id: impl std::fmt::Display, value: impl Into<Bytes>) -> StepAction {
    StepAction::Send { id: format!("{id}"), value: value.into() }
}

fn retrying(fence: Fence, tries: u32, pause: Duration) -> StepAction {
    StepAction::Retry { fence, tries, message: "busy".into(), pause }
}

fn restarting(restart: Restart) -> Outcome {
    Outcome::Suspended(Suspension::Restart(Box::new(restart)))
}

fn children(fence: Fence, part: NewChildren) -> StepAction {
    StepAction::Children { fence, part: Box::new(part) }
}

/// Returns `count` of `total` children, from the number `first` on.
fn part(total: u64, first: u64, count: u64) -> NewChildren {
    NewChildren::new(total, first, vec![JobTask::new(task().into(), ""); count as usize])
}

fn waiting_for(name: &str) -> Outcome {
    Outcome::Suspended(Suspension::Wait(name.into()))
}
