//! Monitoring: metrics, health checks and the page for browsers.

mod actor_metrics;
pub(crate) mod exposition;
pub(crate) mod health;
pub mod metrics;
mod overview;
pub(crate) mod page;
mod recorder;

use super::server::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    health::routes(routes);
    metrics::routes(routes);
    overview::routes(routes);
    page::routes(routes);
}
