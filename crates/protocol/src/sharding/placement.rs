//! The holders of the shards, as a sender knows them.
//!
//! The key of a sharded actor determines its shard, and the replicated state says which node holds that shard. To send
//! a message to the actor `cart-7`, a sender looks up the host here, in a table that it has built from the state.
//!
//! A shard is *moving* while it has a revoked grant. Usually it then has a later grant as well. The holder of the
//! revoked one is a *former holder*, which must *vacate* a key before the key's messages go to the later holder.
//!
//! If there is no later grant, because no other host is left, the revoked holder takes no new work, with one exception.
//! Suppose that one of its actors is still handling a message, and calls another actor of the same shard. If that call
//! had to wait for the move, the move would in turn wait for the caller. So such calls are still sent. They are
//! recognised by their *depth*, the number of handlers that wait for a call, which is zero outside of any handler.

use std::collections::{BTreeMap, BTreeSet};

use super::message::Endpoint;
use crate::sorting::OrderBy as _;
use crate::types::{Fence, SessionId};
use tenure_state::{ShardSet, shard_of};

/// The holders of the shards of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardPlacement {
    /// The holder of each shard's newest grant. Empty if the kind has no host.
    holders: Vec<Option<ShardOwner>>,
    /// The former holders of the shards that have several grants, oldest first.
    former: BTreeMap<usize, Vec<ShardOwner>>,
    /// All hosts that have a shard, including those that are giving it up.
    pub(super) hosts: BTreeSet<Endpoint>,
    /// The version of the message type at the hosts that get the shards, if there are any.
    pub(super) version: Option<u32>,
}

/// The holder of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ShardOwner {
    pub(super) host: Endpoint,
    pub(super) fence: Fence,
    /// True if its grant is revoked.
    is_revoked: bool,
}

impl ShardPlacement {
    /// Builds the table from the replicated set of shards. `host_of` returns the address of the set's member with a
    /// given session, if it has one.
    #[must_use]
    pub fn of(set: &ShardSet, host_of: impl Fn(SessionId) -> Option<Endpoint>) -> Self {
        let mut placement = Self { holders: vec![None; set.count as usize], version: set.version(), ..Self::default() };
        let mut grants = Vec::from_iter(set.grants().filter(|(_, grant)| grant.shard < set.count));
        grants.order_by_key(|(_, grant)| grant.fence);
        // A holder without an address cannot be asked to vacate, so its shard is of no use until that grant ends.
        let mut unreachable = BTreeSet::new();
        for (member, grant) in grants {
            let (shard, host) = (grant.shard as usize, host_of(member.session));
            placement.hosts.extend(host);
            unreachable.extend(host.is_none().then_some(shard));
            let holder = host.map(|host| ShardOwner { host, fence: grant.fence, is_revoked: grant.is_revoked });
            let holder = holder.filter(|_| !unreachable.contains(&shard));
            if let Some(former) = std::mem::replace(&mut placement.holders[shard], holder) {
                placement.former.entry(shard).or_default().push(former);
            }
        }
        placement
    }

    /// Returns the holder to which a batch of messages for this key may be sent, once the former holders have vacated
    /// the key. A revoked holder takes a batch only if its depth is above zero.
    pub(super) fn holder(&self, key: &str, depth: u8) -> Option<ShardOwner> {
        self.holders.get(self.shard(key))?.filter(|holder| !holder.is_revoked || depth > 0)
    }

    /// Returns the next former holder that must vacate this key. `vacated` is the last one that has done so.
    pub(super) fn former_holder(&self, key: &str, vacated: Option<(Endpoint, Fence)>) -> Option<ShardOwner> {
        let former = self.former.get(&self.shard(key))?;
        let last = former.iter().position(|holder| Some((holder.host, holder.fence)) == vacated);
        former.get(last.map_or(0, |last| last + 1)).copied()
    }

    pub(super) fn has_former_holders(&self) -> bool {
        !self.former.is_empty()
    }

    /// Returns true if a holder of this key's shard is giving it up.
    pub(super) fn is_moving(&self, key: &str) -> bool {
        let shard = self.shard(key);
        self.former.contains_key(&shard) || self.holders.get(shard).copied().flatten().is_some_and(|it| it.is_revoked)
    }

    fn shard(&self, key: &str) -> usize {
        shard_of(key.as_bytes(), self.holders.len() as u32) as usize
    }

    pub(super) fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }
}
