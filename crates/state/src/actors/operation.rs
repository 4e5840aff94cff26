//! Operations on actors, by callers, hosts and operators.
//!
//! The mailbox of a durable actor is part of the replicated state. A *caller* appends messages to it. The *host*, the
//! node that holds the actor's shard, handles them and reports the results. A message that keeps failing while no
//! caller waits for it becomes a *dead letter*, which an operator can retry or remove.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::HostReport;
use crate::bounds::check_key;
use crate::types::{MessageId, SessionId};
#[cfg(doc)]
use crate::{ActorAnswer, Answer};
use crate::{KindSettings, Refused, SetId, SetPurpose, shard_of};

/// The address of a durable actor or a singleton.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ActorId {
    /// The kind of the actor. It is the id of the set of shards whose holders host the actors of this kind.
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
        /// Earlier calls to this kind whose replies the caller has received. These replies are deleted. A reply with an
        /// idempotency key is deleted only if it is a transient failure. An unanswered call of a singleton is withdrawn
        /// in this way.
        received: Vec<MessageId>,
    },
    /// Reports the work of a host. Each report is accepted or refused separately. Answered with
    /// [`ActorAnswer::Judged`].
    Report {
        /// The session of the host.
        session: SessionId,
        /// The reports.
        reports: Vec<HostReport>,
    },
    /// Removes the state, the timers and the waiting messages of the actor with this key. Answered with [`Answer::Ok`],
    /// or [`Refused::NotFound`].
    Remove(Arc<str>),
    /// Appends these dead letters to their mailboxes again, if there is space. Answered with [`Answer::Count`].
    RetryDead(Vec<MessageId>),
    /// Removes these dead letters. Answered with [`Answer::Count`].
    RemoveDead(Vec<MessageId>),
    /// Appends messages to the actors with these keys. Each is accepted or refused separately. Answered with
    /// [`ActorAnswer::SentEach`].
    SendEach {
        /// The messages, at most [`MAX_BATCH_MESSAGES`](super::bounds::MAX_BATCH_MESSAGES).
        messages: Vec<(Arc<str>, NewMessage)>,
        /// The same as in [`Self::Send`].
        received: Vec<MessageId>,
    },
    /// Records for operators that a singleton has failed to start, or that a sharded actor makes no progress, or that
    /// this problem has ended. Answered with [`Answer::Ok`].
    NoteStart {
        /// A description of the problem, or `None` if it has ended.
        failure: Option<String>,
    },
    /// Acts like [`Self::Remove`] if the actor has this edition. Another edition is refused with [`Refused::Conflict`].
    RemoveEdition {
        /// The key of the actor.
        key: Arc<str>,
        /// The [`ActorView::edition`](crate::ActorView::edition) that the caller has read.
        edition: u64,
    },
    /// Records for operators that a process uses a kind of sharded actor with other settings than the kind's hosts.
    /// Answered with [`Answer::Ok`], or [`Refused::NotFound`] if the kind has no hosts.
    NoteMismatch(KindSettings),
}

/// A message of a client for an actor.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NewMessage {
    /// The content.
    pub body: Bytes,
    /// True if the sender waits for a reply. If the message fails on its last try, that failure is then its reply.
    pub is_call: bool,
    /// The idempotency key. A message with the key of an earlier message to the same actor is not appended, and gets
    /// the id of that message. It is refused if the two name different methods.
    pub once: Option<Arc<str>>,
    /// The time for which the reply and the idempotency key are stored after the turn. At most 30 days. For a
    /// call of a singleton without a key, it is the time for which the caller still waits.
    pub keep: Duration,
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
    pub(crate) fn check(&self) -> Result<(), Refused> {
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

impl ActorOperation {
    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        let content = match &self.action {
            ActorAction::Send { key, messages, received } => {
                key.len() + messages.iter().map(NewMessage::size).sum::<usize>() + 9 * received.len()
            }
            ActorAction::Report { reports, .. } => reports.iter().map(HostReport::size).sum(),
            ActorAction::Remove(key) => key.len(),
            ActorAction::RemoveEdition { key, .. } => 10 + key.len(),
            ActorAction::RetryDead(messages) | ActorAction::RemoveDead(messages) => 9 * messages.len(),
            ActorAction::SendEach { messages, received } => {
                messages.iter().map(|(key, message)| 5 + key.len() + message.size()).sum::<usize>() + 9 * received.len()
            }
            ActorAction::NoteMismatch(settings) => 20 + settings.host.as_ref().map_or(0, |(name, _)| name.len()),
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
