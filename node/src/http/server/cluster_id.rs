//! The header `X-Cluster-Id`, with which a client names the cluster that has opened its session.
//!
//! A cluster that was rebuilt from empty disks numbers its sessions and claims from the start. Without this check, a
//! client that has survived the old cluster could renew or end the session of another client.
//!
//! A different id alone does not tell which of the two clusters was replaced: this node may be left over from the old
//! one. So a node gives a final response only after it has confirmed that its own cluster has a quorum.

use std::time::Duration;

use api::diagnostic::{Code, Diagnostic};
use api::keys::kv::CLUSTER_ID;
use axum::http::HeaderMap;
use protocol::ClusterId;

use super::explain::timeout_of;
use crate::http::HttpState;

impl HttpState {
    /// Returns the id of this node's cluster, unless the node has not joined one yet.
    pub(crate) async fn cluster_id(&self) -> Option<String> {
        let cluster = self.node.status().await?.cluster;
        (cluster != ClusterId::NONE).then(|| cluster.to_string())
    }

    /// Rejects a request that names another cluster.
    pub(super) async fn check_cluster_id(&self, headers: &HeaderMap) -> Result<(), Diagnostic> {
        let Some(named) = headers.get(CLUSTER_ID).filter(|id| !id.is_empty()) else { return Ok(()) };
        match self.cluster_id().await {
            Some(own) if *named == own => Ok(()),
            Some(_) => {
                self.confirm_own_cluster(headers).await?;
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
