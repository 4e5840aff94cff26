//! The checks of new tasks against the quotas of prefixes, and the sizes that tasks and jobs count for there.
//!
//! Suppose that an operator gives the prefix `photos/` a quota of 100 MiB. A task of the type `photos/resize` is then
//! refused if it would take that prefix beyond its quota, even though the cluster has space. This file is the part of
//! `Tasks` that makes this check, and that tells `prefix_quotas` how many bytes each prefix uses for tasks.
//!
//! A *ceiling* is the quota of one prefix together with its current use. A task counts for the prefix of its kind.

use crate::prefix_quotas::{Ceilings, Charged, PrefixBytes};
use crate::tasks::{Submission, Tasks};
use crate::{PackedOptions, Refused, TaskDefinition, TaskSpec};

impl Tasks {
    /// Refuses tasks that exceed the quota of a prefix.
    pub(crate) fn check_ceilings(
        &self,
        Submission { tasks, options, .. }: Submission<'_>,
        ceilings: Ceilings<'_>,
    ) -> Result<(), Refused> {
        // The options are stored by the position of their task in the submission.
        let options_size = |position: u32| options.get(&position).map_or(0, PackedOptions::size);
        ceilings.check(self, (0..).zip(tasks).map(|(position, spec)| self.growth_by(spec, options_size(position))))
    }

    /// Refuses one task that exceeds the quota of a prefix.
    pub(in crate::tasks) fn check_ceiling(&self, task: &TaskDefinition, ceilings: Ceilings<'_>) -> Result<(), Refused> {
        ceilings.check(self, std::iter::once_with(|| self.growth_by(&task.spec, task.options.size())))
    }

    /// Returns the task type, whose prefix is charged, and an upper bound of the bytes that the task adds. A duplicate
    /// of a recorded task adds nothing.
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
    /// Makes each part of the task state compute its size for each of these prefixes, and keep it up to date.
    fn count_prefixes(&mut self, prefixes: &PrefixBytes) {
        self.records.count_prefixes(prefixes, |id, stage| self.acknowledged.may_evict(id, stage));
        self.jobs.count_prefixes(prefixes);
        self.permits.count_prefixes(prefixes);
        self.attachments.count_prefixes(prefixes);
        self.uploads.count_prefixes(prefixes);
        self.archive.count_prefixes(prefixes);
    }

    /// Returns the bytes that tasks use under one prefix. `index` is its position among the prefixes with a quota.
    fn taken_by(&self, index: usize) -> u64 {
        let limits = if self.rules.charges_prefixes_fully() { self.permits.taken_by(index) } else { 0 };
        let archived = if self.rules.separates_teams() { self.archive.taken_by(index) } else { 0 };
        // Attachments are the data outside a task's record, such as its steps and its checkpoint.
        let attachments_and_uploads = self.attachments.taken_by(index) + self.uploads.taken_by(index);
        // The last term is for results that their submitters have acknowledged, but that still wait for the archive.
        self.records.by_prefix().at(index)
            + self.jobs.by_prefix().at(index)
            + attachments_and_uploads
            + limits
            + archived
            + self.charge_for_acknowledged(index)
    }
}
