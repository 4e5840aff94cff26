//! The steps and the signals that a replay takes over.

use tenure_protocol::TaskId;
use tenure_state::{StepKind, StepOutcome, StepRecord, TaskStage};

use super::{Step, Task};

impl Task {
    /// Returns the replay of this task, which has this id and these records. The children pass to the replay.
    /// `inherited` has the records of the replay, which tell if children that were lent have come back.
    pub fn replay(
        &mut self,
        id: TaskId,
        (records, inherited): (&[StepRecord], &[StepRecord]),
        from_step: Option<&str>,
        kept: &[String],
    ) -> Self {
        let mut replay = Self { entity: self.entity.clone(), ..Self::default() };
        if matches!(self.end, None | Some(TaskStage::Done)) {
            return replay;
        }
        replay.restarts = self.restarts;
        if !self.steps.values().any(|step| step.has_undo) {
            replay.resumes = self.resumes.or(Some(id));
        }
        let is_first = |name: &String| Some(name.as_str()) == from_step || self.steps[name].has_undo;
        let is_chosen = |name: &String| kept.contains(name) && self.stands(name);
        let leads_to_chosen = |name: &String| self.path.iter().skip_while(|it| *it != name).any(is_chosen);
        let stays = |name: &String| is_chosen(name) || (self.steps[name].is_patch && leads_to_chosen(name));
        let is_repeated = |name: &&String| self.steps[*name].was_reached() && !stays(name);
        let repeated = Vec::from_iter(self.path.iter().skip_while(|name| !is_first(name)).filter(is_repeated).cloned());
        replay.sent.clone_from(&self.sent);
        repeated.iter().for_each(|name| replay.return_signal_of(&self.steps[name]));
        let is_handled = |name: &String| {
            (self.steps[name].is_taken_over || self.is_followed(name, records)) && !self.blamed.contains(name)
        };
        let keeps_outcome = |name: &&String| {
            let is_continued = kept.contains(*name) && self.steps[*name].can_continue();
            self.steps[*name].is_kept(is_handled(name) && !is_continued)
        };
        let staying = self.path.iter().filter(|name| !repeated.contains(name));
        let staying = Vec::from_iter(staying.filter(keeps_outcome).cloned());
        let has_won_kept_wait = |name: &String| {
            let is_step = staying.contains(name) && self.steps[name].kind != StepKind::Signal;
            is_step && staying.iter().any(|wait| self.steps[wait].winner.as_ref() == Some(name))
        };
        let has_lost_outcome = |name: &String| {
            let is_joined =
                self.steps.get(name).is_some_and(|it| matches!(it.outcome, Some(StepOutcome::Joined { .. })));
            is_joined && !staying.contains(name) && !is_handled(name)
        };
        let is_decided_again =
            |wait: &Step| wait.winner.as_ref().is_some_and(has_lost_outcome) && !wait.of.iter().any(has_won_kept_wait);
        let ended = Vec::from_iter(staying.iter().filter(|name| !is_decided_again(&self.steps[*name])).cloned());
        let timers = self.beaten_timers(|name| !ended.iter().any(|it| it == name));
        for name in self.path.clone().into_iter().filter(|name| !repeated.contains(name) && !timers.contains(name)) {
            let step = self.steps.get_mut(&name).expect("the path names steps");
            if ended.contains(&name) && step.taken_by.as_ref().is_none_or(|wait| !repeated.contains(wait)) {
                replay.path.push(name.clone());
                let (total, children) = (step.total.take(), std::mem::take(&mut step.children));
                let (number, is_taken_over) = (replay.path.len() as u32, step.has_begun);
                let until = step.until.filter(|_| step.has_begun);
                replay
                    .steps
                    .insert(name, Step { number, total, children, is_taken_over, until, former: None, ..step.clone() });
            } else if step.can_continue() && (!step.has_lent || inherited.iter().any(|record| record.name == name)) {
                replay.path.push(name.clone());
                step.has_lent = true;
                let former = Some(step.former.as_ref().unwrap_or(&step.children).clone());
                replay.steps.insert(name, Step { former, ..Step::new(StepKind::Children, replay.path.len() as u32) });
            } else if step.is_interrupted() && !step.has_undo {
                replay.path.push(name.clone());
                replay.steps.insert(name, Step::new(StepKind::Run, replay.path.len() as u32));
            }
        }
        let reached = Vec::from_iter(replay.path.iter().filter(|name| replay.steps[*name].has_begun).cloned());
        replay.steps.values_mut().for_each(|step| step.followers.retain(|name| reached.contains(name)));
        replay
    }

    /// Returns true if a later step began after the end of this one, or has stored a value after it.
    fn is_followed(&self, name: &str, records: &[StepRecord]) -> bool {
        let record = |name: &str| records.iter().find(|record| record.name == name).expect("the state has the step");
        let (own, later) = (record(name), self.path.iter().skip_while(|it| *it != name).skip(1));
        later.map(|name| record(name)).any(|later| {
            let has_value = later.kind == StepKind::Run && matches!(later.outcome, Some(StepOutcome::Value(_)));
            later.began.is_some() && (later.began >= own.ended || (has_value && later.end_order > own.end_order))
        })
    }

    /// Returns true if an operator may keep a step.
    fn stands(&self, name: &str) -> bool {
        let step = &self.steps[name];
        let is_won_by_step =
            step.winner.as_ref().and_then(|it| self.steps.get(it)).is_some_and(|it| it.kind != StepKind::Signal);
        let has_worked = matches!(step.outcome, Some(StepOutcome::Value(_) | StepOutcome::Joined { failed: 0 }));
        (has_worked && !step.has_undo && !step.is_patch && !is_won_by_step) || step.can_continue()
    }
}

impl Step {
    fn was_reached(&self) -> bool {
        self.has_begun || self.former.is_some() || self.is_interrupted()
    }

    fn is_interrupted(&self) -> bool {
        self.kind == StepKind::Run && self.outcome.is_none()
    }

    fn can_continue(&self) -> bool {
        self.kind == StepKind::Children && !self.has_undo && (self.former.is_some() || self.total.is_some())
    }

    fn is_kept(&self, is_decision: bool) -> bool {
        match self.outcome {
            None => false,
            Some(StepOutcome::Value(_)) => true,
            Some(StepOutcome::Joined { failed }) => {
                self.total.is_some() && (failed == 0 || (is_decision && !self.is_cut_short))
            }
            Some(_) => self.kind == StepKind::Sleep || is_decision,
        }
    }
}
