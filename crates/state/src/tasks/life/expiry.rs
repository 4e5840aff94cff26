//! Decides when the record of a finished task is removed.
//!
//! A record expires after its retention period (`keep`), which is an hour by default. But a task that fails on Friday
//! night should still be replayable on Monday. So if the submitter has chosen no period, a dead task only loses its
//! idempotency key at that time, and its record is **retained for replay**. The stored flag for this is
//! [`is_lingering`](crate::TaskFacts::is_lingering).
//!
//! When memory is short, two classes of records are **evicted** before they expire: first the records whose outcome a
//! client has acknowledged, and then the retained records. Done and cancelled tasks may move to the `archive` instead.
//!
//! `expire_one` handles the end of a retention period. `evict_early` evicts the records that `next_to_evict` chooses.
//! That choice is fair among *teams*: a team consists of the task types under a prefix that has a quota of its own.

use crate::TaskStage;
use crate::bounds::{DEAD_KEEP, MAX_EXPIRED_PER_COMMAND, Quota, STANDARD_KEEP};
use crate::tasks::archive::Pressure;
use crate::tasks::records::prefixes::RecordsByPrefix;
use crate::tasks::{Record, Removal, Tasks};
use crate::types::{ClusterTime, TaskId};

impl Tasks {
    /// Handles the record that expires first, if it expires at `time` or earlier. `pressure` tells how full the quota
    /// is. Returns false if no record is due.
    ///
    /// It also returns false while the end of any task has not been passed on to all its *followers*, the tasks that
    /// depend on it. Whether they may start is decided from that task's record, so no record is removed until then.
    pub(crate) fn expire_one(&mut self, time: ClusterTime, pressure: Pressure) -> bool {
        let first = self.queues.expiring().get_min();
        let Some(&(_, id)) = first.filter(|(end, _)| *end <= time && !self.plans.has_untold_followers()) else {
            return false;
        };
        // Most tasks are done and needed by nothing, and this check avoids unpacking their records.
        // A done task is still needed if a dead task depended on it, because the replay of that task needs its outcome.
        let may_be_needed = self.stage(id) != Some(TaskStage::Done)
            || self.is_needed_by_dead_follower(id)
            || self.is_kept_for_undelivered_signals(id);
        if may_be_needed && self.may_retain_for_replay(&self.records[&id].record()) {
            self.retain_for_replay(id);
        } else {
            // Suppose that t2 depends on the dead task t1, and this task is the replay of t1. If t2 still keeps t1's
            // record from being removed, `pin_replay` makes it keep this record, too. In all other cases,
            // `remove_expired` deletes the record or moves it to the archive.
            self.pin_replay(id);
            self.remove_expired(id, pressure);
        }
        true
    }

    /// Returns the task whose record must be evicted next, if any. `other_bytes` is the size of all data but tasks.
    ///
    /// Acknowledged results are evicted once half of the quota is in use, but the records of dead tasks only at three
    /// quarters. So a flood of results does not displace last night's failures.
    pub fn next_to_evict(&self, quota: Quota, other_bytes: u64) -> Option<TaskId> {
        if self.rules.separates_teams() && !self.prefix_quotas.is_empty() {
            return self.next_to_evict_by_team(quota, other_bytes);
        }
        // Without teams, there is one queue of acknowledged results and one of retained records. `next_acknowledged`
        // itself checks whether memory is short enough.
        let retained = self.queues.first_retained().filter(|_| self.must_evict_dead(quota, other_bytes));
        self.next_acknowledged(quota, other_bytes).or(retained).filter(|id| self.may_remove(*id, Removal::Eviction))
    }

    /// Does the work of `next_to_evict` in a cluster with teams, where `choose_by_team` picks the record within each of
    /// the two classes. An acknowledged result is not evicted if the archive is going to take it.
    fn next_to_evict_by_team(&self, quota: Quota, other_bytes: u64) -> Option<TaskId> {
        if self.bytes() + other_bytes > quota.0 / 2
            && let Some(result) = self.choose_by_team(self.records.evictable_results_by_prefix())
            && !self.awaits_archive(result)
        {
            return Some(result);
        }
        if self.must_evict_dead(quota, other_bytes) {
            return self.choose_by_team(self.records.evictable_dead_by_prefix());
        }
        None
    }

    /// Returns true if all data, including the records that are retained for replay, exceeds three quarters of the
    /// quota.
    fn must_evict_dead(&self, quota: Quota, other_bytes: u64) -> bool {
        self.bytes() + self.retained_bytes() + other_bytes > quota.0 / 4 * 3
    }

    /// Chooses one of these records for eviction, from the team whose records exceed half of its quota the most. So
    /// one team's many records cannot displace another team's few. The tasks outside of all teams count as one team
    /// with a quota of zero. Within the team, the record that expires first is chosen, unless it is still needed.
    fn choose_by_team(&self, records: &RecordsByPrefix) -> Option<TaskId> {
        let candidates = records.sums().filter_map(|(team, bytes)| {
            let task =
                records.tasks_of(team).take(CANDIDATES_MAX).find(|id| self.may_remove(*id, Removal::Eviction))?;
            Some((i128::from(bytes) - i128::from(self.prefix_quotas.at(team) / 2), task))
        });
        candidates.max_by_key(|(excess, _)| *excess).map(|(_, task)| task)
    }

    /// Returns the size of the records that are retained for replay, in bytes. They count for no quota.
    pub(crate) fn retained_bytes(&self) -> u64 {
        self.records.sizes().retained
    }

    /// Evicts a limited number of records, if memory is short.
    pub fn evict_early(&mut self, quota: Quota, other_bytes: u64, now: ClusterTime) {
        if self.next_to_evict(quota, other_bytes).is_none() {
            return;
        }
        // A little more than necessary is evicted. Otherwise, each further write would need another `Expire` command.
        let margin = quota.0 / 64;
        let mut step_bytes = 0;
        for _ in 0..MAX_EXPIRED_PER_COMMAND {
            let Some(id) = self.next_to_evict(quota, other_bytes + margin) else { break };
            let work_hash = self.work_hashes.get(&id).copied();
            let record = self.remove(id, Removal::Eviction).expect("it was chosen because it may be removed");
            // The idempotency key stays for a while, so that a late duplicate creates no task.
            self.spend_key(&record, now);
            self.keep_work_hash(&record, work_hash);
            // The workflow steps of a removed task are deleted later, so the sums do not show yet how much memory they
            // free. A retained workflow may have many steps, so they are added up here until they reach the margin.
            step_bytes += if record.options.is_retained_for_replay() { self.workflows.bytes_of(id) as u64 } else { 0 };
            if step_bytes > margin {
                break;
            }
        }
    }

    /// Returns the time at which a record expires, if it is or will be retained for replay.
    pub(in crate::tasks) fn retained_until(&self, record: &Record) -> Option<ClusterTime> {
        let end = record.expires_at()?;
        if record.options.is_retained_for_replay() {
            return Some(end);
        }
        // `DEAD_KEEP` counts from the end of the task, and `end` already includes the default period (`STANDARD_KEEP`).
        self.may_retain_for_replay(record).then(|| end + DEAD_KEEP.saturating_sub(STANDARD_KEEP))
    }

    /// Returns true if a record stays beyond its retention period: the task can be replayed, the replay of another task
    /// needs its outcome, or it has finished without receiving queued signals, which is reported to operators.
    fn may_retain_for_replay(&self, record: &Record) -> bool {
        let awaits_replay = record.options.job().is_none() && record.is_replayable(self.rules);
        let is_needed = awaits_replay
            || self.is_needed_by_dead_follower(record.id())
            || self.is_kept_for_undelivered_signals(record.id());
        self.rules.retains_for_replays()
            && is_needed
            && !record.options.is_retained_for_replay()
            && record.has_default_keep()
    }

    /// Marks a record as retained for replay. It then counts against no quota, and its idempotency key is free for a
    /// new task. An alias lets a search by that key still find this task.
    fn retain_for_replay(&mut self, id: TaskId) {
        // The flag postpones the record's expiry, so `requeue` also updates its position in the queue.
        self.requeue(id, |record| record.options = record.options.with_facts(|facts| facts.is_lingering = true));
        // The task's steps, signals and other attachments stop counting against the quota of its prefix, too.
        self.forget_attachments(id);
        let record = self.records[&id].clone().into_record();
        // `lineages` links tasks to their replays, and holds the aliases.
        self.lineages.add_alias(&record);
        if let Some(key) = &record.spec().once_key {
            self.records.free_key(key);
            self.work_hashes.remove(&id);
        }
    }
}

/// The number of a team's records among which one is sought for eviction. The search runs after every command while
/// memory is short, so it must be brief.
const CANDIDATES_MAX: usize = 64;
