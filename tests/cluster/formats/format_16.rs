//! Checks of the content that is new in format 16.

use std::path::Path;

use axum::http::{Method, StatusCode};
use serde_json::{Value, json};
use tenure_api::client::Request;
use tenure_api::diagnostic::{Code, Diagnostic};

use super::format_15::download;
use super::part::Part;
use crate::support::TestCluster;

/// Checks the content that exists once: the results of a prefix with a quota, and the floor of the idempotency keys.
pub(super) fn check_cluster(cluster: &TestCluster) {
    let team = Part { cluster, name: "team" };
    team.shows("/v1/quota", json!({ "/prefixes/2/prefix": "team.", "/prefixes/2/quota_bytes": 1 << 20 }));
    team.shows(&team.task("archived"), json!({ "/output": "archived" }));
    team.shows(&team.task("needed"), json!({ "/output": "needed" }));
    team.complete("follower");

    let part = Part { cluster, name: "snapshot" };
    let late = Request::new(Method::PUT, "/v1/kv/late").header("idempotency-since", &part.value("since"));
    assert_eq!(send_with_key(&part, "late", late).expect_err("a key was forgotten").code, Code::Compacted);
}

/// Checks the modification times of sent files, which a backup lacks.
pub(super) fn check_files(part: &Part<'_>) {
    let run = part.post(&format!("/v1/schedules/{}.times/run", part.name), &json!({}));
    let task = format!("/v1/tasks/{}", run["id"].as_str().expect("it is a text"));
    part.cluster.until("the run is done", || part.get(&task)["state"] == "done");
    assert_eq!(download(part, format!("{task}/stdout")), "86400\n172800\n");
}

/// Checks the repeated claims of a lock. A restore does not keep their sessions.
pub(super) fn check_claims(part: &Part<'_>) {
    let lock = format!("/v1/locks/{}.gate", part.name);
    let claim = |name: &str, body: Value| send_with_key(part, name, Request::post(lock.clone()).json(&body));
    let holder = part.value("holder");
    assert_eq!(claim("claim", json!({ "session": holder })).expect("it holds the lock"), StatusCode::CREATED);
    let end = Request::new(Method::DELETE, format!("/v1/sessions/{holder}"));
    part.cluster.wait(part.cluster.client.send(end)).expect("the session is there");
    let withdrawn = claim("withdrawn", json!({ "session": part.value("rival"), "wait_ms": 1 }));
    assert_eq!(withdrawn.expect_err("it was withdrawn").code, Code::Held);
    part.shows(&lock, json!({ "/holders": [], "/waiting": 0 }));
}

/// Checks the replicated state, and finishes its half-done work.
pub(super) fn check_state(part: &Part<'_>) {
    part.shows(&part.task("excused"), json!({ "/budget/worker_deaths": 0, "/history/1/cause": "not-held" }));
    part.shows(&format!("/v1/schedules/{}.times", part.name), json!({ "/send": ["note.txt", "pages"] }));
    check_repeated_writes(part);
    finish_withdrawn_wait(part);
    finish_unreceived_signal(part);
    finish_won_race(part);
    finish_former_children(part);
}

/// Checks that a repeated write gets its first response, and has no effect.
fn check_repeated_writes(part: &Part<'_>) {
    let key = format!("{}.draft", part.name);
    let request = |method: Method| Request::new(method, format!("/v1/kv/{key}"));
    let refusal = send_with_key(part, "missing", request(Method::DELETE)).expect_err("the key did not exist");
    assert_eq!(refusal.code, Code::NotFound);
    let created = send_with_key(part, "create", request(Method::PUT).bytes("1"));
    assert_eq!(created.expect("it was accepted"), StatusCode::CREATED);
    send_with_key(part, "delete", request(Method::DELETE)).expect("it was accepted");
    let transaction = Request::post("/v1/txn").json(&json!({ "then": [{ "put": key, "value": "2" }] }));
    send_with_key(part, "transact", transaction).expect("it was accepted");
    assert_eq!(part.value("draft"), "final");

    // A token with a prefix has used this idempotency key, so a client without a prefix can use it for another write.
    let scoped = Request::new(Method::PUT, format!("/v1/kv/{}.scoped", part.name)).bytes("2");
    assert_eq!(send_with_key(part, "scoped", scoped).expect("it is a new write"), StatusCode::OK);
}

/// The returned signal is the first in its queue, and the end number of the withdrawn wait is not used again.
fn finish_withdrawn_wait(part: &Part<'_>) {
    let task = part.task("shelf");
    part.shows(&task, json!({ "/queued_signals": 2 }));
    part.shows(&part.step("shelf", "first"), json!({ "/steps/0/is_reached": false }));
    part.post(&format!("{task}/signals/close"), &json!({ "value": "go" }));
    let (worker, attempt) = part.fetch("shelf");
    let wait = json!({ "fence": attempt["fence"], "name": "first", "for": "signal", "of": ["item"] });
    let changed = part.post(&format!("{task}/steps/wait"), &wait);
    assert_eq!(changed["step"]["output"], "tea");
    assert_eq!(changed["step"]["end_order"], 3);
    part.report(&worker, &attempt);
}

/// A signal that no attempt has seen returns to its queue, although the code has not cancelled its wait.
fn finish_unreceived_signal(part: &Part<'_>) {
    let (task, (worker, attempt)) = (part.task("letter"), part.fetch("letter"));
    part.shows(&part.step("letter", "first"), json!({ "/steps/0/output": "one", "/steps/0/is_unreceived": true }));
    part.post(&format!("{task}/steps/withdraw"), &json!({ "fence": attempt["fence"], "name": "first" }));
    part.shows(&task, json!({ "/queued_signals": 1 }));
    part.report(&worker, &attempt);
}

/// The winner of a race has its loser, and a later attempt can add another one.
fn finish_won_race(part: &Part<'_>) {
    let task = part.task("auction");
    part.shows(&part.step("auction", "quote"), json!({ "/steps/0/losers": ["bid"], "/steps/0/is_open_race": true }));
    part.post(&format!("{task}/signals/bid"), &json!({ "value": "8" }));
    let (worker, attempt) = part.fetch("auction");
    let win = json!({ "fence": attempt["fence"], "name": "quote", "losers": ["limit"] });
    assert_eq!(part.post(&format!("{task}/steps/win"), &win)["step"]["losers"], json!(["bid", "limit"]));
    part.report(&worker, &attempt);
}

/// The children of a replay inherit the result of one former child, and the step of the other.
fn finish_former_children(part: &Part<'_>) {
    let path = |attempt: &Value| format!("/v1/tasks/{}/steps", attempt["id"].as_str().expect("it is a text"));
    let (worker, replay) = part.fetch("crate");
    let tasks = ["plates", "pot"].map(|kind| json!({ "kind": format!("{}.{kind}", part.name), "queue": true }));
    let children = json!({ "fence": replay["fence"], "name": "fill", "total": 2, "first": 1, "tasks": tasks });
    assert_eq!(part.post(&format!("{}/children", path(&replay)), &children)["step"]["children"]["done"], 1);
    let (pot_worker, pot) = part.fetch("pot");
    part.shows(&format!("{}?name=wrap", path(&pot)), json!({ "/steps/0/output": "wrapped" }));
    part.report(&pot_worker, &pot);
    part.report(&worker, &replay);
}

/// Checks that lost results are reported as lost, in the data directory `n1` of this directory.
pub(super) fn check_lost_results(folder: &Path) {
    // A voter that lacks a file of the archive becomes ready only after half a minute, but it serves reads before that.
    let cluster = TestCluster::unready(|settings| {
        settings.nodes = 1;
        settings.folder = Some(folder.to_owned());
    });
    cluster.until("the node responds", || cluster.status(0).is_some());
    let part = Part { cluster: &cluster, name: "archived" };
    part.shows(&part.task("intact"), json!({ "/output": "intact result" }));
    for (name, code) in [("damaged", Code::Compacted), ("missing", Code::Compacted), ("secret", Code::NotFound)] {
        let error = cluster.wait(cluster.client.get::<Value>(part.task(name))).expect_err("it has no result");
        assert_eq!(error.code, code, "{name}");
    }
}

/// Sends a write with the idempotency key of this name in the copy, and returns the status of the response.
fn send_with_key(part: &Part<'_>, name: &str, request: Request) -> Result<StatusCode, Diagnostic> {
    let request = request.header("idempotency-key", &format!("{}-{name}", part.name));
    part.cluster.wait(part.cluster.client.send(request)).map(|reply| reply.status)
}
