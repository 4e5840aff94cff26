//! The random calls of clients: they submit workflows, signal and skip their waits, and cancel, resume and replay them.

use std::time::Duration;

use tenure_protocol::TaskId;
use tenure_protocol::client::CallWork;
use tenure_state::bounds::MIN_KEEP;
use tenure_state::{Operation, Remedy, Replay, ReplayChoice, SignalWithStart, StepAction, TaskStage, When};

use super::laws::records;
use super::programs::{Action, KIND, LIMIT, Program, SIGNALS, draw_workflow, set_limit};
use crate::checks::hooks::details;
use crate::jobs::laws::definition;
use crate::world::World;

impl World {
    /// Draws the next call of a process, unless many are pending.
    pub(super) fn draw_workflow_call(&mut self, at: usize) {
        let pending = self.workflows.requests.values().filter(|it| it.at == at && it.fence.is_none()).count();
        if !self.is_stormy() || pending >= CALLS_MAX {
            return;
        }
        let has_room = self.laws().open.len() < OPEN_MAX;
        let operation = match self.dice.between(0, 129) {
            // Workflows and their children name the limit, so it is set first, to a value that holds up none of them.
            _ if !self.check.oracle.orders.has_limit(LIMIT) => Some(set_limit(1_000)),
            0..30 if has_room => Some(self.draw_root()),
            30..35 | 120..130 if has_room => Some(self.draw_signal_with_start()),
            35..55 if has_room => self.draw_replay(),
            55..63 => self.draw_open_task().map(|task| Operation::Cancel { task, reason: "no use".into() }),
            63..66 => Some(set_limit(self.dice.pick(&[1, 2]))),
            66..71 => self.draw_remedy(),
            _ => self.draw_signal(),
        };
        if let Some(operation) = operation {
            self.call_for_workflow(at, None, CallWork::Write(operation));
        }
    }

    fn draw_root(&mut self) -> Operation {
        let mut task = draw_workflow(0, &mut self.dice);
        if self.dice.happens(150) {
            task.plan.deadline = Some(When::In(Duration::from_millis(self.dice.between(50, 3_000))));
        }
        // Some records outlast the records of their replays.
        task.spec.keep *= self.dice.pick(&[1, 3]);
        task.spec.once_key = self.dice.happens(300).then(|| format!("order-{}", self.dice.between(1, 4)));
        Operation::submit(vec![task])
    }

    fn draw_signal_with_start(&mut self) -> Operation {
        let mut task = draw_workflow(0, &mut self.dice);
        task.spec.once_key = Some(format!("user-{}", self.dice.between(1, 2)));
        let (name, id) = (self.dice.pick(&SIGNALS).to_owned(), self.dice.between(1, 20).to_string());
        Operation::SignalWithStart(Box::new(SignalWithStart::new(task, name, id.clone(), id.into())))
    }

    /// Draws either form of the replay of a workflow without a result. The replay of a child must be refused.
    fn draw_replay(&mut self) -> Option<Operation> {
        let state = &self.check.oracle.state;
        let recent = (1..=self.check.oracle.tasks.len() as u64).rev().take(40).map(TaskId);
        let is_dead = |id: &TaskId| matches!(state.task_stage(*id), Some(TaskStage::Failed | TaskStage::Cancelled));
        let dead: Vec<TaskId> = recent.filter(is_dead).collect();
        let id = (!dead.is_empty()).then(|| self.dice.pick(&dead))?;
        let task = definition(state, id).filter(|task| task.spec.kind == KIND)?;
        let (mut replay, mut steps) = (task.into_replay(id), records(state, id));
        steps.retain(|_| self.dice.happens(100));
        replay.options.from_step = steps.pop().map(|step| step.name);
        if self.dice.happens(500) {
            return Some(Operation::submit(vec![replay]));
        }
        let choice = self.dice.pick(&[ReplayChoice::Named, ReplayChoice::Found]);
        let mut request = Replay::new(vec![id], [KIND.to_owned()].into(), choice);
        (request.from_step, request.changes.keep) = (replay.options.from_step, Some(MIN_KEEP));
        request.kept_steps = records(&self.check.oracle.state, id).into_iter().map(|step| step.name).collect();
        if self.check.oracle.state.rules().refuses_unsafe_replays() {
            request.repeated_steps.clone_from(&request.kept_steps);
            request.repeated_steps.retain(|_| self.dice.happens(800));
        }
        request.kept_steps.retain(|_| self.dice.happens(200));
        Some(Operation::Replay(Box::new(request)))
    }

    /// Draws a signal or a skip for any wait in a program's first round, so it may be early, late, repeated or
    /// different.
    fn draw_signal(&mut self) -> Option<Operation> {
        let task = self.draw_open_task()?;
        let mut options = definition(&self.check.oracle.state, task)?.options;
        options.facts.restarts = 0;
        let mut waits = Program::of(&options).steps;
        waits.retain(|step| !matches!(step.action, Action::Children(_)));
        let place = self.dice.between(0, waits.len().checked_sub(1)? as u64);
        let step = waits.remove(place as usize)?;
        let name = match step.action {
            Action::First(..) if self.dice.happens(800) => self.dice.pick(&SIGNALS).to_owned(),
            Action::Signal(_) | Action::First(..) if self.dice.happens(850) => step.name,
            _ => return Some(Operation::Step { task, name: step.name, action: StepAction::Skip }),
        };
        let action = if self.dice.happens(500) {
            let id = self.dice.between(1, 5).to_string();
            StepAction::Send { value: id.clone().into(), id }
        } else {
            StepAction::Signal(self.dice.pick(&["yes", "no"]).into())
        };
        Some(Operation::Step { task, name, action })
    }

    /// Draws a remedy for a paused task. Without one, it is for another task, and must be refused.
    fn draw_remedy(&mut self) -> Option<Operation> {
        let is_paused = |id: &TaskId| details(&self.check.oracle.state, *id).is_some_and(|it| it.pause.is_some());
        let paused = self.laws().open.iter().copied().find(is_paused);
        let task = paused.or_else(|| self.draw_open_task())?;
        let step = format!("run{}", self.dice.between(0, 2));
        let remedy = match self.dice.between(0, 3) {
            0 => Remedy::Retry,
            1 => Remedy::Value { step, value: "given".into() },
            2 => Remedy::Restart(None),
            _ => Remedy::Finish("".into()),
        };
        Some(Operation::Remedy { task, remedy })
    }

    /// Draws a root, a child or an undo task whose work is not over.
    fn draw_open_task(&mut self) -> Option<TaskId> {
        let open: Vec<TaskId> = self.laws().open.iter().copied().collect();
        (!open.is_empty()).then(|| self.dice.pick(&open))
    }
}

/// The number of pending calls at which a process makes no further one.
const CALLS_MAX: usize = 3;

/// The number of unfinished tasks at which callers submit no further one.
const OPEN_MAX: usize = 12;
