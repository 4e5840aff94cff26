//! The routes under `/v1/kinds`, with which operators pause and drain kinds of task.

use std::collections::BTreeMap;

use api::diagnostic::{Code, Diagnostic};
use api::types::{ChangedKind, Kind, KindState, Kinds, Schema};
use axum::Json;
use axum::extract::{Path, RawQuery, State};
use axum::http::HeaderMap;
use axum::response::IntoResponse as _;

use crate::http::HttpState;
use crate::http::server::problem::Answer;
use crate::http::server::query::Query;

pub(crate) async fn list(State(state): State<HttpState>, headers: HeaderMap, RawQuery(query): RawQuery) -> Answer {
    let query = Query::parse(query.as_deref(), &["after", "limit"])?;
    let after = query.text("after").filter(|after| !after.is_empty()).map(str::to_owned);
    let limit = query.number("limit")?.unwrap_or(100).clamp(1, LIST_MAX);
    let client = state.client(&headers);
    let known = state.answer(client.kinds(after.clone(), limit)).await?;
    let mut kinds: BTreeMap<String, Kind> =
        known.into_iter().map(|view| (view.kind.clone(), Kind::from(view))).collect();
    let nodes = state.answer(client.nodes()).await?;
    let offered = nodes.into_iter().flat_map(|node| node.offer.kinds);
    for name in offered.filter(|name| after.as_ref().is_none_or(|after| name > after)) {
        let idle = || Kind { kind: name.clone(), state: KindState::Open, ..Kind::default() };
        kinds.entry(name.clone()).or_insert_with(idle).nodes += 1;
    }
    let kinds: Vec<Kind> = kinds.into_values().take(limit as usize).collect();
    let next = kinds.last().filter(|_| kinds.len() == limit as usize).map(|last| last.kind.clone());
    Ok(Json(Kinds { schema: Schema, kinds, next }).into_response())
}

/// Pauses, drains or resumes a kind of task.
pub(crate) async fn change(
    State(state): State<HttpState>,
    Path((kind, verb)): Path<(String, String)>,
    headers: HeaderMap,
) -> Answer {
    let client = state.client(&headers);
    let (changed, new) = match verb.as_str() {
        "pause" => (state.answer(client.pause_kind(&kind)).await, KindState::Paused),
        "drain" => (state.answer(client.drain_kind(&kind)).await, KindState::Draining),
        "resume" => (state.answer(client.resume_kind(&kind)).await, KindState::Open),
        _ => {
            let why = format!("no such path: /v1/kinds/{}/{}", kind.escape_debug(), verb.escape_debug());
            return Err(Diagnostic::new(Code::NotFound, why).hint("use pause, drain or resume"));
        }
    };
    changed?;
    Ok(Json(ChangedKind { schema: Schema, kind, state: new }).into_response())
}

const LIST_MAX: u32 = 1000;
