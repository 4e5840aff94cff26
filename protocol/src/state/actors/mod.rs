//! Durable actors and singletons: their mailboxes, states, replies, timers and dead letters.
//!
//! A call takes two entries of the log:
//!
//! 1. The caller appends its message to the mailbox of the actor. Its session makes sure that this happens once.
//! 2. The holder of the actor's shard, its *host*, reads the state and the first messages as a batch, and runs the handler.
//! 3. The host reports the turns. In one step, the messages leave the mailbox, and state, replies and effects are stored.
//! 4. The caller, which has waited in a query, gets the reply.
//!
//! A host keeps nothing between two batches. So the next one continues where the log ends, and no call is sent again.
//!
//! A singleton has no stored state, so a message cannot run again. Its host takes messages out of the mailbox first, and
//! passes them on afterwards.
//!
//! # Invariants
//!
//! * A message leaves its mailbox once, and after the earlier ones (H4, H5 in `docs/internals/rules.md`).
//! * A reply is stored until its caller has it, or for the time that the caller has asked for (H9).

pub(super) mod bounds;
mod image;
mod mailbox;
mod operation;
mod query;
mod records;
mod reports;
mod views;

use std::sync::Arc;

use self::bounds::{
    MAX_ACTOR_STEPS, MAX_ACTOR_VALUE, MAX_BATCH_MESSAGES, MAX_MAILBOX, MAX_MAILBOX_FOR_ACTORS, check_count,
};
pub(super) use self::image::ActorItem;
pub use self::operation::*;
pub use self::query::*;
pub(super) use self::records::Actors;
use self::records::{Content, Letter, weight};
use super::bounds::{MAX_KEEP, check_key, check_size, full};
use super::{Answer, Capacity, ClusterChange, Refused, Resource, SetId, State, Step};
use crate::mutants::{Bug, is_on};
use crate::types::MessageId;

impl State {
    /// Executes an operation on actors.
    pub(super) fn change_actors(
        &mut self,
        ActorOperation { kind, action }: &ActorOperation,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        kind.check()?;
        check_count(action.steps(), MAX_ACTOR_STEPS, "messages and effects in one request")?;
        let actor = |key: &Arc<str>| ActorId { kind: kind.clone(), key: key.clone() };
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        match action {
            ActorAction::Send { key, messages, received } => {
                received.iter().for_each(|id| self.actors.forget_reply(kind, *id));
                self.send(&actor(key), messages, changes).map(|sent| Answer::Actors(ActorAnswer::Sent(sent)))
            }
            ActorAction::Report { session, reports } => {
                let judged = reports.iter().map(|report| self.judge_report((kind, *session), report, changes));
                Ok(Answer::Actors(ActorAnswer::Judged(judged.collect())))
            }
            ActorAction::Remove(key) => self.actors.remove(&actor(key), step).map(|()| Answer::Ok),
            ActorAction::RetryDead(ids) => {
                Ok(Answer::Count(ids.iter().filter_map(|id| self.actors.retry_dead(kind, *id, step)).count() as u64))
            }
            ActorAction::RemoveDead(ids) => {
                Ok(Answer::Count(ids.iter().filter_map(|id| self.actors.take_dead(kind, *id)).count() as u64))
            }
        }
    }

    /// Appends the messages of a client. A repeated once key is answered also without a host and without room.
    fn send(
        &mut self,
        actor: &ActorId,
        messages: &[NewMessage],
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Sent, Refused> {
        actor.check()?;
        check_count(messages.len(), MAX_BATCH_MESSAGES, "messages in one request")?;
        messages.iter().try_for_each(check_message)?;
        let fresh: Vec<_> = messages.iter().filter(|message| self.actors.earlier(actor, message).is_none()).collect();
        if !fresh.is_empty() {
            if !self.rights.shards.sets().contains_key(&actor.kind) {
                return Ok(Sent::NoHost);
            }
            if self.actors.waiting(actor) + fresh.len() as u32 > MAX_MAILBOX {
                return Ok(Sent::MailboxFull);
            }
            self.check_room_for_messages(fresh.iter().map(|message| weight(actor, message.size())).sum())?;
        }
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        let ids = messages.iter().map(|message| match self.actors.earlier(actor, message) {
            Some(earlier) => earlier,
            None => self.actors.append(actor, Letter { message: message.clone(), timer: None }, step),
        });
        Ok(Sent::Accepted(ids.collect()))
    }

    /// Refuses messages if they and the replies would take more than half of what all other data leaves free. So
    /// callers alone cannot fill the cluster.
    fn check_room_for_messages(&self, bytes: u64) -> Result<(), Refused> {
        let (taken, room) = (self.actors.transient_bytes(), self.room_beside_tasks());
        if taken + 2 * bytes <= room {
            return Ok(());
        }
        Err(match taken >> 20 {
            0 => full(),
            mib => Refused::Quota(format!(
                "the cluster is full: messages and replies of actors take {mib} MiB, which is half of the free room; \
                 keep once keys for a shorter time, or set a higher quota"
            )),
        })
    }

    /// Returns the bound of [`Self::check_room_for_messages`].
    pub(super) fn capacity_for_messages(&self) -> Capacity {
        let taken = self.actors.transient_bytes();
        Resource::Messages.at(taken, taken.midpoint(self.room_beside_tasks()))
    }

    /// Returns the bytes that hosts may add. They may exceed the quota by an eighth, so that a full cluster still
    /// handles the messages that it has accepted.
    pub(super) fn room_for_hosts(&self) -> u64 {
        (self.quota.0 + self.quota.0 / 8).saturating_sub(self.charged_bytes())
    }
}

impl Actors {
    /// Returns the id of the earlier message with the once key of this one.
    fn earlier(&self, actor: &ActorId, message: &NewMessage) -> Option<MessageId> {
        self.once.get(&(actor.clone(), message.once.clone()?)).copied().filter(|_| !is_on(Bug::IgnoresOnceOfCalls))
    }

    fn forget_reply(&mut self, kind: &SetId, id: MessageId) {
        if self.replies.get(&id).is_some_and(|reply| reply.actor.kind == *kind && reply.once.is_none()) {
            self.take_reply(id);
        }
    }

    fn remove(&mut self, actor: &ActorId, step: &mut Step<'_>) -> Result<(), Refused> {
        if !self.states.contains_key(actor) && self.waiting(actor) == 0 && self.timers_of(actor).next().is_none() {
            return Err(Refused::NotFound);
        }
        self.take_state(actor);
        self.cancel_timers(actor);
        self.complete(actor, std::iter::repeat(Content::Done(Err(ActorFailure::Removed))), step);
        Ok(())
    }

    /// Appends a dead letter to its mailbox, and returns its new id.
    fn retry_dead(&mut self, kind: &SetId, id: MessageId, step: &mut Step<'_>) -> Option<MessageId> {
        let actor = ActorId { kind: kind.clone(), key: self.dead.get(&(kind.clone(), id))?.key.clone() };
        if self.waiting(&actor) >= MAX_MAILBOX_FOR_ACTORS {
            return None;
        }
        let dead = self.take_dead(kind, id)?;
        Some(self.append(&actor, Letter::one_way(dead.body), step))
    }
}

impl ActorAction {
    /// Returns the number of turns, effects or ids.
    fn steps(&self) -> usize {
        match self {
            Self::Send { received: ids, .. } | Self::RetryDead(ids) | Self::RemoveDead(ids) => ids.len(),
            Self::Report { reports, .. } => reports.iter().map(HostReport::steps).sum(),
            Self::Remove(_) => 1,
        }
    }
}

fn check_message(NewMessage { body, once, keep, .. }: &NewMessage) -> Result<(), Refused> {
    if *keep > MAX_KEEP {
        return Err(Refused::Invalid("a reply is kept for 30 days at most".into()));
    }
    once.as_deref().map_or(Ok(()), check_key).and(check_size(body.len(), MAX_ACTOR_VALUE))
}
