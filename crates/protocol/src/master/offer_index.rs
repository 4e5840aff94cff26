//! The index of the workers that may get tasks, by kind, label, load and spare resources.
//!
//! In each *placement*, a pass that assigns ready tasks to workers, the master looks for the least loaded worker that
//! fits a task. This index saves it from checking every worker.
//!
//! A worker's **offer** lists its kinds (task types), labels, slots and resources. The index has a **group** of workers
//! for each kind and each label. Suppose that 1,000 workers run the kind `resize`, and ten of them have the label
//! `zone=a`. For a `resize` task that requires this label, `narrowest` returns the group of those ten.
//!
//! Each group sorts its workers by their **load rank**, so the least loaded one comes first. It also indexes their
//! **spare** resources, which no attempt holds and the master has not reserved for a waiting task. `set` updates both.
//!
//! A group is **complete** if it contains all workers, like the group of `resize` if there are no further workers.
//! Updating many such groups at each change of a load would be wasteful, so they all share the ranks of the group
//! `all`. The methods of `AllGroups` handle the moments at which a group becomes complete or stops being so.
//!
//! # Invariants
//!
//! * A worker is in the group of each of its kinds and labels. No group is empty.
//! * A complete group stores only its members, and not their load ranks or spare resources. The group `all` is searched
//!   in its place. In a fleet of identical workers, a change of load therefore touches few groups.
//! * A change of a worker costs one lookup in each of its groups. The exception is the first worker that does not
//!   belong to a complete group: that group then needs its own ranks, and copies them from `all`.

use std::collections::{BTreeMap, BTreeSet};

use super::filter::Depths;
use super::order::Amounts;
use super::resources::SizeIndex;
use crate::types::NodeId;
use tenure_state::{Requirements, Resources, WorkerOffer};

/// The workers that may get tasks, including the full ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct OfferIndex {
    /// The offer and the current entry of each worker.
    listed: BTreeMap<NodeId, (WorkerOffer, OfferEntry)>,
    groups: AllGroups,
    /// The workers by their spare custom resources, which are those other than CPUs, memory and GPUs.
    custom: ByAmount,
    /// For each kind, the total slots and resources of the workers that offer it.
    offered: BTreeMap<String, Amounts>,
}

/// The workers with spare custom resources, by the name of the resource and then by the amount.
type ByAmount = BTreeMap<String, BTreeSet<(u64, NodeId)>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct AllGroups {
    all: OfferGroup,
    named: NamedGroups,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct NamedGroups {
    kinds: OfferGroups,
    /// The groups by the name of the label, and then by its value.
    labels: BTreeMap<String, OfferGroups>,
}

type OfferGroups = BTreeMap<String, OfferGroup>;

/// The workers with one kind or one label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct OfferGroup {
    members: BTreeSet<NodeId>,
    /// The workers that can take a task, the least loaded one first.
    pub(super) free: BTreeSet<LoadRank>,
    /// The workers in `free` that have spare resources.
    pub(super) spare: SizeIndex,
}

/// The entry of a worker in its groups.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct OfferEntry {
    /// `None` if it is full.
    pub(super) load_rank: Option<LoadRank>,
    /// Its spare resources, if it has any and is not full.
    pub(super) spare: Option<Resources>,
}

/// The position of a worker among those that can take a task. The worker with the smallest rank gets the next task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct LoadRank {
    /// True if its slots are taken, and it would only prefetch the task.
    pub(super) is_busy: bool,
    /// The nesting depths of the tasks that it does not accept; a child task is one level deeper than its parent. A
    /// worker closes a depth because of the parents that wait on it for their children. This field is compared before
    /// the load, so a search can skip all workers with the same closed depths in one step.
    pub(super) closed: Depths,
    /// The load divided by the slots, as a fixed-point number with 64 binary places, which distinguishes all fractions
    /// of 32-bit numbers. The slots of a busy worker include those for prefetching.
    share: u64,
    /// True if it runs on the master's node. It then loses a tie.
    is_at_master: bool,
    pub(super) node: NodeId,
}

impl OfferIndex {
    /// Records the offer and the load of a worker, or that it gets no tasks.
    pub(super) fn set(&mut self, node: NodeId, new: Option<(&WorkerOffer, OfferEntry)>) {
        // In the common case the offer is unchanged, so the worker stays in its groups and only its entry changes.
        if let (Some((known, old)), Some((offer, new))) = (self.listed.get_mut(&node), &new)
            && known == *offer
        {
            if old != new {
                self.groups.reorder(node, offer, Some(old), Some(new));
                reorder_custom(&mut self.custom, node, Some(old), Some(new));
                old.clone_from(new);
            }
            return;
        }
        let old = self.listed.remove(&node);
        // Adding or removing this worker can change which groups are complete. Such a group contains all the other
        // workers, so the offer of any one of them names it.
        let other = self.listed.values().next().map(|(offer, _)| offer);
        if let Some((offer, old)) = old {
            self.groups.remove(node, &offer, &old, other);
            update_offered(&mut self.offered, &offer, Amounts::subtract);
            reorder_custom(&mut self.custom, node, Some(&old), None);
        }
        if let Some((offer, new)) = new {
            self.groups.insert(node, offer, &new, other);
            update_offered(&mut self.offered, offer, Amounts::add);
            reorder_custom(&mut self.custom, node, None, Some(&new));
            self.listed.insert(node, (offer.clone(), new));
        }
    }

    pub(super) fn spare_resources(&self, node: NodeId) -> Option<&Resources> {
        self.listed.get(&node)?.1.spare.as_ref()
    }

    /// Returns a superset of the workers that have the spare resources for these requirements, the tightest fit first.
    pub(super) fn with_spare<'a>(
        &'a self,
        requirements: &Requirements,
    ) -> Option<Box<dyn Iterator<Item = NodeId> + 'a>> {
        // Only one index is searched: by the first custom resource if there is one, and else by the other resources.
        Some(match requirements.resources.custom().next() {
            Some((name, amount)) => Box::new(self.custom.get(name)?.range((amount, NodeId(0))..).map(|it| it.1)),
            None => Box::new(self.narrowest(requirements)?.spare.covering(&requirements.resources)),
        })
    }

    /// Returns the offer of a worker, if it may get tasks.
    pub(super) fn offer(&self, node: NodeId) -> Option<&WorkerOffer> {
        self.listed.get(&node).map(|(offer, _)| offer)
    }

    /// Returns the total slots and resources of the workers that offer this kind.
    pub(super) fn offered(&self, kind: &str) -> Option<&Amounts> {
        self.offered.get(kind)
    }

    /// Returns the group of all workers.
    pub(super) fn all(&self) -> &OfferGroup {
        &self.groups.all
    }

    /// Returns the smallest group that contains all workers that meet these requirements. `None` if there is certainly
    /// no such worker.
    pub(super) fn narrowest(&self, requirements: &Requirements) -> Option<&OfferGroup> {
        // `searched_labels` returns the required labels, in the form under which workers are indexed.
        requirements.searched_labels().try_fold(self.with_kind(&requirements.kind)?, |narrowest, label| {
            Some(std::cmp::min_by_key(narrowest, self.with_label(label)?, |group| group.size()))
        })
    }

    /// Returns the workers with a free slot that meet the beginning of these requirements: the kind and the first
    /// label. Further labels and resources are not checked.
    pub(super) fn free_with_beginning(
        &self,
        requirements: &Requirements,
    ) -> Option<impl Iterator<Item = NodeId> + use<'_>> {
        let of_kind = self.with_kind(&requirements.kind)?;
        let of_label = requirements.searched_labels().next().map_or(Some(of_kind), |label| self.with_label(label))?;
        Some(of_kind.free.intersection(&of_label.free).map(|load_rank| load_rank.node))
    }

    fn with_kind(&self, kind: &str) -> Option<&OfferGroup> {
        self.groups.named.kinds.get(kind).map(|group| self.or_all(group))
    }

    fn with_label(&self, (name, value): (&str, &str)) -> Option<&OfferGroup> {
        self.groups.named.labels.get(name)?.get(value).map(|group| self.or_all(group))
    }

    /// Returns the group of all workers in place of a group that contains them all, because that group stores no ranks.
    fn or_all<'a>(&'a self, group: &'a OfferGroup) -> &'a OfferGroup {
        if group.size() == self.all().size() { self.all() } else { group }
    }
}

impl AllGroups {
    /// Adds a worker. `other` is the offer of any other worker. Each group that has contained all workers so far is
    /// among the groups of that offer.
    fn insert(&mut self, node: NodeId, offer: &WorkerOffer, offer_entry: &OfferEntry, other: Option<&WorkerOffer>) {
        let Self { all, named } = self;
        named.change(offer, |group| _ = group.members.insert(node));
        if let Some(other) = other {
            named.change(other, |group| {
                // This group was complete, but lacks the new worker. It needs its own ranks.
                if group.size() == all.size() && !group.members.contains(&node) {
                    group.clone_from(all);
                }
            });
        }
        all.members.insert(node);
        self.reorder(node, offer, None, Some(offer_entry));
    }

    /// Removes a worker. `other` is the offer of any other one.
    fn remove(&mut self, node: NodeId, offer: &WorkerOffer, offer_entry: &OfferEntry, other: Option<&WorkerOffer>) {
        self.reorder(node, offer, Some(offer_entry), None);
        let Self { all, named } = self;
        all.members.remove(&node);
        named.change(offer, |group| _ = group.members.remove(&node));
        if let Some(other) = other {
            named.change(other, |group| {
                // This group is complete without the removed worker, so it drops its ranks.
                if group.size() == all.size() {
                    (group.free, group.spare) = Default::default();
                }
            });
        }
    }

    /// Replaces the entry of a worker in `all`, and in each of its groups that is not complete.
    fn reorder(&mut self, node: NodeId, offer: &WorkerOffer, old: Option<&OfferEntry>, new: Option<&OfferEntry>) {
        self.all.reorder(node, old, new);
        // With a single worker, every group is complete.
        if self.all.size() == 1 {
            return;
        }
        self.named.visit(offer, |group| {
            if group.size() < self.all.size() {
                group.reorder(node, old, new);
            }
        });
    }
}

impl NamedGroups {
    /// Calls `visit` for each existing group of an offer. Unlike [`Self::change`], it neither adds nor removes a group.
    fn visit(&mut self, offer: &WorkerOffer, visit: impl Fn(&mut OfferGroup)) {
        for kind in &offer.kinds {
            if let Some(group) = self.kinds.get_mut(kind) {
                visit(group);
            }
        }
        for (name, value) in Requirements::offered_labels(offer) {
            if let Some(group) = self.labels.get_mut(name).and_then(|values| values.get_mut(value)) {
                visit(group);
            }
        }
    }

    /// Changes each group of an offer. A missing group is created, and an empty one is removed. `offered_labels` can
    /// return a label twice, so `change` must be safe to repeat.
    fn change(&mut self, offer: &WorkerOffer, change: impl Fn(&mut OfferGroup)) {
        for kind in &offer.kinds {
            change_entry(&mut self.kinds, kind, &change);
        }
        for (name, value) in Requirements::offered_labels(offer) {
            change_entry(&mut self.labels, name, |values| change_entry(values, value, &change));
        }
    }
}

impl OfferGroup {
    /// Returns the number of workers.
    pub(super) fn size(&self) -> usize {
        self.members.len()
    }

    /// Returns all workers.
    pub(super) fn workers(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().copied()
    }

    fn reorder(&mut self, node: NodeId, old: Option<&OfferEntry>, new: Option<&OfferEntry>) {
        if let Some(load_rank) = old.and_then(|old| old.load_rank) {
            self.free.remove(&load_rank);
        }
        self.free.extend(new.and_then(|new| new.load_rank));
        self.spare.reorder(node, spare_of(old), spare_of(new));
    }
}

impl LoadRank {
    /// Returns the load rank of a worker, unless it is full.
    pub(super) fn new(
        node: NodeId,
        load: usize,
        offer: &WorkerOffer,
        closed: Depths,
        is_at_master: bool,
    ) -> Option<Self> {
        let is_busy = offer.is_busy_at(load);
        let slots = if is_busy { offer.max_load() } else { offer.capacity() as usize };
        // A full worker has a load of at least `slots`, so its share does not fit into 64 bits, and it gets no rank.
        let share = u64::try_from(((load as u128) << 64).checked_div(slots as u128)?).ok()?;
        Some(Self { is_busy, closed, share, is_at_master, node })
    }

    /// Returns the last possible load rank with the same closed depths.
    pub(super) fn last_with_same_depths(self) -> Self {
        Self { share: u64::MAX, is_at_master: true, node: NodeId(u64::MAX), ..self }
    }
}

/// Adds the slots and resources of an offer to the totals of its kinds, or subtracts them, as `change` does.
fn update_offered(
    offered: &mut BTreeMap<String, Amounts>,
    offer: &WorkerOffer,
    change: fn(&mut Amounts, u64, &Resources),
) {
    for kind in &offer.kinds {
        change_entry(offered, kind, |sum| change(sum, offer.capacity().into(), &offer.resources));
    }
}

fn spare_of(offer_entry: Option<&OfferEntry>) -> Option<&Resources> {
    offer_entry?.spare.as_ref()
}

/// Replaces the spare custom resources of a worker in their index.
fn reorder_custom(custom: &mut ByAmount, node: NodeId, old: Option<&OfferEntry>, new: Option<&OfferEntry>) {
    for (name, amount) in spare_of(old).into_iter().flat_map(Resources::custom) {
        change_entry(custom, name, |workers| _ = workers.remove(&(amount, node)));
    }
    for (name, amount) in spare_of(new).into_iter().flat_map(Resources::custom) {
        change_entry(custom, name, |workers| _ = workers.insert((amount, node)));
    }
}

/// Changes a value in a map that holds no default values. The key is copied only if it is new.
pub(super) fn change_entry<V: Default + PartialEq>(
    map: &mut BTreeMap<String, V>,
    key: &str,
    change: impl FnOnce(&mut V),
) {
    let value = match map.get_mut(key) {
        Some(value) => value,
        None => map.entry(key.to_owned()).or_default(),
    };
    change(value);
    if *value == V::default() {
        map.remove(key);
    }
}
