//! Tasks: their submission, their rules and their workers.

mod acknowledgements;
pub mod archived;
pub mod attached;
pub mod dead_tasks;
pub mod details;
pub mod explanation;
pub mod held_tasks;
pub mod history;
pub mod hooks;
pub mod jobs;
pub mod limits;
pub mod once_keys;
pub mod output_reader;
pub mod outside;
pub mod pauses;
pub mod recurring;
pub mod replays;
pub mod schedules;
pub mod search;
pub mod signals;
pub(crate) mod submission;
pub mod submit;
pub mod summary;
mod undo;
pub mod work;
