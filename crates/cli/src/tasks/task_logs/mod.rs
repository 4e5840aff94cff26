//! `tenure task logs`: the output of a task, also while it runs.
//!
//! The user names a task directly, or through its job or its schedule (`LogSubject`). Each attempt of the task has its
//! own log, which is what it has printed. A `LogReader` opens a `LogCursor` on one such log, and the cursor returns it
//! in `LogPart`s.
//!
//! # Invariants
//!
//! * The output is printed unchanged and once, even if the contacted node is lost meanwhile.
//! * With `--follow`, the next attempt follows if one starts. Without it, the command prints one attempt and ends.

mod log_subject;
mod reader;
mod tail;

use serde_json::json;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::task;
use tenure_api::types::encoded;

pub(crate) use self::log_subject::LogSubject;
pub(super) use self::reader::{LogCursor, LogPart, LogReader};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Output;
use crate::shell::signals::unread;
use crate::tasks::task_name::TaskName;

/// Flags of `task logs`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// ID or idempotency key of the task
    #[arg(required_unless_present_any = ["job", "schedule"], conflicts_with_all = ["job", "number", "schedule"])]
    task: Option<TaskName>,
    /// Select a task of this job: the first failed task, or else the first unfinished task, or else the last task
    #[arg(long, value_parser = parse::name, value_name = "NAME")]
    job: Option<String>,
    /// With --job, select the task with this position in the job, counted from 1. To select an input line of
    /// `tenure map`, use `tenure job logs`
    #[arg(long, requires = "job", value_parser = clap::value_parser!(u64).range(1..), value_name = "N")]
    number: Option<u64>,
    /// Select the last run of this schedule
    #[arg(long, value_parser = parse::name, value_name = "NAME", conflicts_with_all = ["job", "number"])]
    schedule: Option<String>,
    #[command(flatten)]
    reading: LogSelection,
}

/// The part of a task's output to print.
#[derive(Debug, clap::Args)]
pub(crate) struct LogSelection {
    /// Keep printing new output until the task has finished, including the output of later attempts
    #[arg(short, long)]
    follow: bool,
    /// Number of the attempt, counted from 1 [default: the last attempt; with --follow, the first attempt if none has
    /// started]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..), value_name = "NUMBER")]
    attempt: Option<u32>,
    /// Start this many lines before the current end of the log
    #[arg(short = 'n', long, value_name = "LINES")]
    tail: Option<usize>,
}

pub(crate) async fn run(
    Args { task, job, number, schedule, reading }: Args,
    frame: &CommandFrame,
) -> Result<Exit, Diagnostic> {
    let job_task = job.map(|job| LogSubject::Job(job, number));
    let subject = task.map(LogSubject::Task).or(job_task).or(schedule.map(LogSubject::Schedule));
    print(subject.expect("clap asks for one of them"), reading, frame).await
}

/// Prints the output of a task. Ends early if the reader closes the pipe.
pub(crate) async fn print(
    subject: LogSubject,
    reading: LogSelection,
    frame: &CommandFrame,
) -> Result<Exit, Diagnostic> {
    tokio::select! {
        result = print_attempts(subject, reading, frame) => result.map(|()| Exit::OK),
        exit = unread() => Ok(exit),
    }
}

async fn print_attempts(subject: LogSubject, reading: LogSelection, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let task = subject.task(&cluster, output).await?;
    let (last_attempt, is_following) = match cluster.fetch(task::GET.at(&task)).await {
        // The task's record has expired. With the attempt number 0, the node looks up the last attempt in the history.
        Err(error) if error.code == Code::NotFound => (0, false),
        known => (known?.attempts, reading.follow),
    };
    // The cluster has just responded, so an outage from here on is probably temporary. A `patient` client retries.
    let reader =
        LogReader { cluster: cluster.patient(), output: output.clone(), task, is_following, timeout: frame.timeout };
    let first_attempt = reading.attempt.unwrap_or(last_attempt);
    // An attempt that has not begun has no end yet from which `--tail` could count.
    let has_not_begun = is_following && !(1..=last_attempt).contains(&first_attempt);
    let mut offset = match reading.tail {
        Some(lines) if !has_not_begun => tail::start(&reader, first_attempt, lines).await?,
        _ => 0,
    };
    if !is_following {
        return print_log(reader.log(first_attempt, offset), output, is_following).await;
    }
    // `first_attempt` is 0 if the task has not started yet; attempts are numbered from 1.
    for number in first_attempt.max(1).. {
        // This waits for the attempt, and returns false if the task has ended without it.
        if !reader.begins(number).await? {
            break;
        }
        if number > first_attempt.max(1) {
            output.note(format!("{task}#{number} begins"));
        }
        // The offset from `--tail` applies only to the first log. Later ones are printed from their start.
        print_log(reader.log(number, std::mem::take(&mut offset)).until_end(), output, is_following).await?;
        if reading.attempt.is_some() {
            break;
        }
    }
    Ok(())
}

/// Prints the log of one attempt. A log that was removed is an error, or only a warning if `is_following`, because
/// later attempts may still have theirs.
async fn print_log(mut log: LogCursor<'_>, output: &Output, is_following: bool) -> Result<(), Diagnostic> {
    while let Some(LogPart { attempt, offset, gap, is_removed, bytes }) = log.next().await? {
        if is_removed {
            let message = format!("the log of {} was removed", attempt.as_deref().unwrap_or("the attempt"));
            if !is_following {
                let hint = "its node has needed the space; `tenure node --all-task-logs` sets the limit for logs";
                return Err(Diagnostic::new(Code::NotFound, message).hint(hint));
            }
            output.warning(&message);
        } else if gap > 0 {
            output.note(format!(
                "{gap} bytes of older output have been discarded, or were stored on a node that has left"
            ));
        }
        if output.is_json() && !bytes.is_empty() {
            let (text, encoding) = encoded(&bytes);
            output.json_line(
                json!({ "attempt": attempt, "offset": offset, "output": text, "output_encoding": encoding }),
            );
        } else {
            output.bytes(&bytes);
        }
    }
    Ok(())
}
