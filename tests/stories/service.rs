//! Story of a service that embeds Tenure, `examples/service`. Three copies make 200 thumbnails, and one copy
//! is killed in the middle. No thumbnail may be missing or counted twice.
//!
//! Sessions last for an hour here. So if something is free soon after the kill, another copy has noticed the end of the
//! process.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use tenure::testing::ProcessCluster;
use tenure::{Error, TaskSpec};

use super::examples::example;
use crate::support::{Turn, runtime};

#[test]
#[ignore = "slow"]
fn a_service_loses_a_copy_and_no_job() {
    let _turn = Turn::take_heavy();
    let home = tempfile::tempdir().expect("a temporary folder");
    runtime().block_on(story(&example("thumbnails"), home.path()));
}

async fn story(program: &Path, home: &Path) {
    let builder = ProcessCluster::builder(program).current_dir(home).env("SESSION_SECONDS", "3600");
    let mut cluster = builder.timeout(TIMEOUT).start().await.expect("the copies start");
    let client = cluster.client().timeout(TIMEOUT);

    until("all copies run and follow the size", async || {
        client.kv().put("config/size", "256").await?;
        let here = client.kv().list("copies/").await?.entries;
        Ok(here.len() == 3 && here.iter().all(|(_, size)| size.value == "256"))
    })
    .await;

    let job = |picture: u32| TaskSpec {
        once_key: Some(format!("thumbnail-{picture}")),
        ..TaskSpec::new("thumbnail", picture.to_string())
    };
    let jobs: Vec<TaskSpec> = (0..JOBS).map(job).collect();
    let submitted = client.submit_all(jobs.clone()).await.expect("they are recorded");
    until("a part is done", async || Ok(client.counter("thumbnails").get().await? >= 20)).await;

    let leader = client.election("cleaner").leader().await.expect("an answer").expect("one copy cleans up");
    let leader = String::from_utf8_lossy(&leader.value).into_owned();
    let killed = (0..3).find(|index| format!("n{}", index + 1) == leader).expect("it is one of ours");
    cluster.kill(killed);

    let mut results = BTreeSet::new();
    for task in &submitted {
        let result = client.task(task.task).result().await.expect("every job has a result");
        results.insert(String::from_utf8_lossy(&result).into_owned());
    }
    assert_eq!(results.len(), JOBS as usize);
    assert!(results.contains("\"7 at 256 px\""), "{results:?}");
    assert_eq!(client.counter("thumbnails").get().await, Ok(i64::from(JOBS)), "each counts once");
    let again = client.submit_all(jobs).await.expect("they are found by their keys");
    assert!(again.iter().zip(&submitted).all(|(again, first)| again.task == first.task && !again.fresh));

    until("the dead copy is not listed, and another one cleans up", async || {
        let next = client.election("cleaner").leader().await?;
        let scratch = client.kv().list("scratch/").await?.entries;
        Ok(client.kv().get(format!("copies/{leader}")).await?.is_none()
            && next.is_some_and(|next| next.value != leader)
            && scratch.is_empty())
    })
    .await;
    let licences = client.semaphore("codec", 2).acquire(2).await.expect("all licences are free");
    licences.release().await.expect("they are given back");

    // Each copy needs a quorum to close its session, also the one that ends last.
    cluster.restart(killed).await.expect("it starts again");
    for copy in (0..3).filter(|copy| *copy != killed) {
        cluster.shutdown(copy).await.expect("it ends");
        let told = std::fs::read_to_string(cluster.log_file(copy)).expect("it has a log");
        assert!(told.contains("figures of the service: true, of Tenure: true"), "{told}");
    }
}

/// Waits until a condition is true. An error counts as "not yet".
async fn until(what: &str, is_so: impl AsyncFn() -> Result<bool, Error>) {
    let begin = Instant::now();
    loop {
        let answer = is_so().await;
        if answer == Ok(true) {
            return;
        }
        assert!(begin.elapsed() < TIMEOUT, "{what}: not within {TIMEOUT:?}, but {answer:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

const JOBS: u32 = 200;

/// Far shorter than the sessions of the copies, and far longer than anything here takes.
const TIMEOUT: Duration = Duration::from_mins(2);
