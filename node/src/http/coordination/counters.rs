//! `GET /v1/counters`: the list of counters.

use axum::http::HeaderMap;
use tenure_api::coordination::counters::{self, CountersQuery};
use tenure_api::types::{Counter, Counters, Schema};
use tenure_sdk::client::ClientInternals as _;
use tenure_sdk::error::Error;
use tenure_state::{Counted, Query};

use crate::http::HttpState;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(counters::LIST, list);
}

async fn list(state: HttpState, headers: HeaderMap, (): (), query: CountersQuery) -> HandlerResult<Counters> {
    let client = state.client(&headers);
    let limit = query.limit.unwrap_or(LIST_MAX).clamp(1, LIST_MAX);
    let query =
        Query::Counters { prefix: query.prefix.unwrap_or_default(), after: query.after.unwrap_or_default(), limit };
    let found: Vec<(String, Counted)> = state.answer(client.read(query)).await?.try_into().map_err(Error::from)?;
    let next = found.get(limit as usize - 1).map(|(name, _)| name.clone());
    let row = |(counter, Counted { value, revision })| Counter { schema: Schema, counter, value, revision: revision.0 };
    Ok(Counters { schema: Schema, counters: found.into_iter().map(row).collect(), next })
}

/// Maximum number of counters in one response.
const LIST_MAX: u32 = 1_000;
