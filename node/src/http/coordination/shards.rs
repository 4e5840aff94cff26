//! The routes under `/v1/shards`. A named set has a fixed number of shards. Sessions join the set as its members, and
//! the cluster divides the shards among them.
//!
//! A member holds each of its shards under a *grant* with a fencing token, and releases shards by naming these tokens.
//! Its `Holding`, in HTTP its *membership*, is the list of its grants. A member's path has the name of the set and the
//! id of the session.
//!
//! `show` reads a whole set, and `read_member` one membership. Both can be long polls: with `after` and `wait`, they
//! respond when the revision differs from `after`. All changes go through `change`.
//!
//! # Invariants
//!
//! * Every change of a member can be repeated. A repeated request to leave finds that the session is not a member, so
//!   such a session gets an empty membership instead of an error.

use axum::http::HeaderMap;
use tenure_api::coordination::shards::{self, ShardsQuery};
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::pages::PageQuery;
use tenure_api::types::{NewShardMember, ReleaseShards, Schema, ShardMembership, ShardSet, ShardSets};
use tenure_protocol::{Fence, Revision, SessionId};
use tenure_sdk::client::{Client, ClientInternals as _, long};
use tenure_sdk::coordination::shards::look;
use tenure_sdk::error::Error;
use tenure_state::{Holding, Operation, Query, SetId, SetPurpose, ShardAction, ShardOperation, ShardQuery};

use super::rights::WAIT_MAX;
use crate::http::HttpState;
use crate::http::server::body::{counted, shapes};
use crate::http::server::input::{WantedPage, parsed, session};
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(shards::LIST, list);
    routes.add(shards::GET, show);
    routes.add(shards::GET_MEMBER, read_member);
    routes.add(shards::JOIN, join);
    routes.add(shards::LEAVE, |state, headers, path, ()| change(state, headers, path, ShardAction::Leave));
    routes.add(shards::RELEASE, release);
    routes.add(shards::DRAIN, |state, headers, path, ()| change(state, headers, path, ShardAction::Drain));
}

async fn list(state: HttpState, headers: HeaderMap, (): (), query: PageQuery) -> HandlerResult<ShardSets> {
    let page = WantedPage::from(query);
    let found = state.answer(state.client(&headers).shard_sets(&page.after, page.limit)).await?;
    let next = page.continues_after(&found).map(|last| last.name.to_string());
    Ok(ShardSets { schema: Schema, sets: found.into_iter().map(Into::into).collect(), next })
}

async fn show(state: HttpState, headers: HeaderMap, name: Name, query: ShardsQuery) -> HandlerResult<ShardSet> {
    let (client, id) = (state.client(&headers), SetId::new(SetPurpose::Application, &*name));
    let set = poll(&state, &headers, query, |known| look(&client, &id, known)).await?;
    let members = set.members.into_iter().map(Into::into).collect();
    Ok(ShardSet { schema: Schema, name, revision: set.revision.0, count: set.count, members })
}

async fn read_member(
    state: HttpState,
    headers: HeaderMap,
    path: (Name, Name),
    query: ShardsQuery,
) -> HandlerResult<ShardMembership> {
    let member = AddressedMember::new(state.client(&headers), path)?;
    poll(&state, &headers, query, |known| member.read(known)).await
}

async fn join(
    state: HttpState,
    headers: HeaderMap,
    path: (Name, Name),
    body: UnparsedBody<NewShardMember>,
) -> HandlerResult<ShardMembership> {
    let NewShardMember { count, value } = parsed(body, r#"{"count": 64, "value": "10.0.0.7:9000"}"#)?;
    change(state, headers, path, ShardAction::Join { count, value: value.into(), version: 0 }).await
}

async fn release(
    state: HttpState,
    headers: HeaderMap,
    path: (Name, Name),
    body: UnparsedBody<ReleaseShards>,
) -> HandlerResult<ShardMembership> {
    let ReleaseShards { fences } = parsed(counted(body, &shapes::FENCES)?, r#"{"fences": [42]}"#)?;
    change(state, headers, path, ShardAction::Release(fences.into_iter().map(Fence).collect())).await
}

/// Changes a member, and responds with its shards after that.
async fn change(
    state: HttpState,
    headers: HeaderMap,
    path: (Name, Name),
    action: ShardAction,
) -> HandlerResult<ShardMembership> {
    let member = AddressedMember::new(state.client(&headers), path)?;
    state.answer(member.write(action)).await?;
    // The write has succeeded, so an error of this read must not tell the client that nothing was changed.
    state.answer(member.read(None)).await.map_err(|error| error.maybe_applied(true))
}

/// Waits for a change, if the query asks for that. If there is none in time, returns the present state.
///
/// `read(None)` must respond immediately, and `read(Some(revision))` after a change since that revision.
async fn poll<T, F: Future<Output = Result<T, Error>>>(
    state: &HttpState,
    headers: &HeaderMap,
    query: ShardsQuery,
    read: impl Fn(Option<Revision>) -> F,
) -> HandlerResult<T> {
    let wait = query.wait.unwrap_or_default().min(WAIT_MAX);
    if query.after.is_some()
        && !wait.is_zero()
        && let Ok(changed) = tokio::time::timeout(wait, state.await_change(headers, read(query.after))).await
    {
        return changed;
    }
    state.answer(read(None)).await
}

/// The member that a request is about.
struct AddressedMember {
    client: Client,
    set: SetId,
    session: SessionId,
}

impl AddressedMember {
    fn new(client: Client, (name, id): (Name, Name)) -> HandlerResult<Self> {
        Ok(Self { client, set: SetId::new(SetPurpose::Application, name), session: session(&id)? })
    }

    async fn write(&self, action: ShardAction) -> Result<(), Error> {
        let operation = ShardOperation { set: self.set.clone(), session: self.session, action };
        match self.client.write(Operation::Shards(operation)).await {
            // `NotFound` means that the session is not a member; see the invariant above.
            Ok(_) | Err(Error::NotFound) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns the membership: immediately, or as soon as it has another revision than `known`.
    async fn read(&self, known: Option<Revision>) -> Result<ShardMembership, Error> {
        let (set, session) = (self.set.clone(), self.session);
        let query = Query::Shards(ShardQuery::Holding { set, session, known: known.unwrap_or_default() });
        let answer = if known.is_some() { long(&self.client, query).await } else { self.client.read(query).await };
        let holding: Option<Holding> = answer?.try_into()?;
        let is_member = holding.is_some();
        let Holding { revision, grants, .. } = holding.unwrap_or_default();
        Ok(ShardMembership {
            schema: Schema,
            name: self.set.name.to_string(),
            session: session.to_string(),
            is_member,
            revision: revision.0,
            grants: grants.into_iter().map(Into::into).collect(),
        })
    }
}
