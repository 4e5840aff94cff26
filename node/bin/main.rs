//! The binary `tenure`: parses the arguments, runs the verb (the subcommand) and turns its result into an exit code.
//!
//! This crate has the commands that run a node or open its data directory. The others are in `tenure-cli` and
//! `tenure-lab`.
//!
//! # Invariants
//!
//! * Tenure itself uses only the exit codes in [`tenure_cli::shell::exit::EXIT_CODES`]. A verb that runs a command also
//!   passes on the exit code of the command.
//! * An error that a verb returns is printed once, by `exit_code` or `step`.

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches as _};
use nix::sys::signal::SigSet;
use sources::Sources;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::Start as _;
use tenure_cli::access::{context_verb, secret};
use tenure_cli::cluster::roster;
use tenure_cli::coordination::{fence, guardian, sentinel};
use tenure_cli::shell::exit::Exit;
use tenure_cli::shell::frame::CommandFrame;
use tenure_cli::shell::output::{Output, flush_stderr};
use tenure_cli::shell::words;
use tenure_cli::tasks::{steps, task_verb};
use tenure_sdk::os::{child_signal, open_files};

use self::command_line::{Cli, Global, Verb};
use self::data::backup;
use self::help::{timeouts, usage};
use self::node::{init, memory};

mod command_line;
mod config;
mod data;
mod doctor;
mod help;
mod helpers;
mod manual;
mod node;
mod sources;

/// Runs the binary: parses the arguments, runs the verb and returns its exit code.
fn main() -> ExitCode {
    // The process that started this one may have left signals blocked.
    let _ = SigSet::all().thread_unblock();
    // As the first process of a container, this process only acts as init, and a child does the work.
    if std::process::id() == 1
        && let Some(code) = init::run()
    {
        return code;
    }
    // Hidden helper verbs run before the command line is built, because they are not part of it.
    if let Some(code) = helpers::run() {
        return code;
    }

    let command = command_line::definition(std::env::args_os());
    // The arguments decide whether the help is the short or the full one.
    let help_length = help::HelpLength::from_arguments(std::env::args_os());
    // `forgiving` allows negative numbers and `~` in values.
    let mut command = help_length.apply(words::forgiving(command));

    // Parse the arguments, after normalising their lists and expanding short forms.
    let mut arguments = words::arguments(&command, std::env::args_os());
    // An error in the settings is reported further down, once the format of the output is known.
    let settings = config::EffectiveSettings::load(&command, &arguments);
    if let Ok(settings) = &settings {
        // The values from a node's configuration file are added as flags.
        settings.complete(&mut arguments);
    }
    let matches = command.try_get_matches_from_mut(&arguments);
    // A user who submits a task with `--timeout` and does not wait for it has probably meant `--attempt-timeout`.
    let is_timeout_mistaken =
        matches.as_ref().is_ok_and(|matches| timeouts::is_mistaken(&command, matches, &arguments));
    let parsed = matches
        .and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command)));
    let cli = match parsed {
        Ok(cli) => cli,
        Err(error) => {
            let error = usage::with_tip(error, &command, std::env::args_os().skip(1));
            let error = if let Ok(settings) = &settings { settings.explain(error) } else { error };
            usage::print(&error);
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };

    // Prepare the process and the output for the verb.
    let needs_many_open_files = matches!(
        cli.verb,
        Verb::Node(_) | Verb::Dev(_) | Verb::Demo(_) | Verb::Bench(_) | Verb::Map(_) | Verb::Shards(_)
    );
    if needs_many_open_files {
        open_files::raise();
    }
    if matches!(cli.verb, Verb::Node(_)) {
        // Starts a thread that returns freed memory to the operating system.
        memory::return_freed();
    }
    // After `--`, a last argument such as `-` is a plain value, and does not mean stdin.
    let is_last_literal = words::is_last_literal(&arguments);
    let Global { format, nodes, timeout, stale, color, ascii, quiet, credentials } = cli.global;
    let output = Output::new(format, color, ascii, quiet).stale(stale);
    if is_timeout_mistaken {
        output.warning(timeouts::WARNING);
    }
    // The frame has the settings that all verbs share, such as the output and the nodes to contact.
    let frame = CommandFrame { output, timeout, nodes, is_stale: stale, is_last_literal, credentials };
    let settings = match settings {
        Ok(settings) => settings,
        Err(diagnostic) => return exit_code(Err(diagnostic), &frame),
    };

    // These verbs need no async runtime.
    let verb = match cli.verb {
        Verb::Config(verb) => return exit_code(config::run(verb, settings, &frame.output), &frame),
        Verb::Guardian(args) => return exit_code(guardian::run(&args), &frame),
        Verb::Sentinel => return sentinel::run().into(),
        verb => verb,
    };

    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if only_makes_requests(&verb) {
        builder.worker_threads(1);
    }
    let runtime = match builder.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            frame.output.error(&Diagnostic::new(Code::Internal, format!("cannot start a runtime: {error}")));
            return Exit::FAILED.into();
        }
    };
    {
        let _entered = runtime.enter();
        // If SIGCHLD was inherited as ignored, the kernel would not report the exit codes of children.
        let _ = child_signal::heed();
    }
    let result = runtime.block_on(run(verb, &settings.sources, &frame));
    // A handler that ignores its cancellation must not keep the process alive.
    runtime.shutdown_background();
    exit_code(result, &frame)
}

/// Returns true if a verb holds no session and runs no program. It works on the main thread, so one further thread
/// suffices, which serves its connections even while the main thread waits for a slow reader of stdout.
fn only_makes_requests(verb: &Verb) -> bool {
    matches!(
        verb,
        Verb::Task(_)
            | Verb::Ps(_)
            | Verb::Logs(_)
            | Verb::Cancel(_)
            | Verb::Explain { .. }
            | Verb::Kind(_)
            | Verb::Schedule(_)
            | Verb::Limit(_)
            | Verb::Kv(_)
            | Verb::Counter(_)
            | Verb::Right(_)
            | Verb::Actor(_)
            | Verb::Status(_)
            | Verb::Members(_)
            | Verb::Master { .. }
            | Verb::Events(_)
            | Verb::Quota(_)
            | Verb::Token(_)
    )
}

/// Returns the exit code of a verb. Prints the error if the verb returned one.
fn exit_code(result: Result<Exit, Diagnostic>, frame: &CommandFrame) -> ExitCode {
    let code = match result {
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
    };
    flush_stderr();
    code
}

/// Runs `tenure step`. Its error is one line, because the last line on stderr becomes the error of the task.
async fn step(args: steps::script::Args, frame: &CommandFrame) -> Exit {
    args.start(frame).await.unwrap_or_else(|diagnostic| {
        frame.output.error_in_one_line(&diagnostic);
        Exit::from(diagnostic.code)
    })
}

/// Runs a verb on the async runtime. `sources` says where each setting of a node came from, such as a flag or a file.
async fn run(verb: Verb, sources: &Sources, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Bench(args) => args.start(frame).await,
        Verb::Demo(args) => args.start(frame).await,
        Verb::Dev(args) => args.start(frame).await,
        Verb::Run(args) => args.start(frame).await,
        Verb::Ps(args) => task_verb::Verb::Ls(args.into()).start(frame).await,
        Verb::Logs(args) => task_verb::Verb::Logs(args).start(frame).await,
        Verb::Cancel(args) => task_verb::Verb::Cancel(args).start(frame).await,
        Verb::Map(args) => args.start(frame).await,
        Verb::Job(verb) => verb.start(frame).await,
        Verb::Node(args) => node::run(*args, sources, frame).await,
        Verb::Master { verb } => verb.unwrap_or(roster::MasterVerb::Show).start(frame).await,
        Verb::Status(args) => args.start(frame).await,
        Verb::Top => tenure_cli::top(frame).await,
        Verb::Doctor(args) => doctor::run(*args, sources, frame).await,
        Verb::Events(args) => args.start(frame).await,
        Verb::Members(args) => args.start(frame).await,
        Verb::Submit(args) => args.start(frame).await,
        Verb::Task(verb) => verb.start(frame).await,
        Verb::Step(args) => Ok(step(args, frame).await),
        Verb::Explain { task } => tenure_cli::explain(task, frame).await,
        Verb::Kind(verb) => verb.start(frame).await,
        Verb::Schedule(verb) => verb.start(frame).await,
        Verb::Limit(verb) => verb.start(frame).await,
        Verb::Worker(verb) => verb.start(frame).await,
        Verb::Actor(verb) => verb.start(frame).await,
        Verb::Secret(verb) => secret::run(verb, frame),
        Verb::JoinToken(verb) => verb.start(frame).await,
        Verb::Quota(args) => args.start(frame).await,
        Verb::Backup(verb) => backup::run(verb, frame).await,
        Verb::Import(verb) => verb.start(frame).await,
        Verb::Export(verb) => verb.start(frame).await,
        Verb::Kv(verb) => verb.start(frame).await,
        Verb::Fence(verb) => fence::run(verb, frame),
        Verb::Session(verb) => verb.start(frame).await,
        Verb::Lock(args) => args.start(frame).await,
        Verb::Elect(args) => args.start(frame).await,
        Verb::Sem(args) => args.start(frame).await,
        Verb::Shards(args) => args.start(frame).await,
        Verb::Once(args) => args.start(frame).await,
        Verb::Barrier(args) => args.start(frame).await,
        Verb::Group(verb) => verb.start(frame).await,
        Verb::Queue(verb) => verb.start(frame).await,
        Verb::Right(verb) => verb.start(frame).await,
        Verb::Counter(verb) => verb.start(frame).await,
        Verb::Token(verb) => verb.start(frame).await,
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
        Verb::Version => {
            frame.output.line(concat!("tenure ", env!("CARGO_PKG_VERSION")));
            Ok(Exit::OK)
        }
        Verb::Help(args) => help::run(&args, Cli::command(), &frame.output),
        Verb::Config(_) | Verb::Guardian(_) | Verb::Sentinel => unreachable!("`main` has done it"),
    }
}

#[cfg(test)]
mod tests {
    mod hints;
    mod reference;

    use std::ffi::OsString;

    use tenure_cli::shell::words::{arguments, forgiving};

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
    fn the_lists_of_run_end_at_its_program() {
        for flags in
            ["", "-n", "--export-all", "--key a", "--key=a", "--node a:1", "-qo json", "-ojson", "--priority -1"]
        {
            let line = |list: &str| format!("tenure run {flags} --after {list} {flags} git --after 1,,2");
            let (written, meant) = (line("t1,,t2"), line("t1,t2"));
            assert_eq!(read(&Vec::from_iter(written.split_whitespace())), Vec::from_iter(meant.split_whitespace()));
        }
    }

    #[test]
    fn a_worker_needs_only_its_module() {
        for (written, meant) in [
            ("worker jobs.py --reload", "worker python jobs.py --reload"),
            ("--node a:1 worker --slots 8 shop.tasks", "--node a:1 worker python --slots 8 shop.tasks"),
            ("worker --context ls jobs", "worker python --context ls jobs"),
            ("worker -o json list", "worker -o json list"),
            ("worker python ls", "worker python ls"),
            ("worker drian n1", "worker drian n1"),
            ("worker --help", "worker --help"),
            ("submit worker jobs.py", "submit worker jobs.py"),
        ] {
            let words = Vec::from_iter(["tenure"].into_iter().chain(written.split(' ')));
            assert_eq!(read(&words)[1..], Vec::from_iter(meant.split(' ')));
        }
    }

    #[test]
    fn what_is_no_list_stays_as_it_is() {
        for words in [
            &["tenure", "session", "open", "--label", "a, b", "--", "--join", "a, b"][..],
            &["tenure", "node", "--", "--join", "a, b"],
            &["tenure", "run", "git", "log", "--after", "May 1, 2026"],
            &["tenure", "kv", "put", "a", " 1, 2\r\n"],
        ] {
            assert_eq!(read(words), words);
        }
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
        let page = std::fs::read_to_string(pages.join("tenure-kv-get.1")).expect("the page was written");
        assert!(page.contains("tenure kv get app/colour"), "the examples are missing: {page}");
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
