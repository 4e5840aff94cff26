//! The routes that send messages to durable actors.
//!
//! An actor type with neither hosts nor stored data is nearly always misspelt, so a message for it is refused
//! immediately. A message waits for a host only if its type has stored data, or while the master is so new that the
//! hosts may still be joining.
//!
//! `call` responds with the actor's reply, and `send` as soon as the message is in the mailbox. Both build a `Call` in
//! `prepare`, which sends the message when it is awaited. `state.answer` awaits a request to the cluster, and converts
//! its error for HTTP.
//!
//! # Invariants
//!
//! * A failed turn is reported in an ordinary response, like a failed task. An error means that the client has not
//!   learnt how the turn ended.

use std::time::{Duration, Instant};

use axum::http::{HeaderMap, StatusCode};
use tenure_api::actors::messages;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::types::{ActorReply, NewMessage, Schema, SentMessage};
use tenure_sdk::actors::{ActorKind, Call};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_state::{
    ActorAction, ActorId, ActorKindView, ActorOperation, ActorQuery, Operation, Query, SetId, SetRange,
};

use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body::idempotency_key;
use crate::http::server::input::parsed;
use crate::http::server::routes::{CustomResponse, HandlerResult, Routes};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(messages::CALL, call);
    routes.add(messages::SEND, send);
}

async fn call(
    state: HttpState,
    headers: HeaderMap,
    path: (Name, Name),
    body: UnparsedBody<NewMessage>,
) -> HandlerResult<ActorReply> {
    // With this header, a turn that fails frees the idempotency key, so that a repeated call runs again.
    let frees_key = headers.get(messages::FREE_KEY).is_some_and(|value| value == "1");
    let call = prepare(&state, &headers, path, body, ActorKind::call).await?.frees_key(frees_key);
    // Move a failure of the actor into the inner result, so that `state.answer` does not treat it as an error.
    let turn = async {
        match call.await {
            Err(Error::Actor(failure)) => Ok(Err(failure)),
            replied => replied.map(Ok),
        }
    };
    state.answer(turn).await.map(ActorReply::from)
}

async fn send(
    state: HttpState,
    headers: HeaderMap,
    path: (Name, Name),
    body: UnparsedBody<NewMessage>,
) -> HandlerResult<CustomResponse<SentMessage>> {
    let id = state.answer(prepare(&state, &headers, path, body, ActorKind::send).await?).await?;
    Ok(CustomResponse::new(SentMessage { schema: Schema, id: id.to_string() }).status(StatusCode::ACCEPTED))
}

/// Checks a request, and returns its message as a call with the request's remaining time limit.
///
/// `begin` is `ActorKind::call`, which waits for the actor's reply, or `ActorKind::send`, which does not.
async fn prepare<R>(
    state: &HttpState,
    headers: &HeaderMap,
    (kind, key): (Name, Name),
    body: UnparsedBody<NewMessage>,
    begin: fn(&ActorKind, &str, String) -> Call<R>,
) -> HandlerResult<Call<R>> {
    let NewMessage { message, once, keep_ms } = parsed(body, r#"{"message": {"deposit": 5}}"#)?;
    let once = idempotency_key(headers).or(once);
    if keep_ms.is_some() && once.is_none() {
        return Err(Diagnostic::new(Code::Usage, "`keep_ms` can only be used with an idempotency key")
            .hint("send `once`, or the header `Idempotency-Key`"));
    }
    let (client, actor, began) = (state.client(headers), ActorId::durable(kind, key), Instant::now());
    allow_sending(actor.clone())?;
    state.answer(require_kind(state, &client, &actor.kind)).await?;
    let call = begin(&client.actors(&actor.kind.name), &actor.key, message.to_string());
    // Each `fold` applies its option to the call if the request has it.
    let call = once.into_iter().fold(call, Call::once);
    let call = keep_ms.map(Duration::from_millis).into_iter().fold(call, Call::keep);
    Ok(call.timeout(client.call_timeout().saturating_sub(began.elapsed())))
}

/// Returns an error if the request may not send messages to this actor. It checks the permissions for a send without
/// messages, which is never executed.
fn allow_sending(ActorId { kind, key }: ActorId) -> Result<(), Error> {
    let action = ActorAction::Send { key, messages: Vec::new(), received: Vec::new() };
    admission::allow_write(&Operation::Actors(ActorOperation { kind, action }))
}

/// Returns an error unless the kind has hosts or stored data.
async fn require_kind(state: &HttpState, client: &Client, kind: &SetId) -> Result<(), Error> {
    let began = Instant::now();
    kind.check()?;
    // The state of this node nearly always has the kind, and costs no request to the master.
    if is_known(&client.clone().stale(), kind).await? {
        return Ok(());
    }
    while !is_known(client, kind).await? {
        // Give up if the master has been in office long enough for all hosts to have joined. Also give up after three
        // quarters of the time limit, because the rest is needed for the message.
        if state.masters.steady_for() >= HOSTS_JOIN || began.elapsed() >= client.call_timeout() * 3 / 4 {
            return Err(Error::NoHost(kind.name.to_string()));
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}

/// Returns true if the cluster lists this actor type.
async fn is_known(client: &Client, kind: &SetId) -> Result<bool, Error> {
    // List at most one type with this name as its prefix. An exact match sorts first.
    let range = SetRange { prefix: kind.name.to_string(), ..SetRange::new(kind.purpose, "", 1) };
    let found: Vec<ActorKindView> = client.read(Query::Actors(ActorQuery::Kinds(range))).await?.try_into()?;
    Ok(found.first().is_some_and(|first| first.name == kind.name))
}

/// The time after the election of a master within which running nodes have offered their kinds.
const HOSTS_JOIN: Duration = Duration::from_secs(5);

/// Interval between two checks for an actor type during that time.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);
