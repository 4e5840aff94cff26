//! Tests of the sessions of external workers: their list, their moves, and the ends of their attempts.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use tenure_api::client::{Cluster, Request};
use tenure_api::types::{NewTask, TaskEventKind, TaskState, Worker, Workers};

use crate::command_line::{ask, out};
use crate::support::{BINARY, Running, TestCluster, command};

/// Starts `tenure worker exec job` with these flags and this script.
fn start(cluster: &TestCluster, nodes: &[String], flags: &[&str], script: &str) -> Running {
    let args = [&["worker", "exec", "job"], flags, &["--", "sh", "-c", script]].concat();
    let mut worker = command(&args, cluster.processes.folder());
    Running(worker.env("TENURE_NODES", nodes.join(",")).stdin(Stdio::null()).spawn().expect("the binary is there"))
}

fn workers(cluster: &TestCluster) -> Vec<Worker> {
    cluster.wait(cluster.http().get::<Workers>("/v1/workers")).map(|page| page.workers).unwrap_or_default()
}

fn job() -> NewTask {
    NewTask { queue: true, ..NewTask::new("job", &()) }
}

fn post(cluster: &TestCluster, path: &str, body: &Value) -> Value {
    let reply = cluster.wait(cluster.http().send(Request::post(path).json(body)));
    reply.and_then(|reply| reply.json()).expect("the node accepts it")
}

#[test]
#[ignore = "slow"]
fn six_busy_workers_go_on_when_their_nodes_are_killed_and_restarted() {
    let mut cluster = TestCluster::start();
    let (runs, nodes) = (cluster.ledger("runs"), cluster.processes.https());
    let script = format!("{}; {}; echo done", runs.append("$TENURE_ATTEMPT"), runs.until_open());
    let _workers: Vec<_> = (0..6).map(|_| start(&cluster, &nodes, &["--ttl", "40s"], &script)).collect();
    let tasks: Vec<String> = (0..6).map(|_| cluster.submit(job())).collect();
    cluster.until("all workers are busy", || runs.lines().len() == 6);
    for index in 0..3 {
        let name = format!("n{}", index + 1);
        cluster.processes.kill(index);
        cluster.until("no worker is at the dead node", || {
            workers(&cluster).iter().filter(|worker| worker.label != name).count() == 6
        });
        cluster.processes.restart(index).expect("it has started before");
        cluster.ready();
    }
    runs.open();
    for task in &tasks {
        let ended = cluster.ended(task);
        assert_eq!((ended.attempts, ended.output.as_deref()), (1, Some("done\n")));
    }
    assert_eq!(runs.lines().len(), 6);
}

#[test]
#[ignore = "slow"]
fn a_worker_keeps_its_task_if_its_move_takes_a_fifth_of_the_lease_to_commit() {
    let mut cluster = TestCluster::start();
    let (runs, nodes, (master, _)) = (cluster.ledger("runs"), cluster.processes.https(), cluster.master_after(0));
    let followers = [(master + 1) % 3, (master + 2) % 3];
    let script = format!("{}; {}; echo done", runs.append("$TENURE_ATTEMPT"), runs.until_open());
    let _worker = start(&cluster, &followers.map(|index| nodes[index].clone()), &["--ttl", "25s"], &script);
    let task = cluster.submit(job());
    cluster.until("the worker is busy", || runs.lines().len() == 1);
    let is_at = |cluster: &TestCluster, index: usize| {
        workers(cluster).iter().any(|worker| worker.label == format!("n{}", index + 1))
    };
    let [from, to] = if is_at(&cluster, followers[0]) { followers } else { [followers[1], followers[0]] };

    // Every commit needs this disk once the other follower is dead.
    cluster.delay_syncs(to, Duration::from_secs(5));
    cluster.processes.kill(from);
    cluster.until("the worker has moved", || is_at(&cluster, to));
    // A result is accepted only after the worker has learned of its move.
    runs.open();
    let ended = cluster.ended(&task);
    assert_eq!((ended.attempts, ended.output.as_deref(), runs.lines().len()), (1, Some("done\n"), 1));
}

#[test]
#[ignore = "slow"]
fn the_output_after_a_move_has_no_note_about_a_loss() {
    let cluster = TestCluster::start();
    let nodes = cluster.processes.https();
    let post_at = |index: usize, path: &str, body: Value| -> Value {
        let node = Cluster::new([nodes[index].clone()]);
        cluster.wait(node.post(path, &body)).expect("the node accepts it")
    };
    let registered = post_at(0, "/v1/workers", json!({ "kinds": ["job"], "ttl_ms": 60_000, "can_move": true }));
    let worker = registered["worker"].as_str().expect("it has an id");
    let task = cluster.submit(job());
    let polled = post_at(0, &format!("/v1/workers/{worker}/poll"), json!({ "wait_ms": 30_000 }));
    let (attempt, fence) = (&polled["tasks"][0]["attempt"], &polled["tasks"][0]["fence"]);
    post_at(0, &format!("/v1/workers/{worker}/log"), json!({ "fence": fence, "offset": 0, "output": "before\n" }));

    let resume =
        json!({ "worker": worker, "moves": 1, "held": [{ "fence": fence, "ran_ms": 1 }], "last_fence": fence });
    post_at(1, "/v1/workers", json!({ "kinds": ["job"], "ttl_ms": 60_000, "resume": resume }));
    post_at(1, &format!("/v1/workers/{worker}/log"), json!({ "fence": fence, "offset": 7, "output": "after\n" }));
    post_at(1, &format!("/v1/workers/{worker}/complete"), json!({ "attempt": attempt, "fence": fence }));
    cluster.until("the output is stored", || out(&ask(&cluster, &["task", "logs", &task])) == "after");
}

#[test]
#[ignore = "slow"]
fn a_program_lends_its_only_slot_while_it_waits_for_a_task() {
    let cluster = TestCluster::of_any_size();
    let script = format!("if grep -q child; then echo inner; else '{BINARY}' submit job child --wait; fi");
    let _worker = start(&cluster, &cluster.processes.https(), &[], &script);
    let parent = cluster.submit(job());
    assert_eq!(cluster.ended(&parent).output.as_deref(), Some("inner\n"));
}

#[test]
#[ignore = "slow"]
fn a_worker_that_is_ending_runs_the_child_of_its_parent_and_no_further_parent() {
    let cluster = TestCluster::of_any_size();
    let runs = cluster.ledger("runs");
    let wait = format!("{}; '{BINARY}' submit job child --queue --wait", runs.until_open());
    let script = format!("{}; if grep -q child; then echo inner; else {wait}; fi", runs.append("$TENURE_TASK"));
    let parents = [cluster.submit(job()), cluster.submit(job())];
    let mut worker = start(&cluster, &cluster.processes.https(), &[], &script);
    cluster.until("the first parent runs", || runs.lines().len() == 1);
    worker.signal(nix::sys::signal::Signal::SIGTERM);
    cluster.until("the worker is closed", || workers(&cluster).iter().any(|worker| worker.slots == 0));
    runs.open();
    assert_eq!(worker.code(), Some(0));
    assert_eq!(cluster.ended(&parents[0]).output.as_deref(), Some("inner\n"));
    assert_eq!(cluster.task(&runs.lines()[1]).parent.as_ref(), Some(&parents[0]));
    assert_eq!(cluster.count(&parents[1], TaskEventKind::Assigned), 0);
}

#[test]
#[ignore = "slow"]
fn a_worker_that_is_ending_hands_back_a_parent_whose_child_nobody_runs() {
    let cluster = TestCluster::of_any_size();
    let runs = cluster.ledger("runs");
    let script = format!("{}; '{BINARY}' submit unknown child --queue --wait", runs.append("$TENURE_TASK"));
    let parent = cluster.submit(job());
    let mut worker = start(&cluster, &cluster.processes.https(), &[], &script);
    cluster.until("the parent runs", || runs.lines().len() == 1);
    worker.signal(nix::sys::signal::Signal::SIGTERM);
    cluster.until("the parent is handed back", || cluster.task(&parent).state == TaskState::Pending);
    assert_eq!(worker.code(), Some(0));
    assert_eq!(cluster.count(&parent, TaskEventKind::Failed), 0);
}

#[test]
fn a_worker_is_listed_named_by_its_attempts_and_drained() {
    let cluster = TestCluster::of_any_size();
    let nodes = cluster.processes.https();
    let first = start(&cluster, &nodes, &["--name", "first", "--label", "gpu=yes", "--slots", "2"], "echo first");
    let _second = start(&cluster, &nodes, &["--name", "second"], "echo second");
    cluster.until("both are listed", || workers(&cluster).len() == 2);
    let listed = workers(&cluster).into_iter().find(|worker| worker.name == "first").expect("it is listed");
    assert_eq!((listed.pid, listed.slots, &listed.kinds[..]), (Some(first.0.id()), 2, &["job".to_owned()][..]));

    let needs = [("gpu".to_owned(), "yes".to_owned()), ("name".to_owned(), listed.label.clone())].into();
    let task = cluster.submit(NewTask { needs, ..job() });
    assert_eq!(cluster.ended(&task).output.as_deref(), Some("first\n"));
    let assigned = cluster.task(&task).history.remove(0);
    assert_eq!((assigned.worker, assigned.worker_name.as_deref()), (Some(listed.id), Some("first")));

    assert_eq!(out(&ask(&cluster, &["worker", "drain", "first"])), "first  drained");
    assert!(out(&ask(&cluster, &["worker", "ls"])).lines().any(|row| row.contains("first") && row.contains("drained")));
    for _ in 0..4 {
        assert_eq!(cluster.ended(&cluster.submit(job())).output.as_deref(), Some("second\n"));
    }
}

#[test]
#[ignore = "slow"]
fn the_drain_of_a_node_neither_awaits_nor_idles_a_worker_that_talks_to_it() {
    let cluster = TestCluster::of_any_size();
    let runs = cluster.ledger("runs");
    let script = format!("{}; {}", runs.append("$TENURE_ATTEMPT"), runs.until_open());
    let _worker = start(&cluster, &cluster.processes.https(), &["--slots", "2", "--ttl", "40s"], &script);
    cluster.submit(job());
    cluster.until("the worker is busy", || runs.lines().len() == 1);
    let node = workers(&cluster).pop().expect("it is listed").label;
    assert_eq!(out(&ask(&cluster, &["node", "drain", &node, "--timeout=20s"])), format!("{node}  drained"));
    cluster.submit(job());
    cluster.until("it gets another task", || runs.lines().len() == 2);
    runs.open();
}

#[test]
#[ignore = "slow"]
fn a_worker_with_a_thousand_kinds_has_its_time_limit_from_the_poll_on() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let kinds: Vec<String> = (1..1_000).map(|number| format!("kind{number}")).chain(["job".to_owned()]).collect();
    let registered = post(&cluster, "/v1/workers", &json!({ "kinds": kinds, "ttl_ms": 300_000 }));
    let path = format!("/v1/workers/{}", registered["worker"].as_str().expect("it has an id"));
    let task = cluster.submit(NewTask { timeout_ms: Some(1), retries: Some(0), ..job() });
    // This task ends later than a time limit that began with the grant.
    cluster.ended(&cluster.submit_script("sleep 2.5"));
    assert_eq!(cluster.task(&task).state, TaskState::Assigned);
    let polled = post(&cluster, &format!("{path}/poll"), &json!({ "wait_ms": 20_000 }));
    assert_eq!(polled["tasks"][0]["attempt"], format!("{task}#1"));
    assert_eq!(cluster.ended(&task).state, TaskState::Failed);
}

#[test]
#[ignore = "slow"]
fn an_attempt_beyond_its_time_limit_has_failed_when_its_worker_leaves() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let registered = post(&cluster, "/v1/workers", &json!({ "kinds": ["job"], "ttl_ms": 300_000 }));
    let worker = registered["worker"].as_str().expect("it has an id");
    let path = format!("/v1/workers/{worker}");
    let task = cluster.submit(NewTask { timeout_ms: Some(1), retries: Some(0), ..job() });
    let polled = post(&cluster, &format!("{path}/poll"), &json!({ "wait_ms": 20_000 }));
    let held = json!([polled["tasks"][0]["fence"]]);
    let orders = post(&cluster, &format!("{path}/heartbeat"), &json!({ "held": held, "wait_ms": 20_000 }));
    assert_eq!(orders["stop"], held);
    cluster
        .wait(cluster.http().call(tenure_api::tasks::workers::REMOVE, worker, &()))
        .expect("the node knows the worker");
    assert_eq!(cluster.ended(&task).state, TaskState::Failed);
}

#[test]
#[ignore = "slow"]
fn retries_permits_and_followers_wait_while_heartbeats_list_an_attempt_as_stopping() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let keyed = NewTask { one_per: Some("k".into()), ..job() };
    let late = cluster.submit(NewTask { timeout_ms: Some(1_000), backoff_ms: Some(1), ..job() });
    let cancelled = cluster.submit(keyed.clone());
    let next = cluster.submit(keyed);
    let follower = cluster.submit(NewTask { after: vec![cancelled.clone()], any_end: true, ..job() });
    let grants = || [&late, &next, &follower].map(|task| cluster.count(task, TaskEventKind::Assigned));

    let registered = post(&cluster, "/v1/workers", &json!({ "kinds": ["job"], "slots": 8, "ttl_ms": 4_000 }));
    assert_eq!(registered["knows_stopping"], true);
    let worker = registered["worker"].as_str().expect("it has an id");
    let send = |verb: &str, body: Value| post(&cluster, &format!("/v1/workers/{worker}/{verb}"), &body);
    let fetch = |count: usize| {
        let mut fences = Vec::new();
        cluster.until("the worker has its attempts", || {
            fences.extend(send("poll", json!({ "wait_ms": 1_000 }))["tasks"][0]["fence"].as_u64());
            fences.len() == count
        });
        fences
    };
    send("heartbeat", json!({ "wait_ms": 0 }));
    let held = fetch(2);
    assert!(ask(&cluster, &["task", "cancel", &cancelled]).status.success());
    cluster.until("both must stop", || send("heartbeat", json!({ "held": held, "wait_ms": 0 }))["stop"] == json!(held));
    // These heartbeats take three leases.
    for _ in 0..24 {
        assert_eq!(send("heartbeat", json!({ "held": held, "stopping": held, "wait_ms": 500 }))["stop"], json!([]));
    }
    assert_eq!(grants(), [1, 0, 0]);
    for fence in held {
        send("release", json!({ "fence": fence, "message": "it has stopped" }));
    }
    fetch(3);
    cluster.until("each has its turn", || matches!(grants(), [(2..), (1..), (1..)]));
}

#[test]
#[ignore = "slow"]
fn an_attempt_that_is_handed_back_uses_up_no_retry() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let registered = post(&cluster, "/v1/workers", &json!({ "kinds": ["job"], "ttl_ms": 300_000 }));
    let path = format!("/v1/workers/{}", registered["worker"].as_str().expect("it has an id"));
    let poll = || post(&cluster, &format!("{path}/poll"), &json!({ "wait_ms": 20_000 }))["tasks"][0].take();
    let task = cluster.submit(NewTask { retries: Some(0), ..job() });
    post(&cluster, &format!("{path}/release"), &json!({ "fence": poll()["fence"], "message": "no fault" }));
    let next = poll();
    assert_eq!((&next["attempt"], &next["previous"]["end"]), (&json!(format!("{task}#2")), &json!("not-held")));
}

#[test]
#[ignore = "slow"]
fn a_task_does_not_wait_for_a_worker_that_does_not_poll() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    post(&cluster, "/v1/workers", &json!({ "kinds": ["job"], "ttl_ms": 300_000 }));
    let task = cluster.submit(job());
    cluster.until("the idle worker has the task", || cluster.count(&task, TaskEventKind::Assigned) == 1);
    let _worker = start(&cluster, &cluster.processes.https(), &[], "echo done");
    assert_eq!(cluster.ended(&task).state, TaskState::Done);
}

#[test]
#[ignore = "slow"]
fn a_worker_without_a_node_has_stopped_its_program_when_the_next_task_of_the_key_starts() {
    let mut cluster = TestCluster::start();
    let (busy, nodes) = (cluster.processes.folder().join("busy"), cluster.processes.https());
    // The lock ends with the process, however that ends.
    let hold = format!("exec 9>'{0}.lock'; flock 9; touch '{0}'; exec sleep 1000", busy.display());
    let _cut_off = start(&cluster, &nodes[2..], &["--ttl", "6s"], &hold);
    let keyed = NewTask { one_per: Some("k".into()), retries: Some(0), ..job() };
    let first = cluster.submit(keyed.clone());
    cluster.until("the first program runs", || busy.exists());
    let _other = start(&cluster, &nodes[..1], &[], &format!("flock -n '{}.lock' true", busy.display()));
    cluster.processes.kill(2);
    cluster.until("the task is cancelled", || ask(&cluster, &["task", "cancel", &first]).status.success());
    assert_eq!(cluster.ended(&cluster.submit(keyed)).state, TaskState::Done);
}

#[test]
#[ignore = "slow"]
fn an_attached_task_ends_with_its_session_after_its_worker_has_moved() {
    let mut cluster = TestCluster::start();
    let (runs, session) = (cluster.ledger("runs"), cluster.open_session("waiter"));
    let script = format!("{}; {}", runs.append("$TENURE_ATTEMPT"), runs.until_open());
    let _worker = start(&cluster, &cluster.processes.https(), &["--ttl", "40s"], &script);
    let task = cluster.submit(NewTask { attached_to: Some(session.clone()), ..job() });
    cluster.until("the worker is busy", || runs.lines().len() == 1);
    let node = workers(&cluster).remove(0).label;
    cluster.processes.kill(["n1", "n2", "n3"].iter().position(|name| *name == node).expect("it is at a node"));
    cluster.until("the worker has moved", || workers(&cluster).iter().any(|worker| worker.label != node));
    assert!(ask(&cluster, &["session", "end", &session]).status.success());
    let ended = cluster.ended(&task);
    assert_eq!((ended.state, ended.attempts), (TaskState::Cancelled, 1));
}

#[test]
#[ignore = "slow"]
fn a_worker_waits_for_its_first_node() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let node = cluster.processes.https().remove(0);
    cluster.processes.kill(0);
    let mut worker = command(&["--node", &node, "worker", "exec", "job", "--", "true"], cluster.processes.folder());
    let mut worker = Running(worker.stderr(Stdio::piped()).spawn().expect("the binary is there"));
    let mut notes = BufReader::new(worker.0.stderr.take().expect("it is piped")).lines();
    assert!(notes.any(|note| note.expect("it is text").contains("no node answers")));
    cluster.processes.restart(0).expect("it has started before");
    cluster.ready();
    assert_eq!(cluster.ended(&cluster.submit(job())).state, TaskState::Done);
}
