//! The part `placement` of the fleet benchmark: the master's CPU time for a task, with and without many idle workers.
//!
//! The idle workers offer another task type, so the master should never look at them when it places a task. If it does,
//! the ratio of the two measurements grows with their number.

use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::workers::{self, NewWorker};
use tenure_cli::shell::output::Output;
use tenure_lab::bench::figure::{Figure, median};
use tenure_lab::bench::rig::NODES;
use tenure_lab::bench::usage::ProcessUsage;
use tenure_sdk::client::Client;

use super::cluster::Fleet;

/// Measures a task before and after `idle` external workers have registered.
pub(super) async fn measure(
    secret: &Path,
    idle: usize,
    length: Duration,
    output: &Output,
) -> Result<[Figure; 3], Diagnostic> {
    let mut fleet = Fleet::start(secret).await?;
    fleet.grow(1).await?;
    let (epoch, master) = (fleet.epoch().await?, fleet.rig.master().await?);
    let pid = fleet.rig.own()?.pid(master).expect("no node was killed");
    let alone = task_cpu_us(&fleet.rig.client, pid, length).await?;
    output.note(format!("fleet.placement: {alone:.0} us per task; registering {idle} workers"));
    register(&fleet, idle).await?;
    let beside_idle = task_cpu_us(&fleet.rig.client, pid, length).await?;
    if fleet.epoch().await? != epoch {
        let changed = Diagnostic::new(Code::Fatal, "the master changed while its CPU time was measured");
        return Err(changed.hint("stop other programs on this machine, and try again"));
    }
    Ok([
        Figure::new("fleet.placement.alone", alone, "us/op"),
        Figure::new("fleet.placement.beside_idle", beside_idle, "us/op"),
        Figure::new("fleet.placement.ratio", beside_idle / alone, ""),
    ])
}

/// Returns the CPU time that the process `pid` needs for a task, beyond its idle usage.
async fn task_cpu_us(client: &Client, pid: u32, length: Duration) -> Result<f64, Diagnostic> {
    let mut samples = Vec::new();
    for _ in 0..SAMPLES {
        let (begin, before, mut count) = (Instant::now(), ProcessUsage::of(pid), 0_u32);
        while count == 0 || begin.elapsed() < length.min(LENGTH_MAX) / SAMPLES {
            client.submit_raw("tenure.noop", "").await?.result().await?;
            count += 1;
        }
        let after = ProcessUsage::of(pid);
        // Stay idle for equally long, to measure the idle usage that is subtracted.
        tokio::time::sleep(begin.elapsed()).await;
        samples.push((after.since(before).cpu_us - ProcessUsage::of(pid).since(after).cpu_us) / f64::from(count));
    }
    Ok(median(samples))
}

/// Registers workers at the voters in turn, because a node accepts a limited number.
async fn register(fleet: &Fleet, count: usize) -> Result<(), Diagnostic> {
    let worker = NewWorker { kinds: vec!["bench.idle".to_owned()], ttl_ms: Some(TTL_MS), ..NewWorker::default() };
    let voters = (0..NODES).map(|index| fleet.http(index)).collect::<Result<Vec<_>, _>>()?;
    for first in (0..count).step_by(BATCH_SIZE) {
        let numbers = first..count.min(first + BATCH_SIZE);
        try_join_all(numbers.map(|number| voters[number % NODES].call(workers::REGISTER, (), &worker))).await?;
    }
    Ok(())
}

const SAMPLES: u32 = 5;

const BATCH_SIZE: usize = 30;

/// The workers never poll, so they expire after this time.
const TTL_MS: u64 = 300_000;

/// The measurement must end before the workers expire.
const LENGTH_MAX: Duration = Duration::from_mins(1);
