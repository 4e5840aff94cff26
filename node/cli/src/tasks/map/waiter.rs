//! The part of a run that waits for tasks, and submits a line again if the cluster has dropped its work.

use std::collections::BTreeSet;
use std::time::Duration;

use api::compat;
use api::diagnostic::{Code, Diagnostic};
use api::tasks::task;
use api::types::{self, CancelTask, TaskState};
use futures_util::FutureExt as _;
use futures_util::stream::{self, StreamExt as _};

use super::acknowledgements::Acknowledgements;
use super::ends::Ends;
use super::work::{Ended, Submitter, Task};
use crate::compat::is_given_up;

/// The waits of a run for the ends of its tasks.
pub(super) struct Waiter<'a> {
    pub(super) submitter: &'a Submitter,
    pub(super) ends: Ends,
    pub(super) acknowledgements: Acknowledgements,
}

/// The fate of the open tasks of a run that stops.
#[derive(Default)]
pub(super) struct Cancellation {
    pub(super) cancelled: usize,
    /// The tasks that had ended by themselves.
    pub(super) ended: BTreeSet<String>,
    /// Number of tasks without an answer.
    pub(super) left: usize,
}

impl Waiter<'_> {
    /// Cancels the tasks that have not ended, as far as that is possible within a few seconds.
    pub(super) async fn cancel_all(&self) -> Cancellation {
        let open = std::mem::take(&mut *self.submitter.open.lock());
        let reason = CancelTask { reason: "`tenure map` stopped waiting for it".to_owned() };
        let mut fate = Cancellation::default();
        let all = async {
            let cancel = |id: &String| self.submitter.cluster.fetch(task::CANCEL.request(id, &reason));
            let answers = stream::iter(&open).map(|id| cancel(id).map(move |answer| (id, answer)));
            let mut answers = answers.buffer_unordered(CANCELS_AT_ONCE);
            while let Some((id, answer)) = answers.next().await {
                match answer {
                    Ok(_) => fate.cancelled += 1,
                    Err(error) if error.code == Code::Ended => drop(fate.ended.insert(id.clone())),
                    Err(_) => {}
                }
            }
        };
        // A user who interrupts the run does not want to wait.
        let _ = tokio::time::timeout(CANCEL_TIMEOUT, all).await;
        Cancellation { left: open.len() - fate.cancelled - fate.ended.len(), ..fate }
    }

    /// Waits until a line has ended, for as long as it takes. A line that the stop of the run has cancelled is an error.
    pub(super) async fn wait(&self, mut task: Task) -> Result<Ended, Diagnostic> {
        if let Some(why) = task.line.refusal.take() {
            return Ok(Ended { attempts: 0, output: None, failure: Some(format!("cannot run: {why}")), task });
        }
        let mut attempts = 0;
        loop {
            let view = self.end_of(&task.id).await?;
            attempts += view.attempts;
            if view.state == TaskState::Cancelled {
                self.submitter.check_running()?;
            }
            if is_given_up(&view) {
                self.submitter.presence.was_missed(view.once_key.as_deref().unwrap_or_default()).await;
            } else if compat::is_result_refused(&view) {
                self.submitter.shortage.note("the cluster is full, and lines whose outputs did not fit run again");
            } else {
                return Ok(Ended { attempts, output: view.output(), failure: failure(&view), task });
            }
            self.acknowledgements.add(&task.id);
            task.id = self.submitter.repeat(&task).await?;
        }
    }

    async fn end_of(&self, id: &str) -> Result<types::Task, Diagnostic> {
        let view = match self.ends.of(id).await {
            Err(error) if error.code == Code::NotFound => {
                types::Task { state: TaskState::Lost, message: Some(error.message), ..types::Task::default() }
            }
            view => view?,
        };
        self.submitter.open.lock().remove(id);
        Ok(view)
    }
}

fn failure(task: &types::Task) -> Option<String> {
    (task.state != TaskState::Done).then(|| match &task.message {
        Some(message) => format!("{}: {message}", task.state),
        None => task.state.to_string(),
    })
}

const CANCELS_AT_ONCE: usize = 32;

const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);
