//! The records of tasks.

pub(super) mod record;
pub(super) mod setbacks;
pub(super) mod stored_task;
