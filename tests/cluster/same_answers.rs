//! The comparison of a voter and a node without the log, for every read in the description of the HTTP interface.

use std::collections::BTreeMap;

use axum::http::Method;
use serde_json::{Value, json};
use tenure_api::client::{Cluster, Request};
use tenure_api::types::Part;

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, comes_true, tenure};

#[test]
#[ignore = "slow"]
fn a_node_without_the_log_answers_every_read_like_a_voter() {
    let cluster = TestCluster::with(|settings| (settings.nodes, settings.demo_actors) = (2, true));
    let voter = usize::from(cluster.answer(0).part != Part::Voter);
    assert_eq!(cluster.answer(1 - voter).part, Part::Member);
    let objects = Objects::create(&cluster);

    let description: Value = serde_json::from_str(tenure_api::openapi::TEXT).expect("it is JSON");
    let routes = description["paths"].as_object().expect("it has routes").iter();
    let reads = routes.filter(|(route, methods)| route.starts_with("/v1/") && methods["get"].is_object());
    let compared = reads.map(|(route, _)| route.as_str()).filter(|route| !OWN_ROUTES.contains(route));
    for path in compared.chain(FILTERED).flat_map(|route| objects.paths(route)) {
        let mut answers = [Value::Null, Value::Null];
        // The time of the cluster may advance between the two reads.
        comes_true(|| {
            answers = [voter, 1 - voter].map(|index| read(&cluster, index, &path));
            answers[0] == answers[1]
        });
        assert_eq!(answers[0], answers[1], "{path}");
    }

    let member = cluster.processes.http(1 - voter).to_string();
    let at_member = |args: &[&str]| {
        let output = tenure(&[&["--node", member.as_str()], args].concat(), cluster.processes.folder());
        assert!(output.status.success(), "{args:?}: {}", err(&output));
        out(&output)
    };
    let large = at_member(&["submit", "tenure.echo", "1", "--queue", "--cpus=100000"]);
    let explained = at_member(&["explain", &large]);
    assert!(explained.contains("offers cpus=100000"), "{explained}");
}

/// The ids of the objects in the cluster. Those with a name are all called `a`.
struct Objects {
    session: String,
    /// One claim for each sort of right.
    claims: BTreeMap<&'static str, String>,
}

impl Objects {
    fn create(cluster: &TestCluster) -> Self {
        cluster.ended(&cluster.submit_script("echo hello"));
        for line in [
            "limit set a --at-once 2",
            "submit later 2 --queue --limit a --key a",
            "submit later 3 --queue --tenant acme --after t2",
            "submit tenure.sleep 4 --retries 0",
            "kv put a 1",
            "schedule add a --every 24h -- true",
            "actor call demo.counter a 1",
        ] {
            let output = ask(cluster, &line.split(' ').collect::<Vec<_>>());
            assert!(output.status.success(), "{line}: {}", err(&output));
        }
        let send = |method, path: &str, body: Value| -> Value {
            let reply = cluster.wait(cluster.client.send(Request::new(method, format!("/v1/{path}")).json(&body)));
            serde_json::from_slice(&reply.expect(path).body).expect("it is JSON")
        };
        let post = |path: &str, body| send(Method::POST, path, body);
        let id = |value: &Value| value.as_str().expect("an id").to_owned();
        send(Method::PUT, "jobs/a", json!({}));
        let tasks = ["tenure.echo", "tenure.sleep"].map(|kind| json!({ "kind": kind, "payload": 1, "retries": 0 }));
        post("jobs/a/tasks", json!({ "first": 1, "tasks": tasks }));
        post("jobs/a/close", json!({ "total": 2 }));
        post("counters/a", json!({ "by": 1 }));
        post("queues/a/items", json!({ "value": "1" }));
        post("tokens", json!({ "name": "a", "role": "observer" }));
        post("workers", json!({ "kinds": ["a"], "ttl_ms": 600_000 }));
        let session = id(&post("sessions", json!({ "ttl_ms": 600_000 }))["session"]);
        send(Method::PUT, &format!("shards/a/members/{session}"), json!({ "count": 2 }));
        let claims = ["barriers", "elections", "groups", "locks", "once", "queues", "semaphores"].map(|sort| {
            let body = match sort {
                "barriers" => json!({ "session": session, "parties": 1 }),
                "semaphores" => json!({ "session": session, "limit": 2 }),
                _ => json!({ "session": session }),
            };
            (sort, id(&post(&format!("{sort}/a"), body)["claim"]))
        });
        Self { session, claims: claims.into() }
    }

    /// Returns the paths at which a route finds these objects.
    fn paths(&self, route: &str) -> Vec<String> {
        let claim = route.split('/').find_map(|sort| self.claims.get(sort)).map_or("", String::as_str);
        let named = route.replace("{name}", "a").replace("{key}", "a").replace("{kind}", "demo.counter");
        let path = named.replace("{claim}", claim).replace("{session}", &self.session).replace(":find", ":find?key=a");
        let ids: &[&str] = match route.strip_prefix("/v1/tasks/{id}") {
            Some("/logs" | "/stdout" | "/stderr" | "/files") => &["t1"],
            Some("/input") => &["t2"],
            Some(_) => &["t1", "t2", "t3", "t4"],
            None => &[&self.session],
        };
        ids.iter().map(|id| path.replace("{id}", id)).collect()
    }
}

/// Returns the answer of one node, without the fields that describe the node or come from its clock.
fn read(cluster: &TestCluster, index: usize, path: &str) -> Value {
    let node = Cluster::new([cluster.processes.http(index).to_string()]);
    let body = cluster.wait(node.send(Request::get(path))).expect(path).body;
    let mut answer: Value = serde_json::from_slice(&body).unwrap_or_else(|_| String::from_utf8_lossy(&body).into());
    match path {
        "/v1/status" => OWN_STATUS.iter().for_each(|field| answer[field] = Value::Null),
        "/v1/events" => clear_in_each(&mut answer["events"], "date"),
        "/v1/members" => clear_in_each(&mut answer["members"], "rtt_ms"),
        _ => {}
    }
    answer
}

fn clear_in_each(list: &mut Value, field: &str) {
    list.as_array_mut().into_iter().flatten().for_each(|item| item[field] = Value::Null);
}

/// Routes whose answer is the asked node's own: a file with its date, and what it has observed.
const OWN_ROUTES: [&str; 3] = ["/v1/backup", "/v1/history", "/v1/masters"];

/// Fields of the status that describe the asked node and its log.
const OWN_STATUS: [&str; 13] = [
    "node",
    "label",
    "incarnation",
    "role",
    "part",
    "heard",
    "lease_ms",
    "commit",
    "applied",
    "revision",
    "state_hash",
    "log_base",
    "snapshot",
];

/// Reads whose parameters lead to other queries.
const FILTERED: [&str; 5] = [
    "/v1/jobs/a?wait=5s",
    "/v1/jobs/a/tasks?ended&wait=5s",
    "/v1/tasks?kind=later",
    "/v1/tasks?dead=true",
    "/v1/tasks?held=true",
];
