//! The check of the hooks of schedules (N1 to N4).

use std::borrow::Cow;

use protocol::TaskId;
use protocol::state::{
    ClusterChange, Query, Room, ScheduleDetails, ScheduleRange, State, TaskDetails, TaskPart, TaskSpec,
};

use crate::checks::check::Verdict;
use crate::checks::dates::content;
use crate::host::KINDS;

/// The kind of the runs of a schedule with a hook, and of that hook. Its tasks often fail.
pub const KIND: &str = KINDS[1];

/// Checks that a command has submitted one hook for each run that died in it, and no other one.
pub fn each_dead_run_has_one_hook(state: &State, changes: &[ClusterChange]) -> Verdict {
    let (mut dead, mut told) = (Vec::new(), Vec::new());
    for change in changes {
        match *change {
            ClusterChange::Ended { task, .. } if needs_hook(state, task) => dead.push(task),
            ClusterChange::Submitted(task) => {
                let notice = details(state, task).and_then(|it| it.definition.options.hook_for);
                told.extend(notice.filter(|it| it.schedule.is_some()).and_then(|it| it.task));
            }
            _ => {}
        }
    }
    if dead == told {
        return Ok(());
    }
    let Room { quota, taken, .. } = content::<Room>(state.query(&Query::Room));
    dead.retain(|task| taken <= 2 * quota.0 || told.contains(task));
    if dead == told { Ok(()) } else { Err(format!("N1 the runs {dead:?} died, and hooks tell of {told:?}")) }
}

/// Returns a new task, if it is a hook, a member of a job or a run of [`KIND`]. No submission describes such a task.
pub fn submitted_by_state(state: &State, task: TaskId) -> Option<Cow<'static, TaskSpec>> {
    let task = details(state, task)?.definition;
    let is_run = task.options.schedule.is_some() && task.spec.kind == KIND;
    (is_run || task.options.hook_for.is_some() || task.options.job.is_some()).then_some(Cow::Owned(task.spec))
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
