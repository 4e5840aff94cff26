//! Bootstrap on a node that needs no other node for it, because its join list is empty or names only itself (F44 in
//! `docs/internals/rules.md`).
//!
//! Suppose that the first node of a cluster comes back with an empty disk. Nothing tells it that it ever was in a
//! cluster, but the other voters keep dialling its address. So it listens for a moment before it creates a cluster, and
//! joins theirs if they call. If they call only later, it yields to them (see `replica/voters/claims.rs`).

use super::Founding;
use crate::types::Nanos;

impl Founding {
    /// Keeps this node from creating a cluster alone before the time `until`.
    pub(crate) fn listen_until(&mut self, until: Nanos) {
        if self.is_alone() {
            self.listens_until = until;
        }
    }

    /// Returns true if this process has created its cluster without asking any other node.
    pub(crate) fn has_founded_alone(&self) -> bool {
        let is_own = self.genesis.as_ref().is_some_and(|genesis| genesis.voters == [self.config.node]);
        self.has_started_empty && self.is_alone() && is_own
    }

    fn is_alone(&self) -> bool {
        self.config.list.len() <= 1
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::config;
    use super::*;
    use crate::durable::Durable;
    use crate::types::{Incarnation, NodeId};

    #[test]
    fn a_node_listens_first_and_has_founded_alone_only_until_it_restarts() {
        let fresh = Durable::fresh(NodeId(1), Incarnation(1));
        let mut founding = Founding::new(config(1, 0), &fresh, Nanos(0));
        founding.listen_until(Nanos(5));
        for (now, has_founded) in [(4, false), (5, true)] {
            founding.tick(Nanos(now), false, &mut Vec::new());
            assert_eq!(founding.has_founded_alone(), has_founded);
        }
        let durable = Durable { genesis: founding.genesis().cloned(), ..fresh };
        assert!(!Founding::new(config(1, 0), &durable, Nanos(6)).has_founded_alone());
    }
}
