//! Sets of GPUs. The master identifies a GPU by its position in its worker's list, because only the worker needs the
//! real ids.

use std::ops::{BitAnd, BitOr, Sub};

use serde::{Deserialize, Serialize};

/// Some GPUs of one worker, as a bit mask: bit `n` stands for the GPU at position `n` of the worker's list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GpuSet(u64);

/// The GPUs of a worker that lets the master choose the GPUs for each attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GpuOffer {
    /// All its GPUs.
    pub all: GpuSet,
    /// The GPUs that are in use, possibly by an attempt that the master does not know.
    pub taken: GpuSet,
    /// Their ids, if all are numbers. Other ids are too long for an offer.
    pub numbers: Vec<u8>,
}

impl GpuSet {
    /// The empty set.
    pub const NONE: Self = Self(0);

    /// The number of positions.
    const CAPACITY: usize = u64::BITS as usize;

    /// Returns true if it has no GPU.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self == Self::NONE
    }

    /// Returns true if both have a GPU in common.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        !(self & other).is_empty()
    }

    /// Returns the positions in ascending order, counted from 0.
    pub fn positions(self) -> impl Iterator<Item = usize> {
        (0..Self::CAPACITY - self.0.leading_zeros() as usize).filter(move |position| (self.0 >> position) & 1 == 1)
    }
}

impl FromIterator<usize> for GpuSet {
    fn from_iter<I: IntoIterator<Item = usize>>(positions: I) -> Self {
        Self(positions.into_iter().filter(|&it| it < Self::CAPACITY).fold(0, |bits, it| bits | (1 << it)))
    }
}

impl BitOr for GpuSet {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for GpuSet {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for GpuSet {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl GpuOffer {
    /// Creates the offer of a worker whose GPUs have these ids. Returns `None` if there are no GPUs, or too many for a
    /// set.
    pub fn new(ids: &[String], taken: GpuSet) -> Option<Box<Self>> {
        let numbers = ids.iter().map(|id| id.parse().ok()).collect::<Option<_>>().unwrap_or_default();
        let all = (0..ids.len()).collect();
        (1..=GpuSet::CAPACITY).contains(&ids.len()).then(|| Box::new(Self { all, taken, numbers }))
    }

    /// Returns the name of a GPU for a message.
    pub fn name(&self, position: usize) -> String {
        match self.numbers.get(position) {
            Some(number) => format!("GPU {number}"),
            None => format!("the GPU at index {position}"),
        }
    }
}
