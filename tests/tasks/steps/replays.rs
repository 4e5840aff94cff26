//! Tests of the branches that the replay of a handler takes.

use std::time::Duration;

use tenure::prelude::*;
use tenure::testing::Builder;

use super::{DAY, details, note, notes, until, until_noted, until_paused, unwind, with_one_slot};

/// Continues after its card is refused, and apologizes if it cannot ship.
#[task]
async fn detour(cx: &TaskCx, case: String) -> Result<(), TaskError> {
    let case = &case;
    let fail_once = |name: &'static str, error: TaskError| {
        cx.step(name, move |_| async move { if note(case, name) == 1 { Err(error) } else { Ok(()) } })
    };
    if fail_once("card", TaskError::fatal("no")).await.is_err() {
        fail_once("wallet", TaskError::retry("no")).await?;
    }
    let shipped = fail_once("ship", TaskError::fatal("no")).await;
    if shipped.is_err() {
        cx.step("apology", |_| async { Ok(note(case, "apology")) }).await?;
    }
    shipped
}

#[test]
fn a_replay_repeats_the_step_that_ended_its_task_or_the_named_one() {
    with_one_slot(Builder::task::<detour>, async |client| {
        let mut task = client.submit::<detour>("detour".into()).retries(0).await.unwrap().id();
        client.task(task).result().await.unwrap_err();
        task = client.replay_tasks(&[task]).await.unwrap()[0].task;
        client.task(task).result().await.unwrap_err();
        let refusal = client.replay_tasks(&[task]).await.unwrap_err().to_string();
        assert!(refusal.contains("try `ship` again") && refusal.contains("failure: `apology`;"), "{refusal}");
        task = client.replay_tasks_keeping(&[task], ["apology"]).await.unwrap()[0].task;
        client.task(task).result().await.unwrap();
        assert_eq!(notes("detour"), ["card", "wallet", "wallet", "ship", "apology", "ship"]);

        let task = client.submit::<detour>("named".into()).retries(0).await.unwrap().id();
        client.task(task).result().await.unwrap_err();
        let misspelt = client.replay_tasks_from_step(&[task], "cart").await.unwrap_err();
        assert!(misspelt.to_string().contains("has stored no step"), "{misspelt}");
        let replay = client.replay_tasks_from_step(&[task], "card").await.unwrap()[0].task;
        client.task(replay).result().await.unwrap_err();
        assert_eq!(notes("named"), ["card", "wallet", "card", "ship", "apology"]);
    });
}

/// Charges and then fails. New code has renamed the step that charges.
#[task]
async fn renamed(cx: &TaskCx) -> Result<(), TaskError> {
    let name = if notes("renamed").is_empty() { "charge" } else { "charge card" };
    cx.step(name, |_| async { Ok(note("renamed", "charged")) }).await?;
    cx.step("ship", |_| async { Err(TaskError::fatal("no van")) }).await
}

#[test]
#[ignore = "slow"]
fn a_replay_pauses_instead_of_repeating_a_renamed_step() {
    with_one_slot(Builder::task::<renamed>, async |client| {
        let task = client.submit::<renamed>(()).await.unwrap().id();
        client.task(task).result().await.unwrap_err();
        let replay = client.replay_tasks(&[task]).await.unwrap()[0].task;
        let why = until_paused(client, replay).await.why;
        assert!(why.contains("`charge card` without reaching the stored step `charge`"), "{why}");
        assert_eq!(notes("renamed"), ["charged"]);
    });
}

/// Pays and mails after a step that is undone, and fails the first time.
#[task]
async fn settled(cx: &TaskCx) -> Result<(), TaskError> {
    cx.step("reserve", |_| async { Ok(()) }).undo::<unwind>(("released".into(), "reserve".into())).await?;
    for name in ["payout", "mail"] {
        cx.step(name, |_| async move { Ok(note("settled", name)) }).await?;
    }
    if note("settled ends", "") == 1 { Err(TaskError::fatal("no paper")) } else { Ok(()) }
}

#[test]
#[ignore = "slow"]
fn a_replay_needs_a_decision_about_each_step_that_was_not_undone() {
    with_one_slot(Builder::task::<settled>, async |client| {
        let task = client.submit::<settled>(()).await.unwrap().id();
        client.task(task).result().await.unwrap_err();
        until(async || !details(client, task).await.is_closing).await;
        let refusal = client.replay_tasks(&[task]).await.unwrap_err().to_string();
        assert!(refusal.contains("keys: `mail`, `payout`;"), "{refusal}");
        let refusal = client.replay_tasks_keeping(&[task], ["payout"]).await.unwrap_err().to_string();
        assert!(refusal.contains("keys: `mail`;"), "{refusal}");
        let refusal = client.replay_tasks_deciding(&[task], &["mail"], &["mail"]).await.unwrap_err().to_string();
        assert!(refusal.contains("both keep and repeat"), "{refusal}");

        let replay = client.replay_tasks_deciding(&[task], &["payout"], &["mail"]).await.unwrap()[0].task;
        client.task(replay).result().await.unwrap();
        assert_eq!(notes("settled"), ["payout", "mail", "mail"]);
    });
}

/// Reports a failed lookup, which fails only the first time. A patch follows the lookup.
#[task]
async fn looked_up(cx: &TaskCx, case: String) -> Result<(), TaskError> {
    let case = &case;
    let lookup = cx.step("lookup", move |_| async move {
        if note(case, "lookup") == 1 { Err(TaskError::fatal("no")) } else { Ok(()) }
    });
    if let Err(error) = lookup.await {
        cx.step("notify", |_| async { Ok(note(case, "notify")) }).await?;
        return Err(error);
    }
    if cx.patched("screening").await? {
        cx.step("screen", |_| async { Ok(note(case, "screen")) }).await?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_steps_after_a_repeated_failure_do_not_hide_a_patch() {
    with_one_slot(Builder::task::<looked_up>, async |client| {
        let task = client.submit::<looked_up>("looked up".into()).retries(0).await.unwrap().id();
        client.task(task).result().await.unwrap_err();
        let replay = client.replay_tasks_keeping(&[task], ["notify"]).await.unwrap()[0].task;
        client.task(replay).result().await.unwrap();
        assert_eq!(notes("looked up"), ["lookup", "notify", "lookup", "screen"]);
    });
}

/// Charges at an old gateway, which times out twice. A patch with a new gateway is deployed after the first time.
#[task]
async fn charged(cx: &TaskCx, case: String) -> Result<(), TaskError> {
    let case = &case;
    if !notes(case).is_empty() && cx.patched("new gateway").await? {
        cx.step("new", |_| async { Ok(note(case, "new")) }).await?;
        return Ok(());
    }
    cx.step("old", |_| async { if note(case, "old") < 3 { Err(TaskError::retry("timed out")) } else { Ok(()) } }).await
}

#[test]
#[ignore = "slow"]
fn an_interrupted_step_keeps_retries_and_replays_in_the_old_branch() {
    with_one_slot(Builder::task::<charged>, async |client| {
        for (case, retries) in [("charged in a retry", 2), ("charged in a replay", 0)] {
            let submit = client.submit::<charged>(case.into()).retries(retries).backoff(Duration::from_millis(1));
            let mut task = submit.await.unwrap().id();
            while client.task(task).result().await.is_err() {
                task = client.replay_tasks(&[task]).await.unwrap()[0].task;
            }
            assert_eq!(notes(case), ["old"; 3]);
        }
    });
}

/// Debits a month. The second month then fails once.
#[task]
async fn instalment(cx: &TaskCx, due: Due) -> Result<(), TaskError> {
    let Due { case, month, .. } = &due;
    cx.step("debit", |_| async { Ok(note(case, format!("debit {month}"))) }).await?;
    if *month == 2 && note(case, "post") == 1 { Err(TaskError::fatal("no")) } else { Ok(()) }
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Due {
    case: String,
    month: u8,
    #[serde(default)]
    remark: String,
}

/// Collects two months. Its replay gives the `later` months, and its type `Due` has gained a field.
#[task]
async fn repayment(cx: &TaskCx, case: String, later: Vec<u8>) -> Result<(), TaskError> {
    if notes(&case).iter().any(|it| it == "deployed") {
        let dues = later.into_iter().map(|month| Due { case: case.clone(), month, remark: String::new() });
        cx.map::<instalment>("months", dues).await?.into_iter().collect::<Result<Vec<()>, _>>()?;
    } else {
        let dues = [1, 2].map(|month| format!(r#"{{"case":"{case}","month":{month}}}"#));
        cx.map_raw("months", "instalment", dues).await?.into_iter().collect::<Result<Vec<_>, _>>()?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_replay_continues_children_with_equal_inputs_and_pauses_for_others() {
    with_one_slot(
        |node| node.task::<repayment>().task::<instalment>(),
        async |client| {
            for (case, later) in [("equal dues", vec![2, 1]), ("other dues", vec![3, 2])] {
                let task = client.submit::<repayment>((case.into(), later)).await.unwrap().id();
                client.task(task).result().await.unwrap_err();
                note(case, "deployed");
                let replay = client.replay_tasks(&[task]).await.unwrap()[0].task;
                if case == "equal dues" {
                    client.task(replay).result().await.unwrap();
                } else {
                    assert!(until_paused(client, replay).await.why.contains("child 1 of the replayed task"));
                }
                assert_eq!(notes(case).iter().filter(|it| it.starts_with("debit")).count(), 2);
            }
        },
    );
}

/// Races a check, which fails only the first time, against a limit. Before it fails, it lets the limit elapse.
#[task]
async fn checked(cx: &TaskCx, case: String) -> Result<String, TaskError> {
    let case = &case;
    // The limit is stored before the check, and a timer that has elapsed could win only in the replay.
    let limit = cx.timer("limit", DAY).await?;
    let check = cx.step("check", move |_| async move {
        if note(case, "check") == 1 { Err(TaskError::fatal("no")) } else { Ok(()) }
    });
    let winner = tokio::select! {
        biased;
        outcome = check.into_future() => outcome.map(|()| "check"),
        slept = limit.result() => slept.map(|()| "limit"),
    };
    if winner.is_err() {
        note(case, "failing");
        until_noted(case, "elapsed").await?;
    }
    Ok(winner?.into())
}

#[test]
#[ignore = "slow"]
fn a_replay_restarts_the_limit_that_has_lost_to_the_last_failure() {
    with_one_slot(Builder::task::<checked>, async |client| {
        let task = client.submit::<checked>("checked".into()).await.unwrap().id();
        until_noted("checked", "failing").await.unwrap();
        client.skip_wait(task, "limit").await.unwrap();
        note("checked", "elapsed");
        client.task(task).result().await.unwrap_err();
        let replay = client.replay_tasks(&[task]).await.unwrap()[0].task;
        client.task(replay).result().await.unwrap();
        assert_eq!(notes("checked"), ["check", "failing", "elapsed", "check"]);
    });
}
