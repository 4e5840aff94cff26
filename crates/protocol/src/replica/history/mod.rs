//! History: the recent changes of keys and the events that a replica keeps, and the clients that follow them.

pub(super) mod change_history;
pub(super) mod dropped_changes;
pub(super) mod event_history;
pub(super) mod events;
pub(super) mod task_news;
pub(super) mod tree_news;
pub(super) mod watches;
