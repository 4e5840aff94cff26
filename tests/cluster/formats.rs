//! Data of earlier releases. Every later release must open it whole.
//!
//! `tests/data` has one data folder of a single voter for each format since 6. `docs/operating/upgrade.md` names the releases.
//! `tests/data/write.py` writes the present format.

use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

use api::client::Request;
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

#[test]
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
fn a_backup_of_format_13_is_restored_whole() {
    let (stored, folder) = (unpacked("format-13.tar.gz"), tempfile::tempdir().expect("a temporary folder"));
    let mut restore = command(&["backup", "restore", "saved.backup", "--data"], stored.path());
    restore.arg(folder.path().join("n1")).current_dir(stored.path());
    let restored = restore.output().expect("the binary is there");
    assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    let Opened { cluster, .. } = &Opened::over(folder);
    check_format_11(cluster);
    for part in Part::both(cluster) {
        part.shows(&part.task("pay"), json!({ "/is_held": true }));
        part.check_state();
        part.finish_undo(1);
    }
}

/// One copy of the content since format 13. The names of its job, schedule, counter and kinds begin with `name`.
struct Part<'a> {
    cluster: &'a TestCluster,
    name: &'static str,
}

impl<'a> Part<'a> {
    /// Returns the copy in the snapshot, and the one in the log after it.
    fn both(cluster: &'a TestCluster) -> [Self; 2] {
        ["snapshot", "log"].map(|name| Self { cluster, name })
    }

    /// Checks the history and the large output, which a backup lacks.
    fn check_files(&self) {
        self.shows(&format!("/v1/tasks:history?kind={}.expired", self.name), json!({ "/tasks/0/state": "done" }));
        self.shows(&format!("/v1/tasks:history?job={}", self.name), json!({ "/tasks/0/message": "no light" }));
        self.shows(&format!("/v1/tasks:history?schedule={}", self.name), json!({ "/tasks/0/message": "no space" }));
        let request = Request::get(format!("{}/stdout", self.task("large")));
        let output = self.cluster.wait(self.cluster.client.send(request)).expect("the file is there");
        assert_eq!(output.body.len(), 800_000);
    }

    /// Checks the replicated state, and finishes its half-done work.
    fn check_state(&self) {
        self.check_tasks();
        self.check_schedule();
        self.check_replayed_run();
        self.finish_job();
        self.finish_sleeper();
        self.finish_parent();
    }

    fn check_tasks(&self) {
        let train = self.task("train");
        self.shows(&train, json!({ "/options/backoff_max_ms": 7000, "/options/jitter": "full" }));
        self.shows(&train, json!({ "/options/survive_outage_ms": 90_000 }));
        self.shows(&train, json!({ "/options/resources": { "cpus": 2, "gpus": 1, "licence": 3 } }));
        self.shows(&format!("{train}/input"), json!({ "/headers/request": "7f3a" }));
        self.shows(&self.task("warned"), json!({ "/warning": "cut short", "/options/retries": 7 }));
        self.shows(&self.task("paused"), json!({ "/pause/step": "count", "/pause/why": "not a number" }));
        // This wait ends on a date, so its state depends on the day of the test.
        self.shows(&self.step("dated", "answer"), json!({ "/steps/0/kind": "signal" }));
    }

    fn check_schedule(&self) {
        let hook = self.complete("mail");
        let schedule = format!("/v1/schedules/{}", self.name);
        self.shows(&schedule, json!({ "/failures_in_a_row": 1, "/last_hook": hook["id"] }));
        self.shows(&schedule, json!({ "/on_failure/kind": hook["kind"] }));
    }

    fn check_replayed_run(&self) {
        let explained = self.cluster.client.get::<Value>(format!("{}/explain", self.task("audit")));
        let reasons = self.cluster.wait(explained).expect("it is there")["reasons"].to_string();
        assert!(reasons.contains(&format!("keeps `{}.audit/schedule`", self.name)), "{reasons}");
    }

    fn finish_job(&self) {
        let job = format!("/v1/jobs/{}", self.name);
        self.shows(&job, json!({ "/state": "running", "/done": 1, "/failed": 1, "/waiting": 1 }));
        self.shows(&job, json!({ "/signature": "v1", "/max_running": 1, "/max_failures": 2 }));
        self.shows(&format!("{job}/tasks"), json!({ "/tasks/0/output": "drawn", "/tasks/2/line_text": "c" }));
        self.complete("frame-c");
        let hook = self.complete("alert");
        self.shows(&job, json!({ "/state": "failed", "/done": 2, "/last_hook": hook["id"] }));
    }

    fn finish_sleeper(&self) {
        let order = self.task("order");
        self.shows(&order, json!({ "/state": "pending", "/waits_for/name": "grace" }));
        self.shows(&self.step("order", "charge"), json!({ "/steps/0/output": "paid", "/steps/0/has_undo": true }));
        self.shows(&self.step("order", "coupon"), json!({ "/steps/0/error": "expired" }));
        self.shows(&format!("/v1/counters/{}", self.name), json!({ "/value": 19 }));
        self.post(&format!("{order}/steps/skip"), &json!({ "name": "grace" }));
        let (worker, attempt) = self.fetch("order");
        let wait = json!({ "fence": attempt["fence"], "name": "approval", "for": "signal" });
        assert_eq!(self.post(&format!("{order}/steps/wait"), &wait)["step"]["output"], "yes");
        self.report(&worker, &attempt);
        self.shows(&order, json!({ "/state": "done", "/attempts": 2 }));
    }

    fn finish_parent(&self) {
        let parent = self.task("parent");
        self.shows(&parent, json!({ "/waits_for/name": "pack" }));
        self.shows(&self.step("parent", "pack"), json!({ "/steps/0/children/done": 1, "/steps/0/has_undo": true }));
        self.complete("cups");
        self.complete("parent");
        self.shows(&parent, json!({ "/state": "done" }));
    }

    /// Runs the two undo tasks that follow a failed one. `held` is 1 if each waits for an operator, and otherwise 0.
    fn finish_undo(&self, held: u64) {
        let complete = |kind: &str| {
            let released = self.post("/v1/held-tasks:release", &json!({ "kind": format!("{}.{kind}", self.name) }));
            assert_eq!(released["count"], held, "{kind}");
            self.complete(kind)
        };
        self.shows(&self.task("trip"), json!({ "/state": "failed", "/is_closing": true }));
        self.shows(&self.step("trip", "car"), json!({ "/steps/0/has_failed_undo": true }));
        assert_eq!(complete("hotel")["undoes_step"], true);
        let undo = complete("flight");
        self.shows(&self.step("trip", "flight"), json!({ "/steps/0/undone_by": undo["id"] }));
    }

    /// Returns the path of a task. The key with its name has its id.
    fn task(&self, name: &str) -> String {
        format!("/v1/tasks/{}", self.cluster.get(&format!("{}.{name}", self.name)).expect("the key is there"))
    }

    /// Returns the path of a step.
    fn step(&self, task: &str, name: &str) -> String {
        format!("{}/steps?name={name}", self.task(task))
    }

    /// Checks values in an answer. The keys of `expected` are JSON pointers.
    #[track_caller]
    fn shows(&self, path: &str, expected: Value) {
        let answer: Value = self.cluster.wait(self.cluster.client.get(path)).expect("it is there");
        let Value::Object(expected) = expected else { panic!("an object is expected") };
        for (pointer, value) in expected {
            assert_eq!(answer.pointer(&pointer), Some(&value), "{pointer} of {path}: {answer}");
        }
    }

    /// Completes the next attempt of a kind, and returns it.
    fn complete(&self, kind: &str) -> Value {
        let (worker, attempt) = self.fetch(kind);
        self.report(&worker, &attempt);
        attempt
    }

    /// Registers a worker for a kind. Returns its path and its first attempt.
    fn fetch(&self, kind: &str) -> (String, Value) {
        let kind = format!("{}.{kind}", self.name);
        let registered = self.post("/v1/workers", &json!({ "kinds": [kind], "ttl_ms": 60_000 }));
        let worker = format!("/v1/workers/{}", registered["worker"].as_str().expect("it is a text"));
        let mut attempt = Value::Null;
        self.cluster.until(&format!("{kind} has an attempt"), || {
            attempt = self.post(&format!("{worker}/poll"), &json!({ "wait_ms": 200 }))["tasks"][0].clone();
            !attempt.is_null()
        });
        (worker, attempt)
    }

    fn report(&self, worker: &str, attempt: &Value) {
        self.post(&format!("{worker}/complete"), &json!({ "attempt": attempt["attempt"], "fence": attempt["fence"] }));
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        self.cluster.wait(self.cluster.client.post(path, body)).expect("it is accepted")
    }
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
    let days = ["2026-12-27T", "2026-12-28T", "2027-01-01T"];
    // A clock that is behind the data moves its dates back. The number is the beginning of the last of these days.
    let is_behind = UNIX_EPOCH.elapsed().is_ok_and(|now| now.as_secs() < 1_798_761_600);
    assert!(is_behind || days.iter().any(|day| written.starts_with(day)), "{written}");
}

/// Checks what the data folders since format 8 hold.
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
        Self::over(unpacked(name))
    }

    /// Starts a node over the data folder `n1` in this folder.
    fn over(folder: TempDir) -> Self {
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
