//! The choice of one cluster by a client with several addresses.
//!
//! Suppose that one of three nodes is rebuilt with an empty disk, and creates a cluster of its own. A client that used
//! both clusters would lose its locks, and see its keys vanish. So the client stays with the first cluster that serves
//! it, and skips the other addresses. It gives that cluster up only when most of its addresses lead elsewhere, as they
//! do after a restore.

use std::collections::BTreeSet;

/// The cluster that a client uses. `A` is the type of an address, and `C` the type of a cluster's id.
#[derive(Clone, Debug)]
pub struct ClusterChoice<A, C> {
    chosen: Option<C>,
    /// The addresses at which another cluster has responded last.
    elsewhere: BTreeSet<A>,
}

impl<A, C> Default for ClusterChoice<A, C> {
    fn default() -> Self {
        Self { chosen: None, elsewhere: BTreeSet::new() }
    }
}

impl<A: Ord, C: PartialEq> ClusterChoice<A, C> {
    /// Returns the chosen cluster, if there is one.
    #[must_use]
    pub fn chosen(&self) -> Option<&C> {
        self.chosen.as_ref()
    }

    /// Notes the cluster at one of `count` addresses. Returns true if the client may use it.
    pub fn found(&mut self, address: A, cluster: C, count: usize) -> bool {
        if self.chosen.as_ref() == Some(&cluster) {
            self.elsewhere.remove(&address);
            return true;
        }
        if self.chosen.is_some() {
            self.found_other(address, count);
        }
        let is_free = self.chosen.is_none();
        self.chosen.get_or_insert(cluster);
        is_free
    }

    /// Notes that one of `count` addresses leads to another cluster than the chosen one.
    pub fn found_other(&mut self, address: A, count: usize) {
        self.elsewhere.insert(address);
        if self.elsewhere.len() > count / 2 {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_changes_its_cluster_only_with_most_of_its_addresses() {
        let mut choice = ClusterChoice::default();
        assert!(choice.found('a', "old", 3));
        assert!(!choice.found('a', "new", 3) && !choice.found('a', "new", 3), "one address counts once");
        assert!(choice.found('a', "old", 3) && !choice.found('b', "new", 3), "the first address has returned");
        assert!(choice.found('c', "new", 3));
        assert!(!choice.found('a', "old", 3));
        assert!(choice.found('a', "third", 1), "a single address decides alone");
    }
}
