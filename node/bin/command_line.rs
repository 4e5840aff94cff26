//! The definition of the command line: its global flags and its verbs. A *verb* is a subcommand, such as `run`.
//!
//! A new verb also needs a place in `help/overview.rs` and an entry in `help/examples.txt`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgMatches, Args as _, Command, CommandFactory as _, Parser, Subcommand};
use tenure_api::parse;
use tenure_cli::access::{context_verb, join_token, secret, token};
use tenure_cli::actors::actor_verb;
use tenure_cli::cluster::{events, members, quota, roster, status};
use tenure_cli::coordination::{fence, guardian, rights, sentinel, session, shards};
use tenure_cli::keys::{kv, zookeeper};
use tenure_cli::shell::credentials;
use tenure_cli::shell::output::{self, Format};
use tenure_cli::shell::words::forgiving;
use tenure_cli::tasks::task_name::TaskName;
use tenure_cli::tasks::{kind, limit, map, run, schedule, steps, submit, task_list, task_logs, task_verb, worker};
use tenure_lab::{bench, demo, dev};

use crate::data::backup;

/// A fault-tolerant coordination service and task queue: a cluster of identical nodes that elects a master, runs tasks,
/// and provides leader election, group membership, locks and a key-value store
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

/// Returns the definition with which the arguments of this process are parsed. It has only the verb that they name,
/// because building all verbs takes longer than most commands. If they name none, it has all verbs.
pub(crate) fn definition(words: impl Iterator<Item = OsString>) -> Command {
    let without_verbs = forgiving(Global::augment_args(Command::new("tenure"))).allow_external_subcommands(true);
    let matches = without_verbs.try_get_matches_from(words).ok();
    matches.as_ref().and_then(ArgMatches::subcommand_name).and_then(definition_with_only).unwrap_or_else(Cli::command)
}

/// Flags that every verb understands.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Output format
    #[arg(short = 'o', long = "output", global = true, value_enum, default_value = "table", value_name = "FORMAT")]
    pub(crate) format: Format,
    /// HTTP addresses of nodes, separated by commas [env: TENURE_NODES] [default: the most recently started dev or demo
    /// cluster that is still running, or else 127.0.0.1:7480]
    #[arg(long = "node", global = true, value_name = "ADDR[,ADDR]")]
    pub(crate) nodes: Vec<String>,
    /// Give up after this long [default: 10s; longer for commands that wait for something]
    #[arg(long, global = true, value_parser = parse::duration, value_name = "TIME")]
    pub(crate) timeout: Option<Duration>,
    /// Read from a single node, even without a quorum; recent writes may be missing
    #[arg(long, global = true)]
    pub(crate) stale: bool,
    /// Colour the output
    #[arg(long, global = true, value_enum, default_value = "auto", value_name = "WHEN")]
    pub(crate) color: output::Color,
    /// Print ASCII only
    #[arg(long, global = true)]
    pub(crate) ascii: bool,
    /// Suppress notes and progress output
    #[arg(short, long, global = true)]
    pub(crate) quiet: bool,
    #[command(flatten)]
    pub(crate) credentials: credentials::CredentialArgs,
}

/// Declares the enum `Verb` with these variants, and `definition_with_only`.
///
/// clap's own `defer` does not help here: it skips verbs with subcommands, and hides the flags of the others from the
/// functions that adapt the definition.
macro_rules! verbs {
    ($($(#[$($attribute:tt)*])* $variant:ident $(($($arguments:tt)*))? $({$($fields:tt)*})?,)*) => {
        #[derive(Debug, Subcommand)]
        pub(crate) enum Verb {
            $($(#[$($attribute)*])* $variant $(($($arguments)*))? $({$($fields)*})?,)*
        }

        /// Returns the command line without any verb but this one, or `None` if no verb has this name.
        fn definition_with_only(name: &str) -> Option<Command> {
            $({
                #[derive(Subcommand)]
                #[allow(dead_code, reason = "the arguments are parsed into `Verb`")]
                enum Only {
                    $(#[$($attribute)*])* $variant $(($($arguments)*))? $({$($fields)*})?,
                }
                if Only::has_subcommand(name) {
                    return Some(CommandLine::<Only>::command());
                }
            })*
            None
        }
    };
}

verbs! {
    /// Watch a job on a local cluster survive while the master is deliberately killed and frozen
    Demo(demo::Args),
    /// Start a local development cluster that runs until Ctrl-C
    Dev(dev::Args),
    /// Run one command on the cluster, and pass through its stdin, output and exit code
    ///
    /// The command runs in the current directory, and is not retried if it fails. Ctrl-C cancels it. Unless stdin is a
    /// terminal, it is read completely before the command starts.
    ///
    /// The exit code is the command's own, or 128 plus the number of the signal that killed it. It is 127 or 126 if the
    /// command cannot start, and 124 if --attempt-timeout or --timeout expires. --timeout includes the time spent
    /// waiting for a worker.
    Run(Box<run::Args>),
    /// List the waiting and running tasks, newest first; with -a, the same as `tenure task ls`
    Ps(task_list::PsArgs),
    /// Print the output of a running or finished task; the same as `tenure task logs`
    #[command(alias = "log")]
    Logs(task_logs::Args),
    /// Cancel unfinished tasks; the same as `tenure task cancel`
    Cancel(task_verb::cancel::Args),
    /// Run a command for every input line, in parallel across the cluster
    Map(Box<map::Args>),
    /// Manage named jobs: list, follow, wait for, pause, retry, cancel and remove them
    ///
    /// `tenure map --job NAME` creates a job. The job keeps running after the program that started it exits.
    #[command(subcommand)]
    Job(map::job::Verb),
    /// Run a node, or manage the cluster's nodes: list, drain, promote, demote and remove them
    Node(Box<crate::node::Args>),
    /// Show the settings of a node, or print an example configuration file
    #[command(subcommand)]
    Config(crate::config::Verb),
    /// Show the master (the Raft leader), or transfer leadership to another voter
    Master {
        #[command(subcommand)]
        verb: Option<roster::MasterVerb>,
    },
    /// Measure the speed of keys, tasks and failovers
    Bench(bench::Args),
    /// Show the state of the cluster and its problems; exits with 4 if the responding node knows of no working master
    Status(status::Args),
    /// Show a live view of problems, nodes, running tasks, task types and exhausted limits
    ///
    /// If the output is not a terminal, the view is printed once.
    Top,
    /// Check a machine before starting a node, or check a running cluster, and suggest a fix for each problem
    Doctor(Box<crate::doctor::Args>),
    /// Show cluster events in causal order: elections, lost nodes, failed tasks and more
    Events(events::Args),
    /// List the nodes; the same as `tenure node ls`
    Members(members::Args),
    /// Submit a task
    Submit(Box<submit::Args>),
    /// Manage tasks: inspect, wait for, signal, cancel, purge and replay them
    #[command(subcommand)]
    Task(task_verb::Verb),
    /// Run a command as a durable step of a task's script, so that a retry skips it once it has succeeded
    ///
    /// If the command succeeds, its stdout is stored under the step's name, together with any effects that it wrote to
    /// TENURE_EFFECTS. Later attempts print the stored stdout without running the command or reading stdin. If the
    /// command fails, `tenure step` exits with the command's exit code. Later attempts run the command again, unless a
    /// later step has begun: they then get the same failure. A command that is stopped because `tenure step` received a
    /// signal counts as failed, even if it exits with 0.
    ///
    /// Before the script begins a new step or ends, it must have reached all its stored steps. Otherwise its task
    /// pauses.
    ///
    /// An attempt can crash before the step is stored, so the command may run twice. The environment variable
    /// TENURE_STEP_KEY has the same value in every run of the step, so you can use it as an idempotency key.
    ///
    /// More than 256 KiB of stdout cannot be stored. In that case the step fails in this attempt and in all later
    /// attempts, and the command is not run again.
    ///
    /// Steps with different names may run concurrently, but steps cannot be nested.
    Step(steps::script::Args),
    /// Explain why a task is waiting, or why it ran more than once
    Explain {
        /// Id or idempotency key of the task
        task: TaskName,
    },
    /// List, pause and drain task types (kinds)
    #[command(subcommand)]
    Kind(kind::Verb),
    /// Run a command or task repeatedly, on a cron schedule or at a fixed interval
    #[command(subcommand)]
    Schedule(schedule::Verb),
    /// Set concurrency limits and rate limits for tasks
    #[command(subcommand)]
    Limit(limit::Verb),
    /// Run a worker for Python tasks or for any other program, list external workers, or drain a worker before a
    /// restart
    #[command(subcommand)]
    Worker(worker::Verb),
    /// Call durable actors; list, show and remove them; replay messages that failed
    #[command(subcommand)]
    Actor(actor_verb::Verb),
    /// Create the cluster secret that encrypts traffic between nodes, or print the CA certificate derived from it
    #[command(subcommand)]
    Secret(secret::Verb),
    /// Create join tokens, which let workers join without the cluster secret
    #[command(subcommand)]
    JoinToken(join_token::Verb),
    /// Show how much memory the cluster's data uses, or set its quota
    ///
    /// The quota limits the total memory that tasks, keys, coordination primitives and counters may use on each node
    /// that stores them. Unfinished tasks may use up to seven eighths of the quota.
    Quota(quota::Args),
    /// Back up a running cluster, verify a backup, or restore a backup as a new cluster
    #[command(subcommand)]
    Backup(backup::Verb),
    /// Import data from another system into the key-value store
    #[command(subcommand)]
    Import(zookeeper::Import),
    /// Export keys to another system
    #[command(subcommand)]
    Export(zookeeper::ExportTarget),
    /// Read, write and watch keys in the replicated key-value store
    #[command(subcommand)]
    Kv(kv::Verb),
    /// Use fencing tokens to protect files from late writes by previous lock holders
    #[command(subcommand)]
    Fence(fence::Verb),
    /// List client sessions; run a command with a session; end a session
    #[command(subcommand)]
    Session(session::Verb),
    /// Run a command while holding a distributed lock
    ///
    /// The exit code is the command's, 6 if the lock is not free, or 75 if it was lost. The command cannot prompt
    /// for a password on the terminal.
    ///
    /// SIGTERM, SIGHUP, SIGUSR1, SIGUSR2, SIGWINCH, SIGINT and SIGQUIT are forwarded to the command. Its child
    /// processes get SIGINT and SIGQUIT too. They get the other signals only if the command is a shell, has no handler
    /// for the signal, or cannot be inspected because it runs as another user or on macOS.
    ///
    /// If the cluster is unavailable when the command exits, the release is retried for one --ttl, but for 3 to 30
    /// seconds. After that, the lock stays held until its session expires.
    ///
    /// With --wait, this command also waits for a cluster that is down at the start, unless --timeout is given.
    Lock(rights::lock::Args),
    /// Join a leader election, and run a command while this client is the leader
    ///
    /// Waits until this client is elected. --timeout does not limit this wait.
    Elect(rights::elect::Args),
    /// Run a command while holding permits of a semaphore
    ///
    /// Waits until enough permits are available. --timeout does not limit this wait.
    Sem(rights::sem::Args),
    /// Divide shards among clients and run a command for each shard held, or show who holds each shard
    Shards(shards::Args),
    /// Run a command, unless a command with the same idempotency key has already succeeded
    ///
    /// Waits while another client is running a command with this key. --timeout does not limit this wait.
    Once(rights::once::Args),
    /// Wait at a barrier until a given number of clients have arrived
    Barrier(rights::barrier::Args),
    /// Track group membership: join a group while a command runs, or list a group's members
    #[command(subcommand)]
    Group(rights::group::Verb),
    /// Use work queues: add items, run a command for the first item, or list the queues
    #[command(subcommand)]
    Queue(rights::queue::Verb),
    /// Show locks and other coordination primitives, their holders, and the number of waiting clients
    ///
    /// This command covers everything that a client can hold through its session: a lock, the leadership of an
    /// election, a semaphore permit, the key of `tenure once`, a queue item, or membership in a group or at a barrier.
    /// The API calls these primitives "rights".
    #[command(subcommand, alias = "primitive")]
    Right(rights::right::Verb),
    /// Add to counters; read, list and remove them
    #[command(subcommand)]
    Counter(rights::counter::Verb),
    /// Create, list and revoke the access tokens of HTTP clients
    #[command(subcommand)]
    Token(token::Verb),
    /// Save a cluster's addresses and credentials, so that other commands need no connection flags
    #[command(subcommand)]
    Context(context_verb::Verb),
    /// Print a completion script for a shell
    Completions {
        /// Shell for which the script is generated
        shell: clap_complete::Shell,
    },
    /// Print the manual page of `tenure`, or write the pages of all commands to a directory
    Man {
        /// Directory for the pages; it is created if it does not exist
        #[arg(value_name = "DIR")]
        folder: Option<PathBuf>,
    },
    /// Print the version of this program; `tenure node ls` shows the versions of the nodes
    Version,
    /// Print help for a command, for the global options, or for the exit codes
    Help(crate::help::Args),
    // The remaining verbs start helper processes. A guardian kills a command before its lock expires. A sentinel
    // outlives many guardians, so that the node needs to watch only one process for all of them.
    /// Guard a command and all processes that it starts (used by `lock` and similar verbs)
    #[command(name = guardian::VERB, hide = true)]
    Guardian(guardian::Args),
    /// Live as long as the guardians of a session (used by `shards`)
    #[command(name = sentinel::VERB, hide = true)]
    Sentinel,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::help::HelpLength;

    fn definition_for(line: &str) -> Command {
        definition(line.split(' ').map(Into::into))
    }

    #[test]
    fn only_a_verb_that_follows_valid_global_flags_is_built_alone() {
        for line in ["tenure kv get a", "tenure --node run -qo json kv get a", "tenure kv --wrong"] {
            assert_eq!(Vec::from_iter(definition_for(line).get_subcommands().map(Command::get_name)), ["kv"], "{line}");
        }
        let all = Cli::command().get_subcommands().count();
        for line in ["tenure", "tenure vk get a", "tenure --help kv", "tenure --job run map", "tenure log t1"] {
            assert_eq!(definition_for(line).get_subcommands().count(), all, "{line}");
        }
    }

    #[test]
    fn a_verb_has_the_same_help_and_errors_when_it_is_built_alone() {
        let adapt = |command| HelpLength::WithOptions.apply(forgiving(command));
        let mut whole = adapt(Cli::command());
        for verb in Cli::command().get_subcommands().map(Command::get_name) {
            let mut alone = adapt(definition_for(&format!("tenure {verb}")));
            assert_eq!(alone.get_subcommands().count(), 1, "{verb}");
            for flag in ["--help", "-h", "--version", "--output=wrong", "--stael"] {
                let [found, expected] = [&mut alone, &mut whole].map(|command| {
                    command.try_get_matches_from_mut(["tenure", verb, flag]).err().map(|error| error.to_string())
                });
                assert_eq!(found, expected, "{verb} {flag}");
            }
        }
    }
}
