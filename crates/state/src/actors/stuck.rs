//! Stuck actors: mailboxes that wait for newer code or fail again and again, singletons that do not start, and
//! sharded actors whose hosts report no progress.
//!
//! Suppose that a deployment is rolled back after the new code has stored an actor's state. No host can read that
//! state, so the actor's messages wait, although no process has failed. `stuck_actors` finds such cases for the list of
//! problems. The state can see this for durable actors. For singletons and sharded actors, it relies on reports from
//! their hosts, and stores both sorts of report as a `FailedStart`. A *kind* is an actor type.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::ActorId;
use super::bounds::{RECORD_BYTES, shortened};
use super::records::{Actors, DueRecord};
use crate::bounds::MAX_PAGE;
use crate::digest::Tag;
use crate::table::Row;
use crate::types::{ClusterTime, Revision, SessionId};
use crate::{KindSettings, Refused, SetId, SetPurpose, State};

/// One actor of a kind, or a singleton, that makes no progress although it has hosts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StuckActor {
    /// The actor.
    pub actor: ActorId,
    /// The reason.
    pub cause: StuckCause,
}

/// The reason why an actor makes no progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum StuckCause {
    /// Its state has a version that no host can read.
    NewerState {
        /// The version of the state.
        stored: u32,
        /// The highest version of a host.
        hosted: u32,
    },
    /// Its first message has failed this many times, and is still tried again. The text names an exceeded limit.
    Failing(u32, Option<String>),
    /// Its shard has moved long ago, and its turn at the former host with this session has not ended.
    HeldOver(SessionId),
    /// The singleton has not started, for this reason.
    NotStarted(String),
    /// The host of a sharded actor has reported this trouble.
    Reported(String),
    /// A process uses a kind of sharded actor with other settings than its hosts.
    Mismatch {
        /// The settings of that process.
        reported: KindSettings,
        /// The version of the hosts.
        version: u32,
        /// Their number of shards.
        shards: u32,
    },
}

/// The last report that a singleton has not started, or that a sharded actor is stuck. It expires, because the
/// application may have dropped the actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailedStart {
    why: String,
    until: ClusterTime,
}

impl State {
    /// Records a host's report that a singleton has not started, or that a sharded actor is stuck. `set` is the set of
    /// shards that stands for the singleton or the kind. If `failure` is `None`, the earlier report is removed.
    pub(super) fn note_start(&mut self, set: &SetId, failure: Option<&str>) -> Result<(), Refused> {
        // Sharded actors run on an ordinary set of shards, whose purpose is `Application`.
        let is_sharded = set.purpose == SetPurpose::Application && self.rules().reports_stuck_sharded_actors();
        if !(is_sharded || set.purpose == SetPurpose::Singleton) || !self.rights.shards.sets().contains_key(set) {
            return Err(Refused::NotFound);
        }
        let why = failure.map(shortened);
        self.actors.set_failed_start(set, why.map(|why| FailedStart { why, until: self.time + FAILED_START_KEEP }));
        Ok(())
    }

    /// Returns the stuck actors of the singletons and kinds with this prefix, at most one for each, and the
    /// mismatched settings of sharded actors. A kind that has
    /// waiting messages but no stuck actor yields `None`, so that the caller can limit the number of kinds that it
    /// visits.
    pub(crate) fn stuck_actors(&self, prefix: &str) -> impl Iterator<Item = Option<StuckActor>> {
        // First come the reports from the hosts of singletons and sharded actors. They name no key.
        // `reports` lists the entries of `failed_starts` for one purpose. They are sorted by purpose, then by name.
        let reports = move |purpose, cause: fn(String) -> StuckCause| {
            let later = self.actors.failed_starts.range(SetId::new(purpose, prefix)..);
            later.take_while(move |(set, _)| set.purpose == purpose && set.name.starts_with(prefix)).map(
                move |(set, it)| {
                    Some(StuckActor {
                        actor: ActorId { kind: set.clone(), key: "".into() },
                        cause: cause(it.why.clone()),
                    })
                },
            )
        };
        let reported = reports(SetPurpose::Singleton, StuckCause::NotStarted)
            .chain(reports(SetPurpose::Application, StuckCause::Reported))
            .chain(self.rights.shards.mismatches(prefix, self.time));

        // Then each kind of durable actor with waiting messages is checked for the three other causes.
        let kinds = self.actors.counts.range(SetId::new(SetPurpose::Actors, prefix)..);
        let busy = kinds.take_while(move |(kind, _)| kind.name.starts_with(prefix)).filter(|(_, it)| it.waiting > 0);
        reported.chain(busy.map(|(kind, _)| {
            self.waiting_for_code(kind).or_else(|| self.long_holdover(kind)).or_else(|| self.actors.failing_in(kind))
        }))
    }

    /// Returns an actor of this kind whose turn still runs on a former host, long after that host released the shard.
    fn long_holdover(&self, kind: &SetId) -> Option<StuckActor> {
        let later = self.actors.holdovers.turns.range(ActorId::durable(kind.name.clone(), "")..);
        let mut own = later.take_while(|(actor, _)| actor.kind == *kind).take(MAX_PAGE);
        let (actor, held) = own.find(|(_, held)| held.since + HOLDOVER_MAX <= self.time)?;
        Some(StuckActor { actor: actor.clone(), cause: StuckCause::HeldOver(held.session) })
    }

    /// Returns an actor of this kind whose state is too new for all hosts. It checks only the oldest ready mailboxes of
    /// each shard. A mailbox that is handled gets a new stamp and moves to the back, so a stuck one stays at the front.
    fn waiting_for_code(&self, kind: &SetId) -> Option<StuckActor> {
        let set = self.rights.shards.sets().get(kind)?;
        // Each host declares the version of its code, and can read states up to that version.
        let hosted = set.members.iter().map(|member| member.version).max()?;
        // `ready` has the keys of the actors with messages to handle, sorted by kind, shard and stamp.
        let oldest = |shard| {
            let start = |shard| (kind.clone(), shard, Revision(0));
            self.actors.ready.range(start(shard)..start(shard + 1)).take(OLDEST_VISITED)
        };
        (0..set.count).flat_map(oldest).find_map(|(_, key)| {
            let actor = ActorId { kind: kind.clone(), key: key.clone() };
            let stored = self.actors.states.get(&actor)?.version;
            // The actor is not stuck if its first message (*letter*) is a call. A call does not wait for newer code: it
            // fails, and its caller gets the failure.
            // `letters_of` yields each letter after its position in the mailbox.
            let needs_newer_host = stored > hosted && !self.actors.letters_of(&actor).next()?.1.message.is_call;
            (needs_newer_host && !self.actors.holdovers.turns.contains_key(&actor))
                .then_some(StuckActor { actor, cause: StuckCause::NewerState { stored, hosted } })
        })
    }
}

impl Actors {
    /// Replaces or removes the report about a singleton or a kind of sharded actor, and the deadline for its expiry.
    pub(super) fn set_failed_start(&mut self, set: &SetId, report: Option<FailedStart>) {
        if let Some(old) = self.failed_starts.remove(set) {
            self.deadlines.remove(&(old.until, DueRecord::FailedStart(set.clone())));
        }
        if let Some(new) = report {
            self.deadlines.insert((new.until, DueRecord::FailedStart(set.clone())));
            self.failed_starts.insert(set, new);
        }
    }

    /// Returns an actor of this kind whose first message keeps failing. `letters_of` lists the messages of a mailbox.
    fn failing_in(&self, kind: &SetId) -> Option<StuckActor> {
        let actor = self.failing.get_next(&ActorId::durable(kind.name.clone(), "")).filter(|it| it.kind == *kind)?;
        let (first_position, _) = self.letters_of(actor).next()?;
        let first_id = self.notes.id_at(first_position);
        // A *note* has further facts about a message. If the cluster has refused the message's last turn for exceeding
        // a limit, the note has the reason.
        let refusal = self.notes.rows.get(&first_id).and_then(|note| note.refusal.clone());
        Some(StuckActor { actor: actor.clone(), cause: StuckCause::Failing(self.mailboxes[actor].failures, refusal) })
    }
}

impl Row for FailedStart {
    type Key = SetId;

    const TAG: Tag = Tag::FailedStart;

    fn weight(&self, set: &SetId) -> u64 {
        RECORD_BYTES + (set.name.len() + self.why.len()) as u64
    }

    fn name<'a>(&'a self, set: &'a Self::Key) -> Option<&'a str> {
        Some(&set.name)
    }
}

/// The time for which a failed start is shown. Hosts report it again at least twice as often.
pub const FAILED_START_KEEP: Duration = Duration::from_mins(1);

/// The time after which a holdover, a turn that continues on its former host, is shown as stuck. This can happen
/// although turns have a time limit, because that limit cannot end a turn that blocks its thread.
const HOLDOVER_MAX: Duration = Duration::from_mins(1);

/// The number of the oldest ready mailboxes that are checked in each shard. One would not be enough, because a few of
/// them may be old only because their turns are long.
const OLDEST_VISITED: usize = 4;
