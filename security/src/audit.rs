//! The audit log: the processes that join, leave or are refused, the changes of voters, tokens, secrets and quotas,
//! and the backups, signals and removals of clients.
//!
//! Each event is one JSON object on one line, with the log target [`TARGET`]. A program can also get all lines with
//! [`follow`], whatever its log shows.
//!
//! # Invariants
//!
//! * No event contains a secret, a join token, a key, or a value of a task.
//! * At most [`REFUSALS_MAX`] refusals of links per minute are recorded, and as many of HTTP clients, because a hostile
//!   process must not fill a disk. The next one has the number of those that were left out.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde::Serialize;
use time::OffsetDateTime;

use crate::tls::unix_time;

/// An event of the audit log. Ids of nodes have 16 hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum Event {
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
    /// A node does not answer any more.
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
        /// The reason, in words.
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
        /// The ids of the present voters.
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
        /// The ids in its request.
        named: Vec<String>,
        /// The number of them that are erased.
        count: u64,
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
        /// The kind in its request.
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
    /// An HTTP client had no valid token.
    ClientRefused {
        /// The address from which it called.
        address: String,
        /// The reason, in words.
        reason: String,
    },
}

/// One line of the log.
#[derive(Serialize)]
struct Line<'a> {
    /// The time in UTC.
    at: String,
    #[serde(flatten)]
    event: &'a Event,
    /// The number of refusals before this one that were not recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    left_out: Option<u64>,
}

/// Limits the number of refusals.
struct Limit {
    /// The beginning of the present minute.
    since: Option<Instant>,
    count: u32,
    left_out: u64,
}

/// Records an event.
pub fn record(event: &Event) {
    let limit = match event {
        Event::CallerRefused { .. } => Some(&REFUSED_CALLERS),
        Event::ClientRefused { .. } => Some(&REFUSED_CLIENTS),
        _ => None,
    };
    let mut left_out = 0;
    if let Some(limit) = limit {
        match limit.lock().unwrap_or_else(PoisonError::into_inner).admit(Instant::now()) {
            Some(before) => left_out = before,
            None => return,
        }
    }
    let line = line(event, unix_time(), left_out);
    tracing::info!(target: TARGET, "{line}");
    if let Some(follower) = &*FOLLOWER.lock().unwrap_or_else(PoisonError::into_inner) {
        // If the follower is stuck, the log target still has the line.
        let _ = follower.try_send(line);
    }
}

/// Returns a receiver of all lines from now on. It replaces an earlier receiver of this process. If more than
/// [`WAITING_MAX`] lines wait, further ones are lost.
pub fn follow() -> Receiver<String> {
    let (follower, lines) = sync_channel(WAITING_MAX);
    *FOLLOWER.lock().unwrap_or_else(PoisonError::into_inner) = Some(follower);
    lines
}

/// Ends the receiver of [`follow`] after the lines that it already has.
pub fn end() {
    *FOLLOWER.lock().unwrap_or_else(PoisonError::into_inner) = None;
}

impl Limit {
    const fn new() -> Self {
        Self { since: None, count: 0, left_out: 0 }
    }

    /// Returns the number of events that were left out before this one, or `None` if this one must be left out, too.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        if self.since.is_none_or(|since| now >= since + Duration::from_secs(60)) {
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

fn line(event: &Event, now: u64, left_out: u64) -> String {
    let line = Line { at: utc(now), event, left_out: (left_out > 0).then_some(left_out) };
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

/// The number of refusals of one kind that are recorded in a minute.
pub const REFUSALS_MAX: u32 = 30;

static FOLLOWER: Mutex<Option<SyncSender<String>>> = Mutex::new(None);

static REFUSED_CALLERS: Mutex<Limit> = Mutex::new(Limit::new());

static REFUSED_CLIENTS: Mutex<Limit> = Mutex::new(Limit::new());

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_of_json() {
        let event = Event::CallerRefused { address: "10.0.0.9:1".into(), reason: "two\nlines".into() };
        let refused =
            r#"{"at":"2025-10-09T08:53:20Z","event":"caller-refused","address":"10.0.0.9:1","reason":"two\nlines""#;
        assert_eq!(line(&event, 1_760_000_000, 0), format!("{refused}}}"));
        assert_eq!(line(&event, 1_760_000_000, 7), format!(r#"{refused},"left_out":7}}"#));
        let revoked = |by| line(&Event::ClientTokenRevoked { name: "a".into(), by }, 0, 0);
        assert!(revoked(None).ends_with(r#""name":"a"}"#), "{}", revoked(None));
        assert!(revoked(Some("chief".into())).ends_with(r#""name":"a","by":"chief"}"#));
    }

    #[test]
    fn refusals_are_counted_when_there_are_too_many() {
        let mut limit = Limit::new();
        let now = Instant::now();
        let recorded = (0..100).filter(|_| limit.admit(now).is_some()).count();
        assert_eq!(recorded, REFUSALS_MAX as usize);
        let later = now + Duration::from_secs(60);
        assert_eq!(limit.admit(later), Some(100 - u64::from(REFUSALS_MAX)));
        assert_eq!(limit.admit(later), Some(0));
    }
}
