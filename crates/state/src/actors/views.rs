//! The answers to queries about actors: batches for hosts, replies for callers, and lists for people.
//!
//! The mailboxes of durable actors are in the replicated state. A *host*, a node that holds some of the actors' shards,
//! fetches their messages with the query `Mail`, and a caller waits for its reply with the query `Reply`.
//!
//! For example, two clients call the actor `cart/7`. The host of its shard runs `mail`, and gets one *batch*: the
//! actor's state with both messages. When the host has reported the turns, `reply_state` finds each caller's reply.
//!
//! A mailbox gets a *stamp*, the current revision, when its first messages become ready to run. For each shard, a host
//! names the newest stamp that it has seen, and gets only newer batches.
//!
//! A message in a mailbox is called a *letter*. It is stored under its *position*, its sort key in the mailbox, which
//! is usually its id. But a dead letter that is retried keeps its id and goes to the end of the mailbox. `notes`
//! converts between the two, with `position_of` and `id_at`.
//!
//! An actor's `kind` is its actor type. It is also the id of the set of shards of that type, and `rights.shards` says
//! which host holds each shard. Singletons are handled here, too, as sets with one shard.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use super::bounds::MAX_BATCH_MESSAGES;
use super::query::*;
use super::records::{Actors, Letter, LetterContent, Timer};
use super::{ActorFailure, ActorId, NewMessage};
use crate::bounds::{MAX_PAGE_BYTES, page_len};
use crate::mutants::{Bug, is_on};
use crate::sorting::CollectTree as _;
use crate::table::Row as _;
use crate::types::{Fence, MessageId, Revision, SessionId};
use crate::{SetId, SetRange, State};

impl State {
    /// Answers a query immediately.
    pub(crate) fn query_actors(&self, query: &ActorQuery) -> ActorAnswer {
        match query {
            ActorQuery::Reply(actor, id) => ActorAnswer::Reply(match self.reply_state(actor, *id) {
                // A client of release 0.11.0 cannot decode this failure.
                ReplyState::Done(Err(moved @ ActorFailure::Moved)) => {
                    ReplyState::Done(Err(ActorFailure::Failed(moved.to_string())))
                }
                reply => reply,
            }),
            ActorQuery::SingletonReply(actor, id) => ActorAnswer::Reply(self.reply_state(actor, *id)),
            ActorQuery::Mail(fetch) => self.mail(fetch).map_or(ActorAnswer::Mail(None), ActorAnswer::of_mail),
            ActorQuery::Actor(actor) => ActorAnswer::Actor(Box::new(self.actor_view(actor))),
            ActorQuery::Actors { after, limit } => ActorAnswer::Actors(self.actors.lines(after, *limit)),
            ActorQuery::Kinds(range) => ActorAnswer::Kinds(self.actor_kinds(range)),
            ActorQuery::DeadLetters { kind, after, limit } => {
                ActorAnswer::DeadLetters(self.actors.dead_letters(kind, *after, *limit))
            }
        }
    }

    /// Returns the session that holds a shard.
    #[must_use]
    pub fn holder_of(&self, set: &SetId, shard: u32) -> Option<SessionId> {
        self.rights.shards.holder(set, shard).map(|(member, _)| member.session)
    }

    /// Returns the kinds that have hosts or stored data.
    #[doc(hidden)]
    pub fn actor_kinds(&self, range: &SetRange) -> Vec<ActorKindView> {
        let (sets, counts) = (self.rights.shards.sets(), &self.actors.counts);
        let hosted = range.entries_in(sets).map(|(kind, _)| kind);
        // If a singleton fails to start, its node leaves the set between two tries. The kind must be listed even then.
        let failing = range.entries_in(&self.actors.failed_starts).map(|(kind, _)| kind);
        let kinds: BTreeSet<_> =
            hosted.chain(failing).chain(range.entries_in(counts).map(|(kind, _)| kind)).collect_tree();
        let view = |kind: &SetId| ActorKindView {
            name: kind.name.clone(),
            hosts: sets.get(kind).map_or(0, |set| set.members.len() as u32),
            counts: counts.get(kind).copied().unwrap_or_default(),
        };
        kinds.into_iter().take(page_len(range.limit)).map(view).collect()
    }

    /// Returns the reply to a call, or says whether one can still come.
    fn reply_state(&self, actor: &ActorId, id: MessageId) -> ReplyState {
        match self.actors.replies.get(&id).filter(|reply| reply.actor == *actor).map(|reply| &reply.content) {
            Some(LetterContent::Done(result)) => ReplyState::Done(result.clone()),
            // A singleton has taken the call, and owes the reply. It can answer as long as it holds the grant with this
            // fencing token. `right()` is the id under which the grants of its set are looked up.
            Some(LetterContent::Owed(fence)) if self.is_held(&actor.kind.right(), *fence) => ReplyState::Pending,
            // The call is still in the mailbox.
            Some(LetterContent::Waiting) => ReplyState::Pending,
            None if self.actors.letters.contains_key(&(actor.clone(), self.actors.notes.position_of(id))) => {
                ReplyState::Pending
            }
            Some(LetterContent::Owed(_)) | None => ReplyState::Unknown,
        }
    }

    /// Returns the oldest batches that a host has not seen, in those of its shards that are not revoked. It skips
    /// actors whose turn still runs on a former host (holdovers). Returns `None` if the session is not a host of this
    /// actor type.
    fn mail(&self, Fetch { kind, session, after, limit, .. }: &Fetch) -> Option<Mail> {
        let holding = self.rights.shards.member(kind, *session)?.holding.clone();
        let actor = |key: &Arc<str>| ActorId { kind: kind.clone(), key: key.clone() };
        let has_no_holdover =
            |key| !self.actors.holdovers.turns.contains_key(&actor(key)) || is_on(Bug::IgnoresHoldovers);

        // Collect the new mailboxes of each shard. `after` has the host's newest stamp for each grant.
        let mut ready = Vec::new();
        for grant in holding.grants.iter().filter(|grant| !grant.is_revoked) {
            // `ready` in the state lists the mailboxes with letters by actor type, shard and stamp.
            let index_key = |stamp| (kind.clone(), grant.shard, stamp);
            let seen = after.get(&grant.fence).copied().unwrap_or_default();
            let new = self.actors.ready.range((Excluded(index_key(seen)), Included(index_key(Revision(u64::MAX)))));
            let new = new.filter(|&(_, key)| has_no_holdover(key));
            ready.extend(new.take(page_len(*limit)).map(|((.., stamp), key)| (*stamp, grant.fence, key)));
        }

        // Return the oldest of them, over all shards.
        ready.sort();
        let batches = ready
            .into_iter()
            .take(page_len(*limit))
            .map(|(stamp, fence, key)| self.actors.batch(&actor(key), fence, stamp));
        Some(Mail { batches: within(MAIL_BYTES, batches, MessageBatch::size), holding })
    }

    pub(super) fn actor_view(&self, actor: &ActorId) -> ActorView {
        let time_left =
            |timer: &Timer| if let Timer::Set(at, _) = timer { at.since(self.time) } else { Duration::ZERO };
        let host = self.rights.shards.holder(&actor.kind, actor.shard());
        ActorView {
            state: self.actors.states.get(actor).cloned(),
            waiting: self.actors.waiting(actor),
            timers: self.actors.timers_of(actor).map(|(name, timer)| (name.clone(), time_left(timer))).collect(),
            shard: actor.shard(),
            host: host.map(|(member, grant)| (member.value.clone(), grant.fence)),
        }
    }
}

impl Actors {
    /// Returns the first letters of a mailbox. The letter of a timer can only be the first one of a batch, because the
    /// turn of an earlier letter may cancel it.
    fn batch(&self, actor: &ActorId, fence: Fence, stamp: Revision) -> MessageBatch {
        let mailbox = self.mailboxes[actor];
        // If the first letter has passed from a host that may have run it to another host, it may have crashed the
        // former.
        let (takeovers, _) = mailbox.takeovers;
        let is_suspect = takeovers > 0;
        let mut letters = self.letters_of(actor).take(MAX_BATCH_MESSAGES);
        let first = letters.next();

        // Such a suspect gets a batch of its own. So do the letters of a batch that has failed as a whole, in order to
        // find the one that is the cause. `singly_through` is the last of these letters.
        let is_alone = is_suspect || first.is_some_and(|(position, _)| position <= mailbox.singly_through);
        let further = letters.take_while(|(_, letter)| !is_alone && letter.timer.is_none());
        let letters = first.into_iter().chain(further);

        let messages = letters.map(|(position, Letter { message: NewMessage { body, is_call, .. }, .. })| {
            let id = self.notes.id_at(position);
            ActorMessage {
                id,
                body: body.clone(),
                is_call: *is_call,
                origin: self.notes.origin_of(id),
                time_left: None,
            }
        });
        let (key, state) = (actor.key.clone(), self.states.get(actor).cloned());
        MessageBatch {
            key,
            fence,
            stamp,
            is_suspect,
            state,
            messages: within(MAIL_BYTES, messages, ActorMessage::size),
        }
    }

    /// Returns a page of the list of actors of one kind, with one row for each actor.
    fn lines(&self, after: &ActorId, limit: u32) -> Vec<ActorLine> {
        let actors = std::iter::successors(self.next_after(after), |actor| self.next_after(actor));
        let line = |actor: &ActorId| {
            let state = self.states.get(actor).map(|state| (state.value.len() as u32, state.modified));
            let (state_bytes, modified) = state.unwrap_or_default();
            ActorLine { key: actor.key.clone(), state_bytes, modified, waiting: self.waiting(actor) }
        };
        actors.take(page_len(limit)).map(line).collect()
    }

    /// Returns the next actor of the same kind that has a state, letters or timers.
    fn next_after(&self, actor: &ActorId) -> Option<&ActorId> {
        // Appending a zero byte gives the smallest key that sorts after this one.
        let least = ActorId { kind: actor.kind.clone(), key: format!("{}\0", actor.key).into() };
        let with_state = self.states.get_next(&least).map(|(next, _)| next);
        let with_letters = self.mailboxes.get_next(&least).map(|(next, _)| next);
        let with_timers = self.timers.get_next(&(least, Arc::default())).map(|((next, _), _)| next);
        [with_state, with_letters, with_timers].into_iter().flatten().min().filter(|next| next.kind == actor.kind)
    }

    fn dead_letters(&self, kind: &SetId, after: MessageId, limit: u32) -> Vec<DeadLetter> {
        let rest = self.dead.range((Excluded((kind.clone(), after)), Unbounded));
        let own = rest.take_while(|((of, _), _)| of == kind).take(page_len(limit));
        let page = within(MAX_PAGE_BYTES, own, |(key, letter)| letter.weight(key) as usize);
        page.into_iter().map(|(_, letter)| letter.clone()).collect()
    }
}

impl MessageBatch {
    fn size(&self) -> usize {
        let state = self.state.as_ref().map_or(0, |state| state.value.len());
        50 + self.key.len() + state + self.messages.iter().map(ActorMessage::size).sum::<usize>()
    }
}

impl ActorMessage {
    fn size(&self) -> usize {
        15 + self.body.len() + self.origin.size()
    }
}

/// Returns the first items that have at most `bytes` together, but at least one.
fn within<T>(bytes: usize, items: impl Iterator<Item = T>, size: impl Fn(&T) -> usize) -> Vec<T> {
    let mut taken = 0;
    let fits = |item: &T| {
        let is_first = taken == 0;
        taken += size(item);
        is_first || taken <= bytes
    };
    items.take_while(fits).collect()
}

/// The size of the batches in one answer, in bytes. A link has a limit on the bytes in flight, and this size leaves
/// space in it for entries of the log.
const MAIL_BYTES: usize = 192 * 1024;
