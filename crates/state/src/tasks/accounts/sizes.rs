//! The sizes that tasks count for in the quota, in the backlog and in a snapshot image.
//!
//! The state asks these methods of `Tasks`, for example, whether a submission still fits. Most of the memory belongs to
//! the records of the tasks. Each feature, such as plans, jobs or limits, has a table of its own beside them, whose
//! size is added here.
//!
//! The size that a record counts for is called its *weight*. It is computed from the content, so that it is the same on
//! all replicas.
//!
//! The master sorts waiting tasks into queues, and the memory of these queues is counted, too. Clusters before version
//! 3 have simpler rules (`Weights::First`), which ignore it.

use std::collections::BTreeSet;

use crate::PackedOptions;
use crate::bounds::{MAX_BACKLOG, PACKED_BYTES, QUEUE_BYTES, QUEUED_BYTES, Quota, RETURNED_BYTES, TASK_BYTES};
use crate::migration::Rules;
use crate::tasks::records::stored_task::Weights;
use crate::tasks::{Submission, TaskSpec, Tasks};

impl Tasks {
    /// Returns true if these tasks and plans fit into the backlog. Tasks whose idempotency key is recorded already need
    /// no space.
    pub(crate) fn has_room(&self, submission: Submission<'_>, quota: Quota) -> bool {
        let new_bytes = self.weight_of(submission);
        new_bytes == 0 || self.backlog() + new_bytes <= self.backlog_limit(quota)
    }

    /// Returns the size of the backlog, in bytes.
    pub(crate) fn backlog(&self) -> u64 {
        let plans = self.plans.bytes() + self.pins.bytes();
        self.records.sizes().backlog + self.master_bytes() + plans + self.undo.bytes() + self.permits.backlog()
    }

    /// Returns the greatest size of the backlog, in bytes.
    pub(crate) fn backlog_limit(&self, quota: Quota) -> u64 {
        match self.records.sizes().weights {
            Weights::First => MAX_BACKLOG,
            Weights::Current => quota.for_backlog(),
        }
    }

    /// Returns the size that a submission counts for, without the tasks that are recorded already, in bytes.
    pub(crate) fn weight_of(&self, Submission { tasks, plans, options }: Submission<'_>) -> u64 {
        // A replay also takes over the stored steps of its dead task (`bytes_to_inherit`).
        let without_options =
            self.fresh_weight(tasks) + self.plans_weight(tasks, plans) + self.bytes_to_inherit(tasks) as u64;
        if options.is_empty() {
            return without_options;
        }

        // `options` has the options of single tasks, by their indexes in `tasks`. Only fresh tasks count.
        let is_fresh = |index: u32| tasks.get(index as usize).is_some_and(|spec| self.is_fresh(spec));
        let new_options = || options.iter().filter(|(index, _)| is_fresh(**index)).map(|(_, options)| options);
        // Each combination of submitter, tenant and resources may need its own queue.
        let owners = new_options().map(|it| (it.submitter(), it.tenant())).filter(|owner| *owner != (None, None));
        let queues = owners.collect::<BTreeSet<_>>().len() as u64 * QUEUE_BYTES;
        let resource_sets: BTreeSet<_> = new_options().filter_map(PackedOptions::resources).collect();
        let queues = queues + resource_sets.iter().map(|resources| QUEUE_BYTES + resources.bytes()).sum::<u64>();
        without_options + queues + new_options().map(PackedOptions::size).sum::<usize>() as u64
    }

    /// Returns the size that the *fresh* tasks among these count for, in bytes. A task is fresh unless its idempotency
    /// key is recorded already.
    fn fresh_weight(&self, specs: &[TaskSpec]) -> u64 {
        let fresh = || specs.iter().filter(|spec| self.is_fresh(spec));
        let queues = match self.records.sizes().weights {
            Weights::First => 0,
            Weights::Current => self.queues.waiting().bytes_of_new(fresh()),
        };
        queues + fresh().map(|spec| self.records.sizes().weights.of_new(spec)).sum::<u64>()
    }

    /// Returns the size of all tasks, in bytes.
    pub fn bytes(&self) -> u64 {
        // `unmet` has the unmet dependencies of replayable tasks, and `runners` the external workers of attempts.
        let for_running =
            self.plans.bytes() + self.undo.bytes() + self.unmet.bytes() + self.runners.bytes() + self.reports.bytes();
        // These features affect how long a record is kept. `acknowledged` has the tasks whose submitter has confirmed
        // the outcome.
        let for_retention = self.pins.bytes() + self.acknowledged.bytes() + self.jobs.bytes() + self.workflows.bytes();
        // `lineages` has the links from finished tasks to their replays and retries.
        let others = self.lineages.bytes() + self.erased.bytes() + self.archive.bytes() + self.uploads.bytes();
        // `charged` is the size of the records, except the ones that are retained for replay, which count for no quota.
        self.records.sizes().charged + self.master_bytes() + for_running + self.permits.bytes() + others + for_retention
    }

    /// Returns the memory that the master needs for pending tasks, in bytes: the queues without their tasks, and a copy
    /// of each task that has had an attempt.
    fn master_bytes(&self) -> u64 {
        match self.records.sizes().weights {
            Weights::First => 0,
            Weights::Current => self.queues.waiting().bytes() + RETURNED_BYTES * self.queues.returned().len() as u64,
        }
    }

    /// Returns the approximate size of all records in a snapshot image, in bytes. The additional memory around each
    /// record is not included.
    pub(crate) fn image_bytes(&self) -> u64 {
        // Subtract the overhead in memory that each record was charged for. It depends on the record's form: an
        // assigned task is unpacked, while pending and finished (`expiring`) tasks are usually packed, that is, stored
        // encoded.
        let per_unpacked = TASK_BYTES - IMAGE_BYTES;
        let per_pending = if self.records.sizes().weights == Weights::First { per_unpacked } else { QUEUED_BYTES };
        let overhead = self.records.counts().assigned * per_unpacked
            + self.records.counts().pending * per_pending
            + self.queues.expiring().len() as u64 * PACKED_BYTES;
        // An image also has the records that are `retained` for replay, although they are not `charged` to the quota.
        let records = (self.records.sizes().charged + self.records.sizes().retained).saturating_sub(overhead);
        // The archive's lists of tasks and keys are estimated at half of the memory that they take.
        records + self.undo.bytes() + self.archive.bytes() / 2
    }

    /// Recomputes the sizes of all records by the rules of a cluster version.
    pub(crate) fn weigh_for(&mut self, rules: Rules) {
        self.records.weigh(Weights::of(rules));
    }
}

/// Approximate size of an assigned task in a snapshot image in addition to its content, in bytes.
const IMAGE_BYTES: u64 = 64;
