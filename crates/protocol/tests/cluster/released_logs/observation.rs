//! Queries by which the generator and the census read a state.

use tenure_protocol::types::{MessageId, TaskId};
use tenure_state::*;

use super::draws;

/// A state and all its tasks.
#[derive(Clone, Copy)]
pub struct Observation<'a> {
    pub state: &'a State,
    pub tasks: &'a [TaskDetails],
}

impl<'a> Observation<'a> {
    pub fn task(self, task: TaskId) -> Option<&'a TaskDetails> {
        self.tasks.iter().find(|it| it.task == task)
    }

    /// Returns true if a failure is stored as the reply to this call.
    pub fn has_failed(self, call: MessageId) -> bool {
        let reply = self.state.query(&Query::Actors(ActorQuery::Reply(actor(), call)));
        matches!(ReplyState::try_from(reply), Ok(ReplyState::Done(Err(_))))
    }
}

pub fn all_tasks(state: &State) -> Vec<TaskDetails> {
    let Answer::Tasks(views) = state.query(&Query::Tasks { after: TaskId(0), limit: 1_000 }) else {
        panic!("no tasks")
    };
    let query = Query::Details(views.iter().map(|view| view.id).collect(), TaskPart::View);
    let Answer::Details(tasks) = state.query(&query) else { panic!("no details") };
    tasks.into_iter().flatten().collect()
}

/// Returns the jobs that clients have created.
pub fn all_jobs(state: &State) -> Vec<JobView> {
    let find = |name: &str| JobView::try_from(state.query(&Query::Jobs(JobQuery::Job(JobRef::new(name, None))))).ok();
    draws::NAMES.into_iter().filter_map(find).collect()
}

pub fn all_uploads(state: &State) -> Vec<Upload> {
    let keys = draws::UPLOADS.into_iter().map(UploadKey::Hash).collect();
    let Answer::Uploads(uploads) = state.query(&Query::Uploads(keys)) else { panic!("no uploads") };
    uploads.into_iter().flatten().collect()
}

pub fn is_archived(state: &State, task: TaskId) -> bool {
    state.catalog().bundle_of(task).is_some()
}

/// Returns true if another task waits for this one, or did so at its end.
pub fn is_pinned(task: TaskId, all: &[TaskDetails]) -> bool {
    all.iter().flat_map(|it| it.plan.iter().chain(&it.unmet)).any(|plan| plan.after.contains(&task))
}

pub fn steps_of(state: &State, task: TaskId) -> Vec<StepRecord> {
    StepPage::try_from(state.query(&Query::Steps(StepQuery::new(task)))).map_or(Vec::new(), |page| page.steps)
}

/// Returns the only actor of a log.
pub fn actor() -> ActorId {
    ActorId::durable("k", "x")
}
