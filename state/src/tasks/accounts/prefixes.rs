//! The checks of new tasks against the quotas of prefixes, and the sizes that tasks and jobs count for there.
//!
//! A *ceiling* is the quota of one prefix together with its current use. A task counts for the prefix of its kind.

use crate::prefix_quotas::{Ceilings, Charged, PrefixBytes};
use crate::tasks::{Submission, Tasks};
use crate::version::Version;
use crate::{PackedOptions, Refused, TaskDefinition, TaskSpec};

impl Tasks {
    /// Refuses tasks that exceed the quota of a prefix.
    pub(crate) fn check_ceilings(
        &self,
        Submission { tasks, options, .. }: Submission<'_>,
        ceilings: Ceilings<'_>,
    ) -> Result<(), Refused> {
        let size = |place: u32| options.get(&place).map_or(0, PackedOptions::size);
        ceilings.check(self, (0..).zip(tasks).map(|(place, spec)| self.growth_by(spec, size(place))))
    }

    /// Refuses one task that exceeds the quota of a prefix.
    pub(in crate::tasks) fn check_ceiling(&self, task: &TaskDefinition, ceilings: Ceilings<'_>) -> Result<(), Refused> {
        ceilings.check(self, std::iter::once_with(|| self.growth_by(&task.spec, task.options.size())))
    }

    /// Returns the name under which a submitted task counts, and an upper bound of the bytes that it adds.
    fn growth_by<'a>(&self, spec: &'a TaskSpec, options_size: usize) -> (&'a str, u64) {
        let bytes = self.records.sizes().weights.of_new(spec) + options_size as u64;
        (spec.kind.as_str(), if self.is_fresh(spec) { bytes } else { 0 })
    }
}

impl Tasks {
    pub(crate) fn set_prefix_quotas(&mut self, quotas: PrefixBytes) {
        self.prefix_quotas = quotas;
    }
}

impl Charged for Tasks {
    fn count_prefixes(&mut self, prefixes: &PrefixBytes) {
        self.records.count_prefixes(prefixes, |id, stage| self.acknowledged.may_evict(id, stage));
        self.jobs.count_prefixes(prefixes);
        self.permits.count_prefixes(prefixes);
        self.attachments.count_prefixes(prefixes);
        self.uploads.count_prefixes(prefixes);
        self.archive.count_prefixes(prefixes);
    }

    fn taken_by(&self, index: usize) -> u64 {
        // Limits count from cluster version 10 on, and the memory of archived tasks from version 11 on.
        let limits = if self.version >= Version::V10 { self.permits.taken_by(index) } else { 0 };
        let archived = if self.version >= Version::V11 { self.archive.taken_by(index) } else { 0 };
        let added = self.attachments.taken_by(index) + self.uploads.taken_by(index);
        self.records.by_prefix().at(index) + self.jobs.by_prefix().at(index) + added + limits + archived
    }
}
