//! Requests to nodes of earlier releases, and facts that they send or store only as text.
//!
//! The CLI may be newer than the nodes that it talks to. These helpers are independent of each other. Some check the
//! cluster version before a command uses a newer field, some replace an endpoint that an old node lacks, and some
//! extract a fact from a message text because an old node sends no field for it.

use std::time::Duration;

use api::client::{Cluster, Request};
use api::cluster::status;
use api::diagnostic::{Code, Diagnostic};
use api::tasks::history::FoundWork;
use api::tasks::{task, workers};
use api::types::{
    CompleteAttempt, EndedTasks, Recorded, RecordedAttempt, Task, TaskEvent, TaskEventKind, TaskQuery, TaskState,
    TasksQuery,
};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use protocol::state::compat::attached_to;
use protocol::version::Version;
use sdk::handler::exec::ExecPayload;
use sdk::tasks::attached;

/// The optional fields of an [`ExecPayload`], the input of a command, that all workers of a cluster accept. These
/// fields were added in later releases, so the cluster version decides which of them may be sent.
#[derive(Clone, Copy, Default)]
pub(crate) struct KnownFields {
    /// True for the fields for home directories, preferred directories and background processes; see [`knows_places`].
    pub(crate) places: bool,
    /// True for the field that keeps only the last lines of stdout in the result.
    pub(crate) short_result: bool,
    /// True for the field that makes the node keep a log of each output stream.
    pub(crate) split_log: bool,
    /// True for the fields about files and paths: `real_folder`, `needs_paths`, `targets`, `send` and `return`.
    pub(crate) paths: bool,
    /// True for the field that names each upload, and for an upload that wholly replaces an earlier one of its name.
    pub(crate) send_names: bool,
}

impl KnownFields {
    pub(crate) async fn of(cluster: &Cluster) -> Result<Self, Diagnostic> {
        let version = cluster.fetch(status::STATUS.at(())).await?.version;
        Ok(Self {
            // Only these fields are assumed to be known if the node reports no version.
            places: version.is_none_or(|version| version >= Version::V5.0),
            short_result: version.is_some_and(|version| version >= Version::V8.0),
            split_log: version.is_some_and(|version| version >= Version::V9.0),
            paths: version.is_some_and(|version| version >= Version::V10.0),
            send_names: version.is_some_and(|version| version >= Version::V11.0),
        })
    }
}

/// Returns true if all nodes know the fields of an [`ExecPayload`] for home directories, preferred directories and
/// background processes.
pub(crate) async fn knows_places(cluster: &Cluster) -> Result<bool, Diagnostic> {
    Ok(KnownFields::of(cluster).await?.places)
}

/// Returns true if the tasks in a listing have [`Task::is_cleanup`] and [`Task::after`].
pub(crate) async fn lists_relations(cluster: &Cluster) -> Result<bool, Diagnostic> {
    Ok(cluster.fetch(status::STATUS.at(())).await?.version >= Some(Version::V9.0))
}

/// Returns true if all nodes can preview a replay.
pub(crate) async fn previews_replays(cluster: &Cluster) -> Result<bool, Diagnostic> {
    Ok(cluster.fetch(status::STATUS.at(())).await?.version >= Some(Version::V10.0))
}

/// Returns a command without the fields that nodes before cluster version 5 refuse.
pub(crate) fn for_older_nodes(payload: &ExecPayload) -> ExecPayload {
    let mut payload = ExecPayload { keep_background: false, crontab: None, ..payload.clone() };
    // An old node has no field for the home directory, so it gets it as the working directory and as `HOME`.
    payload.folder = payload.home.take();
    payload.env.extend(payload.folder.clone().map(|home| ("HOME".to_owned(), home)));
    payload
}

/// Returns the tasks that have ended, with one request for each. This is for nodes that lack the request for many
/// tasks.
pub(crate) async fn ended_one_by_one(cluster: &Cluster, tasks: &[String]) -> Result<EndedTasks, Diagnostic> {
    let requests = tasks.iter().map(|task| task::GET.request(task, &TaskQuery { wait: Some(SHORT_WAIT) }));
    let mut polls: FuturesUnordered<_> = requests.map(|request| cluster.poll(request, SHORT_WAIT)).collect();
    let mut ended = EndedTasks::default();
    while let Some(task) = polls.next().await {
        ended.tasks.extend(Some(task?).filter(|task| task.is_final));
    }
    Ok(ended)
}

/// Returns the task that holds an idempotency key, from a node before release 0.9.0, which lacks the endpoint
/// `/v1/tasks:find`.
pub(crate) async fn holder_of_key(cluster: &Cluster, key: &str) -> Result<FoundWork, Diagnostic> {
    let query = TasksQuery { once_key: Some(key.to_owned()), ..TasksQuery::default() };
    let (holder, mut found) = (cluster.call(task::LIST, (), &query).await?.tasks.pop(), FoundWork::default());
    (found.id, found.state) = holder.map(|task| (task.id, task.state)).unzip();
    Ok(found)
}

/// Returns a note for the user if a submission has created nothing, because a dead task has its idempotency key. A node
/// before release 0.9.0 does not send the state of that task, so this reads it.
pub(crate) async fn note_if_dead(cluster: &Cluster, recorded: &Recorded) -> Option<String> {
    if recorded.fresh || recorded.state.is_some() {
        return None;
    }
    // The submission has succeeded, so a failed read is no error.
    let Task { id, state, replay, .. } = cluster.fetch(task::GET.at(&recorded.id)).await.ok()?;
    let next = match replay {
        Some(replay) => format!("it was replayed as {replay}"),
        None => format!("`tenure task replay {id}` runs it again"),
    };
    matches!(state, TaskState::Failed | TaskState::Lost)
        .then(|| format!("nothing was submitted: {id} has this idempotency key, and is dead; {next}"))
}

/// Sends a result. A node before release 0.8.0 refuses a warning, so it gets the result without it.
pub(crate) async fn complete<F: Future<Output = Result<(), Diagnostic>>>(
    worker: &str,
    result: &CompleteAttempt,
    send: impl Fn(Request<RecordedAttempt>) -> F,
) -> Result<(), Diagnostic> {
    match send(workers::COMPLETE.request(worker, result)).await {
        Err(error) if error.code == Code::Invalid && result.warning.is_some() => {
            send(workers::COMPLETE.request(worker, &CompleteAttempt { warning: None, ..result.clone() })).await
        }
        sent => sent,
    }
}

/// Returns true if the cluster has cancelled a task because the session to which it was attached has ended. This
/// happens if the submitting process was stopped or cut off for too long.
///
/// The text of the reason is compared, because a stored cancellation has nothing else. The end of the session is no
/// proof: an operator may have cancelled the task before, and then it must not be submitted again.
pub(crate) fn is_given_up(task: &Task) -> bool {
    task.state == TaskState::Cancelled && task.message.as_deref() == Some(attached::REASON)
}

/// Extracts the error from the text of a failure event. A node before release 0.8.0 does not send the field `error`.
pub(crate) fn error_in_text(event: &TaskEvent) -> Option<&str> {
    event.text.split_once(": ").filter(|_| event.event == TaskEventKind::Failed).map(|(_, error)| error)
}

/// Returns the session to which a task is attached, which means that the task is cancelled when the session ends. Also
/// returns its idempotency key, unless the key only serves to name that session. A node before release 0.8.0 does not
/// send `attached_to`, so the session is then read from the key, in which it is encoded.
pub(crate) fn session_and_key(task: &Task) -> (Option<String>, Option<&str>) {
    let key = task.once_key.as_deref();
    let in_key = key.and_then(attached_to).filter(|_| !task.is_detached);
    (task.attached_to.clone().or(in_key.map(|session| session.to_string())), key.filter(|_| in_key.is_none()))
}

/// Time that a request about a single task waits at a node.
const SHORT_WAIT: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_once_key_names_the_session_until_the_task_is_detached() {
        let mut task = Task { once_key: Some(sdk::tasks::attached::prefix("s7")), ..Task::default() };
        assert_eq!(session_and_key(&task), (Some("s7".into()), None));
        task.is_detached = true;
        assert_eq!(session_and_key(&task), (None, task.once_key.as_deref()));
    }
}
