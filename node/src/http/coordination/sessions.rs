//! The routes under `/v1/sessions`. An HTTP client keeps its session by renewing it in time.
//!
//! `valid_for_ms` counts from the moment at which the node read the request, and allows for differences between the
//! clocks. A client that counts from the moment at which it *sent* the request stops in time.

use std::time::{Duration, Instant};

use axum::http::{HeaderMap, StatusCode};
use tenure_api::coordination::sessions::{self, EndSessionQuery, SessionsQuery};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::keys::kv::CLUSTER_ID;
use tenure_api::types::{
    ClientProcess, EndedSession, NewSession, OpenedSession, Schema, Session, SessionKind, SessionState, Sessions,
    millis,
};
use tenure_protocol::SessionId;
use tenure_protocol::profile::shortened;
use tenure_sdk::client::ClientInternals as _;
use tenure_sdk::error::Error;
use tenure_state::{About, ClientEnd, OpenSession, Operation, Query, SessionView};

use crate::cluster::node_access::NodeAccess;
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body;
use crate::http::server::routes::{CustomResponse, HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(sessions::LIST, list);
    routes.add(sessions::OPEN, open);
    routes.add(sessions::GET, show);
    routes.add(sessions::RENEW, renew);
    routes.add(sessions::END, end);
}

async fn open(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<NewSession>,
) -> HandlerResult<CustomResponse<OpenedSession>> {
    let new: NewSession = body::parsed(body, |error| {
        Diagnostic::new(Code::Usage, format!("invalid session: {error}"))
            .hint(r#"send {"ttl_ms": 6000, "label": "indexer"}"#)
    })?;
    let client = state.client(&headers);
    let ttl = new.ttl_ms.map_or_else(|| client.profile().application_session(), Duration::from_millis);
    let label = if new.label.is_empty() { UNLABELLED.to_owned() } else { new.label };
    let about = About { label: admission::session_label(label), ..About::default() };
    let process = new.process.map(|ClientProcess { host, pid }| tenure_state::ClientProcess { host, pid });
    let id = state.answer(client.open_session(OpenSession { ttl, about }, process)).await?;
    let opened = OpenedSession {
        schema: Schema,
        session: id.to_string(),
        ttl_ms: millis(ttl),
        valid_for_ms: valid_for(ttl),
        // A client on the same machine can ask this node to watch its process, and to end the session when it dies.
        node: state.node.identity().node.to_string(),
    };
    let cluster = state.cluster_id().await.map(|cluster| [(CLUSTER_ID, cluster)]);
    Ok(CustomResponse::new(opened)
        .status(StatusCode::CREATED)
        .headers(([("location", sessions::GET.path(&id))], cluster)))
}

async fn list(state: HttpState, headers: HeaderMap, (): (), query: SessionsQuery) -> HandlerResult<Sessions> {
    let after = query.after.as_deref().filter(|text| !text.is_empty()).map_or(Ok(SessionId(0)), parse)?;
    let limit = query.limit.unwrap_or(PAGE).clamp(1, PAGE);
    let sessions = state.answer(state.client(&headers).sessions(after, limit)).await?;
    let next = sessions.get(limit as usize - 1).map(|last| last.id.to_string());
    let processes = processes(&state, &headers, sessions.iter().map(|view| view.id).collect()).await;
    let with_process = |(view, process)| Session { process, ..session(view, &*state.node) };
    Ok(Sessions { schema: Schema, sessions: sessions.into_iter().zip(processes).map(with_process).collect(), next })
}

async fn show(state: HttpState, headers: HeaderMap, id: Name, (): ()) -> HandlerResult<Session> {
    let view = read_session(&state, &headers, parse(&id)?).await?;
    let process = processes(&state, &headers, vec![view.id]).await.pop().flatten();
    Ok(Session { process, ..session(view, &*state.node) })
}

/// Returns the process of each session, for at most one page of them. The query ignores the prefix of the request's
/// token, so the sessions must come from a response that the token may read.
///
/// A session never changes its process, so a stale read is enough. The processes are only for display: they are left
/// out if the read fails, as it does below cluster version 12.
pub(super) async fn processes(
    state: &HttpState,
    headers: &HeaderMap,
    sessions: Vec<SessionId>,
) -> Vec<Option<ClientProcess>> {
    let count = sessions.len();
    if count == 0 {
        return Vec::new();
    }
    let client = state.node.client().timeout(state.client(headers).call_timeout()).stale();
    let found: Result<Vec<Option<tenure_state::ClientProcess>>, Error> =
        client.read_as(Query::Processes(sessions)).await;
    found.unwrap_or_else(|_| vec![None; count]).into_iter().map(|process| process.map(ClientProcess::from)).collect()
}

async fn renew(state: HttpState, headers: HeaderMap, id: Name, (): ()) -> HandlerResult<Session> {
    let (received_at, id) = (Instant::now(), parse(&id)?);
    state.answer(state.client(&headers).renew_session(id)).await?;
    let view = read_session(&state, &headers, id).await?;
    // The renewal is confirmed before it is in the log, so the view may still have the previous deadline.
    let left_ms = millis(view.left.max(view.ttl.saturating_sub(received_at.elapsed())));
    let valid_for_ms = Some(valid_for(view.ttl));
    Ok(Session { left_ms, valid_for_ms, ..session(view, &*state.node) })
}

async fn end(state: HttpState, headers: HeaderMap, id: Name, query: EndSessionQuery) -> HandlerResult<EndedSession> {
    let id = parse(&id)?;
    let cause = if query.own { ClientEnd::Closed } else { ClientEnd::Killed };
    state.answer(state.client(&headers).write(Operation::EndSession { session: id, cause })).await?;
    Ok(EndedSession { schema: Schema, session: id.to_string(), state: SessionState::Ended })
}

async fn read_session(state: &HttpState, headers: &HeaderMap, id: SessionId) -> Result<SessionView, Diagnostic> {
    // The query lists the sessions after an id, so this session comes first if it exists.
    let (client, before) = (state.client(headers), SessionId(id.0.saturating_sub(1)));
    // The list would leave out a session outside the token's prefix, which would look as if the session had ended. So
    // check the permission first, to return an accurate error.
    state.answer(admission::allow_session(state.node.client().timeout(client.call_timeout()), id)).await?;
    let found = state.answer(client.sessions(before, 1)).await?;
    found.into_iter().find(|view| view.id == id).ok_or_else(|| Error::NoSession(id).into())
}

fn session(view: SessionView, node_access: &dyn NodeAccess) -> Session {
    let kind = kind(&view.about);
    let host = view.about.host.map(|host| host.node);
    Session {
        schema: Schema,
        session: view.id.to_string(),
        kind,
        label: view.about.label,
        ttl_ms: millis(view.ttl),
        left_ms: millis(view.left),
        host: host.map(|node| node.to_string()),
        host_label: host.map(|node| node_access.name_of(node)),
        process: None,
        fast_release: view.about.fast_release,
        keys: view.keys,
        claims: view.claims,
        valid_for_ms: None,
    }
}

/// Returns the purpose of a session. A session for a client's own requests has no description. Every other one has at
/// least the label `http` or `client`.
fn kind(about: &About) -> SessionKind {
    if *about == About::default() { SessionKind::Requests } else { SessionKind::Owner }
}

/// Returns the time in milliseconds for which the client may rely on its session, counted from when it sent the
/// request.
fn valid_for(ttl: Duration) -> u64 {
    // `shortened` subtracts the margin for clocks that run at different rates.
    millis(shortened(ttl).saturating_sub(TIME_RESOLUTION))
}

/// Reads the id of a session, such as `s42`.
pub(crate) fn parse(text: &str) -> Result<SessionId, Diagnostic> {
    tenure_api::parse::session(text).map_err(|why| Diagnostic::new(Code::Usage, why))
}

/// Label of a session without a label.
const UNLABELLED: &str = "http";

/// Default and maximum number of sessions in one response.
const PAGE: u32 = 1_000;

/// The resolution of cluster time.
const TIME_RESOLUTION: Duration = Duration::from_millis(1);
