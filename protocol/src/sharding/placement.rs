//! The holders of the shards, as a sender knows them.
//!
//! The key of a sharded actor determines its shard, and the replicated state says which node holds that shard. To send
//! a message to the actor `cart-7`, a sender looks up the host here, in a table that it has built from the state. A
//! shard is *moving* if its grant is revoked: the holder is stopping the shard's actors, so that another node can take
//! over.

use std::collections::BTreeSet;

use super::message::Endpoint;
use crate::state::{ShardSet, shard_of};
use crate::types::{Fence, SessionId};
use crate::version::Version;

/// The holders of the shards of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardPlacement {
    /// The holder of each shard. Empty if the kind has no host.
    holders: Vec<Option<ShardOwner>>,
    /// All hosts that have a shard, including those that are giving it up.
    pub(super) hosts: BTreeSet<Endpoint>,
    /// True if all hosts and relays can read [`Request::DeliverWith`](super::Request::DeliverWith), so that a host can
    /// accept a part of a batch and return the rest.
    pub(super) settles_batches: bool,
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
    /// The first cluster version in which hosts can return a part of a batch.
    pub const NEWEST_FRAMES_SINCE: Version = Version::V11;

    /// Returns the placement in a set of shards, in a cluster that has at least this version. `host_of` returns the
    /// address of a member, if it has one.
    #[must_use]
    pub fn of(set: &ShardSet, version: Version, host_of: impl Fn(SessionId) -> Option<Endpoint>) -> Self {
        let (holders, settles_batches) = (vec![None; set.count as usize], version >= Self::NEWEST_FRAMES_SINCE);
        let mut placement = Self { holders, hosts: BTreeSet::new(), settles_batches };
        for (member, grant) in set.grants() {
            let Some(host) = host_of(member.session) else { continue };
            placement.hosts.insert(host);
            if let Some(holder) = placement.holders.get_mut(grant.shard as usize) {
                *holder = Some(ShardOwner { host, fence: grant.fence, is_revoked: grant.is_revoked });
            }
        }
        placement
    }

    /// Returns the holder that may take a batch of this depth. A shard that is moving takes only calls from the
    /// handlers of other actors, which have a depth above zero.
    pub(super) fn holder(&self, key: &str, depth: u8) -> Option<ShardOwner> {
        self.holder_even_if_moving(key).filter(|holder| !holder.is_revoked || (depth > 0 && self.settles_batches))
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
