//! Test of a power failure on all nodes at once. All data that was not synced is lost, both in files and in folders.
//!
//! The nodes keep their data on a file system that loses data in this way: `losefs.py`, a program next to this
//! repository, or at the path in `TENURE_LOSEFS`. It needs root, `/dev/fuse` and Python 3. Without them, the test
//! prints that it was skipped. If the variable is set, the test fails instead, so that no machine skips it by mistake.
//! `TENURE_LOSEFS=skip` always skips it. `TENURE_POWER_SEEDS` selects the seeds: their number, or a range like
//! `100..200`.

use std::collections::BTreeSet;
use std::io::{self, Read as _, Write as _};
use std::ops::Range;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::support::{PATIENCE, Running, TestCluster, put, skipped};

#[test]
fn a_cluster_whose_power_fails_at_any_moment_comes_back_with_every_acknowledged_write() {
    let Some(tool) = tool() else { return };
    let (mut cuts, mut acknowledged) = (0, 0);
    for seed in seeds() {
        println!("seed {seed}");
        let disk = ForgetfulDisk::mount(&tool);
        let mut cluster =
            TestCluster::unready(|settings| settings.folder = Some(disk.folder.path().join("disk/cluster")));
        let writers = Writers::start(&cluster);
        let mut dice = seed;
        for _ in 0..CUTS {
            std::thread::sleep(Duration::from_micros(roll(&mut dice) % MOMENT_MAX_US));
            cluster.processes.kill_all();
            // A disk may have written any of the unsynced data, even half of a page.
            disk.tell(&if roll(&mut dice).is_multiple_of(2) {
                "crash".to_owned()
            } else {
                format!("crash-some {seed}")
            });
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
    assert!(acknowledged > 0, "something was acknowledged");
}

/// Starts all nodes without a join list. A node that died before it could save the list has done nothing yet, and gets
/// the list again.
fn start_again(cluster: &mut TestCluster, acknowledged: usize) {
    // The folder also holds the logs of the nodes. It is lost if no node has synced anything.
    std::fs::create_dir_all(cluster.processes.folder()).expect("the disk works");
    let mut without_list = 0;
    for place in 0..cluster.processes.len() {
        let folder = cluster.processes.folder().join(cluster.processes.label(place));
        let started = if folder.join("join").exists() {
            cluster.processes.restart_alone(place)
        } else {
            without_list += 1;
            cluster.processes.restart(place)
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
        let (is_over, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::default()));
        let write = |(writer, http): (usize, api::client::Cluster)| {
            let (is_over, acknowledged) = (Arc::clone(&is_over), Arc::clone(&acknowledged));
            let http = http.timeout(Duration::from_secs(1));
            cluster.spawn(async move {
                for number in 0.. {
                    if is_over.load(Ordering::SeqCst) {
                        return;
                    }
                    let key = format!("w{writer}-{number}");
                    if http.send(put(&key, &key)).await.is_ok() {
                        lock(&acknowledged).insert(key);
                    } else {
                        tokio::time::sleep(Duration::from_millis(5)).await;
                    }
                }
            })
        };
        let tasks = cluster.spread(3).enumerate().map(write).collect();
        Self { is_over, acknowledged, tasks }
    }

    /// Returns the number of acknowledged writes.
    fn count(&self) -> usize {
        lock(&self.acknowledged).len()
    }

    /// Stops the clients. Returns the keys that were acknowledged.
    fn finish(self, cluster: &TestCluster) -> BTreeSet<String> {
        self.is_over.store(true, Ordering::SeqCst);
        for task in self.tasks {
            cluster.wait(task).expect("it ends");
        }
        std::mem::take(&mut lock(&self.acknowledged))
    }
}

fn lock(keys: &Mutex<BTreeSet<String>>) -> std::sync::MutexGuard<'_, BTreeSet<String>> {
    keys.lock().expect("nobody panics while it is held")
}

/// A mounted file system that loses its unsynced data on command.
struct ForgetfulDisk {
    /// Contains the durable data (`durable`), the mount point (`disk`) and the socket for commands.
    folder: tempfile::TempDir,
    _server: Running,
}

impl ForgetfulDisk {
    fn mount(tool: &Path) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let [durable, disk, socket] = ["durable", "disk", "socket"].map(|name| folder.path().join(name));
        std::fs::create_dir(&durable).and_then(|()| std::fs::create_dir(&disk)).expect("the folder is ours");
        let server = Command::new("python3").arg(tool).args([&durable, &disk, &socket]).stdin(Stdio::null()).spawn();
        let mounted = Self { folder, _server: Running(server.expect("python3 is there")) };
        let begin = Instant::now();
        // In this mode, names in a folder are lost too, unless the folder was synced.
        while mounted.ask("strict 1").is_err() {
            assert!(begin.elapsed() < PATIENCE, "it is not mounted");
            std::thread::sleep(Duration::from_millis(10));
        }
        mounted
    }

    /// Sends a command and waits until it has been carried out.
    fn tell(&self, command: &str) {
        let answer = self.ask(command).expect("it listens");
        assert_eq!(answer, "ok", "{command}");
    }

    fn ask(&self, command: &str) -> io::Result<String> {
        let mut socket = UnixStream::connect(self.folder.path().join("socket"))?;
        socket.write_all(command.as_bytes())?;
        let mut answer = String::new();
        socket.read_to_string(&mut answer)?;
        Ok(answer)
    }
}

impl Drop for ForgetfulDisk {
    fn drop(&mut self) {
        // A lazy unmount works even if a process is still ending. The server ends when nothing is mounted.
        let unmounted = Command::new("umount").arg("-l").arg(self.folder.path().join("disk")).status();
        if !unmounted.is_ok_and(|status| status.success()) {
            eprintln!("{} stays mounted", self.folder.path().join("disk").display());
        }
    }
}

/// Returns the path of the file system's program, if it can be used here.
fn tool() -> Option<PathBuf> {
    let told = std::env::var_os("TENURE_LOSEFS").map(PathBuf::from);
    if told.as_ref().is_some_and(|told| told.as_os_str() == "skip") {
        skipped("TENURE_LOSEFS=skip");
        return None;
    }
    let beside = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/tools/losefs.py");
    let tool = told.clone().unwrap_or(beside);
    let lacks = if !tool.is_file() {
        format!("there is no {}", tool.display())
    } else if !nix::unistd::geteuid().is_root() || !Path::new("/dev/fuse").exists() {
        "mounting a file system needs root and /dev/fuse".to_owned()
    } else {
        return Some(tool);
    };
    assert!(told.is_none(), "{lacks}");
    skipped(&lacks);
    None
}

fn seeds() -> Range<u64> {
    let Ok(told) = std::env::var("TENURE_POWER_SEEDS") else { return 0..SEEDS };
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

/// Number of seeds if `TENURE_POWER_SEEDS` is not set. They take about a minute.
const SEEDS: u64 = 8;

/// Number of power failures per seed.
const CUTS: usize = 2;

/// The latest moment of a power failure after a start, in microseconds. By then, an idle machine has elected a master.
const MOMENT_MAX_US: u64 = 2_500_000;
