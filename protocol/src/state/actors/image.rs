//! The records of actors in a snapshot image.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::bounds::{MAX_TAKEOVERS, MAX_TRIES};
use super::records::{Actors, Letter, Mailbox, Reply, Timer};
use super::{ActorId, ActorState, DeadLetter};
use crate::state::SetId;
use crate::state::image::Item;
use crate::types::{MessageId, Revision};

/// One record. An image has them in the order of these variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) enum ActorItem {
    State(ActorId, ActorState),
    Letter(ActorId, MessageId, Letter),
    Mailbox(ActorId, Mailbox),
    Reply(MessageId, Reply),
    Timer(ActorId, Arc<str>, Timer),
    Dead(SetId, DeadLetter),
}

impl Actors {
    /// Returns all records.
    pub(in crate::state) fn into_items(self) -> impl Iterator<Item = Item> {
        let Self { states, letters, mailboxes, replies, timers, dead, .. } = self;
        let states = states.into_rows().map(|(actor, state)| ActorItem::State(actor, state));
        states
            .chain(letters.into_rows().map(|((actor, id), letter)| ActorItem::Letter(actor, id, letter)))
            .chain(mailboxes.into_rows().map(|(actor, mailbox)| ActorItem::Mailbox(actor, mailbox)))
            .chain(replies.into_rows().map(|(id, reply)| ActorItem::Reply(id, reply)))
            .chain(timers.into_rows().map(|((actor, name), timer)| ActorItem::Timer(actor, name, timer)))
            .chain(dead.into_rows().map(|((kind, _), letter)| ActorItem::Dead(kind, letter)))
            .map(Item::Actor)
    }

    /// Adds a record of a state with this revision. Returns false if it is misplaced, a duplicate, or contradicts another.
    pub(in crate::state) fn restore(&mut self, item: ActorItem, revision: Revision) -> bool {
        let before = self.len();
        match item {
            ActorItem::State(actor, state) => self.set_state(&actor, state),
            ActorItem::Letter(actor, id, letter) if self.mailboxes.is_empty() && id.0 <= revision.0 => {
                self.add_letter(&actor, id, letter);
            }
            ActorItem::Mailbox(actor, mailbox) if self.fits(&actor, mailbox) => self.set_mailbox(&actor, mailbox),
            ActorItem::Reply(id, reply) => self.add_reply(id, reply),
            ActorItem::Timer(actor, name, timer) => self.add_timer(&actor, &name, timer),
            ActorItem::Dead(kind, letter) => self.add_dead(&kind, letter),
            ActorItem::Letter(..) | ActorItem::Mailbox(..) => {}
        }
        self.len() > before
    }

    /// Returns true if every letter has its mailbox.
    pub(in crate::state) fn is_complete(&self) -> bool {
        self.mailboxes.values().map(|mailbox| mailbox.len as usize).sum::<usize>() == self.letters.len()
    }

    fn fits(&self, actor: &ActorId, Mailbox { len, failures, takeovers: (takeovers, _), .. }: Mailbox) -> bool {
        self.letters_of(actor).count() == len as usize && failures < MAX_TRIES && takeovers <= MAX_TAKEOVERS
    }

    fn len(&self) -> usize {
        let Self { states, letters, mailboxes, replies, timers, dead, .. } = self;
        states.len() + letters.len() + mailboxes.len() + replies.len() + timers.len() + dead.len()
    }
}
