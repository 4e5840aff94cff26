//! Tests of steps that run side by side.

use std::time::Duration;

use futures_util::future::{join_all, select};
use tenure::prelude::*;
use tokio::sync::Barrier;

use super::{DAY, details, note, notes, until, until_asleep, until_noted, until_paused, unwind, with_one_slot};

#[test]
#[ignore = "slow"]
fn steps_run_side_by_side() {
    with_one_slot(
        |node| {
            node.task::<meet>()
                .task::<branches>()
                .task::<relay>()
                .task::<uneven>()
                .task::<hasty>()
                .task::<spoiled>()
                .task::<neglect>()
                .task::<both>()
                .task::<impatient>()
        },
        async |client| {
            each_step_has_its_own_effects(client).await;
            any_wait_wakes_the_task(client).await;
            a_wait_ends_while_code_runs(client).await;
            a_sibling_is_stored_before_a_failure(client).await;
            dropped_code_is_undone_and_does_not_repeat(client).await;
            unstored_code_does_not_repeat_after_a_pause_or_a_panic(client).await;
            a_step_that_is_not_polled_holds_no_attempt(client).await;
            a_replay_repeats_all_steps_that_failed_together(client).await;
            a_timeout_around_a_wait_pauses_the_task(client).await;
        },
    );
}

/// Its steps end only if all run concurrently, and every second one fails.
#[task]
async fn meet(cx: &TaskCx, count: usize) -> Result<(), TaskError> {
    let barrier = &Barrier::new(count);
    let mut steps = Vec::new();
    cx.effects().put("meeting", "planned")?;
    for number in 0..count {
        let step = cx.step(number.to_string(), move |_| async move {
            barrier.wait().await;
            cx.effects().add("met", 1)?.put("meeting", "held")?;
            if number.is_multiple_of(2) { Ok(()) } else { Err(TaskError::fatal("odd")) }
        });
        steps.push(step.into_future());
    }
    join_all(steps).await;
    cx.sleep("moment", Duration::from_millis(1)).await
}

async fn each_step_has_its_own_effects(client: &Client) {
    // `join_all` gives wakers of its own to more than 30 futures.
    for count in [2_usize, 40] {
        client.submit::<meet>(count).retries(0).await.unwrap().result().await.unwrap();
    }
    assert_eq!(client.counter("met").get().await, Ok(21));
    assert_eq!(client.kv().get("meeting").await.unwrap().unwrap().value, "held");
}

async fn branch(cx: &TaskCx, case: &str, name: &str) -> Result<usize, TaskError> {
    cx.sleep(name, DAY).await?;
    cx.step(format!("after {name}"), |_| async { Ok(note(case, name)) }).await
}

#[task]
async fn branches(cx: &TaskCx) -> Result<(usize, usize), TaskError> {
    tokio::try_join!(branch(cx, "branches", "left"), branch(cx, "branches", "right"))
}

async fn any_wait_wakes_the_task(client: &Client) {
    let task = client.submit::<branches>(()).retries(0).await.unwrap();
    for name in ["right", "left"] {
        until_asleep(client, task.id()).await;
        client.skip_wait(task.id(), name).await.unwrap();
        until_noted("branches", name).await.unwrap();
    }
    assert_eq!(task.result().await, Ok((1, 1)));
}

#[task]
async fn relay(cx: &TaskCx) -> Result<u32, TaskError> {
    tokio::try_join!(branch(cx, "relay", "rest"), cx.step("long", |_| until_noted("relay", "rest")).into_future())?;
    Ok(cx.attempt().number)
}

async fn a_wait_ends_while_code_runs(client: &Client) {
    let task = client.submit::<relay>(()).await.unwrap();
    until(async || !client.steps(task.id()).await.unwrap().is_empty()).await;
    client.skip_wait(task.id(), "rest").await.unwrap();
    assert_eq!(task.result().await, Ok(1));
}

async fn fail_once(case: &str, name: &str, error: TaskError) -> Result<(), TaskError> {
    if note(case, name) == 1 { Err(error) } else { Ok(()) }
}

#[task]
async fn uneven(cx: &TaskCx) -> Result<(), TaskError> {
    let slow = cx.step("slow", |_| until_noted("uneven", "fast"));
    let fast = cx.step("fast", |_| fail_once("uneven", "fast", TaskError::retry("no")));
    tokio::try_join!(slow.into_future(), fast.into_future()).map(drop)
}

async fn a_sibling_is_stored_before_a_failure(client: &Client) {
    let task = client.submit::<uneven>(()).retries(0).await.unwrap();
    assert_eq!(task.result().await, Err(Error::Task(TaskEnd::Failed("no".into()))));
    assert!(client.steps(task.id()).await.unwrap().iter().any(|step| step.name == "slow" && step.outcome.is_some()));
}

async fn hang(case: &str) -> Result<(), TaskError> {
    note(case, "slow");
    std::future::pending().await
}

/// Drops the code of one step at the stored error of another.
#[task]
async fn hasty(cx: &TaskCx, case: String) -> Result<(), TaskError> {
    let slow = cx.step("slow", |_| hang(&case)).undo::<unwind>((case.clone(), "slow".into()));
    let fast = cx.step("fast", |_| async {
        until_noted(&case, "slow").await?;
        Err::<(), _>(TaskError::fatal("no"))
    });
    let joined = tokio::try_join!(slow.into_future(), fast.into_future());
    if case == "hasty catch" { cx.sleep("moment", Duration::from_millis(1)).await } else { joined.map(drop) }
}

async fn dropped_code_is_undone_and_does_not_repeat(client: &Client) {
    let task = client.submit::<hasty>("hasty".into()).await.unwrap();
    assert_eq!(task.result().await, Err(Error::Task(TaskEnd::Failed("no".into()))));
    until_noted("hasty", "undo slow").await.unwrap();

    let task = client.submit::<hasty>("hasty catch".into()).await.unwrap();
    assert_eq!(task.result().await, Ok(()));
    assert_eq!(notes("hasty catch"), ["slow"]);
}

/// Pauses or panics beside the code of a step, whose value is too large.
#[task]
async fn spoiled(cx: &TaskCx, case: String) -> Result<(), TaskError> {
    cx.step("first", |_| async { Ok(()) }).await?;
    let slow = cx.step("slow", |_| async {
        note(&case, "slow");
        until_noted(&case, "fast").await?;
        Ok("x".repeat(300 * 1024))
    });
    let fast = async {
        until_noted(&case, "slow").await?;
        assert_ne!(case, "spoiled panic", "the handler panics on purpose");
        cx.step("fast", |_| fail_once(&case, "fast", TaskError::pause("no"))).await
    };
    tokio::try_join!(slow.into_future(), fast).map(drop)
}

async fn unstored_code_does_not_repeat_after_a_pause_or_a_panic(client: &Client) {
    for case in ["spoiled pause", "spoiled panic"] {
        let task = client.submit::<spoiled>(case.into()).await.unwrap();
        assert_eq!(until_paused(client, task.id()).await.step, "slow", "{case}");
        assert!(details(client, task.id()).await.needs_resume, "{case}");
    }
}

#[task]
async fn neglect(cx: &TaskCx) -> Result<(), TaskError> {
    let _held = select(cx.sleep("held", DAY), std::future::ready(())).await;
    cx.step("fail", |_| fail_once("neglect", "fail", TaskError::retry("no"))).await
}

async fn a_step_that_is_not_polled_holds_no_attempt(client: &Client) {
    let task = client.submit::<neglect>(()).retries(0).await.unwrap();
    assert_eq!(task.result().await, Err(Error::Task(TaskEnd::Failed("no".into()))));
}

#[task]
async fn both(cx: &TaskCx) -> Result<(), TaskError> {
    let left = cx.step("left", |_| fail_once("both", "left", TaskError::fatal("no")));
    let right = cx.step("right", |_| fail_once("both", "right", TaskError::fatal("no")));
    let (left, right) = tokio::join!(left, right);
    cx.step("report", |_| async { Ok(()) }).await?;
    left.and(right)
}

async fn a_replay_repeats_all_steps_that_failed_together(client: &Client) {
    let task = client.submit::<both>(()).await.unwrap();
    task.result().await.unwrap_err();
    let replay = client.replay_tasks_keeping(&[task.id()], ["report"]).await.unwrap()[0].task;
    client.task(replay).result().await.unwrap();
    assert_eq!(notes("both").len(), 4);
}

/// Returns true if its sleep has ended before the timeout around it.
#[task]
async fn impatient(cx: &TaskCx, limit: Duration) -> Result<bool, TaskError> {
    let rest = cx.timer("rest", DAY).await?;
    Ok(tokio::time::timeout(limit, rest.result()).await.is_ok())
}

/// The first timeout fires. The second one outlasts the time that the attempt may spend beside a wait.
async fn a_timeout_around_a_wait_pauses_the_task(client: &Client) {
    for limit in [Duration::from_secs(2), DAY] {
        let task = client.submit::<impatient>(limit).attempt_timeout(Duration::from_secs(8)).await.unwrap();
        let why = until_paused(client, task.id()).await.why;
        assert!(why.contains("`rest`") && why.contains("its own `timeout`"), "{why}");
        client.skip_wait(task.id(), "rest").await.unwrap();
        client.resume_task(task.id(), tenure::Remedy::Retry).await.unwrap();
        assert_eq!(task.result().await, Ok(true));
    }
}
