//! Quotas of prefixes: limits on the size of all data whose names begin with a given prefix.
//!
//! For example, a quota of 100 MiB for `photos/` covers the keys and the tasks of the team with that prefix, so that
//! this team cannot fill the cluster.
//!
//! Only the quotas are stored. Each [`Charged`] part of the state keeps its own sums by prefix, and a [`PrefixUsage`]
//! adds them up. `ceilings` checks requests for tasks and keys. `excess` checks all other data, and limits how far
//! accepted work may exceed a quota.
//!
//! The *attachments* of a task are its steps, signals, checkpoints and undo records. They count for the prefix of its
//! type.
//!
//! # Invariants
//!
//! * No prefix begins with another, so a name counts for at most one.
//! * All sums have exactly the prefixes that have a quota, so an index names the same prefix in all of them.

mod ceilings;
mod excess;
mod prefix_bytes;

pub(super) use self::ceilings::{Ceiling, Ceilings};
pub(super) use self::excess::{Growth, NameRoom};
pub(super) use self::prefix_bytes::PrefixBytes;
use super::answer::require;
use super::bounds::{MAX_KEY, MAX_PREFIX_QUOTAS, QUOTAS, check_size};
use super::digest::{Sum, Tag, fingerprint};
use super::image::Item;
use super::{Answer, ClusterChange, Operation, Refusal, RefusalCode, Refused, State};
use crate::numbered::numbered;

numbered! {
    /// The quota of a prefix, and how much of it is taken.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct PrefixQuota {
        /// The prefix of the names that count. The name of a task is its kind.
        pub prefix: String,
    } and {
        /// Their greatest total size, in bytes.
        1 => pub quota: u64,
        /// Their present size, in bytes. Accepted work may take it beyond the quota.
        2 => pub taken: u64,
    }
}

/// The quotas of all prefixes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PrefixQuotas {
    quotas: PrefixBytes,
    digest: Sum,
}

/// A part of the state that counts for the quotas of prefixes.
pub(crate) trait Charged {
    /// Computes the sums for these prefixes, and keeps them up to date from here on.
    fn count_prefixes(&mut self, prefixes: &PrefixBytes);

    /// Returns the sum for the prefix with this index, in bytes.
    fn taken_by(&self, index: usize) -> u64;
}

/// The quotas of all prefixes, and the bytes that each prefix takes at one moment.
pub(crate) struct PrefixUsage {
    quotas: PrefixBytes,
    taken: Vec<u64>,
}

/// The usage by all parts of the state except the part that a request is about to change.
pub(crate) struct UsageByOtherParts(PrefixUsage);

impl State {
    /// Sets or clears the quota of a prefix. If that adds or removes a prefix, it visits all data.
    pub(super) fn set_prefix_quota(&mut self, prefix: &str, bytes: Option<u64>) -> Result<(), Refused> {
        // The prefix had a quota and has none any more, or the reverse. The indexes shift, so all sums are computed
        // again.
        if self.prefix_quotas.set(prefix, bytes)?.is_some() != bytes.is_some() {
            let Self { tasks, keys, rights, counters, actors, schedules, prefix_quotas, .. } = self;
            let parts: [&mut dyn Charged; 6] = [tasks, keys, rights, counters, actors, schedules];
            for part in parts {
                part.count_prefixes(&prefix_quotas.quotas);
            }
            self.tasks.weigh_all_attachments();
        }
        self.tasks.set_prefix_quotas(self.prefix_quotas.quotas.clone());
        Ok(())
    }

    pub(super) fn prefix_quota_views(&self) -> Vec<PrefixQuota> {
        let view = |Ceiling { prefix, quota, taken }: Ceiling<'_>| PrefixQuota {
            quota,
            taken,
            ..PrefixQuota::new(prefix.into())
        };
        self.usage().iter().map(view).collect()
    }

    /// Returns the usage by all parts of the state but one, which a request is about to change.
    pub(super) fn usage_beside(&self, changed_part: &dyn Charged) -> UsageByOtherParts {
        let mut usage = self.usage();
        usage.taken.iter_mut().enumerate().for_each(|(index, taken)| *taken -= changed_part.taken_by(index));
        UsageByOtherParts(usage)
    }

    /// Recomputes the size of the steps and other attachments of the task to which an operation has added data.
    pub(super) fn charge_operation(&mut self, operation: &Operation, answer: &Answer) {
        let task = match (operation, answer) {
            (Operation::SignalWithStart(_), Answer::Submitted(tasks)) => tasks.first().map(|it| it.task),
            _ => operation.extended_task(),
        };
        task.into_iter().for_each(|task| self.tasks.weigh_attachments(task));
    }

    /// Recomputes the size of the attachments of the tasks whose attempts have begun or ended, and of new tasks, which
    /// may inherit some.
    pub(super) fn charge_changes(&mut self, changes: &[ClusterChange]) {
        for change in changes {
            match change {
                ClusterChange::Submitted(task) | ClusterChange::Ended { task, .. } => {
                    self.tasks.weigh_attachments(*task)
                }
                ClusterChange::Pending { attempt, .. } => self.tasks.weigh_attachments(attempt.task),
                ClusterChange::Assigned(task) => self.tasks.weigh_attachments(task.id),
                _ => {}
            }
        }
    }

    pub(crate) fn usage(&self) -> PrefixUsage {
        let parts: [&dyn Charged; 6] =
            [&self.tasks, &self.keys, &self.rights, &self.counters, &self.actors, &self.schedules];
        let parts = if self.rules().charges_prefixes_fully() { &parts[..] } else { &parts[..2] };
        let quotas = self.prefix_quotas.quotas.clone();
        let taken = (0..quotas.iter().count()).map(|index| parts.iter().map(|part| part.taken_by(index)).sum());
        PrefixUsage { taken: taken.collect(), quotas }
    }
}

impl PrefixUsage {
    pub(crate) fn at(&self, index: usize) -> Ceiling<'_> {
        Ceiling { prefix: self.quotas.prefix_at(index), quota: self.quotas.at(index), taken: self.taken[index] }
    }

    fn iter(&self) -> impl Iterator<Item = Ceiling<'_>> {
        (0..self.taken.len()).map(|index| self.at(index))
    }
}

impl PrefixQuotas {
    /// Returns the hash of all quotas. It is zero if there are none, as in builds without them.
    pub(super) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns the records of a snapshot image. They come before all data in the image, so that a restore can count
    /// each record for its prefix as it adds it.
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
