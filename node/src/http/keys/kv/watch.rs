//! Changes of keys over HTTP, as a stream or as single responses.
//!
//! `?watch` returns server-sent events. The last event of each revision has the revision as its id, so a browser that
//! reconnects continues from there.
//!
//! `?watch&wait=` returns one response. It contains the changes after `from`, or no changes if the wait has expired,
//! and the revision for the next request.
//!
//! Both name the cluster in a header. If a client continues from a revision of another cluster, or from a revision that
//! this cluster has not reached, the cluster was restored or rebuilt. That is reported as a *gap*, which means that the
//! client may have missed changes and must list the keys again.
//!
//! `WatchParameters::respond` chooses between the two forms. `WatchEventEncoder` produces the stream, which may begin
//! with a *snapshot*, a list of the existing keys. `long_poll` produces the single response.

use std::pin::pin;
use std::time::Duration;

use axum::http::HeaderMap;
use axum::response::IntoResponse as _;
use axum::response::sse::Event;
use futures_util::future::{Either, select};
use futures_util::{StreamExt as _, stream};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::keys::kv::CLUSTER_ID;
use tenure_api::types::{Deletion, KeyChange, KeyChanges, Schema, WatchedRevision};
use tenure_protocol::replica::Status;
use tenure_protocol::{ClusterId, Revision};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::keys::kv::{Page, Told, WatchEvent};
use tenure_state::{Changes, KeyEnd, KeyEvent};
use tokio::time::Instant;

use super::{document, number};
use crate::http::HttpState;
use crate::http::cluster::status::not_running;
use crate::http::server::routes::{HandlerResult, json};
use crate::http::server::stale;
use crate::http::server::streams::{named, until_outage};
use crate::http::tasks::task;

/// The parameters of a watch.
pub(super) struct WatchParameters {
    /// The revision after which the client wants the changes.
    pub(super) from: Option<u64>,
    /// The cluster that has issued that revision, if the client names it in the query.
    pub(super) cluster_id: Option<String>,
    pub(super) has_snapshot: bool,
    pub(super) wait: Option<Duration>,
}

impl WatchParameters {
    pub(super) async fn respond(self, state: &HttpState, prefix: &str, headers: &HeaderMap) -> HandlerResult {
        let Self { from, cluster_id, has_snapshot, wait } = self;
        let from = start_revision(from, headers)?;
        if has_snapshot && wait.is_some() && from.is_none() {
            return Err(Diagnostic::new(Code::Usage, "`snapshot` and `wait` cannot be combined").hint(
                "omit `wait` to get a stream, or list the keys and poll with `from` set to the revision of the list",
            ));
        }

        // The client may name the cluster that has issued its revision. That revision is invalid in any other one.
        let status = status_once_joined(state, prefix, headers).await?;
        let cluster = status.cluster.to_string();
        let expected_cluster =
            headers.get(CLUSTER_ID).map(|id| id.as_bytes()).or(cluster_id.as_deref().map(str::as_bytes));
        let expects_other_cluster = expected_cluster.is_some_and(|id| !id.is_empty() && id != cluster.as_bytes());
        if expects_other_cluster {
            // This node may be the one that is outdated. Unless its own cluster has a quorum, fail, so that the client
            // tries its next node.
            state.confirm_own_cluster(headers).await?;
        }

        // With `wait`, the response is one long poll. Without it, the response is a stream.
        let response = match (wait, from) {
            (Some(_), Some(from)) if expects_other_cluster => {
                return Err(foreign_revision_error(from, "belongs to another cluster"));
            }
            (Some(wait), _) => {
                let from = long_poll_start(state, prefix, from, Revision(status.revision), headers).await?;
                long_poll(state, prefix, from, wait.min(task::WAIT_MAX), headers).await?
            }
            (None, _) => {
                // The number of open streams is limited. The permit counts this one until it ends.
                let permit = state.streams.take()?;
                let mut watching = state.client(headers).kv().watch(prefix);
                if let Some(revision) = from {
                    watching = watching.from(revision);
                }
                if expects_other_cluster {
                    // The revision means nothing here, so the watch must report a gap.
                    watching = watching.of_another_cluster();
                }
                if has_snapshot {
                    watching = watching.with_snapshot();
                }
                let mut encoder = WatchEventEncoder { is_in_snapshot: false };
                // `told` adds to each event whether it is the last of its revision, and whether a snapshot continues.
                let events = state.answer(watching).await?.told().flat_map(move |it| stream::iter(encoder.events(it)));
                // If the cluster has an outage, the stream ends with an event named `problem`.
                permit.respond(until_outage(events, state.outage(headers), |why| named("problem", &why.to_problem())))
            }
        };
        Ok(([(CLUSTER_ID, cluster)], response).into_response())
    }
}

/// Returns the status of this node, once it knows its cluster.
async fn status_once_joined(state: &HttpState, prefix: &str, headers: &HeaderMap) -> Result<Status, Diagnostic> {
    let status = async || state.node.status().await.ok_or_else(not_running);
    let first = status().await?;
    if first.cluster != ClusterId::NONE {
        return Ok(first);
    }
    // The read waits for a cluster, within the time limit of the request.
    newest_revision(state, prefix, headers).await?;
    let second = status().await?;
    if second.cluster == ClusterId::NONE { Err(state.no_quorum(Duration::ZERO).await) } else { Ok(second) }
}

/// Returns the revision after which a long poll begins. `applied` is the revision of this node's own copy.
async fn long_poll_start(
    state: &HttpState,
    prefix: &str,
    from: Option<Revision>,
    applied: Revision,
    headers: &HeaderMap,
) -> Result<Revision, Diagnostic> {
    let Some(from) = from else { return newest_revision(state, prefix, headers).await };
    // Only a linearizable read can tell a revision that does not exist from one that this node has not applied yet.
    if from > applied && !stale::is_requested(headers) && from > newest_revision(state, prefix, headers).await? {
        return Err(foreign_revision_error(from, "is newer than the newest revision of this cluster"));
    }
    Ok(from)
}

/// Returns the error for a revision that this cluster has not issued.
fn foreign_revision_error(from: Revision, why: &str) -> Diagnostic {
    Diagnostic::new(Code::Compacted, format!("revision {} {why}, so the cluster was restored or rebuilt", from.0))
        .hint("list the keys again, and watch from the revision of that list")
}

/// Returns one response, with or without changes.
async fn long_poll(
    state: &HttpState,
    prefix: &str,
    mut next: Revision,
    wait: Duration,
    headers: &HeaderMap,
) -> HandlerResult {
    let client = state.client(headers);
    // A request that does not wait needs only one query.
    if wait.is_zero() && !stale::is_requested(headers) {
        let Changes { changes, next } = state.answer(client.changes_so_far(prefix, next)).await?;
        return Ok(json(&KeyChanges { schema: Schema, changes: changes.iter().map(change).collect(), next: next.0 }));
    }
    let received = tokio::select! {
        received = changes_after(&client, prefix, &mut next, wait) => received,
        why = state.outage(headers) => return Err(why),
        () = state.stopping.cancelled() => Ok(Vec::new()),
    };
    let received = match received {
        Ok(received) => received,
        Err(Error::NoQuorum { .. }) => {
            // The SDK's client returns `NoQuorum` also if the wait has merely expired. `end_wait` tells the two apart.
            let received = end_wait(&client, prefix, next, newest_revision(state, prefix, headers)).await?;
            next = received.next;
            received.changes
        }
        Err(error) => return Err(error.into()),
    };
    let changes: Vec<_> = received.iter().map(change).collect();
    Ok(json(&KeyChanges { schema: Schema, changes, next: next.0 }))
}

/// Converts a change for a response.
pub(super) fn change(change: &tenure_state::KeyChange) -> KeyChange {
    match &change.what {
        KeyEvent::Put(value) => KeyChange::from(document(&change.key, value, /* has_value */ true)),
        KeyEvent::Deleted(why) => deletion(&change.key, *why, change.revision),
    }
}

/// Waits for changes after the revision `next`, and moves `next` to the last revision that a node has searched. A node
/// may report such a revision before the wait has expired. Then the next query continues from there.
async fn changes_after(
    client: &Client,
    prefix: &str,
    next: &mut Revision,
    wait: Duration,
) -> Result<Vec<tenure_state::KeyChange>, Error> {
    let began = Instant::now();
    loop {
        let received = client.changes(prefix, *next, wait.saturating_sub(began.elapsed())).await?;
        *next = received.next;
        if !received.changes.is_empty() || began.elapsed() >= wait {
            return Ok(received.changes);
        }
    }
}

/// Returns the response to a wait that has expired. Either there were no changes, or there is no quorum. The query
/// `newest_revision` tells these apart, because it fails without a quorum.
///
/// The query for changes is also sent once more. If a node may soon forget the changes after the revision `next`, it
/// responds immediately with a newer revision. So the client can continue from there, however fast other keys change.
async fn end_wait(
    client: &Client,
    prefix: &str,
    next: Revision,
    newest: impl Future<Output = Result<Revision, Diagnostic>>,
) -> Result<Changes, Diagnostic> {
    let changes = pin!(client.changes(prefix, next, task::WAIT_MAX));
    let newest = pin!(newest);
    // The query for changes is sent first, and its response is preferred if both responses have arrived.
    let received = match select(changes, newest).await {
        Either::Left((received, newest)) => {
            newest.await?;
            received
        }
        Either::Right((newest, _)) => {
            newest?;
            Ok(Changes { changes: Vec::new(), next })
        }
    };
    received.map_err(Diagnostic::from)
}

/// Returns the newest acknowledged revision. The keys are listed only because a list has a revision.
async fn newest_revision(state: &HttpState, prefix: &str, headers: &HeaderMap) -> Result<Revision, Diagnostic> {
    Ok(state.answer(state.client(headers).kv().list(prefix).keys_only().limit(1)).await?.revision)
}

/// Converts the events of a watch into server-sent events. A client that reconnects continues after the last id that it
/// received.
struct WatchEventEncoder {
    /// True if the previous event was a part of a snapshot, and not its last one.
    is_in_snapshot: bool,
}

impl WatchEventEncoder {
    fn events(&mut self, received: Result<Told, Error>) -> Vec<Event> {
        let Told { event, is_last, is_mid_snapshot } = match received {
            Ok(received) => received,
            Err(error) => return vec![named("problem", &Diagnostic::from(error).to_problem())],
        };
        let was_in_snapshot = std::mem::replace(&mut self.is_in_snapshot, is_mid_snapshot);
        let ends_snapshot = was_in_snapshot && !is_mid_snapshot;
        // `named` creates a server-sent event with this name and a JSON body.
        #[deny(clippy::wildcard_enum_match_arm, reason = "every variant needs an event")]
        let (event, revision, is_last) = match event {
            WatchEvent::Snapshot(page) => return page_events(&page, is_mid_snapshot),
            // Only the last event of a revision gets an id, so a client that reconnects in the middle of a revision
            // gets all its events again.
            WatchEvent::Put { key, value } => {
                (named("put", &document(&key, &value, /* has_value */ true)), value.modified, is_last)
            }
            WatchEvent::Delete { key, why, revision } => {
                (named("delete", &deletion(&key, why, revision)), revision, is_last)
            }
            WatchEvent::Progress { revision } if ends_snapshot => {
                (revision_event("snapshot-end", revision), revision, true)
            }
            WatchEvent::Progress { revision } => (revision_event("progress", revision), revision, true),
            WatchEvent::Resync { revision } => (revision_event("resync", revision), revision, true),
            _ => return Vec::new(),
        };
        // Only the end of a snapshot has an id, so a client that reconnects before it gets the whole snapshot again.
        vec![if is_last && !is_mid_snapshot { event.id(revision.to_string()) } else { event }]
    }
}

/// Returns an event for each key of a page, and the marker if the snapshot ends with it.
fn page_events(page: &Page, is_mid_snapshot: bool) -> Vec<Event> {
    let keys = page.entries.iter().map(|(key, value)| named("snapshot", &document(key, value, /* has_value */ true)));
    let end = (!is_mid_snapshot).then(|| revision_event("snapshot-end", page.revision).id(page.revision.to_string()));
    keys.chain(end).collect()
}

/// Returns an event that contains only a revision.
fn revision_event(name: &str, revision: Revision) -> Event {
    named(name, &WatchedRevision { revision: revision.0 })
}

fn deletion(key: &str, why: KeyEnd, revision: Revision) -> KeyChange {
    let why = match why {
        KeyEnd::Deleted => Deletion::Deleted,
        KeyEnd::SessionEnded => Deletion::SessionEnded,
        KeyEnd::Expired => Deletion::Expired,
    };
    KeyChange { key: key.to_owned(), revision: revision.0, deleted: Some(why), ..KeyChange::default() }
}

/// Returns the revision from which to continue. A browser that reconnects sends it in a header, while the URL stays the
/// same as in its first request. Otherwise it comes from the query.
fn start_revision(from: Option<u64>, headers: &HeaderMap) -> Result<Option<Revision>, Diagnostic> {
    let last = headers.get("last-event-id").and_then(|value| value.to_str().ok());
    Ok(last.map(number).transpose()?.or(from).map(Revision))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::Arc;

    use futures_util::FutureExt as _;
    use futures_util::future::BoxFuture;
    use parking_lot::Mutex;
    use tenure_actors::KeptSession;
    use tenure_protocol::Profile;
    use tenure_protocol::client::CallWork;
    use tenure_sdk::client::Backend;
    use tenure_state::{Answer, OpenSession, Query};

    use super::*;

    /// A node without changes. It reports once that it has searched everything up to revision 9. The field contains the
    /// revisions from which it was asked.
    #[derive(Default)]
    struct Quiet(Mutex<Vec<Revision>>);

    impl Backend for Quiet {
        fn call(&self, work: CallWork, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
            let CallWork::Read(Query::Watch(watch), _) = work else { panic!("only watches are sent") };
            let mut asked = self.0.lock();
            asked.push(watch.after);
            let answer = match asked.len() {
                1 => Ok(Answer::Changes(Changes { changes: Vec::new(), next: Revision(9) })),
                _ => Err(Error::NoQuorum { maybe_applied: false, waited: timeout, master: None }),
            };
            std::future::ready(answer).boxed()
        }

        fn keep(&self, _: OpenSession, _: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
            panic!("only watches are sent")
        }

        fn end(&self, _: tenure_protocol::SessionId) {}

        fn host(&self) -> Option<tenure_state::Host> {
            None
        }
    }

    #[tokio::test]
    async fn a_wait_continues_from_the_last_revision_that_a_node_has_reported() {
        let node = Arc::new(Quiet::default());
        let client = Client::new(node.clone(), Profile::WAN);
        let mut next = Revision(3);
        let received = changes_after(&client, "a/", &mut next, Duration::from_mins(1)).await;
        assert_matches!(received, Err(Error::NoQuorum { .. }));
        assert_eq!(next, Revision(9), "the next request begins here");
        assert_eq!(*node.0.lock(), [Revision(3), Revision(9)]);
    }

    #[tokio::test]
    async fn an_expired_wait_names_the_newest_revision_that_a_node_reports_unless_there_is_no_quorum() {
        let client = || Client::new(Arc::new(Quiet::default()), Profile::WAN);
        let newest = std::future::ready(Ok(Revision(12)));
        let received = end_wait(&client(), "a/", Revision(3), newest).await.unwrap();
        assert_eq!((received.changes.len(), received.next), (0, Revision(9)));
        let refused = std::future::ready(Err(Diagnostic::from(Error::Busy)));
        assert!(end_wait(&client(), "a/", Revision(3), refused).await.is_err());
    }
}
