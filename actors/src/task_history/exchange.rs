//! The messages with which nodes fill the gaps in each other's task histories, and search them.
//!
//! A node writes its history while it applies the log. A *gap* is a range of finished tasks that its files lack, for
//! example because it could not write them at the time. Another node may have these tasks.

use serde::{Deserialize, Serialize};
use tenure_protocol::task_history::{GapCause, HistoryPage, HistorySearch, Mark};

use super::class::HistoryClass;
use super::excerpt::Excerpt;

/// A request to the history of another node. It may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryRequest {
    /// Asks for the newest part of a gap that the node can supply. The reply is `Excerpt` or `Missing`.
    Fetch(Wanted),
    /// Searches only the node's own files. The reply is `Page`.
    Search(Box<HistorySearch>),
    /// Tells the node to fill its gaps from the caller. The reply is `Filled` or `Filling`.
    Fill,
}

/// The reply to a [`HistoryRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryReply {
    /// A part of the gap.
    Excerpt(Box<Excerpt>),
    /// The node has no part of the gap, for this reason. `None` if its history has not reached the gap yet.
    Missing(Option<GapCause>),
    /// The result of the search.
    Page(Box<HistoryPage>),
    /// The node has finished filling its gaps: the caller has no task that the node lacks.
    Filled,
    /// The node is still filling its gaps, and continues when the caller repeats `Fill`.
    Filling,
    /// The node cannot use its history, for this reason.
    Failed(String),
}

/// A gap that a node wants to fill. It is given as a range of finished tasks, because the boundaries of the files
/// differ between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Wanted {
    pub(super) class: HistoryClass,
    /// The position just before the first missing task, in the sequence of all finished tasks.
    pub(super) after: Mark,
    /// The position of the last missing task.
    pub(super) last: Mark,
    /// The maximum length of the records in one reply, in bytes.
    pub(super) bytes: u64,
}
