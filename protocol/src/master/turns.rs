//! Turns, which prevent starvation: tenants with equal shares take turns, and the oldest task regularly gets a turn
//! regardless of its priority.
//!
//! # Invariants
//!
//! * At most [`TENANTS_MAX`] tenants are remembered. A forgotten tenant is treated as if it had never had a turn, so it
//!   comes first.

use std::collections::BTreeMap;

use crate::state::bounds::AGED_EVERY;

/// The turns under one master.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Turns {
    /// The number of placements since an old task had its turn. Placements among tasks of one priority do not
    /// count.
    placed: u8,
    /// The number of the last turn of a tenant.
    last: u64,
    /// The last turn of each tenant.
    tenants: BTreeMap<String, u64>,
    /// The same, ordered by turn.
    order: BTreeMap<u64, String>,
    /// The tenant with which the next placement begins if there are too many for one.
    begin: String,
}

impl Turns {
    /// Returns true if the next placement is for the oldest task.
    pub(super) fn is_for_the_oldest(&self) -> bool {
        self.placed + 1 >= AGED_EVERY
    }

    /// Counts a placement among tasks of different priorities.
    pub(super) fn count(&mut self) {
        self.placed = (self.placed + 1) % AGED_EVERY;
    }

    /// Returns the last turn of a tenant. The lowest turn goes first.
    pub(super) fn of(&self, tenant: &str) -> u64 {
        // Most tasks have no tenant. With AVX-512, glibc's `memcmp` is slow for the dangling pointer of an empty text.
        if tenant.is_empty() {
            return self.tenants.first_key_value().filter(|(first, _)| first.is_empty()).map_or(0, |(_, turn)| *turn);
        }
        self.tenants.get(tenant).copied().unwrap_or(0)
    }

    /// Records that a task of this tenant was placed.
    pub(super) fn take(&mut self, tenant: &str) {
        if let Some(turn) = self.tenants.remove(tenant) {
            self.order.remove(&turn);
        } else if self.tenants.len() >= TENANTS_MAX
            && let Some((_, longest_ago)) = self.order.pop_first()
        {
            self.tenants.remove(&longest_ago);
        }
        self.last += 1;
        self.tenants.insert(tenant.to_owned(), self.last);
        self.order.insert(self.last, tenant.to_owned());
    }

    /// Returns the tenant with which the next placement begins.
    pub(super) fn begin(&self) -> &str {
        &self.begin
    }

    /// Lets the next placement begin where this one has ended. Each of these lists of tenants was too long, and was
    /// left at this tenant. The nearest one counts, so that no list leaves out a part.
    pub(super) fn move_on<'a>(&mut self, ends: impl Iterator<Item = &'a str>) {
        if let Some(end) = ends.min_by_key(|end| (*end <= self.begin.as_str(), *end)) {
            self.begin = end.to_owned();
        }
    }
}

/// The number of tenants whose last turn is remembered.
const TENANTS_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tenant_whose_turn_is_longest_ago_is_forgotten_first() {
        let mut turns = Turns::default();
        for tenant in 0..TENANTS_MAX {
            turns.take(&tenant.to_string());
        }
        turns.take("0");
        turns.take("new");
        assert_eq!((turns.of("1"), turns.of("2")), (0, 3));
        assert!(turns.of("0") < turns.of("new"));
        assert_eq!((turns.tenants.len(), turns.order.len()), (TENANTS_MAX, TENANTS_MAX));
    }

    #[test]
    fn lists_that_are_too_long_are_visited_from_end_to_end() {
        let mut turns = Turns::default();
        for (ends, begin) in [("c x", "c"), ("f x", "f"), ("c x", "x"), ("c", "c"), ("", "c")] {
            turns.move_on(ends.split_whitespace());
            assert_eq!(turns.begin(), begin, "{ends}");
        }
    }
}
