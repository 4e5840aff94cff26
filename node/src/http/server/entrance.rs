//! The steps that every request passes before and after its handler, in their order.
//!
//! The steps are middleware, written as plain functions around the router. As layers of the crate `tower`, each would
//! be cloned and boxed for each request, which costs more than most handlers. The request is boxed, because the future
//! of each step holds it and would otherwise grow by its size.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::is_text;

use super::router::HttpRouter;
use super::{cluster_id, panics, stale, streams, time_limit};
use crate::http::HttpState;
use crate::http::access::admission::{self, ClientAdmission, Exempt};
use crate::http::access::{guard, origins};

/// The settings of the steps for one listener.
pub(crate) struct Entrance {
    pub(crate) router: HttpRouter,
    pub(crate) state: HttpState,
    pub(crate) admission: ClientAdmission,
}

impl Entrance {
    /// Handles a request. The steps are listed from the innermost to the outermost, so a request passes them from the
    /// last line to the first.
    pub(crate) async fn pass(self: Arc<Self>, request: Box<Request>) -> Response {
        let Self { router, state, admission } = &*self;
        // Other listeners need no check of the host: a foreign web page has no token, or everyone is welcome anyway.
        let is_guarded = admission.exempt == Exempt::OwnUsers;
        let next = |request| router.answer(state, request);
        // Handles `?stale`, and refuses writes at a read-only node.
        let next = |request| stale::answer(state.node.read_only_since().is_some(), &state.budget, request, next);
        let next = |request| require_utf8(request, next);
        let next = |request| time_limit::bounded(time_limit::REQUEST_MAX, request, next);
        // Checks the client's token.
        let next = |request| admission::admit(state, admission, request, next);
        // Comes before that check, because another cluster knows none of the client's tokens.
        let next = |request| cluster_id::follow_choice(state, request, next);
        // Handles CORS for the web UI of other nodes.
        let next = |request| origins::share(state, is_guarded, request, next);
        // Refuses requests that a browser sends for another web site.
        let next = |request| guard::check(is_guarded, request, next);
        // Turns a panic into an error response.
        let next = |request| panics::answer(request, next);
        let next = |request| forbid_caching(request, next);
        let next = |request| state.requests.count(request, next);
        // Turns a temporary error into an event, so that a browser's `EventSource` reconnects.
        streams::reconnecting(request, next).await
    }
}

/// The rest of the chain, as one step sees it: all later steps, and then the handler.
pub(crate) trait NextLayer: Send {
    /// Passes the request on, and returns the response.
    fn run(self, request: Box<Request>) -> impl Future<Output = Response> + Send;
}

impl<F: Future<Output = Response> + Send, N: FnOnce(Box<Request>) -> F + Send> NextLayer for N {
    fn run(self, request: Box<Request>) -> impl Future<Output = Response> + Send {
        self(request)
    }
}

/// Refuses a path or query that is not valid UTF-8, with the same kind of error as all other refusals.
async fn require_utf8(request: Box<Request>, next: impl NextLayer) -> Response {
    let uri = request.uri();
    let what = match (is_text(uri.path()), uri.query().is_none_or(is_text)) {
        (true, true) => return next.run(request).await,
        (false, _) => "path",
        (true, false) => "query",
    };
    Diagnostic::new(Code::Usage, format!("the {what} is not valid UTF-8"))
        .hint("encode the text as UTF-8, then percent-encode it")
        .into_response()
}

/// Forbids caching, unless the route sets its own header. Nearly all responses show the state of this moment.
async fn forbid_caching(request: Box<Request>, next: impl NextLayer) -> Response {
    let mut response = next.run(request).await;
    response.headers_mut().entry(header::CACHE_CONTROL).or_insert(const { HeaderValue::from_static("no-store") });
    response
}
