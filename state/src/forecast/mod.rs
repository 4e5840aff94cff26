//! Forecasts about commands that are not applied yet: their cost, and the sessions that they renew.

mod client_renewals;
mod cost;
mod renewals;

pub use renewals::Renewals;
