//! Undo records: handlers that add them, and the check that each attempt without a result is undone (D12).
//!
//! # Invariants
//!
//! * Undo records differ from each other, so each undo task can be traced to its record.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_protocol::{Fence, TaskId};
use tenure_state::{Answer, Command, Operation, Query, TaskSpec};

use crate::checks::check::Verdict;
use crate::checks::oracle::Oracle;
use crate::host::KINDS;
use crate::world::World;

/// The undo records of all tasks.
#[derive(Default)]
pub struct UndoRecords(BTreeMap<TaskId, Undoing>);

/// The undo records of one task.
#[derive(Default)]
struct Undoing {
    /// The records that have not become tasks, oldest first.
    left: Vec<TaskSpec>,
    /// The undo task that has not ended.
    by: Option<TaskId>,
}

impl World {
    /// Lets a handler that has just started add undo records, if the seed has plans.
    pub fn add_undo_records(&mut self, at: usize, task: TaskId, fence: Fence) {
        let has_plans = self.options.plans > 0;
        if !has_plans || self.is_idle || !self.dice.happens(200) {
            return;
        }
        for _ in 0..self.dice.between(1, 3) {
            // Only the time limit differs. With an input, the undo task would be taken for one that a client submits.
            let timeout = Duration::from_millis(60_000 + self.history.number());
            let kind = self.dice.pick(&[KINDS[0], KINDS[0], KINDS[1]]);
            let by = TaskSpec { timeout, backoff: Duration::from_millis(10), ..TaskSpec::new(kind, "") };
            let undo = Operation::AddUndo { task, fence, by: Box::new(by.into()) };
            // A handler that has got no response may add the same record again.
            for _ in 0..self.dice.pick(&[1, 1, 1, 2]) {
                let (call, work, call_timeout) = self.history.order((at, self.time), undo.clone());
                self.call(at, call, work, call_timeout);
            }
        }
    }
}

impl UndoRecords {
    /// Follows the end of a task. With a result, its undo records are void.
    pub fn follow_end(&mut self, id: TaskId, has_result: bool) {
        if has_result {
            self.0.remove(&id);
        }
        if let Some(undoing) = self.0.values_mut().find(|undoing| undoing.by == Some(id)) {
            undoing.by = None;
        }
    }
}

impl Oracle {
    /// Returns the undo record that has become this task. It must be the last one of its attempt, and no other undo
    /// task of this attempt may be left.
    pub fn undone_by(&mut self, id: TaskId) -> Result<TaskSpec, String> {
        let described = match self.state.query(&Query::Details(vec![id], tenure_state::TaskPart::Input)) {
            Answer::Details(found) => found.into_iter().flatten().next(),
            _ => None,
        };
        let spec = described.ok_or_else(|| format!("I4 {id} was recorded and has no record"))?.definition.spec;
        let Some((task, undoing)) = self.undo.0.iter_mut().find(|(_, undoing)| undoing.left.contains(&spec)) else {
            return Err(format!("D12 {id} was recorded, and no client and no attempt without a result needs it"));
        };
        if let Some(other) = undoing.by {
            return Err(format!("D12 {id} undoes an attempt of {task} beside {other}"));
        }
        if undoing.left.pop().as_ref() != Some(&spec) {
            return Err(format!("D12 {id} undoes an attempt of {task} before a later record"));
        }
        undoing.by = Some(id);
        Ok(spec)
    }

    /// Checks that a task gets an attempt only when the last one is undone (D12).
    pub fn starts_when_undone(&self, id: TaskId) -> Verdict {
        match self.undo.0.get(&id).and_then(|undoing| undoing.by) {
            Some(by) => Err(format!("D12 {id} got an attempt while {by} undoes the last one")),
            None => Ok(()),
        }
    }

    /// Follows new undo records, and checks that every attempt that has ended without a result is being undone (D12).
    /// `is_repeated` is true if the command was executed before.
    pub fn follow_undo(&mut self, command: &Command, answer: &Answer, is_repeated: bool) -> Verdict {
        let added = match command {
            Command::Client { operation: Operation::AddUndo { task, fence, by }, .. } => Some((task, fence, &by.spec)),
            Command::Client { operation: Operation::Undo { task, fence, by }, .. } => Some((task, fence, &**by)),
            _ => None,
        };
        if let Some((id, fence, by)) = added
            && *answer == Answer::Ok
            && !is_repeated
        {
            if self.task(*id).is_none_or(|task| task.live != Some(*fence)) {
                return Err(format!("D12 {id} got an undo record under {fence}, which is not live"));
            }
            let left = &mut self.undo.0.entry(*id).or_default().left;
            if !left.contains(by) {
                left.push(TaskSpec::clone(by));
            }
        }
        self.undo.0.retain(|_, undoing| undoing.by.is_some() || !undoing.left.is_empty());
        for (id, undoing) in &self.undo.0 {
            if undoing.by.is_none() && self.tasks[id.0 as usize - 1].live.is_none() && !self.stopping.contains_key(id) {
                return Err(format!("D12 an attempt of {id} has ended, and {} records are left", undoing.left.len()));
            }
        }
        Ok(())
    }
}
