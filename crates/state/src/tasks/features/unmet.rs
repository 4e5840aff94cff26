//! The unmet dependencies of dead tasks, which their replays need to keep the order.
//!
//! Suppose that t2 waits for t1, and fails because t1 has failed. The plan of t2, which lists its dependencies, is
//! removed when t2 ends. But when both are replayed, the replay of t2 must wait for the replay of t1. So this table
//! remembers that t2, the *follower*, still needed t1.
//!
//! # Invariants
//!
//! * An entry exists as long as the record of its task.

use std::collections::BTreeSet;

use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use crate::PlanView;
use crate::bounds::{MAX_AFTER, PLAN_BYTES};
use crate::digest::Tag;
use crate::image::Item;
use crate::table::{Row, Table};
use crate::tasks::Tasks;
use crate::types::TaskId;

/// The unmet dependencies of one dead task: the tasks that it still waited for when it ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unmet {
    after: Vec<TaskId>,
    /// True if these tasks only had to finish, successfully or not.
    any_end: bool,
}

/// The unmet dependencies of all tasks that can be replayed. A *need* is a task that another task waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct UnmetNeeds {
    tasks: Table<Unmet>,
    /// Pairs of a needed task and a dead task that waited for it.
    followers: OrdSet<(TaskId, TaskId)>,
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
    pub(in crate::tasks) fn forget(&mut self, task: TaskId) {
        for need in self.tasks.remove(&task).into_iter().flat_map(|unmet| unmet.after) {
            self.followers.remove(&(need, task));
        }
    }

    /// Returns true if `task` is an unmet dependency of some dead task.
    pub(in crate::tasks) fn names(&self, task: TaskId) -> bool {
        self.followers_of(task).next().is_some()
    }

    /// Returns the size of all entries, in bytes.
    pub(in crate::tasks) fn bytes(&self) -> u64 {
        self.tasks.bytes()
    }

    /// Returns the hash of all entries. It is zero if there are none.
    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.tasks.digest()
    }

    /// Returns all entries as records of a snapshot image. They come after the tasks.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        self.tasks.into_rows().map(|(task, unmet)| Item::Unmet(task, unmet))
    }

    fn followers_of(&self, need: TaskId) -> impl Iterator<Item = TaskId> {
        self.followers.range((need, TaskId(0))..=(need, TaskId(u64::MAX))).map(|(_, follower)| *follower)
    }

    fn insert(&mut self, task: TaskId, unmet: Unmet) {
        self.followers.extend(unmet.after.iter().map(|need| (*need, task)));
        self.tasks.insert(&task, unmet);
    }
}

impl Tasks {
    /// Records the tasks that an ending task still waits for, if there are any.
    pub(in crate::tasks) fn keep_unmet(&mut self, id: TaskId) {
        let plan = self.plans.view(id).filter(|plan| !plan.after.is_empty() && self.rules.keeps_unmet_dependencies());
        if let Some(PlanView { after, any_end, .. }) = plan {
            self.unmet.insert(id, Unmet { after, any_end });
        }
    }

    /// Returns the tasks that a task still waited for at its end, if there were any and it can be replayed.
    pub(crate) fn unmet_of(&self, id: TaskId) -> Option<PlanView> {
        let Unmet { after, any_end } = self.unmet.tasks.get(&id)?.clone();
        Some(PlanView { after, any_end, ..PlanView::default() })
    }

    /// Returns the dead tasks without a replay that waited, directly or indirectly, for this task or for an earlier
    /// task that it replays. The search is bounded, so the list may be incomplete.
    pub(in crate::tasks) fn dead_followers(&self, id: TaskId) -> Vec<TaskId> {
        // `visits` is the budget for the whole search: each visited follower takes one of its elements.
        let (mut found, mut needs, mut visits) = (BTreeSet::new(), vec![id], 0..VISITS_MAX);
        while let Some(need) = needs.pop() {
            let followers =
                self.lineages.back_from(need).take(VISITS_MAX).flat_map(|task| self.unmet.followers_of(task));
            for (_, follower) in visits.by_ref().zip(followers) {
                if self.lineages.successor(follower).is_none() && found.insert(follower) {
                    needs.push(follower);
                }
            }
        }
        found.into_iter().collect()
    }

    /// Adds an entry from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::tasks) fn restore_unmet(&mut self, id: TaskId, unmet: Unmet) -> bool {
        let is_new = self.is_replayable(id) && !self.unmet.tasks.contains_key(&id);
        let is_sound = is_new && unmet.after.len() <= MAX_AFTER;
        if is_sound {
            self.unmet.insert(id, unmet);
        }
        is_sound
    }
}

/// The number of entries that one search for followers visits.
const VISITS_MAX: usize = 100;
