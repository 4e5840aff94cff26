//! Faults while a cluster is created: a node that is replaced at its address but still runs, two founders that each
//! consider themselves the first, and join lists that differ (F1).
//!
//! # Invariants
//!
//! * Fewer than a majority of the initial voters are replaced or lose their disks. With more, nothing is guaranteed
//!   (F1).
//! * A replaced node keeps its links and can connect to others, but no new connection to its address reaches it.
//! * When the faults have ended, an operator has stopped the replaced node.

use crate::checks::check::Verdict;
use crate::host::Host;
use crate::options::{MS, Options, SECOND};
use crate::world::{Happening, World};

/// Prepares the hosts for the faults that the seed has drawn. The last host is the replacement, if there is one.
pub fn prepare(hosts: &mut [Host], options: &Options) {
    if let (Some(replacement), Some(spare)) = (options.replaced_at_founding, hosts.last_mut()) {
        (spare.is_node, spare.home, spare.is_at_home) = (true, replacement.at, false);
    }
    if let Some(at) = options.exchanges_list {
        hosts[at].exchanges_list = true;
    }
}

impl World {
    /// Schedules the faults for the creation of the cluster.
    pub fn plan_beginning(&mut self) {
        if let Some(replacement) = self.options.replaced_at_founding {
            self.queue.add(self.time + replacement.when, Happening::Replaced);
        }
        if self.options.exchanges_list.is_some() {
            // If each of the first two nodes takes the other for the founder, no node asks. The operator must notice
            // this without a message.
            let wait = self.dice.between(SECOND, 20 * SECOND);
            self.queue.add(self.time + wait, Happening::Corrected);
        }
    }

    /// Starts another node at the address of an existing one. The old node may be paused, disconnected or still
    /// running.
    pub fn replace(&mut self) {
        let Some(replacement) = self.options.replaced_at_founding else { return };
        let (at, spare) = (replacement.at, self.hosts.len() - 1);
        if self.is_calm || self.hosts[at].run == 0 || !self.can_bear_replacement(at) || !self.archive_can_lose(at) {
            return;
        }
        self.tell(at, || format!("is replaced at its address by n{}", spare + 1));
        self.hosts[at].is_at_home = false;
        self.hosts[spare].is_at_home = true;
        if replacement.pause > 0 {
            self.pause(at, replacement.pause);
        }
        if replacement.is_cut {
            for peer in 0..self.hosts.len() {
                self.cut(at, peer);
                self.cut(peer, at);
            }
        }
        let wait = self.dice.between(MS, 300 * MS);
        self.restart_in(spare, wait);
    }

    /// Returns true if a node stops because join lists differ, in a run where they do.
    pub fn is_word_of_lists(&self, why: &str) -> bool {
        self.options.exchanges_list.is_some() && why.contains("start all nodes with the same values")
    }

    /// Restarts the nodes that had another join list, like an operator who has read why a founder stopped.
    pub fn correct_lists(&mut self) {
        for at in 0..self.hosts.len() {
            if std::mem::take(&mut self.hosts[at].exchanges_list) {
                self.crash_for_a_while(at);
            }
        }
    }

    /// Checks the genesis on a disk after a sync, if there is one.
    pub fn note_genesis(&mut self, at: usize) {
        let verdict = self.judge_genesis(at);
        self.judge(verdict);
    }

    fn judge_genesis(&mut self, at: usize) -> Verdict {
        let host = &self.hosts[at];
        let Some(genesis) = host.disk.durable.genesis.as_ref().filter(|_| !host.is_foreign) else { return Ok(()) };
        if let Some(other) = self.hosts.iter().find(|host| host.exchanges_list && host.is_at_home) {
            return Err(format!("F1 {} is founded while {} has another list", genesis.cluster, other.id));
        }
        self.check.one_genesis_has_a_majority(self.hosts[at].id, genesis)
    }
}
