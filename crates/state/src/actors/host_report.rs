//! The report in which the host of an actor tells the cluster about the turns that it has run. The module `reports`
//! checks and applies it.
//!
//! A *host* is a node that runs actors. It fetches a *batch*, the first messages in the mailbox of one actor, and
//! handles them one *turn* at a time. Nothing of this takes effect until the cluster accepts the host's report, which
//! has the replies, the new state and the effects. The host's *grant* is its hold on the actor's shard.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::bounds::{MAX_ACTOR_VALUE, MAX_TIMER_DELAY};
use super::{ActorFailure, ActorId, ActorRetry};
use crate::bounds::{check_key, check_size, check_spec};
use crate::types::{Fence, MessageId, Revision};
use crate::{Refused, TaskSpec};

/// A report of a host about one [batch](crate::MessageBatch).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HostReport {
    /// The key of the actor.
    pub key: Arc<str>,
    /// The fencing token of the host's grant.
    pub fence: Fence,
    /// The stamp of the batch: the revision at which its mailbox became ready.
    pub stamp: Revision,
    /// The content.
    pub work: HostWork,
}

/// The content of a [`HostReport`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HostWork {
    /// The host is about to run a batch that a former host may have run. Counting these reports detects a message that
    /// crashes its hosts.
    Begin,
    /// The host has run the first messages of the batch of a durable actor.
    Turns(Turns),
    /// The host of a singleton removes the messages up to this one from the mailbox, before it passes them to the
    /// singleton.
    Take(MessageId),
    /// A singleton has answered a call that its host has taken. The report's stamp is not used.
    Reply(MessageId, TurnResult),
    /// The same as [`Self::Turns`], for a kind of actor with its own retry policy.
    TurnsUnder(ActorRetry, Turns),
    /// The host releases the shard, but still finishes the running batches with these keys and stamps. The report's own
    /// stamp is not used.
    Release(Vec<(Arc<str>, Revision)>),
}

/// Consecutive turns of one durable actor. They are recorded together or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Turns {
    /// The results of the first messages of the batch, at least one. A failure that is returned to a caller as its
    /// reply may be at any position. Any other failure must be the last result.
    pub results: Vec<TurnResult>,
    /// The state after the last successful turn.
    pub state: StateChange,
    /// The effects of the successful turns, in order.
    pub effects: Vec<TurnEffect>,
}

/// The reply of a turn, or its failure.
pub type TurnResult = Result<Bytes, ActorFailure>;

/// The change of the stored state of an actor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum StateChange {
    /// The state stays as it is.
    #[default]
    Keep,
    /// The state is replaced. It is marked with the version of the host's code, which the host declared when it joined
    /// the set of hosts.
    Set(Bytes),
    /// The state is deleted.
    Delete,
}

/// One change that a turn makes together with the state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TurnEffect {
    /// Appends a message to the mailbox of a durable actor.
    Send(ActorId, Bytes),
    /// Submits a task.
    Submit(Box<TaskSpec>),
    /// Sets or replaces a timer, which sends a message to the actor itself.
    SetTimer {
        /// The name of the timer.
        name: Arc<str>,
        /// The delay, in cluster time.
        after: Duration,
        /// The message.
        body: Bytes,
    },
    /// Removes a timer, and its message if that is in the mailbox already.
    CancelTimer(Arc<str>),
    /// Removes all timers of the actor, and their messages.
    CancelTimers,
    /// Sends this message to the actor itself when the message or task of the preceding effect has ended.
    Await(Bytes),
}

impl HostReport {
    /// Returns an upper bound of the encoded size, in bytes.
    pub fn size(&self) -> usize {
        // Here and in the other `size` functions, the constants allow for the fields of fixed size and for length
        // prefixes.
        let content = match &self.work {
            HostWork::Begin | HostWork::Take(_) => 0,
            HostWork::Turns(turns) => turns.size(),
            HostWork::TurnsUnder(_, turns) => 40 + turns.size(),
            HostWork::Release(running) => running.iter().map(|(key, _)| 15 + key.len()).sum(),
            HostWork::Reply(_, result) => result_size(result),
        };
        50 + self.key.len() + content
    }

    /// Returns the amount that this report counts against the limit of one request: one for the report, and one for
    /// each turn, effect or running batch in it.
    pub fn steps(&self) -> usize {
        match &self.work {
            HostWork::Release(running) => 1 + running.len(),
            HostWork::Turns(turns) | HostWork::TurnsUnder(_, turns) => 1 + turns.results.len() + turns.effects.len(),
            HostWork::Begin | HostWork::Take(_) | HostWork::Reply(..) => 1,
        }
    }

    /// Returns true if a result is [`ActorFailure::Moved`].
    pub(crate) fn tells_of_move(&self) -> bool {
        let results = match &self.work {
            HostWork::Reply(_, result) => std::slice::from_ref(result),
            work => work.turns().map_or(&[][..], |(turns, _)| &turns.results),
        };
        results.iter().any(|result| matches!(result, Err(ActorFailure::Moved)))
    }

    /// Returns the effects of the turns.
    pub fn effects(&self) -> &[TurnEffect] {
        self.work.turns().map_or(&[], |(turns, _)| &turns.effects)
    }
}

impl HostWork {
    /// Returns the turns of a durable actor, with the retry policy of its kind.
    #[must_use]
    pub fn turns(&self) -> Option<(&Turns, ActorRetry)> {
        match self {
            Self::Turns(turns) => Some((turns, ActorRetry::DEFAULT)),
            Self::TurnsUnder(retry, turns) => Some((turns, *retry)),
            Self::Begin | Self::Take(_) | Self::Reply(..) | Self::Release(_) => None,
        }
    }
}

impl Turns {
    /// Returns an upper bound of the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        let state = if let StateChange::Set(state) = &self.state { state.len() } else { 0 };
        state + self.results.iter().map(result_size).chain(self.effects.iter().map(TurnEffect::size)).sum::<usize>()
    }
}

impl TurnEffect {
    /// Returns an upper bound of the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        30 + match self {
            Self::Send(actor, body) => actor.size() + body.len(),
            Self::Submit(task) => task.size(),
            Self::SetTimer { name, body, .. } => name.len() + body.len(),
            Self::CancelTimer(name) => name.len(),
            Self::CancelTimers => 0,
            Self::Await(body) => body.len(),
        }
    }

    /// Returns true if the effect makes the actor wait for an answer.
    pub fn is_wait(&self) -> bool {
        matches!(self, Self::Await(_))
    }

    /// Refuses an effect that can never be recorded.
    pub(super) fn check(&self) -> Result<(), Refused> {
        match self {
            Self::Send(actor, body) => actor.check().and(check_size(body.len(), MAX_ACTOR_VALUE)),
            Self::Submit(task) => check_spec(task),
            Self::SetTimer { after, .. } if *after > MAX_TIMER_DELAY => {
                Err(Refused::Invalid("a timer waits for 100 years at most".into()))
            }
            Self::SetTimer { name, body, .. } => check_key(name).and(check_size(body.len(), MAX_ACTOR_VALUE)),
            Self::CancelTimer(_) | Self::CancelTimers => Ok(()),
            Self::Await(body) => check_size(body.len(), MAX_ACTOR_VALUE),
        }
    }
}

/// Returns an upper bound of the encoded size of a result, in bytes.
pub fn result_size(result: &TurnResult) -> usize {
    10 + result.as_ref().map_or_else(ActorFailure::size, Bytes::len)
}
