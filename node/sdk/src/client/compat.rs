//! Adapts the client's requests to clusters of earlier versions.
//!
//! Suppose that this client sends a request that was introduced in version 10, while the cluster is still being
//! upgraded from version 9. An old node would drop the request without a response. So the client checks each request
//! against the cluster version before it sends it. A process that stores the replicated log reads the version from its
//! own replica, and any other process asks the cluster.
//!
//! A node *speaks* a version if its build supports that version. The version of the cluster rises only when all nodes
//! speak the new one.
//!
//! So there are two numbers: the cluster version, and the version that the oldest node speaks, which may be higher. The
//! client caches the first one in `client.memo.version`, a `SeenVersion`.
//!
//! * `adapt` is the entry point for a request. It passes the request on, rewrites it for an older cluster, waits for
//!   the version, or refuses the request.
//! * `supported_version` finds out what the cluster understands, and does not wait for a rise.
//! * `await_version` waits for a rise within the client's timeout, and `await_upgrade` waits without a limit.
//! * `read_own_log` and `query_versions` update the cache, from the local replica and from the cluster.
//!
//! # Invariants
//!
//! * A version never falls, so the client asks only while the one that it remembers is too low.
//! * A failed request for the version is an error. It is never taken for an old cluster.

use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use protocol::client::{CallWork, Consistency};
use protocol::state::{Query, WorkerView};
use protocol::version::Version;
use tokio::time::Instant;

use super::{Client, ClientInternals as _, polling};
use crate::error::Error;

/// The highest cluster version that the clients of one backend have seen.
#[derive(Default)]
pub(super) struct SeenVersion(AtomicU16);

impl SeenVersion {
    pub(super) fn get(&self) -> Option<Version> {
        Some(Version(self.0.load(Ordering::Relaxed))).filter(|seen| *seen >= Version::FIRST)
    }

    pub(super) fn covers(&self, version: Version) -> bool {
        self.get().unwrap_or_default() >= version
    }

    fn note(&self, version: Version) {
        self.0.fetch_max(version.0, Ordering::Relaxed);
    }
}

/// Returns the first cluster version that supports this request.
pub(super) fn needed_by(work: &CallWork) -> Version {
    match work {
        CallWork::Read(query, _) => query.since(),
        CallWork::Write(operation) => operation.since(),
        _ => Version::FIRST,
    }
}

/// Returns this work in a form that the cluster understands, or an error if there is none within `timeout`.
pub(super) async fn adapt(client: &Client, work: CallWork, timeout: Duration) -> Result<CallWork, Error> {
    let (began, needed, client) = (Instant::now(), needed_by(&work), client.clone().timeout(timeout));
    let consistency = if let CallWork::Read(_, consistency) = &work { *consistency } else { Consistency::Linearizable };

    // Find out the cluster version. `seen` is the real one, if the cluster has reported it. Nodes before version 6
    // cannot report it, and `supported` is then only an estimate: the version that the oldest node speaks.
    let supported = supported_version(&client, needed, consistency).await?;
    let seen = client.memo.version.get();
    let reached = seen.unwrap_or(supported);

    // Some writes have an older form, which the cluster accepts without an upgrade.
    if let CallWork::Write(operation) = &work
        && reached < needed
        && let Some(downgraded) = operation.clone().downgraded(reached)
    {
        return Ok(CallWork::Write(downgraded));
    }

    // Otherwise the request stays unchanged. If the cluster is too old for it, it either waits or is refused.
    if is_worth_waiting(seen, needed, consistency) {
        await_version(&client.timeout(timeout.saturating_sub(began.elapsed())), needed).await?;
    } else if supported < needed {
        return Err(version_too_low(needed));
    }
    Ok(work)
}

/// Returns true if a request should wait until the cluster has the version that it needs. That is so in a new cluster,
/// which starts at the first version and raises it step by step. It is also so for shards and actors (version 6), which
/// an application uses as soon as its node starts.
///
/// Other requests are refused immediately. While the last old node of an upgrade is down, all running nodes are new,
/// but the version cannot rise. An optional request, such as a warning that an attempt stores before its result, must
/// not hold up its caller for that long.
fn is_worth_waiting(seen: Option<Version>, needed: Version, consistency: Consistency) -> bool {
    needed == Version::V6 || (seen == Some(Version::FIRST) && consistency == Consistency::Linearizable)
}

/// Returns a version whose requests the cluster understands. The result may be outdated if it is at least `wanted`.
/// Otherwise it is the cluster's newest version.
///
/// Before version 6, nodes cannot report the cluster version, so a process without the log uses the version of the
/// oldest node's build. If all builds are new enough but the cluster version has not risen yet, the leader rejects the
/// requests that it cannot accept.
pub(super) async fn supported_version(
    client: &Client,
    wanted: Version,
    consistency: Consistency,
) -> Result<Version, Error> {
    let seen = &client.memo.version;
    if seen.covers(wanted) || read_own_log(client).await {
        return Ok(seen.get().unwrap_or_default());
    }
    // If the cluster is known to have the version that introduced `Query::Version`, ask it directly.
    if seen.covers(Query::Version.since()) {
        seen.note(client.send(CallWork::Read(Query::Version, consistency), client.timeout).await?.try_into()?);
        return Ok(seen.get().unwrap_or_default());
    }
    // The cluster may not know that query, so first ask what its nodes speak.
    let oldest = query_versions(client, consistency).await?;
    // `query_versions` has updated `seen` if the nodes can report the cluster version.
    Ok(seen.get().filter(|seen| *seen >= Query::Version.since()).unwrap_or(oldest))
}

/// Waits until the cluster has this version. Fails immediately if a node's build is too old for it.
pub(super) async fn await_version(client: &Client, version: Version) -> Result<(), Error> {
    let (began, has_risen) = (Instant::now(), || client.memo.version.covers(version));
    // Check the cache, and check it again after updating it from the local replica, if there is one.
    while !(has_risen() || (read_own_log(client).await && has_risen())) {
        let left = client.timeout.saturating_sub(began.elapsed());
        let oldest_build = query_versions(&client.clone().timeout(left), Consistency::Linearizable).await?;
        if has_risen() {
            break;
        }
        // The last quarter of the time is left for the request itself.
        if oldest_build < version || began.elapsed() >= client.timeout / 4 * 3 {
            return Err(version_too_low(version));
        }
        polling::pause(began.elapsed(), RISE_POLL_MIN).await;
    }
    Ok(())
}

impl Client {
    /// Waits until the cluster has this version, however long its upgrade takes. Calls `on_wait` once if it is older.
    pub(crate) async fn await_upgrade(&self, version: Version, on_wait: impl Fn(Error) + Send) -> Result<(), Error> {
        let (began, mut has_called_on_wait) = (Instant::now(), false);
        loop {
            match self.has_reached(version).await {
                Ok(true) => return Ok(()),
                Ok(false) if !has_called_on_wait => {
                    has_called_on_wait = true;
                    on_wait(version_too_low(version));
                }
                Err(error) if !error.is_retryable() => return Err(error),
                _ => {}
            }
            polling::pause(began.elapsed(), RISE_POLL_MIN).await;
        }
    }
}

/// Notes the cluster version that the replica of this process has. Returns false if the process does not store the log.
async fn read_own_log(client: &Client) -> bool {
    client.backend.version().await.inspect(|version| client.memo.version.note(*version)).is_some()
}

/// Asks the cluster for the version that its oldest node speaks, and returns it. If that node is new enough, also asks
/// for the cluster version, and caches it.
pub(super) fn query_versions(client: &Client, consistency: Consistency) -> BoxFuture<'_, Result<Version, Error>> {
    async move {
        let began = Instant::now();
        let read =
            |query| client.send(CallWork::Read(query, consistency), client.timeout.saturating_sub(began.elapsed()));
        let nodes: Vec<WorkerView> = read(Query::OLDEST_NODE).await?.try_into()?;
        let oldest = nodes.iter().map(|node| node.offer.speaks()).min().unwrap_or(Version::NEWEST);
        if oldest >= Query::Version.since() {
            client.memo.version.note(read(Query::Version).await?.try_into()?);
        }
        Ok(oldest)
    }
    .boxed()
}

/// Returns the error for a request that needs a newer cluster version.
pub(super) fn version_too_low(version: Version) -> Error {
    Error::Invalid(format!(
        "this needs cluster version {version}; the version rises when all voters are up, and all nodes run this release"
    ))
}

/// The shortest interval between two checks while a cluster raises its version.
const RISE_POLL_MIN: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use actors::KeptSession;
    use parking_lot::Mutex;
    use protocol::state::{Answer, Capacity, Command, Host, MasterCommand, Offer, OpenSession, State, TaskPart};
    use protocol::version::Build;
    use protocol::{Incarnation, NodeId, Profile, SessionId, TaskId};

    use super::*;
    use crate::client::Backend;

    /// A cluster of one node, as a process without the log reaches it. It is unreachable until the node runs.
    #[derive(Default)]
    struct Remote {
        state: Mutex<Option<State>>,
        asked: Mutex<Vec<Query>>,
    }

    impl Remote {
        fn run(&self, speaks: Version) {
            self.run_at(speaks, speaks);
        }

        fn run_at(&self, version: Version, speaks: Version) {
            let mut state = State::default();
            let labels = [(Build::LABEL.to_owned(), Build { speaks, release: "test".into() }.to_label())].into();
            let (offer, ttl) = (Offer { labels, ..Offer::default() }, Duration::from_secs(60));
            let open =
                MasterCommand::OpenNode { node: NodeId(1), incarnation: Incarnation(1), offer: offer.into(), ttl };
            state.apply(state.time(), &Command::Master(open), &mut Vec::new());
            while state.version() < version {
                state.apply(state.time(), &Command::Raise { version: state.version().next() }, &mut Vec::new());
            }
            *self.state.lock() = Some(state);
        }

        fn take_asked(&self) -> Vec<Query> {
            std::mem::take(&mut self.asked.lock())
        }
    }

    impl Backend for Remote {
        fn call(&self, work: CallWork, waited: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
            let CallWork::Read(query, _) = work else { panic!("a write was sent") };
            let answer = self.state.lock().as_ref().map(|state| state.query(&query));
            self.asked.lock().push(query);
            std::future::ready(answer.ok_or(Error::NoQuorum { maybe_applied: false, waited, master: None })).boxed()
        }

        fn keep(&self, _: OpenSession, _: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
            panic!("a session was opened")
        }

        fn end(&self, _: SessionId) {}

        fn host(&self) -> Option<Host> {
            None
        }
    }

    fn connect() -> (Arc<Remote>, Client) {
        let remote = Arc::new(Remote::default());
        (remote.clone(), Client::new(remote, Profile::DEV))
    }

    #[tokio::test]
    async fn the_version_is_asked_for_only_while_it_is_too_low() {
        let (remote, client) = connect();
        remote.run(Version::V7);
        assert_eq!(client.read(Query::Capacities).await, Err(version_too_low(Version::V8)));
        client.quota().await.unwrap();
        assert_eq!(remote.take_asked(), [Query::OLDEST_NODE, Query::Version, Query::Room]);

        remote.run(Version::V8);
        client.read(Query::Capacities).await.unwrap();
        client.clone().stale().read(Query::BareNodes).await.unwrap();
        assert_eq!(remote.take_asked(), [Query::Version, Query::Capacities, Query::BareNodes]);
    }

    #[tokio::test]
    async fn a_list_asks_for_the_part_that_the_cluster_knows() {
        let ((remote, client), tasks) = (connect(), [TaskId(1), TaskId(2)]);
        for (version, part) in [(Version::V8, TaskPart::Brief), (Version::V9, TaskPart::Row)] {
            remote.run(version);
            crate::tasks::details::rows(&client, &tasks).await.unwrap();
            assert_eq!(remote.take_asked().pop(), Some(Query::Details(tasks.to_vec(), part)));
        }
    }

    #[tokio::test]
    async fn an_old_node_gets_no_request_that_it_does_not_know() {
        let (remote, client) = connect();
        remote.run(Version::FIRST);
        assert_eq!(client.set_quota(1 << 30).await, Err(version_too_low(Version::V3)));
        remote.run(Version::V3);
        assert_eq!(client.read_if_known::<Vec<Capacity>>(Query::Capacities).await, Ok(None));
        client.quota().await.unwrap();
        assert_eq!(remote.take_asked(), [Query::OLDEST_NODE, Query::OLDEST_NODE, Query::OLDEST_NODE, Query::Room]);
    }

    #[tokio::test]
    async fn a_call_waits_until_a_new_cluster_has_raised_its_version() {
        let (remote, client) = connect();
        remote.run_at(Version::FIRST, Version::NEWEST);
        let hasty = client.clone().timeout(RISE_POLL_MIN);
        assert_eq!(hasty.set_quota(1 << 30).await, Err(version_too_low(Version::V3)));

        let mut read = Box::pin(client.read(Query::Capacities));
        assert!(read.as_mut().now_or_never().is_none());
        remote.run(Version::NEWEST);
        read.await.unwrap();
    }

    #[tokio::test]
    async fn the_wait_for_an_upgrade_outlasts_an_old_node_and_names_its_cause() {
        let (remote, client) = connect();
        remote.run(Version::V7);
        let upgrade = |cause: Error| {
            assert!(api::compat::is_too_early(&api::diagnostic::Diagnostic::from(cause)));
            remote.run(Version::V8);
        };
        client.await_upgrade(Version::V8, upgrade).await.unwrap();
        assert_eq!(client.seen_version(), Some(Version::V8));
    }

    #[tokio::test]
    async fn a_cluster_that_does_not_answer_is_not_taken_for_an_old_one() {
        let read = connect().1.read_if_known::<Vec<Capacity>>(Query::Capacities).await;
        assert!(matches!(read, Err(Error::NoQuorum { .. })), "{read:?}");
    }
}
