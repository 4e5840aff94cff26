//! The routes under `/v1/kv`, and `/v1/txn`.
//!
//! A value is sent as the body, unchanged. Its revision is in the headers `X-Revision` and `ETag` (RFC 9110). The
//! conditional headers work as follows:
//!
//! * A write with `If-Match: REVISION` succeeds only if the key is still at this revision.
//! * A write with `If-None-Match: *` succeeds only if the key does not exist.
//! * A read with `If-None-Match: REVISION` returns 304 if the key has not changed.

mod history;
mod txn;
mod watch;

use std::fmt::NumBuffer;
use std::future::ready;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::IntoResponse;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, Upload};
use tenure_api::keys::kv::{self, KeyQuery, KeysQuery, PutQuery};
use tenure_api::types::{Key, Keys, Schema, WrittenKey, encoded};
use tenure_protocol::Revision;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_state::{Answer as StateAnswer, Delete, Expect, IdempotentWrite, Operation, Put, Query, Value};

use self::watch::WatchParameters;
use super::idempotency::{self, IdempotencyKey};
use crate::http::HttpState;
use crate::http::coordination::sessions;
use crate::http::server::editions::entity_tag_content;
use crate::http::server::routes::{CustomResponse, HandlerResult, Routes, json, typed};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(kv::LIST, list);
    routes.add(kv::GET, read);
    routes.add(kv::PUT, write);
    routes.add(kv::DELETE, remove);
    routes.add(kv::TRANSACT, txn::run);
}

/// Lists a page of the keys with a prefix, or watches them.
async fn list(state: HttpState, headers: HeaderMap, (): (), query: KeysQuery) -> HandlerResult<CustomResponse<Keys>> {
    let prefix = query.prefix.as_deref().unwrap_or_default();
    if query.watch {
        let watch = WatchParameters {
            from: query.from,
            cluster_id: query.cluster_id,
            has_snapshot: query.snapshot,
            wait: query.wait,
        };
        return watch.respond(&state, prefix, &headers).await.map(CustomResponse::other);
    }
    let mut listing = state.client(&headers).kv().list(prefix).after(query.after.as_deref().unwrap_or_default());
    if let Some(limit) = query.limit {
        listing = listing.limit(limit.max(1));
    }
    listing = if query.keys_only { listing.keys_only() } else { listing };
    let page = state.answer(listing).await?;
    let keys: Vec<Key> = page.entries.iter().map(|(key, value)| document(key, value, !query.keys_only)).collect();
    let next = keys.last().filter(|_| page.more).map(|last| last.key.clone());
    let answer = Keys { schema: Schema, keys, next, more: page.more, revision: page.revision.0 };
    Ok(CustomResponse::new(answer).headers(revision_headers(page.revision)))
}

async fn read(state: HttpState, headers: HeaderMap, key: Name, query: KeyQuery) -> HandlerResult {
    if query.watch {
        let watch = WatchParameters {
            from: query.from,
            cluster_id: query.cluster_id,
            has_snapshot: query.snapshot,
            wait: query.wait,
        };
        // Each plain read would carry the memory of a watch, if that were not boxed.
        return Box::pin(watch.respond(&state, &key, &headers)).await;
    }
    let value = state.answer(state.client(&headers).kv().get(&key)).await?.ok_or_else(|| missing(&key))?;
    if query.history {
        let client = state.client(&headers);
        return Ok(json(&state.answer(Box::pin(history::read(&client, &key, &value))).await?));
    }
    let wants_json =
        headers.get(header::ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"application/json"));
    let (modified, created) = (value.modified, value.created);
    if !matches_entity_tag(&headers, header::IF_MATCH, modified).unwrap_or(true) {
        return Err(Error::Conflict { current: modified }.into());
    }
    let mut response = if matches_entity_tag(&headers, header::IF_NONE_MATCH, modified) == Some(true) {
        StatusCode::NOT_MODIFIED.into_response()
    } else if wants_json {
        json(&Key { schema: Some(Schema), ..document(&key, &value, true) })
    } else {
        let mut raw = typed(const { HeaderValue::from_static("application/octet-stream") }, value.value);
        // A stored HTML page must not run in a user's browser.
        raw.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
        raw
    };
    let headers = response.headers_mut();
    for (name, value) in revision_headers(modified) {
        headers.insert(name, value);
    }
    headers.insert(CREATED_REVISION, revision_value(created));
    // A cache may store the value, but must check the revision every time.
    headers.insert(header::CACHE_CONTROL, const { HeaderValue::from_static("no-cache") });
    headers.insert(header::VARY, const { HeaderValue::from_static("accept") });
    Ok(response)
}

async fn write(
    state: HttpState,
    headers: HeaderMap,
    key: Name,
    Upload { query, bytes }: Upload<PutQuery>,
) -> HandlerResult<CustomResponse<WrittenKey>> {
    let expect = precondition(&headers)?;
    let (owner, ttl) = (query.session.as_deref().map(sessions::parse).transpose()?, query.ttl);
    if query.seq && expect != Expect::Any {
        return Err(Diagnostic::new(Code::Usage, "`?seq` always creates a new key, so it has no precondition")
            .hint("send it without `If-Match` and `If-None-Match`"));
    }
    // With `sequence`, the cluster creates a new key whose name depends on the revision of the write.
    let put = Put { expect, owner, ttl, sequence: query.seq, ..Put::new(&key, checked_value(bytes?)?) };
    let client = state.client(&headers);
    let idempotency_key = IdempotencyKey::from_request(&headers)?;
    if idempotency_key.is_none() && expect == Expect::Any && !query.seq {
        let (revision, is_new) = state.put_unconditionally(&client, &put).await?;
        return Ok(written_response(&key, revision, is_new));
    }
    let result = idempotency::execute(&client, idempotency_key, IdempotentWrite::Put(put)).await?;
    Ok(match state.answer(ready(result)).await.map_err(|error| with_key_name(&key, error))? {
        StateAnswer::Sequenced { key, revision } => written_response(&key, revision, true),
        StateAnswer::Created(revision) => written_response(&key, revision, true),
        response => written_response(&key, revision_of(response)?, expect == Expect::Absent),
    })
}

async fn remove(state: HttpState, headers: HeaderMap, key: Name, (): ()) -> HandlerResult<CustomResponse<WrittenKey>> {
    let delete = IdempotentWrite::Delete(Delete { key: key.clone(), expect: precondition(&headers)? });
    let client = state.client(&headers);
    let result = idempotency::execute(&client, IdempotencyKey::from_request(&headers)?, delete).await?;
    let response = state.answer(ready(result)).await.map_err(|error| with_key_name(&key, error))?;
    Ok(written_response(&key, revision_of(response)?, false))
}

fn revision_of(response: StateAnswer) -> Result<Revision, Error> {
    Ok(response.try_into()?)
}

impl HttpState {
    /// Writes a key without a precondition. Also returns true if the key is new.
    ///
    /// The cluster's response to a write does not say if the key existed. So each try has the precondition "absent" or
    /// "present": first the one that this node's state suggests, and after a conflict the opposite. If the key changes
    /// all the time, it is finally written without a precondition, and counts as an existing key.
    async fn put_unconditionally(&self, client: &Client, put: &Put) -> Result<(Revision, bool), Diagnostic> {
        let write = |expect| client.write(Operation::Put(Put { expect, ..put.clone() }));
        if let Some(mut is_new) = self.seems_absent(&put.key).await {
            for _ in 0..CONDITIONAL_TRIES {
                match write(if is_new { Expect::Absent } else { Expect::Present }).await {
                    Err(Error::Conflict { .. }) => is_new = !is_new,
                    other => return Ok((revision_of(self.answer(ready(other)).await?)?, is_new)),
                }
            }
        }
        Ok((revision_of(self.answer(write(Expect::Any)).await?)?, false))
    }

    /// Returns true if a stale read does not find the key. `None` if it gets no response.
    async fn seems_absent(&self, key: &str) -> Option<bool> {
        let query = Query::Get(key.to_owned());
        let local_read = self.inspect(move |own| matches!(own.query(&query), StateAnswer::Value { found: None, .. }));
        if let Some(is_absent) = local_read.await {
            return Some(is_absent);
        }
        // The node's own state gave no answer, so ask through its client. If the key exists, it is the first key that
        // has itself as a prefix.
        let listing =
            self.node.client().timeout(EXISTENCE_TIMEOUT).kv().list(key).limit(1).keys_only().stale().into_future();
        Some(listing.await.ok()?.entries.first().is_none_or(|(first, _)| first != key))
    }
}

fn checked_value(value: Bytes) -> Result<Bytes, Diagnostic> {
    let limit = tenure_protocol::wire::MAX_VALUE;
    if value.len() > limit {
        return Err(Error::TooLarge { len: value.len() as u64, limit: limit as u64 }.into());
    }
    Ok(value)
}

/// Returns a key as it appears in lists and events. The value is left out unless `has_value` is true.
pub(super) fn document(key: &str, value: &Value, has_value: bool) -> Key {
    let (text, encoding) = if has_value { encoded(&value.value) } else { (None, None) };
    Key {
        schema: None,
        key: key.to_owned(),
        revision: value.modified.0,
        created: value.created.0,
        value: text,
        value_encoding: encoding,
        session: value.owner.map(|owner| owner.to_string()),
        expires_ms: value.expires.map(|expires| expires.0),
    }
}

fn number(text: &str) -> Result<u64, Diagnostic> {
    text.parse().map_err(|_| Diagnostic::new(Code::Usage, format!("`{}` is not a number", text.escape_debug())))
}

/// Returns the response to a write or a deletion. Its status is 201 if the key `is_new`, and otherwise 200.
fn written_response(key: &str, revision: Revision, is_new: bool) -> CustomResponse<WrittenKey> {
    let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    let answer = WrittenKey { schema: Schema, key: key.to_owned(), revision: revision.0 };
    CustomResponse::new(answer).status(status).headers(revision_headers(revision))
}

fn revision_headers(revision: Revision) -> [(HeaderName, HeaderValue); 2] {
    let tag = ["\"", revision.0.format_into(&mut NumBuffer::new()), "\""].concat();
    [
        (REVISION, revision_value(revision)),
        (header::ETAG, HeaderValue::try_from(tag).expect("digits are valid in a header")),
    ]
}

fn revision_value(revision: Revision) -> HeaderValue {
    HeaderValue::from_str(revision.0.format_into(&mut NumBuffer::new())).expect("digits are valid in a header")
}

/// Returns true if one of the entity tags in the header matches this revision. Returns `None` if there is no such
/// header.
fn matches_entity_tag(headers: &HeaderMap, name: HeaderName, revision: Revision) -> Option<bool> {
    let mut values = headers.get_all(name).iter().peekable();
    values.peek()?;
    let mut tags = values.flat_map(|value| value.to_str().unwrap_or_default().split(','));
    Some(tags.any(|tag| entity_tag_content(tag) == "*" || entity_tag_content(tag) == revision.to_string()))
}

/// Returns the precondition of a write, from the headers `If-Match` and `If-None-Match`.
fn precondition(headers: &HeaderMap) -> Result<Expect, Diagnostic> {
    let text =
        |name: HeaderName| headers.get(name).map(|value| entity_tag_content(value.to_str().unwrap_or("?")).to_owned());
    match (text(header::IF_MATCH), text(header::IF_NONE_MATCH)) {
        (None, None) => Ok(Expect::Any),
        (None, Some(star)) if star == "*" => Ok(Expect::Absent),
        (Some(star), None) if star == "*" => Ok(Expect::Present),
        (Some(revision), None) => revision.parse().map(|revision| Expect::Revision(Revision(revision))).map_err(|_| {
            Diagnostic::new(Code::Usage, format!("`If-Match: {}` is not a revision", revision.escape_debug()))
                .hint("send the number from the header `X-Revision`")
        }),
        (None, Some(other)) => Err(Diagnostic::new(
            Code::Usage,
            format!("`If-None-Match: {}`: a write supports only `*`", other.escape_debug()),
        )),
        (Some(_), Some(_)) => Err(Diagnostic::new(Code::Usage, "`If-Match` and `If-None-Match` cannot be combined")),
    }
}

/// Adds the name of the key to an error of the cluster, which does not name it.
fn with_key_name(key: &str, diagnostic: Diagnostic) -> Diagnostic {
    match diagnostic.code {
        Code::NotFound => missing(key),
        Code::Conflict => {
            let message = diagnostic.message.replacen("the key", &format!("the key `{}`", key.escape_debug()), 1);
            Diagnostic { message, ..diagnostic }
        }
        _ => diagnostic,
    }
}

fn missing(key: &str) -> Diagnostic {
    Diagnostic::new(Code::NotFound, format!("no key `{}`", key.escape_debug()))
}

const REVISION: HeaderName = HeaderName::from_static("x-revision");
const CREATED_REVISION: HeaderName = HeaderName::from_static("x-created-revision");

/// Time limit for the check of whether the key exists.
const EXISTENCE_TIMEOUT: Duration = Duration::from_millis(500);

/// The number of tries with a precondition that `put_unconditionally` makes.
const CONDITIONAL_TRIES: usize = 3;
