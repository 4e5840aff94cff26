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
//! # Invariants
//!
//! * The version rises only while every voter and learner is connected and speaks the next version, and no other node
//!   with a session or an external worker speaks less (V1 in `docs/internals/rules.md`).
//! * A node never applies an entry of a version that it does not speak. It stops, and names both versions (V4).

use super::Replica;
use crate::effects::Effects;
use crate::image::ImageWork;
use crate::mutants::{Bug, is_on};
use crate::state::Command;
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
}

impl Replica {
    /// Raises the cluster version to the newest one that every node speaks, if this node leads.
    pub(super) fn raise_version(&mut self, now: Nanos, effects: &mut Effects) {
        let (epoch, next) = (self.consensus.epoch(), self.state.version().next());
        if self.raising.epoch != epoch {
            self.raising = Raising { epoch, ..Raising::default() };
        }
        if next > self.speaks || now < self.raising.check_at || !self.consensus.is_at_work() {
            return;
        }
        // Each step needs the response to a heartbeat. A new cluster refuses many requests until its version has risen.
        self.raising.check_at = now + self.profile.heartbeat;
        let spoken = (next.0..=self.speaks.0).map(Version).take_while(|version| self.all_speak(*version));
        let Some(target) = spoken.last() else {
            self.raising.since = None;
            return;
        };
        if self.raising.since.is_none_or(|(_, version)| version != target) {
            self.raising.since = Some((now, target));
        }
        let since = self.raising.since.map_or(now, |(since, _)| since);
        if self.consensus.followers(now).all(|follower| follower.acked > since) || is_on(Bug::RaisesWithoutTheSilent) {
            (self.raising.proposed, self.raising.since) = (target, None);
            effects.note(format!("the cluster version rises to {target}, because all nodes speak it"));
            // One command raises the version by one. All these commands share an entry, so no client sees a version in
            // between. If the batch is full, a later check proposes them again.
            for version in (next.0..=target.0).map(Version) {
                let _ = self.batch.push(Command::Raise { version }, None, self.state.version());
            }
        }
    }

    /// Tells the store when the version has risen.
    pub(super) fn store_version(&mut self, effects: &mut Effects) {
        let version = self.state.version();
        if version > self.stored_version && !self.is_broken {
            self.stored_version = version;
            effects.images.push(ImageWork::Version(version));
        }
    }

    /// Returns the version that a node must speak to become a voter or a learner. A version that this leader has
    /// proposed counts, as it may be in the log already (V3).
    pub(super) fn needed_version(&self) -> Version {
        let Raising { epoch, proposed, .. } = self.raising;
        if epoch == self.consensus.epoch() { proposed.max(self.state.version()) } else { self.state.version() }
    }

    /// Returns true if all sessions announce this version, every voter and learner has a session, and no session
    /// belongs to an earlier process of a node than the link.
    fn all_speak(&self, version: Version) -> bool {
        let Some(conf) = self.consensus.conf() else { return false };
        let mut log_holders = [&conf.voters, &conf.outgoing, &conf.learners].into_iter().flatten();
        let has_announced = |node: &NodeId| {
            let run = self.state.session_run(*node);
            let is_linked_process = run.is_some() && (run == self.known_nodes.linked_run(*node) || *node == self.node);
            is_linked_process || (is_on(Bug::RaisesForOldRuns) && run.is_some()) || is_on(Bug::RaisesWithoutTheSilent)
        };
        let has_session = |node: &&NodeId| self.state.session_run(**node).is_some();
        let (speaking, all) = self.state.speakers(version);
        log_holders.all(has_announced)
            && self.known_nodes.links().filter(has_session).all(has_announced)
            && (speaking == all || (is_on(Bug::RaisesWithMost) && speaking * 2 > all))
            && self.state.outside_workers_speak(version)
    }
}

/// Returns the message of a node whose build is too old for the data or the log.
pub(super) fn too_old(cluster: Version, speaks: Version) -> String {
    format!("the cluster has version {cluster}, and this build speaks only up to {speaks}: start a newer build")
}
