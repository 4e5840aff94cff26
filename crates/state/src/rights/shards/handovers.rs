//! Handovers: revoked grants whose shards already have their next holder, so that sharded actors move key by key.
//!
//! A shard normally moves when all its work has stopped. The actors of a busy shard may never all be idle at the same
//! time, because their handlers wait for calls to each other. So their host *hands the grant over*: the state grants the
//! shard to the next member immediately, and the earlier grant stays valid until its holder releases it.
//!
//! The state does not know the keys. The senders keep the holders apart: they send a key to the later holder only after
//! the earlier one has given that key up (H20 in `docs/internals/rules.md`).
//!
//! # Invariants
//!
//! * Only a live, revoked grant is handed over. All grants of a shard but the newest are handed over (H1).
//! * Only [`ShardQuery::Grants`](super::ShardQuery::Grants) and the later holder's own holding show a later grant. So a
//!   sender that does not know about handovers cannot address that grant before the earlier one has ended.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{SetId, SetPurpose, ShardSet, Shards};
use crate::digest::Tag;
use crate::sorting::CollectTree as _;
use crate::table::Row;
use crate::types::{Fence, SessionId};
use crate::{Refused, Step};

/// The grants of one set that are handed over. It is never empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Handovers(BTreeSet<Fence>);

impl Shards {
    /// Hands over each of these grants that the session holds and that is revoked.
    pub(super) fn hand_over(
        &mut self,
        id: &SetId,
        session: SessionId,
        fences: &[Fence],
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        if id.purpose != SetPurpose::Application {
            return Err(Refused::Invalid(format!("the shards of {id} cannot be handed over")));
        }
        let fences: BTreeSet<_> = fences.iter().collect_tree();
        let grants = &self.member(id, session).ok_or(Refused::NotFound)?.holding.grants;
        let mut handovers = self.handovers.get(id).cloned().unwrap_or_default();
        handovers.0.extend(grants.iter().filter(|it| it.is_revoked && fences.contains(&it.fence)).map(|it| it.fence));
        self.store_handovers(id, handovers);
        self.change(id, session, step, |_| {})
    }

    /// Removes the grants that have ended, after a change of a set. Returns the others.
    pub(super) fn live_handovers(&mut self, id: &SetId, set: &ShardSet) -> BTreeSet<Fence> {
        let Some(Handovers(known)) = self.handovers.remove(id) else { return BTreeSet::new() };
        let live: BTreeSet<_> = set.revoked().filter(|fence| known.contains(fence)).collect_tree();
        self.store_handovers(id, Handovers(live.clone()));
        live
    }

    /// Returns a copy of a set with only the oldest grant of each shard.
    pub(super) fn without_later_grants(&self, id: &SetId) -> ShardSet {
        let mut set = self.copy(id);
        if self.handovers.contains_key(id) {
            let mut oldest = BTreeMap::new();
            for (_, grant) in set.grants() {
                let fence = oldest.entry(grant.shard).or_insert(grant.fence);
                *fence = grant.fence.min(*fence);
            }
            for member in &mut set.members {
                member.holding.grants.retain(|grant| oldest[&grant.shard] == grant.fence);
            }
        }
        set
    }

    /// Adds the handovers of a set from a snapshot image. Returns false if they are invalid or a duplicate.
    pub(crate) fn restore_handovers(&mut self, id: &SetId, handovers: Handovers) -> bool {
        let revoked = self.sets.get(id).into_iter().flat_map(|set| set.revoked());
        !handovers.0.is_empty()
            && revoked.filter(|fence| handovers.0.contains(fence)).count() == handovers.0.len()
            && self.handovers.insert(id, handovers).is_none()
    }

    fn store_handovers(&mut self, id: &SetId, handovers: Handovers) {
        if !handovers.0.is_empty() {
            self.handovers.insert(id, handovers);
        }
    }
}

impl Row for Handovers {
    type Key = SetId;

    const TAG: Tag = Tag::Handovers;

    /// A handover cannot be refused for lack of space. Their number is bounded by the number of shards, which do count.
    fn weight(&self, _: &SetId) -> u64 {
        0
    }
}

/// The most grants that one shard has at a time. It needs more than two only if it moves again during a handover.
pub(super) const GRANTS_MAX: usize = 8;
