//! The cluster version, as far as a client knows it.
//!
//! A cluster that responds has at least [`Version::FLOOR`], and keeps that version until its last node is upgraded. A
//! node of the previous release would drop a newer request without a response, so the client refuses to send it.
//!
//! # Invariants
//!
//! * A version never falls, so the client asks only while the one that it remembers is too low.
//! * A failed request for the version is an error. It is never taken for an unfinished upgrade.

use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::version::Version;
use tenure_state::Query;

use super::Client;
use crate::error::Error;

/// The highest cluster version that the clients of one backend have seen.
#[derive(Default)]
pub(super) struct SeenVersion(AtomicU16);

impl SeenVersion {
    pub(super) fn get(&self) -> Option<Version> {
        Some(Version(self.0.load(Ordering::Relaxed))).filter(|seen| *seen >= Version::FLOOR)
    }

    pub(super) fn covers(&self, version: Version) -> bool {
        self.get().unwrap_or(Version::FLOOR) >= version
    }
}

/// Returns the first cluster version that supports this request.
pub(super) fn needed_by(work: &CallWork) -> Version {
    match work {
        CallWork::Read(query, _) => query.since(),
        CallWork::Write(operation) => operation.since(),
        _ => Version::FLOOR,
    }
}

/// Returns an error unless the cluster has the version that this request needs.
pub(super) async fn check(client: &Client, work: &CallWork, timeout: Duration) -> Result<(), Error> {
    let consistency = if let CallWork::Read(_, consistency) = work { *consistency } else { Consistency::Linearizable };
    let needed = needed_by(work);
    if read(client, consistency, timeout).await? >= needed { Ok(()) } else { Err(too_low(needed)) }
}

/// Returns the cluster version. A process that stores the log reads its own replica, and any other asks the cluster.
pub(super) async fn read(client: &Client, consistency: Consistency, timeout: Duration) -> Result<Version, Error> {
    let seen = &client.memo.version;
    if !seen.covers(Version::NEWEST) {
        let version = match client.backend.version().await {
            Some(version) => version,
            None => client.send(CallWork::Read(Query::Version, consistency), timeout).await?.try_into()?,
        };
        seen.0.fetch_max(version.0, Ordering::Relaxed);
    }
    Ok(seen.get().unwrap_or(Version::FLOOR))
}

#[cfg(feature = "ractor-0-16")]
impl Client {
    /// Returns an error unless the cluster has this version. This is for messages that bypass the log.
    pub(crate) async fn require_version(&self, needed: Version) -> Result<(), Error> {
        if read(self, self.consistency, self.timeout).await? >= needed { Ok(()) } else { Err(too_low(needed)) }
    }
}

fn too_low(needed: Version) -> Error {
    Error::Invalid(format!(
        "this needs cluster version {needed}; the version rises when all voters are up, and all nodes run this release"
    ))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::Arc;

    use futures_util::FutureExt as _;
    use futures_util::future::BoxFuture;
    use parking_lot::Mutex;
    use tenure_actors::KeptSession;
    use tenure_protocol::{Profile, SessionId};
    use tenure_state::{Answer, Host, OpenSession};

    use super::*;
    use crate::client::{Backend, ClientInternals as _};

    /// A cluster as a process without the log reaches it. It is unreachable while it has no version.
    #[derive(Default)]
    struct Remote {
        version: Mutex<Option<Version>>,
        asked: Mutex<Vec<Query>>,
    }

    impl Backend for Remote {
        fn call(&self, work: CallWork, waited: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
            let CallWork::Read(query, _) = work else { panic!("a write was sent") };
            self.asked.lock().push(query);
            let answer = self.version.lock().map(Answer::Version);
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

    fn connect(version: Option<Version>) -> (Arc<Remote>, Client) {
        let remote = Arc::new(Remote { version: Mutex::new(version), ..Remote::default() });
        (remote.clone(), Client::new(remote, Profile::DEV))
    }

    #[tokio::test]
    async fn the_version_is_asked_for_only_until_it_is_the_newest() {
        let (remote, client) = connect(Some(Version::FLOOR));
        assert_eq!(client.version().await, Ok(Version::FLOOR));
        *remote.version.lock() = Some(Version::NEWEST);
        for _ in 0..2 {
            assert_eq!(client.version().await, Ok(Version::NEWEST));
        }
        assert_eq!(*remote.asked.lock(), [Query::Version, Query::Version]);
    }

    #[tokio::test]
    async fn a_request_that_every_cluster_knows_is_sent_without_a_check() {
        let (remote, client) = connect(Some(Version::FLOOR));
        client.read(Query::Capacities).await.unwrap();
        assert_eq!(*remote.asked.lock(), [Query::Capacities]);
    }

    #[tokio::test]
    async fn a_cluster_that_does_not_respond_has_no_version() {
        let version = connect(None).1.version().await;
        assert_matches!(version, Err(Error::NoQuorum { .. }));
    }
}
