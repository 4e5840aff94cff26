//! The routes that list, read and remove durable actors.

use axum::http::HeaderMap;
use tenure_api::actors::actor;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::Name;
use tenure_api::pages::PageQuery;
use tenure_api::types::{Actor, ActorKinds, ActorTimer, Actors, JsonText, RemovedActor, Schema, millis};
use tenure_sdk::client::ClientInternals as _;
use tenure_state::{ActorAction, ActorId, ActorOperation, Operation};

use crate::http::HttpState;
use crate::http::server::editions;
use crate::http::server::input::WantedPage;
use crate::http::server::routes::{HandlerResult, Routes};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(actor::LIST_KINDS, list_kinds);
    routes.add(actor::LIST, list);
    routes.add(actor::GET, show);
    routes.add(actor::REMOVE, remove);
}

async fn list_kinds(state: HttpState, headers: HeaderMap, (): (), query: PageQuery) -> HandlerResult<ActorKinds> {
    let page = WantedPage::from(query);
    let found = state.answer(state.client(&headers).actor_kinds(&page.after, page.limit)).await?;
    let next = page.continues_after(&found).map(|last| last.name.to_string());
    Ok(ActorKinds { schema: Schema, kinds: found.into_iter().map(Into::into).collect(), next })
}

async fn list(state: HttpState, headers: HeaderMap, kind: Name, query: PageQuery) -> HandlerResult<Actors> {
    let page = WantedPage::from(query);
    let found = state.answer(state.client(&headers).actors(&kind).list(&page.after, page.limit)).await?;
    let next = page.continues_after(&found).map(|last| last.key.to_string());
    Ok(Actors { schema: Schema, kind, actors: found.into_iter().map(Into::into).collect(), next })
}

async fn show(state: HttpState, headers: HeaderMap, (kind, key): (Name, Name), (): ()) -> HandlerResult<Actor> {
    let view = state.answer(state.client(&headers).actors(&kind).inspect(&key)).await?;
    let (revision, edition) = (view.revision().0, editions::text(view.edition()));
    let (node, fence) = view.host.map(|(node, fence)| (node.to_string(), fence.0)).unzip();
    let timers = view.timers.iter().map(|(name, left)| ActorTimer { name: name.to_string(), left_ms: millis(*left) });
    let stored = view.state.as_ref();
    Ok(Actor {
        schema: Schema,
        kind,
        key,
        state: stored.map(|stored| JsonText::stored(&stored.value)),
        version: stored.map(|stored| stored.version),
        revision,
        edition,
        waiting: view.waiting,
        timers: timers.collect(),
        shard: view.shard,
        node,
        fence,
    })
}

async fn remove(
    state: HttpState,
    headers: HeaderMap,
    (kind, key): (Name, Name),
    (): (),
) -> HandlerResult<RemovedActor> {
    let actor = ActorId::durable(kind.as_str(), key.as_str());
    let action = match editions::required(&headers)? {
        Some(edition) => ActorAction::RemoveEdition { key: actor.key, edition },
        None => ActorAction::Remove(actor.key),
    };
    let operation = Operation::Actors(ActorOperation { kind: actor.kind, action });
    match state.answer(state.client(&headers).write(operation)).await {
        Err(error) if error.code == Code::NotFound => {
            let (kind, key) = (kind.escape_debug(), key.escape_debug());
            Err(Diagnostic::new(
                Code::NotFound,
                format!("nothing is stored for the actor `{key}` of the kind `{kind}`"),
            ))
        }
        Err(error) => Err(editions::explained("actor", &key, error)),
        Ok(_) => Ok(RemovedActor { schema: Schema, kind, key }),
    }
}
