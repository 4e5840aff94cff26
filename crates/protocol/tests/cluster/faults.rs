//! Random faults: crashes, pauses, disconnections and lost disks, and what the peers learn of them.
//!
//! # Invariants
//!
//! * A crash is the only fault that peers notice immediately. They are not told of a pause or of a cut connection (D5).
//! * After the faults have ended, no new one begins, and everything that was broken is repaired.

use tenure_protocol::effects::LocalInput;
use tenure_protocol::replica::RecoveredIdentity;
use tenure_protocol::{ClusterId, NodeId, replica, worker};

use crate::host::Part;
use crate::options::{MS, SECOND};
use crate::travel::{identity, place};
use crate::world::{Happening, World};

impl World {
    /// Kills a host. Its peers see that the connection closes, and in most cases that a new one is refused.
    pub fn crash(&mut self, at: usize) {
        if self.hosts[at].machines.is_none() {
            return;
        }
        self.tell(at, || "crashes".into());
        let waiting = self.hosts[at].disk.waiting.len() as u64;
        let old = self.hosts[at].disk.durable.hard_state;
        let survivors = self.dice.between(0, waiting) as usize;
        self.note_relied_on(at, true);
        self.hosts[at].crash(survivors);
        self.hosts[at].paused_until = 0;
        self.asleep[at].clear();
        let verdict = self.check.hard_state_only_grows(old, self.hosts[at].disk.durable.hard_state);
        self.judge(verdict);
        self.note_genesis(at);
        self.check.forget(at);
        self.history.forget(at);
        self.hosting.forget(at);
        self.workflows.forget(at);
        for peer in 0..self.hosts.len() {
            self.net.drop_side(at, peer);
            if self.hosts[at].is_node {
                let (node, wait) = (self.hosts[at].id, self.dice.between(2 * SECOND, 6 * SECOND));
                self.queue.add(self.time + wait, Happening::Gone { at: peer, node });
            }
            let Some(link) = self.net.side(peer, at).link else { continue };
            if self.net.is_cut(at, peer) {
                let wait = self.dice.between(10 * SECOND, 12 * SECOND);
                self.queue.add(self.time + wait, Happening::Broken { at: peer, peer: at, generation: link.generation });
                continue;
            }
            let wait = self.dice.between(MS / 5, 3 * MS);
            let broken = Happening::Broken { at: peer, peer: at, generation: link.generation };
            self.queue.add(self.time + wait, broken);
            if self.dice.happens(900) {
                let run = link.peer_run;
                let dial = wait + self.dice.between(MS / 5, 5 * MS);
                self.queue.add(self.time + dial, Happening::Refused { at: peer, peer: at, run });
            }
        }
    }

    /// Kills a node and destroys its disk. A node with another identity and no data starts at its address.
    pub fn lose_disk(&mut self, at: usize) {
        if self.is_calm || !self.can_bear_loss(at) || !self.archive_can_lose(at) {
            return;
        }
        self.crash_for_a_while(at);
        self.empty_disk(at);
    }

    /// Gives a node that is down an empty disk.
    pub fn empty_disk(&mut self, at: usize) {
        self.tell(at, || "loses its disk".into());
        let id = identity(at, self.hosts[at].lost.len() as u64 + 1);
        self.hosts[at].replace_disk(id);
    }

    /// Recovers the data of this node, like an operator. All nodes are down, and all other disks are lost.
    pub fn recover(&mut self, at: usize) {
        for other in (0..self.hosts.len()).filter(|other| *other != at) {
            assert!(!self.hosts[other].is_node || self.hosts[other].machines.is_none(), "they are gone for good");
            if self.hosts[other].is_node {
                self.empty_disk(other);
            }
        }
        let node = identity(at, self.hosts[at].lost.len() as u64 + 1);
        let held = self.hosts[at].recover(RecoveredIdentity { cluster: ClusterId(u128::MAX), node });
        let verdict = self.check.recovered(&held, &self.hosts[at].disk.durable);
        self.judge(verdict);
    }

    /// Returns true if this node may lose its disk, because fewer than a majority of the voters are lost then. With
    /// more, nothing is guaranteed.
    pub fn can_bear_loss(&self, at: usize) -> bool {
        self.can_bear_losses(at, 0)
    }

    /// Returns true if another node may take the address of this one. The replaced node keeps running, so it may still
    /// become a voter before the operator stops it. It therefore counts as lost even if it does not hold the log yet.
    pub fn can_bear_replacement(&self, at: usize) -> bool {
        let node = &self.hosts[at].id;
        let mut conf = self.check.oracle.conf.iter();
        let may_join_later = conf.any(|conf| !conf.voters.contains(node) && !conf.learners.contains(node));
        self.can_bear_losses(at, usize::from(may_join_later))
    }

    /// Returns true if a majority of the voters remains without this node and without `further` other voters.
    fn can_bear_losses(&self, at: usize, further: usize) -> bool {
        if !self.hosts[at].is_at_home {
            return false;
        }
        let replaced = || self.hosts.iter().filter(|host| host.is_replaced());
        let Some(conf) = &self.check.oracle.conf else {
            // While the cluster is created, every node in the join list may become a voter (F1).
            let losses: usize = self.hosts.iter().map(|host| host.lost.len()).sum();
            let voters = self.options.voters.map_or(self.options.nodes, usize::from).min(self.options.nodes);
            return losses + replaced().count() < (voters - 1) / 2;
        };
        let is_settled =
            |leader: usize| self.hosts[leader].replica().and_then(|it| it.consensus().conf()) == Some(conf);
        let is_lost = |node: &&NodeId| **node == self.hosts[at].id || self.is_gone(**node);
        // A learner may become a voter at any time.
        let lost = conf.voters.iter().chain(&conf.learners).filter(is_lost).count();
        // A founder that was replaced at its address can still create a cluster with nodes that lose their disks.
        let rivals = replaced().filter(|host| !conf.voters.contains(&host.id) && !conf.learners.contains(&host.id));
        self.leader().is_some_and(is_settled)
            && conf.outgoing.is_empty()
            && lost + rivals.count() + further <= (conf.voters.len() - 1) / 2
    }

    /// Returns true if a node never comes back, because it has lost its disk or its address.
    pub fn is_gone(&self, node: NodeId) -> bool {
        let host = &self.hosts[place(node)];
        host.id != node || host.is_replaced()
    }

    /// Starts a host that is down.
    pub fn restart_in(&mut self, at: usize, wait: u64) {
        self.queue.add(self.time + wait, Happening::Start { at });
    }

    /// Pauses a host. It handles nothing, but time passes.
    pub fn pause(&mut self, at: usize, span: u64) {
        let host = &mut self.hosts[at];
        if host.machines.is_none() || host.paused_until > self.time + span {
            return;
        }
        host.paused_until = self.time + span;
        host.guards.freeze();
        self.queue.add(host.paused_until, Happening::Resume { at });
        self.tell(at, || format!("pauses for {} ms", span / MS));
    }

    /// Ends a pause now.
    pub fn resume(&mut self, at: usize) {
        if self.hosts[at].paused_until > self.time {
            self.hosts[at].paused_until = self.time;
            self.queue.add(self.time, Happening::Resume { at });
        }
    }

    /// Handles the events that waited for the end of a pause, in order.
    pub fn wake_up(&mut self, at: usize) {
        if self.hosts[at].paused_until > self.time {
            return;
        }
        if let Some(since) = self.hosts[at].asleep_since.take() {
            self.timers_stood_still(at, self.time - since);
        }
        for what in std::mem::take(&mut self.asleep[at]) {
            self.happen(what);
        }
    }

    /// Cuts the connection in one direction. No host is told. The link breaks when its receiver has heard nothing for
    /// too long.
    pub fn cut(&mut self, from: usize, to: usize) {
        if from == to || self.net.side(from, to).cut.is_some() {
            return;
        }
        self.net.side_mut(from, to).cut = Some(self.time);
        if let Some(link) = self.net.side(to, from).link {
            let wait = self.dice.between(10 * SECOND, 12 * SECOND);
            let silence = Happening::Silence { at: to, peer: from, generation: link.generation, cut: self.time };
            self.queue.add(self.time + wait, silence);
        }
    }

    /// Cuts all connections of a host, in both directions.
    pub fn isolate(&mut self, at: usize) {
        for peer in 0..self.hosts.len() {
            self.cut(at, peer);
            self.cut(peer, at);
        }
    }

    /// Restores all connections.
    pub fn heal(&mut self) {
        for from in 0..self.hosts.len() {
            for to in 0..self.hosts.len() {
                if self.net.side_mut(from, to).cut.take().is_none() {
                    continue;
                }
                for body in std::mem::take(&mut self.net.side_mut(from, to).stuck) {
                    self.transmit_in_order(from, to, body);
                }
                let (one, other) = (self.net.side(from, to).link, self.net.side(to, from).link);
                if one.is_some() != other.is_some() {
                    // The end that has closed the link can tell the other one now.
                    let (at, peer) = if one.is_some() { (from, to) } else { (to, from) };
                    let generation = one.or(other).expect("one of them is there").generation;
                    self.queue.add(self.time + MS, Happening::Broken { at, peer, generation });
                }
            }
        }
    }

    /// Ends all faults.
    pub fn calm(&mut self) {
        self.is_calm = true;
        self.heal();
        for at in 0..self.hosts.len() {
            self.resume(at);
            // An operator stops every node that was replaced at its address.
            if self.hosts[at].is_leaving || self.hosts[at].is_replaced() {
                self.crash(at);
            }
            if self.hosts[at].machines.is_none() {
                self.restart_in(at, 0);
            }
        }
        self.finish_upgrades();
        self.end_file_faults();
        for host in &mut self.hosts {
            (host.disk.slow_until, host.disk.fails_next, host.wrong_clock) = (0, false, None);
        }
        let options = &mut self.options;
        (options.delay, options.slow_hop, options.slow_sync) = ((MS / 20, MS), 0, 0);
        (options.slow_disks, options.starvation) = (None, None);
    }

    /// Begins random faults, and schedules the next strike.
    pub fn strike(&mut self) {
        if self.is_calm {
            return;
        }
        self.queue.add(self.time + self.options.strike, Happening::Strike);
        let nodes = self.options.nodes;
        for at in 0..self.hosts.len() {
            self.shift_clock(at);
            if self.options.crash > 0 && self.dice.happens(self.options.crash) {
                self.crash_for_a_while(at);
            }
            if self.options.leave > 0 && self.hosts[at].is_node && self.dice.happens(self.options.leave) {
                self.tell(at, || "drains".into());
                self.hosts[at].is_leaving = true;
                self.begin_file_shutdown(at);
                self.hand_on(at, Part::Application, LocalInput::Replica(replica::Input::Leave));
                if self.leader() == Some(at) {
                    self.hand_on(at, Part::Application, LocalInput::Replica(replica::Input::Transfer { to: None }));
                }
                self.hand_on(at, Part::Application, LocalInput::Worker(worker::Input::Drain));
                let (run, timeout) = (self.hosts[at].run, self.dice.pick(&[0, 300, 3_000, 30_000]) * MS);
                let local = LocalInput::Worker(worker::Input::Stop);
                self.queue.add(self.time + timeout, Happening::Input { at, run, local });
            }
            if self.options.disk_fails > 0 && self.hosts[at].is_node && self.dice.happens(self.options.disk_fails) {
                self.hosts[at].disk.fails_next = true;
            }
            if self.options.slow_disk > 0 && self.hosts[at].is_node && self.dice.happens(self.options.slow_disk) {
                self.hosts[at].disk.slow_until = self.time + self.dice.between(SECOND, 8 * SECOND);
            }
            if self.options.disk_loss > 0 && self.hosts[at].is_node && self.dice.happens(self.options.disk_loss) {
                self.lose_disk(at);
            }
            if self.options.pause > 0 && self.dice.happens(self.options.pause) {
                let longest = self.dice.pick(&[500, 2_000, 8_000]) * MS;
                let span = self.dice.between(100 * MS, longest);
                self.pause(at, span);
                if self.hosts[at].paused_until > self.time && self.dice.happens(300) {
                    self.tell(at, || "sleeps, its machine with it".into());
                    self.hosts[at].asleep_since.get_or_insert(self.time);
                }
            }
        }
        if self.options.crash_all > 0 && self.dice.happens(self.options.crash_all) {
            (0..nodes).for_each(|at| self.crash_for_a_while(at));
        }
        if self.options.upgrade > 0 && self.dice.happens(self.options.upgrade) {
            self.upgrade();
        }
        if self.options.cut > 0 && self.dice.happens(self.options.cut) {
            self.cut_somewhere();
        }
        if self.options.cut > 0 && self.dice.happens(self.options.heal) {
            self.heal();
        }
        if self.options.transfer > 0
            && self.dice.happens(self.options.transfer)
            && let Some(leader) = self.leader()
        {
            let transfer_target = self.dice.between(0, nodes as u64) as usize;
            let to = self.hosts.get(transfer_target).filter(|_| transfer_target < nodes).map(|host| host.id);
            self.tell(leader, || format!("is asked to hand over to {to:?}"));
            self.hand_on(leader, Part::Application, LocalInput::Replica(replica::Input::Transfer { to }));
        }
        if self.options.false_evidence > 0 && self.dice.happens(self.options.false_evidence) {
            let (at, peer) = (self.dice.between(0, nodes as u64 - 1), self.dice.between(0, nodes as u64 - 1));
            if at != peer {
                self.tell_evidence(at as usize, peer as usize, self.hosts[peer as usize].run);
                let suspected = replica::Input::Suspected { node: self.hosts[peer as usize].id };
                self.hand_on(at as usize, Part::Gateway, LocalInput::Replica(suspected));
            }
        }
    }

    /// Kills a host and starts it again some time later.
    pub fn crash_for_a_while(&mut self, at: usize) {
        if self.hosts[at].machines.is_some() {
            self.crash(at);
            // A failure of the disk may end after the faults. The restart is then soon.
            let longest = if self.is_calm { 100 * MS } else { self.dice.pick(&[100, 1_000, 6_000]) * MS };
            let wait = self.dice.between(MS, longest);
            self.restart_in(at, wait);
        }
    }

    /// Cuts connections in a random pattern: one node from all others, one direction, one pair, two groups, or two
    /// groups with one node that reaches both.
    pub fn cut_somewhere(&mut self) {
        let count = self.hosts.len();
        let one = self.dice.between(0, count as u64 - 1) as usize;
        let other = self.dice.between(0, count as u64 - 1) as usize;
        let camp = self.dice.any();
        let shape = self.dice.between(0, 5);
        self.tell(one, || format!("cut of shape {shape} with n{}", other + 1));
        match shape {
            0 => self.isolate(one),
            1 => (0..count).for_each(|peer| self.cut(one, peer)),
            2 => self.cut(one, other),
            3 => {
                self.cut(one, other);
                self.cut(other, one);
            }
            _ => {
                for from in 0..count {
                    for to in 0..count {
                        let is_between = shape == 5 && (from == one || to == one);
                        if !is_between && (camp >> from & 1) != (camp >> to & 1) {
                            self.cut(from, to);
                        }
                    }
                }
            }
        }
    }
}
