//! Test of a simultaneous power failure on all nodes. All data that was not synced is lost, both in files and in
//! directories.
//!
//! The nodes keep their data on a file system that loses data in this way: the program in `losefs/`. It needs Python
//! 3.11, root and `/dev/fuse`. Without root and the device, the tests report that they are left out, or fail if
//! `TENURE_NETNS=require`. `TENURE_POWER_SEEDS` selects the seeds: their number, or a range like `100..200`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::support::{TestCluster, lan, put, sized, skipped};

#[test]
#[ignore = "slow"]
fn a_cluster_whose_power_fails_at_any_moment_comes_back_with_every_acknowledged_write() {
    if !can_mount() {
        return;
    }
    let (mut cuts, mut acknowledged) = (0, 0);
    for seed in seeds() {
        println!("seed {seed}");
        let mut disk = LossyDisk::mount();
        fs::create_dir(disk.path("cluster")).expect("the disk works");
        disk.sync("");
        let mut cluster = TestCluster::unready(|settings| {
            lan(settings);
            settings.folder = Some(disk.path("cluster"));
        });
        let writers = Writers::start(&cluster);
        let mut dice = seed;
        for cut in 1..=CUTS {
            // On a slow machine, all cuts could come before the first write otherwise.
            if cut == CUTS && seed == seeds().start {
                cluster.until("a write is acknowledged", || writers.count() > 0);
            }
            std::thread::sleep(Duration::from_micros(roll(&mut dice) % MOMENT_MAX_US));
            cluster.processes.kill_all();
            // A disk may have written any of the unsynced data, even half of a page.
            disk.cut_power(roll(&mut dice).is_multiple_of(2).then_some(seed));
            cuts += 1;
            start_again(&mut cluster, writers.count());
        }
        cluster.ready();
        let written = writers.finish(&cluster);
        for key in &written {
            assert_eq!(cluster.get(key).as_ref(), Some(key), "seed {seed}: one of {} writes", written.len());
        }
        acknowledged += written.len();
    }
    println!("{cuts} cuts, {acknowledged} acknowledged writes");
}

#[test]
#[ignore = "slow"]
fn the_disk_keeps_only_what_was_synced() {
    if !can_mount() {
        return;
    }
    let mut disk = LossyDisk::mount();
    for name in ["overwritten", "removed", "renamed"] {
        disk.write(name, "old");
        disk.sync(name);
    }
    disk.write("empty", "new");
    disk.sync("");
    disk.write("overwritten", "new");
    disk.write("nameless", "new");
    disk.sync("nameless");
    fs::remove_file(disk.path("removed")).expect("it is there");
    fs::rename(disk.path("renamed"), disk.path("moved")).expect("it is there");
    assert_eq!(disk.files(), ["empty=new", "moved=old", "nameless=new", "overwritten=new"]);
    disk.cut_power(None);
    assert_eq!(disk.files(), ["empty=", "overwritten=old", "removed=old", "renamed=old"]);

    fs::remove_file(disk.path("removed")).expect("it is there");
    fs::rename(disk.path("renamed"), disk.path("empty")).expect("it is there");
    disk.sync("");
    disk.cut_power(None);
    assert_eq!(disk.files(), ["empty=old", "overwritten=old"]);
}

#[test]
#[ignore = "slow"]
fn the_disk_may_keep_a_part_of_a_page() {
    if !can_mount() {
        return;
    }
    let mut disk = LossyDisk::mount();
    let mut outcomes = BTreeSet::new();
    for seed in 0..40 {
        disk.write("page", &"o".repeat(4096));
        disk.sync("page");
        disk.sync("");
        disk.write("page", &"n".repeat(4096));
        disk.cut_power(Some(seed));
        let mut letters = fs::read(disk.path("page")).expect("its name was synced");
        letters.dedup();
        outcomes.insert(String::from_utf8(letters).expect("only letters were written"));
    }
    assert_eq!(Vec::from_iter(outcomes), ["n", "no", "o"]);
}

/// Starts all nodes without a join list. A node that died before it could save the list has done nothing yet, and gets
/// the list again.
fn start_again(cluster: &mut TestCluster, acknowledged: usize) {
    let mut without_list = 0;
    for index in 0..cluster.processes.len() {
        let folder = cluster.processes.folder().join(cluster.processes.label(index));
        let started = if folder.join("join").exists() {
            cluster.processes.restart_alone(index)
        } else {
            without_list += 1;
            cluster.processes.restart(index)
        };
        started.expect("it starts again");
    }
    assert!(acknowledged == 0 || without_list <= 1, "whoever acknowledged a write remembers the others");
}

/// Clients that write from the start, also while the nodes are down.
struct Writers {
    is_over: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<BTreeSet<String>>>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Writers {
    fn start(cluster: &TestCluster) -> Self {
        let (is_over, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::new(BTreeSet::new())));
        let write = |(writer, http): (usize, tenure_api::client::Cluster)| {
            let (is_over, acknowledged) = (Arc::clone(&is_over), Arc::clone(&acknowledged));
            let http = http.timeout(Duration::from_secs(1));
            cluster.spawn(async move {
                for number in 0.. {
                    if is_over.load(Ordering::SeqCst) {
                        return;
                    }
                    let key = format!("w{writer}-{number}");
                    if http.send(put(&key, &key)).await.is_ok() {
                        acknowledged.lock().insert(key);
                    } else {
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                }
            })
        };
        let tasks = cluster.spread(3).enumerate().map(write).collect();
        Self { is_over, acknowledged, tasks }
    }

    /// Returns the number of acknowledged writes.
    fn count(&self) -> usize {
        self.acknowledged.lock().len()
    }

    /// Stops the clients. Returns the keys that were acknowledged.
    fn finish(self, cluster: &TestCluster) -> BTreeSet<String> {
        self.is_over.store(true, Ordering::SeqCst);
        for task in self.tasks {
            cluster.wait(task).expect("it ends");
        }
        std::mem::take(&mut self.acknowledged.lock())
    }
}

/// A mounted file system that loses its unsynced data on command. It is unmounted when this is dropped.
struct LossyDisk {
    server: Child,
    replies: BufReader<ChildStdout>,
    folder: tempfile::TempDir,
}

impl LossyDisk {
    fn mount() -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/faults/losefs");
        let mut command = Command::new("python3");
        command.arg("-B").arg(program).arg(folder.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut server = command.spawn().expect("python3 is there");
        let replies = BufReader::new(server.stdout.take().expect("it is piped"));
        let mut disk = Self { server, replies, folder };
        disk.await_reply();
        disk
    }

    /// Loses all that was not synced. With a seed, a random part of the unsynced data is kept.
    fn cut_power(&mut self, seed: Option<u64>) {
        let command = seed.map_or("cut".to_owned(), |seed| format!("cut {seed}"));
        writeln!(self.server.stdin.as_ref().expect("it is piped"), "{command}").expect("the file system runs");
        self.await_reply();
    }

    fn await_reply(&mut self) {
        let mut reply = String::new();
        self.replies.read_line(&mut reply).expect("the reply is text");
        assert_eq!(reply, "ok\n", "the file system has ended");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("the disk works");
    }

    /// Syncs a file, or the top directory if the name is empty.
    fn sync(&self, name: &str) {
        File::open(self.path(name)).and_then(|file| file.sync_all()).expect("the disk works");
    }

    /// Returns the files of the top directory as `NAME=CONTENT`, sorted.
    fn files(&self) -> Vec<String> {
        let entries = fs::read_dir(self.path("")).expect("the disk works").map(|entry| entry.expect("the disk works"));
        let describe = |entry: fs::DirEntry| {
            format!("{}={}", entry.file_name().display(), fs::read_to_string(entry.path()).expect("it is text"))
        };
        let mut files: Vec<String> = entries.map(describe).collect();
        files.sort();
        files
    }
}

impl Drop for LossyDisk {
    fn drop(&mut self) {
        // `wait` closes the server's input, which ends it. An error means that it has already ended.
        let _ = self.server.wait();
    }
}

/// Returns true if this process can mount a file system. Otherwise reports that the test is left out.
fn can_mount() -> bool {
    let can_mount = nix::unistd::geteuid().is_root() && Path::new("/dev/fuse").exists();
    if !can_mount {
        let why = "mounting a file system needs root and /dev/fuse";
        assert!(!std::env::var("TENURE_NETNS").is_ok_and(|word| word == "require"), "{why}");
        skipped(why);
    }
    can_mount
}

fn seeds() -> Range<u64> {
    let Ok(told) = std::env::var("TENURE_POWER_SEEDS") else { return 0..sized(2, 8) };
    let (from, to) = told.split_once("..").unwrap_or(("0", &told));
    let number = |text: &str| text.parse().expect("TENURE_POWER_SEEDS is a number or a range like 100..200");
    number(from)..number(to)
}

/// Returns the next of a series of pseudo-random numbers (SplitMix64).
fn roll(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Number of power failures per seed.
const CUTS: usize = 2;

/// The latest moment of a power failure after a start, in microseconds. By then, an idle machine has elected a master.
const MOMENT_MAX_US: u64 = 2_500_000;
