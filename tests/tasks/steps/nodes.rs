//! Tests of steps in clusters of several nodes.

use std::time::Duration;

use tenure::prelude::*;
use tenure::testing::TestCluster;
use tenure_protocol::effects::Part;
use tenure_sdk::tasks::attached;

use super::{CALM, DAY, LONG, in_turn, note, notes, until, until_asleep, until_noted, with_one_slot};

/// Has each kind of step. Returns the signal, doubled by a child.
#[task]
async fn journey(cx: &TaskCx, case: String) -> Result<u32, TaskError> {
    cx.step("book", |step| async {
        note(&case, "book");
        step.effects().add(&case, 1)?.put(&case, "booked")?;
        Ok(())
    })
    .await?;
    cx.sleep("rest", DAY).await?;
    cx.sleep("moment", Duration::from_millis(50)).await?;
    let seats: u32 = cx.signal("seats").await?;
    cx.call::<double>("double", seats).await
}

#[task]
async fn double(number: u32) -> Result<u32, TaskError> {
    Ok(2 * number)
}

/// Wakes a journey that sleeps, and checks its end.
async fn finish(client: &Client, task: &Handle<u32>, case: &str) {
    let runs = notes(case);
    client.signal(task.id(), "seats", &21_u32).await.unwrap();
    client.skip_wait(task.id(), "rest").await.unwrap();
    assert_eq!(task.result().await, Ok(42));
    assert_eq!(notes(case), runs, "the stored step does not run again");
    assert_eq!(client.counter(case).get().await, Ok(1));
    assert_eq!(client.kv().get(case).await.unwrap().expect("the step has set it").value, "booked");
}

#[test]
#[ignore = "slow"]
fn a_sleeper_outlives_the_master() {
    in_turn(async || {
        let settings = TestCluster::builder().profile(Profile::LAN).task::<journey>().task::<double>();
        let mut cluster = settings.start().await.unwrap();
        let master = cluster.master().await;
        let client = cluster.client((master + 1) % 3).timeout(LONG);
        let task = client.submit::<journey>("failover".into()).await.unwrap();
        until_asleep(&client, task.id()).await;
        cluster.kill(master);
        finish(&client, &task, "failover").await;
        cluster.history().await.unwrap().assert_commits_at_most_once().assert_linearizable();
    });
}

#[test]
#[ignore = "slow"]
fn a_node_without_the_log_runs_steps() {
    in_turn(async || {
        let node = || Node::builder("steps").ephemeral().profile(CALM);
        let voter = node().start().await.unwrap();
        voter.ready().await;
        let client = voter.client().timeout(LONG);
        let worker = node().join([voter.address().to_string()]).never_vote().slots(2);
        let worker = worker.task::<journey>().task::<double>().task::<linger>().start().await.unwrap();
        worker.ready().await;

        let task = client.submit::<journey>("member".into()).await.unwrap();
        until_asleep(&client, task.id()).await;
        finish(&client, &task, "member").await;
        assert_eq!(worker.status().await.expect("it runs").part, Part::Outside);

        the_first_step_detaches_a_running_task(&client).await;
    });
}

/// Runs until the case `linger` has the note `end`.
#[task]
async fn linger(cx: &TaskCx, has_step: bool) -> Result<(), TaskError> {
    if has_step {
        cx.step("first", |_| async { Ok(()) }).await?;
    }
    note("linger", "runs");
    until_noted("linger", "end").await
}

async fn the_first_step_detaches_a_running_task(client: &Client) {
    let session = client.session(LONG).await.unwrap();
    let key = || attached::prefix(&session.id().to_string());
    let detached = client.submit::<linger>(true).key(key()).await.unwrap();
    let plain = client.submit::<linger>(false).key(key()).await.unwrap();
    until(async || notes("linger").len() == 2).await;
    session.close().await.unwrap();
    assert_eq!(plain.result().await, Err(Error::Task(TaskEnd::Cancelled(attached::REASON.into()))));
    note("linger", "end");
    assert_eq!(detached.result().await, Ok(()));
}

/// Runs short steps until a later attempt takes over.
#[task]
async fn march(cx: &TaskCx) -> Result<bool, TaskError> {
    let is_later = cx.attempt().number > 1;
    let count = if is_later { cx.client().steps(cx.task()).await?.len() } else { 1_000 };
    for number in 0..count {
        let stride = cx.step(number.to_string(), |_| async {
            note("march", "stride");
            tokio::time::sleep(Duration::from_millis(50)).await;
            Ok(())
        });
        stride.await?;
    }
    Ok(is_later && cx.previous().await.is_none())
}

#[test]
#[ignore = "slow"]
fn a_node_that_shuts_down_hands_a_task_over_between_two_steps() {
    in_turn(async || {
        let node = || Node::builder("steps").ephemeral().profile(CALM);
        let voter = node().start().await.unwrap();
        voter.ready().await;
        let client = voter.client().timeout(LONG);
        let worker = || node().join([voter.address().to_string()]).never_vote().task::<march>().start();
        let old = worker().await.unwrap();
        let task = client.submit::<march>(()).retries(0).await.unwrap();
        until_noted("march", "stride").await.unwrap();
        old.shutdown(LONG).await;
        assert_eq!(client.steps(task.id()).await.unwrap().len(), notes("march").len(), "each run is stored");
        let _new = worker().await.unwrap();
        assert_eq!(task.result().await, Ok(true), "no attempt was lost");
    });
}

/// Returns the attempt that has run its second step.
#[task]
async fn shift(cx: &TaskCx) -> Result<u32, TaskError> {
    let first = cx.step("first", |_| async {
        note("shift", "first");
        until_noted("shift", "drained").await
    });
    first.await?;
    cx.step("second", |_| async { Ok(cx.attempt().number) }).await
}

#[test]
#[ignore = "slow"]
fn a_drained_worker_hands_a_task_over_between_two_steps() {
    with_one_slot(
        |node| node.task::<shift>(),
        async |client| {
            let task = client.submit::<shift>(()).retries(0).await.unwrap();
            until_noted("shift", "first").await.unwrap();
            let node = client.nodes().await.unwrap()[0].node;
            client.drain_worker(node, Duration::ZERO).await.unwrap();
            note("shift", "drained");
            assert_eq!(client.drain_worker(node, LONG).await, Ok(0));
            client.resume_worker(node).await.unwrap();
            assert_eq!(task.result().await, Ok(2));
            assert_eq!(notes("shift"), ["first", "drained"]);
        },
    );
}
