//! Random numbers for tests. The same seed gives the same sequence.

/// A small random number generator (SplitMix64).
#[derive(Clone, Debug)]
pub struct Dice(pub u64);

impl Dice {
    /// Returns a random number.
    #[inline]
    pub fn any(&mut self) -> u64 {
        crate::split_mix::next(&mut self.0)
    }

    /// Returns a number below `end`.
    #[inline]
    pub fn below(&mut self, end: u64) -> u64 {
        self.any() % end
    }

    /// Returns a number from `least` to `most`, both included.
    #[inline]
    pub fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.below(most - least + 1)
    }

    /// Returns true with a chance of `permille` in a thousand.
    #[inline]
    pub fn happens(&mut self, permille: u64) -> bool {
        self.below(1000) < permille
    }

    /// Returns true with a chance of 1 in `count`.
    #[inline]
    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// Returns a random element of a list that is not empty.
    pub fn pick<T: Copy>(&mut self, list: &[T]) -> T {
        list[self.below(list.len() as u64) as usize]
    }

    /// Returns a random element, or `None` if the list is empty.
    pub fn try_pick<T: Copy>(&mut self, list: &[T]) -> Option<T> {
        (!list.is_empty()).then(|| self.pick(list))
    }
}
