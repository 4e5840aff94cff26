//! Tests of the order in which parallel branches finish, which must be the same in every attempt.

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tenure::prelude::*;
use tenure_state::dice::Dice;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::{DAY, note, notes, until_asleep, until_noted, with_one_slot};

#[test]
#[ignore = "slow"]
fn every_attempt_sees_the_same_order() {
    with_one_slot(
        |node| {
            node.task::<bidding>().task::<race>().task::<queued>().task::<throttled>().task::<double>().task::<piped>()
        },
        async |client| {
            random_branches_fill_a_list_in_one_order(client).await;
            the_loser_of_a_select_does_not_run_again(client).await;
            a_busy_branch_is_not_cut_off(client).await;
            children_queue_at_a_semaphore(client).await;
            a_stream_that_is_not_polled_delays_no_step(client).await;
        },
    );
}

/// Runs random steps and waits in one branch, and adds each outcome to the shared list.
async fn branch(cx: &TaskCx, seed: u64, number: u64, list: &Mutex<Vec<String>>) -> Result<(), TaskError> {
    let mut dice = Dice(100 * seed + number);
    for turn in 0..3 {
        let (name, span, fails) =
            (format!("{number}.{turn}"), Duration::from_millis(dice.below(30)), dice.below(4) == 0);
        let code = async move {
            sleep(span).await;
            if fails { Err(TaskError::fatal("no offer")) } else { Ok(()) }
        };
        let outcome = match dice.below(6) {
            0 => cx.sleep(&name, span).await,
            1 => cx.timer(&name, span).await?.result().await,
            2 => cx.signal::<()>(&name).of("offer").timeout(span).await.map(drop),
            _ => cx.step(&name, |_| code).await,
        };
        list.lock().push(format!("{name} {}", outcome.is_ok()));
    }
    Ok(())
}

/// Notes its list in each attempt that completes it. The first one then fails, and each sleep ends another one.
#[task]
async fn bidding(cx: &TaskCx, seed: u64, branches: u64) -> Result<(), TaskError> {
    let (list, case) = (Mutex::default(), format!("bidding {seed}"));
    try_join_all((0..branches).map(|number| branch(cx, seed, number, &list))).await?;
    note(&case, list.into_inner().join(", "));
    cx.sleep("moment", Duration::from_millis(1)).await?;
    let is_first = note(&format!("{case} ends"), "") == 1;
    cx.step("buy", |_| async move { if is_first { Err(TaskError::fatal("no")) } else { Ok(()) } }).await
}

async fn random_branches_fill_a_list_in_one_order(client: &Client) {
    // `try_join_all` gives wakers of its own to more than 30 futures.
    for (seed, branches) in (0..8).map(|seed| (seed, 5)).chain([(8, 32)]) {
        let task = client.submit::<bidding>((seed, branches)).await.unwrap();
        let _ = client.send_signal(task.id(), "offer", &()).await;
        task.result().await.unwrap_err();
        let replay = client.replay_tasks(&[task.id()]).await.unwrap()[0].task;
        client.task(replay).result().await.unwrap();
        let lists = notes(&format!("bidding {seed}"));
        assert!(lists.len() >= 2 && lists.iter().all(|list| *list == lists[0]), "seed {seed}: {lists:#?}");
    }
}

#[task]
async fn race(cx: &TaskCx) -> Result<String, TaskError> {
    let slow = cx.step("slow", |_| async {
        note("select", "slow");
        std::future::pending::<Result<(), TaskError>>().await
    });
    let winner = tokio::select! {
        _ = cx.sleep("reminder", DAY) => "reminder",
        _ = slow => "slow",
        _ = cx.step("fast", |_| until_noted("select", "slow")) => "fast",
    };
    cx.sleep("rest", DAY).await?;
    Ok(winner.into())
}

async fn the_loser_of_a_select_does_not_run_again(client: &Client) {
    let task = client.submit::<race>(()).await.unwrap();
    until_asleep(client, task.id()).await;
    for name in ["reminder", "rest"] {
        client.skip_wait(task.id(), name).await.unwrap();
    }
    assert_eq!((task.result().await.unwrap(), notes("select")), ("fast".into(), vec!["slow".into()]));
}

/// Asks for an approval in a branch that is busy for longer than a second, and awaits it in another one.
#[task]
async fn queued(cx: &TaskCx) -> Result<bool, TaskError> {
    let ask = async {
        sleep(Duration::from_millis(1_500)).await;
        cx.step("ask", |_| async { Ok(note("queued", "asked")) }).await
    };
    Ok(tokio::try_join!(cx.signal::<bool>("approval"), ask)?.0)
}

async fn a_busy_branch_is_not_cut_off(client: &Client) {
    let task = client.submit::<queued>(()).await.unwrap();
    until_noted("queued", "asked").await.unwrap();
    client.signal(task.id(), "approval", &true).await.unwrap();
    assert_eq!(task.result().await, Ok(true));
}

#[task]
async fn double(number: u32) -> Result<u32, TaskError> {
    Ok(2 * number)
}

/// Its children need its own slot.
#[task]
async fn throttled(cx: &TaskCx) -> Result<u32, TaskError> {
    let permits = &Semaphore::new(2);
    let call = |number: u32| async move {
        let _permit = permits.acquire().await;
        cx.call::<double>(number.to_string(), number).await
    };
    join_all((1..=3).map(call)).await.into_iter().sum()
}

async fn children_queue_at_a_semaphore(client: &Client) {
    assert_eq!(client.submit::<throttled>(()).await.unwrap().result().await, Ok(12));
}

/// Its stream stands still during each step of the consumer.
#[task]
async fn piped(cx: &TaskCx) -> Result<u32, TaskError> {
    let fetch = |number: u32| cx.step(format!("fetch {number}"), move |_| async move { Ok(number) }).into_future();
    let add = |sum: u32, number: u32| {
        cx.step(format!("add {number}"), move |_| async move { Ok(sum + number) }).into_future()
    };
    let sum = stream::iter(1..=100).map(fetch).buffered(4).boxed().try_fold(0, add).await?;
    cx.sleep("moment", Duration::from_millis(1)).await?;
    Ok(sum)
}

async fn a_stream_that_is_not_polled_delays_no_step(client: &Client) {
    assert_eq!(client.submit::<piped>(()).await.unwrap().result().await, Ok(5_050));
}
