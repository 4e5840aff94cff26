//! Answers to queries about tasks. Nothing here changes a task.

pub(super) mod details;
pub(super) mod kinds;
pub(super) mod search;
pub(in crate::state) mod survey;
