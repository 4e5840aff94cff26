//! The routes under `/v1/dead-letters`. A *dead letter* is a message for a durable actor that was set aside because it
//! kept failing. An operator can list dead letters, and retry or remove them.

use axum::http::HeaderMap;
use tenure_api::actors::dead_letters;
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::pages::PageQuery;
use tenure_api::types::{ChangedDeadLetters, DeadLetters, Schema, WantedDeadLetters};
use tenure_protocol::MessageId;

use crate::http::HttpState;
use crate::http::server::body::{counted, shapes};
use crate::http::server::input::{WantedPage, number, parsed};
use crate::http::server::routes::{HandlerResult, Routes};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(dead_letters::LIST, list);
    routes.add(dead_letters::RETRY, retry);
    routes.add(dead_letters::REMOVE, remove);
}

async fn list(state: HttpState, headers: HeaderMap, kind: Name, query: PageQuery) -> HandlerResult<DeadLetters> {
    let page = WantedPage::from(query);
    let after = if page.after.is_empty() { MessageId(0) } else { id(&page.after)? };
    let found = state.answer(state.client(&headers).actors(&kind).dead_letters(after, page.limit)).await?;
    // Large messages shorten a page, so only an empty one is the last.
    let next = found.last().map(|last| last.id.to_string());
    Ok(DeadLetters { schema: Schema, kind, dead_letters: found.into_iter().map(Into::into).collect(), next })
}

async fn retry(
    state: HttpState,
    headers: HeaderMap,
    kind: Name,
    body: UnparsedBody<WantedDeadLetters>,
) -> HandlerResult<ChangedDeadLetters> {
    let count = state.answer(state.client(&headers).actors(kind).retry_dead(ids(body)?)).await?;
    Ok(ChangedDeadLetters { schema: Schema, count })
}

async fn remove(
    state: HttpState,
    headers: HeaderMap,
    kind: Name,
    body: UnparsedBody<WantedDeadLetters>,
) -> HandlerResult<ChangedDeadLetters> {
    let count = state.answer(state.client(&headers).actors(kind).remove_dead(ids(body)?)).await?;
    Ok(ChangedDeadLetters { schema: Schema, count })
}

/// Parses the ids of the messages in the body of a request.
fn ids(body: UnparsedBody<WantedDeadLetters>) -> HandlerResult<Vec<MessageId>> {
    let wanted = parsed(counted(body, &shapes::DEAD_LETTERS)?, r#"{"ids": ["m42"]}"#)?;
    wanted.ids.iter().map(|text| id(text)).collect()
}

fn id(text: &str) -> HandlerResult<MessageId> {
    number(text, 'm').map(MessageId)
}
