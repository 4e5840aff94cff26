//! Tests of recovery after a majority of the disks was lost: the data of one node becomes a new cluster, which grows
//! again.

use std::fs;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;
use tenure::Fence;
use tenure::fenced::Gate;
use tenure_api::types::{
    Counter, Key, Keys, Members, Presence, Right, Rights, RosterStatus, Sessions, Task, TaskState, Tasks,
};

use crate::support::{TestCluster, command, lan, sized};

#[test]
#[ignore = "slow"]
fn what_the_last_disk_holds_becomes_a_new_cluster_that_grows_again() {
    let mut cluster = TestCluster::with(lan);
    let fence = fill(&cluster);
    let folder = |index: usize| cluster.processes.folder().join(format!("n{}", index + 1));
    let folders = [folder(0), folder(1), folder(2)];
    let old = cluster.answer(2).cluster_id;
    cluster.processes.kill(0);
    cluster.processes.kill(1);
    fs::remove_dir_all(&folders[1]).expect("its data is there");

    // Everything can be read, and is marked as possibly old.
    cluster.until("nobody leads", || cluster.answer(2).master.is_none());
    cluster.until("the last node misses the others", || {
        let seen: Members = cluster.wait(cluster.processes.get(2, "/v1/members")).unwrap_or_default();
        seen.members.iter().filter(|member| member.state == Some(Presence::Alive)).count() == 1
    });
    let before = read_all(&cluster, &["--stale"]);
    let refused = tenure(&cluster, &["task", "ls", "--timeout", "5s"]);
    assert_eq!(refused.status.code(), Some(4), "{refused:?}");
    assert!(["--stale", "node recover"].iter().all(|word| text(&refused.stderr).contains(word)), "{refused:?}");
    let refused = tenure(&cluster, &["counter", "add", "hits", "1", "--stale"]);
    assert_eq!(refused.status.code(), Some(2), "an old answer is no ground for a write: {refused:?}");

    let refused = recover(&folders[2], &["--yes"]);
    assert!(!refused.status.success() && text(&refused.stderr).contains("in use"), "{refused:?}");
    cluster.processes.kill(2);
    let seen = document(&recover(&folders[2], &["--dry-run"]));
    assert_eq!((&seen["cluster_id"], &seen["recovered"]), (&old.as_str().into(), &Value::Null));
    assert_eq!(recover(&folders[2], &[]).status.code(), Some(2), "it needs a word");
    assert_eq!(document(&recover(&folders[2], &["--dry-run"])), seen, "nothing has changed");
    survives_kills(&folders[2], &seen);
    let done = document(&recover(&folders[2], &["--yes"]));
    let new = done["recovered"]["cluster_id"].clone();
    assert_eq!(recover(&folders[2], &["--yes"]).status.code(), Some(6), "once is enough");

    // The survivor serves alone, with the old join list, and no data is missing.
    cluster.processes.restart(2).expect("it starts again");
    cluster.until("it serves alone", || cluster.is_ready(2));
    assert_eq!(cluster.answer(2).cluster_id, new);
    assert_eq!(read_all(&cluster, &[]), before);
    let newer = cluster.take_lock("another");
    let gate = Gate::default();
    gate.run("sink", Fence(newer), || {}).expect("nobody was here before");
    assert!(gate.run("sink", Fence(fence), || {}).is_err_and(|error| error.is_stale()), "{fence} and then {newer}");

    // An old member keeps its data, but does not belong to the new cluster.
    cluster.processes.restart(0).expect("it starts again");
    let log = || fs::read_to_string(cluster.processes.log(0)).unwrap_or_default();
    cluster.until("it is told what to do", || log().contains("let its nodes join that cluster"));
    assert_eq!(cluster.answer(0).cluster_id, old);
    assert!(!cluster.is_ready(0), "one of three is no quorum");
    assert_eq!(voters(&cluster), 1);

    // New nodes at the old addresses complete the cluster.
    cluster.processes.kill(0);
    fs::remove_dir_all(&folders[0]).expect("its data is there");
    cluster.processes.restart(0).expect("it starts again");
    cluster.processes.restart(1).expect("it starts again");
    cluster.until("three vote", || voters(&cluster) == 3);
    cluster.processes.kill(2);
    cluster.until("the new nodes serve", || cluster.put("after", "1").is_ok());
    assert_eq!(read_all(&cluster, &[]), before);
}

#[test]
#[ignore = "slow"]
fn three_nodes_with_damaged_journals_lose_only_what_came_after_the_damage() {
    let mut cluster = TestCluster::start();
    let folders = [0, 1, 2].map(|index| cluster.processes.folder().join(cluster.processes.label(index)));
    let are_written = |value| folders.iter().all(|folder| place_in_journal(folder, value).is_some());
    // A node empties its journal when it stores a new cluster version, together with the writes of that moment.
    cluster.until("the journals are in use again", || cluster.put("before", "kept").is_ok() && are_written("kept"));
    // Each write is a commit of its own, on every node. Damage to the last commit would look like an unfinished write.
    for (key, value) in [("damaged", DAMAGED), ("after", "this value comes after the damage")] {
        cluster.put(key, value).expect("a whole cluster acknowledges");
        cluster.until("all journals hold it", || are_written(value));
    }
    cluster.processes.kill_all();
    for folder in &folders {
        let mut journal = fs::read(folder.join(JOURNAL)).expect("it is there");
        journal[place_in_journal(folder, DAMAGED).expect("the value is in the journal")] ^= 1;
        fs::write(folder.join(JOURNAL), journal).expect("a file of the node");
    }
    let before = document(&recover(&folders[0], &["--dry-run"]));
    assert!(before["damaged"]["log"].as_str().is_some_and(|log| log.ends_with("tenure.redb")), "{before}");
    (0..3).for_each(|index| cluster.processes.restart(index).expect("it starts again"));
    let is_aside = |folder: &Path| folder.join("tenure.redb.damaged-0").exists() && folder.join("tenure.redb").exists();
    cluster.until("all logs are set aside", || folders.iter().all(|folder| is_aside(folder)));
    cluster.processes.kill_all();

    let seen = folders.each_ref().map(|folder| document(&recover(folder, &["--dry-run"])));
    assert_eq!((&seen[0]["node"], &seen[0]["last_entry"]), (&before["node"], &before["last_entry"]));
    let last = |index: &usize| [&seen[*index]["last_entry_epoch"], &seen[*index]["last_entry"]].map(Value::as_u64);
    let newest = (0..3).max_by_key(last).expect("there are three");
    let done = document(&recover(&folders[newest], &["--yes"]));
    let missing = done["last_entry"].as_u64().map(|last| last + 1);
    assert_eq!(done["damaged"]["missing_from"].as_u64(), missing, "{done}");
    cluster.processes.restart(newest).expect("it starts again");
    cluster.until("it serves alone", || cluster.is_ready(newest));
    assert_eq!(["before", "damaged", "after"].map(|key| cluster.get(key)), [Some("kept".into()), None, None]);
}

/// A value that is easy to find in a file.
const DAMAGED: &str = "this value is damaged on every disk";

const JOURNAL: &str = "tenure.journal";

/// Returns the place of a value in the journal of a node.
fn place_in_journal(folder: &Path, value: &str) -> Option<usize> {
    let journal = fs::read(folder.join(JOURNAL)).expect("it is there");
    journal.windows(value.len()).position(|bytes| bytes == value.as_bytes())
}

/// Runs `node recover` on a directory.
fn recover(folder: &Path, more: &[&str]) -> Output {
    let data = folder.to_str().expect("a path of this test");
    command(&[&["node", "recover", "--data", data, "-o", "json"], more].concat(), folder)
        .output()
        .expect("the binary is there")
}

/// Kills the command after a longer and longer delay, each time on a copy of the directory. Each copy must then belong
/// to the old node or to a new one, with the same data.
fn survives_kills(folder: &Path, seen: &Value) {
    let copy = folder.with_extension("copy");
    let mut found = [0, 0];
    // The steps grow with the delay, so that a slow machine needs few more of them.
    for delay in std::iter::successors(Some(0), |delay| Some(delay + 5 + delay / sized(2, 20))) {
        super::copies::copy(folder, &copy);
        let data = copy.to_str().expect("a path of this test");
        let mut running = command(&["node", "recover", "--yes", "--data", data], &copy)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the binary is there");
        std::thread::sleep(Duration::from_millis(delay));
        let is_over = running.try_wait().expect("it is ours").is_some();
        // The command may have ended already.
        let _ = running.kill();
        running.wait().expect("it ends");
        let left = document(&recover(&copy, &["--dry-run"]));
        let is_new = left["cluster_id"] != seen["cluster_id"];
        assert_eq!(left["node"] != seen["node"], is_new, "{left}");
        assert_eq!((&left["keys"], &left["tasks"]), (&seen["keys"], &seen["tasks"]), "{left}");
        found[usize::from(is_new)] += 1;
        fs::remove_dir_all(&copy).expect("it is there");
        if is_over {
            break;
        }
    }
    assert!(found[0] > 0 && found[1] > 0, "killed before and after: {found:?}");
}

/// Writes data of every kind, and waits until the third node holds it. Returns the fence of a lock.
fn fill(cluster: &TestCluster) -> u64 {
    for args in [
        &["kv", "put", "color", "blue"][..],
        &["counter", "add", "hits", "5"],
        &["queue", "push", "jobs", "first"],
        &["submit", "tenure.echo", "\"done\"", "--wait"],
        &["submit", "nobody.runs.this", "1", "--queue"],
    ] {
        let done = tenure(cluster, args);
        assert!(done.status.success(), "{args:?}: {done:?}");
    }
    let fence = cluster.take_lock("stock");
    let (master, _) = cluster.master_after(0);
    let revision = |index| cluster.answer(index).revision;
    let written = revision(master);
    cluster.until("the last node holds it", || revision(2) >= written);
    fence
}

/// Checks that the cluster holds the data of [`fill`]. Returns the parts with numbers that the cluster has chosen: the
/// revision of a key, the list with this key, and the fence of a lock.
fn read_all(cluster: &TestCluster, flags: &[&str]) -> (u64, Vec<Key>, u64) {
    let color: Key = read(cluster, &["kv", "get", "color"], flags);
    let listed: Keys = read(cluster, &["kv", "ls", "color"], flags);
    assert_eq!((color.value.as_deref(), listed.keys.len()), (Some("blue"), 1));
    let hits: Counter = read(cluster, &["counter", "get", "hits"], flags);
    let jobs: Right = read(cluster, &["right", "show", "queue", "jobs"], flags);
    let stock: Right = read(cluster, &["right", "show", "lock", "stock"], flags);
    assert_eq!((hits.value, jobs.items, stock.holders.len()), (5, 1, 1));
    let done: Task = read(cluster, &["task", "get", "t1"], flags);
    assert_eq!((&done.state, done.output.as_deref()), (&TaskState::Done, Some("\"done\"")));
    let queued: Task = read(cluster, &["task", "get", "t2"], flags);
    assert_eq!((&queued.state, queued.kind.as_str()), (&TaskState::Pending, "nobody.runs.this"));

    let tasks: Tasks = read(cluster, &["task", "ls"], flags);
    let rights: Rights = read(cluster, &["right", "ls"], flags);
    let members: Members = read(cluster, &["members"], flags);
    let names = [&tasks.tasks[0].id, &rights.rights[0].right, &members.members[0].label];
    assert!(names.iter().all(|name| !name.is_empty()), "{names:?}");
    let sessions: Sessions = read(cluster, &["session", "ls"], flags);
    assert!(sessions.sessions.iter().any(|session| session.label == "stock"), "{sessions:?}");
    (color.revision, listed.keys, stock.holders[0].fence)
}

/// Returns the answer to a command that reads. With flags, it must be marked as possibly old.
fn read<T: DeserializeOwned>(cluster: &TestCluster, args: &[&str], flags: &[&str]) -> T {
    let answer = document(&tenure(cluster, &[args, &["-o", "json"], flags].concat()));
    assert_eq!(answer["stale"] == true, !flags.is_empty(), "{args:?}: {answer}");
    serde_json::from_value(answer).unwrap_or_else(|error| panic!("{args:?}: {error}"))
}

fn tenure(cluster: &TestCluster, args: &[&str]) -> Output {
    let context = cluster.processes.folder().join("context");
    command(args, &context)
        .env("TENURE_NODES", cluster.processes.https().join(","))
        .output()
        .expect("the binary is there")
}

fn document(output: &Output) -> Value {
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns the number of voters in the cluster of the third node.
fn voters(cluster: &TestCluster) -> usize {
    let roster: RosterStatus = cluster.wait(cluster.processes.get(2, "/v1/roster")).unwrap_or_default();
    roster.voters.len()
}
