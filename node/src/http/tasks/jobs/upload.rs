//! The routes that create a job, and give it its settings and its tasks.
//!
//! A client calls `open`, then `add` for each part of the tasks, and finally `close`. `configure` changes the settings
//! of an existing job. This module is unrelated to the uploads of files for commands.
//!
//! All four handlers parse their body, and change the job through the handle `NamedJob`. Before a body with lists is
//! parsed, `body::counted` refuses it if a list is longer than its entry in `shapes` allows. A request may carry the
//! job's `id`, so that it cannot affect a later job with the same name.
//!
//! A task's *line* is the line of input from which `tenure map` has made it.

use std::time::Duration;

use axum::http::HeaderMap;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::types::{self, CloseJob, ConfigureJob, Job, NewJob, NewJobLine, NewJobSettings, NewJobTasks, given};
use tenure_sdk::error::Error;
use tenure_sdk::job_refusal::JobRefusal;
use tenure_sdk::tasks::jobs::member_of;
use tenure_state::{JobAction, JobSetting, JobTask, SourceLine};

use super::NamedJob;
use crate::http::HttpState;
use crate::http::server::body::{self, shapes};
use crate::http::server::routes::HandlerResult;
use crate::http::tasks::task::{parsed, parsed_or_default};

pub(super) async fn open(
    state: HttpState,
    headers: HeaderMap,
    name: Name,
    body: UnparsedBody<NewJob>,
) -> HandlerResult<Job> {
    let sent = parsed_or_default(body::counted(body, &shapes::JOB)?)
        .map_err(|why| why.hint(r#"send for example {"expected_tasks": 100, "settings": {"max_running": 4}}"#))?;
    // Convert the API's `NewJob` into the state's type of the same name.
    let mut new = tenure_state::NewJob::new();
    new.settings = settings(&state, sent.settings, &[]).await?;
    (new.signature, new.description) = (sent.signature, sent.description);
    (new.after, new.any_end) = (sent.after.into_iter().collect(), sent.any_end);
    (new.tasks, new.bytes) = (sent.expected_tasks, sent.expected_bytes.unwrap_or_default());
    NamedJob::new(&state, &headers, name, None).change(JobAction::Open(Box::new(new))).await
}

pub(super) async fn configure(
    state: HttpState,
    headers: HeaderMap,
    name: Name,
    body: UnparsedBody<ConfigureJob>,
) -> HandlerResult<Job> {
    let ConfigureJob { id, set, clear } = parsed(body::counted(body, &shapes::JOB_CHANGE)?)
        .map_err(|why| why.hint(r#"send for example {"set": {"max_running": 4}, "clear": ["on_failure"]}"#))?;
    if let Some(unknown) = clear.iter().find(|setting| matches!(setting, types::JobSetting::Other(_))) {
        return Err(Diagnostic::new(Code::Invalid, format!("unknown setting `{}`", unknown.as_str().escape_debug()))
            .hint(format!("`clear` takes {}", types::JobSetting::WORDS.join(", "))));
    }
    let settings = settings(&state, set, &clear).await?;
    NamedJob::new(&state, &headers, name, id).change(JobAction::Configure(settings)).await
}

pub(super) async fn add(
    state: HttpState,
    headers: HeaderMap,
    name: Name,
    body: UnparsedBody<NewJobTasks>,
) -> HandlerResult<Job> {
    let NewJobTasks { id, first, tasks, lines } = parsed(body::counted(body, &shapes::JOB_TASKS)?).map_err(|why| {
        why.hint(r#"send for example {"first": 1, "tasks": [{"kind": "tenure.echo", "payload": 1}]}"#)
    })?;

    // Convert the tasks into members of the job. `first` is the number of the first of them within the job, and
    // `name_of` names a task in an error message.
    let name_of = |place: u64| format!("task {} of the job", first.saturating_add(place));
    let mut tasks: Vec<JobTask> = state.definitions(tasks, name_of).await?.into_iter().map(member_of).collect();
    let line_numbers: Vec<u64> = lines.iter().map(|line| line.number).collect();
    add_sources(&mut tasks, lines).map_err(|why| Diagnostic::new(Code::Invalid, format!("`lines`: {why}")))?;

    let job = NamedJob::new(&state, &headers, name, id);
    let added = job.calls.add(first, tasks).await;
    // The job already has a different task with this number, as when `tenure map --job` is repeated with another input.
    // The message then names the input line, which the user knows, instead of that number.
    if let Err(error @ Error::Job(JobRefusal::OtherTask(number))) = &added
        && let Some(line) = line_numbers.get(number.saturating_sub(first) as usize)
    {
        let message = format!("the input has changed: line {line} differs from the one that the job has");
        return Err(Diagnostic { message, ..Diagnostic::from(error.clone()) });
    }
    // `answer` converts any other error for HTTP, and adds the job's name. It takes a future, hence `ready`.
    let view = job.answer(std::future::ready(added)).await?;
    Ok(job.shown(view).await)
}

pub(super) async fn close(
    state: HttpState,
    headers: HeaderMap,
    name: Name,
    body: UnparsedBody<CloseJob>,
) -> HandlerResult<Job> {
    let CloseJob { id, total } = parsed(body).map_err(|why| why.hint(r#"send for example {"total": 100}"#))?;
    NamedJob::new(&state, &headers, name, id).change(JobAction::Close { total }).await
}

/// Gives each task its line, if the request has lines.
fn add_sources(tasks: &mut [JobTask], lines: Vec<NewJobLine>) -> Result<(), String> {
    if !lines.is_empty() && lines.len() != tasks.len() {
        return Err("send one for each task, or none".to_owned());
    }
    for (task, line) in tasks.iter_mut().zip(lines) {
        // `given` decodes the text, because a line may contain any bytes.
        task.source = Some(SourceLine::new(line.number, given(line.text, line.text_encoding.as_ref())?));
    }
    Ok(())
}

/// Returns the settings that a request sets or clears.
async fn settings(
    state: &HttpState,
    set: NewJobSettings,
    clear: &[types::JobSetting],
) -> HandlerResult<Vec<JobSetting>> {
    use types::JobSetting::{After, Keep, MaxFailures, MaxRunning, OnFailure};

    let hook = match &set.on_failure {
        Some(task) => Some(Box::new(state.hook(task).await?)),
        None => None,
    };
    // Each row has the setting's name in `clear`, true if the request sets it, and the change. If the request does not
    // set it, that change has the value `None`, which clears the setting.
    let clearable = [
        (MaxRunning, set.max_running.is_some(), JobSetting::MaxRunning(set.max_running)),
        (MaxFailures, set.max_failures.is_some(), JobSetting::MaxFailures(set.max_failures)),
        (Keep, set.keep_ms.is_some(), JobSetting::Keep(set.keep_ms.map(Duration::from_millis))),
        (OnFailure, hook.is_some(), JobSetting::OnFailure(hook)),
        (After, false, JobSetting::NoDependencies),
    ];
    let named =
        clearable.into_iter().filter_map(|(name, is_set, new)| (is_set || clear.contains(&name)).then_some(new));
    Ok(named.chain(set.is_paused.map(JobSetting::Paused)).chain(set.priority.map(JobSetting::Priority)).collect())
}
