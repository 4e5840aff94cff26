//! The function that handles the requests of a listener.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use futures_util::future::BoxFuture;

/// A request handler. Cheap to clone.
#[derive(Clone)]
pub(crate) struct App(Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>);

impl App {
    pub(crate) fn new<F>(answer: impl Fn(Request) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Response> + Send + 'static,
    {
        Self(Arc::new(move |request| boxed_in_place(|| answer(request))))
    }

    pub(crate) fn answer(&self, request: Request) -> BoxFuture<'static, Response> {
        self.0(request)
    }
}

/// Boxes a large future. The memory is allocated first, so the future is not built on the stack and then copied.
fn boxed_in_place<F: Future + Send + 'static>(make: impl FnOnce() -> F) -> BoxFuture<'static, F::Output> {
    let future: Box<F> = Box::write(Box::new_uninit(), make());
    Box::into_pin(future)
}

#[cfg(test)]
impl From<axum::Router> for App {
    fn from(router: axum::Router) -> Self {
        Self::new(move |request: Request| {
            let answer = tower_service::Service::call(&mut router.clone(), request);
            async move { answer.await.unwrap_or_else(|never| match never {}) }
        })
    }
}
