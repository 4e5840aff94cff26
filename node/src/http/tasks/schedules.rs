//! The routes under `/v1/schedules`.
//!
//! A schedule submits a task repeatedly, like a cron job. These handlers convert between the JSON types of the crate
//! `api` and the types of the replicated state, which have the prefix `tenure_state::` here. `state.answer(..)` awaits
//! a call to the cluster, and converts its error.
//!
//! Each handler checks the caller's permissions through its client: `state.client(..)` is restricted to what the
//! request's token allows. `admission` answers further questions about that token, such as whether its prefix `covers`
//! a task type. `naming` puts the name of the schedule into an error. An error is marked `maybe_applied` if the change
//! may have taken effect although the request fails.

mod leftovers;
mod settings;

use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::pages::PageQuery;
use tenure_api::tasks::schedules::{self, ConfigureSchedule, ScheduleQuery};
use tenure_api::types::{Missed, NewSchedule, Overlap, Schedule, Schedules, Schema, StartedTask, TaskOptions, millis};
use tenure_protocol::UnixTime;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::handler::exec::ExecPayload;
use tenure_sdk::tasks::recurring::check_repeatable;
use tenure_sdk::tasks::schedules::{self as calls, define, named, next_ticks, read, replace};
use tenure_state::{ScheduleDefinition, ScheduleDetails, ScheduleRange, Timing};

use self::settings::Edit;
use super::hooks::{self, sees_inputs};
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body;
use crate::http::server::body::shapes;
use crate::http::server::editions;
use crate::http::server::problem::naming;
use crate::http::server::routes::{CustomResponse, HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(schedules::LIST, list);
    routes.add(schedules::GET, show);
    routes.add(schedules::SET, set);
    routes.add(schedules::CONFIGURE, configure);
    routes.add(schedules::REMOVE, remove);
    routes.add(schedules::RUN, run);
    routes.add(schedules::PAUSE, pause);
    routes.add(schedules::RESUME, resume);
    routes.refuse_verbs("/v1/schedules/{name}/{verb}", |name, verb| {
        let why = format!("no such path: /v1/schedules/{}/{}", name.escape_debug(), verb.escape_debug());
        Diagnostic::new(Code::NotFound, why).hint("end the path with `run`, `pause`, `resume` or `settings`")
    });
}

/// Creates or replaces a schedule. With `compare_only`, it only reports whether the stored one equals the request.
async fn set(
    state: HttpState,
    headers: HeaderMap,
    name: Name,
    body: UnparsedBody<NewSchedule>,
) -> HandlerResult<Schedule> {
    let body = body::counted(body, &shapes::SCHEDULE)?;
    let new: NewSchedule = body::parsed(body, |error| {
        Diagnostic::new(Code::Invalid, format!("invalid schedule: {error}"))
            .hint(r#"send for example {"cron": "0 2 * * *", "zone": "Europe/Berlin", "task": {"kind": "report"}}"#)
    })?;
    let (timing, overlap, missed) =
        (timing(new.cron, new.zone, new.every_ms)?, overlap(new.overlap)?, missed(new.missed)?);
    let mut schedule = ScheduleDefinition::new(timing, state.definition(&new.task).await?);
    (schedule.overlap, schedule.missed, schedule.app) = (overlap, missed, new.app);
    if let Some(task) = &new.on_failure {
        schedule.on_failure = Some(Box::new(state.hook(task).await?));
    }
    check_repeatable(&schedule.task)?;
    let client = state.client(&headers);
    if new.compare_only == Some(true) {
        let found = state.answer(named(&client, &name)).await.map_err(|why| naming("schedule", &name, why))?;
        return Ok(Schedule {
            is_unchanged: Some(is_stored_as(schedule, &found.schedule)),
            ..schedule_response(&found, 1)
        });
    }
    state.answer(define(&client, name.clone(), schedule)).await?;
    read_back(&state, &client, &name).await
}

/// Returns true if a new definition equals a stored one, apart from the fields that the cluster sets.
fn is_stored_as(mut new: ScheduleDefinition, stored: &ScheduleDefinition) -> bool {
    new.task.spec.once_key = None;
    new.task.options.submitter.clone_from(&stored.task.options.submitter);
    new == *stored
}

/// Changes some settings of a schedule. It reads the schedule, edits it, and replaces it if no other client has changed
/// it meanwhile. Otherwise it tries again.
async fn configure(
    state: HttpState,
    headers: HeaderMap,
    name: Name,
    body: UnparsedBody<ConfigureSchedule>,
) -> HandlerResult<Schedule> {
    let request: ConfigureSchedule = body::parsed(body::counted(body, &shapes::SCHEDULE_CHANGE)?, |error| {
        Diagnostic::new(Code::Invalid, format!("invalid settings: {error}"))
            .hint(r#"send for example {"set": {"cron": "0 3 * * *"}, "clear": ["on_failure"]}"#)
    })?;
    // Checks the permission to change the schedule first; `Remove` only stands for any change. A client with the role
    // `observer` would otherwise read the schedule without its command, and get a misleading error about that.
    admission::allow_write(&tenure_state::Operation::Schedule(tenure_state::ScheduleOperation::Remove(name.clone())))?;
    let (edit, client) = (Edit::new(&state, request).await?, state.client(&headers));
    for _ in 0..EDITS_MAX {
        let mut found = state.answer(named(&client, &name)).await.map_err(|why| naming("schedule", &name, why))?;
        edit.apply_to(&mut found.schedule)?;
        if state.answer(replace(&client, found)).await.map_err(|why| naming("schedule", &name, why))? {
            return read_back(&state, &client, &name).await;
        }
    }
    let why = format!("other clients keep changing the schedule `{}`", name.escape_debug());
    Err(Diagnostic::new(Code::Conflict, why).hint("try again"))
}

/// Reads a schedule that this request has written.
async fn read_back(state: &HttpState, client: &Client, name: &str) -> HandlerResult<Schedule> {
    let schedule = state.answer(named(client, name)).await.map_err(|why| why.maybe_applied(true))?;
    Ok(schedule_response(&schedule, 1))
}

async fn list(state: HttpState, headers: HeaderMap, (): (), query: PageQuery) -> HandlerResult<Schedules> {
    let after = query.after.filter(|after| !after.is_empty());
    let limit = query.limit.unwrap_or(100).clamp(1, LIST_MAX);
    let client = reader(&state, &headers);
    let found = state.answer(read(&client, ScheduleRange::page(after, limit))).await?;
    // A page may be shorter than the limit although there are more schedules.
    let next = found.last().map(|last| last.name.clone());
    let mut schedules: Vec<_> = found.iter().map(|schedule| schedule_response(schedule, 1)).collect();
    add_last_states(&state, &headers, &found, &mut schedules).await?;
    Ok(Schedules { schema: Schema, schedules, next })
}

async fn show(state: HttpState, headers: HeaderMap, name: Name, query: ScheduleQuery) -> HandlerResult<Schedule> {
    let count = query.next.unwrap_or(1).min(NEXT_MAX);
    let client = reader(&state, &headers);
    let view = state.answer(named(&client, &name)).await.map_err(|why| naming("schedule", &name, why))?;
    let mut schedule = schedule_response(&view, count as usize);
    add_last_states(&state, &headers, &[view], std::slice::from_mut(&mut schedule)).await?;
    Ok(schedule)
}

/// Returns the client that reads schedules. A token with the role `observer` may not read inputs, but the response
/// shows the name of the crontab from which a schedule was imported, and that name is stored in the input. An observer
/// without a prefix may read all schedules, so it gets an unrestricted client, and [`schedule_response`] leaves out the
/// commands.
fn reader(state: &HttpState, headers: &HeaderMap) -> Client {
    let observes_all = !sees_inputs() && admission::own().is_ok_and(|access| access.prefix.is_empty());
    if observes_all { state.report_reader(headers) } else { state.client(headers) }
}

/// Adds the states of the last tasks that still have a record, and whose kinds the client may see.
async fn add_last_states(
    state: &HttpState,
    headers: &HeaderMap,
    views: &[ScheduleDetails],
    schedules: &mut [Schedule],
) -> Result<(), Diagnostic> {
    // Use a client without the token's restrictions, and filter below. The client of a token with a prefix would look
    // up each task, and refuse all if one has another team's task type.
    let client = state.report_reader(headers);
    let tasks: Vec<_> = views.iter().filter_map(|view| view.last_task).collect();
    let found = state.answer(client.describe(&tasks)).await?;
    // `found` has one element for each schedule that has a last task, in the same order.
    for (schedule, task) in schedules.iter_mut().filter(|schedule| schedule.last_task.is_some()).zip(found) {
        let visible = task.filter(|task| admission::covers(&task.definition.spec.kind));
        schedule.last_task_state = visible.map(|task| task.stage.into());
    }
    Ok(())
}

/// Removes a schedule, and responds with its last state and its tasks that still wait.
async fn remove(state: HttpState, headers: HeaderMap, name: Name, (): ()) -> HandlerResult<Schedule> {
    let client = state.client(&headers);
    let schedule = state.answer(named(&client, &name)).await.map_err(|why| naming("schedule", &name, why))?;
    state.answer(client.remove_schedule(&name)).await.map_err(|why| naming("schedule", &name, why))?;
    let (tasks, has_found_all) = leftovers::find(&client, &state.report_reader(&headers), &schedule).await;
    let waiting_tasks = Some(tasks.iter().map(ToString::to_string).collect());
    Ok(Schedule { waiting_tasks, more_may_wait: Some(!has_found_all), ..schedule_response(&schedule, 0) })
}

async fn run(state: HttpState, headers: HeaderMap, name: Name, (): ()) -> HandlerResult<CustomResponse<StartedTask>> {
    let (client, edition) = (state.client(&headers), editions::required(&headers)?);
    let task = state.answer(calls::run(&client, name.clone(), edition)).await.map_err(|why| refused(&name, why))?;
    Ok(CustomResponse::new(StartedTask { schema: Schema, id: task.to_string() }).status(StatusCode::CREATED))
}

async fn pause(state: HttpState, headers: HeaderMap, name: Name, (): ()) -> HandlerResult<Schedule> {
    let (client, edition) = (state.client(&headers), editions::required(&headers)?);
    state.answer(calls::pause(&client, name.clone(), edition)).await.map_err(|why| refused(&name, why))?;
    show(state, headers, name, ScheduleQuery::default()).await.map_err(|why| why.maybe_applied(true))
}

async fn resume(state: HttpState, headers: HeaderMap, name: Name, (): ()) -> HandlerResult<Schedule> {
    let (client, edition) = (state.client(&headers), editions::required(&headers)?);
    state.answer(calls::resume(&client, name.clone(), edition)).await.map_err(|why| refused(&name, why))?;
    show(state, headers, name, ScheduleQuery::default()).await.map_err(|why| why.maybe_applied(true))
}

/// Adds the name of the schedule to the refusal of an order.
fn refused(name: &str, why: Diagnostic) -> Diagnostic {
    editions::explained("schedule", name, naming("schedule", name, why))
}

fn timing(cron: Option<String>, zone: Option<String>, every_ms: Option<u64>) -> Result<Timing, Diagnostic> {
    match (cron, zone, every_ms) {
        (Some(expression), zone, None) => {
            Ok(Timing::Cron { expression, zone: zone.unwrap_or_else(|| "UTC".to_owned()) })
        }
        (None, None, Some(every_ms)) => Ok(Timing::Every(Duration::from_millis(every_ms))),
        _ => Err(Diagnostic::new(
            Code::Invalid,
            "a schedule needs either `cron`, optionally with a `zone`, or `every_ms`",
        )),
    }
}

fn overlap(word: Option<Overlap>) -> Result<tenure_state::Overlap, Diagnostic> {
    Ok(match word {
        None | Some(Overlap::Skip) => tenure_state::Overlap::Skip,
        Some(Overlap::Queue) => tenure_state::Overlap::Queue,
        Some(Overlap::Parallel) => tenure_state::Overlap::Parallel,
        Some(Overlap::Other(other)) => return Err(unknown("overlap", &other, Overlap::WORDS)),
    })
}

fn missed(word: Option<Missed>) -> Result<tenure_state::Missed, Diagnostic> {
    Ok(match word {
        None | Some(Missed::Once) => tenure_state::Missed::Once,
        Some(Missed::Skip) => tenure_state::Missed::Skip,
        Some(Missed::All) => tenure_state::Missed::All,
        Some(Missed::Other(other)) => return Err(unknown("missed", &other, Missed::WORDS)),
    })
}

fn unknown(field: &str, word: &str, known: &[&str]) -> Diagnostic {
    Diagnostic::new(Code::Invalid, format!("unknown value `{}` of `{field}`", word.escape_debug()))
        .hint(format!("use one of: {}", known.join(", ")))
}

/// Returns the response for a schedule, with its next `count` scheduled times.
fn schedule_response(view: &ScheduleDetails, count: usize) -> Schedule {
    let (cron, zone, every_ms) = match &view.schedule.timing {
        Timing::Cron { expression, zone } => (Some(expression.clone()), Some(zone.clone()), None),
        Timing::Every(span) => (None, None, Some(millis(*span))),
    };
    let time_zone = zone.as_deref().and_then(tenure_api::zones::find).unwrap_or(TimeZone::UTC);
    let date = |date: UnixTime| format_date(date, &time_zone);
    // The client sees the task's details only if its token covers the task type, and the parts of the input only if its
    // role may also read inputs.
    let task = Some(&view.schedule.task).filter(|task| admission::covers(&task.spec.kind));
    let command_input = task.and_then(|task| ExecPayload::of_task(&task.spec.kind, &task.spec.payload));
    let (visible_task, visible_input) = if sees_inputs() { (task, command_input.as_ref()) } else { (None, None) };
    Schedule {
        schema: Schema,
        name: view.name.clone(),
        // The edition is a hash of the definition, so it would confirm a guess of a hidden input.
        edition: view.edition.filter(|_| sees_inputs()).map(editions::text),
        kind: view.schedule.task.spec.kind.clone(),
        command: visible_input
            .map(|command_input| Schedule::command_line(command_input.command.iter().map(|word| &word.0))),
        folder: visible_input
            .and_then(|command_input| command_input.folder.as_ref())
            .map(|folder| folder.0.to_string_lossy().into_owned()),
        send: visible_input.map(ExecPayload::shown_sent).unwrap_or_default(),
        returned: visible_input.map(ExecPayload::shown_returned).unwrap_or_default(),
        env: visible_input.into_iter().flat_map(|command_input| command_input.env.keys().cloned()).collect(),
        headers: visible_task.into_iter().flat_map(|task| task.options.headers.keys().cloned()).collect(),
        options: task.map(TaskOptions::from),
        tenant: task.and_then(|task| task.options.tenant.clone()),
        app: view.schedule.app.clone(),
        cron,
        zone,
        every_ms,
        overlap: match view.schedule.overlap {
            tenure_state::Overlap::Skip => Overlap::Skip,
            tenure_state::Overlap::Queue => Overlap::Queue,
            tenure_state::Overlap::Parallel => Overlap::Parallel,
        },
        missed: match view.schedule.missed {
            tenure_state::Missed::Once => Missed::Once,
            tenure_state::Missed::Skip => Missed::Skip,
            tenure_state::Missed::All => Missed::All,
        },
        is_paused: view.is_paused,
        next: next_ticks(view, count).into_iter().map(date).collect(),
        last: view.last_tick.map(date),
        last_task: view.last_task.map(|task| task.to_string()),
        last_task_state: None,
        last_success: view.runs.last_success.map(date),
        last_failure: view.runs.last_failure.map(date),
        last_failed_task: view.runs.last_failed_task.map(|task| task.to_string()),
        failures_in_a_row: view.runs.failures_in_a_row,
        on_failure: view.schedule.on_failure.as_deref().map(hooks::shown),
        last_hook: view.runs.last_hook.map(|task| task.to_string()),
        has_hook_failed: view.runs.failed_hook.is_some(),
        skipped_hooks: view.runs.skipped_hooks,
        skipped: view.skipped,
        skipped_by: view.skips.map(Into::into),
        waiting_tasks: None,
        more_may_wait: None,
        is_unchanged: None,
        crontab: command_input.and_then(|command_input| command_input.crontab),
    }
}

fn format_date(date: UnixTime, zone: &TimeZone) -> String {
    let date = i64::try_from(date.0).ok().and_then(|date| Timestamp::from_millisecond(date).ok());
    date.unwrap_or(Timestamp::MAX).to_zoned_datetime(zone.clone()).strftime("%FT%T%:z").to_string()
}

const LIST_MAX: u32 = 1000;

/// The greatest number of scheduled times in one response.
const NEXT_MAX: u32 = 100;

/// The greatest number of times that one request tries to read, edit and replace a schedule. A try fails only if
/// another client has changed the schedule meanwhile.
const EDITS_MAX: usize = 32;
