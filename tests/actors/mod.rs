//! Durable actors and singletons: on real processes, and inside an application.

mod bank;
mod commands;
mod embedded;
