//! Tasks: their submission, their rules and their workers.

pub mod attached;
pub mod dead_tasks;
mod description;
pub mod drain;
pub mod explain;
pub mod kind;
pub mod limit;
pub mod map;
mod options;
pub mod schedule;
pub mod submit;
pub mod task;
pub mod task_logs;
pub mod task_verb;
pub mod worker;
