//! Conditions that a test injects into a node: a disk of another size, a slow log, stalled writes, and a sweep of
//! files.
//!
//! The program that starts a test cluster names a directory in the environment variable [`VARIABLE`] of each node. Each
//! condition is a file in that directory, and lasts while the file exists.
//!
//! A *sweep* is the pass in which a node deletes the files that are not needed any more. A test can order one instead
//! of waiting for it.
//!
//! # Invariants
//!
//! * Only the environment at the start of the process switches this on. No message of a peer or a client can.
//! * No condition skips a write or an fsync. A node only waits longer, or acts on other figures for its disk.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;
use std::{fs, io, thread};

use rustix::fs::StatVfs;

/// The environment variable that names the directory of conditions.
pub const VARIABLE: &str = "TENURE_TEST_CONDITIONS";

/// The file with the size and the free space of the disk: two numbers of bytes, separated by a space.
pub const DISK: &str = "disk";

/// The file with the number of milliseconds by which each fsync of the log is delayed.
pub const SYNC_DELAY: &str = "sync-delay";

/// The file that stalls the log: no fsync begins while it exists.
pub const STALLED_LOG: &str = "stalled-log";

/// The file that stalls commands: their files are not created while it exists.
pub const STALLED_FILES: &str = "stalled-files";

/// The file that orders a sweep. The node removes it when the sweep has ended.
pub const SWEEP: &str = "sweep";

/// Returns true if this process was started by a test that can inject conditions.
#[must_use]
pub fn are_possible() -> bool {
    DIRECTORY.is_some()
}

/// Returns the figures of the disk that holds a path, with the size and the free space that a test has set.
pub fn measure_disk(path: &Path) -> io::Result<StatVfs> {
    let mut disk = rustix::fs::statvfs(path)?;
    if let Some([size, free]) = numbers(DISK) {
        (disk.f_frsize, disk.f_blocks, disk.f_bfree, disk.f_bavail) = (1, size, free, free);
    }
    Ok(disk)
}

/// Blocks the thread for as long as a test delays or stalls the log. The store calls this before each fsync.
pub fn delay_log_sync() {
    if let Some([milliseconds]) = numbers(SYNC_DELAY) {
        thread::sleep(Duration::from_millis(milliseconds));
    }
    while exists(STALLED_LOG) {
        thread::sleep(POLL);
    }
}

/// Blocks the thread for as long as a test stalls the files of commands.
pub fn delay_command_files() {
    while exists(STALLED_FILES) {
        thread::sleep(POLL);
    }
}

/// Waits until a test orders a sweep. The order stays in place until [`confirm_sweep`] is called, so until then each
/// further call returns after one polling interval.
pub async fn sweep_ordered() {
    loop {
        tokio::time::sleep(SWEEP_POLL).await;
        if exists(SWEEP) {
            return;
        }
    }
}

/// Tells the test that its sweep has ended.
pub fn confirm_sweep() {
    // If this fails, the node sweeps again, and the test does not continue.
    let _ = path(SWEEP).map(fs::remove_file);
}

fn path(condition: &str) -> Option<PathBuf> {
    DIRECTORY.as_ref().map(|directory| directory.join(condition))
}

fn exists(condition: &str) -> bool {
    path(condition).is_some_and(|path| path.exists())
}

/// Returns the numbers in the file of a condition, if it exists and has exactly `COUNT` numbers.
fn numbers<const COUNT: usize>(condition: &str) -> Option<[u64; COUNT]> {
    let text = fs::read_to_string(path(condition)?).ok()?;
    let numbers: Option<Vec<u64>> = text.split_whitespace().map(|word| word.parse().ok()).collect();
    numbers?.try_into().ok()
}

static DIRECTORY: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os(VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from));

/// The interval at which a stalled thread looks for the end of its stall.
const POLL: Duration = Duration::from_millis(10);

/// The interval at which a node looks for an order to sweep.
const SWEEP_POLL: Duration = Duration::from_millis(200);
