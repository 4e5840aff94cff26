//! Adds messages to the mailboxes of durable actors and singletons, removes them, and fires the timers that send
//! messages.
//!
//! Suppose that a client calls an actor. `append` puts the message into the actor's mailbox, where it is called a
//! *letter*. The actor's host runs the first letters, and reports the results. `complete` then removes these letters
//! and stores their replies, or `fail_first` schedules a retry. `expire_one` ends that delay, and fires timers.
//!
//! The *stamp* of a mailbox is the revision at which its first letters became ready to run. A host repeats the stamp
//! in its report, so the state can recognise an outdated report.
//!
//! The *position* of a letter is its sort key in the mailbox. It equals the letter's id, except that a replayed letter
//! keeps its id and gets a new position. A *note* holds further facts about a letter, such as its origin.
//!
//! A `Step` is the context of the command that is being applied: it has the time, allocates revisions (`grant`), and
//! collects the changes that are announced.
//!
//! # Invariants
//!
//! * An actor has a mailbox exactly if it has letters. Their positions give their order (H5 in
//!   `docs/internals/rules.md`).
//! * A mailbox gets a new stamp whenever its first letter or the state of its actor may have changed (H4).

use std::sync::Arc;

use super::answers::Awaited;
use super::notes::Note;
use super::records::{Actors, DueRecord, Letter, LetterContent, Mailbox, MailboxPhase, Reply, Timer};
use super::{ActorFailure, ActorId, ActorRetry, AwaitedOutcome, MessageOrigin, NewMessage};
use crate::mutants::{Bug, is_on};
use crate::types::{ClusterTime, MessageId};
use crate::{ClusterChange, Step};

impl Actors {
    /// Appends a letter to a mailbox. Its id is a new revision, which `Step::grant` allocates.
    pub(super) fn append(&mut self, actor: &ActorId, letter: Letter, step: &mut Step<'_>) -> MessageId {
        let id = MessageId(step.grant().0);
        self.append_at(actor, id, letter, step);
        id
    }

    /// Appends a letter from an actor, a timer or an awaited outcome. Its origin is stored in a note.
    pub(super) fn append_from(
        &mut self,
        origin: MessageOrigin,
        actor: &ActorId,
        letter: Letter,
        step: &mut Step<'_>,
    ) -> MessageId {
        let id = self.append(actor, letter, step);
        if self.rules.has_message_notes() {
            self.notes.add(id, Note { origin, ..Note::default() });
        }
        id
    }

    /// Appends a letter at a position that is newer than all others.
    pub(super) fn append_at(&mut self, actor: &ActorId, position: MessageId, letter: Letter, step: &mut Step<'_>) {
        self.add_letter(actor, position, letter);
        let mailbox = self.mailboxes.get(actor).copied().unwrap_or_else(|| Mailbox::new(stamp(actor, step)));
        self.set_mailbox(actor, Mailbox { len: mailbox.len + 1, ..mailbox });
    }

    /// Removes one letter from the front of a mailbox for each item of `contents`, which becomes the letter's reply.
    ///
    /// A reply is stored for a client that asks for it. If an actor waits for it, it is also delivered to that actor's
    /// mailbox as an *answer* (see `answers`).
    pub(super) fn complete(
        &mut self,
        actor: &ActorId,
        contents: impl Iterator<Item = LetterContent>,
        step: &mut Step<'_>,
    ) {
        let Some(&Mailbox { len, phase, singly_through, .. }) = self.mailboxes.get(actor) else { return };
        // Pairs the positions of the first letters with their replies.
        let done: Vec<_> = self.letters_of(actor).map(|(position, _)| position).zip(contents).collect();
        let len = len - done.len() as u32;
        let mut answers = Vec::new();
        for (position, content) in done {
            let id = self.notes.id_at(position);
            if let LetterContent::Done(result) = &content
                && self.waits.awaits_reply(id)
            {
                answers.push((id, result.clone().map_or_else(AwaitedOutcome::ActorFailed, AwaitedOutcome::Value)));
            }
            let letter = self.take_letter(actor, position).expect("found above");
            self.store_reply(actor, id, letter, content, step);
        }
        // Another letter is first now, so `Mailbox::new` resets the counts of failures. An empty mailbox is removed.
        let phase = if len > 0 { stamp(actor, step) } else { phase };
        self.set_mailbox(actor, Mailbox { len, singly_through, ..Mailbox::new(phase) });
        // The answers are delivered last, because the actor may have called itself.
        answers.iter().for_each(|(id, answered)| self.deliver(Awaited::Message(*id), answered, step));
    }

    /// Stores the reply to a letter that has left its mailbox, if a client may ask for it: the letter is a call, or has
    /// an idempotency key (`once`). If a timer has sent the letter, that timer is removed.
    fn store_reply(
        &mut self,
        actor: &ActorId,
        id: MessageId,
        letter: Letter,
        content: LetterContent,
        step: &mut Step<'_>,
    ) {
        let Letter { message, timer } = letter;
        if let Some(name) = timer {
            self.take_timer(actor, &name);
        }
        let NewMessage { body, is_call, once, keep } = message;
        if (is_call || once.is_some()) && !is_on(Bug::ForgetsActorReplies) {
            if once.is_some() {
                // Remember which method was called, so that the key cannot be reused for another method.
                self.keep_method(id, &body);
            }
            // The call of a singleton already has its record, with the end of the caller's wait.
            let waiting = if self.limits_calls_of(actor) { self.take_reply(id) } else { None };
            let until = waiting.map_or(step.time + keep, |waiting| waiting.until);
            self.add_reply(id, Reply { actor: actor.clone(), once, content, until });
            step.changes.push(ClusterChange::Replied(id));
        }
    }

    /// Records that the actor has failed to handle the first letter. The letter is tried again after a delay if the
    /// retry policy allows that, and is given up otherwise.
    pub(super) fn fail_first(
        &mut self,
        actor: &ActorId,
        failure: ActorFailure,
        retry: ActorRetry,
        step: &mut Step<'_>,
    ) {
        let Some(&Mailbox { len, failures, singly_through, .. }) = self.mailboxes.get(actor) else { return };
        let Some((position, first)) = self.letters_of(actor).next() else { return };
        let Some(pause) = retry.pause(first.message.is_call, &failure, failures) else {
            return self.give_up_first(actor, failure, step);
        };
        if self.rules.has_message_notes() {
            // Record the reason if the cluster has refused the turn, and otherwise clear an earlier reason.
            let refusal = if let ActorFailure::Refused(why) = failure.shortened() { Some(why) } else { None };
            self.notes.set_refusal(position, refusal);
        }
        let paused = Mailbox::new(MailboxPhase::Paused(step.time + pause));
        self.set_mailbox(actor, Mailbox { len, failures: failures + 1, singly_through, ..paused });
    }

    /// Removes a timer. If it has fired, its letter is removed, too.
    pub(super) fn cancel_timer(&mut self, actor: &ActorId, name: &Arc<str>) {
        if let Some(Timer::Fired(id)) = self.take_timer(actor, name)
            && !is_on(Bug::DeliversCancelledTimers)
            && self.take_letter(actor, id).is_some()
        {
            let mailbox = self.mailboxes[actor];
            self.set_mailbox(actor, Mailbox { len: mailbox.len - 1, ..mailbox });
        }
    }

    pub(super) fn cancel_timers(&mut self, actor: &ActorId) {
        let names: Vec<_> = self.timers_of(actor).map(|(name, _)| name.clone()).collect();
        names.iter().for_each(|name| self.cancel_timer(actor, name));
    }

    /// Handles the record with the earliest deadline: drops a stored reply or the record of a singleton's failed start,
    /// ends the retry delay of a mailbox, or fires a timer. Returns false if nothing is due at `time`.
    pub(crate) fn expire_one(&mut self, time: ClusterTime, step: &mut Step<'_>) -> bool {
        let Some((_, due)) = self.deadlines.get_min().filter(|(at, _)| *at <= time).cloned() else { return false };
        match due {
            DueRecord::Reply(id) => self.end_reply(id, step.changes),
            DueRecord::FailedStart(singleton) => self.set_failed_start(&singleton, None),
            DueRecord::Mailbox(actor) => {
                self.set_mailbox(&actor, Mailbox { phase: stamp(&actor, step), ..self.mailboxes[&actor] });
            }
            DueRecord::Timer(actor, name) => {
                if let Some(Timer::Set(_, body)) = self.take_timer(&actor, &name) {
                    let letter = Letter { timer: Some(name.clone()), ..Letter::one_way(body) };
                    let id = self.append_from(MessageOrigin::Actor, &actor, letter, step);
                    self.add_timer(&actor, &name, Timer::Fired(id));
                }
            }
        }
        true
    }

    /// Returns the stamps of the mailboxes whose first letters may run.
    pub(crate) fn ready_stamps(&self) -> impl Iterator<Item = crate::types::Revision> {
        self.ready.keys().map(|(_, _, stamp)| *stamp)
    }

    /// Returns the earliest deadline of a reply, a pause or a timer.
    pub(crate) fn next_expiry(&self) -> Option<ClusterTime> {
        self.deadlines.get_min().map(|(at, _)| *at)
    }
}

impl Mailbox {
    /// Returns a mailbox without letters or failures. `takeovers` counts the hosts that have taken over the first
    /// letter from an earlier host. The letters up to `singly_through` are delivered one by one, because one of them
    /// has made a whole batch fail.
    fn new(phase: MailboxPhase) -> Self {
        Self { len: 0, phase, failures: 0, takeovers: Default::default(), singly_through: MessageId(0) }
    }
}

/// Takes a new stamp for the mailbox of an actor, and wakes its host.
pub(super) fn stamp(actor: &ActorId, step: &mut Step<'_>) -> MailboxPhase {
    step.changes.push(ClusterChange::Mail { kind: actor.kind.clone(), shard: actor.shard() });
    MailboxPhase::Ready(step.grant())
}
