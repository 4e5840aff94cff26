//! Long responses, which are read in chunks.
//!
//! # Invariants
//!
//! * A response comes from one node. It cannot continue at another one.
//! * The time limit applies to each wait for the node, not to the whole response.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};

use super::exchange::{BODY_MAX, MARGIN_MAX, root_cause};
use super::{Cluster, Request, proxies};
use crate::cluster::status;
use crate::diagnostic::{Code, Diagnostic};

/// A long response of one node.
#[derive(Debug)]
pub struct Download {
    /// The address of the node.
    pub node: String,
    body: Body,
    timeout: Duration,
}

impl Cluster {
    /// Requests a long response, which the caller reads in chunks.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`]. The request is sent to one node, after a short request has found one that can respond.
    pub async fn open(&self, path: &str) -> Result<Download, Diagnostic> {
        // For a stale read, any node that responds will do. Otherwise the node must reach the master.
        let probe = if self.is_stale { status::STATUS.path(()) } else { status::MASTER.path(()) };
        let node = self.send(Request::get(probe)).await?.node;

        let timeout = self.timeout;
        // The node gets a shorter time limit than the client, so that the client receives the node's error, which says
        // more than a timeout would.
        let node_timeout = timeout - MARGIN_MAX.min(timeout / 4);
        // A node on this machine that requires HTTPS or a token may have another address for its local clients.
        let local_address = self.local_way(&node).await;
        let request = Request::get(path);
        let message = self.message(&request, local_address.as_deref().unwrap_or(&node), node_timeout)?;
        let response = match tokio::time::timeout(timeout, self.http.request(message)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Err(broken_connection_error(&node, &root_cause(&error))),
            Err(_) => return Err(timeout_error(&node, timeout)),
        };
        let (head, body) = response.into_parts();

        // A proxy may have answered in place of the node. First check the headers alone, with an empty body. If they
        // show a successful response of a node, the body is streamed.
        if head.status.is_success() && proxies::is_from_node(&request, &head, &[]) {
            return Ok(Download { node, body: Body::new(body), timeout });
        }

        // Otherwise read the whole body, which shows whether a proxy has sent it, and holds the node's error if any.
        let whole = tokio::time::timeout(timeout, Limited::new(body, BODY_MAX).collect()).await;
        let whole = whole.ok().and_then(Result::ok).map(|whole| whole.to_bytes()).unwrap_or_default();
        if !proxies::is_from_node(&request, &head, &whole) {
            let why = format!("no node was reached at {node}: {}", proxies::in_words(&head));
            return Err(Diagnostic::new(Code::Unreachable, why).hint(proxies::REMEDY));
        }
        if head.status.is_success() {
            return Ok(Download { node, body: Body::from(whole), timeout });
        }
        Err(Diagnostic::from_problem(head.status.as_u16(), &whole))
    }
}

impl Download {
    /// Returns the next bytes, or `None` at the end.
    ///
    /// # Errors
    ///
    /// If the connection breaks, or if the node sends nothing for as long as the timeout of the client.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Diagnostic> {
        loop {
            let frame = tokio::time::timeout(self.timeout, self.body.frame()).await;
            match frame.map_err(|_| timeout_error(&self.node, self.timeout))? {
                None => return Ok(None),
                Some(Err(error)) => return Err(broken_connection_error(&self.node, &root_cause(&error))),
                // Other frames carry headers.
                Some(Ok(frame)) => {
                    if let Ok(bytes) = frame.into_data() {
                        return Ok(Some(bytes));
                    }
                }
            }
        }
    }
}

fn broken_connection_error(node: &str, why: &str) -> Diagnostic {
    Diagnostic::new(Code::Unreachable, format!("the connection to {node} broke before the answer was complete: {why}"))
        .hint("try again; the log of that node has the reason if the node ended the answer")
}

fn timeout_error(node: &str, timeout: Duration) -> Diagnostic {
    Diagnostic::new(Code::Deadline, format!("{node} sent nothing for {timeout:?}"))
        .hint("try again, or choose another node with --node")
}
