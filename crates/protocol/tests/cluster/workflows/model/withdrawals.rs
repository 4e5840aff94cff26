//! Waits that give their signals back.

use tenure_protocol::Fence;
use tenure_state::StepKind;

use super::{Step, Task};

impl Task {
    /// Follows the end of the live attempt, if there is one. Its code may have acted on any outcome.
    pub(super) fn note_seen(&mut self) {
        let is_live = self.fence.is_some();
        self.steps
            .values_mut()
            .for_each(|step| step.may_be_seen |= is_live && step.has_begun && step.outcome.is_some());
    }

    /// Withdraws a wait, unless its signal must stay. Returns `None` if the request is refused.
    pub(super) fn withdraw(&mut self, name: &str, fence: Fence, is_cancelled: bool) -> Option<()> {
        let wait = self.steps.get(name).filter(|_| self.fence == Some(fence))?.clone();
        let is_taken = |signal: &Step| !signal.has_begun && signal.taken_by.as_deref() == Some(name);
        let plain =
            wait.winner.as_ref().filter(|it| wait.queued.is_none() && self.steps.get(*it).is_some_and(is_taken));
        let is_own = wait.of.is_empty() && wait.queued.is_none();
        let can_return = wait.has_signal() && (wait.queued.is_some() || plain.is_some() || is_own);
        let is_unreceived = wait.followers.is_empty() && !wait.may_be_seen;
        let is_free = wait.outcome.is_none() || (can_return && (is_cancelled || is_unreceived));
        if wait.kind != StepKind::Signal || !wait.has_begun || !is_free {
            return Some(());
        }
        self.return_signal_of(&wait);
        if let Some(signal) = plain {
            self.steps.get_mut(signal)?.taken_by = None;
        }
        let mut blank = Step { until: wait.until, ..Step::new(wait.kind, wait.number) };
        if is_own {
            (blank.outcome, blank.ended, blank.taken_by) = (wait.outcome, wait.ended, wait.taken_by);
        }
        self.steps.insert(name.to_owned(), blank);
        self.blamed.retain(|blamed| blamed != name);
        self.withdrawn.extend(can_return.then(|| name.to_owned()));
        Some(())
    }
}
