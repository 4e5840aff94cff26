//! The audit log: the processes that join, leave or are refused, the changes of voters, tokens, secrets and quotas,
//! and the commands, orders, backups, signals and removals of clients.
//!
//! Each event is one JSON object on one line, with the log target [`TARGET`]. A program can also get all lines with
//! [`follow`], whatever its log shows.
//!
//! # Invariants
//!
//! * No event contains a secret, a token, or an input or a value of a task. Only a refusal may name a key.
//! * At most [`REFUSALS_MAX`] refusals per minute are recorded for each source: links, HTTP clients without a valid
//!   token, and each token. So a flood neither fills a disk nor hides the refusals of another source. The next line of
//!   a source says how many of its refusals were left out.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Serialize;
use time::OffsetDateTime;

use crate::tls::unix_time;

/// An event of the audit log. Ids of nodes have 16 hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum AuditEvent {
    /// A node has joined the members that this node sees.
    NodeJoined {
        /// Its id.
        node: String,
        /// Its display name.
        name: String,
        /// The address at which it listens for links.
        address: String,
    },
    /// A node has left with a leave message.
    NodeLeft {
        /// Its id.
        node: String,
        /// Its display name.
        name: String,
    },
    /// A node no longer responds.
    NodeLost {
        /// Its id.
        node: String,
        /// Its display name.
        name: String,
    },
    /// A process got no link to this node.
    CallerRefused {
        /// The address from which it called.
        address: String,
        /// A description of the reason.
        reason: String,
    },
    /// This node has created a join token.
    TokenCreated {
        /// The role that the token gives.
        role: String,
        /// The time for which it is valid, in seconds.
        valid_for_s: u64,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// This node has issued a certificate for a worker that has used a join token.
    WorkerAdmitted {
        /// Its id.
        node: String,
        /// Its display name.
        name: String,
        /// The address from which it called.
        address: String,
    },
    /// An operator has asked this node to change the role of a node.
    RoleRequested {
        /// The id of the node to change.
        node: String,
        /// The command: `promote`, `demote` or `remove`.
        change: String,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// The voters have changed. The master records this.
    VotersChanged {
        /// The ids of the current voters.
        voters: Vec<String>,
    },
    /// This node has read other secrets than before.
    SecretsChanged {
        /// The public names of the secrets. The first one is for sending.
        secrets: Vec<String>,
    },
    /// A client of this node has created a token for HTTP clients.
    ClientTokenCreated {
        /// The name of the token.
        name: String,
        /// The role that the token gives.
        role: String,
        /// The beginning of all names for which the token is valid.
        prefix: String,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has revoked a token of HTTP clients.
    ClientTokenRevoked {
        /// The name of the token.
        name: String,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has erased tasks.
    TasksErased {
        /// The ids in its request, and the ids of the tasks with its idempotency key.
        named: Vec<String>,
        /// The number of them that are erased.
        count: u64,
        /// The number of their children, hooks and undo tasks that are erased.
        related: u64,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has begun to read a backup.
    BackupStarted {
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has sent a signal to a task, skipped its wait or ended its pause.
    TaskSignalled {
        /// The id of the task.
        task: String,
        /// One of `signal`, `send`, `skip` and `resume`.
        action: &'static str,
        /// The name of the signal or the wait.
        #[serde(skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has removed a job.
    JobRemoved {
        /// Its name.
        name: String,
        /// The number of its tasks.
        count: u64,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has purged tasks.
    TasksPurged {
        /// The task type in its request.
        #[serde(skip_serializing_if = "Option::is_none")]
        kind: Option<String>,
        /// True for ended tasks, and false for waiting ones.
        ended: bool,
        /// The number of tasks.
        count: u64,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has dropped dead or held tasks.
    TasksDropped {
        /// The ids of the tasks that its request has chosen.
        named: Vec<String>,
        /// The number of them that are dropped.
        count: u64,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has set or cleared a quota.
    QuotaSet {
        /// The prefix, unless it is the quota of the cluster.
        #[serde(skip_serializing_if = "Option::is_none")]
        prefix: Option<String>,
        /// The quota, or null if it was cleared.
        bytes: Option<u64>,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has submitted a command, or stored one that runs later, for example as a hook.
    CommandSubmitted {
        /// One of `submit`, `replay`, `job`, `schedule`, `step`, `undo` and `other`.
        action: &'static str,
        /// The name of the job or the schedule.
        #[serde(skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        /// The ids of the submitted or replayed tasks, or the id of the task that has the step or the undo task.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        tasks: Vec<String>,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has cancelled a task.
    TaskCancelled {
        /// Its id.
        task: String,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has cancelled a job.
    JobCancelled {
        /// Its name.
        name: String,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has drained a node or an external worker.
    NodeDrained {
        /// Its id.
        node: String,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has ended the drain of a node or an external worker.
    NodeUndrained {
        /// Its id.
        node: String,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has changed the state of a task type.
    KindChanged {
        /// The task type.
        kind: String,
        /// One of `pause`, `drain` and `resume`.
        action: &'static str,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has changed a schedule, or started a run.
    ScheduleChanged {
        /// Its name.
        name: String,
        /// One of `set`, `remove`, `pause`, `resume` and `run`.
        action: &'static str,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// A client of this node has asked for a leadership transfer.
    TransferRequested {
        /// The id of the transfer target, unless the leader chooses it.
        #[serde(skip_serializing_if = "Option::is_none")]
        to: Option<String>,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// The token of an HTTP client did not allow a request.
    RequestForbidden {
        /// The address from which the client called.
        address: String,
        /// The method and the path.
        request: String,
        /// A description of the reason.
        reason: String,
        /// The name of the client's token, if the client needed one.
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// An HTTP client had no valid token, or its request came from another web site.
    ClientRefused {
        /// The address from which it called.
        address: String,
        /// A description of the reason.
        reason: String,
    },
}

/// One line of the log.
#[derive(Serialize)]
struct AuditLine<'a> {
    /// The time in UTC.
    at: String,
    #[serde(flatten)]
    event: &'a AuditEvent,
    /// The number of refusals before this one that were not recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    left_out: Option<u64>,
    /// True if the node has not received the outcome of the request.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unconfirmed: bool,
}

/// A source of refusals that has a limit of its own.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum RefusalSource {
    /// Processes that were refused a link.
    Callers,
    /// HTTP clients without a valid token.
    Clients,
    /// The HTTP clients with this token. Tokens beyond `SOURCES_MAX` share the source `None`.
    Token(Option<String>),
}

/// The limits of the sources that were refused lately.
struct RefusalLimits(BTreeMap<RefusalSource, RefusalLimit>);

/// Limits the number of refusals.
#[derive(Default)]
struct RefusalLimit {
    /// The beginning of the current minute.
    since: Option<Instant>,
    count: u32,
    left_out: u64,
}

/// Records an event.
pub fn record(event: &AuditEvent) {
    write(event, false);
}

/// Records the event of a request that the cluster may or may not have executed.
pub fn record_unconfirmed(event: &AuditEvent) {
    write(event, true);
}

fn write(event: &AuditEvent, unconfirmed: bool) {
    let admit = |source| LIMITS.lock().admit(source, Instant::now());
    // Only refusals are rate-limited. Any other event is always written.
    let Some(left_out) = event.source().map_or(Some(0), admit) else { return };
    let line = line(event, unix_time(), left_out, unconfirmed);
    // Ordinary work causes thousands of these events, which would bury the other lines of a node's log.
    if matches!(event, AuditEvent::CommandSubmitted { .. } | AuditEvent::TaskCancelled { .. }) {
        tracing::debug!(target: TARGET, "{line}");
    } else {
        tracing::info!(target: TARGET, "{line}");
    }
    if let Some(follower) = &*FOLLOWER.lock() {
        // A stuck follower must not delay the node.
        if follower.try_send(line).is_err() {
            note_dropped();
        }
    }
}

/// Counts a line that the receiver of [`follow`] has not got, or could not write.
pub fn note_dropped() {
    DROPPED.fetch_add(1, Ordering::Relaxed);
}

/// Returns the number of lines that [`note_dropped`] has counted.
#[must_use]
pub fn dropped() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

/// Returns a receiver of all lines from now on. It replaces an earlier receiver of this process. If more than
/// [`WAITING_MAX`] lines wait, further ones are lost.
pub fn follow() -> Receiver<String> {
    let (follower, lines) = sync_channel(WAITING_MAX);
    *FOLLOWER.lock() = Some(follower);
    lines
}

/// Ends the receiver of [`follow`] after the lines that it already has.
pub fn end() {
    *FOLLOWER.lock() = None;
}

impl AuditEvent {
    /// Returns the source of a refusal, or `None` for another event.
    fn source(&self) -> Option<RefusalSource> {
        match self {
            Self::CallerRefused { .. } => Some(RefusalSource::Callers),
            Self::ClientRefused { .. } => Some(RefusalSource::Clients),
            Self::RequestForbidden { by, .. } => Some(RefusalSource::Token(by.clone())),
            _ => None,
        }
    }
}

impl RefusalLimits {
    /// Passes a refusal to the limit of its source.
    fn admit(&mut self, source: RefusalSource, now: Instant) -> Option<u64> {
        if self.0.len() >= SOURCES_MAX && !self.0.contains_key(&source) {
            self.0.retain(|_, limit| !limit.has_expired(now));
        }
        let has_room = self.0.len() < SOURCES_MAX || self.0.contains_key(&source);
        let source =
            if has_room || !matches!(source, RefusalSource::Token(_)) { source } else { RefusalSource::Token(None) };
        self.0.entry(source).or_default().admit(now)
    }
}

impl RefusalLimit {
    fn has_expired(&self, now: Instant) -> bool {
        self.since.is_none_or(|since| now >= since + Duration::from_mins(1))
    }

    /// Returns the number of events that were left out before this one, or `None` if this one must be left out, too.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        if self.has_expired(now) {
            (self.since, self.count) = (Some(now), 0);
        }
        if self.count >= REFUSALS_MAX {
            self.left_out += 1;
            return None;
        }
        self.count += 1;
        Some(std::mem::take(&mut self.left_out))
    }
}

fn line(event: &AuditEvent, now: u64, left_out: u64, unconfirmed: bool) -> String {
    let line = AuditLine { at: utc(now), event, left_out: (left_out > 0).then_some(left_out), unconfirmed };
    serde_json::to_string(&line).expect("texts and numbers can be written")
}

/// Returns a time in the form of RFC 3339.
fn utc(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok());
    let time = time.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (year, month, day) = (time.year(), u8::from(time.month()), time.day());
    let (hour, minute, second) = (time.hour(), time.minute(), time.second());
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
}

/// The log target of all events.
pub const TARGET: &str = "tenure::audit";

/// The number of lines that may wait for the receiver of [`follow`].
pub const WAITING_MAX: usize = 4096;

/// The number of refusals of one source that are recorded in a minute.
pub const REFUSALS_MAX: u32 = 30;

/// The number of sources with limits of their own. Further tokens share one limit.
const SOURCES_MAX: usize = 64;

static DROPPED: AtomicU64 = AtomicU64::new(0);

static FOLLOWER: Mutex<Option<SyncSender<String>>> = Mutex::new(None);

static LIMITS: Mutex<RefusalLimits> = Mutex::new(RefusalLimits(BTreeMap::new()));

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_of_json() {
        let event = AuditEvent::CallerRefused { address: "10.0.0.9:1".into(), reason: "two\nlines".into() };
        let refused =
            r#"{"at":"2025-10-09T08:53:20Z","event":"caller-refused","address":"10.0.0.9:1","reason":"two\nlines""#;
        assert_eq!(line(&event, 1_760_000_000, 0, false), format!("{refused}}}"));
        assert_eq!(line(&event, 1_760_000_000, 7, false), format!(r#"{refused},"left_out":7}}"#));
        assert_eq!(line(&event, 1_760_000_000, 0, true), format!(r#"{refused},"unconfirmed":true}}"#));
        let revoked = |by| line(&AuditEvent::ClientTokenRevoked { name: "a".into(), by }, 0, 0, false);
        assert!(revoked(None).ends_with(r#""name":"a"}"#), "{}", revoked(None));
        assert!(revoked(Some("chief".into())).ends_with(r#""name":"a","by":"chief"}"#));
    }

    #[test]
    fn refusals_are_counted_when_there_are_too_many() {
        let mut limit = RefusalLimit::default();
        let now = Instant::now();
        let recorded = (0..100).filter(|_| limit.admit(now).is_some()).count();
        assert_eq!(recorded, REFUSALS_MAX as usize);
        let later = now + Duration::from_mins(1);
        assert_eq!(limit.admit(later), Some(100 - u64::from(REFUSALS_MAX)));
        assert_eq!(limit.admit(later), Some(0));
    }

    #[test]
    fn a_flood_of_one_token_hides_no_other_refusal_and_many_tokens_are_bounded() {
        let (mut limits, now) = (RefusalLimits(BTreeMap::new()), Instant::now());
        let token = |number: usize| RefusalSource::Token(Some(number.to_string()));
        assert_eq!((0..1_000).filter_map(|_| limits.admit(token(0), now)).count(), REFUSALS_MAX as usize);
        assert_eq!(limits.admit(token(1), now), Some(0));
        let recorded = (2..1_000).filter_map(|number| limits.admit(token(number), now)).count();
        assert_eq!(recorded, SOURCES_MAX - 2 + REFUSALS_MAX as usize);
        assert_eq!(limits.admit(RefusalSource::Clients, now), Some(0));
        assert_eq!(limits.admit(token(1_000), now + Duration::from_mins(1)), Some(0));
        assert_eq!(limits.0.len(), 1);
    }
}
