//! The other nodes, as places for files: their presence, their votes, and the exchange with them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actors::links::cluster::{FileAnswer, FileQuestion, Output};
use api::types::short;
use parking_lot::Mutex;
use protocol::files::{VoterDetails, VoterFacts};
use protocol::state::{Query, RosterView, WorkerView};
use protocol::{Incarnation, NodeId};
use sdk::client::{Client, ClientInternals as _};
use tokio::time::timeout;

use crate::compat;

/// The access of a node to the others. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) me: NodeId,
    pub(crate) client: Client,
    pub(crate) directory: Arc<dyn Directory>,
    pub(crate) exchange: Option<Output>,
    known: Arc<Mutex<Option<KnownVoters>>>,
    /// The nodes that have not answered lately, with the time of that.
    failures: Arc<Mutex<BTreeMap<NodeId, Instant>>>,
}

/// The other members of the cluster.
pub(crate) trait Directory: Send + Sync + 'static {
    fn peer(&self, node: NodeId) -> Option<Peer>;

    /// Returns all members but this node.
    fn others(&self) -> Vec<Peer>;
}

/// Another node.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) name: String,
    pub(crate) link: SocketAddr,
    /// True if it is alive, only suspected, or linked to this node.
    pub(crate) is_up: bool,
    pub(crate) has_left: bool,
}

struct KnownVoters {
    voters: Vec<NodeId>,
    asked: Instant,
}

impl Peers {
    pub(crate) fn new(me: NodeId, client: Client, directory: Arc<dyn Directory>, exchange: Option<Output>) -> Self {
        Self { me, client, directory, exchange, known: Arc::default(), failures: Arc::default() }
    }

    /// Returns true if the cluster is known to have the exchange of files. From then on, this costs no request.
    pub(crate) async fn exchanges_files(&self) -> bool {
        timeout(TIMEOUT, compat::exchanges_files(&self.client)).await == Ok(Ok(true))
    }

    /// Returns the other voters, as far as they are known.
    pub(crate) async fn voters(&self) -> Vec<NodeId> {
        self.known_voters().await.unwrap_or_default()
    }

    /// Returns the other voters, up or not. They come from the roster, because a worker chooses its own gossip tags.
    /// Without an answer, the last list counts. `None` before the first answer.
    pub(crate) async fn known_voters(&self) -> Option<Vec<NodeId>> {
        if let Some(known) = self.known.lock().as_mut() {
            if known.asked.elapsed() < VOTERS_AGE_MAX {
                return Some(known.voters.clone());
            }
            // Only this caller waits for the new list.
            known.asked = Instant::now();
        }
        if let Some(voters) = self.read_voters().await {
            *self.known.lock() = Some(KnownVoters { voters, asked: Instant::now() });
        }
        self.known.lock().as_ref().map(|known| known.voters.clone())
    }

    /// Reads the facts that decide where files go. `client` reads the drains and the zones.
    pub(super) async fn voter_facts(&self, client: Client) -> VoterFacts {
        if !self.exchanges_files().await {
            return VoterFacts::default();
        }
        let (others, details) = tokio::join!(self.read_voters(), read_details(client.timeout(TIMEOUT)));
        VoterFacts { exchanges_files: true, others, details }
    }

    /// Asks a node, and notes a failure if it does not answer. The box keeps the futures of all callers small.
    pub(super) async fn ask(&self, node: NodeId, question: &FileQuestion) -> Result<FileAnswer, String> {
        Box::pin(self.ask_unnoted(node, question)).await.inspect_err(|_| self.note_failure(node))
    }

    /// Asks a node, unless it is known to be down. An error begins with `node NAME`.
    pub(super) async fn ask_unnoted(&self, node: NodeId, question: &FileQuestion) -> Result<FileAnswer, String> {
        let Some(Peer { name, link, is_up, has_left, .. }) = self.directory.peer(node) else {
            return Err(format!("node {} is not in the cluster", short(node)));
        };
        if has_left {
            return Err(format!("node {name} has left the cluster"));
        }
        let (true, Some(exchange)) = (is_up, &self.exchange) else {
            return Err(format!("node {name} does not answer"));
        };
        if !self.exchanges_files().await {
            return Err(format!("node {name} exchanges no files until all nodes run this release"));
        }
        exchange.ask_files((node, link), question).await.map_err(|why| format!("node {name} does not answer: {why}"))
    }

    /// Describes an answer that is not the expected one.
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

async fn read_details(client: Client) -> Option<VoterDetails> {
    let (pauses, voters) = tokio::join!(client.pauses(), client.read_if_known::<Vec<WorkerView>>(Query::VoterNodes));
    let voters = voters.ok()?.unwrap_or_default();
    let zones = voters.iter().filter_map(|voter| Some((voter.node, voter.offer.zone()?.to_owned()))).collect();
    Some(VoterDetails { drained: pauses.ok()?.workers, zones })
}

/// Time limit for reading the version, the voters or the drains.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Time for which a node is asked last after it has not answered.
const FAILURE_MEMORY: Duration = Duration::from_secs(10);

/// Time after which the voters are read again.
const VOTERS_AGE_MAX: Duration = Duration::from_secs(1);
