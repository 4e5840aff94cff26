//! Measures calls to durable actors while their hosts are killed or restarted.
//!
//! `kills` measures how long an actor is unavailable after a crash of its node. `rolling_restarts` restarts the nodes
//! gracefully, one after another, and checks that no call fails meanwhile. A `Rig` is the benchmark's cluster of
//! processes, with a client.
//!
//! The actors are counters, which are identified by a number below `ACTORS`. `call` calls one of them, and `hosted_by`
//! waits until a node hosts one and returns its number. Nodes are identified by their index, and `rig.own_mut()` gives
//! access to their processes. A `Figure` is one measured value in the benchmark's report.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::shell::output::{Output, ms};
use tenure_lab::bench::figure::{Figure, median_and_max};
use tenure_lab::bench::rig::{NODES, Rig};
use tenure_sdk::client::Client;
use tenure_sdk::error::Error;
use tokio::task::JoinSet;

use super::{ACTORS, CALLERS, POLL_INTERVAL, TIMEOUT, call, hosted_by};

/// Kills a follower and the master, `rounds` times each.
pub(super) async fn kills(rig: &mut Rig, rounds: u32, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let mut figures = Vec::new();
    for (name, offset_from_master) in [("actors.host_killed", 1), ("actors.master_killed", 0)] {
        let mut durations = Vec::new();
        for round in 1..=rounds {
            let host = (rig.master().await? + offset_from_master) % NODES;
            let duration = kill_and_await_reply(rig, host).await?;
            output.note(format!("{name} {round}/{rounds}: {:.0} ms", ms(duration)));
            durations.push(duration);
            bring_back(rig, host).await?;
        }
        figures.extend(median_and_max(name, &durations));
    }
    Ok(figures)
}

/// Kills a node, and returns the time until one of its actors replies.
async fn kill_and_await_reply(rig: &mut Rig, host: usize) -> Result<Duration, Diagnostic> {
    let actor = hosted_by(rig, host).await?;
    // After this call, the client has found the master. So only the failover is measured.
    call(&rig.client, actor).await?;
    let begin = Instant::now();
    rig.own_mut()?.kill(host);
    call(&rig.client, actor).await?;
    Ok(begin.elapsed())
}

/// Restarts all nodes under load, `rounds` times. The figures cover all rounds. Returns an error if a call fails.
pub(super) async fn rolling_restarts(rig: &mut Rig, rounds: u32, output: &Output) -> Result<[Figure; 2], Diagnostic> {
    let mut all = CallOutcomes::default();
    for round in 1..=rounds {
        let outcomes = rolling_restart(rig).await?;
        output.note(format!(
            "actors.rolling_restart {round}/{rounds}: the slowest call took {:.0} ms",
            ms(outcomes.slowest)
        ));
        all = all.merge(outcomes);
    }
    if let Some(error) = all.error {
        return Err(Diagnostic::new(Code::Fatal, format!("a call failed during a rolling restart: {error}")));
    }
    Ok([
        Figure::new("actors.rolling_restart.calls", all.calls as f64, ""),
        Figure::new("actors.rolling_restart.slowest", ms(all.slowest), "ms"),
    ])
}

/// Restarts each node once, while `CALLERS` tasks keep calling random actors.
async fn rolling_restart(rig: &mut Rig) -> Result<CallOutcomes, Diagnostic> {
    let is_done = Arc::new(AtomicBool::new(false));
    let callers: JoinSet<_> = (0..CALLERS).map(|_| keep_calling(rig.client.clone(), is_done.clone())).collect();
    for index in 0..NODES {
        stop(rig, index).await?;
        bring_back(rig, index).await?;
    }
    is_done.store(true, Ordering::Relaxed);
    Ok(callers.join_all().await.into_iter().fold(CallOutcomes::default(), CallOutcomes::merge))
}

async fn keep_calling(client: Client, is_done: Arc<AtomicBool>) -> CallOutcomes {
    let mut outcomes = CallOutcomes::default();
    while !is_done.load(Ordering::Relaxed) {
        let begin = Instant::now();
        let error = call(&client, rand::random_range(0..ACTORS)).await.err();
        outcomes = outcomes.merge(CallOutcomes { calls: 1, slowest: begin.elapsed(), error });
    }
    outcomes
}

/// Sends SIGTERM to a node, and waits until it has ended.
async fn stop(rig: &mut Rig, index: usize) -> Result<(), Diagnostic> {
    let (processes, begin) = (rig.own_mut()?, Instant::now());
    processes.ask_to_end(index);
    while processes.is_alive(index) {
        if begin.elapsed() > TIMEOUT {
            let message = format!("{} did not stop within {} s", processes.label(index), TIMEOUT.as_secs());
            return Err(Diagnostic::new(Code::Timeout, message));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Restarts a node that has ended, and waits until it hosts actors.
async fn bring_back(rig: &mut Rig, index: usize) -> Result<(), Diagnostic> {
    // `mend` restarts every node that has ended, and waits until the cluster is complete and idle.
    rig.mend().await?;
    hosted_by(rig, index).await.map(drop)
}

/// The outcomes of some calls.
#[derive(Default)]
struct CallOutcomes {
    calls: u64,
    slowest: Duration,
    /// The error of one of the failed calls.
    error: Option<Error>,
}

impl CallOutcomes {
    fn merge(self, other: Self) -> Self {
        Self {
            calls: self.calls + other.calls,
            slowest: self.slowest.max(other.slowest),
            error: self.error.or(other.error),
        }
    }
}
