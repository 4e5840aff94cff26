//! The steps that a replay, or the retry of a job's member, takes over from the task that it repeats (W9).

use serde::{Deserialize, Serialize};

use super::records::StoredStep;
use super::serial_runs::schedule_of_run;
use super::{StepKind, StepOutcome, StepRecord};
use crate::mutants::{Bug, is_on};
use crate::state::compat::PackedOptions;
use crate::state::tasks::Tasks;
use crate::state::{Options, TaskSpec, TaskStage};
use crate::types::TaskId;

/// The first task of a line of replays. The keys of their steps are made from it, so they stay the same.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Resumed {
    /// Its id.
    pub task: TaskId,
    /// Its once key.
    pub once_key: Option<String>,
}

impl Tasks {
    /// Lets a replay take over the steps and the schedule of its original. The replay of an undo task is one, too.
    pub(in crate::state::tasks) fn inherit_steps(&mut self, id: TaskId, spec: &TaskSpec, options: &mut PackedOptions) {
        if let Some(dead) = self.replayed_by(spec) {
            self.workflows.edit_failed_undo(dead, |step| step.undo_replay = Some(id));
            let original = self.records[&dead].record().options();
            let replayed_schedule = schedule_of_run(&original).map(str::to_owned);
            let replay = Options { replayed_schedule, undoes_step: original.undoes_step, ..options.unpack() };
            *options = self.pass_steps(dead, id, replay).into();
        }
    }

    /// Returns an upper bound of the size of the steps that these new tasks take over, in bytes.
    pub(in crate::state) fn bytes_to_inherit(&self, specs: &[TaskSpec]) -> usize {
        let specs = specs.iter().take_while(|_| !self.workflows.sizes.is_empty()).filter(|spec| self.is_fresh(spec));
        specs.filter_map(|spec| self.replayed_by(spec)).map(|dead| self.workflows.bytes_of(dead)).sum()
    }

    /// Gives a task that is about to be recorded the successful steps of an earlier one, and returns its options. It gets
    /// none if that task is done, or if steps of it are undone.
    pub(in crate::state::tasks) fn pass_steps(&mut self, from: TaskId, to: TaskId, options: Options) -> Options {
        let record = self.records[&from].record();
        let mut steps: Vec<StoredStep> = self.workflows.steps_after(from, "").map(|it| StoredStep::clone(it)).collect();
        let is_undone = steps.iter().any(|stored| stored.record.has_undo) && !is_on(Bug::ReplaysUndoneSteps);
        let stage = record.state().stage();
        if is_undone || !stage.is_final() || stage == TaskStage::Done {
            return Options { has_steps: false, resumes: None, ..options };
        }
        let own = || Box::new(Resumed { task: from, once_key: record.spec().once_key.clone() });
        let resumes = Some(record.options.resumes().map_or_else(own, |first| Box::new(first.clone())));
        self.workflows.lines.replays.extend(resumes.as_ref().map(|first| (first.task, to)));
        steps.retain(|stored| self.is_successful(&stored.record, from));
        steps.sort_by_key(|stored| stored.record.number);
        let has_steps = !steps.is_empty();
        for (number, mut stored) in (1..).zip(steps) {
            (stored.record.number, stored.record.attempt) = (number, 0);
            if let Some(children) = &stored.record.children {
                self.jobs.pass_on(children.job, to);
            }
            self.workflows.put(to, stored);
        }
        Options { has_steps, resumes, ..options }
    }

    fn is_successful(&self, record: &StepRecord, task: TaskId) -> bool {
        match record.outcome {
            Some(StepOutcome::Value(_)) => true,
            Some(StepOutcome::Elapsed) => record.kind == StepKind::Sleep,
            Some(StepOutcome::Joined { failed }) => {
                failed == 0 && record.children.as_ref().is_some_and(|it| self.jobs.owner(it.job) == Some(task))
            }
            Some(StepOutcome::Error(_)) | None => false,
        }
    }
}
