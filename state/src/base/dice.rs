//! Random numbers for tests, which a seed repeats.

/// A small random number generator (SplitMix64).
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
}
