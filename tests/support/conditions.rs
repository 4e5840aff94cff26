//! Conditions that a test injects into a node, so that it need not provoke them with real speed or real capacity.
//!
//! A condition lasts until the test ends it, also across restarts of the node.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use tenure_platform::conditions::{DISK, STALLED_FILES, STALLED_LOG, SWEEP, SYNC_DELAY};

use super::TestCluster;

impl TestCluster {
    /// Lets a node see a disk of this size with so many free bytes, however much it writes.
    pub fn set_disk(&self, index: usize, size: u64, free: u64) {
        self.inject(index, DISK, &format!("{size} {free}"));
    }

    /// Delays each fsync of a node's log. Zero ends the delay.
    pub fn delay_syncs(&self, index: usize, delay: Duration) {
        self.inject(index, SYNC_DELAY, &delay.as_millis().to_string());
    }

    /// Keeps every further fsync of a node's log from beginning, until [`Self::resume_log`].
    pub fn stall_log(&self, index: usize) {
        self.inject(index, STALLED_LOG, "");
    }

    pub fn resume_log(&self, index: usize) {
        fs::remove_file(self.condition(index, STALLED_LOG)).expect("the log is stalled");
    }

    /// Keeps a node from creating the files of any further command.
    pub fn stall_command_files(&self, index: usize) {
        self.inject(index, STALLED_FILES, "");
    }

    /// Lets a node sweep its outputs, its logs and the store, and waits until that sweep has ended.
    #[track_caller]
    pub fn sweep(&self, index: usize) {
        self.inject(index, SWEEP, "");
        self.until("the sweep ends", || !self.condition(index, SWEEP).exists());
    }

    fn inject(&self, index: usize, condition: &str, content: &str) {
        fs::create_dir_all(self.processes.conditions_directory(index)).expect("the cluster has a directory");
        // The node never reads a part of the content.
        let draft = self.condition(index, "draft");
        fs::write(&draft, content)
            .and_then(|()| fs::rename(draft, self.condition(index, condition)))
            .expect("it is ours");
    }

    fn condition(&self, index: usize, name: &str) -> PathBuf {
        self.processes.conditions_directory(index).join(name)
    }
}
