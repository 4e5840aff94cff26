//! Tests of work that runs again, and of the dead tasks that are retained for it.

mod hooks;
mod lineages;
mod requests;
mod retention;
mod sequences;

use super::*;
use tenure_state::bounds::{DEAD_KEEP, MIN_KEEP, STANDARD_KEEP};

impl World {
    /// Grants the first attempt of a task, and ends it.
    fn end_with(&mut self, id: TaskId, outcome: Outcome) -> TaskId {
        let fence = self.assign(id, 1);
        self.finish(id, fence, outcome);
        id
    }

    fn kill(&mut self, id: TaskId) -> TaskId {
        self.end_with(id, failed("no", false))
    }

    fn submit_dead(&mut self, task: impl Into<TaskDefinition>) -> TaskId {
        let submitted = Vec::<Submitted>::try_from(self.client(Operation::submit(vec![task.into()]))).unwrap();
        self.kill(submitted[0].task)
    }

    /// Submits a task of the kind `b` that needs the results of these. It dies if one of them is dead.
    fn submit_follower(&mut self, after: &[TaskId]) -> TaskId {
        let id = self.submit_with(
            TaskSpec::new("b", ""),
            TaskPlan { after: after.iter().copied().collect(), ..TaskPlan::default() },
        );
        self.expire();
        id
    }

    fn try_replays(&mut self, request: Replay) -> Answer {
        self.client(Operation::Replay(Box::new(request)))
    }

    fn replays(&mut self, request: Replay) -> Vec<Replayed> {
        self.try_replays(request).try_into().unwrap()
    }

    /// Asks for the replay of a task, and returns its successor, which may be an old one.
    fn successor(&mut self, dead: TaskId) -> TaskId {
        match self.replays(found(&[dead]))[..] {
            [Replayed::Submitted(submitted)] => submitted.task,
            ref other => panic!("not replayed: {other:?}"),
        }
    }

    /// Sends a replay as a client of version 8 does.
    fn submit_replay(&mut self, dead: TaskId) -> Answer {
        let details = self.state.parts().tasks.details(&[dead], TaskPart::Input, self.now).remove(0).unwrap();
        self.client(Operation::submit(vec![details.definition.into_replay(dead)]))
    }

    fn retry_job(&mut self, retry: JobRetry) -> Answer {
        self.change_job(JobAction::Retry(Box::new(retry)))
    }

    /// Lets time pass, while the client and the worker keep their sessions.
    fn idle(&mut self, span: Duration) {
        self.advance(span);
        self.apply(Command::Renew { sessions: vec![self.client, self.worker] });
        self.pass(Duration::ZERO);
    }

    fn has_record(&self, id: TaskId) -> bool {
        self.state.task_stage(id).is_some()
    }
}

fn newest() -> World {
    World::dated()
}

/// Returns a cluster with a job, whose only member has the task 1.
fn with_job() -> World {
    let mut world = newest();
    world.start_job(JobSetting::MaxRunning(None), vec![TaskPlan::default()]);
    world
}

fn nightly() -> TaskSpec {
    TaskSpec { once_key: Some("nightly".into()), ..task() }
}

fn found(tasks: &[TaskId]) -> Replay {
    Replay::new(tasks.to_vec(), ["a".into(), "b".into()].into(), ReplayChoice::Found)
}

fn all_failures() -> JobRetry {
    JobRetry::new(["a".into()].into())
}

fn all_tasks() -> Purge {
    Purge { filter: TaskFilter::default(), after: TaskId(0), before: None, reason: String::new() }
}

fn fresh(task: u64) -> Replayed {
    Replayed::Submitted(Submitted { task: TaskId(task), fresh: true })
}
