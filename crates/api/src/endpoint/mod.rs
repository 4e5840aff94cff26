//! Endpoints: each method of each path is declared once, beside the types of its request and its response.
//!
//! The router and the access check of a node, `/openapi.json` and the client all read this declaration:
//!
//! ```text
//! endpoints! {
//!     group "limits";
//!
//!     /// Add or replace a limit.
//!     SET: Endpoint<Name, UnparsedBody<NewLimit>, Limit> = PUT "/v1/limits/{name}", "setLimit", repeatable;
//! }
//!
//! routes.add(limits::SET, set);                                // the node
//! let limit = cluster.call(limits::SET, &name, &new).await?;   // a client
//! ```
//!
//! The comment is the summary in the OpenAPI description, `group` is its tag there, and `setLimit` is the id of the
//! operation. The flags that may follow are methods of [`Endpoint`]. A block after them adds to the description, with
//! the methods of `OpenApiOperation` in `openapi/operation.rs`. Only a test generates `openapi.json`, so the
//! descriptions are compiled only under `cfg(test)`.

mod input;
mod path;
#[macro_use]
pub(crate) mod query;
mod route;

use std::marker::PhantomData;

use axum::http::Method;

pub use self::input::{Input, UnparsedBody, Upload};
pub use self::path::{Fills, KINDS, Name, PathParameters, word_of};
pub use self::query::{is_set, is_text, unescaped_path, unescaped_text};
use self::route::Audience;
pub use self::route::Route;
use crate::pages::Rows;
use crate::request::Request;
use crate::types::Document;

/// Declares endpoints as constants, and lists them in the constant `ROUTES`.
macro_rules! endpoints {
    ($(
        group $group:literal;
        $(
            $(#[doc = $summary:literal])+
            $name:ident: Endpoint<$path:ty, $input:ty, $answer:ty> =
                $method:ident $template:literal, $id:literal $(, $flag:ident)* $({ $($details:tt)+ })?;
        )+
    )+) => {
        $($(
            $(#[doc = $summary])+
            #[doc = concat!("\n`", stringify!($method), " ", $template, "`")]
            pub const $name: $crate::endpoint::Endpoint<$path, $input, $answer> = {
                let endpoint = $crate::endpoint::Endpoint::new(const { &axum::http::Method::$method }, $template);
                #[cfg(test)]
                let endpoint = endpoint.described(|operation| {
                    operation.declare::<$input, $answer>($group, $id, concat!($($summary),+)) $($($details)+)?;
                });
                endpoint $(.$flag())*
            };
        )+)+

        pub(crate) const ROUTES: &[$crate::endpoint::Route] = &[$($($name.route),+),+];
    };
}

/// One method of one path.
///
/// * `P` is the parameters of the path: `()`, one or two [`Name`]s, or a primitive with or without a claim.
/// * `I` is the rest of the request: `()`, a query struct, a [`UnparsedBody`] or an [`Upload`].
/// * `A` is the response: a type of JSON, or [`RawResponse`](crate::client::RawResponse).
pub struct Endpoint<P, I, A> {
    /// The part of the declaration that has no types.
    pub route: Route,
    types: PhantomData<fn(P, I) -> A>,
}

impl<P, I, A> Endpoint<P, I, A> {
    pub(crate) const fn new(method: &'static Method, path: &'static str) -> Self {
        Self { route: Route::new(method, path), types: PhantomData }
    }

    /// Lets a client send a write again after a lost response, because a second one does no harm. Reads are always
    /// repeatable. A write that is repeatable only with an idempotency key is marked by its caller:
    /// [`Request::repeatable`].
    pub(crate) const fn repeatable(mut self) -> Self {
        self.route.is_repeatable = true;
        self
    }

    /// Opens the path to clients without a token.
    pub(crate) const fn public(mut self) -> Self {
        self.route.audience = Audience::Everyone;
        self
    }

    /// Lets clients without a token read this part of the web UI.
    pub(crate) const fn page(mut self) -> Self {
        self.route.audience = Audience::Readers;
        self
    }

    /// Lets browsers without a token read the path, because it redirects them to the web UI.
    pub(crate) const fn leads_to_page(mut self) -> Self {
        self.route.audience = Audience::Browsers;
        self
    }

    #[cfg(test)]
    pub(crate) const fn described(mut self, describe: fn(&mut crate::openapi::OpenApiOperation<'_>)) -> Self {
        self.route.describe = describe;
        self
    }

    /// Returns the same endpoint with the response type `B`, for example because a query parameter selects another
    /// response.
    pub(crate) const fn answering<B>(self) -> Endpoint<P, I, B> {
        Endpoint { route: self.route, types: PhantomData }
    }

    /// Returns the endpoint for a caller that also needs the response as the node sent it.
    #[must_use]
    pub const fn document(self) -> Endpoint<P, I, Document<A>> {
        self.answering()
    }

    /// Returns the endpoint for a caller that also needs each row of a list as the node sent it.
    #[must_use]
    pub const fn rows(self) -> Endpoint<P, I, A::Documented>
    where
        A: Rows,
    {
        self.answering()
    }

    /// Returns the path with these parameters.
    #[must_use]
    pub fn path(self, parameters: impl Fills<P>) -> String {
        parameters.fill(self.route.path)
    }

    /// Returns a request without a query and without a body.
    #[must_use]
    pub fn at(self, parameters: impl Fills<P>) -> Request<A> {
        let request = Request::new(self.route.method.clone(), self.path(parameters)).answering();
        if self.route.is_repeatable || self.route.method.is_safe() { request.repeatable() } else { request }
    }

    /// Returns a request, to which a caller can add headers and waits.
    #[must_use]
    pub fn request(self, parameters: impl Fills<P>, input: &I::Sent) -> Request<A>
    where
        I: Input,
    {
        // `write` works on a request with the default response type. `answering` changes only that type, first to the
        // default and then back to `A`.
        I::write(input, self.at(parameters).answering()).answering()
    }
}

impl<P, I, A> Clone for Endpoint<P, I, A> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<P, I, A> Copy for Endpoint<P, I, A> {}
