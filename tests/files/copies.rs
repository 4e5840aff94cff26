//! Tests of copying and removing outputs and failed logs (O1 to O3 and O5 in `docs/internals/rules.md`).

use std::fs;
use std::path::PathBuf;
use std::process::Output;

use nix::sys::signal::Signal;
use tenure_api::types::{NewTask, ProblemCode};

use crate::command_line::{ask, err, out};
use crate::support::{Machine, TestCluster, command, lan, shell, tenure};

#[test]
#[ignore = "slow"]
fn outputs_outlive_a_lost_voter_and_are_copied_again() {
    // The repair begins when gossip reports the loss.
    let mut cluster = TestCluster::with(lan);
    let first = Numbers::printed_at(&cluster, "n1", ORDINARY);
    let lost = (1..3).find(|index| first.file_at(&cluster, *index).is_some()).expect("the copy precedes the result");
    let second = Numbers::printed_at(&cluster, cluster.processes.label(lost), ORDINARY + 1);
    cluster.processes.kill(lost);
    fs::remove_dir_all(data(&cluster, lost)).unwrap();
    second.read(&cluster);

    let counts = || [&first, &second].map(|output| (0..3).filter_map(|index| output.file_at(&cluster, index)).count());
    cluster.until("the lost copy and the lost original are replaced", || counts() == [2, 2]);

    // The node that receives the request has the damaged file.
    fs::write(first.file_at(&cluster, 0).unwrap(), first.text.replace('7', "8")).unwrap();
    first.read(&cluster);

    cluster.until("the records are removed", || ask(&cluster, &["task", "purge", "--ended", "--all"]).status.success());
    cluster.until("all files go with their records", || counts() == [0, 0]);
}

#[test]
fn a_copy_goes_to_another_zone() {
    let mut cluster = TestCluster::start();
    for (index, zone) in [(2, "east"), (1, "west"), (0, "west")] {
        cluster.stop(index);
        cluster.processes.restart_with_flags(index, &[&format!("--label=zone={zone}")]).unwrap();
        cluster.ready();
    }
    cluster.until("all zones are known", || !cluster.problems(&ProblemCode::ZoneMajority).is_empty());
    for _ in 0..2 {
        let output = Numbers::printed_at(&cluster, "n1", ORDINARY);
        assert_eq!([1, 2].map(|index| output.file_at(&cluster, index).is_some()), [false, true]);
    }
}

#[test]
#[ignore = "slow"]
fn the_files_of_a_worker_with_a_token_outlive_it_and_keep_their_permissions() {
    let folder = tempfile::tempdir().unwrap();
    let [secret, token, lines] = ["test.secret", "worker.token", "lines"].map(|name| folder.path().join(name));
    assert!(tenure(&["secret", "new", secret.to_str().unwrap()], folder.path()).status.success());
    let mut cluster = TestCluster::with(|settings| {
        (settings.nodes, settings.flags) = (1, vec![format!("--secret={}", secret.display())]);
    });
    fs::write(&token, out(&ask(&cluster, &["join-token", "new"]))).unwrap();
    let machine = Machine { folder: folder.path().to_owned() };
    let mut worker = machine.start(&[&format!("--join-token={}", token.display())]);

    let [large, ordinary] = [LARGE, ORDINARY].map(|count| Numbers::printed_at(&cluster, "w1", count));
    let copy = ordinary.file_at(&cluster, 0).expect("the copy precedes the result");
    assert!(large.file_at(&cluster, 0).is_some(), "an output of any size is copied");
    worker.signal(Signal::SIGTERM);
    assert_eq!(worker.code(), Some(0));
    large.read(&cluster);

    fs::remove_file(&copy).unwrap();
    let worker = machine.start(&[]);
    cluster.until("the worker copies a file that it finds at its start", || copy.exists());

    // A crash loses neither the log of a failure nor the two streams of a line.
    let failed = cluster.submit(NewTask { retries: Some(0), ..shell_at("w1", "echo the reason; exit 3") });
    cluster.ended(&failed);
    fs::write(&lines, "seq 1000; seq 2000 >&2").unwrap();
    let input = format!("--input={}", lines.display());
    let mapped = ask(&cluster, &["map", "--job=both", "--needs=name=w1", &input, "--", "sh", "-c"]);
    assert!(mapped.status.success(), "{}", err(&mapped));
    drop(worker);
    let attached = ask(&cluster, &["job", "attach", "both", "--timeout=60s"]);
    assert_printed(&attached, &seq(1000));
    assert!(err(&attached).contains(seq(2000).trim_end()), "{}", err(&attached));

    // The prefix of a token restricts access to a copy in the same way as to its task.
    let [allowed, other] = ["exec", "photos"]
        .map(|prefix| out(&ask(&cluster, &["token", "new", prefix, "--role=observer", "--prefix", prefix])));
    cluster.processes.restart_with_flags(0, &["--require-token"]).expect("it starts again");
    cluster.ready();
    let node = format!("--node={}", cluster.processes.http(0));
    for (verb, task, text) in [("wait", &ordinary.task, ordinary.text.as_str()), ("logs", &failed, "the reason\n")] {
        let mut read = command(&[&node, "task", verb, task], folder.path());
        assert_printed(&read.env("TENURE_TOKEN", &allowed).output().unwrap(), text);
        let refused = read.env("TENURE_TOKEN", &other).output().unwrap();
        assert_eq!((refused.status.code(), refused.stdout.len()), (Some(77), 0), "{}", err(&refused));
    }
}

#[test]
#[ignore = "slow"]
fn a_log_goes_when_neither_a_record_nor_the_history_has_its_task() {
    let cluster = TestCluster::with(|settings| (settings.nodes, settings.flags) = (1, vec!["--history=1s".into()]));
    let log_of = |script| {
        let task = cluster.submit(NewTask { retries: Some(0), ..shell(script) });
        let log = data(&cluster, 0).join(format!("task-logs/{task}-{}-0", cluster.ended(&task).attempts));
        cluster.until("the log is written", || log.exists());
        log
    };
    let [dead, done] = ["echo older; exit 3", "echo newer"].map(log_of);
    assert!(ask(&cluster, &["task", "purge", "--ended", "--all"]).status.success());
    cluster.until("the log without a record goes", || !done.exists());
    cluster.sweep(0);
    assert!(dead.exists(), "the purge leaves the record of a dead task");
}

#[test]
#[ignore = "slow"]
fn one_sweep_removes_the_outputs_without_a_record_and_no_others() {
    let store = tempfile::tempdir().unwrap();
    let cluster = TestCluster::with(|settings| {
        (settings.nodes, settings.flags) = (1, vec![format!("--store={}", store.path().display())]);
    });
    let places = |output: &Numbers| {
        let own = ["outputs", "spare-outputs"].map(|name| data(&cluster, 0).join(name));
        let is_local = own.iter().any(|directory| directory.join(&output.file).exists());
        let mut objects = fs::read_dir(store.path()).unwrap().flat_map(|it| fs::read_dir(it.unwrap().path()).unwrap());
        let prefix = format!("{}-", output.task);
        (is_local, objects.any(|object| object.unwrap().file_name().to_string_lossy().starts_with(&prefix)))
    };
    let purged = Numbers::printed_at(&cluster, "n1", ORDINARY);
    cluster.sweep(0);
    assert_eq!(places(&purged), (true, true));

    cluster.until("the record is removed", || ask(&cluster, &["task", "purge", "--ended", "--all"]).status.success());
    let kept = Numbers::printed_at(&cluster, "n1", ORDINARY);
    cluster.sweep(0);
    assert_eq!([&purged, &kept].map(places), [(false, false), (true, true)]);
}

/// The stored output of a task that has run `seq`.
struct Numbers {
    task: String,
    file: String,
    text: String,
}

impl Numbers {
    /// Runs the task on the node with this name, and returns as soon as it has ended.
    fn printed_at(cluster: &TestCluster, node: &str, count: u32) -> Self {
        let text = seq(count);
        let task = cluster.submit(shell_at(node, &format!("seq {count}")));
        let file = format!("{task}-{}.stdout", cluster.ended(&task).attempts);
        Self { task, file, text }
    }

    /// Returns the path of the original or of a copy, if this node has one.
    fn file_at(&self, cluster: &TestCluster, index: usize) -> Option<PathBuf> {
        let paths = ["outputs", "copies"].map(|folder| data(cluster, index).join(folder).join(&self.file));
        paths.into_iter().find(|path| path.exists())
    }

    /// Checks that the command line prints the whole output.
    #[track_caller]
    fn read(&self, cluster: &TestCluster) {
        assert_printed(&ask(cluster, &["task", "wait", &self.task]), &self.text);
    }
}

#[track_caller]
fn assert_printed(printed: &Output, text: &str) {
    assert_eq!((printed.status.code(), printed.stdout.len()), (Some(0), text.len()), "{}", err(printed));
    assert!(printed.stdout == text.as_bytes(), "the bytes differ");
}

/// Returns a task that waits for the node with this name.
fn shell_at(node: &str, script: &str) -> NewTask {
    NewTask { needs: [("name".to_owned(), node.to_owned())].into(), queue: true, ..shell(script) }
}

fn seq(count: u32) -> String {
    (1..=count).map(|number| number.to_string() + "\n").collect()
}

fn data(cluster: &TestCluster, index: usize) -> PathBuf {
    cluster.processes.folder().join(cluster.processes.label(index))
}

/// Number of lines of an output that needs a file, and travels in several parts.
const ORDINARY: u32 = 200_000;

/// Number of lines of an output above 16 MiB.
const LARGE: u32 = 2_300_000;
