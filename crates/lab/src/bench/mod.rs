//! `tenure bench`: benchmarks with which users measure their hardware.
//!
//! They run on their own clusters of child processes, unless `--node` names a cluster. The benchmark is a
//! client like any other: a process outside the cluster, on the links that the library offers.
//!
//! A *figure* is one measured number. A *load* repeats one operation, and has five figures: `.per_s`, `.p50` and
//! `.p99`, and the cost of one operation for all nodes together: `.cpu` in microseconds of CPU time, and `.disk` in
//! bytes that were sent to the disk.
//!
//! Each benchmark is a module with a function `measure`, which returns figures. A `Rig` is the cluster under test, with
//! a client. The project's other benchmarks, in `tests/benchmarks`, use the public modules.
//!
//! # Invariants
//!
//! * The benchmarks measure only what a client can see. A failover is complete when a write is acknowledged or a task
//!   runs, not when a node says so.

pub mod failover;
pub mod figure;
mod http;
pub mod kv;
pub mod load;
pub mod rig;
pub mod tasks;
pub mod usage;

use std::time::Duration;

use rig::{Rig, SLOTS_FEW, SLOTS_MANY};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_cli::shell::exit::Exit;
use tenure_cli::shell::frame::CommandFrame;
use tenure_cli::shell::signals::interrupted;

/// Flags of `bench`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The benchmark to run
    #[arg(value_enum, default_value = "all")]
    name: BenchmarkName,
    /// Number of times to measure each fault
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Duration of each throughput measurement
    #[arg(long, default_value = "3s", value_parser = parse::duration, value_name = "TIME")]
    length: Duration,
}

/// The benchmarks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum BenchmarkName {
    /// Reads and writes of keys
    Kv,
    /// Tasks, from submission to result
    Tasks,
    /// Reads and writes of keys over HTTP
    Http,
    /// Time from the failure of a master or worker until the next write, or until a task runs
    Failover,
    /// All four benchmarks
    All,
}

/// Runs the command.
///
/// # Errors
///
/// If the cluster does not start or is not reached.
pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    if tenure_platform::is_portable() {
        frame.output.note("CPU time and disk writes are measured only on Linux; their figures are NaN");
    }
    tokio::select! {
        result = bench(&args, frame) => result,
        exit = interrupted() => Ok(exit),
    }
}

async fn bench(args: &Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let wants = |name: BenchmarkName| args.name == name || args.name == BenchmarkName::All;
    let start = async |slots: u32| Rig::start(rig::settings(slots)?, None).await;
    let mut figures = Vec::new();
    if frame.names_nodes() && !matches!(args.name, BenchmarkName::Kv | BenchmarkName::Tasks) {
        return Err(Diagnostic::new(
            Code::Usage,
            "only `kv` and `tasks` can use --node; the other benchmarks start their own clusters",
        )
        .hint("leave out --node, or run `kv` or `tasks`"));
    }
    if wants(BenchmarkName::Kv) || wants(BenchmarkName::Tasks) {
        let rig = if frame.names_nodes() { Rig::find(&frame.cluster()?).await? } else { start(SLOTS_MANY).await? };
        if wants(BenchmarkName::Kv) {
            figures.extend(kv::measure(&rig, args.length).await?);
        }
        if wants(BenchmarkName::Tasks) {
            figures.extend(tasks::measure(&rig, args.length).await?);
        }
    }
    if wants(BenchmarkName::Http) {
        figures.extend(http::measure(&start(SLOTS_FEW).await?, args.length).await?);
    }
    if wants(BenchmarkName::Failover) {
        figures.extend(failover::measure(&mut start(SLOTS_FEW).await?, args.rounds, &frame.output).await?);
    }
    figure::print(&figures, &frame.output);
    Ok(Exit::OK)
}
