//! The route `/v1/singletons`.

use axum::http::HeaderMap;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tenure_api::actors::singletons;
use tenure_api::pages::PageQuery;
use tenure_api::types::{Schema, Singleton, Singletons};
use tenure_sdk::client::Client;
use tenure_sdk::error::Error;
use tenure_state::ActorKindView;

use crate::http::HttpState;
use crate::http::server::input::WantedPage;
use crate::http::server::routes::{HandlerResult, Routes};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(singletons::LIST, list);
}

async fn list(state: HttpState, headers: HeaderMap, (): (), query: PageQuery) -> HandlerResult<Singletons> {
    let (client, page) = (state.client(&headers), WantedPage::from(query));
    let found = state.answer(client.singletons(&page.after, page.limit)).await?;
    let next = page.continues_after(&found).map(|last| last.name.to_string());
    let rows = stream::iter(found).map(|listed| row(&client, listed)).buffered(CONCURRENT_READS);
    Ok(Singletons { schema: Schema, singletons: state.answer(rows.try_collect()).await?, next })
}

async fn row(client: &Client, listed: ActorKindView) -> Result<Singleton, Error> {
    let view = client.inspect_singleton(&listed.name).await?;
    let (node, fence) = view.host.map(|(node, fence)| (node.to_string(), fence.0)).unzip();
    Ok(Singleton { name: listed.name.to_string(), node, fence, hosts: listed.hosts, waiting: view.waiting })
}

/// The number of singletons that one request reads at the same time.
const CONCURRENT_READS: usize = 32;
