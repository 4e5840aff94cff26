//! Tests of the routes for programs that run tasks.

use tenure_protocol::master::Grant;
use tenure_protocol::worker::RunOrder;
use tenure_sdk::handler::reports::Reports;
use tenure_state::{Delivery, TaskPart};
use tokio_util::sync::CancellationToken;

use super::*;

/// The time from the end of a handler to its record. It is longer than the first pause of the route `fail`.
const COMMIT_TIME: Duration = Duration::from_millis(20);

impl Fixture {
    /// Registers a worker and returns the path of its requests.
    pub(super) async fn register(&self) -> String {
        self.toy.add_worker_at(TOY_NODE, "resize");
        let worker = self.post("/v1/workers", json!({ "kinds": ["resize"], "ttl_ms": 60_000 })).await.unwrap();
        format!("/v1/workers/{}", worker["worker"].as_str().unwrap())
    }

    /// Submits a task, and begins its first attempt.
    pub(super) async fn start(&self) -> (TaskId, Fence) {
        let new = json!({ "kind": "resize", "payload": [1, 2], "queue": true });
        let answer = self.post("/v1/tasks", new).await.unwrap();
        let task = tenure_api::parse::task(answer["id"].as_str().unwrap()).unwrap();
        (task, self.begin(task).await)
    }

    /// Grants the next attempt of a task to the node and starts its handler, as the node does. The log gets the result.
    pub(super) async fn begin(&self, task: TaskId) -> Fence {
        let client = Client::new(self.toy.clone(), tenure_protocol::Profile::WAN);
        let details = tenure_sdk::tasks::details::one(&client, task, TaskPart::View).await.unwrap();
        let attempt = Attempt { task, number: details.view.unwrap().attempts + 1 };
        let (fence, options) = (self.toy.assign(attempt), Box::new(details.definition.options));
        let session = self.toy.session();
        let grant = Grant {
            attempt,
            fence,
            session,
            kind: "resize".into(),
            payload: "[1,2]".into(),
            delivery: Delivery::AtLeastOnce,
            timeout: Duration::ZERO,
            once_key: None,
        };
        let (handler, toy) = (self.http_workers.handler_by_kind(&grant), self.toy.clone());
        let reports = Reports::new(self.task_logs.begin(attempt));
        let cx = TaskCx::new(
            &RunOrder { grant, epoch: Epoch(1), options, allocation: Box::default() },
            "toy",
            CancellationToken::new(),
            client,
        );
        let cx = cx.reporting_to(reports);
        tokio::spawn(async move {
            let outcome = outcome_of(&cx, handler.run(&cx, "[1,2]".into()).await);
            // A real log takes time, and the route must wait for it.
            tokio::time::sleep(COMMIT_TIME).await;
            toy.apply(&Command::Master(MasterCommand::Finish { task, fence, outcome }));
        });
        fence
    }
}

impl Toy {
    /// Returns the session of the only node.
    pub(super) fn session(&self) -> SessionId {
        let Answer::Nodes(nodes) = self.state.lock().0.query(&Query::Nodes) else { panic!("no nodes") };
        nodes[0].session
    }

    /// Grants an attempt to the only node.
    fn assign(&self, attempt: Attempt) -> Fence {
        self.apply(&Command::Master(MasterCommand::Assign { attempt, session: self.session() }));
        self.fence(attempt.task)
    }
}

#[tokio::test]
async fn a_worker_gets_a_task_and_its_result_is_recorded_with_its_effects() {
    let fixture = fixture();
    let worker = fixture.register().await;
    let (task, fence) = fixture.start().await;
    let polled = fixture.post(&format!("{worker}/poll"), json!({ "wait_ms": 20_000 })).await.unwrap();
    let given = &polled["tasks"][0];
    assert_eq!((&given["payload"], &given["fence"]), (&json!("[1,2]"), &json!(fence.0)));
    let alive = fixture.post(&format!("{worker}/heartbeat"), json!({ "held": [fence.0] })).await.unwrap();
    assert_eq!(alive["stop"], json!([]));
    let result = json!({
        "attempt": given["attempt"], "fence": fence.0, "output": "thumb", "effects": [{ "add": "resized", "by": 2 }],
    });
    for _ in 0..2 {
        let recorded = fixture.post(&format!("{worker}/complete"), result.clone()).await.unwrap();
        assert_eq!(recorded["state"], "done", "a repeated result gets the same answer");
    }
    assert_eq!(fixture.get(&format!("/v1/tasks/{task}")).await["output"], "thumb");
    assert_eq!(fixture.get("/v1/counters/resized").await["value"], 2);
}

#[tokio::test]
async fn several_results_are_recorded_together_but_not_one_under_a_wrong_fence() {
    let fixture = fixture();
    let worker = fixture.register().await;
    let (task, fence) = fixture.start().await;
    fixture.post(&format!("{worker}/poll"), json!({ "wait_ms": 20_000 })).await.unwrap();
    let result =
        |number, fence, output| json!({ "attempt": format!("{task}#{number}"), "fence": fence, "output": output });
    let results = json!({ "results": [result(2, fence.0 + 1, "other"), result(1, fence.0, "thumb")] });
    for _ in 0..2 {
        let answer = fixture.post(&format!("{worker}/results"), results.clone()).await.unwrap();
        assert_eq!(answer["recorded"], json!([fence.0]), "a repeated request gets the same answer");
    }
    assert_eq!(fixture.get(&format!("/v1/tasks/{task}")).await["output"], "thumb");
}

#[tokio::test]
async fn an_attempt_whose_report_was_refused_fails_with_the_reason_at_the_next_poll() {
    for (verb, field, value, poll, words) in [
        ("complete", "effects", json!(1), json!({ "held": [] }), "invalid type"),
        ("complete", "result", json!(1), json!({}), "unknown field"),
        ("complete", "fence", json!("seven"), json!({}), "expected u64"),
        ("fail", "message", json!(1), json!({}), "expected a string"),
    ] {
        let fixture = fixture();
        let worker = fixture.register().await;
        let (task, fence) = fixture.start().await;
        fixture.post(&format!("{worker}/poll"), json!({ "wait_ms": 20_000 })).await.unwrap();
        let report = json!({ "attempt": format!("{task}#1"), "fence": fence.0, field: value });
        assert_eq!(fixture.post(&format!("{worker}/{verb}"), report).await.unwrap_err().code, Code::Invalid);
        assert_eq!(fixture.post(&format!("{worker}/poll"), poll).await.unwrap()["tasks"], json!([]));
        let ended = fixture.get(&format!("/v1/tasks/{task}?wait=20s")).await;
        assert!(ended["state"] == "failed" && ended["message"].as_str().unwrap().contains(words), "{ended}");
    }
}

#[tokio::test]
async fn a_poll_with_the_same_key_gets_the_same_attempt() {
    let fixture = fixture();
    let worker = fixture.register().await;
    let (_, fence) = fixture.start().await;
    let poll = Request::post(format!("{worker}/poll")).json(&json!({ "wait_ms": 20_000, "held": [] }));
    for _ in 0..2 {
        let polled = fixture.cluster.send(poll.clone().header("idempotency-key", "1")).await.unwrap();
        assert_eq!(polled.json::<Value>().unwrap()["tasks"][0]["fence"], fence.0);
    }
}

#[tokio::test]
async fn a_late_result_gets_409_and_the_reason() {
    let fixture = fixture();
    let worker = fixture.register().await;
    let (task, fence) = fixture.start().await;
    fixture.post(&format!("{worker}/poll"), json!({ "wait_ms": 20_000 })).await.unwrap();
    let cause = tenure_state::ReleaseCause::NotHeld;
    fixture.toy.apply(&Command::Master(MasterCommand::Release { task, fence, cause }));
    let again = fixture.toy.assign(Attempt { task, number: 2 });
    fixture.toy.apply(&Command::Master(MasterCommand::Finish { task, fence: again, outcome: Outcome::done("2") }));
    let result = json!({ "attempt": format!("{task}#1"), "fence": fence.0 });
    let refused = fixture.post(&format!("{worker}/complete"), result).await.unwrap_err();
    assert_eq!((refused.code, refused.status()), (Code::Fenced, 409));
    assert!(refused.message.contains("its worker has stopped, or has given it up"), "{}", refused.message);
}

#[tokio::test]
async fn an_undo_task_runs_after_a_failure_and_the_task_waits_for_it() {
    let fixture = fixture();
    let worker = fixture.register().await;
    let (task, fence) = fixture.start().await;
    fixture.post(&format!("{worker}/poll"), json!({ "wait_ms": 20_000 })).await.unwrap();
    let undo = json!({ "fence": fence.0, "kind": "restore", "payload": "cat.png" });
    for _ in 0..2 {
        fixture.post(&format!("{worker}/undo"), undo.clone()).await.unwrap();
    }
    for unclear in [json!({ "fence": fence.0 }), json!({ "fence": fence.0, "task": { "kind": "a" }, "payload": "b" })] {
        assert_eq!(fixture.post(&format!("{worker}/undo"), unclear).await.unwrap_err().code, Code::Invalid);
    }
    let failure = json!({ "attempt": format!("{task}#1"), "fence": fence.0, "message": "no space" });
    assert_eq!(fixture.post(&format!("{worker}/fail"), failure).await.unwrap()["state"], "pending");
    let waiting = fixture.get(&format!("/v1/tasks/{task}")).await;
    let by = waiting["after"][0].as_str().unwrap();
    assert_eq!((&waiting["after"], &waiting["not_before_ms"]), (&json!([by]), &json!(null)));
    let restoring = fixture.get(&format!("/v1/tasks/{by}")).await;
    assert_eq!((&restoring["kind"], &restoring["state"]), (&json!("restore"), &json!("pending")));
    assert_eq!(fixture.post(&format!("{worker}/undo"), undo).await.unwrap_err().code, Code::Fenced);
}

#[tokio::test]
async fn a_failure_is_recorded_and_a_worker_that_left_is_unknown() {
    let fixture = fixture();
    let worker = fixture.register().await;
    let (task, fence) = fixture.start().await;
    fixture.post(&format!("{worker}/poll"), json!({ "wait_ms": 20_000 })).await.unwrap();
    let failure = json!({ "attempt": format!("{task}#1"), "fence": fence.0, "message": "no space", "retry": false });
    assert_eq!(fixture.post(&format!("{worker}/fail"), failure).await.unwrap()["state"], "failed");
    assert_eq!(fixture.get(&format!("/v1/tasks/{task}")).await["message"], "no space");
    fixture.cluster.send(Request::new(Method::DELETE, worker.clone())).await.unwrap();
    let unknown = fixture.post(&format!("{worker}/poll"), json!({})).await.unwrap_err();
    assert_eq!(unknown.code, Code::NotFound);
}

#[tokio::test]
async fn the_progress_of_a_worker_is_shown_with_its_task() {
    let fixture = fixture();
    let worker = fixture.register().await;
    let (task, fence) = fixture.start().await;
    fixture.post(&format!("{worker}/poll"), json!({ "wait_ms": 20_000 })).await.unwrap();
    let progress = json!([{ "fence": fence.0, "fraction": 0.25, "text": "row 16" }]);
    fixture.post(&format!("{worker}/heartbeat"), json!({ "held": [fence.0], "progress": progress })).await.unwrap();
    let expected = json!({ "fraction": 0.25, "text": "row 16" });
    while fixture.get(&format!("/v1/tasks/{task}")).await["progress"] != expected {
        tokio::task::yield_now().await;
    }
    assert_eq!(fixture.get("/v1/tasks").await["tasks"][0]["progress"], expected);
}

#[tokio::test]
async fn the_output_of_a_worker_is_stored_once() {
    let fixture = fixture();
    let worker = fixture.register().await;
    let (task, fence) = fixture.start().await;
    fixture.post(&format!("{worker}/poll"), json!({ "wait_ms": 20_000 })).await.unwrap();
    let attempt = Attempt { task, number: 1 };
    for (offset, output) in [(0, "one "), (0, "one two "), (4, "two "), (8, "three")] {
        let new = json!({ "fence": fence.0, "offset": offset, "output": output });
        fixture.post(&format!("{worker}/log"), new).await.unwrap();
    }
    let (mut position, mut text) = (0, String::new());
    while text.len() < 13 {
        let part = fixture.task_logs.read(attempt, position, Duration::from_secs(20)).await;
        position += part.bytes.len() as u64;
        text.push_str(std::str::from_utf8(&part.bytes).unwrap());
    }
    assert_eq!(text, "one two three");
    let far = json!({ "fence": fence.0, "offset": u64::MAX, "output": "a" });
    assert_eq!(fixture.post(&format!("{worker}/log"), far).await.unwrap_err().code, Code::Invalid);
    let refused = fixture.post(&format!("{worker}/log"), json!({ "fence": 99, "output": "a" })).await.unwrap_err();
    assert_eq!(refused.code, Code::Fenced);
}

#[tokio::test]
async fn the_log_of_a_result_is_stored_once_and_only_for_its_own_attempt() {
    let fixture = fixture();
    let worker = fixture.register().await;
    let (task, fence) = fixture.start().await;
    fixture.post(&format!("{worker}/poll"), json!({ "wait_ms": 20_000 })).await.unwrap();
    fixture.post(&format!("{worker}/log"), json!({ "fence": fence.0, "output": "one " })).await.unwrap();
    let other = json!({ "attempt": format!("{task}#2"), "fence": fence.0, "log": "not this attempt" });
    let own =
        json!({ "attempt": format!("{task}#1"), "fence": fence.0, "log": "b25lIHR3bw==", "log_encoding": "base64" });
    let answer = fixture.post(&format!("{worker}/results"), json!({ "results": [other, own] })).await.unwrap();
    assert_eq!(answer["recorded"], json!([fence.0]));
    let mut text = Vec::new();
    while text.len() < 7 {
        let part =
            fixture.task_logs.read(Attempt { task, number: 1 }, text.len() as u64, Duration::from_secs(20)).await;
        text.extend_from_slice(&part.bytes);
    }
    assert_eq!(text, b"one two");
}

#[tokio::test]
async fn a_worker_offers_only_valid_resources() {
    let fixture = fixture();
    fixture.register().await;
    let register = async |resources: Value, gpu_ids: Value| {
        fixture.post("/v1/workers", json!({ "kinds": ["train"], "resources": resources, "gpu_ids": gpu_ids })).await
    };
    register(json!({ "cpus": 4, "gpus": 2 }), json!(["3", "5"])).await.unwrap();
    for (resources, gpu_ids, said) in [
        (json!({ "gpus": 1 }), json!(["3", "5"]), "`gpu_ids` has 2"),
        (json!({}), json!(["3", "3"]), "named twice"),
        (json!({ "gpus": 1_000_000 }), json!([]), "allowed"),
        (json!({ "a b": 1 }), json!([]), "name of a resource"),
        (json!({ "gpu": 1 }), json!([]), "use `gpus`"),
    ] {
        let refused = register(resources, gpu_ids).await.unwrap_err();
        assert!(refused.message.contains(said), "{refused:?}");
    }
}
