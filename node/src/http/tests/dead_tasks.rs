//! Tests of the routes for dead tasks, and of explanations.

use super::*;

/// Records a task that fails permanently, and returns its id.
async fn failed(fixture: &Fixture, worker: SessionId, kind: &str) -> String {
    let task = json!({ "kind": kind, "payload_text": "in", "retries": 0, "queue": true });
    let id = fixture.post("/v1/tasks", task).await.unwrap()["id"].as_str().unwrap().to_owned();
    let outcome = Outcome::Failed { message: "no space".into(), output: "".into(), retry: true };
    fixture.toy.finish(worker, tenure_api::parse::task(&id).unwrap(), outcome);
    id
}

/// Returns the ids in a list of tasks.
fn ids(list: &Value) -> Vec<&str> {
    list["tasks"].as_array().unwrap().iter().map(|task| task["id"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn dead_tasks_are_listed_replayed_once_and_dropped() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("render");

    let (first, second) = (failed(&fixture, worker, "render").await, failed(&fixture, worker, "other").await);
    let waiting = fixture.echo().await;
    let replay = |body: Value| fixture.post("/v1/tasks:replay", body);
    assert_eq!(ids(&fixture.get("/v1/tasks?dead").await), [&first, &second]);
    assert_eq!(ids(&fixture.get("/v1/tasks?dead&newest&kind=render&state=failed").await), [&first]);
    let wrong = fixture.cluster.get::<Value>("/v1/tasks?dead&state=done").await.unwrap_err();
    assert_eq!(wrong.code, Code::Usage);

    // Nothing is replayed if one of the tasks cannot be.
    for other in [&*waiting, "t99"] {
        let refused = replay(json!({ "tasks": [first, other] })).await.unwrap_err();
        assert!(refused.code == Code::Invalid && refused.message.contains(other), "{}", refused.message);
    }
    assert_eq!(replay(json!({})).await.unwrap_err().code, Code::Usage);
    assert_eq!(replay(json!({ "tasks": [first], "all": true })).await.unwrap_err().code, Code::Usage);
    let replayed = replay(json!({ "kind": "render" })).await.unwrap();
    let task = replayed["tasks"][0]["replay"].as_str().unwrap().to_owned();
    assert_eq!(replayed["tasks"], json!([{ "id": first, "replay": task, "fresh": true }]));
    let again = replay(json!({ "tasks": [first] })).await.unwrap();
    assert_eq!(again["tasks"], json!([{ "id": first, "replay": task, "fresh": false }]));
    assert_eq!(fixture.toy.payloads().last().unwrap(), "in");
    assert_eq!(fixture.get(&format!("/v1/tasks/{task}")).await["replay_of"], json!(first));
    let old = fixture.get(&format!("/v1/tasks/{first}")).await;
    assert_eq!((&old["replay"], &old["budget"]["failures"]), (&json!(task), &json!(1)));
    assert_eq!(ids(&fixture.get("/v1/tasks?dead").await), [&second]);

    // The replay fails, too. With it, the task that it replays goes.
    let outcome = Outcome::Failed { message: "no space".into(), output: "".into(), retry: false };
    fixture.toy.finish(worker, tenure_api::parse::task(&task).unwrap(), outcome);
    let dropped = fixture.post("/v1/tasks:drop", json!({ "kind": "render" })).await.unwrap();
    assert_eq!((&dropped["dropped"], &dropped["next"]), (&json!(2), &Value::Null));
    let dropped = fixture.post("/v1/tasks:drop", json!({ "tasks": [second, waiting] })).await.unwrap();
    assert_eq!(dropped["dropped"], 1);
    assert_eq!(ids(&fixture.get("/v1/tasks").await), [&waiting]);
}

#[tokio::test]
async fn a_cancelled_replay_can_be_replayed_with_its_input() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("render");
    let replay = async |task: &str| fixture.post("/v1/tasks:replay", json!({ "tasks": [task] })).await.unwrap();
    replay(&failed(&fixture, worker, "render").await).await;
    fixture.post("/v1/tasks/t2/cancel", json!({})).await.unwrap();
    assert_eq!(replay("t2").await["tasks"], json!([{ "id": "t2", "replay": "t3", "fresh": true }]));
    assert_eq!(fixture.toy.payloads(), ["in"]);
}

#[tokio::test]
async fn a_task_stays_replayed_when_a_replay_in_between_expires() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("render");
    let replay = |task: &str| fixture.post("/v1/tasks:replay", json!({ "tasks": [task] }));
    replay(&failed(&fixture, worker, "render").await).await.unwrap();
    fixture.post("/v1/tasks:purge", json!({ "all": true })).await.unwrap();
    assert_eq!(replay("t2").await.unwrap()["tasks"], json!([{ "id": "t2", "replay": "t3", "fresh": true }]));
    fixture.toy.pass(tenure_state::bounds::MIN_KEEP);
    assert_eq!(replay("t1").await.unwrap()["tasks"], json!([{ "id": "t1", "replay": "t3", "fresh": false }]));
}

#[tokio::test]
async fn a_task_is_replayed_after_the_newer_replay_that_it_needs() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("render");
    let need = failed(&fixture, worker, "render").await;
    fixture.post("/v1/tasks", json!({ "kind": "render", "after": [need] })).await.unwrap();
    fixture.toy.pass(Duration::ZERO);
    fixture.post("/v1/tasks:replay", json!({ "tasks": [need] })).await.unwrap();
    let outcome = Outcome::Failed { message: "no space".into(), output: "".into(), retry: false };
    fixture.toy.finish(worker, TaskId(3), outcome);

    let both = fixture.post("/v1/tasks:replay", json!({ "all": true })).await.unwrap();
    assert_eq!(both["tasks"][0], json!({ "id": "t2", "replay": "t5", "fresh": true }));
    let reasons = fixture.get("/v1/tasks/t5/explain").await["reasons"].clone();
    assert!(reasons[0]["code"] == "after" && reasons[0]["text"].as_str().unwrap().contains("t4"), "{reasons}");
}

#[tokio::test]
async fn a_task_is_replayed_after_the_resubmission_that_it_needs() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("render");
    let need = json!({ "kind": "render", "once_key": "night" });
    let failure = || Outcome::Failed { message: "no space".into(), output: "".into(), retry: false };
    fixture.post("/v1/tasks", need.clone()).await.unwrap();
    fixture.post("/v1/tasks", json!({ "kind": "render", "after": ["t1"] })).await.unwrap();
    fixture.toy.finish(worker, TaskId(1), failure());
    fixture.toy.pass(Duration::ZERO);
    let client = fixture.toy.state.lock().1;
    for _ in 0..130 {
        fixture.toy.apply(&Command::Renew { sessions: vec![client, worker] });
        fixture.toy.pass(Duration::from_secs(30));
    }
    fixture.post("/v1/tasks", need).await.unwrap();
    fixture.toy.finish(worker, TaskId(3), failure());
    fixture.post("/v1/tasks:replay", json!({ "all": true })).await.unwrap();
    assert_eq!(fixture.get("/v1/tasks/t5").await["after"], json!(["t4"]));
}

#[tokio::test]
async fn a_replay_without_a_needed_result_is_refused() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("render");
    let need = failed(&fixture, worker, "render").await;
    fixture.post("/v1/tasks", json!({ "kind": "render", "after": [need] })).await.unwrap();
    fixture.toy.pass(Duration::ZERO);
    let refusal = fixture.post("/v1/tasks:replay", json!({ "tasks": ["t2"] })).await.unwrap_err();
    assert!(refusal.message.contains("needs t1, which has no result"), "{refusal:?}");
}

#[tokio::test]
async fn a_replay_changes_options() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("render");
    let dead = failed(&fixture, worker, "render").await;
    let changes = json!({ "retries": 7, "timeout_ms": 9_000, "keep_ms": 3_600_000, "needs": { "a": "1" } });
    let wanted = json!({ "tasks": [dead], "changes": changes });
    assert_eq!(fixture.post("/v1/tasks:drop", wanted.clone()).await.unwrap_err().code, Code::Usage);
    fixture.post("/v1/tasks:replay", wanted).await.unwrap();
    let shown = fixture.get("/v1/tasks/t2").await;
    for (name, value) in changes.as_object().unwrap() {
        assert_eq!(&shown["options"][name], value, "{name}");
    }
}

#[tokio::test]
async fn the_input_of_a_task_is_shown_until_it_is_done() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("render");
    let input = async |id: &str| fixture.cluster.get::<Value>(format!("/v1/tasks/{id}/input")).await;
    let dead = input(&failed(&fixture, worker, "render").await).await.unwrap();
    assert_eq!((&dead["input"], &dead["input_encoding"]), (&json!("in"), &json!("utf-8")));

    let binary = fixture.post("/v1/tasks", json!({ "kind": "render", "payload_base64": "/wA=" })).await.unwrap();
    let id = binary["id"].as_str().unwrap();
    let waiting = input(id).await.unwrap();
    assert_eq!((&waiting["input"], &waiting["input_encoding"]), (&json!("/wA="), &json!("base64")));
    let done = Outcome::Done { output: "".into(), effects: Vec::new() };
    fixture.toy.finish(worker, tenure_api::parse::task(id).unwrap(), done);
    assert_eq!(input(id).await.unwrap_err().code, Code::Ended);
    assert_eq!(input("t99").await.unwrap_err().code, Code::NotFound);
}

#[tokio::test]
async fn a_task_shows_the_options_that_it_was_submitted_with() {
    let fixture = fixture();
    fixture.once(Request::new(Method::PUT, "/v1/limits/db").json(&json!({ "at_once": 1 }))).await.unwrap();
    let options = json!({
        "delivery": "at-least-once", "retries": 7, "backoff_ms": 250, "timeout_ms": 9_000, "priority": -2,
        "keep_ms": 7_200_000, "needs": { "gpu": "1" }, "limits": ["db"], "one_per": "customer-17",
    });
    let mut task = json!({ "kind": "render", "queue": true, "tenant": "acme" });
    task.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
    let id = fixture.post("/v1/tasks", task).await.unwrap()["id"].as_str().unwrap().to_owned();
    let shown = fixture.get(&format!("/v1/tasks/{id}")).await;
    assert_eq!((&shown["options"], &shown["tenant"]), (&options, &json!("acme")));
}

#[tokio::test]
async fn the_library_replays_many_dead_tasks_in_their_order() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("render");
    let mut dead = Vec::new();
    for _ in 0..5 {
        dead.push(tenure_api::parse::task(&failed(&fixture, worker, "render").await).unwrap());
    }
    let library = Client::new(fixture.toy.clone(), tenure_protocol::Profile::WAN);
    let wanted = crate::DeadTasks { after: Some(dead[0]), before: Some(dead[4]), ..crate::DeadTasks::default() };
    let found = library.dead_tasks(&wanted, 2).await.unwrap();
    assert_eq!(found.iter().map(|task| task.id).collect::<Vec<_>>(), dead[1..3]);
    let replays = library.replay_tasks(&dead).await.unwrap();
    assert!(replays.iter().all(|replay| replay.fresh) && replays.is_sorted_by_key(|replay| replay.task));
    assert_eq!(library.dead_tasks(&crate::DeadTasks::default(), 10).await, Ok(Vec::new()));
    assert_eq!(library.drop_tasks(&dead).await, Ok(5));
}

#[tokio::test]
async fn an_explanation_names_the_reason_with_and_without_a_master() {
    let fixture = fixture();
    fixture.toy.add_worker("tenure.echo");
    let task = json!({ "kind": "tenure.echo", "needs": { "gpu": "1" } });
    let id = fixture.post("/v1/tasks", task).await.unwrap()["id"].as_str().unwrap().to_owned();
    let path = format!("/v1/tasks/{id}/explain");
    let explained = fixture.get(&path).await;
    let reason = json!({ "code": "no-label", "text": "no worker that runs `tenure.echo` has the label gpu=1" });
    assert_eq!((&explained["id"], &explained["reasons"]), (&json!(id), &json!([reason])));
    assert_eq!((&explained["schema"], &explained["budget"]["retries"]), (&json!("tenure/v1"), &json!(3)));

    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    let explained = fixture.get(&path).await;
    assert_eq!((&explained["reasons"][0]["code"], &explained["reasons"][1]), (&json!("no-master"), &reason));
    let text = explained["reasons"][0]["text"].as_str().unwrap();
    assert!(text.starts_with("the cluster has no master: no quorum: 1 of 3 voters answer"), "{text}");
    let unknown = fixture.cluster.get::<Value>("/v1/tasks/t99/explain").await.unwrap_err();
    assert_eq!((unknown.code, &*unknown.message), (Code::NotFound, "no task t99"));
}
