//! Dead letters: messages to actors that have failed permanently, and whose sender does not wait for a reply. They are
//! kept for an operator, who can replay or remove them.
//!
//! Suppose that a client sends a message with an idempotency key, and the actor keeps failing on it. `give_up_first`
//! takes the message out of the mailbox. As for any handled message, a *reply* is stored, here the failure, and that
//! reply holds the key. The reply is kept until the operator decides: `retry_dead` puts the message and its key back
//! into the mailbox, and `remove_dead` lets the reply expire.
//!
//! A message in a mailbox is called a *letter*. Its *position* is its sort key there, which equals its id unless it was
//! replayed. Its *note* holds further facts, such as its origin.
//!
//! A message that its actor rejects is not retried. It becomes a dead letter like one that has used all its tries.
//!
//! # Invariants
//!
//! * A dead letter keeps its id, its origin and its idempotency key until an operator removes it, even through a
//!   replay. So a client that repeats the key learns what has become of the message.

use super::bounds::MAX_MAILBOX_FOR_ACTORS;
use super::notes::Note;
use super::records::{Actors, Letter, LetterContent, Reply};
use super::{ActorFailure, ActorId, DeadLetter, NewMessage};
use crate::mutants::{Bug, is_on};
use crate::types::{ClusterTime, MessageId};
use crate::{ClusterChange, SetId, Step};

impl Actors {
    /// Removes the first message from a mailbox after its final failure. The failure is its reply. If no caller or
    /// actor waits for that reply, the message becomes a dead letter.
    pub(super) fn give_up_first(&mut self, actor: &ActorId, failure: ActorFailure, step: &mut Step<'_>) {
        let Some((position, letter)) = self.letters_of(actor).next() else { return };
        // `once` is the idempotency key, and `keep` is its retention period.
        let NewMessage { body, is_call, once, keep } = letter.message.clone();
        let (id, failure) = (self.notes.id_at(position), failure.shortened());
        let (origin, is_awaited) = (self.notes.origin_of(id), is_call || self.waits.awaits_reply(id));
        // Removes the letter from the mailbox, and stores the failure as its reply.
        self.complete(actor, std::iter::once(LetterContent::Done(Err(failure.clone()))), step);
        if is_awaited || is_on(Bug::DropsDeadLetters) {
            return;
        }
        if self.rules.has_message_notes() {
            // The stored reply holds the idempotency key, so it must not expire while the dead letter exists. The note
            // remembers for how long to keep the key after the dead letter is removed.
            self.notes.add(id, Note { origin, keep: once.map(|_| keep), ..Note::default() });
            self.keep_reply(id, ClusterTime::NEVER);
        }
        let letter = DeadLetter { id, key: actor.key.clone(), body, failure };
        step.changes.push(ClusterChange::DeadLetter(Box::new((actor.kind.clone(), letter.clone()))));
        self.add_dead(&actor.kind, letter);
    }

    /// Replays a dead letter, by appending it to its actor's mailbox again. Returns false if there is no such letter,
    /// or the mailbox is full.
    pub(super) fn retry_dead(&mut self, kind: &SetId, id: MessageId, step: &mut Step<'_>) -> bool {
        let Some(DeadLetter { key, body, .. }) = self.dead.get(&(kind.clone(), id)).cloned() else { return false };
        let (actor, mut letter) = (ActorId { kind: kind.clone(), key }, Letter::one_way(body));
        if self.waiting(&actor) >= MAX_MAILBOX_FOR_ACTORS {
            return false;
        }
        self.take_dead(kind, id);
        // `grant` takes the next revision, which sorts the letter after all that are in the mailbox.
        let position = MessageId(step.grant().0);
        if self.rules.has_message_notes() && !is_on(Bug::ReplaysAsNew) {
            // The letter keeps its id, and takes its idempotency key back from the stored reply. Its note records its
            // new position at the end of the mailbox.
            let Note { origin, keep, .. } = self.notes.take(id);
            if let Some(Reply { once, until, .. }) = self.take_reply(id) {
                letter.message.once = once;
                // If the note has no retention period, the remaining lifetime of the reply takes its place.
                letter.message.keep = keep.unwrap_or_else(|| until.since(step.time));
            }
            self.notes.add(id, Note { origin, position: Some(position), ..Note::default() });
        }
        self.append_at(&actor, position, letter, step);
        true
    }

    /// Removes a dead letter, and lets its idempotency key expire. Returns false if there is no such letter.
    pub(super) fn remove_dead(&mut self, kind: &SetId, id: MessageId, now: ClusterTime) -> bool {
        let is_removed = self.take_dead(kind, id).is_some();
        if is_removed && let Some(keep) = self.notes.take(id).keep {
            self.keep_reply(id, now + keep);
        }
        is_removed
    }
}

impl DeadLetter {
    /// Returns a description for the master's log output.
    #[doc(hidden)]
    pub fn in_words(&self, kind: &SetId) -> String {
        let (Self { id, key, .. }, kind, why) = (self, &kind.name, self.failure.to_string());
        format!("the message {id} for the actor {key:?} of the kind {kind:?} has become a dead letter: {why:?}")
    }
}
