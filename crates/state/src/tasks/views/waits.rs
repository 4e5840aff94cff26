//! The reasons why tasks wait, as far as the state knows them. The master adds the reasons that concern its workers.
//!
//! This answers the question why a task has not started. For example, a task may wait for its start time, for a permit
//! of a limit, or for an operator to resume its task type. Each such reason is a `TaskHold`, with the time or the tasks
//! that will end it, if they are known. It includes the reasons that `life` calls a `Hold`, and a few more.

use crate::tasks::Tasks;
use crate::tasks::life::holds::Hold;
use crate::types::{ClusterTime, TaskId};
use crate::waits::{Blocker, HoldCode, PendingTask, TaskHold, TaskWait, WaitEnd};
use crate::{NodeSession, Requirements, State, TaskStage};

impl State {
    /// Returns the tasks in the list that are pending, with their holds.
    #[must_use]
    pub fn pending_tasks(&self, tasks: &[TaskId]) -> Vec<PendingTask> {
        tasks.iter().filter_map(|&id| self.pending_task(id)).take(TaskWait::MAX_TASKS).collect()
    }

    /// Returns the reasons that are known without a master: the holds of each pending task, and what the offers of the
    /// workers tell.
    pub(crate) fn waits(&self, tasks: &[TaskId]) -> Vec<TaskWait> {
        let sessions: Vec<_> = self.nodes.sessions().iter().map(|(id, session)| session.for_master(id)).collect();
        let is_drained = |it: &NodeSession| self.pauses.drains(it.node, it.outside.as_ref());
        let wait = |PendingTask { task, holds }| {
            let requirements = Requirements::of(&task.spec).with_options(&task.options);
            let workers = sessions.iter().map(|session| (session.node, &session.offer, is_drained(session)));
            TaskWait { holds, ..TaskWait::from_offers(task.id, &requirements, workers) }
        };
        self.pending_tasks(tasks).into_iter().map(wait).collect()
    }

    fn pending_task(&self, id: TaskId) -> Option<PendingTask> {
        let tasks = &self.tasks;
        let task =
            tasks.records.get(&id).filter(|it| it.stage() == TaskStage::Pending)?.record().for_master(&tasks.runners);
        let is_not_due = task.not_before > self.time && task.not_before != ClusterTime::NEVER;
        let holds = [
            tasks.hold(id).map(|hold| tasks.describe_hold(id, hold, self.time)),
            // The previous attempt may still be running, or its undo task has not finished.
            tasks.stopping.has(id).then(|| TaskHold::until(HoldCode::STOPPING, tasks.end_of([id]))),
            tasks.undo.task_of(id).map(|undo| TaskHold::until(HoldCode::UNDO, tasks.end_of([undo]))),
            self.pauses.is_paused(&task.spec.kind).then(|| TaskHold::new(HoldCode::PAUSED)),
            // The task's prefix exceeds its quota by so much that its tasks get no attempts.
            self.is_halted(id).then(|| TaskHold::new(HoldCode::QUOTA)),
            is_not_due.then(|| TaskHold::until(HoldCode::NOT_DUE, WaitEnd::at(task.not_before))),
        ];
        Some(PendingTask { task, holds: holds.into_iter().flatten().collect() })
    }
}

impl Tasks {
    /// Converts a hold into its public form, with the time or the tasks that will end it, as far as they are known.
    fn describe_hold(&self, id: TaskId, hold: Hold, now: ClusterTime) -> TaskHold {
        match hold {
            Hold::Plan => {
                let plan = self.plans.view(id).unwrap_or_default();
                TaskHold::until(HoldCode::PLAN, WaitEnd { time: plan.start, ..self.end_of(plan.after) })
            }
            Hold::InDoubt => TaskHold::new(HoldCode::IN_DOUBT),
            Hold::Sleep => TaskHold::new(HoldCode::SLEEP),
            Hold::Permit => {
                // The running task that has the same `one_per` key, if there is one.
                let key_holder = self.limit_wait(id, now).and_then(|wait| wait.running);
                TaskHold::until(HoldCode::PERMIT, self.end_of(key_holder))
            }
            Hold::Job => TaskHold::new(HoldCode::JOB),
        }
    }

    /// Returns the description of a wait that ends when these tasks have finished.
    fn end_of(&self, tasks: impl IntoIterator<Item = TaskId>) -> WaitEnd {
        let blocker = |id| Some(Blocker::new(id, self.records.get(&id)?.record().spec().kind.clone()));
        WaitEnd::after(tasks.into_iter().filter_map(blocker))
    }
}
