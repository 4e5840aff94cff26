//! Benchmark of durable actors. Every call adds 1 to a [`CounterActor`].
//!
//! | figure | meaning |
//! |---|---|
//! | `call_1` | one caller and one actor |
//! | `many_128` | 128 callers, which draw one of 1,000 actors for each call |
//! | `one_128` | 128 callers and one actor |
//! | `.ratio` | the figure divided by the same figure for transactions (`txn_1`, `txn_128`) on this cluster |
//! | `host_killed` | from `kill -9` to a follower until the reply of an actor that it hosted |
//! | `master_killed` | the same for the master |
//! | `rolling_restart` | the calls of `many_128`, while each node in turn gets SIGTERM and starts again |
//! | `rss_each` | memory of the node that grew most, for each new actor, without its state |

mod faults;

use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::shell::output::Output;
use tenure_harness::Settings;
use tenure_lab::actors::CounterActor;
use tenure_lab::bench::figure::Figure;
use tenure_lab::bench::load::Load;
use tenure_lab::bench::rig::{NODES, Rig};
use tenure_sdk::actors::DurableActor as _;
use tenure_sdk::client::Client;
use tenure_sdk::error::Error;

use crate::memory::Memory;
use crate::primitives::transactions;
use crate::rigs;

/// Measures all figures: each fault `rounds` times, and the memory with `count` actors.
pub(super) async fn measure(
    count: u32,
    rounds: u32,
    length: Duration,
    output: &Output,
) -> Result<Vec<Figure>, Diagnostic> {
    let mut rig = start().await?;
    let mut figures = loads(&rig, length).await?;
    figures.extend(faults::kills(&mut rig, rounds, output).await?);
    figures.extend(faults::rolling_restarts(&mut rig, rounds, output).await?);
    // Memory is measured on a fresh cluster. These nodes would reuse memory that the loads have freed, and hide the
    // growth.
    drop(rig);
    output.note(format!("calling {count} actors"));
    figures.push(memory(&start().await?, count).await?);
    Ok(figures)
}

/// Starts a cluster, and waits until every node hosts counters.
async fn start() -> Result<Rig, Diagnostic> {
    let rig = Rig::start(Settings { demo_actors: true, ..rigs::settings(1)? }, None).await?;
    for index in 0..NODES {
        hosted_by(&rig, index).await?;
    }
    Ok(rig)
}

async fn loads(rig: &Rig, length: Duration) -> Result<Vec<Figure>, Diagnostic> {
    let mut figures = transactions(rig, length).await?;
    // `width` is the number of concurrent callers.
    for (name, width, actors) in LOADS {
        let call_random_actor = |_| call(&rig.client, rand::random_range(0..actors));
        figures.extend(Load { name, width, length }.run(rig, call_random_actor).await?);
    }
    let value = |name| figures.iter().find(|figure| figure.name == name).map_or(f64::NAN, |figure| figure.value);
    let ratios = RATIOS.map(|(name, base)| Figure::new(format!("{name}.ratio"), value(name) / value(base), ""));
    figures.extend(ratios);
    Ok(figures)
}

/// Calls `count` new actors once, and returns the memory that each of them takes.
async fn memory(rig: &Rig, count: u32) -> Result<Figure, Diagnostic> {
    let before = Memory::of(rig.own()?);
    stream::iter(0..count).map(Ok).try_for_each_concurrent(CALLERS, |actor| call(&rig.client, actor)).await?;
    let each_bytes = before.growth_mib(rig.own()?) * f64::from(1 << 20) / f64::from(count) - STATE_BYTES;
    Ok(Figure::new("actors.rss_each", each_bytes, "B"))
}

/// Adds 1 to the counter with this number.
async fn call(client: &Client, actor: u32) -> Result<(), Error> {
    client.actor::<CounterActor>(actor.to_string()).call(1).await.map(drop)
}

/// Waits until a node hosts counters, and returns the number of one of them.
async fn hosted_by(rig: &Rig, index: usize) -> Result<u32, Diagnostic> {
    let (label, counters, begin) = (rig.own()?.label(index), rig.client.actors(CounterActor::KIND), Instant::now());
    while begin.elapsed() < TIMEOUT {
        let actor = rand::random_range(0..ACTORS);
        if counters.inspect(&actor.to_string()).await?.host.is_some_and(|(node, _)| *node == *label) {
            return Ok(actor);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Diagnostic::new(Code::Timeout, format!("{label} hosts no actors after {} s", TIMEOUT.as_secs())))
}

/// The name of each load, with its numbers of callers and actors.
const LOADS: [(&str, usize, u32); 3] =
    [("actors.call_1", 1, 1), ("actors.many_128", CALLERS, ACTORS), ("actors.one_128", CALLERS, 1)];

/// The figures that have a ratio, each with its divisor.
const RATIOS: [(&str, &str); 3] = [
    ("actors.call_1.p50", "txn_1.p50"),
    ("actors.many_128.per_s", "txn_128.per_s"),
    ("actors.one_128.per_s", "txn_128.per_s"),
];

const CALLERS: usize = 128;

const ACTORS: u32 = 1_000;

/// The state of a counter after one call is the JSON `1`.
const STATE_BYTES: f64 = 1.0;

const TIMEOUT: Duration = Duration::from_mins(1);

const POLL_INTERVAL: Duration = Duration::from_millis(10);
