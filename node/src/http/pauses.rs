//! The routes under `/v1/kinds`, with which operators pause and drain kinds of task.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, RawQuery, State};
use axum::http::HeaderMap;
use axum::response::IntoResponse as _;
use protocol::state::{KindPause, KindView};

use super::HttpState;
use super::problem::Answer;
use super::query::Query;
use super::types::{ChangedKind, Kind, KindState, Kinds, Schema};
use crate::diagnostic::{Code, Diagnostic};

pub(super) async fn list(State(state): State<HttpState>, headers: HeaderMap, RawQuery(query): RawQuery) -> Answer {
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
pub(super) async fn change(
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

impl From<KindView> for Kind {
    fn from(KindView { kind, pause, pending, assigned }: KindView) -> Self {
        Self { kind, state: pause.into(), pending, assigned, nodes: 0 }
    }
}

impl From<Option<KindPause>> for KindState {
    fn from(pause: Option<KindPause>) -> Self {
        match pause {
            None => Self::Open,
            Some(KindPause::Paused) => Self::Paused,
            Some(KindPause::Draining) => Self::Draining,
        }
    }
}

const LIST_MAX: u32 = 1000;
