//! Turns: the master's memory of its recent grants, with which it keeps waiting tasks from starving.
//!
//! `FairTurns` serves three independent rules:
//!
//! * **Tenants take turns.** Suppose that two tenants each have thousands of waiting tasks, and use equal parts of the
//!   cluster. The master then serves the tenant whose last grant is longest ago. For that, it numbers its grants, and a
//!   tenant's *turn* is the number of its latest grant. Submitters take turns in the same way. See `take` and
//!   `last_turn`.
//! * **The oldest task gets every eighth grant** (`AGED_EVERY`), so that higher priorities cannot hold it back forever.
//!   See `count` and `is_for_the_oldest`.
//! * **Every tenant is visited.** A *placement*, one pass over the ready tasks, visits only a limited number of
//!   tenants, in alphabetical order. So the next placement continues where the last one has stopped. See `move_on` and
//!   `begin`.
//!
//! # Invariants
//!
//! * At most [`TENANTS_MAX`] tenants are remembered. A forgotten tenant is treated as if it had never had a turn, so it
//!   comes first.

use std::collections::BTreeMap;

use super::offer_index::change_entry;
use tenure_state::Requirements;
use tenure_state::bounds::AGED_EVERY;

/// The two levels at which slots are shared.
#[derive(Clone, Copy, Debug)]
pub(super) enum ShareLevel {
    /// All tasks of a submitter.
    Submitter,
    /// The tasks of a submitter that have one tenant. Each job is a tenant, unless its tasks name another.
    Tenant,
}

/// The turns that have been taken under one master.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct FairTurns {
    /// The number of tasks that were placed since the oldest task had its turn. They count only while the ready tasks
    /// have different priorities.
    placed_since_oldest: u8,
    /// The number of the latest turn. Each placed task takes the next number for its submitter and tenant.
    latest_turn: u64,
    /// The last turns, by submitter.
    submitters: BTreeMap<String, SubmitterTurns>,
    /// The pairs of submitter and tenant, by their last turns. It tells which one to forget first.
    by_turn: BTreeMap<u64, (String, String)>,
    /// The tenant with which the next placement begins, if there are too many tenants for one placement.
    first_tenant: String,
}

/// The last turn of a submitter, and the last turns of its tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct SubmitterTurns {
    last: u64,
    tenants: BTreeMap<String, u64>,
}

impl FairTurns {
    /// Returns true if the next grant goes to the oldest task.
    pub(super) fn is_for_the_oldest(&self) -> bool {
        self.placed_since_oldest + 1 >= AGED_EVERY
    }

    /// Counts a grant among tasks of different priorities.
    pub(super) fn count(&mut self) {
        self.placed_since_oldest = (self.placed_since_oldest + 1) % AGED_EVERY;
    }

    /// Returns the last turn of the submitter or of the tenant of a task with these requirements. The lowest turn goes
    /// first, and zero means that there was none.
    pub(super) fn last_turn(&self, level: ShareLevel, requirements: &Requirements) -> u64 {
        find(&self.submitters, &requirements.submitter).map_or(0, |turns| match level {
            ShareLevel::Submitter => turns.last,
            ShareLevel::Tenant => find(&turns.tenants, &requirements.tenant).copied().unwrap_or(0),
        })
    }

    /// Records that a task with these requirements was placed.
    pub(super) fn take(&mut self, requirements @ Requirements { submitter, tenant, .. }: &Requirements) {
        // Move the tenant to the end of `by_turn`, and reuse its strings if it has had a turn before.
        let earlier = self.last_turn(ShareLevel::Tenant, requirements);
        let names = self.by_turn.remove(&earlier).unwrap_or_else(|| (submitter.clone(), tenant.clone()));
        if self.by_turn.len() >= TENANTS_MAX {
            self.forget_first();
        }
        self.latest_turn += 1;
        self.by_turn.insert(self.latest_turn, names);
        // `change_entry` creates an entry that is missing.
        change_entry(&mut self.submitters, submitter, |turns| {
            turns.last = self.latest_turn;
            change_entry(&mut turns.tenants, tenant, |turn| *turn = self.latest_turn);
        });
    }

    /// Forgets the tenant whose turn is longest ago, and its submitter if that has no other tenant.
    fn forget_first(&mut self) {
        let Some((_, (submitter, tenant))) = self.by_turn.pop_first() else { return };
        change_entry(&mut self.submitters, &submitter, |turns| {
            turns.tenants.remove(&tenant);
            if turns.tenants.is_empty() {
                // `change_entry` removes an entry that is left with its default value.
                turns.last = 0;
            }
        });
    }

    /// Returns the tenant with which the next placement begins.
    pub(super) fn begin(&self) -> &str {
        &self.first_tenant
    }

    /// Makes the next placement begin with the tenant at which this one has stopped.
    ///
    /// A placement walks a separate list of tenants for each set of otherwise equal requirements. `ends` has the last
    /// visited tenant of each list that was too long to visit completely. The nearest of them is chosen, so that no
    /// tenant of any list is skipped.
    pub(super) fn move_on<'a>(&mut self, ends: impl Iterator<Item = &'a str>) {
        // The alphabet wraps around: `false` sorts first, so names after the present beginning are nearest.
        if let Some(end) = ends.min_by_key(|end| (*end <= self.first_tenant.as_str(), *end)) {
            self.first_tenant = end.to_owned();
        }
    }
}

/// Looks up a name, like `map.get`, but faster for the empty name.
fn find<'a, V>(map: &'a BTreeMap<String, V>, name: &str) -> Option<&'a V> {
    // Most names are empty. With AVX-512, glibc's `memcmp` is slow for the dangling pointer of an empty string.
    if name.is_empty() {
        return map.first_key_value().filter(|(first, _)| first.is_empty()).map(|(_, value)| value);
    }
    map.get(name)
}

/// The number of tenants whose last turn is remembered.
const TENANTS_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tenant_whose_turn_is_longest_ago_is_forgotten_first() {
        let mut turns = FairTurns::default();
        let task = |tenant: &str| Requirements::default().for_tenant(Some(tenant));
        let first = Requirements { submitter: "ada".into(), ..task("0") };
        turns.take(&first);
        for tenant in 0..TENANTS_MAX {
            turns.take(&task(&tenant.to_string()));
        }
        turns.take(&task("0"));
        turns.take(&task("new"));
        let turn = |tenant| turns.last_turn(ShareLevel::Tenant, &task(tenant));
        assert_eq!((turns.last_turn(ShareLevel::Submitter, &first), turn("1"), turn("2")), (0, 0, 4));
        assert!(turn("0") < turn("new"));
        assert_eq!((turns.submitters.len(), turns.submitters[""].tenants.len()), (1, TENANTS_MAX));
        assert_eq!(turns.by_turn.len(), TENANTS_MAX);
    }

    #[test]
    fn lists_that_are_too_long_are_visited_from_end_to_end() {
        let mut turns = FairTurns::default();
        for (ends, begin) in [("c x", "c"), ("f x", "f"), ("c x", "x"), ("c", "c"), ("", "c")] {
            turns.move_on(ends.split_whitespace());
            assert_eq!(turns.begin(), begin, "{ends}");
        }
    }
}
