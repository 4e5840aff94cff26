//! The routes `/v1/status`, `/v1/members` and `/v1/master`.
//!
//! `tenure status` and `tenure node ls` read them, often when the cluster is in trouble. So they respond from what this
//! node knows, and leave out the parts that they cannot read in time.
//!
//! A node's `Part` is its role in the log. `Part::Outside` means that it holds no log, and is unrelated to external
//! workers. The list of members combines two sources: the nodes that gossip sees, and the nodes that have a session in
//! the replicated state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::http::HeaderMap;
use futures_util::StreamExt as _;
use tenure_api::cluster::status::{self, MembersQuery};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types;
use tenure_api::types::{
    ArchiveStatus, Counts, Fetching, Master, Members, MemoryStatus, Schema, Status, Unready, WaitsFor,
};
use tenure_protocol::effects::Part;
use tenure_protocol::sorting::{CollectTree as _, OrderBy as _};
use tenure_protocol::{ClusterId, ClusterTime, NodeId, replica};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::cluster::nodes::NodeEvent;
use tenure_state::archive::ArchiveStats;
use tenure_state::{Answer as StateAnswer, KindPause, Query, Summary, WorkerView};

use crate::cluster::alarms::Alarms;
use crate::cluster::node_access::{Member, Presence, name_of};
use crate::cluster::readiness;
use crate::cluster::readiness::ReadinessCheck;
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::routes::{CustomResponse, HandlerResult, Routes};
use crate::http::server::streams::named;
use crate::tasks::used_resources::UsedResources;

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(status::STATUS, status);
    routes.add(status::MASTER, master);
    routes.add(status::MEMBERS, members);
}

async fn status(state: HttpState, _: HeaderMap, (): (), (): ()) -> HandlerResult<Status> {
    let identity = state.node.identity();
    let status = state.node.status().await.ok_or_else(not_running)?;
    let members = state.node.members();
    let id_strings = |list: &[NodeId]| list.iter().map(ToString::to_string).collect::<Vec<_>>();

    let run_checks = readiness::checks(&*state.node, Duration::ZERO);
    let ((voters, learners), version, checks, pauses) =
        futures_util::join!(voters_and_learners(&state, &status), version(&state, &status), run_checks, state.pauses());
    // `pauses` has the paused task types and the drained workers. `still_drained` leaves out the removed nodes.
    let drained = state.still_drained(pauses.workers).await;
    let unready: Vec<Unready> = checks.into_iter().filter_map(unready).collect();

    // `master_fresh` is true if the known leader is working as the master, as far as this node can tell.
    let has_master = status.leader.is_some() && status.master_fresh && status.waits_for.is_none();
    let why_no_master =
        (!has_master).then(|| state.node.explain_no_master(&status, "there is no master at the moment"));

    let (tasks, memory, archive) = futures_util::join!(task_counts(&state), memory(&state), archive(&state));
    let dead_task_bytes = archive.as_ref().map_or(0, |archive| archive.dead_task_bytes);
    let memory = memory.map(|memory| MemoryStatus { dead_task_bytes, ..memory });
    let now = tasks.as_ref().map(|tasks| ClusterTime(tasks.time_ms));

    Ok(Status {
        schema: Schema,
        cluster: identity.cluster.clone(),
        cluster_id: status.cluster.to_string(),
        node: identity.node.to_string(),
        label: identity.name.clone(),
        incarnation: identity.incarnation.0,
        role: status.role.into(),
        epoch: status.epoch.0,
        master: status.leader.map(|node| node.to_string()),
        master_label: status.leader.map(|node| name_of(&members, node)),
        master_is_fresh: status.master_fresh,
        lease_ms: status.lease_ms,
        commit: status.commit,
        applied: status.applied,
        revision: status.revision,
        state_hash: format!("{:016x}", status.state_hash),
        part: status.part.into(),
        voters: id_strings(&voters),
        learners: id_strings(&learners),
        heard: id_strings(&status.heard),
        log_base: status.log_base,
        snapshot: status.snapshot,
        version,
        fetching: status.fetching.map(Fetching::from),
        waits_for: why_no_master.map(WaitsFor::from),
        tasks,
        memory,
        archive: archive.zip(now).map(|(archive, now)| ArchiveStatus::new(&archive, now)),
        ready: unready.is_empty(),
        unready,
        drained: drained.into_iter().map(|node| name_of(&members, node)).collect(),
        paused_kinds: pauses
            .kinds
            .into_iter()
            .filter(|(_, pause)| *pause == KindPause::Paused)
            .map(|(kind, _)| kind)
            .collect(),
        secrets: state.node.secrets(),
    })
}

/// Returns the master that this node knows. No other node is asked.
async fn master(state: HttpState, _: HeaderMap, (): (), (): ()) -> HandlerResult<Master> {
    let status = state.node.status().await.ok_or_else(not_running)?;
    let members = state.node.members();
    let Some(master) = status.leader else {
        return Err(state.node.explain_no_master(&status, "no master is known"));
    };
    let member = members.iter().find(|member| member.node == master);
    Ok(Master {
        schema: Schema,
        master: master.to_string(),
        master_label: name_of(&members, master),
        master_is_fresh: status.master_fresh,
        epoch: status.epoch.0,
        http: member.and_then(|member| member.http.clone()),
    })
}

/// Returns the voters and the learners. A node without the log asks the master.
async fn voters_and_learners(state: &HttpState, status: &replica::Status) -> (Vec<NodeId>, Vec<NodeId>) {
    if status.part != Part::Outside || status.cluster == ClusterId::NONE || !status.master_fresh {
        return (status.voters.clone(), status.learners.clone());
    }
    match state.node.client().timeout(ROSTER_TIMEOUT).read(Query::Roster).await {
        Ok(StateAnswer::Roster(view)) => {
            (view.roster.voters.into_iter().collect(), view.roster.learners.into_iter().collect())
        }
        _ => (Vec::new(), Vec::new()),
    }
}

/// Returns the version of the cluster. A node without the log asks the master.
async fn version(state: &HttpState, status: &replica::Status) -> Option<u16> {
    match status.part {
        Part::Outside if status.cluster == ClusterId::NONE || !status.master_fresh => {
            Some(state.node.client().seen_version()?.0)
        }
        Part::Outside => Some(state.node.client().timeout(ROSTER_TIMEOUT).version().await.ok()?.0),
        _ => Some(status.version.0),
    }
}

/// Returns a readiness condition that does not hold.
fn unready(check: ReadinessCheck) -> Option<Unready> {
    let Diagnostic { message, causes, hint, .. } = check.failure?;
    Some(Unready { check: check.name.to_owned(), why: message, causes, hint })
}

/// Returns the counts of the state that this node has applied. The master is not asked, so the status works without a
/// quorum.
pub(crate) async fn summary(state: &HttpState) -> Option<Summary> {
    let client = state.node.client().timeout(TIMEOUT);
    match client.read_stale(Query::Summary).await {
        Ok(StateAnswer::Summary(summary)) => Some(summary),
        _ => None,
    }
}

async fn task_counts(state: &HttpState) -> Option<Counts> {
    let summary = summary(state).await?;
    Some(counts(&summary, cancelled(state).await?))
}

async fn memory(state: &HttpState) -> Option<MemoryStatus> {
    let client = state.node.client().timeout(TIMEOUT).stale();
    client.quota().await.ok().map(MemoryStatus::from)
}

async fn archive(state: &HttpState) -> Option<ArchiveStats> {
    let client = state.node.client().timeout(TIMEOUT).stale();
    client.read_as(Query::Archive).await.ok()
}

/// Returns the number of cancelled tasks, or `None` if the read fails.
async fn cancelled(state: &HttpState) -> Option<u64> {
    let client = state.node.client().timeout(TIMEOUT).stale();
    client.read_as(Query::Cancelled).await.ok()
}

fn counts(summary: &Summary, cancelled: u64) -> Counts {
    Counts {
        pending: summary.pending,
        assigned: summary.assigned,
        done: summary.done,
        // Tasks may have ended between the two queries.
        failed: summary.failed.saturating_sub(cancelled),
        cancelled: Some(cancelled),
        results_recorded: summary.results_recorded,
        results_refused: summary.results_refused,
        attempts: summary.attempts,
        keys: summary.keys,
        rights: summary.rights,
        sessions: summary.sessions,
        revision: summary.revision.0,
        state_hash: format!("{:016x}", summary.hash),
        time_ms: summary.time.0,
    }
}

/// Lists the nodes that gossip sees or that have a session, or streams the changes of the sessions.
async fn members(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    query: MembersQuery,
) -> HandlerResult<CustomResponse<Members>> {
    if query.watch {
        return watch_members(&state, state.client(&headers)).map(CustomResponse::other);
    }
    let status = state.node.status().await.ok_or_else(not_running)?;

    // The sessions are optional here. Without a quorum they are missing, but the members from gossip are still
    // returned.
    let client = state.node.client().timeout(TIMEOUT);
    let sessions = match client.read_stale(Query::Nodes).await.and_then(admission::visible) {
        Ok(StateAnswer::Nodes(nodes)) => nodes,
        _ => Vec::new(),
    };
    // The resources in use at each node. They are read only if some node offers resources.
    let used = if sessions.iter().any(|view| !view.offer.resources.is_empty()) {
        UsedResources::read(&client.stale()).await.unwrap_or_default()
    } else {
        UsedResources::default()
    };

    // List the nodes that gossip sees. Each takes its session out of `sessions`.
    let mut sessions: BTreeMap<NodeId, WorkerView> = sessions.into_iter().map(|view| (view.node, view)).collect_tree();
    let mut list: Vec<types::Member> = Vec::new();
    // `foreigners` are the nodes that belong to another cluster. `reach` says which nodes this node can reach, and
    // corrects the presence that gossip reports.
    let (foreigners, reach) = (state.node.foreigners(), state.node.reach());
    for mut member in state.node.members() {
        member.presence = reach.presence(member.node, member.presence);
        let session = sessions.remove(&member.node);
        let foreign = foreigners.get(&member.node);
        if foreign.is_some() {
            // The node votes in another cluster.
            member.part = Part::Outside;
        }
        list.push(types::Member {
            foreign_cluster: Some(foreign.cloned()),
            disk: disk(&state.node.last_alarms(member.node)),
            used: session.as_ref().map(|view| used.at(view).to_map()).unwrap_or_default(),
            ..listed_member(member, session.as_ref(), &status)
        });
    }
    // Nodes that gossip does not see, but that still have a session.
    list.extend(sessions.values().map(|view| types::Member {
        used: used.at(view).to_map(),
        state: Some(reach.presence(view.node, Presence::Unreachable).into()),
        ..unlisted_member(view, &status)
    }));

    // Mark the drained nodes.
    let drained = state.still_drained(state.pauses().await.workers).await;
    let drained: BTreeSet<String> = drained.iter().map(ToString::to_string).collect();
    list.iter_mut().for_each(|member| member.is_drained = drained.contains(&member.node));
    // For each node that reports a failing task type, add how long it has been failing. In the nested options of a
    // member, `None` omits the JSON field, and `Some(None)` makes it null.
    if list.iter().any(|member| matches!(member.failing, Some(Some(_)))) {
        let now = summary(&state).await.map(|summary| summary.time);
        for failing in list.iter_mut().filter_map(|member| member.failing.as_mut()?.as_mut()) {
            let since = ClusterTime(failing.since_ms);
            failing.for_ms = Some(now.and_then(|now| u64::try_from(now.since(since).as_millis()).ok()));
        }
    }
    list.order_by_key(|member| (member.label.clone(), member.node.clone()));
    Ok(CustomResponse::new(Members { schema: Schema, epoch: Some(status.epoch.0), members: list }))
}

/// Sends changes of the nodes' sessions as events.
fn watch_members(state: &HttpState, client: Client) -> HandlerResult {
    let permit = state.streams.take()?;
    Ok(permit.respond(client.members().map(|event| match event {
        Ok(NodeEvent::Snapshot(all)) => {
            let members = all.into_iter().map(|view| types::Member::from(&view)).collect();
            named("snapshot", &Members { schema: Schema, epoch: None, members })
        }
        Ok(NodeEvent::Up(view)) => named("up", &types::Member::from(&view)),
        Ok(NodeEvent::Changed(view)) => named("changed", &types::Member::from(&view)),
        Ok(NodeEvent::Down(view)) => named("down", &types::Member::from(&view)),
        Ok(other) => {
            named("problem", &Diagnostic::new(Code::Internal, format!("unknown event: {other:?}")).to_problem())
        }
        Err(error) => named("problem", &Diagnostic::from(error).to_problem()),
    })))
}

/// Returns a node that gossip lists, with its session if it has one.
fn listed_member(member: Member, session: Option<&WorkerView>, status: &replica::Status) -> types::Member {
    types::Member {
        node: member.node.to_string(),
        label: member.name,
        incarnation: member.incarnation.0,
        role: Some(part(member.node, Some(member.part), status)),
        state: Some(member.presence.into()),
        link: Some(member.link.to_string()),
        http: Some(member.http),
        rtt_ms: Some(member.rtt.map(|rtt| rtt.as_secs_f64() * 1000.0)),
        ..session.map(types::Member::from).unwrap_or_default()
    }
}

/// Returns the disk usage that a node has published. `disk_percent` is set only while the node raises an alarm about
/// it.
fn disk(alarms: &Alarms) -> Option<types::MemberDisk> {
    let disk = alarms.disk_use?;
    Some(types::MemberDisk::new(disk.percent, disk.total_mib.saturating_mul(1 << 20), alarms.disk_percent.is_some()))
}

/// Returns a node that gossip does not list.
fn unlisted_member(view: &WorkerView, status: &replica::Status) -> types::Member {
    types::Member {
        role: Some(part(view.node, None, status)),
        foreign_cluster: Some(None),
        ..types::Member::from(view)
    }
}

/// Returns a node's role in the cluster.
fn part(node: NodeId, reported: Option<Part>, status: &replica::Status) -> types::Part {
    if status.leader == Some(node) && status.master_fresh {
        types::Part::Master
    } else if status.voters.contains(&node) {
        types::Part::Voter
    } else if status.learners.contains(&node) {
        types::Part::Learner
    } else {
        // A node without the log knows the voters only from their own gossip.
        reported.filter(|_| status.part == Part::Outside).unwrap_or_default().into()
    }
}

impl From<Presence> for types::Presence {
    fn from(presence: Presence) -> Self {
        presence.as_str().into()
    }
}

pub(crate) fn not_running() -> Diagnostic {
    Diagnostic::new(Code::NoQuorum, "this node is stopping, or its control plane does not answer")
        .hint("send the request to another node")
}

/// Time limit for the roster. The master asks the voters before it responds.
const ROSTER_TIMEOUT: Duration = Duration::from_millis(1500);

/// Time limit for optional parts of a response.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(500);
