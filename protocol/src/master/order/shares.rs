//! The shares of tenants: the parts of the cluster that their attempts hold (M7).
//!
//! A tenant has a share for each kind: its largest fraction of the slots or of any resource of the workers with that
//! kind. A count of attempts would favour the tenant with the larger tasks.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use crate::master::candidates::Ground;
use crate::master::ledger::{Holding, Ledger};
use crate::master::offer_index::change_entry;
use crate::mutants::{Bug, is_on};
use crate::state::{Need, Resources};
use crate::types::ClusterTime;

/// The sums over all ledgers of the entries that take slots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::master) struct TenantSums {
    /// The amounts and the time of the last start, by kind and then by tenant.
    held: BTreeMap<String, BTreeMap<String, (Amounts, ClusterTime)>>,
    /// The number of entries for each need with resources.
    sized: BTreeMap<Need, usize>,
}

/// Slots and resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::master) struct Amounts {
    slots: u64,
    resources: Resources,
}

/// An entry of a ledger that has taken its slot, or has freed it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::master) struct ShareChange {
    need: Need,
    /// `None` if it has freed the slot.
    since: Option<ClusterTime>,
}

/// The shares during one placement. They only grow.
pub(in crate::master) struct Shares<'a> {
    ground: Ground<'a>,
    /// The grants of this placement.
    placed: TenantSums,
}

/// A fraction with 64 binary places.
pub(super) type Share = u128;

impl<'a> Shares<'a> {
    pub(in crate::master) fn new(ground: Ground<'a>) -> Self {
        Self { ground, placed: TenantSums::default() }
    }

    /// Counts a grant.
    pub(in crate::master) fn take(&mut self, need: &Need) {
        self.placed.apply(ShareChange { need: need.clone(), since: Some(self.ground.now) });
    }

    /// Returns the share of the tenant of such a task.
    pub(super) fn of(&self, need: &Need) -> Share {
        self.fraction(&self.held(need), need)
    }

    /// Returns true if tasks with `need` run, and one more would put their tenant ahead of that of `rival`.
    pub(in crate::master) fn has_enough(&self, need: &Need, rival: &Need) -> bool {
        let after_start = |need: &Need| {
            let mut held = self.held(need);
            held.add(1, &need.resources);
            self.fraction(&held, need)
        };
        let runs = self.sums().any(|sums| sums.sized.contains_key(need));
        (runs && self.of(need) > 0 && after_start(need) > after_start(rival)) || is_on(Bug::YieldsToAllTenants)
    }

    fn held(&self, need: &Need) -> Amounts {
        let (mut all, mut is_recent) = (Amounts::default(), false);
        for (held, last_start) in self.sums().filter_map(|sums| sums.held.get(&need.kind)?.get(&need.tenant)) {
            all.add(held.slots, &held.resources);
            is_recent |= self.ground.now < *last_start + SHARE_LAPSES;
        }
        if is_recent && !is_on(Bug::IgnoresShares) { all } else { Amounts::default() }
    }

    fn fraction(&self, held: &Amounts, need: &Need) -> Share {
        let Some(offered) = self.ground.workers.offers().offered(&need.kind) else { return 0 };
        let resources = held.resources.iter().map(|(name, amount)| (amount, offered.resources.get(name)));
        let all = resources.chain([(held.slots, offered.slots)]);
        all.filter_map(|(part, whole)| (Share::from(part) << 64).checked_div(whole.into())).max().unwrap_or(0)
    }

    fn sums(&self) -> impl Iterator<Item = &TenantSums> {
        self.ground.workers.tenant_sums().into_iter().chain([&self.placed])
    }
}

impl TenantSums {
    /// Follows the changes of a ledger.
    pub(in crate::master) fn follow(&mut self, ledger: &mut Ledger) {
        ledger.report().for_each(|change| self.apply(change));
    }

    /// Subtracts the ledger of a worker that was removed.
    pub(in crate::master) fn forget(&mut self, mut ledger: Ledger) {
        self.follow(&mut ledger);
        ledger.iter().filter_map(|holding| ShareChange::of(holding, false)).for_each(|change| self.apply(change));
    }

    fn apply(&mut self, ShareChange { need, since }: ShareChange) {
        change_entry(&mut self.held, &need.kind, |tenants| {
            change_entry(tenants, &need.tenant, |(held, last_start)| match since {
                Some(since) => {
                    held.add(1, &need.resources);
                    *last_start = since.max(*last_start);
                }
                None if held.slots > 1 => held.subtract(1, &need.resources),
                None => (*held, *last_start) = Default::default(),
            });
        });
        if !need.resources.is_empty() {
            match (self.sized.entry(need), since) {
                (Entry::Occupied(count), None) if *count.get() == 1 => _ = count.remove(),
                (count, None) => _ = count.and_modify(|count| *count -= 1),
                (count, Some(_)) => *count.or_default() += 1,
            }
        }
    }
}

impl Amounts {
    pub(in crate::master) fn add(&mut self, slots: u64, resources: &Resources) {
        self.slots += slots;
        self.resources += resources;
    }

    pub(in crate::master) fn subtract(&mut self, slots: u64, resources: &Resources) {
        self.slots -= slots;
        self.resources -= resources;
    }
}

impl ShareChange {
    pub(in crate::master) fn of(holding: &Holding, is_added: bool) -> Option<Self> {
        holding.takes_slot().then(|| Self { need: holding.need.clone(), since: is_added.then_some(holding.since) })
    }
}

/// The time without a start after which a share counts as zero, because its attempts may never end.
const SHARE_LAPSES: Duration = Duration::from_secs(600);
