//! The rules for join tokens and the admission of nodes before [`Version::V8`].

use crate::bounds::{MAX_JOIN_TOKENS, MAX_WORKERS};
use crate::version::Version;

/// Returns true if the record of an absent worker can be evicted for a new worker. Otherwise only the records of
/// removed workers can.
pub(crate) fn forgets_absent_workers(version: Version) -> bool {
    version >= Version::V8
}

/// Returns the greatest number of join tokens.
pub(crate) fn max_tokens(version: Version) -> usize {
    if version >= Version::V8 { MAX_JOIN_TOKENS } else { 1_024 }
}

/// Returns the greatest number of records of workers.
pub(crate) fn max_workers(version: Version) -> usize {
    if version >= Version::V8 { MAX_WORKERS } else { 4_096 }
}

/// Returns true if voters and their successors may exceed the limits of nodes and offers.
pub(crate) fn has_voter_reserve(version: Version) -> bool {
    version >= Version::V8
}
