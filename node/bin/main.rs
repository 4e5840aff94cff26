//! The binary `tenure`: parses the arguments, runs the verb and turns its result into an exit code.
//!
//! This crate has the commands that run a node or open its data folder. The others are in `tenure-cli` and `tenure-lab`.
//!
//! # Invariants
//!
//! * Tenure itself uses only the exit codes in [`exit::EXIT_CODES`]. A verb that runs a command also passes on the
//!   exit code of the command.
//! * An error that a verb returns is printed once, by `exit_code`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use api::diagnostic::{Code, Diagnostic};
use api::{escaping, parse};
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, FromArgMatches as _, Parser, Subcommand};
use cli::access::{context_verb, join_token, secret, token};
use cli::actors::actor_verb;
use cli::cluster::{events, members, quota, roster, status, top};
use cli::coordination::{fence, guardian, rights, sentinel, session, shards};
use cli::keys::{kv, zookeeper};
use cli::shell::exit::Exit;
use cli::shell::frame::Frame;
use cli::shell::output::{Format, Output};
use cli::shell::{credentials, exit, output, words};
use cli::tasks::{explain, kind, limit, map, schedule, submit, task_verb, worker};
use lab::{bench, demo, dev};
use nix::sys::signal::SigSet;
use protocol::TaskId;
use sdk::os::{child_signal, open_files};
use sources::Sources;

use self::data::backup;
use self::node::{init, memory};

mod config;
mod data;
mod doctor;
mod helpers;
mod manual;
mod node;
mod sources;

/// A cluster of identical nodes that elects a master, runs tasks, and provides locks and a key-value store
#[derive(Debug, Parser)]
#[command(
    name = "tenure",
    version,
    about,
    propagate_version = true,
    disable_help_subcommand = true,
    max_term_width = 110
)]
struct CommandLine<V: Subcommand> {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    verb: V,
}

/// The command line with all verbs.
type Cli = CommandLine<Verb>;

/// Flags that every verb understands.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Global options")]
struct Global {
    /// Output format
    #[arg(short = 'o', long = "output", global = true, value_enum, default_value = "table", value_name = "FORM")]
    format: Format,
    /// HTTP addresses of nodes, separated by commas [env: TENURE_NODES] [default: the dev or demo cluster that was
    /// started last and still runs, or else 127.0.0.1:7480]
    #[arg(long = "node", global = true, value_name = "ADDR[,ADDR]")]
    nodes: Vec<String>,
    /// Give up after this long [default: 10s; longer for commands that wait for something]
    #[arg(long, global = true, value_parser = parse::duration, value_name = "TIME")]
    timeout: Option<Duration>,
    /// Read the data of a single node, even without a quorum; newer writes may be missing
    #[arg(long, global = true)]
    stale: bool,
    /// Colour the output
    #[arg(long, global = true, value_enum, default_value = "auto", value_name = "WHEN")]
    color: output::Color,
    /// Print ASCII only
    #[arg(long, global = true)]
    ascii: bool,
    /// Print no notes and no progress
    #[arg(short, long, global = true)]
    quiet: bool,
    #[command(flatten)]
    credentials: credentials::CredentialArgs,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run a real job on a local cluster while its master is killed and paused on purpose
    Demo(demo::Args),
    /// Start a cluster on this machine that runs until Ctrl-C
    Dev(dev::Args),
    /// Run a command for every input line, spread over the cluster
    Map(map::Args),
    #[command(flatten)]
    Node(NodeVerb),
    /// Show the settings of a node, or print an example of its configuration file
    #[command(subcommand)]
    Config(config::Verb),
    /// Show the master, or transfer its role to another voter
    #[command(subcommand)]
    Master(roster::MasterVerb),
    /// Run benchmarks, and compare each result with its target
    Bench(bench::Args),
    /// Show the master and the state of the log; exits with 4 if the node that answers knows no working master
    Status(status::Args),
    /// Show nodes, running tasks, kinds of task and full limits, and keep the view up to date
    ///
    /// Without a terminal, it prints the view once.
    Top,
    /// Check this machine before a node starts, and a running cluster; name a remedy for each problem
    Doctor(Box<doctor::Args>),
    /// Show what has happened in the cluster: elections, lost nodes, failed tasks and more, in causal order
    Events(events::Args),
    /// List the nodes, as the node that answers sees them
    Members(members::Args),
    /// Submit a task
    Submit(submit::Args),
    /// Show tasks and their output, wait for them, cancel them, remove those that wait, replay those that failed
    #[command(subcommand)]
    Task(task_verb::Verb),
    /// Say why a task waits, and why it ran more than once
    Explain {
        /// The task
        #[arg(value_parser = parse::task)]
        task: TaskId,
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
    /// Add items to a queue; run a command for the first item
    #[command(subcommand)]
    Queue(rights::queue::Verb),
    /// Show locks and other rights, their holders, and the number of waiting clients
    #[command(subcommand)]
    Right(rights::right::Verb),
    /// Add to counters, read them, remove them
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
    /// Print help for a command, or for `exit-codes`
    Help {
        /// A command, or `exit-codes`
        topic: Vec<String>,
    },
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
enum NodeVerb {
    /// Run a node, or change which nodes vote
    Node(Box<node::Args>),
}

/// Runs the binary: parses the arguments, runs the verb and returns its exit code.
fn main() -> ExitCode {
    // The process that started this one may have left signals blocked.
    let _ = SigSet::all().thread_unblock();
    if std::process::id() == 1
        && let Some(code) = init::run()
    {
        return code;
    }
    if let Some(code) = helpers::run() {
        return code;
    }
    let is_node = std::env::args_os().nth(1).is_some_and(|verb| verb == "node");
    let mut command = words::forgiving(if is_node { CommandLine::<NodeVerb>::command() } else { Cli::command() });
    let mut words = words::arguments(&command, std::env::args_os());
    let settings = config::Settings::load(&command, &words);
    if let Ok(settings) = &settings {
        settings.complete(&mut words);
    }
    let parsed = command
        .try_get_matches_from_mut(&words)
        .and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command)));
    let cli = match parsed {
        Ok(cli) => cli,
        Err(error) => {
            let error = with_tip(error, std::env::args_os().skip(1));
            let error = if let Ok(settings) = &settings { settings.explain(error) } else { error };
            print_usage(&error);
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    if matches!(
        cli.verb,
        Verb::Node(_) | Verb::Dev(_) | Verb::Demo(_) | Verb::Bench(_) | Verb::Map(_) | Verb::Shards(_)
    ) {
        open_files::raise();
    }
    if matches!(cli.verb, Verb::Node(_)) {
        memory::return_freed();
    }
    let is_last_literal = words::is_last_literal(&words);
    let Global { format, nodes, timeout, stale, color, ascii, quiet, credentials } = cli.global;
    let output = Output::new(format, color, ascii, quiet).stale(stale);
    let frame = Frame { output, timeout, nodes, is_stale: stale, is_last_literal, credentials };
    let settings = match settings {
        Ok(settings) => settings,
        Err(diagnostic) => return exit_code(Err(diagnostic), &frame),
    };
    // These need no runtime.
    let verb = match cli.verb {
        Verb::Config(verb) => return exit_code(config::run(verb, settings, &frame.output), &frame),
        Verb::Guardian(args) => return exit_code(guardian::run(&args), &frame),
        Verb::Sentinel => return sentinel::run().into(),
        verb => verb,
    };
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            frame.output.error(&Diagnostic::new(Code::Internal, format!("cannot start a runtime: {error}")));
            return Exit::FAILED.into();
        }
    };
    {
        let _entered = runtime.enter();
        let _ = child_signal::heed();
    }
    let result = runtime.block_on(run(verb, &settings.sources, &frame));
    // A handler that ignores its cancellation must not keep the process alive.
    runtime.shutdown_background();
    exit_code(result, &frame)
}

/// Returns the exit code of a verb. Prints the error if the verb returned one.
fn exit_code(result: Result<Exit, Diagnostic>, frame: &Frame) -> ExitCode {
    match result {
        Ok(exit) => {
            if frame.is_stale {
                frame.output.note("this is the data of a single node; newer writes may be missing");
            }
            exit.into()
        }
        Err(diagnostic) => {
            frame.output.error(&diagnostic);
            Exit::from(diagnostic.code).into()
        }
    }
}

/// Prints a usage error on stderr, or requested help on stdout.
fn print_usage(error: &clap::Error) {
    let quoted = error.context().filter_map(|(_, value)| match value {
        ContextValue::String(text) if text.contains(escaping::is_control) => Some(text.as_str()),
        _ => None,
    });
    let quoted: Vec<&str> = quoted.flat_map(|text| [text, text.trim()]).collect();
    let plain = error.to_string();
    if !error.use_stderr() || (quoted.is_empty() && security::without_secrets(&plain) == plain) {
        let _ = error.print();
        return;
    }
    // clap quotes an argument as it is, and mixes it with its own colours.
    let escape = |text: String, word: &&str| text.replace(word, &escaping::line(word));
    let text = StyledStr::from(quoted.iter().fold(error.render().ansi().to_string(), escape)).to_string();
    let output = Output::new(Format::Table, output::Color::Never, false, false);
    text.lines().for_each(|line| output.note(line));
}

/// Adds a tip to a usage error if a flag that takes its value only after `=` was given the value after a space.
fn with_tip(mut error: clap::Error, words: impl Iterator<Item = OsString>) -> clap::Error {
    if error.kind() != ErrorKind::UnknownArgument {
        return error;
    }
    let words: Vec<String> = words.map_while(|word| word.into_string().ok()).take_while(|word| word != "--").collect();
    let mut verb = &Cli::command();
    for word in &words {
        verb = verb.find_subcommand(word).unwrap_or(verb);
    }
    let takes_value = |word: &str| {
        let name = word.strip_prefix("--");
        verb.get_arguments().any(|flag| flag.is_require_equals_set() && name.is_some() && flag.get_long() == name)
    };
    let apart = words.windows(2).find(|pair| takes_value(&pair[0]) && !pair[1].starts_with('-'));
    if let Some([flag, value]) = apart {
        let tip = format!("to give '{flag}' a value, write '{flag}={value}'").into();
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    }
    error
}

async fn run(verb: Verb, sources: &Sources, frame: &Frame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Bench(args) => bench::run(args, frame).await,
        Verb::Demo(args) => demo::run(args, frame).await,
        Verb::Dev(args) => dev::run(args, frame).await,
        Verb::Map(args) => map::run(args, frame).await,
        Verb::Node(NodeVerb::Node(args)) => node::run(*args, sources, frame).await,
        Verb::Master(verb) => roster::master(verb, frame).await,
        Verb::Status(args) => status::run(args, frame).await,
        Verb::Top => top::run(frame).await,
        Verb::Doctor(args) => doctor::run(*args, sources, frame).await,
        Verb::Events(args) => events::run(args, frame).await,
        Verb::Members(args) => members::run(args, frame).await,
        Verb::Submit(args) => submit::run(args, frame).await,
        Verb::Task(verb) => task_verb::run(verb, frame).await,
        Verb::Explain { task } => explain::run(task, frame).await,
        Verb::Kind(verb) => kind::run(verb, frame).await,
        Verb::Schedule(verb) => schedule::run(verb, frame).await,
        Verb::Limit(verb) => limit::run(verb, frame).await,
        Verb::Worker(verb) => worker::run(verb, frame).await,
        Verb::Actor(verb) => actor_verb::run(verb, frame).await,
        Verb::Secret(verb) => secret::run(verb, frame),
        Verb::JoinToken(verb) => join_token::run(verb, frame).await,
        Verb::Quota(args) => quota::run(args, frame).await,
        Verb::Backup(verb) => backup::run(verb, frame).await,
        Verb::Import(verb) => zookeeper::import(verb, frame).await,
        Verb::Export(verb) => zookeeper::export(verb, frame).await,
        Verb::Kv(verb) => kv::run(verb, frame).await,
        Verb::Fence(verb) => fence::run(verb, frame),
        Verb::Session(verb) => session::run(verb, frame).await,
        Verb::Lock(args) => rights::lock::run(args, frame).await,
        Verb::Elect(args) => rights::elect::run(args, frame).await,
        Verb::Sem(args) => rights::sem::run(args, frame).await,
        Verb::Shards(args) => shards::run(args, frame).await,
        Verb::Once(args) => rights::once::run(args, frame).await,
        Verb::Barrier(args) => rights::barrier::run(args, frame).await,
        Verb::Group(verb) => rights::group::run(verb, frame).await,
        Verb::Queue(verb) => rights::queue::run(verb, frame).await,
        Verb::Right(verb) => rights::right::run(verb, frame).await,
        Verb::Counter(verb) => rights::counter::run(verb, frame).await,
        Verb::Token(verb) => token::run(verb, frame).await,
        Verb::Context(verb) => context_verb::run(verb, frame),
        Verb::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "tenure", &mut script);
            frame.output.bytes(&script);
            Ok(Exit::OK)
        }
        Verb::Man { folder: None } => {
            frame.output.bytes(&manual::page(Cli::command())?);
            Ok(Exit::OK)
        }
        Verb::Man { folder: Some(folder) } => manual::write(Cli::command(), &folder).map(|()| Exit::OK),
        Verb::Help { topic } => help(&topic, frame),
        Verb::Config(_) | Verb::Guardian(_) | Verb::Sentinel => unreachable!("`main` has done it"),
        Verb::Hold(args) => bench::primitives::hold(args, &frame.output).await,
    }
}

fn help(topic: &[String], frame: &Frame) -> Result<Exit, Diagnostic> {
    if topic == ["exit-codes"] {
        frame.output.bytes(exit::EXIT_CODES.as_bytes());
        return Ok(Exit::OK);
    }
    let mut command = Cli::command();
    command.build();
    for name in topic {
        command = command.find_subcommand(name).cloned().ok_or_else(|| {
            Diagnostic::new(Code::Usage, format!("there is no command `{name}`"))
                .hint("`tenure help` lists the commands, and `tenure help exit-codes` the exit codes")
        })?;
    }
    command.render_help().to_string().trim_end().lines().for_each(|line| frame.output.line(line));
    Ok(Exit::OK)
}

#[cfg(test)]
mod tests {
    mod hints;

    use cli::shell::words::{arguments, forgiving};

    use super::*;

    fn read(words: &[&str]) -> Vec<OsString> {
        arguments(&Cli::command(), words.iter().map(Into::into))
    }

    #[test]
    fn lists_may_have_blanks_line_ends_and_commas_at_the_end() {
        for written in ["a:1, b:2", " a:1,b:2,", "\u{feff}a:1\r\nb:2\r\n", "a:1,,b:2"] {
            assert_eq!(read(&["tenure", "node", "--join", written]), ["tenure", "node", "--join", "a:1,b:2"]);
            assert_eq!(read(&["tenure", "node", &format!("--join={written}")])[2], "--join=a:1,b:2");
        }
    }

    #[test]
    fn what_is_no_list_stays_as_it_is() {
        for words in [
            &["tenure", "session", "open", "--label", "a, b", "--", "--join", "a, b"][..],
            &["tenure", "node", "--", "--join", "a, b"],
            &["tenure", "kv", "put", "a", " 1, 2\r\n"],
        ] {
            assert_eq!(read(words), words);
        }
    }

    #[test]
    fn the_verb_of_a_node_is_the_same_when_it_is_built_alone() {
        let help = |command: clap::Command| command.try_get_matches_from(["tenure", "node", "--help"]).unwrap_err();
        assert_eq!(help(CommandLine::<NodeVerb>::command()).to_string(), help(Cli::command()).to_string());
    }

    #[test]
    fn every_command_has_a_manual_page() {
        let folder = tempfile::tempdir().expect("there is room");
        let pages = folder.path().join("man1");
        manual::write(Cli::command(), &pages).expect("the folder is writable");
        for name in ["tenure", "tenure-node", "tenure-node-promote", "tenure-kv-get"] {
            assert!(pages.join(name).with_extension("1").exists(), "{name}");
        }
        assert!(!pages.join("tenure-guardian.1").exists(), "this command is hidden");
        let page = manual::page(Cli::command()).expect("memory takes it");
        assert!(String::from_utf8_lossy(&page).contains("elects a master"));
    }

    #[test]
    fn a_flag_that_is_a_digit_is_no_number() {
        let parse = |words: &[&str]| forgiving(Cli::command()).try_get_matches_from(words);
        let map = parse(&["tenure", "map", "-0", "--", "echo"]).unwrap();
        assert!(map.subcommand_matches("map").unwrap().get_flag("null"));
        let put = parse(&["tenure", "kv", "put", "a", "-5"]).unwrap();
        assert!(put.subcommand_matches("kv").is_some());
    }
}
