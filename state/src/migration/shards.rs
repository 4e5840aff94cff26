//! The rules for sets of shards before [`Version::V8`].

use crate::bounds::MAX_SHARD_MEMBERS;
use crate::version::Version;

/// Returns the greatest number of members of one set.
pub(crate) fn max_members(version: Version) -> usize {
    if version >= Version::V8 { MAX_SHARD_MEMBERS } else { 1_024 }
}
