//! Benchmark of commands that do nothing, six at a time.
//!
//! It measures Tenure's overhead for each command, by running `true` in three ways:
//!
//! | figure | what |
//! |---|---|
//! | `commands.map.per_s` | lines of `tenure map -- true`, on three nodes with two slots each |
//! | `commands.worker_exec.per_s` | tasks that `tenure worker exec --slots 6 -- true` runs |
//! | `commands.xargs.per_s` | lines of `xargs -P 6 -n 1 true`, which records nothing: the limit of this machine |

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_sdk::handler::exec::wrapped_by;
use tenure_state::TaskSpec;
use tokio::process::Command;

use super::figure::Figure;
use super::rig::{NODES, Rig};
use super::tasks;

/// Measures all figures. Each takes about `length`.
pub(super) async fn measure(length: Duration) -> Result<Vec<Figure>, Diagnostic> {
    let rig = Rig::start(SLOTS / NODES as u32).await?;
    let count = (length.as_secs_f64() * USUAL_RATE).clamp(SLOTS.into(), COUNT_MAX) as usize;
    let lines = rig.own()?.folder().join("lines");
    fs::write(&lines, "line\n".repeat(count)).map_err(failed)?;
    let (node, slots) = (rig.own()?.http(rig.master().await?).to_string(), SLOTS.to_string());

    let map = time_lines(tenure_command(&["map", "--node", &node, "--", "true"])?, &lines).await?;
    let worker = tenure_command(&["worker", "exec", KIND, "--node", &node, "--slots", &slots, "--", "true"])?;
    let worker_exec = time_worker(worker, &rig, count).await?;
    let mut xargs = Command::new("xargs");
    xargs.args(["-P", &slots, "-n", "1", "true"]);
    let xargs = time_lines(xargs, &lines).await?;

    let rate = |(name, took): (&str, Duration)| {
        Figure::new(format!("commands.{name}.per_s"), count as f64 / took.as_secs_f64(), "1/s")
    };
    Ok([("map", map), ("worker_exec", worker_exec), ("xargs", xargs)].map(rate).into())
}

/// Returns a `tenure` command with these arguments. It runs this same binary, and ends when this process ends.
fn tenure_command(arguments: &[&str]) -> Result<Command, Diagnostic> {
    let program = std::env::current_exe().map_err(failed)?;
    let mut command = Command::new(&program);
    command.args(wrapped_by(std::process::id())).arg(program).args(arguments);
    Ok(command)
}

/// Returns the time that a command takes for the lines of a file.
async fn time_lines(mut command: Command, lines: &Path) -> Result<Duration, Diagnostic> {
    let begin = Instant::now();
    let output = command.stdin(File::open(lines).map_err(failed)?).kill_on_drop(true).output().await.map_err(failed)?;
    if !output.status.success() {
        return Err(failed(io::Error::other(String::from_utf8_lossy(&output.stderr).trim_end())));
    }
    Ok(begin.elapsed())
}

/// Starts a worker, and returns the time that it takes for `count` tasks.
async fn time_worker(mut worker: Command, rig: &Rig, count: usize) -> Result<Duration, Diagnostic> {
    let mut worker = worker.stderr(Stdio::null()).kill_on_drop(true).spawn().map_err(failed)?;
    let measure = async {
        // After the first task, the worker is registered.
        tasks::batch(&rig.client, TaskSpec::new(KIND, ""), 1).await?;
        Ok(tasks::batch(&rig.client, TaskSpec::new(KIND, ""), count).await?.1)
    };
    tokio::select! {
        took = measure => took,
        status = worker.wait() => Err(failed(io::Error::other(format!("the worker has ended: {}", status.map_err(failed)?)))),
    }
}

fn failed(error: io::Error) -> Diagnostic {
    Diagnostic::new(Code::Internal, format!("the commands cannot be measured: {error}"))
}

const KIND: &str = "bench";

/// The number of commands that run at the same time.
const SLOTS: u32 = 6;

/// Commands per second on a small machine. It decides how many lines fill the time.
const USUAL_RATE: f64 = 700.0;

const COUNT_MAX: f64 = 100_000.0;
