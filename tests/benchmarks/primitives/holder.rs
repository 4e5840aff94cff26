//! A process that holds a session and a lock. The benchmark kills or freezes it.
//!
//! The benchmark measures how soon the cluster frees what a dead process has held. `measure` runs in the benchmark's
//! process, and starts this same binary with a hidden subcommand, which runs `hold`. The `Rig` is the cluster under
//! test with a client, and a `Figure` is one number in the report.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::shell::exit::Exit;
use tenure_cli::shell::frame::CommandFrame;
use tenure_cli::shell::output::{Output, ms};
use tenure_protocol::SessionId;
use tenure_protocol::profile::Profile;
use tenure_sdk::coordination::LockGuard;
use tenure_sdk::remote::ClientSettings;

use super::super::figure::{Figure, median_and_max};
use super::super::rig::{self, CLUSTER, Rig};
use super::TIMEOUT;

/// `tenure hold CLUSTER LINK,LINK… --lock NAME --ttl MS`: the process that is killed or frozen.
#[derive(Debug, clap::Args)]
pub struct HoldArgs {
    /// The cluster's name
    cluster: String,
    /// Link addresses of the cluster's nodes
    #[arg(value_delimiter = ',')]
    links: Vec<String>,
    /// The lock to hold
    #[arg(long)]
    lock: String,
    /// Time that the session lives without a renewal, in milliseconds
    #[arg(long)]
    ttl: u64,
    /// Allow links beyond this machine's loopback
    #[arg(long)]
    insecure: bool,
}

/// The hidden subcommand of the holder process.
pub const VERB: &str = "hold";

/// Runs the holder process: it opens a session, takes the lock under it, and holds both until its standard input
/// ends.
///
/// # Errors
///
/// If the session or the lock is refused.
pub(crate) async fn hold(args: HoldArgs, CommandFrame { output, .. }: &CommandFrame) -> Result<Exit, Diagnostic> {
    let HoldArgs { cluster, links: nodes, insecure, .. } = args;
    let settings = ClientSettings { cluster, nodes, profile: Profile::LAN, insecure };
    let client = rig::open(settings).await?;
    let session = client.session(Duration::from_millis(args.ttl)).label("holder").await?;
    let guard = client.lock(args.lock).session(&session).await?;
    output.line(session.id().0.to_string());
    let ended = tokio::task::spawn_blocking(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
    let _ = ended.await;
    drop(guard);
    Ok(Exit::OK)
}

/// Measures the time until the cluster releases the session or the lock of a process, `rounds` times for each case.
pub(super) async fn measure(rig: &Rig, rounds: u32, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let mut figures = Vec::new();
    for (name, case) in CASES {
        let mut spans = Vec::new();
        for round in 1..=rounds {
            let span = match case {
                HolderCase::Gone => time_until_session_ends(rig).await?,
                HolderCase::Killed => time_until_next_holder(rig, Signal::SIGKILL, HOUR).await?,
                HolderCase::Frozen => time_until_next_holder(rig, Signal::SIGSTOP, TTL).await?,
            };
            output.note(format!("{name} {round}/{rounds}: {:.1} ms", ms(span)));
            spans.push(span);
        }
        figures.extend(median_and_max(name, &spans));
    }
    Ok(figures)
}

#[derive(Clone, Copy)]
enum HolderCase {
    /// The process is killed, and the time until its session has ended is measured.
    Gone,
    /// The process is killed, and the time until the next client has the lock is measured.
    Killed,
    /// The same for a process that is frozen.
    Frozen,
}

const CASES: [(&str, HolderCase); 3] = [
    ("session.holder_killed", HolderCase::Gone),
    ("lock.handover.holder_killed", HolderCase::Killed),
    ("lock.handover.holder_frozen", HolderCase::Frozen),
];

/// A holder process. It is killed when this value is dropped, so it does not outlive a failed measurement.
struct HolderProcess(Child);

impl HolderProcess {
    /// Starts a holder process, and waits until it has the lock.
    async fn start(rig: &Rig, lock: &str, ttl: Duration) -> Result<(Self, SessionId), Diagnostic> {
        let links: Vec<String> = rig.own()?.links().iter().map(ToString::to_string).collect();
        let mut command = Command::new(std::env::current_exe().map_err(internal)?);
        command.args([VERB, CLUSTER, &links.join(",")]);
        command.args(["--lock", lock, "--ttl", &ttl.as_millis().to_string()]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        tokio::task::spawn_blocking(move || Self::spawn_and_read_session(command)).await.map_err(internal)?
    }

    fn spawn_and_read_session(mut command: Command) -> Result<(Self, SessionId), Diagnostic> {
        let mut running = Self(command.spawn().map_err(internal)?);
        let mut line = String::new();
        if let Some(stdout) = running.0.stdout.take() {
            BufReader::new(stdout).read_line(&mut line).map_err(internal)?;
        }
        let session = line.trim().parse().map_err(|_| internal("the process did not get the lock"))?;
        Ok((running, SessionId(session)))
    }

    fn signal(&self, signal: Signal) -> Result<(), Diagnostic> {
        let id = i32::try_from(self.0.id()).expect("process numbers are small");
        kill(Pid::from_raw(id), signal).map_err(internal)
    }
}

impl Drop for HolderProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn time_until_session_ends(rig: &Rig) -> Result<Duration, Diagnostic> {
    let (holder, session) = HolderProcess::start(rig, LOCK, HOUR).await?;
    tokio::time::sleep(SETTLED).await;
    // The list of sessions begins after a given id, so this asks for just the holder's session.
    let before = SessionId(session.0.saturating_sub(1));
    let begin = Instant::now();
    holder.signal(Signal::SIGKILL)?;
    while rig.client.sessions(before, 1).await?.iter().any(|view| view.id == session) {
        if begin.elapsed() > TIMEOUT {
            return Err(Diagnostic::new(Code::Deadline, "the session of a killed process did not end in time"));
        }
    }
    Ok(begin.elapsed())
}

async fn time_until_next_holder(rig: &Rig, signal: Signal, ttl: Duration) -> Result<Duration, Diagnostic> {
    let (holder, _) = HolderProcess::start(rig, LOCK, ttl).await?;
    let client = rig.client.clone();
    let next = tokio::spawn(async move { client.lock(LOCK).wait(TIMEOUT).await });
    tokio::time::sleep(SETTLED).await;
    let begin = Instant::now();
    holder.signal(signal)?;
    let guard: LockGuard = next.await.map_err(internal)??;
    let span = begin.elapsed();
    guard.release().await?;
    Ok(span)
}

fn internal(error: impl ToString) -> Diagnostic {
    Diagnostic::new(Code::Internal, error.to_string())
}

const LOCK: &str = "bench";

/// A time to live that does not run out during a measurement.
const HOUR: Duration = Duration::from_secs(3600);

/// The time to live for the session of a process that is frozen.
const TTL: Duration = Duration::from_secs(2);

/// Pause before the fault. After it, all nodes of this machine watch the process, and the next client waits in line.
/// So only the end of the session is measured.
const SETTLED: Duration = Duration::from_millis(700);
