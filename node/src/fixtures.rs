//! Values that the unit tests of several modules need.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::time::Duration;

use actors::KeptSession;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use protocol::client::CallWork;
use protocol::state::{Answer, OpenSession, Query};
use protocol::version::Version;
use protocol::{Profile, Revision, SessionId};
use sdk::client::{Backend, Client};
use sdk::error::Error;
use security::Keyring;

/// Returns the keys of a new secret.
pub(crate) fn keyring(cluster: &str) -> Arc<Keyring> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("secret");
    std::fs::write(&path, &**security::Secret::generate().to_text()).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
    api::secret_files::open(cluster, Some(path), None).unwrap().unwrap()
}

/// Returns a client that finds no key, and whose other calls are refused.
pub(crate) fn idle_client() -> Client {
    Client::new(Arc::new(Nowhere), Profile::DEV)
}

struct Nowhere;

impl Backend for Nowhere {
    fn version(&self) -> BoxFuture<'_, Option<Version>> {
        std::future::ready(Some(Version::NEWEST)).boxed()
    }

    fn call(&self, work: CallWork, _: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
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

    fn host(&self) -> Option<protocol::state::Host> {
        None
    }
}
