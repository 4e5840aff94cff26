//! The routes for the voters (`/v1/roster`, `/v1/nodes/{node}/{verb}`), for the transfer of the leadership, and for
//! creating a cluster.
//!
//! The *roster* is the replicated settings that determine which nodes vote, and a `Seat` describes one node in it. The
//! roster lists the promoted nodes as `preferred`, and the nodes that must not vote as `excluded`. `is_here` is true if
//! the master can reach the node.
//!
//! A change of a node's role is recorded, and the node responds immediately. `GET /v1/roster` shows the progress.
//! Obvious mistakes are refused before they are recorded: an unknown node, the only voter, or a change that would leave
//! no majority.
//!
//! Each handler that changes a role first resolves the operator's name for the node with `HttpState::find`, and then
//! calls `record_change`. Names need not be unique. Nodes with the same name are *namesakes*, and `choose_namesake`
//! picks one of them according to the purpose of the request (`Aim`).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use tenure_api::cluster::roster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::types::{
    Founded, RemoveNodeQuery, RosterStatus, Schema, Seat, TransferTarget, Transferred, Without, short,
};
use tenure_protocol::access::NodeRequest;
use tenure_protocol::founding::BootstrapWait;
use tenure_protocol::{ClusterId, NodeId};
use tenure_sdk::client::ClientInternals as _;
use tenure_sdk::error::Error;
use tenure_security::audit;
use tenure_state::{
    Answer as StateAnswer, JoinedWorker, MAX_VOTERS, Operation, Query, Roster, RosterChange, RosterView, WorkerView,
};

use super::status::not_running;
use crate::cluster::node_access::{Member, Presence, name_of};
use crate::cluster::readiness::named;
use crate::cluster::waiting;
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body;
use crate::http::server::body::shapes;
use crate::http::server::routes::{HandlerResult, Routes};
use crate::http::tasks::task;

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(roster::GET, show);
    routes.add(roster::PROMOTE, promote);
    routes.add(roster::DEMOTE, demote);
    routes.add(roster::REMOVE, remove);
    routes.add(roster::TRANSFER, transfer);
    routes.add(roster::FOUND, found);
    routes.refuse_verbs("/v1/nodes/{node}/{verb}", |_, verb| {
        Diagnostic::new(Code::NotFound, format!("unknown action `{}`", verb.escape_debug()))
    });
}

async fn show(state: HttpState, headers: HeaderMap, (): (), (): ()) -> HandlerResult<RosterStatus> {
    let view = state.roster(&headers).await?;
    Ok(roster_status(&view, &state.voters(&headers).await?, &state.node.members()))
}

async fn promote(state: HttpState, headers: HeaderMap, node: Name, (): ()) -> HandlerResult<RosterStatus> {
    let found = state.find(&node, Aim::LiveNode, &headers).await?;
    state.check_may_vote(found.node, &headers).await?;
    record_change(state, headers, found, "promote", RosterChange::Promote).await
}

async fn demote(state: HttpState, headers: HeaderMap, node: Name, (): ()) -> HandlerResult<RosterStatus> {
    let found = state.find(&node, Aim::Demotion, &headers).await?;
    record_change(state, headers, found, "demote", RosterChange::Demote).await
}

async fn remove(
    state: HttpState,
    headers: HeaderMap,
    node: Name,
    query: RemoveNodeQuery,
) -> HandlerResult<RosterStatus> {
    let found = state.find(&node, Aim::Removal, &headers).await?;
    // `force` cannot override this check. So it comes first, and the operator is not advised to use `force` in vain.
    let roster = state.check_change(RosterChange::Remove(found.node), &headers).await?;
    // Without `force`, a node is removed only after it has handed over its files, such as the outputs of tasks, which
    // could otherwise be lost with it.
    if !query.force && !roster.removed.contains(&found.node) {
        state.check_handed_over(found.node, query.round).await?;
    }
    record_change(state, headers, found, "remove", RosterChange::Remove).await
}

/// Writes a change of the roster to the log, and returns the new roster. `verb` names the change in the audit log.
async fn record_change(
    state: HttpState,
    headers: HeaderMap,
    SelectedNode { node, note }: SelectedNode,
    verb: &str,
    change: fn(NodeId) -> RosterChange,
) -> HandlerResult<RosterStatus> {
    let change = change(node);
    state.check_change(change, &headers).await?;
    <()>::try_from(state.answer(state.client(&headers).write(Operation::Roster(change))).await?)
        .map_err(Error::from)?;
    let by = admission::client_name();
    audit::record(&audit::AuditEvent::RoleRequested { node: node.to_string(), change: verb.to_owned(), by });
    // The members are read before gossip forgets a removed node, so that the response can still show its name. Gossip
    // is told before the queries below, because they may fail.
    let members = state.node.members();
    if matches!(change, RosterChange::Remove(_)) {
        state.node.forget_member(node);
    }
    let view = state.roster(&headers).await?;
    let roster = roster_status(&view, &state.voters(&headers).await?, &members);
    Ok(RosterStatus { node: Some(node.to_string()), note: Some(note), ..roster })
}

async fn transfer(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<TransferTarget>,
) -> HandlerResult<Transferred> {
    let TransferTarget { to } = task::parsed_or_default(body)?;
    let to = match to {
        Some(name) => Some(state.find(&name, Aim::LiveNode, &headers).await?.node),
        None => None,
    };
    let begin = Instant::now();
    let before = state.node.status().await.ok_or_else(not_running)?;
    let client = state.client(&headers);
    <()>::try_from(state.answer(client.hand_over(to, before.epoch)).await?).map_err(Error::from)?;
    // Wait until this node hears from a working master (`master_fresh`) that is from a later epoch, or is the target.
    while begin.elapsed() < TRANSFER_MAX {
        let now = state.node.status().await.ok_or_else(not_running)?;
        if let Some(master) = now.leader
            && now.master_fresh
            && (now.epoch > before.epoch || now.leader == to)
        {
            return Ok(Transferred {
                schema: Schema,
                master: master.to_string(),
                master_label: name_of(&state.node.members(), master),
                epoch: now.epoch.0,
                from: before.leader.map(|node| node.to_string()),
            });
        }
        tokio::time::sleep(POLL).await;
    }
    Err(Diagnostic::new(Code::Deadline, "leadership not transferred: the target did not catch up or did not answer")
        .hint("choose another node, or try again"))
}

/// Bootstraps the cluster without waiting for some addresses of the join list, which the operator knows will not
/// respond. Only the node that waits to create the cluster acts on this request.
async fn found(state: HttpState, _: HeaderMap, (): (), body: UnparsedBody<Without>) -> HandlerResult<Founded> {
    admission::allow(NodeRequest::Found)?;
    let Without { without } = task::parsed(body::counted(body, &shapes::FOUNDING)?)?;
    let status = state.node.status().await.ok_or_else(not_running)?;
    if let Some(wait @ (BootstrapWait::Master | BootstrapWait::Majority { .. })) = &status.waits_for {
        let why = waiting::in_words(wait);
        let message = format!("this node cannot create a cluster: {}", why.message);
        return Err(Diagnostic { code: Code::Conflict, message, ..why });
    }
    state.node.found_without(&without)?;
    Ok(Founded { schema: Schema, without })
}

impl HttpState {
    async fn roster(&self, headers: &HeaderMap) -> Result<RosterView, Diagnostic> {
        Ok(self.answer(self.client(headers).read(Query::Roster)).await?.try_into().map_err(Error::from)?)
    }

    /// Returns the roster, or an error if the change is an obvious mistake.
    async fn check_change(&self, change: RosterChange, headers: &HeaderMap) -> Result<Roster, Diagnostic> {
        let mut view = self.roster(headers).await?;
        if check_for_mistake(&view, change, &self.node.members()).is_err() {
            // A voter may have been busy for a moment. The second query asks all voters once more.
            view = self.roster(headers).await?;
            check_for_mistake(&view, change, &self.node.members())?;
        }
        Ok(view.roster)
    }

    /// Returns the sessions of the voters.
    async fn voters(&self, headers: &HeaderMap) -> Result<Vec<WorkerView>, Diagnostic> {
        let client = self.client(headers);
        self.answer(client.read_as(Query::VoterNodes)).await
    }

    /// Refuses a node that never votes. The state does so, too, but its error lacks the node's name.
    async fn check_may_vote(&self, node: NodeId, headers: &HeaderMap) -> Result<(), Diagnostic> {
        let answer = self.answer(self.client(headers).read(Query::Nodes)).await?;
        let sessions = Vec::<WorkerView>::try_from(answer).map_err(Error::from)?;
        if sessions.iter().any(|session| session.node == node && session.offer.never_votes) {
            let message = format!("{} runs with --never-vote", name_of(&self.node.members(), node));
            return Err(
                Diagnostic::new(Code::Conflict, message).hint("restart it without that, or promote another node")
            );
        }
        Ok(())
    }

    /// Returns the ids and names of the workers that have joined with a token, including workers that are down.
    async fn workers(&self, headers: &HeaderMap) -> Result<Vec<(NodeId, String)>, Diagnostic> {
        let client = self.client(headers);
        let workers: Vec<JoinedWorker> = self.answer(client.read_as(Query::Workers)).await?;
        Ok(workers.into_iter().filter(|worker| !worker.is_removed).map(|worker| (worker.node, worker.name)).collect())
    }

    /// Finds the node with this name, id or beginning of an id. A node of another cluster that gossip knows (a
    /// *foreigner*) is refused. Gossip, sessions and the roster are searched, because a dead node has a name, too.
    pub(crate) async fn find(&self, text: &str, aim: Aim, headers: &HeaderMap) -> Result<SelectedNode, Diagnostic> {
        let (members, foreigners) = (self.node.members(), self.node.foreigners());
        // Both lists have pairs of an id and a name. A node may appear several times, and its name may be empty.
        let (foreign, mut known): (Vec<_>, Vec<_>) = members
            .iter()
            .map(|member| (member.node, member.name.clone()))
            .partition(|(node, _)| foreigners.contains_key(node));
        if let StateAnswer::Nodes(sessions) = self.answer(self.client(headers).read(Query::Nodes)).await? {
            known.extend(sessions.into_iter().map(|WorkerView { node, offer, .. }| (node, offer.label)));
        }
        known.extend(self.workers(headers).await?);
        let view = self.roster(headers).await?;
        let Roster { voters, learners, preferred, excluded, .. } = &view.roster;
        known.extend([voters, learners, preferred, excluded].into_iter().flatten().map(|&node| (node, String::new())));

        // Select the nodes that `text` names. A foreigner matters only if no node of this cluster matches.
        let matches = |(node, name): &&(NodeId, String)| {
            let id = node.to_string();
            name == text || id == text || (text.len() >= PREFIX_MIN && id.starts_with(text))
        };
        let matching_nodes: BTreeSet<NodeId> = known.iter().filter(matches).map(|(node, _)| *node).collect();
        if let Some((node, _)) = foreign.iter().find(matches).filter(|_| matching_nodes.is_empty()) {
            let ours = self.node.status().await.map_or(ClusterId::NONE, |status| status.cluster);
            let (cluster, theirs) = (&self.node.identity().cluster, &foreigners[node]);
            let message = format!(
                "`{}` is in another cluster named `{cluster}`, {theirs}; this one is {ours}",
                text.escape_debug()
            );
            return Err(Diagnostic::new(Code::Conflict, message).hint("`tenure members` marks nodes of other clusters"));
        }
        if matching_nodes.is_empty() {
            let names: BTreeSet<String> =
                known.into_iter().map(|(_, name)| name).filter(|name| !name.is_empty()).collect();
            let names: Vec<String> = names.into_iter().collect();
            return Err(Diagnostic::new(Code::NotFound, format!("no node `{}`", text.escape_debug()))
                .hint(format!("known nodes: {}", names.join(", "))));
        }

        // If a voter died before this node started, this node does not know its name. That voter may be the one that
        // the operator means, so a demotion or removal by name is refused. `short` is the abbreviated id, which does
        // not count as a name.
        let has_name =
            |node: NodeId| known.iter().any(|(other, name)| *other == node && !name.is_empty() && *name != short(node));
        let nameless_voter =
            view.seats.iter().find(|seat| !seat.is_here && voters.contains(&seat.node) && !has_name(seat.node));
        let is_by_name = known.iter().any(|(node, name)| name == text && *name != short(*node));
        if let Some(seat) = nameless_voter.filter(|_| is_by_name && aim != Aim::LiveNode) {
            let message = format!("`{}` may be the name of voter {}, which is down", text.escape_debug(), seat.node);
            return Err(Diagnostic::new(Code::Usage, message)
                .cause("this node does not know the name of that voter")
                .hint("use the id of the node instead: `tenure members` shows the ids"));
        }

        // If several nodes match, the aim decides between them.
        let namesakes: Vec<Namesake> =
            matching_nodes.into_iter().map(|node| Namesake::new(node, &view, &members)).collect();
        let descriptions = || namesakes.iter().map(ToString::to_string);
        match choose_namesake(&namesakes, aim) {
            Some(node) if namesakes.len() == 1 => Ok(SelectedNode { node, note: None }),
            Some(node) => {
                let note = format!("`{text}` names {}; using {node}", descriptions().collect::<Vec<_>>().join(" and "));
                Ok(SelectedNode { node, note: Some(note) })
            }
            None => {
                let diagnostic =
                    Diagnostic::new(Code::Usage, format!("`{}` names {} nodes", text.escape_debug(), namesakes.len()));
                Err(descriptions()
                    .fold(diagnostic, Diagnostic::cause)
                    .hint("use the id of the node, or more of its digits"))
            }
        }
    }
}

/// The purpose for which a node is looked up. It decides between several nodes with the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aim {
    /// The node gets a new role, so it must be alive.
    LiveNode,
    /// The node loses its vote.
    Demotion,
    /// The node leaves the cluster.
    Removal,
}

/// The node that an operator has selected.
pub(crate) struct SelectedNode {
    pub(crate) node: NodeId,
    /// An explanation if several nodes have that name.
    pub(crate) note: Option<String>,
}

/// One of several nodes with the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Namesake {
    node: NodeId,
    is_here: bool,
    votes: bool,
    /// True if an operator has removed the node.
    is_removed: bool,
}

impl Namesake {
    fn new(node: NodeId, view: &RosterView, members: &[Member]) -> Self {
        let presence = members.iter().find(|member| member.node == node).map(|member| member.presence);
        let is_seen = matches!(presence, Some(Presence::Alive | Presence::Suspect));
        // For nodes that hold the log, the master's report counts, because the master has just checked them.
        let seat = view.seats.iter().find(|seat| seat.node == node);
        Self {
            node,
            is_here: seat.map_or(is_seen, |seat| seat.is_here),
            votes: view.roster.voters.contains(&node),
            is_removed: view.roster.removed.contains(&node),
        }
    }
}

impl std::fmt::Display for Namesake {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let part = if self.votes { "voter" } else { "no vote" };
        let presence = if self.is_here { "up" } else { "down" };
        write!(f, "{} ({part}, {presence})", self.node)
    }
}

/// Selects one of several nodes with the same name, if only one of them makes sense for this verb. Machines are often
/// rebuilt under their old names, and then the dead node must not block commands for the living one.
fn choose_namesake(namesakes: &[Namesake], aim: Aim) -> Option<NodeId> {
    let only = |matches: &dyn Fn(&Namesake) -> bool| {
        let mut matching = namesakes.iter().filter(|namesake| matches(namesake));
        matching.next().filter(|_| matching.next().is_none()).map(|namesake| namesake.node)
    };
    if namesakes.len() == 1 {
        return only(&|_| true);
    }
    match aim {
        Aim::LiveNode => only(&|namesake| namesake.is_here),
        // If one of two nodes is a dead voter and the other a living node without a vote, only the dead one can lose
        // its vote. Its vote then goes to the living node.
        Aim::Demotion if namesakes.iter().any(|namesake| namesake.votes) => only(&|namesake| namesake.votes),
        Aim::Demotion => only(&|namesake| namesake.is_here),
        // A living node is never removed by a shared name. The operator may mean the dead one, whose vote the living
        // one has taken.
        Aim::Removal => {
            let is_dead_voter = |namesake: &Namesake| namesake.votes && !namesake.is_here;
            let has_living_voter = namesakes.iter().any(|namesake| namesake.votes && namesake.is_here);
            // If the operator repeats the command, the node that is already removed is meant.
            let is_already_removed = |namesake: &Namesake| namesake.is_removed && !namesake.is_here;
            only(&is_dead_voter).filter(|_| !has_living_voter).or_else(|| only(&is_already_removed))
        }
    }
}

/// Returns an error for an obvious mistake.
fn check_for_mistake(view: &RosterView, change: RosterChange, members: &[Member]) -> Result<(), Diagnostic> {
    let roster = &view.roster;
    let name = |node: NodeId| name_of(members, node);
    match change {
        RosterChange::Promote(node) => {
            // These are the voters that the cluster will have when all earlier requests of operators are fulfilled.
            let mut wished = roster.wished();
            wished.insert(node);
            if wished.len() > MAX_VOTERS {
                return Err(Diagnostic::new(
                    Code::Conflict,
                    format!("there are {MAX_VOTERS} voters, and no more are allowed"),
                )
                .hint("demote another node first"));
            }
            Ok(())
        }
        RosterChange::Demote(node) | RosterChange::Remove(node) => {
            if !roster.voters.contains(&node) {
                return Ok(());
            }
            let staying: BTreeSet<NodeId> =
                roster.voters.difference(&roster.excluded).filter(|other| **other != node).copied().collect();
            if staying.is_empty() {
                return Err(Diagnostic::new(Code::Conflict, format!("{} is the only voter", name(node)))
                    .hint("promote another node first"));
            }
            let here: BTreeSet<NodeId> = view.seats.iter().filter(|seat| seat.is_here).map(|seat| seat.node).collect();
            let alive = staying.intersection(&here).count();
            if alive > staying.len() / 2 {
                return Ok(());
            }
            let gone =
                staying.difference(&here).map(|&node| format!("{}  does not answer, or its disk does not", name(node)));
            let diagnostic = Diagnostic::new(
                Code::Conflict,
                format!(
                    "without {} the cluster would lose the quorum: {alive} of {} other voters answer",
                    name(node),
                    staying.len()
                ),
            )
            .hint("bring the others back first, or promote another node");
            Err(gone.fold(diagnostic, Diagnostic::cause))
        }
    }
}

fn roster_status(view: &RosterView, voters: &[WorkerView], members: &[Member]) -> RosterStatus {
    let roster = &view.roster;
    let seats = |nodes: &BTreeSet<NodeId>| -> Vec<Seat> {
        let seat = |&node: &NodeId| {
            let seat = view.seats.iter().find(|seat| seat.node == node);
            let offer = voters.iter().find(|voter| voter.node == node).map(|voter| &voter.offer);
            Seat {
                node: node.to_string(),
                label: name_of(members, node),
                is_here: seat.map(|seat| seat.is_here),
                is_caught_up: seat.map(|seat| seat.is_caught_up),
                zone: offer.and_then(|offer| offer.zone().map(str::to_owned)),
                never_votes: offer.is_some_and(|offer| offer.never_votes),
            }
        };
        nodes.iter().map(seat).collect()
    };
    RosterStatus {
        schema: Schema,
        target: roster.target,
        voters: seats(&roster.voters),
        learners: seats(&roster.learners),
        excluded: seats(&roster.excluded),
        preferred: seats(&roster.preferred),
        waits_for: view.waits_for.as_ref().map(|waits| named(waits, members)),
        node: None,
        note: None,
    }
}

/// Time limit for a transfer. The leader gives up after one election timeout.
const TRANSFER_MAX: Duration = Duration::from_secs(5);

const POLL: Duration = Duration::from_millis(5);

/// Minimum length of an id prefix, in digits.
const PREFIX_MIN: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_node_stands_in_the_way_of_no_living_one_with_its_name() {
        let node = |number, votes, is_here| Namesake { node: NodeId(number), is_here, votes, is_removed: false };
        let removed = |number| Namesake { is_removed: true, ..node(number, false, false) };
        let all = |namesakes: &[Namesake]| {
            [Aim::LiveNode, Aim::Demotion, Aim::Removal].map(|aim| choose_namesake(namesakes, aim).map(|node| node.0))
        };
        assert_eq!(all(&[node(1, false, false)]), [Some(1); 3], "there is no other");
        assert_eq!(all(&[node(1, true, false), node(2, false, true)]), [Some(2), Some(1), Some(1)]);
        // The command is repeated. The living node may have taken the vote, and must stay.
        assert_eq!(all(&[removed(1), node(2, true, true)]), [Some(2), Some(2), Some(1)]);
        assert_eq!(all(&[removed(1), node(2, false, true)]), [Some(2), Some(2), Some(1)]);
        // The dead node may have just lost its vote to the living one.
        assert_eq!(all(&[node(1, false, false), node(2, true, true)]), [Some(2), Some(2), None]);
        assert_eq!(all(&[node(1, true, false), node(2, true, true)]), [Some(2), None, None]);
        assert_eq!(all(&[node(1, true, true), node(2, true, true)]), [None; 3]);
    }
}
