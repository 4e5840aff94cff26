//! Tasks: their submission, their rules and their workers.

pub mod acknowledgements;
pub mod changes;
pub mod dead_groups;
pub mod dead_tasks;
pub mod definition;
pub mod description;
pub mod erasure;
pub mod explanation;
pub mod held_tasks;
pub mod history;
pub mod hooks;
pub mod jobs;
pub mod kinds;
pub mod limits;
mod options;
pub mod outputs;
pub mod parent;
pub mod policy;
pub mod progress;
pub mod schedules;
pub mod signals;
pub mod steps;
pub mod task;
pub mod uploads;
pub mod workers;

// A comment in `workers` links to it by this path, and that comment is a part of `/openapi.json`.
#[cfg(doc)]
use self::task::ReleaseCause;
