//! Benchmark of the master's decisions while a million tasks wait.
//!
//! A decision begins when the master receives a result, and ends when the worker's next task is granted. In between,
//! the state applies both log entries. All of it runs in this process, without disk and network.

mod cluster;
mod workload;

use std::time::{Duration, Instant};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::shell::output::Output;
use tenure_lab::bench::figure::{Figure, median};

use self::cluster::FrozenCluster;
use self::workload::Workload;

/// Measures each workload for `length`, or until a tenth of the `waiting` tasks has run.
pub(super) async fn measure(waiting: u32, length: Duration, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let [limits] = run([Workload::Limits], waiting, length, output).await?;
    let [fleet, sizes] = run([Workload::Fleet, Workload::Sizes], waiting, 2 * length, output).await?;
    let [queues] = run([Workload::Queues], waiting, length, output).await?;
    let ratios = sizes.rounds_us.iter().zip(&fleet.rounds_us).map(|(sizes, fleet)| sizes / fleet);
    Ok(vec![
        Figure::new("decisions.p50", limits.percentile_us(50), "us"),
        Figure::new("decisions.p99", limits.percentile_us(99), "us"),
        Figure::new("decisions.fleet.mean", fleet.per_grant_us(), "us"),
        Figure::new("decisions.sizes.mean", sizes.per_grant_us(), "us"),
        Figure::new("decisions.sizes.ratio", median(ratios.collect()), ""),
        Figure::new("decisions.queues.mean", queues.per_grant_us(), "us"),
    ])
}

/// The decisions of one workload.
#[derive(Default)]
struct DecisionSample {
    /// The duration of each decision. They are sorted after the last round.
    durations: Vec<Duration>,
    /// The number of their grants. With resources, a result frees capacity for any number of tasks.
    grants: usize,
    /// The mean time for a grant in each round.
    rounds_us: Vec<f64>,
}

impl DecisionSample {
    fn add_round(&mut self, cluster: &mut FrozenCluster, decisions: usize) {
        let mut round = Self::default();
        for _ in 0..decisions {
            let at = Instant::now();
            cluster.finish_oldest();
            round.durations.push(at.elapsed());
            round.grants += cluster.collect_grants();
        }
        self.rounds_us.push(round.per_grant_us());
        self.durations.append(&mut round.durations);
        self.grants += round.grants;
    }

    fn percentile_us(&self, percent: usize) -> f64 {
        self.durations.get(self.durations.len() * percent / 100).map_or(f64::NAN, |span| span.as_secs_f64() * 1e6)
    }

    fn per_grant_us(&self) -> f64 {
        self.durations.iter().sum::<Duration>().as_secs_f64() * 1e6 / self.grants as f64
    }
}

/// Measures workloads in turns, so that a change in the speed of the machine hits them alike.
async fn run<const N: usize>(
    workloads: [Workload; N],
    waiting: u32,
    length: Duration,
    output: &Output,
) -> Result<[DecisionSample; N], Diagnostic> {
    let mut clusters = Vec::new();
    for workload in workloads {
        clusters.push(fill(workload, waiting).await?);
        output.note(format!("{waiting} tasks wait"));
    }
    let (mut samples, begin) = (workloads.map(|_| DecisionSample::default()), Instant::now());
    let decisions_max = (waiting as usize / 10).max(1);
    while begin.elapsed() < length && samples[0].durations.len() < decisions_max {
        for (sample, (cluster, _)) in samples.iter_mut().zip(&mut clusters) {
            sample.add_round(cluster, DECISIONS_PER_ROUND.min(decisions_max));
        }
        tokio::task::yield_now().await;
    }
    if clusters.iter().any(|(cluster, running_min)| cluster.running() < *running_min) {
        return Err(Diagnostic::new(Code::Internal, "the measurement is invalid: a free slot got no task"));
    }
    for sample in &mut samples {
        sample.durations.sort_unstable();
    }
    Ok(samples)
}

/// Returns a cluster with `waiting` tasks and busy workers. Also returns the minimum number of attempts that must be
/// running there, which `run` checks afterwards. Tasks with resources may leave slots free, so their minimum is 1.
async fn fill(workload: Workload, waiting: u32) -> Result<(FrozenCluster, usize), Diagnostic> {
    let mut cluster = FrozenCluster::new()?;
    workload.limits().try_for_each(|limit| cluster.write(limit))?;
    for first in (0..waiting).step_by(TASKS_PER_SUBMISSION as usize) {
        cluster.write(workload.submission(first..waiting.min(first + TASKS_PER_SUBMISSION)))?;
        // An interrupt ends the benchmark here.
        tokio::task::yield_now().await;
    }
    let slots = cluster.start_workers(workload.offers(waiting));
    Ok((cluster, if workload.has_resources() { 1 } else { slots }))
}

/// The number of decisions that a workload makes before the next workload is measured.
const DECISIONS_PER_ROUND: usize = 1_000;

const TASKS_PER_SUBMISSION: u32 = 500;
