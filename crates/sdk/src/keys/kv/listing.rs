//! Lists of keys, page by page.

use std::future::IntoFuture;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _, stream};
use tenure_protocol::Revision;
use tenure_state::{KeyPage, List, Query, Value};

use super::read;
use crate::client::Client;
use crate::error::Error;

/// A request to list keys. Await it to get one page. Dropping the future stops waiting for the response.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(kv: Kv) -> Result<(), Error> {
/// let page = kv.list("jobs/").keys_only().limit(100).await?;
/// if page.more {
///     let last = page.entries.last().map_or("", |(key, _)| key);
///     println!("and on from {last}: {:?}", kv.list("jobs/").after(last).await?);
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "nothing is read until this is awaited"]
#[derive(Clone)]
pub struct Listing {
    client: Client,
    list: List,
    is_stale: bool,
}

/// A page of a list of keys.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let page = client.kv().list("workers/").limit(10).await?;
/// println!("{} keys at {}, more: {}", page.entries.len(), page.revision, page.more);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The keys and their values.
    pub entries: Vec<(String, Value)>,
    /// True if there are more keys after this page.
    pub more: bool,
    /// The revision of the state that this page shows.
    pub revision: Revision,
}

impl Listing {
    pub(super) fn new(client: Client, prefix: String) -> Self {
        Self { client, list: List { prefix, limit: PAGE, ..List::default() }, is_stale: false }
    }

    /// Begins after this key.
    pub fn after(mut self, key: impl Into<String>) -> Self {
        self.list.after = key.into();
        self
    }

    /// Sets the maximum number of keys. The default and the upper limit are 1,000. A page has fewer keys if their
    /// values are large.
    pub fn limit(mut self, limit: u32) -> Self {
        self.list.limit = limit;
        self
    }

    /// Lists only the keys. Their values are empty.
    pub fn keys_only(mut self) -> Self {
        self.list.keys_only = true;
        self
    }

    /// Makes this a stale read, which uses the local state of the contacted node. It needs no quorum, but the newest
    /// writes may be missing.
    pub fn stale(mut self) -> Self {
        self.is_stale = true;
        self
    }

    /// Returns all keys as a stream, and reads each page when it is needed. Each page has its own revision. For a
    /// consistent list with all later changes, use a watch with a snapshot.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// # use futures_util::TryStreamExt;
    /// let mut all = std::pin::pin!(client.kv().list("workers/").stream());
    /// while let Some((key, _)) = all.try_next().await? {
    ///     println!("{key}");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn stream(self) -> impl Stream<Item = Result<(String, Value), Error>> + Send + 'static {
        let pages = stream::try_unfold(Some(self), |listing| async move {
            let Some(listing) = listing else { return Ok(None) };
            let page = listing.clone().await?;
            let last = page.entries.last().filter(|_| page.more).map(|(key, _)| key.clone());
            let next = last.map(|last| listing.after(last));
            Ok::<_, Error>(Some((stream::iter(page.entries).map(Ok), next)))
        });
        pages.try_flatten()
    }
}

impl IntoFuture for Listing {
    type Output = Result<Page, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move {
            let KeyPage { entries, more, at } =
                read(&self.client, Query::List(self.list), self.is_stale).await?.try_into()?;
            Ok(Page { entries, more, revision: at })
        }
        .boxed()
    }
}

const PAGE: u32 = 1_000;
