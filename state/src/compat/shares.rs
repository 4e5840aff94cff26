//! Shares: slots of a worker that only certain kinds of task may use.
//!
//! In cluster version 3, external workers run attempts that are granted to their node. Each has its own kinds and its
//! own number of slots. So the node offers more kinds and more slots, and says which slots belong to which kinds. All
//! other kinds use the rest.
//!
//! # Invariants
//!
//! * A kind belongs to one share at most.
//! * A master that does not know shares may grant more attempts of a kind than its share has slots. These attempts
//!   wait at the node.

use std::collections::{BTreeMap, BTreeSet};

use crate::WorkerOffer;

/// Slots that only these kinds of task use.
///
/// ```
/// use state::compat::shares::Share;
///
/// let share = Share { kinds: ["resize".to_owned()].into(), slots: 4 };
/// assert!(share.kinds.contains("resize"));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Share {
    /// The kinds of task.
    pub kinds: BTreeSet<String>,
    /// The number of attempts of these kinds that may run at the same time, together.
    pub slots: u32,
}

impl Share {
    /// Adds shares to an offer, with their kinds and slots.
    pub fn add_all(shares: &[Self], offer: &mut WorkerOffer) {
        for (number, Self { kinds, slots }) in (0..).zip(shares) {
            offer.slots = offer.slots.saturating_add(*slots);
            offer.kinds.extend(kinds.iter().cloned());
            offer.shares.extend(kinds.iter().map(|kind| (kind.clone(), (number, *slots))));
        }
    }
}

/// The free slots of a worker, by kind of task.
#[derive(Clone, Debug, Default)]
pub struct FreeSlots<'a> {
    /// The index in `shares` for each kind that belongs to a share.
    share_index_by_kind: BTreeMap<&'a str, usize>,
    /// The number of each share, and its free slots.
    shares: Vec<(u32, usize)>,
    /// The free slots for all other kinds.
    rest: usize,
}

impl<'a> FreeSlots<'a> {
    /// Returns the free slots of a worker that has no attempts.
    pub fn of(offer: &'a WorkerOffer) -> Self {
        let mut room = Self::default();
        for (kind, &(number, slots)) in &offer.shares {
            let known = room.shares.iter().position(|(share, _)| *share == number);
            if known.is_none() {
                room.shares.push((number, slots as usize));
            }
            room.share_index_by_kind.insert(kind, known.unwrap_or(room.shares.len() - 1));
        }
        let shared: usize = room.shares.iter().map(|(_, slots)| slots).sum();
        room.rest = offer.max_load().saturating_sub(shared);
        room
    }

    /// Returns true if some slots belong to certain kinds.
    #[doc(hidden)]
    pub fn is_shared(&self) -> bool {
        !self.shares.is_empty()
    }

    /// Returns true if a slot for this kind is free.
    #[doc(hidden)]
    pub fn has(&self, kind: &str) -> bool {
        self.share_index_by_kind.get(kind).map_or(self.rest, |&place| self.shares[place].1) > 0
    }

    /// Takes a slot for an attempt of this kind.
    #[doc(hidden)]
    pub fn take(&mut self, kind: &str) {
        let free = match self.share_index_by_kind.get(kind) {
            Some(&place) => &mut self.shares[place].1,
            None => &mut self.rest,
        };
        *free = free.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Offer;

    #[test]
    fn each_kind_uses_the_slots_of_its_share_and_all_others_use_the_rest() {
        let share = |kinds: &[&str], slots| Share { kinds: kinds.iter().map(|&kind| kind.to_owned()).collect(), slots };
        let mut offer = WorkerOffer { slots: 1, kinds: ["exec".to_owned()].into(), ..WorkerOffer::default() };
        assert!(!FreeSlots::of(&offer).is_shared());
        Share::add_all(&[share(&["crop", "resize"], 2), share(&["mail"], 1)], &mut offer);
        assert_eq!((offer.slots, offer.kinds.len()), (4, 4));
        assert_eq!(Offer::from(offer.clone()).labels["tenure.slots resize"], "0 2", "other releases read this form");
        let mut room = FreeSlots::of(&offer);
        ["crop", "exec"].into_iter().for_each(|kind| room.take(kind));
        let free = |room: &FreeSlots<'_>| ["crop", "resize", "mail", "exec"].map(|kind| room.has(kind));
        assert_eq!(free(&room), [true, true, true, false]);
        room.take("resize");
        assert_eq!(free(&room), [false, false, true, false]);
    }

    #[test]
    fn labels_that_say_nothing_are_ignored() {
        let labels = ["", "1", "1 x", "x -1"].map(|value| (format!("{}{value}", Share::LABEL), value.to_owned()));
        let offer = WorkerOffer::from(Offer { slots: 1, labels: labels.into(), ..Offer::default() });
        assert!(!FreeSlots::of(&offer).is_shared() && FreeSlots::of(&offer).has("1"));
    }
}
