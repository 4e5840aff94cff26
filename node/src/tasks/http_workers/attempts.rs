//! The attempts that a node *relays* to its external workers: it holds them on behalf of programs that run them and
//! report over HTTP. They are indexed by worker, so that a request visits only the attempts of its own worker.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use tenure_protocol::Fence;
use tenure_protocol::worker::Address;

use super::Relayed;

/// The attempts, each identified by the fencing token of its grant.
///
/// An attempt's *owner* is the external worker to which it is granted, identified by its `Address`.
#[derive(Default)]
pub(super) struct RelayedAttempts {
    /// The owner of each attempt, which completes its key in `by_owner`.
    owners: BTreeMap<Fence, Address>,
    by_owner: BTreeMap<(Address, Fence), Relayed>,
}

impl RelayedAttempts {
    pub(super) fn insert(&mut self, fence: Fence, relayed: Relayed) {
        self.remove(fence);
        self.owners.insert(fence, relayed.owner);
        self.by_owner.insert((relayed.owner, fence), relayed);
    }

    pub(super) fn remove(&mut self, fence: Fence) -> Option<Relayed> {
        let owner = self.owners.remove(&fence)?;
        self.by_owner.remove(&(owner, fence))
    }

    pub(super) fn get(&self, fence: Fence) -> Option<&Relayed> {
        self.by_owner.get(&(*self.owners.get(&fence)?, fence))
    }

    pub(super) fn get_mut(&mut self, fence: Fence) -> Option<&mut Relayed> {
        self.by_owner.get_mut(&(*self.owners.get(&fence)?, fence))
    }

    /// Returns the attempts of one owner, in the order of their fencing tokens.
    pub(super) fn of_owner(&self, owner: Address) -> impl Iterator<Item = &Relayed> {
        self.by_owner.range(keys_of(owner)).map(|(_, relayed)| relayed)
    }

    /// Returns the attempts of one owner mutably, in the order of their fencing tokens.
    pub(super) fn of_owner_mut(&mut self, owner: Address) -> impl Iterator<Item = &mut Relayed> {
        self.by_owner.range_mut(keys_of(owner)).map(|(_, relayed)| relayed)
    }
}

fn keys_of(owner: Address) -> RangeInclusive<(Address, Fence)> {
    (owner, Fence(0))..=(owner, Fence(u64::MAX))
}
