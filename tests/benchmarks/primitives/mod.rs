//! Benchmark of the primitives, and of the time until the cluster releases what a killed process held.
//!
//! A *figure* is one measured number. The `Rig` is the cluster under test, with a client for it.
//!
//! | figure | what |
//! |---|---|
//! | `txn_1`, `txn_128` | transactions of one condition and two writes, sequentially and concurrently |
//! | `watch.write_to_notify` | from the start of a write through the master until a client that watches at a follower has the change |
//! | `session.holder_killed` | from `kill -9` to a client process until another client reads that its session has ended |
//! | `lock.handover.holder_killed` | from `kill -9` to the process that holds a lock until the next in line, in another process, holds it |
//! | `lock.handover.holder_frozen` | the same from SIGSTOP: the process is not dead, so its session ends only when its time to live of 2 s is over |
//! | `session.open_256.per_s` | sessions opened by one client, 256 concurrently |
//! | `session.rss_each`, `watch.rss_each` | memory of the node that grew most, for each of ten thousand |
//! | `session.cpu` | CPU time of the node that uses most, in percent of one, while one client renews ten thousand sessions |
//! | `watch.cpu` | the same while ten thousand watches wait, spread over three nodes, and nothing happens |

pub(super) mod holder;
mod many;

use std::time::{Duration, Instant};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::shell::output::Output;
use tenure_lab::bench::figure::{Figure, Latencies};
use tenure_lab::bench::load::Load;
use tenure_lab::bench::rig::Rig;
use tenure_sdk::client::Client;
use tenure_sdk::error::Error;
use tenure_sdk::keys::kv::{Watch, WatchEvent, put, rev_of};
use tokio::sync::mpsc;

use crate::rigs;

/// Measures all figures. Processes are killed or frozen `rounds` times.
pub(super) async fn measure(rounds: u32, length: Duration, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let rig = rigs::start(1).await?;
    let mut figures = transactions(&rig, length).await?;
    figures.extend(notifications(&rig, length).await?);
    figures.extend(holder::measure(&rig, rounds, output).await?);
    drop(rig);
    figures.extend(many::measure(length, output).await?);
    Ok(figures)
}

/// Measures `txn_1` and `txn_128`.
pub(super) async fn transactions(rig: &Rig, length: Duration) -> Result<Vec<Figure>, Diagnostic> {
    let mut figures = Vec::new();
    // `width` is the number of transactions in flight.
    for width in [1, 128] {
        let name = format!("txn_{width}");
        let one_transaction = async |index: usize| {
            let key = |part: &str| format!("bench/{index}/{part}");
            let transaction = rig.client.kv().txn().when(rev_of(key("barred")).is_absent());
            transaction.then(put(key("one"), VALUE)).then(put(key("two"), VALUE)).await.map(drop)
        };
        figures.extend(Load { name: &name, width, length }.run(rig, one_transaction).await?);
    }
    Ok(figures)
}

/// Measures the time from a write to the notification of a watch. It writes through the master, one write after the
/// other, and watches at another node.
async fn notifications(rig: &Rig, length: Duration) -> Result<Vec<Figure>, Diagnostic> {
    let master = rig.master().await?;
    let follower = (master + 1) % rig.own()?.len();
    let (writer, watcher) = (rigs::client_of(rig, master).await?, rigs::client_of(rig, follower).await?);
    let watch = watcher.kv().watch(WATCHED).await?;
    let (sender, arrivals) = mpsc::channel(1);
    let watch_task = tokio::spawn(note_arrivals(watch, sender));
    let latencies = write_and_wait(&writer, arrivals, length).await;
    watch_task.abort();
    Ok(latencies?.figures("watch.write_to_notify").into())
}

/// Sends the arrival time of each change, and requests the next change immediately. So the watch is ready when the next
/// write begins.
async fn note_arrivals(mut watch: Watch, arrivals: mpsc::Sender<Result<Instant, Error>>) {
    while let Some(event) = watch.next().await {
        let arrival = match event {
            Ok(WatchEvent::Put { .. }) => Ok(Instant::now()),
            Ok(_) => continue,
            Err(error) => Err(error),
        };
        if arrivals.send(arrival).await.is_err() {
            return;
        }
    }
}

async fn write_and_wait(
    writer: &Client,
    mut arrivals: mpsc::Receiver<Result<Instant, Error>>,
    length: Duration,
) -> Result<Latencies, Diagnostic> {
    let mut latencies = Latencies::default();
    let begin = Instant::now();
    // The first write also opens connections and sessions, so it is not counted.
    let mut is_first = true;
    while is_first || begin.elapsed() < length {
        let at = Instant::now();
        writer.kv().put(WATCHED, VALUE).await?;
        let arrival = tokio::time::timeout(TIMEOUT, arrivals.recv()).await;
        let late = || Diagnostic::new(Code::Deadline, "a watch did not report a write in time");
        let arrival = arrival.ok().flatten().ok_or_else(late)??;
        if !is_first {
            latencies.add(arrival - at);
        }
        is_first = false;
    }
    Ok(latencies)
}

const WATCHED: &str = "bench/watched";

const TIMEOUT: Duration = Duration::from_secs(30);

/// The size of a small record.
const VALUE: &[u8] = &[b'v'; 256];
