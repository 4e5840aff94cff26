//! The rule of keepers: a task that borrows from waiting parents leaves memory and devices for their children (M14).
//!
//! A **keeper** is a task with resources that it would keep while it waits. Its **peers** are the keepers of its depth.
//! The master cannot know if a task will wait, or what its children will ask for. So a keeper that borrows a slot or
//! processors must leave a [`Margin`] of each resource that both it and the waiting parents keep.
//!
//! # Invariants
//!
//! * The first keeper below all waiting ones has no margin, so margins never hold up all children.
//! * An earmark collects the margin, too. So smaller keepers starve no larger one.
//! * A margin only delays a task, which the others may need. If the keepers are **stalled**, one more starts without it.
//!   Children get that chance first, because a further parent could take their memory for ever.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::master::ledger::Ledger;
use crate::mutants::{Bug, is_on};
use crate::state::{Depth, Need, WorkerOffer};

/// The keepers of one worker. They are counted only while one of them waits.
pub(in crate::master) struct Keepers<'a> {
    offer: &'a WorkerOffer,
    all: Load,
    by_depth: BTreeMap<Depth, Load>,
    /// True if the worker has reported a stall, and no keeper has started or ended since.
    is_stalled: bool,
}

/// The slots and processors of some keepers, including the lent ones.
#[derive(Clone, Copy, Default)]
struct Load {
    slots: u32,
    cpus: u64,
}

/// The part of a resource that must stay free when a keeper starts.
#[derive(Clone, Copy)]
enum Margin {
    /// It borrows from other depths, and leaves room for a child of its own size. The amount of the waiting parents bounds
    /// that, so that a small parent costs its large children no place.
    Child,
    /// It would borrow from its peers, so it cannot start beside them.
    All,
}

impl<'a> Keepers<'a> {
    pub(in crate::master) fn new(offer: &'a WorkerOffer, ledger: &Ledger) -> Self {
        let mut keepers = Self { offer, all: Load::default(), by_depth: BTreeMap::new(), is_stalled: false };
        if let Some(room) = offer.keeper_room {
            ledger.iter().filter(|it| it.takes_slot()).for_each(|it| keepers.take(&it.need));
            keepers.is_stalled = room.stalled == Some(keepers.all.slots);
        }
        keepers
    }

    /// Counts one more attempt.
    pub(in crate::master) fn take(&mut self, need: &Need) {
        if self.offer.keeper_room.is_some() && need.resources.has_kept() {
            self.is_stalled = false;
            for load in [&mut self.all, self.by_depth.entry(need.depth).or_default()] {
                load.slots += 1;
                load.cpus = load.cpus.saturating_add(need.resources.cpus);
            }
        }
    }

    /// Returns a need with the amounts that must be free for its start. No margin reaches beyond the offer.
    pub(in crate::master) fn with_margin<'n>(&self, need: &'n Need) -> Cow<'n, Need> {
        let Some(margin) = self.margin(need) else { return Cow::Borrowed(need) };
        let mut wider = need.clone();
        for (name, held) in self.offer.held_by_parents.kept().filter(|(name, _)| need.resources.get(name) > 0) {
            let (asked, offered) = (need.resources.get(name), self.offer.resources.get(name));
            let amount = match margin {
                Margin::Child => asked.min(held),
                Margin::All => offered,
            };
            wider.resources.set(name, asked + amount.min(offered.saturating_sub(asked)));
        }
        Cow::Owned(wider)
    }

    fn margin(&self, need: &Need) -> Option<Margin> {
        let room = self.offer.keeper_room.filter(|_| need.depth != Depth::MAX && !is_on(Bug::LendsToKeepers))?;
        let own = Load { slots: room.slots, cpus: room.cpus };
        let peers = self.by_depth.get(&need.depth).copied().unwrap_or_default();
        if self.all.leaves(need, own) || (peers.slots == 0 && need.depth > room.deepest) {
            None
        } else if peers.leaves(need, own) || need.depth.as_parent() > room.deepest {
            (!self.is_stalled).then_some(Margin::Child)
        } else if self.is_stalled && room.is_overdue {
            None
        } else {
            Some(Margin::All)
        }
    }
}

impl Load {
    /// Returns true if this load leaves a slot and the processors for a task.
    fn leaves(self, need: &Need, bound: Self) -> bool {
        self.slots < bound.slots && need.resources.cpus <= bound.cpus.saturating_sub(self.cpus)
    }
}
