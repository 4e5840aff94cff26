//! Tests of waits side by side, races, queued signals, the retries of a step, and remedies.

use super::*;

impl Workflow {
    async fn explanation(&self) -> String {
        self.get("/explain").await["reasons"].to_string()
    }

    /// Runs a step again, or previews that. Returns the warning.
    async fn rerun(&self, step: &str, is_preview: bool) -> Option<String> {
        let body = json!({ "step": step, "rerun": true, "preview": is_preview });
        let resumed = self.fixture.post(&format!("/v1/tasks/{}/resume", self.task), body).await.unwrap();
        resumed["warning"].as_str().map(str::to_owned)
    }
}

#[tokio::test]
async fn any_of_several_waits_wakes_the_task_and_an_only_child_comes_with_its_step() {
    let mut flow = Workflow::start().await;
    let child = json!({ "name": "pack", "total": 1, "first": 1, "tasks": [{ "kind": "resize" }] });
    flow.step("wait", json!({ "name": "approval", "for": "signal" })).await.unwrap();
    flow.step("children", child).await.unwrap();
    flow.report("suspend", json!({ "name": "approval", "also": ["pack"] })).await.unwrap();
    assert_eq!(flow.get("").await["also_waits_for"], json!(["pack"]));
    assert!(flow.explanation().await.contains("also waits for `pack`"));

    flow.fixture.toy.finish(flow.fixture.toy.session(), flow.task.next(), Outcome::done("box"));
    flow.wake().await;
    let steps = flow.get("/steps").await["steps"].clone();
    assert_eq!(column(&steps, "state"), json!(["pending", "done"]));
    assert_eq!(fields(&steps[1]["children"]["only"], &["number", "output"]), json!([1, "box"]));
}

#[tokio::test]
async fn queued_signals_are_taken_in_order_and_each_once() {
    let mut flow = Workflow::start().await;
    let first = |name: &str| json!({ "name": name, "for": "signal", "of": ["checkout", "item"] });
    flow.step("wait", first("a")).await.unwrap();
    flow.suspend("a").await.unwrap();
    let why = flow.explanation().await;
    assert!(why.contains("first of `checkout`, `item`") && !why.contains(" a VALUE"), "{why}");

    let tea = json!({ "value": "tea", "id": "1" });
    for signal in [tea.clone(), tea, json!({ "value": { "cups": 2 } })] {
        flow.send("signals/item/queue", signal).await.unwrap();
    }
    flow.send("signals/checkout", json!({ "value": true })).await.unwrap();
    assert_eq!(flow.get("").await["queued_signals"], 1);
    flow.wake().await;
    for (name, won) in [("a", ["item", "tea"]), ("b", ["item", r#"{"cups":2}"#]), ("c", ["checkout", "true"])] {
        assert_eq!(fields(&flow.step("wait", first(name)).await.unwrap(), &["winner", "output"]), json!(won));
    }
}

#[tokio::test]
async fn a_withdrawn_wait_leaves_its_signal_to_the_next_one() {
    let flow = Workflow::start().await;
    let wait = |name: &str| json!({ "name": name, "for": "signal", "of": ["item"] });
    assert_eq!(flow.step("wait", wait("old")).await.unwrap()["can_withdraw"], true);
    flow.send("signals/item/queue", json!({ "value": "tea" })).await.unwrap();
    assert_eq!(flow.get("/steps").await["steps"][0]["is_unreceived"], true);
    assert_eq!(flow.step("withdraw", json!({ "name": "old" })).await.unwrap()["is_reached"], false);
    assert_eq!(flow.step("wait", wait("new")).await.unwrap()["output"], "tea");
    let missing = flow.step("withdraw", json!({ "name": "other" })).await.unwrap_err();
    assert!(missing.message.contains("has no step `other`"), "{missing:?}");
}

#[tokio::test]
async fn a_step_rests_between_its_tries() {
    let mut flow = Workflow::start().await;
    for _ in 0..2 {
        let failed = json!({ "name": "mail", "tries": 1, "error": "busy", "pause_ms": 1_000 });
        let step = flow.step("retry", failed).await.unwrap();
        assert_eq!(fields(&step, &["tries", "last_error", "is_resting"]), json!([1, "busy", true]));
    }
    flow.suspend("mail").await.unwrap();
    assert!(flow.explanation().await.contains("try 1 of its step `mail` has failed: busy"));
    flow.fixture.toy.pass(Duration::from_secs(1));
    flow.wake().await;
    let stored = flow.step("store", json!({ "name": "mail", "effects": [{ "delete": "a" }] })).await.unwrap();
    assert_eq!(fields(&stored, &["is_resting", "written"]), json!([null, ["af63dc4c8601ec8c"]]));
}

#[tokio::test]
async fn each_remedy_ends_a_pause() {
    let mut flow = Workflow::start().await;
    assert_eq!(flow.polled.get("was_paused"), None);
    for (remedy, path, field, expected) in [
        (json!({}), "", "/state", json!("pending")),
        (json!({ "step": "a", "value": "Nw==", "encoding": "base64" }), "/steps", "/steps/0/output", json!("7")),
        (json!({ "step": "a", "rerun": true }), "/steps", "/steps/0/state", json!("pending")),
        (json!({ "input": "8" }), "/input", "/input", json!("8")),
        (json!({ "restart": true }), "", "/restarts", json!(1)),
    ] {
        flow.report("suspend", json!({ "name": "a", "pause": "too large", "needs_resume": true })).await.unwrap();
        assert_eq!(flow.get("").await["pause"]["needs_resume"], true);
        flow.send("resume", remedy).await.unwrap();
        assert_eq!(flow.get(path).await.pointer(field), Some(&expected));
        flow.wake().await;
        assert_eq!(flow.polled["was_paused"], true);
    }
    flow.report("suspend", json!({ "name": "a", "pause": "too large" })).await.unwrap();
    flow.send("resume", json!({ "result": "9" })).await.unwrap();
    assert!(flow.get("").await.to_string().contains("done: a client gave its result"));
}

#[tokio::test]
async fn the_rerun_of_a_wait_in_front_of_finished_steps_is_accepted_with_a_warning() {
    let flow = Workflow::start().await;
    let wait = |name: &str| json!({ "name": name, "for": "signal", "of": ["item"] });
    for item in ["tea", "milk"] {
        flow.send("signals/item/queue", json!({ "value": item })).await.unwrap();
    }
    flow.step("wait", wait("first")).await.unwrap();
    flow.step("store", json!({ "name": "handle" })).await.unwrap();
    flow.step("wait", wait("second")).await.unwrap();
    flow.report("suspend", json!({ "name": "handle", "pause": "renamed" })).await.unwrap();
    assert_eq!(flow.rerun("second", true).await, None);
    let warning = flow.rerun("first", true).await.unwrap();
    assert!(warning.contains("such as `handle`, do not run again"), "{warning}");
    assert_eq!(flow.get("/steps?name=first").await["steps"][0]["state"], "done");
    assert_eq!(flow.rerun("first", false).await, Some(warning));
    assert_eq!(flow.get("/steps?name=first").await["steps"][0]["state"], "pending");
}

#[tokio::test]
async fn a_rerun_warns_of_the_undo_task_that_the_step_keeps() {
    let flow = Workflow::start().await;
    let undo = json!({ "kind": "refund" });
    flow.step("undo", json!({ "name": "charge", "task": undo })).await.unwrap();
    for name in ["charge", "quote"] {
        flow.step("store", json!({ "name": name })).await.unwrap();
    }
    let child = json!({ "name": "pack", "total": 1, "first": 1, "tasks": [{ "kind": "resize" }], "undo": undo });
    flow.step("children", child).await.unwrap();
    flow.fixture.toy.finish(flow.fixture.toy.session(), flow.task.next(), Outcome::done("box"));
    assert_eq!(flow.rerun("charge", true).await, None, "the task is not paused");
    flow.report("suspend", json!({ "name": "pack", "pause": "unreadable" })).await.unwrap();
    assert_eq!(flow.rerun("quote", true).await, None);
    for (name, difference) in [("charge", "keeps its idempotency key"), ("pack", "gets a new idempotency key")] {
        let warning = flow.rerun(name, true).await.unwrap();
        assert!(warning.contains("keeps the undo task") && warning.contains(difference), "{warning}");
    }
}

#[tokio::test]
async fn the_queued_signals_of_a_dead_task_are_reported_until_its_replay() {
    let flow = Workflow::start().await;
    let problems = async || flow.fixture.get("/v1/problems").await["problems"].to_string();
    flow.send("signals/item/queue", json!({ "value": "tea" })).await.unwrap();
    assert!(!problems().await.contains("undelivered-signals"));
    flow.report("fail", json!({ "message": "no mail", "retry": false })).await.unwrap();
    let (found, why) = (problems().await, flow.explanation().await);
    let cure = format!("`tenure task replay {}`", flow.task);
    assert!(found.contains("failed with queued signals, such as `item`") && found.contains(&cure), "{found}");
    assert!(why.contains("1 queued signal that only its replay can receive") && why.contains(&cure), "{why}");

    flow.replay(json!({ "tasks": [flow.task.to_string()] })).await.unwrap();
    assert!(!problems().await.contains("undelivered-signals") && !flow.explanation().await.contains("queued signal"));
}

#[tokio::test]
async fn an_unreadable_signal_is_replaced() {
    let mut flow = Workflow::start().await;
    let wait = json!({ "name": "count", "for": "signal" });
    flow.signal("count", "seven").await.unwrap();
    flow.step("wait", wait.clone()).await.unwrap();
    flow.report("suspend", json!({ "name": "count", "pause": "no number" })).await.unwrap();
    flow.signal("count", "7").await.unwrap();
    flow.wake().await;
    assert_eq!(flow.step("wait", wait).await.unwrap()["output"], "7");
}
