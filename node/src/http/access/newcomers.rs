//! Newcomers: connections whose clients have not shown a valid token yet.
//!
//! Everyone who reaches an HTTPS server can open connections. So newcomers must be kept from using up the connections
//! that clients with a token need.
//!
//! # Invariants
//!
//! * The first request of an HTTPS connection arrives within [`FIRST_MAX`] after its handshake. Otherwise the
//!   connection is closed.
//! * The response to a request without a valid token closes the connection of a newcomer.
//! * Newcomers from one address take at most a quarter of the HTTPS connections. Further ones are treated as if the
//!   server were full, and get only its reserved connections (see `listening`).

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderValue, header};
use axum::response::Response;
use parking_lot::Mutex;
use tenure_platform::local_users::PeerUser;
use tokio_util::sync::CancellationToken;

tokio::task_local! {
    /// The connection of the request that the current task handles.
    static CURRENT: Arc<ClientConnection>;
}

/// The number of newcomers from each network.
#[derive(Clone, Default)]
pub(crate) struct Newcomers(Arc<Mutex<HashMap<IpAddr, usize>>>);

/// A connection to a client. It begins as a newcomer.
pub(crate) struct ClientConnection {
    from: SocketAddr,
    user: PeerUser,
    /// Cancelled when the head of the first request has arrived.
    first_request_arrived: CancellationToken,
    /// The permit that counts this connection as a newcomer, until the client shows a valid token.
    permit: Mutex<Option<NewcomerPermit>>,
}

/// Counts one newcomer of a network until it is dropped.
struct NewcomerPermit {
    newcomers: Newcomers,
    network: IpAddr,
}

impl Newcomers {
    /// Adds a newcomer. Also returns the number of newcomers from its address, including this one.
    pub(crate) fn add(&self, from: SocketAddr, user: PeerUser) -> (ClientConnection, usize) {
        let network = network(from.ip());
        let count = {
            let mut counts = self.0.lock();
            let count = counts.entry(network).or_insert(0);
            *count += 1;
            *count
        };
        let permit = Mutex::new(Some(NewcomerPermit { newcomers: self.clone(), network }));
        (ClientConnection { from, user, first_request_arrived: CancellationToken::new(), permit }, count)
    }
}

impl Drop for NewcomerPermit {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.newcomers.0.lock().entry(self.network) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

impl ClientConnection {
    /// Runs the future that serves this connection. Drops it if the first request does not arrive within `first_max`.
    pub(crate) async fn serve(self, first_max: Duration, serving: impl Future<Output = ()>) {
        let connection = Arc::new(self);
        let overdue = async {
            if tokio::time::timeout(first_max, connection.first_request_arrived.cancelled()).await.is_ok() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = CURRENT.scope(connection.clone(), serving) => {}
            () = overdue => tracing::trace!(from = %connection.from, "a client has sent no request in time"),
        }
    }
}

/// Records that the head of a request has arrived.
pub(crate) fn on_request() {
    let _ = CURRENT.try_with(|connection| connection.first_request_arrived.cancel());
}

/// Records that the client of the current request has a valid token, or needs none.
pub(crate) fn on_admission() {
    let _ = CURRENT.try_with(|connection| drop(connection.permit.lock().take()));
}

/// Returns the address of the client of the current request. It is unknown at the Unix socket.
pub(crate) fn address() -> Option<SocketAddr> {
    CURRENT.try_with(|connection| connection.from).ok()
}

/// Returns the user of this machine that has sent the current request.
pub(crate) fn user() -> PeerUser {
    CURRENT.try_with(|connection| connection.user).unwrap_or(PeerUser::Unknown)
}

/// Lets the server close the connection after this response, if it is the connection of a newcomer.
pub(crate) fn closing(mut response: Response) -> Response {
    if CURRENT.try_with(|connection| connection.permit.lock().is_some()).unwrap_or(false) {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Returns the network that counts as one address. With IPv6, one machine usually has all addresses of a /64.
pub(crate) fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into(),
        address => address,
    }
}

/// Time limit for the first request of an HTTPS connection. Clients connect when they have a request.
pub(crate) const FIRST_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_is_a_newcomer_until_its_client_shows_a_valid_token() {
        let newcomers = Newcomers::default();
        let add = |from: &str| newcomers.add(from.parse().unwrap(), PeerUser::Unknown);
        let (first, _) = add("[2001:db8::1]:1000");
        let (second, count) = add("[2001:db8::2]:1000");
        assert_eq!(count, 2, "both are in one network");
        assert_eq!(add("192.0.2.1:1000").1, 1);
        let is_closed = || closing(Response::default()).headers().contains_key(header::CONNECTION);
        let serving = async {
            assert!(is_closed());
            on_admission();
            assert!(!is_closed());
            assert_eq!(add("[2001:db8::3]:1000").1, 2, "the first one does not count any more");
        };
        first.serve(FIRST_MAX, serving).await;
        drop(second);
        assert!(newcomers.0.lock().is_empty());
    }

    #[tokio::test]
    async fn a_silent_connection_ends() {
        let newcomers = Newcomers::default();
        let (silent, _) = newcomers.add("192.0.2.1:1000".parse().unwrap(), PeerUser::Unknown);
        silent.serve(Duration::from_millis(1), std::future::pending()).await;
        assert!(newcomers.0.lock().is_empty());
    }
}
