//! Server-sent events. The number of streams of a node is limited.
//!
//! A *stream* is a response that stays open, such as a watch of keys. Each one occupies a connection and memory, so a
//! handler must take a permit from `Streams` before it responds with one.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::Request;
use axum::http::header;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt as _};
use serde::Serialize;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_sdk::os::open_files;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::entrance::NextLayer;

/// The limit for the streams of a node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Streams {
    semaphore: Arc<Semaphore>,
    max: usize,
    stopping: CancellationToken,
}

/// The permit for one stream. It is returned when the stream has ended or the client has disconnected.
pub(crate) struct StreamPermit {
    permit: OwnedSemaphorePermit,
    stopping: CancellationToken,
}

impl Streams {
    /// Allows at most `max` streams. They end when the node stops.
    pub(crate) fn new(max: usize, stopping: CancellationToken) -> Self {
        Self { semaphore: Arc::new(Semaphore::new(max)), max, stopping }
    }

    /// Returns a permit for one more stream.
    pub(crate) fn take(&self) -> Result<StreamPermit, Diagnostic> {
        match self.semaphore.clone().try_acquire_owned() {
            Ok(permit) => Ok(StreamPermit { permit, stopping: self.stopping.clone() }),
            Err(_) => Err(self.refusal()),
        }
    }

    fn refusal(&self) -> Diagnostic {
        let cause = if self.max < STREAMS_MAX { open_files::advice() } else { "this limit cannot be raised".into() };
        Diagnostic::new(Code::Busy, format!("this node serves at most {} streams, and all are in use", self.max))
            .hint(format!("use another node, or poll with `wait=30s`; {cause}"))
    }
}

impl StreamPermit {
    /// Returns a response that sends these events.
    pub(crate) fn respond(self, events: impl Stream<Item = Event> + Send + 'static) -> Response {
        let Self { permit, stopping } = self;
        let events = events.map(move |event| {
            // Moves the permit into the stream, so that it is released only when the stream is dropped.
            let _held = &permit;
            Ok::<_, !>(event)
        });
        let events = events.take_until(async move { stopping.cancelled().await });
        (UNBUFFERED, Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE))).into_response()
    }
}

/// Lets a browser retry later. An `EventSource` gives up permanently if the status is not 200. So a node that cannot
/// serve a stream at the moment sends a stream with one event, which contains the problem.
pub(crate) async fn reconnecting(request: Box<Request>, next: impl NextLayer) -> Response {
    let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let is_event_source = accept.is_some_and(|accept| accept.contains("text/event-stream"));
    let response = next.run(request).await;
    if !is_event_source || !response.headers().contains_key(header::RETRY_AFTER) {
        return response;
    }
    // A problem document is short.
    let problem = axum::body::to_bytes(response.into_body(), PROBLEM_MAX).await.unwrap_or_default();
    let event = Event::default().event("problem").retry(RETRY).data(String::from_utf8_lossy(&problem));
    Sse::new(futures_util::stream::iter([Ok::<_, !>(event)])).into_response()
}

/// Ends a stream at an outage, with a last event that names the cause.
pub(crate) fn until_outage<T>(
    events: impl Stream<Item = T> + Send + 'static,
    outage: BoxFuture<'static, Diagnostic>,
    problem: fn(&Diagnostic) -> T,
) -> impl Stream<Item = T> + Send + 'static
where
    T: Send + 'static,
{
    let mut events = events.boxed().take_until(outage);
    futures_util::stream::poll_fn(move |context| {
        events.poll_next_unpin(context).map(|event| event.or_else(|| events.take_result().as_ref().map(problem)))
    })
}

/// Returns true if the body of a response consists of server-sent events.
pub(crate) fn has_events(response: &Response) -> bool {
    response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "text/event-stream")
}

/// Returns the last part of a stream that must end early. A stream of events ends with the event `problem`. Any other
/// stream breaks its connection, so that the client does not mistake it for a complete one.
pub(crate) fn last_part(why: Diagnostic, has_events: bool) -> Result<Bytes, axum::Error> {
    if has_events {
        Ok(format!("event: problem\ndata: {}\n\n", why.to_problem()).into())
    } else {
        Err(axum::Error::new(why.message))
    }
}

/// Creates an event with a JSON document.
pub(crate) fn named(name: &str, document: &impl Serialize) -> Event {
    Event::default().event(name).data(serde_json::to_string(document).expect("documents are plain data"))
}

/// Maximum number of streams, even if more files may be open. An idle stream takes about 15 KiB of memory, and one
/// waiting query in the replica. One thread serves all HTTP clients, and needs about 60 µs to send one change to one
/// stream. So if all streams watch the same key, other requests wait for less than a second after each change.
pub(crate) const STREAMS_MAX: usize = 12_288;

/// The header of every stream. Without it, nginx holds a stream back until its buffer is full.
pub(crate) const UNBUFFERED: [(&str, &str); 1] = [("x-accel-buffering", "no")];

/// Interval between the comments in a stream without events. They keep a proxy from closing the connection, and let the
/// client notice a frozen node within five seconds.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(3);

/// Time after which a browser retries.
const RETRY: Duration = Duration::from_secs(2);

/// Maximum size of a problem document, in bytes.
const PROBLEM_MAX: usize = 1024 * 1024;
