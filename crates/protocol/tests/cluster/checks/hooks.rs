//! The check of the hooks of tasks and schedules.

use std::borrow::Cow;

use tenure_protocol::TaskId;
use tenure_state::{
    ClusterChange, FailureNotice, Query, Room, ScheduleDetails, ScheduleRange, State, TaskDetails, TaskPart, TaskSpec,
    TaskStage,
};

use crate::checks::check::Verdict;
use crate::checks::dates::content;
use crate::host::KINDS;

/// The kind of the runs of a schedule with a hook, and of that hook. Its tasks often fail.
pub const KIND: &str = KINDS[1];

/// Checks the hooks that a command has submitted.
pub fn each_failure_has_one_hook(state: &State, changes: &[ClusterChange]) -> Verdict {
    each_dead_task_has_its_hook(state, changes).and(each_dead_run_has_one_hook(state, changes))?;
    new_hooks(state, changes).filter(|(_, notice)| notice.has_no_worker).try_for_each(|(hook, notice)| {
        let waits = notice.task.and_then(|run| details(state, run)).is_some_and(|run| run.stage == TaskStage::Pending);
        if waits { Ok(()) } else { Err(format!("N7 {hook} tells of a run that does not wait: {notice:?}")) }
    })
}

/// Returns the hooks that the state has submitted in a command, without replays.
pub fn new_hooks(state: &State, changes: &[ClusterChange]) -> impl Iterator<Item = (TaskId, FailureNotice)> {
    changes.iter().filter_map(move |change| {
        let ClusterChange::Submitted(task) = *change else { return None };
        let options = details(state, task)?.definition.options;
        options.replay_of.is_none().then_some((task, *options.hook_for?))
    })
}

/// Checks that each task with a hook has submitted it at its death, and that each attempt of it finds that task.
fn each_dead_task_has_its_hook(state: &State, changes: &[ClusterChange]) -> Verdict {
    let mut dead = Vec::new();
    for change in changes {
        match change {
            ClusterChange::Ended { task, .. } => {
                let has_hook = |it: &TaskDetails| it.stage.is_dead() && it.definition.options.on_failure.is_some();
                dead.extend(details(state, *task).filter(has_hook).map(|it| it.task));
            }
            ClusterChange::Assigned(hook) => {
                let options = hook.options.unpack();
                let find = || state.query(&Query::FailedTask { hook: hook.id, part: TaskPart::Brief });
                let is_first = options.replay_of.is_none() && options.hook_for.as_deref().is_some_and(is_of_task);
                if is_first && content::<Vec<Option<TaskDetails>>>(find()) == [None] {
                    return Err(format!("N8 the hook {} does not find its task", hook.id));
                }
            }
            _ => {}
        }
    }
    let told = Vec::from_iter(new_hooks(state, changes).filter(|(_, it)| is_of_task(it)).filter_map(|(_, it)| it.task));
    if dead == told { Ok(()) } else { Err(format!("N6 the tasks {dead:?} died, and hooks tell of {told:?}")) }
}

fn is_of_task(notice: &FailureNotice) -> bool {
    notice.schedule.is_none() && notice.job.is_none()
}

/// Checks that a command has submitted one hook for each run that died in it, and no other one.
fn each_dead_run_has_one_hook(state: &State, changes: &[ClusterChange]) -> Verdict {
    let mut dead = Vec::from_iter(changes.iter().filter_map(|change| match *change {
        ClusterChange::Ended { task, .. } if needs_hook(state, task) => Some(task),
        _ => None,
    }));
    let of_runs = new_hooks(state, changes).filter(|(_, it)| it.schedule.is_some() && !it.has_no_worker);
    let told = Vec::from_iter(of_runs.filter_map(|(_, it)| it.task));
    if dead == told {
        return Ok(());
    }
    let Room { quota, taken, .. } = content::<Room>(state.query(&Query::Room));
    dead.retain(|task| taken <= 2 * quota.0 || told.contains(task));
    if dead == told { Ok(()) } else { Err(format!("N1 the runs {dead:?} died, and hooks tell of {told:?}")) }
}

/// Returns a new task, if it is a hook, a member of a job, a run of [`KIND`], or was started by a signal. No submission
/// describes such a task.
pub fn submitted_by_state(state: &State, task: TaskId) -> Option<Cow<'static, TaskSpec>> {
    let (id, task) = (task, details(state, task)?.definition);
    let is_started_by_signal = task.options.facts.origin.as_ref().is_some_and(|first| first.task == id);
    let is_run = task.options.schedule.is_some() && task.spec.kind == KIND;
    let has_owner = task.options.hook_for.is_some() || task.options.facts.job.is_some();
    (is_run || is_started_by_signal || has_owner).then_some(Cow::Owned(task.spec))
}

/// Returns a task without its input.
pub fn details(state: &State, task: TaskId) -> Option<TaskDetails> {
    content::<Vec<Option<TaskDetails>>>(state.query(&Query::Details(vec![task], TaskPart::Brief))).pop()?
}

/// Returns the schedule with this name.
pub fn schedule(state: &State, name: String) -> Option<ScheduleDetails> {
    content::<Vec<ScheduleDetails>>(state.query(&Query::ScheduleDetails(ScheduleRange::Named(name)))).pop()
}

fn needs_hook(state: &State, task: TaskId) -> bool {
    // Runs of another kind are from before version 8.
    let dead = details(state, task).filter(|it| it.stage.is_dead() && it.definition.spec.kind == KIND);
    dead.and_then(|it| schedule(state, it.definition.options.schedule?)?.schedule.on_failure).is_some()
}
