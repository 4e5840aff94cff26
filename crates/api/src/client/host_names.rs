//! The addresses of host names, which a client keeps so that it survives a slow or failing name server.
//!
//! Suppose that a lookup takes five seconds, because the first name server is dead. A try at a node ends sooner, so the
//! lookup continues in its own thread, and a later try uses its result.
//!
//! # Invariants
//!
//! * At most one lookup of a name is in progress.
//! * Each new connection looks its name up again, because the node may have moved. If the name already has addresses,
//!   the connection waits at most [`REFRESH_WAIT`] for that lookup.
//! * A name keeps its addresses if a lookup fails.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use std::{fmt, io, vec};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::dns::Name;
use parking_lot::Mutex;
use tokio::sync::watch;
use tower_service::Service;

use super::connector::HTTPS;
use crate::address::{self, UNIX};

/// The host names of a client. Clones share them.
#[derive(Clone)]
pub(super) struct HostNames {
    look_up: Arc<LookUp>,
    hosts: Arc<Mutex<BTreeMap<String, watch::Sender<Host>>>>,
}

/// A blocking function that returns the addresses of a name.
type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// The results of the lookups of one name.
#[derive(Default)]
struct Host {
    /// The result of the last successful lookup. The ports are zero.
    addresses: Vec<SocketAddr>,
    /// The error of the last failed lookup.
    failure: String,
    /// The start of the lookup that is in progress.
    lookup_began: Option<Instant>,
}

impl HostNames {
    /// Creates an empty table that uses the resolver of the operating system.
    pub(super) fn of_system() -> Self {
        Self::new(|name| Ok((name, 0_u16).to_socket_addrs()?.collect()))
    }

    fn new(look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self { look_up: Arc::new(look_up), hosts: Arc::default() }
    }

    /// Begins the first lookup of each node's name. Slow lookups then overlap, and a later failover needs no name
    /// server.
    pub(super) fn prepare(&self, nodes: &[String]) {
        for name in nodes.iter().filter_map(|node| name_of(node)) {
            let is_new = !self.hosts.lock().contains_key(name);
            if is_new {
                self.refresh(name);
            }
        }
    }

    /// Returns true if a connection to this node has to wait for the name server.
    pub(super) fn is_pending(&self, node: &str) -> bool {
        let host = name_of(node).and_then(|name| self.hosts.lock().get(name).cloned());
        host.is_some_and(|host| {
            let host = host.borrow();
            host.addresses.is_empty() && host.lookup_began.is_some()
        })
    }

    /// Returns the addresses for a new connection.
    async fn resolve(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let mut changes = self.refresh(name);
        let (began, is_known) = {
            let host = changes.borrow();
            (host.lookup_began, !host.addresses.is_empty())
        };
        if let Some(began) = began {
            let ended = async { drop(changes.wait_for(|host| host.lookup_began != Some(began)).await) };
            if is_known {
                let _ = tokio::time::timeout(REFRESH_WAIT.saturating_sub(began.elapsed()), ended).await;
            } else {
                ended.await;
            }
        }
        let host = changes.borrow();
        if host.addresses.is_empty() { Err(io::Error::other(host.failure.clone())) } else { Ok(host.addresses.clone()) }
    }

    /// Begins a lookup of a name, unless one is in progress.
    fn refresh(&self, name: &str) -> watch::Receiver<Host> {
        let host =
            self.hosts.lock().entry(name.to_owned()).or_insert_with(|| watch::Sender::new(Host::default())).clone();
        if host.send_if_modified(Host::begin_lookup) {
            let (look_up, name, sender) = (Arc::clone(&self.look_up), name.to_owned(), host.clone());
            // A runtime that shuts down would wait for a blocking task, but it does not wait for a thread.
            let thread = std::thread::Builder::new().name("tenure-lookup".into()).spawn(move || {
                let found = look_up(&name);
                sender.send_modify(|host| host.end_lookup(found));
            });
            if let Err(error) = thread {
                host.send_modify(|host| host.end_lookup(Err(error)));
            }
        }
        host.subscribe()
    }
}

impl Host {
    /// Records the start of a lookup. Returns false if one is already in progress.
    fn begin_lookup(&mut self) -> bool {
        let is_idle = self.lookup_began.is_none();
        self.lookup_began.get_or_insert_with(Instant::now);
        is_idle
    }

    fn end_lookup(&mut self, found: io::Result<Vec<SocketAddr>>) {
        self.lookup_began = None;
        match found {
            Ok(addresses) if addresses.is_empty() => self.failure = "the host name has no address".into(),
            Ok(addresses) => self.addresses = addresses,
            Err(error) => self.failure = error.to_string(),
        }
    }
}

impl Service<Name> for HostNames {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let names = self.clone();
        async move { names.resolve(name.as_str()).await.map(Vec::into_iter) }.boxed()
    }
}

impl fmt::Debug for HostNames {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("HostNames").finish_non_exhaustive()
    }
}

/// Returns the host name in the address of a node, or `None` for an IP address or a Unix socket.
fn name_of(node: &str) -> Option<&str> {
    let host = address::host(node.strip_prefix(HTTPS).unwrap_or(node));
    (!node.starts_with(UNIX) && host.parse::<IpAddr>().is_err()).then_some(host)
}

/// Time from the start of a lookup after which a connection uses the earlier addresses.
const REFRESH_WAIT: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    use serde_json::Value;

    use super::*;
    use crate::client::tests::{DOCUMENT, serve};
    use crate::client::{Cluster, Credentials};

    /// Returns names whose lookups wait for the results that the test sends, and the number of these lookups.
    fn scripted() -> (HostNames, mpsc::Sender<io::Result<Vec<SocketAddr>>>, Arc<AtomicUsize>) {
        let (sender, results) = mpsc::channel::<io::Result<Vec<SocketAddr>>>();
        let (results, lookups) = (Mutex::new(results), Arc::new(AtomicUsize::new(0)));
        let counted = Arc::clone(&lookups);
        let names = HostNames::new(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            results.lock().recv().map_err(io::Error::other)?
        });
        (names, sender, lookups)
    }

    fn loopback(last: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, last], 0))]
    }

    async fn await_end_of_lookup(names: &HostNames, name: &str) {
        let mut changes = names.hosts.lock()[name].subscribe();
        drop(changes.wait_for(|host| host.lookup_began.is_none()).await);
    }

    #[tokio::test]
    async fn a_lookup_outlasts_its_try_and_the_error_blames_the_name_server() {
        let node = serve(axum::Router::new().fallback(async || DOCUMENT)).await.replace("127.0.0.1", "n1.test");
        let (names, results, lookups) = scripted();
        let cluster = Cluster { names: names.clone(), ..Cluster::new([node]) }.with(Credentials::default());
        let hasty = cluster.clone().timeout(Duration::from_secs(1));
        let error = hasty.get::<Value>("/v1/status").await.unwrap_err();
        assert!(error.hint.as_ref().is_some_and(|hint| hint.contains("name server")), "{error:?}");
        results.send(Ok(loopback(1))).unwrap();
        await_end_of_lookup(&names, "n1.test").await;
        assert_eq!(lookups.load(Ordering::Relaxed), 1);
        // No further lookup ends.
        cluster.timeout(Duration::from_mins(1)).get::<Value>("/v1/status").await.unwrap();
    }

    #[tokio::test]
    async fn a_name_keeps_its_addresses_until_a_lookup_finds_others() {
        let (names, results, _) = scripted();
        results.send(Err(io::Error::other("no such name"))).unwrap();
        assert_eq!(names.resolve("n1").await.unwrap_err().to_string(), "no such name");
        for (found, expected) in [(Ok(loopback(1)), 1), (Err(io::Error::other("outage")), 1), (Ok(loopback(2)), 2)] {
            names.refresh("n1");
            results.send(found).unwrap();
            await_end_of_lookup(&names, "n1").await;
            assert_eq!(names.resolve("n1").await.unwrap(), loopback(expected));
        }
    }

    #[tokio::test]
    async fn the_first_request_looks_up_the_names_of_all_nodes() {
        let node = serve(axum::Router::new().fallback(async || DOCUMENT)).await;
        let names = HostNames::new(|_| Ok(loopback(1)));
        let nodes = [node.as_str(), "https://n2.test:1", "[::1]:1", "unix:/a"].map(String::from);
        let cluster = Cluster { names: names.clone(), ..Cluster::new(nodes) }.timeout(Duration::from_mins(1));
        cluster.get::<Value>("/v1/status").await.unwrap();
        assert_eq!(names.hosts.lock().keys().cloned().collect::<Vec<String>>(), ["n2.test"]);
    }
}
