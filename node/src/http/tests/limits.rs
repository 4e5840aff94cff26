//! Tests of the routes for limits, and of tasks that name them.

use super::*;

#[tokio::test]
async fn a_limit_is_set_holds_tasks_back_and_is_removed() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("tenure.echo");
    let put = async |limit: Value| {
        let request = Request::new(Method::PUT, "/v1/limits/ceph").json(&limit);
        fixture.once(request).await.map(|reply| reply.json::<Value>().unwrap())
    };
    let limit = put(json!({ "at_once": 1, "starts": 100 })).await.unwrap();
    assert_eq!((&limit["at_once"], &limit["starts"], &limit["per_ms"]), (&json!(1), &json!(100), &json!(60_000)));

    let task = json!({ "kind": "tenure.echo", "limits": ["ceph"], "one_per": "customer-17" });
    for _ in 0..2 {
        fixture.post("/v1/tasks", task.clone()).await.unwrap();
    }
    fixture.toy.grant_first(worker, TaskId(1));
    let shown = fixture.get("/v1/limits/ceph").await;
    assert_eq!((&shown["running"], &shown["waiting"]), (&json!(1), &json!(1)));
    let explained = fixture.get("/v1/tasks/t2/explain").await;
    let reasons: Vec<&str> =
        explained["reasons"].as_array().unwrap().iter().map(|reason| reason["text"].as_str().unwrap()).collect();
    assert!(reasons.contains(&"limit `ceph`: 1 of 1 running"), "{reasons:?}");
    fixture.toy.finish(worker, TaskId(1), Outcome::done("1"));
    fixture.toy.finish(worker, TaskId(2), Outcome::done("2"));
    assert_eq!(fixture.get("/v1/tasks/t2").await["output"], "2");

    for wrong in [json!({}), json!({ "at_once": 0 }), json!({ "at_once": 1, "per_ms": 1_000 }), json!({ "often": 1 })] {
        assert_eq!(put(wrong.clone()).await.unwrap_err().code, Code::Invalid, "{wrong}");
    }
    assert_eq!(fixture.get("/v1/limits").await["limits"][0]["name"], "ceph");
    let remove = || fixture.once(Request::new(Method::DELETE, "/v1/limits/ceph"));
    remove().await.unwrap();
    let gone = remove().await.unwrap_err();
    assert!(gone.code == Code::NotFound && gone.message.contains("`ceph`"), "{}", gone.message);
}

#[tokio::test]
async fn a_schedule_and_a_replay_keep_the_limits_of_their_tasks() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("tenure.echo");
    let library = Client::new(fixture.toy.clone(), tenure_protocol::Profile::WAN);
    let waiting = async || fixture.get("/v1/limits/ceph").await["waiting"].clone();
    let schedule = json!({ "every_ms": 60_000, "task": { "kind": "tenure.echo", "limits": ["ceph"] } });
    let define = || fixture.once(Request::new(Method::PUT, "/v1/schedules/copy").json(&schedule));
    assert!(define().await.unwrap_err().message.contains("there is no limit `ceph`"));
    fixture.once(Request::new(Method::PUT, "/v1/limits/ceph").json(&json!({ "at_once": 1 }))).await.unwrap();
    define().await.unwrap();
    fixture.post("/v1/schedules/copy/run", json!({})).await.unwrap();
    assert_eq!(waiting().await, 1);
    fixture.toy.finish(worker, TaskId(1), Outcome::Failed { message: "no".into(), retry: false, output: "".into() });
    let replayed = library.replay_tasks(&[TaskId(1)]).await.unwrap();
    assert_eq!((replayed[0].task, waiting().await), (TaskId(2), json!(1)));
}
