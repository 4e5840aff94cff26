//! The hashes by which replicas compare their tasks.

use crate::digest::{Tag, fingerprint};
use crate::tasks::Tasks;

impl Tasks {
    /// Returns the hash of all records.
    pub fn digest(&self) -> u64 {
        let parts = [
            self.plans.digest(),
            self.pins.digest(),
            self.undo.digest(),
            self.permits.digest(),
            self.stopping.digest(),
            self.unmet.digest(),
            self.runners.digest(),
            self.reports.digest(),
            self.in_doubt.digest(),
            self.acknowledged.digest(),
            self.erased.digest(),
            self.uploads.digest(),
            self.lineages.digest(),
            self.jobs.digest(),
            self.workflows.digest(),
            self.archive.digest(),
            self.attachments.digest(),
            self.work_hashes.digest(),
        ];
        parts.into_iter().fold(self.records.digest(), u64::wrapping_add)
    }

    /// Returns the hash by which a restored cluster is compared with its backup. It leaves out the parts that a restore
    /// may change: the offset between cluster time and the date, the marks on steps that the lost cluster may have run,
    /// and the links from tasks to their replays (`lineages`).
    pub(crate) fn lasting_digest(&self) -> u64 {
        let date = if self.rules.dates_entries() { self.plans.date_digest() } else { 0 };
        self.digest()
            .wrapping_sub(date)
            .wrapping_sub(self.in_doubt.succession_digest())
            .wrapping_sub(self.lineages.digest())
    }

    /// Returns the hash of the last task id and of all counts.
    pub(crate) fn head(&self) -> u64 {
        fingerprint(Tag::Head, &(self.records.last_id(), self.records.counts()))
    }
}
