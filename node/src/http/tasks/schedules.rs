//! The routes under `/v1/schedules`.

use std::time::Duration;

use api::diagnostic::{Code, Diagnostic};
use api::types::{Missed, NewSchedule, Overlap, Schedule, Schedules, Schema, StartedTask, millis};
use axum::Json;
use axum::extract::{Path, RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse as _;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use protocol::UnixTime;
use protocol::state::{self, ScheduleView, TaskPlan, Timing};
use sdk::tasks::schedules::next_ticks;

use super::task::plan;
use crate::http::HttpState;
use crate::http::server::body;
use crate::http::server::body::{Body, shapes};
use crate::http::server::problem::{Answer, naming};
use crate::http::server::query::Query;

pub(crate) async fn set(
    State(state): State<HttpState>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Answer {
    let body = body::counted(body, &shapes::SCHEDULE)?;
    let new: NewSchedule = body::from_json(&body::whole(body)?).map_err(|error| {
        Diagnostic::new(Code::Invalid, format!("invalid schedule: {error}"))
            .hint(r#"send for example {"cron": "0 2 * * *", "zone": "Europe/Berlin", "task": {"kind": "report"}}"#)
    })?;
    let (timing, overlap, missed) = (timing(&new)?, overlap(new.overlap)?, missed(new.missed)?);
    let TaskPlan { start, deadline, after, limits, .. } = plan(&new.task)?.unwrap_or_default();
    if start.is_some() || deadline.is_some() || !after.is_empty() || new.task.once_key.is_some() {
        let why = "the task of a schedule has no once key, start, deadline or `after` of its own";
        return Err(Diagnostic::new(Code::Invalid, why));
    }
    let task = state.spec(new.task).await?;
    let client = state.client(&headers);
    state.answer(client.set_schedule(&name, state::Schedule { timing, task, overlap, missed, limits })).await?;
    let schedule = state.answer(client.schedule(&name)).await?;
    Ok(Json(answer(&schedule, 1)).into_response())
}

pub(crate) async fn list(State(state): State<HttpState>, headers: HeaderMap, RawQuery(query): RawQuery) -> Answer {
    let query = Query::parse(query.as_deref(), &["after", "limit"])?;
    let after = query.text("after").filter(|after| !after.is_empty()).map(str::to_owned);
    let limit = query.number("limit")?.unwrap_or(100).clamp(1, LIST_MAX);
    let found = state.answer(state.client(&headers).schedules(after, limit)).await?;
    // A page may be shorter than the limit although there are more schedules.
    let next = found.last().map(|last| last.name.clone());
    let schedules = found.iter().map(|schedule| answer(schedule, 1)).collect();
    Ok(Json(Schedules { schema: Schema, schedules, next }).into_response())
}

pub(crate) async fn show(
    State(state): State<HttpState>,
    Path(name): Path<String>,
    headers: HeaderMap,
    RawQuery(query): RawQuery,
) -> Answer {
    let count = Query::parse(query.as_deref(), &["next"])?.number("next")?.unwrap_or(1).min(NEXT_MAX);
    let schedule =
        state.answer(state.client(&headers).schedule(&name)).await.map_err(|why| naming("schedule", &name, why))?;
    Ok(Json(answer(&schedule, count as usize)).into_response())
}

/// Removes a schedule, and answers with what it was.
pub(crate) async fn remove(State(state): State<HttpState>, Path(name): Path<String>, headers: HeaderMap) -> Answer {
    let client = state.client(&headers);
    let schedule = state.answer(client.schedule(&name)).await.map_err(|why| naming("schedule", &name, why))?;
    state.answer(client.remove_schedule(&name)).await.map_err(|why| naming("schedule", &name, why))?;
    Ok(Json(answer(&schedule, 0)).into_response())
}

/// Runs, pauses or resumes a schedule.
pub(crate) async fn change(
    State(state): State<HttpState>,
    Path((name, verb)): Path<(String, String)>,
    headers: HeaderMap,
) -> Answer {
    let client = state.client(&headers);
    let changed = match verb.as_str() {
        "run" => {
            let task = state.answer(client.run_schedule(&name)).await.map_err(|why| naming("schedule", &name, why))?;
            let started = StartedTask { schema: Schema, id: task.to_string() };
            return Ok((StatusCode::CREATED, Json(started)).into_response());
        }
        "pause" => state.answer(client.pause_schedule(&name)).await,
        "resume" => state.answer(client.resume_schedule(&name)).await,
        _ => {
            let why = format!("no such path: /v1/schedules/{}/{}", name.escape_debug(), verb.escape_debug());
            return Err(Diagnostic::new(Code::NotFound, why).hint("use run, pause or resume"));
        }
    };
    changed.map_err(|why| naming("schedule", &name, why))?;
    let schedule = state.answer(client.schedule(&name)).await.map_err(|why| naming("schedule", &name, why))?;
    Ok(Json(answer(&schedule, 1)).into_response())
}

fn timing(new: &NewSchedule) -> Result<Timing, Diagnostic> {
    match (&new.cron, new.every_ms) {
        (Some(cron), None) => {
            let zone = new.zone.clone().unwrap_or_else(|| "UTC".to_owned());
            Ok(Timing::Cron { expression: cron.clone(), zone })
        }
        (None, Some(every_ms)) if new.zone.is_none() => Ok(Timing::Every(Duration::from_millis(every_ms))),
        _ => Err(Diagnostic::new(Code::Invalid, "a schedule has either `cron`, perhaps with a `zone`, or `every_ms`")),
    }
}

fn overlap(word: Option<Overlap>) -> Result<state::Overlap, Diagnostic> {
    Ok(match word {
        None | Some(Overlap::Skip) => state::Overlap::Skip,
        Some(Overlap::Queue) => state::Overlap::Queue,
        Some(Overlap::Parallel) => state::Overlap::Parallel,
        Some(Overlap::Other(other)) => return Err(unknown("overlap", &other, Overlap::WORDS)),
    })
}

fn missed(word: Option<Missed>) -> Result<state::Missed, Diagnostic> {
    Ok(match word {
        None | Some(Missed::Once) => state::Missed::Once,
        Some(Missed::Skip) => state::Missed::Skip,
        Some(Missed::All) => state::Missed::All,
        Some(Missed::Other(other)) => return Err(unknown("missed", &other, Missed::WORDS)),
    })
}

fn unknown(field: &str, word: &str, known: &[&str]) -> Diagnostic {
    Diagnostic::new(Code::Invalid, format!("unknown value `{}` of `{field}`", word.escape_debug()))
        .hint(format!("use one of: {}", known.join(", ")))
}

/// Returns the answer for a schedule, with its next dates.
fn answer(view: &ScheduleView, count: usize) -> Schedule {
    let (cron, zone, every_ms) = match &view.schedule.timing {
        Timing::Cron { expression, zone } => (Some(expression.clone()), Some(zone.clone()), None),
        Timing::Every(span) => (None, None, Some(millis(*span))),
    };
    let time_zone = zone.as_deref().and_then(|zone| TimeZone::get(zone).ok()).unwrap_or(TimeZone::UTC);
    let date = |date: UnixTime| in_words(date, &time_zone);
    Schedule {
        schema: Schema,
        name: view.name.clone(),
        kind: view.schedule.task.kind.clone(),
        cron,
        zone,
        every_ms,
        overlap: match view.schedule.overlap {
            state::Overlap::Skip => Overlap::Skip,
            state::Overlap::Queue => Overlap::Queue,
            state::Overlap::Parallel => Overlap::Parallel,
        },
        missed: match view.schedule.missed {
            state::Missed::Once => Missed::Once,
            state::Missed::Skip => Missed::Skip,
            state::Missed::All => Missed::All,
        },
        is_paused: view.is_paused,
        next: next_ticks(view, count).into_iter().map(date).collect(),
        last: view.last_tick.map(date),
        last_task: view.last_task.map(|task| task.to_string()),
        skipped: view.skipped,
    }
}

fn in_words(date: UnixTime, zone: &TimeZone) -> String {
    let date = i64::try_from(date.0).ok().and_then(|date| Timestamp::from_millisecond(date).ok());
    date.unwrap_or(Timestamp::MAX).to_zoned(zone.clone()).strftime("%FT%T%:z").to_string()
}

const LIST_MAX: u32 = 1000;

/// The greatest number of dates in one answer.
const NEXT_MAX: u32 = 100;
