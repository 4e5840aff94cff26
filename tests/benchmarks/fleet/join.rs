//! The part `join` of the benchmark of large clusters: the time, the connections and the CPU time that it costs to add
//! workers when they all start at the same time. The cluster begins with `NODES` voters.

use std::time::{Duration, Instant};

use tenure_api::client::Cluster;
use tenure_api::cluster::status::{self, Presence};
use tenure_api::diagnostic::Diagnostic;
use tenure_cli::shell::output::{Output, ms};
use tenure_lab::bench::figure::Figure;
use tenure_lab::bench::rig::NODES;
use tenure_lab::bench::usage::ProcessUsage;

use super::cluster::{ConditionWait, Fleet};

/// The start of one cluster. Connections and CPU time are for one worker.
pub(super) struct StartupFigures {
    size: usize,
    time: Duration,
    connections: f64,
    cpu_ms: f64,
}

/// Grows a cluster of voters to `size` nodes.
pub(super) async fn measure(fleet: &mut Fleet, size: usize, output: &Output) -> Result<StartupFigures, Diagnostic> {
    let workers = size - NODES;
    output.note(format!("fleet.join.{size}: starting {workers} workers"));
    let (begin, used, opened) = (Instant::now(), ProcessUsage::of_all(fleet.rig.own()?), opened_connections());
    fleet.grow(workers).await?;
    // Only a voter, the first worker and the last worker are checked, because a request to every node would cost more
    // than the joins.
    for index in [0, NODES, size - 1] {
        let (node, wait) = (fleet.http(index)?, ConditionWait::begin());
        while count_present(&node).await? < size {
            wait.pause("gossip has not found all nodes").await?;
        }
    }
    let time = begin.elapsed();
    let connections = (opened_connections() - opened) / workers as f64;
    let cpu_ms = ProcessUsage::of_all(fleet.rig.own()?).since(used).cpu_us / 1000.0 / workers as f64;
    output.note(format!(
        "fleet.join.{size}: {:.0} ms; {connections:.1} connections and {cpu_ms:.0} ms of CPU time per worker",
        ms(time)
    ));
    Ok(StartupFigures { size, time, connections, cpu_ms })
}

/// Returns the figures of joins that are ordered by size.
pub(super) fn figures(joins: &[StartupFigures]) -> Vec<Figure> {
    let mut figures = Vec::new();
    for join in joins {
        let name = format!("fleet.join.{}", join.size);
        figures.push(Figure::new(format!("{name}.time"), ms(join.time), "ms"));
        figures.push(Figure::new(format!("{name}.connections"), join.connections, "1/worker"));
        figures.push(Figure::new(format!("{name}.cpu"), join.cpu_ms, "ms/worker"));
    }
    if let [smallest, .., largest] = joins {
        figures.push(Figure::new("fleet.join.cpu.ratio", largest.cpu_ms / smallest.cpu_ms, ""));
    }
    figures
}

async fn count_present(node: &Cluster) -> Result<usize, Diagnostic> {
    let members = node.fetch(status::MEMBERS.at(())).await?.members;
    Ok(members.iter().filter(|member| matches!(member.state, Some(Presence::Alive | Presence::Suspect))).count())
}

fn opened_connections() -> f64 {
    tenure_platform::system().opened_connections().map_or(f64::NAN, |count| count as f64)
}
