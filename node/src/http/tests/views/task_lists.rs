//! Tests of the commands and origins in lists of tasks.

use tenure_protocol::access::ClientRole;

use super::*;
use crate::http::tests::two_teams::TwoTeams;

fn shell_task(script: &str) -> Value {
    json!({ "kind": "exec", "queue": true, "payload": { "command": ["sh", "-c", script], "env": { "KEY": "secret" } } })
}

async fn listed(fixture: &Fixture, query: &str, fields: &[&str]) -> Vec<String> {
    rows(&fixture.get(&format!("/v1/tasks?{query}")).await["tasks"], fields)
}

#[tokio::test]
async fn a_list_shows_and_selects_commands_and_origins() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("exec");
    let put = |path: &'static str, body: Value| fixture.once(Request::new(Method::PUT, path).json(&body));
    fixture.post("/v1/tasks", shell_task("cd\nmake")).await.unwrap();
    fixture.toy.finish(worker, TaskId(1), Outcome::done(""));
    put("/v1/jobs/frames", json!({})).await.unwrap();
    fixture.post("/v1/jobs/frames/tasks", json!({ "first": 1, "tasks": [shell_task("render")] })).await.unwrap();
    put("/v1/schedules/nightly", json!({ "every_ms": 3_600_000, "task": shell_task("make") })).await.unwrap();
    fixture.once(Request::post("/v1/schedules/nightly/run")).await.unwrap();
    fail(&fixture, worker, "exec", "\x1b[31mno space\x1b[0m").await;

    assert_eq!(listed(&fixture, "state=done", &["summary"]).await, ["sh -c 'cd make'"]);
    assert_eq!(fixture.get("/v1/tasks/t1").await["summary"], "sh -c 'cd make'");
    assert_eq!(listed(&fixture, "job=frames", &["job", "number", "summary"]).await, ["frames 1 sh -c render"]);
    assert_eq!(listed(&fixture, "schedule=nightly", &["id", "schedule"]).await, ["t3 nightly"]);
    assert_eq!(listed(&fixture, "command=make&newest", &["id"]).await, ["t3", "t1"]);
    assert_eq!(listed(&fixture, "dead&roots", &["message"]).await, ["no space"]);
    for query in ["command=secret", "job=frames&state=done", "job=frames&held", "job=frames&command=make"] {
        assert!(listed(&fixture, query, &["id"]).await.is_empty(), "{query}");
    }
}

#[tokio::test]
async fn the_search_for_a_text_passes_many_tasks_and_goes_on_behind_its_last_row() {
    let fixture = fixture();
    for (text, count) in [("needle", 3), ("hay", 1_000), ("needle", 2)] {
        let tasks = vec![json!({ "kind": "tenure.echo", "payload_text": text }); count];
        fixture.post("/v1/tasks:batch", json!({ "tasks": tasks })).await.unwrap();
    }
    let (mut seen, mut after) = (Vec::new(), Some("t0".to_owned()));
    while let Some(last) = after {
        let page = fixture.get(&format!("/v1/tasks?command=eed&limit=2&after={last}")).await;
        seen.extend(rows(&page["tasks"], &["id"]));
        after = page["next"].as_str().map(str::to_owned);
    }
    assert_eq!(seen, ["t1", "t2", "t3", "t1004", "t1005"]);
}

#[tokio::test]
async fn an_empty_condition_is_ignored() {
    let fixture = fixture();
    fixture.echo().await;
    assert_eq!(listed(&fixture, "job=&command=", &["id"]).await, ["t1"]);
}

#[tokio::test]
async fn an_observer_sees_no_summary() {
    let teams = TwoTeams::new().await;
    for request in ["GET /v1/tasks", "GET /v1/tasks/$waiting"] {
        for (role, is_shown) in [(ClientRole::Observer, false), (ClientRole::Submitter, true)] {
            let answer = teams.send(role, &teams.fill(request, &teams.alpha)).await;
            assert_eq!(answer.contains(r#""summary":"secret of alpha""#), is_shown, "{answer}");
        }
    }
}
