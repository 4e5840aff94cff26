//! A bundle: tasks that are archived together, share a file, and are removed together.
//!
//! A bundle is *unsealed* while it collects finished tasks. When it is full or old enough, it is *sealed*, and the
//! nodes write its file. It is *stored* once a quorum has that file, and its tasks then leave memory. Until then, the
//! state holds their encoded parts, the *frames*.
//!
//! Tasks share a bundle only if their retention periods (`keep`) are compatible: see [`Term`].

use std::time::Duration;

use imbl::Vector;
use serde::{Deserialize, Serialize};

use super::{FileName, Frame};
use crate::digest::{Tag, fingerprint};
use crate::prefix_quotas::PrefixBytes;
use crate::table::Row;
use crate::types::{ClusterTime, TaskId};
use crate::{TaskSearch, TaskStage, key_hash};

/// The summary of a bundle in the *catalog*, the replicated table of all bundles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    pub(super) number: u64,
    pub(super) phase: BundlePhase,
    pub(super) term: Term,
    /// True until the retention periods of all its tasks have passed. Until then, the limits on the age and the size of
    /// the archive do not remove the bundle.
    pub(super) is_guaranteed: bool,
    /// The time at which the last of its tasks ended.
    pub(super) last_end: ClusterTime,
    /// The smallest and the greatest id of its tasks.
    pub(super) ids: (TaskId, TaskId),
    pub(super) tasks: u32,
    /// The size of its file before any task was removed, in bytes.
    pub(super) bytes: u64,
    /// The longest common prefix of the kinds of its tasks.
    pub(super) prefix: String,
    /// A Bloom filter of the kinds of its tasks: each kind sets one of the 64 bits.
    kinds: u64,
    /// True if a schedule has submitted one of its tasks.
    has_schedules: bool,
}

/// The progress of a bundle from memory to the disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum BundlePhase {
    /// It accepts further tasks.
    Open { since: ClusterTime },
    /// The nodes write it. `serial` is its position in the order of sealing, and `digest` is the hash of its frames.
    Sealed { serial: u64, digest: u64, since: ClusterTime },
    /// A quorum has written it.
    Stored { serial: u64, digest: u64 },
}

/// The retention of archived tasks: the time until which they must be kept, and the time by which they must be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Term {
    pub(super) keep_until: ClusterTime,
    /// `None` for the default retention period, after which only the limits of the archive apply.
    pub(super) delete_by: Option<ClusterTime>,
}

/// A task that enters the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entrant {
    pub(super) task: TaskId,
    pub(super) stage: TaskStage,
    /// True if a client has confirmed that it has the result.
    pub(super) is_acknowledged: bool,
    pub(super) ended: ClusterTime,
    pub(super) term: Term,
    pub(super) kind: String,
    pub(super) has_schedule: bool,
    pub(super) frames: Vec<Frame>,
}

/// The frames of a bundle that no quorum has stored yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Frames {
    /// The frames, in the order in which they were added. They are hashed through `digest`.
    #[serde(skip)]
    pub(super) list: Vector<Frame>,
    bytes: u64,
    pub(super) digest: u64,
}

impl Bundle {
    /// Returns an empty, unsealed bundle that accepts the task `first`. The caller then adds the task.
    pub(super) fn new(number: u64, first: &Entrant, now: ClusterTime) -> Self {
        Self {
            number,
            phase: BundlePhase::Open { since: now },
            term: first.term,
            is_guaranteed: false,
            last_end: first.ended,
            ids: (first.task, first.task),
            tasks: 0,
            bytes: 0,
            prefix: first.kind.clone(),
            kinds: 0,
            has_schedules: false,
        }
    }

    /// Returns its number.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns the name of its file, unless it is still unsealed.
    #[must_use]
    pub fn file(&self) -> Option<FileName> {
        let (BundlePhase::Sealed { digest, .. } | BundlePhase::Stored { digest, .. }) = self.phase else { return None };
        Some(FileName { bundle: self.number, digest, tasks: self.tasks })
    }

    /// Returns its position in the order in which bundles were sealed, counted from one, unless it is still unsealed.
    #[must_use]
    pub fn serial(&self) -> Option<u64> {
        let (BundlePhase::Sealed { serial, .. } | BundlePhase::Stored { serial, .. }) = self.phase else { return None };
        Some(serial)
    }

    /// Returns true if its tasks have left the state, and exist only in files.
    #[must_use]
    pub fn is_stored(&self) -> bool {
        matches!(self.phase, BundlePhase::Stored { .. })
    }

    /// Returns true if one of its tasks is within its retention period, or is needed by a task that depends on it.
    #[must_use]
    pub fn is_guaranteed(&self) -> bool {
        self.is_guaranteed
    }

    /// Returns true if the submitters of its tasks have chosen their retention periods, after which it is deleted.
    #[must_use]
    pub fn has_chosen_keep(&self) -> bool {
        self.term.delete_by.is_some()
    }

    /// Returns true if a task may join this bundle: its retention is compatible, and it belongs to the same team as the
    /// bundle's tasks. `teams` has the prefixes with a quota, and all tasks outside them count as one team.
    pub(super) fn accepts(&self, entrant: &Entrant, teams: &PrefixBytes) -> bool {
        self.term.merged_with(entrant.term).is_some() && teams.index_of(&self.prefix) == teams.index_of(&entrant.kind)
    }

    /// Updates the bundle's summary for a task that it [accepts](Self::accepts).
    pub(super) fn add(&mut self, entrant: &Entrant, now: ClusterTime) {
        self.term = self.term.merged_with(entrant.term).expect("the bundle was chosen for it");
        // A bundle with a chosen retention period stays guaranteed until it is deleted at the end of that period.
        self.is_guaranteed |= self.term.keep_until > now || self.term.delete_by.is_some();
        self.last_end = self.last_end.max(entrant.ended);
        self.ids = (self.ids.0.min(entrant.task), self.ids.1.max(entrant.task));
        self.tasks += 1;
        self.bytes += entrant.frames.iter().map(|frame| FILE_ENTRY_BYTES + frame.bytes.len() as u64).sum::<u64>();
        while !entrant.kind.starts_with(&self.prefix) {
            self.prefix.pop();
        }
        self.kinds |= bloom_bit(&entrant.kind);
        self.has_schedules |= entrant.has_schedule;
    }

    /// Returns false if none of its tasks meets the conditions, so that a search need not read its file.
    pub(super) fn may_meet(&self, search: &TaskSearch) -> bool {
        let has_kind = |kind: &String| kind.starts_with(&self.prefix) && self.kinds & bloom_bit(kind) != 0;
        search.filter.kind.as_ref().is_none_or(has_kind)
            && (self.prefix.starts_with(&search.prefix) || search.prefix.starts_with(&self.prefix))
            && search.filter.since.is_none_or(|since| self.last_end >= since)
            && (self.has_schedules || search.schedule.is_none())
    }
}

impl Term {
    /// Returns the retention of a task whose submitter has chosen its retention period. Readers do not see the task
    /// after `keep_until`. Its file may be deleted a little later, so that other tasks can share the file.
    pub(super) fn chosen(keep_until: ClusterTime, keep: Duration) -> Self {
        Self { keep_until, delete_by: Some(keep_until + (keep / 64).clamp(SLACK_MIN, SLACK_MAX)) }
    }

    /// Returns a retention that satisfies both, if there is one.
    pub(super) fn merged_with(self, other: Self) -> Option<Self> {
        let (keep_until, delete_by) = (self.keep_until.max(other.keep_until), self.delete_by.min(other.delete_by));
        // Chosen and default retention periods are never mixed. Two chosen ones fit together if no task must be kept
        // beyond the time by which another must be deleted.
        let is_alike = self.delete_by.is_some() == other.delete_by.is_some();
        (is_alike && delete_by.is_none_or(|time| keep_until <= time)).then_some(Self { keep_until, delete_by })
    }
}

impl Frames {
    pub(super) fn push(&mut self, frame: Frame) {
        self.bytes += FRAME_BYTES + frame.bytes.len() as u64;
        self.digest = self.digest.wrapping_add(fingerprint(Tag::ArchiveFrame, &frame));
        self.list.push_back(frame);
    }
}

impl FromIterator<Frame> for Frames {
    fn from_iter<I: IntoIterator<Item = Frame>>(all: I) -> Self {
        let mut frames = Self::default();
        all.into_iter().for_each(|frame| frames.push(frame));
        frames
    }
}

impl Row for Bundle {
    type Key = u64;

    const TAG: Tag = Tag::Bundle;

    fn weight(&self, _: &u64) -> u64 {
        BUNDLE_BYTES + self.prefix.len() as u64
    }
}

impl Row for Frames {
    type Key = u64;

    const TAG: Tag = Tag::ArchiveFrame;

    fn weight(&self, _: &u64) -> u64 {
        self.bytes
    }
}

/// Returns the bit of a kind in the filter. The top six bits of its hash choose one of the 64 bits.
fn bloom_bit(kind: &str) -> u64 {
    1 << (key_hash(kind) >> 58)
}

/// The minimum and the maximum delay between the end of a chosen retention period and the deletion of the file.
const SLACK_MIN: Duration = Duration::from_mins(1);
const SLACK_MAX: Duration = Duration::from_hours(1);

/// Memory of the entry of a bundle and its indexes, in bytes.
const BUNDLE_BYTES: u64 = 320;

/// Memory of a frame in addition to its content, in bytes.
const FRAME_BYTES: u64 = 80;

/// Size of a frame in a file in addition to its content, in bytes.
const FILE_ENTRY_BYTES: u64 = 16;
