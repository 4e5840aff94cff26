//! The behaviour of a node whose disk is full while it is the only voter.
//!
//! Any other node exits when its disk is full, and the rest of its cluster continues. The only voter has the only copy
//! of the data, so its data is always current. It therefore serves reads until there is free space, and then restarts,
//! because the store, which writes the data directory, accepts no more writes after one has failed.

use std::io::Read as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use tenure::Node;

/// Returns true if a node that has stopped can still serve reads.
pub(crate) async fn leaves_reads(node: &Node) -> bool {
    node.is_disk_full() && node.status().await.is_some_and(|status| status.voters == [node.id()])
}

/// Serves reads until the disk of this directory has free space, and then replaces this process by a new one. Returns
/// only if that fails.
pub(crate) async fn serve_reads(node: &Node, directory: &Path, why: &str) {
    node.serve_only_reads();
    tracing::error!("{why}; this node serves only reads, until there is free space on its disk");
    tokio::time::sleep(CHECK_INTERVAL).await;
    while try_to_write(directory).is_err() {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    tracing::info!("there is free space on the disk, so this node starts again");
    super::log::flush();
    let error = match std::env::current_exe() {
        Ok(program) => Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    };
    tracing::error!(%error, "this node cannot start again");
}

/// Returns an error unless the directory has space for another copy of its largest file, or for [`ENOUGH_SPACE`] bytes.
/// The number of free bytes would not show a quota or a lack of inodes.
fn try_to_write(directory: &Path) -> io::Result<()> {
    let sizes = fs::read_dir(directory)?.filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len()));
    let size = sizes.max().unwrap_or(ENOUGH_SPACE).min(ENOUGH_SPACE);
    let mut file = tempfile::tempfile_in(directory)?;
    tenure_platform::system().allocate(&file, size)?;
    // On a full thinly provisioned volume, the file system reports free space, and only a real write fails.
    io::copy(&mut io::repeat(1).take(size.min(TEST_WRITE_BYTES)), &mut file)?;
    file.sync_all()
}

/// The bytes that are written as a test. They are few, because a thinly provisioned volume may not reclaim their space
/// when the file is deleted.
const TEST_WRITE_BYTES: u64 = 4 << 20;

/// The free space that is enough for data of any size, in bytes.
const ENOUGH_SPACE: u64 = 64 << 20;

/// Interval between two checks of the disk.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
