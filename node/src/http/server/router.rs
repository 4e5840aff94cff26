//! The router: it passes a request to the handler of its path and method.
//!
//! It uses the matcher of axum directly. The router of axum adds extensions and boxed services to each request, which
//! no handler needs. They cost 3,800 instructions with the allocator of glibc, and 2,700 without counting any
//! allocator (axum 0.8.9, callgrind). That is 6 to 9 % of a whole read.

use std::borrow::Cow;
use std::mem::take;
use std::sync::Arc;
use std::time::Instant;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::Request;
use axum::http::header::Entry;
use axum::http::{HeaderMap, HeaderValue, Method, header};
use axum::response::{IntoResponse as _, Response};
use futures_util::future::BoxFuture;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::unescaped_text;
use tenure_api::keys::kv::CLUSTER_ID;
use tenure_state::RightKind;

use super::auditing;
use super::upload::Upload;
use crate::http::monitoring::request_metrics::RouteDurations;
use crate::http::{HttpState, client_release};

/// The targets of each path.
pub(crate) struct HttpRouter(matchit::Router<Vec<RouteTarget>>);

/// One method of one path, with its handler.
pub(super) struct RouteTarget {
    pub(super) method: &'static Method,
    /// The kind of coordination primitive, such as a lock, if the route has a separate path for each kind.
    pub(super) kind: Option<RightKind>,
    pub(super) has_body: bool,
    pub(super) handler: RouteHandler,
    pub(super) durations: Arc<RouteDurations>,
}

/// A type-erased handler. It parses the parameters and the body of its endpoint itself.
pub(super) type RouteHandler = Arc<dyn Fn(RoutedRequest<'_>) -> HandlerFuture + Send + Sync>;

/// The future of a handler, or the error for invalid parameters.
pub(super) type HandlerFuture = Result<BoxFuture<'static, Result<Response, Diagnostic>>, Diagnostic>;

/// A request whose parameters are not parsed yet.
pub(super) struct RoutedRequest<'a> {
    pub(super) state: HttpState,
    pub(super) headers: HeaderMap,
    pub(super) kind: Option<RightKind>,
    /// The parameters of the path, decoded.
    pub(super) names: Vec<Cow<'a, str>>,
    pub(super) query: &'a str,
    pub(super) body: Result<Bytes, Diagnostic>,
}

impl HttpRouter {
    pub(super) fn new(paths: Vec<(String, Vec<RouteTarget>)>) -> Self {
        let mut matcher = matchit::Router::new();
        for (path, targets) in paths {
            matcher.insert(path, targets).expect("the declared paths are valid and do not conflict");
        }
        Self(matcher)
    }

    /// Handles a request. The handler of `GET` also serves `HEAD`.
    pub(super) async fn answer(&self, state: &HttpState, mut request: Box<Request>) -> Response {
        let result = self.call(state, &mut request).await;
        let (method, uri) = (request.method(), request.uri());
        let response = result.inspect_err(|error| auditing::record_refusal(method, uri, error)).into_response();
        if method == Method::HEAD { without_body(response) } else { response }
    }

    async fn call(&self, state: &HttpState, request: &mut Request) -> Result<Response, Diagnostic> {
        let (headers, body) = (take(request.headers_mut()), take(request.body_mut()));
        let (method, path, query) = (request.method(), request.uri().path(), request.uri().query().unwrap_or_default());
        client_release::check(&headers)?;
        let found = self.0.at(path).map_err(|_| not_found(path))?;
        let Some(target) = found.value.iter().find(|target| target.serves(method)) else {
            return Ok(not_allowed(method, path, found.value));
        };
        // A request that names another cluster's id is rejected. Reads of keys are exempt, because a watch instead
        // reports the change of cluster as a gap in its events, and continues.
        if !(method.is_safe() && path.starts_with("/v1/kv")) {
            state.check_cluster_id(&headers).await?;
        }
        let mut upload = Upload::new(&state.budget, path);
        let body = if target.has_body { upload.receive(body).await } else { Ok(Bytes::new()) };
        let names = found.params.iter().map(|(_, name)| unescaped_text(name)).collect();
        let begin = Instant::now();
        let answer =
            (target.handler)(RoutedRequest { state: state.clone(), headers, kind: target.kind, names, query, body })?;
        let answer = answer.await;
        target.durations.record(begin.elapsed());
        // The response is charged before any further wait, in which other requests could build theirs.
        let mut response = state.budget.charge_response(answer?, method.is_safe());
        // A client may start a watch at the revision of a list of keys. A revision is valid only in its own cluster, so
        // the list carries the cluster's id.
        if method.is_safe()
            && path == "/v1/kv"
            && let Entry::Vacant(entry) = response.headers_mut().entry(CLUSTER_ID)
            && let Some(id) = state.cluster_id().await.and_then(|id| id.try_into().ok())
        {
            entry.insert(id);
        }
        Ok(response)
    }
}

impl RouteTarget {
    fn serves(&self, method: &Method) -> bool {
        self.method == method || (self.method == Method::GET && method == Method::HEAD)
    }

    /// Returns its part of the header `Allow`.
    fn allowed(&self) -> &'static str {
        if self.method == Method::GET { "GET,HEAD" } else { self.method.as_str() }
    }
}

fn not_found(path: &str) -> Diagnostic {
    let problem = Diagnostic::new(Code::NotFound, format!("no such path: {path}"));
    let has_empty_segment = path.ends_with('/') || path.contains("//");
    if has_empty_segment { problem.hint("a key or a name must not be empty") } else { problem }
}

fn not_allowed(method: &Method, path: &str, targets: &[RouteTarget]) -> Response {
    let allowed: Vec<_> = targets.iter().map(RouteTarget::allowed).collect();
    let problem = Diagnostic::new(Code::MethodNotAllowed, format!("{path} does not support {method}"));
    ([(header::ALLOW, allowed.join(","))], problem).into_response()
}

/// Drops the body, which ends a stream. The response still names the length, if that is known.
fn without_body(mut response: Response) -> Response {
    if let Some(length) = response.body().size_hint().exact() {
        response.headers_mut().entry(header::CONTENT_LENGTH).or_insert(HeaderValue::from(length));
    }
    response.map(|_| Body::empty())
}
