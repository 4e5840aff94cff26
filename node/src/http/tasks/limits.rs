//! The routes under `/v1/limits`.

use std::time::Duration;

use api::diagnostic::{Code, Diagnostic};
use api::types::{Limit, Limits, NewLimit, Schema, millis};
use axum::Json;
use axum::extract::{Path, RawQuery, State};
use axum::http::HeaderMap;
use axum::response::IntoResponse as _;
use protocol::state::{self, LimitView, Rate};

use crate::http::HttpState;
use crate::http::server::body;
use crate::http::server::body::Body;
use crate::http::server::problem::{Answer, naming};
use crate::http::server::query::Query;

pub(crate) async fn set(
    State(state): State<HttpState>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Answer {
    let invalid = |why: String| {
        Diagnostic::new(Code::Invalid, why)
            .hint(r#"send for example {"at_once": 5} or {"starts": 100, "per_ms": 60000}"#)
    };
    let new: NewLimit =
        body::from_json(&body::whole(body)?).map_err(|error| invalid(format!("invalid limit: {error}")))?;
    if new.per_ms.is_some() && new.starts.is_none() {
        return Err(invalid("`per_ms` needs `starts`".into()));
    }
    let per = Duration::from_millis(new.per_ms.unwrap_or(MINUTE_MS));
    let limit = state::Limit { at_once: new.at_once, rate: new.starts.map(|starts| Rate { starts, per }) };
    let client = state.client(&headers);
    state.answer(client.set_limit(&name, limit)).await?;
    let limit = state.answer(client.limit(&name)).await.map_err(|why| naming("limit", &name, why))?;
    Ok(Json(answer(limit)).into_response())
}

pub(crate) async fn list(State(state): State<HttpState>, headers: HeaderMap, RawQuery(query): RawQuery) -> Answer {
    let query = Query::parse(query.as_deref(), &["after", "limit"])?;
    let after = query.text("after").filter(|after| !after.is_empty()).map(str::to_owned);
    let count = query.number("limit")?.unwrap_or(100).clamp(1, LIST_MAX);
    let found = state.answer(state.client(&headers).limits(after, count)).await?;
    let next = found.last().map(|last| last.name.clone());
    let limits = found.into_iter().map(answer).collect();
    Ok(Json(Limits { schema: Schema, limits, next }).into_response())
}

pub(crate) async fn show(State(state): State<HttpState>, Path(name): Path<String>, headers: HeaderMap) -> Answer {
    let limit = state.answer(state.client(&headers).limit(&name)).await.map_err(|why| naming("limit", &name, why))?;
    Ok(Json(answer(limit)).into_response())
}

/// Removes a limit, and answers with what it was.
pub(crate) async fn remove(State(state): State<HttpState>, Path(name): Path<String>, headers: HeaderMap) -> Answer {
    let client = state.client(&headers);
    let limit = state.answer(client.limit(&name)).await.map_err(|why| naming("limit", &name, why))?;
    state.answer(client.remove_limit(&name)).await.map_err(|why| naming("limit", &name, why))?;
    Ok(Json(answer(limit)).into_response())
}

fn answer(view: LimitView) -> Limit {
    let LimitView { name, limit, taken, started, waiting, .. } = view;
    let rate = limit.and_then(|limit| limit.rate);
    Limit {
        schema: Schema,
        name,
        is_set: limit.is_some(),
        at_once: limit.and_then(|limit| limit.at_once),
        starts: rate.map(|rate| rate.starts),
        per_ms: rate.map(|rate| millis(rate.per)),
        running: taken,
        started,
        waiting,
    }
}

const LIST_MAX: u32 = 1000;
const MINUTE_MS: u64 = 60_000;
