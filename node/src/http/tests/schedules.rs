//! Tests of tasks that wait for a time or for others, and of the routes for schedules.

use tenure_protocol::access::{Access, ClientRole};
use tenure_state::{Missed, Overlap, Schedule, TaskLimits, TaskSpec, Timing};

use super::two_teams::{TwoTeams, unlimited};
use super::*;

#[tokio::test]
async fn a_task_can_start_later_after_others_and_until_a_deadline() {
    let fixture = fixture();
    let worker = fixture.toy.add_worker("tenure.echo");
    let submit = |mut task: Value| {
        task["kind"] = "tenure.echo".into();
        fixture.post("/v1/tasks", task)
    };
    submit(json!({ "deadline_in_ms": 60_000 })).await.unwrap();
    submit(json!({ "after": ["t1"], "start_in_ms": 1_000 })).await.unwrap();
    assert!(fixture.get("/v1/tasks/t1").await["deadline_ms"].is_u64());
    assert_eq!(fixture.get("/v1/tasks/t2").await["after"], json!(["t1"]));
    let explained = fixture.get("/v1/tasks/t2/explain").await;
    assert!(explained["reasons"].as_array().unwrap().iter().any(|reason| reason["code"] == "after"), "{explained}");
    fixture.toy.finish(worker, TaskId(1), Outcome::done("1"));
    fixture.toy.pass(Duration::from_secs(2));
    fixture.toy.finish(worker, TaskId(2), Outcome::done("2"));
    assert_eq!(fixture.get("/v1/tasks/t2").await["output"], "2");

    for (wrong, part) in [
        (json!({ "start_in_ms": 1, "start_at": "2026-12-24T02:00:00Z" }), "only one of"),
        (json!({ "deadline_at": "2026-12-24 02:00" }), "offset"),
        (json!({ "after": ["t99"] }), "t99 does not exist"),
    ] {
        let refused = submit(wrong.clone()).await.unwrap_err();
        assert!(refused.code == Code::Invalid && refused.message.contains(part), "{wrong}: {}", refused.message);
    }
    let batch = json!({ "tasks": [{ "kind": "tenure.echo" }, { "kind": "tenure.echo", "after": ["t1"] }] });
    let recorded = fixture.post("/v1/tasks:batch", batch).await.unwrap();
    let second = recorded["tasks"][1]["id"].as_str().unwrap();
    assert_eq!(fixture.get(&format!("/v1/tasks/{second}")).await["after"], json!(["t1"]));
}

#[tokio::test]
async fn a_schedule_is_added_shown_run_paused_and_removed() {
    let fixture = fixture();
    fixture.toy.add_worker("tenure.echo");
    let put = async |schedule: Value| {
        let request = Request::new(Method::PUT, "/v1/schedules/nightly").json(&schedule);
        fixture.once(request).await.map(|reply| reply.json::<Value>().unwrap())
    };
    let task = json!({ "kind": "tenure.echo", "payload": 1 });
    let added = put(json!({ "cron": "0 2 * * *", "zone": "Europe/Berlin", "task": task })).await.unwrap();
    assert_eq!((&added["overlap"], &added["missed"]), (&json!("skip"), &json!("once")));
    let shown = fixture.get("/v1/schedules/nightly?next=3").await;
    let next = shown["next"].as_array().unwrap();
    assert!(next.len() == 3 && next.iter().all(|date| date.as_str().unwrap().contains("T02:00:00+0")), "{shown}");
    let started = fixture.post("/v1/schedules/nightly/run", json!({})).await.unwrap();
    assert_eq!(fixture.get("/v1/tasks/t1").await["id"], started["id"]);
    let paused = fixture.post("/v1/schedules/nightly/pause", json!({})).await.unwrap();
    assert_eq!((&paused["is_paused"], &paused["next"]), (&json!(true), &json!([])));
    assert_eq!(fixture.post("/v1/schedules/nightly/resume", json!({})).await.unwrap()["is_paused"], false);
    let list = fixture.get("/v1/schedules").await;
    assert_eq!((&list["schedules"][0]["last_task"], &list["next"]), (&json!("t1"), &json!("nightly")));
    assert_eq!(fixture.get("/v1/schedules?after=nightly").await["schedules"], json!([]));

    for (wrong, part) in [
        (json!({ "cron": "0 2 * *", "task": task }), "`0 2 * *`"),
        (json!({ "cron": "0 2 * * *", "zone": "Mars", "task": task }), "`Mars`"),
        (json!({ "every_ms": 10, "task": task }), "1 s"),
        (json!({ "task": task }), "`every_ms`"),
        (json!({ "every_ms": 60_000, "overlap": "both", "task": task }), "`both`"),
        (json!({ "every_ms": 60_000, "task": { "kind": "tenure.echo", "after": ["t1"] } }), "cannot have"),
    ] {
        let refused = put(wrong.clone()).await.unwrap_err();
        assert!(refused.code == Code::Invalid && refused.message.contains(part), "{wrong}: {}", refused.message);
    }
    fixture.once(Request::new(Method::DELETE, "/v1/schedules/nightly")).await.unwrap();
    let gone = fixture.post("/v1/schedules/nightly/run", json!({})).await.unwrap_err();
    assert!(gone.code == Code::NotFound && gone.message.contains("nightly"), "{}", gone.message);
}

#[tokio::test]
async fn a_team_sees_only_the_details_of_its_own_kinds() {
    let teams = TwoTeams::new().await;
    let client = unlimited(&teams.fixture);
    client.set_schedule("alpha.gift", hourly(&["true"])).await.unwrap();
    for name in ["alpha.gift", "alpha.nightly"] {
        client.run_schedule(name).await.unwrap();
    }
    let list = teams.ask("GET /v1/schedules").await;
    assert!(
        ["command", "options", "last_task_state"].iter().all(|field| list["schedules"][0][field].is_null()),
        "{list}"
    );
    assert_eq!(list["schedules"][1]["last_task_state"], "pending");
}

#[tokio::test]
async fn a_command_is_cut_and_hidden_from_observers() {
    let fixture = protected(None, |settings| settings.needs_token = true);
    unlimited(&fixture).set_schedule("long", hourly(&["echo", &"€".repeat(1_000)])).await.unwrap();
    for (role, is_shown) in [(ClientRole::Observer, false), (ClientRole::Submitter, true)] {
        let access = Access { role, prefix: String::new() };
        let token = unlimited(&fixture).create_token(role.to_string(), access, None).await.unwrap();
        let head = format!("Host: localhost\r\nAuthorization: Bearer {}\r\nConnection: close", token.as_str());
        let answer = fixture.raw(format!("GET /v1/schedules HTTP/1.1\r\n{head}\r\n\r\n")).await;
        assert_eq!(
            ["imported", "echo '€", "€...", "edition"].map(|text| answer.contains(text)),
            [true, is_shown, is_shown, is_shown],
            "{answer}"
        );
    }
}

#[tokio::test]
async fn a_run_has_the_options_of_a_recurring_submission() {
    let fixture = fixture();
    let (client, hour) = (unlimited(&fixture), Duration::from_hours(1));
    let task = || client.submit_raw("mail", "").header("id", "7").backoff_max(hour).deadline_in(hour);
    assert!(client.recurring("s", Timing::Every(hour), task().after([tenure_protocol::TaskId(1)])).await.is_err());
    client.recurring("s", Timing::Every(hour), task()).missed(Missed::Skip).await.unwrap();
    assert_eq!(fixture.get("/v1/schedules/s").await["missed"], "skip");

    client.run_schedule("s").await.unwrap();
    let run = fixture.get("/v1/tasks/t1").await;
    assert!(run["deadline_ms"].is_u64() && run["options"]["backoff_max_ms"] == 3_600_000, "{run}");
    assert_eq!(fixture.get("/v1/tasks/t1/input").await["headers"], json!({ "id": "7" }));
}

#[tokio::test]
async fn a_change_keeps_all_that_it_does_not_name() {
    let fixture = fixture();
    let client = unlimited(&fixture);
    let stored = async || tenure_sdk::tasks::schedules::named(&client, "s").await.unwrap().schedule;
    let change = |request: Value| fixture.post("/v1/schedules/s/settings", request);
    assert_eq!(change(json!({})).await.unwrap_err().code, Code::NotFound);
    client.recurring("s", Timing::Every(Duration::from_mins(1)), client.submit_raw("mail", "")).await.unwrap();
    let (bare, next) = (stored().await, fixture.get("/v1/schedules/s").await["next"].clone());

    let options = json!({
        "retries": 3, "backoff_ms": 5, "backoff_max_ms": 9, "jitter": "full", "timeout_ms": 7, "priority": 1,
        "needs": { "a": "b" }, "headers": { "id": "7" }, "tenant": "t", "keep_ms": 3_600_000,
    });
    let all = json!({
        "overlap": "queue", "missed": "all", "payload": 1, "start_in_ms": 1, "deadline_in_ms": 9_000, "one_per": "k",
        "resources": { "cpus": 1, "licence": 2 }, "options": options, "on_failure": { "kind": "mail", "queue": true },
    });
    assert_eq!(change(json!({ "set": all })).await.unwrap()["next"], next);
    let mut expected = stored().await;
    (expected.missed, expected.task.spec.priority) = (Missed::Skip, 0);
    tokio::try_join!(change(json!({ "set": { "missed": "skip" } })), change(json!({ "clear": ["priority"] }))).unwrap();
    for wrong in [json!({ "zone": "UTC" }), json!({ "exec": { "folder": "/" } }), json!({ "every_ms": 1 })] {
        assert_eq!(change(json!({ "set": wrong })).await.unwrap_err().code, Code::Invalid, "{wrong}");
    }
    assert_eq!(stored().await, expected);

    assert_eq!(change(json!({ "set": { "delivery": "at-most-once" } })).await.unwrap()["options"]["retries"], 0);
    change(json!({ "clear": tenure_api::types::ScheduleSetting::WORDS })).await.unwrap();
    assert_eq!(stored().await, bare);
}

#[tokio::test]
async fn a_comparison_sees_the_input_and_changes_nothing() {
    let fixture = fixture();
    let put = async |payload: u32, compare_only: bool| {
        let task = json!({ "kind": "tenure.echo", "payload": payload });
        let schedule = json!({ "cron": "@daily", "task": task, "compare_only": compare_only });
        let request = Request::new(Method::PUT, "/v1/schedules/nightly").json(&schedule);
        fixture.once(request).await.map(|reply| reply.json::<Value>().unwrap()["is_unchanged"].as_bool())
    };
    assert_eq!(put(1, true).await.unwrap_err().code, Code::NotFound);
    assert_eq!(put(1, false).await.unwrap(), None);
    assert_eq!(put(2, true).await.unwrap(), Some(false));
    assert_eq!(put(1, true).await.unwrap(), Some(true));
}

fn hourly(command: &[&str]) -> Schedule {
    let task = TaskSpec::new("exec", json!({ "command": command, "crontab": "imported" }).to_string());
    let timing = Timing::Every(Duration::from_hours(1));
    Schedule { timing, task, overlap: Overlap::Skip, missed: Missed::Once, limits: TaskLimits::default() }
}

#[tokio::test]
async fn a_schedule_belongs_to_its_application_until_it_is_replaced() {
    let fixture = fixture();
    let put = async |app: Option<&str>| {
        let schedule = json!({ "cron": "@daily", "task": { "kind": "tenure.echo" }, "app": app });
        let request = Request::new(Method::PUT, "/v1/schedules/nightly").json(&schedule);
        fixture.once(request).await.map(|reply| reply.json::<Value>().unwrap()["app"].clone())
    };
    assert_eq!(put(Some("shop")).await.unwrap(), "shop");
    fixture.post("/v1/schedules/nightly/settings", json!({ "set": { "cron": "@hourly" } })).await.unwrap();
    assert_eq!(fixture.get("/v1/schedules").await["schedules"][0]["app"], "shop");
    assert_eq!(put(Some("")).await.unwrap_err().code, Code::Invalid);
    assert_eq!(put(None).await.unwrap(), Value::Null);
}

#[tokio::test]
async fn an_order_can_require_the_edition_that_was_read() {
    let fixture = fixture();
    let set = async |word: &str| {
        unlimited(&fixture).set_schedule("s", hourly(&[word])).await.unwrap();
        fixture.get("/v1/schedules/s").await["edition"].as_str().unwrap().to_owned()
    };
    let (old, new) = (set("old").await, set("new").await);
    for verb in ["run", "pause", "resume"] {
        let order =
            |edition: &str| fixture.once(Request::post(format!("/v1/schedules/s/{verb}")).header("if-match", edition));
        assert_eq!(order(&old).await.unwrap_err().code, Code::Conflict, "{verb}");
        assert_eq!(order("latest").await.unwrap_err().code, Code::Usage, "{verb}");
        order(&format!("\"{new}\"")).await.unwrap();
    }
}
