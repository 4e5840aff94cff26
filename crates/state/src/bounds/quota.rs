//! The quota of the whole state, and the shares of it that tasks and the idempotency keys of counters may take.
//!
//! The shares keep one kind of data from crowding out the others. For example, a flood of tasks must not keep a client
//! from acquiring a lock. `Quota` is the total, `QuotaShares` divides it, and a `QuotaShare` is one of the parts.

use serde::{Deserialize, Serialize};

use super::{MAX_BYTES, QUOTAS};
use crate::migration::Rules;
use crate::{Capacity, Refused, Resource};

/// The greatest total size of tasks, keys, coordination primitives and counters, in bytes. It is a part of the
/// replicated state, so all replicas refuse the same operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Quota(pub u64);

impl Quota {
    /// Returns the part of the quota that tasks may take, which is also the limit of the backlog. The rest is always
    /// available for keys, coordination primitives and results.
    #[must_use]
    pub fn for_backlog(self) -> u64 {
        self.0 / 8 * 7
    }

    /// Returns the total size of all task records above which task results are not stored. Results of accepted work may
    /// exceed the quota.
    pub(crate) fn with_results(self) -> u64 {
        self.0.saturating_mul(2)
    }

    /// Returns the size that tasks count for when other data is checked against the quota, in bytes. `tasks` and
    /// `others` are the real sizes. The result is at most seven eighths of what the other data leaves free. So tasks
    /// never take the last free space, although the size of a result is unknown when its task is accepted.
    ///
    /// For example, with a quota of 100 MiB and 20 MiB of keys, tasks count for at most 70 MiB, even if their results
    /// have grown to 150 MiB. So 10 MiB remain for new keys.
    pub(crate) fn charge(self, rules: Rules, tasks: u64, others: u64) -> u64 {
        if rules.caps_charge_of_tasks() { tasks.min(Self(self.left(others)).for_backlog()) } else { tasks }
    }

    /// Returns the same quota, or refuses one that is too small or too large.
    pub(crate) fn checked(self) -> Result<Self, Refused> {
        if QUOTAS.contains(&self.0) {
            return Ok(self);
        }
        let (least, most) = (QUOTAS.start() >> 20, QUOTAS.end() >> 20);
        Err(Refused::Invalid(format!("a quota is between {least} MiB and {most} MiB, not {} bytes", self.0)))
    }

    /// Returns the bytes that may be added if `taken` bytes are in use.
    pub(crate) fn left(self, taken: u64) -> u64 {
        self.0.saturating_sub(taken)
    }

    /// Corrects the size in the message "the cluster is full". Code that does not know the cluster's quota refuses with
    /// [`full`], whose message names the default quota. Any other refusal is returned unchanged.
    pub(crate) fn named_in(self, refused: Refused) -> Refused {
        if self != Self::default() && refused == full() { self.full() } else { refused }
    }

    fn full(self) -> Refused {
        Refused::Quota(format!("the cluster is full: all that is kept may take {} MiB together", self.0 >> 20))
    }
}

impl Default for Quota {
    fn default() -> Self {
        Self(MAX_BYTES)
    }
}

/// The parts of the quota for data that is stored only for a time. A client can create such data without end, for
/// example with a new idempotency key for each call. These limits leave space for keys, coordination primitives and
/// counters.
///
/// Tasks, together with the idempotency keys of counters, may take seven eighths of the quota. Idempotency keys may
/// take half of what tasks leave. So neither can fill the last sixteenth.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuotaShares {
    /// The share of all task records, and of the idempotency keys of counters.
    pub(crate) tasks: QuotaShare,
    /// The share of the idempotency keys of counters, which are also called marks.
    pub(crate) marks: QuotaShare,
}

/// A part of the quota.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuotaShare {
    taken: u64,
    limit: u64,
}

impl QuotaShares {
    /// Returns the shares, given the bytes in use by tasks and by the idempotency keys of counters (`marks`).
    pub(crate) fn of(quota: Quota, rules: Rules, tasks: u64, marks: u64) -> Self {
        if !rules.shares_quota() {
            let all = QuotaShare { taken: 0, limit: u64::MAX };
            return Self { tasks: all, marks: all };
        }
        Self {
            tasks: QuotaShare { taken: tasks + marks, limit: quota.for_backlog() },
            marks: QuotaShare { taken: marks, limit: quota.left(tasks) / 2 },
        }
    }
}

impl QuotaShare {
    /// Returns true if this many bytes can be added.
    pub(crate) fn has_room(self, bytes: u64) -> bool {
        bytes <= self.left()
    }

    /// Returns the bytes that can be added.
    pub(crate) fn left(self) -> u64 {
        self.limit.saturating_sub(self.taken)
    }

    /// Returns the usage and the limit of this share, as they are reported to operators.
    pub(crate) fn capacity(self, resource: Resource) -> Capacity {
        resource.at(self.taken, self.limit)
    }

    /// Returns the share with at most this many bytes left.
    pub(crate) fn narrowed(self, bytes: u64) -> Self {
        Self { limit: self.limit.min(self.taken.saturating_add(bytes)), ..self }
    }

    /// Returns the share after this many bytes were added.
    pub(crate) fn with(self, bytes: u64) -> Self {
        Self { taken: self.taken.saturating_add(bytes), ..self }
    }

    /// Returns the smallest quota whose [part for tasks](Quota::for_backlog) is large enough for the bytes in use.
    pub(crate) fn quota_for_tasks(self) -> u64 {
        self.taken.div_ceil(7).saturating_mul(8)
    }

    /// Returns the present and the greatest size for a refusal: `56 of 56 MiB`.
    pub(crate) fn in_words(self) -> String {
        let mib = |bytes: u64| bytes.div_ceil(1024 * 1024);
        format!("{} of {} MiB", mib(self.taken), mib(self.limit))
    }
}

/// Returns the refusal of an operation that does not fit into the quota. Its message names the default quota, which
/// [`Quota::named_in`] replaces with the actual one.
pub(crate) fn full() -> Refused {
    Quota::default().full()
}
