//! Durable actors and singletons: their mailboxes, states, replies, timers and dead letters.
//!
//! A call has four stages, of which the first and the third each take one entry of the log:
//!
//! 1. The caller appends its message to the mailbox of the actor. Its session makes sure that this happens once.
//! 2. The holder of the actor's shard, its *host*, reads the state and the first messages as a batch, and runs the
//!    handler.
//! 3. The host reports the turns. In one step, the messages leave the mailbox, and state, replies and effects are
//!    stored.
//! 4. The caller, which has waited in a query, gets the reply.
//!
//! A host keeps nothing between two batches. So after a failover, the next host continues from the state in the log,
//! and no call has to be sent again.
//!
//! A singleton has no stored state, so a message cannot run again. Its host takes messages out of the mailbox first,
//! and passes them on afterwards.
//!
//! This file has the entry point, `change_actors`, which passes each action to its handler. `send` implements stage 1,
//! and the functions after it check the quota. Stage 3 is `judge_report`, in a submodule.
//!
//! The hosts of an actor type (its `kind`) divide its actors among them as a set of shards, so the type is identified
//! by a `SetId`. A message in a mailbox is a `Letter`, and its idempotency key is called `once`. A *dead letter* is a
//! failed message that is kept for a retry. The functions named `room` return the bytes that may still be added.
//!
//! # Invariants
//!
//! * A message leaves its mailbox once, and after the earlier ones (H4, H5 in `docs/internals/rules.md`).
//! * A reply is stored until its caller has it, or for the time that the caller has asked for.

mod answers;
pub(super) mod bounds;
mod dead_letters;
mod failure;
mod holdovers;
mod host_report;
mod image;
mod mailbox;
mod methods;
mod notes;
mod operation;
mod query;
mod records;
mod reports;
mod retry;
mod singleton_calls;
mod stuck;
mod turns;
mod views;

use std::sync::Arc;

pub use self::answers::AwaitedOutcome;
use self::bounds::{MAX_ACTOR_STEPS, MAX_ACTOR_VALUE, MAX_BATCH_MESSAGES, MAX_MAILBOX, check_count};
pub use self::failure::ActorFailure;
pub use self::host_report::*;
pub(super) use self::image::ActorItem;
pub use self::notes::MessageOrigin;
pub use self::operation::*;
pub use self::query::*;
pub(super) use self::records::Actors;
use self::records::{Letter, LetterContent, Reply, weight};
pub use self::retry::ActorRetry;
pub use self::singleton_calls::TakenMessages;
pub use self::stuck::{FAILED_START_KEEP, StuckActor, StuckCause};
use super::bounds::{MAX_KEEP, check_key, check_size, full};
use super::{Answer, Capacity, ClusterChange, Quota, Refused, Resource, SetId, SetPurpose, State, Step};
use crate::mutants::{Bug, is_on};
use crate::prefix_quotas::{Growth, NameRoom};
use crate::types::MessageId;

impl State {
    /// Executes an operation on actors.
    pub(super) fn change_actors(
        &mut self,
        ActorOperation { kind, action }: &ActorOperation,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        kind.check()?;
        check_count(action.item_count(), MAX_ACTOR_STEPS, "messages and effects in one request")?;
        let actor = |key: &Arc<str>| ActorId { kind: kind.clone(), key: key.clone() };
        // A `Step` is the context of the command that is being applied. It collects the changes for the master.
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        match action {
            // `received` lists earlier calls whose replies the caller has got, so that these can be deleted.
            ActorAction::Send { key, messages, received } => {
                received.iter().for_each(|id| self.actors.forget_reply(kind, *id, changes));
                self.send(&actor(key), messages, changes).map(|sent| Answer::Actors(ActorAnswer::Sent(sent)))
            }
            // A host reports its turns. The answer says for each report whether it was accepted.
            ActorAction::Report { session, reports } => {
                Ok(Answer::Actors(self.judge_reports((kind, *session), reports, changes)))
            }
            ActorAction::Remove(key) => self.actors.remove(&actor(key), step).map(|()| Answer::Ok),
            ActorAction::RemoveEdition { key, edition } => {
                let view = self.actor_view(&actor(key));
                if view.edition() != *edition {
                    return Err(Refused::Conflict { current: view.revision() });
                }
                self.change_actors(
                    &ActorOperation { kind: kind.clone(), action: ActorAction::Remove(key.clone()) },
                    changes,
                )
            }
            ActorAction::RetryDead(ids) => {
                Ok(Answer::Count(ids.iter().filter(|id| self.actors.retry_dead(kind, **id, step)).count() as u64))
            }
            ActorAction::RemoveDead(ids) => {
                Ok(Answer::Count(ids.iter().filter(|id| self.actors.remove_dead(kind, **id, step.time)).count() as u64))
            }
            ActorAction::SendEach { messages, received } => {
                check_count(messages.len(), MAX_BATCH_MESSAGES, "messages in one request")?;
                received.iter().for_each(|id| self.actors.forget_reply(kind, *id, changes));
                // Each message has its own result. A refusal for lack of space quotes the default quota in its text,
                // and `named_in` puts the configured quota there.
                let quota = if self.rules().names_actual_quota() { self.quota } else { Quota::default() };
                let sent = messages.iter().map(|(key, it)| {
                    self.send(&actor(key), std::slice::from_ref(it), changes).map_err(|why| quota.named_in(why))
                });
                Ok(Answer::Actors(ActorAnswer::SentEach(sent.collect())))
            }
            ActorAction::NoteMismatch(settings) => {
                self.rights.shards.note_mismatch(kind, settings.clone(), self.time).map(|()| Answer::Ok)
            }
            // A host reports that a singleton has not started or a sharded actor is stuck, or withdraws that report.
            ActorAction::NoteStart { failure } => self.note_start(kind, failure.as_deref()).map(|()| Answer::Ok),
        }
    }

    /// Appends the messages of a client. A duplicate with a known idempotency key is answered even if the actor has no
    /// host or the cluster is full.
    fn send(
        &mut self,
        actor: &ActorId,
        messages: &[NewMessage],
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Sent, Refused> {
        actor.check()?;
        check_count(messages.len(), MAX_BATCH_MESSAGES, "messages in one request")?;
        messages.iter().try_for_each(check_message)?;
        messages.iter().try_for_each(|message| self.actors.check_method(actor, message))?;

        // Only new messages need a host, and space in the mailbox and in the quota. Duplicates do not.
        let fresh: Vec<_> = messages.iter().filter(|message| self.actors.earlier(actor, message).is_none()).collect();
        if !fresh.is_empty() {
            // An actor type has hosts if it has a set of shards. A singleton that fails to start still accepts
            // messages, although its node leaves that set between its tries.
            if !self.rights.shards.sets().contains_key(&actor.kind)
                && !self.actors.failed_starts.contains_key(&actor.kind)
            {
                return Ok(Sent::NoHost);
            }
            if self.actors.waiting(actor) + fresh.len() as u32 > MAX_MAILBOX {
                return Ok(Sent::MailboxFull);
            }
            let bytes = fresh.iter().map(|message| weight(actor, message.size())).sum();
            // Check the quota of the type's prefix first. `u64::MAX` leaves the cluster's own quota out of this check,
            // because `check_room_for_messages` covers it.
            let room = self.room_for_name(&actor.kind.name, Growth::Request, u64::MAX);
            turns::check_room(bytes, room.bytes).map_err(|why| room.explain(why))?;
            self.check_room_for_messages(bytes)?;
        }

        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        let ids = messages.iter().map(|message| match self.actors.earlier(actor, message) {
            Some(earlier) => earlier,
            None => {
                let id = self.actors.append(actor, Letter { message: message.clone(), timer: None }, step);
                self.actors.limit_call(actor, id, message, step.time);
                id
            }
        });
        Ok(Sent::Accepted(ids.collect()))
    }

    /// Refuses new messages of this size if messages and replies would then take more than half of the space that all
    /// other data leaves free. So callers alone cannot fill the cluster.
    fn check_room_for_messages(&self, bytes: u64) -> Result<(), Refused> {
        // `taken` is the size of all mailboxes and replies.
        let (taken, room) = (self.actors.transient_bytes(), self.room_beside_tasks());
        // `room` is the space that is still free, so messages share `taken + room`. The condition is a rearrangement of
        // `taken + bytes <= (taken + room) / 2`.
        if taken + 2 * bytes <= room {
            return Ok(());
        }
        // The shift converts bytes to MiB. Below 1 MiB, the error does not blame the messages.
        Err(match taken >> 20 {
            0 => full(),
            mib => Refused::Quota(format!(
                "the cluster is full: messages and replies of actors take {mib} MiB, which is half of the free room; \
                 keep once keys for a shorter time, or set a higher quota"
            )),
        })
    }

    /// Returns the number of durable actors that have a stored state.
    #[must_use]
    pub fn actor_count(&self) -> u64 {
        self.actors.states.len() as u64
    }

    /// Returns the space that messages and replies use, and the limit that [`Self::check_room_for_messages`] enforces.
    pub(super) fn capacity_for_messages(&self) -> Capacity {
        let taken = self.actors.transient_bytes();
        Resource::Messages.at(taken, taken.midpoint(self.room_beside_tasks()))
    }

    /// Returns the bytes that hosts may add. They may exceed the quota by an eighth, so that a full cluster still
    /// handles the messages that it has accepted.
    fn room_for_all_hosts(&self) -> u64 {
        (self.quota.0 + self.quota.0 / 8).saturating_sub(self.charged_bytes())
    }

    /// Returns the part of that space that the hosts of one kind may use, given the quota of the kind's prefix.
    pub(super) fn room_for_hosts(&self, kind: &SetId) -> NameRoom {
        self.room_for_name(&kind.name, Growth::Accepted, self.room_for_all_hosts())
    }
}

impl Actors {
    /// Returns the id of the earlier message with the idempotency key of this one.
    fn earlier(&self, actor: &ActorId, message: &NewMessage) -> Option<MessageId> {
        self.once.get(&(actor.clone(), message.once.clone()?)).copied().filter(|_| !is_on(Bug::IgnoresOnceOfCalls))
    }

    /// Deletes a reply that its caller has received or given up, unless it must keep its idempotency key.
    fn forget_reply(&mut self, kind: &SetId, id: MessageId, changes: &mut Vec<ClusterChange>) {
        if self.replies.get(&id).is_some_and(|reply| reply.actor.kind == *kind && !self.keeps_key(id, reply)) {
            self.end_reply(id, changes);
        }
    }

    /// Returns true if a reply must stay after its caller has received it, because it holds an idempotency key. The key
    /// of a transient failure is freed instead, so that the caller can try again. There are two exceptions: a failed
    /// singleton may have had effects, and a dead letter may be replayed.
    fn keeps_key(&self, id: MessageId, Reply { actor, once, content, .. }: &Reply) -> bool {
        let is_key_freed = self.rules.frees_keys_of_failures()
            && matches!(content, LetterContent::Done(Err(failure)) if failure.is_transient())
            && actor.kind.purpose == SetPurpose::Actors
            && !self.dead.contains_key(&(actor.kind.clone(), id));
        once.is_some() && !is_key_freed
    }

    /// Deletes an actor's state and timers, cancels its waits for task results and replies, and fails all messages in
    /// its mailbox.
    fn remove(&mut self, actor: &ActorId, step: &mut Step<'_>) -> Result<(), Refused> {
        let had_waits = self.waits.cancel(actor);
        let has_work = self.waiting(actor) > 0 || self.timers_of(actor).next().is_some();
        if !had_waits && !has_work && !self.states.contains_key(actor) {
            return Err(Refused::NotFound);
        }
        self.take_state(actor);
        self.cancel_timers(actor);
        self.complete(actor, std::iter::repeat(LetterContent::Done(Err(ActorFailure::Removed))), step);
        Ok(())
    }
}

impl ActorAction {
    /// Returns the size of the action for the limit per request: its number of turns, effects or message ids.
    fn item_count(&self) -> usize {
        match self {
            Self::Send { received: ids, .. } | Self::RetryDead(ids) | Self::RemoveDead(ids) => ids.len(),
            Self::Report { reports, .. } => reports.iter().map(HostReport::steps).sum(),
            Self::SendEach { received, .. } => received.len(),
            Self::Remove(_) | Self::RemoveEdition { .. } | Self::NoteStart { .. } | Self::NoteMismatch(_) => 1,
        }
    }
}

fn check_message(NewMessage { body, once, keep, .. }: &NewMessage) -> Result<(), Refused> {
    if *keep > MAX_KEEP {
        return Err(Refused::Invalid("a reply is kept for 30 days at most".into()));
    }
    once.as_deref().map_or(Ok(()), check_key).and(check_size(body.len(), MAX_ACTOR_VALUE))
}
