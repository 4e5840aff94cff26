//! Requests and answers of the routes for sessions.

use serde::{Deserialize, Serialize};

use crate::endpoint::{Body, Name};
use crate::types::Schema;

endpoints! {
    group "sessions";

    /// Open a session.
    OPEN: Endpoint<(), Body<NewSession>, OpenedSession> = POST "/v1/sessions", "openSession", repeatable {
        .status(201, "The client must renew the session within `valid_for_ms`.")
    };

    /// List sessions.
    LIST: Endpoint<(), SessionsQuery, Sessions> = GET "/v1/sessions", "listSessions";

    /// Read a session.
    GET: Endpoint<Name, (), Session> = GET "/v1/sessions/{id}", "getSession";

    /// Renew a session.
    RENEW: Endpoint<Name, (), Session> = PUT "/v1/sessions/{id}", "renewSession", repeatable;

    /// End a session, with its keys and claims.
    END: Endpoint<Name, (), EndedSession> = DELETE "/v1/sessions/{id}", "endSession";
}

query! {
    /// The query of [`LIST`].
    SessionsQuery {
        /// The page begins after this item.
        after: Option<String> as Id('s'),
        /// The maximum number of items.
        limit: Option<u32>,
    }
}

paged!(SessionsQuery);
rows!(Sessions<Session> in sessions, next |page, limit| page.sessions.get(limit - 1).map(|last| &*last.borrow().session));

/// Opens a session: `POST /v1/sessions`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewSession {
    /// Time to live without a renewal, in milliseconds. The default survives a slow failover of the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Name of the session in lists. The default is `http`.
    #[serde(default)]
    pub label: String,
}

/// A session that was just opened.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OpenedSession {
    /// Name and version of the format.
    pub schema: Schema,
    /// Id of the session, such as `s42`.
    pub session: String,
    /// Time to live without a renewal, in milliseconds.
    pub ttl_ms: u64,
    /// Time for which the client may rely on the session, in milliseconds after it sent the request.
    pub valid_for_ms: u64,
    /// Id of the node that answered.
    pub node: String,
}

/// A session of a client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Session {
    /// Name and version of the format.
    pub schema: Schema,
    /// Id of the session, such as `s42`.
    pub session: String,
    /// Purpose of the session.
    pub kind: SessionKind,
    /// Name of the session in lists.
    pub label: String,
    /// Time to live without a renewal, in milliseconds.
    pub ttl_ms: u64,
    /// The rest of this time, in milliseconds.
    pub left_ms: u64,
    /// Id of the node that contains the client, or null if the client is a process of its own.
    pub host: Option<String>,
    /// Name of that node.
    pub host_label: Option<String>,
    /// True if the session ends as soon as its node seems to be dead, before that is certain.
    pub fast_release: bool,
    /// Number of keys that the session owns.
    pub keys: u32,
    /// Number of its claims on rights, granted or waiting.
    pub claims: u32,
    /// After a renewal: time for which the client may rely on the session, in milliseconds after it sent the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid_for_ms: Option<u64>,
}

words! {
    /// The purpose of a session.
    SessionKind {
        /// The session owns keys and rights.
        Owner = "owner",
        /// The session numbers the requests of a node or a program, so that each is executed once.
        Requests = "requests",
    }
}

/// A page of the sessions, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Sessions<T = Session> {
    /// Name and version of the format.
    pub schema: Schema,
    /// The sessions.
    pub sessions: Vec<T>,
}

/// A session that was just ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct EndedSession {
    /// Name and version of the format.
    pub schema: Schema,
    /// Id of the session, such as `s42`.
    pub session: String,
    /// State of the session.
    pub state: SessionState,
}

words! {
    /// The state of a session after a request to end it.
    SessionState {
        /// The session has ended, and with it everything that it owned.
        Ended = "ended",
    }
}
