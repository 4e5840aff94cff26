//! The routes `/v1/nodes/{node}/drain` and `undrain`: the worker of a node gets no attempts, or gets them again.

use std::time::Duration;

use api::endpoint::Name;
use api::tasks::kinds::{self, DrainQuery};
use api::types::{DrainedNode, Schema};
use axum::http::HeaderMap;
use protocol::state::PauseView;

use super::task::WAIT_MAX;
use crate::cluster::node_access::name_of;
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::cluster::roster::{Aim, Found};
use crate::http::server::routes::{Answer, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(kinds::DRAIN_NODE, drain);
    routes.add(kinds::UNDRAIN_NODE, undrain);
}

/// Drains the worker of a node. With `?wait=30s`, answers when its attempts have ended or the wait has expired.
async fn drain(state: HttpState, headers: HeaderMap, node: Name, query: DrainQuery) -> Answer<DrainedNode> {
    let wait = query.wait.unwrap_or_default().min(WAIT_MAX);
    let found = state.find(&node, Aim::Living, &headers).await?;
    let client = state.client(&headers);
    let running = tokio::select! {
        running = state.answer(client.drain_worker(found.node, wait)) => running?,
        // A stopping node answers at once, so that the client can continue at another node.
        () = state.stopping.cancelled() => state.answer(client.drain_worker(found.node, Duration::ZERO)).await?,
    };
    Ok(answer(&state, found, true, running))
}

/// Gives the worker of a node attempts again.
async fn undrain(state: HttpState, headers: HeaderMap, node: Name, (): ()) -> Answer<DrainedNode> {
    let found = state.find(&node, Aim::Living, &headers).await?;
    let client = state.client(&headers);
    state.answer(client.resume_worker(found.node)).await?;
    let nodes = state.answer(client.nodes()).await?;
    let running = nodes.iter().find(|view| view.node == found.node).map_or(0, |view| view.assigned);
    Ok(answer(&state, found, false, running))
}

impl HttpState {
    /// Returns the orders to start no attempts, as this node knows them and the request may see them. There are none if
    /// the node cannot know them.
    pub(crate) async fn pauses(&self) -> PauseView {
        let mut pauses = self.node.client().timeout(TIMEOUT).stale().pauses().await.unwrap_or_default();
        pauses.kinds.retain(|kind, _| admission::covers(kind));
        pauses
    }
}

fn answer(state: &HttpState, Found { node, note }: Found, is_drained: bool, running: u32) -> DrainedNode {
    let label = name_of(&state.node.members(), node);
    DrainedNode { schema: Schema, node: node.to_string(), label, is_drained, running, note }
}

/// Time limit for the orders in an answer that is useful without them.
const TIMEOUT: Duration = Duration::from_millis(500);
