//! Reports of processes that use a kind of sharded actor with other settings than its hosts.
//!
//! A sender is no member of the kind's set, and neither is a node that was refused for its number of shards. So such a
//! process reports itself, and repeats the report while the difference lasts. A set keeps only the last report.
//!
//! # Invariants
//!
//! * Only a set that has members has a report.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{SetId, SetPurpose, ShardSet, Shards};
use crate::bounds::{MAX_KIND, check_size};
use crate::digest::Tag;
use crate::table::Row;
use crate::types::ClusterTime;
use crate::{ActorId, Refused, StuckActor, StuckCause};

/// The settings with which one process uses a kind of sharded actor.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KindSettings {
    /// The version of the message type.
    pub version: u32,
    /// The name of the node and its number of shards, if it offers to host the kind. A sender needs no such number.
    pub host: Option<(Arc<str>, u32)>,
}

/// The last report about one set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mismatch {
    settings: KindSettings,
    reported: ClusterTime,
}

impl KindSettings {
    /// Returns true if these settings do not fit the members that get the shards of this set.
    #[must_use]
    pub fn differ_from(&self, set: &ShardSet) -> bool {
        let has_other_count = self.host.as_ref().is_some_and(|(_, count)| *count != set.count);
        set.version().is_some_and(|version| version != self.version || has_other_count)
    }
}

impl ShardSet {
    /// Returns the version of the members that get the shards. `None` if all members are draining.
    #[must_use]
    pub fn version(&self) -> Option<u32> {
        self.members.iter().filter(|member| !member.is_draining).map(|member| member.version).max()
    }
}

impl Shards {
    /// Replaces the report about a set.
    pub(crate) fn note_mismatch(
        &mut self,
        id: &SetId,
        settings: KindSettings,
        now: ClusterTime,
    ) -> Result<(), Refused> {
        check_size(settings.host.as_ref().map_or(0, |(name, _)| name.len()), MAX_KIND)?;
        if id.purpose != SetPurpose::Application || !self.sets.contains_key(id) {
            return Err(Refused::NotFound);
        }
        self.mismatches.insert(id, Mismatch { settings, reported: now });
        Ok(())
    }

    /// Returns one item for each report about a set with this prefix. It is `None` if the report is outdated, so that
    /// the caller can limit the number of sets that it visits.
    pub(crate) fn mismatches(&self, prefix: &str, now: ClusterTime) -> impl Iterator<Item = Option<StuckActor>> {
        let later = self.mismatches.range(SetId::new(SetPurpose::Application, prefix)..);
        later.take_while(move |(id, _)| id.name.starts_with(prefix)).map(
            move |(id, Mismatch { settings, reported })| {
                let set =
                    self.sets.get(id).filter(|set| now < *reported + MISMATCH_KEEP && settings.differ_from(set))?;
                let cause =
                    StuckCause::Mismatch { reported: settings.clone(), version: set.version()?, shards: set.count };
                Some(StuckActor { actor: ActorId { kind: id.clone(), key: "".into() }, cause })
            },
        )
    }

    /// Adds the report about a set from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(crate) fn restore_mismatch(&mut self, id: &SetId, Mismatch { settings, reported }: Mismatch) -> bool {
        !self.mismatches.contains_key(id) && self.note_mismatch(id, settings, reported).is_ok()
    }
}

impl Row for Mismatch {
    type Key = SetId;

    const TAG: Tag = Tag::Mismatch;

    /// A report is never refused for lack of space. A set has at most one, which is much smaller than the set's record.
    fn weight(&self, _: &SetId) -> u64 {
        0
    }
}

/// The time for which a report is shown. Its process repeats it several times within this time.
pub const MISMATCH_KEEP: Duration = Duration::from_secs(20);
