//! Submits one task for each line of an invocation, and waits while the cluster's quota is full.
//!
//! A *run* is one execution of `tenure map` without `--job`. Its `backlog` has the lines that are submitted but not
//! printed yet, and decides when the next line may be submitted. Each task's idempotency key consists of a `prefix`,
//! which names the session of the invocation, and the number of its line. A task is *recorded* once it is stored.
//!
//! The functions call each other in this order:
//!
//! * `submit_all` collects the lines into batches.
//! * `submit_batch` turns a batch into tasks, and passes each line on with its task's id.
//! * `record_each` sends the tasks one by one if the cluster refuses their batch because of a single task.
//! * `record_when_room` uploads the files that the lines send along (`sent`), and retries while the quota is full.
//! * `try_record` sends one request.
//!
//! `repeat` is a second entry point, for a line that must run again as a new task. That happens if the cluster had no
//! space for its result, or has cancelled its task because the session of the invocation had ended.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::task;
use tenure_api::types::{NewTask, NewTasks};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::backlog::PrintBacklog;
use super::input::InputItem;
use super::quota_notes::{QuotaNotes, is_full};
use crate::tasks::attached::WaitingSession;
use crate::tasks::sending::{SentPath, Uploader};

/// The part of an invocation that records tasks.
pub(super) struct LineSubmitter {
    pub(super) cluster: Cluster,
    /// A task with the settings that all lines share.
    pub(super) settings: NewTask,
    /// The session of this invocation, which also provides the prefix of the idempotency keys. The tasks end with it.
    pub(super) presence: WaitingSession,
    pub(super) uploader: Uploader,
    pub(super) outstanding: OutstandingTasks,
    pub(super) backlog: PrintBacklog,
    /// The notes that tell the user when the cluster's quota is full.
    pub(super) shortage: QuotaNotes,
    /// Cancelled when the invocation stops early.
    pub(super) stopping: CancellationToken,
}

/// The ids of the *outstanding* tasks: those that are recorded, but whose results this process does not have yet.
#[derive(Clone, Debug, Default)]
pub(super) struct OutstandingTasks(Arc<Mutex<BTreeSet<String>>>);

/// A line that was recorded or refused.
#[derive(Debug, Default)]
pub(super) struct SubmittedLine {
    pub(super) line: InputItem,
    /// The id of the task. Empty if the line was refused.
    pub(super) id: String,
}

impl LineSubmitter {
    /// Records a task for every line, in batches, whenever the backlog has capacity. When the invocation stops, it
    /// returns as soon as the last submission has a response.
    pub(super) async fn submit_all(
        &self,
        lines: &mut mpsc::Receiver<Result<InputItem, Diagnostic>>,
        tasks: mpsc::UnboundedSender<SubmittedLine>,
    ) -> Result<(), Diagnostic> {
        let task_overhead = self.settings.definition()?.size() + TASK_OVERHEAD_BYTES;
        loop {
            let next_line = async {
                let line = lines.recv().await?;
                self.backlog.wait_for_capacity().await;
                Some(line)
            };
            // `None` if the input has ended or the invocation is stopping.
            let mut next = self.stopping.run_until_cancelled(next_line).await.flatten();
            if next.is_none() {
                return Ok(());
            }
            let (mut batch, mut size) = (Vec::new(), 0);
            // A batch takes the lines that are there already, and never waits for more.
            while let Some(line) = next.transpose()? {
                size += line.payload.len() + task_overhead;
                self.backlog.begin(line.number);
                batch.push(line);
                let has_capacity = batch.len() < BATCH_MAX && size < BATCH_BYTES && self.backlog.has_capacity();
                next = if has_capacity { lines.try_recv().ok() } else { None };
            }
            self.submit_batch(batch, &tasks).await?;
        }
    }

    /// Records another task for a line, and returns its id. If several lines wait for this, the earliest goes first.
    pub(super) async fn repeat(&self, task: &SubmittedLine) -> Result<String, Diagnostic> {
        // Wait until the backlog allows this line to be submitted again.
        while !self.backlog.take_turn(task.line.number) {
            self.check_running()?;
            tokio::time::sleep(TURN_INTERVAL).await;
        }
        self.check_running()?;
        let mut spec = self.spec(&task.line, &self.presence.prefix().await?);
        // The line's own key would return the old task. With the old task's id appended, the key is new, and the same
        // if this request is repeated.
        spec.once_key = spec.once_key.map(|key| format!("{key}-{}", task.id));
        Ok(self.record_when_room(&NewTasks { tasks: vec![spec] }, &Vec::from_iter(&task.line.sent)).await?.remove(0))
    }

    /// Returns an error if the invocation is stopping.
    pub(super) fn check_running(&self) -> Result<(), Diagnostic> {
        if self.stopping.is_cancelled() {
            Err(Diagnostic::new(Code::Interrupted, "the run has stopped"))
        } else {
            Ok(())
        }
    }

    async fn submit_batch(
        &self,
        batch: Vec<InputItem>,
        tasks: &mpsc::UnboundedSender<SubmittedLine>,
    ) -> Result<(), Diagnostic> {
        let prefix = self.presence.prefix().await?;
        let accepted_lines = batch.iter().filter(|line| line.refusal.is_none());
        let specs = accepted_lines.map(|line| self.spec(line, &prefix)).collect();
        let sent = Vec::from_iter(batch.iter().flat_map(|line| &line.sent));
        let mut recorded = self.record_each(specs, &sent).await?.into_iter();

        // Pass on all lines in order. A line may have been refused before the submission, or by the cluster.
        for mut line in batch {
            let id = if line.refusal.is_some() {
                String::new()
            } else {
                let id_or_refusal = recorded.next().expect("one for each line that was sent");
                id_or_refusal.unwrap_or_else(|why| {
                    line.refusal = Some(why);
                    String::new()
                })
            };
            // The receiver is closed only if the invocation has ended for another reason, which is reported there.
            let _ = tasks.send(SubmittedLine { line, id });
        }
        Ok(())
    }

    /// Records tasks, whose files are `sent`. Returns for each of them its id, or the reason why it was refused.
    async fn record_each(
        &self,
        specs: Vec<NewTask>,
        sent: &[&SentPath],
    ) -> Result<Vec<Result<String, String>>, Diagnostic> {
        let batch = NewTasks { tasks: specs };
        match self.record_when_room(&batch, sent).await {
            // A batch is recorded as a whole or not at all. A single refused task must not stop the others, so they
            // are sent one by one.
            Err(error) if concerns_single_task(&error) => {}
            recorded => return Ok(recorded?.into_iter().map(Ok).collect()),
        }
        let mut ids = Vec::with_capacity(batch.tasks.len());
        for spec in batch.tasks {
            match self.record_when_room(&NewTasks { tasks: vec![spec] }, sent).await {
                Err(error) if concerns_single_task(&error) => ids.push(Err(error.message)),
                recorded => ids.extend(recorded?.into_iter().map(Ok)),
            }
        }
        Ok(ids)
    }

    /// Sends the files of tasks, and records the tasks. Retries while the cluster is full.
    async fn record_when_room(&self, batch: &NewTasks, sent: &[&SentPath]) -> Result<Vec<String>, Diagnostic> {
        let begin = Instant::now();
        loop {
            self.stopping.run_until_cancelled(self.uploader.ensure(sent)).await.transpose()?;
            self.check_running()?;
            match self.try_record(batch).await {
                Err(error) if is_full(&error) => self.shortage.pause(begin, &error).await,
                recorded => return recorded,
            }
        }
    }

    async fn try_record(&self, batch: &NewTasks) -> Result<Vec<String>, Diagnostic> {
        if batch.tasks.is_empty() {
            return Ok(Vec::new());
        }
        // The idempotency keys make the request safe to repeat.
        let recorded = self.cluster.fetch(task::SUBMIT_BATCH.request((), batch).repeatable()).await?;
        let ids: Vec<String> = recorded.tasks.into_iter().map(|task| task.id).collect();
        if ids.len() != batch.tasks.len() {
            let message = format!("{} tasks were recorded for {} lines", ids.len(), batch.tasks.len());
            return Err(Diagnostic::new(Code::Internal, message));
        }
        self.outstanding.lock().extend(ids.iter().cloned());
        Ok(ids)
    }

    fn spec(&self, line: &InputItem, prefix: &str) -> NewTask {
        NewTask { once_key: Some(format!("{prefix}-{}", line.number)), ..line.task(&self.settings) }
    }
}

/// Returns true if the error is about a task that cannot be recorded, and says nothing about others.
fn concerns_single_task(error: &Diagnostic) -> bool {
    matches!(error.code, Code::TooLarge | Code::Invalid)
}

impl OutstandingTasks {
    /// Returns the task that was recorded first.
    pub(super) fn oldest(&self) -> Option<String> {
        // Ids are strings such as `t9` and `t10`, so a shorter one is older.
        self.lock().iter().min_by(|one, other| (one.len(), one).cmp(&(other.len(), other))).cloned()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock()
    }
}

/// Maximum number of lines in a batch.
const BATCH_MAX: usize = 200;

/// Maximum size of a batch. All of its payloads go into one command of the log.
pub(super) const BATCH_BYTES: usize = 512 * 1024;

/// Bytes of a task beside its payload and its settings, estimated generously.
const TASK_OVERHEAD_BYTES: usize = 128;

/// Pause between two checks if a line may be submitted again.
const TURN_INTERVAL: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;
    use crate::shell::output::{Color, Format, Output};
    use crate::tasks::mock_node::MockNode;
    use crate::tasks::sending::Packed;

    fn submitter(node: &MockNode) -> LineSubmitter {
        let cluster = Cluster::new([node.address()]);
        let output = Output::new(Format::Table, Color::Never, true, false);
        LineSubmitter {
            presence: WaitingSession::detached(cluster.clone()),
            uploader: Uploader::new(cluster.clone(), None, Packed::default(), &output),
            cluster: cluster.timeout(Duration::from_mins(1)).patient(),
            settings: NewTask::default(),
            outstanding: OutstandingTasks::default(),
            backlog: PrintBacklog::new(NonZeroU32::new(1), u64::MAX),
            shortage: QuotaNotes::new(output),
            stopping: CancellationToken::new(),
        }
    }

    fn line(number: u64) -> InputItem {
        InputItem { number, payload: b"a".into(), ..InputItem::default() }
    }

    #[tokio::test]
    async fn what_was_on_its_way_when_nobody_wanted_more_is_known_by_its_name() {
        let node = MockNode::bind();
        let (submitter, (tasks, _recorded)) = (submitter(&node), mpsc::unbounded_channel());
        let stopping = submitter.stopping.clone();
        let node = std::thread::spawn(move || {
            let request = node.receive("]}");
            stopping.cancel();
            request.answer("201 Created", r#"{"schema":"tenure/v1","tasks":[{"id":"t7"}]}"#);
        });
        let (lines, mut read) = mpsc::channel(2);
        for number in 1..=2 {
            lines.send(Ok(line(number))).await.unwrap();
        }
        // One task may be in flight, and more lines wait. The submitter ends nevertheless.
        submitter.submit_all(&mut read, tasks).await.unwrap();
        assert_eq!(*submitter.outstanding.lock(), BTreeSet::from(["t7".to_owned()]));
        node.join().unwrap();
        drop(lines);
    }
}
