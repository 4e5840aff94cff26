//! The routes of a node: each endpoint of the crate `api` with its handler.
//!
//! A handler gets the state, the headers, the parameters of the path, and the query or body. The compiler checks the
//! last two and the response against the declaration.
//!
//! When the server starts, each file of handlers calls `Routes::add` for its endpoints, and `Routes::finish` builds the
//! router. In the type parameters, `P` is the parameters of the path, `I` the query or body, `A` the declared response,
//! and `R` the value that the handler returns.
//!
//! # Invariants
//!
//! * Each declared endpoint has exactly one handler. Otherwise the server does not start.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, IntoResponseParts, Response};
use futures_util::{FutureExt as _, TryFutureExt as _};
use serde::Serialize;
use tenure_api::client::RawResponse;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Endpoint, Input, PathParameters, Route};
use tenure_protocol::sorting::CollectTree as _;

use super::router::{HandlerFuture, HttpRouter, RouteHandler, RouteTarget, RoutedRequest};
use crate::http::HttpState;
use crate::http::monitoring::request_metrics::RequestMetrics;

/// The routes that have a handler so far.
pub(crate) struct Routes {
    /// Each path, with one target for each of its methods.
    paths: Vec<(String, Vec<RouteTarget>)>,
    /// The endpoints that were added, which `finish` compares with the declared ones.
    served: Vec<Route>,
    requests: Arc<RequestMetrics>,
}

impl Routes {
    /// Begins without routes. The routes will record their durations in `requests`.
    pub(crate) fn new(requests: Arc<RequestMetrics>) -> Self {
        Self { paths: Vec::new(), served: Vec::new(), requests }
    }

    /// Adds the handler of an endpoint. The header `Allow` lists the methods of a path in the order of these calls.
    pub(crate) fn add<P: PathParameters + 'static, I: Input + 'static, A: 'static, R: RespondsWith<A> + 'static, F>(
        &mut self,
        endpoint: Endpoint<P, I, A>,
        handler: impl Fn(HttpState, HeaderMap, P, I) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = HandlerResult<R>> + Send + 'static,
    {
        // This function is compiled once for each endpoint, so all work but this closure is in the non-generic
        // `insert`.
        let handler =
            move |RoutedRequest { state, headers, kind, names, query, body }: RoutedRequest<'_>| -> HandlerFuture {
                let path = P::read(kind, &mut names.iter().map(|name| &**name));
                let path = path.expect("a path has the parameters of its declaration");
                let answer = handler(state, headers, path, I::read(query, body)?);
                Ok(answer.map_ok(R::into_http).boxed())
            };
        self.insert(endpoint.route, I::HAS_BODY, Arc::new(handler));
    }

    /// Adds a fallback for a path such as `/v1/kinds/{kind}/{verb}`, which responds with `error` if no endpoint has the
    /// last segment, the verb.
    pub(crate) fn refuse_verbs(&mut self, path: &str, error: fn(name: &str, verb: &str) -> Diagnostic) {
        let handler: RouteHandler =
            Arc::new(move |call: RoutedRequest<'_>| -> HandlerFuture { Err(error(&call.names[0], &call.names[1])) });
        let (method, durations) = (const { &Method::POST }, Arc::default());
        self.add_target(path, RouteTarget { method, kind: None, has_body: false, handler, durations });
    }

    /// Returns the router.
    ///
    /// # Panics
    ///
    /// If an endpoint has no handler, or is missing in [`tenure_api::routes::all`].
    pub(crate) fn finish(self) -> HttpRouter {
        let name = |route: &Route| format!("{} {}", route.method, route.path);
        let declared: BTreeSet<_> = tenure_api::routes::all().map(name).collect_tree();
        let served: BTreeSet<_> = self.served.iter().map(name).collect_tree();
        let unmatched: Vec<_> = declared.symmetric_difference(&served).collect();
        assert!(
            unmatched.is_empty(),
            "these endpoints lack a handler, or their line in `tenure_api::routes`: {unmatched:?}"
        );
        HttpRouter::new(self.paths)
    }

    fn insert(&mut self, route: Route, has_body: bool, handler: RouteHandler) {
        for (path, kind) in route.paths() {
            let (method, durations) = (route.method, self.requests.route(route.method, &path));
            self.add_target(&path, RouteTarget { method, kind, has_body, handler: handler.clone(), durations });
        }
        self.served.push(route);
    }

    fn add_target(&mut self, path: &str, target: RouteTarget) {
        let Some((_, targets)) = self.paths.iter_mut().find(|(known, _)| known.as_str() == path) else {
            return self.paths.push((path.to_owned(), vec![target]));
        };
        let method = target.method;
        assert!(targets.iter().all(|other| other.method != method), "{method} {path} has two handlers");
        targets.push(target);
    }
}

/// The result of a handler.
pub(crate) type HandlerResult<T = Response> = Result<T, Diagnostic>;

/// A value with which a handler may respond at an endpoint whose declared response is `A`.
pub(crate) trait RespondsWith<A> {
    fn into_http(self) -> Response;
}

impl<A: Serialize> RespondsWith<A> for A {
    fn into_http(self) -> Response {
        json(&self)
    }
}

impl<A> RespondsWith<A> for CustomResponse<A> {
    fn into_http(self) -> Response {
        self.response
    }
}

impl RespondsWith<RawResponse> for Response {
    fn into_http(self) -> Response {
        self
    }
}

/// A response `A` that needs more than the status 200: another status, headers, or another form.
pub(crate) struct CustomResponse<A> {
    response: Response,
    answer: PhantomData<fn() -> A>,
}

impl<A: Serialize> CustomResponse<A> {
    pub(crate) fn new(answer: A) -> Self {
        Self::other(json(&answer))
    }

    /// Returns another response that the endpoint has with certain parameters, for example a stream.
    pub(crate) fn other(response: Response) -> Self {
        Self { response, answer: PhantomData }
    }

    pub(crate) fn status(mut self, status: StatusCode) -> Self {
        *self.response.status_mut() = status;
        self
    }

    pub(crate) fn headers(self, headers: impl IntoResponseParts) -> Self {
        Self::other((headers, self.response).into_response())
    }
}

/// Returns a response with a JSON document.
pub(crate) fn json(document: &impl Serialize) -> Response {
    let mut text = Vec::with_capacity(JSON_CAPACITY);
    match serde_json::to_writer(&mut text, document) {
        Ok(()) => typed(const { HeaderValue::from_static("application/json") }, Bytes::from(text)),
        Err(error) => unwritable(&error),
    }
}

/// Returns a response with this content type.
pub(crate) fn typed(content_type: HeaderValue, body: Bytes) -> Response {
    let mut response = Response::new(Body::from(body));
    *response.headers_mut() = HeaderMap::with_capacity(HEADERS_CAPACITY);
    response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    response
}

fn unwritable(error: &serde_json::Error) -> Response {
    Diagnostic::new(Code::Internal, format!("cannot write the answer: {error}")).into_response()
}

/// The bytes and headers that a response about one task or key needs, so that its buffers seldom grow.
const JSON_CAPACITY: usize = 1024;
const HEADERS_CAPACITY: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "PUT /v1/limits/{name}")]
    fn an_endpoint_without_a_handler_is_named() {
        drop(Routes::new(Arc::default()).finish());
    }
}
