//! Tests of sleeps and signals.

use std::time::{Duration, SystemTime};

use tenure::prelude::*;
use tenure::{Limit, StepRefusal};

use super::{DAY, note, notes, until_asleep, with_one_slot};

#[test]
#[ignore = "slow"]
fn a_task_waits_without_a_slot() {
    with_one_slot(
        |node| node.task::<nap>().task::<doze>().task::<approve>(),
        async |client| {
            a_sleeper_holds_no_slot_and_no_permit(client).await;
            a_wait_ends_when_its_time_has_come(client).await;
            a_signal_wakes_its_task_and_never_changes(client).await;
            a_signal_after_the_timeout_is_refused(client).await;
            an_early_signal_or_skip_is_not_missed(client).await;
        },
    );
}

/// Notes its drop in a case.
struct Guarded(String);

impl Drop for Guarded {
    fn drop(&mut self) {
        note(&self.0, "dropped");
    }
}

/// Returns true if its last attempt had a previous one.
#[task]
async fn nap(cx: &TaskCx, case: String) -> Result<bool, TaskError> {
    let _guarded = Guarded(case.clone());
    cx.effects().add(&case, 1)?;
    cx.sleep("nap", DAY).await?;
    note(&case, "woken");
    Ok(cx.previous().await.is_some())
}

#[task]
async fn doze(cx: &TaskCx) -> Result<Option<u32>, TaskError> {
    let moment = Duration::from_millis(50);
    cx.sleep("duration", moment).await?;
    cx.sleep_until("date", SystemTime::now() + moment).await?;
    cx.signal("never").timeout(moment).await
}

#[task]
async fn approve(cx: &TaskCx) -> Result<Option<String>, TaskError> {
    cx.signal("approval").timeout(DAY).await
}

async fn a_sleeper_holds_no_slot_and_no_permit(client: &Client) {
    client.set_limit("beds", Limit { at_once: Some(1), rate: None }).await.unwrap();
    let mut sleepers = Vec::new();
    for case in ["first nap", "second nap"] {
        let task = client.submit::<nap>(case.into()).limit("beds").one_per("room").retries(0).await.unwrap();
        until_asleep(client, task.id()).await;
        assert_eq!(notes(case), ["dropped"], "the handler has ended before its task sleeps");
        sleepers.push((case, task));
    }
    for (case, task) in sleepers {
        client.skip_wait(task.id(), "nap").await.unwrap();
        assert_eq!(task.result().await, Ok(false), "a wake is no retry");
        assert_eq!(notes(case), ["dropped", "woken", "dropped"]);
        assert_eq!(client.counter(case).get().await, Ok(1), "only the attempt with the result has effects");
    }
}

async fn a_wait_ends_when_its_time_has_come(client: &Client) {
    assert_eq!(client.submit::<doze>(()).retries(0).await.unwrap().result().await, Ok(None));
}

async fn a_signal_wakes_its_task_and_never_changes(client: &Client) {
    let task = client.submit::<approve>(()).await.unwrap();
    until_asleep(client, task.id()).await;
    client.signal(task.id(), "approval", "yes").await.unwrap();
    assert_eq!(task.result().await, Ok(Some("yes".to_owned())));
    assert_eq!(client.signal(task.id(), "approval", "yes").await, Ok(()));
    assert_eq!(client.signal(task.id(), "approval", "no").await, Err(Error::Step(StepRefusal::SignalDiffers)));
    assert_eq!(client.signal(task.id(), "other", "no").await, Err(Error::Ended));
}

async fn a_signal_after_the_timeout_is_refused(client: &Client) {
    let task = client.submit::<approve>(()).await.unwrap();
    until_asleep(client, task.id()).await;
    client.skip_wait(task.id(), "approval").await.unwrap();
    assert_eq!(client.signal(task.id(), "approval", "yes").await, Err(Error::Step(StepRefusal::SignalLate)));
    assert_eq!(task.result().await, Ok(None));
}

async fn an_early_signal_or_skip_is_not_missed(client: &Client) {
    let gate = client.submit::<nap>("gate".into()).await.unwrap().id();
    let signalled = client.submit::<approve>(()).after([gate]).await.unwrap();
    let skipped = client.submit::<approve>(()).after([gate]).await.unwrap();
    let sleepless = client.submit::<nap>("sleepless".into()).after([gate]).await.unwrap();
    client.signal(signalled.id(), "approval", "early").await.unwrap();
    client.skip_wait(skipped.id(), "approval").await.unwrap();
    client.skip_wait(sleepless.id(), "nap").await.unwrap();
    client.skip_wait(gate, "nap").await.unwrap();
    assert_eq!(signalled.result().await, Ok(Some("early".to_owned())));
    assert_eq!(skipped.result().await, Ok(None));
    sleepless.result().await.unwrap();
    assert_eq!(notes("sleepless"), ["woken", "dropped"], "it has had one attempt");
}
