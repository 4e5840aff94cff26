//! Tests of the list of problems. One voter of the fixture is always down.

use std::assert_matches;

use tenure_api::coordination::shards::{self, NewShardMember};
use tenure_protocol::access::{Access, ClientRole};
use tenure_protocol::version::Build;
use tenure_protocol::waits::{TaskWait, Unfit, WorkerExample, WorkerGroup};
use tenure_sdk::client::ClientInternals as _;
use tenure_state::{
    ActorAction, ActorId, ActorOperation, Capacity, KeyOperation, NewMessage, Outside, Program, Query, Resource, Sent,
    SetPurpose, TaskSpec, Transaction,
};

use super::*;
use crate::cluster::node_access::NodeAccess;
use crate::http::tests::actors::host::Host;
use crate::http::tests::two_teams::unlimited;

async fn problems(fixture: &Fixture) -> Vec<String> {
    let answer = without_dead_voters(fixture).await;
    assert_eq!(answer["unchecked"], json!([]));
    rows(&answer["problems"], &["severity", "message"])
}

/// Returns the list of problems, without the warnings about voters. Its first problem is the margin or the master.
async fn without_dead_voters(fixture: &Fixture) -> Value {
    let mut answer = fixture.get("/v1/problems").await;
    answer["problems"].as_array_mut().unwrap().retain(|problem| problem["code"] != "voter-down");
    answer
}

#[tokio::test]
async fn a_dead_voter_is_a_warning_and_the_margin_is_known_only_with_a_master() {
    let fixture = fixture();
    let answer = fixture.get("/v1/problems").await;
    assert_eq!(
        rows(&answer["problems"], &["severity", "code", "subject"]),
        ["critical margin ", "warning voter-down n3"]
    );
    assert_eq!(answer["margin"], 0);
    assert!(fixture.metrics().await.contains("\ntenure_margin 0\n"));

    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    let answer = fixture.get("/v1/problems").await;
    assert_eq!(rows(&answer["problems"], &["code"]), ["no-master", "voter-down", "voter-down"]);
    assert_eq!(answer["margin"], Value::Null);
    assert!(!fixture.metrics().await.contains("\ntenure_margin "));
}

#[tokio::test]
async fn stuck_work_is_reported_with_its_reason_also_without_a_quorum() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("render");
    fail(&fixture, worker, "render", "no").await;
    for (kind, needs) in
        [("render", json!({})), ("render", json!({ "gpu": "yes" })), ("mail", json!({})), ("bill", json!({}))]
    {
        fixture.post("/v1/tasks", json!({ "kind": kind, "needs": needs, "queue": true })).await.unwrap();
    }
    fixture.post("/v1/kinds/bill/pause", json!({})).await.unwrap();
    let expected = [
        "critical one more failure stops the cluster: only 2 of 3 voters work",
        "critical no worker can run 1 waiting task of the kind `mail`",
        "critical no worker can run 1 waiting task of the kind `render`: none has gpu=yes",
        "warning the kind `bill` is paused, with 1 waiting task",
        "warning 1 recent dead task, failed or lost without a replay",
    ];
    assert_eq!(problems(&fixture).await, expected);
    let named = rows(&without_dead_voters(&fixture).await["problems"], &["code", "subject", "task"]);
    assert_eq!(named[1..], ["no-worker mail null", "no-worker render t3", "paused bill null", "dead-tasks  null"]);
    assert!(!fixture.metrics().await.contains("code=\"dead-tasks\""));

    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    let unled = problems(&fixture).await;
    assert!(unled[0].starts_with("critical no quorum: 1 of 3 voters"), "{unled:?}");
    assert_eq!(unled[1..], expected[1..]);
    fixture.toy.has_quorum.store(true, Ordering::SeqCst);

    fixture.post("/v1/tasks:replay", json!({ "all": true })).await.unwrap();
    fixture.post("/v1/nodes/n2/drain", json!({})).await.unwrap();
    let drained = "critical no worker can run 3 waiting tasks of the kind `render`";
    assert_eq!(problems(&fixture).await[2..], [drained, expected[3]]);
}

#[tokio::test]
async fn many_problems_of_one_sort_hide_no_full_quota() {
    let fixture = fixture();
    let tasks: Vec<_> = (0..30).map(|kind| json!({ "kind": format!("k{kind}"), "queue": true })).collect();
    fixture.post("/v1/tasks:batch", json!({ "tasks": tasks })).await.unwrap();
    let client = Client::new(fixture.toy.clone(), tenure_protocol::Profile::WAN);
    client.set_quota(64 << 20).await.unwrap();
    for key in 0..59 {
        assert_eq!(problems(&fixture).await.len(), if key < 58 { 11 } else { 12 }, "{key} of 64 MiB");
        client.kv().put(key.to_string(), vec![0; 1 << 20]).await.unwrap();
    }
    assert_eq!(problems(&fixture).await[11..], ["warning the data takes 92 % of the quota of 64 MiB"]);
    assert_eq!(fixture.get("/v1/problems").await["omitted"], 20);
    assert!(
        fixture.metrics().await.contains(r#"{code="no-worker",severity="critical",owner="application",prefix=""} 30"#)
    );
}

#[tokio::test]
async fn the_problem_of_an_application_has_the_longest_prefix_of_a_token_or_a_quota() {
    let (fixture, client) = small().await;
    for prefix in ["", "photos/", "photos/raw/", "photos/raw/old/"] {
        let access = Access { role: ClientRole::Submitter, prefix: prefix.into() };
        client.create_token(format!("for {prefix}"), access, None).await.unwrap();
    }
    let quota = Request::new(Method::PUT, "/v1/quota/mail.").json(&json!({ "quota_bytes": 1 << 20 }));
    fixture.once(quota).await.unwrap();
    client.kv().put("mail.large".to_owned(), vec![0; 1_000_000]).await.unwrap();
    for kind in ["mail.send", "other", "photos/a", "photos/b", "photos/raw/c"] {
        fixture.post("/v1/tasks", json!({ "kind": kind, "queue": true })).await.unwrap();
    }
    let expected = [
        "margin  null",
        "no-worker mail.send mail.",
        "no-worker other ",
        "no-worker photos/a photos/",
        "no-worker photos/b photos/",
        "no-worker photos/raw/c photos/raw/",
        "voter-down n3 null",
        "quota mail. mail.",
    ];
    assert_eq!(rows(&fixture.get("/v1/problems").await["problems"], &["code", "subject", "prefix"]), expected);
    let metrics = fixture.metrics().await;
    for sample in [
        r#"{code="margin",severity="critical",owner="cluster",prefix=""} 1"#,
        r#"{code="no-worker",severity="critical",owner="application",prefix=""} 1"#,
        r#"{code="no-worker",severity="critical",owner="application",prefix="photos/"} 2"#,
        r#"{code="quota",severity="warning",owner="application",prefix="mail."} 1"#,
    ] {
        assert!(metrics.contains(sample), "{sample}\n{metrics}");
    }
}

#[tokio::test]
async fn a_task_for_later_is_no_emergency_and_many_dead_ones_get_a_round_number() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("render");
    fixture.post("/v1/tasks", json!({ "kind": "mail", "queue": true, "start_in_ms": 3_600_000 })).await.unwrap();
    for _ in 0..101 {
        fail(&fixture, worker, "render", "no").await;
    }
    let expected = [
        "warning no worker can run 1 waiting task of the kind `mail`",
        "warning more than 100 recent dead tasks, failed or lost without a replay",
    ];
    assert_eq!(problems(&fixture).await[1..], expected);
}

#[tokio::test]
async fn a_missing_label_or_amount_is_a_warning_until_a_task_is_due() {
    let (fixture, _) = small().await;
    let gpu = json!({ "gpu": "yes" });
    for (needs, cpus) in [(&gpu, 1), (&gpu, 2), (&json!({}), 2)] {
        let task = json!({ "kind": "render", "needs": needs, "resources": { "cpus": cpus }, "start_in_ms": 3_600_000 });
        fixture.post("/v1/tasks", task).await.unwrap();
    }
    let amount = "warning no worker can run 1 waiting task of the kind `render`: none offers cpus=2 (the most is 0)";
    let label = "warning no worker can run 2 waiting tasks of the kind `render`: none has gpu=yes";
    assert_eq!(problems(&fixture).await[1..], [amount, label]);

    fixture.post("/v1/tasks", json!({ "kind": "render", "needs": gpu, "resources": { "cpus": 1 } })).await.unwrap();
    let label = "critical no worker can run 1 waiting task of the kind `render`: none has gpu=yes";
    assert_eq!(problems(&fixture).await[1..], [label, amount]);
}

#[tokio::test]
async fn the_reasons_of_the_master_are_problems_unless_the_task_waits_for_its_turn() {
    let (fixture, _) = small().await;
    fixture.post("/v1/tasks", json!({ "kind": "render" })).await.unwrap();
    let group = |unfit, time| {
        let (mut group, mut example) = (WorkerGroup::new(Some(unfit)), WorkerExample::new(NodeId(2), "n2".into()));
        example.end.time = time;
        group.examples.push(example);
        group
    };
    let unreachable = "warning no worker can run 1 waiting task of the kind `render`: the master cannot reach n2";
    let avoided = "warning t1 of the kind `render` avoids n2 after a failure, and no other worker or GPU is free";
    let drained = "critical no worker can run 1 waiting task of the kind `render`: the suitable ones are drained or \
                   have no slots: n2";
    for (unfit, time, other, expected) in [
        (Unfit::UNREACHABLE, None, Unfit::LABEL, unreachable),
        (Unfit::UNREACHABLE, None, Unfit::SLOTS_TAKEN, ""),
        (Unfit::PARENTS, None, Unfit::SLOTS_TAKEN, ""),
        (Unfit::AVOIDED, None, Unfit::SLOTS_TAKEN, avoided),
        (Unfit::AVOIDED, Some(ClusterTime(30_000)), Unfit::SLOTS_TAKEN, ""),
        (Unfit::DRAINED, None, Unfit::LABEL, drained),
    ] {
        let mut wait = TaskWait::new(TaskId(1), "render".into());
        wait.workers = vec![group(other, None), group(unfit, time)];
        *fixture.toy.waits.lock() = vec![wait];
        assert_eq!(problems(&fixture).await[1..].concat(), expected);
        assert_eq!(alarms(&fixture).await.is_empty(), expected.is_empty());
    }
}

#[tokio::test]
async fn a_stalled_archive_is_a_warning_until_the_quota_is_full() {
    let (fixture, client) = small().await;
    assert!(alarms(&fixture).await.is_empty());
    let mut archive = fixture.toy.archive_stats();
    archive.stalled_for = Some(Duration::from_millis(75_300));
    *fixture.toy.archive.lock() = Some(archive);
    assert_eq!(alarms(&fixture).await, ["warning archive-stalled"]);
    assert!(problems(&fixture).await[1].contains("for 1m15s, so they stay in memory"));

    client.set_quota(128 << 20).await.unwrap();
    for key in 0..65 {
        client.kv().put(key.to_string(), vec![0; 1 << 20]).await.unwrap();
    }
    client.set_quota(64 << 20).await.unwrap();
    assert_eq!(alarms(&fixture).await[0], "critical archive-stalled");
}

/// Returns the problems that the dead voter does not cause, after it has found each of them in the metrics.
async fn alarms(fixture: &Fixture) -> Vec<String> {
    let metrics = fixture.metrics().await;
    let mut answer = without_dead_voters(fixture).await;
    for problem in answer["problems"].as_array().unwrap() {
        let series = format!("tenure_problems{{code={},severity={},", problem["code"], problem["severity"]);
        assert!(metrics.contains(&series), "{series}\n{metrics}");
    }
    answer["problems"].as_array_mut().unwrap().remove(0);
    rows(&answer["problems"], &["severity", "code"])
}

/// Returns a cluster of this release with the smallest quota.
async fn small() -> (Fixture, Client) {
    let fixture = fixture();
    fixture.toy.add_worker("render");
    let client = unlimited(&fixture);
    client.set_quota(64 << 20).await.unwrap();
    (fixture, client)
}

#[tokio::test]
async fn tasks_are_refused_only_after_a_warning_and_with_a_critical_problem() {
    for (do_end, code) in [(false, "backlog"), (true, "quota")] {
        let ((fixture, client), mut seen) = (small().await, Vec::new());
        let spec = TaskSpec { keep: Duration::from_hours(1), ..TaskSpec::new("render", vec![0; 1 << 20]) };
        while let Ok(Answer::Submitted(new)) = client.write(Operation::Submit(vec![spec.clone()])).await {
            if do_end {
                client.write(Operation::Cancel { task: new[0].task, reason: String::new() }).await.unwrap();
            }
            let (found, room) = (alarms(&fixture).await, client.quota().await.unwrap());
            assert!(do_end || found.is_empty() == (room.backlog * 100 / room.backlog_limit < 80), "{room:?}");
            seen.extend(found);
        }
        seen.dedup();
        assert_eq!(seen, [format!("warning {code}"), format!("critical {code}")]);
        client.set_quota(128 << 20).await.unwrap();
        assert!(alarms(&fixture).await.is_empty());
    }
}

#[tokio::test]
async fn refused_keys_sessions_and_kinds_are_reported() {
    let (fixture, client) = small().await;
    fixture.post("/v1/kinds/old/drain", json!({})).await.unwrap();
    let mut key = 0;
    while client.kv().put(key.to_string(), vec![0; 1 << 20]).await.is_ok() {
        key += 1;
    }
    while let Answer::Registered(_) = fixture.toy.apply(&Command::Register { ttl: Duration::from_hours(1) }) {}
    assert_eq!(alarms(&fixture).await, ["critical quota", "critical quota", "critical capacity", "warning draining"]);
}

#[tokio::test]
async fn nine_tenths_of_a_fixed_limit_are_a_warning() {
    let (fixture, client) = small().await;
    let all: Vec<Capacity> = client.read(Query::Capacities).await.unwrap().try_into().unwrap();
    let Capacity { taken, limit, .. } = *all.iter().find(|one| one.resource == Resource::Sessions).unwrap();
    let open = |_| drop(fixture.toy.apply(&Command::Register { ttl: Duration::from_hours(1) }));
    (taken..limit * 89 / 100).for_each(open);
    assert!(alarms(&fixture).await.is_empty());
    (0..limit / 50).for_each(open);
    assert_eq!(alarms(&fixture).await, ["warning capacity"]);
}

#[tokio::test]
async fn nodes_workers_and_their_kinds_are_refused_only_after_a_warning() {
    for (resource, kinds, per_step) in [
        (Resource::Nodes, 0, 40),
        (Resource::Workers, 0, 40),
        (Resource::NodeOffers, 50, 1),
        (Resource::WorkerOffers, 50, 20),
    ] {
        let fixture = fixture();
        fixture.toy.add_worker("render");
        let kinds = (0..kinds).map(|kind| format!("{kind:0>256}")).collect();
        let labels =
            [(Build::LABEL.to_owned(), Build { speaks: Version::NEWEST, release: "test".into() }.to_label())].into();
        let offer = Offer { kinds, labels, ..Offer::default() };
        let open = |node: NodeId| {
            let (offer, ttl) = (offer.clone(), Duration::from_mins(1));
            let command = if matches!(resource, Resource::Nodes | Resource::NodeOffers) {
                MasterCommand::OpenNode { node, incarnation: Incarnation(1), offer: offer.into(), ttl }
            } else {
                let outside = Box::new(Outside { via: NodeId(2), program: Program::default() });
                MasterCommand::OpenOutside { worker: node, moves: Incarnation(0), offer: offer.into(), ttl, outside }
            };
            matches!(fixture.toy.apply(&Command::Master(command)), Answer::Registered(_))
        };
        let mut accepted = (100..).map(NodeId).map(open);
        exhaust(&fixture, resource, || accepted.by_ref().take(per_step).all(|is_accepted| is_accepted)).await;
    }
}

#[tokio::test]
async fn stored_replies_stop_writes_only_after_a_warning() {
    let fixture = fixture();
    unlimited(&fixture).kv().put("large".to_owned(), vec![0; 200_000]).await.unwrap();
    let read_without_confirming = || {
        let opened = fixture.toy.apply(&Command::Register { ttl: Duration::from_hours(1) });
        let Answer::Registered(session) = opened else { return false };
        let then = vec![KeyOperation::Get("large".into())];
        let operation = Operation::Transact(Transaction { when: vec![], then, or_else: vec![] });
        let read = Command::Client { session, seq: Seq(1), first_incomplete: Seq(1), operation };
        !matches!(fixture.toy.apply(&read), Answer::Refused(_))
    };
    exhaust(&fixture, Resource::Replies, read_without_confirming).await;
}

/// Uses up a fixed limit, and checks its problem on the way. `take` adds less than 2 %, or returns false if refused.
async fn exhaust(fixture: &Fixture, resource: Resource, mut take: impl FnMut() -> bool) {
    let used_percent = || {
        let answer = fixture.toy.state.lock().0.query(&Query::Capacities);
        let all: Vec<Capacity> = answer.try_into().unwrap();
        all.iter().find(|one| one.resource == resource).unwrap().percent()
    };
    for (percent, expected) in [(88, ""), (90, "warning capacity")] {
        while used_percent() < percent {
            assert!(take(), "{resource:?} is refused below {percent} %");
        }
        assert_eq!(alarms(fixture).await.concat(), expected, "{resource:?}");
    }
    while take() {}
    assert_eq!(alarms(fixture).await, ["critical capacity"], "{resource:?}");
}

#[tokio::test]
async fn a_lost_task_counts_as_dead() {
    let fixture = fixture();
    let session = fixture.toy.add_worker("render");
    fixture.post("/v1/tasks", json!({ "kind": "render", "delivery": "at-most-once" })).await.unwrap();
    let attempt = tenure_protocol::Attempt { task: tenure_protocol::TaskId(1), number: 1 };
    fixture.toy.apply(&Command::Master(MasterCommand::Assign { attempt, session }));
    fixture.toy.pass(Duration::from_mins(2));
    assert_eq!(problems(&fixture).await[1..], ["warning 1 recent dead task, failed or lost without a replay"]);
}

#[tokio::test]
async fn metrics_show_the_first_fifty_names_of_each_sort_while_they_exist() {
    let (fixture, _) = small().await;
    let sessions = [fixture.session().await, fixture.session().await, fixture.session().await];
    let put =
        async |path: String, body: Value| fixture.once(Request::new(Method::PUT, path).json(&body)).await.unwrap();
    for name in (0..51).map(|number| format!("x{number:02}")) {
        put(format!("/v1/limits/{name}"), json!({ "at_once": 1 })).await;
        put(format!("/v1/shards/{name}/members/{}", sessions[2]), json!({ "count": 1 })).await;
        for (purpose, session) in [SetPurpose::Actors, SetPurpose::Singleton].into_iter().zip(&sessions) {
            Host::join(&fixture, purpose, &name, session).await;
        }
    }
    let series = async || {
        let text = fixture.metrics().await;
        ["limit_permits", "actor_hosts", "singleton_hosts", "shards"]
            .map(|name| text.matches(&format!("\ntenure_{name}{{")).count())
    };
    assert_eq!(series().await, [50; 4]);
    for session in sessions {
        fixture.once(Request::new(Method::DELETE, format!("/v1/sessions/{session}"))).await.unwrap();
    }
    assert_eq!(series().await, [50, 0, 0, 0]);
}

#[tokio::test]
async fn a_node_that_has_been_ready_does_not_report_that_its_start_waits() {
    let fixture = fixture();
    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    let node: Arc<dyn NodeAccess> = toy_node(&fixture.toy, &fixture.http_workers);
    node.readiness().has_been_ready.store(true, Ordering::Relaxed);
    let report = crate::cluster::waiting::log_until_ready(Arc::downgrade(&node));
    tokio::time::timeout(Duration::from_mins(1), report).await.expect("it ends without a master");
}

/// Sends batches of messages of this length until one is refused.
async fn flood(client: &Client, ActorId { kind, key }: ActorId, count: usize, len: usize) {
    let one = NewMessage { body: vec![b'1'; len].into(), is_call: false, once: None, keep: Duration::ZERO };
    let action = ActorAction::Send { key, messages: vec![one; count], received: Vec::new() };
    let batch = Operation::Actors(ActorOperation { kind, action });
    while let Ok(Answer::Actors(ActorAnswer::Sent(Sent::Accepted(_)))) = client.write(batch.clone()).await {}
}

#[tokio::test]
async fn full_mailboxes_and_missing_hosts_are_reported_for_actors_and_singletons() {
    for (purpose, actor) in
        [(SetPurpose::Actors, ActorId::durable("a", "key")), (SetPurpose::Singleton, ActorId::singleton("a"))]
    {
        let (fixture, client) = small().await;
        let session = fixture.session().await;
        Host::join(&fixture, purpose, "a", &session).await;
        flood(&client, actor, 256, 1).await;
        assert_eq!(alarms(&fixture).await, ["critical mailbox-full"]);
        fixture.once(Request::new(Method::DELETE, format!("/v1/sessions/{session}"))).await.unwrap();
        assert_eq!(alarms(&fixture).await, ["critical no-host", "critical mailbox-full"]);
    }
}

#[tokio::test]
async fn messages_that_fill_their_share_and_dead_letters_are_reported() {
    let (fixture, client) = small().await;
    let host = Host::join(&fixture, SetPurpose::Actors, "a", &fixture.session().await).await;
    flood(&client, ActorId::durable("a", "key"), 1, 100_000).await;
    assert_eq!(alarms(&fixture).await, ["critical quota"]);
    client.set_quota(128 << 20).await.unwrap();
    host.fail_for_good().await;
    assert_eq!(alarms(&fixture).await, ["warning dead-letters"]);
}

#[tokio::test]
async fn a_node_keeps_its_kind_beside_an_outside_worker_that_has_it_too() {
    let (fixture, _) = small().await;
    let labels =
        [(Build::LABEL.to_owned(), Build { speaks: Version::NEWEST, release: "test".into() }.to_label())].into();
    let offer = Offer { kinds: ["render", "mail"].map(str::to_owned).into(), labels, ..Offer::default() };
    let outside = Box::new(Outside { via: NodeId(2), program: Program::default() });
    let (worker, moves, ttl) = (NodeId(77), Incarnation(0), Duration::from_mins(1));
    let opened = fixture.toy.apply(&Command::Master(MasterCommand::OpenOutside {
        worker,
        moves,
        offer: offer.into(),
        ttl,
        outside,
    }));
    assert_matches!(opened, Answer::Registered(_));
    for kind in ["render", "mail"] {
        fixture.post("/v1/tasks", json!({ "kind": kind })).await.unwrap();
    }
    assert_eq!(problems(&fixture).await[1..], ["critical no worker can run 1 waiting task of the kind `mail`"]);
}

#[tokio::test]
async fn a_check_that_takes_too_long_does_not_count_as_passed() {
    let (fixture, _) = small().await;
    fixture.toy.is_slow.store(true, Ordering::SeqCst);
    let (answer, metrics) = tokio::join!(fixture.get("/v1/problems"), fixture.metrics());
    assert!(answer["unchecked"].to_string().contains("waiting tasks and schedules: no answer within 1s"), "{answer}");
    assert!(metrics.contains("\ntenure_unchecked ") && !metrics.contains("\ntenure_unchecked 0"), "{metrics}");
}

#[tokio::test]
async fn a_live_member_that_keeps_a_revoked_shard_is_named() {
    let fixture = fixture();
    for value in ["old", "new"] {
        let session = fixture.post("/v1/sessions", json!({ "ttl_ms": 300_000 })).await.unwrap();
        let place = ("regions", session["session"].as_str().unwrap());
        fixture.cluster.call(shards::JOIN, place, &NewShardMember { count: 4, value: value.into() }).await.unwrap();
    }
    assert!(alarms(&fixture).await.is_empty());
    fixture.toy.pass(Duration::from_mins(1));
    assert_eq!(alarms(&fixture).await, ["critical shards-stuck"]);
    let told = problems(&fixture).await.remove(1);
    assert!(told.contains("the set of shards `regions` cannot move 2 shards: `old` (s"), "{told}");
}

#[tokio::test]
async fn a_singleton_that_does_not_start_is_named_with_its_error() {
    let fixture = fixture();
    Host::join(&fixture, SetPurpose::Singleton, "desk", &fixture.session().await).await;
    let (kind, action) = (ActorId::singleton("desk").kind, ActorAction::NoteStart { failure: Some("no\nink".into()) });
    unlimited(&fixture).write(Operation::Actors(ActorOperation { kind, action })).await.unwrap();
    assert_eq!(alarms(&fixture).await, ["critical singleton-down"]);
    assert_eq!(problems(&fixture).await[1], r"critical the singleton `desk` does not start or respond: no\nink");
}
