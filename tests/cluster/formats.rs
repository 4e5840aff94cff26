//! Data of earlier releases. Every later release must open it whole.
//!
//! `tests/data` has one data folder of a single voter for each format since 6. `docs/operating/upgrade.md` names the releases.

use std::path::{Path, PathBuf};
use std::process::Command;

use api::types::{Counter, Limit, ProblemCode, Quota, Right, Schedule, TaskState, TreePath};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{TestCluster, command};

#[test]
fn data_of_format_6_opens_whole() {
    check(&Opened::from("format-6.tar.gz").cluster);
}

#[test]
fn data_of_format_6_opens_whole_after_a_kill() {
    check(&Opened::from("format-6-killed.tar.gz").cluster);
}

#[test]
fn data_of_format_6_opens_whole_with_a_snapshot() {
    check(&Opened::from("format-6-snapshot.tar.gz").cluster);
}

#[test]
fn data_of_format_7_opens_whole() {
    check(&Opened::from("format-7.tar.gz").cluster);
}

#[test]
fn data_of_format_8_opens_whole() {
    check_format_8(&Opened::from("format-8.tar.gz").cluster);
}

#[test]
fn data_of_format_9_opens_whole() {
    check_format_9(&Opened::from("format-9.tar.gz").cluster);
}

#[test]
fn data_of_format_10_opens_whole() {
    check_format_10(&Opened::from("format-10.tar.gz").cluster);
}

#[test]
fn data_of_format_11_opens_whole() {
    check_format_11(&Opened::from("format-11.tar.gz").cluster);
}

#[test]
fn data_of_format_12_opens_whole() {
    let Opened { cluster, .. } = &Opened::from("format-12.tar.gz");
    check_format_11(cluster);
    assert!(matches!(&cluster.problems(&ProblemCode::ScheduleSkips)[..], [one] if one.starts_with("warning")));
}

/// Checks what the data folders since format 11 hold.
fn check_format_11(cluster: &TestCluster) {
    check_format_10(cluster);
    let get = |path| -> Value { cluster.wait(cluster.client.get(path)).expect("it is there") };
    assert_eq!(get("/v1/actors/demo.account/ada")["state"], 5);
    assert_eq!(get("/v1/dead-letters/demo.account")["dead_letters"][0]["message"], json!({ "withdraw": 9 }));
    let repeated = json!({ "message": "balance", "once": "first" });
    let answer: Value =
        cluster.wait(cluster.client.post("/v1/actors/demo.account/ada/call", &repeated)).expect("it is kept");
    assert_eq!(answer["reply"], 2);
}

/// Checks what the data folders since format 10 hold.
fn check_format_10(cluster: &TestCluster) {
    check_format_9(cluster);
    let door: TreePath = cluster.wait(cluster.client.get("/v1/tree?admin&key=door")).expect("it is there");
    assert_eq!(door.path.access, Some(vec!["sasl:ada:r".into(), "x509:CN=ada:w".into()]));
}

/// Checks what the data folders since format 9 hold.
fn check_format_9(cluster: &TestCluster) {
    check_format_8(cluster);
    let written = cluster.task("t1").submitted_at.expect("the log has its date");
    assert!(["2026-12-27T", "2026-12-28T"].iter().any(|day| written.starts_with(day)), "{written}");
}

/// Checks what the data folders since format 8 hold.
fn check_format_8(cluster: &TestCluster) {
    check(cluster);
    let quota: Quota = cluster.wait(cluster.client.get("/v1/quota")).expect("it has one");
    assert_eq!(quota.quota_bytes, 300 << 20);
    let purged = cluster.task("t3");
    assert_eq!(purged.state, TaskState::Cancelled);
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
fn data_with_a_refusal_that_fits_into_no_snapshot_opens_and_is_saved() {
    let Opened { cluster, folder } = &Opened::from("long-refusal.tar.gz");
    let mut save = command(&["backup", "save", "saved"], folder.path());
    save.current_dir(folder.path()).env("TENURE_NODES", cluster.processes.https().join(","));
    let saved = save.output().expect("the binary is there");
    assert!(saved.status.success(), "{}", String::from_utf8_lossy(&saved.stderr));
    assert_eq!(cluster.get("app/colour").as_deref(), Some("blue"));
}

#[test]
fn data_with_a_refusal_that_fits_into_no_snapshot_is_recovered() {
    let folder = unpacked("long-refusal.tar.gz");
    let mut recover = command(&["node", "recover", "--data", "n1", "--yes"], folder.path());
    let recovered = recover.current_dir(folder.path()).output().expect("the binary is there");
    assert!(recovered.status.success(), "{}", String::from_utf8_lossy(&recovered.stderr));
}

/// Writes what the tests of the formats expect in the present format. The tasks get traces if the build has `otel`, and
/// `OTEL_EXPORTER_OTLP_ENDPOINT` is set. To keep the data, run
/// `tar -C FOLDER -czf tests/data/format-N.tar.gz n1`.
#[test]
#[ignore = "it writes data into the folder TENURE_DATA"]
fn the_present_format_is_written() {
    let folder = PathBuf::from(std::env::var_os("TENURE_DATA").expect("TENURE_DATA names a folder"));
    let cluster = &TestCluster::with(|settings| {
        settings.nodes = 1;
        settings.folder = Some(folder.clone());
        settings.demo_actors = true;
        settings.flags = vec!["--snapshot-every=100".into()];
    });
    for line in CONTENT.lines() {
        let words: Vec<&str> = line.split('|').map(str::trim).collect();
        let mut command = command(&words, &folder);
        command.env("TRACEPARENT", format!("00-{:032x}-{:016x}-01", 1, 2)).env("TRACESTATE", "vendor=1");
        let ran = command.env("TENURE_NODES", cluster.processes.https().join(",")).output();
        let ran = ran.expect("the binary is there");
        assert!(ran.status.success(), "{line}: {}", String::from_utf8_lossy(&ran.stderr));
    }
    let vault = json!({ "create": "vault", "container": true, "access": ["digest:ada:aGFzaA==:cdrwa"] });
    let door = json!({ "create": "door", "access": ["sasl:ada:r", "x509:CN=ada:w"] });
    let steps = json!({ "admin": true, "steps": [vault, { "create": "vault/n-", "numbered": true }, door] });
    let _: Value = cluster.wait(cluster.client.post("/v1/tree", &steps)).expect("the tree is new");
    cluster.until("the schedule has skipped a run", || !cluster.problems(&ProblemCode::ScheduleSkips).is_empty());
    let written = cluster.answer(0).applied;
    cluster.until("a snapshot has all of this", || {
        cluster.put("filler", "").is_ok() && cluster.answer(0).snapshot >= written
    });
}

/// The commands that write the data, with their arguments.
const CONTENT: &str = "\
kv | put | app/colour | blue
kv | put | app/gone | soon
kv | del | app/gone
counter | add | visits | 5
queue | push | jobs | a
queue | push | jobs | b
once | import | -- | true
submit | tenure.echo | \"hello\" | --keep | 720h | --wait
submit | tenure.unknown | --queue
submit | tenure.purged | --queue | --keep | 720h
task | purge | --kind | tenure.purged
quota | 300MiB
limit | set | ceph | --at-once | 5
submit | tenure.unknown | --queue | --in | 720h | --limit | ceph
schedule | add | nightly | --cron | 0 2 * * * | -- | true
schedule | pause | nightly
actor | call | demo.account | ada | {\"deposit\":2} | --once | first | --keep | 720h
actor | send | demo.account | ada | {\"withdraw\":9}
actor | call | demo.account | ada | {\"deposit\":3}
schedule | add | stuck | --every | 1s | --needs | gpu=yes | -- | true";

/// Checks what every data folder in `tests/data` holds.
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
        let folder = unpacked(name);
        let cluster = TestCluster::with(|settings| {
            settings.nodes = 1;
            settings.folder = Some(folder.path().to_owned());
        });
        Self { cluster, folder }
    }
}

/// Returns a temporary folder with the content of a file of `tests/data`.
fn unpacked(name: &str) -> TempDir {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let packed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data").join(name);
    let unpacked = Command::new("tar").arg("-xzf").arg(packed).arg("-C").arg(folder.path()).status();
    assert!(unpacked.expect("there is `tar`").success());
    folder
}
