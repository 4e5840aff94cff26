//! Attached tasks: they are cancelled when the client that waits for their results has gone.
//!
//! `tenure map` and `tenure submit --wait` print the results of their tasks. When the client has gone, these results
//! are not needed. So the client opens a session and names it in its tasks' option `attached_to`. The node that runs an
//! attempt watches this session, and cancels the task when the session has ended. A session ends when its client is
//! killed, disconnected for too long, or lost with its machine.
//!
//! Attempts run inside `SessionWatcher::run`. The watcher has no client, so it only puts requests into a channel, and
//! `SessionRequests::serve` executes them.
//!
//! The node also reports what a cancelled command has printed (`keep`). The cluster stores this output with the task,
//! and clients read it with `output_of`.
//!
//! # Invariants
//!
//! * A task is cancelled only if the cluster reports that the session has ended. If there is no response, the task
//!   continues.
//! * Storing its first step detaches a task from the session. If that happens before the session ends, the task is not
//!   cancelled.
//! * An attempt begins only if its session was alive at most `CHECK_INTERVAL` ago, or if the cluster does not respond
//!   for `FIRST_CHECK_TIMEOUT`. It does not begin if it must stop in the meantime.

use std::collections::HashMap;
use std::future::Future;
use std::pin::pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_protocol::{Fence, SessionId, TaskId};
use tenure_state::migration::attached_key;
use tenure_state::{AttemptReport, HistoryEvent, HistoryLine, Operation, TaskPart, TaskState, TaskView};
use tokio::sync::{mpsc, watch};

use super::details;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::migration;

/// Returns a prefix for the idempotency keys of tasks that are attached to this session (`s42`). Every call returns
/// another prefix. The cluster derives the option `attached_to` from such a key.
#[must_use]
pub fn prefix(session: &str) -> String {
    attached_key(session, rand::random())
}

/// The state of a session, as the cluster reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionLiveness {
    Unknown,
    Lives,
    Ended,
}

/// Watches sessions for the attempts of a node. See the module.
pub struct SessionWatcher {
    sessions: Mutex<HashMap<SessionId, watch::Receiver<SessionLiveness>>>,
    requests: mpsc::UnboundedSender<SessionRequest>,
}

/// A request of an attempt to the cluster. An attempt sends at most two.
enum SessionRequest {
    /// Checks a session periodically, and publishes its state.
    Follow(SessionId, watch::Sender<SessionLiveness>),
    Cancel(TaskId),
    /// Cancels a task whose attempt has begun, and so may have detached it.
    CancelIfAttached(TaskId),
    /// Stores the output of a cancelled task.
    StoreOutput(TaskId, Fence, Bytes),
}

/// The receiving end of [`SessionWatcher`]. It needs a client to serve the requests.
pub struct SessionRequests(mpsc::UnboundedReceiver<SessionRequest>);

impl SessionWatcher {
    /// Creates a watcher, and the receiver of its requests. The caller must run [`SessionRequests::serve`].
    pub fn new() -> (Self, SessionRequests) {
        let (requests, received) = mpsc::unbounded_channel();
        (Self { sessions: Mutex::default(), requests }, SessionRequests(received))
    }

    /// Runs the work of an attempt while the session is alive. If the session ends, this cancels the task, and thereby
    /// the attempt. `cancelled` resolves when the attempt must stop. Returns `None` if the work has not begun.
    pub async fn run<T>(
        &self,
        (session, task): (SessionId, TaskId),
        cancelled: impl Future<Output = ()>,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut liveness = self.follow(session);
        let mut cancelled = pin!(cancelled);
        tokio::select! {
            biased;
            () = &mut cancelled => return None,
            // If the cluster does not respond, the attempt begins, and is cancelled later if necessary.
            _ = tokio::time::timeout(FIRST_CHECK_TIMEOUT, liveness.wait_for(|it| *it != SessionLiveness::Unknown)) => {}
        }
        if *liveness.borrow() == SessionLiveness::Ended {
            let _ = self.requests.send(SessionRequest::Cancel(task));
            cancelled.await;
            return None;
        }
        Some(self.resume((session, task), work).await)
    }

    /// Runs the work of an attempt that has begun already, and cancels the task if the session ends.
    pub async fn resume<T>(&self, (session, task): (SessionId, TaskId), work: impl Future<Output = T>) -> T {
        let mut liveness = self.follow(session);
        let ended = async {
            if liveness.wait_for(|liveness| *liveness == SessionLiveness::Ended).await.is_ok() {
                let _ = self.requests.send(SessionRequest::CancelIfAttached(task));
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            done = work => done,
            () = ended => unreachable!("it never returns"),
        }
    }

    /// Stores the output that a task had produced when it was cancelled.
    pub fn keep(&self, task: TaskId, fence: Fence, output: Bytes) {
        if !output.is_empty() {
            let _ = self.requests.send(SessionRequest::StoreOutput(task, fence, output));
        }
    }

    /// Returns the state of a session. All attempts that are attached to it share one periodic check.
    fn follow(&self, session: SessionId) -> watch::Receiver<SessionLiveness> {
        let mut sessions = self.sessions.lock();
        // Remove the sessions whose `poll_session` has ended. `has_changed` fails once the sender is dropped.
        sessions.retain(|_, liveness| liveness.has_changed().is_ok());
        let liveness = sessions.entry(session).or_insert_with(|| {
            let (publisher, liveness) = watch::channel(SessionLiveness::Unknown);
            let _ = self.requests.send(SessionRequest::Follow(session, publisher));
            liveness
        });
        liveness.clone()
    }
}

impl SessionRequests {
    /// Executes the requests until the node has ended.
    pub async fn serve(mut self, client: Client) {
        while let Some(request) = self.0.recv().await {
            let client = client.clone();
            match request {
                SessionRequest::Follow(session, publisher) => {
                    drop(tokio::spawn(poll_session(client, session, publisher)))
                }
                SessionRequest::Cancel(task) => drop(tokio::spawn(cancel(client, task))),
                SessionRequest::CancelIfAttached(task) => drop(tokio::spawn(cancel_if_attached(client, task))),
                SessionRequest::StoreOutput(task, fence, output) => {
                    drop(tokio::spawn(store_output_if_cancelled(client, task, fence, output)))
                }
            }
        }
    }
}

/// Checks a session periodically while an attempt watches it, and for some time afterwards.
async fn poll_session(client: Client, session: SessionId, publisher: watch::Sender<SessionLiveness>) {
    // The query lists the sessions after an id, so this session comes first if it exists.
    let before = SessionId(session.0.saturating_sub(1));
    let mut unwatched_checks = 0;
    while unwatched_checks < UNWATCHED_CHECKS_MAX {
        if *publisher.borrow() != SessionLiveness::Ended
            && let Ok(found) = client.sessions(before, 1).await
        {
            let lives = found.first().is_some_and(|view| view.id == session);
            publisher.send_replace(if lives { SessionLiveness::Lives } else { SessionLiveness::Ended });
        }
        // `SessionWatcher::sessions` holds one receiver, and every further one belongs to an attempt.
        unwatched_checks = if publisher.receiver_count() > 1 { 0 } else { unwatched_checks + 1 };
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Cancels a task unless it is detached. Only the cluster knows that, because any node may have stored its first step.
async fn cancel_if_attached(client: Client, task: TaskId) {
    loop {
        match details::one(&client, task, TaskPart::Brief).await {
            Ok(details) if details.definition.options.is_detached => return,
            Err(error) if error.is_retryable() => {}
            _ => break,
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    cancel(client, task).await;
}

/// Cancels a task. Retries without a time limit, because its worker may continue until then.
async fn cancel(client: Client, task: TaskId) {
    loop {
        match client.write(Operation::Cancel { task, reason: REASON.into() }).await {
            Err(error) if Error::is_retryable(&error) => tokio::time::sleep(CHECK_INTERVAL).await,
            // The task is cancelled, or had already finished.
            _ => return,
        }
    }
}

/// Stores the output of a cancelled task. If the task was only taken back from this node, it runs again on another one
/// and has its own output.
async fn store_output_if_cancelled(client: Client, task: TaskId, fence: Fence, output: Bytes) {
    let is_cancelled = client.wait(task, Duration::ZERO).await.is_ok_and(|view| is_stopped_command(&view));
    if is_cancelled && let Err(error) = store_output(&client, task, fence, output).await {
        tracing::debug!(%task, %error, "the output of a cancelled task is not kept");
    }
}

async fn store_output(client: &Client, task: TaskId, fence: Fence, output: Bytes) -> Result<(), Error> {
    client.write(Operation::Report { task, fence, report: AttemptReport::Output(output) }).await.map(drop)
}

/// Reads the output of a cancelled task.
async fn stored_output(client: &Client, task: TaskId) -> Result<Option<Bytes>, Error> {
    match details::one(client, task, TaskPart::View).await?.cancelled_output {
        None => Ok(migration::outputs::in_key(client, task).await),
        output => Ok(output),
    }
}

/// Returns true if a task is a command that was cancelled while it ran.
fn is_stopped_command(task: &TaskView) -> bool {
    let is_end = |line: &HistoryLine| line.what == HistoryEvent::Cancelled && line.attempt > 0;
    task.kind == crate::handler::exec::KIND
        && matches!(task.state, TaskState::Cancelled { .. })
        && task.history.iter().any(is_end)
}

/// Returns the output that a cancelled task had produced. If `saw_the_end` is true, the task has just ended and its
/// node may still be storing the output. Then the function waits up to `OUTPUT_TIMEOUT`.
pub async fn output_of(client: &Client, task: &TaskView, saw_the_end: bool) -> Option<Bytes> {
    if !is_stopped_command(task) {
        return None;
    }
    let begin = Instant::now();
    loop {
        match Box::pin(stored_output(client, task.id)).await {
            Ok(Some(output)) => return Some(output),
            Ok(None) if saw_the_end && begin.elapsed() < OUTPUT_TIMEOUT => {
                tokio::time::sleep(OUTPUT_POLL_INTERVAL).await
            }
            _ => return None,
        }
    }
}

/// The reason that is recorded for the cancellation. Clients compare it, so it must not change.
pub const REASON: &str = "the client that waited for it has gone";

/// Interval between two checks of a session.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Number of checks without a watching attempt after which the checks end.
const UNWATCHED_CHECKS_MAX: u32 = 10;

/// Time limit for the output of a task that has just been cancelled.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(2_500);

/// Interval between two reads of that output.
const OUTPUT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Time for which an attempt waits for the first response about its session.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use tenure_protocol::access::attached_to;

    use super::*;

    #[tokio::test]
    async fn an_attempt_that_is_stopped_before_its_session_is_checked_never_begins() {
        let (attachments, SessionRequests(mut requests)) = SessionWatcher::new();
        let (cancel, cancelled) = tokio::sync::oneshot::channel::<()>();
        let cancelled = async { drop(cancelled.await) };
        let work = async { unreachable!("another attempt may be at work") };
        let attempt = attachments.run::<()>((SessionId(1), TaskId(2)), cancelled, work);
        let end = async {
            let Some(SessionRequest::Follow(_, publisher)) = requests.recv().await else { panic!("it asks first") };
            cancel.send(()).expect("it waits");
            publisher.send_replace(SessionLiveness::Lives);
        };
        assert_eq!(tokio::join!(attempt, end).0, None);
    }

    #[test]
    fn only_keys_that_were_made_here_name_a_session() {
        let prefix = prefix("s42");
        assert_eq!(attached_to(&prefix), Some(SessionId(42)));
        assert_eq!(attached_to(&format!("{prefix}-7")), Some(SessionId(42)));
        for key in
            ["", "nightly", "while-s42", "while-s42-", "while-s42-raining", "s42-0123456789abcdef0123456789abcdef"]
        {
            assert_eq!(attached_to(key), None, "{key}");
        }
    }
}
