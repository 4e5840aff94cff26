//! A shard that a host holds: the fencing token for its actors, and the calls that it still takes while it moves.
//!
//! An *instance* is one run of the actor for a key. A shard is *revoked* when the cluster wants to move it to another
//! host. As soon as a sender shows that the shard has that *successor*, it takes no more messages at all.
//!
//! There may be none, for example on the last host. Suppose that this host shuts down while a handler in shard A calls an
//! actor in shard B, and a handler in B calls one in A. Neither shard can be released before its handler has returned,
//! so each must still serve the other's call. But a shard that served all calls would never become empty.
//!
//! Every call therefore has a *depth*: zero if it comes from outside of an actor, and otherwise one more than the
//! message whose handler makes it. A revoked shard takes a call only if the call is deeper than the message of one of
//! its running instances. This has two effects. First, the shard becomes empty: no new instance is as shallow as its
//! shallowest ones, so its least depth rises whenever those return. Second, moving shards cannot wait for each other in
//! a cycle: a handler is refused only by a shard whose instances are all deeper than itself. A cycle can still pass
//! through an actor that is busy with another message. It ends because a sender raises the depth of a call that keeps
//! being refused (H20 in `docs/internals/rules.md`).

use std::collections::BTreeMap;

use crate::mutants::{Bug, is_on};
use crate::types::{Fence, Nanos};

#[derive(Debug)]
pub(super) struct HostedShard {
    pub(super) number: u32,
    /// The time at which the host learned that the shard must move.
    pub(super) revoked_at: Option<Nanos>,
    /// True if the shard has a later grant. No instance starts any more, because its key may already run there.
    pub(super) has_successor: bool,
    /// The fencing token of the next instance. It is the fence of the grant until an instance has failed.
    pub(super) token: Fence,
    /// True if a failed instance had this token, so that no instance may start with it.
    pub(super) is_token_spent: bool,
    /// The number of keys of this shard that the host knows.
    pub(super) keys: usize,
    /// The number of instances at each depth.
    depths: BTreeMap<u8, usize>,
}

impl HostedShard {
    pub(super) fn new(number: u32, fence: Fence) -> Self {
        Self {
            number,
            revoked_at: None,
            has_successor: false,
            token: fence,
            is_token_spent: false,
            keys: 0,
            depths: BTreeMap::new(),
        }
    }

    /// Returns true if a batch of this depth may run. In a revoked shard, that needs a shallower instance. `own` is the
    /// depth of the instance that would handle the batch, which does not count as one.
    pub(super) fn takes(&self, depth: u8, own: Option<u8>) -> bool {
        let has_other = |(at, count): (&u8, &usize)| *count > usize::from(own == Some(*at));
        let is_nested = || self.depths.range(..depth).any(has_other) && !is_on(Bug::BlocksNestedCalls);
        !self.has_successor && (self.revoked_at.is_none() || is_nested())
    }

    pub(super) fn add_instance(&mut self, depth: u8) {
        *self.depths.entry(depth).or_default() += 1;
    }

    pub(super) fn remove_instance(&mut self, depth: u8) {
        self.depths.entry(depth).and_modify(|count| *count -= 1);
    }
}
