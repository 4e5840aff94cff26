//! The stored records of actors, and their indexes. Only the module that is responsible for a record changes it or its
//! indexes.
//!
//! An actor has a state, a [`Mailbox`] with its waiting messages ([`Letter`]), timers, and the stored [`Reply`] to each
//! message that a caller may still ask for.
//!
//! An actor type is identified by the `SetId` of its set of shards. `once` is the idempotency key of a message. A *dead
//! letter* is a message that has failed permanently.
//!
//! A letter is stored under its *position*, its sort key in the mailbox. The position equals the message's id, except
//! for a replayed dead letter, which keeps its id but goes to the end of the mailbox.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::answers::ActorWaits;
use super::bounds::{MAX_TRIES, RECORD_BYTES};
use super::holdovers::Holdovers;
use super::methods::Method;
use super::notes::Notes;
use super::stuck::FailedStart;
use super::{ActorCounts, ActorId, ActorState, DeadLetter, NewMessage, TurnResult, result_size};
use crate::SetId;
use crate::digest::Tag;
use crate::migration::Rules;
use crate::prefix_quotas::{Charged, PrefixBytes};
use crate::table::{Row, Table};
use crate::types::{ClusterTime, Fence, MessageId, Revision};

/// The data of all durable actors and singletons.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Actors {
    pub(super) states: Table<ActorState>,
    pub(super) letters: Table<Letter>,
    pub(super) mailboxes: Table<Mailbox>,
    pub(super) replies: Table<Reply>,
    /// The method that each reply with an idempotency key belongs to (see `methods`).
    pub(super) methods: Table<Method>,
    pub(super) timers: Table<Timer>,
    pub(super) dead: Table<DeadLetter>,
    /// Further facts about letters, such as their origin (see `notes`).
    pub(super) notes: Notes,
    /// The results of tasks and the replies for which actors wait (see `answers`).
    pub(super) waits: ActorWaits,
    /// The turns that continue on a host after their shard has moved away (see `holdovers`).
    pub(crate) holdovers: Holdovers,
    /// The singletons that do not start (see `stuck`).
    pub(super) failed_starts: Table<FailedStart>,
    pub(crate) rules: Rules,
    /// The mailboxes whose first letters have failed more often than the default policy allows.
    pub(super) failing: OrdSet<ActorId>,
    /// The keys of the actors whose mailboxes are ready, by actor type, shard and stamp.
    pub(super) ready: OrdMap<(SetId, u32, Revision), Arc<str>>,
    /// The letters and replies that have an idempotency key.
    pub(super) once: OrdMap<(ActorId, Arc<str>), MessageId>,
    /// The records that expire or become due, by time.
    pub(super) deadlines: OrdSet<(ClusterTime, DueRecord)>,
    pub(super) counts: OrdMap<SetId, ActorCounts>,
}

/// A message in a mailbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Letter {
    pub(super) message: NewMessage,
    /// The name of the timer that has sent it.
    pub(super) timer: Option<Arc<str>>,
}

/// The progress of an actor that has letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mailbox {
    pub(super) len: u32,
    pub(super) phase: MailboxPhase,
    /// The number of failed turns of the first letter.
    pub(super) failures: u32,
    /// The number of hosts that have taken over the first letter from an earlier host that may have run it, and the
    /// fencing token of the last one.
    pub(super) takeovers: (u32, Fence),
    /// The letters up to this one are delivered one by one, because one of them has made a whole batch fail.
    pub(super) singly_through: MessageId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MailboxPhase {
    /// The host may run the first letters. The revision is the mailbox's *stamp*, which the host repeats in its report.
    Ready(Revision),
    /// The first letter has failed, and is tried again at this time.
    Paused(ClusterTime),
}

/// The reply to a message that has left its mailbox, or to a call of a singleton.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reply {
    pub(super) actor: ActorId,
    pub(super) once: Option<Arc<str>>,
    pub(super) content: LetterContent,
    pub(super) until: ClusterTime,
}

/// The content of a `Reply`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LetterContent {
    /// The singleton with this fencing token has taken the call, and has not answered yet.
    Owed(Fence),
    /// The actor has replied, or the message has failed.
    Done(TurnResult),
    /// The call of a singleton is still in the mailbox. Since version 12.
    Waiting,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Timer {
    /// The timer sends this message at this time.
    Set(ClusterTime, Bytes),
    /// The message is in the mailbox, where the actor can still cancel it.
    Fired(MessageId),
}

/// A record that waits for a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DueRecord {
    Reply(MessageId),
    Mailbox(ActorId),
    Timer(ActorId, Arc<str>),
    FailedStart(SetId),
}

impl Actors {
    pub(super) fn set_state(&mut self, actor: &ActorId, state: ActorState) {
        if self.states.insert(actor, state).is_none() {
            self.count(&actor.kind, |counts| counts.actors += 1);
        }
    }

    pub(super) fn take_state(&mut self, actor: &ActorId) {
        if self.states.remove(actor).is_some() {
            self.count(&actor.kind, |counts| counts.actors -= 1);
        }
    }

    pub(super) fn add_letter(&mut self, actor: &ActorId, position: MessageId, letter: Letter) {
        // The index has the id of the letter, which `id_at` finds for its position.
        self.once.extend(letter.message.once.clone().map(|once| ((actor.clone(), once), self.notes.id_at(position))));
        self.letters.insert(&(actor.clone(), position), letter);
        self.count(&actor.kind, |counts| counts.waiting += 1);
    }

    pub(super) fn take_letter(&mut self, actor: &ActorId, position: MessageId) -> Option<Letter> {
        let letter = self.letters.remove(&(actor.clone(), position))?;
        self.notes.take(self.notes.id_at(position));
        if let Some(once) = letter.message.once.clone() {
            self.once.remove(&(actor.clone(), once));
        }
        self.count(&actor.kind, |counts| counts.waiting -= 1);
        Some(letter)
    }

    /// Adds or replaces a mailbox. An empty one is removed.
    pub(super) fn set_mailbox(&mut self, actor: &ActorId, mailbox: Mailbox) {
        let new_phase = (mailbox.len > 0).then_some(mailbox.phase);
        let old =
            if new_phase.is_some() { self.mailboxes.insert(actor, mailbox) } else { self.mailboxes.remove(actor) };
        if new_phase.is_some() && mailbox.failures >= MAX_TRIES {
            self.failing.insert(actor.clone());
        } else {
            self.failing.remove(actor);
        }
        let ready_key = |stamp| (actor.kind.clone(), actor.shard(), stamp);
        match old.map(|old| old.phase) {
            old if old == new_phase => return,
            Some(MailboxPhase::Ready(stamp)) => drop(self.ready.remove(&ready_key(stamp))),
            Some(MailboxPhase::Paused(until)) => {
                drop(self.deadlines.remove(&(until, DueRecord::Mailbox(actor.clone()))))
            }
            None => {}
        }
        match new_phase {
            Some(MailboxPhase::Ready(stamp)) => drop(self.ready.insert(ready_key(stamp), actor.key.clone())),
            Some(MailboxPhase::Paused(until)) => {
                drop(self.deadlines.insert((until, DueRecord::Mailbox(actor.clone()))))
            }
            None => {}
        }
    }

    pub(super) fn add_reply(&mut self, id: MessageId, reply: Reply) {
        self.once.extend(reply.once.clone().map(|once| ((reply.actor.clone(), once), id)));
        self.deadlines.extend((reply.until != ClusterTime::NEVER).then_some((reply.until, DueRecord::Reply(id))));
        self.replies.insert(&id, reply);
    }

    /// Changes the time at which a reply expires.
    pub(super) fn keep_reply(&mut self, id: MessageId, until: ClusterTime) {
        if let Some(reply) = self.replies.get(&id).cloned() {
            self.deadlines.remove(&(reply.until, DueRecord::Reply(id)));
            self.add_reply(id, Reply { until, ..reply });
        }
    }

    pub(super) fn take_reply(&mut self, id: MessageId) -> Option<Reply> {
        let reply = self.replies.remove(&id)?;
        if let Some(once) = reply.once.clone() {
            self.once.remove(&(reply.actor.clone(), once));
            self.methods.remove(&id);
        }
        self.deadlines.remove(&(reply.until, DueRecord::Reply(id)));
        Some(reply)
    }

    pub(super) fn add_timer(&mut self, actor: &ActorId, name: &Arc<str>, timer: Timer) {
        if let Timer::Set(time, _) = timer {
            self.deadlines.insert((time, DueRecord::Timer(actor.clone(), name.clone())));
        }
        self.timers.insert(&(actor.clone(), name.clone()), timer);
        self.count(&actor.kind, |counts| counts.timers += 1);
    }

    pub(super) fn take_timer(&mut self, actor: &ActorId, name: &Arc<str>) -> Option<Timer> {
        let timer = self.timers.remove(&(actor.clone(), name.clone()))?;
        if let Timer::Set(time, _) = timer {
            self.deadlines.remove(&(time, DueRecord::Timer(actor.clone(), name.clone())));
        }
        self.count(&actor.kind, |counts| counts.timers -= 1);
        Some(timer)
    }

    pub(super) fn add_dead(&mut self, kind: &SetId, letter: DeadLetter) {
        self.dead.insert(&(kind.clone(), letter.id), letter);
        self.count(kind, |counts| counts.dead += 1);
    }

    pub(super) fn take_dead(&mut self, kind: &SetId, id: MessageId) -> Option<DeadLetter> {
        self.dead.remove(&(kind.clone(), id)).inspect(|_| self.count(kind, |counts| counts.dead -= 1))
    }

    fn count(&mut self, kind: &SetId, change: impl FnOnce(&mut ActorCounts)) {
        let counts = match self.counts.get_mut(kind) {
            Some(counts) => counts,
            None => self.counts.entry(kind.clone()).or_default(),
        };
        change(counts);
        if *counts == ActorCounts::default() {
            self.counts.remove(kind);
        }
    }

    /// Returns the letters of an actor with their positions, oldest first.
    pub(super) fn letters_of<'a>(&'a self, actor: &'a ActorId) -> impl Iterator<Item = (MessageId, &'a Letter)> {
        let rest = self.letters.range((actor.clone(), MessageId(0))..);
        rest.map_while(move |((owner, id), letter)| (owner == actor).then_some((*id, letter)))
    }

    /// Returns the timers of an actor, by name.
    pub(super) fn timers_of<'a>(&'a self, actor: &'a ActorId) -> impl Iterator<Item = (&'a Arc<str>, &'a Timer)> {
        let rest = self.timers.range((actor.clone(), Arc::default())..);
        rest.map_while(move |((owner, name), timer)| (owner == actor).then_some((name, timer)))
    }

    /// Returns the number of letters of an actor.
    pub(super) fn waiting(&self, actor: &ActorId) -> u32 {
        self.mailboxes.get(actor).map_or(0, |mailbox| mailbox.len)
    }

    /// Returns the size of all records, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        // Three groups: the records about hosts, the data that stays until it is deleted, and the messages in transit.
        let of_hosts = self.holdovers.turns.bytes() + self.failed_starts.bytes();
        let lasting = self.states.bytes() + self.timers.bytes() + self.dead.bytes() + self.waits.rows.bytes();
        of_hosts + lasting + self.transient_bytes()
    }

    /// Returns the size of the mailboxes and replies, in bytes.
    pub(super) fn transient_bytes(&self) -> u64 {
        let replies = self.replies.bytes() + self.methods.bytes();
        self.letters.bytes() + self.mailboxes.bytes() + replies + self.notes.rows.bytes()
    }

    /// Returns the hash of all records.
    pub(crate) fn digest(&self) -> u64 {
        self.lasting_digest().wrapping_add(self.holdovers.turns.digest())
    }

    /// Returns the hash of all records except the holdovers, which a restore from a backup gives to new sessions.
    pub(crate) fn lasting_digest(&self) -> u64 {
        let Self { states, letters, mailboxes, replies, timers, dead, .. } = self;
        [states.digest(), letters.digest(), mailboxes.digest(), replies.digest(), timers.digest(), dead.digest()]
            .into_iter()
            .chain([
                self.notes.rows.digest(),
                self.waits.rows.digest(),
                self.failed_starts.digest(),
                self.methods.digest(),
            ])
            .fold(0, u64::wrapping_add)
    }
}

// Counts the records against the quotas of prefixes. `index` is the position of a prefix among those with a quota.
impl Charged for Actors {
    fn count_prefixes(&mut self, prefixes: &PrefixBytes) {
        let Self { states, letters, mailboxes, replies, timers, dead, waits, failed_starts, .. } = self;
        let tables: [&mut dyn Charged; 8] =
            [states, letters, mailboxes, replies, timers, dead, &mut waits.rows, failed_starts];
        for table in tables {
            table.count_prefixes(prefixes);
        }
    }

    fn taken_by(&self, index: usize) -> u64 {
        let Self { states, letters, mailboxes, replies, timers, dead, waits, failed_starts, .. } = self;
        let tables: [&dyn Charged; 8] = [states, letters, mailboxes, replies, timers, dead, &waits.rows, failed_starts];
        tables.iter().map(|table| table.taken_by(index)).sum()
    }
}

impl Letter {
    /// Returns a letter whose sender waits for no reply.
    pub(super) fn one_way(body: Bytes) -> Self {
        Self { message: NewMessage { body, is_call: false, once: None, keep: Duration::ZERO }, timer: None }
    }
}

/// Returns the size that a record of this actor counts for, if its content has this many bytes.
pub(super) fn weight(actor: &ActorId, content: usize) -> u64 {
    RECORD_BYTES + (actor.size() + content) as u64
}

impl Row for ActorState {
    type Key = ActorId;

    const TAG: Tag = Tag::ActorState;

    fn weight(&self, actor: &ActorId) -> u64 {
        weight(actor, self.value.len())
    }

    fn name<'a>(&'a self, actor: &'a Self::Key) -> Option<&'a str> {
        Some(&actor.kind.name)
    }
}

impl Row for Letter {
    type Key = (ActorId, MessageId);

    const TAG: Tag = Tag::Letter;

    fn weight(&self, (actor, _): &Self::Key) -> u64 {
        weight(actor, self.message.size())
    }

    fn name<'a>(&'a self, (actor, _): &'a Self::Key) -> Option<&'a str> {
        Some(&actor.kind.name)
    }
}

impl Row for Mailbox {
    type Key = ActorId;

    const TAG: Tag = Tag::Mailbox;

    fn weight(&self, _: &ActorId) -> u64 {
        RECORD_BYTES
    }

    fn name<'a>(&'a self, actor: &'a Self::Key) -> Option<&'a str> {
        Some(&actor.kind.name)
    }
}

impl Row for Reply {
    type Key = MessageId;

    const TAG: Tag = Tag::ActorReply;

    fn weight(&self, _: &MessageId) -> u64 {
        let result = if let LetterContent::Done(result) = &self.content { result_size(result) } else { 0 };
        weight(&self.actor, result + self.once.as_deref().map_or(0, str::len))
    }

    fn name<'a>(&'a self, _: &'a Self::Key) -> Option<&'a str> {
        Some(&self.actor.kind.name)
    }
}

impl Row for Timer {
    type Key = (ActorId, Arc<str>);

    const TAG: Tag = Tag::Timer;

    fn weight(&self, (actor, name): &Self::Key) -> u64 {
        weight(actor, name.len() + if let Self::Set(_, body) = self { body.len() } else { 0 })
    }

    fn name<'a>(&'a self, (actor, _): &'a Self::Key) -> Option<&'a str> {
        Some(&actor.kind.name)
    }
}

impl Row for DeadLetter {
    type Key = (SetId, MessageId);

    const TAG: Tag = Tag::DeadLetter;

    fn weight(&self, (kind, _): &Self::Key) -> u64 {
        RECORD_BYTES + (kind.name.len() + self.key.len() + self.body.len() + self.failure.size()) as u64
    }

    fn name<'a>(&'a self, (kind, _): &'a Self::Key) -> Option<&'a str> {
        Some(&kind.name)
    }
}
