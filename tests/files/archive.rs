//! Tests of the archive on real disks (A1 to A5 in the rules). Each cluster has the smallest quota, so that a few large
//! results push all earlier tasks out of memory.

use std::fs;
use std::io::Read as _;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Stdio;

use serde_json::Value;
use tenure::{Client, Error, TaskId, TaskSpec};
use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::{ArchiveStatus, NewTask, ProblemCode, TaskState};

use crate::command_line::{ask, err, out};
use crate::support::{BINARY, TestCluster, command, shell, tenure};

#[test]
#[ignore = "slow"]
fn results_larger_than_the_quota_outlast_killed_masters_and_a_power_cut() {
    let mut cluster = with_small_quota(TestCluster::heavy(|settings| settings.slots = 8));
    let client = cluster.library();
    let mut tasks = Vec::new();
    for _ in 0..3 {
        tasks.extend(run_large_tasks(&cluster, &client, 250));
        let (master, _) = cluster.master_after(0);
        cluster.processes.kill(master);
        cluster.processes.restart(master).expect("it starts");
    }
    cluster.processes.kill_all();
    (0..3).for_each(|index| cluster.processes.restart(index).expect("it starts"));
    cluster.ready();

    assert_results(&cluster, &tasks);
    let status = cluster.answer(0);
    assert_eq!(status.tasks.expect("it has counted").done, 750);
    assert!(status.memory.expect("it is known").taken_bytes < QUOTA / 4);
}

#[test]
fn readers_see_an_archived_workflow_as_they_saw_it_before() {
    let cluster = with_small_quota(TestCluster::with(|settings| settings.nodes = 1));
    let script = format!("'{BINARY}' step fetch -- echo fetched; '{BINARY}' step load -- echo loaded");
    let submit = ["submit", "tenure.echo", "\"first\"", "--key=order-7", "-o", "name"];
    let (keyed, workflow) = (succeeded(&cluster, &submit), cluster.submit_script(&script));
    let signalled = cluster.submit(NewTask { kind: "later".into(), queue: true, ..NewTask::default() });
    let signal = ["task", "signal", &signalled, "approval", "yes"];
    succeeded(&cluster, &signal);
    succeeded(&cluster, &["task", "cancel", &signalled]);
    let reads = [
        signal.to_vec(),
        vec!["task", "wait", &workflow],
        vec!["task", "wait", &keyed],
        vec!["task", "get", &workflow, "-o", "json"],
        vec!["task", "steps", &workflow, "-o", "json"],
        vec!["task", "logs", &workflow],
        vec!["task", "ls", "--key=order-7", "-o", "name"],
        vec!["task", "ls", "--kind=exec", "--state=done", "-o", "name"],
        submit.to_vec(),
    ];
    let read_all = || Vec::from_iter(reads.iter().map(|read| without_clock(&succeeded(&cluster, read))));
    let before = read_all();

    archive_earlier_tasks(&cluster);
    assert_eq!(read_all(), before);
    assert!(!ask(&cluster, &["task", "signal", &signalled, "approval", "no"]).status.success());
    let dependent = cluster.submit(NewTask { after: vec![workflow.clone(), keyed.clone()], ..shell("true") });
    assert_eq!(cluster.ended(&dependent).state, TaskState::Done);

    succeeded(&cluster, &["task", "purge", "--ended", "--kind=tenure.echo"]);
    assert_ne!(succeeded(&cluster, &submit), keyed, "the purge has freed the key");
    assert_eq!(cluster.task(&workflow).state, TaskState::Done);
}

#[test]
#[ignore = "slow"]
fn the_archive_outlives_damaged_files_and_all_voters() {
    let mut cluster = with_small_quota(TestCluster::start());
    let tasks = archive_earlier_tasks(&cluster);
    cluster.until("every node has the files", || (1..3).all(|index| names(&cluster, index) == names(&cluster, 0)));

    cluster.processes.kill_all();
    files(&cluster, 0).iter().for_each(|file| fs::remove_file(file).expect("it exists"));
    for file in files(&cluster, 1) {
        let mut content = fs::read(&file).expect("it exists");
        content.iter_mut().skip(1_000).step_by(50_000).for_each(|byte| *byte ^= 1);
        fs::write(&file, content).expect("it is ours");
    }
    (0..3).for_each(|index| cluster.processes.restart(index).expect("it starts"));
    cluster.ready();
    assert_results(&cluster, &tasks);
    cluster.until("the deleted files are back", || names(&cluster, 0) == names(&cluster, 2));

    // A ready voter has the archive. The damaged copies go first, because no reader may have noticed them.
    for index in [1, 0, 2] {
        cluster.processes.wipe(index).expect("its data is there");
        cluster.processes.restart(index).expect("it starts");
        cluster.ready();
    }
    assert_results(&cluster, &tasks);
}

#[test]
#[ignore = "slow"]
fn running_voters_notice_vanished_files_without_a_read() {
    let cluster = with_small_quota(TestCluster::start());
    archive_earlier_tasks(&cluster);
    let has_all = |index| names(&cluster, index) == names(&cluster, 0);
    // The second time, the scrubber's pass after the start has ended.
    for _ in 0..2 {
        cluster.until("every node has the files", || has_all(1) && has_all(2));
        [1, 2]
            .iter()
            .flat_map(|index| files(&cluster, *index))
            .for_each(|file| fs::remove_file(file).expect("it exists"));
    }
    cluster.until("the files are back", || has_all(1) && has_all(2));
}

#[test]
#[ignore = "slow"]
fn a_new_voter_that_cannot_store_the_archive_is_not_ready_and_is_a_problem() {
    let mut cluster = with_small_quota(TestCluster::start());
    let tasks = archive_earlier_tasks(&cluster);
    let (link, disk) = (cluster.processes.data_directory(2).join("archive"), cluster.processes.folder().join("disk"));
    cluster.processes.wipe(2).expect("its data is there");
    fs::create_dir_all(cluster.processes.data_directory(2)).expect("it is ours");
    symlink(&disk, &link).expect("the directory is empty");
    cluster.processes.restart(2).expect("it starts");

    let node = format!("--node={}", cluster.processes.http(2));
    cluster.until("it says why it is not ready", || {
        let answer = tenure(&[&node, "status"], cluster.processes.folder());
        (out(&answer) + &err(&answer)).contains("cannot store its copy of the archive")
    });
    cluster.until("the problem is named", || cluster.problems(&ProblemCode::FailingArchive).len() == 1);
    assert_ne!(cluster.metric(2, "tenure_archive_missing_files"), Some(0));
    let erased = ask(&cluster, &["task", "erase", &tasks[0].0.to_string()]);
    assert!(err(&erased).contains("cannot list"), "{}", err(&erased));

    fs::create_dir(&disk).expect("it is ours");
    cluster.ready();
    cluster.until("the problem has ended", || cluster.problems(&ProblemCode::FailingArchive).is_empty());
    for index in [0, 1] {
        cluster.processes.wipe(index).expect("its data is there");
        cluster.processes.restart(index).expect("it starts");
        cluster.ready();
    }
    assert_results(&cluster, &tasks[1..]);
}

#[test]
#[ignore = "slow"]
fn a_task_whose_result_is_lost_is_erased_by_its_key() {
    let cluster = with_small_quota(TestCluster::with(|settings| settings.nodes = 1));
    let submit = ["submit", "tenure.echo", "-o", "name", "--key=order-17"];
    let keyed = succeeded(&cluster, &submit);
    succeeded(&cluster, &["task", "wait", &keyed]);
    archive_earlier_tasks(&cluster);
    files(&cluster, 0).iter().for_each(|file| fs::remove_file(file).expect("it exists"));
    assert!(err(&ask(&cluster, &["task", "get", "key:order-17"])).contains("code: compacted"));

    succeeded(&cluster, &["task", "erase", "key:order-17"]);
    assert_ne!(succeeded(&cluster, &submit), keyed, "the erasure has freed the key");
}

#[test]
#[ignore = "slow"]
fn a_backup_contains_the_archive() {
    let mut cluster = with_small_quota(TestCluster::with(|settings| settings.nodes = 1));
    let tasks = archive_earlier_tasks(&cluster);
    let file = cluster.processes.folder().join("backup").display().to_string();
    succeeded(&cluster, &["backup", "save", &file]);
    succeeded(&cluster, &["backup", "verify", &file]);

    cluster.processes.wipe(0).expect("its data is there");
    let data = format!("--data={}", cluster.processes.data_directory(0).display());
    succeeded(&cluster, &["backup", "restore", &file, &data]);
    cluster.processes.restart(0).expect("it starts");
    cluster.ready();
    let later = archive_earlier_tasks(&cluster);
    assert_results(&cluster, &[&tasks[..], &later].concat());

    // The archive may be on another disk from the start.
    let (link, disk) = (cluster.processes.data_directory(0).join("archive"), cluster.processes.folder().join("disk"));
    cluster.processes.wipe(0).expect("its data is there");
    fs::create_dir_all(cluster.processes.data_directory(0)).expect("it is ours");
    fs::create_dir(&disk).and_then(|()| symlink(&disk, &link)).expect("it is ours");
    succeeded(&cluster, &["backup", "restore", &file, &data]);
    cluster.processes.restart(0).expect("it starts");
    cluster.ready();
    assert!(link.is_symlink());
    assert_results(&cluster, &tasks);
}

#[test]
#[ignore = "slow"]
fn an_erasure_during_a_backup_leaves_no_key_without_its_task() {
    let mut cluster = with_small_quota(TestCluster::with(|settings| settings.nodes = 1));
    let submit = ["submit", "tenure.echo", "-o", "name", "--key=order-17"];
    let keyed = succeeded(&cluster, &submit);
    succeeded(&cluster, &["task", "wait", &keyed]);
    let tasks = archive_earlier_tasks(&cluster);

    // The state is larger than the usual buffers of a socket, so no file is read before the erasure.
    let (node, file) = (cluster.processes.http(0).to_string(), cluster.processes.folder().join("backup"));
    let mut save = command(&["backup", "save", "-", "--node", &node], cluster.processes.folder());
    let mut save = save.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it starts");
    let (mut stdout, mut backup) = (save.stdout.take().expect("it is piped"), vec![0]);
    stdout.read_exact(&mut backup).expect("the state is frozen");
    succeeded(&cluster, &["task", "erase", &keyed]);
    stdout.read_to_end(&mut backup).expect("it is readable");
    assert!(save.wait().expect("it ends").success());
    fs::write(&file, backup).expect("there is room");

    cluster.processes.wipe(0).expect("its data is there");
    let data = format!("--data={}", cluster.processes.data_directory(0).display());
    succeeded(&cluster, &["backup", "restore", &file.display().to_string(), &data]);
    cluster.processes.restart(0).expect("it starts");
    cluster.ready();
    succeeded(&cluster, &["task", "wait", &succeeded(&cluster, &submit)]);
    assert_results(&cluster, &tasks);
}

#[test]
#[ignore = "slow"]
fn one_bad_byte_costs_one_result_in_reads_erasures_and_backups() {
    let mut cluster = with_small_quota(TestCluster::with(|settings| settings.nodes = 1));
    let mut tasks = archive_earlier_tasks(&cluster);
    let backup = cluster.processes.folder().join("backup").display().to_string();
    succeeded(&cluster, &["backup", "save", &backup]);
    assert_eq!(download_plain_backup(&cluster), Ok(()));
    let (lost, text) = tasks.remove(0);
    let file = files(&cluster, 0).remove(0);
    let mut content = fs::read(&file).expect("it exists");
    let place = content.windows(16).position(|bytes| bytes == &text.as_bytes()[..16]).expect("the first file has it");
    content[place] ^= 1;
    fs::write(&file, content).expect("it is ours");

    let assert_lost = |cluster: &TestCluster| {
        assert_eq!(cluster.wait(cluster.library().task(lost).result()), Err(Error::ResultLost(lost)));
        assert!(err(&ask(cluster, &["task", "get", &lost.to_string()])).contains("code: compacted"));
    };
    assert_lost(&cluster);
    succeeded(&cluster, &["task", "erase", &tasks.remove(0).0.to_string()]);
    assert_results(&cluster, &tasks);
    let name = names(&cluster, 0).remove(0).into_string().expect("it is ASCII");
    cluster.until("the loss is a problem", || {
        cluster.problems(&ProblemCode::LostResults).iter().any(|it| it.contains("1 result,") && it.contains(&name))
    });

    assert!(download_plain_backup(&cluster).is_err(), "an earlier release would take this backup for complete");
    let incomplete = format!("{backup}.incomplete");
    for words in [["backup", "save", &backup], ["backup", "verify", &incomplete]] {
        let answer = ask(&cluster, &words);
        assert!(!answer.status.success() && err(&answer).contains("lacks 1 archived result"), "{}", err(&answer));
    }
    succeeded(&cluster, &["backup", "verify", &backup]);
    let data = format!("--data={}", cluster.processes.data_directory(0).display());
    cluster.processes.kill(0);
    assert!(succeeded(&cluster, &["node", "recover", "--dry-run", &data]).contains("lacks 1 result"));

    cluster.processes.wipe(0).expect("its data is there");
    succeeded(&cluster, &["backup", "restore", &incomplete, &data]);
    cluster.processes.restart(0).expect("it starts");
    cluster.ready();
    assert_lost(&cluster);
    assert_results(&cluster, &tasks);

    // An operator who finds no copy can end the problem, and with it the alert.
    cluster.until("the loss is a problem again", || !cluster.problems(&ProblemCode::LostResults).is_empty());
    succeeded(&cluster, &["task", "erase", &lost.to_string()]);
    cluster.until("the problem ends", || cluster.problems(&ProblemCode::LostResults).is_empty());
}

#[test]
#[ignore = "slow"]
fn a_deleted_file_is_read_again_as_soon_as_it_is_put_back() {
    let cluster = with_small_quota(TestCluster::with(|settings| settings.nodes = 1));
    let tasks = archive_earlier_tasks(&cluster);
    let (file, aside) = (files(&cluster, 0).remove(0), cluster.processes.folder().join("aside"));
    let (client, task) = (cluster.library(), tasks[0].0);
    fs::rename(&file, &aside).expect("it exists");
    assert_eq!(cluster.wait(client.task(task).result()), Err(Error::ResultLost(task)));
    fs::copy(&aside, &file).expect("it exists");
    assert_results(&cluster, &tasks);

    // An erasure renames the file, and an older copy must not bring the erased task back.
    succeeded(&cluster, &["task", "erase", &tasks[1].0.to_string()]);
    let renamed = files(&cluster, 0).remove(0);
    fs::remove_file(&renamed).expect("it exists");
    assert_eq!(cluster.wait(client.task(task).result()), Err(Error::ResultLost(task)));
    fs::rename(&aside, &file).expect("it exists");
    cluster.until("the file is written again", || renamed.exists() && !file.exists());
    assert_results(&cluster, &[&tasks[..1], &tasks[2..]].concat());
}

#[test]
#[ignore = "slow"]
fn a_file_of_the_old_cluster_hides_no_result_of_a_restored_one() {
    let mut cluster = with_small_quota(TestCluster::with(|settings| settings.nodes = 1));
    let tasks = archive_earlier_tasks(&cluster);
    let backup = cluster.processes.folder().join("backup").display().to_string();
    succeeded(&cluster, &["backup", "save", &backup]);
    let complete = files(&cluster, 0).remove(0);
    succeeded(&cluster, &["task", "erase", &tasks[0].0.to_string()]);
    cluster.until("the file is written again", || !complete.exists());
    let short = files(&cluster, 0).remove(0);
    let content = fs::read(&short).expect("it exists");

    cluster.processes.wipe(0).expect("its data is there");
    let data = format!("--data={}", cluster.processes.data_directory(0).display());
    succeeded(&cluster, &["backup", "restore", &backup, &data]);
    fs::write(&short, &content).expect("it is ours");
    cluster.processes.restart(0).expect("it starts");
    cluster.ready();
    cluster.until("the redundant file is removed", || !short.exists());
    assert_results(&cluster, &tasks);

    cluster.processes.kill(0);
    fs::remove_file(&complete).and_then(|()| fs::write(&short, &content)).expect("it is ours");
    assert!(succeeded(&cluster, &["node", "recover", "--dry-run", &data]).contains("lacks 1 result"));
    cluster.processes.restart(0).expect("it starts");
    cluster.ready();
    assert_eq!(cluster.wait(cluster.library().task(tasks[0].0).result()), Err(Error::ResultLost(tasks[0].0)));
    assert_results(&cluster, &tasks[1..]);
    assert!(err(&ask(&cluster, &["backup", "save", &backup])).contains("lacks 1 archived result"));
}

#[test]
#[ignore = "slow"]
fn the_archive_leaves_room_for_the_largest_log() {
    let cluster = with_small_quota(TestCluster::with(|settings| settings.nodes = 1));
    // The present log would fit, but three quotas would not.
    cluster.set_disk(0, 100 * QUOTA, QUOTA + QUOTA / 2);
    let tasks = run_large_tasks(&cluster, &cluster.library(), ENOUGH);
    cluster.until("the problem is named", || !cluster.problems(&ProblemCode::ArchiveStalled).is_empty());
    assert_eq!(files(&cluster, 0), Vec::<PathBuf>::new());
    assert!(fs::read_to_string(cluster.processes.log(0)).expect("it has a log").contains("has used up its budget"));

    cluster.set_disk(0, 100 * QUOTA, 4 * QUOTA);
    cluster.until("the tasks leave memory", || is_on_disk(&archive(&cluster)));
    assert_results(&cluster, &tasks);
}

#[test]
#[ignore = "slow"]
fn only_its_own_team_reads_and_erases_an_archived_task() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let secret = directory.path().join("test.secret").display().to_string();
    assert!(tenure(&["secret", "new", &secret], directory.path()).status.success());
    let mut cluster = with_small_quota(TestCluster::with(|settings| {
        (settings.nodes, settings.flags) = (1, vec![format!("--secret={secret}")]);
    }));
    let [own, other] = [("a/mail", ADDRESS), ("b/mail", "other")].map(|(kind, text)| {
        let payload_text = Some(text.to_owned());
        cluster.submit(NewTask { kind: kind.into(), payload_text, queue: true, ..NewTask::default() })
    });
    succeeded(&cluster, &["task", "cancel", &own, &other]);
    for _ in 0..ENOUGH {
        let payload_text = Some("x".repeat(LARGE));
        cluster.ended(&cluster.submit(NewTask { kind: "tenure.echo".into(), payload_text, ..NewTask::default() }));
    }
    let has_address = |cluster: &TestCluster| {
        files(cluster, 0).iter().flat_map(fs::read).any(|bytes| String::from_utf8_lossy(&bytes).contains(ADDRESS))
    };
    cluster.until("the task is in a file", || has_address(&cluster));
    let token = succeeded(&cluster, &["token", "new", "a", "--role=operator", "--prefix=a/"]);
    cluster.processes.restart_with_flags(0, &["--require-token"]).expect("it starts again");
    cluster.ready();

    let as_team = |words: &[&str]| {
        let node = format!("--node={}", cluster.processes.http(0));
        let answer = command(&[&node, "task"], directory.path()).args(words).env("TENURE_TOKEN", &token).output();
        answer.expect("the binary is there")
    };
    assert!(out(&as_team(&["get", &own])).contains(ADDRESS));
    assert!(!as_team(&["get", &other]).status.success());
    assert_eq!(out(&as_team(&["ls", "--state=cancelled", "-o", "name"])), own);
    assert_eq!(as_team(&["erase", &other]).status.code(), Some(77));
    assert!(as_team(&["erase", &own]).status.success());
    assert!(!has_address(&cluster) && !as_team(&["get", &own]).status.success());
}

#[test]
#[ignore = "slow"]
fn disks_that_take_no_files_are_a_named_problem_and_cause_no_election() {
    let cluster = with_small_quota(TestCluster::start());
    let obstacles = [0, 1].map(|index| cluster.processes.data_directory(index).join("archive"));
    obstacles.iter().for_each(|path| fs::write(path, "").expect("no task was archived yet"));
    let epoch = cluster.answer(0).epoch;
    let tasks = run_large_tasks(&cluster, &cluster.library(), ENOUGH);

    cluster.until("the problem is named", || !cluster.problems(&ProblemCode::ArchiveStalled).is_empty());
    assert_eq!([0, 2].map(|index| cluster.metric(index, "tenure_archive_failing")), [Some(1), Some(0)]);
    assert_results(&cluster, &tasks);

    fs::remove_file(&obstacles[0]).expect("it exists");
    cluster.until("the tasks leave memory", || is_on_disk(&archive(&cluster)));
    assert_eq!(cluster.problems(&ProblemCode::ArchiveStalled), Vec::<String>::new());
    assert_results(&cluster, &tasks);
    assert_eq!(cluster.answer(0).epoch, epoch);
}

/// Reads a backup to its end without `allow_incomplete`, as the command line of release 0.10.0 does.
fn download_plain_backup(cluster: &TestCluster) -> Result<(), Diagnostic> {
    cluster.wait(async {
        let mut download = cluster.http().open("/v1/backup").await?;
        while download.next().await?.is_some() {}
        Ok(())
    })
}

fn with_small_quota(cluster: TestCluster) -> TestCluster {
    succeeded(&cluster, &["quota", "64MiB"]);
    cluster.until("the archive is on", || archive(&cluster).is_on);
    cluster
}

/// Runs tasks until the ones before them are in files, and returns them with their results.
fn archive_earlier_tasks(cluster: &TestCluster) -> Vec<(TaskId, String)> {
    let before = archive(cluster).disk_bytes;
    let tasks = run_large_tasks(cluster, &cluster.library(), ENOUGH);
    cluster.until("tasks have left memory", || {
        let archive = archive(cluster);
        archive.disk_bytes > before && is_on_disk(&archive)
    });
    tasks
}

/// Runs tasks that each have a large result of their own, and returns them with those results.
fn run_large_tasks(cluster: &TestCluster, client: &Client, count: usize) -> Vec<(TaskId, String)> {
    let mut tasks = Vec::new();
    for _ in 0..count / BATCH {
        let texts = [(); BATCH].map(|()| format!("{:016x}", rand::random::<u64>()).repeat(LARGE / 16));
        let specs = texts.iter().map(|text| TaskSpec::new("tenure.echo", text.clone())).collect();
        for (submitted, text) in cluster.wait(client.submit_all(specs)).expect("none is refused").iter().zip(texts) {
            cluster.wait(client.task(submitted.task).result()).expect("it ends");
            tasks.push((submitted.task, text));
        }
    }
    tasks
}

fn assert_results(cluster: &TestCluster, tasks: &[(TaskId, String)]) {
    let client = cluster.library();
    for (task, text) in tasks {
        let result = cluster.wait(client.task(*task).result()).unwrap_or_else(|error| panic!("{task}: {error}"));
        assert!(result == text.as_bytes(), "{task} has another result");
    }
}

fn archive(cluster: &TestCluster) -> ArchiveStatus {
    cluster.answer(0).archive.unwrap_or_default()
}

/// Returns true if most of the archived tasks take no memory. The newest bundle stays open for some minutes.
fn is_on_disk(archive: &ArchiveStatus) -> bool {
    archive.memory_bytes < archive.disk_bytes / 2 && archive.stalled_for_ms.is_none()
}

/// Returns the whole files in the archive of a node, in the order of their names.
fn files(cluster: &TestCluster, index: usize) -> Vec<PathBuf> {
    let entries = fs::read_dir(cluster.processes.data_directory(index).join("archive")).into_iter().flatten().flatten();
    let mut files = Vec::from_iter(entries.map(|entry| entry.path()).filter(|path| !path.ends_with("draft")));
    files.sort();
    files
}

fn names(cluster: &TestCluster, index: usize) -> Vec<std::ffi::OsString> {
    files(cluster, index).iter().filter_map(|path| Some(path.file_name()?.to_owned())).collect()
}

/// Runs a command that must succeed, and returns its output.
fn succeeded(cluster: &TestCluster, words: &[&str]) -> String {
    let answer = ask(cluster, words);
    assert!(answer.status.success(), "{words:?}: {}", err(&answer));
    out(&answer)
}

/// Removes from a JSON document what depends on the time of the request.
fn without_clock(output: &str) -> Value {
    let mut document = serde_json::from_str(output).unwrap_or_else(|_| Value::from(output));
    if let Value::Object(fields) = &mut document {
        fields.retain(|name, _| !["time_ms", "now_ms", "revision"].contains(&name.as_str()));
    }
    document
}

const QUOTA: u64 = 64 << 20;

/// The size of a result, and the number of such tasks that exceed the share of finished tasks by several bundles.
const LARGE: usize = 100_000;
const ENOUGH: usize = 200;

const BATCH: usize = 10;

const ADDRESS: &str = "jo@example.org";
