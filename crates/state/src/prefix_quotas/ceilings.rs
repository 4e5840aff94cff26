//! Checks a request for tasks or keys against the quotas of prefixes.
//!
//! A *ceiling* is the quota of one prefix together with its current use. That use is a sum over several parts of the
//! state, such as the tasks and the keys. Each part implements [`Charged`], which reports its bytes for each prefix.
//!
//! The code that applies a request holds a `&mut` to the part that it changes, and cannot read the whole state
//! meanwhile. So the use by all other parts is computed beforehand, and each check adds the use by the changed part.

use std::collections::BTreeMap;

use super::{Charged, UsageByOtherParts};
use crate::mutants::{Bug, is_on};
use crate::{Refusal, RefusalCode, Refused};

/// The quotas that apply to a request, with their use by the parts of the state that the request does not change.
#[derive(Clone, Copy)]
pub(crate) struct Ceilings<'a>(Option<&'a UsageByOtherParts>);

/// The quota of one prefix and its use, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Ceiling<'a> {
    pub(crate) prefix: &'a str,
    pub(crate) quota: u64,
    pub(crate) taken: u64,
}

impl UsageByOtherParts {
    /// Returns the ceilings for a request that changes only the part of the state that this usage leaves out.
    pub(crate) fn ceilings(&self) -> Ceilings<'_> {
        let Self(usage) = self;
        let has_quotas = !usage.quotas.is_empty() && !is_on(Bug::IgnoresPrefixQuota);
        Ceilings(has_quotas.then_some(self))
    }
}

impl<'a> Ceilings<'a> {
    /// No ceilings. This is for work that was already accepted, and must be able to finish. The module `excess` limits
    /// that work.
    pub(crate) const NONE: Self = Self(None);

    /// Returns the ceiling of a name. `changed_part` is the part of the state that the request changes.
    pub(crate) fn ceiling_of(self, name: &str, changed_part: &dyn Charged) -> Option<Ceiling<'a>> {
        let UsageByOtherParts(others) = self.0?;
        let index = others.quotas.index_of(name)?;
        let ceiling = others.at(index);
        Some(Ceiling { taken: ceiling.taken + changed_part.taken_by(index), ..ceiling })
    }

    /// Refuses to add these bytes under these names, unless all fit. If no prefix has a quota, `growth` is not
    /// evaluated.
    pub(crate) fn check<'n>(
        self,
        changed_part: &dyn Charged,
        growth: impl Iterator<Item = (&'n str, u64)>,
    ) -> Result<(), Refused> {
        let Some(UsageByOtherParts(others)) = self.0 else { return Ok(()) };
        let mut sums = BTreeMap::<&str, u64>::new();
        for (name, bytes) in growth {
            if let Some((prefix, _)) = others.quotas.get(name) {
                *sums.entry(prefix).or_default() += bytes;
            }
        }
        sums.into_iter()
            .try_for_each(|(prefix, bytes)| self.ceiling_of(prefix, changed_part).expect("it has a quota").check(bytes))
    }
}

impl Ceiling<'_> {
    /// Returns true if this name belongs to the prefix.
    pub(crate) fn covers(self, name: &str) -> bool {
        name.starts_with(self.prefix)
    }

    /// Refuses to add this many bytes if they do not fit.
    pub(crate) fn check(self, bytes: u64) -> Result<(), Refused> {
        if bytes <= self.unused() {
            return Ok(());
        }
        let needed_quota = self.taken.saturating_add(bytes);
        // In a refusal with this code, `number` is the size that the request wanted to add.
        Err(Refusal { number: bytes, ..self.refusal(needed_quota) }.into())
    }

    /// Returns the bytes that are left of the quota.
    pub(crate) fn unused(self) -> u64 {
        self.quota.saturating_sub(self.taken)
    }

    /// Returns the bytes that are taken beyond the quota.
    pub(super) fn excess(self) -> u64 {
        self.taken.saturating_sub(self.quota)
    }

    /// Returns a refusal that names two quotas: `prefix_quota` is the one that the prefix has, and `quota` is the one
    /// that it would need for the request to fit.
    pub(super) fn refusal(self, needed_quota: u64) -> Refusal {
        Refusal {
            prefix: self.prefix.to_owned(),
            prefix_quota: self.quota,
            quota: needed_quota,
            ..Refusal::new(RefusalCode::PREFIX_QUOTA)
        }
    }
}
