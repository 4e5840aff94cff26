//! Benchmark of ten thousand sessions, and then of ten thousand watches in addition.

use std::time::{Duration, Instant};

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::shell::output::Output;
use tenure_harness::Processes;
use tenure_lab::bench::figure::Figure;
use tenure_lab::bench::rig::Rig;
use tenure_lab::bench::usage::ProcessUsage;
use tenure_sdk::client::Client;
use tenure_sdk::coordination::session::Session;
use tenure_sdk::keys::kv::Watch;

use crate::memory::Memory;
use crate::rigs;

/// Measures both on a fresh cluster. In a used one, memory that earlier work has freed would hide the usage.
pub(super) async fn measure(length: Duration, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let rig = rigs::start(1).await?;
    let nodes = rig.own()?;
    let (begin, before) = (Instant::now(), Memory::of(nodes));
    let opened = stream::iter(0..MANY).map(|_| async { rig.client.session(MINUTE).await }).buffer_unordered(BATCH_SIZE);
    let sessions: Vec<Session> = opened.try_collect().await?;
    let per_s = MANY as f64 / begin.elapsed().as_secs_f64();
    output.note(format!("{MANY} sessions are open"));
    // The first renewals are due after a third of the time to live. They belong to the measurement.
    tokio::time::sleep(MINUTE / 3).await;
    let cpu = busiest_cpu(nodes, length.max(MINUTE / 3)).await;
    let mut figures = vec![
        Figure::new("session.open_256.per_s", per_s, "/s"),
        Figure::new("session.rss_each", before.growth_mib(nodes) * 1024.0 / MANY as f64, "KiB"),
        Figure::new("session.cpu", cpu, "%"),
    ];
    figures.extend(watches(&rig, length, output).await?);
    if sessions.iter().any(Session::is_lost) {
        return Err(Diagnostic::new(Code::SessionExpired, "a session was lost while it was measured"));
    }
    Ok(figures)
}

/// Measures the watches, a third of them at each node. Each watch is polled once, and from then on its request waits
/// at the node.
async fn watches(rig: &Rig, length: Duration, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let nodes = rig.own()?;
    let mut clients: Vec<Client> = Vec::new();
    for index in 0..nodes.len() {
        clients.push(rigs::client_of(rig, index).await?);
    }
    let before = Memory::of(nodes);
    let begun = stream::iter(0..MANY).map(|number| {
        let kv = clients[number % clients.len()].kv();
        async move { kv.watch(format!("bench/watches/{number}/")).await }
    });
    let watches: Vec<Watch> = begun.buffer_unordered(BATCH_SIZE).try_collect().await?;
    let waiting = tokio::spawn(stream::select_all(watches).for_each(|_| std::future::ready(())));
    output.note(format!("{MANY} watches are open"));
    let cpu = busiest_cpu(nodes, length.max(WATCH_CYCLE)).await;
    let grown_kib = before.growth_mib(nodes) * 1024.0;
    // This task normally never ends. If it has ended, watches have failed.
    if waiting.is_finished() {
        return Err(Diagnostic::new(Code::Internal, "the watches ended during the measurement"));
    }
    waiting.abort();
    // The watches are spread evenly over the nodes, so this is the memory per watch of one node.
    let each = grown_kib * clients.len() as f64 / MANY as f64;
    Ok(vec![Figure::new("watch.rss_each", each, "KiB"), Figure::new("watch.cpu", cpu, "%")])
}

/// Returns the CPU time of the node that uses most, in percent of one CPU.
async fn busiest_cpu(nodes: &Processes, length: Duration) -> f64 {
    let pids = (0..nodes.len()).filter_map(|index| nodes.pid(index));
    let before: Vec<(u32, ProcessUsage)> = pids.map(|pid| (pid, ProcessUsage::of(pid))).collect();
    let begin = Instant::now();
    tokio::time::sleep(length).await;
    let seconds = begin.elapsed().as_secs_f64();
    let used = before.iter().map(|&(pid, before)| ProcessUsage::of(pid).since(before).cpu_us);
    // One percent of a CPU is 10,000 microseconds per second.
    used.fold(f64::NAN, f64::max) / seconds / 1e4
}

/// Number of sessions that one client keeps, and number of watches that wait.
const MANY: usize = 10_000;

const BATCH_SIZE: usize = 256;

const MINUTE: Duration = Duration::from_mins(1);

/// By then each watch has sent a new request, because a node responds within nine seconds even if nothing has changed.
const WATCH_CYCLE: Duration = Duration::from_secs(10);
