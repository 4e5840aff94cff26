//! The refusal of a write that the cluster's version does not support yet.
//!
//! Suppose that a client sends such a write during an upgrade, gets no response in time, and sends it again. The leader
//! refuses one copy. Then the version rises, and the other copy arrives. If that copy were executed, the client would
//! have been told "refused" about a write that was done. The state prevents this for all other refusals, because it
//! stores the reply under the write's session and sequence number, and answers every further copy with it.
//!
//! The write itself must not enter the log, because older nodes could not read it. So the leader appends a
//! *placeholder* under the same session and sequence number: an operation that every release knows and always refuses.
//! The state stores that refusal, and `explain` replaces it with the true reason before it goes to the client.
//!
//! # Invariants
//!
//! * No copy of a write is executed after one was refused as too new (V5 in `docs/internals/rules.md`).

use std::time::Duration;

use crate::version::Version;
use tenure_state::{About, Answer, Command, OpenSession, Operation, Refused};

/// The reason why a write cannot enter the log at the cluster's version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum TooNew {
    /// The operation exists only from version `needed`.
    Operation { version: Version, needed: Version },
    /// The command has `len` bytes, and this version accepts only `limit`.
    Size { len: u64, limit: u64 },
}

impl From<TooNew> for Refused {
    fn from(reason: TooNew) -> Self {
        match reason {
            TooNew::Operation { version, needed } => Self::Invalid(format!(
                "the cluster has version {version}, and this needs {needed}: upgrade all nodes first"
            )),
            TooNew::Size { len, limit } => Self::TooLarge { len, limit },
        }
    }
}

/// Returns an operation that changes nothing, and that every release refuses with `PLACEHOLDER_REFUSAL`: it asks for a
/// session that ends as soon as its node dies, but names no node.
pub(super) fn placeholder() -> Operation {
    let about = About { fast_release: true, ..About::default() };
    Operation::OpenSession(OpenSession { ttl: Duration::from_secs(1), about })
}

/// Returns the answer for the client of an applied command. That is the state's `answer`, unless it is the refusal of
/// a placeholder. `reason` is given if this leader has appended a placeholder for the waiting request.
pub(super) fn explain(command: &Command, answer: &Answer, reason: Option<TooNew>) -> Answer {
    if !matches!(answer, Answer::Refused(Refused::Invalid(text)) if text == PLACEHOLDER_REFUSAL) {
        return answer.clone();
    }
    match (reason, command) {
        (Some(reason), _) => Answer::Refused(reason.into()),
        // The client itself has asked for such a session.
        (None, Command::Client { operation: Operation::OpenSession(_), .. }) => answer.clone(),
        // This copy has arrived after the version rose, and has found the refusal that was stored for an earlier one.
        (None, _) => {
            let why = "the cluster version was too low for this request, but has risen since: try again";
            Answer::Refused(Refused::Invalid(why.into()))
        }
    }
}

/// The message with which the state refuses the placeholder. It cannot change, because replicas store it and compare
/// their states.
const PLACEHOLDER_REFUSAL: &str = "only a session that a node hosts can be released on evidence";
