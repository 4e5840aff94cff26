//! Tests of the cluster routes, and of everything that all routes have in common.

use super::*;

#[tokio::test]
async fn what_is_not_there_is_404_and_exit_5() {
    let fixture = fixture();
    for path in ["/v1/tasks/t999", "/v1/kv/none", "/v2/tasks"] {
        let error = fixture.cluster.get::<Value>(path).await.unwrap_err();
        assert_eq!((error.code, error.code.exit()), (Code::NotFound, 5), "{path}");
    }
    let error = fixture.once(Request::new(Method::PATCH, "/v1/tasks")).await.unwrap_err();
    assert_eq!(error.code, Code::MethodNotAllowed);
}

#[tokio::test]
async fn malformed_and_oversized_bodies_are_refused_in_words() {
    let fixture = fixture();
    let send = |body: &'static str| fixture.once(Request::post("/v1/tasks").bytes(body));
    let error = send("{\"kind\": ").await.unwrap_err();
    assert_eq!((error.code, error.status(), error.code.exit()), (Code::MalformedJson, 400, 2));
    assert!(error.message.contains("line 1 column"), "{}", error.message);
    let error = send(r#"{"kind": "tenure.echo", "retires": 3}"#).await.unwrap_err();
    assert_eq!(error.code, Code::Invalid);
    assert!(error.message.contains("unknown field `retires`"), "{}", error.message);
    let large = "x".repeat(tenure_protocol::wire::MAX_VALUE + 1);
    let body = json!({ "kind": "tenure.echo", "payload_text": large });
    let error = fixture.post("/v1/tasks", body).await.unwrap_err();
    assert_eq!((error.code, error.status()), (Code::TooLarge, 413));
    let error = fixture.once(Request::new(Method::PUT, "/v1/kv/a").bytes(large)).await.unwrap_err();
    assert_eq!(error.code, Code::TooLarge);
    assert_eq!(fixture.get("/v1/status").await["tasks"]["pending"], 0, "nothing was recorded");
}

#[tokio::test]
async fn join_tokens_are_for_workers_and_need_the_secret() {
    let fixture = fixture();
    let create = async |role: &str| {
        let body = json!({ "role": role, "ttl_ms": 60_000 });
        fixture.post("/v1/join-tokens", body).await.unwrap_err()
    };
    let error = create("voter").await;
    assert!(error.code == Code::Invalid && error.message.contains("no role `voter`"), "{}", error.message);
    let error = create("worker").await;
    assert_eq!((error.code, error.is_retryable()), (Code::Conflict, false));
    assert!(error.hint.unwrap().contains("has the secret"));
}

#[tokio::test]
async fn without_a_quorum_an_answer_says_whether_it_may_have_been_done() {
    let fixture = fixture();
    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    let certain = fixture.once(Request::new(Method::PUT, "/v1/kv/a").bytes("1")).await.unwrap_err();
    assert_eq!((certain.status(), certain.code.exit(), certain.is_retryable()), (503, 4, true));
    assert_eq!(certain.message, "no quorum: 1 of 3 voters answer (n1); need 2");
    assert_eq!(certain.causes, ["n2 127.0.0.1:7402  suspect", "n3 127.0.0.1:7403  unreachable"]);
    let maybe = fixture.once(Request::new(Method::DELETE, "/v1/kv/a")).await.unwrap_err();
    assert_eq!((maybe.status(), maybe.maybe_applied, maybe.is_retryable()), (504, true, false));
    let ready = fixture.once(Request::get("/readyz?verbose")).await.unwrap_err();
    assert!(ready.message.contains("[-]master failed") && ready.message.contains("[+]gossip ok"), "{}", ready.message);
    assert!(fixture.once(Request::get("/livez")).await.is_ok());
}

#[tokio::test]
async fn a_change_may_have_been_done_if_the_read_after_it_fails() {
    let fixture = fixture();
    fixture.toy.add_worker("tenure.echo");
    fixture.toy.fails_after_write.store(true, Ordering::SeqCst);
    for (method, path, body) in [
        (Method::PUT, "/v1/schedules/a", json!({ "every_ms": 60_000, "task": { "kind": "tenure.echo" } })),
        (Method::POST, "/v1/schedules/a/settings", json!({ "set": { "every_ms": 90_000 } })),
        (Method::POST, "/v1/schedules/a/pause", json!({})),
        (Method::POST, "/v1/schedules/a/resume", json!({})),
        (Method::PUT, "/v1/quota", json!({ "quota_bytes": 1_000_000_000 })),
        (Method::PUT, "/v1/quota/a", json!({ "quota_bytes": 1_000_000 })),
    ] {
        fixture.toy.has_quorum.store(true, Ordering::SeqCst);
        let error = fixture.once(Request::new(method, path).json(&body)).await.unwrap_err();
        assert_eq!((error.code, error.maybe_applied), (Code::NoQuorum, true), "{path}");
    }
}

#[tokio::test]
async fn every_question_is_answered_without_a_quorum_if_the_answer_may_be_old() {
    let fixture = fixture();
    let task = fixture.echo().await;
    let session = fixture.session().await;
    fixture.once(Request::new(Method::PUT, "/v1/kv/a").bytes("1")).await.unwrap();
    fixture.post("/v1/counters/hits", json!({ "by": 1 })).await.unwrap();
    fixture.post("/v1/locks/stock", json!({ "session": session })).await.unwrap();
    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    let paths = [
        "/v1/tasks?limit=3",
        &format!("/v1/tasks/{task}"),
        "/v1/kv?prefix=a",
        "/v1/counters/hits",
        "/v1/rights",
        "/v1/locks/stock",
        "/v1/sessions",
        &format!("/v1/sessions/{session}"),
        "/v1/roster",
    ];
    for path in paths {
        let refused = fixture.once(Request::get(path)).await.unwrap_err();
        assert_eq!(refused.code, Code::NoQuorum, "{path}");
        assert!(refused.hint.unwrap().contains("--stale"), "{path}");
        let link = if path.contains('?') { '&' } else { '?' };
        let reply = fixture.once(Request::get(format!("{path}{link}stale"))).await.unwrap();
        assert_eq!(
            (reply.header("x-stale"), &reply.json::<Value>().unwrap()["stale"]),
            (Some("true"), &json!(true)),
            "{path}"
        );
    }
    let value = fixture.once(Request::get("/v1/kv/a?stale=true")).await.unwrap();
    assert_eq!((value.header("x-stale"), &value.body[..]), (Some("true"), &b"1"[..]));
    let refused = fixture.once(Request::new(Method::PUT, "/v1/kv/a?stale").bytes("2")).await.unwrap_err();
    assert_eq!(refused.code, Code::Usage, "an old answer is no ground for a write");
    fixture.toy.has_quorum.store(true, Ordering::SeqCst);
    assert_eq!(fixture.get("/v1/rights").await["stale"], Value::Null);
}

#[tokio::test]
async fn members_join_gossip_with_sessions() {
    let fixture = fixture();
    fixture.toy.add_worker("render");
    let members = fixture.get("/v1/members").await;
    let states: Vec<_> = members["members"].as_array().unwrap().iter().map(|member| member["state"].clone()).collect();
    assert_eq!(states, ["alive", "alive", "unreachable"]);
    let second = &members["members"][1];
    assert_eq!(
        (&second["role"], &second["slots"], &second["kinds"]),
        (&json!("master"), &json!(2), &json!(["render"]))
    );
    assert_eq!(second["node"], "0000000000000002");
}

#[tokio::test]
async fn members_are_watched_from_who_is_here_to_whoever_comes() {
    let fixture = fixture();
    fixture.toy.add_worker("render");
    let mut watch = fixture.stream("/v1/members?watch").await;
    watch.until("event: snapshot").await;
    watch.until("0000000000000002").await;
    fixture.toy.add_worker("bake");
    watch.until("event: changed").await;
    watch.until("bake").await;
}

#[tokio::test]
async fn a_foreign_page_or_host_is_refused() {
    let fixture = fixture();
    let page = fixture.once(Request::get("/v1/status").header("origin", "https://example.org")).await.unwrap_err();
    assert_eq!((page.code, page.status()), (Code::Foreign, 403));
    let host = fixture.once(Request::get("/v1/status").header("host", "example.org")).await.unwrap_err();
    assert_eq!(host.code, Code::Foreign);
}

#[tokio::test]
async fn a_stopping_server_ends_long_waits() {
    let fixture = fixture();
    let id = fixture.echo().await;
    let waiting = fixture.cluster.clone();
    let waiting = tokio::spawn(async move { waiting.get::<Value>(format!("/v1/tasks/{id}?wait=60s")).await });
    while !waiting.is_finished() && fixture.toy.state.lock().2 == 0 {
        tokio::task::yield_now().await;
    }
    fixture.server.stop().await;
    // The wait was answered with the current state, unless its connection had not been accepted yet.
    if let Ok(task) = waiting.await.unwrap() {
        assert_eq!(task["state"], "pending");
    }
}

#[tokio::test]
async fn metrics_are_prometheus_text() {
    let fixture = fixture();
    let text = fixture.metrics().await;
    assert!(text.contains("\ntenure_epoch 3\n") && text.contains("tenure_members{state=\"alive\"} 2"), "{text}");
}

#[tokio::test]
async fn metrics_show_tasks_by_kind_and_limits_by_name() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("tenure.echo");
    let limit = Request::new(Method::PUT, "/v1/limits/ceph").json(&json!({ "at_once": 1 }));
    fixture.once(limit).await.unwrap();
    for _ in 0..2 {
        fixture.post("/v1/tasks", json!({ "kind": "tenure.echo", "limits": ["ceph"] })).await.unwrap();
    }
    fixture.toy.grant_first(worker, TaskId(1));
    let numbered = (0..tenure_state::StateStats::KINDS_MAX).map(|number| format!("k{number:03}"));
    let kinds = numbered.chain(["a\"b".to_owned(), "other".to_owned()]);
    let tasks = kinds.map(|kind| tenure_state::TaskSpec::new(kind, "")).collect();
    fixture.toy.call(CallWork::Write(Operation::Submit(tasks)), Duration::from_secs(1)).await.unwrap();
    let text = fixture.metrics().await;
    for line in [
        r#"tenure_tasks{kind="a\"b",state="pending"} 1"#,
        r#"tenure_tasks{kind="k048",state="pending"} 1"#,
        r#"tenure_tasks{kind="other",state="pending"} 3"#,
        r#"tenure_ended_tasks{state="done"} 0"#,
        r#"tenure_limit_permits{limit="ceph"} 1"#,
        r#"tenure_limit_permits_max{limit="ceph"} 1"#,
        r#"tenure_limit_waiting_tasks{limit="ceph"} 1"#,
        r#"tenure_task_run_seconds_count 0"#,
        r#"tenure_round_trip_seconds{peer="n2",peer_id="0000000000000002"} 0.0004"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
    assert!(!text.contains("k049"), "further kinds are summed up");
}

#[tokio::test]
async fn a_verb_on_a_node_is_checked_before_it_is_recorded() {
    let fixture = fixture();
    fixture.toy.state.lock().0.found(&[NodeId(1), NodeId(2), NodeId(3)], 3);
    let post = |path: &str| fixture.cluster.send(Request::post(path.to_owned()).repeatable());

    let unknown = post("/v1/nodes/nobody/promote").await.unwrap_err();
    assert_eq!(unknown.code, Code::NotFound);
    assert!(unknown.hint.as_deref().is_some_and(|hint| hint.contains("n1, n2, n3")), "{unknown:?}");
    assert_eq!(post("/v1/nodes/n1/praise").await.unwrap_err().code, Code::NotFound);

    // Without a leader, no voter is known to be alive. So every removal could destroy the majority.
    let dangerous = post("/v1/nodes/n2/demote").await.unwrap_err();
    assert_eq!(dangerous.code, Code::Conflict);
    assert_eq!(
        dangerous.causes,
        ["n1  does not answer, or its disk does not", "n3  does not answer, or its disk does not"]
    );

    // The node is given by its id. It is a voter already, so nothing changes.
    let answer: Value = post(&format!("/v1/nodes/{}/promote", NodeId(3))).await.unwrap().json().unwrap();
    assert_eq!((&answer["target"], &answer["node"]), (&json!(3), &json!(NodeId(3).to_string())));
    assert_eq!(fixture.get("/v1/roster").await["voters"].as_array().map(Vec::len), Some(3));
}

#[tokio::test]
async fn the_master_is_named_with_its_epoch() {
    let fixture = fixture();
    let master = fixture.get("/v1/master").await;
    assert_eq!((&master["master_label"], &master["epoch"]), (&json!("n2"), &json!(3)));
    assert_eq!(master["master_is_fresh"], true);
}
