//! Completes the HTTP response about a task.
//!
//! The replicated state describes a task in two parts. The `TaskView` has the basics, such as its state and history,
//! and the `TaskDetails` have the rest, such as its options, job and progress. `task_answer.rs` builds the response
//! from the view, and calls this file to add the details. The fields of `tenure_api::types::Task` document their
//! meanings.

use tenure_api::types::{Budget, Step, StepPause, Task, TaskOptions, TaskProgress, TaskState};
use tenure_sdk::tasks::{held_tasks, summary};
use tenure_state::{Calendar, PackedHook, PlanView, TaskDetails};

use super::hooks;
use super::task_dates::date_of;
use super::worker_sessions::add_runners;

/// Adds the facts that lists show. The task may have changed between the reads of its view and its details, so a fact
/// is shown only if it fits the state in the view.
pub(super) fn add_brief(task: &mut Task, details: &TaskDetails, calendar: &Calendar) {
    let options = &details.definition.options;
    task.summary = summary::summarize(details);
    task.key = details.definition.chosen_key().map(str::to_owned);
    task.schedule.clone_from(&options.schedule);
    task.submitter.clone_from(&options.submitter);
    task.parent = options.parent.map(|parent| parent.task.to_string());
    let job = options.facts.job.as_ref().filter(|_| !options.facts.is_child);
    (task.job, task.number) = job.map(|job| (job.name.clone(), job.number)).unzip();
    task.line = details.line;
    task.warning = details.warning.clone().filter(|_| task.is_final);
    task.failure = details.failure.filter(|_| task.is_final).map(Into::into);
    let progress = details.progress.as_ref().filter(|_| !task.is_final);
    task.progress = progress.map(|(_, progress)| TaskProgress::new(progress.fraction(), progress.text()));
    if let Some(held) = held_tasks::reason(details) {
        (task.is_held, task.message) = (true, Some(held.into()));
    }
    task.step_count = (details.steps > 0).then_some(details.steps);
    task.restarts = Some(options.facts.restarts).filter(|&restarts| restarts > 0);
    task.queued_signals = (details.queued_signals > 0).then_some(details.queued_signals);
    task.is_closing = details.is_closing && task.is_final;
    (task.is_child, task.has_children) = (options.facts.is_child, details.has_children);
    task.is_cleanup = details.is_cleanup && !task.is_final;
    task.after = details.plan.iter().flat_map(|plan| &plan.after).map(ToString::to_string).collect();
    if task.state == TaskState::Pending {
        task.waits_for = details.awaited_step.as_deref().map(|record| Box::new(Step::new(record, calendar)));
        task.also_waits_for.clone_from(&details.also_awaited);
        task.pause = StepPause::of(details);
    }
}

/// Adds all facts, including those that lists leave out.
pub(super) fn add_details(task: &mut Task, details: &TaskDetails, calendar: &Calendar) {
    add_brief(task, details, calendar);
    add_runners(task, &details.runners);
    task.budget = Some(Budget::from(details));
    task.options = Some(TaskOptions::from(&details.definition));
    let hook = details.definition.options.on_failure.as_ref().and_then(PackedHook::unpack);
    task.on_failure = hook.map(|hook| Box::new(hooks::shown(&hook)));
    task.hook_for = details.definition.options.hook_for.as_ref().and_then(|notice| Some(notice.task?.to_string()));
    task.attached_to = details.definition.options.attached_to.map(|session| session.to_string());
    task.is_detached = details.definition.options.is_detached;
    task.unmet = details.unmet.iter().flat_map(|unmet| &unmet.after).map(ToString::to_string).collect();
    task.dead_followers = details.dead_followers.iter().map(ToString::to_string).collect();
    task.first_key = details.definition.options.facts.origin.as_ref().and_then(|first| first.once_key.clone());
    task.kept_until = details.lingers_until.and_then(|time| date_of(time, calendar));
    task.tenant.clone_from(&details.definition.options.tenant);
    // Unlike a row of a list, this response names the job of a child, too.
    (task.job, task.number) =
        details.definition.options.facts.job.as_ref().map(|job| (job.name.clone(), job.number)).unzip();
    task.replay = details.replay.map(|replay| replay.to_string());
    task.awaits = details.awaits.map(|other| other.to_string());
    if let Some(PlanView { start, deadline, .. }) = details.plan {
        task.not_before_ms = start.map(|start| start.0).or(task.not_before_ms);
        task.deadline_ms = deadline.map(|deadline| deadline.0);
    }
}
