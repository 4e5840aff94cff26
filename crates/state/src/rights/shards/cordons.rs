//! Cordons: a member whose node shuts down keeps its shards while its tasks finish, but takes no further ones.
//!
//! The exception is a set in which all members are cordoned. Their tasks may still call the actors of a member that has
//! left, so the free shards go to them. These later grants are revoked again when another member joins.
//!
//! # Invariants
//!
//! * Only a member that is not draining has a cordon.

use serde::{Deserialize, Serialize};

use super::{SetId, ShardGrant, ShardSet, Shards};
use crate::digest::Tag;
use crate::table::Row;
use crate::types::{Fence, SessionId};
use crate::{Refused, Step};

/// The cordon of a member: the grants that it had before have fencing tokens up to this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cordon(pub(super) Fence);

impl Shards {
    /// Cordons a member, unless it has a cordon already. Returns that cordon.
    pub(super) fn cordon(&mut self, id: &SetId, session: SessionId, step: &mut Step<'_>) -> Result<Cordon, Refused> {
        self.member(id, session).ok_or(Refused::NotFound)?;
        let cordon = self.cordon_of(id, session).unwrap_or_else(|| Cordon(Fence::from(*step.revision)));
        self.cordons.insert(&(id.clone(), session), cordon);
        self.change(id, session, step, |_| {}).map(|()| cordon)
    }

    pub(super) fn cordon_of(&self, id: &SetId, session: SessionId) -> Option<Cordon> {
        self.cordons.get(&(id.clone(), session)).copied()
    }

    /// Returns a set as most clients see it, with one grant for each shard. A cordoned member is shown as draining.
    pub(super) fn view(&self, id: &SetId) -> ShardSet {
        let mut set = self.without_later_grants(id);
        for member in &mut set.members {
            member.is_draining |= self.cordon_of(id, member.session).is_some();
        }
        set
    }

    /// Adds a cordon from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(crate) fn restore_cordon(&mut self, id: SetId, session: SessionId, cordon: Cordon) -> bool {
        self.member(&id, session).is_some_and(|member| !member.is_draining)
            && self.cordons.insert(&(id, session), cordon).is_none()
    }
}

impl Cordon {
    /// Returns true if the member had this grant before the cordon.
    pub(super) fn covers(self, grant: &ShardGrant) -> bool {
        grant.fence <= self.0
    }
}

impl Row for Cordon {
    type Key = (SetId, SessionId);

    const TAG: Tag = Tag::Cordon;

    /// A cordon cannot be refused for lack of space, so its size is included in the size of its member.
    fn weight(&self, _: &(SetId, SessionId)) -> u64 {
        0
    }
}
