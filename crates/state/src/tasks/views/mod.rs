//! Answers to queries about tasks.

pub(super) mod details;
mod for_master;
pub(super) mod kinds;
pub(super) mod outcome;
pub(super) mod search;
pub(crate) mod survey;
mod waits;
