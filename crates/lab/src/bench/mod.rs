//! `tenure bench`: benchmarks that compare each figure with its target.
//!
//! They run on their own clusters of child processes, unless `--node` names a cluster. The benchmark is a
//! client like any other: a process outside the cluster, on the links that the library offers. Only `decisions` runs
//! the state machines in this process.
//!
//! A *figure* is one measured number. A *load* repeats one operation, and has five figures: `.per_s`, `.p50` and
//! `.p99`, and the cost of one operation for all nodes together: `.cpu` in microseconds of CPU time, and `.disk` in
//! bytes that were sent to the disk.
//!
//! Each benchmark is a module with a function `measure`, which returns figures. A `Rig` is the cluster under test, with
//! a client. A figure's target is *required* if every machine must meet it. Only such targets get a verdict in the
//! table, and affect the exit code.
//!
//! # Invariants
//!
//! * A figure is the measured value, even if it is bad. Only the verdict compares it with the target.
//! * The benchmarks measure only what a client can see. A failover is complete when a write is acknowledged or a task
//!   runs, not when a node says so.

mod actors;
mod backlog;
mod commands;
mod decisions;
mod failover;
mod figure;
mod fleet;
mod http;
mod idle;
mod kv;
mod load;
mod netns;
pub mod primitives;
mod rig;
mod secure;
mod strangers;
mod target;
mod tasks;
mod usage;
mod zookeeper;

use std::time::Duration;

use figure::Figure;
use rig::Rig;
use serde_json::{Value, json};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_cli::shell::exit::Exit;
use tenure_cli::shell::frame::CommandFrame;
use tenure_cli::shell::output::{Format, Output, Paint};
use tenure_cli::shell::signals::{Interrupts, interrupted};

/// Flags of `bench`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The benchmark to run
    #[arg(value_enum, default_value = "all")]
    name: BenchmarkName,
    /// Number of times to measure each fault, each start of a cluster, and each mode of `secure`
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Duration of each throughput measurement
    #[arg(long, default_value = "3s", value_parser = parse::duration, value_name = "TIME")]
    length: Duration,
    /// For `backlog` and `decisions`: number of waiting tasks
    #[arg(long, default_value_t = 1_000_000, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(backlog::WAITING))]
    waiting: u32,
    /// For `actors`: number of actors whose memory use is measured
    #[arg(long, default_value_t = 300_000, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1_000..=1_000_000))]
    actors: u32,
    /// For `failover` and `secure`: run every node in its own network namespace, so that `failover` can inject network
    /// faults. Needs root
    #[arg(long)]
    netns: bool,
    #[command(flatten)]
    fleet: fleet::FleetArgs,
}

/// The benchmarks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum BenchmarkName {
    /// Time from the failure of a master or worker until the next write, or until a task runs
    Failover,
    /// Reads and writes of keys
    Kv,
    /// Tasks, from submission to result
    Tasks,
    /// CPU, memory and disk use of an idle node, and the time until a new cluster accepts a write
    Node,
    /// Transactions, watches, locks and sessions, and the time until a killed process loses its lock
    Primitives,
    /// Reads and writes of keys over HTTP
    Http,
    /// Empty commands run through `map` and `worker exec`, compared with `xargs`
    Commands,
    /// Durable actors: calls compared with transactions, failovers, a rolling restart, and memory use
    Actors,
    /// Submissions, memory, failovers and restarts while many tasks wait
    Backlog,
    /// Time that the master needs to assign a task while many others wait, excluding disk and network
    Decisions,
    /// Keys and tasks with and without encryption between nodes
    Secure,
    /// Writes to an encrypted cluster while its nodes reject invalid gossip and idle connections
    Strangers,
    /// The ZooKeeper-compatible port, compared with ZooKeeper itself; needs `java`, and ZooKeeper from Debian or in
    /// CLASSPATH
    Zookeeper,
    /// Hundreds of nodes: the cost of joining, faults, idle workers, departures, and the slowest failover
    Fleet,
    /// The first seven benchmarks; the others need a lot of memory or take minutes
    All,
}

/// Runs the command.
///
/// # Errors
///
/// If the cluster does not start or is not reached. A missed target is not an error, but a missed required target makes
/// the exit code 1.
pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    if args.netns {
        return on_networks(args, frame).await;
    }
    if tenure_platform::is_portable() {
        frame.output.note("CPU time, memory and disk writes are measured only on Linux; their figures are NaN");
    }
    tokio::select! {
        result = bench(&args, frame) => result,
        exit = interrupted() => Ok(exit),
    }
}

/// Runs a benchmark for `--netns`, with each node in its own network namespace. The benchmark runs on other threads,
/// and handles Ctrl-C itself, because it must remove its networks.
async fn on_networks(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    if !matches!(args.name, BenchmarkName::Failover | BenchmarkName::Secure) || frame.names_nodes() {
        return Err(Diagnostic::new(
            Code::Usage,
            "--netns works only with the benchmarks `failover` and `secure`, and not with --node",
        )
        .hint("run `tenure bench failover --netns`"));
    }
    let output = frame.output.clone();
    let mut interrupts = Interrupts::listen();
    let measure = move || match args.name {
        // The network has three nodes.
        BenchmarkName::Secure => netns::inside(3, &mut interrupts, async |network| {
            secure::measure(args.rounds, args.length, Some(network), &output).await
        }),
        _ => netns::measure(args.rounds, &mut interrupts, &output),
    };
    let measured = tokio::task::spawn_blocking(measure).await;
    // There are three nested results: a panic of the thread, an error of the benchmark, and an interruption, which
    // carries its exit code.
    match measured.map_err(|error| Diagnostic::new(Code::Internal, error.to_string()))?? {
        Ok(figures) => Ok(show(&figures, &frame.output)),
        Err(exit) => Ok(exit),
    }
}

async fn bench(args: &Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let wants = |name: BenchmarkName| args.name == name || args.name == BenchmarkName::All;
    let mut figures = Vec::new();
    if frame.names_nodes() && !matches!(args.name, BenchmarkName::Kv | BenchmarkName::Tasks) {
        return Err(Diagnostic::new(
            Code::Usage,
            "only `kv` and `tasks` can use --node; the other benchmarks start their own clusters",
        )
        .hint("leave out --node, or run `kv` or `tasks`"));
    }
    if wants(BenchmarkName::Kv) || wants(BenchmarkName::Tasks) {
        let rig =
            if frame.names_nodes() { Rig::find(&frame.cluster()?).await? } else { Rig::start(SLOTS_MANY).await? };
        if wants(BenchmarkName::Kv) {
            figures.extend(kv::measure(&rig, args.length).await?);
        }
        if wants(BenchmarkName::Tasks) {
            figures.extend(tasks::measure(&rig, args.length).await?);
        }
    }
    if wants(BenchmarkName::Failover) {
        let mut rig = Rig::start(SLOTS_FEW).await?;
        figures.extend(failover::measure(&mut rig, args.rounds, &frame.output).await?);
    }
    if wants(BenchmarkName::Node) {
        figures.extend(idle::measure(args.rounds, args.length, &frame.output).await?);
    }
    if wants(BenchmarkName::Primitives) {
        figures.extend(primitives::measure(args.rounds, args.length, &frame.output).await?);
    }
    if wants(BenchmarkName::Http) {
        figures.extend(http::measure(&Rig::start(SLOTS_FEW).await?, args.length).await?);
    }
    if wants(BenchmarkName::Commands) {
        figures.extend(commands::measure(args.length).await?);
    }
    if args.name == BenchmarkName::Actors {
        figures.extend(actors::measure(args.actors, args.rounds, args.length, &frame.output).await?);
    }
    if args.name == BenchmarkName::Secure {
        figures.extend(secure::measure(args.rounds, args.length, None, &frame.output).await?);
    }
    if args.name == BenchmarkName::Strangers {
        figures.extend(strangers::measure(args.rounds, args.length, &frame.output).await?);
    }
    if args.name == BenchmarkName::Zookeeper {
        figures.extend(zookeeper::measure(args.rounds, args.length, &frame.output).await?);
    }
    if args.name == BenchmarkName::Fleet {
        figures.extend(fleet::measure(&args.fleet, args.length, &frame.output).await?);
    }
    if args.name == BenchmarkName::Backlog {
        let mut rig = Rig::start(SLOTS_FEW).await?;
        figures.extend(backlog::measure(&mut rig, args.waiting, args.rounds, args.length, &frame.output).await?);
    }
    if args.name == BenchmarkName::Decisions {
        figures.extend(decisions::measure(args.waiting, args.length, &frame.output).await?);
    }
    Ok(show(&figures, &frame.output))
}

/// Prints the figures. Returns [`Exit::FAILED`] if a required target was missed.
fn show(figures: &[Figure], output: &Output) -> Exit {
    print(figures, output);
    if figures.iter().any(Figure::is_fault) { Exit::FAILED } else { Exit::OK }
}

fn print(figures: &[Figure], output: &Output) {
    if output.is_json() {
        let figures: Vec<Value> = figures.iter().map(Figure::to_json).collect();
        output.json(json!({ "figures": figures }));
        return;
    }
    if output.format() == Format::Name {
        figures.iter().for_each(|figure| output.line(&figure.name));
        return;
    }
    let rows: Vec<Vec<String>> = figures
        .iter()
        .map(|figure| {
            let verdict = match figure.pass().filter(|_| figure.is_required()) {
                Some(true) => output.paint(Paint::Good, &format!("{} pass", output.symbol("✓"))),
                Some(false) => output.paint(Paint::Bad, &format!("{} miss", output.symbol("✕"))),
                None => "-".to_owned(),
            };
            vec![figure.name.clone(), figure.shown(), figure.unit.to_owned(), figure.shown_target(), verdict]
        })
        .collect();
    output.table(&["NAME", "VALUE", "UNIT", "TARGET", "VERDICT"], &rows);
}

/// Slots per node: enough for all tasks in flight, so that the cluster is measured and not its slots.
const SLOTS_MANY: u32 = 128;

/// Slots per node: more than the CPUs of a small machine, because the tasks of a failover wait or do nothing.
const SLOTS_FEW: u32 = 8;
