//! The grants of one member of a set of shards, as a sequence of events.
//!
//! The cluster reports a member's *holding*, the complete list of its current grants. [`Grants::update`] compares each
//! holding with the previous one, so that a host can react to each change: a shard was granted, was revoked and must be
//! released, or has ended.
//!
//! # Invariants
//!
//! * A grant is reported once as granted, then at most once as revoked, and once as ended.
//! * The end of a grant is reported before a later grant of the same shard.

use std::collections::BTreeMap;

use crate::sorting::CollectTree as _;
use crate::types::{Fence, Revision};
use tenure_state::{Holding, ShardGrant};

/// The grants that a member has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Grants {
    revision: Revision,
    known: BTreeMap<Fence, ShardGrant>,
}

/// A change of one grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum GrantEvent {
    /// The member holds the shard. If the grant is revoked already, that event follows immediately.
    Granted(ShardGrant),
    /// The member must stop its work, and then release the grant.
    Revoked(ShardGrant),
    /// The grant was released.
    Ended(ShardGrant),
}

impl Grants {
    /// Returns the revision of the last holding, for the query that waits for the next one.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the differences between the last holding and this one. An older holding has none.
    pub fn update(&mut self, holding: &Holding) -> Vec<GrantEvent> {
        if holding.revision <= self.revision {
            return Vec::new();
        }
        let current: BTreeMap<_, _> = holding.grants.iter().map(|grant| (grant.fence, *grant)).collect_tree();
        let ended = self.known.values().filter(|grant| !current.contains_key(&grant.fence));
        let mut events: Vec<_> = ended.copied().map(GrantEvent::Ended).collect();
        for &grant in current.values() {
            let known = self.known.get(&grant.fence);
            events.extend(known.is_none().then_some(GrantEvent::Granted(grant)));
            events.extend((grant.is_revoked && known != Some(&grant)).then_some(GrantEvent::Revoked(grant)));
        }
        *self = Self { revision: holding.revision, known: current };
        events
    }
}
