//! Converts a job and its members (its tasks) from the cluster's types into HTTP responses.

use tenure_api::types::{Job, JobState, Schema, Task, encoded, millis};
use tenure_state::{Calendar, JobSettings, JobStop, JobView, MemberView, TaskOutcome};

use crate::cluster::node_access::NodeAccess;
use crate::http::tasks::hooks;
use crate::http::tasks::task_answer::{self, Details};
use crate::http::tasks::task_dates::date_of;

pub(super) fn job(view: JobView, calendar: &Calendar) -> Job {
    let (counts, settings) = (view.counts, &view.settings);
    Job {
        schema: Schema,
        id: view.id.0,
        state: state(&view),
        is_closed: view.is_closed,
        has_ended: view.ended.is_some(),
        message: view.stop.map(|stop| describe_stop(stop, &view)),
        total: counts.total(),
        expected_tasks: view.expected,
        waiting: counts.pending,
        running: counts.running,
        done: counts.done,
        failed: counts.failed,
        cancelled: counts.cancelled,
        lost: counts.lost,
        per_second: view.rate(),
        left_ms: view.time_left().map(millis),
        created_at: date_of(view.created, calendar),
        ended_at: view.ended.and_then(|time| date_of(time, calendar)),
        expires_at: view.expires.and_then(|time| date_of(time, calendar)),
        is_paused: settings.is_paused,
        priority: settings.priority,
        max_running: settings.max_running,
        max_failures: settings.max_failures,
        keep_ms: millis(settings.keep.unwrap_or(JobSettings::KEEP)),
        on_failure: settings.on_failure.as_deref().map(hooks::shown),
        last_hook: view.hook_task.map(|task| task.to_string()),
        first_unfinished: view.first_unfinished.map(|task| task.to_string()),
        owner: view.owner.map(|task| task.to_string()),
        name: view.name,
        kinds: view.kinds.into_iter().collect(),
        waits_for: view.waits_for.into_iter().collect(),
        failed_dependency: view.failed_dependency,
        signature: view.signature,
        submitter: view.submitter,
        description: if hooks::sees_inputs() { view.description } else { String::new() },
    }
}

/// Converts a member of the job with the name `job`. The parts that show its input are left out unless the role of the
/// client may read inputs. `calendar` converts cluster times into dates.
pub(crate) fn member(view: MemberView, job: &str, node: &dyn NodeAccess, calendar: &Calendar) -> Task {
    let shown = view.source.as_ref().filter(|_| hooks::sees_inputs());
    let (line_text, line_text_encoding) = shown.map(|line| encoded(&line.text)).unwrap_or_default();
    let mut outcome = TaskOutcome::new(view.task);
    (outcome.warning, outcome.failure, outcome.cancelled_output) = (view.warning, view.failure, view.cancelled_output);
    let mut task = Task {
        job: Some(job.to_owned()),
        number: Some(view.number),
        summary: hooks::sees_inputs().then_some(view.summary),
        line: view.source.map(|line| line.number),
        line_text,
        line_text_encoding,
        is_delivered: view.is_delivered,
        ..task_answer::task(outcome, Details::None, node, calendar)
    };
    if let Some(input) = view.input.filter(|_| hooks::sees_inputs()) {
        ((task.input, task.input_encoding), task.headers) = (encoded(&input), view.headers);
    }
    task
}

fn state(job: &JobView) -> JobState {
    match (job.ended, job.stop) {
        (None, Some(_)) => JobState::Stopping,
        (None, None) if job.is_closed => JobState::Running,
        (None, None) => JobState::Open,
        (Some(_), _) if job.is_closed && job.counts.done == job.counts.total() && job.waits_for.is_empty() => {
            JobState::Done
        }
        (Some(_), Some(JobStop::Cancelled)) => JobState::Cancelled,
        (Some(_), _) => JobState::Failed,
    }
}

fn describe_stop(stop: JobStop, job: &JobView) -> String {
    match (stop, &job.failed_dependency, &job.cancel_reason) {
        (JobStop::Failures, Some(other), _) => format!("it waited for the job {other}, which ended without success"),
        (JobStop::Failures, None, _) => "it has reached its limit of failures".into(),
        (JobStop::Abandoned, ..) => "it was never closed, and has had no work for a day".into(),
        (.., Some(reason)) => format!("a client has cancelled it: {reason}"),
        (.., None) => "a client has cancelled it".into(),
    }
}
