//! Amounts of resources: tasks ask for them, and workers offer them.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{AddAssign, SubAssign};

use serde::{Deserialize, Serialize};

use crate::bounds::LABEL_BYTES;
use crate::{Refusal, RefusalCode, Refused};

/// Whole amounts by name: `cpus`, `memory` in bytes, `gpus`, and custom names. A missing amount is zero.
///
/// Sums and differences saturate.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Resources {
    /// The number of CPUs.
    pub cpus: u64,
    /// The memory, in bytes.
    pub memory: u64,
    /// The number of GPUs.
    pub gpus: u64,
    /// The custom resources. No amount is zero.
    custom: BTreeMap<String, u64>,
}

impl Resources {
    /// The greatest number of custom resources.
    pub const MAX_NAMES: usize = 16;

    /// The greatest length of a name, in bytes.
    pub const MAX_NAME: usize = 64;

    /// The greatest amount. As memory, it is 256 TiB.
    pub const MAX_AMOUNT: u64 = 1 << 48;

    /// Returns the amount with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> u64 {
        match name {
            CPUS => self.cpus,
            MEMORY => self.memory,
            GPUS => self.gpus,
            _ => self.custom.get(name).copied().unwrap_or(0),
        }
    }

    /// Sets the amount with this name.
    pub fn set(&mut self, name: &str, amount: u64) {
        match name {
            CPUS => self.cpus = amount,
            MEMORY => self.memory = amount,
            GPUS => self.gpus = amount,
            _ if amount == 0 => drop(self.custom.remove(name)),
            _ => drop(self.custom.insert(name.to_owned(), amount)),
        }
    }

    /// Returns the amounts that are not zero, with their names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        let standard = [(CPUS, self.cpus), (MEMORY, self.memory), (GPUS, self.gpus)];
        standard.into_iter().filter(|(_, amount)| *amount > 0).chain(self.custom())
    }

    /// Returns the amounts that are not zero as a map, which is their form in JSON.
    #[must_use]
    pub fn to_map(&self) -> BTreeMap<String, u64> {
        self.iter().map(|(name, amount)| (name.to_owned(), amount)).collect()
    }

    /// Returns true if all amounts are zero.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        (self.cpus, self.memory, self.gpus) == (0, 0, 0) && self.custom.is_empty()
    }

    /// Returns true if each amount is at least the amount in `asked`.
    #[must_use]
    pub fn covers(&self, asked: &Self) -> bool {
        self.cpus >= asked.cpus && self.memory >= asked.memory && self.covers_devices(asked)
    }

    /// Returns the amounts that a task gets if it asks for these.
    ///
    /// Tasks with different amounts wait in different queues. To keep the queues few, an amount of memory that a
    /// program has computed is rounded up, by at most an eighth. Sizes that people type stay as they are: whole GiB,
    /// and bytes or MiB with two significant digits.
    #[must_use]
    pub fn rounded(&self) -> Self {
        let memory = self.memory.min(Self::MAX_AMOUNT);
        let has_two_digits = |number: u64| number.is_multiple_of(10_u64.pow(number.ilog10().saturating_sub(1)));
        let is_round = memory.is_multiple_of(1 << 30)
            || has_two_digits(memory)
            || (memory.is_multiple_of(1 << 20) && has_two_digits(memory >> 20));
        // Any other amount keeps its four highest bits, which leaves eight sizes between two powers of two.
        let step = if is_round { 1 } else { 1 << memory.ilog2().saturating_sub(3) };
        Self { memory: memory.next_multiple_of(step), ..self.clone() }
    }

    /// Refuses amounts that no cluster would record.
    ///
    /// # Errors
    ///
    /// [`Refused`] for an invalid name, too many names, or too large an amount.
    pub fn check(&self) -> Result<(), Refused> {
        let is_name = |name: &str| {
            (1..=Self::MAX_NAME).contains(&name.len())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte))
                && Self::standard_name(name).is_none()
        };
        let code = if self.custom.len() > Self::MAX_NAMES {
            RefusalCode::MANY_RESOURCES
        } else if !self.custom().all(|(name, _)| is_name(name)) {
            RefusalCode::RESOURCE_NAME
        } else if !self.iter().all(|(_, amount)| (1..=Self::MAX_AMOUNT).contains(&amount)) {
            RefusalCode::RESOURCE_AMOUNT
        } else {
            return Ok(());
        };
        Err(Refusal::new(code).into())
    }

    /// Returns the standard resource that a name means, in any spelling. A custom resource cannot have such a name.
    #[must_use]
    pub fn standard_name(name: &str) -> Option<&'static str> {
        let spellings = [("cpu", CPUS), (CPUS, CPUS), ("mem", MEMORY), (MEMORY, MEMORY), ("gpu", GPUS), (GPUS, GPUS)];
        spellings.into_iter().find(|(spelling, _)| spelling.eq_ignore_ascii_case(name)).map(|(_, standard)| standard)
    }

    /// Returns one amount as users write it, such as `4` or `1.5GiB`.
    #[must_use]
    pub fn amount_text(name: &str, amount: u64) -> String {
        let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
        let Some((shift, unit)) = units.into_iter().find(|(shift, _)| name == MEMORY && amount >> shift > 0) else {
            return amount.to_string();
        };
        let hundredths = (u128::from(amount) * 100) >> shift;
        format!("{}{unit}", hundredths as f64 / 100.0)
    }

    /// Returns the amounts of the custom resources.
    #[doc(hidden)]
    pub fn custom(&self) -> impl Iterator<Item = (&str, u64)> {
        self.custom.iter().map(|(name, amount)| (name.as_str(), *amount))
    }

    /// Returns true if the GPUs and the custom resources suffice.
    #[doc(hidden)]
    pub fn covers_devices(&self, asked: &Self) -> bool {
        self.gpus >= asked.gpus && asked.custom.iter().all(|(name, amount)| self.custom.get(name) >= Some(amount))
    }

    /// Returns the memory that the names take, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.custom.keys().map(|name| LABEL_BYTES + name.len() as u64).sum()
    }

    fn combine(&mut self, other: &Self, operation: fn(u64, u64) -> u64) {
        self.cpus = operation(self.cpus, other.cpus);
        self.memory = operation(self.memory, other.memory);
        self.gpus = operation(self.gpus, other.gpus);
        other.custom().for_each(|(name, amount)| self.set(name, operation(self.get(name), amount)));
    }
}

impl AddAssign<&Self> for Resources {
    fn add_assign(&mut self, other: &Self) {
        self.combine(other, u64::saturating_add);
    }
}

impl SubAssign<&Self> for Resources {
    fn sub_assign(&mut self, other: &Self) {
        self.combine(other, u64::saturating_sub);
    }
}

impl<'a> std::iter::Sum<&'a Self> for Resources {
    fn sum<I: Iterator<Item = &'a Self>>(all: I) -> Self {
        let mut sum = Self::default();
        all.for_each(|one| sum += one);
        sum
    }
}

impl<N: AsRef<str>> FromIterator<(N, u64)> for Resources {
    fn from_iter<I: IntoIterator<Item = (N, u64)>>(amounts: I) -> Self {
        let mut resources = Self::default();
        amounts.into_iter().for_each(|(name, amount)| resources.set(name.as_ref(), amount));
        resources
    }
}

/// Writes, for example, `cpus=4 memory=8GiB`.
impl fmt::Display for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = |(name, amount): (&str, u64)| format!("{}={}", name.escape_debug(), Self::amount_text(name, amount));
        f.pad(&self.iter().map(word).collect::<Vec<_>>().join(" "))
    }
}

const CPUS: &str = "cpus";
const MEMORY: &str = "memory";
const GPUS: &str = "gpus";

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn rounded(memory: u64) -> u64 {
        Resources { memory, ..Resources::default() }.rounded().memory
    }

    #[test]
    fn typed_memory_stays_and_computed_memory_has_few_sizes() {
        for typed in [0, 1, 300 << 20, 1_536 << 20, 1_500 << 20, 125 << 30, 2_500_000_000] {
            assert_eq!(rounded(typed), typed);
        }
        let computed = ((1 << 30) + 1..2 << 30).step_by(99_991);
        assert!(computed.clone().all(|asked| (asked..=asked + asked / 8).contains(&rounded(asked))));
        assert_eq!(computed.map(rounded).collect::<BTreeSet<_>>().len(), 8);
    }

    #[test]
    fn invalid_names_and_amounts_are_refused() {
        let is_valid = |name: &str, amount| Resources::from_iter([(name, amount)]).check().is_ok();
        assert!(is_valid("example.com/fpga", 2) && is_valid("memory", Resources::MAX_AMOUNT));
        assert!(
            !is_valid("", 1) && !is_valid("a b", 1) && !is_valid(&"a".repeat(65), 1) && !is_valid("cpus", u64::MAX)
        );
        assert!(!is_valid("gpu", 1) && !is_valid("CPUS", 1));
        assert!((0..17).map(|name| (name.to_string(), 1)).collect::<Resources>().check().is_err());
    }

    #[test]
    fn a_difference_has_no_empty_amounts() {
        let mut free = Resources::from_iter([("cpus", 2), ("memory", 2 << 30), ("seats", 1), ("tapes", 3)]);
        free -= &Resources::from_iter([("cpus", 3), ("memory", 1 << 29), ("seats", 1), ("other", 1)]);
        assert_eq!(free.to_string(), "memory=1.5GiB tapes=3");
    }
}
