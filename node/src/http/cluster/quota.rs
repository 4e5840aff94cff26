//! The routes under `/v1/quota`: the memory that all data, or the data of one prefix, may take, and how much of it is
//! taken.

use axum::http::HeaderMap;
use tenure_api::cluster::status;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::types::{NewQuota, PrefixQuota, Quota};
use tenure_sdk::client::ClientInternals as _;
use tenure_security::audit;
use tenure_state::{Capacity, Query, Resource};

use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(status::QUOTA, show);
    routes.add(status::SET_QUOTA, set);
    routes.add(status::SET_PREFIX_QUOTA, set_prefix);
    routes.add(status::CLEAR_PREFIX_QUOTA, clear_prefix);
}

async fn show(state: HttpState, headers: HeaderMap, (): (), (): ()) -> HandlerResult<Quota> {
    let client = state.client(&headers);
    let mut quota = Quota::from(state.answer(client.quota()).await?);
    let all = state.answer(client.read_as::<Vec<Capacity>>(Query::Capacities)).await?;
    if let Some(steps) = all.iter().find(|capacity| capacity.resource == Resource::Steps) {
        (quota.steps_bytes, quota.steps_max_bytes) = (steps.taken, steps.limit);
    }
    quota.prefixes = state.answer(client.prefix_quotas()).await?.into_iter().map(PrefixQuota::from).collect();
    Ok(quota)
}

async fn set(state: HttpState, headers: HeaderMap, (): (), body: UnparsedBody<NewQuota>) -> HandlerResult<Quota> {
    let bytes = size_in(body)?;
    state.answer(state.client(&headers).set_quota(bytes)).await?;
    audit::record(&audit::AuditEvent::QuotaSet { prefix: None, bytes: Some(bytes), by: admission::client_name() });
    show(state, headers, (), ()).await.map_err(|why| why.maybe_applied(true))
}

async fn set_prefix(
    state: HttpState,
    headers: HeaderMap,
    prefix: Name,
    body: UnparsedBody<NewQuota>,
) -> HandlerResult<Quota> {
    change_prefix(state, headers, prefix, Some(size_in(body)?)).await
}

async fn clear_prefix(state: HttpState, headers: HeaderMap, prefix: Name, (): ()) -> HandlerResult<Quota> {
    change_prefix(state, headers, prefix, None).await
}

async fn change_prefix(state: HttpState, headers: HeaderMap, prefix: Name, bytes: Option<u64>) -> HandlerResult<Quota> {
    state.answer(state.client(&headers).set_prefix_quota(prefix.clone(), bytes)).await?;
    audit::record(&audit::AuditEvent::QuotaSet { prefix: Some(prefix), bytes, by: admission::client_name() });
    show(state, headers, (), ()).await.map_err(|why| why.maybe_applied(true))
}

fn size_in(body: UnparsedBody<NewQuota>) -> HandlerResult<u64> {
    let NewQuota { quota_bytes } = body::parsed(body, |error| {
        Diagnostic::new(Code::Invalid, format!("invalid quota: {error}")).hint(r#"send {"quota_bytes": 4294967296}"#)
    })?;
    Ok(quota_bytes)
}
