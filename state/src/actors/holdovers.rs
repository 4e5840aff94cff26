//! Holdovers: turns that go on at their host after it has released their shard.
//!
//! So the other actors of a shard move at once, and a long turn neither delays them nor runs again.
//!
//! # Invariants
//!
//! * No host gets a batch of an actor that has a holdover (H11 in `docs/internals/rules.md`).
//! * A holdover begins with the release, in one step. It ends with the report of its batch, or with its session.
//! * A host that releases a shard is alive, so its takeovers there do not count against their messages (H7).

use std::sync::Arc;

use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use super::ActorId;
use super::mailbox::stamp;
use super::records::{Actors, Mailbox, MailboxPhase, weight};
use crate::digest::Tag;
use crate::mutants::{Bug, is_on};
use crate::table::{Row, Table};
use crate::types::{ClusterTime, Fence, Revision, SessionId};
use crate::{ClusterChange, ShardAction, ShardOperation, State, Step};

/// All holdovers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holdovers {
    pub(super) turns: Table<Holdover>,
    by_session: OrdSet<(SessionId, Option<ActorId>)>,
}

/// The batch that a former holder still runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holdover {
    pub(super) session: SessionId,
    pub(super) fence: Fence,
    pub(super) stamp: Revision,
    /// The version of the host's code.
    pub(super) version: u32,
    /// The time of the release.
    pub(super) since: ClusterTime,
}

impl State {
    /// Ends the live grant of `host` for the shard of `actor`, and makes holdovers of its running batches.
    pub(super) fn release_shard(
        &mut self,
        actor: &ActorId,
        host: Holdover,
        running: &[(Arc<str>, Revision)],
        changes: &mut Vec<ClusterChange>,
    ) -> bool {
        for (key, stamp) in running {
            let busy = ActorId { kind: actor.kind.clone(), key: key.clone() };
            if busy.check().is_ok() && busy.shard() == actor.shard() {
                self.actors.holdovers.add(&busy, Holdover { stamp: *stamp, ..host });
                self.actors.forget_takeover(&busy, host.fence);
            }
        }
        let action = ShardAction::Release(vec![host.fence]);
        self.change_shards(&ShardOperation { set: actor.kind.clone(), session: host.session, action }, changes).is_ok()
    }
}

impl Actors {
    /// Gives the actors that an ended session has held over to the holders of their shards.
    pub(crate) fn end_session(&mut self, session: SessionId, step: &mut Step<'_>) {
        while let Some((actor, _)) = self.holdovers.take_one_of(session) {
            self.offer_again(&actor, step);
        }
    }

    /// Gives a ready mailbox a new stamp, because the new holder has passed the old one.
    pub(super) fn offer_again(&mut self, actor: &ActorId, step: &mut Step<'_>) {
        if let Some(&mailbox @ Mailbox { phase: MailboxPhase::Ready(_), .. }) = self.mailboxes.get(actor) {
            self.set_mailbox(actor, Mailbox { phase: stamp(actor, step), ..mailbox });
        }
    }

    fn forget_takeover(&mut self, actor: &ActorId, fence: Fence) {
        if let Some(&mailbox @ Mailbox { takeovers: (count @ 1.., last), .. }) = self.mailboxes.get(actor)
            && last == fence
            && !is_on(Bug::BlamesOrderlyHosts)
        {
            self.set_mailbox(actor, Mailbox { takeovers: (count - 1, Fence(0)), ..mailbox });
        }
    }
}

impl Holdovers {
    /// Adds a holdover, unless the actor has one.
    pub(super) fn add(&mut self, actor: &ActorId, holdover: Holdover) {
        if !self.turns.contains_key(actor) {
            self.by_session.insert((holdover.session, Some(actor.clone())));
            self.turns.insert(actor, holdover);
        }
    }

    pub(super) fn take(&mut self, actor: &ActorId) -> Option<Holdover> {
        self.turns.remove(actor).inspect(|taken| drop(self.by_session.remove(&(taken.session, Some(actor.clone())))))
    }

    /// Gives the holdovers of a session to its successor in a restored cluster.
    pub(crate) fn transfer(&mut self, from: SessionId, to: SessionId) {
        while let Some((actor, holdover)) = self.take_one_of(from) {
            self.add(&actor, Holdover { session: to, ..holdover });
        }
    }

    fn take_one_of(&mut self, session: SessionId) -> Option<(ActorId, Holdover)> {
        // `None` sorts before all actors.
        let actor = self.by_session.get_next(&(session, None)).filter(|(of, _)| *of == session)?.1.clone()?;
        self.take(&actor).map(|holdover| (actor, holdover))
    }
}

impl Row for Holdover {
    type Key = ActorId;

    const TAG: Tag = Tag::Holdover;

    fn weight(&self, actor: &ActorId) -> u64 {
        weight(actor, 0)
    }
}
