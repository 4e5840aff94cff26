//! `tenure map`: a distributed xargs. It runs one task per input line, and prints the outputs in the order of the
//! lines.
//!
//! ```text
//! find /usr/share/doc -type f | tenure map -- sha256sum {} > SUMS
//! ```
//!
//! With `--job`, the cluster owns the invocation: see [`job`]. The rest of this text is about an invocation without
//! `--job`.
//!
//! A *run* is one invocation of `tenure map`. Its two halves work concurrently. The `LineSubmitter` submits a task for
//! each line of the `Input`. The `Collector` waits for these tasks through the `ResultWaiter`, and passes their results
//! to the `LinePrinter` in order. The `PrintBacklog` holds the submitter back if it gets too far ahead.
//!
//! The invocation opens a session (`WaitingSession`), and attaches its tasks to it. That is how the nodes notice that
//! the invocation was killed. A task is *outstanding* from its submission until the invocation has its result. The
//! invocation then *acknowledges* the task, which tells the cluster that the result has been delivered.
//!
//! # Invariants
//!
//! * A line becomes one task, even if its submission is repeated. The idempotency key of the task names the session of
//!   the invocation and the number of the line.
//! * The output of each command is printed unchanged, as a whole and in order, also if the command failed. Failed
//!   lines are listed on stderr and make the exit code 1.
//! * A line whose output is lost with its node runs again, unless it runs at most once. An output that stays
//!   incomplete makes the exit code 1.
//! * A line that cannot be run is listed with the failed ones, and the other lines continue.
//! * The number of tasks in flight has a limit, and so has the memory for results that wait for an earlier line. So
//!   the input may be endless.
//! * A task is acknowledged when its output has arrived, or when its line is submitted again as a new task. The
//!   cluster may then evict its record when it nears the quota. A large output is only fetched when it is printed.
//! * When an invocation ends, all of its tasks that have not ended are cancelled, even those whose submission was in
//!   flight. If the invocation is killed, the nodes cancel them.
//! * If a node dies, the invocation takes longer, and nothing else happens. This is also true for the node that the
//!   invocation talks to.

mod acknowledgements;
mod backlog;
mod collector;
mod counts;
mod ended;
mod ends;
mod input;
pub mod job;
mod lines;
mod printer;
mod progress;
mod quota_notes;
mod settings;
mod template;
mod waiter;
mod work;

use std::cell::RefCell;
use std::num::{NonZeroU32, NonZeroU64};
use std::pin::pin;
use std::time::Duration;

use acknowledgements::Acknowledgements;
use backlog::PrintBacklog;
use clap::builder::NonEmptyStringValueParser;
use collector::Collector;
use counts::LineCounts;
use ends::EndWatcher;
use futures_util::FutureExt as _;
use futures_util::stream::FuturesUnordered;
use input::{Input, InputArgs};
use printer::{LinePrinter, ResultsArgs};
use quota_notes::QuotaNotes;
use settings::{at_a_time, settings};
use tenure_api::cluster::status;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{NewJob, NewJobSettings, NewTask};
use tenure_sdk::handler::exec::WaitGuard;
use tenure_state::bounds::MAX_BYTES;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use waiter::ResultWaiter;
use work::{LineSubmitter, OutstandingTasks};

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::signals::{Interrupts, exit_if_insisted, unread};
use crate::tasks::attached::WaitingSession;
use crate::tasks::hooks::HookArgs;
use crate::tasks::options::TaskOptionArgs;
use crate::tasks::outputs::CopiedPrefix;
use crate::tasks::sending::Uploader;

/// Flags of `map`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = NOTES,
    mut_arg("backoff", |flag| flag.help(
        "Delay before the first retry; the delay doubles with each further retry [default for a command: 250ms]"
    )),
    mut_arg("retries", |flag| flag.help(
        "Number of retries for a line that has failed [default for a command: 2, or 0 with --at-most-once]"
    )),
    mut_arg("start_in", |flag| flag.help(
        "Do not start a task until this long after its submission. This does not space out the starts; for that, use \
         a rate limit with --limit"
    )),
    mut_arg("keep", |flag| flag.help(
        "Retention period of a finished task or job, at least 2m [default: 1h, 4d for a dead task, 3d for a job]"
    )),
    mut_arg("folder", |flag| flag.help(
        "Run the commands in this directory, which must exist on at least one node. A relative path starts at the \
         current directory [default: the current directory]"
    ))
)]
pub struct Args {
    /// Run the lines as a job with this name. The job keeps running if this program exits; repeat the command to resume
    /// it, until it has finished
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    job: Option<String>,
    /// Exit as soon as the cluster has received all lines of the job
    #[arg(long, requires = "job", conflicts_with = "results")]
    detach: bool,
    /// Start the lines of the job only when these jobs have succeeded. If one of them fails or is cancelled, this job
    /// fails, too
    #[arg(long, requires = "job", value_delimiter = ',', value_name = "JOB[,JOB]")]
    after: Vec<String>,
    /// Start the lines of the job only when these jobs have finished, whatever their outcome
    #[arg(long, requires = "job", value_delimiter = ',', value_name = "JOB[,JOB]", conflicts_with = "after")]
    after_any: Vec<String>,
    /// Maximum number of tasks in progress at the same time [default: 256, or no limit with --job]
    #[arg(short, long, value_name = "N", value_parser = at_a_time)]
    #[arg(visible_alias = "concurrency")]
    jobs: Option<NonZeroU32>,
    /// Stop when this many lines have failed, and cancel the remaining lines
    #[arg(long, value_name = "N")]
    max_failures: Option<NonZeroU64>,
    #[command(flatten)]
    options: TaskOptionArgs,
    #[command(flatten)]
    results: ResultsArgs,
    #[command(flatten)]
    hook: HookArgs,
    #[command(flatten)]
    input: InputArgs,
}

const NOTES: &str = "\
Without --null, lines end with LF, CRLF or CR. Empty lines and byte order marks are skipped. If the command cannot \
run for a line, that line is reported as failed, and the other lines continue.

The paths of --send and --return may contain the same placeholders as the command: `--send {}` sends the file that \
each line names.

Outputs are printed complete, unchanged and in the order of the input lines. If all copies of a large output are lost \
before it is printed, the line runs again, unless you pass --at-most-once.

The --on-failure hook runs once for each failed line. With --job, it runs once for the whole job.

A running command can report its progress by writing a line such as `42% frame 42` to the file named by \
TENURE_PROGRESS. The last line of that file is shown for the first unfinished input line.

A table is read and checked whole before any row runs. In the command, `{-1}` is its last column. With a table or \
--paths, double the braces that should reach the command. `${HOME}` is never replaced.

With --job, the whole input is read first, and Ctrl-C only detaches from the job; see `tenure help job`. The \
remaining paragraphs describe a run without --job.

A slow line does not hold up the work on later lines. Their outputs wait in memory until the slow line has been \
printed. When these outputs reach 64 MiB, no further line starts.

When the cluster is short of space, it evicts the records of tasks whose outputs this program has received. If the \
cluster is still full, this program waits.

If this program exits early, the commands that are still running are stopped. With -o jsonl, it first prints every \
finished line, including lines that come after an unfinished line.";

/// Runs the subcommand.
///
/// # Errors
///
/// If the input cannot be read or the cluster refuses the tasks. Failed lines are no error, but make the exit code 1.
pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    // Turn the flags into a source of lines and a template for their tasks.
    let is_dry_run = args.input.dry_run;
    let task = args.options.task()?;
    let hook = args.hook.task_for(&task, &args.input.command_options)?;
    let input = Input::open(args.input, &frame.output)?;
    let task = NewTask { kind: input.kind().into(), on_failure: hook.map(Box::new), ..task };
    // `settings` is the template for the task of each line: the user's options, with the defaults of `map`.
    let mut settings = settings(task, &frame.output)?;
    if is_dry_run {
        return input.dry_run();
    }
    // Add the parts of each command that depend on the template and on the cluster, such as its environment variables.
    let input = input.complete(&settings)?;

    // With `--job`, the lines become a job of the cluster, and the rest of this function does not apply.
    if let Some(name) = &args.job {
        let job_settings = NewJobSettings {
            max_running: args.jobs.map(NonZeroU32::get),
            max_failures: args.max_failures.map(NonZeroU64::get),
            keep_ms: settings.keep_ms.take(),
            on_failure: settings.on_failure.take().map(|hook| *hook),
            ..NewJobSettings::default()
        };
        let printer = (!args.detach).then(|| LinePrinter::new(&args.results, frame, None)).transpose()?;
        let (any_end, after) = (!args.after_any.is_empty(), [args.after, args.after_any].concat());
        let new_job = NewJob { settings: job_settings, after, any_end, ..NewJob::default() };
        return job::map(name, input, settings, new_job, printer, frame).await;
    }

    // Without `--job`, this process owns the invocation. It sets up the submitter and the collector, runs them, and
    // cleans up.
    let mut counts = LineCounts::new(settings.retries);
    let base_cluster = frame.cluster()?;
    // If this process is itself the command of a task, its worker learns that it waits for other tasks.
    let mut wait_guard = WaitGuard::begin();
    // Only here is an unreachable cluster an error. Later, the invocation waits for it.
    if let Err(error) = base_cluster.fetch(status::STATUS.at(())).await
        && error.code == Code::Unreachable
    {
        return Err(error);
    }
    // In a short result, a large stdout is cut to its last lines, because it is also stored as a file. JSON output
    // prints only what is in the result, so it needs results of the full size.
    let input = if frame.output.is_json() { input } else { input.with_short_results() };

    // Set up the clients, the printer and the submitter.
    let output = frame.output.clone();
    // The invocation waits for a cluster without a quorum for at least as long as its tasks survive an outage.
    let outage_timeout = TIMEOUT + Duration::from_millis(settings.survive_outage_ms.unwrap_or_default());
    // A `patient` client retries until its timeout, even if every node refuses the connection. `noting` tells the user
    // when no node has responded for some seconds.
    let cluster = base_cluster.clone().timeout(outage_timeout).patient().noting(move |note| output.note(note));
    let printer = LinePrinter::new(&args.results, frame, Some(outage_timeout))?;
    printer.claim_directory(format!("run {:032x}", rand::random::<u128>()))?;
    let quota = base_cluster.clone().timeout(QUOTA_TIMEOUT).fetch(status::QUOTA.at(())).await;
    // The background work reads the commands' progress with this client, which does not have the long timeout.
    let background_client = base_cluster.clone();
    // The latest progress that a command has reported, for the collector to show.
    let progress = RefCell::new(None);
    let submitter = LineSubmitter {
        // The session to which the tasks are attached. It outlasts any outage that they are meant to survive.
        presence: WaitingSession::new(base_cluster, "map", outage_timeout).for_task(&settings),
        // Uploads the files of `--send`.
        uploader: Uploader::new(cluster.clone(), None, input.packed(), &frame.output),
        cluster: cluster.clone(),
        settings,
        outstanding: OutstandingTasks::default(),
        // Limits how far the submitter gets ahead of the printer, given `--jobs` and the cluster's quota.
        backlog: PrintBacklog::new(args.jobs, quota.map_or(MAX_BYTES, |quota| quota.quota_bytes)),
        // Tells the user when the invocation waits because the cluster is full.
        shortage: QuotaNotes::new(frame.output.clone()),
        stopping: CancellationToken::new(),
    };
    let mut input_items = input.read();
    // This channel carries each submitted line, with the id of its task, from the submitter to the collector.
    let (recorded_sender, recorded) = mpsc::unbounded_channel();

    // Submit the lines and print their results concurrently, until the work is done, a signal arrives or the timeout
    // expires. Then cancel any unfinished tasks, and send the last acknowledgements.
    let ended = {
        let mut submit = pin!(submitter.submit_all(&mut input_items, recorded_sender).fuse());
        // Build the half that waits for the results and prints them. `folder` is the directory of `--results`.
        let folder = printer.folder.as_ref().map(|folder| folder.path.clone());
        let acknowledgements =
            Acknowledgements::new(background_client.clone().timeout(outage_timeout).patient(), None, folder);
        let waiter =
            ResultWaiter { submitter: &submitter, printer: &printer, ends: EndWatcher::new(cluster), acknowledgements };
        let (waits, output) = (FuturesUnordered::new(), &frame.output);
        let mut collector = Collector {
            waiter: &waiter,
            recorded,
            waits,
            counts: &mut counts,
            output,
            // The part of a line's output that has been printed already. It is empty at first.
            copied: CopiedPrefix::default(),
            failures_left: args.max_failures.map(NonZeroU64::get),
        };

        // Run both halves.
        let submit_and_print = async { tokio::try_join!(&mut submit, collector.print_all(&progress)).map(drop) };
        let mut interrupts = Interrupts::listen();
        // From here on, a Ctrl-C after the first signal ends the process, even during the clean-up.
        exit_if_insisted();
        let ended = tokio::select! {
            result = submit_and_print => MapEnd::Finished(result),
            exit = interrupts.next() => MapEnd::Interrupted(exit),
            // The reader of stdout has closed the pipe, as `head` does.
            exit = unread() => MapEnd::Interrupted(exit),
            () = expiry(frame.timeout) => MapEnd::Expired,
            // These three run in the background. They read the progress, tell this process's own worker (if any) which
            // task it waits for, and send acknowledgements.
            () = progress::follow(background_client, &submitter.outstanding, &progress, &frame.output) => {
                unreachable!("it never ends")
            }
            () = progress::name_first(&submitter.outstanding, &mut wait_guard) => unreachable!("it never ends"),
            () = waiter.acknowledgements.keep_sending() => unreachable!("it never ends"),
        };

        // Clean up, unless the user insists on exiting with a further Ctrl-C.
        let clean_up = async {
            if !matches!(ended, MapEnd::Finished(Ok(()))) {
                let is_stdout_open = !matches!(ended, MapEnd::Interrupted(Exit::UNREAD));
                collector.stop(submit, is_stdout_open).await;
            }
            waiter.acknowledgements.finish(ACKNOWLEDGE_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            () = interrupts.insisted() => {}
            () = clean_up => {}
        }
        ended
    };

    // End the session, and report how the invocation has ended.
    submitter.presence.end().await;
    match ended {
        MapEnd::Finished(Ok(())) => Ok(counts.finish(&frame.output)),
        MapEnd::Finished(Err(error)) => Err(counts.add_to_error(error)),
        MapEnd::Interrupted(exit) => Ok(exit),
        MapEnd::Expired => Err(Diagnostic::new(Code::Timeout, "stopped by --timeout before all lines were done")
            .hint("to limit each line, use --attempt-timeout")),
    }
}

/// The way in which an invocation ended.
enum MapEnd {
    Finished(Result<(), Diagnostic>),
    Interrupted(Exit),
    Expired,
}

/// Waits until `--timeout` has expired. Never returns if that flag was not given.
async fn expiry(timeout: Option<Duration>) {
    match timeout {
        Some(timeout) => tokio::time::sleep(timeout).await,
        None => std::future::pending().await,
    }
}

/// Time without a quorum after which an invocation gives up, beyond the outage that its tasks survive.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Time limit for the last acknowledgements of an invocation.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit for reading the quota. Without a response, an invocation assumes the default quota.
const QUOTA_TIMEOUT: Duration = Duration::from_secs(2);
