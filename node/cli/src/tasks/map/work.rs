//! The tasks of a run: records one task per line, and waits until it has ended.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use api::client::Cluster;
use api::diagnostic::{Code, Diagnostic};
use api::tasks::task;
use api::types;
use api::types::{CancelTask, NewTask, NewTasks, TaskState};
use futures_util::stream::{self, StreamExt as _};
use sdk::handler::word::Word;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::backlog::Backlog;
use super::ends::Ends;
use super::{Line, Template};
use crate::tasks::attached::{Presence, is_given_up};
use crate::tasks::options::command_task;

/// The part of a run that records tasks.
pub(super) struct Submitter {
    pub(super) cluster: Cluster,
    pub(super) template: Template,
    pub(super) folder: Word,
    /// A task with the settings that all lines share.
    pub(super) settings: NewTask,
    /// The session of this run. Its tasks end with it.
    pub(super) presence: Presence,
    pub(super) open: Open,
    pub(super) backlog: Backlog,
}

/// The recorded tasks that have not ended, as far as this process knows.
#[derive(Clone, Debug, Default)]
pub(super) struct Open(Arc<Mutex<BTreeSet<String>>>);

/// A line that was recorded or refused. It counts as in flight until its permit is dropped.
#[derive(Debug)]
pub(super) struct Task {
    pub(super) line: Line,
    /// The id of the task. Empty if the line was refused.
    pub(super) id: String,
    permit: Option<OwnedSemaphorePermit>,
}

/// A line whose task has ended.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) task: Task,
    pub(super) attempts: u32,
    /// The output of the command, also if the command failed.
    pub(super) output: Option<Vec<u8>>,
    pub(super) failure: Option<String>,
}

impl Submitter {
    /// Records a task for every line, in batches, as long as there are permits and room for results. When the receiver
    /// of `tasks` is closed, it returns as soon as the last submission has an answer.
    pub(super) async fn submit_all(
        &self,
        lines: &mut mpsc::Receiver<Result<Line, Diagnostic>>,
        permits: &Arc<Semaphore>,
        tasks: mpsc::Sender<Task>,
    ) -> Result<(), Diagnostic> {
        loop {
            let next = async {
                match lines.recv().await? {
                    Ok(line) => {
                        self.backlog.room().await;
                        Some(Ok((line, acquire(permits).await)))
                    }
                    Err(error) => Some(Err(error)),
                }
            };
            let first = tokio::select! {
                biased;
                () = tasks.closed() => None,
                next = next => next,
            };
            let Some(first) = first else { return Ok(()) };
            let mut batch = vec![first?];
            let mut size = 0;
            // Adds further lines if they are there already and have a permit. A batch never waits for more lines.
            while batch.len() < BATCH_MAX && size < BATCH_BYTES {
                let Ok(permit) = permits.clone().try_acquire_owned() else { break };
                let Ok(line) = lines.try_recv() else { break };
                let line = match line {
                    Ok(line) => line,
                    Err(error) => {
                        self.submit(batch, &tasks).await?;
                        return Err(error);
                    }
                };
                size += line.text.len() + self.template_size();
                batch.push((line, permit));
            }
            self.submit(batch, &tasks).await?;
        }
    }

    async fn submit(
        &self,
        batch: Vec<(Line, OwnedSemaphorePermit)>,
        tasks: &mpsc::Sender<Task>,
    ) -> Result<(), Diagnostic> {
        let prefix = self.presence.prefix().await?;
        let good = batch.iter().map(|(line, _)| line).filter(|line| line.refusal.is_none());
        let specs = good.map(|line| self.spec(line, &prefix)).collect();
        let mut recorded = self.record_each(specs).await?.into_iter();
        for (mut line, permit) in batch {
            let id = if line.refusal.is_some() {
                String::new()
            } else {
                recorded.next().expect("one for each line that was sent").unwrap_or_else(|why| {
                    line.refusal = Some(why);
                    String::new()
                })
            };
            // The receiver is closed only if the run has ended for another reason, which is reported there.
            let _ = tasks.send(Task { line, id, permit: Some(permit) }).await;
        }
        Ok(())
    }

    /// Records tasks. Returns for each of them its id, or the reason why it was refused.
    async fn record_each(&self, specs: Vec<NewTask>) -> Result<Vec<Result<String, String>>, Diagnostic> {
        let batch = NewTasks { tasks: specs };
        match self.record(&batch).await {
            // A batch is recorded as a whole or not at all. A single refused task must not stop the others, so they
            // are sent one by one.
            Err(error) if is_about_one(&error) => {}
            recorded => return Ok(recorded?.into_iter().map(Ok).collect()),
        }
        let mut ids = Vec::with_capacity(batch.tasks.len());
        for spec in batch.tasks {
            match self.record(&NewTasks { tasks: vec![spec] }).await {
                Err(error) if is_about_one(&error) => ids.push(Err(error.message)),
                recorded => ids.extend(recorded?.into_iter().map(Ok)),
            }
        }
        Ok(ids)
    }

    async fn record(&self, batch: &NewTasks) -> Result<Vec<String>, Diagnostic> {
        if batch.tasks.is_empty() {
            return Ok(Vec::new());
        }
        // The once keys make it safe to repeat.
        let recorded = self.cluster.fetch(task::SUBMIT_BATCH.request((), batch).repeatable()).await?;
        let ids: Vec<String> = recorded.tasks.into_iter().map(|task| task.id).collect();
        if ids.len() != batch.tasks.len() {
            let message = format!("{} tasks were recorded for {} lines", ids.len(), batch.tasks.len());
            return Err(Diagnostic::new(Code::Internal, message));
        }
        self.open.lock().extend(ids.iter().cloned());
        Ok(ids)
    }

    fn spec(&self, line: &Line, prefix: &str) -> NewTask {
        let command = json!({ "command": self.template.fill(&line.text), "folder": self.folder });
        NewTask { once_key: Some(format!("{prefix}-{}", line.number)), ..command_task(&command, &self.settings) }
    }

    fn template_size(&self) -> usize {
        let labels: usize = self.settings.needs.iter().map(|(key, value)| key.len() + value.len()).sum();
        self.template.size() + self.folder.0.len() + labels + FRAME_BYTES
    }
}

/// Returns true if the error is about a task that cannot be recorded, and says nothing about others.
fn is_about_one(error: &Diagnostic) -> bool {
    matches!(error.code, Code::TooLarge | Code::Invalid)
}

async fn acquire(permits: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    permits.clone().acquire_owned().await.expect("it is never closed")
}

impl Open {
    /// Returns the task that was recorded first.
    pub(super) fn oldest(&self) -> Option<String> {
        self.lock().iter().min_by(|one, other| (one.len(), one).cmp(&(other.len(), other))).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().expect("nothing panics while it is held")
    }
}

/// The part of a run that waits for tasks.
pub(super) struct Waiter<'a> {
    pub(super) submitter: &'a Submitter,
    pub(super) ends: Ends,
}

impl Waiter<'_> {
    /// Cancels the tasks that have not ended, as far as that is possible within a few seconds. Returns the number of
    /// tasks that have ended, and the number of those that are left.
    pub(super) async fn cancel_all(&self) -> (usize, usize) {
        let open = std::mem::take(&mut *self.submitter.open.lock());
        let count = open.len();
        let reason = CancelTask { reason: "`tenure map` stopped waiting for it".to_owned() };
        let mut cancelled = 0;
        let all = async {
            let mut answers = stream::iter(open)
                .map(|task| self.submitter.cluster.fetch(task::CANCEL.request(&task, &reason)))
                .buffer_unordered(CANCELS_AT_ONCE);
            while let Some(answer) = answers.next().await {
                cancelled += usize::from(answer.err().is_none_or(|error| error.code == Code::Ended));
            }
        };
        // A user who interrupts the run does not want to wait.
        let _ = tokio::time::timeout(CANCEL_TIMEOUT, all).await;
        (cancelled, count - cancelled)
    }

    /// Waits until the task has ended, for as long as it takes. The task then no longer counts as in flight, and its
    /// result is part of the backlog.
    pub(super) async fn wait(&self, task: Task) -> Result<Ended, Diagnostic> {
        let ended = self.end_of(task).await?;
        self.submitter.backlog.add(&ended);
        Ok(ended)
    }

    async fn end_of(&self, mut task: Task) -> Result<Ended, Diagnostic> {
        if let Some(why) = task.line.refusal.take() {
            task.permit = None;
            return Ok(Ended { attempts: 0, output: None, failure: Some(format!("cannot run: {why}")), task });
        }
        let view = loop {
            let view = match self.ends.of(&task.id).await {
                Err(error) if error.code == Code::NotFound => {
                    types::Task { state: TaskState::Lost, message: Some(error.message), ..types::Task::default() }
                }
                view => view?,
            };
            self.submitter.open.lock().remove(&task.id);
            if !is_given_up(&view) {
                break view;
            }
            self.submitter.presence.was_missed(view.once_key.as_deref().unwrap_or_default()).await;
            let spec = self.submitter.spec(&task.line, &self.submitter.presence.prefix().await?);
            task.id = self.submitter.record(&NewTasks { tasks: vec![spec] }).await?.remove(0);
        };
        task.permit = None;
        let failure = (view.state != TaskState::Done).then(|| match &view.message {
            Some(message) => format!("{}: {message}", view.state),
            None => view.state.to_string(),
        });
        Ok(Ended { attempts: view.attempts, output: view.output(), failure, task })
    }
}

const BATCH_MAX: usize = 200;

/// Maximum size of a batch. All of its payloads go into one command of the log.
const BATCH_BYTES: usize = 512 * 1024;

/// Bytes around the arguments of a command in a payload, estimated generously.
const FRAME_BYTES: usize = 128;

const CANCELS_AT_ONCE: usize = 32;

const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;
    use crate::tasks::map::backlog::BYTES_MAX;

    fn submitter(node: &TcpListener) -> Submitter {
        let cluster = Cluster::new([node.local_addr().unwrap().to_string()]);
        Submitter {
            presence: Presence::detached(cluster.clone()),
            cluster: cluster.timeout(Duration::from_secs(60)).patient(),
            template: Template::new(vec!["echo".into()]),
            folder: Word("/".into()),
            settings: NewTask::default(),
            open: Open::default(),
            backlog: Backlog::default(),
        }
    }

    fn line(number: u64) -> Line {
        Line { number, text: b"a".into(), refusal: None }
    }

    #[tokio::test]
    async fn no_line_begins_while_the_waiting_results_take_too_much_memory() {
        // This node answers nothing, so a submitted line stays in flight.
        let node = TcpListener::bind("127.0.0.1:0").unwrap();
        let submitter = submitter(&node);
        let task = Task { line: line(2), id: "t2".to_owned(), permit: None };
        let large = Ended { task, attempts: 1, output: Some(vec![0; BYTES_MAX]), failure: None };
        submitter.backlog.add(&large);
        let (lines, mut read) = mpsc::channel(1);
        lines.try_send(Ok(line(3))).unwrap();
        let (permits, (tasks, _recorded)) = (Arc::new(Semaphore::new(1)), mpsc::channel(1));
        let mut submit = pin!(submitter.submit_all(&mut read, &permits, tasks));
        assert!(submit.as_mut().now_or_never().is_none());
        assert_eq!(permits.available_permits(), 1, "the line waits");
        submitter.backlog.remove(&large);
        assert!(submit.as_mut().now_or_never().is_none());
        assert_eq!(permits.available_permits(), 0, "the line is in flight");
    }

    #[tokio::test]
    async fn what_was_on_its_way_when_nobody_wanted_more_is_known_by_its_name() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (submitter, (tasks, nobody)) = (submitter(&listener), mpsc::channel(1));
        let node = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let (mut request, mut part) = (Vec::new(), [0; 4096]);
            while !request.ends_with(b"]}") {
                let read = stream.read(&mut part).unwrap();
                request.extend_from_slice(&part[..read]);
            }
            drop(nobody);
            let body = r#"{"tasks":[{"id":"t7"}]}"#;
            let head = format!("HTTP/1.1 201 Created\r\ncontent-length: {}\r\nconnection: close\r\n\r\n", body.len());
            stream.write_all((head + body).as_bytes()).unwrap();
        });
        let (lines, mut read) = mpsc::channel(2);
        for number in 1..=2 {
            lines.send(Ok(line(number))).await.unwrap();
        }
        // One task may be in flight, and more lines wait. The submitter ends nevertheless.
        submitter.submit_all(&mut read, &Arc::new(Semaphore::new(1)), tasks).await.unwrap();
        assert_eq!(*submitter.open.lock(), BTreeSet::from(["t7".to_owned()]));
        node.join().unwrap();
        drop(lines);
    }
}
