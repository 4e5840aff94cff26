//! The transport of a client that runs in the process of a node.
//!
//! The SDK's `Client` sends all its calls through the trait `Backend`. This implementation passes them to the node's
//! client actor. The implementation for a process without a node is in `crates/sdk/src/remote.rs`.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_actors::{ClientHandle, KeptSession, NodeRuntime, StatusReader};
use tenure_platform::switches::Switches;
use tenure_protocol::client::CallWork;
use tenure_protocol::effects::Part;
use tenure_protocol::task_history::HistorySearch;
use tenure_protocol::version::Version;
use tenure_protocol::{NodeId, SessionId};
use tenure_sdk::client;
use tenure_sdk::client::Backend;
use tenure_sdk::error::Error;
use tenure_sdk::handler::outputs::{StoredAnswer, StoredQuestion};
use tenure_sdk::handler::task_error::TaskError;
use tenure_sdk::os::process_watch::{Look, WatchClient};
use tenure_state::UploadHash;
use tenure_state::{Answer, OpenSession, Query};

use super::node_internals::TIMEOUT;
use super::test_faults;
use crate::files::{self, Files};

/// Client backend that passes calls to the client state machine of this node.
pub(crate) struct LocalBackend {
    client: ClientHandle,
    /// Carries the messages for sharded actors.
    router: Option<tenure_actors::router::Router>,
    /// This node and its incarnation.
    host: tenure_state::Host,
    /// Reads the status of this node, which has the cluster version.
    status_reader: StatusReader,
    /// Tells other nodes of this machine which sessions this process has. They report it when the process ends.
    /// It is `None` until `watched` is called.
    watch_client: Option<WatchClient>,
    /// The node's access to the files of tasks. It is empty until `reading` is called, and after the node has stopped.
    files: Weak<Files>,
    /// The switches of a chaos test, if the node belongs to one.
    switches: Option<Switches>,
}

impl LocalBackend {
    pub(crate) fn new(node_runtime: &NodeRuntime) -> Self {
        let host = tenure_state::Host { node: node_runtime.node(), incarnation: node_runtime.incarnation() };
        Self {
            client: node_runtime.client(),
            router: node_runtime.router(),
            host,
            status_reader: node_runtime.probe(),
            watch_client: None,
            files: Weak::new(),
            switches: Switches::of_this_process(),
        }
    }

    /// Gives the client switches of its own, for a node that shares its process with the test.
    pub(crate) fn switched_by(self, switches: Switches) -> Self {
        Self { switches: Some(switches), ..self }
    }

    /// Lets the client read stored outputs and the history of all voters while its node runs.
    pub(super) fn reading(self, files: &Arc<Files>) -> Self {
        Self { files: Arc::downgrade(files), ..self }
    }

    /// Lets other nodes of this machine watch this process, so that its sessions can end as soon as it dies.
    pub(super) fn watched(mut self, node_runtime: &NodeRuntime) -> Self {
        // The watch client calls `look` repeatedly for the current linked peers, and for the session of this node's
        // worker (`own`). `traces` is a live view of both.
        let traces = node_runtime.traces();
        let look =
            move || Some(Look { cluster: None, peers: traces.peers().into_iter().collect(), own: traces.session() });
        self.watch_client.insert(WatchClient::new(look)).begin();
        self
    }

    /// Searches the task history, and fills the gaps in the result from the histories of the voters.
    async fn search_history(&self, search: HistorySearch, work: CallWork, timeout: Duration) -> Result<Answer, Error> {
        Ok(match self.client.call(work, timeout).await? {
            Answer::TaskHistory(page) => {
                Answer::TaskHistory(Box::new(files::complete_history(self.files.clone(), None, search, *page).await))
            }
            other => other,
        })
    }
}

impl Backend for LocalBackend {
    fn call(&self, work: CallWork, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
        if let CallWork::Read(Query::TaskHistory(search), _) = &work {
            return self.search_history(HistorySearch::clone(search), work, timeout).boxed();
        }
        let (is_write, is_watch) =
            (matches!(work, CallWork::Write(_)), matches!(work, CallWork::Read(Query::Watch(_), _)));
        let call = self.client.call(work, timeout).map(|result| result.map_err(Error::from));
        match &self.switches {
            Some(switches) if is_write => test_faults::write(switches, call, timeout).boxed(),
            Some(switches) if is_watch => test_faults::watch(switches, call).boxed(),
            _ => call.boxed(),
        }
    }

    /// Opens a session that the client actor renews until `end` is called.
    fn keep(&self, opening: OpenSession, timeout: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
        async move {
            // `client::kept` turns the cluster's refusal into an error.
            let kept = client::kept(self.client.keep(opening, timeout).await?)?;
            if let Some(watch_client) = &self.watch_client {
                // Ask the other nodes of this machine to watch this session, too.
                watch_client.name(kept.id, kept.validity.clone());
            }
            Ok(kept)
        }
        .boxed()
    }

    fn end(&self, session: SessionId) {
        self.client.end(session);
    }

    fn host(&self) -> Option<tenure_state::Host> {
        Some(self.host)
    }

    /// Asks the node `holder` about the outputs of commands that it stores as files.
    fn ask_stored(&self, holder: NodeId, question: StoredQuestion) -> BoxFuture<'_, StoredAnswer> {
        files::ask_stored(self.files.clone(), holder, question).boxed()
    }

    fn open_upload(&self, hash: UploadHash) -> BoxFuture<'_, Result<std::fs::File, TaskError>> {
        files::open_upload(self.files.clone(), hash).boxed()
    }

    fn router(&self) -> Option<tenure_actors::router::Router> {
        self.router.clone()
    }

    /// Returns the number of calls that are in progress.
    fn calls(&self) -> usize {
        self.client.calls()
    }

    fn version(&self) -> BoxFuture<'_, Option<Version>> {
        async {
            let status = tokio::time::timeout(TIMEOUT, self.status_reader.status()).await.ok().flatten()?;
            // A node that does not store the log (`Part::Outside`) does not know the cluster version. Nor does a replica
            // below the floor, because the cluster raises its version before it serves a request.
            (status.part != Part::Outside && status.version >= Version::FLOOR).then_some(status.version)
        }
        .boxed()
    }
}
