//! The filter rule for resource holders: a task that borrows from waiting parents must leave memory and devices for
//! their children. Rule M14 in `docs/internals/rules.md` has a worked example.
//!
//! A parent that waits for its children lends out its slot and its CPUs, but keeps its memory and devices. A **resource
//! holder** is a task that asks for such resources, which it would keep while it waits. Its **peers** are the resource
//! holders of the same depth. If the loans let in one parent after another, the parents would hold all the memory, and
//! none of their children could start.
//!
//! The master cannot know whether a task will wait, or what its children will ask for. So a resource holder that
//! borrows a slot or CPUs must leave a [`Margin`] of each resource that both it and the waiting parents keep.
//!
//! The *filter* is the check whether a worker can take a task. It calls `with_margin`, and then looks for the returned
//! amounts in place of the task's own. A task's *depth* is its nesting level: a child is one level deeper than its
//! parent. An *earmark* sets free resources of a worker aside for a waiting task. While resource holders wait on a
//! worker, its offer has a `keeper_room`: the slots and CPUs that resource holders can use without borrowing, the
//! greatest depth of the waiting ones (`deepest`), and whether they are stalled.
//!
//! # Invariants
//!
//! * The first resource holder that is deeper than all waiting ones needs no margin, so margins never block all
//!   children.
//! * An earmark collects the margin, too, so small resource holders cannot starve a large one.
//! * A margin only delays a task, because the waiting parents may depend on that task. If no resource holder has
//!   started or finished for a long time, they are **stalled**, and one more starts without a margin. Children get that
//!   chance first, because another parent could take their memory permanently.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::master::ledger::WorkerLedger;
use crate::mutants::{Bug, is_on};
use crate::state::{Depth, Requirements, WorkerOffer};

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
    pub(in crate::master) fn new(offer: &'a WorkerOffer, ledger: &WorkerLedger) -> Self {
        let mut resource_holders =
            Self { offer, all: HolderUsage::default(), by_depth: BTreeMap::new(), is_stalled: false };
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
        let room = self
            .offer
            .keeper_room
            .filter(|_| requirements.depth != Depth::MAX && !is_on(Bug::LendsToResourceHolders))?;
        // `own` is the capacity that resource holders can use without borrowing from a waiting parent.
        let own = HolderUsage { slots: room.slots, cpus: room.cpus };
        let peers = self.by_depth.get(&requirements.depth).copied().unwrap_or_default();
        // A task needs no margin if it borrows nothing, or is the first holder that is deeper than all waiting ones. It
        // leaves enough for a child if it borrows only from other depths, or if it is deeper than all
        // waiting holders. Otherwise it would borrow from its peers, and needs the whole resource. A stall waives
        // `Margin::Child` immediately, and `Margin::All` only after it has lasted even longer (`is_overdue`).
        if self.all.has_room_for(requirements, own) || (peers.slots == 0 && requirements.depth > room.deepest) {
            None
        } else if peers.has_room_for(requirements, own) || requirements.depth.as_parent() > room.deepest {
            (!self.is_stalled).then_some(Margin::Child)
        } else if self.is_stalled && room.is_overdue {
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
