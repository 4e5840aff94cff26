//! The outputs of a job, printed in the order of its lines while it runs.
//!
//! This is `tenure job attach`. The reader remembers the number of the next task, so it can continue at any node. One
//! page of results is in memory, and the id of each printed task.
//!
//! Each task of the job runs the command for one *line* of the input. The tasks are numbered from 1 without gaps. A
//! task's number can differ from the number of its line, because empty lines and headers have no task. To *remake* a
//! line is to run it again because its output is missing.
//!
//! With `--results`, the outputs are saved in a directory. An *acknowledgement* tells the cluster that an output was
//! saved, and its line then counts as *delivered*.
//!
//! `run` calls `print_all`, which reads pages of finished tasks. `print_page` fetches their outputs concurrently, and
//! delivers them in order. If a line has to run again, `print_page` stops there, and `print_all` reads the
//! next page from that task on.
//!
//! Another client may retry a line that is already printed, which gives the line a new task. The reader cannot take an
//! output back, so it compares the ids at the end, and fails if one has changed.

use std::cell::RefCell;

use futures_util::stream::{self, StreamExt as _};
use tenure_api::client::LONG_POLL;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::text::{counted, quoted};
use tenure_api::types::{self, Job, JobState, JobTasks, RetryJob, TaskState};
use tenure_protocol::TaskId;
use tenure_protocol::access::HIDDEN;
use tenure_sdk::handler::exec::WaitGuard;

use super::handle::{JobHandle, TIMEOUT};
use super::saver::Saver;
use super::{numbering, retry, view};
use crate::shell::exit::Exit;
use crate::shell::progress_line::ProgressLine;
use crate::shell::signals::unread;
use crate::tasks::map::acknowledgements::Acknowledgements;
use crate::tasks::map::counts::LineCounts;
use crate::tasks::map::ended::EndedLine;
use crate::tasks::map::printer::{FETCHES_MAX, LinePrinter, NextStep};
use crate::tasks::map::progress;
use crate::tasks::map::work::{OutstandingTasks, SubmittedLine};
use crate::tasks::outputs::{CommandOutput, CopiedPrefix, OutputError};

/// A reader of the results of a job.
pub(super) struct Attachment<'a> {
    handle: &'a JobHandle,
    printer: &'a LinePrinter,
    if_missing: IfMissing,
    /// The line at which the outputs begin.
    from: u64,
    next: NextLine,
    /// The tasks of the printed lines, in order. The last one is the task before `next`.
    printed_tasks: Vec<Option<TaskId>>,
    counts: LineCounts,
    /// True if a line was reported because its output is missing.
    has_missed: bool,
}

/// The treatment of a line whose output is missing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfMissing {
    Report,
    /// The line runs again, unless it was delivered or the job was stopped. This is for tasks that may run twice.
    Remake,
}

/// The first line that is not printed completely.
#[derive(Default)]
struct NextLine {
    /// The number of its task in the job, from which the next page is read.
    number: u64,
    /// The number of the input line after the last printed one. It is used only in error messages.
    line: u64,
    /// The part of its output that is already printed.
    copied: CopiedPrefix,
    /// The number of times that it has been remade.
    remakes: u32,
}

impl<'a> Attachment<'a> {
    pub(super) fn new(handle: &'a JobHandle, printer: &'a LinePrinter, if_missing: IfMissing, from: u64) -> Self {
        let next = NextLine { line: from, ..NextLine::default() };
        Self {
            handle,
            printer,
            if_missing,
            from,
            next,
            printed_tasks: Vec::new(),
            counts: LineCounts::default(),
            has_missed: false,
        }
    }

    /// Prints all lines and a summary, and returns the exit code.
    pub(super) async fn run(mut self) -> Result<Exit, Diagnostic> {
        let JobHandle { name, cluster, output, .. } = self.handle;
        // The unfinished task that holds up the printing, and the progress that it has last reported.
        let awaited = OutstandingTasks::default();
        let task_progress = RefCell::new(None);
        // If this process is itself the command of a task, this guard tells its worker about the wait.
        let mut waiting = WaitGuard::begin();
        self.printer.claim_directory(self.handle.identity())?;
        let directory = self.printer.folder.as_ref().map(|folder| folder.path.clone());
        let acknowledgements = Acknowledgements::new(cluster.clone(), Some((name.clone(), self.handle.id)), directory);

        // Print all lines. The other branches run alongside, and only a closed pipe ends the printing early.
        let printing = tokio::select! {
            result = self.print_all(&acknowledgements, &awaited, &task_progress) => result,
            () = acknowledgements.keep_sending() => unreachable!("it never ends"),
            // The reader of stdout has closed the pipe.
            exit = unread() => return Ok(exit),
            // Keeps `task_progress` up to date with the progress of the awaited task.
            () = progress::follow(cluster.clone(), &awaited, &task_progress, output) => unreachable!("it never ends"),
            // If this process is itself the command of a task, tells its worker which task it waits for.
            () = progress::name_first(&awaited, &mut waiting) => unreachable!("it never ends"),
        };
        let mut job =
            printing.map_err(|error| error.cause(format!("the outputs end before line {}", self.next.line)))?;
        acknowledgements.finish(TIMEOUT).await;

        // Fail if a retry has replaced the task of a printed line.
        let retried = self.retried_lines(&mut job).await;
        let retried =
            retried.map_err(|error| error.cause("the outputs are complete, but a retry may have replaced some"))?;
        let folder = self.printer.folder.as_ref().map(|folder| quoted(&folder.path.to_string_lossy()));
        let flag = folder.map(|folder| format!(" --results {folder}")).unwrap_or_default();
        if let Some(first) = retried.first() {
            // The counts describe the earlier results, so no summary is printed.
            output.warning(&format!(
                "a retry has superseded the results of {}, beginning with line {first}; \
                 `tenure job attach {}{flag}` fetches the current results",
                counted(retried.len() as u64, "line"),
                quoted(name),
            ));
            return Ok(Exit::FAILED);
        }

        // Print the summary, and the hints for failed lines and missing outputs.
        let exit = self.counts.finish(output);
        view::note_retry(&job, self.handle).await;
        if self.has_missed {
            output.note(format!("`tenure job retry --missing {}{flag}` recreates the missing outputs", quoted(name)));
        }
        Ok(if has_failed(&job) { Exit::FAILED } else { exit })
    }

    /// Returns the printed lines that have got another task since, and updates `job` to its latest state.
    async fn retried_lines(&self, job: &mut Job) -> Result<Vec<u64>, Diagnostic> {
        let (mut unchecked, mut lines) = (self.printed_tasks.iter(), Vec::new());
        // The printed tasks have consecutive numbers that end before `self.next`. List them again from the first, and
        // compare their ids in order.
        let mut next = Some(self.next.number - self.printed_tasks.len() as u64);
        while let Some(from) = next.filter(|&from| from < self.next.number) {
            let page = self.handle.brief_tasks(from).await?;
            for (task, printed_id) in page.tasks.iter().zip(&mut unchecked) {
                if parse::task(&task.id).ok() != *printed_id {
                    lines.push(numbering::line_of(task).number);
                }
            }
            (*job, next) = (page.job, page.next);
        }
        Ok(lines)
    }

    /// Prints page after page, and returns the job's latest state. Stores the task that it waits for in `awaited`, and
    /// shows that task's progress from `task_progress`.
    async fn print_all(
        &mut self,
        acknowledgements: &Acknowledgements,
        awaited: &OutstandingTasks,
        task_progress: &RefCell<Option<String>>,
    ) -> Result<Job, Diagnostic> {
        let mut progress_line = ProgressLine::default();
        let (handle, from) = (self.handle, self.from);
        // With `--results`, finished lines are saved ahead of their turn whenever the next line to print is unfinished.
        // `wait` is the time for which a request for a page waits for that line.
        let (mut saver, wait) =
            if self.printer.folder.is_some() { (Some(Saver::new()), Saver::WAIT) } else { (None, LONG_POLL) };
        // Translate the first wanted line into the number of a task.
        self.next.number = handle.with_retries(|| numbering::first_from(handle, from)).await?;
        loop {
            let page = self.handle.ended_tasks(self.next.number, wait).await?;
            let is_page_complete = self.print_page(&page, acknowledgements).await?;
            if is_page_complete && page.next.is_none() {
                return Ok(page.job);
            }
            // Show the progress of the job, and of the task for which the output waits.
            *awaited.lock() = page.job.first_unfinished.iter().cloned().collect();
            let suffix = task_progress.borrow().as_ref().map(|text| format!("; {text}")).unwrap_or_default();
            progress_line.show(&(view::progress(&page.job) + &suffix), &self.handle.output);
            // An empty page means that the next line is unfinished, so use the time to save later lines.
            if let Some(saver) = saver.as_mut().filter(|_| page.tasks.is_empty()) {
                saver
                    .save_from(self.next.number, handle, &page.job, |task| self.save_early(task, acknowledgements))
                    .await?;
            }
        }
    }

    /// Saves the output of a line before the earlier lines have finished. An error that concerns only this line is
    /// ignored, because it recurs and is handled when the line is printed.
    async fn save_early(&self, task: types::Task, acknowledgements: &Acknowledgements) -> Result<(), Diagnostic> {
        if numbering::line_of(&task).number < self.from || check_visible(&task).is_err() {
            return Ok(());
        }
        let (mut ended, fetched) = fetch(&task, self.printer, acknowledgements).await;
        // `note` returns only the errors that concern the whole job.
        ended.note(fetched)
    }

    /// Prints the lines of a page. Returns false if it has stopped at one that runs again.
    async fn print_page(&mut self, page: &JobTasks, acknowledgements: &Acknowledgements) -> Result<bool, Diagnostic> {
        let (handle, printer) = (self.handle, self.printer);
        // A job has a message only if it was stopped.
        let may_remake = self.if_missing == IfMissing::Remake && page.job.message.is_none();
        // Skip the lines before `from`. If the upload had not reached that line when the reader started, the reader
        // began at the next task to be uploaded, which may belong to an earlier line.
        let unwanted = page.tasks.iter().take_while(|task| numbering::line_of(task).number < self.from).count();
        self.next.number += unwanted as u64;
        let tasks = &page.tasks[unwanted..];
        tasks.iter().try_for_each(check_visible)?;
        let mut lines = stream::iter(tasks).map(|task| fetch(task, printer, acknowledgements)).buffered(FETCHES_MAX);
        for task in tasks {
            let (mut ended, fetched) = lines.next().await.expect("one for each task");
            let number = self.next.number;
            ended.remakes = self.next.remakes;
            let may_remake = may_remake && ended.may_be_remade();
            if is_unstarted(task) {
                self.counts.add_unstarted();
            } else if printer.settle(&mut ended, fetched, may_remake)? == NextStep::Remake
                || printer.deliver(&mut ended, &mut self.next.copied, may_remake, &mut self.counts).await?
                    == NextStep::Remake
            {
                // A lost node usually held many outputs. Retry all missing lines of this page together, so that they
                // run in parallel.
                let later = tasks.iter().filter(|task| task.number > Some(number) && !task.is_delivered);
                let mut missing = retry::missing(later, &printer.outputs, printer.folder.as_ref()).await?;
                missing.push(task);
                // `naming` builds a request for exactly these tasks. `with_retries` repeats the request, not the tasks.
                handle.with_retries(|| handle.retry(retry::naming(&missing, RetryJob::default()))).await?;
                self.next.remakes += 1;
                return Ok(false);
            }
            self.has_missed |= ended.is_missing;
            self.printed_tasks.push(parse::task(&task.id).ok());
            let line = ended.task.line.number.saturating_add(1);
            self.next = NextLine { number: number + 1, line, ..NextLine::default() };
        }
        Ok(true)
    }
}

/// Fetches the output of a finished task, and queues its acknowledgement if the results directory has saved files that
/// the nodes store.
async fn fetch(
    task: &types::Task,
    printer: &LinePrinter,
    acknowledgements: &Acknowledgements,
) -> (EndedLine, Result<(), OutputError>) {
    let mut ended = EndedLine::new(SubmittedLine { line: numbering::line_of(task), id: task.id.clone() }, task);
    let fetched = if is_unstarted(task) { Ok(()) } else { printer.fetch(&mut ended).await };
    if let Some(folder) = printer.folder.as_ref().filter(|_| fetched.is_ok() && !task.is_delivered) {
        let (line, output) = (ended.task.line.number, CommandOutput::of(task));
        if output.has_files()
            && let Some(files) = folder.whole_files(line, task.state == TaskState::Done, &output).await
        {
            acknowledgements.add(&task.id, files);
        }
    }
    (ended, fetched)
}

/// Refuses a task whose output the cluster has left out, because it would be mistaken for an empty output.
fn check_visible(task: &types::Task) -> Result<(), Diagnostic> {
    // The cluster shows `HIDDEN` in place of a task type that is outside the prefix of the client's token.
    if task.kind != HIDDEN {
        return Ok(());
    }
    Err(Diagnostic::new(Code::Forbidden, format!("the task type of {} is outside the prefix of the token", task.id))
        .hint("use a token without a prefix to read its output"))
}

/// Returns true if a job lacks lines or results. That includes the lines before `--from`, which are not printed and may
/// still be running.
fn has_failed(job: &Job) -> bool {
    // A job is closed when all its lines have been uploaded.
    !job.is_closed || job.failed + job.lost + job.cancelled > 0 || (job.has_ended && job.state != JobState::Done)
}

/// Returns true if a task was cancelled before it ran. Such lines are only counted, because they may be most of a job.
fn is_unstarted(task: &types::Task) -> bool {
    task.state == TaskState::Cancelled && task.attempts == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hidden_output_is_not_an_empty_one() {
        let check = |kind: &str| check_visible(&types::Task { kind: kind.into(), ..types::Task::default() });
        assert!(check("exec").is_ok());
        assert_eq!(check(HIDDEN).unwrap_err().code, Code::Forbidden);
    }
}
