//! The part `churn` of the fleet benchmark: the traffic of an idle cluster, before and after many workers have joined
//! and left. The two should be equal, because departed nodes must not cause traffic forever.

use std::path::Path;
use std::time::{Duration, Instant};

use tenure_api::cluster::status;
use tenure_api::diagnostic::Diagnostic;
use tenure_cli::shell::output::Output;
use tenure_lab::bench::figure::Figure;
use tenure_lab::bench::rig::NODES;

use super::cluster::{ConditionWait, Fleet};

/// Measures a cluster of `size` nodes, before and after `departures` further workers have joined and left.
pub(super) async fn measure(
    secret: &Path,
    size: usize,
    departures: usize,
    length: Duration,
    output: &Output,
) -> Result<[Figure; 4], Diagnostic> {
    let mut fleet = Fleet::start(secret).await?;
    fleet.grow(size - NODES).await?;
    let before = bytes_per_s_at_rest(length).await / size as f64;
    for done in (0..departures).step_by(BATCH_SIZE) {
        if done.is_multiple_of(NOTE_EVERY) {
            output.note(format!("fleet.churn {done}/{departures}"));
        }
        join_and_leave(&mut fleet, BATCH_SIZE.min(departures - done)).await?;
    }
    let after = bytes_per_s_at_rest(length).await / size as f64;
    let listed = fleet.voters.fetch(status::MEMBERS.at(())).await?.members.len();
    Ok([
        Figure::new("fleet.churn.before", before, "B/s/node"),
        Figure::new("fleet.churn.after", after, "B/s/node"),
        Figure::new("fleet.churn.ratio", after / before, ""),
        Figure::new("fleet.churn.still_listed", listed.saturating_sub(size) as f64, ""),
    ])
}

/// Starts workers, and shuts them down gracefully as soon as they have sessions.
async fn join_and_leave(fleet: &mut Fleet, count: usize) -> Result<(), Diagnostic> {
    let workers = fleet.grow(count).await?;
    fleet.exclude(&workers);
    let (processes, wait) = (fleet.rig.own_mut()?, ConditionWait::begin());
    for &index in &workers {
        processes.ask_to_end(index);
    }
    while workers.iter().any(|index| processes.is_alive(*index)) {
        wait.pause("a worker has not shut down").await?;
    }
    Ok(())
}

/// Gives gossip one window to spread its updates, and returns the traffic of the next window.
async fn bytes_per_s_at_rest(length: Duration) -> f64 {
    let window = length.saturating_mul(WINDOW_LENGTHS);
    let bytes = || tenure_platform::system().loopback_bytes().map_or(f64::NAN, |count| count as f64);
    tokio::time::sleep(window).await;
    let (begin, before) = (Instant::now(), bytes());
    tokio::time::sleep(window).await;
    (bytes() - before) / begin.elapsed().as_secs_f64()
}

/// The number of workers that join and leave together.
pub(super) const BATCH_SIZE: usize = 10;

/// The number of departures between two progress messages.
const NOTE_EVERY: usize = 100;

/// The measuring window as a multiple of `--length`. With the default length, every node exchanges its table of members
/// within one window.
const WINDOW_LENGTHS: u32 = 4;
