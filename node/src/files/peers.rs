//! The other nodes as locations for files: which are up, which are voters, and how to send them requests.
//!
//! A node keeps second copies of its files at voters, and reads files from other nodes. The code in `files` does both
//! through `Peers`. The `Directory` supplies the names, addresses and liveness of the members, whereas the list of
//! voters is read from the replicated state and cached. `ask` remembers which nodes have failed to respond, so that
//! readers can try them last (`has_failed`).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_actors::links::cluster::{FileAnswer, FileExchange, FileQuestion};
use tenure_api::types::short;
use tenure_protocol::files::{VoterDetails, VoterFacts};
use tenure_protocol::{Incarnation, NodeId};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_state::{Query, RosterView, WorkerView};

/// A node's view of the other nodes, and its connections to them. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) me: NodeId,
    pub(crate) client: Client,
    pub(crate) directory: Arc<dyn Directory>,
    /// The connections over which files travel, which are separate from the links.
    pub(crate) exchange: Option<FileExchange>,
    /// The cached list of the other voters.
    cached_voters: Arc<Mutex<Option<KnownVoters>>>,
    /// The nodes that have recently failed to respond, with the time of the last failure.
    failures: Arc<Mutex<BTreeMap<NodeId, Instant>>>,
}

/// The other members of the cluster.
pub(crate) trait Directory: Send + Sync + 'static {
    fn peer(&self, node: NodeId) -> Option<FilePeer>;

    /// Returns all members but this node.
    fn others(&self) -> Vec<FilePeer>;
}

/// Another node.
#[derive(Clone, Debug)]
pub(crate) struct FilePeer {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) name: String,
    /// The address at which it accepts connections from other nodes.
    pub(crate) link: SocketAddr,
    /// True if it is alive, only suspected, or linked to this node.
    pub(crate) is_up: bool,
    pub(crate) has_left: bool,
}

struct KnownVoters {
    voters: Vec<NodeId>,
    read_at: Instant,
}

impl Peers {
    pub(crate) fn new(
        me: NodeId,
        client: Client,
        directory: Arc<dyn Directory>,
        exchange: Option<FileExchange>,
    ) -> Self {
        Self { me, client, directory, exchange, cached_voters: Arc::default(), failures: Arc::default() }
    }

    /// Returns the other voters, as far as they are known.
    pub(crate) async fn voters(&self) -> Vec<NodeId> {
        self.known_voters().await.unwrap_or_default()
    }

    /// Returns the other voters, whether they are up or not, or `None` before the first successful read. If a later
    /// read fails, the last list is returned.
    ///
    /// The list comes from the replicated state, because a worker can put any role into its gossip tags.
    pub(crate) async fn known_voters(&self) -> Option<Vec<NodeId>> {
        if let Some(known) = self.cached_voters.lock().as_mut() {
            if known.read_at.elapsed() < VOTERS_AGE_MAX {
                return Some(known.voters.clone());
            }
            // Mark the old list as fresh, so that concurrent callers use it, and only this caller waits for the new
            // list.
            known.read_at = Instant::now();
        }
        if let Some(voters) = self.read_voters().await {
            *self.cached_voters.lock() = Some(KnownVoters { voters, read_at: Instant::now() });
        }
        self.cached_voters.lock().as_ref().map(|known| known.voters.clone())
    }

    /// Reads the facts that decide where files are copied. The drained workers and the zones are read through `client`.
    pub(super) async fn voter_facts(&self, client: Client) -> VoterFacts {
        let (others, details) = tokio::join!(self.read_voters(), read_details(client.timeout(TIMEOUT)));
        VoterFacts { others, details }
    }

    /// Sends a request to a node, and records a failure if it does not respond. The box keeps the callers' futures
    /// small.
    pub(super) async fn ask(&self, node: NodeId, question: &FileQuestion) -> Result<FileAnswer, String> {
        Box::pin(self.ask_untracked(node, question)).await.inspect_err(|_| self.note_failure(node))
    }

    /// Sends a request to a node, unless it is known to be down. Records no failure. An error begins with `node NAME`.
    pub(super) async fn ask_untracked(&self, node: NodeId, question: &FileQuestion) -> Result<FileAnswer, String> {
        let Some(FilePeer { name, link, is_up, has_left, .. }) = self.directory.peer(node) else {
            return Err(format!("node {} is not in the cluster", short(node)));
        };
        if has_left {
            return Err(format!("node {name} has left the cluster"));
        }
        let (true, Some(exchange)) = (is_up, &self.exchange) else {
            return Err(format!("node {name} does not answer"));
        };
        exchange.ask_files((node, link), question).await.map_err(|why| format!("node {name} does not answer: {why}"))
    }

    /// Returns the error message for a refusal or another unexpected response.
    pub(super) fn refusal(&self, node: NodeId, answer: FileAnswer) -> String {
        let name = self.name_of(node);
        match answer {
            FileAnswer::Refused(why) => format!("{name} refuses: {why}"),
            FileAnswer::Busy => format!("{name} is busy"),
            _ => format!("the answer of {name} does not fit the question"),
        }
    }

    pub(super) fn name_of(&self, node: NodeId) -> String {
        self.directory.peer(node).map_or_else(|| short(node), |peer| peer.name)
    }

    /// Returns the name of a node, or `former NAME (ID)` if the node is down and a running node has taken its name.
    pub(super) fn distinct_name_of(&self, node: NodeId) -> String {
        let Some(peer) = self.directory.peer(node) else { return short(node) };
        let mut all = self.directory.others().into_iter().chain(self.directory.peer(self.me));
        let is_replaced = !peer.is_up && all.any(|other| other.is_up && other.name == peer.name);
        if is_replaced { format!("former {} ({})", peer.name, short(node)) } else { peer.name }
    }

    pub(super) fn note_failure(&self, node: NodeId) {
        let mut failures = self.failures.lock();
        failures.retain(|_, time| time.elapsed() < FAILURE_MEMORY);
        failures.insert(node, Instant::now());
    }

    pub(super) fn has_failed(&self, node: NodeId) -> bool {
        self.failures.lock().get(&node).is_some_and(|time| time.elapsed() < FAILURE_MEMORY)
    }

    async fn read_voters(&self) -> Option<Vec<NodeId>> {
        let answer = self.client.clone().timeout(TIMEOUT).read_stale(Query::Roster).await.ok()?;
        let voters = RosterView::try_from(answer).ok()?.roster.voters;
        // The roster of a node that has not applied the log yet is empty.
        (!voters.is_empty()).then(|| voters.into_iter().filter(|voter| *voter != self.me).collect())
    }
}

/// Reads which workers are drained, and the zone of each voter. Returns `None` if a read fails.
async fn read_details(client: Client) -> Option<VoterDetails> {
    let (pauses, voters) = tokio::join!(client.pauses(), client.read_as::<Vec<WorkerView>>(Query::VoterNodes));
    let voters = voters.ok()?;
    let zones = voters.iter().filter_map(|voter| Some((voter.node, voter.offer.zone()?.to_owned()))).collect();
    Some(VoterDetails { drained: pauses.ok()?.workers, zones })
}

/// Time limit for reading the voters or the drains.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Time for which a node is tried last after it has failed to respond.
const FAILURE_MEMORY: Duration = Duration::from_secs(10);

/// Time after which the voters are read again.
const VOTERS_AGE_MAX: Duration = Duration::from_secs(1);
