//! The chaos test of `examples/deposits`, which the guide quotes. It must find each planted bug, and nothing else.
//!
//! The quick tests use only the fault that shows each bug. The ignored test runs the default schedule for many seeds.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use tenure::testing::{Chaos, Fault, ProcessCluster};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::stories::examples::example;
use crate::support::{Turn, number_from, runtime};

/// Returns the deposits that were accepted, but not booked exactly once.
async fn wrong_deposits(program: &Path, bug: &str, chaos: Chaos) -> anyhow::Result<Vec<u64>> {
    let database = tempfile::tempdir()?;
    let builder = ProcessCluster::builder(program).current_dir(database.path()).port("PORT");
    let mut cluster = builder.env("BUG", bug).start().await?;
    let copies = [0, 1, 2].map(|node| cluster.address(node, "PORT"));

    let workload = async |number: u64| {
        sleep(Duration::from_millis(100)).await;
        deposit(copies[number as usize % 3], number).await.then_some(number)
    };
    let outcomes = cluster.run_concurrently(chaos, 5, workload).await?;

    let booked = read_accounts(&cluster, database.path()).await?;
    let mut accepted = Vec::from_iter(outcomes.into_iter().flatten());
    assert!(!accepted.is_empty());
    accepted.retain(|number| booked.iter().filter(|other| *other == number).count() != 1);
    Ok(accepted)
}

/// Returns true if the service has accepted the deposit.
async fn deposit(copy: SocketAddr, number: u64) -> bool {
    let ask = async {
        let (mut connection, mut answer) = (TcpStream::connect(copy).await?, String::new());
        connection.write_all(format!("{number}\n").as_bytes()).await?;
        connection.read_to_string(&mut answer).await.map(|_| answer)
    };
    matches!(timeout(Duration::from_millis(250), ask).await, Ok(Ok(answer)) if answer == "ok\n")
}

/// Waits until the service is idle, and returns the deposits in all accounts.
async fn read_accounts(cluster: &ProcessCluster, database: &Path) -> anyhow::Result<Vec<u64>> {
    let (client, mut finished) = (cluster.client().timeout(Duration::from_secs(60)), None);
    // The bug `memory` delays its submissions, so one look at an idle cluster could blame a run without a crash.
    while finished.is_none() || finished != finished_tasks(&client).await? {
        finished = finished_tasks(&client).await?;
        sleep(Duration::from_secs(1)).await;
    }
    let accounts = (0..16).flat_map(|account| std::fs::read_to_string(database.join(format!("account-{account}.txt"))));
    Ok(accounts.collect::<String>().lines().map(str::parse).collect::<Result<_, _>>()?)
}

/// Returns the number of finished tasks, if there are no others.
async fn finished_tasks(client: &tenure::Client) -> anyhow::Result<Option<u64>> {
    let status = client.status().await?;
    Ok((status.pending + status.assigned == 0).then_some(status.done + status.failed))
}

/// Runs schedules with this fault until one shows the bug. Each has a good chance.
fn assert_found(bug: &str, fault: Fault, lasting: Duration) {
    let _turn = Turn::take();
    let is_found = |seed| {
        let chaos = Chaos::lasting(lasting).faults([fault]).fault_duration(lasting..=lasting).seed(seed);
        !runtime().block_on(wrong_deposits(&example("deposits"), bug, chaos)).unwrap().is_empty()
    };
    assert!((0..20).any(is_found), "no schedule shows the bug `{bug}`");
}

#[test]
#[ignore = "slow"]
fn a_pause_shows_a_missing_fence_check() {
    assert_found("fence", Fault::Pause, Duration::from_secs(10));
}

#[test]
#[ignore = "slow"]
fn a_crash_shows_a_task_that_is_not_idempotent() {
    assert_found("idempotency", Fault::KillAll, Duration::from_millis(200));
}

#[test]
#[ignore = "slow"]
fn a_crash_shows_state_that_is_only_in_memory() {
    assert_found("memory", Fault::Kill, Duration::from_millis(200));
}

#[test]
#[ignore = "slow"]
fn the_service_without_bugs_outlasts_every_fault() {
    let _turn = Turn::take();
    let short = Duration::from_millis(500)..=Duration::from_secs(1);
    let chaos = Chaos::lasting(Duration::from_secs(7)).fault_duration(short);
    assert_eq!(runtime().block_on(wrong_deposits(&example("deposits"), "", chaos)).unwrap(), [0_u64; 0]);
}

/// This test must not run beside others. On a busy machine, so few deposits are in progress that a pause often meets
/// none between its read and its write.
#[test]
#[ignore = "it takes an hour, and needs an idle machine: run `.ci/run chaos`"]
fn the_default_schedule_finds_each_bug_for_nine_of_ten_seeds_and_blames_no_correct_service() {
    let (program, first) = (example("deposits"), number_from("TENURE_CI_SEED", 0));
    // Five clusters at a time keep two CPUs busy, so the bug that needs a pause gets fewer.
    for (bug, seeds, at_once) in [("fence", 10, 2), ("idempotency", 10, 5), ("memory", 10, 5), ("", 50, 5)] {
        let run = async |seed| {
            let (began, chaos) = (Instant::now(), Chaos::lasting(Duration::from_secs(25)).seed(seed));
            let wrong = wrong_deposits(&program, bug, chaos).await.unwrap();
            assert!(!bug.is_empty() || wrong.is_empty(), "seed {seed} blames the correct service: {wrong:?}");
            (!wrong.is_empty(), began.elapsed())
        };
        let runs: Vec<_> = runtime().block_on(stream::iter(first..first + seeds).map(run).buffered(at_once).collect());
        let (found, longest) = (runs.iter().filter(|run| run.0).count(), runs.iter().map(|run| run.1).max());
        println!("bug {bug:?}: {found} of {seeds} seeds find wrong deposits; the longest run took {longest:.0?}");
        assert!(bug.is_empty() || found >= 9, "only {found} of {seeds} seeds find the bug `{bug}`: {runs:?}");
    }
}

#[test]
fn the_guide_quotes_this_test_and_its_example_unchanged() {
    let code =
        [include_str!("deposits.rs"), include_str!("recipes.rs"), include_str!("../../examples/deposits/main.rs")];
    let blocks = include_str!("../../docs/guide/testing/faults.md").split("<!-- quoted -->\n```rs\n").skip(1);
    let excerpts: Vec<&str> = blocks.filter_map(|rest| Some(rest.split_once("```")?.0)).collect();
    assert!(!excerpts.is_empty(), "the guide shows code");
    let words = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ");
    for excerpt in excerpts {
        assert!(code.iter().any(|code| words(code).contains(&words(excerpt))), "this code is not there:\n{excerpt}");
    }
}
