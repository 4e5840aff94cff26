//! Replays of dead tasks.

use tenure_protocol::types::TaskId;
use tenure_state::*;

use super::Generator;
use crate::released_logs::draws;
use crate::released_logs::observation::is_pinned;

impl Generator<'_> {
    /// Lets the state replay some tasks.
    pub(super) fn replay(&mut self) -> Option<Answer> {
        let count = self.dice.pick(&[1, 1, 2, 3]);
        let mut tasks = Vec::from_iter((0..count).filter_map(|_| self.pick_dead()));
        tasks.sort();
        tasks.dedup();
        let step = self.pick_step(*tasks.first()?).filter(|_| tasks.len() == 1 && self.dice.happens(600));
        let choice = self.dice.pick(&[ReplayChoice::Named, ReplayChoice::Listed, ReplayChoice::Found]);
        let mut replay = Replay::new(tasks, draws::KINDS.map(String::from).into(), choice);
        replay.from_step = step;
        if self.dice.happens(300) {
            replay.kept_steps = Vec::from_iter(self.pick_step(replay.tasks[0]));
        }
        replay.answered = (replay.tasks.len() > 1 && self.dice.happens(200)).into();
        replay.parent = self.running().filter(|_| self.dice.happens(150)).map(|(task, fence)| Parent { task, fence });
        if self.dice.happens(400) {
            replay.changes = draws::changes(&mut self.dice);
        }
        if self.dice.happens(60) {
            (replay.trace, replay.trace_state) = (Some(TRACE.into()), Some("a=b".into()));
        }
        if self.dice.happens(100) {
            replay.prefix = draws::name(&mut self.dice);
        }
        self.request(Operation::Replay(Box::new(replay)))
    }

    /// Submits a replay as a client of version 8 does: it follows the replays of the tasks that it waited for.
    pub(super) fn submit_replay(&mut self) -> Option<Answer> {
        let (dead, all) = (self.pick_dead()?, &self.tasks);
        let Answer::Details(mut found) = self.state.query(&Query::Details(vec![dead], TaskPart::Input)) else {
            return None;
        };
        let found = found.pop()??;
        let mut replay = found.definition.into_replay(dead);
        if let Some(unmet) = found.unmet {
            let newest = |id| Some(all.iter().find(|it| it.task == id)?.replay.unwrap_or(id));
            replay.plan.after = unmet.after.into_iter().filter_map(newest).collect();
            replay.plan.any_end = unmet.any_end;
        }
        self.request(Operation::submit(vec![replay]))
    }

    /// Picks a task without a replay. Rare kinds of dead tasks are preferred.
    fn pick_dead(&mut self) -> Option<TaskId> {
        let (wish, all) = (self.dice.between(0, 10), self.tasks.clone());
        let fits = |it: &TaskDetails| match wish {
            0..=1 => it.stage == TaskStage::Cancelled && it.definition.options.is_replayable_if_cancelled(),
            2 => it.stage.is_dead() && is_pinned(it.task, &all),
            3 => it.stage.is_dead() && it.definition.options.facts.undoes_step,
            4..=5 => it.stage.is_dead() && it.steps > 0,
            6..=7 => it.stage.is_dead() && it.unmet.is_some(),
            8 => it.stage.is_dead() && (it.definition.options.facts.is_lingering || it.is_closing),
            _ => it.stage.is_dead(),
        };
        Some(self.pick(|it| it.replay.is_none() && fits(it))?.task)
    }
}

const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
