//! Watches: changes of keys as a stream.
//!
//! Each query begins at the last revision that the stream has received, and any reachable node can serve it. So the
//! failure of a node or link delays the stream, but no change is skipped.
//!
//! A revision has a meaning only in the cluster that has issued it. If another cluster responds, or the caller starts
//! from a revision that the cluster has not reached, the watch reports a gap.
//!
//! A snapshot comes in pages, and each page has its own revision. The changes then begin after the revision of the
//! first page. Changes that a page already contains are left out, so until the changes have reached the revision of the
//! last page, the keys may be a mixture of several revisions. The watch marks that point with a progress event.
//!
//! For example, the keys `a` to `m` are read at revision 10, and the rest at revision 12. A change of `c` at revision
//! 11 is reported, because its page lacks it. A change of `x` at revision 11 is left out.
//!
//! `Watching` is the request, and `Watch` is the stream that the caller gets. `Watcher` is the state behind that
//! stream: its method `next` fills the queue `ready` by calling `check_revision`, `read_page` or `read_changes`.

use std::collections::VecDeque;
use std::future::IntoFuture;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use tenure_protocol::{ClusterId, Revision};
use tenure_state::{Changes, KeyChange, KeyEnd, KeyEvent, Value};

use super::listing::{Listing, Page};
use crate::client::{Client, ClientInternals as _, PAUSE};
use crate::error::Error;

/// A request to watch keys. Await it to start the watch.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// # use tenure::Revision;
/// let watch = client.kv().watch("workers/").from(Revision(120)).await?;
/// # drop(watch);
/// # Ok(()) }
/// ```
#[must_use = "nothing is watched until this is awaited"]
pub struct Watching {
    client: Client,
    prefix: String,
    after: Option<Revision>,
    /// True if `after` is a revision of another cluster.
    is_foreign: bool,
    has_snapshot: bool,
}

/// A running watch, which reports changes of keys.
///
/// ```no_run
/// use tenure::kv::WatchEvent;
/// use tenure::prelude::*;
///
/// async fn follow(client: Client) -> Result<(), Error> {
///     let mut watch = client.kv().watch("workers/").with_snapshot().await?;
///     while let Some(event) = watch.next().await {
///         match event? {
///             WatchEvent::Snapshot(page) => page.entries.iter().for_each(|(key, _)| println!("{key} is here")),
///             WatchEvent::Put { key, .. } => println!("{key} was set"),
///             WatchEvent::Delete { key, why, .. } => println!("{key} is gone: {why:?}"),
///             WatchEvent::Resync { .. } => println!("a snapshot follows: forget what you know"),
///             _ => {} // no change for some time
///         }
///     }
///     Ok(())
/// }
/// ```
///
/// Created by [`Kv::watch`](crate::keys::kv::Kv::watch). The watch ends when it is dropped.
#[must_use = "a watch ends when it is dropped"]
pub struct Watch {
    events: BoxStream<'static, Result<Told, Error>>,
    has_more: bool,
}

/// An event with its position in a revision or a snapshot, for a caller that forwards events, such as the HTTP server.
#[doc(hidden)]
pub struct Told {
    /// The event.
    pub event: WatchEvent,
    /// True unless another change of the same revision follows.
    pub is_last: bool,
    /// True if the event belongs to a snapshot, and is not its last one.
    pub is_mid_snapshot: bool,
}

/// An event of a watch.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// # use tenure::kv::WatchEvent;
/// let mut watch = client.kv().watch("workers/").await?;
/// if let Some(WatchEvent::Delete { key, why, .. }) = watch.next().await.transpose()? {
///     println!("{key} is gone: {why:?}");
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchEvent {
    /// A page of the current keys. Each page has its own revision, and the last page has `more: false`. If the
    /// revisions differ, the changes that earlier pages lack follow it, and then [`WatchEvent::Progress`] with its
    /// revision.
    Snapshot(Page),
    /// A key was set.
    Put {
        /// The key.
        key: String,
        /// The new value. Its field `modified` is the revision of the change.
        value: Value,
    },
    /// A key was removed.
    Delete {
        /// The key.
        key: String,
        /// The reason.
        why: KeyEnd,
        /// The revision of the change.
        revision: Revision,
    },
    /// There was no change for some time. All changes up to this revision were reported.
    Progress {
        /// The revision.
        revision: Revision,
    },
    /// Changes up to this revision may have been missed, because they are no longer stored, or because the cluster was
    /// restored or rebuilt. Discard what you know about the keys. A watch with a snapshot sends a new snapshot next.
    /// Any other watch continues from this revision, which is lower than earlier ones if the cluster was rebuilt.
    Resync {
        /// The revision.
        revision: Revision,
    },
}

impl WatchEvent {
    /// Returns the revision of a change, or `None` for any other event.
    fn changed_at(&self) -> Option<Revision> {
        match self {
            Self::Put { value, .. } => Some(value.modified),
            Self::Delete { revision, .. } => Some(*revision),
            Self::Snapshot(_) | Self::Progress { .. } | Self::Resync { .. } => None,
        }
    }
}

impl Watching {
    pub(super) fn new(client: Client, prefix: String) -> Self {
        Self { client, prefix, after: None, is_foreign: false, has_snapshot: false }
    }

    /// Begins with a snapshot of the current keys, followed by all changes since then. Together with
    /// [`Watching::from`], the snapshot is sent only if the changes since that revision are no longer stored.
    pub fn with_snapshot(mut self) -> Self {
        self.has_snapshot = true;
        self
    }

    /// Begins after this revision. If the changes since then are no longer stored, or the cluster has not reached this
    /// revision, the first event is [`WatchEvent::Resync`].
    pub fn from(mut self, revision: Revision) -> Self {
        self.after = Some(revision);
        self
    }

    /// Declares that the revision of [`Watching::from`] belongs to another cluster.
    #[doc(hidden)]
    pub fn of_another_cluster(mut self) -> Self {
        self.is_foreign = true;
        self
    }
}

impl IntoFuture for Watching {
    type Output = Result<Watch, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move {
            // The watch begins after the caller's revision, or else with a snapshot, or else at the newest revision.
            // With a snapshot, zero is a placeholder until the first page has been read.
            let reading = (self.has_snapshot && self.after.is_none()).then(SnapshotProgress::default);
            let after = match self.after {
                Some(revision) => revision,
                None if self.has_snapshot => Revision(0),
                None => newest(&self.client).await?,
            };
            let origin = match self.after {
                Some(_) if self.is_foreign => RevisionOrigin::Foreign,
                // The caller's revision is compared with the newest one before any change is read. A client with stale
                // reads skips this, because a node that lags behind would make a valid revision look too new.
                Some(_) if !self.client.is_stale() => RevisionOrigin::Unchecked,
                _ => RevisionOrigin::Own,
            };
            let watcher = Watcher::new(self.client, self.prefix, self.has_snapshot, after);
            let mut watcher = Watcher { reading, origin, ..watcher };
            // The first page is read now. So all changes from here on are reported, even if the caller reads the stream
            // late.
            watcher.read_page().await?;
            Ok(Watch { events: stream::unfold(watcher, Watcher::next).boxed(), has_more: false })
        }
        .boxed()
    }
}

impl Watch {
    /// Returns the next event. Cancellation safe: the next call returns an event that was not returned. The watch ends
    /// after an error that a retry cannot solve.
    pub async fn next(&mut self) -> Option<Result<WatchEvent, Error>> {
        futures_util::StreamExt::next(self).await
    }

    /// Returns true if the last event was only a part of a snapshot or of a transaction. Whenever this is false, a copy
    /// of the keys that has applied all events equals the keys of the cluster at one revision.
    #[must_use]
    pub fn has_more(&self) -> bool {
        self.has_more
    }

    /// Returns the events, each with a mark for the end of its revision.
    #[doc(hidden)]
    pub fn told(self) -> BoxStream<'static, Result<Told, Error>> {
        self.events
    }
}

impl Stream for Watch {
    type Item = Result<WatchEvent, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let told = ready!(self.events.poll_next_unpin(context));
        self.has_more = matches!(&told, Some(Ok(told)) if told.is_mid_snapshot || !told.is_last);
        Poll::Ready(told.map(|told| told.map(|told| told.event)))
    }
}

/// The state of a watch.
struct Watcher {
    client: Client,
    prefix: String,
    has_snapshot: bool,
    /// All changes up to this revision were reported or are in a page.
    after: Revision,
    origin: RevisionOrigin,
    /// The id of the cluster that has responded last. It is `None` for a client whose cluster cannot change.
    cluster: Option<ClusterId>,
    /// The snapshot that is being read, if there is one.
    reading: Option<SnapshotProgress>,
    /// The last key and the revision of each page. They are kept until the changes have reached the revision of every
    /// page.
    pages: Vec<(String, Revision)>,
    /// The events that wait for the caller, each with the value for [`Told::is_mid_snapshot`].
    ready: VecDeque<(WatchEvent, bool)>,
    has_failed: bool,
}

/// The cluster that has issued the revision at which a watch stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RevisionOrigin {
    /// The cluster that responds to the client.
    Own,
    /// The caller has supplied the revision, and it has not been compared with the newest one yet.
    Unchecked,
    /// A cluster that was replaced.
    Foreign,
}

/// Progress of a snapshot.
#[derive(Default)]
struct SnapshotProgress {
    /// The last key that was reported.
    last: Option<String>,
}

impl Watcher {
    fn new(client: Client, prefix: String, has_snapshot: bool, after: Revision) -> Self {
        let (pages, ready) = (Vec::new(), VecDeque::new());
        let (origin, cluster) = (RevisionOrigin::Own, client.backend().cluster());
        Self { client, prefix, has_snapshot, after, origin, cluster, reading: None, pages, ready, has_failed: false }
    }

    async fn next(mut self) -> Option<(Result<Told, Error>, Self)> {
        if self.has_failed {
            return None;
        }
        loop {
            if let Some((event, is_mid_snapshot)) = self.ready.pop_front() {
                // A response contains all changes of a revision, so any further change of this revision is next in
                // `ready`.
                let next = self.ready.front().and_then(|(next, _)| next.changed_at());
                let is_last = next.is_none() || next != event.changed_at();
                return Some((Ok(Told { event, is_last, is_mid_snapshot }), self));
            }
            let step = match self.origin {
                RevisionOrigin::Unchecked | RevisionOrigin::Foreign => self.check_revision().await,
                RevisionOrigin::Own if self.reading.is_some() => self.read_page().await,
                RevisionOrigin::Own => self.read_changes().await,
            };
            match step {
                Ok(()) => {}
                // The next query continues where the last response ended, so nothing is lost.
                Err(error) if error.is_retryable() => tokio::time::sleep(PAUSE).await,
                Err(error) => {
                    self.has_failed = true;
                    return Some((Err(error), self));
                }
            }
        }
    }

    /// Reports a gap if the revision of the watch comes from another cluster, or is newer than the cluster's newest
    /// revision.
    async fn check_revision(&mut self) -> Result<(), Error> {
        let newest = newest(&self.client).await?;
        if self.has_changed_cluster() || self.origin == RevisionOrigin::Foreign || newest < self.after {
            self.resync(newest);
        }
        self.origin = RevisionOrigin::Own;
        Ok(())
    }

    /// Returns true if the last response came from another cluster than the one before. It must then be ignored.
    fn has_changed_cluster(&mut self) -> bool {
        let cluster = self.client.backend().cluster();
        let has_changed = std::mem::replace(&mut self.cluster, cluster).is_some_and(|before| Some(before) != cluster);
        if has_changed {
            self.origin = RevisionOrigin::Foreign;
        }
        has_changed
    }

    /// Reports a gap, and continues after this revision.
    fn resync(&mut self, revision: Revision) {
        self.ready.push_back((WatchEvent::Resync { revision }, self.has_snapshot));
        self.after = revision;
        self.pages.clear();
        self.reading = self.has_snapshot.then(SnapshotProgress::default);
    }

    /// Reads the next page of the snapshot.
    async fn read_page(&mut self) -> Result<(), Error> {
        let Some(SnapshotProgress { last }) = &self.reading else { return Ok(()) };
        let listing = Listing::new(self.client.clone(), self.prefix.clone());
        let page = listing.after(last.clone().unwrap_or_default()).await?;
        let is_first = last.is_none();
        if self.has_changed_cluster() {
            return Ok(());
        }
        // The changes will be read from the revision of the first page, which is the oldest.
        if is_first {
            self.after = page.revision;
        }
        // Remember which keys this page covers, and continue after its last key if there are more.
        self.reading = None;
        if let Some((key, _)) = page.entries.last().filter(|_| page.more) {
            self.pages.push((key.clone(), page.revision));
            self.reading = Some(SnapshotProgress { last: Some(key.clone()) });
        } else {
            // The last page covers all keys after its last entry.
            self.pages.push((LAST_PAGE.into(), page.revision));
        }
        // If the last page is no newer than the first one, no page lacks a change, and the snapshot is complete.
        if self.reading.is_none() && page.revision <= self.after {
            self.pages.clear();
        }
        let is_mid_snapshot = !self.pages.is_empty();
        self.ready.push_back((WatchEvent::Snapshot(page), is_mid_snapshot));
        Ok(())
    }

    /// Waits for the changes after the last reported revision.
    async fn read_changes(&mut self) -> Result<(), Error> {
        // While `pages` has entries, the snapshot still has to be completed. That must not wait until a key changes, so
        // the query then asks only for the changes so far.
        let answer = if self.pages.is_empty() || self.client.is_stale() {
            self.client.changes(&self.prefix, self.after, TIMEOUT).await
        } else {
            self.client.clone().timeout(TIMEOUT).changes_so_far(&self.prefix, self.after).await
        };
        match answer {
            _ if self.has_changed_cluster() => {}
            Ok(Changes { changes, next }) => {
                self.after = next;
                let is_idle = changes.is_empty() && self.pages.is_empty();
                let later = self.complete_snapshot(changes);
                self.ready.extend(later.into_iter().map(|change| (event(change), false)));
                self.ready.extend(is_idle.then_some((WatchEvent::Progress { revision: next }, false)));
            }
            Err(Error::Compacted { oldest }) => self.resync(oldest),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Reports the changes that the pages of a snapshot lack, and then its end. Returns the changes after that end.
    fn complete_snapshot(&mut self, mut changes: Vec<KeyChange>) -> Vec<KeyChange> {
        let Some(end) = self.pages.iter().map(|(_, revision)| *revision).max() else { return changes };
        // `end` is the revision of the newest page. The changes up to there belong to the snapshot, and `true` marks
        // their events as `is_mid_snapshot`.
        let later = changes.split_off(changes.partition_point(|change| change.revision <= end));
        changes.retain(|change| !self.is_in_a_page(change));
        self.ready.extend(changes.into_iter().map(|change| (event(change), true)));
        // `after` has already advanced to the end of this response. If it has reached `end`, no change is missing.
        if self.after >= end {
            self.pages.clear();
            self.ready.push_back((WatchEvent::Progress { revision: end }, false));
        }
        later
    }

    /// Returns true if the snapshot page that covers the changed key was read at or after the change, and so already
    /// shows it.
    fn is_in_a_page(&self, change: &KeyChange) -> bool {
        let page = self.pages.iter().find(|(last, _)| last == LAST_PAGE || *change.key <= **last);
        page.is_some_and(|(_, revision)| change.revision <= *revision)
    }
}

fn event(change: KeyChange) -> WatchEvent {
    let key = change.key.to_string();
    match change.what {
        KeyEvent::Put(value) => WatchEvent::Put { key, value },
        KeyEvent::Deleted(why) => WatchEvent::Delete { key, why, revision: change.revision },
    }
}

/// Returns the newest acknowledged revision.
async fn newest(client: &Client) -> Result<Revision, Error> {
    // Every page of keys carries that revision, so this reads the smallest possible page.
    Ok(Listing::new(client.clone(), String::new()).keys_only().limit(1).await?.revision)
}

/// Marks the last page, which has no last key. A real key is never empty.
const LAST_PAGE: &str = "";

/// Time limit of one query. It is longer than the time after which a node responds without a change.
const TIMEOUT: Duration = Duration::from_secs(20);
