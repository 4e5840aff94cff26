//! `tenure job retry`, and the search for missing outputs.
//!
//! Suppose that `tenure map` has run a command for each of 1,000 input lines as a job, and ten lines have failed. `job
//! retry` runs these ten again. The user may instead name lines, or ask with `--missing` for the lines that have
//! succeeded but whose output is gone, for example with the disk of a node. `job attach` uses the same search.
//!
//! A *line* is a line of the input, as users count it. A *number* is the position of a task in its job. The two differ
//! if the input has a header or empty lines (see `numbering`).

use std::path::PathBuf;

use futures_util::stream::{self, StreamExt as _};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::{jobs, task};
use tenure_api::text::{counted, quoted};
use tenure_api::types::{Delivery, RetriedJob, RetryJob, Task, TaskState};

use super::handle::{JobHandle, PAGE, TIMEOUT};
use super::{numbering, sent_files};
use crate::shell::frame::CommandFrame;
use crate::shell::output::Format;
use crate::tasks::map::printer::FETCHES_MAX;
use crate::tasks::map::progress::warn_if_stuck;
use crate::tasks::options::changes::OptionChanges;
use crate::tasks::options::headings;
use crate::tasks::outputs::{CommandOutput, OutputError, OutputFetcher, ResultsDirectory};
use crate::tasks::sending::FileOptions;

/// Flags of `job retry`.
#[derive(Debug, clap::Args)]
pub struct Retry {
    /// Name of the job
    name: String,
    /// Run these lines instead of the failed and cancelled lines, even if they have succeeded; at most 1000
    #[arg(value_name = "LINE")]
    lines: Vec<u64>,
    /// Instead, run the tasks that have succeeded but whose output is missing or truncated
    #[arg(long, conflicts_with = "lines", help_heading = headings::SELECTION)]
    missing: bool,
    /// With --missing, skip the lines whose output is saved in this directory
    #[arg(long, value_name = "DIR", requires = "missing", conflicts_with = "lines", help_heading = headings::SELECTION)]
    results: Option<PathBuf>,
    /// Include at-most-once tasks, although they may already have run
    #[arg(long, help_heading = headings::SELECTION)]
    lost: bool,
    /// Send this file or directory to the retried lines, such as a corrected script. It replaces the version that the
    /// job has sent as a whole; may be repeated
    #[arg(long, value_name = "PATH", help_heading = headings::ENVIRONMENT)]
    send: Vec<PathBuf>,
    #[command(flatten)]
    changes: Box<OptionChanges>,
}

pub(super) async fn run(args: Retry, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let (resources, changes) = (args.changes.resources.amounts()?, args.changes.options()?);
    let has_changes = changes.is_some() || !resources.is_empty() || !args.send.is_empty();
    let (job, output) = (frame.cluster()?.fetch(jobs::GET.at(&args.name)).await?, &frame.output);
    let handle = JobHandle::new(&job, frame)?;
    let files = FileOptions { send: args.send, ..FileOptions::default() };
    let named_tasks = numbering::tasks_of(&handle, &args.lines, files.is_used()).await?;
    let numbers = numbers_to_retry(&named_tasks, args.lost)?;
    // Uploads the files of `--send`, which replace the versions that the job has sent.
    let send = sent_files::upload_replacements(&files, &named_tasks, &handle).await?;
    let request = RetryJob { lost: args.lost, resources, changes, send, ..RetryJob::default() };

    // Retry the tasks without an output, or the whole job, or the named lines.
    let mut response = RetriedJob { job, ..RetriedJob::default() };
    // `left_out` is the number of at-most-once tasks that are not retried, because `--lost` was not given.
    let left_out = if args.missing {
        let directory = args.results.as_deref().map(ResultsDirectory::open).transpose()?;
        let outcome = retry_missing(&handle, &request, directory.as_ref(), &mut response).await;
        outcome
            .map_err(|error| error.cause(format!("retried before this error: {}", counted(response.retried, "task"))))?
    } else if args.lines.is_empty() {
        response = handle.retry(request).await?;
        if args.lost { 0 } else { response.job.lost }
    } else {
        response = handle.retry(RetryJob { numbers: Some(numbers), ..request }).await?;
        0
    };

    match output.format() {
        Format::Json | Format::Jsonl => output.json(&response),
        Format::Name => output.line(&args.name),
        Format::Table | Format::Wide => {
            output.line(format!("{}: {} will run again", args.name, counted(response.retried, "task")))
        }
    }

    // Tell the user what the retry has not changed, and what to do next.
    let has_retried = response.retried > 0;
    if has_changes && !has_retried && response.job.waiting > 0 {
        output
            .warning("only finished tasks get the new options; to change waiting tasks, use `tenure job cancel` first");
    } else if files.is_used() && response.job.waiting + response.job.running > response.retried {
        output.warning("only the retried lines get the new files; the unfinished lines keep the earlier ones");
    }
    if has_retried && !files.is_used() && sends_files(&handle).await {
        output.note("the lines run with the files as they were sent; `tenure job retry --send PATH` replaces one");
    }
    if has_retried && files.is_used() {
        output
            .note(format!("`tenure job attach {}` prints the outputs, and fetches returned files", quoted(&args.name)));
    }
    warn_if_stuck(&response.job, &handle.cluster, output).await;
    if left_out > 0 {
        let tasks = counted(left_out, "at-most-once task");
        output.warning(&format!(
            "left out: {tasks}; `tenure job retry --lost` includes them, although they may have run"
        ));
    }
    Ok(())
}

/// Returns true if the first line of a job has sent files. It only serves a hint, so errors are ignored.
async fn sends_files(job: &JobHandle) -> bool {
    sent_files::first_command(&job.name, &job.cluster).await.is_some_and(|command| !command.send.is_empty())
}

/// Returns the numbers that the tasks have in their job. Refuses a lost task unless `lost` is set. The cluster would
/// refuse it too, but its error would not name the line.
fn numbers_to_retry(tasks: &[Task], lost: bool) -> Result<Vec<u64>, Diagnostic> {
    if let Some(task) = tasks.iter().find(|task| task.state == TaskState::Lost && !lost) {
        let line = numbering::line_of(task).number;
        return Err(Diagnostic::new(Code::Invalid, format!("line {line} is lost, so no line was retried"))
            .hint("`tenure job retry --lost` includes it, although it may have run"));
    }
    Ok(tasks.iter().filter_map(|task| task.number).collect())
}

/// Retries the tasks without an output, and adds them to `total`. Returns the number of such tasks that it has left
/// out, because they must not run twice.
async fn retry_missing(
    job: &JobHandle,
    request: &RetryJob,
    directory: Option<&ResultsDirectory>,
    total: &mut RetriedJob,
) -> Result<u64, Diagnostic> {
    let outputs = OutputFetcher::new(job.cluster.clone(), &job.output, Some(TIMEOUT));
    let (mut next, mut left_out) = (Some(1), 0);
    while let Some(from) = next {
        let (page, mut tasks) = (job.tasks(from, PAGE).await?, Vec::new());
        job.output.status(&format!("checking the outputs: {from} of {}", page.job.total));
        for task in missing(page.tasks.iter(), &outputs, directory).await? {
            if request.lost || may_run_twice(job, &task.id).await? {
                tasks.push(task);
            } else {
                left_out += 1;
            }
        }
        if !tasks.is_empty() {
            let retried_page = job.retry(naming(&tasks, request.clone())).await?;
            *total = RetriedJob { retried: total.retried + retried_page.retried, ..retried_page };
        }
        next = page.next;
    }
    Ok(left_out)
}

/// Returns `request`, restricted to exactly these tasks. Each task is named by its id as well as by its number, so the
/// retry leaves out a line that another client has retried meanwhile, which has a new id.
pub(super) fn naming(tasks: &[&Task], request: RetryJob) -> RetryJob {
    let (numbers, ids) = tasks.iter().filter_map(|task| Some((task.number?, task.id.clone()))).unzip();
    RetryJob { numbers: Some(numbers), tasks: Some(ids), ..request }
}

/// Returns the tasks that are done, but whose complete output is neither in the results directory nor on a reachable
/// node.
pub(super) async fn missing<'a>(
    tasks: impl Iterator<Item = &'a Task>,
    outputs: &OutputFetcher,
    directory: Option<&ResultsDirectory>,
) -> Result<Vec<&'a Task>, Diagnostic> {
    let check = |task: &'a Task| async move {
        let (output, line) = (CommandOutput::of(task), numbering::line_of(task).number);
        // A saved result is enough, unless `job attach` has returned files to fetch.
        if let Some(directory) = directory
            && directory.has_result(line, &output).await
            && !output.has_returned_files()
        {
            return (task, Ok(()));
        }
        (task, outputs.check(&output).await)
    };
    let done = tasks.filter(|task| task.state == TaskState::Done);
    let (mut checks, mut missing) = (stream::iter(done).map(check).buffered(FETCHES_MAX), Vec::new());
    while let Some((task, checked)) = checks.next().await {
        match checked {
            Ok(()) => {}
            Err(OutputError::Missing(_) | OutputError::Damaged(_) | OutputError::Incomplete(_)) => missing.push(task),
            Err(OutputError::Other(error)) => return Err(error),
        }
    }
    Ok(missing)
}

async fn may_run_twice(job: &JobHandle, id: &str) -> Result<bool, Diagnostic> {
    let task = job.cluster.fetch(task::GET.at(id)).await?;
    Ok(task.options.is_some_and(|options| options.delivery == Delivery::AtLeastOnce))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_of_a_lost_task_names_its_line() {
        let tasks = [Task { number: Some(2), line: Some(5), state: TaskState::Lost, ..Task::default() }];
        assert!(numbers_to_retry(&tasks, false).unwrap_err().message.starts_with("line 5 is lost"));
        assert_eq!(numbers_to_retry(&tasks, true).unwrap(), [2]);
    }
}
