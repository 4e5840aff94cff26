//! Tests of `tenure worker exec` with real processes.

use std::fs::File;
use std::process::Stdio;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{delete, post};
use axum::{Json, Router};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tenure_api::types::{Delivery, NewTask, TaskState};

use crate::command_line::{ask, err, out};
use crate::support::{Running, TIMEOUT, TestCluster, command, runtime, tenure};

#[test]
#[ignore = "slow"]
fn a_worker_without_a_temporary_directory_says_so_and_takes_no_task_until_it_has_one() {
    let cluster = TestCluster::of_any_size();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (nodes, missing) = (cluster.processes.https().join(","), folder.path().join("missing"));
    let notes = folder.path().join("notes");
    let once = NewTask { queue: true, delivery: Some(Delivery::AtMostOnce), ..NewTask::new("count", &1) };
    let task = cluster.submit(once);
    let mut worker = command(&["--node", &nodes, "worker", "exec", "count", "--", "wc", "-c"], folder.path());
    worker.env("TMPDIR", &missing).stdin(Stdio::null()).stderr(File::create(&notes).expect("the folder is there"));
    let _worker = Running(worker.spawn().expect("the binary is there"));
    cluster.until("the worker names the cause", || {
        std::fs::read_to_string(&notes).is_ok_and(|it| it.contains("cannot create files in its temporary directory"))
    });
    std::fs::create_dir(missing).expect("the folder is there");
    assert_eq!(cluster.ended(&task).state, TaskState::Done);
}

#[test]
fn the_failure_of_a_program_is_shown_as_text() {
    let cluster = TestCluster::of_any_size();
    assert!(err(&ask(&cluster, &["worker", "ls"])).contains("tenure node ls"));
    let (nodes, complaint) = (cluster.processes.https().join(","), "x".repeat(100));
    let script = format!("echo half; echo {complaint} >&2; exit 1");
    let args = ["--node", &nodes, "worker", "exec", "count", "--", "sh", "-c", &script];
    let worker = command(&args, cluster.processes.folder()).stdin(Stdio::null()).stderr(Stdio::null()).spawn();
    let _worker = Running(worker.expect("the binary is there"));
    let task = out(&ask(&cluster, &["submit", "count", "1", "--queue", "--retries", "0"]));
    ask(&cluster, &["task", "wait", &task]);
    let shown = out(&ask(&cluster, &["task", "get", &task]));
    assert!(shown.contains("output\nhalf") && shown.contains(&complaint) && !shown.contains("exit_code"), "{shown}");
    let listed = out(&ask(&cluster, &["task", "dead", "ls", "-o", "wide"]));
    assert!(listed.contains("xxx..."), "{listed}");
}

#[test]
#[ignore = "slow"]
fn a_retry_that_avoids_an_idle_worker_is_explained() {
    let cluster = TestCluster::with(|settings| settings.nodes = 2);
    let worker = |node: usize, name: &str, script: &str| {
        let node = cluster.processes.http(node).to_string();
        let args = ["--node", &node, "worker", "exec", "count", "--slots=1", "--name", name, "--", "sh", "-c", script];
        let worker = command(&args, cluster.processes.folder()).stdin(Stdio::null()).stderr(Stdio::null()).spawn();
        Running(worker.expect("the binary is there"))
    };
    let submit_until_explained = |words: &str| {
        let task = cluster.submit(NewTask { queue: true, backoff_ms: Some(1), ..NewTask::new("count", &()) });
        cluster.until(words, || out(&ask(&cluster, &["explain", &task])).contains(words));
    };
    let _healthy = worker(0, "healthy", "sleep 600");
    submit_until_explained("has been running");
    let _broken = worker(1, "broken", "exit 1");
    submit_until_explained("free slots are only on broken");
}

#[test]
#[ignore = "slow"]
fn an_empty_or_large_file_does_not_replace_a_checkpoint() {
    let cluster = TestCluster::of_any_size();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let script = r#"case $TENURE_ATTEMPT in
        *#1) echo good > "$TENURE_CHECKPOINT"; exit 1 ;;
        *#2) : > "$TENURE_CHECKPOINT"; exit 1 ;;
        *#3) head -c 300000 /dev/zero > "$TENURE_CHECKPOINT.new"; mv "$TENURE_CHECKPOINT.new" "$TENURE_CHECKPOINT"; exit 1 ;;
        *) cat "$TENURE_CHECKPOINT" ;;
    esac"#;
    let (nodes, notes) = (cluster.processes.https().join(","), folder.path().join("notes"));
    let mut worker = command(&["--node", &nodes, "worker", "exec", "steps", "--", "sh", "-c", script], folder.path());
    worker.stdin(Stdio::null()).stderr(File::create(&notes).expect("the folder is there"));
    let _worker = Running(worker.spawn().expect("the binary is there"));
    let task = cluster.submit(NewTask { queue: true, backoff_ms: Some(1), ..NewTask::new("steps", &()) });
    assert_eq!(cluster.ended(&task).output.as_deref(), Some("good\n"));
    assert!(std::fs::read_to_string(notes).expect("it is text").contains("a checkpoint is not stored"));
}

/// Serves a fake node on a free port, and returns its address.
async fn serve(node: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    tokio::spawn(axum::serve(listener, node).into_future());
    address
}

/// The reports that a node has got, each with its verb.
type Reports = Arc<Mutex<Vec<(String, Value)>>>;

/// Answers like a node of release 0.3.0 behind a proxy that refuses all reports: a poll gets the attempt unless it names
/// it.
async fn refuse_reports(
    State(reports): State<Reports>,
    Path(verb): Path<String>,
    Json(body): Json<Value>,
) -> (StatusCode, Json<Value>) {
    if verb == "complete" || verb == "fail" {
        reports.lock().push((verb, body));
        let problem = json!({ "type": "about:blank#too-large", "code": "too-large", "detail": "it is too large" });
        return (StatusCode::PAYLOAD_TOO_LARGE, Json(problem));
    }
    if verb == "poll" && body["held"] == json!([]) {
        return (
            StatusCode::OK,
            Json(json!({ "schema": "tenure/v1", "tasks": [{ "id": "t1", "attempt": "t1#1", "fence": 7 }] })),
        );
    }
    tokio::time::sleep(std::time::Duration::from_millis(body["wait_ms"].as_u64().unwrap_or_default())).await;
    (StatusCode::OK, Json(json!({ "schema": "tenure/v1" })))
}

#[test]
#[ignore = "slow"]
fn a_program_runs_once_although_no_report_gets_through_and_the_node_sends_its_attempt_again() {
    let (folder, reports) = (tempfile::tempdir().expect("a temporary folder"), Reports::default());
    let (leaves, mut left) = tokio::sync::mpsc::unbounded_channel();
    // The answer never comes, so the worker does not register again during the test.
    let leave = move || {
        leaves.send(()).expect("the test waits");
        std::future::pending::<()>()
    };
    let node = Router::new()
        .route("/v1/workers", post(async || Json(json!({ "schema": "tenure/v1", "worker": "w", "ttl_ms": 60_000 }))))
        .route("/v1/workers/w", delete(leave))
        .route("/v1/workers/w/{verb}", post(refuse_reports))
        .with_state(reports.clone());
    runtime().block_on(async {
        let address = serve(node).await;
        let args = ["--node", &address, "worker", "exec", "pay", "--", "sh", "-c", "echo paid >> runs"];
        let mut worker = command(&args, folder.path());
        let _worker = Running(worker.current_dir(&folder).stderr(Stdio::null()).spawn().expect("the binary is there"));
        tokio::time::timeout(TIMEOUT, left.recv()).await.expect("the worker hands the attempt back by leaving");
    });
    assert_eq!(std::fs::read_to_string(folder.path().join("runs")).expect("it has run"), "paid\n");
    let reports = reports.lock();
    assert_eq!(reports.iter().map(|(verb, _)| verb).collect::<Vec<_>>(), ["complete", "fail"]);
    assert_eq!(reports[1].1["message"], "the result was refused: it is too large");
    assert_eq!(reports[1].1["retry"], false);
}

#[test]
#[ignore = "slow"]
fn an_attempt_whose_result_reaches_no_master_is_handed_back_and_does_not_fail() {
    let (folder, (releases, mut released)) = (tempfile::tempdir().unwrap(), tokio::sync::mpsc::unbounded_channel());
    let release = move || {
        releases.send(()).expect("the test waits");
        std::future::pending::<()>()
    };
    let no_master = async || {
        let problem = json!({ "type": "about:blank#no-quorum", "code": "no-quorum", "detail": "no master" });
        (StatusCode::SERVICE_UNAVAILABLE, Json(problem))
    };
    let reports = Reports::default();
    let node = Router::new()
        .route("/v1/workers", post(async || Json(json!({ "schema": "tenure/v1", "worker": "w", "ttl_ms": 6_000 }))))
        .route("/v1/workers/w/complete", post(no_master))
        .route("/v1/workers/w/release", post(release))
        .route("/v1/workers/w/{verb}", post(refuse_reports))
        .with_state(reports.clone());
    runtime().block_on(async {
        let address = serve(node).await;
        let mut worker = command(&["--node", &address, "worker", "exec", "pay", "--", "true"], folder.path());
        let _worker = Running(worker.stderr(Stdio::null()).spawn().expect("the binary is there"));
        tokio::time::timeout(TIMEOUT, released.recv()).await.expect("the worker hands the attempt back");
    });
    assert!(reports.lock().is_empty());
}

#[test]
#[ignore = "slow"]
fn a_worker_whose_polls_fail_says_so_and_hands_its_tasks_back() {
    let (folder, (leaves, mut left)) = (tempfile::tempdir().unwrap(), tokio::sync::mpsc::unbounded_channel());
    let leave = move || {
        leaves.send(()).expect("the test waits");
        std::future::pending::<()>()
    };
    let node = Router::new()
        .route("/v1/workers", post(async || Json(json!({ "schema": "tenure/v1", "worker": "w", "ttl_ms": 4_000 }))))
        .route("/v1/workers/w", delete(leave))
        .route("/v1/workers/w/poll", post(async || StatusCode::BAD_GATEWAY))
        .route("/v1/workers/w/heartbeat", post(async || Json(json!({ "schema": "tenure/v1" }))));
    let notes = folder.path().join("notes");
    runtime().block_on(async {
        let address = serve(node).await;
        let mut worker = command(&["--node", &address, "worker", "exec", "pay", "--", "true"], folder.path());
        let _worker = Running(worker.stderr(File::create(&notes).unwrap()).spawn().expect("the binary is there"));
        tokio::time::timeout(TIMEOUT, left.recv()).await.expect("the worker hands its tasks back by leaving");
    });
    assert!(std::fs::read_to_string(notes).unwrap().contains("keep failing"));
}

#[test]
#[ignore = "slow"]
fn both_recipes_keep_the_token_of_a_worker_out_of_the_variables_of_its_program() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let (node, file) = (cluster.processes.http(0).to_string(), folder.path().join("worker.token"));
    let token = out(&tenure(&["--node", &node, "token", "new", "worker", "--role=submitter"], folder.path()));
    assert!(!token.is_empty(), "the token is created");
    std::fs::write(&file, &token).expect("the folder is there");
    let file = file.to_str().expect("a plain path");
    for (kind, variable, words, is_inherited) in [
        ("plain", &*token, &["--", "env"][..], true),
        ("unset", &token, &["--", "env", "-u", "TENURE_TOKEN", "env"], false),
        ("file", "", &["--token-file", file, "--", "env"], false),
    ] {
        let mut worker = command(&[&["--node", &node, "worker", "exec", kind], words].concat(), folder.path());
        worker.env("TENURE_TOKEN", variable).stderr(Stdio::null());
        let _worker = Running(worker.spawn().expect("the binary is there"));
        let task = cluster.submit(NewTask { queue: true, ..NewTask::new(kind, &()) });
        let variables = cluster.ended(&task).output.expect("the program has run");
        assert!(variables.contains("TENURE_FENCE="), "{kind}");
        assert_eq!(variables.contains(&token), is_inherited, "{kind}");
    }
}
