//! Archives the results of each team separately. A *team* is a prefix with a quota.
//!
//! A *result* here is the record of a done or cancelled task that is still in memory, and a *sweep* moves results to
//! the archive. A team with a quota of 20 MiB would be full long before the whole cluster needs a sweep. So each team
//! has its own, which starts at the same thresholds as the cluster's: when the team's results take an eighth of its
//! quota, or its data takes half of it. `next_team_sweep` returns the time of the next one, and `sweep_team` runs it.
//!
//! The disk space for a team's results within their retention period is limited. At that limit, further results stay in
//! memory, where they fill the team's quota, and the team's new tasks are refused.
//!
//! A result is *acknowledged* once its client has confirmed that it has received it. Such a result waits for the
//! archive like any other, and counts against the quota meanwhile. But while the archive accepts none of the team's
//! results, it may be evicted instead, and so does not count (`charge_for_acknowledged`).
//!
//! A team is identified by the `index` of its prefix among the quotas. `Pressure` carries the cluster's quota, the size
//! of its other data and the current time. The *catalog* is the replicated list of the archive's bundles.
//!
//! # Invariants
//!
//! * A sweep that leaves records behind is repeated only when they have grown by an eighth, or after a pause.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::eviction::PORTION_BYTES;
use super::{ArchiveMode, Pressure};
use crate::State;
use crate::bounds::MAX_EXPIRED_PER_COMMAND;
use crate::digest::Tag;
use crate::prefix_quotas::{Ceiling, Charged as _};
use crate::table::Row;
use crate::tasks::{Submission, Tasks};
use crate::types::ClusterTime;

/// The results of a team that its last sweep could not archive, because something in memory still needed them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Leftover {
    bytes: u64,
    /// The time at which they are visited again in any case.
    until: ClusterTime,
}

impl State {
    /// Returns the time at which the results of a team are archived next, and the index of that team.
    pub(crate) fn next_team_sweep(&self, pressure: Pressure) -> Option<(ClusterTime, usize)> {
        // `teams` has each team with results. No sweep starts while too much data is still waiting to be written.
        let mut teams = self.tasks.records.results_by_prefix().sums().peekable();
        if teams.peek().is_none() || self.catalog().is_backed_up(pressure.quota) {
            return None;
        }
        let usage = self.usage();
        teams.filter_map(|(index, _)| Some((self.tasks.sweep_time(index, usage.at(index), pressure)?, index))).min()
    }

    /// Archives a portion of the results of one team, if that is due. The caller then puts them into bundles.
    pub(crate) fn sweep_team(&mut self, pressure: Pressure) {
        if let Some((_, index)) = self.next_team_sweep(pressure).filter(|(due, _)| *due <= pressure.now) {
            let prefix = self.usage().at(index).prefix.to_owned();
            self.tasks.archive_results(index, &prefix, pressure);
        }
    }

    /// Returns true if these tasks fit into the quota of their team only after its results have moved to the archive,
    /// and that is about to happen.
    pub(crate) fn waits_for_team_sweep(&self, submission: Submission<'_>, pressure: Pressure) -> bool {
        let team = submission.tasks.first().and_then(|task| self.tasks.prefix_quotas.index_of(&task.kind));
        // If the archive has stalled, because a bundle has waited too long for the disks, no sweep will help soon.
        let Some(index) = team.filter(|_| self.catalog().stalled_for(pressure.now).is_none()) else { return false };
        let usage = self.usage();
        let is_due = self.tasks.sweep_time(index, usage.at(index), pressure).is_some_and(|due| due <= pressure.now);
        is_due && self.tasks.weight_of(submission) > usage.at(index).unused()
    }
}

impl Tasks {
    /// Returns true if the archive takes further results of this team.
    pub(super) fn archives_team(&self, index: usize) -> bool {
        let catalog = &self.archive.catalog;
        // Compare the team's bytes in the archive with a multiple of its quota.
        let has_room = catalog.disk_by_prefix.at(index) < self.prefix_quotas.at(index).saturating_mul(DISK_QUOTAS);
        self.rules.separates_teams() && catalog.is_on() && has_room
    }

    /// Returns the bytes that a team is charged for its acknowledged results that wait for the archive. They cannot be
    /// evicted, so they would fill the cluster if the archive stalled and they did not count.
    ///
    /// The charge is at most the quota. While a team is at its limit on disk, its acknowledged results accumulate
    /// without counting. Once the disk has room again, they all count, and without this cap they could take the team so
    /// far beyond its quota that its running tasks fail.
    pub(in crate::tasks) fn charge_for_acknowledged(&self, index: usize) -> u64 {
        let bytes = self.records.acknowledged_results_by_prefix().at(index);
        if self.archives_team(index) { bytes.min(self.prefix_quotas.at(index)) } else { 0 }
    }

    /// Returns true if memory is so short that this idempotency key of an acknowledged task expires early: the cluster
    /// is half full, or tasks take half of the quota of the key's team.
    pub(super) fn lacks_room_for_key(&self, key: &str, pressure: Pressure) -> bool {
        let team = self.prefix_quotas.index_of(key).filter(|_| self.rules.separates_teams());
        self.is_half_full(pressure) || team.is_some_and(|index| self.taken_by(index) > self.prefix_quotas.at(index) / 2)
    }

    /// Returns the time at which the results of this team should be archived: zero for immediately, and `None` if no
    /// sweep is needed. `team` has the team's quota, and the bytes that are `taken` of it.
    fn sweep_time(&self, index: usize, team: Ceiling<'_>, pressure: Pressure) -> Option<ClusterTime> {
        let (catalog, bytes) = (&self.archive.catalog, self.records.results_by_prefix().bytes_of(index));
        let is_short_of_memory = bytes > team.quota / 8
            || team.taken > team.quota / 2
            || self.is_half_full(pressure)
            || catalog.settings().mode == ArchiveMode::Eager;
        let is_wanted = self.archives_team(index) && bytes > 0 && is_short_of_memory;
        // If the results have hardly grown since a sweep that left some behind, wait until its pause has ended.
        let leftover =
            self.archive.leftovers.get(team.prefix).filter(|it| bytes <= it.bytes.saturating_add(it.bytes / 8));
        is_wanted.then(|| leftover.map_or(ClusterTime(0), |it| it.until))
    }

    /// Archives a limited number of the results of one team. If it has visited all of them and some had to stay, it
    /// records them as a [`Leftover`].
    fn archive_results(&mut self, index: usize, prefix: &String, pressure: Pressure) {
        let results = self.records.results_by_prefix().tasks_of(index);
        let portion = Vec::from_iter(results.filter(|task| self.is_archivable(*task)).take(MAX_EXPIRED_PER_COMMAND));
        let (mut freed, mut archived) = (0, 0);
        while archived < portion.len() && freed < PORTION_BYTES {
            freed += self.archive_record(portion[archived], pressure);
            archived += 1;
        }

        // If neither limit has cut the portion short, the results that remain cannot be archived yet. Without a pause,
        // the next sweep would be due immediately, and would visit them in vain.
        let has_visited_all = archived == portion.len() && archived < MAX_EXPIRED_PER_COMMAND;
        match self.records.results_by_prefix().bytes_of(index) {
            bytes @ 1.. if has_visited_all => {
                self.archive.leftovers.insert(prefix, Leftover { bytes, until: pressure.now + PAUSE })
            }
            _ => self.archive.leftovers.remove(prefix),
        };
    }
}

impl Row for Leftover {
    type Key = String;

    const TAG: Tag = Tag::Leftover;

    /// There is at most one for each prefix.
    fn weight(&self, _: &String) -> u64 {
        0
    }
}

/// The disk space for a team's results within their retention period, as a multiple of its quota.
const DISK_QUOTAS: u64 = 64;

/// The time after which a sweep is repeated although few further tasks have finished.
const PAUSE: Duration = Duration::from_secs(10);
