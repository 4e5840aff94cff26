//! The limits that were lower in old cluster versions. An old entry that exceeded them must be refused again.

use super::Rules;
use crate::bounds::{MAX_JOIN_TOKENS, MAX_OFFERED, MAX_SHARD_MEMBERS, MAX_WORKERS};

impl Rules {
    /// Returns the greatest number of join tokens.
    pub(crate) fn max_join_tokens(self) -> usize {
        if self.has_large_fleets() { MAX_JOIN_TOKENS } else { 1_024 }
    }

    /// Returns the greatest number of records of workers.
    pub(crate) fn max_workers(self) -> usize {
        if self.has_large_fleets() { MAX_WORKERS } else { 4_096 }
    }

    /// Returns the greatest total size of the offers of all nodes, in bytes.
    pub(crate) fn max_offered(self) -> usize {
        if self.has_large_fleets() { MAX_OFFERED } else { 1024 * 1024 }
    }

    /// Returns the greatest number of members of one set of shards.
    pub(crate) fn max_shard_members(self) -> usize {
        if self.has_large_fleets() { MAX_SHARD_MEMBERS } else { 1_024 }
    }
}
