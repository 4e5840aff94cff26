//! The definition of the command line: its global flags and its verbs.
//!
//! A new verb also needs a place in `help/overview.rs` and an entry in `help/examples.txt`.

use std::path::PathBuf;
use std::time::Duration;

use api::parse;
use clap::{Parser, Subcommand};
use cli::access::{context_verb, join_token, secret, token};
use cli::actors::actor_verb;
use cli::cluster::{events, members, quota, roster, status};
use cli::coordination::{fence, guardian, rights, sentinel, session, shards};
use cli::keys::{kv, zookeeper};
use cli::shell::credentials;
use cli::shell::output::{self, Format};
use cli::tasks::task_name::TaskName;
use cli::tasks::{kind, limit, map, run, schedule, steps, submit, task_list, task_logs, task_verb, worker};
use lab::{bench, demo, dev};

use crate::data::backup;

/// A cluster of identical nodes that elects a master, runs tasks, and provides locks and a key-value store
#[derive(Debug, Parser)]
#[command(
    name = "tenure",
    version,
    about,
    propagate_version = true,
    disable_help_subcommand = true,
    max_term_width = crate::help::WIDTH,
    mut_subcommands = crate::help::complete
)]
pub(crate) struct CommandLine<V: Subcommand> {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) verb: V,
}

/// The command line with all verbs.
pub(crate) type Cli = CommandLine<Verb>;

/// Flags that every verb understands.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Output format
    #[arg(short = 'o', long = "output", global = true, value_enum, default_value = "table", value_name = "FORM")]
    pub(crate) format: Format,
    /// HTTP addresses of nodes, separated by commas [env: TENURE_NODES] [default: the dev or demo cluster that was
    /// started last and still runs, or else 127.0.0.1:7480]
    #[arg(long = "node", global = true, value_name = "ADDR[,ADDR]")]
    pub(crate) nodes: Vec<String>,
    /// Give up after this long [default: 10s; longer for commands that wait for something]
    #[arg(long, global = true, value_parser = parse::duration, value_name = "TIME")]
    pub(crate) timeout: Option<Duration>,
    /// Read the data of a single node, even without a quorum; newer writes may be missing
    #[arg(long, global = true)]
    pub(crate) stale: bool,
    /// Colour the output
    #[arg(long, global = true, value_enum, default_value = "auto", value_name = "WHEN")]
    pub(crate) color: output::Color,
    /// Print ASCII only
    #[arg(long, global = true)]
    pub(crate) ascii: bool,
    /// Print no notes and no progress
    #[arg(short, long, global = true)]
    pub(crate) quiet: bool,
    #[command(flatten)]
    pub(crate) credentials: credentials::CredentialArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Run a real job on a local cluster while its master is killed and paused on purpose
    Demo(demo::Args),
    /// Start a cluster on this machine that runs until Ctrl-C
    Dev(dev::Args),
    /// Run one command on the cluster, with its stdin, its output and its exit code
    ///
    /// The command runs in the current folder, and is not repeated if it fails. Ctrl-C cancels it. stdin is read to its
    /// end before the command starts, unless it is a terminal.
    ///
    /// Exits with the code of the command, or with 128 plus its signal; with 127 or 126 if it cannot start; and with 124
    /// at --attempt-timeout, or at --timeout, which includes the wait for a worker.
    Run(Box<run::Args>),
    /// List the waiting and running tasks, newest first; with -a, the same as `tenure task ls`
    Ps(task_list::PsArgs),
    /// Print the output of a task, also while it runs; the same as `tenure task logs`
    #[command(alias = "log")]
    Logs(task_logs::Args),
    /// Cancel tasks that have not ended; the same as `tenure task cancel`
    Cancel(task_verb::cancel::Args),
    /// Run a command for every input line, spread over the cluster
    Map(Box<map::Args>),
    /// List named jobs; print their outputs, wait for them, pause, retry, cancel and remove them
    ///
    /// `tenure map --job NAME` creates a job. It goes on without the program that has started it.
    #[command(subcommand)]
    Job(map::job::Verb),
    #[command(flatten)]
    Node(NodeVerb),
    /// Show the settings of a node, or print an example of its configuration file
    #[command(subcommand)]
    Config(crate::config::Verb),
    /// Show the master, or transfer its role to another voter
    Master {
        #[command(subcommand)]
        verb: Option<roster::MasterVerb>,
    },
    /// Run benchmarks, and compare each result with its target
    Bench(bench::Args),
    /// Show the state of the cluster and its problems; exits with 4 if the node that answers knows no working master
    Status(status::Args),
    /// Show problems, nodes, running tasks, kinds of task and full limits, and keep the view up to date
    ///
    /// Without a terminal, it prints the view once.
    Top,
    /// Check this machine before a node starts, and a running cluster; name a remedy for each problem
    Doctor(Box<crate::doctor::Args>),
    /// Show what has happened in the cluster: elections, lost nodes, failed tasks and more, in causal order
    Events(events::Args),
    /// List the nodes; the same as `tenure node ls`
    Members(members::Args),
    /// Submit a task
    Submit(Box<submit::Args>),
    /// Show tasks and their output, wait for them, signal and cancel them, remove those that wait, replay those that failed
    #[command(subcommand)]
    Task(task_verb::Verb),
    /// In the script of a task, run a command unless an earlier attempt has finished it
    ///
    /// If the command succeeds, its stdout is stored under the name, with the effects that it has written to
    /// TENURE_EFFECTS. Later attempts print that stdout, and neither run the command nor read stdin. If the command fails,
    /// its exit code is passed on. Later attempts run it again, except with --keep-failure. A command that was stopped by
    /// a signal to this program counts as failed, even if it exits with 0.
    ///
    /// An attempt may die before the step is stored, so the command may run twice. It finds a text in TENURE_STEP_KEY that
    /// is the same in each run.
    ///
    /// A stdout above 256 KiB cannot be stored. The step then fails in this attempt and in all later ones, and does not run
    /// again.
    ///
    /// Steps with different names may run side by side, but not inside each other.
    Step(steps::script::Args),
    /// Say why a task waits, and why it ran more than once
    Explain {
        /// The id of the task, or its once key
        task: TaskName,
    },
    /// List the kinds of task; pause and drain them
    #[command(subcommand)]
    Kind(kind::Verb),
    /// Run a command again and again, at certain times or at an interval
    #[command(subcommand)]
    Schedule(schedule::Verb),
    /// Limit how many tasks run at once, or start in a time
    #[command(subcommand)]
    Limit(limit::Verb),
    /// Run tasks with a program in any language; list such workers; drain a worker before a restart
    #[command(subcommand)]
    Worker(worker::Verb),
    /// Call durable actors; list, show and remove them; replay messages that failed
    #[command(subcommand)]
    Actor(actor_verb::Verb),
    /// Create the secret that protects the traffic between nodes, or print the authority that follows from it
    #[command(subcommand)]
    Secret(secret::Verb),
    /// Let workers join without the secret of the cluster
    #[command(subcommand)]
    JoinToken(join_token::Verb),
    /// Show how much memory the data takes, or set its quota
    ///
    /// The quota limits the memory that tasks, keys, rights and counters may take together on every node that holds
    /// them. Unfinished tasks may take seven eighths of it.
    Quota(quota::Args),
    /// Save the data of a running cluster in a file, check the file, make a new cluster from it
    #[command(subcommand)]
    Backup(backup::Verb),
    /// Copy the data of another system into the keys of a cluster
    #[command(subcommand)]
    Import(zookeeper::Import),
    /// Copy keys of a cluster into another system
    #[command(subcommand)]
    Export(zookeeper::Export),
    /// Read and write keys
    #[command(subcommand)]
    Kv(kv::Verb),
    /// Protect files from late writes by previous lock holders
    #[command(subcommand)]
    Fence(fence::Verb),
    /// List client sessions; run a command with a session; end a session
    #[command(subcommand)]
    Session(session::Verb),
    /// Run a command while holding a lock
    Lock(rights::lock::Args),
    /// Run a command while holding the leadership of an election
    ///
    /// Waits until this client leads. --timeout does not limit this wait.
    Elect(rights::elect::Args),
    /// Run a command while holding permits of a semaphore
    ///
    /// Waits until the permits are free. --timeout does not limit this wait.
    Sem(rights::sem::Args),
    /// Share a number of shards with other clients, and run a command for each one held; show their holders
    Shards(shards::Args),
    /// Run a command, unless one has already succeeded under the same key
    ///
    /// Waits while another client runs one. --timeout does not limit this wait.
    Once(rights::once::Args),
    /// Wait at a barrier until a given number of clients have arrived
    Barrier(rights::barrier::Args),
    /// Join a group while a command runs; list the members of a group
    #[command(subcommand)]
    Group(rights::group::Verb),
    /// Add items to a queue; run a command for the first item; list queues
    #[command(subcommand)]
    Queue(rights::queue::Verb),
    /// Show locks and other rights, their holders, and the number of waiting clients
    ///
    /// A right is anything that a client holds with its session: a lock, the leadership of an election, a permit of a
    /// semaphore, a once key, an item of a queue, or a place in a group or at a barrier.
    #[command(subcommand)]
    Right(rights::right::Verb),
    /// Add to counters; read, list and remove them
    #[command(subcommand)]
    Counter(rights::counter::Verb),
    /// Create, list and revoke tokens, which give permissions to HTTP clients
    #[command(subcommand)]
    Token(token::Verb),
    /// Save the nodes of a cluster and the credentials for them, so that other commands need no flags
    #[command(subcommand)]
    Context(context_verb::Verb),
    /// Print a completion script for a shell
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Print the manual page of `tenure`, or write the pages of all commands to a folder
    Man {
        /// The folder, which is created if it does not exist
        folder: Option<PathBuf>,
    },
    /// Print the release of this program; `tenure node ls` shows those of the nodes
    Version,
    /// Print help for a command, for the global options, or for the exit codes
    Help(crate::help::Args),
    /// Guard a command and all processes that it starts (used by `lock` and similar verbs)
    #[command(name = guardian::VERB, hide = true)]
    Guardian(guardian::Args),
    /// Live as long as the guardians of a session (used by `shards`)
    #[command(name = sentinel::VERB, hide = true)]
    Sentinel,
    /// Hold a session and a lock until it is killed (used by `bench`)
    #[command(name = bench::primitives::VERB, hide = true)]
    Hold(bench::primitives::Holder),
}

// Building all verbs takes a tenth of a node's start, so this one can be built alone.
#[derive(Debug, Subcommand)]
pub(crate) enum NodeVerb {
    /// Run a node; list and drain the nodes; change which nodes vote
    Node(Box<crate::node::Args>),
}
