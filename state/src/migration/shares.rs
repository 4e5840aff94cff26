//! Shares: slots of a worker that only certain kinds of task may use.
//!
//! In cluster version 3, the master does not know external workers: their attempts are granted to the node at which
//! they are registered. Suppose that a node has one slot itself, and an external worker with four slots for `resize`.
//! The node then offers five slots, with a share that reserves four of them for `resize`. All other kinds use the
//! remaining slot.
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
/// use state::migration::shares::Share;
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
    /// For each share, the number that identifies it in the offer, and its count of free slots.
    shares: Vec<(u32, usize)>,
    /// The free slots for all other kinds.
    rest: usize,
}

impl<'a> FreeSlots<'a> {
    /// Returns the free slots of a worker that has no attempts.
    pub fn of(offer: &'a WorkerOffer) -> Self {
        let mut free_slots = Self::default();
        for (kind, &(number, slots)) in &offer.shares {
            let known = free_slots.shares.iter().position(|(share, _)| *share == number);
            if known.is_none() {
                free_slots.shares.push((number, slots as usize));
            }
            free_slots.share_index_by_kind.insert(kind, known.unwrap_or(free_slots.shares.len() - 1));
        }
        let shared: usize = free_slots.shares.iter().map(|(_, slots)| slots).sum();
        free_slots.rest = offer.max_load().saturating_sub(shared);
        free_slots
    }

    /// Returns true if some slots belong to certain kinds.
    #[doc(hidden)]
    pub fn is_shared(&self) -> bool {
        !self.shares.is_empty()
    }

    /// Returns true if a slot for this kind is free.
    #[doc(hidden)]
    pub fn has(&self, kind: &str) -> bool {
        self.share_index_by_kind.get(kind).map_or(self.rest, |&index| self.shares[index].1) > 0
    }

    /// Takes a slot for an attempt of this kind.
    #[doc(hidden)]
    pub fn take(&mut self, kind: &str) {
        let free = match self.share_index_by_kind.get(kind) {
            Some(&index) => &mut self.shares[index].1,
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
        let mut free_slots = FreeSlots::of(&offer);
        ["crop", "exec"].into_iter().for_each(|kind| free_slots.take(kind));
        let free = |free_slots: &FreeSlots<'_>| ["crop", "resize", "mail", "exec"].map(|kind| free_slots.has(kind));
        assert_eq!(free(&free_slots), [true, true, true, false]);
        free_slots.take("resize");
        assert_eq!(free(&free_slots), [false, false, true, false]);
    }

    #[test]
    fn labels_that_say_nothing_are_ignored() {
        let labels = ["", "1", "1 x", "x -1"].map(|value| (format!("{}{value}", Share::LABEL), value.to_owned()));
        let offer = WorkerOffer::from(Offer { slots: 1, labels: labels.into(), ..Offer::default() });
        assert!(!FreeSlots::of(&offer).is_shared() && FreeSlots::of(&offer).has("1"));
    }
}
