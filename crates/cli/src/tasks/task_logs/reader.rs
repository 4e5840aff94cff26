//! The logs of a task's attempts, read part by part. Each part is a request of its own, which any node can serve.
//!
//! A log is what an attempt has printed. It is stored on the node that ran the attempt, and the contacted node fetches
//! it from there. So a log can be *out of reach* although the cluster responds. A `LogReader` belongs to one task, and
//! creates a `LogCursor` for each attempt that is read. The *standing* of a workflow says that it currently has no
//! attempt, for example because it sleeps or is paused.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tenure_api::client::{Cluster, LONG_POLL, Reply};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::task;
use tenure_api::types::{LogsQuery, Task, TaskQuery};
use tenure_protocol::TaskId;
use tenure_sdk::handler::outputs::OutputStream;

use crate::shell::output::{Color, Format, Output};
use crate::shell::retry::reconnecting;
use crate::tasks::steps::standing;

/// A reader of the logs of one task.
pub(crate) struct LogReader {
    pub(super) cluster: Cluster,
    pub(super) output: Output,
    pub(super) task: TaskId,
    /// True if a log that is out of reach is awaited for as long as its attempt runs.
    pub(super) is_following: bool,
    /// The time without a response from the cluster after which the reader gives up.
    pub(super) timeout: Option<Duration>,
}

/// The rest of the log of one attempt.
pub(crate) struct LogCursor<'a> {
    reader: &'a LogReader,
    query: LogsQuery,
    /// True if the last part has been read.
    is_read: bool,
    /// True if the user has been told that the log is out of reach.
    is_noted: bool,
}

/// A part of a log. It may be empty.
pub(crate) struct LogPart {
    /// The id of the attempt, such as `t42#1`.
    pub(crate) attempt: Option<String>,
    /// The position of the first byte.
    pub(crate) offset: u64,
    /// The number of bytes that are missing before it.
    pub(crate) gap: u64,
    /// True if the part is empty because all output from the requested position on was removed.
    pub(crate) is_removed: bool,
    pub(crate) bytes: Bytes,
}

impl LogReader {
    /// Creates a reader that follows the logs, prints no notes and has no time limit.
    pub(crate) fn quiet(cluster: Cluster, task: TaskId) -> Self {
        let (ascii, quiet) = (false, true);
        let output = Output::new(Format::Table, Color::Never, ascii, quiet);
        Self { cluster: cluster.patient(), output, task, is_following: true, timeout: None }
    }

    /// Returns the output that an attempt has so far, from this position on. The number 0 means the last attempt.
    pub(crate) fn log(&self, number: u32, offset: u64) -> LogCursor<'_> {
        let attempt = (number > 0).then_some(number);
        let query = LogsQuery { attempt, offset: Some(offset), wait: Some(Duration::ZERO), ..LogsQuery::default() };
        LogCursor { reader: self, query, is_read: false, is_noted: false }
    }

    /// Waits until this attempt has begun. Returns false if the task has ended without it.
    pub(crate) async fn begins(&self, number: u32) -> Result<bool, Diagnostic> {
        let (begin, mut wait, mut is_noted) = (Instant::now(), Duration::ZERO, false);
        loop {
            let known = self.task(wait).await?;
            if known.attempts >= number || known.is_final {
                return Ok(known.attempts >= number);
            }
            if let Some(standing) = standing::summary(&known)
                && !std::mem::replace(&mut is_noted, true)
            {
                self.output.note(format!("{} {standing}", self.task));
            }
            wait = (begin.elapsed() / 4).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX);
        }
    }

    /// Returns the task as soon as it has ended, or the wait has expired.
    pub(crate) async fn task(&self, wait: Duration) -> Result<Task, Diagnostic> {
        let poll = || self.cluster.poll(task::GET.request(&self.task, &TaskQuery { wait: Some(wait) }), wait);
        reconnecting(self.timeout, &self.output, poll).await
    }
}

impl LogCursor<'_> {
    /// Includes all further output of the attempt.
    pub(crate) fn until_end(mut self) -> Self {
        self.query.wait = Some(LONG_POLL);
        self
    }

    /// Reads only one stream, for a command whose stdout and stderr are logged separately.
    pub(crate) fn only(mut self, stream: OutputStream) -> Self {
        self.query.stream = Some(stream.to_string());
        self
    }

    /// Returns the position of the present end.
    pub(super) async fn end(mut self) -> Result<u64, Diagnostic> {
        // A request for the last zero bytes gets an empty part at the end.
        self.query.tail_bytes = Some(0);
        Ok(self.next().await?.map_or(0, |part| part.offset))
    }

    /// Returns the next part, or `None` if nothing follows that is within reach.
    pub(crate) async fn next(&mut self) -> Result<Option<LogPart>, Diagnostic> {
        if self.is_read {
            return Ok(None);
        }
        let (asked, wait) = (self.query.offset.unwrap_or_default(), self.query.wait.unwrap_or_default());
        let Some(reply) = self.reply(wait).await? else { return Ok(None) };
        let offset: u64 = reply.header("x-offset").and_then(|offset| offset.parse().ok()).unwrap_or(asked);
        let attempt = reply.header("x-attempt").map(str::to_owned);
        self.query.offset = Some(offset.saturating_add(reply.body.len() as u64));
        self.is_read = reply.header("x-last").is_some() || (wait.is_zero() && reply.body.is_empty());
        let is_removed = reply.header("x-removed").is_some();
        Ok(Some(LogPart { attempt, offset, gap: offset.saturating_sub(asked), is_removed, bytes: reply.body }))
    }

    /// Requests the next part. While following, it retries as long as the attempt runs, and returns `None` if the
    /// attempt has ended and its log is still out of reach.
    async fn reply(&mut self, wait: Duration) -> Result<Option<Reply>, Diagnostic> {
        let LogReader { cluster, output, task, is_following, .. } = self.reader;
        // An unreachable node is given up soon, because another attempt may run elsewhere.
        let asked = cluster.clone().timeout(cluster.call_timeout().min(RELAY_WAIT + TIMEOUT)).waiting(wait);
        let mut has_ended = false;
        loop {
            let error = match asked.send(task::LOGS.request(task, &self.query).waits(wait + RELAY_WAIT)).await {
                Err(error) if *is_following && (error.code == Code::NotFound || error.is_retryable()) => error,
                reply => return reply.map(Some),
            };
            if !std::mem::replace(&mut self.is_noted, true) {
                output.note(&error.message);
            }
            if has_ended {
                return Ok(None);
            }
            // The attempt may have ended while this process had no contact, so one more try follows.
            let known = self.reader.task(Duration::ZERO).await?;
            // It has ended if the task has finished, has begun a later attempt, or currently has no attempt.
            has_ended =
                known.is_final || Some(known.attempts) > self.query.attempt || standing::summary(&known).is_some();
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Time for which the contacted node waits for the node with the log.
const RELAY_WAIT: Duration = Duration::from_secs(5);

/// Time limit for a response, in addition to [`LONG_POLL`] and [`RELAY_WAIT`].
const TIMEOUT: Duration = Duration::from_secs(4);

/// Pause before the next request for a log that is out of reach.
const PAUSE: Duration = Duration::from_millis(300);

/// The first interval between two checks of a task that has no further attempt yet.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// The longest such interval. A task may wait for a year.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
