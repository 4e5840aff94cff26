//! The life of a task.

pub(super) mod attempts;
pub(super) mod dead;
pub(super) mod returned;
pub(super) mod waiting;
