//! A process that holds a session and a lock. The benchmark kills or freezes it.
//!
//! The benchmark measures how soon the cluster frees what a dead process has held. `measure` runs in the benchmark's
//! process, and starts this same program with a hidden subcommand, which runs `hold`. The `Rig` is the cluster under
//! test with a client, and a `Figure` is one number in the report.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::shell::output::{Output, ms};
use tenure_lab::bench::figure::{Figure, median_and_max};
use tenure_lab::bench::rig::{self, CLUSTER, Rig};
use tenure_lab::bench::usage::id;
use tenure_protocol::SessionId;
use tenure_sdk::coordination::LockGuard;

use super::TIMEOUT;
use crate::helper::HelperProcess;
use crate::internal;

/// Runs the holder process: it opens a session, takes the lock under it, and holds both until its standard input
/// ends.
pub(crate) async fn hold(ttl: Duration, links: &[SocketAddr], output: &Output) -> Result<(), Diagnostic> {
    let client = rig::connect(CLUSTER, links, false, None).await?;
    let session = client.session(ttl).label("holder").await?;
    let guard = client.lock(LOCK).session(&session).await?;
    output.line(session.id().0.to_string());
    let ended = tokio::task::spawn_blocking(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
    let _ = ended.await;
    drop(guard);
    Ok(())
}

/// Measures the time until the cluster releases the session or the lock of a process, `rounds` times for each case.
pub(super) async fn measure(rig: &Rig, rounds: u32, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let mut figures = Vec::new();
    for (name, case) in CASES {
        let mut spans = Vec::new();
        for round in 1..=rounds {
            let span = match case {
                HolderCase::Gone => time_until_session_ends(rig).await?,
                HolderCase::Killed => time_until_next_holder(rig, Signal::SIGKILL, HOUR).await?,
                HolderCase::Frozen => time_until_next_holder(rig, Signal::SIGSTOP, TTL).await?,
            };
            output.note(format!("{name} {round}/{rounds}: {:.1} ms", ms(span)));
            spans.push(span);
        }
        figures.extend(median_and_max(name, &spans));
    }
    Ok(figures)
}

#[derive(Clone, Copy)]
enum HolderCase {
    /// The process is killed, and the time until its session has ended is measured.
    Gone,
    /// The process is killed, and the time until the next client has the lock is measured.
    Killed,
    /// The same for a process that is frozen.
    Frozen,
}

const CASES: [(&str, HolderCase); 3] = [
    ("session.holder_killed", HolderCase::Gone),
    ("lock.handover.holder_killed", HolderCase::Killed),
    ("lock.handover.holder_frozen", HolderCase::Frozen),
];

/// Starts a holder process, and waits until it has the lock.
async fn start_holder(rig: &Rig, ttl: Duration) -> Result<(HelperProcess, SessionId), Diagnostic> {
    let mut arguments = vec![format!("{}ms", ttl.as_millis())];
    arguments.extend(rig.own()?.links().iter().map(ToString::to_string));
    let mut holder = HelperProcess::start("holder", &arguments).map_err(internal)?;
    let stdout = holder.0.stdout.take().expect("it is a pipe");
    let line = tokio::task::spawn_blocking(move || BufReader::new(stdout).lines().next()).await.map_err(internal)?;
    let session = line.and_then(|line| line.ok()?.parse().ok());
    Ok((holder, SessionId(session.ok_or_else(|| internal("the process did not get the lock"))?)))
}

async fn time_until_session_ends(rig: &Rig) -> Result<Duration, Diagnostic> {
    let (holder, session) = start_holder(rig, HOUR).await?;
    tokio::time::sleep(SETTLED).await;
    // The list of sessions begins after a given id, so this asks for just the holder's session.
    let before = SessionId(session.0.saturating_sub(1));
    let begin = Instant::now();
    kill(id(holder.0.id()), Signal::SIGKILL).map_err(internal)?;
    while rig.client.sessions(before, 1).await?.iter().any(|view| view.id == session) {
        if begin.elapsed() > TIMEOUT {
            return Err(Diagnostic::new(Code::Deadline, "the session of a killed process did not end in time"));
        }
    }
    Ok(begin.elapsed())
}

async fn time_until_next_holder(rig: &Rig, signal: Signal, ttl: Duration) -> Result<Duration, Diagnostic> {
    let (holder, _) = start_holder(rig, ttl).await?;
    let client = rig.client.clone();
    let next = tokio::spawn(async move { client.lock(LOCK).wait(TIMEOUT).await });
    tokio::time::sleep(SETTLED).await;
    let begin = Instant::now();
    kill(id(holder.0.id()), signal).map_err(internal)?;
    let guard: LockGuard = next.await.map_err(internal)??;
    let span = begin.elapsed();
    guard.release().await?;
    Ok(span)
}

const LOCK: &str = "bench";

/// A time to live that does not run out during a measurement.
const HOUR: Duration = Duration::from_hours(1);

/// The time to live for the session of a process that is frozen.
const TTL: Duration = Duration::from_secs(2);

/// Pause before the fault. After it, all nodes of this machine watch the process, and the next client waits in line.
/// So only the end of the session is measured.
const SETTLED: Duration = Duration::from_millis(700);
