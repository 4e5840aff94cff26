//! The routes under `/v1/tokens`, which need the role `admin`, and `/v1/access`, which every client may read.
//!
//! The response to a creation contains the token. So a server refuses to create tokens if other machines can reach it
//! without encryption, because they could read that response.

use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use tenure_api::access::tokens;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::types::{CreatedToken, NewToken, OwnAccess, RevokedToken, Schema, Token, Tokens};
use tenure_protocol::access::{Access, ClientRole};
use tenure_sdk::client::ClientInternals as _;

use super::admission;
use crate::http::HttpState;
use crate::http::server::body;
use crate::http::server::problem::naming;
use crate::http::server::routes::{CustomResponse, HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(tokens::LIST, list);
    routes.add(tokens::CREATE, create);
    routes.add(tokens::REVOKE, revoke);
    routes.add(tokens::OWN_ACCESS, own);
}

async fn create(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<NewToken>,
) -> HandlerResult<CustomResponse<CreatedToken>> {
    let NewToken { name, role, prefix, ttl_ms } = body::parsed(body, |error| {
        Diagnostic::new(Code::Invalid, format!("invalid token: {error}"))
            .hint(r#"send {"name": "grafana", "role": "observer"}"#)
    })?;
    let role: ClientRole = role.parse().map_err(|why: String| Diagnostic::new(Code::Invalid, why))?;
    state.may_answer_with_a("token")?;
    let (client, ttl) = (state.client(&headers), ttl_ms.map(Duration::from_millis));
    let creating = client.create_token_by(admission::client_name(), name.clone(), Access { role, prefix }, ttl);
    let token = state.answer(creating).await?;
    let created = CreatedToken { schema: Schema, name, token: token.as_str().to_owned() };
    Ok(CustomResponse::new(created).status(StatusCode::CREATED))
}

async fn list(state: HttpState, headers: HeaderMap, (): (), (): ()) -> HandlerResult<Tokens> {
    let tokens = state.answer(state.client(&headers).tokens()).await?;
    Ok(Tokens { schema: Schema, tokens: tokens.into_iter().map(Token::from).collect() })
}

/// Returns the permissions of the client that asks.
async fn own(_: HttpState, _: HeaderMap, (): (), (): ()) -> HandlerResult<OwnAccess> {
    let Access { role, prefix } = admission::own()?;
    Ok(OwnAccess { schema: Schema, token: admission::client_name(), role: role.to_string(), prefix })
}

async fn revoke(state: HttpState, headers: HeaderMap, name: Name, (): ()) -> HandlerResult<RevokedToken> {
    let client = state.client(&headers);
    let revoked = state.answer(client.revoke_token_by(admission::client_name(), name.clone())).await;
    revoked.map_err(|why| naming("token", &name, why))?;
    Ok(RevokedToken { schema: Schema, name })
}
