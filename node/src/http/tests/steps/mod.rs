//! Tests of the routes with which a worker runs a task with steps.

mod events;
mod refusals;

use tenure_protocol::UnixTime;
use tenure_state::Suspension;

use super::two_teams::TwoTeams;
use super::*;

/// A task, and the worker that runs its attempts.
struct Workflow {
    fixture: Fixture,
    /// The path of the worker.
    worker: String,
    task: TaskId,
    /// The last attempt, as the worker got it.
    polled: Value,
}

impl Workflow {
    async fn start() -> Self {
        let fixture = fixture();
        let worker = fixture.register().await;
        let (task, _) = fixture.start().await;
        let mut workflow = Self { fixture, worker, task, polled: Value::Null };
        workflow.poll().await;
        workflow
    }

    /// Grants the next attempt, which the log refuses while the task sleeps, and fetches it.
    async fn wake(&mut self) {
        self.fixture.begin(self.task).await;
        self.poll().await;
    }

    async fn poll(&mut self) {
        let path = format!("{}/poll", self.worker);
        self.polled = self.fixture.post(&path, json!({ "wait_ms": 20_000 })).await.unwrap()["tasks"][0].clone();
    }

    /// Sends a request about a step, with the fence of the attempt. Returns the step.
    async fn step(&self, verb: &str, mut body: Value) -> Result<Value, Diagnostic> {
        body["fence"] = self.polled["fence"].clone();
        self.send(&format!("steps/{verb}"), body).await
    }

    /// Sends a request to a path below the task. Returns the step.
    async fn send(&self, path: &str, body: Value) -> Result<Value, Diagnostic> {
        Ok(self.fixture.post(&format!("/v1/tasks/{}/{path}", self.task), body).await?["step"].clone())
    }

    async fn signal(&self, name: &str, value: &str) -> Result<Value, Diagnostic> {
        self.send(&format!("signals/{}", client::escape(name)), json!({ "value": value })).await
    }

    /// Reports the end of the attempt. Returns the state of the task.
    async fn report(&self, verb: &str, mut body: Value) -> Result<Value, Diagnostic> {
        (body["attempt"], body["fence"]) = (self.polled["attempt"].clone(), self.polled["fence"].clone());
        Ok(self.fixture.post(&format!("{}/{verb}", self.worker), body).await?["state"].clone())
    }

    async fn suspend(&self, name: &str) -> Result<Value, Diagnostic> {
        self.report("suspend", json!({ "name": name })).await
    }

    async fn replay(&self, wanted: Value) -> Result<Value, Diagnostic> {
        self.fixture.post("/v1/tasks:replay", wanted).await
    }

    /// Reads the task, or a path below it.
    async fn get(&self, rest: &str) -> Value {
        self.fixture.get(&format!("/v1/tasks/{}{rest}", self.task)).await
    }

    /// Returns the task as a list shows it.
    async fn listed(&self) -> Value {
        self.fixture.get("/v1/tasks").await["tasks"][0].clone()
    }
}

/// Returns these fields of an object.
fn fields(object: &Value, names: &[&str]) -> Value {
    names.iter().map(|name| object[*name].clone()).collect()
}

/// Returns one field of each object in a list.
fn column(list: &Value, name: &str) -> Value {
    list.as_array().unwrap().iter().map(|object| object[name].clone()).collect()
}

#[tokio::test]
async fn the_first_outcome_of_a_step_stays_and_its_effects_count_once() {
    let flow = Workflow::start().await;
    assert_eq!(fields(&flow.polled, &["has_steps", "step_key"]), json!([false, flow.polled["once_key"]]));
    for output in ["paid", "paid again"] {
        let value = json!({ "name": "charge", "output": output, "effects": [{ "add": "paid" }], "took_ms": 1 });
        let stored = flow.step("store", value).await.unwrap();
        assert_eq!(fields(&stored, &["state", "output", "number", "took_ms"]), json!(["done", "paid", 1, 1]));
    }
    assert_eq!(flow.fixture.get("/v1/counters/paid").await["value"], 1);
    assert!(flow.fixture.get("/v1/quota").await["steps_bytes"].as_u64() > Some(0));
    flow.step("store", json!({ "name": "ask", "error": "no answer" })).await.unwrap();
    flow.step("store", json!({ "name": "bytes", "output": "/wA=", "output_encoding": "base64" })).await.unwrap();

    let all = flow.get("/steps").await;
    assert_eq!(column(&all["steps"], "name"), json!(["ask", "bytes", "charge"]));
    assert_eq!(fields(&all["steps"][0], &["kind", "state", "error"]), json!(["run", "failed", "no answer"]));
    assert_eq!(fields(&all["steps"][1], &["output", "output_encoding"]), json!(["/wA=", "base64"]));
    assert_eq!(column(&flow.get("/steps?after=ask").await["steps"], "name"), json!(["bytes", "charge"]));
    let brief = flow.get("/steps?name=charge&values=false").await;
    assert_eq!(fields(&brief["steps"][0], &["output", "output_bytes"]), json!([null, 4]));
    assert_eq!(flow.get("/steps?name=other").await["steps"], json!([]));
}

#[tokio::test]
async fn a_suspended_task_sleeps_until_its_signal_and_has_lost_nothing() {
    const NAME: &str = "a/b c?50%2F";
    let mut flow = Workflow::start().await;
    let checkpoint = json!({ "fence": flow.polled["fence"], "checkpoint": "row 64" });
    flow.fixture.post(&format!("{}/checkpoint", flow.worker), checkpoint).await.unwrap();
    let wait = json!({ "name": NAME, "for": "signal" });
    assert_eq!(flow.step("wait", wait.clone()).await.unwrap()["state"], "pending");
    for _ in 0..2 {
        assert_eq!(flow.suspend(NAME).await.unwrap(), "pending");
    }
    for task in [flow.get("").await, flow.listed().await] {
        assert_eq!(fields(&task, &["state", "step_count"]), json!(["pending", 1]));
        assert_eq!(fields(&task["waits_for"], &["name", "kind"]), json!([NAME, "signal"]));
        assert_eq!(column(&task["history"], "is_suspended"), json!([true]));
    }
    let late = flow.report("complete", json!({})).await.unwrap_err();
    assert!(late.code == Code::Fenced && late.message.contains("suspended"), "{late:?}");

    for _ in 0..2 {
        assert_eq!(fields(&flow.signal(NAME, "yes").await.unwrap(), &["name", "state"]), json!([NAME, "done"]));
    }
    assert_eq!(flow.signal(NAME, "no").await.unwrap_err().code, Code::Conflict);
    let first = json!({ "attempt": flow.polled["attempt"], "fence": flow.polled["fence"], "name": NAME });
    flow.wake().await;
    let repeated = flow.fixture.post(&format!("{}/suspend", flow.worker), first).await.unwrap();
    assert_eq!(repeated["state"], "assigned", "the report of the first attempt leaves the second one alone");
    assert_eq!(fields(&flow.polled, &["has_steps", "previous", "checkpoint"]), json!([true, null, "row 64"]));
    assert_eq!(flow.step("wait", wait).await.unwrap()["output"], "yes");
    assert_eq!(flow.report("complete", json!({})).await.unwrap(), "done");
    assert_eq!(column(&flow.get("").await["history"], "is_suspended"), json!([true, null, null]));
}

#[tokio::test]
async fn a_wait_ends_at_its_time_or_when_it_is_skipped() {
    let mut flow = Workflow::start().await;
    flow.fixture.toy.apply(&Command::Date(UnixTime(1_800_000_000_000)));
    let early = flow.send("steps/skip", json!({ "name": "early" })).await.unwrap();
    assert_eq!(fields(&early, &["state", "is_reached"]), json!(["elapsed", false]));
    let sleep = |name| json!({ "name": name, "for": "time", "until": "2027-02-01T01:00:00+01:00" });
    assert_eq!(flow.step("wait", sleep("early")).await.unwrap()["state"], "elapsed");

    assert_eq!(flow.step("wait", sleep("rest")).await.unwrap()["state"], "pending");
    flow.suspend("rest").await.unwrap();
    assert_eq!(flow.get("").await["waits_for"]["until"], "2027-02-01T00:00:00.000Z");
    assert!(flow.send("steps/skip", json!({ "name": "rest" })).await.unwrap()["ended_at"].is_string());
    flow.wake().await;

    flow.step("wait", json!({ "name": "approval", "for": "signal", "timeout_ms": 1_000 })).await.unwrap();
    flow.suspend("approval").await.unwrap();
    flow.fixture.toy.pass(Duration::from_secs(1));
    assert_eq!(flow.signal("approval", "yes").await.unwrap_err().code, Code::Conflict);
    flow.wake().await;
    assert_eq!(column(&flow.get("/steps").await["steps"], "state"), json!(["elapsed", "elapsed", "elapsed"]));
}

#[tokio::test]
async fn children_come_in_parts_and_their_job_has_their_outcomes() {
    let mut flow = Workflow::start().await;
    let none = json!({ "name": "none", "total": 0, "first": 1, "tasks": [] });
    assert_eq!(flow.step("children", none).await.unwrap()["state"], "done");
    let part = |first: u64, payload: u64| {
        let tasks = json!([{ "kind": "resize", "payload": payload, "headers": { "order": "7" } }]);
        json!({ "name": "a/b", "total": 2, "first": first, "tasks": tasks })
    };
    for first in [1, 1, 2] {
        assert_eq!(flow.step("children", part(first, first)).await.unwrap()["children"]["submitted"], first);
    }
    let changed = flow.step("children", part(1, 7)).await.unwrap_err();
    assert!(changed.code == Code::Conflict && changed.message.contains("child 1"), "{changed:?}");
    flow.suspend("a/b").await.unwrap();

    let children = flow.get("").await["waits_for"]["children"].clone();
    let job = client::escape(children["job"].as_str().unwrap());
    let path = format!("/v1/jobs/{job}/tasks?id={}", children["job_id"]);
    let page = flow.fixture.get(&path).await;
    assert_eq!(page["job"]["owner"], flow.task.to_string());
    let failure = Outcome::Failed { message: "no".into(), retry: false, output: "".into() };
    for (child, outcome) in page["tasks"].as_array().unwrap().iter().zip([Outcome::done("small"), failure]) {
        let child = tenure_api::parse::task(child["id"].as_str().unwrap()).unwrap();
        flow.fixture.toy.finish(flow.fixture.toy.session(), child, outcome);
    }
    flow.wake().await;
    let joined = flow.step("children", part(1, 1)).await.unwrap();
    assert_eq!(joined["state"], "done");
    assert_eq!(fields(&joined["children"], &["total", "pending", "done", "failed"]), json!([2, 0, 1, 1]));
    assert_eq!(column(&flow.fixture.get(&path).await["tasks"], "output"), json!(["small", ""]));
    let whole = flow.fixture.get(&format!("{path}&inputs")).await;
    assert_eq!(column(&whole["tasks"], "input"), json!(["1", "2"]));
    assert_eq!(whole["tasks"][0]["headers"], json!({ "order": "7" }));
    assert!(page["tasks"][0].get("headers").is_none(), "they are as private as the input");
    assert_eq!(flow.fixture.post(&format!("/v1/jobs/{job}/retry"), json!({})).await.unwrap_err().code, Code::Invalid);

    let child = page["tasks"][1]["id"].as_str().unwrap();
    assert_eq!(flow.fixture.get(&format!("/v1/tasks/{child}")).await["is_child"], true);
    let refused = flow.replay(json!({ "tasks": [child] })).await.unwrap_err();
    assert!(refused.message.contains("replay the parent"), "REPLAYED_CHILD: {refused:?}");
    flow.report("fail", json!({ "message": "a bug", "retry": false })).await.unwrap();
    let parent = flow.task.to_string();
    assert_eq!(column(&flow.fixture.get("/v1/tasks?dead=true").await["tasks"], "id"), json!([parent]));
    let both = flow.replay(json!({ "tasks": [child, parent] })).await.unwrap();
    // The child has passed to the replay, which continues it.
    assert_eq!(both["left_out"], json!([{ "id": child, "needs": both["tasks"][0]["replay"], "is_child": true }]));
    assert_eq!(column(&both["tasks"], "id"), json!([parent]));
}

#[tokio::test]
async fn the_undo_task_of_a_step_outlasts_a_retry_and_runs_at_the_end() {
    let mut flow = Workflow::start().await;
    for _ in 0..2 {
        let undo = json!({ "name": "charge", "task": { "kind": "refund", "payload": 42 } });
        assert_eq!(fields(&flow.step("undo", undo).await.unwrap(), &["state", "has_undo"]), json!(["pending", true]));
    }
    flow.report("fail", json!({ "message": "no network" })).await.unwrap();
    flow.fixture.toy.pass(Duration::from_secs(2));
    flow.wake().await;
    assert_eq!(flow.polled["previous"]["message"], "no network");
    assert_eq!(flow.get("/steps").await["steps"][0]["undone_by"], Value::Null);

    flow.report("fail", json!({ "message": "no stock", "retry": false })).await.unwrap();
    assert_eq!(fields(&flow.get("").await, &["state", "is_closing"]), json!(["failed", true]));
    let by = flow.get("/steps").await["steps"][0]["undone_by"].as_str().unwrap().to_owned();
    assert_eq!(flow.fixture.get(&format!("/v1/tasks/{by}/input")).await["input"], "42");

    let id = flow.task.to_string();
    let early = flow.replay(json!({ "tasks": [id] })).await.unwrap_err();
    assert!(early.message.contains("cannot be replayed until"), "REPLAYED_EARLY: {early:?}");
    let all = flow.replay(json!({ "all": true })).await.unwrap();
    assert_eq!(all["left_out"], json!([{ "id": id, "needs": id, "is_closing": true }]));
    let dropped = flow.fixture.post("/v1/tasks:drop", json!({ "tasks": [id] })).await.unwrap();
    assert_eq!(fields(&dropped, &["dropped", "closing"]), json!([0, 1]));

    flow.fixture.post(&format!("/v1/tasks/{by}/cancel"), json!({})).await.unwrap();
    assert_eq!(flow.get("/steps").await["steps"][0]["has_failed_undo"], true);
    let reasons = flow.get("/explain").await["reasons"].clone();
    assert_eq!(column(&reasons, "code"), json!(["failed", "failed"]));
    assert!(reasons[1]["text"].as_str().unwrap().contains(&format!("`charge` was cancelled: see {by}")), "{reasons}");
    assert_eq!(column(&flow.replay(json!({ "tasks": [by] })).await.unwrap()["tasks"], "id"), json!([by]));
}

#[tokio::test]
async fn a_task_is_not_replayed_without_a_closing_one_that_it_needs() {
    let mut flow = Workflow::start().await;
    for after in [json!([]), json!(["t1", "t2"])] {
        let task = json!({ "kind": flow.polled["kind"], "after": after, "queue": true });
        flow.fixture.post("/v1/tasks", task).await.unwrap();
    }
    flow.report("fail", json!({ "message": "a bug", "retry": false })).await.unwrap();
    flow.fixture.toy.pass(Duration::ZERO);
    flow.task = TaskId(2);
    flow.wake().await;
    flow.step("undo", json!({ "name": "charge", "task": { "kind": "refund" } })).await.unwrap();
    flow.report("fail", json!({ "message": "no stock", "retry": false })).await.unwrap();

    let both = flow.replay(json!({ "tasks": ["t1", "t2", "t3"] })).await.unwrap();
    assert_eq!(both["left_out"][1], json!({ "id": "t3", "needs": "t2" }));
}

#[tokio::test]
async fn a_failed_undo_is_explained_with_the_way_to_its_replay() {
    let mut flow = Workflow::start().await;
    let (task, by) = (flow.task, flow.task.next());
    flow.step("undo", json!({ "name": "charge", "task": { "kind": flow.polled["kind"] } })).await.unwrap();
    flow.report("fail", json!({ "message": "no stock", "retry": false })).await.unwrap();
    flow.task = by;
    flow.wake().await;
    assert_eq!(fields(&flow.polled, &["undoes_step", "has_steps"]), json!([true, false]));
    flow.report("fail", json!({ "message": "no bank", "retry": false })).await.unwrap();

    flow.task = task;
    let advice = async || flow.get("/explain").await["reasons"][1]["text"].as_str().unwrap().to_owned();
    for last in (by.0..by.0 + 20).map(TaskId) {
        assert!(advice().await.ends_with(&format!("`tenure task replay {last}`")));
        flow.replay(json!({ "tasks": [last.to_string()] })).await.unwrap();
        assert!(advice().await.ends_with(&format!("its replay {}", last.next())));
        flow.fixture.post(&format!("/v1/tasks/{}/cancel", last.next()), json!({})).await.unwrap();
    }
}

#[tokio::test]
async fn the_failed_undo_of_a_child_is_named_by_the_explanation_and_the_preview_of_its_parent() {
    let mut flow = Workflow::start().await;
    let (parent, child) = (flow.task, flow.task.next());
    let (by, task) = (child.next(), json!({ "kind": flow.polled["kind"] }));
    flow.step("children", json!({ "name": "pay", "total": 1, "first": 1, "tasks": [task] })).await.unwrap();
    flow.suspend("pay").await.unwrap();
    flow.task = child;
    flow.wake().await;
    flow.step("undo", json!({ "name": "charge", "task": task })).await.unwrap();
    let failure = json!({ "message": "no", "retry": false });
    flow.report("fail", failure.clone()).await.unwrap();
    for next in [by, parent] {
        flow.task = next;
        flow.wake().await;
        flow.report("fail", failure.clone()).await.unwrap();
    }

    let why = flow.get("/explain").await["reasons"][1]["text"].as_str().unwrap().to_owned();
    assert!(why.contains(&format!("`charge` of its descendant {child} has failed")), "{why}");
    assert!(why.ends_with(&format!("`tenure task replay {by}`")), "{why}");
    let preview = flow.replay(json!({ "tasks": [parent.to_string()], "preview": true })).await.unwrap();
    assert_eq!(preview["failed_undos"], json!([{ "id": by.to_string(), "task": child.to_string(), "step": "charge" }]));
}

#[tokio::test]
async fn a_replay_has_the_steps_and_the_keys_of_the_dead_task() {
    let mut flow = Workflow::start().await;
    let key = flow.polled["step_key"].clone();
    flow.step("store", json!({ "name": "charge", "output": "paid" })).await.unwrap();
    flow.report("fail", json!({ "message": "a bug", "retry": false })).await.unwrap();
    let replayed = flow.fixture.post("/v1/tasks:replay", json!({ "tasks": [flow.task.to_string()] })).await.unwrap();
    flow.task = tenure_api::parse::task(replayed["tasks"][0]["replay"].as_str().unwrap()).unwrap();
    flow.wake().await;
    assert_eq!(fields(&flow.polled, &["has_steps", "step_key"]), json!([true, key]));
    assert_eq!(fields(&flow.get("/steps").await["steps"][0], &["output", "attempt"]), json!(["paid", 0]));
}

#[tokio::test]
async fn a_run_is_told_that_a_sleeping_one_keeps_the_key_of_their_schedule() {
    let mut flow = Workflow::start().await;
    flow.report("fail", json!({ "message": "no run", "retry": false })).await.unwrap();
    let schedule = json!({ "every_ms": 60_000, "task": { "kind": flow.polled["kind"] } });
    flow.fixture.once(Request::new(Method::PUT, "/v1/schedules/s").json(&schedule)).await.unwrap();
    for _ in 0..2 {
        flow.fixture.post("/v1/schedules/s/run", json!({})).await.unwrap();
    }
    flow.task = TaskId(2);
    flow.wake().await;
    let reasons = async || flow.fixture.get("/v1/tasks/t3/explain").await["reasons"].to_string();
    assert!(reasons().await.contains("t2 runs for `s/schedule`"));
    flow.step("wait", json!({ "name": "approval", "for": "signal" })).await.unwrap();
    flow.suspend("approval").await.unwrap();
    assert!(reasons().await.contains("t2 keeps `s/schedule`"));
}

#[tokio::test]
async fn a_pause_is_shown_with_its_task() {
    let flow = Workflow::start().await;
    let paused = flow.report("suspend", json!({ "name": "charge", "pause": "the value is no number" })).await;
    assert_eq!(paused.unwrap(), "pending");
    for task in [flow.get("").await, flow.listed().await] {
        assert_eq!(task["pause"], json!({ "step": "charge", "why": "the value is no number" }));
    }
}

/// A pause at the first step does the same, but lasts a minute.
#[tokio::test]
async fn a_checkpoint_outlasts_a_suspension_before_the_first_stored_step() {
    let mut flow = Workflow::start().await;
    let checkpoint = json!({ "fence": flow.polled["fence"], "checkpoint": "row 64" });
    flow.fixture.post(&format!("{}/checkpoint", flow.worker), checkpoint).await.unwrap();
    flow.send("steps/skip", json!({ "name": "rest" })).await.unwrap();
    flow.suspend("rest").await.unwrap();
    flow.wake().await;
    assert_eq!(fields(&flow.polled, &["has_steps", "previous", "checkpoint"]), json!([false, null, "row 64"]));
}

/// The node at which the worker has sent its report first has passed it on, and its response was lost.
#[tokio::test]
async fn a_node_that_never_had_the_attempt_confirms_its_suspension() {
    let flow = Workflow::start().await;
    flow.step("wait", json!({ "name": "approval", "for": "signal" })).await.unwrap();
    let (task, fence) = (flow.task, flow.fixture.toy.fence(flow.task));
    let outcome = Outcome::Suspended(Suspension::Wait("approval".into()));
    flow.fixture.toy.apply(&Command::Master(MasterCommand::Finish { task, fence, outcome }));
    let report = json!({ "attempt": format!("{task}#1"), "fence": fence.0, "name": "approval" });
    assert_eq!(flow.fixture.post("/v1/workers/unknown/suspend", report).await.unwrap()["state"], "pending");
}

#[tokio::test]
async fn a_token_with_a_prefix_reads_the_children_of_its_task() {
    let teams = TwoTeams::new().await;
    let new = r#"{"fence": @fence, "name": "all", "total": 1, "first": 1, "tasks": [{"kind": "@pjob"}]}"#;
    let children =
        teams.ask(&format!("POST /v1/tasks/@running/steps/children {new}")).await["step"]["children"].clone();
    let job = client::escape(children["job"].as_str().unwrap());
    let page = teams.ask(&format!("GET /v1/jobs/{job}/tasks?id={}", children["job_id"])).await;
    assert_eq!(column(&page["tasks"], "kind"), json!(["alpha.job"]));
}
