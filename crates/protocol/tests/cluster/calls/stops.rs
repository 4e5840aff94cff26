//! Attempts that are cut off while their handlers run: what may start beside them (D14), and their checkpoints (D15).
//!
//! The checks look at the handlers on the hosts, and not at the grants in the log.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_protocol::client::CallWork;
use tenure_protocol::{Fence, TaskId};
use tenure_state::dice::Dice;
use tenure_state::{Answer, AttemptReport, Command, Operation, TaskLimits, TaskPlan, TaskSpec, When};

use crate::calls::work::{History, value};
use crate::checks::check::Verdict;
use crate::checks::oracle::Oracle;
use crate::host::KINDS;
use crate::world::World;

impl History {
    /// Draws a task that runs until its time limit or its deadline ends it, and another one with the same key.
    pub fn cut_off(&mut self, who: (usize, u64), dice: &mut Dice) -> (u64, CallWork, Duration) {
        let call = self.number();
        let span = Duration::from_millis(dice.between(200, 1_500));
        let limits = TaskLimits { one_per: Some(format!("key of {call}")), ..TaskLimits::default() };
        let plan = TaskPlan { limits, ..TaskPlan::default() };
        let first = TaskSpec { retries: 0, ..TaskSpec::new(KINDS[3], value(call, 0)) };
        let (first, deadline) =
            if dice.happens(700) { (first, Some(When::In(span))) } else { (TaskSpec { timeout: span, ..first }, None) };
        let plans = BTreeMap::from([(0, TaskPlan { deadline, ..plan.clone() }), (1, plan)]);
        self.submit_planned(call, who, vec![first, TaskSpec::new(KINDS[0], value(call, 1))], plans)
    }
}

impl World {
    /// Lets a handler write a checkpoint sometimes. Sometimes the checkpoint of the previous attempt arrives only now.
    pub fn write_checkpoints(&mut self, at: usize, task: TaskId, fence: Fence) {
        let has_reports = self.options.plans > 0;
        if !has_reports || self.is_idle || !self.dice.happens(200) {
            return;
        }
        let earlier = self.check.oracle.task(task).and_then(|task| task.fences.iter().rfind(|other| **other < fence));
        for fence in [Some(fence), earlier.copied()].into_iter().flatten() {
            let report = AttemptReport::Checkpoint(value(self.history.number(), 0));
            let (call, work, timeout) = self.history.order((at, self.time), Operation::Report { task, fence, report });
            self.call(at, call, work, timeout);
        }
    }

    /// Checks that no handler runs that must have stopped before this task starts (D14). A host that is paused or late
    /// checks its clock before its handlers continue.
    pub fn starts_after_the_stop(&self, id: TaskId) -> Verdict {
        let oracle = &self.check.oracle;
        if !self.options.is_clock_bound_kept {
            return Ok(());
        }
        for program in &self.programs {
            let is_awaited =
                |&(fence, other): &_| (other == id && program.can_move) || oracle.must_wait(id, other, fence);
            if let Some((fence, other)) = program.running(self.time).find(is_awaited) {
                return Err(format!("D19 {id} starts while an outside worker still runs {other} under {fence}"));
            }
        }
        for (host, waiting) in self.hosts.iter().zip(&self.asleep) {
            let is_late = host.worker().is_none_or(|worker| worker.next_deadline() <= host.local(self.time));
            if is_late || host.paused_until > self.time || !waiting.is_empty() {
                continue;
            }
            if let Some((fence, other)) =
                host.handlers.iter().find(|(fence, other)| oracle.must_wait(id, **other, **fence))
            {
                return Err(format!("D14 {id} starts while {other} still runs under {fence} on {}", host.id));
            }
        }
        Ok(())
    }
}

impl Oracle {
    /// Returns true if a task must not start while the attempt of another one, or of itself, runs under this fence.
    fn must_wait(&self, id: TaskId, other: TaskId, fence: Fence) -> bool {
        let task = |id: TaskId| &self.tasks[id.0 as usize - 1];
        let key = |id: TaskId| task(id).plan.as_ref()?.limits.one_per.as_ref();
        let follows =
            task(id).plan.as_ref().is_some_and(|plan| plan.after.contains(&other)) && self.survival(other).is_zero();
        (key(id).is_some() && key(id) == key(other)) || (follows && task(other).cancelled_under == Some(fence))
    }

    /// Checks that no checkpoint of an attempt is stored after the next one was granted (D15).
    pub fn follow_checkpoint(&mut self, command: &Command, answer: &Answer, is_repeated: bool) -> Verdict {
        let Command::Client { operation: Operation::Report { task: id, fence, .. }, .. } = command else {
            return Ok(());
        };
        let last = self.task(*id).and_then(|task| task.fences.last().copied());
        if *answer == Answer::Ok && !is_repeated && last != Some(*fence) {
            return Err(format!("D15 a checkpoint of {id} was stored under {fence}, and its last fence is {last:?}"));
        }
        Ok(())
    }
}
