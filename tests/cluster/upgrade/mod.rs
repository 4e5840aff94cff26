//! Tests of upgrades without a stop: the nodes get another build, one by one, while clients write and submit tasks.
//!
//! # Invariants
//!
//! * No request fails, and nothing that was acknowledged is lost.
//! * While the builds are mixed, all nodes compute the same state.
//! * The version of the cluster rises only when the last node has the new build.

mod clients;
mod observer;
mod older;
mod release;
mod submissions;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure::{Node, Profile};
use tenure_api::types::Members;
use tenure_protocol::version::Version;

use crate::support::{BINARY, Clients, Running, Submitters, TIMEOUT, TestCluster, Writer, command_of};
use observer::Observer;
use release::Release;
use submissions::Submissions;

#[test]
#[ignore = "slow"]
fn three_nodes_of_the_previous_release_are_replaced_under_load() {
    const PREVIOUS: &str = Release::PREVIOUS.number;
    let Some(previous) = Release::PREVIOUS.unpack() else { return };
    let (old, new) = (Build::Binary(previous.path()), Build::Binary(BINARY.into()));
    let mut upgrade = Upgrade::begin(&previous.path(), FLOOR);
    upgrade.replace(0, &new);
    upgrade.until_builds(0, [PREVIOUS, PREVIOUS, RELEASE]);
    upgrade.replace(1, &new);
    upgrade.until_builds(0, [PREVIOUS, RELEASE, RELEASE]);
    upgrade.replace(1, &old);
    upgrade.until_builds(0, [PREVIOUS, PREVIOUS, RELEASE]);
    upgrade.replace(1, &new);
    upgrade.stop(2);
    assert_eq!(upgrade.observer.version(), Some(FLOOR), "the last node had the old build until now");
    upgrade.start(2, &new);
    until_version(&upgrade.cluster, NEWEST);
    upgrade.until_builds(0, [RELEASE; 3]);
    upgrade.gives_no_session(
        &previous.path(),
        &format!("the cluster has version {NEWEST}, and this node's release {PREVIOUS} speaks only up to {FLOOR}"),
    );
    upgrade.refuses(0, &previous.path(), NEWEST, FLOOR);
    upgrade.start(0, &new);
    upgrade.finish();
}

#[test]
#[ignore = "slow"]
fn nodes_of_the_next_version_join_one_by_one() {
    let (old, new) = (Build::Binary(BINARY.into()), Build::Next);
    let mut upgrade = Upgrade::begin(Path::new(BINARY), NEWEST);
    upgrade.replace(0, &new);
    upgrade.replace(1, &new);
    upgrade.replace(1, &old);
    upgrade.replace(1, &new);
    upgrade.stop(2);
    assert_eq!(upgrade.observer.version(), Some(NEWEST), "the last node had the old build until now");
    upgrade.start(2, &new);
    until_version(&upgrade.cluster, NEWEST + 1);
    upgrade.refuses(0, Path::new(BINARY), NEWEST + 1, NEWEST);
    // Node 0 stays away, because the store of this build does not read the data of the next version either.
    upgrade.finish();
}

#[test]
#[ignore = "slow"]
fn no_request_fails_while_all_nodes_restart_one_by_one() {
    let mut cluster = TestCluster::start();
    // These clients send no request again that may have arrived.
    let clients = Clients::with_timeout(&cluster, TIMEOUT);
    for index in [0, 1, 2, 0, 1, 2] {
        clients.go_on(&cluster, 100);
        cluster.stop(index);
        cluster.processes.restart(index).expect("it starts again");
        cluster.ready();
    }
    assert_eq!(clients.failures(), [""; 0]);
    clients.check(&cluster);
}

/// A cluster whose nodes get other builds while clients use it.
struct Upgrade {
    /// The nodes that run in this process.
    embedded: BTreeMap<usize, Node>,
    observer: Observer,
    writer: Writer,
    submissions: Submissions,
    submitters: Submitters,
    cluster: TestCluster,
}

/// The program of a node.
enum Build {
    Binary(PathBuf),
    /// This build as a node in this process. It speaks the cluster version after the newest one.
    Next,
}

impl Upgrade {
    /// Starts three nodes of a binary that speaks this cluster version, and their clients.
    fn begin(program: &Path, version: u16) -> Self {
        let cluster = cluster_of(program, version);
        Self {
            embedded: BTreeMap::new(),
            observer: Observer::start(&cluster),
            writer: Writer::start(&cluster),
            submissions: Submissions::start(&cluster),
            submitters: Submitters::start(&cluster),
            cluster,
        }
    }

    fn replace(&mut self, index: usize, build: &Build) {
        self.stop(index);
        self.start(index, build);
    }

    /// Stops a node as a service manager does.
    fn stop(&mut self, index: usize) {
        if let Some(node) = self.embedded.remove(&index) {
            self.cluster.wait(node.shutdown(DRAIN));
            return;
        }
        self.cluster.stop(index);
    }

    /// Starts a build over the data of a stopped node, and waits until it is ready and all nodes have the same state.
    fn start(&mut self, index: usize, build: &Build) {
        let processes = &mut self.cluster.processes;
        match build {
            Build::Binary(program) => processes.restart_as(index, program).expect("it starts"),
            Build::Next => {
                let node = Node::builder("test")
                    .speaks(Version::NEWEST.next())
                    .data_dir(processes.folder().join(processes.label(index)))
                    .listen(processes.link(index).to_string())
                    .http(processes.http(index).to_string())
                    .join(processes.links().iter().map(ToString::to_string))
                    .label("name", processes.label(index))
                    .profile(Profile::WAN)
                    .slots(SLOTS)
                    .allow_exec();
                let node = self.cluster.wait(node.start()).expect("it starts");
                self.embedded.insert(index, node);
            }
        }
        self.cluster.until("it is ready", || self.cluster.is_ready(index));
        self.observer.compare(&self.cluster);
        self.writer.goes_on(&self.cluster);
    }

    /// Waits until the list of members, as this node shows it, has these builds.
    fn until_builds(&self, index: usize, builds: [&str; 3]) {
        self.cluster.until("the members show their builds", || {
            let members: Option<Members> = self.cluster.wait(self.cluster.processes.get(index, "/v1/members"));
            let members = members.into_iter().flat_map(|list| list.members);
            let mut shown: Vec<String> = members.filter_map(|member| member.build).collect();
            shown.sort();
            shown == builds
        });
    }

    /// Stops a node with data of the cluster version `stored`, and checks that a binary that speaks only `spoken`
    /// refuses this data. Only the lock file may change.
    fn refuses(&mut self, index: usize, older: &Path, stored: u16, spoken: u16) {
        let message = format!("has format {}, this program reads format {}", format_of(stored), format_of(spoken));
        self.stop(index);
        let data = self.cluster.processes.folder().join(self.cluster.processes.label(index));
        let read = || {
            let mut files = files(&data);
            files.retain(|path, _| !path.ends_with("tenure.lock"));
            files
        };
        let before = read();
        self.cluster.processes.restart_as(index, older).expect("it starts");
        let (status, log) = self.cluster.until_ended(index);
        assert_eq!(status, "exit status: 1", "{log:#?}");
        assert!(log.iter().any(|line| line.contains(&message)), "{log:#?}");
        let after = read();
        let changed: Vec<_> = before.keys().filter(|path| before.get(*path) != after.get(*path)).collect();
        assert!(changed.is_empty() && before.len() == after.len(), "changed: {changed:?}");
    }

    /// Checks that an older binary without data gets no session, and logs this message.
    fn gives_no_session(&self, older: &Path, message: &str) {
        let folder = self.cluster.processes.folder();
        let (log, any) = (folder.join("late.log"), "127.0.0.1:0");
        let links: Vec<String> = self.cluster.processes.links().iter().map(ToString::to_string).collect();
        let args = ["node", "--cluster", "test", "--listen", any, "--http", any, "--join", &links.join(",")];
        let mut node = command_of(older, &args, folder);
        let out = File::create(&log).expect("the folder is there");
        let node = node.arg("--data").arg(folder.join("late")).stderr(out).spawn().expect("it starts");
        let _node = Running(node);
        self.cluster.until("it is refused", || std::fs::read_to_string(&log).is_ok_and(|log| log.contains(message)));
    }

    /// Stops the clients and checks everything that was acknowledged.
    fn finish(self) {
        let count = self.writer.count();
        let written = self.writer.finish(&self.cluster);
        assert_eq!(written.errors, [""; 0]);
        eprintln!("{count} writes, longest gap {:?}", written.longest_gap);
        self.submissions.check(&self.cluster);
        self.submitters.check(&self.cluster);
    }
}

/// Starts three nodes of a binary, and waits until they are ready and have this cluster version.
fn cluster_of(program: &Path, version: u16) -> TestCluster {
    let mut cluster = TestCluster::unready(|settings| {
        program.clone_into(&mut settings.program);
        settings.slots = SLOTS;
    });
    cluster.ready();
    until_version(&cluster, version);
    cluster
}

/// Waits until all nodes report this cluster version.
fn until_version(cluster: &TestCluster, version: u16) {
    cluster.until("the version rises", || {
        (0..3).all(|index| cluster.status(index).is_some_and(|status| status.version == Some(version)))
    });
}

/// Returns the content of all files in a directory.
fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(folder).expect("it is there").map(|entry| entry.expect("a readable entry")) {
        let path = entry.path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), std::fs::read(path).expect("a readable file"));
        }
    }
    found
}

/// Returns the number of the data format that belongs to a cluster version. The first version had format 6.
fn format_of(version: u16) -> u16 {
    version + 5
}

/// The newest cluster version of this build.
const NEWEST: u16 = Version::NEWEST.0;

/// The cluster version of the previous release.
const FLOOR: u16 = Version::FLOOR.0;

/// The release of this build.
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// Number of tasks that a node runs concurrently. One would be too few for the load.
const SLOTS: u32 = 8;

/// Time that a stopped node in this process gives to its running tasks.
const DRAIN: Duration = Duration::from_secs(30);
