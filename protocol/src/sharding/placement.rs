//! The holders of the shards, as a sender knows them.
//!
//! The key of a sharded actor determines its shard, and the replicated state says which node holds that shard. To send
//! a message to the actor `cart-7`, a sender looks up the host here, in a table that it has built from the state. A
//! shard is *moving* if its grant is revoked: the holder is stopping the shard's actors, so that another node can take
//! over.
//!
//! A moving shard takes no new work, with one exception. Suppose that one of its actors is still handling a message,
//! and calls another actor of the same shard. If that call had to wait for the move, the move would in turn wait for
//! the caller. So such calls are still sent. They are recognised by their *depth*, the number of handlers that wait for
//! a call, which is zero for a call from outside of any handler.

use std::collections::BTreeSet;

use super::message::Endpoint;
use crate::state::{ShardSet, shard_of};
use crate::types::{Fence, SessionId};

/// The holders of the shards of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardPlacement {
    /// The holder of each shard. Empty if the kind has no host.
    holders: Vec<Option<ShardOwner>>,
    /// All hosts that have a shard, including those that are giving it up.
    pub(super) hosts: BTreeSet<Endpoint>,
}

/// The holder of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ShardOwner {
    pub(super) host: Endpoint,
    pub(super) fence: Fence,
    /// True if the shard is moving.
    is_revoked: bool,
}

impl ShardPlacement {
    /// Builds the table from the replicated set of shards. `host_of` returns the address of the set's member with a
    /// given session, if it has one.
    #[must_use]
    pub fn of(set: &ShardSet, host_of: impl Fn(SessionId) -> Option<Endpoint>) -> Self {
        let mut placement = Self { holders: vec![None; set.count as usize], hosts: BTreeSet::new() };
        for (member, grant) in set.grants() {
            let Some(host) = host_of(member.session) else { continue };
            placement.hosts.insert(host);
            if let Some(holder) = placement.holders.get_mut(grant.shard as usize) {
                *holder = Some(ShardOwner { host, fence: grant.fence, is_revoked: grant.is_revoked });
            }
        }
        placement
    }

    /// Returns the holder to which a batch of messages for this key may be sent. A moving shard takes a batch only if
    /// its depth is above zero.
    pub(super) fn holder(&self, key: &str, depth: u8) -> Option<ShardOwner> {
        self.holder_even_if_moving(key).filter(|holder| !holder.is_revoked || depth > 0)
    }

    /// Returns true if the holder of this key's shard is giving it up.
    pub(super) fn is_moving(&self, key: &str) -> bool {
        self.holder_even_if_moving(key).is_some_and(|holder| holder.is_revoked)
    }

    /// Returns the holder of this key's shard, even if the shard is moving.
    fn holder_even_if_moving(&self, key: &str) -> Option<ShardOwner> {
        *self.holders.get(shard_of(key.as_bytes(), self.holders.len() as u32) as usize)?
    }

    pub(super) fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }
}
