//! Requests and responses of the routes for sessions.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::endpoint::{Name, UnparsedBody};
use crate::types::Schema;

endpoints! {
    group "sessions";

    /// Open a session.
    OPEN: Endpoint<(), UnparsedBody<NewSession>, OpenedSession> = POST "/v1/sessions", "openSession", repeatable {
        .status(201, "The client must renew the session within `valid_for_ms`. The header `X-Cluster-Id` names the cluster.")
    };

    /// List sessions.
    LIST: Endpoint<(), SessionsQuery, Sessions> = GET "/v1/sessions", "listSessions";

    /// Read a session.
    GET: Endpoint<Name, (), Session> = GET "/v1/sessions/{id}", "getSession";

    /// Renew a session.
    RENEW: Endpoint<Name, (), Session> = PUT "/v1/sessions/{id}", "renewSession", repeatable;

    /// End a session, which removes its keys and releases its claims.
    END: Endpoint<Name, EndSessionQuery, EndedSession> = DELETE "/v1/sessions/{id}", "endSession";
}

query! {
    /// The query of [`LIST`].
    SessionsQuery {
        /// Returns the items after this one.
        after: Option<String> as Id('s'),
        /// The maximum number of items to return.
        limit: Option<u32>,
    }
}

query! {
    /// The query of [`END`].
    EndSessionQuery {
        /// Declares that the client closes its own session. The cluster then reports no event `session.ended`.
        own: bool,
    }
}

paged!(SessionsQuery);
rows!(Sessions<Session> in sessions, partial |page, limit| page.sessions.len() >= limit);

/// The body of `POST /v1/sessions`, which opens a session.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewSession {
    /// The time to live without a renewal, in milliseconds. The default is long enough to survive a slow failover of
    /// the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// The name of the session in lists. The default is `http`.
    #[serde(default)]
    pub label: String,
    /// The client's process, which is shown with the session, and with the locks that it holds or waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process: Option<ClientProcess>,
}

impl NewSession {
    /// Returns the request for a session of the calling process.
    #[must_use]
    pub fn own(ttl_ms: Option<u64>, label: String) -> Self {
        Self { ttl_ms, label, process: Some(ClientProcess::own()) }
    }
}

/// The process of a session's client, as the client has named it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ClientProcess {
    /// The host name of its machine. For a ZooKeeper client, it is the IP address.
    pub host: String,
    /// Its process id, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
}

impl ClientProcess {
    /// Returns the calling process.
    #[must_use]
    pub fn own() -> Self {
        Self { host: tenure_platform::host_name().unwrap_or_default(), pid: Some(std::process::id()) }
    }
}

impl fmt::Display for ClientProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.host)?;
        self.pid.map_or(Ok(()), |pid| write!(f, ":{pid}"))
    }
}

impl From<tenure_state::ClientProcess> for ClientProcess {
    fn from(tenure_state::ClientProcess { host, pid }: tenure_state::ClientProcess) -> Self {
        Self { host, pid }
    }
}

/// A session that was just opened.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OpenedSession {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the session, such as `s42`.
    pub session: String,
    /// The time to live without a renewal, in milliseconds.
    pub ttl_ms: u64,
    /// The time for which the client may rely on the session, in milliseconds from the moment at which it sent the
    /// request.
    pub valid_for_ms: u64,
    /// The id of the responding node.
    pub node: String,
}

/// A session of a client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Session {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the session, such as `s42`.
    pub session: String,
    /// The purpose of the session.
    pub kind: SessionKind,
    /// The name of the session in lists.
    pub label: String,
    /// The time to live without a renewal, in milliseconds.
    pub ttl_ms: u64,
    /// The remaining time to live, in milliseconds.
    pub left_ms: u64,
    /// The id of the node in whose process the client runs, or null if the client is a separate process.
    pub host: Option<String>,
    /// The name of that node.
    pub host_label: Option<String>,
    /// The client's process, if the client has named it. Not included in the response to a renewal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process: Option<ClientProcess>,
    /// True if the session ends as soon as its node is suspected to be dead, without waiting until that is certain.
    pub fast_release: bool,
    /// The number of keys that the session owns.
    pub keys: u32,
    /// The number of the session's claims on coordination primitives, whether granted or waiting.
    pub claims: u32,
    /// After a renewal: the time for which the client may rely on the session, in milliseconds from the moment at which
    /// it sent the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid_for_ms: Option<u64>,
}

words! {
    /// The purpose of a session.
    SessionKind {
        /// The session owns keys and holds coordination primitives.
        Owner = "owner",
        /// The session numbers the requests of a node or a program, so that each request is executed only once.
        Requests = "requests",
    }
}

/// A page of the sessions, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Sessions<T = Session> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The sessions.
    pub sessions: Vec<T>,
    /// The value of `after` for the next page, if there may be more sessions.
    pub next: Option<String>,
}

/// A session that was just ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct EndedSession {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the session, such as `s42`.
    pub session: String,
    /// The state of the session.
    pub state: SessionState,
}

words! {
    /// The state of a session after a request to end it.
    SessionState {
        /// The session has ended, and with it everything that it owned.
        Ended = "ended",
    }
}
