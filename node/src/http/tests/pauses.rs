//! Tests of the routes with which operators pause and drain task types, and drain workers.

use super::*;

#[tokio::test]
async fn a_kind_is_listed_paused_drained_and_resumed() {
    let fixture = fixture();
    fixture.toy.add_worker("tenure.echo");
    let task = || fixture.post("/v1/tasks", json!({ "kind": "tenure.echo" }));
    task().await.unwrap();
    let paused = fixture.post("/v1/kinds/tenure.echo/pause", json!({})).await.unwrap();
    assert_eq!((&paused["kind"], &paused["state"]), (&json!("tenure.echo"), &json!("paused")));
    task().await.unwrap();
    let explained = fixture.get("/v1/tasks/t1/explain").await;
    assert_eq!(explained["reasons"][0]["text"], "kind tenure.echo is paused");
    let listed = json!({ "kind": "tenure.echo", "state": "paused", "pending": 2, "assigned": 0, "nodes": 1 });
    assert_eq!(fixture.get("/v1/kinds").await["kinds"], json!([listed]));
    assert_eq!(fixture.get("/v1/kinds?after=tenure.echo").await["kinds"], json!([]));

    fixture.post("/v1/kinds/tenure.echo/drain", json!({})).await.unwrap();
    let refused = task().await.unwrap_err();
    assert!(refused.code == Code::Invalid && refused.message.contains("draining"), "{}", refused.message);
    fixture.post("/v1/kinds/tenure.echo/resume", json!({})).await.unwrap();
    task().await.unwrap();
    assert_eq!(fixture.get("/v1/kinds").await["kinds"][0]["state"], "open");
    assert_eq!(fixture.post("/v1/kinds/tenure.echo/stop", json!({})).await.unwrap_err().code, Code::NotFound);
}

#[tokio::test]
async fn a_drain_waits_for_the_tasks_of_the_worker() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("tenure.echo");
    for _ in 0..2 {
        fixture.echo().await;
    }
    let attempt = Attempt { task: TaskId(1), number: 1 };
    fixture.toy.apply(&Command::Master(MasterCommand::Assign { attempt, session: worker }));
    let drained = fixture.post("/v1/nodes/n2/drain", json!({})).await.unwrap();
    assert_eq!((&drained["is_drained"], &drained["running"]), (&json!(true), &json!(1)));
    let fence = fixture.toy.fence(TaskId(1));
    let finish = async {
        let outcome = Outcome::done("1");
        fixture.toy.apply(&Command::Master(MasterCommand::Finish { task: TaskId(1), fence, outcome }))
    };
    let (drained, _) = tokio::join!(fixture.post("/v1/nodes/n2/drain?wait=30s", json!({})), finish);
    assert_eq!(drained.unwrap()["running"], 0);
    let members = fixture.get("/v1/members").await;
    let marked = members["members"].as_array().unwrap().iter().filter(|member| member["is_drained"] == true);
    assert_eq!(marked.map(|member| &member["label"]).collect::<Vec<_>>(), ["n2"]);
    assert_eq!(fixture.get("/v1/status").await["drained"], json!(["n2"]));
    assert_eq!(fixture.get("/v1/tasks/t2/explain").await["reasons"][0]["code"], "drained");
    let undrained = fixture.post("/v1/nodes/n2/undrain", json!({})).await.unwrap();
    assert_eq!(undrained["is_drained"], false);
    assert_eq!(fixture.get("/v1/status").await["drained"], Value::Null);
}
