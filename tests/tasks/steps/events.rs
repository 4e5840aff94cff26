//! Tests of races, queued signals, and tasks that begin anew.

use tenure::prelude::*;

use super::{DAY, note, notes, until_asleep, until_noted, until_paused, with_one_slot};

#[test]
fn a_task_takes_the_first_of_several_events() {
    with_one_slot(
        |node| node.task::<race>().task::<screen>().task::<cart>(),
        async |client| {
            a_child_a_signal_and_a_timer_can_win(client).await;
            queued_signals_outlast_restarts(client).await;
        },
    );
}

#[task]
async fn screen(number: u32) -> Result<u32, TaskError> {
    Ok(number + 1)
}

/// Returns the winners of three races, and the result of its child.
#[task]
async fn race(cx: &TaskCx) -> Result<[u32; 4], TaskError> {
    let check = cx.call::<screen>("check", 6).start().await?;
    let end = cx.timer("end", DAY).await?;
    let open = |name: &'static str| cx.first::<u32>(name).signal("bid", |bid: u32| bid).ended(&end, |()| 0);
    let checked = open("one").ended(&check, |verdict| verdict).await?;
    note("race", "checked");
    Ok([checked, open("two").await?, open("three").await?, check.result().await?])
}

async fn a_child_a_signal_and_a_timer_can_win(client: &Client) {
    let task = client.submit::<race>(()).retries(0).await.unwrap();
    until_noted("race", "checked").await.unwrap();
    client.signal(task.id(), "bid", "much").await.unwrap();
    assert_eq!(until_paused(client, task.id()).await.step, "two");
    client.signal(task.id(), "bid", &5_u32).await.unwrap();
    until_asleep(client, task.id()).await;
    client.skip_wait(task.id(), "end").await.unwrap();
    assert_eq!(task.result().await, Ok([7, 5, 0, 7]));
}

/// Takes one item in each round.
#[task]
async fn cart(cx: &TaskCx, items: Vec<u32>) -> Result<Vec<u32>, TaskError> {
    assert_eq!(cx.restarts() as usize, items.len());
    cx.step("key", |step| async { Ok(note("cart", step.once_key())) }).await?;
    cx.effects().add("rounds", 1)?;
    match cx.signal::<Option<u32>>("next").of("item").await? {
        Some(item) => cx.restart(&[items, vec![item]].concat()).await,
        None => Ok(items),
    }
}

async fn queued_signals_outlast_restarts(client: &Client) {
    let task = client.submit::<cart>(Vec::new()).key("cart").retries(0).await.unwrap();
    for (id, item) in [("a", "1"), ("b", "2"), ("a", "1")] {
        client.send_signal_raw(task.id(), "item", id, item).await.unwrap();
    }
    client.send_signal(task.id(), "item", &()).await.unwrap();
    assert_eq!(task.result().await, Ok(vec![1, 2]));
    assert_eq!(notes("cart"), ["cart/key", "cart/round-1/key", "cart/round-2/key"]);
    assert_eq!(client.counter("rounds").get().await, Ok(3));
}
