//! Queries about durable actors and singletons, and the answers to both these queries and the operations on actors.
//!
//! A *kind* is an actor type. Its actors are divided into a fixed number of shards, so a kind is identified by a
//! `SetId`, the id of a set of shards. An `ActorId` is a kind together with a key.
//!
//! A host of actors asks for work with a `Fetch`, and gets `Mail`: its *grants*, which are the shards that it holds,
//! each with a fencing token, and *batches* of messages to run. Each batch has a *stamp*, the revision at which its
//! mailbox became ready, so a host can ask for only the batches that it has not seen.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{ActorFailure, ActorId, MessageOrigin, TakenMessages, TurnResult};
use crate::bounds::{MAX_KEY, check_size};
use crate::digest::{Tag, fingerprint};
use crate::types::{Fence, MessageId, Revision, SessionId};
use crate::{Holding, Refused, SetId, SetRange};

/// A query about actors.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ActorQuery {
    /// The reply to a call. The query blocks while the reply is pending. Answered with [`ActorAnswer::Reply`].
    Reply(ActorId, MessageId),
    /// The work of a host. The query blocks until there is work. Answered with [`ActorAnswer::Mail`].
    Mail(Fetch),
    /// One actor. Answered with [`ActorAnswer::Actor`], even if nothing is stored for it.
    Actor(ActorId),
    /// The actors of a kind that have a state, messages or timers, in the order of their keys. Answered with
    /// [`ActorAnswer::Actors`].
    Actors {
        /// The kind, and the key after which the list begins.
        after: ActorId,
        /// The greatest number of actors, at most 1,000.
        limit: u32,
    },
    /// The kinds or singletons that have hosts or stored data. Answered with [`ActorAnswer::Kinds`].
    Kinds(SetRange),
    /// The dead letters of a kind, oldest first. Answered with [`ActorAnswer::DeadLetters`], which is empty only if
    /// there are no further dead letters.
    DeadLetters {
        /// The kind.
        kind: SetId,
        /// Only messages with greater ids than this.
        after: MessageId,
        /// The greatest number of messages.
        limit: u32,
    },
    /// The same as [`Self::Reply`], for a caller that knows the failures of version 12.
    SingletonReply(ActorId, MessageId),
}

/// The request of a host for new batches and for changes of its grants.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fetch {
    /// The kind.
    pub kind: SetId,
    /// The session of the host.
    pub session: SessionId,
    /// The revision of the host's grants that it has last seen.
    pub known: Revision,
    /// The stamp of the newest batch that the host has got under each grant.
    pub after: BTreeMap<Fence, Revision>,
    /// The greatest number of batches.
    pub limit: u32,
}

/// The answer to an operation on actors, or to an [`ActorQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ActorAnswer {
    /// The result of sending messages.
    Sent(Sent),
    /// For each report of a host, true if it was accepted.
    Judged(Vec<bool>),
    /// The state of a call.
    Reply(ReplyState),
    /// The work of a host. `None` if the session is no host of the kind.
    Mail(Option<Mail>),
    /// One actor.
    Actor(Box<ActorView>),
    /// Some actors.
    Actors(Vec<ActorLine>),
    /// Some kinds.
    Kinds(Vec<ActorKindView>),
    /// Some dead letters.
    DeadLetters(Vec<DeadLetter>),
    /// The result for each message.
    SentEach(Vec<Result<Sent, Refused>>),
    /// The work of a host, with the origin of each message in order. It is used only if not all come from clients.
    MailWithOrigins(Mail, Vec<MessageOrigin>),
    /// The same as [`Self::Judged`], with the messages that the reports have taken for a singleton. Since version 12.
    Taken(Vec<bool>, TakenMessages),
}

/// The answer to the reports of a host.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Verdicts {
    /// For each report, true if it was accepted.
    pub accepted: Vec<bool>,
    /// The only messages of its batch that a singleton may get. With `None`, it may get all.
    pub taken: Option<TakenMessages>,
}

/// The result of sending messages.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Sent {
    /// The messages have these ids.
    Accepted(Vec<MessageId>),
    /// No message was appended, because the mailbox has no space.
    MailboxFull,
    /// No message was appended, because the kind has no host.
    NoHost,
}

/// The state of a call.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReplyState {
    /// The actor has not answered yet.
    Pending,
    /// The actor has answered, or has failed.
    Done(TurnResult),
    /// The reply has expired, or the singleton that took the call has ended. The call may have been executed.
    Unknown,
}

/// The grants of a host, and its new batches.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Mail {
    /// The grants.
    pub holding: Holding,
    /// The batches, in the order of their stamps.
    pub batches: Vec<MessageBatch>,
}

/// The first messages of one mailbox, with the state of their actor.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MessageBatch {
    /// The key of the actor.
    pub key: Arc<str>,
    /// The fencing token of the grant under which the host runs the batch.
    pub fence: Fence,
    /// The revision at which the mailbox became ready. The actor's state and first messages do not change while the
    /// mailbox has this stamp.
    pub stamp: Revision,
    /// True if two hosts have died while the first message waited, so the message may be what crashes them. A host runs
    /// one such batch at a time.
    pub is_suspect: bool,
    /// The stored state.
    pub state: Option<ActorState>,
    /// The messages, at least one.
    pub messages: Vec<ActorMessage>,
}

/// A message in a batch.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ActorMessage {
    /// The id.
    pub id: MessageId,
    /// The content.
    pub body: Bytes,
    /// True if the sender waits for a reply.
    pub is_call: bool,
    /// The source. It travels in [`ActorAnswer::MailWithOrigins`].
    #[serde(skip)]
    pub origin: MessageOrigin,
    /// For a call of a singleton, the time for which its caller still waits. It travels in [`ActorAnswer::Taken`].
    #[serde(skip)]
    pub time_left: Option<Duration>,
}

/// The stored state of a durable actor.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ActorState {
    /// The state, as JSON.
    pub value: Bytes,
    /// The version of the code that wrote it.
    pub version: u32,
    /// The revision of the last change.
    pub modified: Revision,
}

/// An actor, as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ActorView {
    /// The stored state.
    pub state: Option<ActorState>,
    /// The number of messages in the mailbox.
    pub waiting: u32,
    /// The name of each timer, with the time until it fires.
    pub timers: Vec<(Arc<str>, Duration)>,
    /// The shard of the key.
    pub shard: u32,
    /// The name of the node that holds the shard, and the fencing token of its grant.
    pub host: Option<(Arc<str>, Fence)>,
}

impl ActorView {
    /// Returns the revision at which the state last changed, or zero if the actor has no state.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.state.as_ref().map_or(Revision(0), |state| state.modified)
    }

    /// Returns a hash of the data that a removal deletes, as far as this view shows it: the revision of the state, the
    /// number of messages, and the names of the timers.
    #[must_use]
    pub fn edition(&self) -> u64 {
        let timers: Vec<&str> = self.timers.iter().map(|(name, _)| &**name).collect();
        fingerprint(Tag::ActorState, &(self.revision(), self.waiting, timers))
    }
}

/// An actor, as it is shown in a list.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ActorLine {
    /// The key.
    pub key: Arc<str>,
    /// The size of the stored state, in bytes. Zero if there is none.
    pub state_bytes: u32,
    /// The revision of the last change of the state. Zero if there is none.
    pub modified: Revision,
    /// The number of messages in the mailbox.
    pub waiting: u32,
}

/// A kind of durable actor, or a singleton, as it is shown in a list.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ActorKindView {
    /// The name.
    pub name: Arc<str>,
    /// The number of nodes that offer to host it.
    pub hosts: u32,
    /// The stored data.
    pub counts: ActorCounts,
}

/// The numbers of the records of one kind of actor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ActorCounts {
    /// Actors with a stored state.
    pub actors: u64,
    /// Messages in mailboxes.
    pub waiting: u64,
    /// Timers.
    pub timers: u64,
    /// Dead letters.
    pub dead: u64,
}

/// A message that was set aside, because it failed permanently and no caller waited for its reply.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The id of the message.
    pub id: MessageId,
    /// The key of its actor.
    pub key: Arc<str>,
    /// The message, as JSON.
    pub body: Bytes,
    /// The last failure.
    pub failure: ActorFailure,
}

impl ActorAnswer {
    /// Wraps mail in `Mail`, which older releases can decode, or in `MailWithOrigins` if a message does not come from a
    /// client.
    pub(super) fn of_mail(mut mail: Mail) -> Self {
        let messages = mail.batches.iter_mut().flat_map(|batch| &mut batch.messages);
        let origins: Vec<_> = messages.map(|message| std::mem::take(&mut message.origin)).collect();
        if origins.iter().all(|origin| *origin == MessageOrigin::Client) {
            return Self::Mail(Some(mail));
        }
        Self::MailWithOrigins(mail, origins)
    }

    /// Returns the content of a `Judged` or `Taken` answer.
    pub(crate) fn into_verdicts(self) -> Verdicts {
        match self {
            Self::Taken(accepted, taken) => Verdicts { accepted, taken: Some(taken) },
            Self::Judged(accepted) => Verdicts { accepted, taken: None },
            _ => Verdicts { accepted: Vec::new(), taken: None },
        }
    }

    /// Returns the mail of a `Mail` or `MailWithOrigins` answer, with the origin in each message.
    pub(crate) fn into_mail(self) -> Option<Mail> {
        match self {
            Self::Mail(mail) => mail,
            Self::MailWithOrigins(mut mail, origins) => {
                let messages = mail.batches.iter_mut().flat_map(|batch| &mut batch.messages);
                messages.zip(origins).for_each(|(message, origin)| message.origin = origin);
                Some(mail)
            }
            _ => None,
        }
    }
}

impl ActorQuery {
    /// Returns the name of the kind that the query is about, or the prefix of the names.
    pub fn name(&self) -> &str {
        match self {
            Self::Reply(actor, _)
            | Self::SingletonReply(actor, _)
            | Self::Actor(actor)
            | Self::Actors { after: actor, .. } => &actor.kind.name,
            Self::Mail(Fetch { kind, .. }) | Self::DeadLetters { kind, .. } => &kind.name,
            Self::Kinds(range) => &range.prefix,
        }
    }

    /// Refuses names and lists that are too long.
    pub(crate) fn check(&self) -> Result<(), Refused> {
        match self {
            Self::Reply(actor, _) | Self::SingletonReply(actor, _) | Self::Actor(actor) => actor.check(),
            Self::Actors { after, .. } => after.kind.check().and(check_size(after.key.len(), MAX_KEY)),
            // `count` is the number of the kind's shards, and `after` has one entry for each shard that the host holds.
            Self::Mail(fetch) if fetch.kind.purpose.count().is_none_or(|count| fetch.after.len() > count as usize) => {
                Err(Refused::Invalid("a host names more grants than its kind has shards".into()))
            }
            Self::Mail(Fetch { kind, .. }) | Self::DeadLetters { kind, .. } => kind.check(),
            Self::Kinds(range) => range.check(),
        }
    }
}
