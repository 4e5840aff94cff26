//! Benchmark of an idle node, and of the time until a fresh cluster takes its first write.
//!
//! | figure | what |
//! |---|---|
//! | `node.start_to_first_write` | from the start of three processes over empty directories until a client's write is acknowledged |
//! | `node.rss_idle` | memory in RAM, of the node that holds most |
//! | `node.rss_own_idle` | the same without the pages of the executable and other files |
//! | `node.cpu_idle` | CPU time, in percent of one CPU, of the node that uses most |
//! | `node.disk_idle` | bytes written per second, of the node that writes most |

use std::time::{Duration, Instant};

use tenure_api::diagnostic::Diagnostic;
use tenure_cli::shell::output::{Output, ms};
use tenure_lab::bench::figure::{Figure, median_and_max};
use tenure_lab::bench::usage::ProcessUsage;

use crate::memory::{own_mib, resident_mib};
use crate::rigs;

/// Measures all figures. The start is measured `rounds` times, and the idle cluster is observed for `length`.
pub(super) async fn measure(rounds: u32, length: Duration, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let mut start_times = Vec::new();
    for round in 1..=rounds {
        let begin = Instant::now();
        let rig = rigs::spawn().await?;
        rig.client.kv().put("bench/first", "write").await?;
        start_times.push(begin.elapsed());
        output.note(format!("{START_FIGURE} {round}/{rounds}: {:.0} ms", ms(start_times[start_times.len() - 1])));
    }
    let mut figures = Vec::from(median_and_max(START_FIGURE, &start_times));
    figures.extend(at_rest(length).await?);
    Ok(figures)
}

/// Measures a cluster that has worked a little, and is then idle.
async fn at_rest(length: Duration) -> Result<Vec<Figure>, Diagnostic> {
    // A `Rig` is a cluster of processes with a client. Here each node has one slot for tasks.
    let rig = rigs::start(1).await?;
    rig.client.kv().put("bench/idle", "begins").await?;
    // After this pause, the cluster has finished all work that belongs to its start.
    tokio::time::sleep(length.min(SETTLING_TIME)).await;
    let pids: Vec<u32> = (0..rig.own()?.len()).filter_map(|index| rig.own().ok()?.pid(index)).collect();
    let before: Vec<ProcessUsage> = pids.iter().map(|&pid| ProcessUsage::of(pid)).collect();
    let begin = Instant::now();
    tokio::time::sleep(length).await;
    let seconds = begin.elapsed().as_secs_f64();
    let used: Vec<ProcessUsage> =
        pids.iter().zip(&before).map(|(&pid, &before)| ProcessUsage::of(pid).since(before)).collect();
    let max_usage = |of: &dyn Fn(&ProcessUsage) -> f64| used.iter().map(of).fold(f64::NAN, f64::max);
    let max_memory = |mib: fn(u32) -> Option<f64>| pids.iter().copied().filter_map(mib).fold(f64::NAN, f64::max);
    Ok(vec![
        Figure::new("node.rss_idle", max_memory(resident_mib), "MiB"),
        Figure::new("node.rss_own_idle", max_memory(own_mib), "MiB"),
        // 10,000 microseconds per second are one percent.
        Figure::new("node.cpu_idle", max_usage(&|used| used.cpu_us) / seconds / 1e4, "%"),
        Figure::new("node.disk_idle", max_usage(&|used| used.disk) / seconds, "B/s"),
    ])
}

const START_FIGURE: &str = "node.start_to_first_write";

const SETTLING_TIME: Duration = Duration::from_secs(2);
