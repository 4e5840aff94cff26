//! Tests of the library's handle to a job, on the same state machine.

use std::assert_matches;

use futures_util::{StreamExt as _, TryStreamExt as _};
use tenure_protocol::TaskId;
use tenure_sdk::client::ClientInternals as _;
use tenure_sdk::handler::slot::Slot;
use tenure_state::PauseOperation;

use super::*;
use crate::http::tests::two_teams::unlimited;
use crate::{JobOptions, JobRefusal};

#[tokio::test]
async fn thousands_of_tasks_take_a_few_requests() {
    let rig = Rig::new();
    let (client, toy) = (unlimited(&rig.fixture), &rig.fixture.toy);
    let mut job = client.job("large");
    job.add((1..=2_500).map(|number| client.submit_raw("tenure.echo", format!("{number}")))).await.unwrap();
    job.close().await.unwrap();
    assert_eq!(toy.state.lock().2, 1 + 5 + 1, "one write opens, five add, and one closes");

    (1..=2_500).for_each(|task| rig.finish(task, Err("no")));
    let numbers: Vec<u64> = job.results_raw().map_ok(|result| result.number).try_collect().await.unwrap();
    assert_eq!(numbers, Vec::from_iter(1..=2_500_u64));
    assert_eq!(toy.pages.load(Ordering::SeqCst), 3);
    assert_eq!(job.retry().await, Ok(2_500));
}

#[tokio::test]
async fn a_second_run_changes_the_settings_only_if_it_has_the_same_inputs() {
    let rig = Rig::new();
    let client = unlimited(&rig.fixture);
    let task = |byte: u8| client.submit_raw("tenure.echo", vec![byte; tenure_protocol::wire::MAX_VALUE]);
    let run = |most: u32| client.job("heavy").options(JobOptions::default().max_running(most));
    run(1).add([1, 2].map(task)).await.unwrap();

    let mut job = run(2);
    job.pause().await.unwrap();
    job.set_priority(-3).await.unwrap();
    assert_eq!(job.add([1, 9].map(task)).await, Err(Error::Job(JobRefusal::OtherTask(2))));
    assert_eq!(job.status().await.unwrap().settings.max_running, Some(1));
    job.add([1, 2, 3].map(task)).await.unwrap();
    let closed = job.close().await.unwrap();
    assert_eq!((closed.counts.total(), closed.settings.max_running), (3, Some(2)));
    assert_eq!((closed.settings.is_paused, closed.settings.priority), (true, Some(-3)));
    assert!(!job.resume().await.unwrap().settings.is_paused);
}

#[tokio::test]
async fn a_finished_job_cannot_be_added_again() {
    let rig = Rig::new();
    let client = unlimited(&rig.fixture);
    let tasks = || [client.submit_raw("tenure.echo", "x")];
    let (mut first, mut second) = (client.job("a"), client.job("a"));
    first.add(tasks()).await.unwrap();
    first.close().await.unwrap();
    rig.finish(1, Ok("X"));
    for _ in 0..2 {
        assert_eq!(second.add(tasks()).await, Err(Error::Job(JobRefusal::Finished)));
    }
    assert_eq!(second.wait().await.unwrap().counts.done, 1);
}

#[tokio::test]
async fn a_job_waits_for_others_until_they_end_or_its_wait_is_cleared() {
    let rig = Rig::new();
    let client = unlimited(&rig.fixture);
    let mut jobs = [client.job("a"), client.job("b").after(["a"]), client.job("c").after_any(["a"])];
    for job in &mut jobs {
        job.add([client.submit_raw("tenure.echo", "1")]).await.unwrap();
        job.close().await.unwrap();
    }
    let [first, strict, lenient] = jobs;
    assert!(lenient.status().await.unwrap().waits_for.contains("a"));
    rig.finish(1, Err("no"));
    assert_eq!(first.status().await.unwrap().counts.failed, 1);
    assert!(lenient.status().await.unwrap().waits_for.is_empty());
    assert_eq!(strict.status().await.unwrap().failed_dependency.as_deref(), Some("a"));
    assert!(strict.clear_after().await.unwrap().waits_for.is_empty());
    assert_eq!(lenient.cancel_because("late").await.unwrap().cancel_reason.as_deref(), Some("late"));
}

#[tokio::test]
async fn a_handle_notices_an_incomplete_job_and_a_replaced_one() {
    let rig = Rig::new();
    let client = unlimited(&rig.fixture);
    let mut job = client.job("a");
    job.add([client.submit_raw("tenure.echo", "x")]).await.unwrap();
    rig.finish(1, Ok("X"));
    job.cancel().await.unwrap();
    let numbers: Vec<_> = job.results_raw().map_ok(|result| result.number).collect().await;
    assert_eq!(numbers, [Ok(1), Err(Error::Job(JobRefusal::Cancelled))]);

    job.remove().await.unwrap();
    assert_eq!(job.wait().await, Err(Error::NotFound));
    client.job("a").close().await.unwrap();
    assert_eq!(job.wait().await, Err(Error::Job(JobRefusal::Replaced)));
}

#[tokio::test]
async fn a_handler_that_waits_for_a_job_names_its_first_unfinished_task() {
    let rig = Rig::new();
    let (client, slot) = (unlimited(&rig.fixture), Slot::new(|_| {}));
    let mut job = client.job("a");
    job.add(["x", "y"].map(|input| client.submit_raw("tenure.echo", input))).await.unwrap();
    job.close().await.unwrap();

    let finish_the_awaited = async {
        for task in 1..=2 {
            while slot.awaited() != Some(TaskId(task)) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            rig.finish(task, Ok(""));
        }
    };
    let both = async { tokio::join!(slot.clone().scope(job.wait()), finish_the_awaited) };
    let (ended, ()) = tokio::time::timeout(Duration::from_secs(30), both).await.expect("each task is named");
    assert_eq!((ended.unwrap().first_unfinished, slot.awaited()), (None, None));
}

#[tokio::test]
async fn a_retry_waits_for_a_cancellation_and_says_how_far_it_came() {
    let rig = Rig::new();
    let (client, toy) = (unlimited(&rig.fixture), &rig.fixture.toy);
    let mut job = client.job("a");
    let kinds = std::iter::repeat_n("tenure.echo", 1_024).chain(["draining"]);
    job.add(kinds.map(|kind| client.submit_raw(kind, ""))).await.unwrap();
    job.cancel().await.unwrap();
    client.write(Operation::Pause(PauseOperation::DrainKind("draining".into()))).await.unwrap();

    let writes = || toy.state.lock().2;
    let before = writes();
    let cancel_after_a_refusal = async {
        while writes() == before {
            tokio::task::yield_now().await;
        }
        (0..2).for_each(|_| toy.pass(Duration::ZERO));
    };
    let (retried, ()) = tokio::join!(job.retry(), cancel_after_a_refusal);
    assert_matches!(retried, Err(Error::PartlyRetried { count: 1_024, .. }));
    assert_eq!(job.status().await.unwrap().counts.cancelled, 1);
}
