//! Benchmark of failovers: the time until the cluster works again, as its users see it.
//!
//! | figure | from | to |
//! |---|---|---|
//! | `master_killed` | `kill -9` to the master | the next write is acknowledged |
//! | `master_paused` | SIGSTOP to the master | the next write is acknowledged |
//! | `graceful` | SIGTERM to the master | the next write is acknowledged |
//! | `master_killed_task` | `kill -9` to the master | a task that was submitted after the kill runs |
//! | `worker_killed` | `kill -9` to the node that runs a task and is not master | the task's next attempt runs |
//! | `both_killed` | `kill -9` to the master, which runs a task as well | the task's next attempt runs |
//!
//! The command of a task appends the time to a file (the *ledger*), which shows that the attempt runs. All times are
//! from the wall clock of one machine.
//!
//! The `Rig` is the cluster under test, with a client. Its `own` gives access to the processes of the nodes, and `mend`
//! restarts the killed ones.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::shell::output::{Output, ms};
use tenure_protocol::TaskId;
use tenure_sdk::client::Client;
use tenure_sdk::handler::exec::{Exec, KIND};
use tenure_state::TaskState;

use super::figure::{Figure, median_and_max};
use super::rig::Rig;

/// Measures all cases, `rounds` times each.
pub(super) async fn measure(rig: &mut Rig, rounds: u32, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let mut figures = Vec::new();
    for (name, case) in CASES {
        let mut durations = Vec::new();
        for round in 1..=rounds {
            rig.mend().await?;
            let duration = match case {
                FailoverCase::MasterKilled => kill_master(rig).await?,
                FailoverCase::MasterPaused => time_to_next_write(rig, FailoverFault::Pause).await?,
                FailoverCase::Graceful => time_to_next_write(rig, FailoverFault::Terminate).await?,
                FailoverCase::MasterKilledTask => time_to_new_task(rig).await?,
                FailoverCase::WorkerKilled => time_to_next_attempt(rig, false).await?,
                FailoverCase::BothKilled => time_to_next_attempt(rig, true).await?,
            };
            output.note(format!("{name} {round}/{rounds}: {:.0} ms", ms(duration)));
            durations.push(duration);
        }
        figures.extend(median_and_max(name, &durations));
    }
    Ok(figures)
}

#[derive(Clone, Copy)]
enum FailoverCase {
    MasterKilled,
    MasterPaused,
    Graceful,
    MasterKilledTask,
    WorkerKilled,
    BothKilled,
}

#[derive(Clone, Copy)]
enum FailoverFault {
    Kill,
    Pause,
    Terminate,
}

const CASES: [(&str, FailoverCase); 6] = [
    ("failover.master_killed", FailoverCase::MasterKilled),
    ("failover.master_paused", FailoverCase::MasterPaused),
    ("failover.graceful", FailoverCase::Graceful),
    ("failover.worker_killed", FailoverCase::WorkerKilled),
    ("failover.both_killed", FailoverCase::BothKilled),
    ("failover.master_killed_task", FailoverCase::MasterKilledTask),
];

/// Ensures that the client has its session and has found the master. So only the failover is measured.
async fn warm_up(client: &Client) -> Result<(), Diagnostic> {
    for _ in 0..3 {
        client.kv().put(KEY, "before").await?;
    }
    Ok(())
}

/// Kills the master. Returns the time until the next write is acknowledged.
pub async fn kill_master(rig: &mut Rig) -> Result<Duration, Diagnostic> {
    time_to_next_write(rig, FailoverFault::Kill).await
}

async fn time_to_next_write(rig: &mut Rig, fault: FailoverFault) -> Result<Duration, Diagnostic> {
    warm_up(&rig.client).await?;
    let master = rig.master().await?;
    let client = rig.client.clone();
    let processes = rig.own_mut()?;
    let begin = Instant::now();
    match fault {
        FailoverFault::Kill => processes.kill(master),
        FailoverFault::Pause => processes.pause(master),
        FailoverFault::Terminate => processes.ask_to_end(master),
    }
    let written = client.kv().put(KEY, "after").await;
    let duration = begin.elapsed();
    // Unfreeze a paused master before an error can return.
    processes.resume(master);
    written?;
    if let FailoverFault::Terminate = fault {
        // The node is restarted only after it has exited on its own, because the whole shutdown belongs to this case.
        let begin = Instant::now();
        while rig.own_mut()?.is_alive(master) && begin.elapsed() < TIMEOUT {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(duration)
}

/// Kills the master and submits a task immediately. Returns the time until the task runs.
async fn time_to_new_task(rig: &mut Rig) -> Result<Duration, Diagnostic> {
    warm_up(&rig.client).await?;
    let master = rig.master().await?;
    let ledger = new_ledger(rig)?;
    let exec = Exec { command: ["sh", "-c", &script(&ledger)].map(String::from).into(), ..Exec::default() };
    let begin = since_epoch();
    rig.own_mut()?.kill(master);
    let task = rig.client.submit_raw(KIND, exec.payload()).retries(5).await?.id();
    let result = wait_until(|| !attempt_starts(&ledger).is_empty(), "the new task did not start").await;
    let first = attempt_starts(&ledger).first().copied().unwrap_or_default();
    rig.client.task(task).cancel("measured").await?;
    result?;
    Ok(first.saturating_sub(begin))
}

/// Kills the node that runs a task, and returns the time until the next attempt runs. `on_master` chooses whether that
/// node is the master.
async fn time_to_next_attempt(rig: &mut Rig, on_master: bool) -> Result<Duration, Diagnostic> {
    warm_up(&rig.client).await?;
    let master = rig.master().await?;
    let master_id = rig.node(master).await?;
    let ledger = new_ledger(rig)?;
    let (task, victim) = place_task(&rig.client, &master_id, on_master, &ledger).await?;
    wait_until(|| attempt_starts(&ledger).len() == 1, "the first attempt did not start").await?;
    let index = index_of(rig, &victim).await?;
    let begin = since_epoch();
    rig.own_mut()?.kill(index);
    let result = wait_until(|| attempt_starts(&ledger).len() >= 2, "the task did not start again").await;
    let again = attempt_starts(&ledger).get(1).copied().unwrap_or_default();
    rig.client.task(task).cancel("measured").await?;
    result?;
    Ok(again.saturating_sub(begin))
}

/// Starts the measured task on the master if `on_master` is true, and on another node otherwise. Returns the task and
/// its node. The benchmark does not choose the node directly: it submits filler tasks until one lands on a suitable
/// node, and then replaces that one. All fillers are cancelled at the end.
async fn place_task(
    client: &Client,
    master: &str,
    on_master: bool,
    ledger: &Path,
) -> Result<(TaskId, String), Diagnostic> {
    let script = script(ledger);
    let filler_command = Exec { command: ["sleep", "600"].map(String::from).into(), ..Exec::default() };
    // Tasks that take the slots where the measured task should not run.
    let mut fillers = Vec::new();
    let mut found = None;
    for _ in 0..PLACEMENTS_MAX {
        let filler = client.submit_raw(KIND, filler_command.payload()).retries(5).await?.id();
        let node = node_of(client, filler).await?;
        fillers.push(filler);
        if (node == master) == on_master {
            // The next task would go to another node, so this one is cancelled to free its slot.
            client.task(filler).cancel("makes room").await?;
            let exec = Exec { command: ["sh", "-c", &script].map(String::from).into(), ..Exec::default() };
            let task = client.submit_raw(KIND, exec.payload()).retries(5).await?.id();
            let node = node_of(client, task).await?;
            if (node == master) == on_master {
                found = Some((task, node));
                break;
            }
            client.task(task).cancel("runs elsewhere").await?;
            std::fs::remove_file(ledger).ok();
        }
    }
    for filler in fillers {
        // The task that was cancelled to free a slot has already ended.
        client.task(filler).cancel("not needed").await.ok();
    }
    found.ok_or_else(|| Diagnostic::new(Code::Internal, "no task was assigned to the intended node"))
}

/// Returns the node that runs a task.
async fn node_of(client: &Client, task: TaskId) -> Result<String, Diagnostic> {
    let begin = Instant::now();
    while begin.elapsed() < TIMEOUT {
        if let TaskState::Assigned { node, .. } = client.task(task).view().await?.state {
            return Ok(node.to_string());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Diagnostic::new(Code::Timeout, format!("{task} was not assigned within {} s", TIMEOUT.as_secs())))
}

/// Returns the index of the process that has this node id.
async fn index_of(rig: &Rig, node: &str) -> Result<usize, Diagnostic> {
    for index in 0..rig.own()?.len() {
        if rig.node(index).await? == node {
            return Ok(index);
        }
    }
    Err(Diagnostic::new(Code::Internal, format!("no process has the node id {node}")))
}

async fn wait_until(is_met: impl Fn() -> bool, failure: &str) -> Result<(), Diagnostic> {
    let begin = Instant::now();
    while !is_met() {
        if begin.elapsed() > TIMEOUT {
            return Err(Diagnostic::new(Code::Timeout, format!("{failure} within {} s", TIMEOUT.as_secs())));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns the path of a new file for one round.
fn new_ledger(rig: &Rig) -> Result<PathBuf, Diagnostic> {
    Ok(rig.own()?.folder().join(format!("ledger-{:016x}", rand::random::<u64>())))
}

/// Returns a script that writes its start time into the file `ledger`, and then runs for a long time.
fn script(ledger: &Path) -> String {
    format!("date +%s%N >> '{}'; exec sleep 600", ledger.display())
}

fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Returns the start times of the attempts, since the Unix epoch.
fn attempt_starts(ledger: &Path) -> Vec<Duration> {
    let text = std::fs::read_to_string(ledger).unwrap_or_default();
    // A line that is still being written has no line end.
    text.split_inclusive('\n')
        .filter_map(|line| line.strip_suffix('\n')?.parse().ok())
        .map(Duration::from_nanos)
        .collect()
}

const KEY: &str = "bench/failover";

/// The greatest number of filler tasks that `place_task` submits.
const PLACEMENTS_MAX: usize = 12;

const TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(2);
