//! Eviction: the rules for which task records move from memory to the archive, and when.
//!
//! Suppose that a cluster finishes a million tasks, whose results must stay readable for a day. Their records would
//! fill the quota, so they move to files. That happens while the state applies `Expire`, the command that the master
//! proposes whenever a timer is due. There are three ways:
//!
//! 1. A **sweep** archives done and cancelled tasks when finished tasks take more than their share of memory, which is
//!    at most an eighth of the quota. It visits the records in the order of their expiry, a limited number in each
//!    command (`sweep_portion`).
//! 2. A record with the default retention period (`keep`) is archived when that period ends, if the archive retains
//!    tasks for longer (`remove_expired`).
//! 3. The children of a workflow's step are the members of a job that the step owns. When a child leaves that job, it
//!    follows its parent into the archive, if the parent is there (`remove_member`).
//!
//! All three end in `evict`, which removes the record and queues it in `archive.leaving`. `sweep` then hands that queue
//! to the *catalog*, the replicated list of the archive's bundles, and the voters write these bundles to disk. The
//! catalog is *backed up* if so much waits to be written that no further record is archived.
//!
//! A `Term` says how long the archive keeps a task, and is unrelated to Raft's term. If the submitter has chosen a
//! retention period, the task is readable until `keep_until`, and must be deleted by `delete_by`. With the default
//! period, `delete_by` is `None`, so the archive may keep the task for longer.
//!
//! A *team* is a prefix with a quota.
//!
//! # Invariants
//!
//! * A record that anything in memory still needs is not archived.
//! * This sweep skips the records of prefixes that have a quota. The module `teams` archives those.
//! * If a sweep frees too little, it is not repeated until more tasks have finished, or a minute has passed.

use std::ops::Bound;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::bundle::{Entrant, Term};
use super::{ArchiveItem, ArchiveMode, Frame};
use crate::bounds::{MAX_EXPIRED_PER_COMMAND, MIN_KEEP, Quota};
use crate::image::{ImageEntry, Item, encode};
use crate::prefix_quotas::PrefixBytes;
use crate::tasks::features::reports::Notes;
use crate::tasks::{Record, Removal, Tasks};
use crate::types::{Attempt, ClusterTime, TaskId};
use crate::{Refused, TaskStage};

/// The facts from the rest of the state on which eviction depends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pressure {
    pub(crate) quota: Quota,
    /// The size of all data that is not tasks, in bytes.
    pub(crate) others: u64,
    pub(crate) now: ClusterTime,
}

/// The progress of the sweep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum EvictionSweep {
    /// No sweep is in progress. The next one begins as soon as it is needed.
    #[default]
    Idle,
    /// The sweep continues after the record with this expiry and this id.
    After(ClusterTime, TaskId),
    /// The sweep has visited all records, and could not archive `bytes` of them. It is repeated at `until`, or when
    /// more tasks have finished.
    Resting { bytes: u64, until: ClusterTime },
}

/// The memory that finished tasks take, and that they may take, in bytes.
struct MemoryUsage {
    finished: u64,
    share: u64,
    /// The minimum that a sweep frees. Without it, each further task would cause an `Expire`.
    margin: u64,
}

impl Tasks {
    /// Returns the time at which a sweep has work to do. The time zero means immediately.
    pub(crate) fn next_sweep(&self, pressure: Pressure) -> Option<ClusterTime> {
        let catalog = &self.archive.catalog;
        if !catalog.is_on() || catalog.is_backed_up(pressure.quota) {
            return None;
        }
        let MemoryUsage { finished, share, margin } = self.usage(pressure);
        // The catalog's `head` stores the progress of the sweep between commands.
        match catalog.head.sweep {
            EvictionSweep::After(..) => Some(ClusterTime(0)),
            _ if finished <= share => None,
            EvictionSweep::Resting { bytes, until } if finished <= bytes.saturating_add(margin) => Some(until),
            EvictionSweep::Idle | EvictionSweep::Resting { .. } => Some(ClusterTime(0)),
        }
    }

    /// Does the next part of a sweep, if one is due, and puts all tasks that this command has archived into bundles.
    pub(crate) fn sweep(&mut self, pressure: Pressure) {
        let sweep = match self.archive.catalog.head.sweep {
            _ if self.next_sweep(pressure).is_some_and(|due| due <= pressure.now) => self.sweep_portion(pressure),
            // If finished tasks have been removed meanwhile, lower the size from which further growth is measured.
            EvictionSweep::Resting { bytes, until } => {
                EvictionSweep::Resting { bytes: bytes.min(self.usage(pressure).finished), until }
            }
            sweep => sweep,
        };
        self.archive.catalog.edit_head(|head| head.sweep = sweep);

        let room = self.room_for_finished(pressure);
        // Each prefix with a quota (a team) gets its own bundles.
        let teams = if self.rules.separates_teams() { &self.prefix_quotas } else { &PrefixBytes::default() };
        self.archive.catalog.admit(std::mem::take(&mut self.archive.leaving), room, teams, pressure.now);
    }

    /// Archives the next records in the order of their expiry, until enough memory is free or this command has done
    /// enough work. Returns the new progress of the sweep.
    fn sweep_portion(&mut self, pressure: Pressure) -> EvictionSweep {
        let MemoryUsage { finished, share, margin } = self.usage(pressure);
        let excess = (finished + margin).saturating_sub(share);

        // Select the next records. Skip those that expire soon, because they are not worth writing to a file.
        let soon = (pressure.now + MIN_KEEP, TaskId(u64::MAX));
        let mut last = match self.archive.catalog.head.sweep {
            EvictionSweep::After(end, task) => soon.max((end, task)),
            _ => soon,
        };
        let later = self.queues.expiring().range((Bound::Excluded(last), Bound::Unbounded));
        let portion: Vec<_> = later.take(MAX_EXPIRED_PER_COMMAND).copied().collect();

        let mut freed = 0;
        for &(end, task) in &portion {
            if freed >= excess {
                return EvictionSweep::Idle;
            }
            if freed >= PORTION_BYTES {
                return EvictionSweep::After(last.0, last.1);
            }
            if self.may_archive(task) {
                freed += self.archive_record(task, pressure);
            }
            last = (end, task);
        }

        // After a full portion, more records may follow. Otherwise the sweep has visited them all.
        if portion.len() == MAX_EXPIRED_PER_COMMAND {
            return EvictionSweep::After(last.0, last.1);
        }
        EvictionSweep::Resting { bytes: finished.saturating_sub(freed), until: pressure.now + SWEEP_PAUSE }
    }

    /// Moves a record to the archive before its retention period ends. Returns the memory that this frees, in bytes.
    pub(super) fn archive_record(&mut self, task: TaskId, pressure: Pressure) -> u64 {
        let bytes = self.records[&task].weight(self.records.sizes().weights) + self.workflows.bytes_of(task) as u64;
        self.evict(task, Removal::Archive, None, pressure);
        bytes
    }

    /// Returns the memory that finished tasks take, and the share of the quota that they may take.
    fn usage(&self, pressure: Pressure) -> MemoryUsage {
        let Pressure { quota, others, .. } = pressure;
        let all_tasks = self.bytes();
        // Leave out the unfinished and just finished tasks (the backlog), and the archive's own data in memory.
        let finished = all_tasks.saturating_sub(self.backlog() + self.archive.bytes());
        // In the eager mode, tasks are archived even if memory is plentiful.
        if self.archive.catalog.settings().mode == ArchiveMode::Eager {
            return MemoryUsage { finished, share: 0, margin: 0 };
        }
        // Nothing is refused while all data takes at most half of the quota. So the share of finished tasks is also
        // limited to what the other data leaves of that half.
        let share = (quota.0 / 8).min((quota.0 / 2).saturating_sub(all_tasks - finished + others));
        // In a cluster that is nearly full, finished tasks could never reach the usual margin.
        MemoryUsage { finished, share, margin: (quota.0 / 64).min(self.room_for_finished(pressure) / 8) }
    }

    /// Returns the part of the quota that the backlog and the other data leave, in bytes.
    fn room_for_finished(&self, Pressure { quota, others, .. }: Pressure) -> u64 {
        quota.0.saturating_sub(others + self.backlog())
    }

    /// Returns true if a sweep will archive this record when memory is short, so that it need not be deleted.
    pub(in crate::tasks) fn awaits_archive(&self, task: TaskId) -> bool {
        if !self.archive.catalog.is_on() || !self.is_archivable(task) {
            return false;
        }
        let record = self.records[&task].record();
        // Each arm has the conditions of the sweep that is responsible: the team's own sweep, or the general one.
        match self.records.by_prefix().index_of(&record.spec().kind) {
            Some(team) => self.archives_team(team) && record.is_worth_archiving(),
            None => record.spec().keep > MIN_KEEP,
        }
    }

    /// Returns true if the general sweep may archive a task. The tasks of teams are left to the module `teams`.
    fn may_archive(&self, task: TaskId) -> bool {
        let quotas = self.records.by_prefix();
        let has_team = || !quotas.is_empty() && quotas.get(&self.records[&task].record().spec().kind).is_some();
        self.is_archivable(task) && !has_team()
    }

    /// Returns true if a task is done or cancelled, and nothing needs its record in memory.
    pub(super) fn is_archivable(&self, task: TaskId) -> bool {
        let stored = &self.records[&task];
        let is_final = match stored.stage() {
            TaskStage::Done => true,
            // A cancelled task that can still be replayed, such as a cancelled replay, stays in memory like a dead
            // task.
            TaskStage::Cancelled => !stored.record().is_replayable(self.rules),
            _ => false,
        };
        is_final && self.may_remove(task, Removal::Archive)
    }

    /// Removes a record whose retention period has ended. It moves to the archive if the archive retains tasks for
    /// longer.
    pub(in crate::tasks) fn remove_expired(&mut self, task: TaskId, pressure: Pressure) {
        let catalog = &self.archive.catalog;
        let is_wanted =
            catalog.is_on() && !catalog.settings().retention.is_zero() && !catalog.is_backed_up(pressure.quota);
        // A task that can be replayed is not archived. A done task never can be, so its record need not be unpacked.
        if is_wanted && (self.stage(task) == Some(TaskStage::Done) || !self.is_replayable(task)) {
            self.evict(task, Removal::Expiry, None, pressure);
        } else {
            self.remove(task, Removal::Expiry);
        }
    }

    /// Removes the record of a task that has left its job. `parent` is the workflow that owns the job, if there is one.
    /// If that workflow is archived, the record moves to the archive, too. Returns false if the record must stay.
    pub(in crate::tasks) fn remove_member(&mut self, task: TaskId, parent: Option<TaskId>, pressure: Pressure) -> bool {
        match parent.and_then(|parent| self.archive.catalog.bundle_of(parent)).map(|bundle| bundle.term) {
            Some(term) => self.evict(task, Removal::Discard, Some(term), pressure),
            None => self.remove(task, Removal::Discard).is_some(),
        }
    }

    /// Removes a record, and archives it unless its retention has ended. Returns false if the record must stay, because
    /// a retention reason forbids a removal for this `cause`. `of_parent` is the retention of the task's archived
    /// parent.
    fn evict(&mut self, task: TaskId, cause: Removal, of_parent: Option<Term>, pressure: Pressure) -> bool {
        // Collect everything for the archive first, because the removal also drops the task's `rows`, such as its
        // steps.
        let (stored, rows) = (self.records[&task].clone(), self.rows_of(task));
        let stage = stored.stage();
        // True if a client has acknowledged that it has the result, and no dependent task pins the record.
        let is_acknowledged = self.acknowledged.may_evict(task, stage);
        let work_hash = self.work_hashes.get(&task).copied();
        let Some(record) = self.remove(task, cause) else { return false };
        let (term, ended) = (term_of(&record, of_parent), record.ended().expect("only an ended task is removed"));

        // A task with the default retention period (no `delete_by`) stays for the archive's own period, if that is
        // longer. If neither period lasts any more, the record is only removed.
        let is_retained = term.delete_by.is_none() && pressure.now < ended + self.archive.catalog.settings().retention;
        if term.keep_until <= pressure.now && !is_retained {
            return true;
        }

        // The idempotency key that the task still holds (`taken_key`) stays in memory. It may expire early if a client
        // has acknowledged the result and memory is short.
        let may_free_key_early =
            is_acknowledged && record.taken_key().is_some_and(|key| self.lacks_room_for_key(key, pressure));
        self.keep_archived_key(&record, term.keep_until, may_free_key_early, pressure.now);
        self.keep_work_hash(&record, work_hash);

        // The archive stores the record and its rows as a snapshot would encode them, each as one frame of the file.
        let entries = stored.into_entries().chain(rows.into_iter().map(ImageEntry::Item));
        self.archive.leaving.push(Entrant {
            task,
            stage,
            is_acknowledged,
            ended,
            term,
            kind: record.spec().kind.clone(),
            has_schedule: record.schedule().is_some(),
            // The encoder's buffer may be twice as large as its content.
            frames: entries.map(|entry| Frame { task, bytes: encode(&entry).into_boxed_slice().into() }).collect(),
        });
        true
    }

    /// Returns the data that readers see of a finished task besides its record: the external workers that ran it, the
    /// notes of its attempts, its steps and its children.
    fn rows_of(&self, task: TaskId) -> Vec<Item> {
        let runners = self.runners_of(task).into_iter();
        let mut rows: Vec<Item> =
            runners.map(|(number, runner)| Item::Runner(Attempt { task, number }, runner)).collect();
        let notes = self.reports.notes_of(task);
        rows.extend((notes != Notes::new()).then(|| Item::Notes(task, notes)));
        if self.workflows.has_steps(task) {
            rows.extend(self.final_steps(task).map(Item::Workflow));
            let children: Vec<TaskId> = self.workflows.jobs_of(task).flat_map(|job| self.jobs.tasks_of(job)).collect();
            rows.extend(
                children.chunks(CHILDREN_PER_FRAME).map(|ids| Item::Archive(ArchiveItem::Children(ids.into()))),
            );
        }
        rows
    }

    pub(super) fn is_half_full(&self, Pressure { quota, others, .. }: Pressure) -> bool {
        self.bytes() + others > quota.0 / 2
    }

    /// Returns true if the archive is about to free memory, so that a submission that does not fit can wait for it.
    pub(crate) fn is_making_room(&self, pressure: Pressure) -> bool {
        let catalog = &self.archive.catalog;
        let is_busy = || catalog.is_waiting() || self.next_sweep(pressure).is_some_and(|due| due <= pressure.now);
        catalog.is_on() && self.is_half_full(pressure) && catalog.stalled_for(pressure.now).is_none() && is_busy()
    }

    /// Changes a refusal for lack of memory to name the archive, if a stalled archive is the cause.
    pub(crate) fn blame_archive(&self, refused: Refused, pressure: Pressure) -> Refused {
        let catalog = &self.archive.catalog;
        let is_stuck = || catalog.is_backed_up(pressure.quota) && catalog.stalled_for(pressure.now).is_some();
        if matches!(refused, Refused::Quota(_)) && is_stuck() { Refused::Quota(STUCK.into()) } else { refused }
    }
}

/// Returns the retention of a record in the archive. `of_parent` is the retention of its archived parent, if it has
/// one.
fn term_of(record: &Record, of_parent: Option<Term>) -> Term {
    let keep_until = of_parent.map(|term| term.keep_until).or(record.expires_at()).expect("the task has ended");
    // A member of a job must not outlive its job. So unless it follows an archived parent, it is treated as if it had
    // chosen its retention period, and is deleted when that period ends.
    let may_outlive_keep = record.has_default_keep() && (of_parent.is_some() || record.options.job().is_none());
    match of_parent {
        // A child shares its parent's term, except if the child needs a time of deletion and the parent has none.
        Some(term) if may_outlive_keep || term.delete_by.is_some() => term,
        None if may_outlive_keep => Term { keep_until, delete_by: None },
        // The task must be deleted soon after `keep_until`, so `chosen` sets `delete_by`.
        _ => Term::chosen(keep_until, record.spec().keep),
    }
}

/// The size of the records after which one `Expire` archives no more, in bytes. A longer command would delay
/// heartbeats.
pub(super) const PORTION_BYTES: u64 = 4 << 20;

/// The time after which a sweep is repeated although no further tasks have finished.
const SWEEP_PAUSE: Duration = Duration::from_mins(1);

const CHILDREN_PER_FRAME: usize = 65_536;

/// The state stores this text in replies, so it never changes.
const STUCK: &str = "the cluster is full: finished tasks cannot leave memory, because a majority of the voters has not \
                     written them to disk; free disk space on the voters, and start those that are down";
