//! Notes: additional facts about a message in a mailbox (a *letter*), such as its origin. The encoding of a letter
//! cannot change, so they are stored separately.
//!
//! A letter is stored under its *position*, its sort key in the mailbox. That is usually its id. But a replayed dead
//! letter keeps its old id and goes to the end of the mailbox, so its note records its new position.
//!
//! # Invariants
//!
//! * Only a waiting message or a dead letter has a note.

use std::time::Duration;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::AwaitedOutcome;
use crate::digest::Tag;
use crate::table::{Row, Table};
use crate::types::MessageId;

/// The source of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MessageOrigin {
    /// A client has sent it, or its origin was not recorded.
    #[default]
    Client,
    /// An actor or a timer has sent it.
    Actor,
    /// It carries an answer that its actor has waited for.
    Answer(Box<AwaitedOutcome>),
}

/// The notes of all messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Notes {
    pub(super) rows: Table<Note>,
    /// The ids of the replayed letters, by their positions.
    replayed: OrdMap<MessageId, MessageId>,
}

/// The note of one message. The default is not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Note {
    pub(super) origin: MessageOrigin,
    /// The position of a replayed letter.
    #[serde(rename = "place")]
    pub(super) position: Option<MessageId>,
    /// The time for which the idempotency key of a dead letter stays after its replay or removal.
    pub(super) keep: Option<Duration>,
    /// The reason why the cluster refused to record the letter's last turn, which exceeded a limit. The host is not
    /// told the reason, so it is stored here for operators.
    pub(super) refusal: Option<String>,
}

impl Notes {
    pub(super) fn add(&mut self, id: MessageId, note: Note) {
        if note != Note::default() {
            self.replayed.extend(note.position.map(|position| (position, id)));
            self.rows.insert(&id, note);
        }
    }

    pub(super) fn take(&mut self, id: MessageId) -> Note {
        let note = self.rows.remove(&id).unwrap_or_default();
        if let Some(position) = note.position {
            self.replayed.remove(&position);
        }
        note
    }

    /// Records why the cluster has refused the last try of the letter at a position, if it has.
    pub(super) fn set_refusal(&mut self, position: MessageId, refusal: Option<String>) {
        let id = self.id_at(position);
        let note = self.take(id);
        self.add(id, Note { refusal, ..note });
    }

    /// Returns the id of the letter at a position.
    pub(super) fn id_at(&self, position: MessageId) -> MessageId {
        self.replayed.get(&position).copied().unwrap_or(position)
    }

    /// Returns the position of a message in its mailbox, assuming that it is still there.
    pub(super) fn position_of(&self, id: MessageId) -> MessageId {
        self.rows.get(&id).and_then(|note| note.position).unwrap_or(id)
    }

    pub(super) fn origin_of(&self, id: MessageId) -> MessageOrigin {
        self.rows.get(&id).map(|note| note.origin.clone()).unwrap_or_default()
    }
}

impl MessageOrigin {
    /// Returns an upper bound of the encoded size with its id, in bytes.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Client => 0,
            Self::Actor => 10,
            Self::Answer(answered) => 30 + answered.size(),
        }
    }
}

impl Row for Note {
    type Key = MessageId;

    const TAG: Tag = Tag::MessageNote;

    fn weight(&self, _: &MessageId) -> u64 {
        NOTE_BYTES + (self.origin.size() + self.refusal.as_ref().map_or(0, String::len)) as u64
    }
}

/// Memory of a note without its answer, in bytes.
const NOTE_BYTES: u64 = 100;
