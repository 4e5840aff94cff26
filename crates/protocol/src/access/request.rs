//! Requests, in one form for HTTP and for links.

use crate::client::{CallWork, RequestBody};
use crate::types::SessionId;
use tenure_state::{OpenSession, Operation, Query};

/// A request, in the form in which it is judged.
#[derive(Clone, Copy, Debug)]
pub enum AccessRequest<'a> {
    /// Changes the replicated state.
    Write(&'a Operation),
    /// Reads the replicated state.
    Read(&'a Query),
    /// Transfers the leadership.
    HandOver,
    /// Opens a session for the requests of the client.
    Register,
    /// Opens a session that can own keys, locks and other primitives.
    Open(&'a OpenSession),
    /// Renews sessions.
    Renew(&'a [SessionId]),
    /// Concerns only the node that receives it.
    Node(NodeRequest),
}

/// A request that concerns only the node that receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeRequest {
    /// Reads the status, the members or the metrics.
    Status,
    /// Creates the cluster without some addresses of the join list.
    Found,
}

impl<'a> From<&'a CallWork> for AccessRequest<'a> {
    fn from(work: &'a CallWork) -> Self {
        match work {
            CallWork::Write(operation) => Self::Write(operation),
            CallWork::Read(query, _) => Self::Read(query),
            CallWork::HandOver { .. } => Self::HandOver,
            CallWork::Keep(opening) | CallWork::KeepFor(_, opening) => Self::Open(opening),
            CallWork::Renew(session) => Self::Renew(std::slice::from_ref(session)),
            CallWork::RenewAll(sessions) => Self::Renew(sessions),
        }
    }
}

impl<'a> From<&'a RequestBody> for AccessRequest<'a> {
    fn from(request: &'a RequestBody) -> Self {
        match request {
            RequestBody::Register { .. } => Self::Register,
            RequestBody::Renew { sessions, .. } => Self::Renew(sessions),
            RequestBody::Write { operation, .. } => Self::Write(operation),
            RequestBody::Read { query, .. } => Self::Read(query),
            RequestBody::HandOver { .. } => Self::HandOver,
        }
    }
}
