//! Tests with real processes that are really killed.
//!
//! Every test starts the binary itself, kills, pauses or disconnects the processes, and then checks the guarantees:
//! each acknowledged write can be read, and each result is recorded once. A file outside the cluster shows how often
//! the work was really done.
//!
//! # Invariants
//!
//! * Tests wait for conditions and not for time. No test asserts how long something took.
//! * One cluster runs at a time, because a machine with two processors cannot keep the timeouts of several.

mod backlog;
mod backup;
mod bounds;
mod command_line;
mod commands;
mod config;
mod copies;
mod dead_tasks;
mod demo;
mod dev;
mod disk;
mod doctor;
mod escapes;
mod events;
mod examples;
mod faults;
mod formats;
mod founding;
mod growth;
mod histories;
mod https;
mod joins;
mod keys;
mod life;
mod limits;
mod live_views;
mod map;
mod netns;
mod pauses;
mod power;
mod recover;
mod refusals;
mod rights;
mod schedules;
mod secrets;
mod service;
mod sessions;
mod snapshots;
mod stories;
mod support;
mod task_logs;
mod tokens;
#[cfg(feature = "otel")]
mod traces;
mod traffic;
mod upgrade;
mod workers;
mod year;
mod zookeeper_port;
