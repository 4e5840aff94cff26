//! A replay that continues the children of its original. Random actions rarely submit the same children twice.

use tenure_protocol::types::{Attempt, Fence, TaskId};
use tenure_state::*;

use super::Generator;
use crate::released_logs::draws;

impl Generator<'_> {
    /// Fails a parent with one child that is done and one that has failed after a step. Its replay submits both again.
    pub(super) fn continue_children(&mut self) -> Option<Answer> {
        let Answer::Submitted(tasks) = self.request(Operation::submit(vec![task("")]))? else { return None };
        let parent = tasks.first()?.task;
        let parent_fence = self.submit_children(parent)?;
        let children = Vec::from_iter(self.tasks.iter().map(|it| it.task).filter(|&id| id > parent));
        let [done, failed] = children[..] else { return None };

        let fence = self.grant_first_attempt(done)?;
        self.decide(MasterCommand::Finish { task: done, fence, outcome: Outcome::done("o") });
        let fence = self.grant_first_attempt(failed)?;
        let action = StepAction::Store { fence, value: "v".into(), effects: Vec::new(), took: Default::default() };
        self.request(Operation::Step { task: failed, name: "r".into(), action });
        for (task, fence) in [(failed, fence), (parent, parent_fence)] {
            let outcome = Outcome::Failed { message: "f".into(), retry: false, output: "".into() };
            self.decide(MasterCommand::Finish { task, fence, outcome });
        }

        let replay = Replay::new(vec![parent], draws::KINDS.map(String::from).into(), ReplayChoice::Named);
        let answer = self.request(Operation::Replay(Box::new(replay)));
        let replay = self.tasks.iter().find(|it| it.task == parent)?.replay?;
        self.submit_children(replay)?;
        answer
    }

    /// Lets the first attempt of a task submit two children, and returns its fencing token.
    fn submit_children(&mut self, parent: TaskId) -> Option<Fence> {
        let fence = self.grant_first_attempt(parent)?;
        let tasks = vec![JobTask::new(task("i"), ""), JobTask::new(task("j"), "")];
        let action = StepAction::Children { fence, part: Box::new(NewChildren::new(2, 1, tasks)) };
        self.request(Operation::Step { task: parent, name: "c".into(), action })?;
        Some(fence)
    }

    fn grant_first_attempt(&mut self, task: TaskId) -> Option<Fence> {
        let session = self.worker()?;
        self.decide(MasterCommand::Assign { attempt: Attempt { task, number: 1 }, session })?;
        let view = self.tasks.iter().find(|it| it.task == task)?.view.as_ref()?;
        if let TaskState::Assigned { fence, .. } = view.state { Some(fence) } else { None }
    }
}

fn task(input: &'static str) -> TaskDefinition {
    TaskSpec::new(draws::NAMES[1], input).into()
}
