//! The endpoints outside of `/v1`: health checks, metrics, the description and the page for browsers.

use bytes::Bytes;

use crate::diagnostic::Diagnostic;
use crate::endpoint::{Input, Name};
use crate::request::{Raw, Request};

endpoints! {
    group "node";

    /// Check that the process works.
    LIVE: Endpoint<(), HealthQuery, Raw> = GET "/livez", "checkAlive", public { .with(checks) };

    /// Check that the node is ready: it has joined, caught up and knows a master.
    READY: Endpoint<(), HealthQuery, Raw> = GET "/readyz", "checkReady", public { .with(checks) };

    /// Read the metrics.
    METRICS: Endpoint<(), (), Raw> = GET "/metrics", "getMetrics" {
        .other(200, "text/plain", "Metrics in the format of Prometheus.")
    };

    /// Read the OpenAPI description of all endpoints.
    DESCRIPTION: Endpoint<(), (), Raw> = GET "/openapi.json", "getDescription", public {
        .other(200, "application/json", "Success.")
    };

    /// Read a short overview.
    OVERVIEW: Endpoint<(), (), Raw> = GET "/", "getOverview", leads_to_page {
        .other(200, "text/plain", "The most important routes.")
        .empty(307, "A browser is sent to `/ui`.")
    };

    /// Open the page for browsers.
    PAGE: Endpoint<(), (), Raw> = GET "/ui", "getPage", page {
        .other(200, "text/html", "Success.")
        .empty(304, "The browser has the file already.")
    };

    /// Read a file of the page.
    PAGE_FILE: Endpoint<Name, (), Raw> = GET "/ui/{file}", "getPageFile", page {
        .other(200, "*/*", "Success.")
        .empty(304, "The browser has the file already.")
    };
}

/// The query of a health check. Other parameters are ignored, because a probe would take their refusal for a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealthQuery {
    /// A line for each check.
    pub verbose: bool,
}

impl Input for HealthQuery {
    type Sent = Self;

    fn write(sent: &Self, request: Request) -> Request {
        if sent.verbose { request.parameter("verbose", "") } else { request }
    }

    fn read(query: &str, _: Result<Bytes, Diagnostic>) -> Result<Self, Diagnostic> {
        Ok(Self { verbose: query.split('&').any(|word| word.starts_with("verbose")) })
    }
}

#[cfg(test)]
impl crate::openapi::Described for HealthQuery {
    fn describe(operation: &mut crate::openapi::Operation<'_>) {
        operation.query("verbose", crate::openapi::Form::Flag, "A line for each check.");
    }
}

#[cfg(test)]
fn checks(operation: &mut crate::openapi::Operation<'_>) {
    operation.other(200, "text/plain", "All checks hold.");
    operation.other(503, "text/plain", "The checks that fail, with the reasons.");
}
