//! Benchmark of the master's decisions while a million tasks wait.
//!
//! A decision begins when the master hears of a result, and ends when the worker's next task is granted. In between, the
//! state applies both log entries. All of it runs in this process, without disk and network.

mod cluster;
mod workload;

use std::time::{Duration, Instant};

use api::diagnostic::{Code, Diagnostic};
use cli::shell::output::Output;

use self::cluster::Cluster;
use self::workload::Workload;
use super::figure::Figure;

/// Measures each workload for `length`, or until a tenth of the `waiting` tasks has run.
pub(super) async fn measure(waiting: u32, length: Duration, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let run = |workload| run(workload, waiting, length, output);
    let (limits, fleet) = (run(Workload::Limits).await?, run(Workload::Fleet).await?.per_grant_us());
    let (sizes, queues) = (run(Workload::Sizes).await?.per_grant_us(), run(Workload::Queues).await?.per_grant_us());
    Ok(vec![
        Figure::new("decisions.p50", limits.percentile_us(50), "us"),
        Figure::new("decisions.p99", limits.percentile_us(99), "us"),
        Figure::new("decisions.fleet.mean", fleet, "us"),
        Figure::new("decisions.sizes.mean", sizes, "us"),
        Figure::new("decisions.sizes.ratio", sizes / fleet, ""),
        Figure::new("decisions.queues.mean", queues, "us"),
    ])
}

/// The decisions of one workload.
#[derive(Default)]
struct Sample {
    /// Their times, in ascending order.
    spans: Vec<Duration>,
    /// The number of their grants. With resources, a result makes room for any number of tasks.
    grants: usize,
}

impl Sample {
    fn percentile_us(&self, percent: usize) -> f64 {
        self.spans.get(self.spans.len() * percent / 100).map_or(f64::NAN, |span| span.as_secs_f64() * 1e6)
    }

    fn per_grant_us(&self) -> f64 {
        self.spans.iter().sum::<Duration>().as_secs_f64() * 1e6 / self.grants as f64
    }
}

async fn run(workload: Workload, waiting: u32, length: Duration, output: &Output) -> Result<Sample, Diagnostic> {
    let mut cluster = Cluster::new()?;
    workload.limits().try_for_each(|limit| cluster.write(limit))?;
    for first in (0..waiting).step_by(BATCH as usize) {
        cluster.write(workload.submission(first..waiting.min(first + BATCH)))?;
        // An interrupt ends the benchmark here.
        tokio::task::yield_now().await;
    }
    output.note(format!("{waiting} tasks wait"));
    let slots = cluster.start_workers(workload.offers(waiting));
    let (mut sample, begin) = (Sample::default(), Instant::now());
    while begin.elapsed() < length && sample.spans.len() < waiting as usize / 10 {
        let at = Instant::now();
        cluster.finish_oldest();
        sample.spans.push(at.elapsed());
        sample.grants += cluster.collect_grants();
        if sample.spans.len().is_multiple_of(1_000) {
            tokio::task::yield_now().await;
        }
    }
    if cluster.running() < if workload.has_resources() { 1 } else { slots } {
        return Err(Diagnostic::new(Code::Internal, "the measurement is invalid: a free slot got no task"));
    }
    sample.spans.sort_unstable();
    Ok(sample)
}

const BATCH: u32 = 500;

#[cfg(test)]
mod tests {
    use cli::shell::output::{Color, Format};

    use super::*;

    #[tokio::test]
    async fn every_decision_grants_a_task() {
        let output = Output::new(Format::Table, Color::Never, true, true);
        let figures = measure(2_000, Duration::from_secs(600), &output).await.unwrap();
        assert!(figures.iter().all(|figure| figure.value > 0.0), "{figures:?}");
    }
}
