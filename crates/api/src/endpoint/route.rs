//! The method and the path of an endpoint, and the clients that may use it.
//!
//! A node that demands tokens still serves a few paths without one, such as its health checks and the files of the web
//! UI. Each route names its `Audience`, and `admits` decides whether a request without a token may pass.

use axum::http::Method;
use tenure_state::RightKind;

use super::path::{ALL_KINDS, KINDS};

/// The part of an [`Endpoint`](super::Endpoint) that has no types.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The method.
    pub method: &'static Method,
    /// The path, with its parameters in braces. `{*key}` may contain slashes, and `{kinds}` stands for each type of
    /// coordination primitive, such as `locks`.
    pub path: &'static str,
    /// True if a client may safely send the request again although it may have been executed.
    pub(super) is_repeatable: bool,
    pub(super) audience: Audience,
    #[cfg(test)]
    pub(crate) describe: fn(&mut crate::openapi::OpenApiOperation<'_>),
}

/// The clients that reach a route at a node that demands tokens. The role that a request needs is decided later, by
/// what it asks of the cluster.
#[derive(Clone, Copy, Debug)]
pub(super) enum Audience {
    /// Only the holders of a token. This is the default.
    Holders,
    /// All clients, as for health checks. Any method is admitted, so a wrong method is reported as such, and not as a
    /// missing token.
    Everyone,
    /// All clients that only read, as for the files of the web UI. Any file name is admitted, so an unknown file is
    /// reported as such, and not as a missing token.
    Readers,
    /// Clients with a token, and browsers that only read. This is for a path that redirects browsers to the web UI.
    Browsers,
}

impl Route {
    pub(super) const fn new(method: &'static Method, path: &'static str) -> Self {
        Self {
            method,
            path,
            is_repeatable: false,
            audience: Audience::Holders,
            #[cfg(test)]
            describe: |_| {},
        }
    }

    /// Returns the paths of the route: one for each type of primitive if it has `{kinds}`, and otherwise its own.
    #[must_use]
    pub fn paths(&self) -> Vec<(String, Option<RightKind>)> {
        if !self.path.contains(ALL_KINDS) {
            return vec![(self.path.to_owned(), None)];
        }
        KINDS.into_iter().map(|(word, kind)| (self.path.replace(ALL_KINDS, word), Some(kind))).collect()
    }

    /// Returns true if this route lets a request pass without a token.
    #[must_use]
    pub fn admits(&self, method: &Method, path: &str, is_browser: bool) -> bool {
        match self.audience {
            Audience::Holders => false,
            Audience::Everyone => path == self.path,
            Audience::Readers => {
                // A route such as `/ui/{file}` admits every path that begins with the part before its parameter.
                let at_parameter = self.path.split_once('{');
                method.is_safe() && at_parameter.map_or(path == self.path, |(prefix, _)| path.starts_with(prefix))
            }
            Audience::Browsers => method.is_safe() && is_browser && path == self.path,
        }
    }
}
