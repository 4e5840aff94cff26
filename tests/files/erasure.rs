//! Tests of `task erase` and `job erase` (D48 and O5 in the rules).

use std::collections::BTreeSet;
use std::fs;
use std::process::Output;

use axum::http::{StatusCode, Uri};
use axum::{Json, Router};
use serde_json::json;
use tenure_api::client::{Cluster, Request};
use tenure_api::types::{ErasedTasks, NewTask};
use tokio::net::TcpListener;

use crate::command_line::{ask, err, out};
use crate::support::{BINARY, TIMEOUT, TestCluster, command, shell, tenure};

#[test]
#[ignore = "slow"]
fn an_erased_job_leaves_no_file_even_on_a_node_that_was_down() {
    let mut cluster = TestCluster::start();
    let other = cluster.ended(&cluster.submit_script("echo other")).id;
    let lines = cluster.processes.folder().join("lines");
    fs::write(&lines, format!("echo {ADDRESS}; seq 1000\necho {ADDRESS}; exit 3\n")).unwrap();
    let input = format!("--input={}", lines.display());
    ask(&cluster, &["map", "--job=export", "--retries=0", "--needs=name=n3", &input, "--", "sh", "-c"]);
    // Only the history knows the first task of the line that runs again.
    ask(&cluster, &["job", "retry", "export"]);
    ask(&cluster, &["job", "wait", "export"]);
    cluster.until("each node has written the address", || (0..3).all(|index| has_address(&cluster, index)));

    let member = out(&ask(&cluster, &["task", "history", "--job=export", "--limit=1", "-o", "name"]));
    let kept = ask(&cluster, &["task", "erase", &member]);
    assert_eq!((result(&kept), err(&kept).contains("tenure job erase")), ((Some(1), "erased tasks: 0".into()), true));
    assert_eq!(ask(&cluster, &["job", "erase", ""]).status.code(), Some(2), "no name does not mean all jobs");

    cluster.stop(2);
    cluster.ready();
    let answer = ask(&cluster, &["job", "erase", "export", "-o", "json"]);
    assert!(answer.status.success(), "{}", err(&answer));
    let erased: ErasedTasks = serde_json::from_slice(&answer.stdout).unwrap();
    assert_eq!((erased.count, Vec::from_iter(erased.unreached.iter().map(|it| it.node.as_str()))), (3, vec!["n3"]));
    assert_eq!([0, 1, 2].map(|index| has_address(&cluster, index)), [false, false, true]);

    cluster.processes.restart(2).expect("it starts");
    cluster.ready();
    assert_eq!(result(&ask(&cluster, &["job", "erase", "export"])), (Some(5), String::new()));
    cluster.until("no node has the address", || !(0..3).any(|index| has_address(&cluster, index)));
    assert_eq!(out(&ask(&cluster, &["task", "history", "-o", "name"])), other);
    assert_eq!(out(&ask(&cluster, &["task", "logs", &other])), "other");
    assert_eq!(ask(&cluster, &["task", "erase", "unknown-key"]).status.code(), Some(5));
    let partial = ask(&cluster, &["task", "erase", &member, "unknown-key", &other, "t99"]);
    assert_eq!(result(&partial), (Some(1), "erased tasks: 2".into()));
    assert!(err(&partial).contains("no task has the idempotency key `unknown-key`"), "{}", err(&partial));
}

#[test]
fn job_erase_spares_a_running_job_and_names_the_gaps() {
    let cluster = TestCluster::with(|settings| (settings.nodes, settings.flags) = (1, vec!["--history=0".into()]));
    let lines = cluster.processes.folder().join("lines");
    fs::write(&lines, "600\n").unwrap();
    let input = format!("--input={}", lines.display());
    assert!(ask(&cluster, &["map", "--job=export", "--detach", &input, "--", "sleep"]).status.success());

    for (name, reason) in [("export", "job erase --force export"), ("import", "has a gap")] {
        let refused = ask(&cluster, &["job", "erase", name]);
        assert!(!refused.status.success() && err(&refused).contains(reason), "{}", err(&refused));
    }
    assert_eq!(result(&ask(&cluster, &["job", "erase", "--force", "export"])), (Some(0), "erased tasks: 1".into()));
    for verb in ["erase", "get", "cancel", "replay"] {
        let unknown = ask(&cluster, &["task", verb, "order-17"]);
        assert!(unknown.status.code() == Some(5) && err(&unknown).contains("has a gap"), "{verb}: {}", err(&unknown));
    }
}

/// After a restore, only the archive has the key of a task whose default `keep` has ended. That takes an hour, so a
/// mock responds as such a node does.
#[test]
fn a_key_is_erased_although_its_lookup_finds_nothing() {
    let respond = async |uri: Uri, body: String| match uri.path() {
        "/v1/tasks:find" | "/v1/tasks:history" => (StatusCode::OK, Json(json!({ "schema": "tenure/v1" }))),
        "/v1/tasks:erase" => {
            (StatusCode::OK, Json(json!({ "schema": "tenure/v1", "count": u8::from(body.contains("archived")) })))
        }
        _ => (StatusCode::NOT_FOUND, Json(json!({ "type": "about:blank#not-found", "code": "not-found" }))),
    };
    let (runtime, context) = (tokio::runtime::Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let node = format!("--node={}", listener.local_addr().unwrap());
    runtime.spawn(async move { axum::serve(listener, Router::new().fallback(respond)).await });

    let erase = |keys: &[&str]| result(&tenure(&[&[node.as_str(), "task", "erase"], keys].concat(), context.path()));
    assert_eq!(erase(&["archived"]), (Some(0), "erased tasks: 1".into()));
    assert_eq!(erase(&["unknown", "archived"]), (Some(1), "erased tasks: 1".into()));
    assert_eq!(erase(&["unknown"]), (Some(5), String::new()));
}

#[test]
#[ignore = "slow"]
fn the_history_decides_which_team_may_erase_an_expired_task() {
    let folder = tempfile::tempdir().unwrap();
    let secret = folder.path().join("test.secret");
    assert!(tenure(&["secret", "new", secret.to_str().unwrap()], folder.path()).status.success());
    let mut cluster = TestCluster::with(|settings| {
        (settings.nodes, settings.flags) = (1, vec![format!("--secret={}", secret.display())]);
    });
    let [first, other, second] = ["a/mail", "b/mail", "a/mail"]
        .map(|kind| cluster.submit(NewTask { kind: kind.into(), queue: true, ..shell("") }));
    ask(&cluster, &["task", "cancel", &first, &other, &second]);
    assert!(ask(&cluster, &["task", "purge", "--ended", "--all"]).status.success());
    let lines = folder.path().join("lines");
    fs::write(&lines, "1\n").unwrap();
    let input = format!("--input={}", lines.display());
    assert!(ask(&cluster, &["map", "--job=a/j", &input, "--", "echo"]).status.success());
    let token = out(&ask(&cluster, &["token", "new", "a", "--role=operator", "--prefix=a/"]));
    cluster.processes.restart_with_flags(0, &["--require-token"]).expect("it starts again");
    cluster.ready();

    let erase = |tasks: &[&String]| {
        let node = format!("--node={}", cluster.processes.http(0));
        let mut erase = command(&[&node, "task", "erase", "-o", "name"], folder.path());
        result(&erase.args(tasks).env("TENURE_TOKEN", &token).output().unwrap())
    };
    assert_eq!(erase(&[&first, &other]), (Some(77), String::new()));
    assert_eq!(erase(&[&first, &second]), (Some(0), "2".into()));
    assert_eq!(erase(&[&first]), (Some(1), "0".into()));

    // The job belongs to the team, but the kind of its task does not.
    let node = format!("--node={}", cluster.processes.http(0));
    let mut erase_job = command(&[&node, "job", "erase", "a/j"], folder.path());
    let told = err(&erase_job.env("TENURE_TOKEN", &token).output().unwrap());
    assert!(told.contains("1 task cannot be erased") && !told.contains("found"), "{told}");
}

#[test]
#[ignore = "slow"]
fn no_route_of_any_node_has_the_data_of_an_erased_key() {
    let cluster = TestCluster::start();
    let other = cluster.ended(&cluster.submit_script("echo other")).id;
    fail_order_and_its_replay(&cluster);
    let before = routes_with_address(&cluster, 0);
    for route in ["/v1/events", "/v1/tasks:history", "/v1/tasks/{id}", "/v1/tasks/{id}/logs", "/v1/tasks/{id}/steps"] {
        assert!(before.contains(route), "{route} is not among {before:?}");
    }

    let erased = erase_when_free(&cluster, "order-17");
    assert_eq!((erased.count, erased.related), (2, 5), "two runs with a hook and an undo task each, and one child");
    for index in 0..3 {
        assert_no_route_has_address(&cluster, index);
        assert!(!has_address(&cluster, index), "node {index}");
    }
    assert_eq!(out(&ask(&cluster, &["task", "history", "-o", "name"])), other);
    assert!(erased.gaps.is_empty() && erased.remains.iter().any(|place| place.contains("before-recovery-0")));
}

#[test]
#[ignore = "slow"]
fn without_a_history_the_records_lead_to_the_work_of_a_key_and_the_gap_is_named() {
    let cluster = TestCluster::with(|settings| {
        (settings.nodes, settings.slots, settings.flags) = (1, 2, vec!["--history=0".into()]);
    });
    fail_order_and_its_replay(&cluster);
    let erased = erase_when_free(&cluster, "order-17");
    assert_eq!((erased.count, erased.related, erased.gaps.len()), (2, 5, 1));
    assert_no_route_has_address(&cluster, 0);
}

#[test]
#[ignore = "slow"]
fn an_id_takes_its_hook_along_and_names_its_replay_and_a_running_replay_keeps_the_key() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let mark = cluster.processes.folder().join("has-failed");
    let script = format!("test -e '{0}' && exec sleep 600; touch '{0}'; exit 1", mark.display());
    let submit = ["submit", "exec", "--key=order-17", "--retries=0", "--on-failure=true", "-o", "name", "--"];
    let first = out(&ask(&cluster, &[&submit[..], &["sh", "-c", &script]].concat()));
    cluster.ended(&first);
    cluster.until("the hook has ended", || cluster.is_idle());
    assert!(ask(&cluster, &["task", "replay", "order-17"]).status.success());

    let kept = ask(&cluster, &["task", "erase", "order-17"]);
    assert_eq!(result(&kept), (Some(1), "erased tasks: 0".into()));
    assert!(err(&kept).contains("2 tasks cannot be erased: t1 t3"), "{}", err(&kept));
    let erased = erase_when_free(&cluster, &first);
    assert_eq!((erased.count, erased.related, erased.replays), (1, 1, vec!["t3".to_owned()]));
}

/// Runs the work `order-17` twice. Its input, steps, logs, errors, child, hooks and undo tasks all have the address.
fn fail_order_and_its_replay(cluster: &TestCluster) {
    let folder = cluster.processes.folder();
    let (fence, go) = (folder.join("fence"), folder.join("go"));
    let script = format!(
        "'{BINARY}' step reserve --undo 'echo {ADDRESS}' -- echo {ADDRESS}; echo $TENURE_FENCE > '{}'; \
         until test -e '{}'; do sleep 0.1; done; echo no card of {ADDRESS} >&2; exit 1",
        fence.display(),
        go.display()
    );
    let submit =
        ["submit", "exec", "--key=order-17", "--retries=1", "--backoff=10ms", "--on-failure=cat", "-o", "name"];
    let order = out(&ask(cluster, &[&submit[..], &["--", "sh", "-c", &script]].concat()));
    let read_fence = || fs::read_to_string(&fence).ok()?.trim().parse::<u64>().ok();
    cluster.until("the order runs", || read_fence().is_some());
    let child = shell(&format!("echo {ADDRESS}"));
    let children = json!({ "fence": read_fence(), "name": "mail", "total": 1, "first": 1, "tasks": [child] });
    let request = Request::post(format!("/v1/tasks/{order}/steps/children")).json(&children);
    cluster.wait(cluster.http().send(request)).expect("the attempt may have children");
    let is_mailed =
        || !out(&ask(cluster, &["task", "ls", "--state=done", "--parent", &order, "-o", "name"])).is_empty();
    cluster.until("the child is done", is_mailed);
    fs::write(&go, "").unwrap();
    cluster.ended(&order);
    let replay = ["task", "replay", "order-17", "--repeat-step=mail"];
    cluster.until("the order can be replayed", || ask(cluster, &replay).status.success());
    ask(cluster, &["task", "wait", "order-17"]);
    cluster.until("the hooks and undo tasks have ended", || cluster.is_idle());
}

/// Erases a task or a key. A hook keeps its task for a moment after its own end.
fn erase_when_free(cluster: &TestCluster, name: &str) -> ErasedTasks {
    let mut erased = ErasedTasks::default();
    cluster.until("nothing needs the tasks", || {
        let answer = ask(cluster, &["task", "erase", name, "-o", "json"]);
        erased = serde_json::from_slice(&answer.stdout).unwrap_or_else(|_| panic!("{}", err(&answer)));
        erased.count > 0
    });
    assert!(erased.kept.is_empty() && erased.kept_related.is_empty() && erased.unreached.is_empty(), "{erased:?}");
    erased
}

fn assert_no_route_has_address(cluster: &TestCluster, index: usize) {
    // The state removes the steps of an erased task with its next entries, and a backup has them until then.
    let mut routes = routes_with_address(cluster, index);
    routes.remove("/v1/backup");
    assert_eq!(routes, BTreeSet::new(), "node {index}");
    cluster.until("a new backup lacks the address", || routes_with_address(cluster, index).is_empty());
}

/// Returns the routes with which a node shows the address. It reads all routes, and the routes of tasks for each id.
fn routes_with_address(cluster: &TestCluster, index: usize) -> BTreeSet<&'static str> {
    let client = Cluster::new([cluster.processes.http(index).to_string()]).timeout(TIMEOUT);
    let shows = |path: &str| match cluster.wait(client.send_to(&client.nodes()[0], Request::get(path))) {
        Ok(reply) => String::from_utf8_lossy(&reply.body).contains(ADDRESS),
        Err(error) => format!("{error:?}").contains(ADDRESS),
    };
    let mut routes = BTreeSet::new();
    for route in tenure_api::routes::all().filter(|route| route.method.is_safe()) {
        let ids = if route.path.starts_with("/v1/tasks/") { 1..=10 } else { 1..=1 };
        let with_id = |id: u32| route.path.replace("{id}", &format!("t{id}"));
        let filled = |path: String| {
            Vec::from_iter(path.split('/').map(|part| if part.starts_with('{') { "exec" } else { part })).join("/")
        };
        if ids.map(with_id).map(filled).any(|path| shows(&path)) {
            routes.insert(route.path);
        }
    }
    routes
}

fn result(answer: &Output) -> (Option<i32>, String) {
    (answer.status.code(), out(answer))
}

/// Returns true if an output, a log or the history of a node has the address.
fn has_address(cluster: &TestCluster, index: usize) -> bool {
    let data = cluster.processes.folder().join(cluster.processes.label(index));
    let folders = ["outputs", "copies", "spare-outputs", "failed-logs", "task-logs", "history"];
    let files = folders.iter().flat_map(|folder| fs::read_dir(data.join(folder))).flatten().flatten();
    files.flat_map(|file| fs::read(file.path())).any(|bytes| String::from_utf8_lossy(&bytes).contains(ADDRESS))
}

const ADDRESS: &str = "jo@example.org";
