//! Checks of the content that is new in format 15.

use serde_json::json;
use tenure_api::client::Request;

use super::part::Part;
use crate::support::TestCluster;

/// Checks the tasks that only the files of the archive have. They exist once, with names that begin with `archived`.
pub(super) fn check_archive(cluster: &TestCluster) {
    let part = Part { cluster, name: "archived" };
    let order = part.value("order");
    assert!(part.get("/v1/status")["archive"]["tasks"].as_u64() >= Some(3));
    part.shows(&part.task("order"), json!({ "/state": "done", "/output": "shipped" }));
    part.shows(&part.step("order", "charge"), json!({ "/steps/0/output": "paid" }));
    part.shows(&part.step("order", "pack"), json!({ "/steps/0/children/done": 1 }));
    part.shows(&part.task("parcel"), json!({ "/state": "done", "/output": "packed" }));
    part.shows(&part.task("dropped"), json!({ "/state": "cancelled" }));
    part.shows("/v1/tasks?kind=archived.order", json!({ "/tasks/0/id": order }));
    part.shows("/v1/tasks?kind=archived.secret", json!({ "/tasks": [] }));
    let repeated = json!({ "kind": "archived.order", "once_key": "archived-order", "queue": true });
    assert_eq!(part.post("/v1/tasks", &repeated)["id"], order);
}

/// Checks the sent and the returned files, which a backup lacks.
pub(super) fn check_files(part: &Part<'_>) {
    assert!(download(part, format!("{}/files", part.task("returned"))).contains("RETURNED"));
    let run = part.post(&format!("/v1/schedules/{}.script/run", part.name), &json!({}));
    let task = format!("/v1/tasks/{}", run["id"].as_str().expect("it is a text"));
    part.cluster.until("the run is done", || part.get(&task)["state"] == "done");
    assert_eq!(download(part, format!("{task}/stdout")), part.name);
}

/// Checks the replicated state, and finishes its half-done work.
pub(super) fn check_state(part: &Part<'_>) {
    part.shows(&part.task("slow"), json!({ "/state": "failed", "/failure": "timed-out" }));
    part.shows(&part.task("signed"), json!({ "/submitter": "ada" }));
    part.shows(&format!("/v1/schedules/{}.script", part.name), json!({ "/app": "shop" }));
    check_quota(part);
    finish_jobs(part);
    finish_branches(part);
    finish_signals(part);
    finish_undo(part);
}

/// The upload of a schedule counts towards the quota of its prefix.
fn check_quota(part: &Part<'_>) {
    let place = usize::from(part.name == "snapshot");
    assert!(part.get("/v1/quota")["prefixes"][place]["taken_bytes"].as_u64() > Some(UPLOAD_BYTES));
}

fn finish_jobs(part: &Part<'_>) {
    let name = |job: &str| format!("{}.{job}", part.name);
    let path = |job: &str| format!("/v1/jobs/{}", name(job));
    part.shows(&path("stranded"), json!({ "/state": "failed", "/failed_dependency": name("abandoned") }));
    part.shows(&path("second"), json!({ "/waits_for": [name("first")], "/submitter": "ada" }));
    part.complete("first");
    part.complete("second");
    part.shows(&path("second"), json!({ "/state": "done" }));
}

/// The order in which the steps have ended differs from the order of their names and of their starts.
fn finish_branches(part: &Part<'_>) {
    part.post(&format!("{}/signals/last", part.task("branches")), &json!({ "value": "go" }));
    for (name, order) in [("version", 1), ("right", 2), ("left", 3), ("last", 4)] {
        part.shows(&part.step("branches", name), json!({ "/steps/0/end_order": order }));
    }
    part.complete("branches");
}

/// A task that a signal has started passes the signals that it has not taken on to a new task.
fn finish_signals(part: &Part<'_>) {
    let kind = format!("{}.cart", part.name);
    let task = json!({ "kind": kind, "once_key": kind, "queue": true });
    let repeated = part.post("/v1/signals", &json!({ "task": task, "name": "item", "id": "tea", "value": "tea" }));
    assert_eq!(repeated["task"], part.value("cart"));
    part.shows(&part.task("cart"), json!({ "/queued_signals": 2 }));
    assert_eq!(part.complete("cart")["id"], repeated["task"]);
    assert_ne!(part.complete("cart")["id"], repeated["task"]);
}

fn finish_undo(part: &Part<'_>) {
    // A restore holds the undo task back.
    part.post("/v1/held-tasks:release", &json!({ "kind": format!("{}.unbook", part.name) }));
    assert_eq!(part.complete("unbook")["undoes"], json!({ "task": part.value("tour"), "step": "seat" }));
}

/// Returns the body of a response as text.
pub(super) fn download(part: &Part<'_>, path: String) -> String {
    let response = part.cluster.wait(part.cluster.client.send(Request::get(path))).expect("the file is there");
    String::from_utf8_lossy(&response.body).into_owned()
}

/// The size of the largest file in the upload of the schedule.
const UPLOAD_BYTES: u64 = 1 << 20;
