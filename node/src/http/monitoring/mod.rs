//! Monitoring: metrics, health checks, problems, the last hour, and the web UI.

mod actor_metrics;
pub mod catalog;
pub(crate) mod exposition;
pub(crate) mod health;
pub(crate) mod history;
pub mod metrics;
mod overview;
pub(crate) mod page;
mod problems;
mod recorder;
pub(crate) mod request_metrics;
mod resource_metrics;
mod schedule_metrics;
mod workers;

use super::server::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    health::routes(routes);
    history::routes(routes);
    problems::routes(routes);
    metrics::routes(routes);
    overview::routes(routes);
    page::routes(routes);
}
