//! The failure of a message to an actor.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::bounds::shortened;

/// The reason why an actor did not handle a message. The message has changed nothing, unless the reason is
/// [`Unanswered`](Self::Unanswered).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum ActorFailure {
    /// The handler of a durable actor returned an error, panicked or took too long, or a sharded actor failed to start.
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
    /// Several hosts in a row died while they handled the message.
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
    /// A singleton has stopped for a planned move before it replied. Since version 12. Callers get another error for it.
    #[doc(hidden)]
    #[error("the actor has moved to another node before it replied")]
    Moved,
    /// A sharded actor or a singleton has received the call, and then failed, dropped the call or sent too large a
    /// reply. Unlike a durable actor, it keeps the effects that its handler has had.
    #[error("{0}")]
    #[serde(skip)] // The caller makes this variant, so it is neither sent nor stored.
    Unanswered(String),
}

impl ActorFailure {
    /// Returns true if the message may succeed when it is sent again, and is not suspected of crashing its host.
    #[doc(hidden)]
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Failed(_) | Self::UnreadableMessage(_) | Self::UnreadableState(_) | Self::Refused(_) => true,
            Self::KillsHosts | Self::Removed | Self::Rejected { .. } | Self::Moved | Self::Unanswered(_) => false,
        }
    }

    /// Returns the failure with a message that is short enough to be stored.
    #[doc(hidden)]
    pub fn shortened(mut self) -> Self {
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

    /// Returns the size of the stored content, in bytes.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Failed(text) | Self::UnreadableMessage(text) | Self::UnreadableState(text) | Self::Refused(text) => {
                text.len()
            }
            Self::Rejected { text, reason } => 10 + text.len() + reason.len(),
            Self::KillsHosts | Self::Removed | Self::Moved | Self::Unanswered(_) => 0,
        }
    }
}
