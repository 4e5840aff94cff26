//! The output of a command: from the logs of its streams while it runs, and the rest from its result.
//!
//! `tenure run` starts a `TaskPrinter` after it has submitted its task. While the command runs, the printer follows the
//! task logs of stdout and stderr, which may have gaps or be out of reach. When the task has finished, it prints
//! whatever is still missing from the task's result, which is the authoritative output.
//!
//! `print` waits for the end of the task while `follow` prints the logs. It then calls `print_rest`, and fetches the
//! files that the command returns. A `PrintPosition` passes from `follow` to `print_rest`, so that nothing is printed
//! twice.
//!
//! # Invariants
//!
//! * A file or a pipe gets the stdout of the last attempt only, or the run fails. With retries, stdout is therefore held
//!   back until the end. Without them, another attempt follows only if a node is lost, and it must then continue the
//!   part that was printed.
//! * Stdout gets each byte of an attempt once and in order. After a gap in the log, printing stops until the task's
//!   result supplies the rest.
//! * The printed stdout of the last attempt is compared with its result. So a failure to read a log need not be
//!   reported: the result fills in whatever is missing.

use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::task::EXPLAIN;
use tenure_api::types::{ReasonCode, Task, TaskState};
use tenure_protocol::TaskId;
use tenure_sdk::handler::exec::Cut;
use tenure_sdk::handler::outputs::OutputStream;
use tokio::sync::oneshot;

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Format;
use crate::tasks::outputs::{CommandOutput, CopiedPrefix, OutputFetcher};
use crate::tasks::task_logs::{LogCursor, LogPart, LogReader};
use crate::tasks::{cut, history, task};

/// A printer of the output of one task.
pub(super) struct TaskPrinter {
    pub(super) id: TaskId,
    /// False if `--key` has led to a task that existed before. The output of its earlier attempts is then left out.
    pub(super) is_fresh: bool,
    pub(super) has_retries: bool,
    pub(super) frame: CommandFrame,
}

/// The result of a printer. An `Err` has the exit code of an error that was already printed. The task may then still be
/// running.
pub(super) type Printing = oneshot::Receiver<Result<PrintedTask, Exit>>;

/// A task that has ended, and whose output is printed.
pub(super) struct PrintedTask {
    pub(super) task: Task,
    /// The reason why stdout differs from the command's stdout, or why its files have not arrived.
    pub(super) flaw: Option<Diagnostic>,
}

/// The printed part of the output of one attempt.
#[derive(Default)]
struct PrintPosition {
    attempt: u32,
    /// The length and the hash of the printed beginning of stdout, by which it is compared with the result.
    stdout: CopiedPrefix,
    stderr_bytes: u64,
}

impl TaskPrinter {
    /// Prints on a thread of its own, because a write blocks for as long as the reader is slow.
    pub(super) fn start(self) -> Printing {
        let (done, printing) = oneshot::channel();
        std::thread::spawn(move || {
            let printed = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime.block_on(self.print()),
                Err(error) => {
                    Err(self.fail(&Diagnostic::new(Code::Internal, format!("cannot start a runtime: {error}"))))
                }
            };
            // The caller may have stopped waiting.
            let _ = done.send(printed);
        });
        printing
    }

    async fn print(&self) -> Result<PrintedTask, Exit> {
        let (cluster, output) = (self.frame.cluster().map_err(|error| self.fail(&error))?, &self.frame.output);
        let outputs = OutputFetcher::new(cluster.clone(), output, None);
        // In these formats, the command's output is printed as it is. The others print a description of the task.
        let is_raw = matches!(output.format(), Format::Table | Format::Wide);
        let end = async {
            let mut wait_state = task::WaitState { begin: Instant::now(), has_responded: true };
            tokio::select! {
                end = task::end_of(self.id, &mut wait_state, &self.frame) => end.map_err(|error| self.fail(&error)),
                never = self.explain_wait(&cluster) => match never {},
            }
        };
        let live = async { if is_raw { self.follow(&cluster).await } else { Ok(PrintPosition::default()) } };
        let (task, printed) = tokio::try_join!(end, live)?;
        let flaw = if is_raw {
            self.print_rest(&task, printed, &outputs).await.err()
        } else {
            task::show(&task, None, &[], output);
            None
        };
        let returned = outputs.fetch_returned(&CommandOutput::of(&task), 0).await;
        Ok(PrintedTask { task: task.into_answer(), flaw: flaw.or(returned.err().map(Diagnostic::from)) })
    }

    /// Says once why the task has not begun.
    async fn explain_wait(&self, cluster: &Cluster) -> ! {
        tokio::time::sleep(NOTE_AFTER).await;
        if let Ok(explained) = cluster.fetch(EXPLAIN.at(&self.id)).await
            && explained.explanation.state == TaskState::Pending
            && let Some(reason) = explained.explanation.reasons.first()
            && reason.code != ReasonCode::Soon
        {
            self.frame.output.note(format!("{} waits: {}", self.id, reason.text));
        }
        std::future::pending().await
    }

    /// Prints the logs of all attempts, as far as they can be read.
    async fn follow(&self, cluster: &Cluster) -> Result<PrintPosition, Exit> {
        let (reader, mut printed) = (LogReader::quiet(cluster.clone(), self.id), PrintPosition::default());
        // For a task that existed before, begin at its latest attempt. With a wait of zero, `task` returns immediately.
        let existing_task = if self.is_fresh { None } else { reader.task(Duration::ZERO).await.ok() };
        let mut attempt = existing_task.map_or(1, |task| task.attempts.max(1));

        // `begins` waits for the attempt, and returns false if the task finishes without it.
        while reader.begins(attempt).await == Ok(true) {
            // `move_to` needs the task only to see how the previous attempt has ended.
            let current_task = if printed.attempt > 0 { reader.task(Duration::ZERO).await.ok() } else { None };
            self.move_to(attempt, current_task.as_ref(), &mut printed);
            let [stdout, stderr] = [OutputStream::Stdout, OutputStream::Stderr]
                .map(|stream| reader.log(attempt, 0).only(stream).until_end());
            let stdout = self.follow_stdout(stdout, &mut printed.stdout);
            let stderr = self.follow_stderr(stderr, &mut printed.stderr_bytes);
            tokio::try_join!(stdout, stderr.map(Ok::<(), Exit>))?;
            attempt += 1;
        }
        Ok(printed)
    }

    async fn follow_stdout(&self, mut log: LogCursor<'_>, copied: &mut CopiedPrefix) -> Result<(), Exit> {
        let output = &self.frame.output;
        if !output.has_terminal() && (self.has_retries || copied.bytes > 0) {
            return Ok(());
        }
        // The loop ends at an error, at the end of the log, or at the first part that follows missing bytes (`gap`).
        while let Ok(Some(LogPart { gap: 0, bytes, .. })) = log.next().await {
            output.try_bytes(&bytes).map_err(|error| output.unwritten(&error))?;
            copied.add(&bytes);
        }
        Ok(())
    }

    async fn follow_stderr(&self, mut log: LogCursor<'_>, position: &mut u64) {
        while let Ok(Some(LogPart { offset, bytes, .. })) = log.next().await {
            self.print_stderr(offset, &bytes, position);
        }
    }

    /// Prints what follows `position` in a part of stderr that begins at `offset`.
    fn print_stderr(&self, offset: u64, bytes: &[u8], position: &mut u64) {
        let end = offset + bytes.len() as u64;
        if bytes.is_empty() || end <= *position {
            return;
        }
        if offset > *position {
            self.frame.output.warning(&format!("{} bytes of stderr are missing here", offset - *position));
        }
        // `complaints` writes the bytes to stderr unchanged.
        self.frame.output.complaints(&bytes[(*position).saturating_sub(offset) as usize..]);
        *position = end;
    }

    /// Prints the output that only the result has. Returns an error unless stdout then equals the command's stdout.
    async fn print_rest(
        &self,
        task: &Task,
        mut printed: PrintPosition,
        outputs: &OutputFetcher,
    ) -> Result<(), Diagnostic> {
        if task.output.as_ref().is_none_or(String::is_empty) {
            return Ok(());
        }
        let (result, output) = (CommandOutput::of(task), &self.frame.output);
        self.move_to(task.attempts, Some(task), &mut printed);

        // Print the rest of both streams.
        let fetched = outputs.print_stdout(&result, &mut printed.stdout).await;
        let (offset, bytes) = result.stderr_end();
        self.print_stderr(offset, bytes, &mut printed.stderr_bytes);

        // Warn of the output that was truncated from the result, which `Cut` counts. The warning ignores stderr,
        // because `print_stderr` reports missing bytes where they occur.
        let mut lacking = result.cut().unwrap_or_default();
        lacking.stderr_bytes = 0;
        cut::check_with(task, (lacking != Cut::default()).then_some(lacking), output);

        Ok(result.check_whole().and(fetched)?)
    }

    /// Resets the print position for another attempt, and tells the user that it begins, unless the previous attempt
    /// never started.
    fn move_to(&self, attempt: u32, task: Option<&Task>, printed: &mut PrintPosition) {
        if attempt == printed.attempt {
            return;
        }
        if printed.attempt > 0 && !task.is_some_and(|task| history::was_handed_back(task, printed.attempt)) {
            self.frame.output.note(format!("{}#{attempt} begins", self.id));
        }
        (printed.attempt, printed.stderr_bytes) = (attempt, 0);
        if self.frame.output.has_terminal() {
            printed.stdout = CopiedPrefix::default();
        }
    }

    fn fail(&self, error: &Diagnostic) -> Exit {
        self.frame.output.error(error);
        error.code.into()
    }
}

/// Time without an attempt after which the user is told why.
const NOTE_AFTER: Duration = Duration::from_secs(2);
