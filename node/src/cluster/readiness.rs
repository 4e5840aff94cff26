//! Readiness: the conditions under which a node is fully working, so that an operator may replace the next machine.
//!
//! The same definition applies to `/readyz`, `tenure status`, the log message after a successful start, and
//! [`Node::seated`](crate::Node::seated). Operators who replace one machine after the other wait for it. So a node is
//! ready only when it has its final role and the data. The check named `seat` tests this; identifiers use that word for
//! a voting membership.
//!
//! * A voter is ready once it has caught up with everything that the leader had committed, and has received the
//!   archive, the task history and the outputs that lacked a second copy.
//! * A learner is about to become a voter, and is not ready until it is one.
//! * An observer stays a learner, to serve the ZooKeeper clients. It is ready like a member, when it serves them.
//! * Any other member is ready when there is no vacancy among the voters that it could fill. A voter that does not
//!   respond counts as a vacancy, because this member may be the replacement for that voter's machine. This is checked
//!   only until the member is ready for the first time, so a voter that dies later does not make it unready.
//!
//! `checks` lists all conditions. `missing_role` applies the four rules above, and calls `vacancy` for the last one. In
//! the master's view of the roster, `seats` describes each node that is or could become a voter, and `is_here` is true
//! if the master can reach that node.
//!
//! # Invariants
//!
//! * The leader reports the present voters only after it has heard from them again. So a voter that died a moment ago
//!   is missing.
//! * A node whose disk does not respond is not ready, even if there is nothing to write.
//! * A node is not ready before it hosts its actor types. Otherwise a message through it could reach older code, and
//!   a deployment at a full quota could remove all hosts.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::effects::{Part, Role};
use tenure_protocol::replica::Status;
use tenure_protocol::{ClusterId, NodeId};
use tenure_sdk::client::ClientInternals as _;
use tenure_state::{Answer, Query, RosterView};

use crate::cluster::node_access::{Member, NodeAccess, NodeIdentity, Presence, name_of};
use crate::cluster::waiting;

/// One condition of readiness.
pub(crate) struct ReadinessCheck {
    pub(crate) name: &'static str,
    /// The reason why the condition is not met, if it is not.
    pub(crate) failure: Option<Diagnostic>,
}

impl ReadinessCheck {
    pub(crate) fn new(name: &'static str, failure: Option<Diagnostic>) -> Self {
        Self { name, failure }
    }

    fn require(name: &'static str, is_good: bool, why: &str) -> Self {
        Self::new(name, (!is_good).then(|| Diagnostic::new(Code::NoQuorum, why)))
    }
}

/// Checks all conditions. The check of the disk takes at most `timeout`. The disk counts as healthy until it has not
/// responded for [`DISK_MAX`](crate::cluster::readiness_state::DISK_MAX).
pub(crate) async fn checks(node: &dyn NodeAccess, timeout: Duration) -> Vec<ReadinessCheck> {
    let mut checks = vec![ReadinessCheck::require("staying", !node.is_leaving(), "this node is shutting down")];
    let status = node.status().await;
    checks.push(ReadinessCheck::require("control", status.is_some(), "the control plane does not answer"));
    if let Some(status) = status {
        let wait_reason = status.waits_for.as_ref().map(|wait| waiting::in_words(wait).message);
        let is_joined = status.cluster != ClusterId::NONE;
        checks.push(ReadinessCheck::require(
            "joined",
            is_joined,
            wait_reason.as_deref().unwrap_or("not in a cluster yet"),
        ));

        // The check of the master names the suspected causes, too.
        let why = match (status.leader, &wait_reason) {
            (Some(_), _) => "the master does not answer",
            (None, Some(why)) if is_joined => why,
            (None, _) => "no master is known",
        };
        let has_master = status.leader.is_some() && status.master_fresh;
        let why = if node.suspects_clock_skew() { format!("{why}; {}", waiting::CLOCKS) } else { why.to_owned() };
        let why = if node.suspects_wrong_secret() { format!("{why}; {}", waiting::SECRET) } else { why };
        checks.push(ReadinessCheck::require("master", has_master, &why));
        checks.push(quorum(&status));

        // The role and the data of this node can be judged only with a working master.
        if is_joined && has_master {
            checks.push(ReadinessCheck::new("seat", missing_role(node, &status).await));
            checks.push(ReadinessCheck::new("files", missing_files(node)));
            checks.extend(
                node.identity().is_observer.then(|| ReadinessCheck::new("zookeeper", zookeeper_failure(node, &status))),
            );
            if let Some(joining) = &node.readiness().actors {
                let failure = joining.obstacle().map(|why| Diagnostic::new(Code::NoQuorum, why));
                checks.push(ReadinessCheck::new("actors", failure));
            }
        }
    }

    // These checks do not need the control plane.
    checks.push(ReadinessCheck::new("disk", node.readiness().disk_failure(timeout).await));
    let own = node.identity().node;
    let sees_itself = node.members().iter().any(|member| member.node == own && member.presence == Presence::Alive);
    checks.push(ReadinessCheck::require("gossip", sees_itself, "membership has stopped"));
    checks
}

/// Checks the quorum. A follower that has recently heard from the master (`master_fresh`) knows that the master has a
/// quorum. Only the master knows whether the disks of the voters keep up, so it counts the responding voters itself.
fn quorum(status: &Status) -> ReadinessCheck {
    if status.role != Role::Leader {
        return ReadinessCheck::require(
            "quorum",
            status.master_fresh,
            "no master confirms to this node that there is a quorum",
        );
    }
    let (heard, need) = (status.heard.len(), status.voters.len() / 2 + 1);
    let why = format!("{heard} of {} voters answer and keep up; need {need}", status.voters.len());
    ReadinessCheck::require("quorum", heard >= need, &why)
}

/// Returns the reason why this node does not have its final role and the data, or `None` if it has both. The caller has
/// checked that there is a working master.
async fn missing_role(node: &dyn NodeAccess, status: &Status) -> Option<Diagnostic> {
    let has_been_ready = &node.readiness().has_been_ready;
    // `Part::Outside` is a node that does not hold the log. An observer holds it, but is judged like such a node.
    let stays_non_voter = status.part == Part::Outside || (status.part == Part::Learner && node.identity().is_observer);
    // `is_seated` is true for a voter that has caught up.
    let has_final_role = if stays_non_voter { has_been_ready.load(Ordering::Relaxed) } else { status.is_seated };
    if has_final_role {
        has_been_ready.store(true, Ordering::Relaxed);
        return None;
    }

    let unready = |why: String| Diagnostic::new(Code::NoQuorum, why);
    if status.part == Part::Voter {
        return Some(unready("this node is a voter, but does not hold all committed entries yet".into()));
    }
    let view = match node.client().timeout(TIMEOUT).read(Query::Roster).await {
        Ok(Answer::Roster(view)) if !view.seats.is_empty() => *view,
        _ => return Some(unready("the master has not reported the voters yet".into())),
    };
    let (members, own) = (node.members(), node.identity());

    // A learner that is becoming a voter reports its progress.
    if !stays_non_voter {
        let message = match status.fetching {
            Some(image) => format!(
                "this node is becoming a voter: it has received {} of {} chunks of the snapshot",
                image.staged, image.count
            ),
            None if view.seats.iter().any(|seat| seat.node == own.node && seat.is_caught_up) => {
                "this node is becoming a voter: it holds the data, but has no vote yet".into()
            }
            None => "this node is becoming a voter: it is catching up with the log".into(),
        };
        let cause = view.waits_for.map(|awaited| format!("the cluster waits for {}", named(&awaited, &members)));
        let catching_up = cause.into_iter().fold(unready(message), Diagnostic::cause);
        return Some(
            catching_up.hint(format!(
                "if the cluster waits for more members, start one, or `tenure node promote {}`",
                own.name
            )),
        );
    }

    // The master has given this node a role, but the node does not know that yet.
    if view.roster.voters.contains(&own.node) || (view.roster.learners.contains(&own.node) && !own.is_observer) {
        return Some(unready("this node has been chosen as a voter, but has not received the log yet".into()));
    }

    // Any other node is ready, unless it may be needed as a voter.
    let vacancy = vacancy(&view, own, &node.ephemeral(), &members);
    if vacancy.is_none() {
        has_been_ready.store(true, Ordering::Relaxed);
    }
    vacancy
}

/// Returns the reason why this voter does not have its files yet, if so.
fn missing_files(node: &dyn NodeAccess) -> Option<Diagnostic> {
    let files = node.files().filter(|files| !files.is_settled())?;
    Some(match files.archive_failure() {
        Some(why) => Diagnostic::new(Code::NoQuorum, format!("this voter cannot store its copy of the archive: {why}"))
            .hint("repair or enlarge its disk before you replace another voter, which may have the last copies"),
        None => {
            Diagnostic::new(Code::NoQuorum, "this voter is still receiving outputs, archived tasks or the task history")
        }
    })
}

/// Returns the reason why this node does not serve the ZooKeeper clients, if so.
fn zookeeper_failure(node: &dyn NodeAccess, status: &Status) -> Option<Diagnostic> {
    if node.readiness().serves_zookeeper.load(Ordering::Relaxed) {
        return None;
    }
    let unready = |why: &str| Diagnostic::new(Code::NoQuorum, format!("ZooKeeper's clients are not served yet: {why}"));
    Some(match status.part {
        Part::Outside => unready("this node does not hold the log")
            .hint("leave out --zookeeper: a node that joined with a token does not receive the log"),
        _ => unready("this node is catching up with the log"),
    })
}

/// Returns the reason why a member that is not a voter is not ready: there is a vacancy among the voters that it could
/// fill, or a voter that it could replace does not respond.
fn vacancy(
    view: &RosterView,
    own: &NodeIdentity,
    ephemeral: &BTreeSet<NodeId>,
    members: &[Member],
) -> Option<Diagnostic> {
    let roster = &view.roster;
    let present: BTreeSet<NodeId> = view.seats.iter().filter(|seat| seat.is_here).map(|seat| seat.node).collect();
    let staying_voters: BTreeSet<NodeId> = roster.voters.difference(&roster.excluded).copied().collect();
    let unresponsive_voters: Vec<NodeId> = staying_voters.difference(&present).copied().collect();
    let vacancies = usize::from(roster.target).saturating_sub(staying_voters.len() - unresponsive_voters.len());
    let is_preferred = roster.preferred.contains(&own.node);
    // If all voters store data on disk, an ephemeral node can become a voter only if an operator promotes it.
    let is_eligible = !own.is_ephemeral || !roster.voters.is_disjoint(ephemeral);
    // The nodes that an operator has promoted (`preferred`) get the vacancies first. An `excluded` node must not vote.
    let may_fill_vacancy = is_eligible && !roster.excluded.contains(&own.node) && vacancies > roster.preferred.len();
    let may_become_voter = !own.never_votes && (is_preferred || may_fill_vacancy);
    if !may_become_voter {
        return None;
    }
    let unready = Diagnostic::new(Code::NoQuorum, "this node may have to become a voter: not all voters are available");
    let names: Vec<String> = unresponsive_voters.iter().map(|&node| name_of(members, node)).collect();
    let unready = names.iter().fold(unready, |unready, name| unready.cause(format!("{name}  does not answer")));
    Some(match names.first() {
        Some(name) => unready.hint(format!(
            "start {name} again; if it is permanently lost, replace it now with `tenure node remove {name}`"
        )),
        None => unready.hint("a member becomes a voter within seconds; to choose it, run `tenure node promote NAME`"),
    })
}

/// Replaces the ids of nodes by their names.
pub(crate) fn named(text: &str, members: &[Member]) -> String {
    members.iter().fold(text.to_owned(), |text, member| text.replace(&member.node.to_string(), &member.name))
}

/// Time limit for the query about the voters. The master asks the voters first.
const TIMEOUT: Duration = Duration::from_millis(1500);

#[cfg(test)]
mod tests;
