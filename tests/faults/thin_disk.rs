//! A real ext4 on a thin volume. While its pool is full, the file system accepts writes, and their fsync fails.
//!
//! The volume is a loop device, and the pool is a tmpfs. Without root and loop devices, the tests report that they are
//! left out, or fail if `TENURE_NETNS=require`.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::support::skipped;

/// The mounted file system. It is unmounted when this is dropped.
pub struct ThinDisk(tempfile::TempDir);

impl ThinDisk {
    /// Returns `None` if this process cannot mount.
    pub fn mount() -> Option<Self> {
        if !nix::unistd::geteuid().is_root() || !Path::new("/dev/loop-control").exists() {
            let why = "a thin volume needs root and loop devices";
            assert!(!std::env::var("TENURE_NETNS").is_ok_and(|word| word == "require"), "{why}");
            skipped(why);
            return None;
        }
        let disk = Self(tempfile::tempdir().expect("a temporary folder"));
        disk.run("mkdir pool mounted; mount -t tmpfs -o size=97m pool pool");
        disk.run("mkfs.ext4 -q -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 pool/volume 96m");
        // The tables and the journal of the file system keep their space, so that it stays sound.
        disk.run("fallocate -l 96m pool/volume; mount -o loop pool/volume mounted");
        Some(disk)
    }

    /// Returns a directory for a cluster, whose nodes have their data on this disk and their log lines elsewhere.
    pub fn folder_for(&self, nodes: usize) -> PathBuf {
        (1..=nodes).for_each(|node| self.run(&format!("mkdir -m 700 mounted/n{node}; ln -s mounted/n{node} .")));
        self.0.path().to_owned()
    }

    /// Makes writes to all free blocks fail.
    pub fn fill_pool(&self) {
        self.run("sync -f mounted; fstrim mounted; ! cat /dev/zero >pool/other");
    }

    pub fn free_pool(&self) {
        self.run("rm pool/other");
    }

    /// Corrupts a string on the volume, but not in the page cache, as a write does whose error no process has seen.
    pub fn lose(&self, text: &str) {
        let spoil = "dd if=/dev/zero of=pool/volume bs=1 count=1 conv=notrunc seek=$at";
        self.run(&format!("for at in $(grep -aboF {text} pool/volume | cut -d: -f1); do {spoil}; done"));
    }

    /// Drops a file from the page cache, as a lack of memory does.
    pub fn evict(&self, file: &str) {
        self.run(&format!("dd if={file} iflag=nocache count=0"));
    }

    /// Loses the page cache. A copy is mounted, because the namespace of another test may keep the old mount alive.
    pub fn reboot(&self) {
        // The old mount writes once more when it ends, possibly during a copy.
        let copy = "for _ in 1 2 3; do cp --sparse=always pool/volume copy; cmp -s pool/volume copy && break; done";
        self.run(&format!("umount -l mounted; {copy}; mount -o loop copy mounted"));
    }

    fn run(&self, script: &str) {
        let output = self.shell(script);
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    }

    fn shell(&self, script: &str) -> Output {
        Command::new("sh").args(["-ec", script]).current_dir(&self.0).output().expect("there is a shell")
    }
}

impl Drop for ThinDisk {
    fn drop(&mut self) {
        self.shell("umount -l mounted pool");
    }
}
