//! Tests of the routes for tasks.

use super::two_teams::{TwoTeams, unlimited};
use super::*;

#[tokio::test]
async fn a_submitted_task_can_be_read_waited_for_and_listed() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("tenure.echo");
    let id = fixture.echo().await;
    assert_eq!(fixture.get(&format!("/v1/tasks/{id}")).await["state"], "pending");
    let waiting = fixture.cluster.clone();
    let path = format!("/v1/tasks/{id}?wait=30s");
    let waiting = tokio::spawn(async move { waiting.get::<Value>(path).await });
    fixture.toy.finish(worker, tenure_api::parse::task(&id).unwrap(), Outcome::done("{\"a\":1}"));
    let task = waiting.await.unwrap().unwrap();
    assert_eq!((&task["state"], &task["output"]), (&json!("done"), &json!("{\"a\":1}")));
    assert_eq!(task["output_encoding"], "utf-8");
    assert_eq!(task["history"][0]["label"], "n2");
    let list = fixture.get("/v1/tasks?limit=10&state=done").await;
    assert_eq!((&list["tasks"][0]["id"], &list["next"]), (&json!(id), &Value::Null));
    assert_eq!(fixture.get("/v1/tasks?state=failed").await["tasks"], json!([]));
}

#[tokio::test]
async fn a_wait_tells_the_warning_on_nodes_with_and_without_the_log() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("tenure.echo");
    let id = fixture.echo().await;
    let task = tenure_api::parse::task(&id).unwrap();
    fixture.toy.grant_first(worker, task);
    let (fence, report) = (fixture.toy.fence(task), tenure_state::AttemptReport::Warning("cut".into()));
    fixture.toy.call(CallWork::Write(Operation::Report { task, fence, report }), Duration::ZERO).await.unwrap();
    fixture.toy.finish(worker, task, Outcome::done("1"));
    for holds_log in [true, false] {
        fixture.toy.holds_log.store(holds_log, Ordering::SeqCst);
        assert_eq!(fixture.get(&format!("/v1/tasks/{id}?wait=30s")).await["warning"], "cut");
        assert_eq!(fixture.get(&format!("/v1/tasks?ended={id}")).await["tasks"][0]["warning"], "cut");
    }
}

#[tokio::test]
async fn a_list_takes_the_states_waiting_and_running() {
    let fixture = fixture();
    fixture.toy.add_worker("tenure.echo");
    let id = fixture.echo().await;
    let waiting = &fixture.get("/v1/tasks?state=waiting").await["tasks"][0];
    assert_eq!((&waiting["id"], &waiting["state"]), (&json!(id), &json!("pending")));
    assert_eq!(fixture.get("/v1/tasks?state=running").await["tasks"], json!([]));
}

#[tokio::test]
async fn the_cursor_pages_through_all_tasks() {
    let fixture = fixture();
    for _ in 0..5 {
        fixture.echo().await;
    }
    let ids = async |path: &str| {
        Vec::from_iter(fixture.all_rows(path, "tasks").await.into_iter().map(|task| task["id"].clone()))
    };
    assert_eq!(ids("/v1/tasks?limit=2").await, ["t1", "t2", "t3", "t4", "t5"]);
    assert_eq!(ids("/v1/tasks?limit=2&newest").await, ["t5", "t4", "t3", "t2", "t1"]);
    let both = fixture.once(Request::get("/v1/tasks?after=t1&before=t9")).await.unwrap_err();
    assert_eq!(both.code, Code::Usage);
}

#[tokio::test]
async fn large_results_hide_no_task_behind_them() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("tenure.echo");
    for _ in 0..3 {
        let id = fixture.echo().await;
        let output = Outcome::done(vec![b'x'; 600 * 1024]);
        fixture.toy.finish(worker, tenure_api::parse::task(&id).unwrap(), output);
    }
    let list = fixture.get("/v1/tasks").await;
    assert_eq!((list["tasks"].as_array().unwrap().len(), &list["next"]), (3, &Value::Null));
}

#[tokio::test]
async fn an_idempotency_key_names_one_task() {
    let fixture = fixture();
    let request =
        || Request::post("/v1/tasks").json(&json!({ "kind": "tenure.echo" })).header("idempotency-key", "same");
    let first = fixture.once(request()).await.unwrap();
    let second = fixture.once(request()).await.unwrap();
    assert_eq!((first.status.as_u16(), second.status.as_u16()), (201, 200));
    let (first, second): (Value, Value) = (first.json().unwrap(), second.json().unwrap());
    assert_eq!(first["id"], second["id"]);
    assert_eq!((&first["fresh"], &second["fresh"]), (&json!(true), &json!(false)));

    assert_eq!(fixture.get("/v1/tasks?once_key=same").await["tasks"][0]["id"], first["id"]);
    assert_eq!(fixture.get("/v1/tasks?once_key=other").await["tasks"], json!([]));
    assert_eq!(fixture.once(Request::get("/v1/tasks?once_key=same&dead")).await.unwrap_err().code, Code::Usage);
}

#[tokio::test]
async fn a_batch_is_recorded_in_order() {
    let fixture = fixture();
    let tasks: Vec<Value> = (0..3).map(|n| json!({ "kind": "tenure.echo", "payload": n })).collect();
    let answer = fixture.post("/v1/tasks:batch", json!({ "tasks": tasks })).await.unwrap();
    assert_eq!(answer["tasks"].as_array().unwrap().len(), 3);
    let empty = fixture.post("/v1/tasks:batch", json!({ "tasks": [] })).await.unwrap_err();
    assert_eq!(empty.code, Code::Invalid);
}

#[tokio::test]
async fn a_kind_that_nobody_runs_is_refused_unless_it_may_wait() {
    let fixture = fixture();
    fixture.toy.add_worker("render");
    let error = fixture.post("/v1/tasks", json!({ "kind": "rendr" })).await.unwrap_err();
    assert_eq!((error.code, error.code.exit()), (Code::UnknownKind, 2));
    assert_eq!(error.message, "no worker has a handler for kind `rendr`; known: render, tenure.echo");
    assert!(fixture.post("/v1/tasks", json!({ "kind": "rendr", "queue": true })).await.is_ok());
    assert!(fixture.post("/v1/tasks", json!({ "kind": "render" })).await.is_ok());
}

#[tokio::test]
async fn a_cancelled_task_has_ended_and_cannot_be_cancelled_again() {
    let fixture = fixture();
    let id = fixture.echo().await;
    let path = format!("/v1/tasks/{id}/cancel");
    let cancel = || fixture.post(&path, json!({ "reason": "no need" }));
    let task = cancel().await.unwrap();
    assert_eq!((&task["state"], &task["message"]), (&json!("cancelled"), &json!("no need")));
    assert_eq!(cancel().await.unwrap_err().code, Code::Ended);
}

#[tokio::test]
async fn a_payload_reaches_its_task_as_it_was_sent() {
    let fixture = fixture();
    let texts =
        ["12345678901234567890123", "null", "{ \"b\" : 1.0,\r\n\"a\":1e400, \"a\":\"\\u00fc\" }", "\"\"", "-0.0"];
    let task = |text: &str| format!("{{\"kind\": \"tenure.echo\", \"payload\": {text} }}");
    for text in texts {
        fixture.once(Request::post("/v1/tasks").bytes(task(text))).await.unwrap();
    }
    let batch = format!("{{\"tasks\": [{}]}}", texts.map(task).join(","));
    fixture.once(Request::post("/v1/tasks:batch").bytes(batch)).await.unwrap();
    assert_eq!(fixture.toy.payloads(), [texts, texts].concat());
}

#[tokio::test]
async fn a_payload_has_one_form_and_nulls_beside_it_count_for_nothing() {
    let fixture = fixture();
    for (given, seen) in [
        (json!({ "payload": null, "payload_text": "a\n" }), Some("a\n")),
        (json!({ "payload": null, "payload_text": null, "payload_base64": "YQ==" }), Some("a")),
        (json!({ "payload_text": null }), Some("")),
        (json!({ "payload": 1, "payload_text": "1" }), None),
    ] {
        let mut task = given.clone();
        task["kind"] = "tenure.echo".into();
        let submitted = fixture.post("/v1/tasks", task).await;
        assert_eq!(submitted.is_ok(), seen.is_some(), "{given}");
        if let Some(seen) = seen {
            assert_eq!(fixture.toy.payloads().last().unwrap(), seen, "{given}");
        }
    }
}

#[tokio::test]
async fn a_body_may_be_saved_by_any_editor() {
    let fixture = fixture();
    let text = "\u{feff}{\"kind\": \"tenure.echo\",\r\n\"payload\": \"Zürich\"}\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for body in [text.as_bytes().to_vec(), utf16] {
        fixture.once(Request::post("/v1/tasks").bytes(body)).await.unwrap();
    }
    assert_eq!(fixture.toy.payloads(), ["\"Zürich\""; 2]);
}

#[tokio::test]
async fn any_text_can_be_a_once_key() {
    let fixture = fixture();
    let mut tasks = Vec::new();
    for key in [&b"Z\xc3\xbcrich 7"[..], b"Z%C3%BCrich%207", b"Z\xfcrich 7"] {
        let body = r#"{"kind": "tenure.echo"}"#;
        let head =
            [b"POST /v1/tasks HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nidempotency-key: ", key].concat();
        let rest = format!("\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let answer = fixture.raw([head, rest.into_bytes()].concat()).await;
        tasks.push(answer.contains("\"id\":\"t1\"") && answer.contains("Zürich 7"));
    }
    let in_body = |payload: &str| {
        fixture.post("/v1/tasks", json!({ "kind": "tenure.echo", "once_key": "Zürich 7", "payload_text": payload }))
    };
    let same = in_body("").await.unwrap();
    assert_eq!((tasks, &same["id"], &same["fresh"]), (vec![true; 3], &json!("t1"), &json!(false)));
    assert!(same.get("note").is_none(), "{same}");
    let other = in_body("other").await.unwrap_err();
    assert!(other.code == Code::Conflict && other.message.contains("belongs to t1,"), "{}", other.message);
}

#[tokio::test]
async fn a_once_key_of_another_kind_is_refused() {
    let fixture = fixture();
    let task = |kind: &str| json!({ "kind": kind, "once_key": "k", "queue": true });
    let batch = |kinds: [&str; 2]| fixture.post("/v1/tasks:batch", json!({ "tasks": kinds.map(task) }));
    assert_eq!(batch(["charge", "ship"]).await.unwrap_err().code, Code::Invalid);
    let recorded = batch(["charge", "charge"]).await.unwrap();
    assert_eq!(recorded["tasks"][0], json!({ "id": "t1", "fresh": true }));
    assert_eq!(recorded["tasks"][1], json!({ "id": "t1", "fresh": false, "kind": "charge", "state": "pending" }));
    assert_eq!(fixture.post("/v1/tasks", task("ship")).await.unwrap_err().code, Code::Conflict);
}

#[tokio::test]
async fn a_once_key_does_not_tell_the_kind_of_another_team() {
    let teams = TwoTeams::new().await;
    unlimited(&teams.fixture).submit_raw("bravo.job", "").key("alpha.shared").await.unwrap();
    let request = r#"POST /v1/tasks {"kind": "alpha.job", "once_key": "alpha.shared"}"#;
    let answer = teams.send(tenure_protocol::access::ClientRole::Submitter, request).await;
    assert!(answer.contains("conflict") && !answer.contains("bravo"), "{answer}");
}

#[tokio::test]
async fn the_once_key_of_a_cancelled_task_gets_a_note_unless_it_was_drawn() {
    let fixture = fixture();
    for (id, key, has_note) in [("t1", "order".to_owned(), true), ("t2", format!("tenure.echo#auto-{:032}", 7), false)]
    {
        let task = json!({ "kind": "tenure.echo", "once_key": key });
        fixture.post("/v1/tasks", task.clone()).await.unwrap();
        fixture.post(&format!("/v1/tasks/{id}/cancel"), json!({})).await.unwrap();
        let again = fixture.post("/v1/tasks", task).await.unwrap();
        assert_eq!((&again["id"], &again["state"]), (&json!(id), &json!("cancelled")));
        assert_eq!(again["note"].as_str().is_some_and(|note| note.contains("use another key")), has_note, "{again}");
    }
}

#[tokio::test]
async fn a_condition_finds_a_task_behind_thousands_of_others() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("render");
    let old = fixture.post("/v1/tasks", json!({ "kind": "render", "keep_ms": 60_000 })).await.unwrap()["id"].clone();
    fixture.toy.finish(worker, TaskId(1), Outcome::Failed { message: "no".into(), output: "".into(), retry: false });
    let batch = json!({ "tasks": vec![json!({ "kind": "tenure.echo" }); 1_000] });
    for _ in 0..3 {
        fixture.post("/v1/tasks:batch", batch.clone()).await.unwrap();
    }
    let conditions =
        ["state=failed", "state=lost,failed&limit=1000", "kind=render&limit=1", "state=failed&kind=render"];
    for condition in conditions {
        for order in ["newest", "after=t0"] {
            let found = fixture.get(&format!("/v1/tasks?{order}&{condition}")).await;
            let count = found["tasks"].as_array().unwrap().len();
            assert_eq!((&found["tasks"][0]["id"], count), (&old, 1), "{order} {condition}");
        }
    }
    assert_eq!(fixture.get("/v1/tasks?state=failed&since=0&newest").await["tasks"], json!([]));
    assert_eq!(fixture.get("/v1/tasks?state=failed&since=1h").await["tasks"][0]["id"], old);
    let no_kind = "x".repeat(300);
    assert_eq!(fixture.get(&format!("/v1/tasks?kind={no_kind}")).await["tasks"], json!([]));
    assert_eq!(fixture.toy.pages.load(Ordering::SeqCst), 0, "a search reads no pages");
    let library = Client::new(fixture.toy.clone(), tenure_protocol::Profile::WAN);
    let found = library.find_tasks(10, |task| task.kind == "render").await.unwrap();
    assert_eq!(found.iter().map(|task| task.id).collect::<Vec<_>>(), [TaskId(1)]);
}

#[tokio::test]
async fn a_search_goes_on_where_the_last_page_ended() {
    let fixture = fixture();
    fixture.toy.add_worker("render");
    let kinds = ["render", "tenure.echo", "tenure.echo"].map(|kind| json!({ "kind": kind }));
    let tasks: Vec<Value> = (0..100).flat_map(|_| kinds.clone()).collect();
    fixture.post("/v1/tasks:batch", json!({ "tasks": tasks })).await.unwrap();
    for (begin, cursor) in [("after=t0", "after"), ("newest", "before")] {
        let (mut seen, mut range) = (Vec::new(), begin.to_owned());
        loop {
            let page = fixture.get(&format!("/v1/tasks?{range}&kind=render&state=pending,pending&limit=7")).await;
            seen.extend(page["tasks"].as_array().unwrap().iter().map(|task| task["id"].as_str().unwrap().to_owned()));
            let Some(next) = page["next"].as_str() else { break };
            range = format!("{cursor}={next}");
        }
        seen.sort_by_key(|id| tenure_api::parse::task(id).unwrap());
        assert_eq!(seen, (0..100).map(|place| format!("t{}", 3 * place + 1)).collect::<Vec<_>>(), "{begin}");
    }
}

#[tokio::test]
async fn waiting_tasks_are_removed_by_conditions() {
    let fixture = fixture();
    let session = fixture.toy.add_worker("render");
    let render = || fixture.post("/v1/tasks", json!({ "kind": "render" }));
    let purge = |conditions: Value| fixture.post("/v1/tasks:purge", conditions);
    render().await.unwrap();

    let attempt = Attempt { task: TaskId(1), number: 1 };
    fixture.toy.apply(&Command::Master(MasterCommand::Assign { attempt, session }));
    let batch = json!({ "tasks": vec![json!({ "kind": "tenure.echo" }); 1_000] });
    for _ in 0..3 {
        fixture.post("/v1/tasks:batch", batch.clone()).await.unwrap();
    }
    render().await.unwrap();
    for (conditions, code) in [
        (json!({}), Code::Usage),
        (json!({ "after": "t0" }), Code::Usage),
        (json!({ "after": "2" }), Code::Usage),
        (json!({ "state": "pending" }), Code::Invalid),
    ] {
        assert_eq!(purge(conditions.clone()).await.unwrap_err().code, code, "{conditions}");
    }
    assert!(purge(json!({})).await.unwrap_err().hint.unwrap().contains("--all"));
    // Tasks 2 to 3001 echo, and the last one renders.
    for (conditions, count) in [
        (json!({ "kind": "render", "before": "t3002" }), 0),
        (json!({ "after": "t18446744073709551615" }), 0),
        (json!({ "before": "t12", "reason": "no need" }), 10),
        (json!({ "after": "t11", "before": "t22" }), 10),
        (json!({ "since_ms": 0 }), 0),
        (json!({ "kind": "render", "since_ms": 60_000 }), 1),
        (json!({ "all": true }), 2_980),
        (json!({ "all": true }), 0),
    ] {
        let purged = purge(conditions.clone()).await.unwrap();
        assert_eq!((&purged["purged"], &purged["next"]), (&json!(count), &Value::Null), "{conditions}");
    }
    assert_eq!(fixture.get("/v1/tasks/t1").await["state"], "assigned", "it runs");
    let removed = fixture.get("/v1/tasks/t2").await;
    assert_eq!((&removed["state"], &removed["message"]), (&json!("cancelled"), &json!("no need")));
    fixture.toy.pass(Duration::from_secs(11));
    assert_eq!(fixture.cluster.get::<Value>("/v1/tasks/t2").await.unwrap_err().code, Code::NotFound);
    let library = Client::new(fixture.toy.clone(), tenure_protocol::Profile::WAN);
    render().await.unwrap();
    assert_eq!(library.purge_tasks(crate::Purge::default()).await, Ok(1));
}

#[tokio::test]
async fn a_withdrawal_cancels_only_the_named_tasks_that_have_not_begun() {
    let fixture = fixture();
    let session = fixture.toy.add_worker("render");
    fixture.post("/v1/tasks:batch", json!({ "tasks": vec![json!({ "kind": "render" }); 5] })).await.unwrap();
    let attempt = Attempt { task: TaskId(2), number: 1 };
    fixture.toy.apply(&Command::Master(MasterCommand::Assign { attempt, session }));
    for _ in 0..2 {
        let asked = json!({ "tasks": ["t5", "t1", "t2", "t3", "t99"] });
        assert_eq!(fixture.post("/v1/tasks:withdraw", asked).await.unwrap()["tasks"], json!(["t1", "t3", "t5"]));
    }
    assert_eq!(fixture.get("/v1/tasks/t2").await["state"], "assigned");
    assert_eq!(fixture.get("/v1/tasks/t4").await["state"], "pending");
}

#[tokio::test]
async fn a_full_cluster_names_the_reason_and_everything_else_goes_on() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("tenure.echo");
    let set = |bytes: u64| fixture.once(Request::new(Method::PUT, "/v1/quota").json(&json!({ "quota_bytes": bytes })));
    let refused = set(1 << 20).await.unwrap_err();
    assert!(refused.code == Code::Invalid && refused.message.contains("64 MiB"), "{}", refused.message);
    let quota: Value = set(64 << 20).await.unwrap().json().unwrap();
    assert_eq!((&quota["quota_bytes"], &quota["backlog_max_bytes"]), (&json!(64 << 20), &json!(56 << 20)));

    fixture.echo().await;
    let large = json!({ "kind": "tenure.echo", "payload_text": "x".repeat(tenure_protocol::wire::MAX_VALUE) });
    let submit = |task: &Value| fixture.once(Request::post("/v1/tasks").json(task));
    let mut waiting = 1;
    let full = loop {
        match submit(&large).await {
            Ok(_) => waiting += 1,
            Err(error) => break error,
        }
    };
    assert_eq!((full.code, full.status(), full.is_retryable()), (Code::Busy, 503, true));
    assert_eq!(full.message, format!("the cluster is full: {waiting} tasks wait and take 56 of 56 MiB"));
    let hint = full.hint.unwrap();
    assert!(["workers", "tenure task purge", "tenure quota"].iter().all(|way| hint.contains(way)), "{hint}");
    let taken = fixture.get("/v1/quota").await;
    assert!(taken["backlog_bytes"].as_u64() > Some(55 << 20), "{taken}");
    assert!(taken["taken_bytes"].as_u64() >= taken["backlog_bytes"].as_u64(), "{taken}");

    fixture.once(Request::new(Method::PUT, "/v1/kv/a").bytes("1")).await.unwrap();
    let session = fixture.session().await;
    fixture.post("/v1/locks/stock", json!({ "session": session })).await.unwrap();
    fixture.toy.finish(worker, TaskId(1), Outcome::done("1"));
    assert_eq!(fixture.get("/v1/tasks?state=done").await["tasks"][0]["output"], "1");
    fixture.post("/v1/tasks/t2/cancel", json!({})).await.unwrap();
    let purged = fixture.post("/v1/tasks:purge", json!({ "kind": "tenure.echo" })).await.unwrap();
    assert_eq!(purged["purged"], waiting - 2);
    fixture.toy.pass(Duration::from_secs(11));
    submit(&large).await.unwrap();
}

#[tokio::test]
async fn payloads_may_have_the_stated_size_in_every_form() {
    let fixture = fixture();
    let most = tenure_protocol::wire::MAX_VALUE;
    let submit = |task: Value| fixture.post("/v1/tasks", task);
    // Escaped as JSON, this text is six times as long.
    let (text, bytes) = ("\u{7}".repeat(most), tenure_api::types::base64(&vec![0xff; most]));
    submit(json!({ "kind": "tenure.echo", "payload_text": text })).await.unwrap();
    submit(json!({ "kind": "tenure.echo", "payload_base64": bytes })).await.unwrap();
    submit(json!({ "kind": "tenure.echo", "payload": "x".repeat(most - 2) })).await.unwrap();
    assert!(fixture.toy.payloads().iter().all(|payload| payload.len() == most));
    let more = submit(json!({ "kind": "tenure.echo", "payload_text": "x".repeat(most + 1) })).await.unwrap_err();
    assert_eq!(more.code, Code::TooLarge);
    let put = |len: usize| fixture.once(Request::new(Method::PUT, "/v1/kv/a").bytes(vec![0xff; len]));
    put(most).await.unwrap();
    assert_eq!(fixture.once(Request::get("/v1/kv/a")).await.unwrap().body.len(), most);
    assert_eq!(put(most + 1).await.unwrap_err().code, Code::TooLarge);
}

#[tokio::test]
async fn a_command_that_was_cancelled_before_an_upgrade_keeps_its_output() {
    let fixture = fixture();
    let (session, task) = (fixture.toy.add_worker("exec"), TaskId(1));
    let client = Client::new(fixture.toy.clone(), tenure_protocol::Profile::DEV);
    let handle = client.submit_raw("exec", "").await.unwrap();
    fixture.toy.apply(&Command::Master(MasterCommand::Assign { attempt: Attempt { task, number: 1 }, session }));
    handle.cancel("").await.unwrap();
    client.kv().put("tenure/output/t1", "so far").await.unwrap();
    assert_eq!(fixture.get("/v1/tasks/t1").await["output"], "so far");
}

#[tokio::test]
async fn a_task_is_shown_with_its_tenant() {
    let fixture = fixture();
    fixture.toy.add_worker("tenure.echo");
    let submit = || fixture.post("/v1/tasks", json!({ "kind": "tenure.echo", "tenant": "acme" }));
    submit().await.unwrap();
    fixture.echo().await;
    let tasks = fixture.get("/v1/tasks").await["tasks"].clone();
    assert_eq!((&tasks[0]["tenant"], &tasks[1]["tenant"]), (&json!("acme"), &Value::Null));
    assert_eq!(fixture.get("/v1/tasks/t1").await["tenant"], "acme");
    let explained = fixture.get("/v1/tasks/t1/explain").await;
    assert_eq!((&explained["tenant"], &explained["reasons"][0]["code"]), (&json!("acme"), &json!("no-slot")));
    let placement = &explained["placement"];
    assert_eq!((&placement["is_from_master"], &placement["workers"][0]["reason"]), (&json!(false), &json!("fits")));
}

#[tokio::test]
async fn a_task_can_be_attached_to_a_session_but_a_schedule_cannot() {
    let fixture = fixture();
    let session = fixture.session().await;
    let task = |session: &str| json!({ "kind": "job", "queue": true, "attached_to": session });
    fixture.post("/v1/tasks", task(&session)).await.unwrap();
    assert_eq!(fixture.get("/v1/tasks/t1").await["attached_to"], json!(session));
    assert_eq!(fixture.post("/v1/tasks", task("mine")).await.unwrap_err().code, Code::Usage);
    let schedule = json!({ "every_ms": 60_000, "task": task(&session) });
    let refused = fixture.once(Request::new(Method::PUT, "/v1/schedules/often").json(&schedule)).await.unwrap_err();
    assert!(refused.message.contains("`attached_to`"), "{}", refused.message);
}
