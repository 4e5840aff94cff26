//! The routes under `/v1/kinds`, with which operators pause and drain task types.

use std::collections::BTreeMap;

use axum::http::HeaderMap;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::Name;
use tenure_api::pages::PageQuery;
use tenure_api::tasks::kinds;
use tenure_api::types::{ChangedKind, Kind, KindState, Kinds, Schema};

use crate::http::HttpState;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(kinds::LIST, list);
    routes.add(kinds::PAUSE, pause);
    routes.add(kinds::DRAIN, drain);
    routes.add(kinds::RESUME, resume);
    routes.refuse_verbs("/v1/kinds/{kind}/{verb}", |kind, verb| {
        let why = format!("no such path: /v1/kinds/{}/{}", kind.escape_debug(), verb.escape_debug());
        Diagnostic::new(Code::NotFound, why).hint("end the path with `pause`, `drain` or `resume`")
    });
}

/// Lists the task types that the replicated state has a record of, merged with the types that nodes offer to run.
async fn list(state: HttpState, headers: HeaderMap, (): (), query: PageQuery) -> HandlerResult<Kinds> {
    let after = query.after.filter(|after| !after.is_empty());
    let limit = query.limit.unwrap_or(100).clamp(1, LIST_MAX);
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
    Ok(Kinds { schema: Schema, kinds, next })
}

async fn pause(state: HttpState, headers: HeaderMap, kind: Name, (): ()) -> HandlerResult<ChangedKind> {
    state.answer(state.client(&headers).pause_kind(&kind)).await?;
    Ok(ChangedKind { schema: Schema, kind, state: KindState::Paused })
}

async fn drain(state: HttpState, headers: HeaderMap, kind: Name, (): ()) -> HandlerResult<ChangedKind> {
    state.answer(state.client(&headers).drain_kind(&kind)).await?;
    Ok(ChangedKind { schema: Schema, kind, state: KindState::Draining })
}

async fn resume(state: HttpState, headers: HeaderMap, kind: Name, (): ()) -> HandlerResult<ChangedKind> {
    state.answer(state.client(&headers).resume_kind(&kind)).await?;
    Ok(ChangedKind { schema: Schema, kind, state: KindState::Open })
}

const LIST_MAX: u32 = 1000;
