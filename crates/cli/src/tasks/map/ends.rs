//! Waits for many tasks to finish, with only a few long-polling requests. Each request names a batch of tasks, and
//! returns when one of them has finished.
//!
//! # Invariants
//!
//! * At most [`REQUESTS_MAX`] requests are in flight, however many tasks are waited for.
//! * A task that is waited for is part of exactly one request, or of the next one.

use std::collections::HashMap;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tenure_api::client::{Cluster, LONG_POLL};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::task;
use tenure_api::types::{EndedTasks, Task, TasksQuery};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

/// A shared wait for many tasks. If it is dropped, it sends no more requests.
pub(super) struct EndWatcher {
    waiters: mpsc::UnboundedSender<(String, EndSender)>,
    requests: JoinHandle<()>,
}

/// The channel through which a waiter receives its finished task.
type EndSender = oneshot::Sender<Result<Task, Diagnostic>>;

impl EndWatcher {
    pub(super) fn new(cluster: Cluster) -> Self {
        let (waiters, new) = mpsc::unbounded_channel();
        Self { waiters, requests: tokio::spawn(poll_tasks(cluster, new)) }
    }

    /// Waits until a task has ended, for as long as it takes, and returns it.
    pub(super) async fn wait_for(&self, task: &str) -> Result<Task, Diagnostic> {
        let (waiter, ended) = oneshot::channel();
        let _ = self.waiters.send((task.to_owned(), waiter));
        ended.await.unwrap_or_else(|_| {
            Err(Diagnostic::new(Code::Internal, "waiting for the results of the tasks stopped unexpectedly"))
        })
    }
}

impl Drop for EndWatcher {
    fn drop(&mut self) {
        self.requests.abort();
    }
}

async fn poll_tasks(cluster: Cluster, mut new: mpsc::UnboundedReceiver<(String, EndSender)>) {
    let mut waiters: HashMap<String, EndSender> = HashMap::new();
    // The tasks that are in no request at the moment.
    let mut unrequested: Vec<String> = Vec::new();
    let mut requests = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some((task, waiter)) = new.recv() => {
                unrequested.push(task.clone());
                waiters.insert(task, waiter);
                while let Ok((task, waiter)) = new.try_recv() {
                    unrequested.push(task.clone());
                    waiters.insert(task, waiter);
                }
            }
            Some((requested, response)) = requests.next() => {
                let requested: Vec<String> = requested;
                match response {
                    Ok(ended) => {
                        for (task, result) in results(ended) {
                            if let Some(waiter) = waiters.remove(&task) {
                                let _ = waiter.send(result);
                            }
                        }
                        unrequested.extend(requested.into_iter().filter(|task| waiters.contains_key(task)));
                    }
                    Err(error) => {
                        let error: Diagnostic = error;
                        let failed = requested.iter().filter_map(|task| waiters.remove(task));
                        failed.for_each(|waiter| drop(waiter.send(Err(error.clone()))));
                    }
                }
            }
            else => return,
        }
        while !unrequested.is_empty() && requests.len() < REQUESTS_MAX {
            let batch = unrequested.drain(..unrequested.len().min(TASKS_MAX)).collect();
            requests.push(ended(cluster.clone(), batch));
        }
    }
}

/// Asks which of these tasks have ended. The node responds shortly after one has.
async fn ended(cluster: Cluster, tasks: Vec<String>) -> (Vec<String>, Result<EndedTasks, Diagnostic>) {
    let query = TasksQuery { ended: Some(tasks.join(",")), wait: Some(LONG_POLL), ..TasksQuery::default() };
    let response = cluster.poll(task::ENDED.request((), &query), LONG_POLL).await;
    (tasks, response)
}

/// Returns the result of each task in the response that needs no more waiting.
fn results(response: EndedTasks) -> impl Iterator<Item = (String, Result<Task, Diagnostic>)> {
    let ended = response.tasks.into_iter().map(|task| (task.id.clone(), Ok(task)));
    let missing = response.missing.into_iter().map(|task| {
        let why = Diagnostic::new(
            Code::NotFound,
            format!("no task {task}: its record has expired, so it may have run; use a longer --keep"),
        );
        (task, Err(why))
    });
    ended.chain(missing)
}

/// Maximum number of requests at a time. If all of them wait for other tasks, the end of a task is noticed when the
/// next request returns.
const REQUESTS_MAX: usize = 8;

/// Maximum number of tasks in one request. They must fit into the first line of the request.
const TASKS_MAX: usize = 500;
