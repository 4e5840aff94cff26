//! Access of HTTP clients: their tokens, and the decision about each request that they make.
//!
//! 1. [`admit`] looks the token of an HTTP request up, and remembers it while a handler answers the request.
//! 2. [`limited`] returns the client of the handler. It passes only those requests to the cluster that [`judge`] allows.
//!
//! # Invariants
//!
//! * A handler has no client of the cluster without limits, except for parts of the node's own status, and for the progress
//!   of tasks that the request may read.
//! * A node with a quorum refuses a revoked token at once, also if the request has begun to wait before.
//! * A node without a quorum accepts the tokens that it has looked up within the last [`REMEMBERED`].
//! * A token is in no message and in no log. Nodes compare only hashes.
//! * Invalid tokens cost the cluster little: see `refusals`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use actors::KeptSession;
use axum::extract::Request;
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use protocol::SessionId;
use protocol::access::{self, Access, Forbidden, NodeRequest, Unnamed, judge};
use protocol::client::Work;
use protocol::state::limits::MAX_TOKENS;
use protocol::state::{Answer, OpenSession, Operation, TaskSpec, TokenHash, TokenView};
use protocol::version::Version;
use security::{Keyring, Token, audit};

use super::refusals::{Known, Refusals};
use super::{HttpState, newcomers, openapi, page};
use crate::client::{Backend, Client};
use crate::diagnostic::{Code, Diagnostic};
use crate::error::Error;
use crate::node_access::NodeAccess;

/// The clients that a server admits.
#[derive(Clone)]
pub(super) enum Admission {
    /// Every client may do everything.
    Open,
    /// Each request needs a token, or a proof that the client has the secret. The [`PUBLIC`] routes and the files of the
    /// page need none.
    Tokens(Arc<KnownTokens>),
}

/// The tokens, as this node knows them.
pub(super) struct KnownTokens {
    node: Arc<dyn NodeAccess>,
    keyring: Option<Arc<Keyring>>,
    /// True after the cluster has reached the version that has tokens. The version never falls.
    is_supported: AtomicBool,
    /// The valid tokens that this node has looked up, each with the end of [`REMEMBERED`].
    found: Mutex<HashMap<TokenHash, (ValidToken, Instant)>>,
    refusals: Refusals,
}

/// The name and the permissions of a valid token.
#[derive(Clone)]
struct ValidToken {
    name: String,
    access: Access,
}

tokio::task_local! {
    /// The permission of the HTTP request that the current task answers.
    static PERMISSION: Permission;
}

#[derive(Clone)]
enum Permission {
    /// The client may do everything.
    All,
    /// The client may do what its token allows.
    Token(Arc<Holder>),
}

/// A client with a valid token.
struct Holder {
    hash: TokenHash,
    token: ValidToken,
    tokens: Arc<KnownTokens>,
    /// The time at which the token was looked up last.
    confirmed: Mutex<Instant>,
}

/// Passes a request on, or refuses it.
pub(super) async fn admit(state: HttpState, admission: Admission, request: Request, next: Next) -> Response {
    let permission = match admission {
        Admission::Open => Permission::All,
        Admission::Tokens(_) if PUBLIC.contains(&request.uri().path()) || page::is_asked(&request) => {
            return newcomers::closing(next.run(request).await);
        }
        Admission::Tokens(tokens) => match tokens.permission(&state, request.headers()).await {
            Ok(permission) => permission,
            Err(refusal) => {
                record(&refusal);
                return newcomers::closing(refusal.into_response());
            }
        },
    };
    newcomers::on_admission();
    PERMISSION.scope(permission, next.run(request)).await
}

/// Records in the audit log that a client has no valid token. Other errors say nothing about the client.
fn record(refusal: &Diagnostic) {
    if refusal.code == Code::Unauthorized {
        let address = newcomers::address().map_or_else(|| "unknown".to_owned(), |address| address.to_string());
        audit::record(&audit::Event::ClientRefused { address, reason: refusal.message.clone() });
    }
}

/// Returns a client for the handler of the current request. It does only what the token of the request allows.
pub(super) fn limited(client: Client) -> Client {
    let holder = match PERMISSION.try_with(Permission::clone) {
        Ok(Permission::All) => return client,
        Ok(Permission::Token(holder)) => Some(holder),
        Err(_) => None,
    };
    let profile = client.profile();
    Client::new(Arc::new(Limited { client, holder }), profile)
}

/// Returns an error if the current request may not do this at the node.
pub(super) fn allow(request: NodeRequest) -> Result<(), Error> {
    judged(access::Request::Node(request))
}

/// Returns an error if the current request may not run tasks of this kind. A client may run the tasks that it may
/// submit.
pub(super) fn allow_running(kind: &str) -> Result<(), Error> {
    judged(access::Request::Write(&Operation::Submit(vec![TaskSpec::new(kind, "")])))
}

fn judged(request: access::Request<'_>) -> Result<(), Error> {
    match PERMISSION.try_with(Permission::clone) {
        Ok(Permission::All) => Ok(()),
        Ok(Permission::Token(holder)) => holder.judge(request).map(drop),
        Err(_) => Err(no_token()),
    }
}

/// Returns the token of the current request, if it needs one.
pub(super) fn token() -> Option<TokenHash> {
    PERMISSION.try_with(|permission| permission.holder().map(|holder| holder.hash)).ok().flatten()
}

/// Returns the name of the token of the current request, if it needs one.
pub(super) fn client_name() -> Option<String> {
    PERMISSION.try_with(|permission| permission.holder().map(|holder| holder.token.name.clone())).ok().flatten()
}

/// Returns the prefix of the names that the current request may use. It is empty if the request may use all.
pub(super) fn name_prefix() -> String {
    let prefix = |permission: &Permission| permission.holder().map(|holder| holder.token.access.prefix.clone());
    PERMISSION.try_with(prefix).ok().flatten().unwrap_or_default()
}

/// Returns the permissions of the current request.
pub(super) fn own() -> Result<Access, Error> {
    match PERMISSION.try_with(Permission::clone) {
        Ok(Permission::All) => Ok(Access::all()),
        Ok(Permission::Token(holder)) => Ok(holder.token.access.clone()),
        Err(_) => Err(no_token()),
    }
}

/// Returns the label for a new session. It begins with the prefix of the token, because other sessions are not the
/// client's own.
pub(super) fn session_label(label: String) -> String {
    let prefix = PERMISSION.try_with(|permission| permission.holder().map(|holder| holder.token.access.prefix.clone()));
    match prefix {
        Ok(Some(prefix)) if !label.starts_with(&prefix) => prefix + &label,
        _ => label,
    }
}

impl Permission {
    fn holder(&self) -> Option<&Holder> {
        match self {
            Self::All => None,
            Self::Token(holder) => Some(holder),
        }
    }
}

impl KnownTokens {
    pub(super) fn new(node: Arc<dyn NodeAccess>, keyring: Option<Arc<Keyring>>) -> Self {
        let (is_supported, found) = (AtomicBool::new(false), Mutex::default());
        Self { node, keyring, is_supported, found, refusals: Refusals::default() }
    }

    /// Returns the permission of a request with these headers.
    async fn permission(self: &Arc<Self>, state: &HttpState, headers: &HeaderMap) -> Result<Permission, Diagnostic> {
        let sent = bearer(headers).ok_or_else(|| unauthorized("the request has no token"))?;
        if self.keyring.as_ref().is_some_and(|keyring| keyring.accepts(sent)) {
            return Ok(Permission::All);
        }
        let (hash, begun) = (TokenHash(Token::hash(sent)), Instant::now());
        let from = newcomers::address().map(|address| newcomers::network(address.ip()));
        match self.refusals.look_up(&hash, from, begun) {
            Known::Invalid => return Err(unauthorized(INVALID)),
            // The limit does not concern clients that this node knows.
            Known::TooMany if !self.found().contains_key(&hash) => return Err(too_many()),
            Known::TooMany | Known::Nothing => {}
        }
        let Some(token) = state.answer(self.look_up(hash)).await? else {
            self.refusals.add(hash, from, Instant::now());
            return Err(unauthorized(INVALID));
        };
        let holder = Holder { hash, token, tokens: self.clone(), confirmed: Mutex::new(begun) };
        holder.judge(access::Request::Node(NodeRequest::Status))?;
        Ok(Permission::Token(Arc::new(holder)))
    }

    /// Returns the token with this hash, or `None` if it is not valid.
    async fn look_up(&self, hash: TokenHash) -> Result<Option<ValidToken>, Error> {
        let begun = Instant::now();
        let asked = self.ask(hash).await;
        let mut found = self.found();
        match asked {
            Ok(Some((token, left))) => {
                if found.len() >= MAX_TOKENS {
                    found.clear();
                }
                found.insert(hash, (token.clone(), begun + left.min(REMEMBERED)));
                Ok(Some(token))
            }
            Ok(None) => {
                found.remove(&hash);
                Ok(None)
            }
            Err(error) => match found.get(&hash) {
                Some((token, until)) if *until > Instant::now() => Ok(Some(token.clone())),
                _ => Err(error),
            },
        }
    }

    fn found(&self) -> MutexGuard<'_, HashMap<TokenHash, (ValidToken, Instant)>> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks the cluster for a valid token. Also returns the time for which it is still valid.
    async fn ask(&self, hash: TokenHash) -> Result<Option<(ValidToken, Duration)>, Error> {
        let client = self.node.client().timeout(PATIENCE);
        if !self.is_supported.load(Ordering::Relaxed) {
            client.require(Version::LARGE_BACKLOG).await?;
            self.is_supported.store(true, Ordering::Relaxed);
        }
        // A read-only node has the newest tokens, but the time of its cluster stands still.
        let (client, passed) = match self.node.read_only_since() {
            Some(since) => (client.stale(), since.elapsed()),
            None => (client, Duration::ZERO),
        };
        let token = client.tokens_with(Some(hash)).await?.pop();
        Ok(token.and_then(|TokenView { name, access, left }| {
            Some((ValidToken { name, access }, left.unwrap_or(Duration::MAX).checked_sub(passed)?))
        }))
    }
}

impl Holder {
    /// Returns an error if the token does not allow the request. Otherwise, returns the objects whose names are still to
    /// be checked.
    fn judge(&self, request: access::Request<'_>) -> Result<Vec<Unnamed>, Error> {
        judge(&self.token.access, request).map_err(denied)
    }

    /// Returns an error if the token is no longer valid. The cluster is asked at most once in [`FRESH`].
    async fn confirm(&self) -> Result<(), Error> {
        let begun = Instant::now();
        if begun.saturating_duration_since(*self.confirmed()) < FRESH {
            return Ok(());
        }
        if self.tokens.look_up(self.hash).await?.is_none() {
            return Err(Error::Denied(INVALID.to_owned()));
        }
        *self.confirmed() = begun;
        Ok(())
    }

    fn confirmed(&self) -> MutexGuard<'_, Instant> {
        self.confirmed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A backend that passes only allowed requests to the cluster.
struct Limited {
    /// The client without limits.
    client: Client,
    /// `None` if the request needed no token. It may then do nothing.
    holder: Option<Arc<Holder>>,
}

impl Limited {
    fn holder(&self) -> Result<&Holder, Error> {
        self.holder.as_deref().ok_or_else(no_token)
    }

    /// Returns an error unless the names of all these objects begin with the prefix of the token.
    async fn check(&self, unnamed: Vec<Unnamed>, timeout: Duration) -> Result<(), Error> {
        let access = &self.holder()?.token.access;
        for object in unnamed {
            let client = self.client.clone().timeout(timeout);
            // The name of an object never changes, so the one in an old state is correct.
            let name = match name_of(&client.clone().stale(), object).await {
                Err(Error::NotFound | Error::NoSession(_)) => name_of(&client, object).await?,
                found => found?,
            };
            if !access.covers(&name) {
                return Err(denied(Forbidden::Name { name, prefix: access.prefix.clone() }));
            }
        }
        Ok(())
    }
}

impl Backend for Limited {
    fn call(&self, work: Work, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
        async move {
            let (holder, begun) = (self.holder()?, Instant::now());
            holder.confirm().await?;
            let unnamed = holder.judge(access::Request::from(&work))?;
            self.check(unnamed, timeout).await?;
            let is_read = matches!(work, Work::Read(..));
            let answer = self.client.backend().call(work, timeout.saturating_sub(begun.elapsed())).await?;
            if is_read {
                // The token may have been revoked during a long wait.
                holder.confirm().await?;
            }
            Ok(answer)
        }
        .boxed()
    }

    fn keep(&self, opening: OpenSession, timeout: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
        async move {
            let holder = self.holder()?;
            holder.confirm().await?;
            let unnamed = holder.judge(access::Request::Open(&opening))?;
            self.check(unnamed, timeout).await?;
            self.client.backend().keep(opening, timeout).await
        }
        .boxed()
    }

    fn end(&self, session: SessionId) {
        self.client.backend().end(session);
    }

    fn host(&self) -> Option<protocol::state::Host> {
        self.client.backend().host()
    }

    fn calls(&self) -> usize {
        self.client.backend().calls()
    }

    fn version(&self) -> BoxFuture<'_, Option<Version>> {
        self.client.backend().version()
    }
}

/// Returns the name that decides about the access to this object.
async fn name_of(client: &Client, object: Unnamed) -> Result<String, Error> {
    match object {
        Unnamed::Task(task) => Ok(client.wait(task, Duration::ZERO).await?.kind),
        Unnamed::Session(session) => {
            let found = client.sessions(SessionId(session.0.saturating_sub(1)), 1).await?;
            let view = found.into_iter().find(|view| view.id == session).ok_or(Error::NoSession(session))?;
            Ok(view.about.label)
        }
    }
}

/// Returns the text after `Bearer` (RFC 6750).
fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

fn denied(why: Forbidden) -> Error {
    Error::Denied(why.to_string())
}

fn no_token() -> Error {
    Error::Denied("this needs a token".to_owned())
}

fn unauthorized(why: &str) -> Diagnostic {
    Diagnostic::new(Code::Unauthorized, why).hint(
        "`tenure token new` creates a token; send it as `Authorization: Bearer TOKEN`, or give `tenure` a `--token-file`",
    )
}

fn too_many() -> Diagnostic {
    Diagnostic::new(Code::Busy, "this node has got too many invalid tokens in this second")
        .hint("try again in a second")
}

/// The routes that need no token, beside the files of the page.
pub(super) const PUBLIC: [&str; 3] = ["/livez", "/readyz", openapi::PATH];

const INVALID: &str = "the token is not valid: it is unknown, revoked or expired";

/// Time limit for the look-up of a token.
const PATIENCE: Duration = Duration::from_secs(1);

/// Time for which the result of a look-up is used for the same request.
const FRESH: Duration = Duration::from_secs(1);

/// Time for which a node without a quorum accepts a token after the last look-up.
const REMEMBERED: Duration = Duration::from_secs(5 * 60);
