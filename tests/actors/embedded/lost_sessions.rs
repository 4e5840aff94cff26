//! Hosts that have lost a session which the cluster still considers valid, as after an outage or a partition.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{self, BoxFuture};
use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tenure::actor::Singleton;
use tenure::{Client, Error, Profile};
use tenure_actors::KeptSession;
use tenure_protocol::SessionId;
use tenure_protocol::client::{CallWork, SessionLoss, Validity};
use tenure_sdk::actors::host::Hosted;
use tenure_sdk::client::{Backend, ClientInternals as _};
use tenure_state::{Answer, Host, OpenSession, Operation, ShardAction};
use tokio::sync::watch;

use super::hosts::host;
use super::{LONG, until, with_cluster};

#[test]
#[ignore = "slow"]
fn a_host_ends_its_lost_session_after_its_actor_has_gone() {
    with_cluster(
        |nodes| nodes.nodes(1),
        async |cluster| {
            let (client, validity) = lapsing(cluster.client(0), 3 * LONG);
            let (counts, is_first_try) = (Arc::new(Counts::default()), AtomicBool::new(true));
            let seen = counts.clone();
            let _hosts = host(&client, singleton("lost", &counts), move |work| match work {
                CallWork::Write(Operation::EndSession { .. }) if is_first_try.swap(false, Ordering::SeqCst) => {
                    assert_eq!(seen.dropped.load(Ordering::SeqCst), 1, "the session ends while its actor exists");
                    Some(future::err(Error::Busy).boxed())
                }
                _ => None,
            });
            until(async || counts.started.load(Ordering::SeqCst) == 1).await;
            validity.send_replace(Validity::Ended(SessionLoss::Silence));
            until(async || counts.started.load(Ordering::SeqCst) == 2).await;
        },
    );
}

#[test]
#[ignore = "slow"]
fn a_host_does_not_join_with_a_session_that_has_expired_or_is_about_to() {
    with_cluster(
        |nodes| nodes.nodes(1),
        async |cluster| {
            for (name, left) in [("expired", Duration::ZERO), ("expiring", Duration::from_secs(1))] {
                let (client, _validity) = lapsing(cluster.client(0), left);
                let (counts, members) = (Arc::new(Counts::default()), Arc::new(Mutex::new(BTreeSet::new())));
                let seen = members.clone();
                let _hosts = host(&client, singleton(name, &counts), move |work| {
                    if let CallWork::Write(Operation::Shards(operation)) = work
                        && matches!(operation.action, ShardAction::Join { .. })
                    {
                        seen.lock().insert(operation.session);
                    }
                    None
                });
                until(async || counts.started.load(Ordering::SeqCst) > 0).await;
                assert_eq!(members.lock().len(), 1, "{name}");
            }
        },
    );
}

/// The numbers of instances that have started, and that have been dropped.
#[derive(Default)]
struct Counts {
    started: AtomicU32,
    dropped: AtomicU32,
}

/// An actor that is slow to go away.
struct Lingering(Arc<Counts>);

fn singleton(name: &'static str, counts: &Arc<Counts>) -> Hosted {
    let counts = counts.clone();
    tenure_sdk::actors::singleton::hosted(Singleton::new(name), move |_| (Lingering(counts.clone()), ()))
}

impl Actor for Lingering {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        self.0.started.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        std::thread::sleep(Duration::from_millis(200));
        self.0.dropped.fetch_add(1, Ordering::SeqCst);
    }
}

/// A transport whose first session is valid for the time `left` in the eyes of its owner. The cluster keeps getting
/// renewals for that session, so it never expires there.
struct Lapsing {
    client: Client,
    left: Duration,
    first: Mutex<Option<watch::Sender<Validity>>>,
}

/// Returns a client with the transport [`Lapsing`], and the validity of its first session.
fn lapsing(client: Client, left: Duration) -> (Client, watch::Sender<Validity>) {
    let validity = watch::Sender::new(Validity::Ended(SessionLoss::Silence));
    let backend = Lapsing { client, left, first: Mutex::new(Some(validity.clone())) };
    (Client::new(Arc::new(backend), Profile::LAN), validity)
}

impl Backend for Lapsing {
    fn call(&self, work: CallWork, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
        self.client.backend().call(work, timeout)
    }

    fn keep(&self, opening: OpenSession, timeout: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
        async move {
            let mut kept = self.client.backend().keep(opening, timeout).await?;
            let first = self.first.lock().take();
            if let Some(validity) = first {
                validity.send_replace(Validity::Until(kept.clock.now() + self.left));
                kept.validity = validity.subscribe();
            }
            Ok(kept)
        }
        .boxed()
    }

    /// Loses the request, as a long outage does.
    fn end(&self, _: SessionId) {}

    fn host(&self) -> Option<Host> {
        self.client.backend().host()
    }
}
