//! The sums that the quotas need about jobs: the space that jobs have reserved, and their sizes by the prefixes of
//! their names.
//!
//! The sums are updated with each change, so that a check of a quota visits no jobs. The `count_` functions take the
//! operation as `change`: callers subtract the old record and add the new one.

use super::Jobs;
use super::records::{Member, MemberKey, Status};
use crate::prefix_quotas::PrefixBytes;
use crate::table::Row as _;
use crate::types::JobId;

/// Sums of sizes, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct JobSizes {
    /// The space that jobs have reserved. It leaves out *owned* jobs, which hold the children of a task.
    pub(super) reserved: u64,
    /// All rows and reserves, without the tasks of the members.
    by_prefix: PrefixBytes,
}

impl Jobs {
    pub(in crate::tasks) fn by_prefix(&self) -> &PrefixBytes {
        &self.sizes.by_prefix
    }

    /// Computes the sums for these prefixes.
    pub(in crate::tasks) fn count_prefixes(&mut self, prefixes: &PrefixBytes) {
        self.sizes = JobSizes { reserved: 0, by_prefix: prefixes.zeroed() };
        for (id, status) in self.statuses.clone().iter() {
            self.count_job(*id, status, |sum, bytes| *sum += bytes);
        }
        for (key, member) in self.members.clone().iter() {
            self.count_member(*key, member, |sum, bytes| *sum += bytes);
        }
    }

    /// Applies `change` to every sum that includes a job with this status.
    pub(super) fn count_job(&mut self, id: JobId, status: &Status, change: fn(&mut u64, u64)) {
        let job = &self.records[&id];
        self.sizes.by_prefix.change(&job.name, |sum| change(sum, job.bytes() + status.weight(&id)));
        if !status.is_owned {
            change(&mut self.sizes.reserved, status.reserve);
        }
    }

    /// Applies `change` to every sum that includes this member.
    pub(super) fn count_member(&mut self, key: MemberKey, member: &Member, change: fn(&mut u64, u64)) {
        self.sizes.by_prefix.change(&self.records[&key.0].name, |sum| change(sum, member.weight(&key)));
    }
}
