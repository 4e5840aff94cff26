//! `tenure dev`: a cluster on this machine that runs until Ctrl-C.
//!
//! It is meant for trying things out. A node can be killed from another terminal, and is started again a moment
//! later. With `--chaos` or `--control`, it is also the test cluster for programs in any language.
//!
//! The user can name a program to test, as in `tenure dev --chaos -- ./app`. One instance of it, called a *copy*, then
//! runs beside each node. The `Testbed` owns the nodes and the copies, injects the faults, and prints them through its
//! event log, the *timeline*. Faults come from stdin with `--control`. With `--chaos`, they come from a random
//! *schedule* of faults, which is unrelated to the schedules of tasks.
//!
//! `run` has the whole life of the cluster, from the start of the nodes to the exit code. It spends most of that time
//! in `supervise`.
//!
//! # Invariants
//!
//! * A context file names this cluster as long as it runs, so that a second terminal needs no flags.
//! * Nothing is left behind: no process, and no directory unless `--data` names one or a tested program has failed.

mod chaos;
mod control;
mod program;
mod reports;

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use serde_json::json;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{Status, millis};
use tenure_cli::shell::context::Context;
use tenure_cli::shell::exit::Exit;
use tenure_cli::shell::frame::CommandFrame;
use tenure_cli::shell::output::{Format, Output};
use tenure_cli::shell::signals::Interrupts;
use tenure_harness::chaos::Target as _;
use tenure_harness::{Processes, Rules, Settings, Testbed};
use tenure_protocol::Profile;
use tenure_sdk::client::Client;
use tenure_sdk::remote::ClientSettings;

use self::chaos::{ChaosSettings, FaultName};
use self::program::ProgramArgs;
use crate::process_table::table;

/// Flags of `dev`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("faults").args(["chaos", "control"]))]
pub struct Args {
    /// Number of nodes, at most 50. An odd number of them, at most seven, become voters
    #[arg(short, default_value_t = 3, value_parser = nodes)]
    n: u8,
    /// Maximum number of tasks that each node runs concurrently
    #[arg(long, visible_alias = "concurrency", default_value_t = 4)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1024))]
    slots: u32,
    /// Timing profile, which sets the heartbeat interval and the timeouts
    #[arg(long, default_value = "lan", value_parser = ["dev", "lan", "wan"])]
    profile: String,
    /// Keep the nodes' data in this directory [default: a temporary directory that is removed on exit]
    #[arg(long, visible_alias = "data-dir", value_name = "DIR")]
    data: Option<PathBuf>,
    /// Name of the cluster
    #[arg(long, default_value = "dev")]
    cluster: String,
    /// Do not restart a node that exits or is killed
    #[arg(long)]
    no_restart: bool,
    /// Host the example actors `demo.counter` and `demo.account`, for experiments and benchmarks
    #[arg(long)]
    demo_actors: bool,
    /// Serve HTTP on fixed ports instead of arbitrary free ports. The first node uses this loopback address, and the
    /// others use the following ports [default: 127.0.0.1:7480]
    #[arg(long, num_args = 0..=1, default_missing_value = "127.0.0.1:7480", value_name = "ADDR")]
    http: Option<SocketAddr>,
    /// Serve ZooKeeper clients. The first node uses this address, and the others use the following ports [default:
    /// 127.0.0.1:2181]
    #[arg(long, num_args = 0..=1, default_missing_value = "127.0.0.1:2181", value_name = "ADDR")]
    zookeeper: Option<SocketAddr>,
    /// Inject random faults one at a time, and print each, to see how an application copes with them [default: all
    /// faults]
    #[arg(long, num_args = 0.., value_delimiter = ',', value_name = "FAULT,FAULT,…")]
    chaos: Option<Vec<FaultName>>,
    /// Seed for `--chaos`; the same seed repeats the same schedule of faults [default: random]
    #[arg(long, requires = "chaos")]
    seed: Option<u64>,
    /// End `--chaos` after this time of faults, but not before every fault has occurred. The exit code is 1 if a copy
    /// of the command has crashed, has exited without a fault, or has failed to shut down [default: run until Ctrl-C]
    #[arg(long, requires = "chaos", value_parser = tenure_api::parse::duration, value_name = "DURATION")]
    duration: Option<Duration>,
    /// Read faults from stdin, one per line, such as `kill n1` or `partition n1 | n2 n3`, and confirm each with a line
    /// of JSON
    ///
    /// With `-o jsonl`, the first line lists the `nodes` with their `http` addresses, and the `ports` of each
    /// `program`. The orders are `kill`, `shutdown`, `restart`, `pause` and `resume`, each with a node; `partition` and
    /// `heal`; `recover`, which ends all faults and waits until all nodes are ready; `chaos 30s 7 kill pause`, which
    /// runs a schedule with this duration, seed and optional faults, and prints an `event` for each step; and `end`,
    /// which shuts the copies of the command down and fails if one has failed. Each reply has `ok`, `warnings` and,
    /// after a failure, `error`. The cluster keeps running when stdin ends, so stop it with SIGINT.
    #[arg(long, conflicts_with = "chaos")]
    control: bool,
    #[command(flatten)]
    program: ProgramArgs,
}

/// Runs the command.
///
/// # Errors
///
/// If the cluster does not start, or if a tested program fails.
pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let output = &frame.output;

    // Turn the flags into the settings of the nodes.
    let mut settings = Settings::new(&args.cluster, args.n.into())?;
    settings.slots = args.slots;
    settings.has_one_gpu_node = true;
    settings.profile.clone_from(&args.profile);
    settings.folder.clone_from(&args.data);
    settings.allow_exec = true;
    settings.demo_actors = args.demo_actors;
    settings.zookeeper = args.zookeeper;
    settings.http = args.http;
    settings.has_partitions = args.chaos.is_some() || args.control;
    if let Some(first) = args.http {
        check_http(first, args.n)?;
    }

    // Start the nodes. The wait ends at a signal.
    let mut interrupts = Interrupts::listen();
    let begin = Instant::now();
    let timeout = frame.timeout.unwrap_or(START_TIMEOUT + NODE_TIMEOUT * u32::from(args.n));
    let started = tokio::select! {
        started = Processes::start(settings, timeout) => started,
        exit = interrupts.next() => return Ok(exit),
    };
    let processes = started?;

    // While this flag is set, the events of the timeline also go to stdout as JSON. Only `--control` sets it.
    let prints_json_events = Arc::default();
    let mut testbed = testbed(processes, &args, frame, &prints_json_events).await?;

    // Start the copies, announce the cluster, and keep it running. Meanwhile, print each change of master. The result
    // is `Exit::OK` if the schedule of faults has reached its `--duration`, and the exit code of the signal after a
    // signal.
    let run_cluster = async {
        tokio::select! {
            biased;
            started = args.program.start(&mut testbed) => started?,
            exit = interrupts.next() => return Ok(exit),
        }
        let context = save_context(&args.cluster, &testbed.processes, output);
        let status = status_with_master(&testbed.processes).await;
        let epoch = status.as_ref().map_or(0, |status| status.epoch);
        print_cluster(&mut testbed, status, begin.elapsed(), output).await;
        let nodes = Vec::from_iter((0..testbed.processes.len()).map(|index| testbed.processes.http(index)));
        tokio::select! {
            ended = supervise(&mut testbed, &args, &prints_json_events, output) => ended.map(|()| Exit::OK),
            never = reports::masters(&nodes, epoch, &context, output) => match never {},
            exit = interrupts.next() => Ok(exit),
        }
    };
    let result = run_cluster.await;

    // Begin the shutdown. Remove the context file, so that other terminals stop using this cluster.
    Context::remove_own();
    // `timeout` and a closed terminal send their signal twice. The duplicate must not cut the shutdown short.
    interrupts.skip_repeats().await;
    match result {
        Ok(Exit::OK) => output.note(format!("{} the schedule has ended without a failure", output.symbol("✓"))),
        Ok(_) => output.note("stopping; Ctrl-C again to stop immediately"),
        Err(_) => {}
    }

    // Stop the copies, and then the nodes. Ctrl-C is the normal end of a test without a duration, so a copy that fails
    // to shut down then fails the test. In all other cases, the exit code is already decided, and the copies get less
    // time.
    let copies_decide_result = matches!(result, Ok(Exit::INTERRUPTED)) && testbed.has_program();
    if !copies_decide_result {
        testbed.rules.timeout = STOP_TIMEOUT;
    }
    // This stays `None` if a second signal cuts the shutdown of the copies short.
    let mut copies_result = None;
    let stop = async {
        copies_result = Some(testbed.shut_down_copies().await);
        testbed.processes.terminate(STOP_TIMEOUT).await
    };
    tokio::select! {
        _ = stop => {}
        _ = interrupts.next() => {}
    }

    // Decide the exit code.
    let result = match (result, copies_result) {
        (_, Some(Err(failure))) if copies_decide_result => Err(failure),
        (_, None) if copies_decide_result => Ok(Exit::INTERRUPTED),
        // Ctrl-C is a success, except with `--duration`, where it has cut the test short.
        (Ok(Exit::INTERRUPTED), _) if args.duration.is_none() => Ok(Exit::OK),
        (result, _) => result,
    };
    if result.is_err() && testbed.has_program() {
        testbed.processes.keep_folder();
        output.note(format!("the logs stay in {}", testbed.processes.folder().display()));
    }
    result
}

/// Wraps the running nodes in a `Testbed`. It gets a client of the cluster only if faults will be injected.
async fn testbed(
    processes: Processes,
    args: &Args,
    frame: &CommandFrame,
    prints_json_events: &Arc<AtomicBool>,
) -> Result<Testbed, Diagnostic> {
    let profile = match args.profile.as_str() {
        "dev" => Profile::DEV,
        "wan" => Profile::WAN,
        _ => Profile::LAN,
    };
    let nodes = processes.links().iter().map(ToString::to_string).collect();
    let settings = ClientSettings { cluster: args.cluster.clone(), nodes, profile, insecure: false };
    let client = if args.chaos.is_some() || args.control { Some(Client::connect_with(settings).await) } else { None };
    let client = client.transpose().map_err(|error| Diagnostic::new(Code::Fatal, error.to_string()))?;
    let timeout = frame.timeout.unwrap_or(RECOVERY_TIMEOUT);
    let rules = Rules { profile, timeout, fails_on_panic: false, restarts_nodes: !args.no_restart };
    Ok(Testbed::new(processes, client, rules, reports::timeline(frame.output.clone(), prints_json_events.clone()))
        .await)
}

/// Writes the context file with the nodes' HTTP addresses, by which commands in other terminals find the cluster.
fn save_context(cluster: &str, processes: &Processes, output: &Output) -> Context {
    let context = Context::new(cluster, processes.https());
    if let Err(why) = context.save() {
        // The cluster runs, but other terminals do not find it without help.
        let nodes = context.nodes.join(",");
        output.note(format!("{}; in another terminal, first run: export TENURE_NODES={nodes}", why.message));
    }
    context
}

/// Keeps the cluster running, and injects the faults. Returns only after a schedule with a duration, or with an error.
async fn supervise(
    testbed: &mut Testbed,
    args: &Args,
    prints_json_events: &AtomicBool,
    output: &Output,
) -> Result<(), Diagnostic> {
    if let Some(faults) = args.chaos.clone() {
        let seed = args.seed.unwrap_or_else(|| rand::random::<u32>().into());
        output.note(format!("to repeat this schedule, add --seed {seed}"));
        ChaosSettings { duration: args.duration.unwrap_or(Duration::MAX), seed, faults }.run(testbed).await?;
        return testbed.shut_down_copies().await;
    }
    if args.control {
        control::run(testbed, prints_json_events, output).await;
    }
    testbed.wait(Duration::MAX).await
}

/// Parses the number of nodes.
fn nodes(text: &str) -> Result<u8, String> {
    let number = text.parse::<u8>().ok().filter(|number| (1..=NODES_MAX).contains(number));
    number.ok_or_else(|| format!("`tenure dev` starts 1 to {NODES_MAX} nodes"))
}

/// Checks that the nodes can serve HTTP at the ports from `first` on. If another cluster had these ports, its responses
/// would be mistaken for responses of the new nodes.
fn check_http(first: SocketAddr, nodes: u8) -> Result<(), Diagnostic> {
    if !first.ip().is_loopback() {
        let why = format!("{first} is not a loopback address, and this cluster runs the commands of any client");
        return Err(
            Diagnostic::new(Code::Usage, why).hint("use 127.0.0.1; to serve other machines, run `tenure node` instead")
        );
    }
    let Some(last) = first.port().checked_add(u16::from(nodes) - 1) else {
        let why = format!("{nodes} consecutive ports starting at {first} would go beyond port 65535");
        return Err(Diagnostic::new(Code::Usage, why).hint("choose a lower port"));
    };
    if first.port() == 0 {
        return Ok(());
    }
    for address in (first.port()..=last).map(|port| SocketAddr::new(first.ip(), port)) {
        TcpListener::bind(address).map_err(|error| {
            Diagnostic::new(Code::PortInUse, format!("cannot serve HTTP at {address}: {error}"))
                .hint("choose other ports with `tenure dev --http ADDR`; without that flag, the nodes pick free ports")
        })?;
    }
    Ok(())
}

async fn print_cluster(testbed: &mut Testbed, status: Option<Status>, took: Duration, output: &Output) {
    let processes = &testbed.processes;
    let zookeepers: Vec<String> = processes.zookeepers().iter().map(ToString::to_string).collect();
    if output.is_json() {
        let nodes: Vec<_> = (0..processes.len())
            .map(|index| {
                json!({
                    "label": processes.label(index),
                    "pid": processes.pid(index),
                    "link": processes.link(index).to_string(),
                    "http": processes.http(index).to_string(),
                    "zookeeper": zookeepers.get(index),
                    "log": processes.log(index).display().to_string(),
                    "program": testbed.has_program().then(|| json!({
                        "log": testbed.program_log(index).display().to_string(),
                        "ports": testbed.ports(index),
                    })),
                })
            })
            .collect();
        output.json(json!({
            "nodes": nodes,
            "master": status.as_ref().and_then(|status| status.master.as_ref()),
            "master_label": status.as_ref().and_then(|status| status.master_label.as_ref()),
            "epoch": status.as_ref().map(|status| status.epoch),
            "ready_ms": millis(took),
        }));
        return;
    }
    if output.format() == Format::Name {
        processes.https().iter().for_each(|http| output.line(http));
        return;
    }
    output.note(format!("open http://{}/ui in a browser", processes.http(0)));
    if !zookeepers.is_empty() {
        output.note(format!("ZooKeeper clients can connect to {}", zookeepers.join(",")));
    }
    let (head, rows) = table(&mut testbed.processes, output).await;
    output.table(&head, &rows);
    let processes = &testbed.processes;
    for index in (0..processes.len()).filter(|_| testbed.has_program()) {
        let ports = testbed.ports(index).into_iter().map(|(variable, address)| format!("; {variable} is {address}"));
        let (label, log) = (processes.label(index), testbed.program_log(index));
        output.note(format!("the program on {label} writes to {}{}", log.display(), String::from_iter(ports)));
    }
    if let Some(Status { master_label: Some(master), epoch, .. }) = status {
        output.note(format!("{} {master} is master, epoch {epoch}", output.symbol("★")));
    }
    output.note(format!("ready in {:.1} s; logs and data in {}", took.as_secs_f64(), processes.folder().display()));
    output.note(
        "in another terminal, try `tenure status`, `seq 9 | tenure map -- echo {}`, or `kill -9 PID` of a node; \
         Ctrl-C stops the cluster",
    );
}

/// Returns the status of a node that knows a working master, or `None` if no node knows one for some seconds.
async fn status_with_master(processes: &Processes) -> Option<Status> {
    for _ in 0..MASTER_CHECKS {
        for index in 0..processes.len() {
            let status = processes.status(index).await;
            if status.as_ref().is_some_and(|status| status.master_is_fresh) {
                return status;
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    None
}

/// Maximum number of nodes. Fifty idle ones take 1.5 GiB of memory and a third of a CPU. At the start, every node
/// connects to all others: with two CPUs, that takes 11 s for 50 nodes, and up to 30 s for 64.
const NODES_MAX: u8 = 50;

/// Time limit for the start of the cluster, long enough for a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Additional time for each node.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// Time limit for the recovery from a fault, and for the start and the shutdown of a tested program.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(1);

/// Time that the nodes have for a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval between two checks for the master.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Number of tries to find a master, in case it has stepped down just after the cluster was ready.
const MASTER_CHECKS: usize = 20;
