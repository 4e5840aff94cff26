//! Tests of the requests about steps that are late, invalid or too large.

use tenure_state::ReleaseCause;
use tenure_state::bounds::{MAX_CHILDREN, MAX_STEP_VALUE, MAX_STEP_VALUES};

use super::*;

#[tokio::test]
async fn an_attempt_that_was_taken_back_changes_no_step_and_is_not_suspended() {
    let flow = Workflow::start().await;
    let (task, fence, cause) = (flow.task, flow.fixture.toy.fence(flow.task), ReleaseCause::NotHeld);
    let wrong = json!({ "attempt": format!("{task}#1"), "fence": fence.0 + 1, "name": "a" });
    assert_eq!(flow.fixture.post(&format!("{}/suspend", flow.worker), wrong).await.unwrap_err().code, Code::Fenced);

    flow.fixture.toy.apply(&Command::Master(MasterCommand::Release { task, fence, cause }));
    for (verb, body) in [
        ("undo", json!({ "name": "a", "task": { "kind": "refund" } })),
        ("store", json!({ "name": "a" })),
        ("wait", json!({ "name": "a", "for": "signal" })),
        ("children", json!({ "name": "a", "total": 0, "first": 1, "tasks": [] })),
    ] {
        assert_eq!(flow.step(verb, body).await.unwrap_err().code, Code::Fenced, "{verb}");
    }
    assert_eq!(flow.get("/steps").await["steps"], json!([]));
    let late = flow.suspend("a").await.unwrap_err();
    assert!(late.code == Code::Fenced && late.message.contains("taken back"), "{late:?}");
}

#[tokio::test]
async fn an_invalid_request_is_refused_with_its_reason() {
    let flow = Workflow::start().await;
    flow.step("store", json!({ "name": "code" })).await.unwrap();
    let child = |task: Value| json!({ "name": "a", "total": 1, "first": 1, "tasks": [task] });
    for (verb, body, words) in [
        ("store", json!({ "name": "" }), "name of a step"),
        ("store", json!({ "name": "a\n" }), "name of a step"),
        ("store", json!({ "name": "a", "value": "1" }), "unknown field"),
        ("store", json!({ "name": "a", "output": "1", "error": "no" }), "no `output`"),
        ("store", json!({ "name": "a", "output": "?", "output_encoding": "base64" }), "not base64"),
        ("store", json!({ "name": "a", "effects": [{ "put": "key" }] }), "effect 0"),
        ("wait", json!({ "name": "a", "for": "time" }), "needs `timeout_ms`"),
        ("wait", json!({ "name": "a", "for": "children" }), "cannot wait for"),
        ("wait", json!({ "name": "a", "for": "time", "until": "2027-02-01T00:00" }), "with an offset"),
        ("wait", json!({ "name": "a", "for": "time", "until": "", "timeout_ms": 1 }), "only one"),
        ("wait", json!({ "name": "a", "for": "signal", "timeout_ms": u64::MAX }), "366 days"),
        ("wait", json!({ "name": "a", "for": "time", "timeout_ms": 1, "of": ["b"] }), "can have `of`"),
        ("wait", json!({ "name": "a", "for": "signal", "of": [] }), "64"),
        ("retry", json!({ "name": "a", "tries": 0, "error": "no" }), "from 1"),
        ("undo", json!({ "name": "a", "task": { "kind": "refund", "once_key": "a" } }), "once key"),
        ("children", child(json!({ "kind": "resize", "delivery": "twice" })), "child 1: unknown delivery"),
    ] {
        let refused = flow.step(verb, body).await.unwrap_err();
        assert!(refused.code == Code::Invalid && refused.message.contains(words), "{words}: {refused:?}");
    }
    assert_eq!(flow.step("wait", json!({ "name": "code", "for": "signal" })).await.unwrap_err().code, Code::Conflict);
    assert_eq!(flow.signal("code", "yes").await.unwrap_err().code, Code::Conflict);
    for report in [
        json!({ "name": "" }),
        json!({ "name": "a", "also": [""] }),
        json!({ "name": "a", "also": ["b"], "pause": "no" }),
        json!({ "name": "a", "needs_resume": true }),
        json!({ "name": "a", "restart": { "payload": "" } }),
    ] {
        assert_eq!(flow.report("suspend", report).await.unwrap_err().code, Code::Invalid);
    }
    for remedy in [json!({ "step": "a" }), json!({ "rerun": true }), json!({ "restart": true, "result": "1" })] {
        assert_eq!(flow.send("resume", remedy).await.unwrap_err().code, Code::Invalid);
    }
    assert_eq!(flow.send("resume", json!({})).await.unwrap_err().code, Code::Conflict);
    assert_eq!(flow.get("").await["step_count"], 1);

    flow.report("complete", json!({})).await.unwrap();
    assert_eq!(flow.signal("a", "yes").await.unwrap_err().code, Code::Ended);
    for request in [Request::get("/v1/tasks/t999/steps"), Request::post("/v1/tasks/t999/signals/a")] {
        assert_eq!(flow.fixture.once(request).await.unwrap_err().message, "no task t999");
    }
}

#[tokio::test]
async fn a_limit_is_named_and_the_stored_steps_come_in_pages() {
    let flow = Workflow::start().await;
    let value = |name: usize, bytes: usize| json!({ "name": name.to_string(), "output": "x".repeat(bytes) });
    let large = flow.step("store", value(0, MAX_STEP_VALUE + 1)).await.unwrap_err();
    assert!(large.code == Code::TooLarge && large.message.contains("at most 256 KiB"), "{large:?}");
    let many = json!({ "name": "a", "total": MAX_CHILDREN + 1, "first": 1, "tasks": [] });
    assert_eq!(flow.step("children", many).await.unwrap_err().code, Code::TooLarge);
    let effects = json!({ "name": "a", "effects": vec![json!({ "add": "a" }); 129] });
    assert_eq!(flow.step("store", effects).await.unwrap_err().message, "the request has more than 128 effects");

    let count = MAX_STEP_VALUES / MAX_STEP_VALUE;
    for name in 0..count {
        flow.step("store", value(name, MAX_STEP_VALUE)).await.unwrap();
    }
    assert_eq!(flow.step("store", value(count, 1)).await.unwrap_err().code, Code::TooLarge);
    let (mut sizes, mut after) = (Vec::new(), Some(String::new()));
    while let Some(name) = after {
        let page = flow.get(&format!("/steps?after={name}")).await;
        sizes.push(page["steps"].as_array().unwrap().len());
        after = page["next"].as_str().map(str::to_owned);
    }
    assert!(sizes.len() > 1 && sizes.iter().sum::<usize>() == count, "{sizes:?}");
}

#[tokio::test]
async fn too_many_writes_of_one_key_are_not_applied_in_part() {
    let flow = Workflow::start().await;
    let effects: Value = (0..200).map(|number| json!({ "put": "key", "value": number.to_string() })).collect();
    let refused = flow.report("complete", json!({ "effects": effects })).await.unwrap_err();
    assert!(refused.message.contains("more than 128 effects"), "{refused:?}");
}

#[tokio::test]
async fn a_long_signal_id_and_a_large_hook_are_refused_in_their_own_words() {
    let flow = Workflow::start().await;
    let queue = format!("/v1/tasks/{}/signals/item/queue", flow.task);
    let long = flow.fixture.post(&queue, json!({ "id": "i".repeat(129), "value": "1" })).await.unwrap_err();
    assert!(long.message.contains("the id of a signal must have 1 to 128 bytes, not 129"), "{long:?}");

    let hook = json!({ "kind": "page", "payload": "x".repeat(9_000), "queue": true });
    let task = json!({ "kind": "order", "queue": true, "on_failure": hook });
    let large = flow.fixture.post("/v1/tasks", task).await.unwrap_err();
    assert_eq!(large.code, Code::TooLarge);
    assert!(large.message.starts_with("the hook for failures has 9"), "{large:?}");
}
