//! Operations on actors, by callers, hosts and operators. All of them need [`Version::V6`] at least.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::ActorRetry;
use super::bounds::{MAX_ACTOR_VALUE, MAX_TIMER_DELAY, shortened};
use crate::state::bounds::{check_key, check_size, check_spec};
#[cfg(doc)]
use crate::state::{ActorAnswer, Answer};
use crate::state::{Refused, SetId, SetPurpose, TaskSpec, shard_of};
use crate::types::{Fence, MessageId, Revision, SessionId};
use crate::version::Version;

/// The address of a durable actor or a singleton.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ActorId {
    /// The kind of the actor, which is also the set of its hosts.
    pub kind: SetId,
    /// The key. It is empty for a singleton.
    pub key: Arc<str>,
}

/// An operation on the actors of one kind, or on a singleton.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ActorOperation {
    /// The kind.
    pub kind: SetId,
    /// The change.
    pub action: ActorAction,
}

/// The change that an [`ActorOperation`] makes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ActorAction {
    /// Appends messages to the mailbox of an actor, all or none. Answered with [`ActorAnswer::Sent`].
    Send {
        /// The key of the actor.
        key: Arc<str>,
        /// The messages, at most [`MAX_BATCH_MESSAGES`](super::bounds::MAX_BATCH_MESSAGES).
        messages: Vec<NewMessage>,
        /// Earlier calls to this kind whose replies the caller has. They are deleted, unless they have a once key.
        received: Vec<MessageId>,
    },
    /// Reports the work of a host. Each report is judged by itself. Answered with [`ActorAnswer::Judged`].
    Report {
        /// The session of the host.
        session: SessionId,
        /// The reports.
        reports: Vec<HostReport>,
    },
    /// Removes the state, the timers and the waiting messages of the actor with this key. Answered with [`Answer::Ok`],
    /// or [`Refused::NotFound`].
    Remove(Arc<str>),
    /// Appends these dead letters to their mailboxes again, if there is room. Answered with [`Answer::Count`].
    RetryDead(Vec<MessageId>),
    /// Removes these dead letters. Answered with [`Answer::Count`].
    RemoveDead(Vec<MessageId>),
    /// Appends messages to the actors with these keys, each by itself. Answered with [`ActorAnswer::SentEach`].
    SendEach {
        /// The messages, at most [`MAX_BATCH_MESSAGES`](super::bounds::MAX_BATCH_MESSAGES).
        messages: Vec<(Arc<str>, NewMessage)>,
        /// The same as in [`Self::Send`].
        received: Vec<MessageId>,
    },
    /// Tells operators about the start of a singleton. Answered with [`Answer::Ok`].
    NoteStart {
        /// The reason why it has not started. `None` if it has.
        failure: Option<String>,
    },
}

/// A message of a client for an actor.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NewMessage {
    /// The content.
    pub body: Bytes,
    /// True if the sender waits for a reply. The last failure is then its reply.
    pub is_call: bool,
    /// A message with the once key of an earlier one to the same actor is not appended, and gets the id of that one.
    pub once: Option<Arc<str>>,
    /// The time for which the reply and the once key are stored after the turn. At most 30 days.
    pub keep: Duration,
}

/// A report of a host about one [batch](crate::state::MessageBatch).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HostReport {
    /// The key of the actor.
    pub key: Arc<str>,
    /// The fence of the host's grant.
    pub fence: Fence,
    /// The stamp of the batch.
    pub stamp: Revision,
    /// The content.
    pub work: HostWork,
}

/// The content of a [`HostReport`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HostWork {
    /// The host is about to run a batch that a former host may have run. So a message that kills its hosts is found.
    Begin,
    /// The host has run the first messages of the batch of a durable actor.
    Turns(Turns),
    /// The host of a singleton takes the messages up to this one out of the mailbox, before it passes them on.
    Take(MessageId),
    /// A singleton has answered a call that its host has taken. The stamp is not used.
    Reply(MessageId, TurnResult),
    /// The same as [`Self::Turns`], for a kind with a policy of its own.
    TurnsUnder(ActorRetry, Turns),
    /// The host releases the shard, and completes the batches with these keys and stamps. The stamp is not used.
    Release(Vec<(Arc<str>, Revision)>),
}

/// Consecutive turns of one durable actor. They are recorded together or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Turns {
    /// The results of the first messages of the batch, at least one. Only the last one may be a failure that is
    /// no reply.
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
    /// The state is replaced. It gets the version with which the host has joined.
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
    /// Does the same for all timers of the actor.
    CancelTimers,
    /// Sends this message to the actor itself when the message or task of the preceding effect has ended.
    Await(Bytes),
}

/// The reason why an actor did not handle a message. The message has changed nothing in a durable actor.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum ActorFailure {
    /// The handler returned an error, panicked or took too long.
    #[error("{0}")]
    Failed(String),
    /// The code of the host cannot decode the message.
    #[error("the actor cannot read the message: {0}")]
    UnreadableMessage(String),
    /// The code of the host cannot decode the stored state, or the state has a newer version.
    #[error("the actor cannot read its stored state: {0}")]
    UnreadableState(String),
    /// The cluster did not record the turn, because it exceeds a limit.
    #[error("the turn was not recorded: {0}")]
    Refused(String),
    /// Several hosts in a row ended while they handled the message.
    #[error("several hosts in a row ended while they handled the message")]
    KillsHosts,
    /// An operator removed the actor while the message waited.
    #[error("the actor was removed while the message waited")]
    Removed,
    /// The handler has rejected the message. That is final.
    #[error("{text}")]
    Rejected {
        /// The reason, for people.
        text: String,
        /// The reason as JSON, in the type of the application.
        reason: Bytes,
    },
}

impl ActorId {
    /// Returns the address of a durable actor.
    #[must_use]
    pub fn durable(kind: impl Into<Arc<str>>, key: impl Into<Arc<str>>) -> Self {
        Self { kind: SetId::new(SetPurpose::Actors, kind), key: key.into() }
    }

    /// Returns the address of a singleton.
    #[must_use]
    pub fn singleton(name: impl Into<Arc<str>>) -> Self {
        Self { kind: SetId::new(SetPurpose::Singleton, name), key: Arc::default() }
    }

    /// Returns the shard whose holder hosts the actor.
    #[must_use]
    pub fn shard(&self) -> u32 {
        shard_of(self.key.as_bytes(), self.kind.purpose.count().unwrap_or(1))
    }

    /// Refuses an address that no actor can have.
    pub(in crate::state) fn check(&self) -> Result<(), Refused> {
        self.kind.check()?;
        match self.kind.purpose {
            SetPurpose::Actors => check_key(&self.key),
            SetPurpose::Singleton if self.key.is_empty() => Ok(()),
            SetPurpose::Singleton | SetPurpose::Application => {
                Err(Refused::Invalid(format!("{} has no actors with keys", self.kind)))
            }
        }
    }

    pub(super) fn size(&self) -> usize {
        self.kind.name.len() + self.key.len()
    }
}

impl ActorAction {
    /// The first cluster version with [`Self::SendEach`].
    pub const SEND_EACH_SINCE: Version = Version::V8;
}

impl ActorOperation {
    /// Returns the first cluster version that has this operation.
    #[must_use]
    pub fn since(&self) -> Version {
        match &self.action {
            ActorAction::SendEach { .. } => ActorAction::SEND_EACH_SINCE,
            ActorAction::NoteStart { .. } => Version::V8,
            ActorAction::Report { reports, .. } if reports.iter().any(|it| it.work.needs_version_8()) => Version::V8,
            _ => Version::V6,
        }
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        let content = match &self.action {
            ActorAction::Send { key, messages, received } => {
                key.len() + messages.iter().map(NewMessage::size).sum::<usize>() + 9 * received.len()
            }
            ActorAction::Report { reports, .. } => reports.iter().map(HostReport::size).sum(),
            ActorAction::Remove(key) => key.len(),
            ActorAction::RetryDead(messages) | ActorAction::RemoveDead(messages) => 9 * messages.len(),
            ActorAction::SendEach { messages, received } => {
                messages.iter().map(|(key, message)| 5 + key.len() + message.size()).sum::<usize>() + 9 * received.len()
            }
            ActorAction::NoteStart { failure } => failure.as_ref().map_or(0, String::len),
        };
        30 + self.kind.name.len() + content
    }
}

impl NewMessage {
    /// Returns an upper bound of the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        30 + self.body.len() + self.once.as_deref().map_or(0, str::len)
    }
}

impl HostReport {
    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        let content = match &self.work {
            HostWork::Begin | HostWork::Take(_) => 0,
            HostWork::Turns(turns) => turns.size(),
            HostWork::TurnsUnder(_, turns) => 40 + turns.size(),
            HostWork::Release(running) => running.iter().map(|(key, _)| 15 + key.len()).sum(),
            HostWork::Reply(_, result) => result_size(result),
        };
        50 + self.key.len() + content
    }

    /// Returns the number of turns and effects, at least one.
    pub(crate) fn steps(&self) -> usize {
        match &self.work {
            HostWork::Release(running) => 1 + running.len(),
            HostWork::Turns(turns) | HostWork::TurnsUnder(_, turns) => 1 + turns.results.len() + turns.effects.len(),
            HostWork::Begin | HostWork::Take(_) | HostWork::Reply(..) => 1,
        }
    }

    /// Returns the effects of the turns.
    pub(crate) fn effects(&self) -> &[TurnEffect] {
        self.work.turns().map_or(&[], |(turns, _)| &turns.effects)
    }
}

impl HostWork {
    /// Returns the turns of a durable actor, with the policy of its kind.
    #[must_use]
    pub fn turns(&self) -> Option<(&Turns, ActorRetry)> {
        match self {
            Self::Turns(turns) => Some((turns, ActorRetry::DEFAULT)),
            Self::TurnsUnder(retry, turns) => Some((turns, *retry)),
            Self::Begin | Self::Take(_) | Self::Reply(..) | Self::Release(_) => None,
        }
    }

    fn needs_version_8(&self) -> bool {
        let is_rejection = |result: &TurnResult| matches!(result, Err(ActorFailure::Rejected { .. }));
        match self {
            Self::Begin | Self::Take(_) => false,
            Self::Reply(_, result) => is_rejection(result),
            Self::Turns(turns) => {
                turns.results.iter().any(is_rejection) || turns.effects.iter().any(TurnEffect::is_wait)
            }
            Self::TurnsUnder(..) | Self::Release(_) => true,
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

    pub(crate) fn is_wait(&self) -> bool {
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

impl ActorFailure {
    /// Returns the failure with a text that is short enough to be stored.
    pub(crate) fn shortened(mut self) -> Self {
        if let Self::Failed(text)
        | Self::UnreadableMessage(text)
        | Self::UnreadableState(text)
        | Self::Refused(text)
        | Self::Rejected { text, .. } = &mut self
        {
            *text = shortened(text);
        }
        self
    }

    pub(super) fn size(&self) -> usize {
        match self {
            Self::Failed(text) | Self::UnreadableMessage(text) | Self::UnreadableState(text) | Self::Refused(text) => {
                text.len()
            }
            Self::Rejected { text, reason } => 10 + text.len() + reason.len(),
            Self::KillsHosts | Self::Removed => 0,
        }
    }
}

/// Returns an upper bound of the encoded size of a result, in bytes.
pub(crate) fn result_size(result: &TurnResult) -> usize {
    10 + result.as_ref().map_or_else(ActorFailure::size, Bytes::len)
}
