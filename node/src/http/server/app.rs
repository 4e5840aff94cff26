//! The function that answers the requests of a listener.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use futures_util::future::BoxFuture;
use tower_service::Service as _;

/// Answers requests. Cheap to clone.
#[derive(Clone)]
pub(crate) struct App(Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>);

impl App {
    pub(crate) fn new<F>(answer: impl Fn(Request) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Response> + Send + 'static,
    {
        Self(Arc::new(move |request| Box::pin(answer(request))))
    }

    pub(crate) fn answer(&self, request: Request) -> BoxFuture<'static, Response> {
        self.0(request)
    }
}

#[cfg(test)]
impl From<Router> for App {
    fn from(router: Router) -> Self {
        Self::new(move |request| route(&router, request))
    }
}

/// Passes a request to its handler.
pub(crate) fn route(router: &Router, request: Request) -> BoxFuture<'static, Response> {
    let answer = router.clone().call(request);
    Box::pin(async move { answer.await.unwrap_or_else(|never| match never {}) })
}
