//! The endpoints outside of `/v1`: health checks, metrics, the OpenAPI description and the web UI.

use bytes::Bytes;

use crate::diagnostic::Diagnostic;
use crate::endpoint::{Input, Name};
use crate::request::{RawResponse, Request};

endpoints! {
    group "node";

    /// Check that the process is alive.
    LIVE: Endpoint<(), HealthQuery, RawResponse> = GET "/livez", "checkAlive", public { .with(checks) };

    /// Check that the node is ready: it has joined the cluster, has caught up, and knows a master.
    READY: Endpoint<(), HealthQuery, RawResponse> = GET "/readyz", "checkReady", public { .with(checks) };

    /// Read the metrics.
    METRICS: Endpoint<(), (), RawResponse> = GET "/metrics", "getMetrics" {
        .other(200, "text/plain", "Metrics in the Prometheus text format.")
    };

    /// Read the OpenAPI description of all endpoints.
    DESCRIPTION: Endpoint<(), (), RawResponse> = GET "/openapi.json", "getDescription", public {
        .other(200, "application/json", "Success.")
    };

    /// Read a short overview.
    OVERVIEW: Endpoint<(), (), RawResponse> = GET "/", "getOverview", leads_to_page {
        .other(200, "text/plain", "The most important routes.")
        .empty(307, "Browsers are redirected to `/ui`.")
    };

    /// Open the web UI.
    PAGE: Endpoint<(), (), RawResponse> = GET "/ui", "getPage", page {
        .other(200, "text/html", "Success.")
        .empty(304, "The browser's cached copy is up to date.")
    };

    /// Read a file of the web UI.
    PAGE_FILE: Endpoint<Name, (), RawResponse> = GET "/ui/{file}", "getPageFile", page {
        .other(200, "*/*", "Success.")
        .empty(304, "The browser's cached copy is up to date.")
    };
}

/// The query of a health check. Other parameters are ignored, because a probe would mistake their rejection for a
/// failed check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealthQuery {
    /// Adds a line for each check.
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
    fn describe(operation: &mut crate::openapi::OpenApiOperation<'_>) {
        operation.query("verbose", crate::openapi::ParameterStyle::Flag, "Adds a line for each check.");
    }
}

#[cfg(test)]
fn checks(operation: &mut crate::openapi::OpenApiOperation<'_>) {
    operation.other(200, "text/plain", "All checks pass.");
    operation.other(503, "text/plain", "The checks that fail, with the reasons.");
}
