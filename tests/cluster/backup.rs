//! Tests of backups: a cluster loses all its disks, and a new one begins with what was saved.

use std::fs;
use std::path::{Path, PathBuf};

use axum::http::Method;
use serde_json::{Value, json};
use tenure::diagnostic::Code;
use tenure_api::client::Request;
use tenure_api::types::{Counter, Part, RosterStatus, Task, TaskState};

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, tenure};

#[test]
fn a_backup_brings_everything_back_after_all_disks_are_lost() {
    // The fourth node holds no log.
    let mut cluster = TestCluster::with(|settings| {
        settings.nodes = 4;
        settings.flags = vec!["--voters=3".into()];
    });
    let folder = |index| cluster.processes.folder().join(cluster.processes.label(index));
    let folders: [PathBuf; 4] = [0, 1, 2, 3].map(folder);
    let file = cluster.processes.folder().join("test.backup");

    for args in [
        &["kv", "put", "color", "blue"][..],
        &["counter", "add", "hits", "5"],
        &["submit", "tenure.echo", "\"done\"", "--key", "first", "--wait"],
        &["submit", "later", "1", "--queue", "--cpus=3", "--resource=licence=2"],
    ] {
        let done = ask(&cluster, args);
        assert!(done.status.success(), "{args:?}: {}", err(&done));
    }
    let outside = (0..4).find(|&index| cluster.answer(index).part == Part::Member).expect("three vote");
    let saved = save(&cluster, outside, &file);
    assert_eq!(["keys", "tasks", "counters", "actors"].map(|kind| &saved[kind]), [1, 2, 1, 0], "{saved}");
    let of_a_voter = save(&cluster, (outside + 1) % 4, &file.with_extension("other"));
    assert_eq!(of_a_voter["digest"], saved["digest"]);
    let names = fs::read_dir(cluster.processes.folder()).expect("it is there").flatten();
    let drafts = names.filter(|entry| entry.file_name().to_string_lossy().contains(".tenure-new-"));
    assert_eq!(drafts.count(), 0, "the file has its name");
    let refused = ask(&cluster, &["backup", "save", text(cluster.processes.folder())]);
    assert!(err(&refused).contains("is not a regular file"), "{}", err(&refused));

    assert_eq!(document(&cluster, &["backup", "verify", text(&file), "-o", "json"]), saved);
    let whole = fs::read(&file).expect("it was saved");
    let cut = file.with_extension("cut");
    fs::write(&cut, &whole[..whole.len() - 1]).expect("a file of this test");
    let refused = ask(&cluster, &["backup", "verify", text(&cut)]);
    assert_eq!(refused.status.code(), Some(2));
    let end = format!("incomplete: it ends at byte {}", whole.len() - 1);
    assert!(err(&refused).contains(&end), "{}", err(&refused));

    // The backup does not contain these numbers.
    let (old_fence, old) = (cluster.take_lock("stock"), cluster.answer(0));
    cluster.processes.kill_all();
    let new = cluster.processes.folder().join("new");
    let nameless = ask(&cluster, &["backup", "restore", text(&file), "--data", text(&new), "--cluster", ""]);
    assert!(err(&nameless).contains("1 to 64 bytes") && !new.exists(), "no node could use it: {}", err(&nameless));
    let refused = ask(&cluster, &["backup", "restore", text(&file), "--data", text(&folders[0])]);
    assert!(!refused.status.success() && err(&refused).contains("is not empty"), "{}", err(&refused));
    // One disk with a log seems to be lost, too, and turns up later.
    let late = (1..4).find(|&index| index != outside).expect("three vote");
    let fresh = (1..4).find(|&index| index != late).expect("there are four");
    for index in (0..4).filter(|&index| index != late) {
        fs::remove_dir_all(&folders[index]).expect("its data is there");
    }
    let restored = document(&cluster, &["backup", "restore", text(&file), "--data", text(&folders[0]), "-o", "json"]);
    assert_eq!(restored["digest"], saved["digest"]);

    // The first node serves alone, and a node of the old cluster does not belong to the new one.
    cluster.processes.restart(0).expect("it starts");
    cluster.until("it serves alone", || cluster.is_ready(0));
    let new = cluster.answer(0);
    assert_eq!(restored["restored"]["cluster_id"], new.cluster_id.as_str());
    assert!(new.cluster_id != old.cluster_id && new.epoch > old.epoch, "{new:?}");
    assert!(cluster.take_lock("stock") > old_fence, "fences only grow");
    cluster.processes.restart(late).expect("it starts");
    let log = || fs::read_to_string(cluster.processes.log(late)).unwrap_or_default();
    cluster.until("it is told what to do", || log().contains("let its nodes join that cluster"));
    assert_eq!(cluster.answer(late).cluster_id, old.cluster_id);
    assert_eq!(voters(&cluster), 1);

    // Two empty nodes complete the cluster.
    cluster.processes.kill(late);
    fs::remove_dir_all(&folders[late]).expect("its data is there");
    cluster.processes.restart(late).expect("it starts");
    cluster.processes.restart(fresh).expect("it starts");
    cluster.until("three vote", || voters(&cluster) == 3);
    assert_eq!(save(&cluster, fresh, &file)["digest"], saved["digest"]);
    assert_eq!(cluster.get("color").as_deref(), Some("blue"));
    let hits: Counter = cluster.wait(cluster.client.get("/v1/counters/hits")).expect("it is there");
    assert_eq!(hits.value, 5);
    let states: [Task; 2] = ["t1", "t2"].map(|task| cluster.task(task));
    assert_eq!(states.each_ref().map(|task| &task.state), [&TaskState::Done, &TaskState::Pending]);
    assert_eq!(states[0].output.as_deref(), Some("\"done\""));
    let waiting = document(&cluster, &["task", "get", "t2", "-o", "json"]);
    assert_eq!(waiting["options"]["resources"], json!({ "cpus": 3, "licence": 2 }));
    let again = ask(&cluster, &["submit", "tenure.echo", "\"done\"", "--key", "first", "-o", "name"]);
    assert_eq!(out(&again), "t1", "a once key holds");
}

#[test]
#[ignore = "slow"]
fn a_restored_cluster_keeps_its_retention_until_a_flag_lowers_it() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let (data, file) = (cluster.processes.data_directory(0), cluster.processes.folder().join("test.backup"));
    let restart = |cluster: &mut TestCluster, flags: &[&str]| {
        cluster.processes.kill_all();
        cluster.processes.restart_with_flags(0, flags).expect("it starts");
        cluster.ready();
    };
    let limits = |cluster: &TestCluster| {
        cluster.answer(0).archive.map(|archive| (archive.retention_ms / 86_400_000, archive.retained_max_bytes >> 20))
    };
    restart(&mut cluster, &["--result-retention=90d", "--history=90d", "--history-size=8MiB"]);
    cluster.until("the settings apply", || limits(&cluster) == Some((90, 8)));
    save(&cluster, 0, &file);
    cluster.processes.kill_all();
    fs::remove_dir_all(&data).expect("its data is there");
    assert!(ask(&cluster, &["backup", "restore", text(&file), "--data", text(&data)]).status.success());

    // The other size shows that the cluster has adopted the node's proposal.
    restart(&mut cluster, &["--history-size=9MiB"]);
    cluster.until("the retention stays", || limits(&cluster) == Some((90, 9)));
    restart(&mut cluster, &["--history-size=9MiB", "--result-retention=7d"]);
    cluster.until("the flag lowers it", || limits(&cluster) == Some((7, 9)));
}

#[test]
#[ignore = "slow"]
fn fences_grow_and_sessions_end_in_every_successor_of_a_cluster() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let folder = cluster.processes.folder().join(cluster.processes.label(0));
    let [older, newer] = ["older", "newer"].map(|name| cluster.processes.folder().join(name));
    let session = cluster.open_session("holder");
    save(&cluster, 0, &older);
    let mut fences = vec![cluster.take_lock("first")];

    for (number, backup) in [Some(&older), Some(&newer), None, Some(&older)].into_iter().enumerate() {
        cluster.processes.kill_all();
        let done = match backup {
            Some(backup) => {
                fs::remove_dir_all(&folder).expect("its data is there");
                let done = ask(&cluster, &["backup", "restore", text(backup), "--data", text(&folder)]);
                assert!(err(&done).contains("no output files, task logs or history"), "{}", err(&done));
                done
            }
            None => ask(&cluster, &["node", "recover", "--yes", "--data", text(&folder)]),
        };
        assert!(done.status.success() && !err(&done).contains("clock"), "{}", err(&done));
        cluster.processes.restart(0).expect("it starts");
        cluster.until("it serves", || cluster.is_ready(0));
        let renewal =
            cluster.wait(cluster.http().patient().send(Request::new(Method::PUT, format!("/v1/sessions/{session}"))));
        assert_eq!(renewal.err().map(|refusal| refusal.code), Some(Code::NoSession));
        fences.push(cluster.take_lock(&format!("lock-{number}")));
        save(&cluster, 0, &newer);
    }
    assert!(fences.is_sorted_by(|earlier, later| earlier < later), "{fences:?}");
}

/// Saves a backup through exactly this node. Returns the report.
fn save(cluster: &TestCluster, index: usize, file: &Path) -> Value {
    let node = cluster.processes.https()[index].clone();
    let context = cluster.processes.folder().join("context");
    json(&tenure(&["--node", &node, "backup", "save", text(file), "-o", "json"], &context))
}

fn document(cluster: &TestCluster, args: &[&str]) -> Value {
    json(&ask(cluster, args))
}

fn json(output: &std::process::Output) -> Value {
    assert!(output.status.success(), "{}", err(output));
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

/// Returns the number of voters in the cluster of the first node.
fn voters(cluster: &TestCluster) -> usize {
    let roster: RosterStatus = cluster.wait(cluster.processes.get(0, "/v1/roster")).unwrap_or_default();
    roster.voters.len()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path of this test")
}
