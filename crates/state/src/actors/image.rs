//! The records of actors in a snapshot image.
//!
//! An image is the replicated state as a sequence of records. To write a snapshot, `into_items` turns the tables of the
//! actors into such records. To load one, the reader passes each record to `restore`, and then checks `is_complete`.
//! A *letter* is a message in a mailbox.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::answers::{Wait, WaitId};
use super::bounds::MAX_TAKEOVERS;
use super::holdovers::Holdover;
use super::methods::Method;
use super::notes::Note;
use super::records::{Actors, Letter, Mailbox, Reply, Timer};
use super::stuck::FailedStart;
use super::{ActorId, ActorState, DeadLetter};
use crate::SetId;
use crate::image::Item;
use crate::types::{MessageId, Revision};

/// One record. An image has the notes first, and the others in the order of these variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ActorItem {
    State(ActorId, ActorState),
    Letter(ActorId, MessageId, Letter),
    Mailbox(ActorId, Mailbox),
    Reply(MessageId, Reply),
    Timer(ActorId, Arc<str>, Timer),
    /// A dead letter, with the type of its actor.
    Dead(SetId, DeadLetter),
    /// Additional facts about a letter, such as its origin.
    Note(MessageId, Note),
    /// An actor that waits for the answer to a message, or for the end of a task.
    Wait(WaitId, Wait),
    Holdover(ActorId, Holdover),
    /// The last report that a singleton has not started, or that a sharded actor is stuck.
    FailedStart(SetId, FailedStart),
    /// The name of the actor's method that has given a reply.
    Method(MessageId, Method),
}

impl Actors {
    /// Returns all records.
    pub(crate) fn into_items(self) -> impl Iterator<Item = Item> {
        let Self { states, letters, mailboxes, replies, timers, dead, notes, waits, holdovers, failed_starts, .. } =
            self;
        let notes = notes.rows.into_rows().map(|(id, note)| ActorItem::Note(id, note));
        notes
            .chain(states.into_rows().map(|(actor, state)| ActorItem::State(actor, state)))
            .chain(letters.into_rows().map(|((actor, id), letter)| ActorItem::Letter(actor, id, letter)))
            .chain(mailboxes.into_rows().map(|(actor, mailbox)| ActorItem::Mailbox(actor, mailbox)))
            .chain(replies.into_rows().map(|(id, reply)| ActorItem::Reply(id, reply)))
            .chain(timers.into_rows().map(|((actor, name), timer)| ActorItem::Timer(actor, name, timer)))
            .chain(dead.into_rows().map(|((kind, _), letter)| ActorItem::Dead(kind, letter)))
            .chain(waits.rows.into_rows().map(|(id, wait)| ActorItem::Wait(id, wait)))
            .chain(holdovers.turns.into_rows().map(|(actor, turn)| ActorItem::Holdover(actor, turn)))
            .chain(failed_starts.into_rows().map(|(singleton, start)| ActorItem::FailedStart(singleton, start)))
            .chain(self.methods.into_rows().map(|(id, method)| ActorItem::Method(id, method)))
            .map(Item::Actor)
    }

    /// Adds a record from an image, where `revision` is the revision of the image's state. Returns false if the record
    /// is out of order, is a duplicate, or contradicts another record.
    pub(crate) fn restore(&mut self, item: ActorItem, revision: Revision) -> bool {
        let records_before = self.len();
        // The guards check the order: notes come before letters, letters before mailboxes, and a reply before its
        // method. A message's id is a revision, so it cannot be newer than the state.
        match item {
            ActorItem::State(actor, state) => self.set_state(&actor, state),
            ActorItem::Letter(actor, id, letter) if self.mailboxes.is_empty() && id.0 <= revision.0 => {
                self.add_letter(&actor, id, letter);
            }
            ActorItem::Mailbox(actor, mailbox) if self.fits(&actor, mailbox) => self.set_mailbox(&actor, mailbox),
            ActorItem::Reply(id, reply) => self.add_reply(id, reply),
            ActorItem::Timer(actor, name, timer) => self.add_timer(&actor, &name, timer),
            ActorItem::Dead(kind, letter) => self.add_dead(&kind, letter),
            ActorItem::Note(id, note) if self.letters.is_empty() => self.notes.add(id, note),
            ActorItem::Wait(id, wait) => self.waits.add(id, wait),
            ActorItem::Holdover(actor, turn) => self.holdovers.add(&actor, turn),
            ActorItem::FailedStart(singleton, start) => self.set_failed_start(&singleton, Some(start)),
            ActorItem::Method(id, method) if self.replies.contains_key(&id) => drop(self.methods.insert(&id, method)),
            ActorItem::Letter(..) | ActorItem::Mailbox(..) | ActorItem::Note(..) | ActorItem::Method(..) => {}
        }
        // A record that a guard has refused, or that has replaced a duplicate, leaves the number of records unchanged.
        self.len() > records_before
    }

    /// Returns true if every letter has its mailbox.
    pub(crate) fn is_complete(&self) -> bool {
        self.mailboxes.values().map(|mailbox| mailbox.len as usize).sum::<usize>() == self.letters.len()
    }

    /// Returns true if a mailbox agrees with the letters that were restored for it, and is within its bounds.
    /// `takeovers` counts the hosts that have taken over its first letter from an earlier host.
    fn fits(&self, actor: &ActorId, Mailbox { len, takeovers: (takeovers, _), .. }: Mailbox) -> bool {
        self.letters_of(actor).count() == len as usize && takeovers <= MAX_TAKEOVERS
    }

    /// Returns the number of records in all tables.
    fn len(&self) -> usize {
        let Self { states, letters, mailboxes, replies, timers, dead, methods, .. } = self;
        let others =
            self.notes.rows.len() + self.waits.rows.len() + self.holdovers.turns.len() + self.failed_starts.len();
        others
            + states.len()
            + letters.len()
            + mailboxes.len()
            + replies.len()
            + timers.len()
            + dead.len()
            + methods.len()
    }
}
