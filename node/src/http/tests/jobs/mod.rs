//! Tests of the routes for jobs.

mod library;
mod resources;

use super::*;

/// A cluster of the newest version, with a worker whose results the test chooses.
struct Rig {
    fixture: Fixture,
    worker: SessionId,
}

impl Rig {
    fn new() -> Self {
        let fixture = fixture();
        let worker = fixture.toy.add_worker("tenure.echo");
        Self { fixture, worker }
    }

    /// Sends a request about the job `a/b`.
    async fn send(&self, method: Method, rest: &str, body: Value) -> Result<Value, Diagnostic> {
        let request = Request::new(method, format!("/v1/jobs/a%2Fb{rest}"));
        self.fixture.once(if body.is_null() { request } else { request.json(&body) }).await?.json()
    }

    async fn get(&self, rest: &str) -> Value {
        self.send(Method::GET, rest, Value::Null).await.unwrap()
    }

    async fn post(&self, rest: &str, body: Value) -> Result<Value, Diagnostic> {
        self.send(Method::POST, rest, body).await
    }

    async fn open(&self, body: Value) -> Result<Value, Diagnostic> {
        self.send(Method::PUT, "", body).await
    }

    async fn add(&self, first: u64, inputs: &[&str]) -> Result<Value, Diagnostic> {
        let tasks = Vec::from_iter(inputs.iter().map(|input| json!({ "kind": "tenure.echo", "payload_text": input })));
        self.post("/tasks", json!({ "first": first, "tasks": tasks })).await
    }

    async fn upload(&self, inputs: &[&str]) {
        self.open(Value::Null).await.unwrap();
        self.add(1, inputs).await.unwrap();
        self.post("/close", json!({ "total": inputs.len() })).await.unwrap();
    }

    /// Ends the task with this id.
    fn finish(&self, task: u64, result: Result<&str, &str>) {
        let outcome = match result {
            Ok(output) => Outcome::Done { output: output.to_owned().into(), effects: Vec::new() },
            Err(message) => Outcome::Failed { message: message.into(), output: "".into(), retry: false },
        };
        self.fixture.toy.finish(self.worker, TaskId(task), outcome);
    }
}

/// Returns one field of each row.
fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

#[track_caller]
fn check_fields(answer: Value, expected: Value) {
    for (field, value) in expected.as_object().unwrap() {
        assert_eq!(&answer[field], value, "{field} of {answer}");
    }
}

#[track_caller]
fn check_refusal(answer: Result<Value, Diagnostic>, code: Code, words: &str) {
    let why = answer.unwrap_err();
    assert!(why.code == code && why.message.contains(words), "{why:?}");
}

#[tokio::test]
async fn an_upload_is_repeated_and_a_changed_one_is_refused() {
    let rig = Rig::new();
    check_refusal(rig.add(1, &["x"]).await, Code::NotFound, "there is no job `a/b`");
    check_refusal(rig.open(json!({ "expected_tasks": u64::MAX })).await, Code::Quota, "any quota");
    check_refusal(rig.open(json!({ "expected_tasks": 1_000_000 })).await, Code::Quota, "`tenure quota 1");
    rig.open(json!({ "signature": "v1", "settings": { "max_running": 2 } })).await.unwrap();
    rig.add(1, &["x", "y"]).await.unwrap();

    check_refusal(rig.open(json!({ "signature": "v2" })).await, Code::Conflict, "signature");
    let again = rig.open(json!({ "signature": "v1", "settings": { "max_running": 9 } })).await.unwrap();
    check_fields(again, json!({ "state": "open", "total": 2, "max_running": 2 }));
    check_refusal(rig.add(1, &["x", "other", "z"]).await, Code::Conflict, "task 2 differs");
    check_refusal(rig.add(u64::MAX, &["z"]).await, Code::Conflict, "the number 3");
    let keyed = json!({ "first": 3, "tasks": [{ "kind": "tenure.echo", "once_key": "k" }] });
    check_refusal(rig.post("/tasks", keyed).await, Code::Invalid, "task 3 of the job");
    assert_eq!(rig.add(1, &["x", "y", "z"]).await.unwrap()["total"], 3);

    check_refusal(rig.post("/close", json!({ "total": 2 })).await, Code::Conflict, "tasks is 3");
    rig.post("/close", json!({ "total": 3 })).await.unwrap();
    check_fields(rig.add(3, &["z"]).await.unwrap(), json!({ "state": "running", "waiting": 3 }));
    check_refusal(rig.add(4, &["more"]).await, Code::Conflict, "tasks is 3");
    check_fields(rig.fixture.get("/v1/tasks/t2").await, json!({ "job": "a/b", "number": 2 }));
}

#[tokio::test]
async fn results_come_in_order_and_a_reader_waits_for_the_next() {
    let rig = Rig::new();
    rig.upload(&["x", "y", "z"]).await;
    rig.finish(2, Ok("Y"));
    check_fields(rig.get("/tasks?ended&wait=1ms").await, json!({ "tasks": [], "next": 1 }));
    assert_eq!(rig.get("?wait=1ms").await["has_ended"], false);

    let reads = || rig.fixture.toy.pages.load(Ordering::SeqCst);
    let before = reads();
    let (page, ()) = tokio::join!(rig.get("/tasks?ended&wait=10s"), async {
        while reads() == before {
            tokio::task::yield_now().await;
        }
        rig.finish(1, Ok("X"));
    });
    assert_eq!((column(&page["tasks"], "output"), &page["next"], reads()), (json!(["X", "Y"]), &json!(3), before + 1));

    rig.finish(3, Ok("Z"));
    assert_eq!(rig.get("/tasks?ended&from=3&wait=10s").await["next"], Value::Null);
    assert_eq!(rig.get("?wait=10s").await["state"], "done");
    let brief = rig.get("/tasks?brief&from=2&limit=1&stale").await;
    check_fields(brief["tasks"][0].clone(), json!({ "number": 2, "summary": "y", "output": null }));
    assert_eq!(brief["next"], 3);
    assert_eq!(rig.get("/tasks?brief&from=2&limit=1&after=3").await["tasks"][0]["number"], 3);
    check_refusal(rig.send(Method::GET, "/tasks?wait=1s", Value::Null).await, Code::Usage, "needs `ended`");
}

#[tokio::test]
async fn a_reader_does_not_wait_for_a_retried_task_that_it_has_passed() {
    let rig = Rig::new();
    rig.upload(&["x", "y"]).await;
    rig.finish(1, Err("no"));
    rig.post("/retry", json!({})).await.unwrap();
    assert_eq!(rig.get("").await["first_unfinished"], rig.get("/tasks").await["tasks"][0]["id"]);
    assert_eq!(rig.get("/tasks?ended&from=2").await["job"]["first_unfinished"], "t2");
}

#[tokio::test]
async fn a_task_keeps_its_line() {
    let rig = Rig::new();
    rig.open(Value::Null).await.unwrap();
    let tasks = json!([{ "kind": "tenure.echo", "payload": 1 }]);
    let add = |lines: Value| rig.post("/tasks", json!({ "first": 1, "tasks": tasks, "lines": lines }));
    let line = json!({ "number": 3, "text": "/w==", "text_encoding": "base64" });
    check_refusal(add(json!([line, line])).await, Code::Invalid, "one for each task");
    assert_eq!(add(json!([{ "number": 3, "text": "x".repeat(4097) }])).await.unwrap_err().code, Code::TooLarge);
    add(json!([line])).await.unwrap();
    let expected = json!({ "number": 1, "line": 3, "line_text": "/w==", "line_text_encoding": "base64" });
    check_fields(rig.get("/tasks").await["tasks"][0].clone(), expected);
}

#[tokio::test]
async fn failures_are_grouped_and_retried() {
    let rig = Rig::new();
    rig.upload(&["w", "x", "y", "z"]).await;
    for (task, result) in (1..).zip([Err("no space"), Err("no file 'x'"), Ok("Y"), Err("no file 'z'")]) {
        rig.finish(task, result);
    }
    check_fields(rig.get("").await, json!({ "state": "failed", "done": 1, "failed": 3 }));
    assert_eq!(column(&rig.get("/tasks?failed").await["tasks"], "number"), json!([1, 2, 4]));
    let failures = rig.get("/failures").await;
    assert_eq!(column(&failures["groups"], "pattern"), json!(["no file …", "no space"]));
    assert_eq!((column(&failures["groups"], "numbers"), &failures["others"]), (json!([[2, 4], [1]]), &json!(0)));
    let dropped = rig.fixture.post("/v1/tasks:drop", json!({ "all": true })).await.unwrap();
    check_fields(dropped, json!({ "dropped": 0, "in_jobs": 3 }));

    for (body, count) in [(json!({ "numbers": [] }), 0), (Value::Null, 3), (json!({ "numbers": [2, 3] }), 1)] {
        assert_eq!(rig.post("/retry", body).await.unwrap()["retried"], count);
    }
    check_refusal(rig.post("/retry", json!({ "numbers": [5] })).await, Code::Invalid, "task 5");
    check_fields(rig.get("").await, json!({ "state": "running", "waiting": 4 }));
}

#[tokio::test]
async fn settings_change_one_by_one_and_explain_a_wait() {
    let rig = Rig::new();
    rig.upload(&["x", "y"]).await;
    let set = json!({ "max_running": 1, "keep_ms": 60_000, "on_failure": { "kind": "tenure.echo" } });
    assert_eq!(rig.post("/settings", json!({ "set": set })).await.unwrap()["on_failure"]["kind"], "tenure.echo");
    let job = rig.post("/settings", json!({ "clear": ["keep_ms", "on_failure"] })).await.unwrap();
    check_fields(job, json!({ "max_running": 1, "keep_ms": 259_200_000, "on_failure": null }));
    check_refusal(rig.post("/settings", json!({ "clear": ["keep"] })).await, Code::Invalid, "`keep`");
    check_refusal(rig.post("/settings", json!({ "set": { "max_running": 0 } })).await, Code::Invalid, "at least 1");

    let attempt = Attempt { task: TaskId(1), number: 1 };
    rig.fixture.toy.apply(&Command::Master(MasterCommand::Assign { attempt, session: rig.worker }));
    let reason = json!({ "code": "limit", "text": "its job `a/b` has reached its limit of 1 task at a time" });
    assert_eq!(rig.fixture.get("/v1/tasks/t2/explain").await["reasons"], json!([reason]));
}

#[tokio::test]
async fn the_id_of_a_removed_job_does_not_reach_its_successor() {
    let rig = Rig::new();
    rig.upload(&["x"]).await;
    assert_eq!(rig.post("/cancel", Value::Null).await.unwrap()["state"], "stopping");
    rig.fixture.toy.pass(Duration::ZERO);
    let removed = rig.send(Method::DELETE, "", Value::Null).await.unwrap();
    assert_eq!(removed["state"], "cancelled");
    assert_eq!(rig.fixture.get("/v1/jobs").await["jobs"], json!([]));

    rig.upload(&["y"]).await;
    let id = &removed["id"];
    check_refusal(rig.post("/cancel", json!({ "id": id })).await, Code::Conflict, "was removed");
    for (method, rest) in [(Method::GET, ""), (Method::GET, "/tasks"), (Method::DELETE, "")] {
        check_refusal(rig.send(method, &format!("{rest}?id={id}"), Value::Null).await, Code::Conflict, "was removed");
    }
}

#[tokio::test]
async fn a_failed_hook_is_a_problem_until_its_replay_succeeds_or_it_changes() {
    let rig = Rig::new();
    let is_reported = async || rig.fixture.get("/v1/problems").await.to_string().contains("the hook of the job `a/b`");
    rig.upload(&["x"]).await;
    rig.post("/settings", json!({ "set": { "on_failure": { "kind": "tenure.echo" } } })).await.unwrap();
    (1..=2).for_each(|task| rig.finish(task, Err("no")));
    assert!(is_reported().await);
    rig.fixture.once(Request::new(Method::POST, "/v1/tasks:replay").json(&json!({ "tasks": ["t2"] }))).await.unwrap();
    rig.finish(3, Ok(""));
    assert!(!is_reported().await);

    rig.post("/retry", Value::Null).await.unwrap();
    (4..=5).for_each(|task| rig.finish(task, Err("no")));
    assert!(is_reported().await);
    rig.post("/settings", json!({ "clear": ["on_failure"] })).await.unwrap();
    assert!(!is_reported().await);
}

#[tokio::test]
async fn a_done_member_still_has_its_input() {
    let rig = Rig::new();
    rig.upload(&["x"]).await;
    rig.finish(1, Ok("X"));
    assert_eq!(rig.fixture.get("/v1/tasks/t1/input").await["input"], "x");
}
