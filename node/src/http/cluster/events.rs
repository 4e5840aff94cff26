//! The route `/v1/events`: what has happened in the cluster, as server-sent events or in pages.
//!
//! Every event has its position in the log as its id. So a client that reconnects continues at any node.
//!
//! # Invariants
//!
//! * A client whose token has a prefix sees the events of its own tasks, schedules and kinds, and the events that
//!   concern the whole cluster.
//! * Missing events are reported before the events that follow them.

use std::time::{Duration, SystemTime};

use axum::http::HeaderMap;
use axum::response::sse::Event;
use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use tenure_api::cluster::events::{EventsQuery, LIST};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{ClusterEvent, ClusterEvents, EventPlace, Schema};
use tenure_protocol::events::{self, EventId, EventPage};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::tasks::schedules::unix_time;

use crate::cluster::node_access::{Member, name_of};
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::routes::{CustomResponse, HandlerResult, Routes};
use crate::http::server::streams::named;
use crate::http::tasks::task::WAIT_MAX;

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(LIST, list);
}

async fn list(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    query: EventsQuery,
) -> HandlerResult<CustomResponse<ClusterEvents>> {
    let after = start_position(&query, &headers)?;
    let prefix = query.prefix.unwrap_or_else(admission::name_prefix);
    let client = state.client(&headers);
    let wait = query.wait;
    if wait.is_some() || !query.watch {
        let wait = wait.unwrap_or_default().min(WAIT_MAX);
        let page = tokio::select! {
            page = state.answer(client.events_of(&prefix, after, wait)) => page?,
            () = state.stopping.cancelled() => EventPage { next: after, ..EventPage::default() },
        };
        return Ok(CustomResponse::new(document(&page, &state.node.members())));
    }
    let permit = state.streams.take()?;
    // A request that is not allowed gets an error instead of a stream.
    let first = state.answer(client.events_of(&prefix, after, Duration::ZERO)).await?;
    let event_stream =
        ClusterEventStream { state, client, prefix, after, gap: None, first: Some(first), has_failed: false };
    Ok(CustomResponse::other(
        permit.respond(stream::unfold(event_stream, ClusterEventStream::next).flat_map(stream::iter)),
    ))
}

/// Returns the event after which to begin. A browser that reconnects sends it in a header, while the URL stays the same
/// as in its first request.
fn start_position(query: &EventsQuery, headers: &HeaderMap) -> Result<EventId, Diagnostic> {
    let last = headers.get("last-event-id").and_then(|value| value.to_str().ok());
    let after = last.or(query.after.as_deref()).filter(|text| !text.is_empty());
    let parse = |text: &str| text.parse::<EventId>().map_err(|why| Diagnostic::new(Code::Usage, why));
    after.map_or(Ok(EventId::default()), parse)
}

/// A stream of events.
struct ClusterEventStream {
    state: HttpState,
    client: Client,
    prefix: String,
    after: EventId,
    /// The gap that was reported last.
    gap: Option<EventId>,
    /// The first page, until it is sent.
    first: Option<EventPage>,
    has_failed: bool,
}

impl ClusterEventStream {
    /// Returns the next events for the client. The stream ends after an error that a retry cannot solve.
    async fn next(mut self) -> Option<(Vec<Event>, Self)> {
        if self.has_failed {
            return None;
        }
        loop {
            let page = match self.first.take() {
                Some(first) => Ok(first),
                None => self.client.events_of(&self.prefix, self.after, POLL_WAIT).await,
            };
            match page {
                Ok(page) => return Some((self.events(&page), self)),
                Err(error) if error.is_retryable() => tokio::time::sleep(RETRY_PAUSE).await,
                Err(error) => {
                    self.has_failed = true;
                    return Some((vec![named("problem", &Diagnostic::from(error).to_problem())], self));
                }
            }
        }
    }

    /// Converts a page to server-sent events: a `gap` if events are missing, the events themselves, and `progress` once
    /// the stream has caught up.
    fn events(&mut self, page: &EventPage) -> Vec<Event> {
        self.after = page.next;
        let mut encoded = Vec::new();
        if page.missing_up_to > self.gap {
            self.gap = page.missing_up_to;
            // Without an id: a client that reconnects here must get the events after the gap.
            encoded.extend(self.gap.map(|gap| named("gap", &position(gap))));
        }
        let members = self.state.node.members();
        let events =
            page.events.iter().map(|event| named("event", &to_api_event(event, &members)).id(event.id.to_string()));
        encoded.extend(events);
        if !page.has_more {
            encoded.push(named("progress", &position(page.next)).id(page.next.to_string()));
        }
        encoded
    }
}

fn position(id: EventId) -> EventPlace {
    EventPlace { up_to: id.to_string() }
}

fn document(page: &EventPage, members: &[Member]) -> ClusterEvents {
    ClusterEvents {
        schema: Schema,
        events: page.events.iter().map(|event| to_api_event(event, members)).collect(),
        next: page.next.to_string(),
        has_more: page.has_more,
        missing_up_to: page.missing_up_to.map(|id| id.to_string()),
    }
}

fn to_api_event(event: &events::ClusterEvent, members: &[Member]) -> ClusterEvent {
    let date = SystemTime::now().checked_sub(event.age).map_or(0, |date| unix_time(date).0);
    let date = i64::try_from(date).ok().and_then(|date| Timestamp::from_millisecond(date).ok()).unwrap_or_default();
    ClusterEvent {
        id: event.id.to_string(),
        name: event.name.clone(),
        date: date.to_string(),
        at_ms: event.time.0,
        node: event.node.map(|node| node.to_string()),
        label: event.node.map(|node| name_of(members, node)),
        subject: event.subject.clone(),
        text: event.sentence(|node| name_of(members, node)),
    }
}

/// The longest wait for the next event. After it, the stream reports its progress.
const POLL_WAIT: Duration = Duration::from_secs(20);

/// Pause before a failed query is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
