//! The limit on the open files of this process: how the binary `tenure` raises it, and how a node divides it.
//!
//! Most shells and services give a process a soft limit of 1,024 files and a hard one that is far higher. A node needs
//! a file for each HTTP connection, so the binary raises its soft limit to the hard one when it starts. The commands
//! that it runs get the old limit back: some programs loop over all file descriptors up to the limit, and `select`
//! knows only the first 1,024.
//!
//! A library must not change a limit that belongs to the application, so an embedded node works within the one that it
//! finds.
//!
//! # Shares
//!
//! HTTP connections may take only a part of the files ([`for_http`]). The rest is for:
//!
//! | user | files |
//! |---|---|
//! | the node itself: disk, sockets, timers | 38 |
//! | each other node | 1, or 4 on the same machine |
//! | each client process on the same machine | 3 |
//! | each running command | 5 |

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Raises the soft limit of this process to its hard limit. Where the kernel refuses that, the limit stays as it is.
///
/// Only the binary calls this, so the call also records that no application needs files in this process.
pub fn raise() {
    IS_TENURE_BINARY.store(true, Ordering::Relaxed);
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return };
    // Tries the higher limit first. Even that one is bounded, because tables that grow with the limit would otherwise
    // take all memory.
    let mut wanted =
        [RAISED_LIMIT_MAX, MACOS_OPEN_MAX].into_iter().map(|limit| hard.min(limit)).filter(|limit| soft < *limit);
    if wanted.any(|limit| setrlimit(Resource::RLIMIT_NOFILE, limit, hard).is_ok()) {
        let _ = SOFT_LIMIT_BEFORE.set(soft);
    }
}

/// Returns the original soft limit, if [`raise`] has changed it.
pub fn before() -> Option<u64> {
    SOFT_LIMIT_BEFORE.get().copied()
}

/// Returns the number of files that this process may open.
pub fn limit() -> u64 {
    getrlimit(Resource::RLIMIT_NOFILE).map_or(USUAL_LIMIT, |(soft, _)| soft)
}

/// Returns the number of files that HTTP connections may take.
pub fn for_http() -> u64 {
    http_share(limit(), IS_TENURE_BINARY.load(Ordering::Relaxed))
}

/// Returns the number of files that connections of ZooKeeper's clients may take: half of those that HTTP leaves.
pub fn for_zookeeper() -> u64 {
    limit().saturating_sub(for_http()) / 2
}

/// Returns the hint on how to allow more open files, for an error about a limit that is derived from that number.
pub fn advice() -> String {
    format!(
        "this node may open {} files: a higher `ulimit -n`, or `LimitNOFILE=` in its systemd unit, allows more",
        limit()
    )
}

/// Returns the share of HTTP connections in `limit`. The application around an embedded node needs files, too, so such
/// a node uses only half of them. The binary leaves a quarter for other uses, but at least `NON_HTTP_FILES_MIN` and at
/// most half.
fn http_share(limit: u64, is_tenure_binary: bool) -> u64 {
    let half = limit / 2;
    if is_tenure_binary { limit - half.min(NON_HTTP_FILES_MIN.max(limit / 4)) } else { half }
}

static SOFT_LIMIT_BEFORE: OnceLock<u64> = OnceLock::new();

/// True if [`raise`] was called.
static IS_TENURE_BINARY: AtomicBool = AtomicBool::new(false);

/// Minimum number of files that are kept from HTTP connections, if that is not more than half. It is enough for 60
/// concurrent commands, or for 30 commands and 40 other nodes on the same machine.
const NON_HTTP_FILES_MIN: u64 = 384;

/// An upper bound: a node never opens as many files.
const RAISED_LIMIT_MAX: u64 = 1 << 20;

/// The limit that macOS allows in any case (`OPEN_MAX`). It may refuse a higher one although it has no hard limit.
const MACOS_OPEN_MAX: u64 = 10_240;

/// The usual limit of a process.
const USUAL_LIMIT: u64 = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_files_for_links_and_commands() {
        assert_eq!([0, 256, 1_024, 4_096].map(|limit| http_share(limit, true)), [0, 128, 640, 3_072]);
        assert_eq!(http_share(1_024, false), 512, "the application needs files, too");
        assert_eq!(http_share(u64::MAX, true), u64::MAX - u64::MAX / 4, "there may be no limit");
    }
}
