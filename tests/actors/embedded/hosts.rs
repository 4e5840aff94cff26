//! Hosts whose requests the test answers or delays.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{self, BoxFuture};
use parking_lot::Mutex;
use tenure::{Client, Error, Profile};
use tenure_actors::KeptSession;
use tenure_protocol::SessionId;
use tenure_protocol::client::{CallWork, Consistency};
use tenure_sdk::actors::host::{ActorHosts, Hosted};
use tenure_sdk::client::{Backend, ClientInternals as _};
use tenure_state::{Answer, Host, OpenSession, Operation, Query};

use super::crowds::Counter;
use super::{LONG, until, with_cluster};

#[test]
#[ignore = "slow"]
fn a_node_takes_no_shards_while_its_state_is_behind() {
    with_cluster(
        |nodes| nodes.nodes(1),
        async |cluster| {
            let (client, looks) = (cluster.client(0).timeout(LONG), AtomicU32::new(0));
            let _hosts = host(&client, tenure_sdk::actors::durable(Counter), move |work| match work {
                CallWork::Read(Query::Summary, Consistency::Stale) if looks.fetch_add(1, Ordering::SeqCst) < 3 => {
                    Some(future::ok(Answer::Summary(Default::default())).boxed())
                }
                CallWork::Write(Operation::Shards(_)) if looks.load(Ordering::SeqCst) <= 3 => {
                    panic!("it joins too early")
                }
                _ => None,
            });
            assert_eq!(client.to::<Counter>("c").next(String::new()).await, Ok(1));
        },
    );
}

#[test]
#[ignore = "slow"]
fn a_node_is_not_ready_while_a_quota_keeps_it_from_hosting() {
    with_cluster(
        |nodes| nodes.nodes(1),
        async |cluster| {
            let full = Error::Quota("the cluster is full".into());
            let refusal = Arc::new(Mutex::new(Some(full.clone())));
            let (client, injected) = (cluster.client(0).timeout(LONG), refusal.clone());
            let hosts = host(&client, tenure_sdk::actors::durable(Counter), move |work| match work {
                CallWork::Write(Operation::Shards(_)) => injected.lock().clone().map(|why| future::err(why).boxed()),
                _ => None,
            });
            let joining = hosts.joining().unwrap();
            hosts.joined().await;
            assert!(joining.obstacle().unwrap().contains("the cluster is full"));

            // A refusal that ends only with the deployment must not hold the deployment up.
            *refusal.lock() = Some(Error::Invalid("another number of shards".into()));
            until(async || joining.obstacle().is_none()).await;
            *refusal.lock() = Some(full);
            until(async || joining.obstacle().is_some()).await;

            *refusal.lock() = None;
            until(async || joining.obstacle().is_none()).await;
            assert_eq!(client.to::<Counter>("c").next(String::new()).await, Ok(1));
        },
    );
}

/// Hosts a kind. `intercept` may answer a request instead of the cluster.
pub(super) fn host(
    client: &Client,
    kind: Hosted,
    intercept: impl Fn(&CallWork) -> Intercepted + Send + Sync + 'static,
) -> ActorHosts {
    ActorHosts::start(&Client::new(Arc::new(Proxy(client.clone(), intercept)), Profile::LAN), "n1", [kind])
}

type Intercepted = Option<BoxFuture<'static, Result<Answer, Error>>>;

struct Proxy<F>(Client, F);

impl<F: Fn(&CallWork) -> Intercepted + Send + Sync + 'static> Backend for Proxy<F> {
    fn call(&self, work: CallWork, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
        self.1(&work).unwrap_or_else(|| self.0.backend().call(work, timeout))
    }

    fn keep(&self, opening: OpenSession, timeout: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
        self.0.backend().keep(opening, timeout)
    }

    fn end(&self, session: SessionId) {
        self.0.backend().end(session);
    }

    fn host(&self) -> Option<Host> {
        self.0.backend().host()
    }
}
