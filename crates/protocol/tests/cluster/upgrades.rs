//! Upgrades: an operator starts newer builds on the nodes, one by one, and sometimes the older build again.
//!
//! # Invariants
//!
//! * The operator upgrades node by node only from the floor on (V7).
//! * The operator goes back to an older build only while another voter runs it (`docs/operating/upgrade.md`).
//! * No node ever meets an entry of a version that its build does not speak: that would stop it (I0).

use tenure_protocol::version::Version;

use crate::options::MS;
use crate::world::World;

impl World {
    /// Starts another build on one node: the next one, or the one before.
    pub fn upgrade(&mut self) {
        let at = self.dice.between(0, self.hosts.len() as u64 - 1) as usize;
        let (version, speaks) = (self.check.oracle.version(), self.hosts[at].speaks);
        if version < Version::FLOOR || !self.hosts[at].is_node || self.hosts[at].machines.is_none() {
            return;
        }
        if speaks > version && self.does_a_voter_speak_only(version, at) && self.dice.happens(400) {
            self.start_build(at, version);
            // An operator in a hurry upgrades the others at the same time.
            if self.dice.happens(500) {
                (0..self.hosts.len()).filter(|other| *other != at).for_each(|other| self.speak_next(other, version));
            }
        } else {
            self.speak_next(at, version);
        }
    }

    /// Starts the next build on a node, if it does not run it already.
    fn speak_next(&mut self, at: usize, version: Version) {
        if self.hosts[at].is_node && self.hosts[at].speaks <= version && version < LAST {
            self.start_build(at, version.next());
        }
    }

    fn start_build(&mut self, at: usize, speaks: Version) {
        self.tell(at, || format!("gets a build that speaks version {speaks}"));
        self.hosts[at].speaks = speaks;
        if self.hosts[at].machines.is_some() {
            self.crash(at);
            let wait = self.dice.between(MS, 300 * MS);
            self.restart_in(at, wait);
        }
    }

    fn does_a_voter_speak_only(&self, version: Version, except: usize) -> bool {
        let Some(conf) = &self.check.oracle.conf else { return false };
        let speaks = |host: &crate::host::Host| host.speaks == version && conf.voters.contains(&host.id);
        self.hosts.iter().enumerate().any(|(at, host)| at != except && speaks(host))
    }

    /// Starts newer builds on the nodes that the cluster refuses.
    pub fn finish_upgrades(&mut self) {
        let version = self.check.oracle.version();
        for at in 0..self.hosts.len() {
            if self.hosts[at].is_node && self.hosts[at].speaks < version {
                self.start_build(at, version);
            }
        }
    }
}

/// The newest version in the simulation: one more than this build's version.
const LAST: Version = Version(Version::NEWEST.0 + 1);
