//! Checks of the content that is new in format 14.

use axum::http::Method;
use serde_json::{Value, json};
use tenure_api::client::Request;

use super::part::Part;

/// Checks the history and the log of a failed attempt, which a backup lacks.
pub(super) fn check_files(part: &Part<'_>) {
    let (name, family) = (part.name, part.value("family"));
    let by_key = format!("/v1/tasks:history?key={name}-family");
    part.shows(&by_key, json!({ "/tasks/0/id": family, "/tasks/0/has_children": true }));
    part.shows(&format!("/v1/tasks:history?parent={family}"), json!({ "/tasks/0/kind": format!("{name}.child") }));
    part.shows(&format!("/v1/tasks:history?kind={name}.secret"), json!({ "/tasks": [] }));
    let request = Request::get(format!("{}/logs", part.task("noisy")));
    let log = part.cluster.wait(part.cluster.client.send(request)).expect("the file is there");
    assert_eq!(String::from_utf8_lossy(&log.body), "why\n");
}

/// Checks the replicated state, and finishes its half-done work.
pub(super) fn check_state(part: &Part<'_>) {
    check_tasks(part);
    check_quota(part);
    check_actor(part);
    check_lineages(part);
    finish_replay(part);
    finish_hooks(part);
    finish_retired_keys(part);
    finish_limits(part);
    finish_job(part);
    finish_schedules(part);
    finish_race(part);
    finish_signals(part);
    finish_pauses(part);
}

fn check_tasks(part: &Part<'_>) {
    part.shows(&part.task("large"), json!({ "/summary": "head -c 800000 /dev/zero" }));
    part.shows(&part.task("infer"), json!({ "/state": "pending", "/budget/failures": 1 }));
    let hotel = part.get(&part.step("trip", "hotel"));
    part.shows(&path_of(&hotel["steps"][0]["undone_by"]), json!({ "/options/retries": 100 }));
    assert_eq!(part.get(&part.task("brief"))["kept_until"], Value::Null);
    // Without the erasure, this task would be unknown and would not count.
    assert_eq!(part.post("/v1/tasks:erase", &json!({ "tasks": [part.value("secret")] }))["count"], 1);
}

fn check_quota(part: &Part<'_>) {
    let place = usize::from(part.name == "snapshot");
    let quota = part.get("/v1/quota")["prefixes"][place].clone();
    assert_eq!(quota["prefix"], format!("{}.", part.name));
    assert_eq!(quota["quota_bytes"], 50_u64 << 20);
    assert_ne!(quota["taken_bytes"], 0);
}

fn check_actor(part: &Part<'_>) {
    let call = format!("/v1/actors/demo.account/{}/call", part.name);
    assert_eq!(part.post(&call, &json!({ "message": { "deposit": 1 }, "once": "first" }))["reply"], 1);
    let other = json!({ "message": "balance", "once": "first" });
    let refusal = part.cluster.wait(part.cluster.client.post::<Value>(call, &other)).expect_err("the key is taken");
    assert!(refusal.message.contains("deposit"), "{}", refusal.message);
}

fn check_lineages(part: &Part<'_>) {
    let replay =
        |name: &str| part.post("/v1/tasks:replay", &json!({ "tasks": [part.value(name)] }))["tasks"][0].clone();
    let expired = replay("export");
    assert_eq!(expired["fresh"], false);
    assert_eq!(expired["replay"], part.value("exported"));
    let after_erased = replay("sync");
    assert_eq!(after_erased["fresh"], false);
    assert_eq!(after_erased["replay"], part.complete("sync")["id"]);
}

fn finish_replay(part: &Part<'_>) {
    let (worker, attempt) = part.fetch("load");
    let replay = path_of(&attempt["id"]);
    part.shows(&part.task("load"), json!({ "/replay": attempt["id"] }));
    part.shows(&replay, json!({ "/first_key": format!("{}-load", part.name), "/tenant": "lab" }));
    part.shows(&replay, json!({ "/options/priority": 5, "/options/retries": 9 }));
    assert_eq!(attempt["headers"]["by"], "ada");
    let store = |name: &str| {
        let step = json!({ "fence": attempt["fence"], "name": name, "output": "new" });
        part.post(&format!("{replay}/steps/store"), &step)["step"]["output"].clone()
    };
    assert_eq!(store("read"), "old");
    assert_eq!(store("parse"), "new");
    part.report(&worker, &attempt);
}

fn finish_hooks(part: &Part<'_>) {
    part.shows(&path_of(&part.complete("siren")["id"]), json!({ "/hook_for": part.value("broken") }));
    let (worker, attempt) = part.fetch("fragile");
    let failure = json!({ "attempt": attempt["attempt"], "fence": attempt["fence"], "message": "no", "retry": false });
    part.post(&format!("{worker}/fail"), &failure);
    part.shows(&path_of(&part.complete("page")["id"]), json!({ "/hook_for": attempt["id"] }));
}

/// A task with a retired idempotency key must not get the keys of the steps that were undone.
fn finish_retired_keys(part: &Part<'_>) {
    let kind = format!("{}.booking", part.name);
    part.post("/v1/tasks", &json!({ "kind": kind, "once_key": kind, "queue": true }));
    assert_ne!(part.complete("booking")["step_key"], part.value("booking.key"));
    assert_ne!(part.complete("rebooking")["step_key"], part.value("rebooking.key"));
}

fn finish_limits(part: &Part<'_>) {
    part.complete("late");
    part.complete("early");
    let rate = format!("/v1/limits/{}.right", part.name);
    part.shows(&rate, json!({ "/started": 1, "/waiting": 2 }));
    let raise = Request::new(Method::PUT, rate).json(&json!({ "starts": 10 }));
    part.cluster.wait(part.cluster.client.send(raise)).expect("it is accepted");
    part.complete("collector");
    part.complete("behind");
}

fn finish_job(part: &Part<'_>) {
    let job = format!("/v1/jobs/{}.batch", part.name);
    part.shows(&job, json!({ "/is_paused": true, "/priority": 7, "/done": 1, "/waiting": 2 }));
    part.shows(&format!("{job}/tasks"), json!({ "/tasks/0/is_delivered": true }));
    part.post(&format!("{job}/settings"), &json!({ "set": { "is_paused": false } }));
    assert_eq!(part.complete("batch-b")["headers"]["by"], "ada");
    part.shows(&path_of(&part.complete("batch-c")["id"]), json!({ "/options/priority": 7 }));
    part.shows(&job, json!({ "/state": "done", "/done": 3 }));
}

fn finish_schedules(part: &Part<'_>) {
    let changed = format!("/v1/schedules/{}.poll", part.name);
    part.shows(&changed, json!({ "/cron": "0 3 29 2 *", "/options/priority": 4 }));
    part.shows(&format!("{}/steps", part.task("poll")), json!({ "/steps": [] }));
    let run = part.complete("poll");
    assert_eq!(run["restarts"], 1);
    assert_eq!(run["payload"], "2");
    assert_eq!(run["headers"]["round"], "two");

    let hook = part.complete("call");
    assert!(hook["payload"].to_string().contains("no worker"), "{hook}");
    part.shows(&format!("/v1/schedules/{}.orphan", part.name), json!({ "/last_hook": hook["id"] }));
}

fn finish_race(part: &Part<'_>) {
    let shop = part.task("shop");
    let step = |name: &str| part.step("shop", name);
    part.shows(&shop, json!({ "/waits_for/name": "pickup", "/also_waits_for": ["ship"], "/progress/text": "packed" }));
    part.shows(&step("card"), json!({ "/steps/0/error": "declined", "/steps/0/error_detail": "CardError" }));
    assert!(part.get(&step("note"))["steps"][0]["written"][0].is_string());
    part.shows(&step("ship"), json!({ "/steps/0/tries": 1, "/steps/0/last_error": "no van" }));
    part.shows(&step("ship"), json!({ "/steps/0/is_resting": true }));
    part.shows(&step("offer"), json!({ "/steps/0/winner": "accept", "/steps/0/output": "gladly" }));
    part.shows(&step("accept"), json!({ "/steps/0/taken_by": "offer" }));
    part.post(&format!("{shop}/signals/returned"), &json!({ "value": "broken" }));
    part.shows(&step("pickup"), json!({ "/steps/0/of": ["fetched", "returned"], "/steps/0/winner": "returned" }));
    part.complete("shop");
}

fn finish_signals(part: &Part<'_>) {
    let inbox = part.task("inbox");
    part.shows(&part.step("inbox", "first"), json!({ "/steps/0/output": "one" }));
    part.shows(&part.step("inbox", "open"), json!({ "/steps/0/output": "early", "/steps/0/is_reached": true }));
    // The task remembers the id of the signal that it has taken.
    part.post(&format!("{inbox}/signals/mail/queue"), &json!({ "id": "one", "value": "again" }));
    part.shows(&inbox, json!({ "/queued_signals": 1 }));
    part.post(&format!("{inbox}/steps/skip"), &json!({ "name": "close" }));
    let (worker, attempt) = part.fetch("inbox");
    let wait = json!({ "fence": attempt["fence"], "name": "second", "for": "signal", "of": ["mail"] });
    assert_eq!(part.post(&format!("{inbox}/steps/wait"), &wait)["step"]["output"], "two");
    part.report(&worker, &attempt);
}

fn finish_pauses(part: &Part<'_>) {
    part.shows(&part.task("mended"), json!({ "/state": "done", "/output": "enough", "/restarts": 1 }));

    let halted = part.task("halted");
    part.shows(&halted, json!({ "/pause/step": "count", "/pause/needs_resume": true }));
    part.post(&format!("{halted}/resume"), &json!({ "step": "count", "value": "3" }));
    part.shows(&part.step("halted", "count"), json!({ "/steps/0/output": "3" }));
    part.complete("halted");

    // Only an unread signal can be replaced.
    part.post(&format!("{}/signals/size", part.task("unread")), &json!({ "value": "9" }));
    part.shows(&part.step("unread", "size"), json!({ "/steps/0/output": "9" }));
    part.complete("unread");
}

/// Returns the path of the task with this id.
fn path_of(id: &Value) -> String {
    format!("/v1/tasks/{}", id.as_str().expect("it is a text"))
}
