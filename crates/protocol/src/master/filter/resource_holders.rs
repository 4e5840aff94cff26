//! Keeps waiting parents from taking all the memory or devices of a worker, which their children need to start.
//!
//! Suppose that a worker has 4 CPUs and 8 GiB. Tasks A and B each ask for 4 CPUs and 4 GiB, and each will wait for a
//! child of the same size. While A waits, it lends out its slot and its CPUs, but keeps its memory. If B started on the
//! lent CPUs, A and B would hold all 8 GiB, and neither child could ever start.
//!
//! A task that asks for memory or devices, like A and B, is a **resource holder**. The master cannot know whether it
//! will wait, or what its children will ask for. So a resource holder that has to borrow a slot or CPUs must leave a
//! [`Margin`] of each resource that both it and the waiting parents keep.
//!
//! The margin depends on the task's *depth*: a child is one level deeper than its parent. A deeper task may be the
//! child that a parent waits for, so it gets a small margin or none. B has the same depth as A, which makes them
//! **peers**, and its margin is so large that it cannot start beside A.
//!
//! When the master checks whether a worker can take a task, it calls `with_margin`, and looks for the returned amounts
//! in place of the task's own. The rule itself is in the function `margin`.
//!
//! In the worker's offer, the field `keeper_room` describes the resource holders that wait there, and `held_by_parents`
//! has the resources of all waiting parents. `Resources::kept` selects the memory and the devices, which a waiting
//! parent does not lend.
//!
//! # Invariants
//!
//! * The first resource holder that is deeper than all waiting ones needs no margin, so margins never block all
//!   children.
//! * When the master reserves resources for a waiting task, it includes the margin, so small resource holders cannot
//!   starve a large one.
//! * A margin only delays a task, because the waiting parents may depend on that task. If no resource holder has
//!   started or finished for a long time, they are **stalled**, and one more starts without a margin. Children get that
//!   chance first, because another parent could take their memory permanently.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::master::ledger::WorkerLedger;
use crate::mutants::{Bug, is_on};
use tenure_state::{Depth, Requirements, WorkerOffer};

/// The resource holders of one worker. They are counted only while one of them waits.
pub(in crate::master) struct ResourceHolders<'a> {
    offer: &'a WorkerOffer,
    all: HolderUsage,
    by_depth: BTreeMap<Depth, HolderUsage>,
    /// True if the worker has reported a stall, and no resource holder has started or ended since.
    is_stalled: bool,
}

/// The slots and CPUs of some resource holders, including the lent ones.
#[derive(Clone, Copy, Default)]
struct HolderUsage {
    slots: u32,
    cpus: u64,
}

/// The part of a resource that must stay free when a resource holder starts.
#[derive(Clone, Copy)]
enum Margin {
    /// The task borrows from parents of other depths, and must leave enough for a child of its own size. The margin is
    /// at most what the waiting parents hold, so that small parents do not keep their large children out.
    Child,
    /// The task would borrow from its peers. It needs the whole resource, so it cannot start beside them.
    All,
}

impl<'a> ResourceHolders<'a> {
    /// Counts the resource holders among the attempts that `ledger` lists for the worker.
    pub(in crate::master) fn new(offer: &'a WorkerOffer, ledger: &WorkerLedger) -> Self {
        let mut resource_holders =
            Self { offer, all: HolderUsage::default(), by_depth: BTreeMap::new(), is_stalled: false };
        // The worker sends this report only while resource holders wait there. It has the slots and CPUs that they can
        // use without borrowing, their greatest depth, and any stall.
        if let Some(room) = offer.keeper_room {
            ledger.iter().filter(|it| it.takes_slot()).for_each(|it| resource_holders.take(&it.requirements));
            // The worker reports a stall with its number of resource holders. If the master counts another number, one
            // has started or ended since, and the stall is over.
            resource_holders.is_stalled = room.stalled == Some(resource_holders.all.slots);
        }
        resource_holders
    }

    /// Counts one more attempt.
    pub(in crate::master) fn take(&mut self, requirements: &Requirements) {
        // `has_kept` is true for a resource holder.
        if self.offer.keeper_room.is_some() && requirements.resources.has_kept() {
            self.is_stalled = false;
            for load in [&mut self.all, self.by_depth.entry(requirements.depth).or_default()] {
                load.slots += 1;
                load.cpus = load.cpus.saturating_add(requirements.resources.cpus);
            }
        }
    }

    /// Returns the requirements with the margin added: the amounts that must be free for the task to start. They never
    /// exceed the worker's offer because of the margin.
    pub(in crate::master) fn with_margin<'n>(&self, requirements: &'n Requirements) -> Cow<'n, Requirements> {
        let Some(margin) = self.margin(requirements) else { return Cow::Borrowed(requirements) };
        let mut wider = requirements.clone();
        // Only the resources that the waiting parents keep, and that the task asks for, get a margin.
        for (name, held) in self.offer.held_by_parents.kept().filter(|(name, _)| requirements.resources.get(name) > 0) {
            let (asked, offered) = (requirements.resources.get(name), self.offer.resources.get(name));
            let amount = match margin {
                Margin::Child => asked.min(held),
                Margin::All => offered,
            };
            wider.resources.set(name, asked + amount.min(offered.saturating_sub(asked)));
        }
        Cow::Owned(wider)
    }

    /// Returns the margin that a task must leave, or `None` if it needs none.
    fn margin(&self, requirements: &Requirements) -> Option<Margin> {
        // The rule applies only while resource holders wait on the worker, and never at the greatest possible depth.
        let room = self
            .offer
            .keeper_room
            .filter(|_| requirements.depth != Depth::MAX && !is_on(Bug::LendsToResourceHolders))?;
        // The capacity that resource holders can use without borrowing from a waiting parent.
        let capacity = HolderUsage { slots: room.slots, cpus: room.cpus };
        let peers = self.by_depth.get(&requirements.depth).copied().unwrap_or_default();

        let borrows_nothing = self.all.has_room_for(requirements, capacity);
        let borrows_nothing_from_peers = peers.has_room_for(requirements, capacity);
        // `deepest` is the greatest depth of a waiting resource holder.
        let is_first_deeper_task = peers.slots == 0 && requirements.depth > room.deepest;
        // Failure hooks have a special depth above all others. So the first hook needs no margin, but further ones must
        // not count as the children of waiting parents. `as_parent` turns their depth into the top level, and leaves
        // any other depth unchanged.
        let is_deeper = requirements.depth.as_parent() > room.deepest;

        if borrows_nothing || is_first_deeper_task {
            None
        } else if borrows_nothing_from_peers || is_deeper {
            // The task may be the child that a parent waits for, so it gets the small margin. Any stall waives it.
            (!self.is_stalled).then_some(Margin::Child)
        } else if self.is_stalled && room.is_overdue {
            // The task would borrow from its peers. That is allowed only once the stall is *overdue*: it has lasted so
            // long that the children have had their chance.
            None
        } else {
            Some(Margin::All)
        }
    }
}

impl HolderUsage {
    /// Returns true if the capacity `bound`, minus this usage, still has a slot and enough CPUs for the task.
    fn has_room_for(self, requirements: &Requirements, bound: Self) -> bool {
        self.slots < bound.slots && requirements.resources.cpus <= bound.cpus.saturating_sub(self.cpus)
    }
}
