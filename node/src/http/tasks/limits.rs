//! The routes under `/v1/limits`.

use std::time::Duration;

use axum::http::HeaderMap;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::pages::PageQuery;
use tenure_api::tasks::limits;
use tenure_api::types::{Limit, Limits, NewLimit, Schema, millis};
use tenure_state::{LimitView, Rate};

use crate::http::HttpState;
use crate::http::server::body;
use crate::http::server::problem::naming;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(limits::LIST, list);
    routes.add(limits::GET, show);
    routes.add(limits::SET, set);
    routes.add(limits::REMOVE, remove);
}

async fn set(state: HttpState, headers: HeaderMap, name: Name, body: UnparsedBody<NewLimit>) -> HandlerResult<Limit> {
    let invalid = |why: String| {
        Diagnostic::new(Code::Invalid, why)
            .hint(r#"send for example {"at_once": 5} or {"starts": 100, "per_ms": 60000}"#)
    };
    let new: NewLimit = body::parsed(body, |error| invalid(format!("invalid limit: {error}")))?;
    if new.per_ms.is_some() && new.starts.is_none() {
        return Err(invalid("`per_ms` needs `starts`".into()));
    }
    let per = Duration::from_millis(new.per_ms.unwrap_or(MINUTE_MS));
    let limit = tenure_state::Limit { at_once: new.at_once, rate: new.starts.map(|starts| Rate { starts, per }) };
    let client = state.client(&headers);
    state.answer(client.set_limit(&name, limit)).await?;
    let limit = state.answer(client.limit(&name)).await.map_err(|why| naming("limit", &name, why))?;
    Ok(to_response(limit))
}

async fn list(state: HttpState, headers: HeaderMap, (): (), query: PageQuery) -> HandlerResult<Limits> {
    let after = query.after.filter(|after| !after.is_empty());
    let count = query.limit.unwrap_or(100).clamp(1, LIST_MAX);
    let found = state.answer(state.client(&headers).limits(after, count)).await?;
    let next = found.last().map(|last| last.name.clone());
    let limits = found.into_iter().map(to_response).collect();
    Ok(Limits { schema: Schema, limits, next })
}

async fn show(state: HttpState, headers: HeaderMap, name: Name, (): ()) -> HandlerResult<Limit> {
    let limit = state.answer(state.client(&headers).limit(&name)).await.map_err(|why| naming("limit", &name, why))?;
    Ok(to_response(limit))
}

/// Removes a limit, and responds with its last state.
async fn remove(state: HttpState, headers: HeaderMap, name: Name, (): ()) -> HandlerResult<Limit> {
    let client = state.client(&headers);
    let limit = state.answer(client.limit(&name)).await.map_err(|why| naming("limit", &name, why))?;
    state.answer(client.remove_limit(&name)).await.map_err(|why| naming("limit", &name, why))?;
    Ok(to_response(limit))
}

/// Converts the state of a limit into the body of a response.
fn to_response(view: LimitView) -> Limit {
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
