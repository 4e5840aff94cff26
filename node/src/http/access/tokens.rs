//! The routes under `/v1/tokens`, which need the role `admin`, and `/v1/access`, which every client may read.
//!
//! The answer to a creation contains the token. So a server that other machines reach without encryption creates none.

use std::time::Duration;

use api::diagnostic::{Code, Diagnostic};
use api::types::{CreatedToken, NewToken, OwnAccess, RevokedToken, Schema, Token, Tokens};
use axum::Json;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse as _;
use protocol::access::{Access, ClientRole};
use sdk::client::ClientInternals as _;

use super::admission;
use crate::http::HttpState;
use crate::http::server::body;
use crate::http::server::body::Body;
use crate::http::server::problem::{Answer, naming};

pub(crate) async fn create(State(state): State<HttpState>, headers: HeaderMap, body: Body) -> Answer {
    let NewToken { name, role, prefix, ttl_ms } = body::from_json(&body::whole(body)?).map_err(|error| {
        Diagnostic::new(Code::Invalid, format!("invalid token: {error}"))
            .hint(r#"send {"name": "grafana", "role": "observer"}"#)
    })?;
    let role: ClientRole = role.parse().map_err(|why: String| Diagnostic::new(Code::Invalid, why))?;
    state.may_answer_with_a("token")?;
    let (client, ttl) = (state.client(&headers), ttl_ms.map(Duration::from_millis));
    let creating = client.create_token_by(admission::client_name(), name.clone(), Access { role, prefix }, ttl);
    let token = state.answer(creating).await?;
    let created = CreatedToken { schema: Schema, name, token: token.as_str().to_owned() };
    Ok((StatusCode::CREATED, Json(created)).into_response())
}

pub(crate) async fn list(State(state): State<HttpState>, headers: HeaderMap) -> Result<Json<Tokens>, Diagnostic> {
    let tokens = state.answer(state.client(&headers).tokens()).await?;
    Ok(Json(Tokens { schema: Schema, tokens: tokens.into_iter().map(Token::from).collect() }))
}

/// Returns the permissions of the client that asks.
pub(crate) async fn own() -> Result<Json<OwnAccess>, Diagnostic> {
    let Access { role, prefix } = admission::own()?;
    Ok(Json(OwnAccess { schema: Schema, token: admission::client_name(), role: role.to_string(), prefix }))
}

pub(crate) async fn revoke(
    State(state): State<HttpState>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Json<RevokedToken>, Diagnostic> {
    let client = state.client(&headers);
    let revoked = state.answer(client.revoke_token_by(admission::client_name(), name.clone())).await;
    revoked.map_err(|why| naming("token", &name, why))?;
    Ok(Json(RevokedToken { schema: Schema, name }))
}
