//! The HTTP interface of a node. Requests and responses are JSON, and errors are problem documents (RFC 9457).
//!
//! The crate `api` declares the endpoints, and a node serves their description at `/openapi.json`.
//!
//! Every `GET` of cluster data accepts `?stale`: the node then responds from its own state, even without a quorum. Such
//! a response is marked (`stale`, `X-Stale`).
//!
//! A request can set its time limit with `X-Timeout-Ms`, which `HttpState::client` reads (in `server/explain.rs`). Any
//! node accepts requests, and forwards the requests that need the master.
//!
//! Where a client needs a token, it sends `Authorization: Bearer TOKEN`. Without a valid one, the response is 401. If
//! the token does not allow a request, the response is 403 and names the role that does. Streams and waits end with
//! their token. `/livez`, `/readyz`, `/openapi.json` and the files of the web UI need no token.
//!
//! Each file of handlers begins with a function `routes`, which adds them to their endpoints: see `server::routes`.
//!
//! # Invariants
//!
//! * Only the node's user and root, on loopback, get in without a token, and HTTP beyond loopback is encrypted, unless
//!   the node is `insecure`: see `protection` and `admission`. A token that is presented always limits its client.
//! * A node that trusts its own user serves only requests that name a loopback host and do not come from another web
//!   site.
//! * Large bodies, responses and events share one budget of bytes: see `budget`.
//! * Every body, every wait and the number of streams are limited. A stream beyond the limit gets the error `busy`.
//! * The connections of a node are also limited, and so is the time for the head of a request: see `listening` and
//!   `newcomers`.
//! * An error says if the request may have been executed. After 503, 409 and 412 it was certainly not. With
//!   `maybe_applied: true` it may have been. The status is then 504, or 401 if the token has ended meanwhile.
//! * Bytes from clients are stored and returned unchanged. In JSON, a second field such as `value_encoding` gives the
//!   encoding: `utf-8`, or `base64` for bytes that are not text.

pub(crate) mod access;
mod actors;
mod client_release;
mod cluster;
mod coordination;
mod keys;
pub mod monitoring;
mod server;
mod tasks;

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use futures_util::future::OptionFuture;
use parking_lot::Mutex;
use tenure_sdk::error::StartError;
use tenure_sdk::os::service_thread::vital;
use tenure_security::Keyring;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use self::access::admission::{ClientAdmission, Exempt};
use self::access::protection;
use self::access::protection::Protection;
use self::cluster::masters;
use self::coordination::right_watch;
use self::keys::revision_times;
use self::monitoring::history;
use self::monitoring::request_metrics::RequestMetrics;
use self::server::app::App;
use self::server::budget::Budget;
use self::server::entrance::Entrance;
use self::server::routes::Routes;
use self::server::socket::Socket;
use self::server::{listening, outages, socket, streams};
use self::tasks::kinds;
use crate::cluster::node_access::NodeAccess;
use crate::start_errors;

/// The state of the HTTP handlers of one listener. Each request has a clone of it.
#[derive(Clone)]
pub(crate) struct HttpState {
    shared: Arc<SharedHttpState>,
    /// True if no other machine can read the responses: they are encrypted, or stay on this machine.
    is_private: bool,
}

/// The part of the state that all listeners of a node share.
pub(crate) struct SharedHttpState {
    node: Arc<dyn NodeAccess>,
    /// Used to refuse a submission whose task type no worker runs.
    kinds: Arc<kinds::KnownKinds>,
    /// Cancelled when the node stops, to end long waits.
    stopping: CancellationToken,
    /// Limits the memory of all request bodies, responses and events.
    budget: Budget,
    /// Limits the number of *streams*, the responses that stay open to deliver server-sent events.
    streams: streams::Streams,
    /// Ends streams and long polls when this node is cut off, so that their clients can turn to another node.
    outages: outages::Outages,
    /// One reader for each watched lock or other primitive, which all streams about that primitive share.
    right_readers: right_watch::Readers,
    /// The masters that this node has seen.
    masters: Arc<masters::MasterHistory>,
    /// The cluster's activity in the last hour, for charts.
    history: history::MetricsHistory,
    /// The times at which this node reached revisions. They show how long a claim for a lock has waited.
    revision_times: Arc<Mutex<revision_times::RevisionTimes>>,
    requests: Arc<RequestMetrics>,
    /// The start of this node, in seconds since 1970.
    started_s: u64,
    /// The start of the newest backup that this process has sent completely, in seconds since 1970. Zero if there is
    /// none.
    last_backup_s: AtomicU64,
}

impl HttpState {
    fn new(node: Arc<dyn NodeAccess>, streams: usize, stopping: CancellationToken, is_private: bool) -> Self {
        let budget = Budget::default();
        let shared = SharedHttpState {
            node,
            kinds: Arc::default(),
            streams: streams::Streams::new(streams, stopping.clone()),
            stopping,
            outages: outages::Outages::default(),
            right_readers: right_watch::Readers::new(budget.clone()),
            budget,
            masters: Arc::default(),
            history: history::MetricsHistory::default(),
            revision_times: Arc::default(),
            requests: Arc::default(),
            started_s: tenure_security::unix_time(),
            last_backup_s: AtomicU64::new(0),
        };
        Self { shared: Arc::new(shared), is_private }
    }
}

impl Deref for HttpState {
    type Target = SharedHttpState;

    fn deref(&self) -> &SharedHttpState {
        &self.shared
    }
}

/// A running HTTP server.
pub(crate) struct HttpServer {
    address: SocketAddr,
    stopping: CancellationToken,
    task: JoinHandle<()>,
}

impl HttpServer {
    /// Serves `node`. The application's handlers must not be able to block `runtime`.
    pub(crate) fn start(
        settings: protection::HttpSettings,
        node: Arc<dyn NodeAccess>,
        keyring: Option<Arc<Keyring>>,
        runtime: &Handle,
    ) -> Result<Self, StartError> {
        Self::start_with_limits(listening::ConnectionLimits::of_this_process(), settings, node, keyring, runtime)
    }

    /// Like [`HttpServer::start`], with these limits.
    fn start_with_limits(
        limits: listening::ConnectionLimits,
        settings: protection::HttpSettings,
        node: Arc<dyn NodeAccess>,
        keyring: Option<Arc<Keyring>>,
        runtime: &Handle,
    ) -> Result<Self, StartError> {
        settings.listener.set_nonblocking(true).map_err(start_errors::thread)?;
        let address = settings.listener.local_addr().map_err(start_errors::thread)?;
        let protection = settings.protection(address.ip(), &node, keyring).map_err(StartError::new)?;
        let socket = Socket::from_settings(&settings).map_err(StartError::new)?;
        let stopping = CancellationToken::new();
        let is_private = address.ip().is_loopback() || protection.https.is_some();
        let state = HttpState::new(node, limits.streams, stopping.clone(), is_private);

        // Serve the TCP listener.
        let Protection { https, admission } = protection;
        let (app, budget) = (router(state.clone(), admission.clone()), state.budget.clone());
        let users = (admission.exempt == Exempt::OwnUsers).then(tenure_platform::local_users::LocalUsers::open);
        let tcp = listening::serve(settings.listener, https, users, app, limits, budget.clone(), stopping.clone());

        // Three background loops run beside the listeners. They keep the fields of the same names up to date.
        let masters = stopping.clone().run_until_cancelled_owned(masters::watch(state.clone()));
        let history = stopping.clone().run_until_cancelled_owned(history::record(state.clone()));
        let outages = stopping.clone().run_until_cancelled_owned(outages::detect(state.clone()));

        // The optional Unix socket serves the same routes. It has checked the user of each connection itself.
        let unix = socket.map(|socket| {
            let state = HttpState { is_private: true, ..state };
            let app = router(state, ClientAdmission { exempt: Exempt::Everyone, ..admission });
            socket::serve(socket, app, budget, stopping.clone())
        });
        let task = runtime.spawn(vital("the HTTP server", async move {
            tokio::join!(tcp, OptionFuture::from(unix), masters, history, outages);
        }));
        Ok(Self { address, stopping, task })
    }

    /// Returns the address of the server.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Ends all waits, lets responses in progress finish, and stops the server.
    pub(crate) async fn stop(mut self) {
        self.stopping.cancel();
        let _ = (&mut self.task).await;
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        self.stopping.cancel();
    }
}

/// Returns the function that handles the requests of a listener.
fn router(state: HttpState, admission: ClientAdmission) -> App {
    let mut routes = Routes::new(state.requests.clone());
    for add in [
        tasks::routes,
        keys::routes,
        coordination::routes,
        actors::routes,
        cluster::routes,
        access::routes,
        monitoring::routes,
    ] {
        add(&mut routes);
    }
    // The entrance is the middleware: the steps that every request passes before and after its handler.
    let entrance = Arc::new(Entrance { router: routes.finish(), state, admission });
    App::new(move |request| entrance.clone().pass(Box::new(request)))
}

#[cfg(test)]
mod tests;
