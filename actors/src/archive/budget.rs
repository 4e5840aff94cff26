//! The disk budget of the archive: the space that is left when the replicated log is at its largest.
//!
//! While the archive works, finished tasks leave the state, so the log and its snapshots stay small. If the archive
//! stalls, for example on a full disk, these tasks stay in the state, and the log grows just when space is short. So
//! the space for the log must be set aside in advance, whatever its present size.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use tenure_platform::conditions::measure_disk;
use tenure_protocol::archive::DiskDemand;

use crate::store::spare::{self, ARCHIVE, DiskShortage, Worth};

/// Measures the budget.
#[derive(Default)]
pub(super) struct DiskBudget {
    /// The size of the files that would be evicted for the log, and the time of that measurement. It is cached, because
    /// measuring visits every file.
    evictable: Option<(u64, Instant)>,
    /// The bytes that the archive had to leave free for the log at the last measurement.
    reserve: Option<u64>,
}

impl DiskBudget {
    /// Returns the budget in bytes for an archive that has `used` bytes. A disk of unknown size has no limit.
    pub(super) fn measure(&mut self, data: &Path, used: u64, demand: DiskDemand) -> u64 {
        let has_own_disk = has_own_disk(data);
        let Ok(disk) = measure_disk(&if has_own_disk { data.join(ARCHIVE) } else { data.to_owned() }) else {
            return u64::MAX;
        };
        let [size, free] = [disk.f_blocks, disk.f_bavail].map(|blocks| blocks.saturating_mul(disk.f_frsize));
        let available = used.saturating_add(free);
        match (size, has_own_disk) {
            (0, _) => u64::MAX,
            (_, true) => available.saturating_sub(spare::margin(size)),
            (_, false) => {
                let reserve = reserve(demand.quota, size, spare::log_size(data));
                self.reserve = Some(reserve);
                // Files that can be evicted add to the budget. Measuring them is expensive, so they are only counted if
                // the budget would otherwise be less than the archive needs.
                let is_tight = available.saturating_sub(reserve) < demand.archive;
                available.saturating_add(if is_tight { self.evictable(data) } else { 0 }).saturating_sub(reserve)
            }
        }
    }

    /// Evicts less valuable files, up to and including the task history, until a new file of `len` bytes leaves the
    /// reserve for the log free. Returns true if it does.
    pub(super) fn make_room(&self, data: &Path, len: u64) -> bool {
        DiskShortage::with_reserve_at_most(data, len, self.reserve.unwrap_or(u64::MAX)).resolve(data, Worth::History)
    }

    fn evictable(&mut self, data: &Path) -> u64 {
        self.evictable.take_if(|(_, measured)| measured.elapsed() >= EVICTABLE_AGE_MAX);
        self.evictable.get_or_insert_with(|| (spare::evictable_size(data), Instant::now())).0
    }
}

/// Returns true if an operator has moved the archive to another disk.
pub(super) fn has_own_disk(data: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev());
    matches!((device(data), device(&data.join(ARCHIVE))), (Ok(own), Ok(other)) if own != other)
}

/// Returns the bytes that the archive must leave free, for a cluster with this `quota`, a disk of `disk_size` bytes,
/// and a log that takes `log_size` bytes at present.
///
/// A disk that is too small for the largest log still gives a quarter to the archive, which then keeps the log small.
fn reserve(quota: u64, disk_size: u64, log_size: u64) -> u64 {
    let largest_log = quota.saturating_mul(LOG_QUOTAS).min(disk_size / 4 * 3);
    // The log must be able to grow to its largest size, which includes the next snapshot. Its file rarely shrinks, but
    // reuses its free space, so only the remaining growth is reserved, and at least the margin.
    largest_log.saturating_sub(log_size).max(spare::margin(disk_size))
}

/// The maximum size of the log, as a multiple of the quota: the old snapshot, the new one, and the entries between
/// them.
const LOG_QUOTAS: u64 = 3;

const EVICTABLE_AGE_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_log_and_the_reserve_take_three_quotas_whatever_the_size_of_the_log() {
        let reserve_mib = |size, log| reserve(128 * MIB, size * MIB, log * MIB) / MIB;
        assert_eq!([0, 100, 250, 400].map(|log| reserve_mib(10_000, log)), [384, 284, 134, 64]);
        assert_eq!(reserve_mib(400, 0), 300);
    }
}
