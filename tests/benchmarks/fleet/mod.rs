//! Benchmark of large clusters: three voters and many worker nodes, with a secret and the profile `lan`.
//!
//! The nodes start, a burst of tasks runs, the master is killed, and then a third of the workers are frozen while
//! another third are killed. `docs/reference/performance.md` has the results.
//!
//! * The `.time` of a fault lasts until a write has been acknowledged and all tasks are on healthy nodes.
//! * A *false death* is a healthy node that lost its session, or that another node logged as dead.
//! * A *needless epoch* is any new epoch, except the one that replaces the killed master.
//! * A *needless run* is an additional attempt of a task whose worker stayed healthy.
//!
//! Measure on an idle Linux machine with `kernel.sched_autogroup_enabled`, or the workers may starve the voters. A
//! network namespace with only loopback (`unshare -rn`) excludes the traffic of other programs.
//!
//! # Invariants
//!
//! * No process starts before the sizes are checked against the machine.
//! * One cluster runs at a time, because the system counts connections and bytes for the whole machine.

mod capacity;
mod churn;
mod cluster;
mod faults;
mod join;
mod phase_baseline;
mod placement;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use clap::builder::RangedU64ValueParser;
use tenure_api::diagnostic::Diagnostic;
use tenure_cli::shell::output::{Output, ms};
use tenure_lab::bench::failover;
use tenure_lab::bench::figure::{Figure, median_and_max};
use tenure_lab::bench::rig::{NODES, Rig, SLOTS_FEW};
use tenure_protocol::sorting::CollectTree as _;

use self::capacity::MachineCapacity;
use self::cluster::Fleet;
use self::phase_baseline::PhaseBaseline;
use crate::rigs;

// Flags of `fleet`. A doc comment would become the description of the command.
#[derive(Debug, clap::Args)]
pub(super) struct FleetArgs {
    /// Parts to run, separated by commas [default: all]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PART")]
    parts: Vec<FleetPart>,
    /// Cluster sizes in nodes, separated by commas; `faults` uses the largest size, and `churn` the smallest
    #[arg(long, default_value = "10,100,250", value_delimiter = ',', value_name = "N")]
    #[arg(value_parser = between(7, 4096))]
    sizes: Vec<usize>,
    /// Number of idle external workers in the part `placement`
    #[arg(long, default_value_t = 3000, value_name = "N", value_parser = between(1, 3072))]
    idle_workers: usize,
    /// Number of nodes that join and leave in the part `churn`
    #[arg(long, default_value_t = 1150, value_name = "N", value_parser = between(1, 4000))]
    departures: usize,
    /// Number of masters that the part `failover` kills
    #[arg(long, default_value_t = 50, value_name = "N", value_parser = between(1, 1000))]
    kills: usize,
}

/// The parts of the benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum FleetPart {
    /// Connections and CPU time per worker when all workers start at the same time
    Join,
    /// Effects on healthy nodes of a mass start, a burst, a killed master, and frozen and killed workers
    Faults,
    /// The master's CPU time per task while many workers are idle
    Placement,
    /// Network traffic of an idle cluster after many workers have left
    Churn,
    /// The slowest and the median time to replace a killed master
    Failover,
}

impl FleetArgs {
    fn wants(&self, part: FleetPart) -> bool {
        let needs_linux = matches!(part, FleetPart::Placement | FleetPart::Churn);
        (self.parts.is_empty() || self.parts.contains(&part)) && !(needs_linux && tenure_platform::is_portable())
    }

    fn smallest(&self) -> usize {
        self.sizes.iter().copied().min().unwrap_or(NODES)
    }

    fn largest(&self) -> usize {
        self.sizes.iter().copied().max().unwrap_or(NODES)
    }

    /// Refuses sizes that this machine cannot hold.
    fn check(&self) -> Result<(), Diagnostic> {
        let capacity = MachineCapacity::of_this_machine();
        if self.wants(FleetPart::Join) || self.wants(FleetPart::Faults) {
            capacity.check(self.largest(), 0)?;
        }
        if self.wants(FleetPart::Churn) {
            capacity.check(self.smallest() + churn::BATCH_SIZE, self.departures)?;
        }
        Ok(())
    }
}

/// Measures the chosen parts.
pub(super) async fn measure(args: &FleetArgs, length: Duration, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    args.check()?;
    if tenure_platform::is_portable() {
        output.note("connections are counted only on Linux, and the parts `placement` and `churn` run only there");
    }
    let (_folder, secret) = rigs::new_secret()?;
    let mut figures = joins_and_faults(args, &secret, output).await?;
    if args.wants(FleetPart::Placement) {
        figures.extend(placement::measure(&secret, args.idle_workers, length, output).await?);
    }
    if args.wants(FleetPart::Churn) {
        figures.extend(churn::measure(&secret, args.smallest(), args.departures, length, output).await?);
    }
    if args.wants(FleetPart::Failover) {
        figures.extend(killed_masters(&secret, args.kills, output).await?);
    }
    Ok(figures)
}

/// Measures the parts `join` and `faults`, which share the largest cluster.
async fn joins_and_faults(args: &FleetArgs, secret: &Path, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let (mut joins, mut fault_figures) = (Vec::new(), Vec::new());
    for size in args.sizes.iter().copied().collect_tree::<BTreeSet<usize>>() {
        let has_faults = args.wants(FleetPart::Faults) && size == args.largest();
        if !has_faults && !args.wants(FleetPart::Join) {
            continue;
        }
        let mut fleet = Fleet::start(secret).await?;
        // Records the state before the workers join, and the deaths that are reported from then on, for `faults`.
        let baseline = PhaseBaseline::watch(&fleet).await?;
        joins.push(join::measure(&mut fleet, size, output).await?);
        if has_faults {
            fault_figures = faults::measure(&mut fleet, baseline, output).await?;
        }
    }
    let mut figures = if args.wants(FleetPart::Join) { join::figures(&joins) } else { Vec::new() };
    figures.extend(fault_figures);
    Ok(figures)
}

/// Measures the part `failover`, on three nodes.
async fn killed_masters(secret: &Path, kills: usize, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let mut rig = Rig::start(rigs::settings(SLOTS_FEW)?, Some(secret)).await?;
    let mut failover_times = Vec::new();
    for round in 1..=kills {
        // A `Rig` is the cluster under test. `mend` restarts the node that the previous round has killed.
        rig.mend().await?;
        let failover_time = failover::kill_master(&mut rig).await?;
        output.note(format!("fleet.failover {round}/{kills}: {:.0} ms", ms(failover_time)));
        failover_times.push(failover_time);
    }
    let [median, max] = median_and_max("fleet.failover", &failover_times);
    let ratio = Figure::new("fleet.failover.ratio", max.value / median.value, "");
    Ok(vec![median, max, ratio])
}

fn between(least: u64, most: u64) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::<usize>::new().range(least..=most)
}
