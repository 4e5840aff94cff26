//! The policy for voters: a pure function that returns the next change of the configuration.
//!
//! It depends on the *roster*, the replicated settings that determine which nodes vote, and on what the leader knows of
//! the nodes. The leader calls it repeatedly, and gets one step each time. So no operation has to be stored, and a
//! failover between two steps loses nothing.
//!
//! Suppose that one of three voters is lost. The first step makes another member a learner. When that learner has
//! caught up, a later step makes it a voter in place of the lost one.
//!
//! A node is *heard* if it has answered the leader lately and accepts what it is sent, and *lost* if it has been silent
//! for so long that it should be replaced. It is *excluded* or *preferred* if the roster says that it should not or
//! should vote, and *barred* if it must not vote.
//!
//! `next` is the entry point. `VotePlan::of` sorts the nodes into voters that stay and nodes that are to get a vote.
//! `VotePlan::voters` and `VotePlan::learners` derive the next configuration from that, and `why_stuck` explains why
//! none is possible. A *zone* is a group of nodes that may fail together. The module `choice` picks among the possible
//! voters, so that no zone has a majority. An *observer* is a node that needs the log even without a vote.
//!
//! # Invariants
//!
//! * The voters change only if a majority of the old ones **and** of the new ones was heard.
//! * A new voter was a learner that has caught up. A lost or excluded voter keeps its vote, if that vote is still
//!   wanted, until a learner is ready to take it. If no other node can come, an excluded voter leaves immediately.
//! * If a cluster wants three voters or more, the second voter is not added alone, unless an operator named it (D4).
//! * A voter that was silent for a while, or is only suspected, keeps its vote. The caller decides which nodes are
//!   `lost`.
//! * A barred node, such as one that runs with `--never-vote`, gets no vote, even if an operator names it. A barred
//!   voter leaves when a learner is ready.
//! * If no vote is to be filled or moved, the only learners are observers. Other members hold no log.

mod choice;

use std::collections::{BTreeMap, BTreeSet};

use crate::sorting::OrderBy as _;
use crate::types::NodeId;
use tenure_state::Roster;

/// The facts that the leader knows between two changes.
#[derive(Clone, Copy, Debug)]
pub(in crate::replica) struct PolicyView<'a> {
    /// The leader, which is this node.
    pub(in crate::replica) leader: NodeId,
    /// The wanted number of voters, and the excluded and preferred nodes.
    pub(in crate::replica) roster: &'a Roster,
    /// The voters.
    pub(in crate::replica) voters: &'a BTreeSet<NodeId>,
    /// The learners.
    pub(in crate::replica) learners: &'a BTreeSet<NodeId>,
    /// Voters and learners that answered lately and accept what they are sent, including the leader.
    pub(in crate::replica) heard: &'a BTreeSet<NodeId>,
    /// Learners that hold all but the newest entries.
    pub(in crate::replica) caught_up: &'a BTreeSet<NodeId>,
    /// Voters and learners that should be replaced. They were silent for too long, or another node has their address.
    pub(in crate::replica) lost: &'a BTreeSet<NodeId>,
    /// Members that are present and are neither voters nor learners. In a large cluster, a selection of them.
    pub(in crate::replica) candidates: &'a BTreeSet<NodeId>,
    /// Ephemeral nodes that become voters only if an operator promotes them. Empty if an ephemeral node is a voter
    /// already.
    pub(in crate::replica) unfit: &'a BTreeSet<NodeId>,
    /// Voters, learners and candidates that need the log also without a vote, because they serve clients from it.
    pub(in crate::replica) observers: &'a BTreeSet<NodeId>,
    /// Nodes that must not vote.
    pub(in crate::replica) barred: &'a BTreeSet<NodeId>,
    /// The zone, if any, of each node whose present process has a session.
    pub(in crate::replica) zones: &'a BTreeMap<NodeId, Option<&'a str>>,
    /// Each voter that has replaced others, with the former voters that it stands in for, the earliest first.
    pub(in crate::replica) former: &'a BTreeMap<NodeId, Vec<NodeId>>,
    /// Nodes that an operator has promoted. Zones do not move their votes.
    pub(in crate::replica) promoted: &'a BTreeSet<NodeId>,
    /// Learners that have kept up for long enough to replace a healthy voter.
    pub(in crate::replica) stable: &'a BTreeSet<NodeId>,
    /// Nodes that were lost lately although they had a link, for example because of their disk.
    pub(in crate::replica) unreliable: &'a BTreeSet<NodeId>,
}

impl PolicyView<'_> {
    /// Returns true if this node must not be a voter: it is lost, excluded or barred.
    fn must_not_vote(&self, node: NodeId) -> bool {
        self.lost.contains(&node) || self.roster.excluded.contains(&node) || self.barred.contains(&node)
    }

    /// Returns the learners and candidates that may get a vote.
    fn eligible(&self) -> Vec<NodeId> {
        let is_fit = |node: &NodeId| !self.unfit.contains(node) || self.roster.preferred.contains(node);
        self.learners
            .iter()
            .chain(self.candidates)
            .copied()
            .filter(|node| !self.must_not_vote(*node) && is_fit(node))
            .collect()
    }

    fn zone(&self, node: NodeId) -> Option<&str> {
        self.zones.get(&node).copied().flatten()
    }
}

/// The next step towards the roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::replica) enum NextChange {
    /// The configuration is as wanted.
    Nothing,
    /// No step is possible yet. The string names what is missing.
    Wait(String),
    /// Like `Change`, but this node is to lose its vote. Leadership should be transferred first.
    HandOver {
        /// The voters.
        voters: BTreeSet<NodeId>,
        /// The learners.
        learners: BTreeSet<NodeId>,
    },
    /// Change the configuration to these voters and learners.
    Change {
        /// The voters.
        voters: BTreeSet<NodeId>,
        /// The learners.
        learners: BTreeSet<NodeId>,
    },
}

/// Returns the next step towards the roster.
pub(in crate::replica) fn next(view: &PolicyView<'_>) -> NextChange {
    let plan = VotePlan::of(view);
    let voters = plan.voters(view);
    let learners = plan.learners(view, &voters);

    // Change the voters if the plan calls for it, and both the old and the new voters have a majority.
    let moves_votes = voters != *view.voters;
    if moves_votes && has_majority(view, view.voters) && has_majority(view, &voters) {
        // If no present voter keeps its vote, there is no transfer target, and the leader leaves last.
        let has_transfer_target = view.voters.intersection(&voters).any(|node| view.heard.contains(node));
        let transfers_first = !voters.contains(&view.leader) && has_transfer_target;
        return if transfers_first {
            NextChange::HandOver { voters, learners }
        } else {
            NextChange::Change { voters, learners }
        };
    }

    // The voters stay for now, but the learners may change in the meantime.
    let learners = if moves_votes { plan.learners(view, view.voters) } else { learners };
    if learners != *view.learners && has_majority(view, view.voters) {
        return NextChange::Change { voters: view.voters.clone(), learners };
    }

    // No change is possible. Tell the operator why, unless none is needed.
    match plan.why_stuck(view, moves_votes) {
        Some(obstacle) => NextChange::Wait(obstacle),
        None => NextChange::Nothing,
    }
}

/// Returns true if a majority of `voters` was heard.
pub(in crate::replica) fn has_majority(view: &PolicyView<'_>, voters: &BTreeSet<NodeId>) -> bool {
    voters.intersection(view.heard).count() > voters.len() / 2
}

/// The voters that stay, the vacancies, and the nodes that can fill them.
struct VotePlan {
    /// Voters that keep their votes.
    staying: BTreeSet<NodeId>,
    /// The number of vacancies.
    vacancies: usize,
    /// Learners that become voters in this step.
    ready: BTreeSet<NodeId>,
    /// Learners that become voters when they have caught up.
    catching_up: BTreeSet<NodeId>,
    /// Members that become learners, so that they can become voters later.
    recruited: BTreeSet<NodeId>,
}

impl VotePlan {
    /// Decides which voters stay, and chooses the nodes for the vacancies.
    fn of(view: &PolicyView<'_>) -> Self {
        let roster = view.roster;
        let staying: BTreeSet<NodeId> = view.voters.iter().copied().filter(|node| !view.must_not_vote(*node)).collect();
        let vacancies = usize::from(roster.target).saturating_sub(staying.len());

        // Even a complete and healthy set of voters may be improved, for example by spreading it over more zones.
        if vacancies == 0
            && staying == *view.voters
            && let Some(better) = choice::better_voters(view)
        {
            return Self::moving_to(view, &better);
        }

        // Sort the chosen nodes by how far they have come: member, learner, or learner that is ready to vote.
        let (learners, recruited): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            choice::choose_for_vacancies(view, &staying, vacancies)
                .into_iter()
                .partition(|node| view.learners.contains(node));
        let (ready, catching_up) = learners.into_iter().partition(|node| is_ready(view, *node));
        let mut plan = Self { staying, vacancies, ready, catching_up, recruited };
        if plan.waits_for_another_learner(view) {
            plan.catching_up.append(&mut plan.ready);
        }
        plan
    }

    /// Returns the next stage of a move from healthy voters to better ones. No voter leaves before all new ones are
    /// stable.
    fn moving_to(view: &PolicyView<'_>, better: &BTreeSet<NodeId>) -> Self {
        let (new, empty) = (better - view.voters, BTreeSet::new);
        if new.iter().all(|node| is_ready(view, *node) && view.stable.contains(node)) {
            return Self {
                staying: better & view.voters,
                vacancies: 0,
                ready: new,
                catching_up: empty(),
                recruited: empty(),
            };
        }
        let (catching_up, recruited) = new.into_iter().partition(|node| view.learners.contains(node));
        Self { staying: view.voters.clone(), vacancies: 0, ready: empty(), catching_up, recruited }
    }

    /// Returns true if the ready learners should wait for another one. There are two reasons:
    ///
    /// * Two voters need both for a majority, and four need three, so an even number tolerates no more failures than
    ///   the odd number below it. It is not worth a change while one more learner is coming.
    /// * Two voters are worse than one: if the second lost its disk, the first would never have a majority again. So if
    ///   more than two are wanted, the second voter is added alone only if an operator has named it.
    fn waits_for_another_learner(&self, view: &PolicyView<'_>) -> bool {
        let new_voter_count = self.staying.len() + self.ready.len();
        // The cluster only gains voters: none leaves, and at least one is ready to join.
        let is_growth = self.staying.len() == view.voters.len() && !self.ready.is_empty();
        let is_another_coming = self.catching_up.iter().any(|node| view.heard.contains(node));
        let is_risky_pair =
            new_voter_count == 2 && view.roster.target > 2 && self.ready.is_disjoint(&view.roster.preferred);
        let is_even_for_now = is_another_coming && new_voter_count.is_multiple_of(2);
        is_growth && (is_risky_pair || is_even_for_now)
    }

    /// Returns the voters after the next change.
    fn voters(&self, view: &PolicyView<'_>) -> BTreeSet<NodeId> {
        let mut voters: BTreeSet<NodeId> = self.staying.union(&self.ready).copied().collect();

        // Suppose that two of five voters must leave, and only one learner is ready. One of the two is then not
        // replaced in this step, and may keep its vote for the time being. `unreplaced` is the number of such voters,
        // and `may_stay` is the part of them that fits within the wanted number of voters.
        let unreplaced = (view.voters.len() - self.staying.len()).saturating_sub(self.ready.len());
        let mut may_stay = usize::from(view.roster.target).saturating_sub(voters.len()).min(unreplaced);

        // Choose the voters that stay for now.
        let is_another_coming = !self.catching_up.is_empty() || !self.recruited.is_empty();
        let excluded = |node: &NodeId| view.roster.excluded.contains(node);
        let mut leaving: Vec<NodeId> = view.voters.difference(&self.staying).copied().collect();
        // Voters that can still answer keep their votes first.
        leaving.order_by_key(|node| (view.lost.contains(node), excluded(node)));
        for node in leaving {
            // Without a successor, a lost voter keeps its vote, because it may return. So does a barred one, because
            // the quorum may need it. An excluded one leaves.
            if may_stay > 0 && (is_another_coming || !excluded(&node)) {
                voters.insert(node);
                may_stay -= 1;
            }
        }
        // The last voters never leave without a successor.
        if voters.is_empty() { view.voters.clone() } else { voters }
    }

    /// Returns the learners in addition to these voters.
    fn learners(&self, view: &PolicyView<'_>, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let may_observe = |node: &&NodeId| !view.lost.contains(node) && !view.roster.removed.contains(node);
        let observers = view.observers.iter().filter(may_observe);
        let all = self.ready.iter().chain(&self.catching_up).chain(&self.recruited).chain(observers);
        all.filter(|node| !voters.contains(node)).copied().collect()
    }

    /// Returns what the policy waits for if the configuration is not as wanted, in words that complete "waiting for".
    /// `moves_votes` is true if a change of the voters is ready, but lacks a majority.
    fn why_stuck(&self, view: &PolicyView<'_>, moves_votes: bool) -> Option<String> {
        if moves_votes {
            return Some("a majority of the voters, old and new".into());
        }
        if let Some(node) = self.catching_up.iter().find(|node| !is_ready(view, **node)) {
            return Some(format!("{node} to catch up"));
        }
        if self.vacancies == 0 {
            return self.catching_up.first().map(|node| format!("{node} to keep up for a while"));
        }
        // `zones` has an entry for each node with a session, so this finds a running node that is preferred but barred.
        if let Some(node) = view.roster.preferred.intersection(view.barred).find(|node| view.zones.contains_key(node)) {
            return Some(format!("{node} to run without --never-vote, or to be demoted"));
        }
        let absent = view.roster.preferred.iter().find(|node| !view.candidates.contains(node));
        Some(match absent {
            Some(node) => format!("{node} to become reachable"),
            None => match self.vacancies.saturating_sub(self.recruited.len() + self.catching_up.len()) {
                1 => "1 more member that may vote".to_owned(),
                count => format!("{count} more members that may vote"),
            },
        })
    }
}

/// Returns true if a learner can become a voter: it has caught up, and has answered lately.
fn is_ready(view: &PolicyView<'_>, node: NodeId) -> bool {
    view.caught_up.contains(&node) && view.heard.contains(&node)
}

#[cfg(test)]
mod tests;
