//! Monitoring: metrics, health checks and the page for browsers.

pub(crate) mod exposition;
pub(crate) mod health;
pub mod metrics;
pub(crate) mod page;
