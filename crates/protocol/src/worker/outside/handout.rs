//! A *handout*: one attempt that a node passes to an external worker, until the worker reports it or loses it. The code
//! calls that worker the *program*.
//!
//! Suppose that a Python worker polls over HTTP, and the response with an attempt is lost. The node cannot know that,
//! so it counts the attempt only as *fetched*. It is *begun* once the program mentions it in a later request, such as a
//! heartbeat. Each poll can list the attempts that the program has, so the next poll reveals the loss. A poll can also
//! have an idempotency key. If the program repeats the poll with that key, it gets the attempt again, and nothing is
//! lost.
//!
//! ```text
//! queued --a poll takes it--> fetched --a request names it--> begun --a report--> ended
//! ```
//!
//! At each stage, the attempt may be told to stop, or be lost. If no report will come, the attempt either goes back to
//! the master without using a retry, as `lose` decides, or it fails.
//!
//! # Invariants
//!
//! * An attempt is handed out once. Only a repetition of the same poll, by its key, gets it again.
//! * Only a queued attempt goes back as never started. The report of a fetched one may have been lost on the way.
//! * A stopping attempt does not go back. One that has exceeded its time limit has failed, whatever becomes of its
//!   program.
//! * An attempt ends once.

use crate::types::Fence;
use crate::worker::message::Input;
use tenure_state::AttemptLoss;

/// The state machine of an attempt for an external program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handout {
    fence: Fence,
    tries: u32,
    has_resources: bool,
    stage: HandoutStage,
    is_stopping: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum HandoutStage {
    Queued,
    /// The response to the poll with this key may not have arrived.
    Fetched {
        key: Option<String>,
    },
    /// The program has the attempt. `refusal` is the reason if the node has rejected its last report.
    Begun {
        refusal: Option<String>,
    },
    Ended,
}

/// Inputs of a [`Handout`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HandoutInput<'a> {
    /// The response to the poll with this key contains the attempt.
    Fetched(Option<&'a str>),
    /// The program has named the attempt in a request, or has brought it from another node.
    Named,
    /// A further poll of the program has arrived.
    Polled {
        /// True if the program has the attempt. `None` if the poll lists no attempts.
        is_held: Option<bool>,
        /// The key of the poll.
        key: Option<&'a str>,
    },
    /// The node has taken the report of the program.
    Reported,
    /// The node has refused a report for this reason.
    Refused(&'a str),
    /// The program has given the attempt up for this reason.
    Released(&'a str),
    /// No program has the attempt or will fetch it.
    Abandoned,
    /// The attempt has lost its permission to run, or has exceeded its time limit.
    Stop,
}

/// The end of an attempt without a report. The node's handler, which waits for the program's report, must return with
/// this failure.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unreported {
    /// The input that hands the attempt back. The worker's state machine must get it before the failure, which then
    /// does not count.
    pub hand_back: Option<Input>,
    /// The message of the failure.
    pub message: String,
    /// True if another attempt makes sense.
    pub retry: bool,
}

impl Handout {
    /// Queues an attempt. `tries` is its number, without the attempts that never began or were suspended at a step.
    #[must_use]
    pub fn new(fence: Fence, tries: u32, has_resources: bool) -> Self {
        Self { fence, tries, has_resources, stage: HandoutStage::Queued, is_stopping: false }
    }

    /// Handles one input. Returns the end of the attempt, if the input shows that no report will come.
    pub fn step(&mut self, input: HandoutInput<'_>) -> Option<Unreported> {
        match input {
            _ if self.has_ended() => {}
            HandoutInput::Fetched(_) | HandoutInput::Named if self.has_begun() => {}
            HandoutInput::Fetched(key) => self.stage = HandoutStage::Fetched { key: key.map(str::to_owned) },
            HandoutInput::Named => self.stage = HandoutStage::Begun { refusal: None },
            HandoutInput::Polled { is_held, key } => return self.on_poll(is_held, key),
            HandoutInput::Reported => self.stage = HandoutStage::Ended,
            HandoutInput::Refused(why) => {
                self.stage = HandoutStage::Begun { refusal: Some(why.chars().take(REFUSAL_MAX).collect()) };
            }
            HandoutInput::Released(why) => return Some(self.lose(why)),
            HandoutInput::Abandoned => return Some(self.lose(LOST)),
            HandoutInput::Stop => self.is_stopping = true,
        }
        None
    }

    /// Returns true if no poll has taken the attempt.
    #[must_use]
    pub fn is_queued(&self) -> bool {
        self.stage == HandoutStage::Queued
    }

    /// Returns true if a poll with this key repeats the one that has fetched the attempt, whose response was not read.
    #[must_use]
    pub fn is_unanswered(&self, key: Option<&str>) -> bool {
        matches!(&self.stage, HandoutStage::Fetched { key: Some(first) } if Some(first.as_str()) == key)
    }

    /// Returns true if the program certainly has the attempt.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        matches!(self.stage, HandoutStage::Begun { .. })
    }

    /// Returns true if the attempt was told to stop.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// Returns true if the attempt was reported or lost.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.stage == HandoutStage::Ended
    }

    /// Handles a further poll. `is_held` says whether the poll lists this attempt, and is `None` if it has no list.
    fn on_poll(&mut self, is_held: Option<bool>, key: Option<&str>) -> Option<Unreported> {
        match (&self.stage, is_held) {
            (HandoutStage::Queued, _) => None,
            // The attempt must stop, and the program does not have it. If it had begun, it has thus stopped. If it was
            // only fetched, its grace period normally ends it. But no timer ends an attempt with resources, because the
            // program may still be using them. So such an attempt ends here, too.
            (_, Some(false)) if self.is_stopping && (self.has_begun() || self.has_resources) => Some(self.lose(LOST)),
            _ if self.is_stopping => None,
            // The program lists the attempt, so it has it.
            (_, Some(true)) => self.step(HandoutInput::Named),
            // The node has refused its report, and the program has moved on without sending a valid one.
            (HandoutStage::Begun { refusal: Some(why) }, _) => {
                let message = format!("the report of the worker was refused: {why}");
                Some(Unreported { retry: false, ..self.fail(&message) })
            }
            // The program had the attempt, and has dropped it without a report.
            (HandoutStage::Begun { .. }, Some(false)) => Some(self.fail(DROPPED)),
            // The attempt was fetched but never named, and this poll does not ask for the same response again.
            (_, Some(false)) if !self.is_unanswered(key) => Some(self.lose(DROPPED)),
            _ => None,
        }
    }

    /// Ends the attempt, and hands it back to the master unless its loss counts as a failure.
    fn lose(&mut self, message: &str) -> Unreported {
        let may_have_started = !self.is_queued();
        // The loss of a task's early attempts is free. From the tenth try on, the task itself may be the cause.
        let costs_a_retry = may_have_started && !AttemptLoss::Program { tries: self.tries }.is_free();
        let goes_back = !self.is_stopping && !costs_a_retry;
        let hand_back = goes_back.then_some(Input::Lost { fence: self.fence, may_have_started });
        Unreported { hand_back, ..self.fail(message) }
    }

    fn fail(&mut self, message: &str) -> Unreported {
        self.stage = HandoutStage::Ended;
        Unreported { hand_back: None, message: message.to_owned(), retry: true }
    }
}

const LOST: &str = "the HTTP worker was lost";
const DROPPED: &str = "the worker has dropped the attempt, and no report has reached the node";

/// Maximum length of the reason for a refused report, in characters.
const REFUSAL_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::HandoutInput::{Abandoned, Fetched, Named, Polled, Refused, Released, Reported, Stop};
    use super::*;

    /// Returns the ends to which the inputs lead, in words.
    fn ends(tries: u32, has_resources: bool, inputs: &[HandoutInput<'_>]) -> String {
        let mut handout = Handout::new(Fence(1), tries, has_resources);
        let word = |end: Unreported| match end.hand_back {
            Some(Input::Lost { may_have_started: false, .. }) => "unstarted",
            Some(_) => "back",
            None if end.retry => "failed",
            None => "fatal",
        };
        inputs.iter().filter_map(|&input| handout.step(input)).map(word).collect()
    }

    #[test]
    fn the_stage_and_the_number_of_tries_decide_whether_a_lost_attempt_goes_back() {
        let fetched = Fetched(Some("a"));
        let repeated = Polled { is_held: Some(false), key: Some("a") };
        let [held, missing, unlisted] = [Some(true), Some(false), None].map(|is_held| Polled { is_held, key: None });
        let cases: &[(&[HandoutInput<'_>], &str, &str)] = &[
            (&[missing, Abandoned], "unstarted", "unstarted"),
            (&[fetched, Abandoned, Abandoned], "back", "failed"),
            (&[fetched, Named, Released("crashed")], "back", "failed"),
            (&[fetched, missing], "back", "failed"),
            (&[Fetched(None), missing], "back", "failed"),
            (&[fetched, repeated, unlisted], "", ""),
            (&[fetched, held, repeated], "failed", "failed"),
            (&[fetched, Refused("too large"), held, unlisted], "fatal", "fatal"),
            (&[fetched, Refused("too large"), Reported, missing, Abandoned], "", ""),
            (&[fetched, Stop, Abandoned], "failed", "failed"),
            (&[fetched, Stop, missing], "", ""),
            (&[fetched, Stop, Named, missing], "failed", "failed"),
        ];
        for &(inputs, ninth, tenth) in cases {
            assert_eq!([9, 10].map(|tries| ends(tries, false, inputs)), [ninth, tenth], "{inputs:?}");
        }
        assert_eq!(ends(1, true, &[fetched, Stop, missing]), "failed");
    }
}
