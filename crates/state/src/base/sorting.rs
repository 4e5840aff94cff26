//! Sorting that adds little to the compile time and to the size of the binary.
//!
//! The standard library compiles its whole sort again for each type and closure, also behind each `collect()` into a
//! `BTreeMap` or a `BTreeSet`. These methods share one copy, or need none. Hot paths keep the faster standard ones.

use std::cmp::Ordering;

/// Stable sorts of a slice that share their code.
pub trait OrderBy<T> {
    /// Does the same as [`slice::sort_by`].
    fn order_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// Does the same as [`slice::sort_by_cached_key`].
    fn order_by_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);
}

impl<T> OrderBy<T> for [T] {
    fn order_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        let swaps = swaps(self.len(), &|left, right| compare(&self[left], &self[right]));
        swaps.into_iter().enumerate().for_each(|(index, other)| self.swap(index, other));
    }

    fn order_by_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        let keys: Vec<K> = self.iter().map(key).collect();
        let swaps = swaps(self.len(), &|left, right| keys[left].cmp(&keys[right]));
        swaps.into_iter().enumerate().for_each(|(index, other)| self.swap(index, other));
    }
}

/// The collection of an iterator into a tree, without a sort.
pub trait CollectTree: Iterator + Sized {
    /// Does the same as [`Iterator::collect`], by inserting one item after the other.
    fn collect_tree<C: Default + Extend<Self::Item> + IntoIterator<Item = Self::Item>>(self) -> C {
        let mut tree = C::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}

/// Returns for each index, from the first one on, the index with which to swap it so that the items end up in order.
fn swaps(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    // `sources[i]` is first the original index of the item that belongs at `i`. The loop replaces it with the index at
    // which that item is after the earlier swaps.
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_by(|&left, &right| compare(left, right));
    // The item at each index, and the index of each item, after the swaps so far.
    let (mut items, mut indexes): (Vec<usize>, Vec<usize>) = (0..len).map(|index| (index, index)).unzip();
    for (index, source) in sources.iter_mut().enumerate() {
        *source = indexes[*source];
        indexes[items[index]] = *source;
        items.swap(index, *source);
    }
    sources
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dice::Dice;

    #[test]
    fn the_order_is_that_of_the_standard_library() {
        for len in 0..200 {
            let mut dice = Dice(len);
            let items: Vec<(u64, u64)> = (0..len).map(|index| (dice.below(20), index)).collect();
            let [mut expected, mut compared, mut keyed] = [items.clone(), items.clone(), items];
            expected.sort_unstable();
            compared.order_by(|left, right| left.0.cmp(&right.0));
            keyed.order_by_key(|item| item.0);
            assert_eq!([&compared, &keyed], [&expected; 2]);
        }
    }
}
