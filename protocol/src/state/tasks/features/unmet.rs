//! The tasks that an ended task still waited for, if it can be replayed. Its replay needs them to keep the order.
//!
//! # Invariants
//!
//! * An entry exists as long as the record of its task.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::state::PlanView;
use crate::state::bounds::{MAX_AFTER, PLAN_BYTES};
use crate::state::digest::Tag;
use crate::state::image::Item;
use crate::state::table::{Row, Table};
use crate::state::tasks::Tasks;
use crate::types::TaskId;
use crate::version::Version;

/// The tasks that one ended task waited for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Unmet {
    after: Vec<TaskId>,
    any_end: bool,
}

/// The entries of all tasks that can be replayed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::state::tasks) struct UnmetNeeds {
    tasks: Table<Unmet>,
    /// The number of entries that name each task. None is zero.
    named: OrdMap<TaskId, u32>,
}

impl Row for Unmet {
    type Key = TaskId;

    const TAG: Tag = Tag::Unmet;

    fn weight(&self, _: &TaskId) -> u64 {
        PLAN_BYTES + (size_of::<u64>() * self.after.len()) as u64
    }
}

impl UnmetNeeds {
    /// Removes the entry of a task, if it has one.
    pub(in crate::state::tasks) fn forget(&mut self, task: TaskId) {
        for need in self.tasks.remove(&task).into_iter().flat_map(|unmet| unmet.after) {
            match self.named.get_mut(&need) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.named.remove(&need)),
            }
        }
    }

    /// Returns true if a dead task has waited for this one.
    pub(in crate::state::tasks) fn names(&self, task: TaskId) -> bool {
        self.named.contains_key(&task)
    }

    /// Returns the size of all entries, in bytes.
    pub(in crate::state::tasks) fn bytes(&self) -> u64 {
        self.tasks.bytes()
    }

    /// Returns the hash of all entries. It is zero if there are none.
    pub(in crate::state::tasks) fn digest(&self) -> u64 {
        self.tasks.digest()
    }

    /// Returns all entries as records of a snapshot image. They come after the tasks.
    pub(in crate::state::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        self.tasks.into_rows().map(|(task, unmet)| Item::Unmet(task, unmet))
    }

    fn insert(&mut self, task: TaskId, unmet: Unmet) {
        unmet.after.iter().for_each(|need| *self.named.entry(*need).or_default() += 1);
        self.tasks.insert(&task, unmet);
    }
}

impl Tasks {
    /// Records the tasks that an ending task still waits for, if there are any.
    pub(in crate::state::tasks) fn keep_unmet(&mut self, id: TaskId) {
        let plan = self.plans.view(id).filter(|plan| !plan.after.is_empty() && self.version >= Version::V4);
        if let Some(PlanView { after, any_end, .. }) = plan {
            self.unmet.insert(id, Unmet { after, any_end });
        }
    }

    /// Returns the tasks that a task still waited for at its end, if there were any and it can be replayed.
    pub(in crate::state) fn unmet_of(&self, id: TaskId) -> Option<PlanView> {
        let Unmet { after, any_end } = self.unmet.tasks.get(&id)?.clone();
        Some(PlanView { after, any_end, ..PlanView::default() })
    }

    /// Adds an entry from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::state::tasks) fn restore_unmet(&mut self, id: TaskId, unmet: Unmet) -> bool {
        let is_new = self.is_replayable(id) && !self.unmet.tasks.contains_key(&id);
        let is_sound = is_new && unmet.after.len() <= MAX_AFTER;
        if is_sound {
            self.unmet.insert(id, unmet);
        }
        is_sound
    }
}
