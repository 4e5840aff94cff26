//! Holdovers: turns of durable actors that continue on their host after it has released their shard.
//!
//! Suppose that a shard must move from host A to host B while one of its actors is in a turn that takes a minute. If A
//! waited for that turn, all other actors of the shard would wait, too. If A aborted it, B would have to run it again.
//! Instead, A releases the shard immediately, and names the actors that are still busy. Each of them gets a
//! **holdover**: A may still report its turn, and B gets no messages for that actor until then.
//!
//! A *batch* consists of the first messages of a mailbox, which a host fetches together. Its *stamp* is the revision at
//! which the mailbox became ready, and identifies the batch in the host's report.
//!
//! # Invariants
//!
//! * No host gets a batch of an actor that has a holdover (H11 in `docs/internals/rules.md`).
//! * A holdover begins in the same step as the release. It ends when the former host reports the batch, or when that
//!   host's session ends.
//! * A message fails after several hosts have taken it over and died. A host that releases a shard is alive, so its
//!   takeover is not counted.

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
    /// An index of `turns` by the session of the former host. The actor is always `Some`; `None` only serves as the
    /// lower bound of a search.
    by_session: OrdSet<(SessionId, Option<ActorId>)>,
}

/// A batch that is still running on the former holder of its actor's shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holdover {
    /// The session of the former holder.
    pub(super) session: SessionId,
    /// The fencing token under which it held the shard.
    pub(super) fence: Fence,
    /// The stamp of the batch.
    pub(super) stamp: Revision,
    /// The version of the host's code.
    pub(super) version: u32,
    /// The time of the release.
    pub(super) since: ClusterTime,
}

impl State {
    /// Releases the shard of `actor`, and records a holdover for each `running` batch, given by its actor's key and its
    /// stamp. `host` is the template for these holdovers: it describes the releasing host and its grant, and only its
    /// stamp is replaced. Returns false if the release is refused.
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
    /// Ends the holdovers of a session that has ended, so that the present holders of the shards get their messages.
    pub(crate) fn end_session(&mut self, session: SessionId, step: &mut Step<'_>) {
        while let Some((actor, _)) = self.holdovers.take_any_of_session(session) {
            self.renew_stamp(&actor, step);
        }
    }

    /// Gives a ready mailbox a new stamp. A host fetches only batches with newer stamps than those that it has seen, so
    /// the new holder of the shard would never fetch the mailbox under its old stamp.
    pub(super) fn renew_stamp(&mut self, actor: &ActorId, step: &mut Step<'_>) {
        if let Some(&mailbox @ Mailbox { phase: MailboxPhase::Ready(_), .. }) = self.mailboxes.get(actor) {
            self.set_mailbox(actor, Mailbox { phase: stamp(actor, step), ..mailbox });
        }
    }

    /// Takes back the last counted takeover of an actor's first message, if the host with this fencing token made it.
    ///
    /// A mailbox counts how many hosts have taken over its first message from an earlier host, to detect a message that
    /// crashes its hosts. This host has released the shard in an orderly way, so the message did not crash it.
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
        while let Some((actor, holdover)) = self.take_any_of_session(from) {
            self.add(&actor, Holdover { session: to, ..holdover });
        }
    }

    /// Removes and returns any one holdover of a session.
    fn take_any_of_session(&mut self, session: SessionId) -> Option<(ActorId, Holdover)> {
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
