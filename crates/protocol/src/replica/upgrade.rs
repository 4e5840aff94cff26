//! Upgrades: the cluster version rises by one when every node *speaks* the next one, that is, runs a build that
//! supports it.
//!
//! A node announces its build when it opens its session. The leader proposes the next version in two steps, because a
//! process may end without the leader's knowledge, and an older build may run there now:
//!
//! 1. All sessions announce a build that speaks the next version, and each belongs to the same incarnation of its
//!    node as the leader's link to that node. The code calls an incarnation a `run`.
//! 2. Every voter and learner answers a message that was sent after step 1 was found to hold. That proves that the
//!    announced process is still running.
//!
//! Suppose that an operator tries a release, and leaves one voter on the older build to keep the way back open. If that
//! voter is unreachable for a while, another node takes its vote as its *stand-in*, and all remaining nodes speak the
//! next version. The rise cannot be undone, so a voter that is replaced during an upgrade still holds it back. Voters
//! that were replaced earlier do not, because most of them never return. The replicated state does not tell the two
//! apart, so each process remembers in `upgrade_voters` the voters that it has seen since it runs the newer build.
//!
//! `self.speaks` is the newest version of this build. In a configuration (`conf`), `outgoing` has the previous voters
//! while the set of voters is changing.
//!
//! # Invariants
//!
//! * The version rises only while every voter and learner is connected and speaks the next version, and no other node
//!   with a session or an external worker speaks less (V1 in `docs/internals/rules.md`).
//! * It does not rise while a voter is absent whose replacement this process has seen during the upgrade (V1).
//! * A node never applies an entry of a version that it does not speak. It stops, and names both versions (V4).

use super::Replica;
use crate::effects::Effects;
use crate::image::ImageWork;
use crate::mutants::{Bug, is_on};
use crate::types::{Epoch, Nanos, NodeId};
use crate::version::Version;

/// The progress of a leader towards the next cluster version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Raising {
    /// The epoch of the leadership that the other fields belong to.
    epoch: Epoch,
    /// The time of the next check.
    check_at: Nanos,
    /// The time since which all nodes speak this newer version, as far as this leader knows.
    since: Option<(Nanos, Version)>,
    /// The last version that this leader has proposed.
    proposed: Version,
    /// The replaced voter that was last reported to hold the version back, and its stand-in.
    awaited: Option<(NodeId, NodeId)>,
}

impl Replica {
    /// Remembers the voters while this build speaks a newer version than the cluster. A voter is forgotten if a new
    /// node has appeared with its address or its name, because that shows that the voter has lost its data.
    pub(super) fn note_upgrade_voters(&mut self) {
        if self.state.version() >= self.speaks {
            return;
        }
        // A node that catches up also sees configurations from before it has joined.
        let node = self.node;
        let own_conf =
            self.consensus.conf().filter(|conf| conf.voters.contains(&node) || conf.learners.contains(&node));
        let Some(conf) = own_conf else { return };
        self.upgrade_voters.extend(conf.voters.iter().chain(&conf.outgoing).copied());
        let (known_nodes, voters) = (&self.known_nodes, &self.state.roster().voters);
        self.upgrade_voters.retain(|voter| !known_nodes.is_displaced(*voter, voters));
    }

    /// Raises the cluster version to the newest one that every node speaks, if this node leads.
    pub(super) fn raise_version(&mut self, now: Nanos, effects: &mut Effects) {
        let (epoch, next) = (self.consensus.epoch(), self.state.version().next());
        if self.raising.epoch != epoch {
            self.raising = Raising { epoch, ..Raising::default() };
        }
        // `is_at_work` is true if this node leads, has applied its epoch's first entry, and is not giving up the lead.
        if next > self.speaks || now < self.raising.check_at || !self.consensus.is_at_work() {
            return;
        }
        // Check once per heartbeat, because step 2 needs the response to one.
        self.raising.check_at = now + self.profile.heartbeat;

        // Warn once if a voter that was replaced during the upgrade holds the version back.
        let awaited = self.awaited_former_voter();
        if let Some((voter, stand_in)) = awaited.filter(|_| awaited != self.raising.awaited) {
            self.warn(format!(
                "the cluster version does not rise, because the voter {voter} was replaced during the upgrade: start \
                 that node, or run `tenure node promote {stand_in}` if it will never come back"
            ));
        }
        self.raising.awaited = awaited;

        // Step 1: find the newest version that all nodes speak, and the time since which they do.
        let spoken = (next.0..=self.speaks.0).map(Version).take_while(|version| self.all_speak(*version));
        let Some(target) = spoken.last().filter(|_| awaited.is_none()) else {
            self.raising.since = None;
            return;
        };
        if self.raising.since.is_none_or(|(_, version)| version != target) {
            self.raising.since = Some((now, target));
        }
        let since = self.raising.since.map_or(now, |(since, _)| since);

        // Step 2: wait for responses to messages that were sent after that time.
        // `acked` is the time at which the leader sent the latest message that a follower has answered.
        if self.consensus.followers(now).all(|follower| follower.acked > since) || is_on(Bug::RaisesWithoutTheSilent) {
            (self.raising.proposed, self.raising.since) = (target, None);
            effects.note(format!("the cluster version rises to {target}, because all nodes speak it"));
            self.propose_rise(target);
        }
    }

    /// Tells consensus and the store, which writes this node's data directory, when the version has risen.
    pub(super) fn store_version(&mut self, effects: &mut Effects) {
        let version = self.state.version();
        if version > self.stored_version && !self.is_broken {
            self.stored_version = version;
            effects.images.push(ImageWork::Version(version));
            if version >= Version::V12 {
                self.consensus.use_nonce(self.histories.nonce);
            }
        }
    }

    /// Returns the version that a node must speak to become a voter or a learner. A version that this leader has
    /// proposed counts, as it may be in the log already (V3).
    pub(super) fn needed_version(&self) -> Version {
        let Raising { epoch, proposed, .. } = self.raising;
        if epoch == self.consensus.epoch() { proposed.max(self.state.version()) } else { self.state.version() }
    }

    /// Returns a voter that was replaced during this upgrade and has not returned, and its stand-in. A voter that has a
    /// session and a link again counts like any other node with a session.
    fn awaited_former_voter(&self) -> Option<(NodeId, NodeId)> {
        let is_back = |node: NodeId| {
            self.state.session_incarnation(node).is_some() && self.known_nodes.linked_incarnation(node).is_some()
        };
        // The state lists each stand-in with all the former voters that it replaces.
        let stand_ins = self.state.former_voters().iter();
        let mut former = stand_ins.flat_map(|(&stand_in, replaced)| replaced.iter().map(move |&node| (node, stand_in)));
        former.find(|(node, _)| *node != self.node && self.upgrade_voters.contains(node) && !is_back(*node))
    }

    /// Returns true if all sessions announce this version, every voter and learner has a session, and no session
    /// belongs to an earlier process of a node than the link.
    fn all_speak(&self, version: Version) -> bool {
        let Some(conf) = self.consensus.conf() else { return false };
        let mut log_holders = [&conf.voters, &conf.outgoing, &conf.learners].into_iter().flatten();
        // True if a node's session was opened by the process to which this node has a link.
        let has_current_session = |node: &NodeId| {
            let incarnation = self.state.session_incarnation(*node);
            let is_linked_process = incarnation.is_some()
                && (incarnation == self.known_nodes.linked_incarnation(*node) || *node == self.node);
            is_linked_process
                || (is_on(Bug::RaisesForOldRuns) && incarnation.is_some())
                || is_on(Bug::RaisesWithoutTheSilent)
        };
        let has_session = |node: &&NodeId| self.state.session_incarnation(**node).is_some();
        // The number of nodes that speak this version, and the number of all nodes with a session.
        let (speaking, all) = self.state.speakers(version);
        log_holders.all(has_current_session)
            && self.known_nodes.links().filter(has_session).all(has_current_session)
            && (speaking == all || (is_on(Bug::RaisesWithMost) && speaking * 2 > all))
            && self.state.outside_workers_speak(version)
    }
}

/// Returns the message of a node whose build is too old for the data or the log.
pub(super) fn too_old(cluster: Version, speaks: Version) -> String {
    format!("the cluster has version {cluster}, and this build speaks only up to {speaks}: start a newer build")
}
