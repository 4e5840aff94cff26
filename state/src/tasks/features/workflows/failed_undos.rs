//! The failed undo tasks of the descendants of a task (W27 in `docs/internals/rules.md`).
//!
//! Suppose that a child has charged a card and failed, that its refund has failed too, and that the parent has then
//! failed. A replay of the parent would charge the card again. So the steps of the parent name the refund, which the
//! operator should replay first.

use std::collections::BTreeMap;
use std::iter::successors;

use super::UndoneStep;
use super::bounds::MAX_TREE_LEVELS;
use crate::tasks::Tasks;
use crate::types::{JobId, TaskId};

impl Tasks {
    /// Returns the [`failed_undos_in_children`](super::StepRecord::failed_undos_in_children) of the steps of a task, by
    /// the names of these steps.
    pub(super) fn failed_undos_below(&self, task: TaskId) -> BTreeMap<&str, Vec<(UndoneStep, TaskId)>> {
        let mut found: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        if self.workflows.failed_undos.is_empty() || !self.has_failed(task) {
            return found;
        }
        let mut names: BTreeMap<JobId, &str> = BTreeMap::new();
        for step in self.workflows.steps_after(task, "").map(|stored| &stored.record) {
            let own = step.children.as_ref().map(|children| children.job);
            let jobs = own.into_iter().chain(step.former_children.map(|(job, _)| job));
            names.extend(jobs.map(|job| (job, step.name.as_str())));
        }
        if names.is_empty() {
            return found;
        }
        for (by, (descendant, name)) in self.workflows.failed_undos.iter().rev().take(VISITED_MAX) {
            let jobs = successors(self.jobs.of(*descendant), |job| self.jobs.of(self.jobs.owner(*job)?));
            let Some(step) = jobs.take(MAX_TREE_LEVELS).find_map(|job| names.get(&job).copied()) else { continue };
            let listed = found.entry(step).or_default();
            if listed.len() < LISTED_MAX {
                listed.push((UndoneStep { task: *descendant, name: name.to_string() }, *by));
            }
        }
        found
    }
}

/// The number of the cluster's newest failed undo tasks that one query visits. No record has to be decoded.
const VISITED_MAX: usize = 20_000;

/// The number of failed undo tasks that one step lists.
const LISTED_MAX: usize = 16;
