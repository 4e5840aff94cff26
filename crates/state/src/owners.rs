//! Descriptions of client sessions: the data given when a session is opened, and the view that users see.
//!
//! Every client session can own keys and coordination primitives, which end with it. A session can also have a label,
//! and it can name the node process that hosts it. The end of that process is then proof that the session has ended
//! too.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::bounds::{MAX_KIND, check_size, check_ttl};
use crate::Refused;
use crate::types::{Incarnation, NodeId, SessionId};

/// The request to open a client session with a description.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OpenSession {
    /// Time to live without a renewal.
    pub ttl: Duration,
    /// The description.
    pub about: About,
}

/// The description of a session, given by its client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct About {
    /// The session's display name.
    pub label: String,
    /// The node process that contains the client, if the client runs inside a node. A newer process of the same node is
    /// proof that this one is dead (F12 in `docs/internals/rules.md`).
    pub host: Option<Host>,
    /// True if evidence that its host is dead is enough to end the session. This is faster than proof, but a refused
    /// connection can be a false sign.
    pub fast_release: bool,
}

/// One process of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Host {
    /// The node.
    pub node: NodeId,
    /// The node's incarnation.
    pub incarnation: Incarnation,
}

/// The process of a session's client, as the client has named it. The cluster only shows it, and decides nothing by it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClientProcess {
    /// The name or the address of its machine.
    pub host: String,
    /// Its process id, if that is known.
    pub pid: Option<u32>,
}

/// A client session, as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SessionView {
    /// The session's id.
    pub id: SessionId,
    /// Time to live without a renewal.
    pub ttl: Duration,
    /// The rest of this time, at the cluster time of the last log entry.
    pub left: Duration,
    /// The description.
    pub about: About,
    /// Number of keys that it owns.
    pub keys: u32,
    /// Number of its claims on primitives, granted or waiting.
    pub claims: u32,
}

impl ClientProcess {
    /// Refuses a host name that exceeds the limit.
    pub(super) fn check(&self) -> Result<(), Refused> {
        check_size(self.host.len(), MAX_KIND)
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(super) fn size(&self) -> usize {
        20 + self.host.len()
    }
}

impl OpenSession {
    /// Refuses a description or time to live that is invalid or exceeds a limit.
    pub(super) fn check(&self) -> Result<(), Refused> {
        check_ttl(self.ttl)?;
        check_size(self.about.label.len(), MAX_KIND)?;
        if self.about.fast_release && self.about.host.is_none() {
            return Err(Refused::Invalid("only a session that a node hosts can be released on evidence".into()));
        }
        Ok(())
    }
}
