//! The route `/v1/quota`: the memory that all kept data may take, and how much of it is taken.

use api::cluster::status;
use api::diagnostic::{Code, Diagnostic};
use api::endpoint::Body;
use api::types::{NewQuota, Quota};
use axum::http::HeaderMap;
use protocol::state::{Capacity, Query, Resource};
use sdk::client::ClientInternals as _;

use crate::http::HttpState;
use crate::http::server::body;
use crate::http::server::routes::{Answer, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(status::QUOTA, show);
    routes.add(status::SET_QUOTA, set);
}

async fn show(state: HttpState, headers: HeaderMap, (): (), (): ()) -> Answer<Quota> {
    let client = state.client(&headers);
    let mut quota = Quota::from(state.answer(client.quota()).await?);
    let all = state.answer(client.read_if_known::<Vec<Capacity>>(Query::Capacities)).await?;
    if let Some(steps) = all.iter().flatten().find(|capacity| capacity.resource == Resource::Steps) {
        (quota.steps_bytes, quota.steps_max_bytes) = (steps.taken, steps.limit);
    }
    Ok(quota)
}

async fn set(state: HttpState, headers: HeaderMap, (): (), body: Body<NewQuota>) -> Answer<Quota> {
    let NewQuota { quota_bytes } = body::parsed(body, |error| {
        Diagnostic::new(Code::Invalid, format!("invalid quota: {error}")).hint(r#"send {"quota_bytes": 4294967296}"#)
    })?;
    state.answer(state.client(&headers).set_quota(quota_bytes)).await?;
    show(state, headers, (), ()).await
}
