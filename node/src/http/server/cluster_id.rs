//! The headers with which a client names a cluster: `X-Only-Cluster` for the one that it has chosen among its
//! addresses, and `X-Cluster-Id` for the one that has opened its session.
//!
//! A cluster that was rebuilt from empty disks numbers its sessions and claims from the start. Without this check, a
//! client that has survived the old cluster could renew or end the session of another client.
//!
//! A different id alone does not tell which of the two clusters was replaced: this node may be left over from the old
//! one. So a node gives a final response only after it has confirmed that its own cluster has a quorum.

use std::time::Duration;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::{IntoResponse as _, Response};
use tenure_api::client::{ANY_CLUSTER, ONLY_CLUSTER};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::keys::kv::CLUSTER_ID;
use tenure_protocol::ClusterId;

use super::entrance::NextLayer;
use super::explain::timeout_of;
use crate::http::HttpState;

/// Refuses a request of a client that has chosen another cluster, and names this cluster to a client that asks.
pub(super) async fn follow_choice(state: &HttpState, request: Box<Request>, next: impl NextLayer) -> Response {
    let Some(named) = request.headers().get(ONLY_CLUSTER_HEADER).cloned() else { return next.run(request).await };
    let has_chosen = named != ANY_CLUSTER;
    let own = state.node.cluster();
    // The request would wait for a master, and might then be executed in a cluster that this node creates.
    if has_chosen && own == ClusterId::NONE {
        return state.no_quorum(Duration::ZERO).await.into_response();
    }
    if has_chosen && named != own.to_string() {
        let why = "this node belongs to another cluster than the one that the client uses";
        return Diagnostic::new(Code::WrongCluster, why).into_response();
    }
    let mut response = next.run(request).await;
    let id = if has_chosen {
        Some(named)
    } else {
        // A node without a master may be left over from a lost cluster, which the client must not choose.
        let status =
            state.node.status().await.filter(|status| status.master_fresh && status.cluster == state.node.cluster());
        status.and_then(|status| HeaderValue::try_from(status.cluster.to_string()).ok())
    };
    if let Some(id) = id {
        response.headers_mut().insert(ONLY_CLUSTER_HEADER, id);
    }
    response
}

impl HttpState {
    /// Returns the id of this node's cluster, unless the node has not joined one yet.
    pub(crate) async fn cluster_id(&self) -> Option<String> {
        let cluster = self.node.status().await?.cluster;
        (cluster != ClusterId::NONE).then(|| cluster.to_string())
    }

    /// Rejects a request that names another cluster.
    pub(super) async fn check_cluster_id(&self, headers: &HeaderMap) -> Result<(), Diagnostic> {
        let Some(named) = headers.get(CLUSTER_ID_HEADER).filter(|id| !id.is_empty()) else { return Ok(()) };
        match self.cluster_id().await {
            Some(own) if *named == own => Ok(()),
            Some(_) => {
                // Each request would carry the memory of this read, if that were not boxed.
                Box::pin(self.confirm_own_cluster(headers)).await?;
                let why = format!("the session belongs to another cluster than the node {}", self.node.identity().name);
                Err(Diagnostic::new(Code::NoSession, why)
                    .hint("this cluster was restored or rebuilt, so open a new session"))
            }
            None => Err(self.no_quorum(Duration::ZERO).await),
        }
    }

    /// Confirms with a linearizable read that this node's cluster has a quorum, for a request that names another
    /// cluster. The error lets the client try its next node.
    pub(crate) async fn confirm_own_cluster(&self, headers: &HeaderMap) -> Result<(), Diagnostic> {
        // The result is not shown, so the read needs no permission.
        let client = self.node.client().timeout(timeout_of(headers));
        self.answer(client.status()).await.map(drop).map_err(|error| {
            error.cause(format!("the node {} is in another cluster than this client", self.node.identity().name))
        })
    }
}

const ONLY_CLUSTER_HEADER: HeaderName = HeaderName::from_static(ONLY_CLUSTER);
const CLUSTER_ID_HEADER: HeaderName = HeaderName::from_static(CLUSTER_ID);
