//! The part `faults` of the fleet benchmark: a burst of tasks and three faults, one after the other in one cluster.
//!
//! After the burst, one long task is submitted for each worker. Then the master is killed, a third of the workers are
//! frozen, and a third of the remaining workers are killed. Each of these phases measures how long the cluster takes to
//! recover, and whether the fault has harmed healthy nodes or their tasks.
//!
//! A `Figure` is one measured value of the report. `Fleet` is the cluster under test, and `fleet.rig` has its processes
//! and a client. After each phase, `PhaseBaseline::count` returns the figures for the disturbances since the last one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::shell::output::{Output, ms};
use tenure_lab::bench::figure::Figure;
use tenure_lab::bench::tasks::batch;
use tenure_protocol::{NodeId, Profile, TaskId};
use tenure_state::{TaskSpec, TaskState};

use super::cluster::{ConditionWait, Fleet, SLOTS};
use super::phase_baseline::PhaseBaseline;

#[derive(Clone, Copy, PartialEq, Eq)]
enum FleetFault {
    MasterKilled,
    /// Every third worker is frozen.
    ThirdFrozen,
    /// Every third worker is killed.
    ThirdKilled,
}

/// Measures all phases in a cluster that has just assembled. `baseline` has watched it since before its workers
/// started.
pub(super) async fn measure(
    fleet: &mut Fleet,
    mut baseline: PhaseBaseline,
    output: &Output,
) -> Result<Vec<Figure>, Diagnostic> {
    let mut figures = Vec::from(baseline.count(fleet, "fleet.start", 0).await?);
    output.note(BURST);
    figures.extend(burst(fleet).await?);
    figures.extend(baseline.count(fleet, BURST, 0).await?);
    let mut tasks = Vec::new();
    for _ in fleet.workers() {
        tasks.push(fleet.rig.client.submit_raw(SLEEP, r#"{"ms":3600000}"#).await?.id());
    }
    for (name, fault) in FAULTS {
        output.note(name);
        figures.extend(measure_fault(fleet, &mut baseline, &tasks, name, fault).await?);
        let expected_elections = u64::from(fault == FleetFault::MasterKilled);
        figures.extend(baseline.count(fleet, name, expected_elections).await?);
    }
    Ok(figures)
}

/// Fills every slot several times with a short task.
async fn burst(fleet: &Fleet) -> Result<[Figure; 2], Diagnostic> {
    let count = fleet.workers().len() * SLOTS as usize * BURST_ROUNDS;
    let (_, time) = batch(&fleet.rig.client, TaskSpec::new(SLEEP, r#"{"ms":400}"#), count).await?;
    let attempts = fleet.rig.client.status().await?.attempts;
    Ok(phase_figures(BURST, time, attempts.saturating_sub(count as u64)))
}

/// Causes a fault while `tasks` run, and waits until its consequences have ended.
async fn measure_fault(
    fleet: &mut Fleet,
    baseline: &mut PhaseBaseline,
    tasks: &[TaskId],
    name: &str,
    fault: FleetFault,
) -> Result<[Figure; 2], Diagnostic> {
    until_assigned(fleet, tasks.len()).await?;
    let victims: Vec<usize> = match fault {
        FleetFault::MasterKilled => vec![fleet.rig.master().await?],
        FleetFault::ThirdFrozen | FleetFault::ThirdKilled => fleet.workers().into_iter().skip(2).step_by(3).collect(),
    };
    // From here on, the victims do not count as healthy nodes.
    fleet.exclude(&victims);
    let attempts_before = attempts_on_healthy_nodes(fleet, tasks).await?;

    let begin = Instant::now();
    let processes = fleet.rig.own_mut()?;
    match fault {
        FleetFault::ThirdFrozen => victims.iter().for_each(|index| processes.pause(*index)),
        FleetFault::MasterKilled | FleetFault::ThirdKilled => processes.kill_together(&victims),
    }
    // The cluster has recovered when it accepts a write, and all tasks are on healthy nodes again.
    fleet.rig.client.kv().put("bench/fleet", "after").await?;
    until_assigned(fleet, tasks.len()).await?;
    let time = begin.elapsed();

    // A node that the fault has cut off from the master loses its session only after this time.
    let longest_ttl = fleet.sessions().await?.values().map(|view| view.ttl).max().unwrap_or_default();
    tokio::time::sleep(longest_ttl + Profile::LAN.renewal).await;
    // Gossip takes as long to declare a healthy node dead as a failed one. Waiting for a failed node to be reported
    // also proves that the logs show deaths.
    let wait = ConditionWait::begin();
    while fault == FleetFault::ThirdFrozen && !baseline.is_any_reported(fleet, &victims)? {
        wait.pause("no log reports a frozen node (TENURE_LOG must allow warnings)").await?;
    }
    until_assigned(fleet, tasks.len()).await?;
    let mut needless = 0;
    for (task, before) in attempts_before {
        needless += u64::from(fleet.rig.client.task(task).view().await?.attempts.saturating_sub(before));
    }
    Ok(phase_figures(name, time, needless))
}

/// Waits until the healthy nodes hold `count` attempts.
async fn until_assigned(fleet: &Fleet, count: usize) -> Result<(), Diagnostic> {
    let wait = ConditionWait::begin();
    while fleet.sessions().await?.values().map(|view| view.assigned as usize).sum::<usize>() < count {
        let failed = fleet.rig.client.status().await?.failed;
        if failed > 0 {
            return Err(Diagnostic::new(Code::Fatal, format!("{failed} tasks have failed with their workers")));
        }
        wait.pause("some tasks have no healthy worker").await?;
    }
    Ok(())
}

/// Returns the number of attempts of each task that a healthy node runs.
async fn attempts_on_healthy_nodes(fleet: &Fleet, tasks: &[TaskId]) -> Result<BTreeMap<TaskId, u32>, Diagnostic> {
    let healthy: BTreeSet<NodeId> = fleet.sessions().await?.values().map(|view| view.node).collect();
    let mut attempts = BTreeMap::new();
    for &task in tasks {
        let view = fleet.rig.client.task(task).view().await?;
        if matches!(view.state, TaskState::Assigned { node, .. } if healthy.contains(&node)) {
            attempts.insert(task, view.attempts);
        }
    }
    Ok(attempts)
}

/// Returns the figures of a phase. A *needless run* is a repeated attempt of a task whose worker was healthy.
fn phase_figures(name: &str, time: Duration, needless_runs: u64) -> [Figure; 2] {
    [
        Figure::new(format!("{name}.time"), ms(time), "ms"),
        Figure::new(format!("{name}.needless_runs"), needless_runs as f64, ""),
    ]
}

const FAULTS: [(&str, FleetFault); 3] = [
    ("fleet.master_killed", FleetFault::MasterKilled),
    ("fleet.third_frozen", FleetFault::ThirdFrozen),
    ("fleet.third_killed", FleetFault::ThirdKilled),
];

const BURST: &str = "fleet.burst";

/// The number of tasks in the burst for each slot.
const BURST_ROUNDS: usize = 5;

const SLEEP: &str = "tenure.sleep";
