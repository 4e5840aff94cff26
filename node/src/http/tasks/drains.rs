//! The routes `/v1/nodes/{node}/drain` and `undrain`: a node or an external worker stops receiving new attempts, or
//! receives them again. This file also has two helpers with which other routes read what is paused or drained.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::http::HeaderMap;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::Name;
use tenure_api::tasks::kinds::{self, DrainQuery};
use tenure_api::types::{DrainedNode, Schema, short};
use tenure_protocol::NodeId;
use tenure_sdk::client::ClientInternals as _;
use tenure_sdk::handler::outputs::{StoredAnswer, StoredQuestion};
use tenure_sdk::tasks::outside;
use tenure_state::{Answer as StateAnswer, PauseView, Query};

use super::task::WAIT_MAX;
use crate::cluster::node_access::{Presence, name_of};
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::cluster::roster::{Aim, SelectedNode};
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(kinds::DRAIN_NODE, drain);
    routes.add(kinds::UNDRAIN_NODE, undrain);
}

/// Drains the worker of a node. With `?wait=30s`, responds when its attempts have ended or the wait has expired.
async fn drain(state: HttpState, headers: HeaderMap, node: Name, query: DrainQuery) -> HandlerResult<DrainedNode> {
    let wait = query.wait.unwrap_or_default().min(WAIT_MAX);
    let (found, label) = state.find_worker(&node, &headers).await?;
    let client = state.client(&headers);
    let running = tokio::select! {
        running = state.answer(client.drain_worker(found.node, wait)) => running?,
        // A stopping node responds immediately, so that the client can continue at another node.
        () = state.stopping.cancelled() => state.answer(client.drain_worker(found.node, Duration::ZERO)).await?,
    };
    // The response counts the output files that the node still stores. Once its attempts have ended, the node is
    // also asked to hand these files over to other nodes. The random number identifies this round of the hand-over.
    let stored_outputs = if running == 0 {
        state.ask_to_hand_over(found.node, rand::random()).await.ok().map(|backlog| backlog.files)
    } else {
        let count =
            tokio::time::timeout(COUNT_TIMEOUT, client.backend().ask_stored(found.node, StoredQuestion::Count)).await;
        if let Ok(StoredAnswer::Count(count)) = count { Some(count) } else { None }
    };
    Ok(DrainedNode { stored_outputs, ..drain_response(found, label, true, running) })
}

/// Gives the worker of a node attempts again.
async fn undrain(state: HttpState, headers: HeaderMap, node: Name, (): ()) -> HandlerResult<DrainedNode> {
    let (found, label) = state.find_worker(&node, &headers).await?;
    let client = state.client(&headers);
    state.answer(client.resume_worker(found.node)).await?;
    // The number of attempts that the worker is running.
    let running = state.answer(outside::assigned(&client, found.node)).await?;
    Ok(drain_response(found, label, false, running))
}

impl HttpState {
    /// Finds the node with this name or id, or else the external worker. Returns its name, too.
    async fn find_worker(&self, text: &str, headers: &HeaderMap) -> Result<(SelectedNode, String), Diagnostic> {
        let not_found = match self.find(text, Aim::LiveNode, headers).await {
            Ok(found) => {
                let label = name_of(&self.node.members(), found.node);
                return Ok((found, label));
            }
            Err(error) if error.code == Code::NotFound => error,
            Err(error) => return Err(error),
        };
        // An external worker can be named by its full id, its short id or its name (`label`).
        let external_workers = self.answer(outside::all(&self.client(headers))).await?;
        let mut workers = external_workers.into_iter().map(|view| view.worker).filter(|worker| {
            [worker.node.to_string(), short(worker.node)].iter().chain([&worker.offer.label]).any(|name| name == text)
        });
        match (workers.next(), workers.next()) {
            (None, _) => Err(not_found),
            (Some(worker), None) => Ok((SelectedNode { node: worker.node, note: None }, worker.offer.label)),
            _ => Err(Diagnostic::new(Code::Usage, format!("several workers have the name `{}`", text.escape_debug()))
                .hint("use the id instead: `tenure worker ls` shows the ids")),
        }
    }

    /// Returns the paused task types and the drained workers, as far as this node knows them and the request may see
    /// them. The result is empty if the node cannot read them.
    pub(crate) async fn pauses(&self) -> PauseView {
        let mut pauses = self.node.client().timeout(PAUSES_TIMEOUT).stale().pauses().await.unwrap_or_default();
        pauses.kinds.retain(|kind, _| admission::covers(kind));
        pauses
    }

    /// Returns the drained nodes that were neither removed nor replaced. The cluster keeps a node's drain even after
    /// the node is gone.
    pub(crate) async fn still_drained(&self, mut nodes: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        if nodes.is_empty() {
            return nodes;
        }
        let (members, client) = (self.node.members(), self.node.client().timeout(PAUSES_TIMEOUT));
        if let Ok(StateAnswer::Roster(view)) = client.read_stale(Query::Roster).await {
            nodes.retain(|node| !view.roster.removed.contains(node));
        }
        // An absent node counts as replaced if a running node has its name.
        let (running, absent): (Vec<_>, Vec<_>) =
            members.iter().partition(|member| matches!(member.presence, Presence::Alive | Presence::Suspect));
        let names = BTreeSet::from_iter(running.iter().map(|member| &member.name));
        for replaced in absent.iter().filter(|member| names.contains(&member.name)) {
            nodes.remove(&replaced.node);
        }
        nodes
    }
}

fn drain_response(
    SelectedNode { node, note }: SelectedNode,
    label: String,
    is_drained: bool,
    running: u32,
) -> DrainedNode {
    DrainedNode { schema: Schema, node: node.to_string(), label, is_drained, running, stored_outputs: None, note }
}

/// Time limit for reading the pauses for a response that is useful without them.
const PAUSES_TIMEOUT: Duration = Duration::from_millis(500);

/// Time limit for a drained node to count its stored outputs.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);
