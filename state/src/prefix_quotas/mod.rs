//! Quotas of prefixes: ceilings for the tasks, jobs and keys whose names begin alike (D52).
//!
//! Only the quotas are stored. Records, jobs and keys each keep their own sums by prefix, and `ceilings` adds them up.
//!
//! # Invariants
//!
//! * No prefix begins with another, so a name counts for at most one.
//! * All sums have exactly the prefixes that have a quota.

mod ceilings;
mod prefix_bytes;

pub(super) use self::ceilings::{Ceiling, Ceilings, Charged};
pub(super) use self::prefix_bytes::PrefixBytes;
use super::answer::require;
use super::bounds::{MAX_KEY, MAX_PREFIX_QUOTAS, QUOTAS, check_size};
use super::digest::{Sum, Tag, fingerprint};
use super::image::Item;
use super::{Refusal, RefusalCode, Refused, State};
use crate::numbered::numbered;

numbered! {
    /// The quota of a prefix, and how much of it is taken.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct PrefixQuota {
        /// The beginning of the kinds of task, the names of jobs and the keys that count.
        pub prefix: String,
    } and {
        /// Their greatest total size, in bytes.
        1, V9 => pub quota: u64,
        /// Their present size, in bytes. Accepted work may take it beyond the quota.
        2, V9 => pub taken: u64,
    }
}

/// The quotas of all prefixes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PrefixQuotas {
    quotas: PrefixBytes,
    digest: Sum,
}

impl State {
    /// Sets or clears the quota of a prefix. If that adds or removes a prefix, it visits all tasks and keys.
    pub(super) fn set_prefix_quota(&mut self, prefix: &str, bytes: Option<u64>) -> Result<(), Refused> {
        if self.prefix_quotas.set(prefix, bytes)?.is_some() != bytes.is_some() {
            self.tasks.count_prefixes(&self.prefix_quotas.quotas);
            self.keys.count_prefixes(&self.prefix_quotas.quotas);
        }
        Ok(())
    }

    pub(super) fn prefix_quota_views(&self) -> Vec<PrefixQuota> {
        let views = self.prefix_quotas.quotas.iter().map(|(prefix, quota)| {
            let taken = self.tasks.taken_by(prefix) + self.keys.taken_by(prefix);
            PrefixQuota { quota, taken, ..PrefixQuota::new(prefix.to_owned()) }
        });
        views.collect()
    }
}

impl PrefixQuotas {
    /// Returns the hash of all quotas. It is zero if there are none, as in builds without them.
    pub(super) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns the records of a snapshot image. They come before tasks and keys, which then need no second visit.
    pub(super) fn items(&self) -> Vec<Item> {
        self.quotas.iter().map(|(prefix, bytes)| Item::PrefixQuota(prefix.to_owned(), bytes)).collect()
    }

    /// Sets or clears a quota, and returns the earlier one.
    fn set(&mut self, prefix: &str, bytes: Option<u64>) -> Result<Option<u64>, Refused> {
        bytes.map_or(Ok(()), |bytes| self.check(prefix, bytes))?;
        let hash = |bytes: Option<u64>| bytes.map_or(0, |bytes| fingerprint(Tag::PrefixQuota, &(prefix, bytes)));
        let earlier = self.quotas.set(prefix, bytes);
        self.digest.remove(hash(earlier));
        self.digest.add(hash(bytes));
        Ok(earlier)
    }

    fn check(&self, prefix: &str, bytes: u64) -> Result<(), Refused> {
        check_size(prefix.len(), MAX_KEY)?;
        require(!prefix.is_empty() && bytes <= *QUOTAS.end(), RefusalCode::PREFIX_SETTING, 0)?;
        let others: Vec<&str> = self.quotas.iter().map(|(other, _)| other).filter(|&other| other != prefix).collect();
        require(others.len() < MAX_PREFIX_QUOTAS, RefusalCode::MANY_PREFIXES, 0)?;
        match others.into_iter().find(|&other| other.starts_with(prefix) || prefix.starts_with(other)) {
            Some(other) => Err(Refusal { prefix: other.to_owned(), ..Refusal::new(RefusalCode::NESTED_PREFIX) }.into()),
            None => Ok(()),
        }
    }
}
