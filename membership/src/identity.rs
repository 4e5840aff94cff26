//! The identity of a member in foca, the library that implements SWIM.
//!
//! foca's member table has the node as its key, so a node may return with another address. Two identities of one node
//! differ first in the number of the process (`incarnation`), then in how often that process was declared down and had
//! to *renew* its identity to join again (`bump`).
//!
//! Sessions belong to `(node, incarnation)`; a changed `bump` is not a restart.
//!
//! # Invariants
//!
//! * The order of the identities of one node is total and agrees with equality. If neither of two unequal identities
//!   won, foca would switch between them forever.
//! * `incarnation` changes only when the process restarts, `bump` only in `renew`.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use tenure_protocol::{Incarnation, NodeId};

/// The identity of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// The node.
    pub(crate) node: NodeId,
    /// The number of its process.
    pub(crate) incarnation: Incarnation,
    /// Number of times that this process was declared down and joined again.
    pub(crate) bump: u32,
    /// Its UDP address for gossip.
    pub(crate) addr: SocketAddr,
    /// The address at which it accepts links.
    pub(crate) link: SocketAddr,
}

impl foca::Identity for Identity {
    type Addr = NodeId;

    fn renew(&self) -> Option<Self> {
        Some(Self { bump: self.bump.checked_add(1)?, ..*self })
    }

    fn addr(&self) -> NodeId {
        self.node
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self > adversary
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use foca::Identity as _;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Returns a random identity. There are so few possible values that equal and similar identities are common.
    pub(crate) fn drawn(rng: &mut SmallRng) -> Identity {
        let addr = |rng: &mut SmallRng| match rng.random_range(0..3u8) {
            0 => SocketAddr::from(([127, 0, 0, 1], rng.random_range(1..3))),
            1 => SocketAddr::from(([10, 0, 0, rng.random_range(1..3)], 7400)),
            _ => SocketAddr::from(([0, 0, 0, 0, 0, 0, 0, 1], rng.random_range(1..3))),
        };
        Identity {
            node: NodeId(rng.random_range(1..4)),
            incarnation: Incarnation(rng.random_range(1..3)),
            bump: rng.random_range(0..3),
            addr: addr(rng),
            link: addr(rng),
        }
    }

    #[test]
    fn of_two_identities_of_a_node_exactly_one_wins() {
        let mut rng = SmallRng::seed_from_u64(1);
        for _ in 0..20_000 {
            let (a, b, c) = (drawn(&mut rng), drawn(&mut rng), drawn(&mut rng));
            if a == b {
                assert!(!a.win_addr_conflict(&b) && !b.win_addr_conflict(&a));
            } else {
                assert_ne!(a.win_addr_conflict(&b), b.win_addr_conflict(&a), "{a:?} and {b:?}");
            }
            if a.win_addr_conflict(&b) && b.win_addr_conflict(&c) {
                assert!(a.win_addr_conflict(&c), "{a:?}, {b:?}, {c:?}");
            }
        }
    }

    #[test]
    fn a_renewed_identity_wins_and_a_restart_wins_over_any_renewal() {
        let old = drawn(&mut SmallRng::seed_from_u64(2));
        let renewed = old.renew().unwrap();
        assert!(renewed.win_addr_conflict(&old));
        let restarted = Identity { incarnation: old.incarnation.next(), bump: 0, ..old };
        assert!(restarted.win_addr_conflict(&Identity { bump: u32::MAX, ..old }));
        assert_eq!(Identity { bump: u32::MAX, ..old }.renew(), None);
    }
}
