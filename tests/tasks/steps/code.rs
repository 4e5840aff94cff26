//! Tests of the steps that run code.

use std::assert_matches;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure::prelude::*;
use tenure::testing::Builder;
use tenure::{Remedy, StepOutcome, TaskStage};

use super::{DAY, details, note, notes, until, until_asleep, until_paused, unwind, with_one_slot};

#[test]
fn a_task_goes_on_after_its_stored_steps() {
    with_one_slot(
        |node| {
            node.task::<order>()
                .task::<pay>()
                .task::<misuse>()
                .task::<deployed>()
                .task::<retyped>()
                .task::<mean>()
                .task::<flaky>()
        },
        async |client| {
            values_errors_and_effects_are_stored_once(client).await;
            a_replay_keeps_the_steps_and_their_keys(client).await;
            a_mistake_pauses_and_undoes_nothing(client).await;
            code_that_panics_or_is_dropped_fails_the_attempt(client).await;
            a_value_that_cannot_be_read_back_is_not_stored(client).await;
            a_step_has_its_own_retries_and_time_limit(client).await;
            changed_code_pauses_and_undoes_nothing(client).await;
            an_input_that_new_code_cannot_read_pauses(client).await;
        },
    );
}

/// Catches the error of its second step, and fails once in its third.
#[task]
async fn order(cx: &TaskCx, case: String) -> Result<String, TaskError> {
    let charge = cx.step("charge", |step| async {
        note(&case, "charge");
        step.effects().add(&case, 1)?;
        Ok(step.once_key().to_owned())
    });
    let key = charge.undo::<unwind>((case.clone(), "charge".into())).await?;
    let insure = cx.step("insure", |step| async {
        note(&case, "insure");
        step.effects().add(&case, 10)?;
        Err::<(), _>(TaskError::fatal("declined"))
    });
    let declined = insure.await.expect_err("it fails");
    note(&case, declined.message());
    cx.effects().add(&case, 100)?;
    let ship =
        cx.step("ship", |_| async { if note(&case, "ship") == 1 { Err(TaskError::retry("no van")) } else { Ok(()) } });
    let is_shipped = ship.await.is_ok();
    note(&case, format!("shipped: {is_shipped}"));
    Ok(key)
}

async fn values_errors_and_effects_are_stored_once(client: &Client) {
    let task = client.submit::<order>("order".into()).key("cart-7").backoff(Duration::from_millis(1)).await.unwrap();
    assert_eq!(task.result().await.unwrap(), "cart-7/charge");
    assert_eq!(notes("order"), ["charge", "insure", "declined", "ship", "declined", "ship", "shipped: true"]);
    assert_eq!(client.counter("order").get().await, Ok(101));
    let steps = client.steps(task.id()).await.unwrap();
    assert_eq!(Vec::from_iter(steps.iter().map(|step| step.name.as_str())), ["charge", "insure", "ship"]);
    assert_eq!(steps[1].outcome, Some(StepOutcome::Error("declined".into())));
}

/// Fails permanently in the first run of its second step.
#[task]
async fn pay(cx: &TaskCx) -> Result<(), TaskError> {
    note("replayed key", cx.once_key());
    cx.step("reserve", |step| async { Ok(note("replay", step.once_key())) }).await?;
    cx.step("pay", |step| async {
        if note("replay", step.once_key()) == 1 { Err(TaskError::fatal("no money")) } else { Ok(()) }
    })
    .await
}

async fn a_replay_keeps_the_steps_and_their_keys(client: &Client) {
    let task = client.submit::<pay>(()).await.unwrap();
    assert_eq!(task.result().await, Err(Error::Task(TaskEnd::Failed("no money".into()))));
    let replay = client.replay_tasks(&[task.id()]).await.unwrap()[0].task;
    client.task(replay).result().await.unwrap();
    assert_eq!(notes("replay"), ["reserve", "pay", "pay"].map(|step| format!("test/{}/{step}", task.id())));
    assert_eq!(notes("replayed key"), [(); 2].map(|()| format!("test/{}", task.id())));
}

/// Breaks a rule, and tries to succeed nevertheless.
#[task]
async fn misuse(cx: &TaskCx, how: String) -> Result<(), TaskError> {
    cx.step("first", |_| async { Ok(()) }).undo::<unwind>((format!("misuse {how}"), "first".into())).await?;
    let _caught = match how.as_str() {
        "large" => cx.step("large", |_| async { Ok("x".repeat(300 * 1024)) }).await.map(drop),
        "long" => cx.sleep("long", 400 * DAY).await,
        "unnamed" => cx.step("", |_| async { Ok(note("misuse", "unnamed")) }).await.map(drop),
        "twice" => cx.step("first", |_| async { Ok(()) }).await,
        "nested" => cx.step("outer", |_| cx.sleep("inner", Duration::ZERO)).await,
        "panic" => cx.step("panic", |_| explode()).await,
        "bug" => explode().await,
        "effect" => {
            cx.step("effect", |step| async { step.effects().add("", 1).map(drop).map_err(TaskError::from) }).await
        }
        "chosen" => {
            cx.pause_on_errors();
            cx.step("chosen", |_| explode()).await
        }
        "restart" => tokio::join!(cx.restart::<()>("again"), cx.sleep("open", DAY)).0,
        "dropped" => {
            let endless = cx.step("endless", |_| std::future::pending::<Result<(), TaskError>>());
            tokio::time::timeout(Duration::from_millis(1), endless).await.unwrap_or(Ok(()))
        }
        _ => {
            let clone = cx.clone();
            return tokio::spawn(async move { clone.sleep("apart", DAY).await }).await?;
        }
    };
    Ok(())
}

async fn explode() -> Result<(), TaskError> {
    panic!("a step panics on purpose")
}

async fn a_mistake_pauses_and_undoes_nothing(client: &Client) {
    for (how, words) in [
        ("large", "at most 256 KiB"),
        ("effect", "must not be empty"),
        ("long", "at most 366 days"),
        ("unnamed", "1 to 128 bytes"),
        ("twice", "add a number"),
        ("nested", "`inner` began inside the step `outer`"),
        ("spawned", "not a spawned task"),
        ("bug", "the handler panicked"),
        ("chosen", "the handler panicked"),
        ("restart", "during the step `open`"),
    ] {
        let task = client.submit::<misuse>(how.into()).retries(0).await.unwrap();
        let why = until_paused(client, task.id()).await.why;
        assert!(why.contains(words) && why.contains("tenure task resume"), "{how}: {why}");
        assert_eq!(
            details(client, task.id()).await.needs_resume,
            matches!(how, "large" | "effect" | "nested"),
            "{how}"
        );
        client.resume_task(task.id(), Remedy::Finish("null".into())).await.unwrap();
        task.result().await.unwrap();
        assert!(notes(&format!("misuse {how}")).is_empty(), "{how}");
    }
    assert!(notes("misuse").is_empty(), "no code runs whose value cannot be stored");
}

async fn code_that_panics_or_is_dropped_fails_the_attempt(client: &Client) {
    for (how, words) in [("panic", "the handler panicked"), ("dropped", "`endless` was dropped")] {
        let task = client.submit::<misuse>(how.into()).retries(1).backoff(Duration::from_millis(1)).await.unwrap();
        let error = task.result().await.expect_err(how).to_string();
        assert!(error.contains(words), "{how}: {error}");
        assert_eq!(task.view().await.unwrap().attempts, 2, "{how}");
    }
}

#[task]
async fn mean(cx: &TaskCx, has_step: bool) -> Result<f64, TaskError> {
    if has_step {
        cx.step("first", |_| async { Ok(()) }).await?;
    }
    cx.step("mean", |_| async { Ok(f64::NAN) }).await
}

async fn a_value_that_cannot_be_read_back_is_not_stored(client: &Client) {
    let error = client.submit::<mean>(false).await.unwrap().result().await.unwrap_err();
    assert!(error.to_string().contains("cannot be read back"), "{error}");
    let task = client.submit::<mean>(true).await.unwrap();
    let step = until_paused(client, task.id()).await.step;
    client.resume_task(task.id(), Remedy::Value { step, value: "0.5".into() }).await.unwrap();
    assert_eq!(task.result().await, Ok(0.5));
}

/// Returns the last error of a step whose tries fail in three ways.
#[task]
async fn flaky(cx: &TaskCx) -> Result<String, TaskError> {
    let moment = Duration::from_millis(20);
    let mail = cx.step("mail", |_| async {
        match note("flaky", "try") {
            1 => Err(TaskError::retry("no line")),
            2 => explode().await,
            _ => std::future::pending().await,
        }
    });
    Ok(mail.retries(2).backoff(moment).timeout(moment).await.expect_err("it fails").message().to_owned())
}

async fn a_step_has_its_own_retries_and_time_limit(client: &Client) {
    let task = client.submit::<flaky>(()).retries(0).await.unwrap();
    assert_eq!(task.result().await.unwrap(), "timed out after 20ms");
    assert_eq!(notes("flaky").len(), 3);
}

/// Has other code as soon as its case has a note.
#[task]
async fn deployed(cx: &TaskCx, case: String) -> Result<(), TaskError> {
    if notes(&case).is_empty() {
        cx.step("price", |_| async { Ok(5_u32) }).undo::<unwind>((case.clone(), "price".into())).await?;
    } else if case == "other kind" {
        cx.sleep("price", DAY).await?;
    } else {
        cx.step("price", |_| async { Ok("five".to_owned()) }).await?;
    }
    cx.sleep("rest", DAY).await
}

async fn changed_code_pauses_and_undoes_nothing(client: &Client) {
    for (case, words) in [("other type", "expected a string"), ("other kind", "another kind")] {
        let task = client.submit::<deployed>(case.into()).retries(0).await.unwrap();
        let (step, why) = pause_after_deployment(client, task.id(), case).await;
        assert!(step == "price" && why.contains(words), "{step}: {why}");
        assert_eq!(notes(case), ["deployed"]);
        task.cancel("it cannot go on").await.unwrap();
        until(async || notes(case) == ["deployed", "undo price"]).await;
    }
}

/// An input that cannot be read as soon as its case has a note.
#[derive(Serialize, Deserialize)]
#[serde(try_from = "String")]
struct Case(String);

impl TryFrom<String> for Case {
    type Error = &'static str;

    fn try_from(case: String) -> Result<Self, Self::Error> {
        if notes(&case).is_empty() { Ok(Self(case)) } else { Err("the type has changed") }
    }
}

#[task]
async fn retyped(cx: &TaskCx, _case: Case) -> Result<(), TaskError> {
    cx.sleep("rest", DAY).await
}

async fn an_input_that_new_code_cannot_read_pauses(client: &Client) {
    let task = client.submit::<retyped>(Case("input".into())).await.unwrap();
    let (step, why) = pause_after_deployment(client, task.id(), "input").await;
    assert!(step.is_empty() && why.contains("the type has changed"), "{step}: {why}");
    let without_steps = client.submit::<retyped>(Case("input".into())).await.unwrap();
    assert_matches!(without_steps.result().await, Err(Error::Task(TaskEnd::Failed(_))));
}

/// Changes the code of a task while it sleeps, and wakes it. Returns the step and the reason of its pause.
async fn pause_after_deployment(client: &Client, task: TaskId, case: &str) -> (String, String) {
    until_asleep(client, task).await;
    note(case, "deployed");
    client.skip_wait(task, "rest").await.unwrap();
    let pause = until_paused(client, task).await;
    let paused = details(client, task).await;
    assert_eq!((paused.stage, paused.failures), (TaskStage::Pending, 0));
    (pause.step, pause.why)
}

/// The effect of its step needs more room than a cluster has that is full of keys.
#[task]
async fn bulky(cx: &TaskCx, case: String) -> Result<(), TaskError> {
    cx.sleep("rest", DAY).await?;
    cx.step("write", |step| async {
        note(&case, "ran");
        step.effects().put("bulky", "value")?;
        Ok(())
    })
    .await
}

#[test]
#[ignore = "slow"]
fn a_value_waits_for_room() {
    with_one_slot(Builder::task::<bulky>, async |client| {
        let task = client.submit::<bulky>("room".to_owned()).await.unwrap();
        until_asleep(client, task.id()).await;
        for key in 0..65_u32 {
            client.kv().put(key.to_string(), vec![0_u8; 1 << 20]).await.unwrap();
        }
        client.set_quota(64 << 20).await.unwrap();
        client.skip_wait(task.id(), "rest").await.unwrap();
        until(async || !notes("room").is_empty()).await;
        // This write gives the cluster the time to refuse the step.
        assert_matches!(client.kv().put("more".to_owned(), vec![0_u8; 1 << 20]).await, Err(Error::Quota(_)));
        client.set_quota(128 << 20).await.unwrap();
        task.result().await.unwrap();
        assert_eq!(notes("room"), ["ran"]);
    });
}
