//! The times at which shards were revoked. They reveal a member that is alive, but does not release its revoked shards.
//!
//! Suppose that a shard must move to another member of its set. The cluster *revokes* the grant, and waits until the
//! holder has stopped its work and released the shard. If the holder hangs but still renews its session, the shard
//! never moves. After a minute, the shard is reported as *stuck*.
//!
//! # Invariants
//!
//! * Exactly the revoked grants have a time. Revocations in old data count from the rise of the version.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{SetId, SetPurpose, ShardSet, Shards};
use crate::digest::Tag;
use crate::migration::Rules;
use crate::sorting::CollectTree as _;
use crate::table::Row;
use crate::types::{ClusterTime, Fence, SessionId};

/// The shards of a set that were revoked long ago, and that their holders have not released.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StuckShards {
    /// The set.
    pub set: SetId,
    /// The number of these shards.
    pub count: u32,
    /// The one that was revoked first.
    pub shard: u32,
    /// The time since its revocation.
    pub ago: Duration,
    /// The session of its holder.
    pub session: SessionId,
    /// The text that its holder has published.
    pub holder: Arc<str>,
}

/// The revoked grants of one set, with their times. It is never empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Revocations(Arc<BTreeMap<Fence, ClusterTime>>);

impl Shards {
    /// Adopts the rules of a cluster version that has just begun.
    pub(crate) fn adopt(&mut self, rules: Rules, now: ClusterTime) {
        self.rules = rules;
        for (id, set) in self.sets.clone().into_rows() {
            self.note_revocations(&id, &set, now);
        }
    }

    /// Updates the times after a change of a set.
    pub(super) fn note_revocations(&mut self, id: &SetId, set: &ShardSet, now: ClusterTime) {
        let known = self.revocations.remove(id);
        let time = |fence| known.as_ref().and_then(|known| known.0.get(&fence).copied()).unwrap_or(now);
        let times: BTreeMap<_, _> = set.revoked().map(|fence| (fence, time(fence))).collect_tree();
        if self.rules.times_revocations() && !times.is_empty() {
            self.revocations.insert(id, Revocations(times.into()));
        }
    }

    /// Returns one item for each set with this prefix that has revoked shards. The item is `None` if none of the set's
    /// shards is stuck yet. Such items are not left out, so that the caller can limit the number of sets that it
    /// visits.
    pub(crate) fn stuck(&self, prefix: &str, now: ClusterTime) -> impl Iterator<Item = Option<StuckShards>> {
        let with_prefix = move |purpose| {
            let later = self.revocations.range(SetId::new(purpose, prefix)..);
            later.take_while(move |(id, _)| id.purpose == purpose && id.name.starts_with(prefix))
        };
        SetPurpose::ALL.into_iter().flat_map(with_prefix).map(move |(id, times)| self.stuck_in(id, times, now))
    }

    fn stuck_in(&self, id: &SetId, times: &Revocations, now: ClusterTime) -> Option<StuckShards> {
        let overdue = || times.0.iter().filter(|(_, since)| **since + RELEASE_MAX <= now);
        let (fence, since) = overdue().min_by_key(|(_, since)| **since)?;
        let (member, grant) = self.sets.get(id)?.grants().find(|(_, grant)| grant.fence == *fence)?;
        Some(StuckShards {
            set: id.clone(),
            count: overdue().count() as u32,
            shard: grant.shard,
            ago: Duration::from_millis(now.0.saturating_sub(since.0)),
            session: member.session,
            holder: member.value.clone(),
        })
    }

    /// Adds the times of a set from a snapshot image. Returns false if they are invalid or a duplicate.
    pub(crate) fn restore_revocations(&mut self, id: &SetId, times: Revocations) -> bool {
        let fits = |set: &Arc<ShardSet>| {
            set.revoked().count() == times.0.len() && set.revoked().all(|fence| times.0.contains_key(&fence))
        };
        self.sets.get(id).is_some_and(fits) && self.revocations.insert(id, times).is_none()
    }
}

impl ShardSet {
    pub(super) fn revoked(&self) -> impl Iterator<Item = Fence> {
        self.grants().filter(|(_, grant)| grant.is_revoked).map(|(_, grant)| grant.fence)
    }
}

impl Row for Revocations {
    type Key = SetId;

    const TAG: Tag = Tag::Revocations;

    /// A revocation cannot be refused for lack of space, so its size is included in the size of its shard.
    fn weight(&self, _: &SetId) -> u64 {
        0
    }
}

/// The time after which a revoked shard counts as stuck. An orderly stop takes seconds.
const RELEASE_MAX: Duration = Duration::from_mins(1);
