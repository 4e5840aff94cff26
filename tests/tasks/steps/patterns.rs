//! Tests of everyday patterns: a task for each customer, deployments, children that restart or are detached, and the
//! replay of undone work.

use std::time::Duration;

use tenure::prelude::*;

use super::{DAY, details, note, notes, until, until_asleep, until_noted, with_one_slot};

#[test]
#[ignore = "slow"]
fn everyday_patterns_work() {
    with_one_slot(
        |node| {
            let node = node.task::<digest>().task::<review>().task::<order>().task::<count_up>().task::<batch>();
            node.task::<survey>().task::<transfer>().task::<release>()
        },
        async |client| {
            a_late_signal_starts_the_next_task(client).await;
            a_deployment_adds_a_signal_to_a_race(client).await;
            only_a_task_before_the_patch_runs_new_code(client).await;
            children_restart_or_outlive_their_parent(client).await;
            a_replay_repeats_undone_work_and_keeps_a_payout(client).await;
        },
    );
}

/// Mails the events that have arrived, and ends.
#[task]
async fn digest(cx: &TaskCx) -> Result<(), TaskError> {
    let mut events = Vec::<String>::new();
    while let Some(event) = cx.signal(events.len().to_string()).of("event").timeout(Duration::ZERO).await? {
        events.push(event);
    }
    cx.step("mail", |step| async {
        note("digest keys", step.once_key());
        note("digest", events.join(" "));
        until_noted("digest gate", "open").await
    })
    .await
}

async fn a_late_signal_starts_the_next_task(client: &Client) {
    let send = |event: &'static str| client.submit::<digest>(()).key("ada").with_signal("event", event);
    let first = send("login").await.unwrap();
    until_noted("digest", "login").await.unwrap();
    let again = send("logout").await.unwrap();
    assert_eq!((first.is_fresh(), again.is_fresh(), again.id()), (true, false, first.id()));
    note("digest gate", "open");
    until_noted("digest", "logout").await.unwrap();
    let keys = notes("digest keys");
    assert_ne!(keys[0], keys[1], "a mail service would ignore the second digest");
}

fn is_deployed(case: &str) -> bool {
    !notes(case).is_empty()
}

#[task]
async fn review(cx: &TaskCx) -> Result<bool, TaskError> {
    let race = cx.first("answer").signal("approve", |()| true);
    if is_deployed("review") { race.signal("reject", |()| false) } else { race }.await
}

async fn a_deployment_adds_a_signal_to_a_race(client: &Client) {
    let task = client.submit::<review>(()).await.unwrap();
    until_asleep(client, task.id()).await;
    note("review", "deployed");
    client.signal(task.id(), "reject", &()).await.unwrap();
    assert_eq!(task.result().await, Ok(false));
}

/// Returns true if it has run the new code.
#[task]
async fn order(cx: &TaskCx) -> Result<bool, TaskError> {
    cx.sleep("before", DAY).await?;
    let is_new = is_deployed("patched order") && cx.patched("screening").await?;
    cx.sleep("after", DAY).await?;
    Ok(is_new)
}

async fn only_a_task_before_the_patch_runs_new_code(client: &Client) {
    let (old, young) = (client.submit::<order>(()).await.unwrap(), client.submit::<order>(()).await.unwrap());
    let sleeps_after = async |task| details(client, task).await.awaited_step.is_some_and(|step| step.name == "after");
    client.skip_wait(old.id(), "before").await.unwrap();
    until(async || sleeps_after(old.id()).await).await;
    note("patched order", "deployed");
    client.skip_wait(young.id(), "before").await.unwrap();
    until(async || sleeps_after(young.id()).await).await;
    for (task, is_new) in [(old, false), (young, true)] {
        client.skip_wait(task.id(), "after").await.unwrap();
        assert_eq!(task.result().await, Ok(is_new));
    }
}

#[task]
async fn count_up(cx: &TaskCx, number: u32) -> Result<u32, TaskError> {
    if number.is_multiple_of(10) { Ok(number) } else { cx.restart(&(number + 1)).await }
}

#[task]
async fn survey(cx: &TaskCx) -> Result<(), TaskError> {
    cx.sleep("a week", 7 * DAY).await
}

#[task]
async fn batch(cx: &TaskCx) -> Result<(Vec<u32>, TaskId), TaskError> {
    let detached = cx.call::<survey>("survey", ()).detach().await?;
    let ends = cx.map::<count_up>("count", [18, 9]).await?.into_iter().collect::<Result<_, _>>()?;
    Ok((ends, detached))
}

async fn children_restart_or_outlive_their_parent(client: &Client) {
    let (ends, detached) = client.submit::<batch>(()).await.unwrap().result().await.unwrap();
    assert_eq!(ends, [20, 10]);
    client.skip_wait(detached, "a week").await.unwrap();
    assert_eq!(client.task_of::<survey>(detached).result().await, Ok(()));
}

#[task]
async fn release(cx: &TaskCx) -> Result<(), TaskError> {
    note("transfer", format!("release {:?}", cx.undone_value::<usize>().await?));
    Ok(())
}

#[task]
async fn transfer(cx: &TaskCx) -> Result<(), TaskError> {
    let at_bank = |name: &'static str| cx.step(name, move |_| async move { Ok(note("transfer", name)) });
    at_bank("quote").await?;
    let holds = at_bank("hold").undo::<release>(()).await?;
    if cx.patched("instant payouts").await? {
        at_bank("payout").await?;
    } else {
        at_bank("cheque").await?;
    }
    if holds == 1 { Err(TaskError::fatal("no receipt")) } else { Ok(()) }
}

async fn a_replay_repeats_undone_work_and_keeps_a_payout(client: &Client) {
    let task = client.submit::<transfer>(()).await.unwrap();
    task.result().await.unwrap_err();
    until(async || !details(client, task.id()).await.is_closing).await;
    let steps = client.steps(task.id()).await.unwrap();
    assert_eq!(Vec::from_iter(steps.iter().map(|step| step.is_repeated_by_replay)), [false, false, false, true]);

    let misspelt = client.replay_tasks_keeping(&[task.id()], ["payout", "payuot"]).await.unwrap_err();
    assert!(misspelt.to_string().contains("has none with this name"), "{misspelt}");
    let replay = client.replay_tasks_keeping(&[task.id()], ["payout"]).await.unwrap()[0].task;
    client.task(replay).result().await.unwrap();
    assert_eq!(notes("transfer"), ["quote", "hold", "payout", "release Some(1)", "hold"]);
}
