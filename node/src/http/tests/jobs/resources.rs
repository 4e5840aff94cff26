//! Tests of the resources that tasks ask for, and of the usage of a job.

use super::*;
use crate::http::tests::two_teams::unlimited;

impl Rig {
    /// Returns the amounts that a task asks for.
    async fn asked(&self, task: u64) -> Value {
        self.fixture.get(&format!("/v1/tasks/t{task}")).await["options"]["resources"].clone()
    }

    /// Returns a cluster with a job of this many commands.
    async fn with_commands(count: u64) -> Self {
        let fixture = fixture();
        let worker = fixture.toy.add_worker("exec");
        let client = unlimited(&fixture);
        client.job("a/b").add((0..count).map(|_| client.submit_raw("exec", r#"{"command":["true"]}"#))).await.unwrap();
        Self { fixture, worker }
    }

    /// Ends a command whose CPU time in milliseconds is its number.
    fn finish_command(&self, task: u64, peak_memory: u64, exit_code: i32) {
        let usage = json!({ "cpu_ms": task, "peak_memory": peak_memory });
        let report = json!({ "exit_code": exit_code, "stdout": "", "stderr": "", "usage": usage }).to_string();
        let outcome = match exit_code {
            0 => Outcome::Done { output: report.into(), effects: Vec::new() },
            _ => Outcome::Failed { message: "no".into(), output: report.into(), retry: false },
        };
        self.fixture.toy.finish(self.worker, TaskId(task), outcome);
    }

    /// Ends a task without a worker that offers its resources.
    async fn cancel(&self, task: u64) {
        self.fixture.post(&format!("/v1/tasks/t{task}/cancel"), json!({})).await.unwrap();
    }
}

fn asking(resources: Value) -> Value {
    json!({ "kind": "tenure.echo", "queue": true, "resources": resources })
}

#[tokio::test]
async fn a_task_and_a_hook_show_their_amounts_and_invalid_ones_are_refused() {
    let rig = Rig::new();
    let submit = |resources: Value| rig.fixture.post("/v1/tasks", asking(resources));
    submit(json!({ "cpus": 4, "gpus": 0, "licence": 2 })).await.unwrap();
    assert_eq!(rig.asked(1).await, json!({ "cpus": 4, "licence": 2 }));
    let job = rig.open(json!({ "settings": { "on_failure": asking(json!({ "cpus": 2 })) } })).await.unwrap();
    assert_eq!(job["on_failure"]["resources"], json!({ "cpus": 2 }));

    check_refusal(submit(json!({ "a b": 1 })).await, Code::Invalid, "name of a resource");
    check_refusal(submit(json!({ "gpu": 1 })).await, Code::Invalid, "use `gpus`");
    check_refusal(submit(json!({ "CPUS": 1 })).await, Code::Invalid, "use `cpus`");
    check_refusal(submit(json!({ "memory": u64::MAX })).await, Code::Invalid, "amount of a resource");
    check_refusal(submit(json!({ "cpus": 0.5 })).await, Code::Invalid, "0.5");
}

#[tokio::test]
async fn a_retry_replaces_the_amounts_that_it_names() {
    let rig = Rig::new();
    let client = unlimited(&rig.fixture);
    let mut job = client.job("a/b");
    job.add([client.submit_raw("tenure.echo", "x").cpus(2).memory(1_024).gpus(1).resource("licence", 3)])
        .await
        .unwrap();
    rig.cancel(1).await;
    check_refusal(rig.post("/retry", json!({ "resources": { "a b": 1 } })).await, Code::Invalid, "name of a resource");
    check_refusal(rig.post("/retry", json!({ "resources": { "mem": 1 } })).await, Code::Invalid, "use `memory`");
    rig.post("/retry", json!({ "resources": { "memory": 2_048, "licence": 0 } })).await.unwrap();
    assert_eq!(rig.asked(2).await, json!({ "cpus": 2, "memory": 2_048, "gpus": 1 }));

    rig.cancel(2).await;
    assert_eq!(job.retry_with(crate::TaskChanges::new().resources([("gpus", 0)])).await, Ok(1));
    assert_eq!(rig.asked(3).await, json!({ "cpus": 2, "memory": 2_048 }));
}

#[tokio::test]
async fn a_retry_that_names_its_task_runs_once() {
    let rig = Rig::new();
    rig.upload(&["x"]).await;
    for (task, retried) in [(1, 1), (2, 0)] {
        rig.finish(task, Err("no"));
        assert_eq!(rig.post("/retry", json!({ "numbers": [1], "tasks": ["t1"] })).await.unwrap()["retried"], retried);
    }
    check_refusal(rig.post("/retry", json!({ "tasks": ["t2"] })).await, Code::Usage, "`numbers`");
}

#[tokio::test]
async fn a_retry_changes_options_and_keeps_earlier_changes() {
    let rig = Rig::new();
    rig.upload(&["x"]).await;
    rig.finish(1, Err("no"));
    let changed = json!({ "changes": { "timeout_ms": 9_000 } });
    rig.post("/retry", json!({ "numbers": [1], "tasks": ["t1"], "resources": { "cpus": 2 } })).await.unwrap();
    rig.cancel(2).await;
    rig.post("/retry", changed).await.unwrap();
    rig.upload(&["x"]).await;
    let options = rig.fixture.get("/v1/tasks/t3").await["options"].clone();
    check_fields(options, json!({ "timeout_ms": 9_000, "resources": { "cpus": 2 } }));
}

#[tokio::test]
async fn a_replay_replaces_the_amounts_that_it_names_unless_it_exists() {
    let rig = Rig::new();
    rig.upload(&["x"]).await;
    rig.finish(1, Err("no"));
    let wanted = |resources: Value| json!({ "tasks": ["t1"], "resources": resources });
    let replay = |resources: Value| rig.fixture.post("/v1/tasks:replay", wanted(resources));
    check_refusal(rig.fixture.post("/v1/tasks:drop", wanted(json!({ "cpus": 1 }))).await, Code::Usage, "a replay");
    check_refusal(replay(json!({ "a b": 1 })).await, Code::Invalid, "name of a resource");
    check_refusal(replay(json!({ "gpu": 1 })).await, Code::Invalid, "use `gpus`");
    replay(json!({ "cpus": 2, "gpus": 1 })).await.unwrap();
    let again = replay(json!({ "cpus": 9 })).await.unwrap();
    assert_eq!(again["tasks"], json!([{ "id": "t1", "replay": "t2", "fresh": false }]));
    assert_eq!(rig.asked(2).await, json!({ "cpus": 2, "gpus": 1 }));

    rig.cancel(2).await;
    unlimited(&rig.fixture)
        .replay_tasks_with(&[TaskId(2)], crate::TaskChanges::new().resources([("gpus", 0), ("memory", 2_048)]))
        .await
        .unwrap();
    assert_eq!(rig.asked(3).await, json!({ "cpus": 2, "memory": 2_048 }));
}

#[tokio::test]
async fn the_usage_has_the_largest_amounts_that_tasks_of_any_kind_and_state_ask_for() {
    let rig = Rig::new();
    let client = unlimited(&rig.fixture);
    let task = || client.submit_raw("tenure.echo", "x");
    let tasks = [task().cpus(2).memory(4_096), task().cpus(8).memory(1_024).resource("licence", 3), task()];
    client.job("a/b").add(tasks).await.unwrap();
    rig.cancel(1).await;
    let largest = json!({ "cpus": 8, "memory": 4_096, "licence": 3 });
    check_fields(rig.get("/usage").await, json!({ "largest_asked": largest, "examined": 3, "cpu_ms": null }));
}

#[tokio::test]
async fn the_usage_has_the_largest_exceeded_limit_also_for_the_programs_of_a_worker() {
    let rig = Rig::new();
    let client = unlimited(&rig.fixture);
    let task = || client.submit_raw("tenure.echo", "x");
    client.job("a/b").add([task(), task(), task(), task().memory(1_024)]).await.unwrap();
    rig.finish(1, Err("out of memory"));
    assert_eq!(rig.get("/usage").await["exceeded_limit"], Value::Null);
    for (task, limit) in [(2, 2_048), (3, 1_024)] {
        let output = json!({ "usage": { "exceeded_limit": limit } }).to_string().into();
        let outcome = Outcome::Failed { message: "no".into(), output, retry: false };
        rig.fixture.toy.finish(rig.worker, TaskId(task), outcome);
    }
    assert_eq!(rig.get("/usage").await["exceeded_limit"], 2_048);
}

#[tokio::test]
async fn the_usage_of_a_job_without_commands_and_resources_takes_one_page() {
    let rig = Rig::new();
    rig.upload(&["x"; 60]).await;
    check_fields(rig.get("/usage").await, json!({ "largest_asked": {}, "examined": 50 }));
}

#[tokio::test]
async fn the_usage_of_a_small_job_has_all_ended_commands() {
    let rig = Rig::with_commands(120).await;
    check_fields(rig.get("/usage").await, json!({ "cpu_ms": null, "peak_memory": null, "is_sample": false }));
    (11..=110).for_each(|task| rig.finish_command(task, 7, i32::from(task > 100)));
    rig.finish(1, Err("the command did not start"));
    let cpu_ms = json!({ "count": 100, "median": 60, "p90": 100, "max": 110 });
    check_fields(rig.get("/usage").await, json!({ "cpu_ms": cpu_ms, "is_sample": false }));
}

#[tokio::test]
async fn the_sample_of_a_large_job_is_spread_and_its_maximum_has_a_rare_failure() {
    let rig = Rig::with_commands(3_000).await;
    (1..2_000).for_each(|task| rig.finish_command(task, 7, 0));
    rig.finish_command(2_000, 900, 1);
    let cpu_ms = json!({ "count": 1_000, "median": 950, "p90": 1_750, "max": 2_000 });
    let peak_memory = json!({ "count": 1_000, "median": 7, "p90": 7, "max": 900 });
    check_fields(rig.get("/usage").await, json!({ "cpu_ms": cpu_ms, "peak_memory": peak_memory, "is_sample": true }));
    check_fields(rig.get("/usage").await, json!({ "largest_asked": {}, "examined": 1_001 }));
}
