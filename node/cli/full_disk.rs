//! A node whose disk is full, and which is the only voter.
//!
//! Any other node ends then, and the rest of its cluster goes on. This one has the only data, and its data is the newest
//! that there is. So it serves reads until there is room, and then starts again, because a failed store stays failed.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use nix::sys::statvfs::statvfs;
use tenure::Node;

/// Returns true if a node that has stopped for this reason can still serve reads.
pub(super) async fn leaves_reads(node: &Node, why: &str) -> bool {
    why.starts_with("disk full") && node.status().await.is_some_and(|status| status.voters == [node.id()])
}

/// Serves reads until the disk of this folder has more room, and then replaces this process by a new one. Returns only if
/// that fails.
pub(super) async fn serve_reads(node: &Node, folder: &Path, why: &str) {
    node.serve_only_reads();
    tracing::error!("{why}; this node serves only reads, until there is room on its disk");
    let free = || statvfs(folder).map_or(0, |disk| disk.blocks_available().saturating_mul(disk.fragment_size()));
    let mut least = free();
    while free() < least.saturating_add(ROOM) {
        least = least.min(free());
        tokio::time::sleep(LOOK).await;
    }
    tracing::info!("there is room on the disk, so this node starts again");
    let error = match std::env::current_exe() {
        Ok(program) => Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    };
    tracing::error!(%error, "this node cannot start again");
}

/// The growth of the free space after which the node starts again, in bytes.
const ROOM: u64 = 1 << 20;

/// Interval between two looks at the free space.
const LOOK: Duration = Duration::from_secs(1);
