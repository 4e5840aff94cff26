//! Tasks: their submission, their rules and their workers.

mod ages;
pub mod attached;
mod cut;
mod dead_groups;
pub mod dead_tasks;
mod description;
pub mod drain;
pub mod explain;
pub mod held_tasks;
mod history;
mod hooks;
pub mod kind;
pub mod limit;
pub mod map;
#[cfg(test)]
pub(crate) mod mock_node;
mod options;
mod outputs;
pub mod past_tasks;
pub mod run;
pub mod schedule;
mod sending;
mod shown_options;
mod states;
pub mod steps;
pub mod submit;
pub mod task;
pub mod task_list;
pub mod task_logs;
pub mod task_name;
pub mod task_verb;
#[cfg(test)]
mod tests;
pub mod worker;
