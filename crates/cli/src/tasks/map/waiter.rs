//! The part of `tenure map` that waits for tasks, and submits a line again if its result or its output is lost.
//!
//! A *run* is one invocation of `tenure map`, which submits one task for each *line* of its input. For each line,
//! `wait` takes two steps, and each of them may give the line a new task (`replace`):
//!
//! 1. `result_of` waits for the task to end. It replaces the task if the cluster was too full to store the result, or
//!    has cancelled the task because the invocation's session had ended.
//! 2. `fetch` gets the output. It replaces the task if the file with the output is damaged, or was lost together with
//!    its node. This is called *remaking* the output.
//!
//! An at-most-once task is never replaced (`may_run_twice`). `submitter.outstanding` has the ids of the tasks whose
//! output the invocation still lacks. If the invocation stops early, `cancel_all` cancels them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::stream::{self, StreamExt as _};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::migration::is_result_refused;
use tenure_api::tasks::task;
use tenure_api::types::{self, CancelTask, TaskState};

use super::acknowledgements::Acknowledgements;
use super::ended::EndedLine;
use super::ends::EndWatcher;
use super::printer::{LinePrinter, NextStep};
use super::settings::may_run_twice;
use super::work::{LineSubmitter, SubmittedLine};
use crate::tasks::attached::is_given_up;
use crate::tasks::history;

/// The waits of an invocation for the ends of its tasks.
pub(super) struct ResultWaiter<'a> {
    pub(super) submitter: &'a LineSubmitter,
    pub(super) printer: &'a LinePrinter,
    /// Reports the end of each task.
    pub(super) ends: EndWatcher,
    /// The tasks whose records the invocation does not need any more.
    pub(super) acknowledgements: Acknowledgements,
}

/// The result of cancelling the unfinished tasks of an invocation that stops.
#[derive(Default)]
pub(super) struct Cancellation {
    pub(super) cancelled: usize,
    /// The tasks that had already finished.
    pub(super) ended: BTreeSet<String>,
    /// Number of tasks whose cancellation was not confirmed.
    pub(super) left: usize,
}

impl ResultWaiter<'_> {
    /// Cancels the tasks that have not ended, as far as that is possible within a few seconds.
    pub(super) async fn cancel_all(&self) -> Cancellation {
        let outstanding = std::mem::take(&mut *self.submitter.outstanding.lock());
        let reason = CancelTask { reason: "`tenure map` stopped waiting for it".to_owned() };
        let mut cancellation = Cancellation::default();
        let all = async {
            let cancel = |id: &String| self.submitter.cluster.fetch(task::CANCEL.request(id, &reason));
            let responses = stream::iter(&outstanding).map(|id| cancel(id).map(move |response| (id, response)));
            let mut responses = responses.buffer_unordered(CONCURRENT_CANCELS);
            while let Some((id, response)) = responses.next().await {
                match response {
                    Ok(_) => cancellation.cancelled += 1,
                    Err(error) if error.code == Code::Ended => drop(cancellation.ended.insert(id.clone())),
                    Err(_) => {}
                }
            }
        };
        // A user who interrupts the invocation does not want to wait.
        let _ = tokio::time::timeout(CANCEL_TIMEOUT, all).await;
        Cancellation { left: outstanding.len() - cancellation.cancelled - cancellation.ended.len(), ..cancellation }
    }

    /// Waits until a line has ended, for as long as it takes, and fetches its output. Returns an error if the task was
    /// cancelled because the invocation is stopping.
    pub(super) async fn wait(&self, task: SubmittedLine) -> Result<EndedLine, Diagnostic> {
        self.fetch(self.result_of(task).await?).await
    }

    /// Runs a line again because its output is missing. Waits for it, and fetches the new output.
    pub(super) async fn remake(&self, ended: EndedLine) -> Result<EndedLine, Diagnostic> {
        self.fetch(self.run_again(ended).await?).await
    }

    /// Returns true if a line shall run again if its output is missing.
    pub(super) fn may_remake(&self, ended: &EndedLine) -> bool {
        ended.may_be_remade() && may_run_twice(&self.submitter.settings) && !self.submitter.stopping.is_cancelled()
    }

    /// Fetches the output of a line. While the output is missing or damaged, runs the line again if that is allowed.
    async fn fetch(&self, mut ended: EndedLine) -> Result<EndedLine, Diagnostic> {
        loop {
            let fetched = self.printer.fetch(&mut ended).await;
            self.submitter.outstanding.lock().remove(&ended.task.id);
            let may_remake = self.may_remake(&ended);
            match self.printer.settle(&mut ended, fetched, may_remake)? {
                NextStep::Remake => ended = self.run_again(ended).await?,
                NextStep::Continue => return Ok(ended),
            }
        }
    }

    /// Gives a line a new task and waits for its end. The result counts the attempts of both tasks.
    async fn run_again(&self, mut earlier: EndedLine) -> Result<EndedLine, Diagnostic> {
        self.replace(&mut earlier.task).await?;
        let ended = self.result_of(earlier.task).await?;
        Ok(EndedLine { attempts: earlier.attempts + ended.attempts, remakes: earlier.remakes + 1, ..ended })
    }

    /// Waits until a line has its final task, and that task has ended. The line is submitted again, if it may run
    /// twice, when the cluster has dropped its work: either the cluster was too full for the result, or it has
    /// cancelled ("given up") the task because the session of this invocation had ended.
    async fn result_of(&self, mut task: SubmittedLine) -> Result<EndedLine, Diagnostic> {
        // A line that could not be turned into a command has no task to wait for.
        if let Some(why) = task.line.refusal.take() {
            return Ok(EndedLine { failure: Some(format!("cannot run: {why}")), task, ..EndedLine::default() });
        }
        let mut attempts = 0;
        loop {
            let view = self.end_of(&task.id).await?;
            attempts += history::tries(&view);
            // If the invocation is stopping, it has probably cancelled the task itself, and `check_running` returns an
            // error.
            if view.state == TaskState::Cancelled {
                self.submitter.check_running()?;
            }
            if is_given_up(&view) {
                // `presence` has the session that shows the cluster that this invocation still waits. The task's
                // idempotency key names the ended session. Forget that session, so that the next tasks belong to a new
                // one.
                self.submitter.presence.was_missed(view.once_key.as_deref().unwrap_or_default()).await;
            }
            let is_refused = is_result_refused(&view);
            let is_dropped = is_refused || is_given_up(&view);
            if !is_dropped || !may_run_twice(&self.submitter.settings) {
                return Ok(EndedLine { attempts, ..EndedLine::new(task, &view) });
            }
            if is_refused {
                // This prints the message, unless the user was told a short time ago.
                self.submitter.shortage.note("the cluster is full, and lines whose outputs did not fit run again");
            }
            self.replace(&mut task).await?;
        }
    }

    /// Gives a line a new task.
    async fn replace(&self, task: &mut SubmittedLine) -> Result<(), Diagnostic> {
        self.submitter.outstanding.lock().remove(&task.id);
        // The old task's record is not needed any more, so the cluster may evict it.
        self.acknowledgements.add(&task.id, Vec::new());
        task.id = self.submitter.repeat(task).await?;
        Ok(())
    }

    /// Waits until a task has ended. A task whose record has expired is reported as lost.
    async fn end_of(&self, id: &str) -> Result<types::Task, Diagnostic> {
        match self.ends.wait_for(id).await {
            Err(error) if error.code == Code::NotFound => {
                Ok(types::Task { state: TaskState::Lost, message: Some(error.message), ..types::Task::default() })
            }
            view => view,
        }
    }
}

const CONCURRENT_CANCELS: usize = 32;

const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);
