//! The size limit that a node proposes for old results, those past their retention period (A4 in
//! `docs/internals/rules.md`).
//!
//! The archive must keep the *guaranteed* results, which are within their retention period, and keeps old ones as far
//! as its *budget* allows: the disk space that is not reserved for the log. A lower limit removes results permanently,
//! whereas a full disk only makes new files wait. So the limit follows the growth of the archive immediately, but
//! follows a smaller budget only after a while. Another program may have filled the disk for a moment, or an operator
//! may have raised the quota by mistake.
//!
//! For example, with a budget of 100 GiB, of which 1 GiB is left free as a margin, and 60 GiB of guaranteed results,
//! old results may take 39 GiB. If the guaranteed results grow by 10 GiB, the limit drops to 29 GiB immediately. If the
//! budget shrinks by 10 GiB instead, the limit drops only after one to two minutes.

use std::time::Duration;

use crate::types::Nanos;

/// The recent budgets of a disk.
#[derive(Debug, Default)]
pub(super) struct SizeLimit {
    /// The greatest usable space in the previous period and in the present one, in bytes.
    peaks: [u64; 2],
    period_end: Nanos,
}

impl SizeLimit {
    /// Returns the size of old results that fits into this budget beside the guaranteed ones. It is at most `wanted`,
    /// the configured limit. `quota` is the cluster's quota for data in memory. All sizes are in bytes.
    pub(super) fn update(&mut self, now: Nanos, budget: u64, quota: u64, guaranteed: u64, wanted: u64) -> u64 {
        // New bundles need disk space while a lower limit is still in flight through the log.
        let margin = (quota / MARGIN_SHARE).min(budget / 4);

        // Use the greatest budget of the last two periods, so that a brief shortage has no effect.
        if now >= self.period_end {
            (self.peaks, self.period_end) = ([self.peaks[1], 0], now + PERIOD);
        }
        self.peaks[1] = self.peaks[1].max(budget - margin);
        let available = self.peaks[0].max(self.peaks[1]).saturating_sub(guaranteed);

        // Each change of the limit is a log entry, so the limit is rounded down to a multiple of `step`, a power of two
        // of at most half the margin.
        let step = 1 << (margin / 2).max(1).ilog2();
        if available >= wanted { wanted } else { available - available % step }
    }
}

/// Old results leave a margin of the budget free. That margin is at most the quota divided by this number.
pub(super) const MARGIN_SHARE: u64 = 8;

/// A smaller budget counts after one to two of these periods.
const PERIOD: Duration = Duration::from_mins(1);
