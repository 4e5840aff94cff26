//! Benchmark of a cluster in which up to a million tasks wait for a worker that never comes.
//!
//! | figure | meaning |
//! |---|---|
//! | `submit_empty`, `submit_full` | waiting tasks submitted per second: the first tenth of them, and the last |
//! | `status`, `list` | `GET /v1/status`, and a list of the newest 100 tasks |
//! | `run_one` | from the submission of a task that a worker can run to its result |
//! | `rss` | memory in RAM, of the node that holds most |
//! | `master_killed_task` | from `kill -9` to the master until a worker has finished a task that was submitted after the kill |
//! | `master_killed_task_empty` | the same before any task waits |
//! | `master_killed_task.ratio` | the median with waiting tasks, divided by the median without |
//! | `restart` | from the start of a killed follower until it is ready and has applied all that was recorded before |
//!
//! The `Rig` is the cluster under test. Its `own` returns the node processes that the benchmark has started, and `mend`
//! restarts the killed nodes and waits until the cluster is complete and idle.
//!
//! # Invariants
//!
//! * All figures but `submit_empty` and `master_killed_task_empty` are measured while all tasks wait.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use tenure_api::client::{Cluster, Request};
use tenure_api::cluster::status;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::task;
use tenure_api::types::{Status, TasksQuery};
use tenure_cli::shell::output::{Output, ms};
use tenure_lab::bench::figure::{Figure, Latencies, median_and_max};
use tenure_lab::bench::load::Load;
use tenure_lab::bench::rig::Rig;
use tenure_sdk::client::Client;
use tenure_sdk::error::Error;
use tenure_state::TaskSpec;

use crate::memory::resident_mib;

/// The numbers of waiting tasks that can be measured. Not many more fit into the default quota.
pub(super) const WAITING: RangeInclusive<i64> = 1_000..=1_200_000;

/// Measures all figures with `waiting` tasks. Nodes are killed `rounds` times for each figure that needs it.
/// Each kind of request is repeated for the time `length`.
pub(super) async fn measure(
    rig: &mut Rig,
    waiting: u32,
    rounds: u32,
    length: Duration,
    output: &Output,
) -> Result<Vec<Figure>, Diagnostic> {
    let empty =
        measure_case(rig, "backlog.master_killed_task_empty", BacklogCase::MasterKilled, rounds, output).await?;
    rig.mend().await?;
    let mut figures = Vec::from(fill(&rig.client, waiting, output).await?);
    figures.extend(measure_requests(rig, length).await?);
    let largest = largest_resident_mib(rig)?;
    output.note(format!("the largest node has {largest:.0} MiB in RAM"));
    figures.push(Figure::new("backlog.rss", largest, "MiB"));
    let full = measure_case(rig, "backlog.master_killed_task", BacklogCase::MasterKilled, rounds, output).await?;
    // The first figure of each pair is the median.
    let ratio = full[0].value / empty[0].value;
    figures.extend(full.into_iter().chain(empty));
    figures.push(Figure::new("backlog.master_killed_task.ratio", ratio, ""));
    figures.extend(measure_case(rig, "backlog.restart", BacklogCase::Restarted, rounds, output).await?);
    Ok(figures)
}

#[derive(Clone, Copy)]
enum BacklogCase {
    MasterKilled,
    Restarted,
}

/// Measures one case `rounds` times. Returns the median and the maximum.
async fn measure_case(
    rig: &mut Rig,
    name: &str,
    case: BacklogCase,
    rounds: u32,
    output: &Output,
) -> Result<[Figure; 2], Diagnostic> {
    let mut durations = Vec::new();
    for round in 1..=rounds {
        rig.mend().await?;
        let duration = match case {
            BacklogCase::MasterKilled => time_to_next_result(rig).await?,
            BacklogCase::Restarted => time_to_catch_up(rig).await?,
        };
        output.note(format!("{name} {round}/{rounds}: {:.0} ms", ms(duration)));
        durations.push(duration);
    }
    Ok(median_and_max(name, &durations))
}

/// Kills the master and submits a task immediately. Returns the time until a worker has finished the task.
async fn time_to_next_result(rig: &mut Rig) -> Result<Duration, Diagnostic> {
    // After this task, the client has its session and has found the master. So only the failover is measured.
    run_one(&rig.client).await?;
    let master = rig.master().await?;
    let begin = Instant::now();
    rig.own_mut()?.kill(master);
    run_one(&rig.client).await?;
    let duration = begin.elapsed();
    restart(rig, master).await?;
    Ok(duration)
}

/// Kills a follower and restarts it. Returns the time from its start until it has caught up.
async fn time_to_catch_up(rig: &mut Rig) -> Result<Duration, Diagnostic> {
    let master = rig.master().await?;
    let follower = (master + 1) % rig.own()?.len();
    rig.own_mut()?.kill(follower);
    restart(rig, follower).await
}

/// Restarts a node that was killed. Returns the time until it is ready and has applied all that was recorded before.
async fn restart(rig: &mut Rig, index: usize) -> Result<Duration, Diagnostic> {
    let newest = rig.client.status().await?.revision.0;
    let begin = Instant::now();
    let processes = rig.own_mut()?;
    processes.restart(index)?;
    processes.ready(TIMEOUT).await?;
    let has_caught_up = |status: &Status| status.revision >= newest;
    until(rig, index, has_caught_up, "the restarted node did not catch up").await?;
    Ok(begin.elapsed())
}

/// Waits until the status of a node meets a condition.
async fn until(rig: &Rig, index: usize, is_met: impl Fn(&Status) -> bool, failure: &str) -> Result<(), Diagnostic> {
    let processes = rig.own()?;
    let begin = Instant::now();
    while begin.elapsed() < TIMEOUT {
        if processes.status(index).await.is_some_and(|status| is_met(&status)) {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Diagnostic::new(Code::Timeout, format!("{failure} within {} s", TIMEOUT.as_secs())))
}

/// Submits all waiting tasks in ten parts. Returns the rates of the first part and of the last.
async fn fill(client: &Client, waiting: u32, output: &Output) -> Result<[Figure; 2], Diagnostic> {
    let (mut rates, mut submitted) = (Vec::new(), 0);
    for count in tenths(waiting) {
        let rate = submit(client, count).await?;
        submitted += count;
        output.note(format!("{submitted} of {waiting} tasks wait: {rate:.0} submitted per second"));
        rates.push(rate);
    }
    Ok([
        Figure::new("backlog.submit_empty.per_s", rates[0], "1/s"),
        Figure::new("backlog.submit_full.per_s", rates[rates.len() - 1], "1/s"),
    ])
}

/// Divides a number into ten parts that differ by one at most.
fn tenths(total: u32) -> impl Iterator<Item = u32> {
    (0..10).map(move |part| total * (part + 1) / 10 - total * part / 10)
}

/// Submits tasks that no worker can run, one batch after the other. Returns the number of tasks per second.
async fn submit(client: &Client, count: u32) -> Result<f64, Error> {
    // No node of the benchmark has this label.
    let needs = BTreeMap::from([("bench".to_owned(), "nowhere".to_owned())]);
    let spec = TaskSpec { needs, ..TaskSpec::new(KIND, PAYLOAD) };
    let begin = Instant::now();
    let mut left = count;
    while left > 0 {
        let batch = left.min(TASKS_PER_SUBMISSION);
        client.submit_all(vec![spec.clone(); batch as usize]).await?;
        left -= batch;
    }
    Ok(f64::from(count) / begin.elapsed().as_secs_f64())
}

/// Measures requests, and tasks that run, one after the other.
async fn measure_requests(rig: &Rig, length: Duration) -> Result<Vec<Figure>, Diagnostic> {
    let cluster = Cluster::new(rig.own()?.https());
    let mut figures = Vec::from(request(&cluster, "backlog.status", status::STATUS.at(()), length).await?);
    let newest = TasksQuery { newest: true, limit: Some(100), ..TasksQuery::default() };
    figures.extend(request(&cluster, "backlog.list", task::LIST.request((), &newest), length).await?);
    let load = Load { name: "backlog.run_one", width: 1, length };
    figures.extend(load.run(rig, |_| run_one(&rig.client)).await?);
    Ok(figures)
}

/// Requests a path repeatedly for the given time.
async fn request<A: Clone>(
    cluster: &Cluster,
    name: &str,
    request: Request<A>,
    length: Duration,
) -> Result<[Figure; 2], Diagnostic> {
    // The first request opens the connection, so it is not counted.
    cluster.send(request.clone()).await?;
    let mut latencies = Latencies::default();
    let begin = Instant::now();
    while begin.elapsed() < length {
        let at = Instant::now();
        cluster.send(request.clone()).await?;
        latencies.add(at.elapsed());
    }
    Ok(latencies.figures(name))
}

/// Submits a task that every worker can run, and waits for its result.
async fn run_one(client: &Client) -> Result<(), Error> {
    client.submit_raw(KIND, "").keep(RETENTION).await?.result().await.map(drop)
}

/// Returns the memory of the node that holds most, in MiB.
fn largest_resident_mib(rig: &Rig) -> Result<f64, Diagnostic> {
    let processes = rig.own()?;
    let nodes = (0..processes.len()).filter_map(|index| resident_mib(processes.pid(index)?));
    Ok(nodes.fold(f64::NAN, f64::max))
}

const KIND: &str = "tenure.noop";

const PAYLOAD: &[u8] = &[b'p'; 100];

const TASKS_PER_SUBMISSION: u32 = 500;

/// Long enough for reading the result, and short enough not to fill the cluster.
const RETENTION: Duration = Duration::from_mins(2);

/// Longer than in other benchmarks, because a node that starts reads all waiting tasks from its disk.
const TIMEOUT: Duration = Duration::from_mins(2);

const POLL_INTERVAL: Duration = Duration::from_millis(10);
