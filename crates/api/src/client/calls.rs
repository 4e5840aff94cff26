//! Calls of endpoints, with the types of their declarations.
//!
//! This is the typed part of `Cluster`, the HTTP client. `call` builds a request and decodes the response. `fetch`
//! takes a request that is already built, and `poll` does the same for a long poll. In the signatures, `P` is the type
//! of the path's parameters, `I` or `Q` the type of the body or query, and `A` the type of the response.
//!
//! The other methods build on these. `pages` reads a list page by page, `deliver` sends a message to an actor, `ended`
//! waits for a task, and `holders` reads all holders of a lock or another primitive. A `Document<T>` is a decoded `T`
//! together with the JSON that the node sent.

use std::marker::PhantomData;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tenure_state::RightId;
use tenure_state::bounds::MAX_KEEP;

use super::{Cluster, LONG_POLL, Request};
use crate::actors::messages::FREE_KEY;
use crate::coordination::rights::{self, RightPosition, RightQuery};
use crate::diagnostic::Diagnostic;
use crate::endpoint::query::QueryParameter;
use crate::endpoint::{Endpoint, Fills, Input, Name, UnparsedBody};
use crate::pages::{Page, Paged, continuation};
use crate::tasks::task::{self, TaskQuery};
use crate::types::{Document, Holder, NewMessage, Right, Task, millis};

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

    /// Sends a request of [`Endpoint::request`], and returns its response.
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
        self.pages_of(endpoint, (), query, limit)
    }

    /// Like [`Cluster::pages`], for a list whose path has parameters.
    #[must_use]
    pub fn pages_of<P, Q, A>(
        &self,
        endpoint: Endpoint<P, Q, A>,
        path: impl Fills<P>,
        query: Q,
        limit: u32,
    ) -> Pages<'_, Q, A> {
        Pages { cluster: self, request: endpoint.at(path).answering(), query, left: limit, page: PhantomData }
    }

    /// Delivers a message to the durable actor with this kind and key, through an endpoint of
    /// [`messages`](crate::actors::messages). A message without an idempotency key gets a random key, so that it takes
    /// effect once even if several nodes are asked.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`]. `maybe_applied` is true if any of the nodes may have stored the message.
    pub async fn deliver<A: DeserializeOwned>(
        &self,
        endpoint: Endpoint<(Name, Name), UnparsedBody<NewMessage>, A>,
        actor: (&str, &str),
        mut message: NewMessage,
    ) -> Result<A, Diagnostic> {
        // The idempotency key (`once`) must be stored for longer than this request is retried. A key from the caller
        // is also stored for as long as the caller wants. A random key is of no use after the retries.
        let for_retries = millis(self.timeout.saturating_add(LATE_REQUEST).min(MAX_KEEP));
        let for_caller = message.once.is_some().then(|| message.keep_ms.unwrap_or(millis(KEEP)));
        message.keep_ms = for_caller.max(Some(for_retries));
        // The caller's key is freed after a failure, so that the caller can try again. A random key must stay in use,
        // or a late copy of the request could still take effect.
        let frees_key = if message.once.is_some() { "1" } else { "0" };
        message.once.get_or_insert_with(|| format!("{:032x}", rand::random::<u128>()));
        self.send_once(endpoint.request(actor, &message).header(FREE_KEY, frees_key)).await?.answer()
    }

    /// Waits until a task has ended, for as long as it takes, and returns it.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    pub async fn ended(&self, task: &str) -> Result<Document<Task>, Diagnostic> {
        loop {
            let view =
                self.poll(task::GET.document().request(task, &TaskQuery { wait: Some(LONG_POLL) }), LONG_POLL).await?;
            if view.is_final {
                return Ok(view);
            }
        }
    }

    /// Returns a primitive with all of its holders. Begins again if the primitive changed between two pages.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    pub async fn holders(&self, right: &RightId) -> Result<Right<Document<Holder>>, Diagnostic> {
        let page = |after: Option<RightPosition>| {
            let query = RightQuery { after, waiters: after.is_none(), ..Default::default() };
            self.call(rights::GET.rows(), right, &query)
        };
        let mut whole = page(None).await?;
        while let Some(after) = continuation(whole.next.as_deref(), whole.more)? {
            let after: Option<RightPosition> = QueryParameter::read(after)?;
            let rest = page(after).await?;
            if rest.revision == whole.revision {
                whole.holders.extend(rest.holders);
                (whole.next, whole.more) = (rest.next, rest.more);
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
    /// The request without its query.
    request: Request,
    query: Q,
    page: PhantomData<fn() -> A>,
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
        // `write` adds the query to the request, and `answering` only sets the type of the response.
        let page: A = self.cluster.fetch(Q::write(&self.query, self.request.clone()).answering()).await?;
        self.left = self.left.saturating_sub(u32::try_from(page.count()).unwrap_or(u32::MAX));
        match continuation(page.next(), self.left > 0 && page.is_partial(limit as usize))? {
            Some(next) => self.query.move_to(next)?,
            None => self.left = 0,
        }
        Ok(Some(page))
    }
}

/// The default time for which a node stores the idempotency key of a message.
const KEEP: Duration = Duration::from_hours(1);

/// The time for which a key is stored beyond the timeout. A frozen node may still hold a request that this client has
/// abandoned. If it resumes within this time, the key keeps the message from being handled twice.
const LATE_REQUEST: Duration = Duration::from_mins(10);

/// Number of rows that one request asks for. A node returns no more than this.
const PAGE: u32 = 1_000;
