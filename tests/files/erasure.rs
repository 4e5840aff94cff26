//! Tests of `task erase` and `job erase` (D48 and O5 in the rules).

use std::fs;
use std::process::Output;

use api::types::{ErasedTasks, NewTask};

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, command, shell, tenure};

#[test]
fn an_erased_job_leaves_no_file_even_on_a_node_that_was_down() {
    let mut cluster = TestCluster::start();
    let other = cluster.ended(&cluster.submit_script("echo other")).id;
    let lines = cluster.processes.folder().join("lines");
    fs::write(&lines, format!("echo {ADDRESS}; seq 1000\necho {ADDRESS}; exit 3\n")).unwrap();
    let input = format!("--input={}", lines.display());
    ask(&cluster, &["map", "--job=export", "--retries=0", "--needs=name=n3", &input, "--", "sh", "-c"]);
    // Only the history knows the first task of the line that runs again.
    ask(&cluster, &["job", "retry", "export"]);
    ask(&cluster, &["job", "wait", "export"]);
    cluster.until("each node has written the address", || (0..3).all(|index| has_address(&cluster, index)));

    let member = out(&ask(&cluster, &["task", "history", "--job=export", "--limit=1", "-o", "name"]));
    let kept = ask(&cluster, &["task", "erase", &member]);
    assert_eq!((result(&kept), err(&kept).contains("tenure job erase")), ((Some(1), "erased tasks: 0".into()), true));
    assert_eq!(ask(&cluster, &["job", "erase", ""]).status.code(), Some(2), "no name does not mean all jobs");

    cluster.stop(2);
    cluster.ready();
    let answer = ask(&cluster, &["job", "erase", "export", "-o", "json"]);
    assert!(answer.status.success(), "{}", err(&answer));
    let erased: ErasedTasks = serde_json::from_slice(&answer.stdout).unwrap();
    assert_eq!((erased.count, Vec::from_iter(erased.unreached.iter().map(|it| it.node.as_str()))), (3, vec!["n3"]));
    assert_eq!([0, 1, 2].map(|index| has_address(&cluster, index)), [false, false, true]);

    cluster.processes.restart(2).expect("it starts");
    cluster.ready();
    assert_eq!(result(&ask(&cluster, &["job", "erase", "export"])), (Some(5), String::new()));
    cluster.until("no node has the address", || !(0..3).any(|index| has_address(&cluster, index)));
    assert_eq!(out(&ask(&cluster, &["task", "history", "-o", "name"])), other);
    assert_eq!(out(&ask(&cluster, &["task", "logs", &other])), "other");
    assert_eq!(result(&ask(&cluster, &["task", "erase", &member, &other, "t99"])), (Some(1), "erased tasks: 2".into()));
}

#[test]
fn job_erase_spares_a_running_job_and_names_the_gaps() {
    let cluster = TestCluster::with(|settings| (settings.nodes, settings.flags) = (1, vec!["--history=0".into()]));
    let lines = cluster.processes.folder().join("lines");
    fs::write(&lines, "600\n").unwrap();
    let input = format!("--input={}", lines.display());
    assert!(ask(&cluster, &["map", "--job=export", "--detach", &input, "--", "sleep"]).status.success());

    for (name, reason) in [("export", "job erase --force export"), ("import", "has a gap")] {
        let refused = ask(&cluster, &["job", "erase", name]);
        assert!(!refused.status.success() && err(&refused).contains(reason), "{}", err(&refused));
    }
    assert_eq!(result(&ask(&cluster, &["job", "erase", "--force", "export"])), (Some(0), "erased tasks: 1".into()));
}

#[test]
fn the_history_decides_which_team_may_erase_an_expired_task() {
    let folder = tempfile::tempdir().unwrap();
    let secret = folder.path().join("test.secret");
    assert!(tenure(&["secret", "new", secret.to_str().unwrap()], folder.path()).status.success());
    let mut cluster = TestCluster::with(|settings| {
        (settings.nodes, settings.flags) = (1, vec![format!("--secret={}", secret.display())]);
    });
    let [first, other, second] = ["a/mail", "b/mail", "a/mail"]
        .map(|kind| cluster.submit(NewTask { kind: kind.into(), queue: true, ..shell("") }));
    ask(&cluster, &["task", "cancel", &first, &other, &second]);
    assert!(ask(&cluster, &["task", "purge", "--ended", "--all"]).status.success());
    let lines = folder.path().join("lines");
    fs::write(&lines, "1\n").unwrap();
    let input = format!("--input={}", lines.display());
    assert!(ask(&cluster, &["map", "--job=a/j", &input, "--", "echo"]).status.success());
    let token = out(&ask(&cluster, &["token", "new", "a", "--role=operator", "--prefix=a/"]));
    cluster.processes.restart_with_flags(0, &["--require-token"]).expect("it starts again");
    cluster.ready();

    let erase = |tasks: &[&String]| {
        let node = format!("--node={}", cluster.processes.http(0));
        let mut erase = command(&[&node, "task", "erase", "-o", "name"], folder.path());
        result(&erase.args(tasks).env("TENURE_TOKEN", &token).output().unwrap())
    };
    assert_eq!(erase(&[&first, &other]), (Some(77), String::new()));
    assert_eq!(erase(&[&first, &second]), (Some(0), "2".into()));
    assert_eq!(erase(&[&first]), (Some(1), "0".into()));

    // The job belongs to the team, but the kind of its task does not.
    let node = format!("--node={}", cluster.processes.http(0));
    let mut erase_job = command(&[&node, "job", "erase", "a/j"], folder.path());
    let told = err(&erase_job.env("TENURE_TOKEN", &token).output().unwrap());
    assert!(told.contains("1 task cannot be erased") && !told.contains("found"), "{told}");
}

fn result(answer: &Output) -> (Option<i32>, String) {
    (answer.status.code(), out(answer))
}

/// Returns true if an output, a log or the history of a node has the address.
fn has_address(cluster: &TestCluster, index: usize) -> bool {
    let data = cluster.processes.folder().join(cluster.processes.label(index));
    let folders = ["outputs", "copies", "spare-outputs", "failed-logs", "task-logs", "history"];
    let files = folders.iter().flat_map(|folder| fs::read_dir(data.join(folder))).flatten().flatten();
    files.flat_map(|file| fs::read(file.path())).any(|bytes| String::from_utf8_lossy(&bytes).contains(ADDRESS))
}

const ADDRESS: &str = "jo@example.org";
