//! The project's own benchmarks. They measure the figures of `docs/reference/performance.md` that neither
//! `tenure bench` nor `tests/loads` has.
//!
//! ```sh
//! cargo bench --bench benchmarks -- --help
//! cargo bench --bench benchmarks -- fleet --parts join --sizes 10,50
//! ```
//!
//! Each benchmark is a module with a function `measure`, which returns figures. They share their figures, loads and
//! clusters with `tenure bench`.

mod actors;
mod backlog;
mod decisions;
mod fleet;
mod helper;
mod idle;
mod loss;
mod memory;
mod primitives;
mod rigs;
mod secure;
mod sharded;
mod zookeeper;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser as _;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_cli::shell::exit::Exit;
use tenure_cli::shell::output::{Color, Format, Output, flush_stderr};
use tenure_cli::shell::signals::Interrupts;
use tenure_harness::Network;
use tenure_lab::bench::figure::{self, Figure};
use tenure_lab::bench::rig::{NODES, SLOTS_FEW};

/// The allocator of `tenure`, because `decisions` runs the code of a node in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The benchmarks of the Tenure project. TENURE_BINARY may have the absolute path of another `tenure` for the nodes
#[derive(clap::Parser)]
#[command(name = "benchmarks")]
struct Args {
    #[command(subcommand)]
    benchmark: Benchmark,
    /// Number of times to measure each fault, each start of a cluster, and each side of a comparison
    #[arg(long, global = true, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Duration of each throughput measurement
    #[arg(long, global = true, default_value = "3s", value_parser = parse::duration, value_name = "TIME")]
    length: Duration,
    /// Output format
    #[arg(short = 'o', long = "output", global = true, value_enum, default_value = "table")]
    format: Format,
    /// Ignored; `cargo bench` appends it
    #[arg(long = "bench", global = true, hide = true)]
    _bench: bool,
}

#[derive(clap::Subcommand)]
enum Benchmark {
    /// CPU, memory and disk use of an idle node, and the time until a new cluster accepts a write
    Node,
    /// Transactions, watches, locks and sessions, and the time until a killed process loses its lock
    Primitives,
    /// Durable actors: calls compared with transactions, failovers, a rolling restart, and memory use
    Actors {
        /// Number of actors whose memory use is measured
        #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u32).range(1_000..=1_000_000))]
        actors: u32,
    },
    /// Sharded actors, compared with plain ractor_cluster and durable actors; the nodes are copies of this program
    Sharded {
        /// Measure the cost of subscribers instead
        #[arg(long)]
        subscribers: bool,
    },
    /// Submissions, memory, failovers and restarts while many tasks wait
    Backlog(WaitingArgs),
    /// Time that the master needs to assign a task while many others wait, excluding disk and network
    Decisions(WaitingArgs),
    /// Keys and tasks with and without encryption between nodes
    Secure {
        /// Run every node in its own network namespace; needs root, `ip` and `nft`
        #[arg(long)]
        netns: bool,
    },
    /// Writes while the network loses packets; needs root, `ip` and `nft`
    Loss,
    /// The ZooKeeper-compatible port, compared with ZooKeeper itself; needs `java`, and ZooKeeper from Debian or in
    /// CLASSPATH
    Zookeeper,
    /// Hundreds of nodes: the cost of joining, faults, idle workers, departures, and the slowest failover
    Fleet(fleet::FleetArgs),
    // The benchmarks start the remaining subcommands as helper processes.
    #[command(hide = true)]
    Holder {
        #[arg(value_parser = parse::duration)]
        ttl: Duration,
        links: Vec<SocketAddr>,
    },
    #[command(hide = true)]
    ShardedHost {
        index: usize,
        addresses: Vec<String>,
        #[arg(long)]
        subscribers: bool,
    },
    #[command(hide = true)]
    PlainHost { port: u16 },
}

#[derive(clap::Args)]
struct WaitingArgs {
    /// Number of waiting tasks
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(backlog::WAITING))]
    waiting: u32,
}

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    tenure_sdk::os::open_files::raise();
    let output = Output::new(args.format, Color::Auto, false, false);
    let exit = run(&args, &output).await.unwrap_or_else(|diagnostic| {
        output.error(&diagnostic);
        Exit::from(diagnostic.code)
    });
    flush_stderr();
    exit.into()
}

/// Runs a benchmark, inside a new network if it needs one.
async fn run(args: &Args, output: &Output) -> Result<Exit, Diagnostic> {
    // This comes first, so that the network is also removed after an early Ctrl-C.
    let mut interrupts = Interrupts::listen();
    if !matches!(args.benchmark, Benchmark::Loss | Benchmark::Secure { netns: true }) {
        return report(args, None, &mut interrupts, output).await;
    }
    let network = Arc::new(Network::new(NODES as u8)?);
    // All threads of this runtime are created inside the network.
    network.inside(|| {
        let runtime = tokio::runtime::Runtime::new().map_err(internal)?;
        runtime.block_on(report(args, Some(&network), &mut interrupts, output))
    })?
}

/// Measures and prints the figures, unless a signal comes first.
async fn report(
    args: &Args,
    network: Option<&Arc<Network>>,
    interrupts: &mut Interrupts,
    output: &Output,
) -> Result<Exit, Diagnostic> {
    let figures = tokio::select! {
        figures = Box::pin(measure(args, network, output)) => figures?,
        exit = interrupts.next() => return Ok(exit),
    };
    if !figures.is_empty() {
        figure::print(&figures, output);
    }
    Ok(Exit::OK)
}

/// Returns the figures of a benchmark. A helper process has none.
async fn measure(args: &Args, network: Option<&Arc<Network>>, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let (rounds, length) = (args.rounds, args.length);
    match &args.benchmark {
        Benchmark::Node => idle::measure(rounds, length, output).await,
        Benchmark::Primitives => primitives::measure(rounds, length, output).await,
        Benchmark::Actors { actors: count } => actors::measure(*count, rounds, length, output).await,
        Benchmark::Sharded { subscribers } => sharded::measure(*subscribers).await.map_err(internal),
        Benchmark::Backlog(WaitingArgs { waiting }) => {
            let mut rig = rigs::start(SLOTS_FEW).await?;
            backlog::measure(&mut rig, *waiting, rounds, length, output).await
        }
        Benchmark::Decisions(WaitingArgs { waiting }) => decisions::measure(*waiting, length, output).await,
        Benchmark::Secure { .. } => secure::measure(rounds, length, network, output).await,
        Benchmark::Loss => loss::measure(network.expect("`run` has created it"), output).await,
        Benchmark::Zookeeper => zookeeper::measure(rounds, length, output).await,
        Benchmark::Fleet(flags) => fleet::measure(flags, length, output).await,
        Benchmark::Holder { ttl, links } => primitives::holder::hold(*ttl, links, output).await.map(|()| Vec::new()),
        Benchmark::ShardedHost { index, addresses, subscribers } => {
            sharded::echo::host(*index, addresses, *subscribers).await.map(|()| Vec::new()).map_err(internal)
        }
        Benchmark::PlainHost { port } => sharded::echo::plain_host(*port).await.map(|()| Vec::new()).map_err(internal),
    }
}

fn internal(error: impl ToString) -> Diagnostic {
    Diagnostic::new(Code::Internal, error.to_string())
}
