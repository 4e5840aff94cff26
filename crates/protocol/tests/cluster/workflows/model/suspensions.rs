//! Suspensions: sleeping, restarts, pauses and their remedies.

use bytes::Bytes;
use tenure_protocol::ClusterTime;
use tenure_state::bounds::{MAX_WAIT, STEP_PAUSE};
use tenure_state::{Remedy, StepKind, StepOutcome, Suspension};

use super::{Step, Task};

/// The pause of a task.
#[derive(Debug)]
pub struct Pause {
    pub until: ClusterTime,
    /// The wait whose signal a client may replace.
    unread: Option<String>,
}

impl Task {
    /// Returns the names of the steps for which it sleeps.
    pub fn sleeps_for(&self) -> &[String] {
        let is_ready = |step: &Step| step.outcome.is_some() || (step.tries > 0 && !step.is_resting());
        if self.awaits.iter().any(|name| is_ready(&self.steps[name])) { &[] } else { &self.awaits }
    }

    /// Executes a remedy. Returns `None` if it is refused. The caller follows the end of the task.
    pub fn remedy(&mut self, remedy: &Remedy, now: ClusterTime) -> Option<()> {
        self.pause.as_ref()?;
        match remedy {
            Remedy::Finish(_) if self.deadline.is_some_and(|deadline| deadline <= now) => return None,
            Remedy::Retry | Remedy::Finish(_) => {}
            Remedy::Value { step, value } => {
                if !self.steps.contains_key(step) {
                    let ended = self.steps.values_mut().filter(|it| it.has_begun && it.outcome.is_some());
                    ended.for_each(|it| it.followers.push(step.clone()));
                }
                let step = Some(self.step(step, StepKind::Run)).filter(|step| step.kind == StepKind::Run)?;
                (step.has_begun, step.until) = (true, None);
                step.finish(StepOutcome::Value(value.clone()), now);
                self.failures = 0;
            }
            Remedy::Rerun { step } => {
                for name in std::iter::once(step).chain(&self.beaten_timers(|name| name == step.as_str())) {
                    let step = self.steps.get_mut(name)?;
                    *step = Step { has_undo: step.has_undo, ..Step::new(step.kind, step.number) };
                }
            }
            Remedy::Input(input) => self.input = input.clone(),
            Remedy::Restart(input) => self.restart(&input.clone().unwrap_or_else(|| self.input.clone())),
            other => panic!("no simulated client sends {other:?}"),
        }
        (self.pause, self.is_rewritten) = (None, true);
        Some(())
    }

    /// Follows the suspension of the live attempt.
    pub(super) fn suspend(&mut self, suspension: &Suspension, now: ClusterTime) {
        match suspension {
            Suspension::Wait(name) => self.awaits = vec![name.clone()],
            Suspension::Any(names) => self.awaits.clone_from(names),
            Suspension::Pause(pause) if pause.step.is_empty() => {
                self.pause_at("", now + self.short_pause.unwrap_or(STEP_PAUSE), now);
            }
            Suspension::Pause(pause) => self.pause_at(&pause.step, now + STEP_PAUSE, now),
            Suspension::Hold(pause) => self.pause_at(&pause.step, now + MAX_WAIT, now),
            Suspension::Restart(restart) => self.restart(&restart.input),
        }
        // A former leader may have told the handler of the steps of an earlier round.
        self.awaits.retain(|name| self.steps.contains_key(name));
        let awaited = self.steps.iter_mut().filter(|(name, _)| self.awaits.contains(name));
        awaited.for_each(|(_, step)| (step.followers, step.may_be_seen) = (Vec::new(), false));
    }

    /// Gives another outcome to the wait whose unread signal has this name. Returns `None` if there is none.
    pub(super) fn replace_unread(&mut self, name: &str, outcome: &StepOutcome, now: ClusterTime) -> Option<()> {
        let wait = self.pause.as_ref()?.unread.clone()?;
        let step = &self.steps[&wait];
        let is_meant = wait == name || step.winner.as_deref() == Some(name);
        (is_meant && step.outcome.as_ref() != Some(outcome)).then(|| self.rewrite_wait(&wait, outcome, now))
    }

    fn rewrite_wait(&mut self, wait: &str, outcome: &StepOutcome, now: ClusterTime) {
        let has_value = *outcome != StepOutcome::Elapsed;
        for (name, step) in &mut self.steps {
            if name == wait || (has_value && step.taken_by.as_deref() == Some(wait)) {
                step.winner.take_if(|_| !has_value);
                step.finish(outcome.clone(), now);
            }
        }
        (self.pause, self.is_rewritten) = (None, true);
    }

    fn pause_at(&mut self, name: &str, until: ClusterTime, now: ClusterTime) {
        let is_unread = |step: &&Step| step.has_signal() && step.passed_under.is_none_or(|it| Some(it) == self.fence);
        match self.steps.get(name).filter(is_unread).and_then(|step| step.until) {
            Some(end) if end <= now => self.rewrite_wait(name, &StepOutcome::Elapsed, now),
            Some(end) => self.pause = Some(Pause { until: until.min(end), unread: Some(name.to_owned()) }),
            None => self.pause = Some(Pause { until, unread: None }),
        }
    }

    fn restart(&mut self, input: &Bytes) {
        self.input = input.clone();
        self.ends.clear();
        (self.restarts, self.failures, self.is_rewritten) = (self.restarts + 1, 0, true);
        let children = Vec::from_iter(self.children());
        self.former_children.extend(children);
        self.undos.clear();
        self.blamed.clear();
        self.steps.retain(|_, step| step.is_untaken_signal());
        self.path.retain(|name| self.steps.contains_key(name));
        for (number, name) in (1..).zip(&self.path) {
            let step = self.steps.get_mut(name).expect("the path names steps");
            (step.number, step.until) = (number, None);
        }
    }
}
