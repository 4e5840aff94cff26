//! The shares of submitters and of their tenants: the fraction of the cluster that their attempts hold.
//!
//! The master uses the shares to divide the cluster fairly: at equal priority, the submitter and the tenant with the
//! smallest share go first. The share of a submitter includes all its tenants, so a submitter gets no more slots by
//! spreading its tasks over more tenants or jobs.
//!
//! A tenant has one share for each kind: its largest fraction of the slots, or of any one resource, of the workers that
//! offer the kind. For example, a tenant that holds 2 of 16 slots and 3 of 4 GPUs has a share of 3/4. Counting attempts
//! instead would favour the tenant with the larger tasks.
//!
//! The master keeps a `TenantSums` with what the running attempts hold, and updates it with a `ShareChange` whenever an
//! attempt takes or frees its slot. During a *placement*, one pass that assigns ready tasks to workers, `FairShares`
//! adds the grants of that pass to these sums, and computes the shares.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use crate::master::candidates::ClusterView;
use crate::master::ledger::{LedgerEntry, WorkerLedger};
use crate::master::offer_index::change_entry;
use crate::master::turns::ShareLevel;
use crate::mutants::{Bug, is_on};
use crate::types::ClusterTime;
use tenure_state::{Requirements, Resources};

/// The slots and resources that each submitter and tenant holds. They are summed over the *ledgers* of all workers,
/// which have one entry for each attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::master) struct TenantSums {
    /// The sums by kind, and then by submitter.
    held: BTreeMap<String, BTreeMap<String, SubmitterSums>>,
    /// The number of attempts for each set of requirements that asks for resources. It tells `has_enough` whether such
    /// a task is running.
    counts_with_resources: BTreeMap<Requirements, usize>,
}

/// The sums of one submitter for one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct SubmitterSums {
    all: ShareUsage,
    by_tenant: BTreeMap<String, ShareUsage>,
}

/// The amounts that some attempts hold, and the time of the last start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct ShareUsage {
    held: Amounts,
    last_start: ClusterTime,
}

/// Slots and resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::master) struct Amounts {
    slots: u64,
    resources: Resources,
}

/// A change of the sums: one attempt has taken its slot and resources, or has freed them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::master) struct ShareChange {
    requirements: Requirements,
    /// The direction of the change. `Some` adds an attempt that started at this time, and `None` subtracts an attempt.
    since: Option<ClusterTime>,
}

/// The shares during one placement. They only grow.
pub(in crate::master) struct FairShares<'a> {
    cluster: ClusterView<'a>,
    /// The grants of this placement.
    placed: TenantSums,
}

/// A fraction in fixed-point form, with 64 binary places: `1 << 64` is the whole.
pub(super) type ShareFraction = u128;

impl<'a> FairShares<'a> {
    pub(in crate::master) fn new(cluster: ClusterView<'a>) -> Self {
        Self { cluster, placed: TenantSums::default() }
    }

    /// Counts a grant.
    pub(in crate::master) fn take(&mut self, requirements: &Requirements) {
        self.placed.apply(ShareChange { requirements: requirements.clone(), since: Some(self.cluster.now) });
    }

    /// Returns the share of the submitter or of the tenant of such a task.
    pub(super) fn share_of(&self, level: ShareLevel, requirements: &Requirements) -> ShareFraction {
        self.fraction(&self.held(level, requirements), requirements)
    }

    /// Returns true if tasks with `requirements` have their fair share already: some are running, and one more would
    /// give their submitter a larger share than the submitter of `rival`. If both have the same submitter, it compares
    /// their tenants.
    ///
    /// The master asks this before it reserves resources for a waiting task that the task `rival` is about to overtake.
    /// A task whose owner already has its fair share gets no reservation.
    pub(in crate::master) fn has_enough(&self, requirements: &Requirements, rival: &Requirements) -> bool {
        let level = if requirements.submitter == rival.submitter { ShareLevel::Tenant } else { ShareLevel::Submitter };
        let share_after_start = |requirements: &Requirements| {
            let mut held = self.held(level, requirements);
            held.add(1, &requirements.resources);
            self.fraction(&held, requirements)
        };
        let is_running = self.sums().any(|sums| sums.counts_with_resources.contains_key(requirements));
        // The share of running tasks is zero if it has lapsed (see `SHARE_LAPSES`).
        let has_share = is_running && self.share_of(level, requirements) > 0;
        (has_share && share_after_start(requirements) > share_after_start(rival)) || is_on(Bug::YieldsToAllTenants)
    }

    /// Returns the amounts that the submitter or the tenant holds for this kind, or nothing if it has started no
    /// attempt within `SHARE_LAPSES`.
    fn held(&self, level: ShareLevel, requirements: &Requirements) -> Amounts {
        let (mut all, mut is_recent) = (Amounts::default(), false);
        for ShareUsage { held, last_start } in self.sums().filter_map(|sums| sums.usage(level, requirements)) {
            all.add(held.slots, &held.resources);
            is_recent |= self.cluster.now < *last_start + SHARE_LAPSES;
        }
        if is_recent && !is_on(Bug::IgnoresShares) { all } else { Amounts::default() }
    }

    /// Returns the largest fraction that `held` is of the slots, or of any one resource, that are offered for the kind.
    fn fraction(&self, held: &Amounts, requirements: &Requirements) -> ShareFraction {
        let Some(offered) = self.cluster.workers.offers().offered(&requirements.kind) else { return 0 };
        let resources = held.resources.iter().map(|(name, amount)| (amount, offered.resources.get(name)));
        let all = resources.chain([(held.slots, offered.slots)]);
        all.filter_map(|(part, whole)| (ShareFraction::from(part) << 64).checked_div(whole.into())).max().unwrap_or(0)
    }

    /// Returns the sums of the workers' ledgers, followed by the sums of this placement's grants.
    fn sums(&self) -> impl Iterator<Item = &TenantSums> {
        self.cluster.workers.tenant_sums().into_iter().chain([&self.placed])
    }
}

impl TenantSums {
    /// Updates the sums with the slots that a worker's attempts have taken or freed since the last call.
    pub(in crate::master) fn follow(&mut self, ledger: &mut WorkerLedger) {
        ledger.report().for_each(|change| self.apply(change));
    }

    /// Subtracts the ledger of a worker that was removed.
    pub(in crate::master) fn forget(&mut self, mut ledger: WorkerLedger) {
        self.follow(&mut ledger);
        // The sums now contain exactly the ledger's present entries, so subtract each of them.
        ledger.iter().filter_map(|holding| ShareChange::of(holding, false)).for_each(|change| self.apply(change));
    }

    fn usage(&self, level: ShareLevel, requirements: &Requirements) -> Option<&ShareUsage> {
        let sums = self.held.get(&requirements.kind)?.get(&requirements.submitter)?;
        match level {
            ShareLevel::Submitter => Some(&sums.all),
            ShareLevel::Tenant => sums.by_tenant.get(&requirements.tenant),
        }
    }

    fn apply(&mut self, ShareChange { requirements, since }: ShareChange) {
        // `change_entry` creates a missing entry, and removes one that has returned to its default value.
        change_entry(&mut self.held, &requirements.kind, |submitters| {
            change_entry(submitters, &requirements.submitter, |SubmitterSums { all, by_tenant }| {
                all.change(&requirements.resources, since);
                change_entry(by_tenant, &requirements.tenant, |usage| usage.change(&requirements.resources, since));
            });
        });
        // Count the attempt up or down, and remove a count that would reach zero.
        if !requirements.resources.is_empty() {
            match (self.counts_with_resources.entry(requirements), since) {
                (Entry::Occupied(count), None) if *count.get() == 1 => _ = count.remove(),
                (count, None) => _ = count.and_modify(|count| *count -= 1),
                (count, Some(_)) => *count.or_default() += 1,
            }
        }
    }
}

impl ShareUsage {
    /// Adds an attempt that began at `since`, or subtracts one if that is `None`.
    fn change(&mut self, resources: &Resources, since: Option<ClusterTime>) {
        match since {
            Some(since) => {
                self.held.add(1, resources);
                self.last_start = since.max(self.last_start);
            }
            None if self.held.slots > 1 => self.held.subtract(1, resources),
            // The last attempt has ended. The time is reset, too, so that the entry is removed from its map.
            None => *self = Self::default(),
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
    /// Returns the change for an entry that is added to a ledger or removed from it. `None` if it takes no slot.
    pub(in crate::master) fn of(holding: &LedgerEntry, is_added: bool) -> Option<Self> {
        holding
            .takes_slot()
            .then(|| Self { requirements: holding.requirements.clone(), since: is_added.then_some(holding.since) })
    }
}

/// The time without a start after which a share counts as zero, because its attempts may never end.
const SHARE_LAPSES: Duration = Duration::from_mins(10);
