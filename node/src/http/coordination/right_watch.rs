//! Watches of locks and other primitives (`right` in identifiers). All streams of one primitive share a reader, so a
//! change costs one query per node.
//!
//! A *stream* is the open response to one client's watch, as server-sent events. A *reader* is an async task that
//! queries the cluster for one primitive. A *problem* is an error, which a stream sends as its last event.
//!
//! 1. The first stream of a primitive starts its reader. The reader waits for changes, and encodes each event once.
//! 2. A new stream registers with the reader. The reader then reads the primitive, and the stream begins with that
//!    state.
//! 3. The reader ends with its last stream.
//!
//! `?watch` sends the whole primitive after each change. `?watch=changes` sends it once, and then only the differences.
//!
//! `respond` gets a `PrimitiveStream` from `Readers::follow`. The `PrimitiveReader` publishes each state as
//! `LatestEvents`, from which each stream picks the whole state or the differences.
//!
//! # Invariants
//!
//! * A stream never begins with a state that is older than its request, and never goes back to an earlier state.
//! * A stream that is too slow for a state skips it, and gets the next one as a whole.
//! * A problem ends the streams that it concerns, and not the reader. The next stream begins with a new query.

use std::collections::{BTreeMap, HashMap};
use std::iter;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse as _;
use futures_util::future::{self, BoxFuture};
use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use serde::Serialize;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{Holder, Right, RightChanges, RightQuery, Schema};
use tenure_protocol::sorting::CollectTree as _;
use tenure_protocol::{Fence, Revision};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::coordination::watch::{changed_page, page};
use tenure_sdk::error::Error;
use tenure_state::{RightId, RightView, TokenHash};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, WeakUnboundedSender, unbounded_channel};
use tokio::sync::{oneshot, watch};

use super::rights::right_answer;
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::budget::{AlreadyCharged, Budget};
use crate::http::server::routes::HandlerResult;
use crate::http::server::stale;
use crate::http::server::streams::{KEEP_ALIVE, UNBUFFERED, until_outage};

/// Sends the state of the primitive now and after each change, as events whose ids are revisions. The stream ends after
/// a problem.
pub(crate) fn respond(state: &HttpState, right: RightId, headers: &HeaderMap, form: EventFormat) -> HandlerResult {
    let permit = state.streams.take()?;
    let events = state.right_readers.follow(state.client(headers), right, stale::is_requested(headers), form);
    let events = until_outage(events, state.outage(headers), |why| LatestEvents::problem(why).whole);
    let events = events.map(move |event| {
        // The node limits its open streams. The closure owns the permit, so it lasts as long as the stream.
        let _held = &permit;
        Ok::<_, !>(event)
    });
    // `Sse` of axum would copy every event for every stream.
    let body = Body::from_stream(events.take_until(state.stopping.clone().cancelled_owned()));
    let headers = [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-cache")];
    Ok((headers, UNBUFFERED, Extension(AlreadyCharged), body).into_response())
}

/// The form of the events after the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EventFormat {
    /// The whole primitive: `?watch`.
    Whole,
    /// The differences from the last event: `?watch=changes`.
    Changes,
}

impl EventFormat {
    /// Returns the form that a request asks for, or `None` if the request is not a watch.
    pub(crate) fn from_query(query: &RightQuery) -> Result<Option<Self>, Diagnostic> {
        match query.watched() {
            None => Ok(None),
            Some("changes") => Ok(Some(Self::Changes)),
            Some("" | "true" | "1") => Ok(Some(Self::Whole)),
            Some(other) => Err(Diagnostic::new(Code::Usage, format!("unknown value `watch={}`", other.escape_debug()))
                .hint("use `watch` for the whole state after each change, or `watch=changes` for the differences")),
        }
    }
}

/// The readers of a node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Readers {
    running: Arc<Mutex<HashMap<WatchedPrimitive, WeakUnboundedSender<NewStream>>>>,
    budget: Budget,
}

/// A watched primitive, with the settings of its queries. Only streams with equal settings share a reader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct WatchedPrimitive {
    right: RightId,
    /// The token of the clients. The queries have its permissions.
    token: Option<TokenHash>,
    is_stale: bool,
    timeout: Duration,
}

/// A stream that waits for its first state. The reader sends it the channel on which all states are published.
type NewStream = oneshot::Sender<watch::Receiver<LatestEvents>>;

impl Readers {
    pub(crate) fn new(budget: Budget) -> Self {
        Self { running: Arc::default(), budget }
    }

    /// Returns the events of a new stream. `is_stale` tells if the client reads without a quorum.
    pub(crate) fn follow(
        &self,
        client: Client,
        right: RightId,
        is_stale: bool,
        form: EventFormat,
    ) -> impl Stream<Item = Bytes> + Send + use<> {
        let reader = self.reader(
            WatchedPrimitive { right, token: admission::token(), is_stale, timeout: client.call_timeout() },
            client,
        );
        let (new, first) = oneshot::channel();
        // The reader runs as long as this sender exists.
        let _ = reader.send(new);
        let follower = PrimitiveStream { form, first, published: None, sent: None, _reader: reader };
        stream::unfold(follower, |mut follower| async move {
            let event = match tokio::time::timeout(KEEP_ALIVE, follower.next()).await {
                Ok(event) => event?,
                // An empty comment of server-sent events keeps an idle connection open.
                Err(_) => Bytes::from_static(b":\n\n"),
            };
            Some((event, follower))
        })
    }

    /// Returns the reader of a primitive. Starts it if there is none.
    fn reader(&self, watched: WatchedPrimitive, client: Client) -> UnboundedSender<NewStream> {
        let mut readers = self.running.lock();
        if let Some(reader) = readers.get(&watched).and_then(WeakUnboundedSender::upgrade) {
            return reader;
        }
        readers.retain(|_, reader| reader.strong_count() > 0);
        // Each stream sends one message, and the number of streams is limited.
        let (reader, new_streams) = unbounded_channel();
        tokio::spawn(PrimitiveReader::new(client, watched.right.clone(), self.budget.clone()).run(new_streams));
        readers.insert(watched, reader.downgrade());
        reader
    }
}

/// One stream of a primitive.
struct PrimitiveStream {
    form: EventFormat,
    first: oneshot::Receiver<watch::Receiver<LatestEvents>>,
    /// The states of the primitive. `None` until the reader has responded.
    published: Option<watch::Receiver<LatestEvents>>,
    /// The revision of the last event.
    sent: Option<u64>,
    /// The reader ends when the last stream drops its sender.
    _reader: UnboundedSender<NewStream>,
}

impl PrimitiveStream {
    /// Returns the next event, or `None` after a problem. Cancellation safe.
    async fn next(&mut self) -> Option<Bytes> {
        if let Some(published) = &mut self.published {
            published.changed().await.ok()?;
        } else {
            self.published = Some((&mut self.first).await.ok()?);
        }
        let published = self.published.as_mut()?.borrow_and_update();
        let sent = self.sent.replace(published.revision);
        // The differences are of use only if this stream has sent the very state that they start from.
        let event = match &published.changes {
            Some((since, changes)) if self.form == EventFormat::Changes && sent == Some(*since) => changes,
            _ => &published.whole,
        };
        Some(event.clone())
    }
}

/// The newest state of a primitive, as events.
#[derive(Debug, Default)]
struct LatestEvents {
    revision: u64,
    /// The whole primitive, or the problem that ends the streams.
    whole: Bytes,
    /// The differences from the state before, with the revision of that state.
    changes: Option<(u64, Bytes)>,
}

impl LatestEvents {
    fn problem(why: &Diagnostic) -> Self {
        Self { whole: event("problem", None, &why.to_problem()), ..Self::default() }
    }
}

/// Reads a primitive for all of its streams.
struct PrimitiveReader {
    client: Client,
    right: RightId,
    budget: Budget,
    published: watch::Sender<LatestEvents>,
    /// The last state that was published. `None` until it is read.
    known: Option<Right>,
    /// The query for the next change.
    change: BoxFuture<'static, Result<RightView, Diagnostic>>,
    /// The size of the last event in all streams together, in bytes, as if each of them got the whole primitive.
    last_event_bytes: usize,
}

impl PrimitiveReader {
    fn new(client: Client, right: RightId, budget: Budget) -> Self {
        let published = watch::Sender::new(LatestEvents::default());
        Self { client, right, budget, published, known: None, change: future::pending().boxed(), last_event_bytes: 0 }
    }

    /// Serves all streams until the last one has ended.
    async fn run(mut self, mut new_streams: UnboundedReceiver<NewStream>) {
        let mut waiting = Vec::new();
        loop {
            tokio::select! {
                change = &mut self.change => {
                    if let Err(why) = change.and_then(|view| self.publish(view)) {
                        self.end_streams(&why);
                    }
                }
                count = new_streams.recv_many(&mut waiting, usize::MAX) => {
                    if count == 0 {
                        return;
                    }
                    // This query begins after the requests of the waiting streams, so none of them gets an older state.
                    // `page` reads the primitive with its holders after a fencing token, so zero is the first page.
                    let view = one_page(page(&self.client, &self.right, Fence(0)).await);
                    let published = match view.and_then(|view| self.subscribe_from(view)) {
                        Ok(published) => published,
                        Err(why) => {
                            // Streams that came during the failed query get its problem, too. Otherwise they could wait
                            // for twice their time limit.
                            waiting.extend(iter::from_fn(|| new_streams.try_recv().ok()));
                            // The sender is dropped, so the streams end after this problem.
                            watch::channel(LatestEvents::problem(&why)).1
                        }
                    };
                    for new in waiting.drain(..) {
                        let _ = new.send(published.clone());
                    }
                }
            }
            self.pause().await;
        }
    }

    /// Returns the states for new streams, beginning with `view`, which was read for them.
    fn subscribe_from(&mut self, view: RightView) -> Result<watch::Receiver<LatestEvents>, Diagnostic> {
        // If the primitive has not changed, the pending query continues. Its response has a greater revision, so it is
        // newer than `view`. Revision zero is an exception, because a primitive has it whenever it is not in use. The
        // pending response could then be older than `view`, so a new query replaces the pending one.
        let is_known = self.known.as_ref().is_some_and(|known| known.revision == view.revision.0);
        if !is_known {
            self.publish(view)?;
        } else if view.revision == Revision(0) {
            self.await_change(view.revision);
        }
        Ok(self.published.subscribe())
    }

    /// Publishes a new state to all streams, and begins to wait for the next one.
    fn publish(&mut self, view: RightView) -> Result<(), Diagnostic> {
        let revision = view.revision;
        let right = right_answer(&self.right, view);
        let id = Some(right.revision);
        let whole = self.budget.charge(event("right", id, &right))?;
        let since = |known: &Right| {
            self.budget.charge(event("changed", id, &changes(known, &right))).map(|event| (known.revision, event))
        };
        let changes = self.known.as_ref().map(since).transpose()?;
        self.await_change(revision);
        self.last_event_bytes = whole.len() * self.published.receiver_count();
        self.published.send_replace(LatestEvents { revision: right.revision, whole, changes });
        self.known = Some(right);
        Ok(())
    }

    fn await_change(&mut self, after: Revision) {
        let (client, right) = (self.client.clone(), self.right.clone());
        self.change = async move { one_page(changed_page(&client, &right, after).await) }.boxed();
    }

    /// Ends all streams with a problem. The next stream begins with a new query.
    fn end_streams(&mut self, why: &Diagnostic) {
        self.published.send_replace(LatestEvents::problem(why));
        *self = Self::new(self.client.clone(), self.right.clone(), self.budget.clone());
    }

    /// Waits until the last event had time to be sent. The next event then contains all changes of that time. There is
    /// no pause if the event was small, or if no stream had to get it.
    async fn pause(&mut self) {
        let pause = Duration::from_millis((std::mem::take(&mut self.last_event_bytes) / BYTES_PER_MS) as u64);
        if !pause.is_zero() {
            tokio::time::sleep(pause.min(PAUSE_MAX)).await;
        }
    }
}

/// Returns an error if the primitive has more holders than one event can show.
fn one_page(view: Result<RightView, Error>) -> Result<RightView, Diagnostic> {
    match view {
        Ok(view) if view.has_more => {
            let page_size = view.holders.len();
            Err(Diagnostic::new(
                Code::TooLarge,
                format!("too many holders to watch: an event can list at most {page_size}"),
            )
            .hint("poll with `after=REVISION&wait=30s`, and read further pages with `after=NEXT`"))
        }
        view => view.map_err(Diagnostic::from),
    }
}

/// Returns the differences between two states of a primitive.
fn changes<'a>(known: &'a Right, right: &'a Right) -> RightChanges<&'a Holder> {
    // Each current holder is removed from this map, so the holders that have left remain.
    let mut left: BTreeMap<u64, &Holder> = known.holders.iter().map(|holder| (holder.fence, holder)).collect_tree();
    let (mut joined, mut updated) = (Vec::new(), Vec::new());
    for holder in &right.holders {
        match left.remove(&holder.fence) {
            None => joined.push(holder),
            Some(before) if before != holder => updated.push(holder),
            Some(_) => {}
        }
    }
    RightChanges {
        schema: Schema,
        right: right.right.clone(),
        revision: right.revision,
        joined,
        updated,
        left: left.into_values().collect(),
        waiting: right.waiting,
        items: right.items,
        outcome: right.outcome.clone(),
        outcome_encoding: right.outcome_encoding.clone(),
    }
}

/// Encodes an event. The document is one line, because JSON escapes line ends.
fn event(name: &str, id: Option<u64>, document: &impl Serialize) -> Bytes {
    let json = serde_json::to_string(document).expect("documents are plain data");
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    format!("event: {name}\ndata: {json}\n{id}\n").into()
}

/// Maximum rate at which the events of one primitive are sent, in bytes per millisecond. Loopback connections take
/// about ten times as much, so a group that changes all the time leaves the thread free for other requests.
const BYTES_PER_MS: usize = 256 * 1024;

/// Maximum pause after an event.
const PAUSE_MAX: Duration = Duration::from_secs(1);
