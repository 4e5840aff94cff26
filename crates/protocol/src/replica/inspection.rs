//! Private facts of the replica, for the tests in `crates/protocol/tests/protocol`. Nothing else uses this module.

use std::time::Duration;

use super::{CatchUp, ChangeHistory, Compaction, Replica, heavy};
use crate::client::timeouts;
use crate::effects::Part;
use crate::types::{Nanos, Revision};
use crate::version::Version;

pub const HOLD: Duration = timeouts::HOLD;
pub const WATCH_TIMEOUT: Duration = timeouts::WATCH_TIMEOUT;
pub const UNAPPLIED_MAX: usize = heavy::UNAPPLIED_MAX;

/// Returns the number of waiting queries. A query that takes much memory counts several times.
pub fn blocking_queries(replica: &Replica) -> usize {
    replica.blocking_queries.len()
}

/// Returns true if a waiting query needs to hear of each commit immediately.
pub fn wants_commits(replica: &Replica) -> bool {
    replica.blocking_queries.wants_commits()
}

/// Returns the time at which the replica next looks for expired queries.
pub fn next_sweep(replica: &Replica) -> Nanos {
    replica.sweep_at
}

/// Returns the version that a node must speak to become a voter or a learner.
pub fn needed_version(replica: &Replica) -> Version {
    replica.needed_version()
}

/// Returns the replica's role in the latest configuration, such as voter or learner.
pub fn part(replica: &Replica) -> Part {
    replica.part()
}

/// Lets the replica forget that it has caught up with the leader.
pub fn restart_catch_up(replica: &mut Replica) {
    replica.catch_up = CatchUp::default();
}

/// Returns the settings of the log's compaction, so that a test can change them.
pub fn compaction(replica: &mut Replica) -> &mut Compaction {
    &mut replica.compaction
}

/// Replaces the history of key changes with an empty one that begins at this revision.
pub fn begin_change_history_at(replica: &mut Replica, revision: Revision) {
    replica.change_history = ChangeHistory::from(revision);
}

/// Marks the latest read as one that has already waited for a heavy entry.
pub fn hold_latest_read(replica: &mut Replica) {
    replica.heavy.hold_read(replica.next_context);
}

/// Panics unless two replicas remember the same key changes and events.
#[inline]
pub fn assert_same_histories(replica: &Replica, other: &Replica) {
    assert_eq!(replica.change_history, other.change_history);
    assert_eq!(replica.event_history, other.event_history);
}
