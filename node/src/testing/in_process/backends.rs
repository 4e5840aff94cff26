//! The transports of the clients of a test cluster.
//!
//! A `Client` reaches its cluster through the trait `Backend`. These two implementations wrap the real ones, and take
//! the date from the test's clock.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_actors::router::Router;
use tenure_actors::{Clock, KeptSession, Remote};
use tenure_protocol::client::CallWork;
use tenure_protocol::version::Version;
use tenure_protocol::{SessionId, UnixTime};
use tenure_sdk::client::{self, Backend};
use tenure_sdk::coordination::pause::Pause;
use tenure_sdk::error::Error;
use tenure_state::{Answer, Host, OpenSession};

use crate::node::LocalBackend;

/// The transport of a node's client, whose guards (of locks and other primitives) are paused while the test pauses the
/// node.
pub(super) struct OfNode {
    pub(super) local: LocalBackend,
    pub(super) clock: Clock,
    pub(super) pause: Arc<Pause>,
}

/// The transport of a client outside of the nodes.
pub(super) struct External {
    pub(super) remote: Remote,
    pub(super) clock: Clock,
}

impl Backend for OfNode {
    fn call(&self, work: CallWork, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
        self.local.call(work, timeout)
    }

    fn keep(&self, opening: OpenSession, timeout: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
        self.local.keep(opening, timeout)
    }

    fn end(&self, session: SessionId) {
        self.local.end(session);
    }

    fn host(&self) -> Option<Host> {
        self.local.host()
    }

    fn router(&self) -> Option<Router> {
        self.local.router()
    }

    fn calls(&self) -> usize {
        self.local.calls()
    }

    fn version(&self) -> BoxFuture<'_, Option<Version>> {
        self.local.version()
    }

    fn date(&self) -> UnixTime {
        self.clock.date()
    }

    fn pause(&self) -> Option<&Pause> {
        Some(&self.pause)
    }
}

impl Backend for External {
    fn call(&self, work: CallWork, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
        async move { Ok(self.remote.client().call(work, timeout).await?) }.boxed()
    }

    fn keep(&self, opening: OpenSession, timeout: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
        async move { client::kept(self.remote.client().keep(opening, timeout).await?) }.boxed()
    }

    fn end(&self, session: SessionId) {
        self.remote.client().end(session);
    }

    fn host(&self) -> Option<Host> {
        None
    }

    fn router(&self) -> Option<Router> {
        Some(self.remote.router())
    }

    fn calls(&self) -> usize {
        self.remote.client().calls()
    }

    fn cluster(&self) -> Option<tenure_protocol::ClusterId> {
        self.remote.cluster()
    }

    fn date(&self) -> UnixTime {
        self.clock.date()
    }
}
