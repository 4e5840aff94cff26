//! The state of a running node, as its servers read it.
//!
//! The HTTP handlers know a node only through the trait `NodeAccess`, which documents the methods. This file implements
//! the trait with handles to the node's actors, its gossip and its files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_actors::links::LinkFault;
use tenure_actors::links::cluster::FileExchange;
use tenure_actors::{Inspection, KnownMaster, StatusObserver, StatusReader, Traces};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::Secret;
use tenure_membership::Membership;
use tenure_protocol::effects::Part;
use tenure_protocol::replica::{Stats, Status};
use tenure_protocol::{Nanos, NodeId};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::handler::task_logs::TaskLogs;
use tenure_security::{JoinToken, Keyring};
use tenure_state::Calendar;
use tokio::sync::watch;

use super::cluster_stop;
use crate::cluster::alarms::Alarms;
use crate::cluster::members::Sightings;
use crate::cluster::node_access::{Member, NodeAccess, NodeIdentity};
use crate::cluster::reach::{Reachability, WithoutGossip};
use crate::cluster::readiness_state::Readiness;
use crate::cluster::{gossip, member_tags, secrets};
use crate::files::Files;
use crate::tasks::http_workers::HttpWorkers;

/// The state of a node that its HTTP server can read.
pub(super) struct NodeInternals {
    pub(super) identity: NodeIdentity,
    pub(super) client: Client,
    /// The handle through which the node's actors are asked for their status.
    pub(super) probe: StatusReader,
    /// The node's open links and failed connection attempts. It is unrelated to tracing.
    pub(super) traces: Traces,
    /// The results of looking up the names of the join list.
    pub(super) join_addresses: watch::Receiver<tenure_actors::JoinAddresses>,
    /// The linked nodes that gossip does not reach.
    pub(super) without_gossip: watch::Receiver<WithoutGossip>,
    pub(super) membership: Membership,
    /// The master and the id of the cluster, as far as this node knows them.
    pub(super) mastership: watch::Receiver<KnownMaster>,
    pub(super) calendar: watch::Receiver<Option<Calendar>>,
    /// Distributes the events of gossip to the streams of `Node::members`.
    pub(super) sightings: Arc<Sightings>,
    pub(super) is_leaving: AtomicBool,
    /// The addresses of the join list.
    pub(super) join: Vec<String>,
    pub(super) readiness: Readiness,
    pub(super) keyring: Option<Arc<Keyring>>,
    pub(super) http_workers: Arc<HttpWorkers>,
    pub(super) task_logs: TaskLogs,
    /// The exchange of logs, outputs and files with other nodes.
    pub(super) output: Option<FileExchange>,
    pub(super) files: Arc<Files>,
    /// Set when the node begins to serve only reads, because its disk is full.
    pub(super) read_only_since: OnceLock<std::time::Instant>,
}

impl NodeInternals {
    /// Waits until so many voters have left that a quorum is no longer possible, which means that the whole cluster is
    /// stopping. The shutdown of this node `began` at this time of the membership's clock.
    pub(super) async fn is_cluster_stopping(&self, began: Nanos) {
        let session_ttl = self.client.profile().application_session();
        loop {
            tokio::time::sleep(DEPARTURE_POLL).await;
            let Some(status) = self.status().await else { continue };
            let view = self.membership.members();
            // A node that stores no log (`Outside`) takes the voters from gossip. A voter that left more than
            // `session_ttl` before this shutdown does not count, because another node may have replaced it.
            let voters = if status.part == Part::Outside {
                cluster_stop::voters_in_gossip(&view, self.mastership.borrow().cluster, began, session_ttl)
            } else {
                status.voters
            };
            let members = Vec::from_iter(member_tags::presences(&view));
            if cluster_stop::has_lost_quorum(self.identity.node, &voters, &members) {
                return;
            }
        }
    }
}

impl NodeAccess for NodeInternals {
    fn identity(&self) -> &NodeIdentity {
        &self.identity
    }

    fn client(&self) -> Client {
        self.client.clone()
    }

    fn status(&self) -> BoxFuture<'_, Option<Status>> {
        async { tokio::time::timeout(TIMEOUT, self.probe.status()).await.ok().flatten() }.boxed()
    }

    fn observe_while_leading(&self, interval: Duration, observer: StatusObserver) -> BoxFuture<'_, ()> {
        self.probe.observe_while_leading(interval, observer).boxed()
    }

    fn stats(&self) -> BoxFuture<'_, Option<Stats>> {
        async { tokio::time::timeout(TIMEOUT, self.probe.stats()).await.ok().flatten() }.boxed()
    }

    fn inspect(&self, inspection: Inspection) {
        self.probe.inspect(inspection);
    }

    fn calendar(&self) -> Option<Calendar> {
        self.calendar.borrow().clone()
    }

    fn members(&self) -> Vec<Member> {
        gossip::members(&self.membership)
    }

    fn name_of(&self, node: NodeId) -> String {
        member_tags::name_in(&self.membership.members(), node)
    }

    /// Returns the members that belong to another cluster with the same name.
    fn foreigners(&self) -> BTreeMap<NodeId, String> {
        gossip::foreigners(&self.membership.members(), self.mastership.borrow().cluster)
    }

    fn alarms(&self) -> Vec<(String, Alarms)> {
        gossip::alarms(&self.membership.members(), self.mastership.borrow().cluster)
    }

    fn last_alarms(&self, node: NodeId) -> Alarms {
        let view = self.membership.members();
        member_tags::member_in(&view, node).map(|member| Alarms::from_tags(&member.tags)).unwrap_or_default()
    }

    fn reach(&self) -> Reachability {
        let dials = self.traces.troubles().dials.into_iter();
        Reachability {
            linked: self.traces.links().iter().map(|peer| peer.node).collect(),
            refusing: dials.filter(|(_, fault)| *fault == LinkFault::Refused).map(|(addr, _)| addr).collect(),
            without_gossip: self.without_gossip.borrow().clone(),
        }
    }

    fn secrets(&self) -> Vec<Secret> {
        let cluster = self.mastership.borrow().cluster;
        self.keyring.as_ref().map_or_else(Vec::new, |keys| secrets::known(keys, &self.membership.members(), cluster))
    }

    fn unresolved_names(&self) -> Vec<(String, String)> {
        self.join_addresses.borrow().unresolved.clone()
    }

    fn cluster(&self) -> tenure_protocol::ClusterId {
        self.mastership.borrow().cluster
    }

    fn suspects_clock_skew(&self) -> bool {
        self.keyring.as_ref().is_some_and(|keyring| keyring.suspects_clock_skew())
    }

    fn suspects_wrong_secret(&self) -> bool {
        self.keyring.as_ref().is_some_and(|keyring| keyring.suspects_wrong_secret())
    }

    fn has_joined_with_token(&self) -> bool {
        self.keyring.as_ref().is_some_and(|keyring| keyring.worker().is_some())
    }

    fn join_token(&self, addresses: Vec<String>) -> Option<JoinToken> {
        self.keyring.as_ref()?.join_token(addresses)
    }

    fn forget_member(&self, node: NodeId) {
        self.membership.remove(node);
    }

    fn ephemeral(&self) -> BTreeSet<NodeId> {
        gossip::ephemeral(&self.membership)
    }

    fn readiness(&self) -> &Readiness {
        &self.readiness
    }

    fn http_workers(&self) -> &Arc<HttpWorkers> {
        &self.http_workers
    }

    fn read_only_since(&self) -> Option<std::time::Instant> {
        self.read_only_since.get().copied()
    }

    fn output(&self) -> Option<&FileExchange> {
        self.output.as_ref()
    }

    fn files(&self) -> Option<&Arc<Files>> {
        Some(&self.files)
    }

    fn task_logs(&self) -> &TaskLogs {
        &self.task_logs
    }

    fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    /// Lets this node bootstrap the cluster without waiting for these addresses of the join list.
    fn found_without(&self, addresses: &[String]) -> Result<(), Diagnostic> {
        let index_of = |address: &String| {
            self.join.iter().position(|listed| listed == address).ok_or_else(|| {
                Diagnostic::new(Code::Invalid, format!("`{}` is not in the join list", address.escape_debug()))
                    .hint(format!("the join list is {}", self.join.join(",")))
            })
        };
        let indexes = addresses.iter().map(index_of).collect::<Result<_, _>>()?;
        self.probe.found_without(indexes);
        Ok(())
    }
}

/// Timeout for a status query. If the node's actors take longer, they are stuck.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);

/// Interval between two checks for voters that have left.
const DEPARTURE_POLL: Duration = Duration::from_millis(20);
