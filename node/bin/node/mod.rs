//! `tenure node`: runs one node until it is told to stop. Its subcommands, called *verbs*, are mostly in
//! [`roster`](tenure_cli::cluster::roster).
//!
//! Without a verb, `run` calls `start`, which has the whole life of the process: it checks the flags, turns them into a
//! node with `builder`, waits for a reason to stop, and shuts the node down. Meanwhile, the `Notifier` reports the
//! node's state to a service manager such as systemd. `Sources` tells which settings the user has given.
//!
//! SIGHUP has two meanings. A node with a secret, a join token, an audit log or a service manager treats it as a
//! request to reload (`reload_on_hangup`), and stops only if its terminal was really closed. Any other node stops at
//! SIGHUP, unless it was started to ignore the signal, as with `nohup`.

pub(crate) mod audit_log;
mod conflicts;
pub(crate) mod full_disk;
pub(crate) mod init;
pub(crate) mod log;
pub(crate) mod memory;
pub(crate) mod notify;
pub(crate) mod traces;
mod zookeeper;

use std::path::PathBuf;
use std::time::Duration;

use tenure::cluster::node_access::name_of;
use tenure::{Node, SNAPSHOT_EVERY_MIN};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_cli::Start as _;
use tenure_cli::cluster::roster::{NodeVerb, Whom};
use tenure_cli::shell::exit::Exit;
use tenure_cli::shell::frame::CommandFrame;
use tenure_cli::shell::signals::{arrival, closed, hangup, has_terminal};
use tenure_cli::tasks::worker;
use tenure_protocol::effects::Role;
use tenure_protocol::replica::Compaction;
use tenure_protocol::{ClusterId, Profile};
use tokio::signal::unix::{Signal, SignalKind, signal};

use self::audit_log::AuditLog;
use self::notify::Notifier;
use self::traces::SpanExport;
use crate::sources::Sources;

/// A verb of `node`, or the flags of a node to run.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    verb: Option<Verb>,
    #[command(flatten)]
    start: StartArgs,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    #[command(flatten)]
    Roster(NodeVerb),
    /// Stop assigning tasks to a node, and wait for its running tasks to finish; the same as `tenure worker drain`
    Drain(Whom),
    /// Let a drained node receive tasks again
    Undrain(Whom),
    /// Create a new cluster from this node's data directory after a majority of the voters is permanently lost
    Recover(crate::data::recover::Args),
}

/// Flags of a node to run.
///
/// Each flag is also a key of the configuration file (see [`config`](crate::config)). A flag whose value is a secret
/// must have `hide_env_values`. Then no output contains the value.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct StartArgs {
    /// Configuration file in TOML format. Its keys are the names of the flags, without the leading dashes. Flags and
    /// environment variables override the file
    #[arg(long, env = "TENURE_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Name of the cluster; must be the same on every node
    #[arg(long, env = "TENURE_CLUSTER", default_value = "tenure")]
    cluster: String,
    /// Directory in which this node stores its data
    #[arg(long, visible_alias = "data-dir", env = "TENURE_DATA", default_value = "tenure-data", value_name = "DIR")]
    pub(crate) data: PathBuf,
    /// Store nothing on disk, so that the node has a new identity after each restart; cannot be combined with --data
    #[arg(long, env = "TENURE_EPHEMERAL")]
    pub(crate) ephemeral: bool,
    /// Address on which this node listens for other nodes, over both TCP and UDP
    #[arg(long, env = "TENURE_LISTEN", default_value = "127.0.0.1:7400", value_name = "ADDR")]
    pub(crate) listen: String,
    /// Address that other nodes use to reach this node, for example if it runs in a container or behind NAT [default:
    /// the value of --listen]
    #[arg(long, env = "TENURE_ADVERTISE", value_name = "ADDR")]
    pub(crate) advertise: Option<String>,
    /// Address on which this node serves the HTTP API and the web UI. If other machines can reach the address, the node
    /// uses HTTPS and clients need a token
    #[arg(long, env = "TENURE_HTTP", default_value = tenure_api::client::DEFAULT_NODE, value_name = "ADDR")]
    pub(crate) http: String,
    /// HTTP address that other nodes report for this node [default: the value of --http]
    #[arg(long, env = "TENURE_ADVERTISE_HTTP", value_name = "ADDR")]
    advertise_http: Option<String>,
    /// Addresses of the cluster's initial nodes; use the same list on every node. Without this flag, the node forms a
    /// single-node cluster
    #[arg(long, env = "TENURE_JOIN", value_delimiter = ',', value_name = "ADDR,ADDR,…")]
    pub(crate) join: Vec<String>,
    /// Number of nodes in --join that become voters; used only when the cluster is created [default: all, up to 7]
    #[arg(long, env = "TENURE_VOTERS", value_parser = clap::value_parser!(u8).range(1..=7))]
    voters: Option<u8>,
    /// Never make this node a voter, for example on a spot instance. If it is already a voter, it stops voting as soon
    /// as another node can replace it
    #[arg(long, env = "TENURE_NEVER_VOTE")]
    never_vote: bool,
    /// Name of the label that holds this node's zone; the cluster spreads its voters across zones
    #[arg(long, env = "TENURE_ZONE_LABEL", default_value = "zone", value_name = "KEY")]
    zone_label: String,
    /// Label for this node, which tasks can require; `name=NAME` sets the node's display name
    #[arg(long, env = "TENURE_LABEL", value_delimiter = ',', value_parser = parse::label, value_name = "KEY=VALUE")]
    label: Vec<(String, String)>,
    /// Maximum number of tasks that this node runs concurrently [default: one per CPU]
    #[arg(long, visible_alias = "concurrency", env = "TENURE_SLOTS")]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=4096))]
    slots: Option<u32>,
    /// Number of CPUs offered to tasks that request CPUs [default: all CPUs of the machine or container]
    #[arg(long, env = "TENURE_CPUS", value_name = "COUNT")]
    cpus: Option<u64>,
    /// Memory offered to tasks that request memory [default: the memory of the machine or container, minus a reserve
    /// for the node]
    #[arg(long, env = "TENURE_MEMORY", value_parser = parse::memory, value_name = "SIZE")]
    memory: Option<u64>,
    /// Number of GPUs offered to tasks that request GPUs; 0 offers none [default: all]
    #[arg(long, env = "TENURE_GPUS", value_name = "COUNT")]
    gpus: Option<u64>,
    /// Ids of the offered GPUs [default: the ids in CUDA_VISIBLE_DEVICES, or else 0, 1, 2 and so on]
    #[arg(long, env = "TENURE_GPU_IDS", value_delimiter = ',', value_name = "ID,ID,…")]
    gpu_ids: Vec<String>,
    /// Amount of a custom resource that this node offers, such as `licence=2`
    #[arg(long, env = "TENURE_RESOURCE", value_delimiter = ',', value_parser = parse::resource, value_name = "NAME=N")]
    resource: Vec<(String, u64)>,
    /// Timing profile, which sets the heartbeat interval and the timeouts; must be the same on every node
    #[arg(long, env = "TENURE_PROFILE", value_enum, default_value = "lan")]
    pub(crate) profile: ProfileName,
    /// Let this node run commands (tasks of type `exec`). Any client that needs no token, or whose token has the role
    /// `operator`, can then run any command on this machine
    #[arg(long, env = "TENURE_ALLOW_EXEC")]
    allow_exec: bool,
    /// Host the example actors `demo.counter` and `demo.account`, for experiments and benchmarks
    #[arg(long, env = "TENURE_DEMO_ACTORS")]
    demo_actors: bool,
    /// File with the cluster secret, which encrypts all traffic between nodes. Create it with `tenure secret new`.
    /// SIGHUP reloads the file
    #[arg(long, env = "TENURE_SECRET_FILE", value_name = "FILE")]
    pub(crate) secret: Option<PathBuf>,
    /// Certificate for this node from your own CA, in place of the certificate derived from --secret. Gossip is still
    /// encrypted with --secret
    #[arg(long, env = "TENURE_TLS_CERT", value_name = "FILE")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Private key for --tls-cert
    #[arg(long, env = "TENURE_TLS_KEY", value_name = "FILE")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Certificate of the CA that issued --tls-cert. The node accepts every certificate from this CA, so use the CA for
    /// this cluster only
    #[arg(long, env = "TENURE_TLS_CA", value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// Additional host names for the certificate that this node issues to itself, such as the name of a load balancer
    #[arg(long, env = "TENURE_TLS_NAME", value_delimiter = ',', value_name = "NAME,NAME,…")]
    tls_name: Vec<String>,
    /// File with a join token from `tenure join-token new`, or `-` for stdin. The node joins as a worker without the
    /// cluster secret, and needs the token only for its first start
    #[arg(long, env = "TENURE_JOIN_TOKEN_FILE", value_name = "FILE")]
    join_token: Option<PathBuf>,
    /// File to which audit records are written, in addition to the normal log. They record who joined, left or was
    /// refused, and who changed voters, tokens or secrets. SIGHUP reopens the file
    #[arg(long, env = "TENURE_AUDIT_LOG", value_name = "FILE")]
    audit_log: Option<PathBuf>,
    /// Give everyone who reaches the node full access, without encryption. With --secret, the links between nodes stay
    /// protected
    #[arg(long, env = "TENURE_INSECURE")]
    insecure: bool,
    /// Time for which a voter may be unreachable before another node replaces it
    #[arg(long, env = "TENURE_REPLACE_AFTER", value_parser = parse::duration, default_value = "5m", value_name = "TIME")]
    replace_after: Duration,
    /// Number of log entries after which the node writes a snapshot and deletes older entries
    #[arg(
        long,
        env = "TENURE_SNAPSHOT_EVERY",
        value_parser = clap::value_parser!(u64).range(SNAPSHOT_EVERY_MIN..),
        default_value_t = Compaction::default().entries,
        value_name = "ENTRIES"
    )]
    snapshot_every: u64,
    /// Maximum output that this node keeps per task attempt for `tenure task logs`; the oldest output is removed first
    #[arg(long, env = "TENURE_TASK_LOG", value_parser = parse::size, default_value = "64MiB", value_name = "SIZE")]
    task_log: u64,
    /// Maximum output that this node keeps for all tasks together
    #[arg(long, env = "TENURE_ALL_TASK_LOGS", value_parser = parse::size, default_value = "1GiB", value_name = "SIZE")]
    all_task_logs: u64,
    /// Retention period of finished tasks in this node's history; 0 turns the history off
    #[arg(long, env = "TENURE_HISTORY", value_parser = parse::duration, default_value = "30d", value_name = "TIME")]
    history: Duration,
    /// Maximum size of the history of finished tasks. Values below 128KiB are rounded up, and 0 turns the history off
    #[arg(long, env = "TENURE_HISTORY_SIZE", value_parser = parse::size, default_value = "1GiB", value_name = "SIZE")]
    history_size: u64,
    /// Time for which the result and the steps of a finished task stay readable, unless the task has its own --keep.
    /// It must not exceed --history, and 0 deletes them after the default --keep of one hour. --history-size also
    /// limits these results. The defaults never lower the cluster's present limits
    #[arg(long, env = "TENURE_RESULT_RETENTION", value_parser = parse::duration, default_value = "7d", value_name = "TIME")]
    result_retention: Duration,
    /// Shared directory or `s3://BUCKET/PREFIX` in which command outputs of any size are stored, so that they survive
    /// the loss of nodes; must be the same on every voter
    #[arg(long, env = "TENURE_STORE", value_name = "LOCATION")]
    store: Option<PathBuf>,
    /// File with the settings for the S3 bucket in --store, as `name = value` lines: `access_key_id`,
    /// `secret_access_key`, `region`, `endpoint`
    #[arg(long, env = "TENURE_STORE_CONFIG", value_name = "FILE")]
    store_config: Option<PathBuf>,
    /// Time for which a node that is shutting down waits for its running tasks to finish, and for outputs that only it
    /// holds to be copied
    #[arg(long, env = "TENURE_DRAIN", value_parser = parse::duration, default_value = "30s", value_name = "TIME")]
    drain: Duration,
    /// Format of log lines
    #[arg(long, env = "TENURE_LOG_FORMAT", value_enum, default_value = "pretty")]
    log_format: crate::node::log::LogFormat,
    /// Require a token from the node's user and root too, except on the Unix socket
    #[arg(long, env = "TENURE_REQUIRE_TOKEN")]
    require_token: bool,
    /// Serve HTTPS even if the address is only reachable from this machine
    #[arg(long, env = "TENURE_HTTPS")]
    https: bool,
    /// Path of a Unix socket on which root and the node's user need no token [default: `http.sock` in the data
    /// directory, if HTTPS or tokens are in use]
    #[arg(long, env = "TENURE_HTTP_SOCKET", value_name = "PATH")]
    http_socket: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) port: zookeeper::Args,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum ProfileName {
    /// For experiments on one machine
    Dev,
    /// For one data centre
    Lan,
    /// For several data centres
    Wan,
}

impl ProfileName {
    pub(crate) fn timers(self) -> Profile {
        match self {
            Self::Dev => Profile::DEV,
            Self::Lan => Profile::LAN,
            Self::Wan => Profile::WAN,
        }
    }
}

impl StartArgs {
    /// Returns the error with which a node would refuse these settings, or else its warnings. Changes nothing.
    pub(crate) fn rehearse(self, sources: &Sources) -> Result<Vec<Diagnostic>, Diagnostic> {
        crate::node::log::filter("info")?;
        let mut warnings = self.check(sources)?;
        self.audit_log.as_deref().map_or(Ok(()), AuditLog::rehearse)?;
        warnings.extend(self.missing_store());
        let builder = builder(self, sources);
        warnings.extend(builder.warnings());
        builder.rehearse()?;
        Ok(warnings)
    }

    /// Returns a warning if the store should be a directory, and that directory does not exist.
    fn missing_store(&self) -> Option<Diagnostic> {
        let place = self.store.as_ref().filter(|place| !place.to_string_lossy().contains("://"))?;
        let folder = tenure_api::paths::expand_home(place).ok().filter(|folder| !folder.is_dir())?;
        let why = format!("there is no directory {} for the store", folder.display());
        Some(
            Diagnostic::new(Code::Config, why).hint("check --store and the mount; a node never creates this directory"),
        )
    }
}

pub(crate) async fn run(args: Args, sources: &Sources, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match args.verb {
        Some(Verb::Roster(verb)) => verb.start(frame).await,
        Some(Verb::Drain(whom)) => worker::Verb::Drain(whom).start(frame).await,
        Some(Verb::Undrain(whom)) => worker::Verb::Undrain(whom).start(frame).await,
        Some(Verb::Recover(args)) => crate::data::recover::run(args, frame),
        None => {
            log::start(args.start.log_format, &frame.output)?;
            let exit = start(args.start, sources, frame).await.unwrap_or_else(|error| {
                let exit = Exit::from(error.code);
                log::print_error(&frame.output, error);
                exit
            });
            log::flush();
            Ok(exit)
        }
    }
}

/// Starts the node, and runs it until a signal arrives, an operator removes it, or it has a fatal error. In the first
/// two cases, it then shuts down gracefully, unless another signal cuts that short.
async fn start(args: StartArgs, sources: &Sources, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    if let Some(file) = &args.config {
        tracing::info!(file = %file.display(), "read the configuration file; `tenure config show` lists all settings");
    }
    for Diagnostic { message, hint, .. } in args.check(sources)? {
        tracing::warn!(remedy = hint, "{message}");
    }
    tenure::http::monitoring::metrics::install();
    // Create the metric with the value 0, so that an alert on its increase also notices the first dropped line.
    metrics::counter!(log::DROPPED).increment(0);
    let audit_log = args.audit_log.clone().map(AuditLog::start).transpose()?;
    let (drain, has_secret, data) = (args.drain, args.secret.is_some(), args.data.clone());
    // A node that has joined with a token, in this start or an earlier one, has keys in memory, too.
    let has_joined_with_token =
        args.join_token.is_some() || (!args.ephemeral && tenure::cluster::joining::is_worker(&args.data));
    if has_secret || has_joined_with_token || args.store_config.is_some() {
        forbid_core_files();
    }

    let notifier = Notifier::from_env();
    // A service manager sends SIGHUP to all of its nodes, also to those that have nothing to read again.
    let reloads_on_hangup = has_secret || has_joined_with_token || audit_log.is_some() || notifier.has_receiver();
    // From here on, a signal no longer ends the process automatically.
    let mut signals = ShutdownSignals::new(reloads_on_hangup)?;
    // This second listener for SIGHUP is for reloading. It is created before the node starts, so that a signal that
    // arrives meanwhile is handled afterwards.
    let mut hangups = if reloads_on_hangup { signal(SignalKind::hangup()).ok() } else { None };

    // Start the node. `notifier.loading` only reports to the service manager meanwhile.
    // The exported trace spans carry the node's name, which is its label `name`.
    let traces = SpanExport::start(args.label.iter().find(|(key, _)| key == "name").map(|(_, name)| name.clone()))?;
    let starting = traces.enable_on(builder(args, sources)).start();
    let node = tokio::select! {
        node = starting => node.map_err(|error| error.diagnostic().clone())?,
        exit = signals.next() => return Ok(exit),
        () = notifier.loading() => unreachable!("it never ends"),
    };
    let http = node.http_address().map(|address| address.to_string()).unwrap_or_default();
    let zookeeper = node.zookeeper_address().map(tracing::field::display);
    tracing::info!(node = %node.id(), run = node.incarnation().0, listen = %node.address(), http, zookeeper, "started as {}", node.name());

    // Run until there is a reason to stop.
    let fatal = async {
        let why = node.fatal().await;
        // If the only voter has a full disk, it keeps serving reads instead of exiting.
        if full_disk::leaves_reads(&node).await {
            full_disk::serve_reads(&node, &data, &why).await;
        }
        why
    };
    let stop_reason = tokio::select! {
        why = fatal => Err(why),
        exit = signals.next() => Ok(exit),
        () = node.removed() => {
            tracing::warn!(
                "an operator removed this node from the cluster, so it stops; `tenure node demote` readmits a node, \
                 and a new join token readmits a worker"
            );
            Ok(Exit::OK)
        }
        // These two run in the background: the reports to the service manager, and the reloads.
        () = notifier.started(report_ready(&node), async || describe(&node).await) => unreachable!("it never ends"),
        () = reload_on_hangup(&node, &mut hangups, has_secret, audit_log.as_ref()) => unreachable!("it never ends"),
    };
    let exit = match stop_reason {
        Ok(_) => Exit::OK,
        Err(why) => {
            // After a fatal error, the node's durable data cannot be trusted. So it skips the graceful shutdown, and
            // sends nothing to other nodes.
            let status = node.status().await;
            // If the node has no cluster and its consensus has not halted, the likely cause is a wrong setting.
            let never_joined =
                status.is_some_and(|status| status.cluster == ClusterId::NONE && status.role != Role::Halted);
            log::print_error(&frame.output, fatal_error(&why, never_joined));
            return Ok(Exit::FAILED);
        }
    };

    // Shut down gracefully.
    notifier.stopping(drain);
    tracing::info!(
        drain_s = drain.as_secs_f64(),
        "stopping: accepts no new tasks and waits for running ones; send the signal again to stop immediately"
    );
    tokio::select! {
        () = node.shutdown(drain) => tracing::info!("stopped"),
        exit = signals.next() => return Ok(exit),
    }
    traces.end();
    Ok(exit)
}

/// Returns the error for a node that has stopped because of a fatal error.
fn fatal_error(why: &str, never_joined: bool) -> Diagnostic {
    if never_joined {
        return Diagnostic::new(Code::WrongCluster, format!("the node stopped before it joined a cluster: {why}"))
            .hint("--cluster, --join and --voters must be the same on every node");
    }
    Diagnostic::new(Code::Fatal, format!("the node stopped because of an error: {why}")).hint(
        "keep its data directory, which may have writes that other nodes lack; `tenure status` on another node \
         shows the state of the cluster",
    )
}

/// Waits until the node is ready, and logs that.
async fn report_ready(node: &Node) {
    // `seated` waits until the node has its final role and the cluster's data.
    node.seated().await;
    if let Some(status) = node.status().await {
        let master = status.leader.map(|master| {
            let members = node.members().snapshot();
            name_of(&members, master)
        });
        tracing::info!(
            epoch = status.epoch.0,
            master = master.unwrap_or_default(),
            voters = status.voters.len(),
            "ready"
        );
    }
}

/// Keeps the memory of this process, which contains keys, out of core files, and on Linux out of debuggers.
fn forbid_core_files() {
    if let Err(error) = tenure_platform::system().forbid_core_files() {
        tracing::warn!(%error, "a crash of this process may write its secret into a core file");
    }
}

/// Opens the audit log and reads the secret again at each SIGHUP.
async fn reload_on_hangup(node: &Node, hangups: &mut Option<Signal>, has_secret: bool, audit_log: Option<&AuditLog>) {
    loop {
        arrival(hangups).await;
        if let Some(audit_log) = audit_log {
            audit_log.reopen();
        }
        if !has_secret {
            continue;
        }
        match node.reload_secret() {
            Ok(()) => tracing::info!("the secret was read again; `tenure status` shows which nodes know it"),
            Err(error) => {
                let remedy = error.hint.unwrap_or_default();
                tracing::error!(remedy, "the old secret and certificates stay in use: {}", error.message);
            }
        }
    }
}

/// Describes the node in one line, for the service manager. Returns `None` if the node's actors do not respond.
async fn describe(node: &Node) -> Option<String> {
    let status = node.status().await?;
    Some(match status.leader.filter(|_| status.master_fresh) {
        Some(master) => {
            let name = name_of(&node.members().snapshot(), master);
            format!("the master is {name}, in epoch {}", status.epoch.0)
        }
        None => "waiting for a master; `tenure status` gives the reason".to_owned(),
    })
}

fn builder(args: StartArgs, sources: &Sources) -> tenure::Builder {
    let mut builder = Node::builder(args.cluster)
        .listen(args.listen)
        .http(args.http)
        .join(args.join)
        .replace_after(args.replace_after)
        .zone_label(args.zone_label)
        .snapshot_every(args.snapshot_every)
        .task_logs(args.task_log, args.all_task_logs)
        .profile(args.profile.timers());
    // The defaults of these three are not passed on, because an explicit value can delete results.
    let history = sources.has("history").then_some(args.history);
    builder = builder.task_history_if_set(history, sources.has("history-size").then_some(args.history_size));
    if sources.has("result-retention") {
        builder = builder.result_retention(args.result_retention);
    }
    builder = if args.ephemeral { builder.ephemeral() } else { builder.data_dir(args.data) };
    for (key, value) in args.label {
        builder = builder.label(key, value);
    }

    // Its addresses and its role in the cluster.
    if let Some(address) = args.advertise {
        builder = builder.advertise(address);
    }
    if let Some(address) = args.advertise_http {
        builder = builder.advertise_http(address);
    }
    if let Some(voters) = args.voters {
        builder = builder.voters(voters);
    }
    if args.never_vote {
        builder = builder.never_vote();
    }

    // What the node offers to tasks and actors.
    if let Some(slots) = args.slots {
        builder = builder.slots(slots);
    }
    for (name, amount) in args.resource {
        builder = builder.resource(name, amount);
    }
    // Folding over an `Option` calls the method only if the flag was given.
    builder = args.cpus.into_iter().fold(builder, tenure::Builder::cpus);
    builder = args.memory.into_iter().fold(builder, tenure::Builder::memory);
    builder = args.gpus.into_iter().fold(builder, tenure::Builder::gpus);
    if !args.gpu_ids.is_empty() {
        builder = builder.gpu_ids(args.gpu_ids.into_iter().filter(|id| !id.is_empty()));
    }
    // With `_wrapped`, commands run through a subcommand of this binary, which ends them if the node dies.
    if args.allow_exec {
        builder = builder.allow_exec_wrapped();
    }
    if let Some(place) = args.store {
        builder = builder.store(place.to_string_lossy());
    }
    if let Some(file) = args.store_config {
        builder = builder.store_config(file);
    }
    if args.demo_actors {
        builder = builder.actor(tenure_lab::actors::CounterActor).actor(tenure_lab::actors::Account);
    }

    // Security.
    if let Some(secret) = args.secret {
        builder = builder.secret_file(secret);
    }
    if let (Some(certificate), Some(key), Some(authority)) = (args.tls_cert, args.tls_key, args.tls_ca) {
        builder = builder.certificates(certificate, key, authority);
    }
    builder = args.tls_name.iter().flat_map(|names| parse::list(names)).fold(builder, tenure::Builder::tls_name);
    if let Some(file) = args.join_token {
        let is_stdin = file.as_os_str() == "-";
        builder = builder.join_token_file(if is_stdin { tenure::cluster::joining::STDIN.into() } else { file });
    }
    if args.insecure {
        builder = builder.insecure();
    }
    if args.require_token {
        builder = builder.require_token();
    }
    if args.https {
        builder = builder.https();
    }

    // Further listeners.
    if let Some(socket) = args.http_socket {
        builder = builder.http_socket(socket);
    }
    if let Some(port) = args.port.settings() {
        builder = builder.zookeeper(port);
    }
    builder
}

/// The signals that ask a process to end.
struct ShutdownSignals {
    interrupt: Signal,
    terminate: Signal,
    /// Counts only once, because a shell and the kernel may both report that the terminal was closed.
    hangup: Option<Signal>,
    /// True if SIGHUP ends the process only when its terminal was closed. Otherwise it reads files again.
    needs_closed_terminal: bool,
}

impl ShutdownSignals {
    fn new(reloads_on_hangup: bool) -> Result<Self, Diagnostic> {
        let listen = |kind| {
            signal(kind)
                .map_err(|error| Diagnostic::new(Code::Internal, format!("cannot install signal handlers: {error}")))
        };
        let (interrupt, terminate) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
        // Without a terminal, as under systemd, SIGHUP cannot mean that it was closed.
        let hangup = if reloads_on_hangup && !has_terminal() {
            // Tokio's handler stays installed after the listener is dropped, so the signal does not end the process.
            drop(listen(SignalKind::hangup())?);
            None
        } else {
            hangup()
        };
        Ok(Self { interrupt, terminate, hangup, needs_closed_terminal: reloads_on_hangup })
    }

    /// Waits for a signal, and returns the exit code of a process that ends immediately because of it.
    async fn next(&mut self) -> Exit {
        tokio::select! {
            _ = self.interrupt.recv() => Exit::INTERRUPTED,
            _ = self.terminate.recv() => Exit::TERMINATED,
            () = closed(&mut self.hangup, self.needs_closed_terminal) => {
                self.hangup = None;
                Exit::HUNG_UP
            }
        }
    }
}
