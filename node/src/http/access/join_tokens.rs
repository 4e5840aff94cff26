//! The route `/v1/join-tokens`: creates tokens with which workers join without the secret of the cluster.
//!
//! The response contains the token, which is a secret. So a node refuses the request if other machines can reach its
//! HTTP server without encryption.

use std::time::Duration;

use axum::http::HeaderMap;
use tenure_api::access::join_tokens;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::UnparsedBody;
use tenure_api::types::{JoinToken, Schema, WantedJoinToken};
use tenure_protocol::effects::Part;
use tenure_sdk::client::ClientInternals as _;
use tenure_sdk::error::Error;
use tenure_security::audit;
use tenure_state::{NewJoinToken, Operation, TokenHash};

use super::admission;
use crate::cluster::node_access::Presence;
use crate::http::HttpState;
use crate::http::server::body;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(join_tokens::CREATE, create);
}

async fn create(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<WantedJoinToken>,
) -> HandlerResult<JoinToken> {
    let WantedJoinToken { role, ttl_ms } = body::parsed(body, |error| {
        Diagnostic::new(Code::Invalid, format!("invalid request: {error}"))
            .hint(r#"send {"role": "worker", "ttl_ms": 600000}"#)
    })?;
    if role != WORKER {
        return Err(Diagnostic::new(Code::Invalid, format!("there is no role `{}`", role.escape_debug()))
            .hint("use the role `worker`"));
    }
    let ttl = Duration::from_millis(ttl_ms);

    // Check the permission of the current request first, so that a client that may not have a token cannot make this
    // node issue one. The operation is not executed here, so its hash is a placeholder.
    admission::allow_write(&Operation::CreateJoinToken(NewJoinToken { hash: TokenHash([0; 32]), ttl }))?;
    // Refuse if other machines could read the response.
    state.may_answer_with_a("join token")?;

    // The token lists the addresses of the live members that store the log, so that the worker can join at one of them.
    // `Part::Outside` is a member without the log, and a *foreigner* belongs to another cluster of the same name.
    let foreigners = state.node.foreigners();
    let members = state.node.members().into_iter().filter(|member| {
        member.part != Part::Outside && member.presence == Presence::Alive && !foreigners.contains_key(&member.node)
    });
    let addresses = members.map(|member| member.link.to_string()).take(ADDRESSES_MAX).collect();
    let token = state.node.join_token(addresses).ok_or_else(|| {
        Diagnostic::new(Code::Conflict, "this node cannot issue certificates for workers")
            .hint("use a node that has the secret and no certificate from `tenure node --tls-cert`")
    })?;

    // The cluster stores only the hash of the token's secret. The response to this write is empty.
    let client = state.client(&headers);
    let hash = TokenHash(tenure_security::token_hash(&token.secret()));
    let wanted = NewJoinToken { hash, ttl };
    <()>::try_from(state.answer(client.write(Operation::CreateJoinToken(wanted))).await?).map_err(Error::from)?;
    let by = admission::client_name();
    audit::record(&audit::AuditEvent::TokenCreated { role: role.clone(), valid_for_s: ttl_ms / 1000, by });
    let cluster = state.node.identity().cluster.clone();
    Ok(JoinToken { schema: Schema, token: token.to_text().to_string(), cluster, role, ttl_ms })
}

/// The role of a node that has joined with a token.
const WORKER: &str = "worker";

/// Maximum number of members that a token names. One that responds is enough.
const ADDRESSES_MAX: usize = 7;
