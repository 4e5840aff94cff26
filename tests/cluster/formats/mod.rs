//! Data of earlier releases. Every later release must open it whole.
//!
//! `tests/data` has one data directory of a single voter for each format since 6. `docs/operating/upgrade.md` names the
//! releases. `tests/data/write.py` writes the present format.

mod format_13;
mod format_14;
mod format_15;
mod format_16;
mod part;
mod tails;

use std::assert_matches;
use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

use serde_json::{Value, json};
use tempfile::TempDir;
use tenure_api::types::{Counter, Limit, ProblemCode, Quota, Right, Schedule, TaskState, TreePath};

use self::part::Part;
use crate::support::{TestCluster, command};

#[test]
#[ignore = "slow"]
fn data_of_format_6_opens_whole() {
    check(&Opened::from("format-6.tar.gz").cluster);
}

#[test]
#[ignore = "slow"]
fn data_of_format_6_opens_whole_after_a_kill() {
    check(&Opened::from("format-6-killed.tar.gz").cluster);
}

#[test]
fn data_of_format_6_opens_whole_with_a_snapshot() {
    check(&Opened::from("format-6-snapshot.tar.gz").cluster);
}

#[test]
#[ignore = "slow"]
fn data_of_format_7_opens_whole() {
    check(&Opened::from("format-7.tar.gz").cluster);
}

#[test]
#[ignore = "slow"]
fn data_of_format_8_opens_whole() {
    check_format_8(&Opened::from("format-8.tar.gz").cluster);
}

#[test]
#[ignore = "slow"]
fn data_of_format_9_opens_whole() {
    check_format_9(&Opened::from("format-9.tar.gz").cluster);
}

#[test]
#[ignore = "slow"]
fn data_of_format_10_opens_whole() {
    check_format_10(&Opened::from("format-10.tar.gz").cluster);
}

#[test]
#[ignore = "slow"]
fn data_of_format_11_opens_whole() {
    check_format_11(&Opened::from("format-11.tar.gz").cluster);
}

#[test]
#[ignore = "slow"]
fn data_of_format_12_opens_whole() {
    let Opened { cluster, .. } = &Opened::from("format-12.tar.gz");
    check_format_11(cluster);
    assert_matches!(&cluster.problems(&ProblemCode::ScheduleSkips)[..], [one] if one.starts_with("warning"));
}

#[test]
#[ignore = "slow"]
fn data_of_format_13_opens_whole() {
    let Opened { cluster, .. } = &Opened::from("format-13.tar.gz");
    check_format_11(cluster);
    for part in Part::both(cluster) {
        part.check_files();
        part.check_state();
        part.finish_undo(0);
    }
}

#[test]
#[ignore = "slow"]
fn a_backup_of_format_13_is_restored_whole() {
    let Opened { cluster, .. } = &Opened::restored("format-13.tar.gz");
    check_format_11(cluster);
    for part in Part::both(cluster) {
        part.shows(&part.task("pay"), json!({ "/is_held": true }));
        part.check_state();
        part.finish_undo(1);
    }
}

#[test]
#[ignore = "slow"]
fn data_of_format_14_opens_whole() {
    let Opened { cluster, .. } = &Opened::from("format-14.tar.gz");
    check_format_11(cluster);
    for part in Part::both(cluster) {
        part.check_files();
        format_14::check_files(&part);
        part.check_state();
        format_14::check_state(&part);
        part.finish_undo(0);
    }
}

#[test]
#[ignore = "slow"]
fn a_backup_of_format_14_is_restored_whole() {
    let Opened { cluster, .. } = &Opened::restored("format-14.tar.gz");
    check_format_11(cluster);
    for part in Part::both(cluster) {
        part.shows(&part.task("pay"), json!({ "/is_held": true }));
        part.check_state();
        format_14::check_state(&part);
        part.finish_undo(1);
    }
}

#[test]
#[ignore = "slow"]
fn data_of_format_15_opens_whole() {
    let Opened { cluster, .. } = &Opened::from("format-15.tar.gz");
    check_format_11(cluster);
    format_15::check_archive(cluster);
    for part in Part::both(cluster) {
        part.check_files();
        format_14::check_files(&part);
        format_15::check_files(&part);
        part.check_state();
        format_14::check_state(&part);
        format_15::check_state(&part);
        part.finish_undo(0);
    }
}

#[test]
#[ignore = "slow"]
fn a_backup_of_format_15_is_restored_whole() {
    let Opened { cluster, .. } = &Opened::restored("format-15.tar.gz");
    check_format_11(cluster);
    format_15::check_archive(cluster);
    for part in Part::both(cluster) {
        part.shows(&part.task("pay"), json!({ "/is_held": true }));
        part.check_state();
        format_14::check_state(&part);
        format_15::check_state(&part);
        part.finish_undo(1);
    }
}

#[test]
fn data_of_format_16_opens_whole() {
    let Opened { cluster, .. } = &Opened::from("format-16.tar.gz");
    check_format_11(cluster);
    format_15::check_archive(cluster);
    format_16::check_cluster(cluster);
    for part in Part::both(cluster) {
        part.check_files();
        format_14::check_files(&part);
        format_15::check_files(&part);
        format_16::check_files(&part);
        part.check_state();
        format_14::check_state(&part);
        format_15::check_state(&part);
        format_16::check_state(&part);
        format_16::check_claims(&part);
        part.finish_undo(0);
    }
}

#[test]
fn a_backup_of_format_16_is_restored_whole() {
    let Opened { cluster, .. } = &Opened::restored("format-16.tar.gz");
    check_format_11(cluster);
    format_15::check_archive(cluster);
    format_16::check_cluster(cluster);
    for part in Part::both(cluster) {
        part.shows(&part.task("pay"), json!({ "/is_held": true }));
        part.check_state();
        format_14::check_state(&part);
        format_15::check_state(&part);
        format_16::check_state(&part);
        part.finish_undo(1);
    }
}

#[test]
#[ignore = "slow"]
fn lost_results_of_format_16_stay_visible_in_the_data_and_in_its_backup() {
    for folder in [unpacked("format-16-damaged.tar.gz"), restored_data("format-16-damaged.tar.gz")] {
        format_16::check_lost_results(folder.path());
    }
}

/// Checks what the data directories since format 11 hold.
fn check_format_11(cluster: &TestCluster) {
    check_format_10(cluster);
    let get = |path| -> Value { cluster.wait(cluster.client.get(path)).expect("it is there") };
    assert_eq!(get("/v1/actors/demo.account/ada")["state"], 5);
    assert_eq!(get("/v1/dead-letters/demo.account")["dead_letters"][0]["message"], json!({ "withdraw": 9 }));
    let repeated = json!({ "message": { "deposit": 2 }, "once": "first" });
    let answer: Value =
        cluster.wait(cluster.client.post("/v1/actors/demo.account/ada/call", &repeated)).expect("it is kept");
    assert_eq!(answer["reply"], 2);
}

/// Checks what the data directories since format 10 hold.
fn check_format_10(cluster: &TestCluster) {
    check_format_9(cluster);
    let door: TreePath = cluster.wait(cluster.client.get("/v1/tree?admin&key=door")).expect("it is there");
    assert_eq!(door.path.access, Some(vec!["sasl:ada:r".into(), "x509:CN=ada:w".into()]));
}

/// Checks what the data directories since format 9 hold.
fn check_format_9(cluster: &TestCluster) {
    check_format_8(cluster);
    let written = cluster.task("t1").submitted_at.expect("the log has its date");
    let days = ["2026-12-27T", "2026-12-28T", "2027-01-01T", "2027-01-02T", "2027-01-04T", "2027-01-08T"];
    // A clock that is behind the data moves its dates back. The number is the beginning of the last of these days.
    let is_behind = UNIX_EPOCH.elapsed().is_ok_and(|now| now.as_secs() < 1_799_366_400);
    assert!(is_behind || days.iter().any(|day| written.starts_with(day)), "{written}");
}

/// Checks what the data directories since format 8 hold.
fn check_format_8(cluster: &TestCluster) {
    check(cluster);
    let quota: Quota = cluster.wait(cluster.client.get("/v1/quota")).expect("it has one");
    assert_eq!(quota.quota_bytes, 300 << 20);
    // It is purged up to format 12. Later data takes longer to write than the ten seconds for which such a record stays.
    assert_eq!(cluster.task("t3").state, TaskState::Cancelled);
    let planned = cluster.task("t4");
    assert_eq!((planned.state, planned.not_before_ms.is_some()), (TaskState::Pending, true));
    let limit: Limit = cluster.wait(cluster.client.get("/v1/limits/ceph")).expect("it is there");
    assert_eq!((limit.at_once, limit.waiting), (Some(5), 1));
    let schedule: Schedule = cluster.wait(cluster.client.get("/v1/schedules/nightly")).expect("it is there");
    assert_eq!((schedule.cron.as_deref(), schedule.is_paused), (Some("0 2 * * *"), true));
    let vault: TreePath = cluster.wait(cluster.client.get("/v1/tree?admin&key=vault")).expect("it is there");
    assert_eq!(
        (vault.children, vault.path.children_created, vault.path.container),
        (vec!["n-0000000000".into()], 1, true)
    );
    assert_eq!(vault.path.access, Some(vec!["digest:ada:aGFzaA==:cdrwa".into()]));
}

/// Release 0.3.0 has stored a refusal of 3 MB in this log. It could neither write a snapshot of it nor recover it.
#[test]
#[ignore = "slow"]
fn data_with_a_refusal_that_fits_into_no_snapshot_opens_and_is_saved() {
    let Opened { cluster, folder } = &Opened::from("long-refusal.tar.gz");
    let mut save = command(&["backup", "save", "saved"], folder.path());
    save.current_dir(folder.path()).env("TENURE_NODES", cluster.processes.https().join(","));
    let saved = save.output().expect("the binary is there");
    assert!(saved.status.success(), "{}", String::from_utf8_lossy(&saved.stderr));
    assert_eq!(cluster.get("app/colour").as_deref(), Some("blue"));
}

#[test]
#[ignore = "slow"]
fn data_with_a_refusal_that_fits_into_no_snapshot_is_recovered() {
    let folder = unpacked("long-refusal.tar.gz");
    let mut recover = command(&["node", "recover", "--data", "n1", "--yes"], folder.path());
    let recovered = recover.current_dir(folder.path()).output().expect("the binary is there");
    assert!(recovered.status.success(), "{}", String::from_utf8_lossy(&recovered.stderr));
}

/// Checks what every data directory in `tests/data` holds.
fn check(cluster: &TestCluster) {
    assert_eq!(cluster.get("app/colour").as_deref(), Some("blue"));
    assert_eq!(cluster.get("app/gone"), None);
    let visits: Counter = cluster.wait(cluster.client.get("/v1/counters/visits")).expect("it is there");
    assert_eq!(visits.value, 5);
    let jobs: Right = cluster.wait(cluster.client.get("/v1/queues/jobs")).expect("it is there");
    assert_eq!(jobs.items, 2);
    let import: Right = cluster.wait(cluster.client.get("/v1/once/import")).expect("it is there");
    assert_eq!(import.outcome.as_deref(), Some("null"));
    let (done, pending) = (cluster.task("t1"), cluster.task("t2"));
    assert_eq!((done.state, done.output.as_deref()), (TaskState::Done, Some(r#""hello""#)));
    assert_eq!((pending.state, pending.kind.as_str()), (TaskState::Pending, "tenure.unknown"));
}

/// A cluster of one node over a copy of stored data.
struct Opened {
    cluster: TestCluster,
    folder: TempDir,
}

impl Opened {
    /// Unpacks a file of `tests/data`, and starts a node over it.
    fn from(name: &str) -> Self {
        Self::over(unpacked(name))
    }

    /// Restores the backup in a file of `tests/data`, and starts a node over the new data directory.
    fn restored(name: &str) -> Self {
        Self::over(restored_data(name))
    }

    /// Starts a node over the data directory `n1` in this directory.
    fn over(folder: TempDir) -> Self {
        let cluster = TestCluster::with(|settings| {
            settings.nodes = 1;
            settings.folder = Some(folder.path().to_owned());
        });
        Self { cluster, folder }
    }
}

/// Returns a temporary directory whose `n1` is restored from the backup in a file of `tests/data`.
fn restored_data(name: &str) -> TempDir {
    let (stored, folder) = (unpacked(name), tempfile::tempdir().expect("a temporary folder"));
    let mut restore = command(&["backup", "restore", "saved.backup", "--data"], stored.path());
    restore.arg(folder.path().join("n1")).current_dir(stored.path());
    let restored = restore.output().expect("the binary is there");
    assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    folder
}

/// Returns a temporary directory with the content of a file of `tests/data`.
fn unpacked(name: &str) -> TempDir {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let packed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data").join(name);
    let unpacked = Command::new("tar").arg("-xzf").arg(packed).arg("-C").arg(folder.path()).status();
    assert!(unpacked.expect("there is `tar`").success());
    folder
}
