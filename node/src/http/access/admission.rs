//! Access control for HTTP clients: the check of their tokens, and the decision about each request that they make.
//!
//! 1. [`admit`] looks up the token of an HTTP request, and keeps it in a task-local variable while the handler runs.
//! 2. [`limited`] returns the SDK `Client` through which the handler reaches the cluster. It passes only those requests
//!    to the cluster that the token allows.
//!
//! For actions that do not go through that `Client`, a handler checks the token itself, with the `allow` functions.
//! "The current request" is always the HTTP request whose token is in the task-local variable.
//!
//! A `TokenHolder` is a client with a valid token, and its `access` says what it may do. `access::judge` decides about
//! one action. In place of a token, a client that knows the cluster's secret may send a *proof* of that, and may then
//! do everything.
//!
//! A *newcomer* is a connection whose client has not shown a valid token yet. It must not stay open indefinitely, so
//! `newcomers::closing` closes it after a public or refused request, and `newcomers::on_admission` ends that status.
//!
//! # Invariants
//!
//! * A handler uses no unrestricted client, except for parts of the node's own status, and for the progress of tasks
//!   that the request may read. It filters such data through [`visible`] or [`covers`].
//! * [`HttpState::inspect`] is unrestricted, too. It serves only dates, and keys and tasks that the request also reads
//!   through its limited client.
//! * A request and its response end when their token is revoked or expires: see `revocation`.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::Request;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_platform::local_users::PeerUser;
use tenure_protocol::access::{self, Access, NodeRequest, judge_effects};
use tenure_protocol::{SessionId, TaskId};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_security::audit;
use tenure_state::{Answer, Operation, Purge, TaskEffect, TaskFilter, TaskSpec, TokenHash};

pub(crate) use super::holder::KnownTokens;
use super::holder::{RequestPurpose, TokenHolder, unauthorized};
use super::limited::{Limited, denied, no_token};
use super::{newcomers, revocation};
use crate::http::HttpState;
use crate::http::monitoring::page;
use crate::http::server::entrance::NextLayer;
use crate::http::server::stale;

/// The clients that a listener admits. A client that presents a token always gets the permissions of that token.
#[derive(Clone)]
pub(crate) struct ClientAdmission {
    pub(crate) tokens: Arc<KnownTokens>,
    pub(crate) exempt: Exempt,
}

/// The clients that may do everything without a token. All others need a token, or a proof that they have the secret,
/// except at the endpoints that are declared as public or as a part of the web UI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exempt {
    Everyone,
    /// The user of the node, and root.
    OwnUsers,
    Nobody,
}

impl Exempt {
    /// Returns the rule for a port at this address, given the settings `require_token` and `insecure`.
    pub(crate) fn at(address: IpAddr, needs_token: bool, is_insecure: bool) -> Self {
        match (needs_token, is_insecure) {
            (false, true) => Self::Everyone,
            (false, false) if address.is_loopback() => Self::OwnUsers,
            _ => Self::Nobody,
        }
    }

    /// Returns true if the client of the current request needs no token.
    fn includes_client(self) -> bool {
        match self {
            Self::Everyone => true,
            Self::OwnUsers => newcomers::user() == PeerUser::Trusted,
            Self::Nobody => false,
        }
    }

    /// Returns the refusal of the current request, which has no token.
    fn refusal(self) -> Diagnostic {
        let refusal = unauthorized("the request has no token");
        if self != Self::OwnUsers {
            return refusal;
        }
        refusal.cause(format!("only the node's user and root need none, and the client is {}", newcomers::user()))
    }
}

tokio::task_local! {
    /// The permission of the HTTP request that the current task handles.
    static PERMISSION: Permission;
}

#[derive(Clone)]
enum Permission {
    /// The client may do everything.
    All,
    /// The client may do what its token allows.
    Token(Arc<TokenHolder>),
}

/// Passes a request on, or refuses it. The steps for tokens are boxed, so that the futures of requests without a token
/// stay small.
pub(crate) async fn admit(
    state: &HttpState,
    admission: &ClientAdmission,
    request: Box<Request>,
    next: impl NextLayer,
) -> Response {
    let sent = bearer(request.headers());
    let permission = if sent.is_none() && admission.exempt.includes_client() {
        Permission::All
    } else if is_public(&request) {
        return newcomers::closing(next.run(request).await);
    } else {
        match Box::pin(permission(admission, state, sent, purpose(&request))).await {
            Ok(permission) => permission,
            Err(refusal) => {
                record_refusal(&refusal);
                return newcomers::closing(refusal.into_response());
            }
        }
    };
    newcomers::on_admission();
    // Run the handler with the permission in the task-local variable. With a token, it runs only while that token stays
    // valid.
    match permission.clone() {
        Permission::All => PERMISSION.scope(permission, next.run(request)).await,
        Permission::Token(holder) => {
            let is_read = request.method().is_safe();
            Box::pin(revocation::while_valid(holder, is_read, PERMISSION.scope(permission, next.run(request)))).await
        }
    }
}

/// Returns true if the declaration of an endpoint lets the request pass without a token.
fn is_public(request: &Request) -> bool {
    let is_browser = page::is_browser(request.headers());
    tenure_api::routes::all().any(|route| route.admits(request.method(), request.uri().path(), is_browser))
}

fn purpose(request: &Request) -> RequestPurpose {
    if !request.method().is_safe() {
        RequestPurpose::Change
    } else if stale::is_requested_by(request.uri()) {
        RequestPurpose::StaleRead
    } else {
        RequestPurpose::Read
    }
}

/// Returns the permission of a request with this token.
async fn permission(
    ClientAdmission { tokens, exempt }: &ClientAdmission,
    state: &HttpState,
    sent: Option<&str>,
    purpose: RequestPurpose,
) -> Result<Permission, Diagnostic> {
    let sent = sent.ok_or_else(|| exempt.refusal())?;
    if tokens.is_proof_of_secret(sent) {
        return Ok(Permission::All);
    }
    // A proof that is not accepted gets its own error, and is not looked up as a token.
    if let Some(refusal) = tokens.refusal_of_proof(sent) {
        return Err(refusal);
    }
    // The outer error means that the lookup has failed, and the inner one that the token is refused.
    let holder = state.answer(tokens.holder(sent, purpose)).await??;
    // Every request needs at least the permission to read the node's status.
    access::judge(&holder.access, access::AccessRequest::Node(NodeRequest::Status)).map_err(denied)?;
    Ok(Permission::Token(holder))
}

/// Records in the audit log that a client has no valid token. Other errors say nothing about the client.
fn record_refusal(refusal: &Diagnostic) {
    if refusal.code == Code::Unauthorized {
        let address = newcomers::address().map_or_else(|| "unknown".to_owned(), |address| address.to_string());
        audit::record(&audit::AuditEvent::ClientRefused { address, reason: refusal.message.clone() });
    }
}

/// Returns a client for the handler of the current request. It does only what the token of the request allows.
pub(crate) fn limited(client: Client) -> Client {
    let holder = match PERMISSION.try_with(Permission::clone) {
        Ok(Permission::All) => return client,
        Ok(Permission::Token(holder)) => Some(holder),
        // The request has passed without a token, as at a public endpoint. All calls of the client are then denied.
        Err(_) => None,
    };
    // The new client sends its calls through `Limited`, which checks each one and passes it to the original client.
    client.behind(Arc::new(Limited::new(client.clone(), holder)))
}

/// Returns an error if the current request may not do this at the node.
pub(crate) fn allow(request: NodeRequest) -> Result<(), Error> {
    check_access(access::AccessRequest::Node(request))
}

/// Returns an error if the current request may not run tasks of this kind. A client may run the tasks that it may
/// submit.
pub(crate) fn allow_running(kind: &str) -> Result<(), Error> {
    allow_write(&Operation::Submit(vec![TaskSpec::new(kind, "")]))
}

/// Returns an error if the role of the current request, or a name in this operation, does not allow it.
pub(crate) fn allow_write(operation: &Operation) -> Result<(), Error> {
    check_access(access::AccessRequest::Write(operation))
}

/// Returns an error if the current request may not remove the waiting tasks of this kind, or, without a kind, of all
/// kinds that its token covers.
pub(crate) fn allow_purging(kind: Option<&str>) -> Result<(), Error> {
    // The operation is only judged, and never sent. Only its kind matters for that.
    let filter = TaskFilter { kind: Some(kind.map_or_else(name_prefix, str::to_owned)), ..TaskFilter::default() };
    let purge = Purge { filter, after: TaskId(0), before: None, reason: String::new() };
    allow_write(&Operation::Purge(purge))
}

/// Returns an error if the current request may not send a result with these effects.
pub(crate) fn allow_effects(effects: &[TaskEffect]) -> Result<(), Error> {
    judge_effects(&own()?, effects).map_err(denied)
}

/// Returns an error if this session does not belong to the current request's token. `client` is an unrestricted client.
pub(crate) async fn allow_session(client: Client, session: SessionId) -> Result<(), Error> {
    match holder() {
        Some(holder) if !holder.access.prefix.is_empty() => {
            let timeout = client.call_timeout();
            Limited::new(client, Some(holder)).check(access::Unnamed::Session(session), timeout).await
        }
        _ => Ok(()),
    }
}

fn check_access(request: access::AccessRequest<'_>) -> Result<(), Error> {
    access::judge(&own()?, request).map(drop).map_err(denied)
}

/// Returns an error if the token of the current request has ended by now. A handler calls this after a wait, before it
/// does something that cannot be taken back.
pub(crate) async fn confirm() -> Result<(), Error> {
    match holder() {
        Some(holder) => holder.confirm_now().await,
        None => Ok(()),
    }
}

/// Returns a future that resolves when the token of the current request has ended. It may outlive the request.
pub(crate) fn revocation() -> impl Future<Output = ()> + Send + 'static {
    let holder = holder();
    async move {
        match holder {
            Some(holder) => drop(holder.ended().await),
            None => std::future::pending().await,
        }
    }
}

/// Filters a response that an unrestricted client has received, so that only what the current request may see remains.
pub(crate) fn visible(answer: Answer) -> Result<Answer, Error> {
    Ok(own()?.visible(answer))
}

/// Returns true if the current request may use and see this name.
pub(crate) fn covers(name: &str) -> bool {
    own().is_ok_and(|access| access.covers(name))
}

/// Returns the token of the current request, if it has one.
pub(crate) fn token() -> Option<TokenHash> {
    holder().map(|holder| holder.hash)
}

/// Returns the name of the token of the current request, if it has one.
pub(crate) fn client_name() -> Option<String> {
    holder().map(|holder| holder.name.clone())
}

/// Returns the prefix of the names that the current request may use. It is empty if the request may use all.
pub(crate) fn name_prefix() -> String {
    holder().map(|holder| holder.access.prefix.clone()).unwrap_or_default()
}

/// Returns the permissions of the current request.
pub(crate) fn own() -> Result<Access, Error> {
    match PERMISSION.try_with(Permission::clone) {
        Ok(Permission::All) => Ok(Access::all()),
        Ok(Permission::Token(holder)) => Ok(holder.access.clone()),
        Err(_) => Err(no_token()),
    }
}

/// Returns the label for a new session. It begins with the prefix of the token, because only sessions with that prefix
/// count as the client's own.
pub(crate) fn session_label(label: String) -> String {
    let prefix = name_prefix();
    if label.starts_with(&prefix) { label } else { prefix + &label }
}

/// Returns the client of the current request, if it was admitted with a token.
fn holder() -> Option<Arc<TokenHolder>> {
    match PERMISSION.try_with(Permission::clone) {
        Ok(Permission::Token(holder)) => Some(holder),
        Ok(Permission::All) | Err(_) => None,
    }
}

/// Returns the text after `Bearer` (RFC 6750).
fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
