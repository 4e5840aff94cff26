//! The responses from which `tenure top` builds its view. `NodeDocuments` has them as raw JSON, and `ClusterSnapshot`
//! has the same data parsed.
//!
//! # Invariants
//!
//! * Everything but the status is requested as a stale read, which one node answers from its own data. So the view
//!   costs the master nothing, and works without a quorum.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tenure_api::client::{Cluster, Request};
use tenure_api::cluster::{monitoring, status};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::{kinds, limits, task};
use tenure_api::types::{
    ClusterProblems, Kind, Kinds, Limit, Limits, Member, Members, PageQuery, Status, Task, Tasks, TasksQuery,
};

use crate::cluster::node_facts::{address, contacts, epoch_age_s};
use crate::cluster::problems;

/// The documents that the nodes have sent.
#[derive(Clone, Debug)]
pub(super) struct NodeDocuments {
    /// The address of the node that sent the status.
    pub(super) node: String,
    status: Value,
    /// The other documents are null if they could not be read, for example because a token does not allow it.
    members: Value,
    kinds: Value,
    limits: Value,
    running: Value,
    problems: Value,
}

/// The state of a cluster at one moment.
#[derive(Clone, Debug)]
pub(super) struct ClusterSnapshot {
    /// The time at which the responses had arrived.
    pub(super) at: Instant,
    /// The address of the node that sent the status.
    pub(super) node: String,
    pub(super) status: Status,
    pub(super) members: Vec<Member>,
    pub(super) kinds: Vec<Kind>,
    pub(super) limits: Vec<Limit>,
    /// Tasks that run, at most [`RUNNING_MAX`].
    pub(super) running: Vec<Task>,
    pub(super) problems: ClusterProblems,
}

impl NodeDocuments {
    /// Asks the cluster.
    pub(super) async fn read(cluster: &Cluster) -> Result<Self, Diagnostic> {
        let reader = &cluster.clone().stale(true).timeout(PART_TIMEOUT);
        let page = PageQuery { after: None, limit: Some(1_000) };
        let running = TasksQuery { state: Some("assigned".into()), limit: Some(RUNNING_MAX), ..TasksQuery::default() };
        let (status, members, kinds, limits, running, problems) = tokio::join!(
            cluster.send(status::STATUS.at(())),
            fetch_or_null(reader, status::MEMBERS.at(())),
            fetch_or_null(reader, kinds::LIST.request((), &page)),
            fetch_or_null(reader, limits::LIST.request((), &page)),
            fetch_or_null(reader, task::LIST.request((), &running)),
            problems::read(reader),
        );
        let (status, problems) = (status?, json!(problems));
        Ok(Self { status: status.json()?, node: status.node, members, kinds, limits, running, problems })
    }

    /// Returns one document with all of them.
    pub(super) fn document(&self) -> Value {
        let Self { status, members, kinds, limits, running, problems, .. } = self;
        json!({
            "status": status,
            "members": members["members"],
            "kinds": kinds["kinds"],
            "limits": limits["limits"],
            "running": running["tasks"],
            "problems": problems["problems"],
            "omitted": problems["omitted"],
            "unchecked": problems["unchecked"],
        })
    }
}

impl ClusterSnapshot {
    pub(super) fn new(responses: NodeDocuments) -> Result<Self, Diagnostic> {
        let NodeDocuments { node, status, members, kinds, limits, running, problems } = responses;
        Ok(Self {
            at: Instant::now(),
            node,
            status: parse(status)?,
            members: parse::<Members>(or_empty(members))?.members,
            kinds: parse::<Kinds>(or_empty(kinds))?.kinds,
            limits: parse::<Limits>(or_empty(limits))?.limits,
            running: parse::<Tasks>(or_empty(running))?.tasks,
            problems: parse(problems)?,
        })
    }

    /// Returns the HTTP addresses of some members that this machine can reach. Later requests can try them in turn if
    /// the present node fails.
    pub(super) fn addresses(&self) -> impl Iterator<Item = String> {
        contacts(&self.members).into_iter().filter_map(address).take(ASKED_MAX)
    }
}

fn parse<T: DeserializeOwned>(document: Value) -> Result<T, Diagnostic> {
    tenure_api::types::from_json(&document)
        .map_err(|error| Diagnostic::new(Code::Internal, format!("cannot read the node's response: {error}")))
}

/// Returns the time since the epoch began. Each node reports how long it has been in the epoch, which is too short for
/// a node that started after the election. So the longest reported time is used.
pub(super) async fn epoch_age(cluster: &Cluster, epoch: u64) -> Option<Duration> {
    let reader = &cluster.clone().timeout(PART_TIMEOUT);
    let nodes = reader.nodes().iter().take(ASKED_MAX);
    let responses = join_all(nodes.map(|node| reader.send_to(node, monitoring::METRICS.at(())))).await;
    let epoch_line = format!("tenure_epoch {epoch}");
    let is_current = |text: &str| text.lines().any(|line| line == epoch_line);
    let current = responses.iter().flatten().filter(|reply| is_current(&String::from_utf8_lossy(&reply.body)));
    current.filter_map(epoch_age_s).max().map(|age_s| Duration::from_secs(u64::try_from(age_s).unwrap_or_default()))
}

async fn fetch_or_null<A>(cluster: &Cluster, request: Request<A>) -> Value {
    cluster.send(request).await.and_then(|reply| reply.json()).unwrap_or_default()
}

/// Replaces a missing response with one that has no rows.
fn or_empty(document: Value) -> Value {
    if document.is_null() { json!({}) } else { document }
}

/// Maximum number of running tasks that are read, those that were submitted first.
pub(super) const RUNNING_MAX: u32 = 300;

/// Maximum number of nodes that are asked for the age of an epoch, or that one snapshot adds to the addresses.
const ASKED_MAX: usize = 16;

/// Time limit for each part of the view but the status.
const PART_TIMEOUT: Duration = Duration::from_secs(2);
