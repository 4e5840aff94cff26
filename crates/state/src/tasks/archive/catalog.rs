//! The catalog: the replicated list of all bundles of the archive.
//!
//! Finished tasks move from memory to disk in *bundles*, each of which is one file. Suppose that `t42` is archived:
//!
//! 1. `admit` adds the task (an `Entrant`) to an *unsealed* bundle. The catalog holds its encoded parts, the *frames*.
//! 2. `seal` closes the bundle when it is full or old enough. The nodes then write its file.
//! 3. `release` marks the bundle as *stored* once a quorum has the file, and drops the frames from memory.
//! 4. The bundle is *guaranteed* until the retention periods of its tasks have passed. After that it is only
//!    *retained*: the limits on the age and the size of the archive may remove it (`next_removal`).
//!
//! Throughout, `index` maps `t42` to its bundle. It stores *spans*, which are ranges of consecutive task ids.
//!
//! A bundle gets its *number* when it is created, and its *serial number* when it is sealed. The two orders can differ,
//! because several bundles are unsealed at a time: tasks with different retention periods need different bundles, and
//! so does each *team*, which is a prefix with its own quota.
//!
//! The queries come first in this file, and the changes begin at `admit`. To change a bundle, the code removes it with
//! `take` and adds it again with `put`. These two keep the sums and the ordered sets up to date.
//!
//! # Invariants
//!
//! * Every bundle has a task, and has frames exactly until it is stored.
//! * The sums and the ordered sets are derived from the bundles, so a snapshot does not store them.

use std::collections::BTreeMap;
use std::time::Duration;

use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use super::bundle::{Bundle, BundlePhase, Entrant, Frames};
use super::eviction::EvictionSweep;
use super::index::{ArchiveIndex, Location, Span};
use super::{ArchiveMode, ArchiveSettings, ArchiveStats, FileName, Frame};
use crate::bounds::Quota;
use crate::digest::{Sum, Tag, fingerprint};
use crate::prefix_quotas::PrefixBytes;
use crate::sorting::OrderBy as _;
use crate::table::{Row as _, Table};
use crate::types::{ClusterTime, TaskId};
use crate::{TaskStage, earliest};

/// The bundles of the archive, and the bundle of each task. In each ordered set, the second element is a bundle's
/// number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    pub(super) head: Head,
    head_digest: u64,
    pub(super) bundles: Table<Bundle>,
    pub(super) frames: Table<Frames>,
    pub(super) index: ArchiveIndex,
    /// The unsealed bundles, by the time at which they were created.
    unsealed: OrdSet<(ClusterTime, u64)>,
    /// The sealed bundles, by their serial numbers.
    sealed: OrdSet<(u64, u64)>,
    /// The guaranteed bundles, by the ends of their retention periods.
    pub(super) guaranteed: OrdSet<(ClusterTime, u64)>,
    /// The bundles that are not guaranteed, by the time at which their last task ended.
    retained: OrdSet<(ClusterTime, u64)>,
    /// The total file sizes of all bundles, of the sealed bundles, and of the bundles that are not guaranteed.
    bytes: u64,
    sealed_bytes: u64,
    retained_bytes: u64,
    /// The disk space and the memory of the guaranteed bundles whose tasks all belong to one prefix with a quota.
    pub(super) disk_by_prefix: PrefixBytes,
    pub(super) memory_by_prefix: PrefixBytes,
    /// The hash of the bundles that have a file.
    files_digest: Sum,
}

/// The settings and the counters of the archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(super) settings: ArchiveSettings,
    pub(super) next_bundle: u64,
    /// The serial numbers of the last sealed bundle and of the last stored one.
    pub(super) sealed: u64,
    stored: u64,
    /// The latest end time of any task that was removed early, because the archive was too large.
    pub(super) trimmed_until: Option<ClusterTime>,
    pub(super) sweep: EvictionSweep,
}

impl Catalog {
    /// Returns the settings that are in force.
    #[must_use]
    pub fn settings(&self) -> ArchiveSettings {
        self.head.settings
    }

    /// Returns the serial number of the last sealed bundle.
    #[must_use]
    pub fn sealed_through(&self) -> u64 {
        self.head.sealed
    }

    /// Returns the serial number up to which all bundles are stored.
    #[must_use]
    pub fn stored_through(&self) -> u64 {
        self.head.stored
    }

    /// Returns true if a bundle with this number was created and removed.
    #[must_use]
    pub fn has_removed(&self, number: u64) -> bool {
        number < self.head.next_bundle && !self.bundles.contains_key(&number)
    }

    /// Returns the bundle with this number.
    #[must_use]
    pub fn bundle(&self, number: u64) -> Option<&Bundle> {
        self.bundles.get(&number)
    }

    /// Returns the bundles from this number on.
    pub fn bundles_from(&self, number: u64) -> impl Iterator<Item = &Bundle> {
        self.bundles.range(number..).map(|(_, bundle)| bundle)
    }

    /// Returns the bundle of a task, if the task is archived.
    #[must_use]
    pub fn bundle_of(&self, task: TaskId) -> Option<&Bundle> {
        self.bundle(self.index.get(task)?.bundle)
    }

    /// Returns the frames of a bundle, unless it is stored.
    #[must_use]
    pub fn frames_of(&self, number: u64) -> Option<impl Iterator<Item = &Frame>> {
        self.frames.get(&number).map(|frames| frames.list.iter())
    }

    /// Returns the files of the bundles whose tasks exist only in files.
    pub fn stored_files(&self) -> impl Iterator<Item = FileName> {
        self.bundles_from(0).filter(|bundle| bundle.is_stored()).filter_map(Bundle::file)
    }

    /// Returns the size of the bundles that no limit may remove, in bytes.
    #[must_use]
    pub fn guaranteed_bytes(&self) -> u64 {
        self.bytes - self.retained_bytes
    }

    /// Returns a number that changes whenever the nodes have to write or remove a file.
    #[must_use]
    pub fn stamp(&self) -> u64 {
        self.files_digest.value().wrapping_add(self.head.sealed)
    }

    pub(super) fn is_on(&self) -> bool {
        self.head.settings.mode != ArchiveMode::Off
    }

    /// Returns true if so much data is waiting to be written that no further record is archived.
    pub(super) fn is_backed_up(&self, quota: Quota) -> bool {
        self.sealed_bytes >= quota.0 / 16 || self.sealed.len() >= SEALED_MAX
    }

    /// Returns true if any bundles are waiting to be written.
    pub(super) fn is_waiting(&self) -> bool {
        !self.sealed.is_empty()
    }

    /// Returns the time for which the first sealed bundle has waited for the disks, if that is too long.
    pub(super) fn stalled_for(&self, now: ClusterTime) -> Option<Duration> {
        let BundlePhase::Sealed { since, .. } = self.bundles[&self.sealed.get_min()?.1].phase else { return None };
        Some(now.since(since)).filter(|waited| *waited > STALL)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.bundles.bytes() + self.frames.bytes() + self.index.bytes()
    }

    pub(super) fn digest(&self) -> u64 {
        let parts = [self.bundles.digest(), self.frames.digest(), self.index.digest()];
        parts.into_iter().fold(self.head_digest, u64::wrapping_add)
    }

    pub(super) fn stats(&self, now: ClusterTime) -> ArchiveStats {
        ArchiveStats {
            is_on: self.is_on(),
            tasks: TaskStage::ALL.into_iter().map(|stage| self.index.count(stage)).sum(),
            bytes: self.bytes,
            retained_bytes: self.retained_bytes,
            retained_limit: self.head.settings.bytes,
            retention: self.head.settings.retention,
            stalled_for: self.stalled_for(now),
            trimmed_until: self.head.trimmed_until.filter(|end| now < *end + self.head.settings.retention),
            next_bundle: self.head.next_bundle,
            ..ArchiveStats::new()
        }
    }

    /// Returns the next time at which a bundle is sealed, loses its guarantee, or is removed.
    pub(super) fn next_time(&self) -> Option<ClusterTime> {
        if self.bundles.is_empty() {
            return None;
        }
        let times = [self.next_seal(), self.guaranteed.get_min().copied(), self.next_removal()];
        earliest(times.map(|due| due.map(|(time, _)| time)))
    }

    /// Returns the unsealed bundle that is sealed next even if it is not full, and the time for that.
    pub(super) fn next_seal(&self) -> Option<(ClusterTime, u64)> {
        let longest = if self.head.settings.mode == ArchiveMode::Eager { UNSEALED_EAGER } else { UNSEALED_MAX };
        self.unsealed.get_min().map(|&(since, number)| (since + longest, number))
    }

    /// Returns the bundle that the limits of age and size remove next, and the time for that. The time is zero, which
    /// means immediately, if the size limit is exceeded.
    pub(super) fn next_removal(&self) -> Option<(ClusterTime, u64)> {
        let ArchiveSettings { retention, bytes, .. } = self.head.settings;
        let &(last_end, number) = self.retained.get_min()?;
        Some((if self.retained_bytes > bytes { ClusterTime(0) } else { last_end + retention }, number))
    }

    /// Returns the oldest bundle that is not guaranteed, if the index takes more than its share of memory.
    pub(super) fn next_to_shrink_index(&self, quota: Quota) -> Option<u64> {
        self.retained.get_min().filter(|_| self.index.bytes() > quota.0 / 8).map(|(_, number)| *number)
    }

    /// Adds tasks to unsealed bundles, and seals the bundles that are full. `room` is the memory that is left for
    /// finished tasks. If it is small, bundles are sealed earlier, because unsealed bundles take memory. Each of the
    /// prefixes in `teams` gets its own bundles.
    pub(super) fn admit(&mut self, mut entrants: Vec<Entrant>, room: u64, teams: &PrefixBytes, now: ClusterTime) {
        let bytes_max = (room / 64).clamp(BYTES_MIN, BYTES_MAX);
        if !teams.is_empty() {
            // Each team's tasks become adjacent, so that the loop below adds them to a bundle together.
            entrants.order_by_key(|entrant| teams.index_of(&entrant.kind));
        }
        let mut entrants = entrants.into_iter().peekable();
        while let Some(first) = entrants.peek() {
            // Fill one bundle with the next tasks, for as long as it accepts them and has space.
            let mut bundle = self.take_unsealed_for(first, teams, now);
            let mut frames = self.frames.remove(&bundle.number).unwrap_or_default();
            let is_full = |bundle: &Bundle| bundle.tasks >= TASKS_MAX || bundle.bytes >= bytes_max;
            while let Some(entrant) = entrants.next_if(|next| bundle.accepts(next, teams)) {
                bundle.add(&entrant, now);
                let Entrant { task, stage, is_acknowledged, .. } = entrant;
                self.index.insert(Span::of(task, Location { bundle: bundle.number, stage, is_acknowledged }));
                entrant.frames.into_iter().for_each(|frame| frames.push(frame));
                if is_full(&bundle) {
                    break;
                }
            }
            let (number, is_full) = (bundle.number, is_full(&bundle));
            self.frames.insert(&number, frames);
            self.put(bundle);
            if is_full {
                self.seal(number, now);
            }
        }
        if !teams.is_empty() {
            self.limit_unsealed_bytes(UNSEALED_BUNDLES_MAX as u64 * bytes_max, now);
        }
    }

    /// Seals the largest unsealed bundles until the others fit into `limit` bytes. With many teams, there are many
    /// unsealed bundles.
    fn limit_unsealed_bytes(&mut self, limit: u64, now: ClusterTime) {
        let mut unsealed =
            Vec::from_iter(self.unsealed.iter().map(|(_, number)| (self.bundles[number].bytes, *number)));
        unsealed.order_by_key(|sized| *sized);
        let mut total: u64 = unsealed.iter().map(|(bytes, _)| bytes).sum();
        while let Some((bytes, number)) = unsealed.pop().filter(|_| total > limit) {
            self.seal(number, now);
            total -= bytes;
        }
    }

    /// Computes the sums of the teams again, for this set of prefixes.
    pub(super) fn count_prefixes(&mut self, prefixes: &PrefixBytes) {
        (self.disk_by_prefix, self.memory_by_prefix) = (prefixes.zeroed(), prefixes.zeroed());
        self.bundles.clone().values().for_each(|bundle| self.charge(bundle, u64::strict_add));
    }

    /// Adds a bundle to the sums of its team, or subtracts it, depending on `apply`. Only a guaranteed bundle counts.
    fn charge(&mut self, bundle: &Bundle, apply: fn(u64, u64) -> u64) {
        if bundle.is_guaranteed {
            let disk = bundle.bytes.next_multiple_of(DISK_BLOCK_BYTES);
            let memory = || bundle.weight(&bundle.number) + self.index.bytes_of(bundle.number);
            self.disk_by_prefix.change(&bundle.prefix, |sum| *sum = apply(*sum, disk));
            self.memory_by_prefix.change(&bundle.prefix, |sum| *sum = apply(*sum, memory()));
        }
    }

    /// Changes the index entries (spans of task ids) of one bundle, and updates the memory that its team is charged for
    /// them.
    pub(super) fn edit_spans(&mut self, number: u64, change: impl FnOnce(&mut ArchiveIndex)) {
        let before = self.index.bytes_of(number);
        change(&mut self.index);
        if let Some(bundle) = self.bundles.get(&number).filter(|bundle| bundle.is_guaranteed) {
            self.memory_by_prefix.change(&bundle.prefix, |sum| *sum = *sum - before + self.index.bytes_of(number));
        }
    }

    /// Removes and returns an unsealed bundle that accepts this task, or creates one.
    fn take_unsealed_for(&mut self, entrant: &Entrant, teams: &PrefixBytes, now: ClusterTime) -> Bundle {
        let fits = |number: &u64| self.bundles[number].accepts(entrant, teams);
        if let Some(number) = self.unsealed.iter().map(|(_, number)| *number).find(fits) {
            return self.take(number);
        }
        let has_too_many_unsealed = self.unsealed.len() >= UNSEALED_BUNDLES_MAX + 2 * teams.len();
        if has_too_many_unsealed && let Some(&(_, oldest)) = self.unsealed.get_min() {
            self.seal(oldest, now);
        }
        let number = self.head.next_bundle;
        self.edit_head(|head| head.next_bundle += 1);
        Bundle::new(number, entrant, now)
    }

    pub(super) fn seal(&mut self, number: u64, now: ClusterTime) {
        self.edit_head(|head| head.sealed += 1);
        let (serial, digest) = (self.head.sealed, self.frames.get(&number).map_or(0, |frames| frames.digest));
        self.edit(number, |bundle| bundle.phase = BundlePhase::Sealed { serial, digest, since: now });
    }

    /// Drops the frames of the bundles up to this serial number from memory.
    pub(super) fn release(&mut self, through: u64) {
        self.edit_head(|head| head.stored = head.stored.max(through.min(head.sealed)));
        while let Some(&(serial, number)) = self.sealed.get_min().filter(|(serial, _)| *serial <= through) {
            let digest = self.bundles[&number].file().expect("it is sealed").digest;
            self.edit(number, |bundle| bundle.phase = BundlePhase::Stored { serial, digest });
            self.frames.remove(&number);
        }
    }

    /// Returns the tasks of a bundle, as spans of consecutive ids.
    pub(super) fn spans_of(&self, number: u64) -> Vec<Span> {
        let (first, last) = self.bundles[&number].ids;
        self.index.spans(first..=last).filter(|span| span.location.bundle == number).collect()
    }

    /// Removes tasks, and the bundles that become empty. The nodes then rewrite the files without these tasks.
    pub(super) fn remove(&mut self, spans: impl IntoIterator<Item = Span>) {
        let mut removed = BTreeMap::<u64, u32>::new();
        for span in spans {
            self.edit_spans(span.location.bundle, |index| index.remove(span));
            *removed.entry(span.location.bundle).or_default() += (span.last.0 - span.first.0 + 1) as u32;
        }
        // Put back each bundle that still has tasks, without the frames of the removed ones.
        for (number, count) in removed {
            let (mut bundle, frames) = (self.take(number), self.frames.remove(&number));
            bundle.tasks = bundle.tasks.saturating_sub(count);
            if bundle.tasks == 0 {
                continue;
            }
            self.put(bundle);
            if let Some(frames) = frames {
                let rest = frames.list.into_iter().filter(|frame| self.index.get(frame.task).is_some()).collect();
                self.frames.insert(&number, rest);
            }
        }
    }

    pub(super) fn edit_head(&mut self, change: impl FnOnce(&mut Head)) {
        change(&mut self.head);
        self.head_digest = if self.head == Head::default() { 0 } else { fingerprint(Tag::ArchiveHead, &self.head) };
    }

    pub(super) fn edit(&mut self, number: u64, change: impl FnOnce(&mut Bundle)) {
        let mut bundle = self.take(number);
        change(&mut bundle);
        self.put(bundle);
    }

    /// Adds a bundle to the table, the ordered sets and the sums.
    pub(super) fn put(&mut self, bundle: Bundle) {
        let number = bundle.number;
        self.bytes += bundle.bytes;
        match bundle.phase {
            BundlePhase::Open { since } => drop(self.unsealed.insert((since, number))),
            BundlePhase::Sealed { serial, .. } => {
                self.sealed.insert((serial, number));
                self.sealed_bytes += bundle.bytes;
            }
            BundlePhase::Stored { .. } => {}
        }
        if bundle.is_guaranteed {
            self.guaranteed.insert((bundle.term.keep_until, number));
        } else {
            self.retained.insert((bundle.last_end, number));
            self.retained_bytes += bundle.bytes;
        }
        self.charge(&bundle, u64::strict_add);
        self.files_digest.add(file_digest(&bundle));
        self.bundles.insert(&number, bundle);
    }

    /// Removes a bundle from the table, the ordered sets and the sums, and returns it.
    pub(super) fn take(&mut self, number: u64) -> Bundle {
        let bundle = self.bundles.remove(&number).expect("the caller has found it");
        self.bytes -= bundle.bytes;
        match bundle.phase {
            BundlePhase::Open { since } => drop(self.unsealed.remove(&(since, number))),
            BundlePhase::Sealed { serial, .. } => {
                self.sealed.remove(&(serial, number));
                self.sealed_bytes -= bundle.bytes;
            }
            BundlePhase::Stored { .. } => {}
        }
        if bundle.is_guaranteed {
            self.guaranteed.remove(&(bundle.term.keep_until, number));
        } else {
            self.retained.remove(&(bundle.last_end, number));
            self.retained_bytes -= bundle.bytes;
        }
        self.charge(&bundle, u64::strict_sub);
        self.files_digest.remove(file_digest(&bundle));
        bundle
    }
}

impl std::hash::Hash for Catalog {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        self.digest().hash(hasher);
    }
}

fn file_digest(bundle: &Bundle) -> u64 {
    bundle.file().map_or(0, |file| fingerprint(Tag::Bundle, &(file, bundle.is_guaranteed, bundle.is_stored())))
}

/// The number of tasks and the size in bytes at which a bundle is sealed.
const TASKS_MAX: u32 = 4_096;
const BYTES_MAX: u64 = 4 << 20;

/// The size in bytes at which a bundle is sealed in a cluster that is nearly full.
const BYTES_MIN: u64 = 64 << 10;

/// The unit in which file systems allocate space, in bytes.
const DISK_BLOCK_BYTES: u64 = 4 << 10;

/// The time after which a bundle is sealed although it is not full.
const UNSEALED_MAX: Duration = Duration::from_mins(10);
const UNSEALED_EAGER: Duration = Duration::from_millis(200);

/// The number of bundles that are unsealed at a time, for tasks with different retention periods. Each team adds two.
const UNSEALED_BUNDLES_MAX: usize = 8;

/// The number of sealed bundles at which no further record is archived.
const SEALED_MAX: usize = 256;

/// The time for which a sealed bundle may wait for the disks before the archive counts as stalled.
const STALL: Duration = Duration::from_secs(10);
