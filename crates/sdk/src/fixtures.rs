//! A client without a cluster, for the unit tests of this crate and of `tenure`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_actors::KeptSession;
use tenure_protocol::client::CallWork;
use tenure_protocol::version::Version;
use tenure_protocol::{Profile, Revision, SessionId};
use tenure_state::{Answer, OpenSession, Query};

use crate::client::{Backend, Client};
use crate::error::Error;

/// Returns a client that finds no checkpoint, and whose other calls are refused.
#[must_use]
pub fn idle_client() -> Client {
    Client::new(Arc::new(Nowhere), Profile::DEV)
}

struct Nowhere;

impl Backend for Nowhere {
    fn version(&self) -> BoxFuture<'_, Option<Version>> {
        std::future::ready(Some(Version::NEWEST)).boxed()
    }

    fn call(&self, work: CallWork, _: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
        // A later attempt of a task does not begin before it knows that there is no checkpoint.
        let answer = match work {
            CallWork::Read(Query::Checkpoint(_), _) => Ok(Answer::Value { found: None, at: Revision(0) }),
            _ => Err(Error::Busy),
        };
        std::future::ready(answer).boxed()
    }

    fn keep(&self, _: OpenSession, _: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
        std::future::ready(Err(Error::Busy)).boxed()
    }

    fn end(&self, _: SessionId) {}

    fn host(&self) -> Option<tenure_state::Host> {
        None
    }
}
