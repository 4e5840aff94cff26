//! The routes for coordination primitives (`right` in identifiers) and counters: `/v1/locks`, `/v1/elections`,
//! `/v1/semaphores`, `/v1/groups`, `/v1/barriers`, `/v1/once`, `/v1/queues` and `/v1/counters`.
//!
//! A claim belongs to a session of `/v1/sessions`, which the client must renew. The client may use its primitives for
//! `valid_for_ms` after it *sent* the last renewal that succeeded, and no longer.
//!
//! A claim with `stay` stays in the primitive's queue without a time limit. The node responds immediately, and the
//! client follows the claim with further requests. Any other claim is answered when it is granted, or fails after
//! `wait_ms`.
//!
//! Read `claim` and `follow` first. `Question` and `StateAnswer` are the `Query` and the `Answer` of the replicated
//! state, renamed to keep them apart from HTTP's queries and responses. The handlers share these helpers from other
//! modules:
//!
//! * `state.answer` awaits a call to the cluster, and converts its error for HTTP. `state.await_change` does the same
//!   for a call that waits for a change, and ends that wait with an error during an outage.
//! * `explained` converts a result, too, and adds the name and the holder of the primitive to an error.
//! * `long` sends a query that the cluster answers only when its condition is met.
//! * `page` reads a primitive with the holders whose fencing tokens exceed a given one, so `Fence(0)` selects the first
//!   page. `changed_page` waits for a change, and then reads the first page.
//! * `ClaimHandle::enter` sends a claim, and `ClaimHandle::take` also waits for its grant.
//!
//! A node never releases a claim that has an idempotency key on its own, because another node may have reported the
//! grant. At the request's time limit, it withdraws such a claim only if the claim is still waiting.
//!
//! # Invariants
//!
//! * One response or event shows one page of the holders: at most 1,000, or 1 MiB of their values. If a primitive has
//!   more holders, its stream ends with a problem.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode};
use futures_util::FutureExt as _;
use tenure_api::coordination::rights::{self, ClaimQuery, OwnerQuery, RightPosition, RightQuery, RightsQuery};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, UnparsedBody, Upload};
use tenure_api::types;
use tenure_api::types::{
    Addition, Changed, Claim, Counter, Encoding, Holder, NewClaim, NewItem, Right, RightRow, Rights, Schema, Waiter,
    encoded, given, millis,
};
use tenure_protocol::{ClaimId, Fence, Revision, SessionId};
use tenure_sdk::client::{Client, ClientInternals as _, long};
use tenure_sdk::coordination::claim::{ClaimHandle, ClaimRequest, WaitLimit, forget as forget_all, release, written};
use tenure_sdk::coordination::watch::{changed_page, page};
use tenure_sdk::error::Error;
use tenure_state::{
    Add, Answer as StateAnswer, ClaimState, Claimed, Counted, CounterOperation, Grant, IdempotentWrite, Mode,
    Operation, Query as Question, RightId, RightKind, RightLine, RightOperation, RightView,
};

use super::refusals::explained;
use super::right_watch::{self, EventFormat};
use super::sessions::processes;
use crate::http::HttpState;
use crate::http::keys::idempotency::{self, IdempotencyKey};
use crate::http::server::body;
use crate::http::server::input::{number, parsed, session};
use crate::http::server::routes::{CustomResponse, HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(rights::GET, show);
    routes.add(rights::CLAIM, claim);
    routes.add(rights::FORGET, forget);
    routes.add(rights::GET_CLAIM, follow);
    routes.add(rights::SET_VALUE, set_value);
    routes.add(rights::RELEASE, release_claim);
    routes.add(rights::SETTLE, settle);
    routes.add(rights::CAMPAIGN, |state, headers, name, body| claim(state, headers, election(name), body));
    routes.add(rights::LEADER, |state, headers, name, query| show(state, headers, election(name), query));
    routes.add(rights::PUSH, push);
    routes.add(rights::LIST, list);
    routes.add(rights::GET_COUNTER, count);
    routes.add(rights::ADD, add);
    routes.add(rights::REMOVE_COUNTER, remove_counter);
}

/// Makes a claim, in one of three ways: with an idempotency key, with `stay`, or by waiting for the grant.
async fn claim(
    state: HttpState,
    headers: HeaderMap,
    right: RightId,
    body: UnparsedBody<NewClaim>,
) -> HandlerResult<CustomResponse<Claim>> {
    let new: NewClaim = parsed(body, r#"{"session": "s42", "wait_ms": 5000}"#)?;
    let session = session(&new.session)?;
    let mode = mode(right.kind, &new)?;
    let timeout = match new.wait_ms {
        _ if new.stay => WaitLimit::Endless,
        0 => WaitLimit::None,
        ms => WaitLimit::UpTo(Duration::from_millis(ms).min(WAIT_MAX)),
    };
    let value = bytes(new.value, new.value_encoding.as_ref())?;
    let request = ClaimRequest { right: right.clone(), session, mode, value, timeout };

    let client = state.client(&headers);
    let (claim, claim_state) = if let Some(key) = IdempotencyKey::from_request(&headers)? {
        claim_with_key(&state, (&client, &headers), key, request).await?
    } else if new.stay {
        let (handle, fence) = explained(&state, &client, &right, ClaimHandle::enter(&client, request).await).await?;
        // The response for a waiting claim is sent immediately. A granted one needs another query for the details of
        // the grant: the round of a barrier, or the item of a queue.
        let grant = if fence.is_some() { handle.granted().await.ok() } else { None };
        // Without `keep`, dropping the handle would give up the claim.
        (handle.keep(), grant.map_or(ClaimState::Waiting, ClaimState::Held))
    } else {
        let await_grant = ClaimHandle::take(&client, request);
        let outcome =
            if new.wait_ms == 0 { await_grant.await } else { until_outage(&state, &headers, await_grant).await? };
        let (handle, grant) = explained(&state, &client, &right, outcome).await?;
        (handle.keep(), ClaimState::Held(grant))
    };

    let answer = Claim { session: Some(session.to_string()), ..claim_answer(&right, claim, claim_state) };
    let status = if new.stay { StatusCode::ACCEPTED } else { StatusCode::CREATED };
    Ok(CustomResponse::new(answer).status(status))
}

/// Makes a claim with an idempotency key, and waits for its grant as long as `timeout` allows.
///
/// A client that gets no response repeats the request, perhaps at another node, and all these tries share one claim.
/// Another node may have reported it as granted, so this node never releases it, even if the request is dropped. It
/// withdraws the claim only if the claim is still waiting at the time limit.
async fn claim_with_key(
    state: &HttpState,
    (client, headers): (&Client, &HeaderMap),
    key: IdempotencyKey,
    ClaimRequest { right, session, mode, value, timeout }: ClaimRequest,
) -> HandlerResult<(ClaimId, ClaimState)> {
    let new = tenure_state::Claim { right: right.clone(), session, mode, value, wait: timeout != WaitLimit::None };
    let result = idempotency::execute(client, Some(key), IdempotentWrite::Right(RightOperation::Claim(new))).await?;
    // An earlier try has withdrawn the claim at its time limit.
    if matches!((&result, timeout), (Err(Error::NotHeld { .. }), WaitLimit::UpTo(_))) {
        return not_granted(state, client, &right).await;
    }
    let Claimed { claim, fence } = explained(state, client, &right, result).await?.try_into().map_err(Error::from)?;

    // Find out the state of the claim. `fence` is `Some` if the claim was granted immediately.
    let response = match (fence, timeout) {
        // For most primitives, the fencing token describes the whole grant. The item of a queue and the round of a
        // barrier are not in the response, so the last arm reads them.
        (Some(fence), _) if !matches!(right.kind, RightKind::Queue | RightKind::Barrier) => {
            return Ok((claim, ClaimState::Held(Grant { fence, round: fence, item: None })));
        }
        // A claim with `stay` is reported as waiting, and the client follows it with further requests.
        (None, WaitLimit::Endless) => return Ok((claim, ClaimState::Waiting)),
        (None, WaitLimit::UpTo(wait)) => {
            let granted = long(client, Question::AwaitClaim { right: right.clone(), claim });
            let response = match tokio::time::timeout(wait, until_outage(state, headers, granted)).await {
                Ok(response) => response?,
                // The time is up. `Withdraw` ends the claim unless it was granted at the last moment, and returns the
                // claim's state afterwards.
                Err(_) => client.write(Operation::Withdraw { right: right.clone(), session, claim }).await,
            };
            // This try or another one with the same key has reached its time limit.
            if matches!(response, Ok(StateAnswer::Claim(ClaimState::Gone))) {
                return not_granted(state, client, &right).await;
            }
            response
        }
        // The claim is granted, and its item or round is needed.
        _ => client.read(Question::Claim { right: right.clone(), claim }).await,
    };

    // The claim is recorded by now, so an error must tell the client that its request may have had an effect.
    let response = state.answer(std::future::ready(response)).await.map_err(|error| error.maybe_applied(true))?;
    let result = match response.try_into().map_err(Error::from)? {
        ClaimState::Gone => Err(Error::NotHeld { current: Fence(0) }),
        ClaimState::Settled(_) => Err(Error::Settled),
        live => Ok((claim, live)),
    };
    explained(state, client, &right, result).await
}

/// Returns the error for a claim whose wait has ended without a grant. It names a current holder's fencing token, if
/// there is one.
async fn not_granted<T>(state: &HttpState, client: &Client, right: &RightId) -> HandlerResult<T> {
    let last_on_first_page = page(client, right, Fence(0)).await.ok().and_then(|mut view| view.holders.pop());
    let fence = last_on_first_page.map_or(Fence(0), |holder| holder.fence);
    explained(state, client, right, Err(Error::Held { fence })).await
}

/// Waits for a grant, unless this node loses its contact with the master. The claim may then still be in the queue.
async fn until_outage<T>(state: &HttpState, headers: &HeaderMap, grant: impl Future<Output = T>) -> HandlerResult<T> {
    state.await_change(headers, grant.map(Ok)).await.map_err(|error| error.maybe_applied(true))
}

/// Lists all primitives that are in use, or the primitives of one kind.
async fn list(state: HttpState, headers: HeaderMap, (): (), query: RightsQuery) -> HandlerResult<Rights> {
    let usage_error = |why: String| Diagnostic::new(Code::Usage, why);
    let kind = query.kind.as_deref().map(str::parse::<RightKind>).transpose().map_err(usage_error)?;
    let after =
        query.after.as_deref().filter(|text| !text.is_empty()).map(str::parse).transpose().map_err(usage_error)?;
    // Primitives are sorted by kind and then by name, and no name is empty. So the empty name is the position just
    // before the first primitive of the requested kind, and the list starts there at the earliest.
    let after = after.max(kind.map(|kind| RightId::new(kind, "")));
    let limit = query.limit.unwrap_or(PAGE).clamp(1, PAGE);
    let rights = state.answer(state.client(&headers).rights(after, limit)).await?;
    let has_wanted_kind = |line: &RightLine| kind.is_none_or(|kind| line.right.kind == kind);
    let rights: Vec<RightRow> = rights.into_iter().take_while(has_wanted_kind).map(RightRow::from).collect();
    let next = rights.get(limit as usize - 1).map(|last| last.right.clone());
    Ok(Rights { schema: Schema, rights, next })
}

/// Returns a page of the holders of a primitive, optionally after waiting for a change, or else a stream of events.
async fn show(
    state: HttpState,
    headers: HeaderMap,
    right: RightId,
    query: RightQuery,
) -> HandlerResult<CustomResponse<Right>> {
    if let Some(form) = EventFormat::from_query(&query)? {
        return right_watch::respond(&state, right, &headers, form).map(CustomResponse::other);
    }
    let client = state.client(&headers);
    let RightQuery { after, after_fence, .. } = query;
    let wait = query.wait.unwrap_or_default().min(WAIT_MAX);
    let last_holder = if let Some(RightPosition::Holder(fence)) = after { Some(fence) } else { after_fence };
    let current_page = page(&client, &right, last_holder.unwrap_or(Fence(0)));
    let view = match (after, after_fence) {
        (Some(_), Some(_)) => {
            return Err(Diagnostic::new(Code::Usage, "`after` and `after_fence` cannot be combined")
                .hint("to read the next page, send only its `next` as `after`"));
        }
        // If there is no change in time, the current state is returned.
        (Some(RightPosition::Revision(after)), None) if !wait.is_zero() => {
            let changes = state.await_change(&headers, changed_page(&client, &right, after));
            match tokio::time::timeout(wait, changes).await {
                Ok(view) => view?,
                Err(_) => state.answer(current_page).await?,
            }
        }
        _ => state.answer(current_page).await?,
    };
    let processes = processes(&state, &headers, view.holders.iter().map(|holder| holder.session).collect()).await;
    let mut answer = right_answer(&right, view);
    answer.holders.iter_mut().zip(processes).for_each(|(holder, process)| holder.process = process);
    if query.waiters && answer.waiting > 0 {
        answer.waiters = waiters(&state, &headers, right.clone()).await?;
    }
    Ok(CustomResponse::new(answer))
}

/// Returns the first claims that wait for a primitive.
async fn waiters(state: &HttpState, headers: &HeaderMap, right: RightId) -> Result<Vec<Waiter>, Diagnostic> {
    let client = state.client(headers);
    let claims: Vec<(ClaimId, SessionId)> = state.answer(client.read_as(Question::Waiters(right))).await?;
    let processes = processes(state, headers, claims.iter().map(|(_, session)| *session).collect()).await;
    // The id of a claim is the revision at which it was made, and this node notes when it has seen each revision.
    let times = state.revision_times.lock();
    let waiter = |((claim, session), process): ((ClaimId, SessionId), _)| Waiter {
        claim: claim.to_string(),
        session: session.to_string(),
        process,
        waited_ms: times.time_of(claim.0).map_or(0, |since| millis(since.elapsed())),
    };
    Ok(claims.into_iter().zip(processes).map(waiter).collect())
}

/// Returns the state of a claim. With `wait`, it first waits for the grant, or with `held_by` for the end of the claim.
async fn follow(
    state: HttpState,
    headers: HeaderMap,
    (right, id): (RightId, Name),
    query: ClaimQuery,
) -> HandlerResult<Claim> {
    let mut wait = query.wait.unwrap_or_default().min(WAIT_MAX);
    let claim = claim_id(&id)?;
    let client = state.client(&headers);

    // A client that holds the claim names its session in `held_by`, to learn when it loses the claim.
    if let Some(holder) = query.held_by.as_deref() {
        // The query is answered only when the claim has ended.
        let question = Question::AwaitEnd { session: session(holder)?, claims: vec![claim] };
        match tokio::time::timeout(wait, state.await_change(&headers, long(&client, question))).await {
            // The claim has ended or the time is up. Either way, its state is read below without a further wait.
            Ok(Ok(_)) | Err(_) => wait = Duration::ZERO,
            Ok(Err(error)) => return Err(error),
        }
    }

    // Wait for the grant, unless the request has no time for that.
    let question = Question::AwaitClaim { right: right.clone(), claim };
    let await_grant = tokio::time::timeout(wait, state.await_change(&headers, long(&client, question)));
    let response = if wait.is_zero() { None } else { await_grant.await.ok() };
    let response = match response {
        Some(response) => response?,
        // If the wait has brought no response, either the claim is still waiting or the cluster has no quorum. This
        // query finds out.
        None => state.answer(client.read(Question::Claim { right: right.clone(), claim })).await?,
    };
    Ok(claim_answer(&right, claim, response.try_into().map_err(Error::from)?))
}

async fn set_value(
    state: HttpState,
    headers: HeaderMap,
    (right, id): (RightId, Name),
    Upload { query, bytes }: Upload<OwnerQuery>,
) -> HandlerResult<Changed> {
    let (session, claim, value) = (owner(query)?, claim_id(&id)?, bytes?);
    change(&state, &headers, RightOperation::SetValue { right, session, claim, value }).await
}

async fn settle(
    state: HttpState,
    headers: HeaderMap,
    (right, id): (RightId, Name),
    Upload { query, bytes }: Upload<OwnerQuery>,
) -> HandlerResult<Changed> {
    let (session, claim, outcome) = (owner(query)?, claim_id(&id)?, bytes?);
    change(&state, &headers, RightOperation::Settle { right, session, claim, outcome }).await
}

async fn release_claim(
    state: HttpState,
    headers: HeaderMap,
    (right, id): (RightId, Name),
    query: OwnerQuery,
) -> HandlerResult<Claim> {
    let (session, claim) = (owner(query)?, claim_id(&id)?);
    let client = state.client(&headers);
    explained(&state, &client, &right, release(&client, right.clone(), (session, claim)).await).await?;
    Ok(claim_answer(&right, claim, ClaimState::Gone))
}

async fn forget(state: HttpState, headers: HeaderMap, right: RightId, (): ()) -> HandlerResult<Changed> {
    let client = state.client(&headers);
    let revision = explained(&state, &client, &right, forget_all(&client, &right).await).await?;
    Ok(changed_at(Some(&right), revision))
}

async fn push(
    state: HttpState,
    headers: HeaderMap,
    name: Name,
    body: UnparsedBody<NewItem>,
) -> HandlerResult<CustomResponse<Changed>> {
    let NewItem { value, value_encoding, priority } = parsed(body, r#"{"value": "img-42", "priority": 0}"#)?;
    let value = bytes(value, value_encoding.as_ref())?;
    let pushed = change(&state, &headers, RightOperation::Push { queue: name.into(), value, priority }).await?;
    Ok(CustomResponse::new(pushed).status(StatusCode::CREATED))
}

async fn count(state: HttpState, headers: HeaderMap, name: Name, (): ()) -> HandlerResult<Counter> {
    let question = Question::Counter(name.as_str().into());
    counter(name, state.answer(state.client(&headers).read(question)).await?)
}

async fn add(state: HttpState, headers: HeaderMap, name: Name, body: UnparsedBody<Addition>) -> HandlerResult<Counter> {
    let Addition { by, once } = parsed(body, r#"{"by": 1}"#)?;
    let once = body::idempotency_key(&headers).or(once);
    let add = Add { counter: name.as_str().into(), by, once: once.map(Into::into) };
    let operation = Operation::Counter(CounterOperation::Add(add));
    counter(name, state.answer(state.client(&headers).write(operation)).await?)
}

async fn remove_counter(state: HttpState, headers: HeaderMap, name: Name, (): ()) -> HandlerResult<Changed> {
    let missing = format!("no counter `{}`", name.escape_debug());
    let operation = Operation::Counter(CounterOperation::Remove(name.into()));
    let answer = state.answer(state.client(&headers).write(operation)).await;
    let answer = answer.map_err(|error| match error.code {
        Code::NotFound => Diagnostic::new(Code::NotFound, missing),
        _ => error,
    })?;
    Ok(changed_at(None, written(answer)?))
}

/// Executes a write to a primitive, with the request's idempotency key if it has one, and returns its revision.
async fn change(state: &HttpState, headers: &HeaderMap, operation: RightOperation) -> HandlerResult<Changed> {
    let (client, right) = (state.client(headers), operation.right());
    let key = IdempotencyKey::from_request(headers)?;
    let result = idempotency::execute(&client, key, IdempotentWrite::Right(operation)).await?;
    let revision = written(explained(state, &client, &right, result).await?)?;
    Ok(changed_at(Some(&right), revision))
}

fn election(name: Name) -> RightId {
    RightId::new(RightKind::Election, name)
}

fn changed_at(right: Option<&RightId>, revision: Revision) -> Changed {
    Changed { schema: Schema, right: right.map(RightId::to_string), revision: revision.0 }
}

fn counter(name: String, answer: StateAnswer) -> HandlerResult<Counter> {
    let Counted { value, revision, .. } = answer.try_into().map_err(Error::from)?;
    Ok(Counter { schema: Schema, counter: name, value, revision: revision.0 })
}

/// Converts a primitive for a response.
pub(crate) fn right_answer(right: &RightId, view: RightView) -> Right {
    let (outcome, outcome_encoding) = view.settled.map(|outcome| encoded(&outcome)).unwrap_or_default();
    let next = view.holders.last().filter(|_| view.has_more).map(|last| RightPosition::Holder(last.fence).to_string());
    Right {
        schema: Schema,
        right: right.to_string(),
        revision: view.revision.0,
        holders: view.holders.into_iter().map(Holder::from).collect(),
        next,
        more: view.has_more,
        waiting: view.waiting,
        waiters: Vec::new(),
        items: view.items,
        outcome,
        outcome_encoding,
    }
}

fn claim_answer(right: &RightId, claim: ClaimId, state: ClaimState) -> Claim {
    let answer = Claim { right: right.to_string(), claim: claim.to_string(), ..Claim::default() };
    match state {
        ClaimState::Waiting => Claim { state: types::ClaimState::Waiting, ..answer },
        ClaimState::Gone => Claim { state: types::ClaimState::Gone, ..answer },
        ClaimState::Settled(outcome) => {
            let (outcome, outcome_encoding) = encoded(&outcome);
            Claim { state: types::ClaimState::Settled, outcome, outcome_encoding, ..answer }
        }
        ClaimState::Held(Grant { fence, round, item }) => {
            let (value, value_encoding) = item.as_ref().map(|item| encoded(&item.value)).unwrap_or_default();
            Claim {
                state: types::ClaimState::Held,
                fence: Some(fence.0),
                // `round` is the first fencing token of the grants that were made together, such as the parties of a
                // barrier. The claim with that token leads them.
                leads: Some(fence == round),
                item: item.map(|item| item.id.0),
                value,
                value_encoding,
                ..answer
            }
        }
    }
}

fn mode(kind: RightKind, new: &NewClaim) -> Result<Mode, Diagnostic> {
    let lacks = |what: &str| Diagnostic::new(Code::Usage, format!("a claim to a {kind} needs `{what}`"));
    Ok(match kind {
        RightKind::Lock if new.shared => Mode::Shared,
        RightKind::Group => Mode::Member,
        RightKind::Semaphore => {
            Mode::Permits { count: new.count.unwrap_or(1), limit: new.limit.ok_or_else(|| lacks("limit"))? }
        }
        RightKind::Barrier => Mode::Party { parties: new.parties.ok_or_else(|| lacks("parties"))? },
        _ => Mode::Exclusive,
    })
}

/// Decodes a value of a request.
fn bytes(text: String, encoding: Option<&Encoding>) -> Result<Bytes, Diagnostic> {
    given(text, encoding).map_err(|why| Diagnostic::new(Code::Usage, format!("`value`: {why}")))
}

/// Returns the session in whose name a claim is changed or released.
fn owner(query: OwnerQuery) -> Result<SessionId, Diagnostic> {
    let named = query.session.as_deref().ok_or_else(|| {
        Diagnostic::new(Code::Usage, "the request does not name the session of the claim").hint(
            "add `?session=s42`; to take the lock or other primitive from another session, end that session: \
                 `tenure session kill s42`",
        )
    })?;
    session(named)
}

fn claim_id(text: &str) -> Result<ClaimId, Diagnostic> {
    number(text, 'c').map(ClaimId)
}

/// Default and maximum number of primitives in one response.
const PAGE: u32 = 1_000;

/// The longest wait that a request can ask for.
pub(super) const WAIT_MAX: Duration = Duration::from_mins(2);
