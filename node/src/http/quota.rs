//! The route `/v1/quota`: the memory that all kept data may take, and how much of it is taken.

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use protocol::state::Room;

use super::HttpState;
use super::body::{self, Body};
use super::types::{NewQuota, Quota, Schema};
use crate::diagnostic::{Code, Diagnostic};

pub(super) async fn show(State(state): State<HttpState>, headers: HeaderMap) -> Result<Json<Quota>, Diagnostic> {
    let room = state.answer(state.client(&headers).quota()).await?;
    Ok(Json(Quota::from(room)))
}

pub(super) async fn set(
    State(state): State<HttpState>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Quota>, Diagnostic> {
    let NewQuota { quota_bytes } = body::from_json(&body::whole(body)?).map_err(|error| {
        Diagnostic::new(Code::Invalid, format!("invalid quota: {error}")).hint(r#"send {"quota_bytes": 4294967296}"#)
    })?;
    state.answer(state.client(&headers).set_quota(quota_bytes)).await?;
    show(State(state), headers).await
}

impl From<Room> for Quota {
    fn from(room: Room) -> Self {
        Self {
            schema: Schema,
            quota_bytes: room.quota.0,
            taken_bytes: room.taken,
            backlog_bytes: room.backlog,
            backlog_max_bytes: room.backlog_limit,
        }
    }
}
