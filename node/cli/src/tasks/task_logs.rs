//! `tenure task logs`: the output of a task, also while it runs.
//!
//! # Invariants
//!
//! * The output is printed unchanged and once, even if the node that answers is lost meanwhile.
//! * With `--follow`, the next attempt follows if one starts. Without it, the command prints one attempt and ends.

use std::time::Duration;

use api::client::Cluster;
use api::diagnostic::{Code, Diagnostic};
use api::tasks::task;
use api::types::{LogsQuery, Task, encoded};
use protocol::TaskId;
use serde_json::json;

use crate::shell::frame::Frame;
use crate::shell::output::Output;
use crate::shell::retry::reconnecting;
use crate::tasks::steps::standing;
use crate::tasks::task_name::TaskName;

/// Flags of `task logs`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The id of the task, or its once key
    task: TaskName,
    /// Print further output as it comes, until the task has ended; if it runs again, the next run follows
    #[arg(short, long)]
    follow: bool,
    /// Number of the run, counted from 1 [default: the last one; with --follow and no run yet, the first one]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..), value_name = "NUMBER")]
    attempt: Option<u32>,
}

pub(crate) async fn run(Args { task, follow, attempt }: Args, frame: &Frame) -> Result<(), Diagnostic> {
    let cluster = frame.cluster()?;
    let (task, output) = (task.id(&cluster).await?, &frame.output);
    let (last, follow) = match cluster.fetch(task::GET.at(&task)).await {
        // The node looks for the last attempt in the history.
        Err(error) if error.code == Code::NotFound => (0, false),
        known => (known?.attempts, follow),
    };
    // The cluster was there, so it is expected to come back.
    let reader = Reader { cluster: cluster.patient(), output, task, is_following: follow, timeout: frame.timeout };
    let first = attempt.unwrap_or(last);
    if !follow {
        return reader.print(first).await;
    }
    for number in first.max(1).. {
        if !reader.begins(number).await? {
            break;
        }
        if number > first.max(1) {
            output.note(format!("{task}#{number} begins"));
        }
        reader.print(number).await?;
        if attempt.is_some() {
            break;
        }
    }
    Ok(())
}

struct Reader<'a> {
    cluster: Cluster,
    output: &'a Output,
    task: TaskId,
    is_following: bool,
    /// The time without an answer after which `--follow` gives up.
    timeout: Option<Duration>,
}

impl Reader<'_> {
    async fn task(&self) -> Result<Task, Diagnostic> {
        reconnecting(self.timeout, self.output, || self.cluster.fetch(task::GET.at(&self.task))).await
    }

    /// Waits until this attempt has begun. Returns false if the task has ended without it.
    async fn begins(&self, number: u32) -> Result<bool, Diagnostic> {
        let mut is_noted = false;
        loop {
            let known = self.task().await?;
            if known.attempts >= number || known.is_final {
                return Ok(known.attempts >= number);
            }
            let standing = standing::summary(&known);
            if let Some(standing) = &standing
                && !std::mem::replace(&mut is_noted, true)
            {
                self.output.note(format!("{} {standing}", self.task));
            }
            tokio::time::sleep(if standing.is_some() { LOOK_AT_SLEEPER } else { LOOK }).await;
        }
    }

    /// Prints the output of one attempt: all of it if this process follows the task, or else all so far.
    async fn print(&self, number: u32) -> Result<(), Diagnostic> {
        let Self { ref cluster, output, task, is_following, .. } = *self;
        let wait = if is_following { TURN } else { Duration::ZERO };
        let (mut offset, mut is_noted, mut has_ended) = (0, false, false);
        loop {
            let attempt = (number > 0).then_some(number);
            let query = LogsQuery { attempt, offset: Some(offset), wait: Some(wait), follow: false };
            // An unreachable node is given up soon, because another attempt may run elsewhere.
            let asked = cluster.clone().timeout(cluster.call_timeout().min(RELAY_WAIT + TIMEOUT)).waiting(wait);
            let reply = match asked.send(task::LOGS.request(&task, &query).waits(wait + RELAY_WAIT)).await {
                Ok(reply) => reply,
                Err(error) if is_following && (error.code == Code::NotFound || error.is_retryable()) => {
                    if !is_noted {
                        output.note(&error.message);
                    }
                    is_noted = true;
                    // The rest of the output is not within reach.
                    if has_ended {
                        return Ok(());
                    }
                    // The attempt may have ended while this process had no contact, so one more try follows.
                    let known = self.task().await?;
                    has_ended = known.is_final || known.attempts > number || standing::summary(&known).is_some();
                    tokio::time::sleep(LOOK).await;
                    continue;
                }
                Err(error) => return Err(error),
            };
            has_ended = false;
            let begin = reply.header("x-offset").and_then(|begin| begin.parse().ok()).unwrap_or(offset);
            if begin > offset {
                let missing = begin - offset;
                output.note(format!("{missing} bytes of older output are not stored any more, or at a former node"));
            }
            if output.is_json() && !reply.body.is_empty() {
                let (text, encoding) = encoded(&reply.body);
                let attempt = reply.header("x-attempt");
                output.json_line(
                    json!({ "attempt": attempt, "offset": begin, "output": text, "output_encoding": encoding }),
                );
            } else {
                output.bytes(&reply.body);
            }
            offset = begin + reply.body.len() as u64;
            if reply.header("x-last").is_some() || (!is_following && reply.body.is_empty()) {
                return Ok(());
            }
        }
    }
}

/// Time of one request for further output.
const TURN: Duration = Duration::from_secs(10);

/// Time for which the asked node waits for the one with the log.
const RELAY_WAIT: Duration = Duration::from_secs(5);

/// Time limit for an answer, in addition to [`TURN`] and [`RELAY_WAIT`].
const TIMEOUT: Duration = Duration::from_secs(4);

/// Pause before the next look at a task that has no further attempt yet.
const LOOK: Duration = Duration::from_millis(300);

/// The same for a task that sleeps or pauses, which may take a year.
const LOOK_AT_SLEEPER: Duration = Duration::from_secs(1);
