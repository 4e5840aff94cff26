//! Hedged requests, which go to further nodes while the first node has not responded yet.
//!
//! Suppose that a client suddenly reaches only the last of three nodes. If it asked one node after the other, the two
//! unreachable nodes would use up nearly all the time for the renewal of its session. And if the last node has lost its
//! link to the master, it needs more than a second to find a way through another voter. So a hedged request keeps its
//! slow tries running, and adds further ones.
//!
//! A *try* sends the request to one node, and a *pass* starts one try at each node. Each pass begins with the
//! *preferred* node, which is usually the node that responded last.
//!
//! The rule for a refused token differs from the rule in `failover.rs`. Tries overlap here, so nodes of another cluster
//! may refuse before the preferred node has responded. No refusal ends the request early until that node has refused.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::failover::refuses_token;
use super::{Cluster, Reply, Request};
use crate::diagnostic::Diagnostic;

impl Cluster {
    /// Sends an urgent request to the preferred node and, until a node responds, also to the other nodes. All nodes are
    /// asked within the first quarter of the timeout. The request must be harmless if several nodes execute it.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    #[doc(hidden)]
    pub async fn send_hedged<A>(&self, request: Request<A>) -> Result<Reply<A>, Diagnostic> {
        self.send_hedged_raw(&request.answering()).await.map(Reply::answering)
    }

    async fn send_hedged_raw(&self, request: &Request) -> Result<Reply, Diagnostic> {
        let (preferred, node_count) = (self.preferred.load(Ordering::Relaxed), self.nodes.len());
        let spread = SPREAD_MAX.min(self.timeout / 4);

        // Schedule all tries. The passes divide the timeout evenly, and the tries of a pass divide `spread`.
        let mut tries = FuturesUnordered::new();
        for try_number in 0..PASSES * node_count {
            let index = (preferred + try_number) % node_count;
            let start_of_pass = self.timeout.mul_f64((try_number / node_count) as f64 / PASSES as f64);
            let delay = start_of_pass + spread.mul_f64((try_number % node_count) as f64 / node_count as f64);
            let timeout = self.timeout.saturating_sub(delay);
            let client = Self { timeout, is_hedged: true, ..self.only(&self.nodes[index]) };
            tries.push(async move {
                tokio::time::sleep(delay).await;
                (try_number, client.send(request.clone()).await)
            });
        }

        // Take the first success, or the first error that is final.
        let mut errors = Vec::new();
        // The indexes of the nodes that have refused the token.
        let mut refusing_nodes = BTreeSet::new();
        while let Some((try_number, result)) = tries.next().await {
            let index = (preferred + try_number) % node_count;
            match result {
                Ok(reply) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    self.is_preferred_up.store(true, Ordering::Relaxed);
                    return Ok(reply);
                }
                // The preferred node may belong to another cluster, too. Its refusal of the token is final only if a
                // majority agrees, or if no other node has responded by the last pass.
                Err(error) if refuses_token(&error) => {
                    refusing_nodes.insert(index);
                    let is_last_pass = try_number / node_count == PASSES - 1;
                    let has_majority_refused = refusing_nodes.len() > node_count / 2;
                    if refusing_nodes.contains(&preferred) && (has_majority_refused || is_last_pass) {
                        return Err(error);
                    }
                    errors.push(error);
                }
                // The preferred node's error is final. If that node has refused the token, any node's error is.
                Err(error)
                    if (index == preferred || refusing_nodes.contains(&preferred)) && !error.code.is_retryable() =>
                {
                    return Err(error);
                }
                // A retryable error does not end the request. Nor does an error of another node, which may belong to
                // another cluster while the preferred node is only slow.
                Err(error) => errors.push(error),
            }
        }

        // A refusal says more than a missing response.
        Err(errors.into_iter().min_by_key(|error| error.code.is_retryable()).unwrap_or_else(|| self.unreachable(&[])))
    }
}

/// The number of tries that may be in progress at each node. A later try uses another connection, which helps if a NAT
/// has dropped the first one, or if a load balancer has passed it to a frozen node.
const PASSES: usize = 3;

/// Maximum time until a hedged request has gone to all nodes.
const SPREAD_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::client::tests::{DOCUMENT, serve};

    #[tokio::test]
    async fn a_hedged_request_reaches_the_last_node_while_the_others_are_silent() {
        let silent = [TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap()];
        let [one, two] = silent.each_ref().map(|node| node.local_addr().unwrap().to_string());
        let well = serve(axum::Router::new().fallback(async || DOCUMENT)).await;
        // No try at a silent node ends during the test.
        let long = Duration::from_hours(1);
        let cluster = Cluster { share_max: long, ..Cluster::new([one, two, well.clone()]).within(long) };
        let reply = tokio::time::timeout(Duration::from_mins(1), cluster.send_hedged(Request::get("/v1/status"))).await;
        assert_eq!(reply.expect("the last node was not asked").unwrap().node, well);
        assert_eq!(cluster.preferred.load(Ordering::Relaxed), 2);
    }

    #[tokio::test]
    async fn a_hedged_request_gives_a_node_nearly_all_its_time() {
        let respond = async |headers: axum::http::HeaderMap| {
            let share_ms: u64 = headers["x-timeout-ms"].to_str().unwrap().parse().unwrap();
            assert!(share_ms > 50_000, "{share_ms}");
            DOCUMENT
        };
        let (node, timeout) = (serve(axum::Router::new().fallback(respond)).await, Duration::from_mins(1));
        let cluster = Cluster { share_max: timeout, ..Cluster::new([node]).within(timeout) };
        cluster.send_hedged(Request::get("/v1/status")).await.unwrap();
    }
}
