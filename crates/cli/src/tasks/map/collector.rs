//! The part of `tenure map` that collects the results, prints them in order, and saves them if the invocation stops
//! early.
//!
//! A *run* is one invocation of `tenure map`, which submits one task for each *line* of its input. The tasks finish in
//! any order, so a result waits in a buffer of this process, the *backlog*, until the results of all earlier lines are
//! printed. The *first* line is the earliest one that is not printed yet. To *acknowledge* a task tells the cluster
//! that the invocation has its result, so that the record may be evicted.
//!
//! The output of a command can be *missing*, for example if the node that stored it is lost. The line may then be
//! *remade*: it is submitted again to recreate the output.
//!
//! A line arrives through the channel `recorded` once its task is submitted. `print_all` asks the `waiter` for a future
//! that waits for that task, `receive` puts the result into the backlog, and `print_first` prints it. The waiter also
//! gives access to the other parts of the invocation: the `submitter` with its backlog, the `printer`, and the queue of
//! `acknowledgements`. If the invocation ends early, `stop` prints what it can.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{FusedFuture, LocalBoxFuture};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tenure_api::diagnostic::{Code, Diagnostic};
use tokio::sync::mpsc;
use tokio::task::coop::{consume_budget, unconstrained};

use super::counts::LineCounts;
use super::ended::EndedLine;
use super::printer::NextStep;
use super::waiter::ResultWaiter;
use super::work::SubmittedLine;
use crate::shell::output::{Format, Output};
use crate::tasks::outputs::CopiedPrefix;

/// The results of an invocation, from the submission of their tasks until they are printed.
pub(super) struct Collector<'a> {
    pub(super) waiter: &'a ResultWaiter<'a>,
    /// The newly submitted lines. The channel is unbounded because the backlog limits their number.
    pub(super) recorded: mpsc::UnboundedReceiver<SubmittedLine>,
    /// One future for each line in flight, which returns when the line's task has ended.
    pub(super) waits: FuturesUnordered<LocalBoxFuture<'a, Result<EndedLine, Diagnostic>>>,
    pub(super) counts: &'a mut LineCounts,
    pub(super) output: &'a Output,
    /// The part of the first line's output that is already printed, so that it is not printed twice if the line is
    /// remade.
    pub(super) copied: CopiedPrefix,
    /// The number of further failed lines at which the invocation stops.
    pub(super) failures_left: Option<u64>,
}

impl Collector<'_> {
    /// Prints the results in the order of the lines, until all are printed. `progress` is the progress that the first
    /// unfinished line has reported.
    pub(super) async fn print_all(&mut self, progress: &RefCell<Option<String>>) -> Result<(), Diagnostic> {
        let (waiter, backlog) = (self.waiter, &self.waiter.submitter.backlog);
        let (mut progress_ticks, mut may_get_more_lines) = (tokio::time::interval(PROGRESS_INTERVAL), true);
        while may_get_more_lines || !self.waits.is_empty() || backlog.has_next() {
            if self.failures_left == Some(0) {
                return Err(Diagnostic::new(Code::TaskFailed, "stopped by --max-failures"));
            }
            tokio::select! {
                task = self.recorded.recv(), if may_get_more_lines => match task {
                    Some(task) => self.waits.push(waiter.wait(task).boxed_local()),
                    None => may_get_more_lines = false,
                },
                Some(ended) = self.waits.next() => self.receive(ended?),
                // Thousands of results may become printable when a slow line ends. `consume_budget` yields to Tokio now
                // and then, so that new lines begin and Ctrl-C is noticed while they are printed.
                () = consume_budget(), if backlog.has_next() => self.print_first().await?,
                _ = progress_ticks.tick() => {
                    let first = progress.borrow();
                    self.counts.progress(backlog.in_flight(), backlog.results(), first.as_deref(), self.output);
                }
            }
        }
        Ok(())
    }

    /// Ends the invocation early, and cancels the unfinished tasks.
    ///
    /// With JSON output, it prints all finished lines, even out of order, because each object names its line. After too
    /// many failures, it prints the finished lines in any format, because the failed lines may be behind a slow line,
    /// and would otherwise never be shown.
    ///
    /// `submit` is the future that submits the lines. Its last request gets some time to finish, so that those tasks
    /// can be cancelled, too. `is_stdout_open` is false if the reader of stdout has closed it.
    pub(super) async fn stop(&mut self, submit: impl FusedFuture, is_stdout_open: bool) {
        let prints_json = is_stdout_open && self.output.is_json();

        // Stop submitting new lines.
        self.waiter.submitter.stopping.cancel();
        self.copied = CopiedPrefix::default();
        if prints_json {
            // These come first, because the cluster may not respond, and a second signal may follow.
            self.print_arrived().await;
        }

        // Let the last submission finish, and cancel all tasks. `cancellation.ended` has the tasks that turn out to
        // have finished already, and `cancellation.left` counts the cancellations that were not confirmed.
        let has_submitted = submit.is_terminated() || tokio::time::timeout(RESPONSE_TIMEOUT, submit).await.is_ok();
        let cancellation = self.waiter.cancel_all().await;
        let unprinted = if prints_json || (is_stdout_open && self.failures_left == Some(0)) {
            self.print_late(cancellation.ended).await
        } else {
            self.waiter.submitter.backlog.results() + cancellation.ended.len()
        };

        // Tell the user what has become of the remaining lines.
        let note = |condition: bool, text: &str| {
            if condition && is_stdout_open {
                self.output.note(text);
            }
        };
        let (cancelled, left) = (cancellation.cancelled, cancellation.left);
        note(cancelled > 0, &format!("stopped: {cancelled} unfinished tasks were cancelled"));
        note(
            unprinted > 0,
            &format!("{unprinted} more lines have finished, but were not printed; see `tenure task ls`"),
        );
        let later = "the cluster cancels them when it notices that this program has exited";
        note(left > 0, &format!("not cancelled in time: {left}; {later}"));
        note(
            !has_submitted,
            "the last submission got no response; `tenure task ls` shows whether its tasks were recorded",
        );
    }

    /// Prints the results that this process has, also those behind a line that has not ended.
    async fn print_arrived(&mut self) {
        // Take only the results that are ready. Without `unconstrained`, Tokio would report a ready future as pending
        // once this task has used up its scheduling budget.
        while let Some(Some(ended)) = unconstrained(self.waits.next()).now_or_never() {
            ended.into_iter().for_each(|ended| self.receive(ended));
        }
        self.print_backlog().await;
    }

    async fn print_backlog(&mut self) {
        while self.waiter.submitter.backlog.results() > 0 {
            if let Err(error) = self.print_first().await {
                return self.output.error(&error);
            }
        }
    }

    /// Fetches and prints the results of tasks that ended before their cancellation. Returns the number of results that
    /// did not arrive in time.
    async fn print_late(&mut self, mut tasks: BTreeSet<String>) -> usize {
        while let Ok(task) = self.recorded.try_recv() {
            self.waits.push(self.waiter.wait(task).boxed_local());
        }
        while !tasks.is_empty()
            && let Ok(Some(ended)) = tokio::time::timeout(RESPONSE_TIMEOUT, self.waits.next()).await
        {
            if let Ok(ended) = ended {
                tasks.remove(&ended.task.id);
                self.receive(ended);
            }
            // Only JSON may be out of order.
            if self.output.is_json() {
                self.print_backlog().await;
            }
        }
        self.print_backlog().await;
        tasks.len()
    }

    /// Keeps a result until it is printed. If its output has arrived, its task is acknowledged immediately, because an
    /// earlier line may need the quota that its record takes.
    fn receive(&mut self, mut ended: EndedLine) {
        self.failures_left = self.failures_left.map(|left| left.saturating_sub(u64::from(ended.failure.is_some())));
        // The printer needs the record if it still has to read the output from a node, because the output is removed
        // with the record. With `-o name`, only the id is printed, and its reader will need the record.
        if !self.waiter.printer.needs_record(&ended) && self.output.format() != Format::Name {
            // The acknowledgement is sent once the line's files in the results directory, if any, are durable.
            self.waiter.acknowledgements.add(&ended.task.id, self.waiter.printer.files_of(&ended));
            // Free the task's input, because the result may wait in the backlog for long.
            ended.task.line.payload = Vec::new();
        }
        self.waiter.submitter.backlog.add(ended);
    }

    /// Prints the first result. If its output is missing, the line is in flight again.
    async fn print_first(&mut self) -> Result<(), Diagnostic> {
        let waiter = self.waiter;
        let Some(mut ended) = waiter.submitter.backlog.pop() else { return Ok(()) };
        let may_remake = waiter.may_remake(&ended);
        if waiter.printer.deliver(&mut ended, &mut self.copied, may_remake, self.counts).await? == NextStep::Remake {
            // Count the line as in flight again, so that later results keep waiting for it.
            waiter.submitter.backlog.begin(ended.task.line.number);
            self.waits.push(waiter.remake(ended).boxed_local());
        } else if waiter.printer.needs_record(&ended) {
            waiter.acknowledgements.add(&ended.task.id, Vec::new());
        }
        Ok(())
    }
}

/// Interval between two updates of the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Time that a stopping run waits for the response to its last submission, and for each further result.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
