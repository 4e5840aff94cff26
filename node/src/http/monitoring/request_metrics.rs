//! The metrics of HTTP requests: their number by status, and their duration by route.
//!
//! # Invariants
//!
//! * A request only adds to atomic counters that exist before it arrives. It takes no lock, and allocates nothing.
//! * No label comes from a request, so clients cannot increase the number of series.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use parking_lot::Mutex;

use super::exposition::{MetricsPage, SECONDS};
use crate::http::server::entrance::NextLayer;

/// The counters of all listeners of a node.
pub(crate) struct RequestMetrics {
    /// The number of responses with each status, which is the index.
    statuses: [AtomicU64; STATUS_END],
    /// The durations of each route, by its path and method.
    routes: Mutex<BTreeMap<(String, &'static str), Arc<RouteDurations>>>,
}

/// The histogram of one route.
#[derive(Default)]
pub(crate) struct RouteDurations {
    /// The number of requests in each bucket of [`SECONDS`], and then the number of slower ones.
    counts: [AtomicU64; SECONDS.len() + 1],
    sum_us: AtomicU64,
}

impl Default for RequestMetrics {
    fn default() -> Self {
        Self { statuses: [const { AtomicU64::new(0) }; STATUS_END], routes: Mutex::default() }
    }
}

impl RequestMetrics {
    /// Passes a request on, and counts its response.
    pub(crate) async fn count(&self, request: Box<Request>, next: impl NextLayer) -> Response {
        let response = next.run(request).await;
        if let Some(count) = self.statuses.get(usize::from(response.status().as_u16())) {
            count.fetch_add(1, Relaxed);
        }
        response
    }

    /// Returns the histogram of a route. A router calls this when it is built.
    pub(crate) fn route(&self, method: &'static Method, path: &str) -> Arc<RouteDurations> {
        self.routes.lock().entry((path.to_owned(), method.as_str())).or_default().clone()
    }

    /// Adds the statuses and the routes that have occurred.
    pub(super) fn add_to(&self, page: &mut MetricsPage) {
        let name = "tenure_http_requests_total";
        if page.begin(name) {
            for (status, count) in (0_u16..).zip(self.statuses.iter().map(|count| count.load(Relaxed))) {
                if count > 0 || ALWAYS_SHOWN.iter().any(|shown| shown.as_u16() == status) {
                    page.sample(name, &[("status", &status.to_string())], count);
                }
            }
        }
        let name = "tenure_http_request_seconds";
        if page.begin(name) {
            for ((path, method), durations) in &*self.routes.lock() {
                let counts = durations.counts.each_ref().map(|count| count.load(Relaxed));
                let (count, sum) = (counts.iter().sum(), durations.sum_us.load(Relaxed) as f64 / 1e6);
                if count > 0 {
                    page.buckets(
                        name,
                        &[("method", method), ("route", path)],
                        SECONDS.into_iter().zip(counts),
                        sum,
                        count,
                    );
                }
            }
        }
    }
}

impl RouteDurations {
    pub(crate) fn record(&self, duration: Duration) {
        let seconds = duration.as_secs_f64();
        self.counts[SECONDS.partition_point(|end| *end < seconds)].fetch_add(1, Relaxed);
        self.sum_us.fetch_add(u64::try_from(duration.as_micros()).unwrap_or_default(), Relaxed);
    }
}

/// HTTP defines no status from this number on.
const STATUS_END: usize = 600;

/// These series begin at zero, so that Prometheus sees their first responses as an increase.
const ALWAYS_SHOWN: [StatusCode; 7] = [
    StatusCode::OK,
    StatusCode::UNAUTHORIZED,
    StatusCode::FORBIDDEN,
    StatusCode::INTERNAL_SERVER_ERROR,
    StatusCode::SERVICE_UNAVAILABLE,
    StatusCode::GATEWAY_TIMEOUT,
    StatusCode::INSUFFICIENT_STORAGE,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_share_the_histogram_of_a_route_and_an_unused_route_has_none() {
        let metrics = RequestMetrics::default();
        drop(metrics.route(const { &Method::PUT }, "/a"));
        for ms in [1, 2, 60_000] {
            metrics.route(const { &Method::GET }, "/a").record(Duration::from_millis(ms));
        }
        let mut page = MetricsPage::new(String::new());
        metrics.add_to(&mut page);
        let text = page.finish();
        for end in [
            r#"bucket{method="GET",route="/a",le="0.0005"} 0"#,
            r#"bucket{method="GET",route="/a",le="0.001"} 1"#,
            r#"bucket{method="GET",route="/a",le="30"} 2"#,
            r#"bucket{method="GET",route="/a",le="+Inf"} 3"#,
            r#"sum{method="GET",route="/a"} 60.003"#,
        ] {
            assert!(text.lines().any(|line| line.ends_with(end)), "{end}\n{text}");
        }
        assert!(!text.contains("PUT"), "{text}");
    }
}
