//! Tests of the list of problems. One voter of the fixture is always down.

use super::*;

async fn problems(fixture: &Fixture) -> Vec<String> {
    let answer = fixture.get("/v1/problems").await;
    assert_eq!(answer["unchecked"], json!([]));
    rows(&answer["problems"], &["severity", "message"])
}

#[tokio::test]
async fn stuck_work_is_reported_with_its_reason_also_without_a_quorum() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("render");
    fixture.toy.upgrade();
    fail(&fixture, worker, "render", "no").await;
    for (kind, needs) in
        [("render", json!({})), ("render", json!({ "gpu": "yes" })), ("mail", json!({})), ("bill", json!({}))]
    {
        fixture.post("/v1/tasks", json!({ "kind": kind, "needs": needs, "queue": true })).await.unwrap();
    }
    fixture.post("/v1/kinds/bill/pause", json!({})).await.unwrap();
    let expected = [
        "critical the voter n3 is down; one more failure stops the cluster",
        "critical no worker can run 1 waiting task of the kind `mail`",
        "critical no worker can run 1 waiting task of the kind `render`: none has gpu=yes",
        "warning the kind `bill` is paused, with 1 waiting task",
        "warning 1 task failed for good or got lost",
    ];
    assert_eq!(problems(&fixture).await, expected);

    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    let unled = problems(&fixture).await;
    assert!(unled[0].starts_with("critical no quorum: 1 of 3 voters"), "{unled:?}");
    assert_eq!(unled[3..], expected[1..]);
    fixture.toy.has_quorum.store(true, Ordering::SeqCst);

    fixture.post("/v1/tasks:replay", json!({ "all": true })).await.unwrap();
    fixture.post("/v1/nodes/n2/drain", json!({})).await.unwrap();
    let drained = "critical no worker can run 3 waiting tasks of the kind `render`";
    assert_eq!(problems(&fixture).await[2..], [drained, expected[3]]);
}

#[tokio::test]
async fn many_problems_of_one_sort_hide_no_full_quota() {
    let fixture = fixture();
    fixture.toy.upgrade();
    let tasks: Vec<_> = (0..30).map(|kind| json!({ "kind": format!("k{kind}"), "queue": true })).collect();
    fixture.post("/v1/tasks:batch", json!({ "tasks": tasks })).await.unwrap();
    let client = Client::new(fixture.toy.clone(), protocol::Profile::WAN);
    client.set_quota(64 << 20).await.unwrap();
    for key in 0..59 {
        client.kv().put(key.to_string(), vec![0; 1 << 20]).await.unwrap();
    }
    assert_eq!(problems(&fixture).await[11..], ["warning the data takes 92 % of the quota of 64 MiB"]);
    assert_eq!(fixture.get("/v1/problems").await["omitted"], 20);
}

#[tokio::test]
async fn a_task_for_later_is_no_emergency_and_many_dead_ones_get_a_round_number() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("render");
    fixture.toy.upgrade();
    fixture.post("/v1/tasks", json!({ "kind": "mail", "queue": true, "start_in_ms": 3_600_000 })).await.unwrap();
    for _ in 0..101 {
        fail(&fixture, worker, "render", "no").await;
    }
    let expected = [
        "warning no worker can run 1 waiting task of the kind `mail`",
        "warning more than 100 tasks failed for good or got lost",
    ];
    assert_eq!(problems(&fixture).await[1..], expected);
}

#[tokio::test]
async fn checks_that_an_older_cluster_cannot_answer_are_named() {
    let answer = fixture().get("/v1/problems").await;
    assert_eq!(rows(&answer["problems"], &["code", "subject"]), ["voter-down n3"]);
    assert!(answer["unchecked"][0].as_str().unwrap().starts_with("quota: "), "{answer}");
}
