//! `tenure map --job` and `tenure job`: runs that the cluster owns, so that they outlive this process.
//!
//! A plain `tenure map` needs its process until the last line is done. With `--job`, the process sends all lines to the
//! cluster, and then only *attaches*: it prints the outputs in order, and can be stopped and started again. This file
//! has the verbs and their entry points.
//!
//! # Invariants
//!
//! * A signal or `--timeout` ends only this process. The job keeps running.
//! * A command that waits does so through any outage, once the cluster has responded to it.
//! * An input, a command or an option that differs from the job's is refused before anything changes. So is the
//!   repetition of a job that has finished.

mod attach;
mod handle;
mod job_input;
mod numbering;
mod retry;
mod saver;
mod sent_files;
mod settings;
mod spool;
mod view;

use std::cell::{Cell, RefCell};

use attach::{Attachment, IfMissing};
use handle::JobHandle;
use job_input::JobInput;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::jobs::{self, JobIdQuery};
use tenure_api::text::{counted, quoted};
use tenure_api::types::{CancelJob, JobState, NewJob, NewTask};

use super::input::Input;
use super::printer::{LinePrinter, ResultsArgs};
use super::settings::may_run_twice;
use super::work::OutstandingTasks;
use super::{expiry, progress};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::signals::{Interrupts, exit_if_insisted};
use crate::tasks::outputs::erase;
use crate::tasks::task_list::{self, TaskFilterArgs};
use crate::tasks::task_logs::{self, LogSelection, LogSubject};

/// The verbs under `job`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// List the jobs with their progress
    Ls,
    /// Show the progress, settings and resource usage of a job, and its failures grouped by error
    Get {
        /// Name of the job
        name: String,
    },
    /// List the tasks of a job
    Tasks(JobTasksArgs),
    /// Print the log of one task of a job
    Logs(JobLogsArgs),
    /// Print the outputs of a job in the order of its input lines, until the job has finished
    ///
    /// Ctrl-C detaches from the job, which keeps running. Exits with 1 if a line has failed, if an output is missing,
    /// or if a line was retried after its output was printed.
    ///
    /// The files that the commands return are written into the current directory. A file that was written there before
    /// is fetched again only if it is missing, another job has replaced it, or its line has been retried.
    Attach(Attach),
    /// Wait until a job has finished; exits with 1 unless all its tasks have succeeded
    Wait {
        /// Name of the job
        name: String,
    },
    /// Run the failed and cancelled tasks of a job again
    ///
    /// A resource flag such as --memory replaces the amount that these tasks request, and 0 removes the request. Their
    /// other resource requests are kept.
    Retry(retry::Retry),
    /// Change or clear some settings of a job, and keep the others
    Set(settings::SetJobArgs),
    /// Stop starting the tasks of a job; running tasks continue
    Pause {
        /// Name of the job
        name: String,
    },
    /// Allow the tasks of a paused job to start again
    Resume {
        /// Name of the job
        name: String,
    },
    /// Cancel the unfinished tasks of a job, and keep its results
    Cancel {
        /// Name of the job
        name: String,
        /// Reason to show with the job and its cancelled tasks
        #[arg(long)]
        reason: Option<String>,
    },
    /// Remove a job and its results
    Rm {
        /// Name of the job
        name: String,
        /// Remove the job even if it has not finished, and cancel its tasks
        #[arg(short, long)]
        force: bool,
    },
    /// Remove a job, and erase its outputs, logs and history on all nodes
    ///
    /// This cannot be undone. All earlier jobs with the same name are erased as well. Exits with 1 if a task cannot be
    /// erased yet.
    Erase {
        /// Name of the job, which may already have been removed
        #[arg(value_parser = tenure_api::parse::name)]
        name: String,
        /// Erase the job even if it has not finished, and cancel its tasks
        #[arg(short, long)]
        force: bool,
    },
}

/// Flags of `job tasks`.
#[derive(Debug, clap::Args)]
pub struct JobTasksArgs {
    /// Name of the job
    name: String,
    #[command(flatten)]
    filter: TaskFilterArgs,
}

/// Flags of `job logs`.
#[derive(Debug, clap::Args)]
pub struct JobLogsArgs {
    /// Name of the job
    name: String,
    /// Number of the input line, as shown by `job tasks` and in reports of failures [default: the first failed task, or
    /// else the first unfinished task, or else the last task]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    line: Option<u64>,
    #[command(flatten)]
    reading: LogSelection,
}

/// Flags of `job attach`.
#[derive(Debug, clap::Args)]
pub struct Attach {
    /// Name of the job
    name: String,
    /// Start with the output of this input line
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    from: u64,
    #[command(flatten)]
    results: ResultsArgs,
}

/// Runs the subcommand.
///
/// # Errors
///
/// If the cluster cannot be reached, has no such job, or refuses the change.
pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Ls => view::list(frame).await?,
        Verb::Get { name } => view::get(&name, frame).await?,
        Verb::Tasks(JobTasksArgs { name, filter }) => {
            let job = JobHandle::find(&name, frame).await?;
            task_list::of_job(job.name, filter, frame).await?;
        }
        Verb::Logs(JobLogsArgs { name, line, reading }) => {
            let source = match line {
                Some(line) => LogSubject::Line(name, line),
                None => LogSubject::Job(name, None),
            };
            return task_logs::print(source, reading, frame).await;
        }
        Verb::Attach(Attach { name, from, results }) => {
            let work = async {
                let job = JobHandle::find(&name, frame).await?;
                Attachment::new(&job, &LinePrinter::new(&results, frame, None)?, IfMissing::Report, from).run().await
            };
            return until_stopped(work, || advice_after_detach(&name), frame).await;
        }
        Verb::Wait { name } => return until_stopped(wait(&name, frame), || advice_after_detach(&name), frame).await,
        Verb::Retry(args) => retry::run(args, frame).await?,
        Verb::Set(args) => settings::set(args, frame).await?,
        Verb::Pause { name } => settings::set_paused(&name, true, frame).await?,
        Verb::Resume { name } => settings::set_paused(&name, false, frame).await?,
        Verb::Cancel { name, reason } => {
            let request = CancelJob { id: None, reason: reason.unwrap_or_default() };
            let job = frame.cluster()?.call(jobs::CANCEL, &name, &request).await?;
            view::print(&job, &frame.output);
        }
        Verb::Rm { name, force } => remove(&name, force, frame).await?,
        Verb::Erase { name, force } => return erase::job(&name, force, frame).await,
    }
    Ok(Exit::OK)
}

/// Runs `tenure map --job`: reads the input, creates or resumes the job, and sends its lines. `task` is the template
/// with the options that all lines share, and `new_job` has the settings and the dependencies of the job. With a
/// `printer`, the process then attaches. Without one, it exits as soon as the cluster has all lines.
pub(super) async fn map(
    name: &str,
    input: Input,
    task: NewTask,
    new_job: NewJob,
    printer: Option<LinePrinter>,
    frame: &CommandFrame,
) -> Result<Exit, Diagnostic> {
    // If the output of a line is lost, the line runs again, provided that the user allows it to run twice.
    let if_missing = if may_run_twice(&task) { IfMissing::Remake } else { IfMissing::Report };
    let is_uploaded = Cell::new(false);
    let work = async {
        // Refuse the directory of another job before this job exists.
        if let Some(folder) = printer.as_ref().and_then(|printer| printer.folder.as_ref()) {
            match JobHandle::find(name, frame).await {
                Err(error) if error.code == Code::NotFound => folder.check_owner(None)?,
                found => folder.check_owner(Some(&found?.identity()))?,
            }
        }
        if input.sends_files() {
            sent_files::check_dependencies(input.sent_paths(), &new_job.after, &frame.cluster()?, &frame.output)
                .await?;
        }
        let (handle, job) = JobInput::read(name, input, task, frame).await?.send(new_job).await?;
        is_uploaded.set(true);
        if let Some(printer) = &printer {
            let first_line = 1;
            return Attachment::new(&handle, printer, if_missing, first_line).run().await;
        }
        let (lines, name) = (counted(job.total, "line"), quoted(name));
        let done = if job.total == 1 {
            format!("the cluster has the line; `tenure job attach {name}` prints its output")
        } else {
            format!("the cluster has all {lines}; `tenure job attach {name}` prints their outputs")
        };
        view::confirm(&job, &done, &frame.output);
        progress::warn_if_stuck(&job, &handle.cluster, &frame.output).await;
        view::note_retry(&job, &handle).await;
        Ok(Exit::OK)
    };
    until_stopped(
        work,
        || if is_uploaded.get() { advice_after_detach(name) } else { job_input::RESUME.to_owned() },
        frame,
    )
    .await
}

async fn wait(name: &str, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let handle = JobHandle::find(name, frame).await?;
    // `progress::follow` reports on the tasks in `awaited` while `handle.ended` waits for the job.
    let (awaited, reported) = (OutstandingTasks::default(), RefCell::new(None));
    let job = tokio::select! {
        job = handle.ended(&awaited) => job?,
        () = progress::follow(handle.cluster.clone(), &awaited, &reported, &frame.output) => unreachable!("it never ends"),
    };
    view::print(&job, &frame.output);
    view::note_retry(&job, &handle).await;
    Ok(if job.state == JobState::Done { Exit::OK } else { Exit::FAILED })
}

async fn remove(name: &str, is_forced: bool, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let cluster = frame.cluster()?;
    let job = cluster.fetch(jobs::GET.at(name)).await?;
    if !is_forced && matches!(job.state, JobState::Open | JobState::Running) {
        return Err(Diagnostic::new(Code::Conflict, format!("the job {name} is still {}", job.state))
            .hint(format!("`tenure job rm --force {}` cancels and removes it", quoted(name))));
    }
    let job = cluster.call(jobs::REMOVE, name, &JobIdQuery { id: Some(job.id) }).await?;
    view::confirm(&job, &format!("{name} is removed"), &frame.output);
    Ok(())
}

/// Runs `work` until a signal arrives or `--timeout` expires. `advice` then tells the user how to continue.
async fn until_stopped(
    work: impl Future<Output = Result<Exit, Diagnostic>>,
    advice: impl Fn() -> String,
    frame: &CommandFrame,
) -> Result<Exit, Diagnostic> {
    let mut interrupts = Interrupts::listen();
    exit_if_insisted();
    tokio::select! {
        result = Box::pin(work) => result,
        exit = interrupts.next() => {
            frame.output.note(advice());
            Ok(exit)
        }
        () = expiry(frame.timeout) => {
            let why = "stopped by --timeout, which only limits this program; \
                       to limit each line, use `tenure map --attempt-timeout`";
            Err(Diagnostic::new(Code::Timeout, why).hint(advice()))
        }
    }
}

/// Returns the advice for a user who has stopped this process while the job keeps running.
fn advice_after_detach(name: &str) -> String {
    let name = quoted(name);
    format!(
        "the job keeps running; `tenure job attach {name}` prints its outputs, and `tenure job cancel {name}` stops it"
    )
}
