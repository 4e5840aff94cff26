//! Calls of endpoints, with the types of their declarations.

use std::time::Duration;

use protocol::state::RightId;
use serde::de::DeserializeOwned;

use super::{Cluster, Request};
use crate::coordination::rights::{self, RightQuery};
use crate::diagnostic::Diagnostic;
use crate::endpoint::{Endpoint, Fills, Input};
use crate::pages::{Page, Paged};
use crate::tasks::task::{self, TaskQuery};
use crate::types::{Document, Holder, Right, Task};

impl Cluster {
    /// Calls an endpoint with the parameters of its path, and its query or body.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    pub fn call<P, I: Input, A: DeserializeOwned, F: Fills<P>>(
        &self,
        endpoint: Endpoint<P, I, A>,
        path: F,
        input: &I::Sent,
    ) -> impl Future<Output = Result<A, Diagnostic>> + use<'_, P, I, A, F> {
        self.fetch(endpoint.request(path, input))
    }

    /// Sends a request of [`Endpoint::request`], and returns its answer.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    pub async fn fetch<A: DeserializeOwned>(&self, request: Request<A>) -> Result<A, Diagnostic> {
        self.send(request).await?.answer()
    }

    /// Like [`Cluster::fetch`], for a request that asks the node to wait for as long as `wait`. The timeout of this
    /// client does not include that time.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    pub async fn poll<A: DeserializeOwned>(&self, request: Request<A>, wait: Duration) -> Result<A, Diagnostic> {
        self.waiting(wait).fetch(request.waits(wait)).await
    }

    /// Returns the pages of a list, from the position in the query on. Together they have at most `limit` rows.
    #[must_use]
    pub fn pages<Q, A>(&self, endpoint: Endpoint<(), Q, A>, query: Q, limit: u32) -> Pages<'_, Q, A> {
        Pages { cluster: self, endpoint, query, left: limit }
    }

    /// Waits until a task has ended, for as long as it takes, and returns it.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    pub async fn ended(&self, task: &str) -> Result<Document<Task>, Diagnostic> {
        loop {
            let view = self.poll(task::GET.document().request(task, &TaskQuery { wait: Some(TURN) }), TURN).await?;
            if view.is_final {
                return Ok(view);
            }
        }
    }

    /// Returns a right with all of its holders. Begins again if the right changed between two pages.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    pub async fn holders(&self, right: &RightId) -> Result<Right<Document<Holder>>, Diagnostic> {
        let page =
            |after_fence| self.call(rights::GET.rows(), right, &RightQuery { after_fence, ..Default::default() });
        let mut whole = page(None).await?;
        while whole.more {
            let Some(last) = whole.holders.last() else { break };
            let next = page(Some(protocol::Fence(last.fence))).await?;
            if next.revision == whole.revision {
                whole.holders.extend(next.holders);
                whole.more = next.more;
            } else {
                whole = page(None).await?;
            }
        }
        Ok(whole)
    }
}

/// A list that is read page by page.
pub struct Pages<'a, Q, A> {
    cluster: &'a Cluster,
    endpoint: Endpoint<(), Q, A>,
    query: Q,
    /// The number of rows that may follow. It is zero at the end of the list.
    left: u32,
}

impl<Q: Input<Sent = Q> + Paged, A: Page + DeserializeOwned> Pages<'_, Q, A> {
    /// Returns the next page, or `None` after the last one. A page may be empty.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    pub async fn next(&mut self) -> Result<Option<A>, Diagnostic> {
        let limit = self.left.min(PAGE);
        if limit == 0 {
            return Ok(None);
        }
        self.query.set_limit(limit);
        let page = self.cluster.call(self.endpoint, (), &self.query).await?;
        self.left = self.left.saturating_sub(u32::try_from(page.count()).unwrap_or(u32::MAX));
        match page.next(limit as usize) {
            Some(next) => self.query.move_to(next)?,
            None => self.left = 0,
        }
        Ok(Some(page))
    }
}

/// Time that one request for the end of a task waits at a node.
const TURN: Duration = Duration::from_secs(2);

/// Number of rows that one request asks for. A node returns no more than this.
const PAGE: u32 = 1_000;
