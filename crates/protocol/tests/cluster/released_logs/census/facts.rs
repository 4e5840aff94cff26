//! Facts about tasks, steps and jobs. The census counts each when it becomes true.

use tenure_protocol::access::EXEC;
use tenure_state::bounds::MAX_DEATHS;
use tenure_state::*;

pub fn of_task(task: &TaskDetails, cluster: &State) -> [(&'static str, bool); 50] {
    let notice = task.definition.options.hook_for.as_deref();
    let pauses_with = |text: &str| task.pause.as_ref().is_some_and(|pause| pause.why.contains(text));
    let (options, wait) = (&task.definition.options, task.limit_wait.as_ref());
    let awaits = |kind| task.awaited_step.as_ref().is_some_and(|step| step.kind == kind);
    let state = task.view.as_ref().map(|view| &view.state);
    [
        ("task follows", task.plan.as_ref().is_some_and(|plan| !plan.after.is_empty())),
        (
            "task misses its deadline",
            matches!(state, Some(TaskState::Failed { message, .. }) if message.contains("deadline")),
        ),
        ("task waits for a limit", wait.is_some_and(|it| !it.limits.is_empty())),
        ("task waits for a key", wait.is_some_and(|it| it.running.is_some())),
        ("task waits for its job", task.job_limit.is_some()),
        ("task waits for a signal", awaits(StepKind::Signal)),
        ("task waits for children", awaits(StepKind::Children)),
        ("task sleeps", awaits(StepKind::Sleep)),
        ("task pauses", task.pause.is_some()),
        ("task awaits another", task.awaits.is_some()),
        ("task is closing", task.is_closing),
        ("task is held", task.is_held),
        ("task is lost", task.stage == TaskStage::Lost),
        ("task is the hook of a job", options.hook_for.as_ref().is_some_and(|it| it.job.is_some())),
        ("task is the hook of a schedule", options.hook_for.as_ref().is_some_and(|it| it.schedule.is_some())),
        ("task is scheduled", options.schedule.is_some()),
        ("task undoes a step", options.facts.undoes_step),
        ("task resumes steps", options.facts.resumes.is_some()),
        ("task is the hook of a task", notice.is_some_and(|it| it.job.is_none() && it.schedule.is_none())),
        ("task is the hook of a run without a worker", notice.is_some_and(|it| it.has_no_worker)),
        ("task may read a failed one", notice.is_some_and(|it| it.may_read)),
        ("task has an origin", options.facts.origin.is_some()),
        ("task has a retired once key", options.facts.key_round > 0),
        ("task lingers", options.facts.is_lingering),
        ("task has chosen the standard keep time", options.has_chosen_keep),
        ("task has restarted", options.facts.restarts > 0),
        ("task is a run that has restarted", options.facts.is_begun_run),
        ("task goes on after many deaths", task.deaths >= MAX_DEATHS && !task.stage.is_final()),
        ("task is patient", options.facts.is_patient),
        ("task has GPUs", !options.facts.granted_gpus.is_empty()),
        ("task has dead followers", !task.dead_followers.is_empty()),
        ("task is delivered", task.is_delivered),
        ("task waits for several steps", !task.also_awaited.is_empty()),
        ("task rests after a try", awaits(StepKind::Run)),
        ("task has queued signals", task.queued_signals > 0),
        ("task needs a remedy", task.needs_resume),
        ("task pauses at its result", pauses_with("--result")),
        ("task pauses at its restart", pauses_with("--restart")),
        ("task waits for a paused job", task.is_job_paused),
        ("task is on standby", cluster.is_on_standby(task.task)),
        ("task has a submitter", options.submitter.is_some()),
        ("task has uploads", !options.uploads.is_empty()),
        ("task has the cause of its failure", task.failure.is_some()),
        ("task was paused", options.facts.was_paused),
        ("task is declined", !options.facts.declines.is_empty()),
        ("task avoids the worker that has paused it", task.pause.is_some() && !options.facts.declines.is_empty()),
        ("task names the step that it undoes", options.facts.undone_step.is_some()),
        ("task waits for another job", !task.awaited_jobs.is_empty()),
        ("task is a held child", task.is_held && options.facts.is_child),
        (
            "task is a done command with its words",
            task.definition.spec.kind == EXEC && task.stage == TaskStage::Done && task.input_start.is_some(),
        ),
    ]
}

pub fn of_step(step: &StepRecord) -> [(&'static str, bool); 21] {
    [
        ("step has the detail of an error", step.error_detail.is_some()),
        ("step is blamed", step.blamed_by.is_some()),
        ("step is reached after its signal", step.reached_after.is_some()),
        ("step has a winner", step.winner.is_some()),
        ("step ends without a winner", !step.of.is_empty() && step.outcome == Some(StepOutcome::Elapsed)),
        ("step is a taken signal", step.taken_by.is_some()),
        ("step has an unread signal", step.unread_by.is_some()),
        ("step takes a queued signal", step.queued_as.is_some()),
        ("step has a failed try", step.tries > 0),
        ("step has written keys", !step.written.is_empty()),
        ("step shows its only child", step.only_child.is_some()),
        ("step ends after another", step.end_order > 1),
        ("step is a patch", step.is_patch),
        ("step is a withdrawn wait", step.kind == StepKind::Signal && step.began.is_none() && step.attempt > 0),
        ("step has returned its signal", step.withdrawn_end > 0),
        ("step has an unreceived signal", step.is_unreceived && step.outcome.is_some()),
        ("step has a signal for a later attempt", step.first_reader > step.attempt),
        ("step has former children", step.former_children.is_some()),
        ("step has losers", !step.losers.is_empty()),
        ("step has won an open race", step.is_open_race),
        ("step inherits losers", !step.losers.is_empty() && step.attempt == 0),
    ]
}

pub fn of_job(job: &JobView) -> [(&'static str, bool); 4] {
    [
        ("job has a submitter", job.submitter.is_some()),
        ("job waits for another", !job.waits_for.is_empty()),
        ("job is stopped by its dependency", job.failed_dependency.is_some()),
        ("job is cancelled with a reason", job.cancel_reason.is_some()),
    ]
}
