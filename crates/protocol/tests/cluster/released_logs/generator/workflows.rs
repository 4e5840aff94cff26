//! Steps of workflows, and the signals and remedies that clients send to them.

use tenure_protocol::types::{Fence, TaskId};
use tenure_state::*;

use super::Generator;
use crate::released_logs::draws;
use crate::released_logs::observation::steps_of;

impl Generator<'_> {
    /// Changes a step for a live attempt. If the step waits, the attempt usually ends.
    pub(super) fn take_step(&mut self, task: TaskId, fence: Fence) -> Option<Answer> {
        let (name, action) = draws::step(&mut self.dice, fence);
        let step = StepRecord::try_from(self.request(Operation::Step { task, name: name.into(), action })?).ok()?;
        if (step.kind == StepKind::Run && !step.is_resting) || self.dice.happens(250) {
            return None;
        }
        let has_signal = matches!(step.outcome, Some(StepOutcome::Value(_)));
        let suspension = if has_signal && self.dice.happens(600) {
            Suspension::pause(&step.name, "p")
        } else if name != draws::SLEEP && self.dice.happens(250) {
            let action = StepAction::Sleep { fence, until: When::In(draws::seconds(&mut self.dice, &[1, 5])) };
            self.request(Operation::Step { task, name: draws::SLEEP.into(), action });
            Suspension::Any(vec![step.name, draws::SLEEP.into()])
        } else {
            Suspension::Wait(step.name)
        };
        self.decide(MasterCommand::Finish { task, fence, outcome: Outcome::Suspended(suspension) })
    }

    /// Withdraws a wait of a live attempt. It often begins a wait first, which takes a queued signal.
    pub(super) fn withdraw_wait(&mut self) -> Option<Answer> {
        let (task, fence) = self.running()?;
        if self.dice.happens(500) {
            let action = StepAction::Send { id: self.log.len().to_string(), value: "v".into() };
            self.request(Operation::Step { task, name: draws::SIGNAL.into(), action });
            let (of, until) = (vec![draws::SIGNAL.into()], When::In(draws::seconds(&mut self.dice, &[5, 30])));
            self.request(Operation::Step { task, name: "w".into(), action: StepAction::First { fence, of, until } });
        }
        let steps = steps_of(&self.state, task);
        let names = Vec::from_iter(steps.iter().filter(|step| step.can_withdraw).map(|step| &step.name));
        let name = self.dice.try_pick(&names)?.clone();
        let requeued_as = self.dice.happens(300).then(|| self.dice.between(0, 2).to_string());
        let action = StepAction::Withdraw { fence, is_cancelled: self.dice.happens(500), requeued_as };
        self.request(Operation::Step { task, name, action })
    }

    /// Adds losers to a step of a live attempt. It often stores a step first, because only a finished step keeps them.
    pub(super) fn win_race(&mut self) -> Option<Answer> {
        let (task, fence) = self.running()?;
        if self.dice.happens(500) {
            let action = StepAction::Store { fence, value: "v".into(), effects: Vec::new(), took: Default::default() };
            self.request(Operation::Step { task, name: "q".into(), action });
        }
        let name = self.pick_step(task)?;
        let count = self.dice.pick(&[0, 1, 1, 2, bounds::MAX_LOSERS + 1]);
        let losers = Vec::from_iter((0..count).map(|number| number.to_string()));
        let action = StepAction::Win { fence, losers, is_open: self.dice.happens(400) };
        self.request(Operation::Step { task, name, action })
    }

    /// Sends or queues a signal, also for a task that does not wait for it.
    pub(super) fn signal(&mut self) -> Option<Answer> {
        let wish = self.dice.between(0, 3);
        let fits = |it: &TaskDetails| match wish {
            0 => it.awaited_step.as_ref().is_some_and(|step| step.kind == StepKind::Signal),
            1 => it.pause.is_some() && it.steps > 0,
            _ => it.stage == TaskStage::Assigned,
        };
        let (task, value) = (self.pick(fits)?.task, self.dice.pick(&["v", "w"]).into());
        let action = if self.dice.happens(600) {
            StepAction::Send { id: self.dice.between(0, 2).to_string(), value }
        } else {
            StepAction::Signal(value)
        };
        self.request(Operation::Step { task, name: draws::SIGNAL.into(), action })
    }

    /// Sends a signal to the task with a key, which is started if necessary. The key may belong to another kind.
    pub(super) fn signal_with_start(&mut self) -> Option<Answer> {
        let dice = &mut self.dice;
        let mut task = draws::limited_task(dice);
        task.spec.delivery = Delivery::AtLeastOnce;
        task.spec.once_key = Some(if dice.happens(100) { draws::name(dice) } else { task.spec.kind.clone() });
        let request = SignalWithStart::new(task, draws::SIGNAL.into(), dice.between(0, 5).to_string(), "v".into());
        self.request(Operation::SignalWithStart(Box::new(request)))
    }

    pub(super) fn remedy(&mut self) -> Option<Answer> {
        let task = self.pick(|it| it.pause.is_some())?.task;
        let step = self.pick_step(task).unwrap_or_else(|| "r".into());
        let remedy = draws::remedy(&mut self.dice, step);
        self.request(Operation::Remedy { task, remedy })
    }

    /// Picks the name of a step of a task.
    pub(super) fn pick_step(&mut self, task: TaskId) -> Option<String> {
        let steps = steps_of(&self.state, task);
        let names = Vec::from_iter(steps.iter().map(|step| &step.name));
        (!names.is_empty()).then(|| self.dice.pick(&names).clone())
    }
}
