//! The cluster that a client with several addresses uses. [`ClusterChoice`] has the rule.
//!
//! The client names its cluster in the header [`ONLY_CLUSTER`] of each request, or asks for it with [`ANY_CLUSTER`]. A
//! node of another cluster refuses the request before it looks at the token.

use std::sync::Arc;

use axum::http::HeaderValue;
use parking_lot::Mutex;
use tenure_protocol::client::ClusterChoice;

/// The header with the id of the only cluster that may serve a request. A node that has a master responds with its
/// own id in the same header.
pub const ONLY_CLUSTER: &str = "x-only-cluster";

/// The value of [`ONLY_CLUSTER`] from a client that has not chosen a cluster yet.
pub const ANY_CLUSTER: &str = "any";

/// The choice of a client and its clones.
#[derive(Debug)]
pub(super) struct SharedChoice {
    /// The addresses that the user has given. Only they count towards a change of the cluster.
    given: Arc<[String]>,
    choice: Mutex<ClusterChoice<String, HeaderValue>>,
}

impl SharedChoice {
    pub(super) fn new(given: Arc<[String]>) -> Arc<Self> {
        Arc::new(Self { given, choice: Mutex::default() })
    }

    /// Returns the value of [`ONLY_CLUSTER`] for the next request.
    pub(super) fn header(&self) -> HeaderValue {
        self.choice.lock().chosen().cloned().unwrap_or(HeaderValue::from_static(ANY_CLUSTER))
    }

    /// Notes the cluster that has served a request. Returns false if a concurrent request has chosen another one.
    pub(super) fn served(&self, node: &str, cluster: &HeaderValue) -> bool {
        let mut choice = self.choice.lock();
        choice.chosen().is_none_or(|chosen| chosen == cluster)
            && choice.found(node.to_owned(), cluster.clone(), self.given.len())
    }

    /// Notes that a node has refused a request for the cluster `named`. Returns true if the client stays with it.
    pub(super) fn refused(&self, node: &str, named: &HeaderValue) -> bool {
        let mut choice = self.choice.lock();
        if choice.chosen() == Some(named) && self.given.iter().any(|given| given == node) {
            choice.found_other(node.to_owned(), self.given.len());
        }
        choice.chosen() == Some(named)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::http::{HeaderMap, StatusCode};
    use axum::response::IntoResponse as _;

    use super::*;
    use crate::client::tests::{DOCUMENT, serve};
    use crate::client::{Cluster, Request};
    use crate::diagnostic::{Code, Diagnostic};

    #[tokio::test]
    async fn a_client_skips_another_cluster_until_most_of_its_addresses_lead_there() {
        let clusters = Arc::new(Mutex::new(["old"; 3]));
        let mut nodes = Vec::new();
        for index in 0..3 {
            let clusters = Arc::clone(&clusters);
            let respond = async move |headers: HeaderMap| {
                let own = clusters.lock()[index];
                if headers[ONLY_CLUSTER] == ANY_CLUSTER || headers[ONLY_CLUSTER] == own {
                    return ([(ONLY_CLUSTER, own)], DOCUMENT).into_response();
                }
                let problem = Diagnostic::new(Code::WrongCluster, "another cluster").to_problem();
                (StatusCode::INTERNAL_SERVER_ERROR, problem.to_string()).into_response()
            };
            nodes.push(serve(axum::Router::new().fallback(respond)).await);
        }
        let client = Cluster::new(nodes).timeout(Duration::from_mins(1));
        for (now, expected) in [(["old"; 3], "old"), (["new", "old", "old"], "old"), (["new"; 3], "new")] {
            *clusters.lock() = now;
            let reply = client.send(Request::get("/v1/status")).await.unwrap();
            assert_eq!(reply.header(ONLY_CLUSTER), Some(expected));
        }
    }
}
