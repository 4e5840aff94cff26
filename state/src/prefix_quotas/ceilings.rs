//! The check of a request against the quotas of prefixes.

use std::collections::BTreeMap;

use super::{PrefixBytes, PrefixQuotas};
use crate::mutants::{Bug, is_on};
use crate::{Refusal, RefusalCode, Refused};

/// One of the two parts of the state that count for the quotas of prefixes: the tasks with their jobs, or the keys.
pub(crate) trait Charged {
    /// Computes the sums for these prefixes, and keeps them up to date from here on.
    fn count_prefixes(&mut self, prefixes: &PrefixBytes);

    /// Returns the sum for one of them, in bytes.
    fn taken_by(&self, prefix: &str) -> u64;
}

/// The quotas that bind a request, and the part of the state that it does not change.
#[derive(Clone, Copy)]
pub(crate) struct Ceilings<'a>(Option<(&'a PrefixBytes, &'a dyn Charged)>);

/// The quota of one prefix and its use, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Ceiling<'a> {
    prefix: &'a str,
    quota: u64,
    taken: u64,
}

impl PrefixQuotas {
    /// Returns the ceilings for a request that changes only the other part of the state.
    pub(crate) fn beside<'a>(&'a self, unchanged: &'a dyn Charged) -> Ceilings<'a> {
        let has_any = !self.quotas.is_empty() && !is_on(Bug::IgnoresPrefixQuota);
        Ceilings(has_any.then_some((&self.quotas, unchanged)))
    }
}

impl<'a> Ceilings<'a> {
    /// The ceilings of accepted work, which must be able to end.
    pub(crate) const NONE: Self = Self(None);

    /// Returns the ceiling of a name. `own` is the part of the state that the request changes.
    pub(crate) fn of(self, name: &str, own: &dyn Charged) -> Option<Ceiling<'a>> {
        let (quotas, unchanged) = self.0?;
        let (prefix, quota) = quotas.get(name)?;
        Some(Ceiling { prefix, quota, taken: own.taken_by(prefix) + unchanged.taken_by(prefix) })
    }

    /// Refuses to add these bytes under these names, unless all fit. Without any quota, they are not even computed.
    pub(crate) fn check<'n>(
        self,
        own: &dyn Charged,
        growth: impl Iterator<Item = (&'n str, u64)>,
    ) -> Result<(), Refused> {
        let Some((quotas, _)) = self.0 else { return Ok(()) };
        let mut sums = BTreeMap::<&str, u64>::new();
        for (name, bytes) in growth {
            if let Some((prefix, _)) = quotas.get(name) {
                *sums.entry(prefix).or_default() += bytes;
            }
        }
        sums.into_iter().try_for_each(|(prefix, bytes)| self.of(prefix, own).expect("it has a quota").check(bytes))
    }
}

impl Ceiling<'_> {
    /// Returns true if this name counts for it.
    pub(crate) fn covers(self, name: &str) -> bool {
        name.starts_with(self.prefix)
    }

    /// Refuses to add so many bytes if they do not fit.
    pub(crate) fn check(self, bytes: u64) -> Result<(), Refused> {
        if bytes <= self.quota.saturating_sub(self.taken) {
            return Ok(());
        }
        let (prefix, prefix_quota, quota) = (self.prefix.to_owned(), self.quota, self.taken.saturating_add(bytes));
        Err(Refusal { prefix, prefix_quota, quota, number: bytes, ..Refusal::new(RefusalCode::PREFIX_QUOTA) }.into())
    }
}
