//! The route `/v1/tasks/{id}/logs`: the output of an attempt, also while it runs.
//!
//! The *log* of an attempt is what it has printed. The *original* is on the node that ran the attempt. Any other node
//! reads it there through the port for links, and passes it on. Each read returns a *part*: a range of bytes with its
//! position in the log. A *view* selects what to read: stdout, stderr or both, and all of it or only its end.
//!
//! If an attempt has failed, the cluster also keeps a *copy* of the end of its log. The copy is used if the original is
//! missing or slow. If the task's record has expired, the task history names the node.
//!
//! `show` finds the attempt with `AttemptOutput::find`, and reads with `AttemptOutput::part`: once for `wait`, and
//! otherwise repeatedly in a `LogStream`. `state.answer` awaits a call to the cluster, and converts its error.
//!
//! | parameter | response |
//! |---|---|
//! | none | all output so far, as a stream |
//! | `follow` | the same, and then all further output until the attempt has ended |
//! | `wait=30s` | the next part of limited size, as soon as there is any; `x-last` if the attempt has ended and nothing follows |
//! | `attempt=2`, `offset=100` | another attempt than the last one; a position in its output |
//! | `tail_bytes=100`, `stream=stdout` | only the end of the output; only one stream |
//!
//! An empty response has `x-removed` if the requested output existed, but is not stored any more.
//!
//! # Invariants
//!
//! * A client that may read the task may read its output.
//! * A node holds one part per client in memory.
//! * The output of an attempt does not end before the attempt has begun.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures_util::stream;
use tenure_actors::links::cluster::{LogView, OutputQuestion, OutputStream};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::Name;
use tenure_api::tasks::task::{self, LogsQuery};
use tenure_protocol::task_history::HistorySearch;
use tenure_protocol::{Attempt, NodeId, TaskId};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::handler::outputs::log_part;
use tenure_sdk::handler::task_logs::Part;
use tenure_sdk::tasks::outside;
use tenure_state::{HistoryEvent, TaskState, TaskView};

use super::task::{WAIT_MAX, task_id};
use crate::cluster::node_access::{Presence, name_of};
use crate::http::HttpState;
use crate::http::server::routes::{HandlerResult, Routes};
use crate::http::server::streams::{StreamPermit, UNBUFFERED};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(task::LOGS, show);
}

async fn show(state: HttpState, headers: HeaderMap, id: Name, query: LogsQuery) -> HandlerResult {
    let id = task_id(&id)?;
    let (offset, wait) = (query.offset.unwrap_or_default(), query.wait);
    let view = LogView::new(query.stream.as_deref().map(stream_named).transpose()?, query.tail_bytes);
    let client = state.client(&headers);
    let source = AttemptOutput::find(state, client, id, query.attempt).await?;
    let attempt = source.attempt;
    if let Some(wait) = wait {
        let part = source.part(view, offset, wait.min(WAIT_MAX)).await?;
        let (is_last, removal) = (part.is_last, removal_header(&part, view, offset));
        let mut response = (output_headers(attempt, part.offset), removal, part.bytes).into_response();
        if is_last {
            response.headers_mut().insert(LAST, HeaderValue::from_static("true"));
        }
        return Ok(response);
    }

    // Without `wait`, the response is a stream, and the node limits the number of open streams. The first part is read
    // here, so that an error can still become the status of the response.
    let permit = source.state.streams.take()?;
    let first = source.part(view, offset, Duration::ZERO).await?;
    let (head, removal) = (output_headers(attempt, first.offset), removal_header(&first, view, offset));
    let sending = LogStream { source, stream: view.stream, part: first, is_followed: query.follow, _permit: permit };
    Ok((head, removal, UNBUFFERED, Body::from_stream(stream::try_unfold(sending, LogStream::step))).into_response())
}

fn stream_named(name: &str) -> Result<OutputStream, Diagnostic> {
    match name {
        "stdout" => Ok(OutputStream::Stdout),
        "stderr" => Ok(OutputStream::Stderr),
        _ => Err(Diagnostic::new(Code::Usage, format!("`{}` is not a stream", name.escape_debug()))
            .hint("use `stdout` or `stderr`")),
    }
}

/// Returns the attempt with this number, or the last one.
fn attempt_of(id: TaskId, last: u32, number: Option<u32>) -> Result<Attempt, Diagnostic> {
    match number.unwrap_or(last) {
        _ if last == 0 => Err(Diagnostic::new(Code::NotFound, format!("{id} has not run yet"))
            .hint(format!("`tenure explain {id}` says why it waits"))),
        number if number == 0 || number > last => {
            Err(Diagnostic::new(Code::NotFound, format!("{id} has no attempt {number}; the last one is {last}")))
        }
        number => Ok(Attempt { task: id, number }),
    }
}

/// Returns the node that ran the attempt.
fn node_of(task: &TaskView, attempt: Attempt) -> Result<NodeId, Diagnostic> {
    if let TaskState::Assigned { number, node, .. } = task.state
        && number == attempt.number
    {
        return Ok(node);
    }
    let events = task.history.iter().rev().filter(|line| line.attempt == attempt.number);
    let mut nodes = events.filter_map(|line| match line.what {
        HistoryEvent::Assigned(node) => Some(node),
        _ => None,
    });
    nodes.next().ok_or_else(|| {
        Diagnostic::new(Code::NotFound, format!("the history of the task does not show any more where {attempt} ran"))
    })
}

/// Returns the headers for output that begins at this position.
fn output_headers(attempt: Attempt, offset: u64) -> [(&'static str, String); 4] {
    [
        ("content-type", "text/plain; charset=utf-8".to_owned()),
        // Output that looks like a web page must not run in a user's browser.
        ("x-content-type-options", "nosniff".to_owned()),
        (ATTEMPT, attempt.to_string()),
        (OFFSET, offset.to_string()),
    ]
}

/// Returns the header `x-removed` if the requested output was removed.
fn removal_header(part: &Part, view: LogView, asked: u64) -> Option<[(&'static str, &'static str); 1]> {
    is_removed(part, view, asked).then_some([(REMOVED, "true")])
}

/// Returns true if the output from the position `asked` on is not stored any more. The part is then empty and begins
/// later. A request for a tail of zero bytes gets such a part, too, although nothing was removed.
fn is_removed(part: &Part, view: LogView, asked: u64) -> bool {
    part.bytes.is_empty() && part.offset > asked && view.tail_bytes != Some(0)
}

/// The output of one attempt.
struct AttemptOutput {
    state: HttpState,
    client: Client,
    attempt: Attempt,
    /// The node that ran the attempt, or the reason why it is unknown.
    node: Result<NodeId, Diagnostic>,
    /// True if the task still has its record, and false if it was found only in the task history.
    has_record: bool,
    /// True if the task is done and still has its result.
    has_result: bool,
}

impl AttemptOutput {
    /// Finds the attempt with this number, or the last one. The reads also check that the client may see the task.
    async fn find(state: HttpState, client: Client, id: TaskId, number: Option<u32>) -> Result<Self, Diagnostic> {
        // A wait of zero only reads the task's record.
        let record = state.answer(client.wait(id, Duration::ZERO)).await;
        let task = match record {
            Err(error) if error.code == Code::NotFound => return Self::find_past(state, client, id, number).await,
            record => record?,
        };
        let attempt = attempt_of(id, task.attempts, number)?;
        // The log of an external worker's attempt is on the last node to which that worker was connected (`via`).
        let runners = state.answer(outside::runners(&client, id)).await?;
        let via = runners.into_iter().find(|(number, _)| *number == attempt.number).map(|(_, runner)| runner.via);
        let has_result = matches!(task.state, TaskState::Done { .. });
        Ok(Self {
            state,
            client,
            attempt,
            node: via.map_or_else(|| node_of(&task, attempt), Ok),
            has_record: true,
            has_result,
        })
    }

    /// Like [`Self::find`], but in the task history. The history knows only the node of the last attempt, which may
    /// have run earlier attempts, too.
    async fn find_past(state: HttpState, client: Client, id: TaskId, number: Option<u32>) -> Result<Self, Diagnostic> {
        let missing = Diagnostic::new(Code::NotFound, format!("no task {id}"))
            .hint("it was never recorded, or its record has expired and the history lacks it");
        let mut search = HistorySearch::new(1);
        search.task = Some(id);
        let task = match state.answer(client.task_history(&search)).await {
            Ok(mut page) => page.tasks.pop().ok_or(missing)?,
            Err(error) if error.is_retryable() => return Err(error),
            Err(error) => return Err(missing.cause(error.message)),
        };
        if task.attempts == 0 {
            return Err(Diagnostic::new(Code::NotFound, format!("{id} has ended without an attempt")));
        }
        if task.has_chosen_keep {
            return Err(Diagnostic::new(Code::NotFound, format!("the log of {id} was removed with its record"))
                .hint("the `keep` of a task also limits its log"));
        }
        let attempt = attempt_of(id, task.attempts, number)?;
        // Entries of earlier releases have only the name of the worker.
        let members = state.node.members();
        let named = members.iter().find(|member| task.worker.as_ref() == Some(&member.name)).map(|member| member.node);
        let node = task.node.or(named).unwrap_or(state.node.identity().node);
        Ok(Self { state, client, attempt, node: Ok(node), has_record: false, has_result: false })
    }

    /// Returns the next part from this position on, as soon as there is any, or the attempt has ended, or the wait has
    /// expired.
    async fn part(&self, view: LogView, offset: u64, wait: Duration) -> Result<Part, Diagnostic> {
        // If the node that ran the attempt is slow, the copy is tried, too. But the copy of a long log has only its
        // end. So it is used early only if it contains all the requested output. Otherwise the wait for the node
        // continues.
        let early_copy = async {
            tokio::time::sleep(wait + SLOW_AFTER).await;
            let starts_early_enough = |part: &Part| part.offset <= offset;
            let has_whole_tail = |part: &Part| view.tail_bytes == Some(part.bytes.len() as u64);
            self.read_copy(view, offset).await.filter(|part| starts_early_enough(part) || has_whole_tail(part))
        };
        let original = tokio::select! {
            original = self.read_original(view, offset, wait) => original,
            Some(part) = early_copy => return Ok(part),
        };

        // Use the node's response, unless the read has failed or the node has no log.
        let was_removed = original.as_ref().is_ok_and(|part| is_removed(part, view, offset));
        // The node has no log if the attempt has ended, and there is either no output at all or it was removed.
        let is_missing = |part: &Part| part.is_last && part.bytes.is_empty() && (part.offset == 0 || was_removed);
        if original.as_ref().is_ok_and(|part| !is_missing(part)) {
            return original;
        }

        // Fall back to the copy. Without one, a task that has its record gets the node's empty response. For a task
        // that is only in the history, an error explains why there is no output.
        match self.read_copy(view, offset).await {
            Some(part) => Ok(part),
            None if self.has_record || original.is_err() => original,
            None if was_removed => {
                Err(Diagnostic::new(Code::NotFound, format!("the log of {} was removed", self.attempt))
                    .hint("it has expired, or its node has needed the space"))
            }
            None => Err(Diagnostic::new(Code::NotFound, format!("no log of {} is stored", self.attempt))
                .hint("the attempt has printed nothing, or its log was removed")),
        }
    }

    /// Reads from the copy of the log, which exists if the attempt has failed. There is no copy of a single stream.
    async fn read_copy(&self, view: LogView, offset: u64) -> Option<Part> {
        let file = self.state.node.files().filter(|_| view.stream.is_none())?.failed_log(self.attempt);
        let file = tokio::time::timeout(COPY_TIMEOUT, file).await.ok()??;
        // The first read finds the end of the log, from which the start of a requested tail is computed.
        let whole = log_part(file.clone(), 0)?;
        log_part(file, offset.max(view.start(whole.offset + whole.bytes.len() as u64)))
    }

    /// Reads at the node that ran the attempt.
    async fn read_original(&self, view: LogView, offset: u64, wait: Duration) -> Result<Part, Diagnostic> {
        let Self { state, attempt, .. } = self;
        let node = self.node.clone()?;
        // A stopping node cuts a waiting read short with an empty part. It completes a read without a wait, because
        // there an empty part would mean that no further output exists.
        let stopping = async {
            if wait.is_zero() {
                std::future::pending::<()>().await;
            }
            state.stopping.cancelled().await;
        };
        let read = async {
            if node == state.node.identity().node {
                return Ok(state.node.task_logs().read_view(*attempt, view, offset, wait).await);
            }
            self.read_remote(node, OutputQuestion { attempt: *attempt, offset, wait }, view).await
        };
        let part = tokio::select! {
            part = read => part?,
            () = stopping => return Ok(Part { offset, ..Part::default() }),
        };

        // A node responds in the same way for an attempt that it has not begun as for one that has ended without
        // output. If the attempt is still assigned, wait briefly, and return an empty part that is not the last.
        let has_no_log = part.is_last && part.bytes.is_empty() && part.offset == 0;
        if has_no_log && self.has_record && self.is_granted().await? {
            state.answer(self.client.wait(attempt.task, START_POLL.min(wait))).await?;
            return Ok(Part::default());
        }
        Ok(part)
    }

    /// Asks the node that ran the attempt. Every failure is reported as "not found", so that the HTTP client does not
    /// retry at other nodes, which would only ask the same node again.
    async fn read_remote(&self, node: NodeId, question: OutputQuestion, view: LogView) -> Result<Part, Diagnostic> {
        let members = self.state.node.members();
        let (attempt, name) = (self.attempt, name_of(&members, node));
        let gone = |why| {
            let error =
                Diagnostic::new(Code::NotFound, format!("the log of {attempt} cannot be read: the node {name} {why}"));
            if self.has_result {
                error.hint(format!("`tenure task wait {}` prints the output of the task", attempt.task))
            } else {
                error
            }
        };
        let member = members.iter().find(|member| member.node == node);
        let member = member.ok_or_else(|| gone("is not in the cluster any more"))?;
        match (member.presence, self.state.node.output()) {
            (Presence::Left, _) => Err(gone("has left the cluster")),
            (Presence::Unreachable, _) | (_, None) => Err(gone("does not answer")),
            (Presence::Alive | Presence::Suspect, Some(output)) => {
                let part = output.read(node, member.link, question, view).await;
                part.map_err(|why| {
                    let error = gone("does not answer").cause(why);
                    if self.has_result { error } else { error.hint("try again when it is back") }
                })
            }
        }
    }

    /// Returns true if the cluster still has this attempt assigned to a worker.
    async fn is_granted(&self) -> Result<bool, Diagnostic> {
        let Attempt { task, number } = self.attempt;
        let task = self.state.answer(self.client.wait(task, Duration::ZERO)).await?;
        Ok(matches!(task.state, TaskState::Assigned { number: live, .. } if live == number))
    }
}

/// Output that is being sent.
struct LogStream {
    source: AttemptOutput,
    stream: Option<OutputStream>,
    /// The part to send next.
    part: Part,
    is_followed: bool,
    /// The permit for a long response.
    _permit: StreamPermit,
}

impl LogStream {
    /// Returns the next output, and the rest of the response. `None` at the end.
    async fn step(mut self) -> io::Result<Option<(Bytes, Self)>> {
        loop {
            let Part { offset, bytes, is_last } = std::mem::take(&mut self.part);
            if !bytes.is_empty() {
                // Leave an empty part at the new position, so that the next call reads from there.
                self.part = Part { offset: offset + bytes.len() as u64, bytes: Bytes::new(), is_last };
                return Ok(Some((bytes, self)));
            }
            if is_last {
                return Ok(None);
            }
            let wait = if self.is_followed { POLL_WAIT } else { Duration::ZERO };
            let view = LogView::new(self.stream, None);
            // An error breaks the connection. The client has all output before it.
            self.part = self.source.part(view, offset, wait).await.map_err(|error| io::Error::other(error.message))?;
            if self.source.state.stopping.is_cancelled() {
                return Err(io::Error::other("this node is stopping"));
            }
            if self.part.bytes.is_empty() && !self.is_followed {
                return Ok(None);
            }
        }
    }
}

/// The attempt, such as `t42#1`.
const ATTEMPT: &str = "x-attempt";

/// The position of the first byte of the response in the output of the attempt.
const OFFSET: &str = "x-offset";

/// Present if the attempt has ended and nothing follows.
const LAST: &str = "x-last";

/// Present if the response is empty because the requested output was removed.
const REMOVED: &str = "x-removed";

/// The longest wait for further output in one read.
const POLL_WAIT: Duration = Duration::from_secs(20);

/// Delay of the original after which a copy is sought, too.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// Time limit for the search for a copy. The command line must learn why the original is missing before it gives up.
const COPY_TIMEOUT: Duration = Duration::from_secs(3);

/// Pause before the next check of an attempt that has not begun.
const START_POLL: Duration = Duration::from_millis(200);
