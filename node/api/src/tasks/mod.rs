//! Tasks: their submission, their rules and their workers.

pub mod dead_tasks;
pub mod explanation;
pub mod kinds;
pub mod limits;
pub mod progress;
pub mod schedules;
pub mod task;
pub mod workers;
