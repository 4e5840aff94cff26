//! The execution of a task on a worker: the handler, its context, and its reports.

pub mod allocation;
pub mod conversions;
pub mod effects;
pub mod exec;
pub mod gpus;
pub mod janitor;
pub mod journal;
pub(crate) mod known_steps;
pub mod lease;
pub mod lost_attempt;
mod newer_input;
pub(crate) mod open_steps;
pub mod outputs;
pub(crate) mod races;
pub mod reports;
pub mod slot;
pub(crate) mod stored_steps;
pub mod tarball;
pub mod task;
pub mod task_cx;
pub mod task_error;
pub mod task_logs;
pub mod traces;
pub mod waits;
pub mod word;
