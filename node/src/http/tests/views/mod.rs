//! Tests of the routes that sum up the cluster for its page and its command line.

mod archive;
mod folders;
pub(super) mod metric_labels;
mod problems;
mod task_lists;

use super::*;
use crate::http::monitoring::catalog::Metric;

impl Fixture {
    /// Returns the metrics, after it has compared their labels with the catalog.
    pub(super) async fn metrics(&self) -> String {
        let page = self.raw(asks("GET /metrics", "")).await;
        metric_labels::check(&page);
        page
    }
}

/// Returns these fields of each row, as one line of text per row.
fn rows(list: &Value, fields: &[&str]) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let line = |row: &Value| fields.iter().map(|field| text(&row[field])).collect::<Vec<_>>().join(" ");
    list.as_array().unwrap().iter().map(line).collect()
}

/// Records a task that fails permanently.
async fn fail(fixture: &Fixture, worker: SessionId, kind: &str, error: &str) {
    let task = fixture.post("/v1/tasks", json!({ "kind": kind, "queue": true })).await.unwrap();
    let outcome = Outcome::Failed { message: error.into(), output: "".into(), retry: false };
    fixture.toy.finish(worker, tenure_api::parse::task(task["id"].as_str().unwrap()).unwrap(), outcome);
}

#[tokio::test]
async fn dead_tasks_with_the_same_kind_and_reason_are_one_group_until_they_are_replayed() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("a");
    for (kind, error) in [("a", "disk full"), ("a", "no cat.png"), ("b", "no cat.png"), ("a", "no dog.png")] {
        fail(&fixture, worker, kind, error).await;
    }
    let groups = fixture.get("/v1/tasks:dead").await["groups"].take();
    let all = [r#"a no dog.png ["t2","t4"]"#, r#"a disk full ["t1"]"#, r#"b no cat.png ["t3"]"#];
    assert_eq!(rows(&groups, &["kind", "example", "tasks"]), all);

    fixture.post("/v1/tasks:replay", json!({ "tasks": groups[0]["tasks"] })).await.unwrap();
    assert_eq!(rows(&fixture.get("/v1/tasks:dead?kind=a").await["groups"], &["pattern"]), ["disk full"]);
}

#[tokio::test]
async fn a_group_of_dead_tasks_tells_that_they_need_others() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("a");
    for after in [json!([]), json!(["t1"])] {
        fixture.post("/v1/tasks", json!({ "kind": "a", "queue": true, "after": after })).await.unwrap();
    }
    let outcome = Outcome::Failed { message: "broken".into(), output: "".into(), retry: false };
    fixture.toy.finish(worker, tenure_api::parse::task("t1").unwrap(), outcome);
    fixture.toy.pass(Duration::ZERO);
    let groups = fixture.get("/v1/tasks:dead").await["groups"].take();
    assert_eq!(rows(&groups, &["tasks", "needs_others"]), [r#"["t1"] null"#, r#"["t2"] true"#]);
}

#[tokio::test]
async fn counters_are_listed_by_prefix_and_page() {
    let fixture = fixture();
    for (name, by) in [("a", 1), ("b", 2), ("b1", 3), ("b2", -4), ("c", 5)] {
        fixture.post(&format!("/v1/counters/{name}"), json!({ "by": by })).await.unwrap();
    }
    for (after, counters, next) in [("", &["b 2", "b1 3"][..], json!("b1")), ("b1", &["b2 -4"], Value::Null)] {
        let page = fixture.get(&format!("/v1/counters?prefix=b&limit=2&after={after}")).await;
        assert_eq!(rows(&page["counters"], &["counter", "value"]), counters);
        assert_eq!(page["next"], next);
    }
}
