//! The list of task types (kinds) that `tenure kind ls` shows: the number of waiting and running tasks of each type,
//! and whether it is paused or draining. This file also looks up the type and the submission time of one task.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::bounds::page_len;
use crate::sorting::CollectTree as _;
use crate::tasks::Tasks;
use crate::tasks::records::counts::LiveCounts;
use crate::types::{ClusterTime, TaskId};
use crate::{KindPause, Pauses};

/// A kind of task, as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KindView {
    /// The name of the kind.
    pub kind: String,
    /// The pause or the drain that an operator has set, if there is one.
    pub pause: Option<KindPause>,
    /// Tasks that wait for a worker.
    pub pending: u64,
    /// Tasks that are granted to a worker.
    pub assigned: u64,
}

impl Tasks {
    /// Returns the kind of a task, if its record exists.
    pub(crate) fn kind_of(&self, task: TaskId) -> Option<String> {
        self.records.get(&task).map(|stored| stored.record().spec().kind.clone())
    }

    /// Returns the time at which a task was submitted, if its record exists.
    pub fn submitted_at(&self, task: TaskId) -> Option<ClusterTime> {
        self.records.get(&task).map(|stored| stored.record().submitted())
    }

    /// Returns a page of the kinds that have unfinished tasks, or are paused or draining, in the order of their names.
    pub(crate) fn kinds(&self, pauses: &Pauses, after: Option<&str>, limit: u32) -> Vec<KindView> {
        let limit = page_len(limit);
        let begin = after.map_or(Bound::Unbounded, Bound::Excluded);
        // A paused kind may have no tasks, so the names come from two sorted lists. A page has the first `limit` names
        // of their union.
        let counted = self.records.kinds().range::<(Bound<&str>, Bound<&str>), str>((begin, Bound::Unbounded));
        let paused = pauses.kinds().filter(|kind| after.is_none_or(|after| &***kind > after));
        let names: BTreeSet<&Arc<str>> =
            counted.map(|(kind, _)| kind).take(limit).chain(paused.take(limit)).collect_tree();
        let view = |kind: &Arc<str>| {
            let LiveCounts { pending, assigned } = self.records.kinds().get(kind).copied().unwrap_or_default();
            KindView { kind: kind.to_string(), pause: pauses.of_kind(kind), pending, assigned }
        };
        names.into_iter().take(limit).map(view).collect()
    }
}
