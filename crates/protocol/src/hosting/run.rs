//! The run of a batch: the turns of one durable actor, gathered for one report.
//!
//! A *turn* is the handling of one message. For a batch of three messages, the driver repeats [`BatchRun::message`] and
//! [`BatchRun::record`] three times, and each turn sees the state that the previous one has left. [`BatchRun::finish`]
//! then returns all replies and effects with the final state, for one write to the log.
//!
//! The *host* is the node that runs the actor. A message is either a *call*, whose sender waits for a reply, or
//! one-way. The *effects* of a turn are the messages, tasks and timers that it creates. Two versions occur here: the
//! version of the actor's code, which is stored with each state that it writes, and the cluster version.
//!
//! No turn uses a state of a higher version than its code, or one that its code cannot read whole. A call then fails,
//! and any other message waits.
//!
//! # Invariants
//!
//! * A failed turn leaves no trace: the next turn sees the state from before it (H6 in `docs/internals/rules.md`).
//! * After a failure that is not returned to a caller as its reply, no further turn follows, because that message may
//!   be retried first (H5).
//! * The turns of a run fit into one operation.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use crate::mutants::{Bug, is_on};
use tenure_state::bounds::{MAX_ACTOR_VALUE, MAX_TURN_BYTES, MAX_TURN_EFFECTS};
use tenure_state::{
    ActorFailure, ActorMessage, ActorRetry, HostWork, MessageBatch, StateChange, TurnEffect, Turns, result_size,
};

/// A batch in progress. The host may finish it after any turn, and gets the other messages again.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BatchRun {
    messages: VecDeque<ActorMessage>,
    /// The state after the last successful turn, with its version.
    state: Option<(Bytes, u32)>,
    /// The version of the actor's code on this host, which is unrelated to the cluster version.
    version: u32,
    retry: ActorRetry,
    /// The report so far: the result of each turn, the effects, and the change of the state.
    turns: Turns,
    /// The size of the results and effects so far, in bytes.
    bytes: usize,
}

/// The outcome of a handler that has succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Handled {
    /// The reply.
    pub reply: Bytes,
    /// The state after the turn. `None` if none is to be stored.
    pub state: Option<Bytes>,
    /// The effects.
    pub effects: Vec<TurnEffect>,
}

impl BatchRun {
    /// Begins to run a batch with code of this version and policy.
    #[must_use]
    pub fn new(batch: MessageBatch, version: u32, retry: ActorRetry) -> Self {
        let state = batch.state.map(|state| (state.value, state.version));
        Self { messages: batch.messages.into(), state, version, retry, turns: Turns::default(), bytes: 0 }
    }

    /// Returns the message of the next turn, or `None` if the run is complete.
    #[must_use]
    pub fn message(&self) -> Option<&ActorMessage> {
        let has_room = self.bytes < RUN_BYTES && self.turns.effects.len() < RUN_EFFECTS;
        // If newer code has written the state, a call gets that error as its reply. A one-way message has no caller to
        // receive the error, so it stays in the mailbox for a host with newer code.
        self.messages.front().filter(|next| has_room && (next.is_call || self.state().is_ok()))
    }

    /// Returns the state for the next turn, with its version.
    ///
    /// # Errors
    ///
    /// [`ActorFailure::UnreadableState`] if newer code has written the state.
    pub fn state(&self) -> Result<Option<(&Bytes, u32)>, ActorFailure> {
        let Some((value, version)) = &self.state else { return Ok(None) };
        check_readable(*version, self.version).map(|()| Some((value, *version)))
    }

    /// Records the outcome of the next turn.
    pub fn record(&mut self, outcome: Result<Handled, ActorFailure>) {
        let Some(message) = self.messages.pop_front() else { return };
        let result = self.storable(outcome).map(|handled| self.apply(handled));
        let result = match result.map_err(ActorFailure::shortened) {
            Err(_) if !message.is_call && is_on(Bug::SkipsFailedMessages) => Ok(Bytes::new()),
            result => result,
        };
        // The message is not at fault if this code cannot read the state, so it must outlast the code.
        if !message.is_call && matches!(result, Err(ActorFailure::UnreadableState(_))) {
            self.retry = UNTIL_READABLE;
        }
        // A failure that is not returned as a reply may be retried, and later messages must not overtake it. So the run
        // ends.
        if result.as_ref().is_err_and(|failure| !self.retry.is_reply(message.is_call, failure)) {
            self.messages.clear();
        }
        self.bytes += result_size(&result);
        self.turns.results.push(result);
    }

    /// Returns the recorded turns, together with the retry policy unless it is the default.
    #[must_use]
    pub fn finish(self) -> HostWork {
        match self.retry {
            ActorRetry::DEFAULT => HostWork::Turns(self.turns),
            retry => HostWork::TurnsUnder(retry, self.turns),
        }
    }

    /// Returns an outcome in a form that the cluster can record.
    fn storable(&self, outcome: Result<Handled, ActorFailure>) -> Result<Handled, ActorFailure> {
        match outcome {
            Err(ActorFailure::Rejected { reason, .. }) if reason.len() > MAX_ACTOR_VALUE => {
                Err(too_large(reason.len(), MAX_ACTOR_VALUE, "bytes of a rejection"))
            }
            outcome => outcome?.checked(),
        }
    }

    /// Adopts the state and the effects of a turn, and returns its reply.
    fn apply(&mut self, Handled { reply, state, effects }: Handled) -> Bytes {
        let new_state = state.clone().map(|state| (state, self.version));
        if new_state != self.state {
            self.state = new_state;
            self.turns.state = state.map_or(StateChange::Delete, StateChange::Set);
        }
        self.bytes += effects.iter().map(TurnEffect::size).sum::<usize>();
        self.turns.effects.extend(effects);
        reply
    }
}

impl Handled {
    /// Refuses a turn that is too large to be reported.
    fn checked(self) -> Result<Self, ActorFailure> {
        let sizes = [
            (self.state.as_ref().map_or(0, Bytes::len), MAX_ACTOR_VALUE, "bytes of state"),
            (self.reply.len(), MAX_ACTOR_VALUE, "bytes of reply"),
            (self.effects.len(), MAX_TURN_EFFECTS, "messages, tasks and timers"),
            (self.effects.iter().map(TurnEffect::size).sum(), MAX_TURN_BYTES, "bytes of messages, tasks and timers"),
        ];
        match sizes.into_iter().find(|(size, limit, _)| size > limit) {
            Some((size, limit, unit)) => Err(too_large(size, limit, unit)),
            None => Ok(self),
        }
    }
}

/// Checks that code of one version may read a state of another.
///
/// # Errors
///
/// [`ActorFailure::UnreadableState`] if the state is newer.
pub fn check_readable(stored: u32, code: u32) -> Result<(), ActorFailure> {
    if stored > code {
        return Err(ActorFailure::UnreadableState(format!("it has version {stored}, and the code has version {code}")));
    }
    Ok(())
}

pub(super) fn too_large(size: usize, limit: usize, unit: &str) -> ActorFailure {
    ActorFailure::Refused(format!("{size} {unit} exceed the limit of {limit}"))
}

/// The policy for a one-way message whose actor's state this code cannot read. It waits for a host that can.
const UNTIL_READABLE: ActorRetry =
    ActorRetry::tries(u32::MAX).backoff(Duration::from_millis(100), Duration::from_secs(5)).except_calls();

/// The size in bytes, and the number of effects, at which a run takes no further turn.
const RUN_BYTES: usize = 128 * 1024;
const RUN_EFFECTS: usize = 1_024;

// The last turn may begin just below `RUN_BYTES`. Even then, the report must fit into one command of the log.
const _: () = assert!(RUN_BYTES + MAX_TURN_BYTES + 3 * MAX_ACTOR_VALUE < crate::wire::MAX_COMMAND);
