//! The attempts that a node holds for programs, and the law for their losses.

use tenure_protocol::worker::{Handout, HandoutInput, Input, RunOrder, Unreported};
use tenure_protocol::{Attempt, Fence};
use tenure_state::{Answer, HistoryEvent, Outcome, Query, ReleaseCause};

use super::World;

impl World {
    /// Queues an attempt for a program.
    pub(super) fn new_handout(&self, run: &RunOrder) -> Handout {
        let tries = run.grant.attempt.number - self.released_before(run.grant.attempt, ReleaseCause::HandedBack);
        Handout::new(run.grant.fence, tries, !run.allocation.resources.is_empty())
    }

    /// Gives an input to the state machine of an attempt, and ends the attempt if that says so.
    pub(super) fn step_handout(&mut self, at: usize, fence: Fence, input: HandoutInput<'_>) {
        let Some(relayed) = self.hosts[at].relayed.get_mut(&fence) else { return };
        let (attempt, was_running) = (relayed.run.grant.attempt, relayed.is_running());
        let Some(Unreported { hand_back, message, retry, .. }) = relayed.handout.step(input) else { return };
        if was_running && input == HandoutInput::Abandoned {
            self.check_loss(attempt, hand_back.as_ref());
        }
        if let Some(hand_back) = hand_back {
            self.tell_worker(at, hand_back);
        }
        self.end_relayed(at, fence, Outcome::Failed { message, retry, output: bytes::Bytes::new() });
    }

    /// Checks that the first losses of a task are free, and that it does not lose programs forever.
    fn check_loss(&mut self, attempt: Attempt, hand_back: Option<&Input>) {
        let losses = self.released_before(attempt, ReleaseCause::NotHeld);
        self.judge(match hand_back {
            None if attempt.number <= FREE => Err(format!("D47 the loss of {attempt} counts as a failure")),
            Some(_) if losses >= FREE => Err(format!("D47 {attempt} goes back after {losses} losses")),
            _ => Ok(()),
        });
    }

    /// Returns the number of earlier attempts that the log has taken back for this cause.
    fn released_before(&self, attempt: Attempt, cause: ReleaseCause) -> u32 {
        let Answer::Task(view) = self.check.oracle.state.query(&Query::Task(attempt.task)) else { return 0 };
        let earlier = view.history.iter().filter(|line| line.attempt < attempt.number);
        earlier.filter(|line| line.what == HistoryEvent::Released(cause)).count() as u32
    }
}

/// The number of programs that a task may lose without a failure, as the manual promises.
const FREE: u32 = 9;
