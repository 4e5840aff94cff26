//! The run of a batch: the turns of one durable actor, gathered for one report.
//!
//! # Invariants
//!
//! * A failed turn leaves no trace: the next turn sees the state from before it (H6 in `docs/internals/rules.md`).
//! * No turn follows the failure of a message without a caller, because that message is tried again first (H5).
//! * The turns of a run fit into one operation.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::mutants::{Bug, is_on};
use crate::state::bounds::{MAX_ACTOR_VALUE, MAX_TURN_BYTES, MAX_TURN_EFFECTS};
use crate::state::{ActorFailure, ActorMessage, MessageBatch, StateChange, TurnEffect, Turns, result_size};

/// A batch in progress. The host may finish it after any turn, and gets the other messages again.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Run {
    messages: VecDeque<ActorMessage>,
    /// The state after the last successful turn, with its version.
    state: Option<(Bytes, u32)>,
    version: u32,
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

impl Run {
    /// Begins to run a batch with code of this version.
    #[must_use]
    pub fn new(batch: MessageBatch, version: u32) -> Self {
        let state = batch.state.map(|state| (state.value, state.version));
        Self { messages: batch.messages.into(), state, version, turns: Turns::default(), bytes: 0 }
    }

    /// Returns the message of the next turn, or `None` if the run is complete.
    #[must_use]
    pub fn message(&self) -> Option<&ActorMessage> {
        self.messages.front().filter(|_| self.bytes < RUN_BYTES && self.turns.effects.len() < RUN_EFFECTS)
    }

    /// Returns the state for the next turn, with its version.
    ///
    /// # Errors
    ///
    /// [`ActorFailure::UnreadableState`] if newer code has written the state.
    pub fn state(&self) -> Result<Option<(&Bytes, u32)>, ActorFailure> {
        match &self.state {
            Some((_, newer)) if *newer > self.version => Err(ActorFailure::UnreadableState(format!(
                "it has version {newer}, and the code of the host has version {}",
                self.version
            ))),
            state => Ok(state.as_ref().map(|(value, version)| (value, *version))),
        }
    }

    /// Records the outcome of the next turn.
    pub fn record(&mut self, outcome: Result<Handled, ActorFailure>) {
        let Some(message) = self.messages.pop_front() else { return };
        let result = outcome.and_then(Handled::checked).map(|handled| self.apply(handled));
        let result = match result.map_err(ActorFailure::shortened) {
            Err(_) if !message.is_call && is_on(Bug::SkipsFailedMessages) => Ok(Bytes::new()),
            result => result,
        };
        if result.is_err() && !message.is_call {
            self.messages.clear();
        }
        self.bytes += result_size(&result);
        self.turns.results.push(result);
    }

    /// Returns the recorded turns.
    #[must_use]
    pub fn finish(self) -> Turns {
        self.turns
    }

    /// Takes over the state and the effects of a turn, and returns its reply.
    fn apply(&mut self, Handled { reply, state, effects }: Handled) -> Bytes {
        let versioned = state.clone().map(|state| (state, self.version));
        if versioned != self.state {
            self.state = versioned;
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
            Some((size, limit, unit)) => {
                Err(ActorFailure::Refused(format!("{size} {unit} exceed the limit of {limit}")))
            }
            None => Ok(self),
        }
    }
}

/// The size in bytes, and the number of effects, from which on no further turn joins a run.
const RUN_BYTES: usize = 128 * 1024;
const RUN_EFFECTS: usize = 1_024;

const _: () = assert!(RUN_BYTES + MAX_TURN_BYTES + 3 * MAX_ACTOR_VALUE < crate::wire::MAX_COMMAND);
